// What the tests of the page share: the processes, the browser, and the ways to use the page.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { createRequire } from 'node:module';
import { connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

const { CODIS_CHROMIUM: browserPath, CODIS_PAGE_MODULES: modules } = process.env;
const load = createRequire(join(modules, 'none.js'));
const { chromium } = load('playwright-core');
const { source: axe } = load('axe-core');

/** The path of codis-loadtest. The other programs are next to it. */
export const loadtest = process.env.CODIS_LOADTEST_BINARY;

/** How long to wait for anything to appear on the page. */
const PATIENCE_MS = 60_000;

export const folder = mkdtempSync(join(tmpdir(), 'codis-page-'));
export const running = new Set();

/** Starts a program that is stopped together with this one. */
export function start(program, args, options = {}) {
  const child = spawn(program, args, { stdio: ['ignore', 'pipe', 'inherit'], ...options });
  running.add(child);
  child.once('exit', () => running.delete(child));
  return child;
}

export async function endAll() {
  const ends = [...running].map((child) => new Promise((resolve) => child.once('exit', resolve)));
  running.forEach((child) => child.kill('SIGTERM'));
  await Promise.all(ends);
  rmSync(folder, { recursive: true, force: true });
}

// However the test ends, it stops what it has started.
const giveUp = async (error) => {
  console.error(error);
  await endAll();
  process.exit(1);
};
process.once('uncaughtException', giveUp).once('SIGTERM', () => giveUp('this takes too long'));

export const firstLine = (child) => new Promise((resolve, reject) => {
  let text = '';
  child.once('exit', (code) => reject(new Error(`it ended with ${code}: ${text}`)));
  child.stdout.on('data', (part) => {
    text += part;
    if (text.includes('\n')) resolve(text.slice(0, text.indexOf('\n')));
  });
});

// Beside other tests, it gets ports that none of them uses.
const given = process.env.CODIS_TEST_PORTS?.split(' ') ?? [];
export const freePort = async () => Number(given.pop() ?? await anyPort());

const anyPort = () => new Promise((resolve) => {
  const server = createServer().listen(0, '127.0.0.1', () => {
    const { port } = server.address();
    server.close(() => resolve(port));
  });
});

export async function eventually(what, condition) {
  for (const until = Date.now() + PATIENCE_MS; Date.now() < until;) {
    if (await condition()) return;
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
  throw new Error(`this did not happen: ${what}`);
}

export async function step(name, run) {
  const begun = Date.now();
  await run().catch((error) => {
    console.log(`FAILED: ${name}: ${error.message ?? error}`);
    throw error;
  });
  console.log(`ok: ${name} (${((Date.now() - begun) / 1000).toFixed(1)} s)`);
}

export const listens = (address) =>
  fetch(`http://${address}/healthz`).then(
    (answer) => answer.ok,
    () => false,
  );

export async function open(browser, address, options = {}) {
  const context = await browser.newContext({
    viewport: { width: 1280, height: 800 },
    locale: 'en-US',
    ...options,
  });
  context.setDefaultTimeout(PATIENCE_MS);
  const page = await context.newPage();
  page.on('pageerror', (error) => { throw error; });
  await page.goto(`http://${address}/`);
  return page;
}

export const go = (page, view) =>
  page.getByRole('navigation').getByRole('link', { name: view, exact: true }).click();
export const press = (where, name) => where.getByRole('button', { name, exact: true }).click();
export const dialog = (page, name) => page.getByRole('dialog', { name, exact: true });
export const told = (page, text) => page.locator('#notes').getByText(text).waitFor();

/** How many slots the page shows on a group. */
export const slotsOn = async (page, gid) =>
  Number(
    (await page.locator(`[data-key="legend-${gid}"] .number`).textContent()).replace(/\D/g, ''),
  );

/** Checks the accessibility of what is shown: contrast, keyboard use and screen readers. */
export async function keepsNobodyOut(page, name, runOnly = undefined) {
  await page.waitForTimeout(150);
  await page.evaluate(axe);
  const options = { resultTypes: ['violations'], ...(runOnly && { runOnly }) };
  const { violations } = await page.evaluate((how) => globalThis.axe.run(how), options);
  const found = violations.map(
    (one) => `${one.id}: ${one.nodes.map((node) => node.html).join(' ')}`,
  );
  assert.deepEqual(found, [], name);
}

/** A request to a proxy or a server, as a line. Waits for its reply. */
export const request = (address, line) => new Promise((resolve, reject) => {
  const { host, port } = /(?<host>.*):(?<port>\d+)/.exec(address).groups;
  const client = connect({ host, port }, () => client.write(`${line}\r\n`));
  client
    .once('data', (reply) => {
      client.destroy();
      resolve(String(reply));
    })
    .once('error', reject)
    .once('close', reject);
});

/** A change that the page itself does not make, or not in this way. */
export async function callMember(page, method, body) {
  const refusal = await page.evaluate(async ([name, text]) => {
    const headers = { 'Content-Type': 'application/json' };
    const answer = await fetch(`api/admin/${name}`, { method: 'POST', headers, body: text });
    return answer.ok ? '' : answer.text();
  }, [method, JSON.stringify(body)]);
  assert.equal(refusal, '', method);
}

/** Makes one of the changes in command.proto. */
export const makeChange = (page, command) => callMember(page, 'Change', { command });

export const launchBrowser = () => chromium.launch({
  executablePath: browserPath,
  // Chromium's sandbox does not work for root.
  chromiumSandbox: process.getuid() !== 0,
  args: [
    '--disable-background-networking',
    '--disable-component-update',
    '--disable-sync',
    '--no-first-run',
  ],
});
