// Starts a product with the command lines of Codis 3.2 and a real ZooKeeper, and completes it on
// the page of codis-fe.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import {
  dialog, endAll, eventually, folder, freePort, go, launchBrowser, listens, loadtest, open, press,
  request, start, step,
} from './harness.mjs';

const address = async () => `127.0.0.1:${await freePort()}`;
const portOf = (text) => text.split(':')[1];
const [zookeeper, dashboard, fe, proxy, proxyAdmin, server] =
  await Promise.all(Array.from({ length: 6 }, address));

const write = (name, lines) => writeFileSync(join(folder, name), `${lines.join('\n')}\n`);
const quietly = { cwd: folder, stdio: ['ignore', 'ignore', 'inherit'] };
const run = (line) => {
  const [program, ...args] = line.split(' ');
  start(join(dirname(loadtest), program), args, quietly);
};
const answers = (where, line, expected) =>
  request(where, line).then((reply) => reply.includes(expected), () => false);

await step('ZooKeeper and a server start', async () => {
  write('zoo.cfg', [
    `dataDir=${folder}/zookeeper`,
    `clientPort=${portOf(zookeeper)}`,
    'clientPortAddress=127.0.0.1',
    'admin.enableServer=false',
  ]);
  const main = 'org.apache.zookeeper.server.ZooKeeperServerMain';
  start('java', ['-cp', '/usr/share/java/zookeeper.jar', main, 'zoo.cfg'], quietly);
  start('redis-server', ['--bind', '127.0.0.1', '--port', portOf(server), '--save', ''], quietly);
  await eventually('ZooKeeper serves', () => answers(zookeeper, 'srvr', 'version'));
  await eventually('the server answers', () => answers(server, 'PING', 'PONG'));
});

await step('the three lines start the programs, and codis-fe finds the product', async () => {
  write('dashboard.toml', [
    'coordinator_name = "zookeeper"',
    `coordinator_addr = "${zookeeper}"`,
    'product_name = "shop"',
    `admin_addr = "${dashboard}"`,
  ]);
  write('proxy.toml', [
    'product_name = "shop"',
    `admin_addr = "${proxyAdmin}"`,
    `proxy_addr = "${proxy}"`,
  ]);
  run('codis-dashboard --ncpu=1 -c dashboard.toml -l dashboard.log --log-level=WARN');
  run('codis-proxy --ncpu=1 -c proxy.toml -l proxy.log --log-level=WARN');
  run(`codis-fe --ncpu=1 -l fe.log --log-level=WARN --zookeeper=${zookeeper} --listen=${fe}`);
  await eventually('the dashboard listens', () => listens(dashboard));
  const responds = (url) => fetch(`http://${url}`).then((answer) => answer.text(), () => '');
  await eventually('the proxy listens', () => responds(`${proxyAdmin}/healthz`));
  await eventually('it is listed', async () => await responds(`${fe}/list`) === '["shop"]');
});

const browser = await launchBrowser();
await step('a group and the proxy are added on the page, and a key is read', async () => {
  const page = await open(browser, fe);
  await page.getByRole('button', { name: 'Create groups…' }).first().click();
  const form = dialog(page, 'Create groups');
  await form.getByLabel('Servers').fill(server);
  await form.getByLabel('Replicas per group').fill('0');
  await press(form, 'Show the plan');
  await press(dialog(page, 'The plan'), 'Carry out');
  await page.getByText('The product has the planned shape.').waitFor();
  await go(page, 'Proxies');
  await press(page, 'Add a proxy…');
  await dialog(page, 'Add a proxy').getByLabel('Admin address').fill(proxyAdmin);
  await press(dialog(page, 'Add a proxy'), 'Add');
  await page.locator('tr', { hasText: proxy }).getByText('✓ online').waitFor();
  assert.equal(await request(proxy, 'SET greeting hello'), '+OK\r\n');
  assert.equal(await request(proxy, 'GET greeting'), '$5\r\nhello\r\n');
});
await browser.close();
await endAll();
