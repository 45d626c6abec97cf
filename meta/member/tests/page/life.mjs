// The life of one product, led through the page alone: from empty servers to an outage.
//
// Each step builds on those before it, and checks the servers as well as the page.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readdirSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { dirname, join } from 'node:path';
import { rootCertificates } from 'node:tls';

import {
  callMember, dialog, eventually, folder, freePort, go, keepsNobodyOut, listens, loadtest,
  makeChange, open, press, slotsOn, start, step, told,
} from './harness.mjs';

const [PASSWORD, VIEWER_PASSWORD] = ['for-operators', 'for-viewers'];
const OTHER_VIEWS = ['Slots', 'Groups', 'Placement', 'Proxies', 'Members', 'Users', 'Backups',
  'Settings', 'History'];

/** A folder that gets a screenshot after each step. */
const SHOTS = process.env.CODIS_PAGE_SHOTS;

/** The keys that the product must keep through all steps. */
const KEYS = Array.from({ length: 60 }, (_, key) => `key:${key}`);

const freeAddress = async () => `127.0.0.1:${await freePort()}`;

/** Sends lines to a proxy or a server. Returns their replies as one text; empty without any. */
const send = (address, ...lines) => new Promise((resolve) => {
  let text = '';
  const client = connect({ host: '127.0.0.1', port: address.split(':')[1] });
  client.write([`AUTH ${PASSWORD}`, ...lines, 'QUIT', ''].join('\r\n'));
  client.on('data', (part) => { text += part; }).on('error', () => {});
  client.on('close', () => resolve(text.slice('+OK\r\n'.length, -'\r\n+OK\r\n'.length)));
});

const hasKeys = async (proxy) =>
  await send(proxy.clients, `EXISTS ${KEYS.join(' ')}`) === `:${KEYS.length}`;

async function startServer(wanted) {
  const address = wanted ?? await freeAddress();
  const port = address.split(':')[1];
  const child = start('redis-server', ['--port', port, '--bind', '127.0.0.1', '--save', '',
    '--dir', folder, '--dbfilename', `${port}.rdb`, '--repl-diskless-sync-delay', '0',
    '--requirepass', PASSWORD, '--masterauth', PASSWORD], { stdio: 'ignore' });
  await eventually('the server answers', async () => await send(address, 'PING') === '+PONG');
  return { address, child };
}

/** Starts a program of the product. `address` is its admin address. */
async function startProgram(program, settings, args = []) {
  const address = await freeAddress();
  const own = join(folder, `${program}-${address.split(':')[1]}`);
  const all = { product_name: 'life', product_auth: PASSWORD, admin_addr: address, data_dir: own,
    ...settings };
  const lines = Object.entries(all).map(([key, value]) => `${key} = ${JSON.stringify(value)}\n`);
  writeFileSync(`${own}.toml`, lines.join(''));
  const child =
    start(join(dirname(loadtest), program), ['-c', `${own}.toml`, ...args], { stdio: 'ignore' });
  await eventually(`${program} answers`, () => fetch(`http://${address}/healthz`).catch(() => {}));
  return { address, child };
}

async function startProxy(settings) {
  const clients = await freeAddress();
  const all = { proxy_addr: clients, session_auth: PASSWORD, ...settings };
  return { clients, ...await startProgram('codis-proxy', all, ['--ncpu=1']) };
}

async function logIn(browser, member, password, options) {
  const page = await open(browser, member.address, options);
  await page.locator('[name=password]').fill(password);
  await page.keyboard.press('Enter');
  await page.locator('.health').waitFor();
  return page;
}

/** Fills the fields of a dialog by their labels, and presses its button. */
async function submit(page, title, values, button) {
  const form = dialog(page, title);
  for (const [label, value] of Object.entries(values)) {
    const field = form.getByLabel(label, { exact: true });
    await (value === true ? field.check() : field.fill(value));
  }
  await press(form, button);
  await form.waitFor({ state: 'detached' });
}

const problem = (page, text) => page.locator('.warnings > li', { hasText: text });
const gone = (locator) => locator.waitFor({ state: 'detached' });
const setting = (page, values) => callMember(page, 'SetSettings', { values });

/** The addresses of a group's servers on the page, the master first. */
async function serversOf(page, gid) {
  await go(page, 'Groups');
  const group = page.locator(`#group-${gid}`);
  await group.getByText('✓ ok').nth(1).waitFor();
  return group.locator('tbody th').allTextContents();
}

async function create({ page, servers: [a, b] }) {
  await press(problem(page, 'slots belong to no group'), 'Create groups…');
  const form = dialog(page, 'Create groups');
  await form.getByLabel('Servers').fill(a.address);
  await press(form, 'Show the plan');
  await form.getByRole('alert').getByText('cannot form groups of 2').waitFor();
  const Servers = `${a.address}=east\n${b.address}=west`;
  await submit(page, 'Create groups', { Servers }, 'Show the plan');
  await dialog(page, 'The plan').getByText('assign 1024 slots').waitFor();
  await dialog(page, 'The plan').getByText('Afterwards: Does not survive the loss of').waitFor();
  await submit(page, 'The plan', {}, 'Carry out');
  await told(page, 'The product has the planned shape.');
  assert.deepEqual((await serversOf(page, 1)).sort(), [a.address, b.address].sort());
}

async function addProxy({ page, proxy }) {
  await go(page, 'Proxies');
  await press(page, 'Add a proxy…');
  await submit(page, 'Add a proxy', { 'Admin address': proxy.address }, 'Add');
  await page.locator('tr', { hasText: proxy.clients }).getByText('✓ online').waitFor();
  await send(proxy.clients, ...KEYS.map((key) => `SET ${key} value`));
  assert.ok(await hasKeys(proxy));
  await go(page, 'Overview');
  await page.locator('#survival').getByText('all proxies').waitFor();
}

async function scaleOut({ page, servers: [, , c, d] }) {
  await send(d.address, 'MSET old 1 older 2');
  // Without moves, the goal cannot be reached.
  await setting(page, { migration_disabled: 'true' });
  await go(page, 'Groups');
  await press(page, 'Scale…');
  await submit(page, 'Scale', { 'Servers to add': `${c.address} ${d.address}` }, 'Show the plan');
  const plan = dialog(page, 'The plan');
  const consent = plan.getByLabel(`Delete the 2 keys of ${d.address}`);
  await consent.waitFor();
  assert.ok(await plan.getByRole('button', { name: 'Carry out' }).isDisabled());
  await consent.check();
  await plan.locator('ol').getByText(`DELETE the 2 keys of ${d.address}`).waitFor();
  await keepsNobodyOut(page, 'the plan of a shape');
  assert.equal(await send(d.address, 'EXISTS old'), ':1', 'a plan deletes nothing');
  // The topology changes, and the plan stays the same.
  await makeChange(page, { slots_offline: { slots: { first: 0, last: 0 } } });
  await callMember(page, 'AssignSlots', { beg: 0, end: 0, gid: 1 });
  await submit(page, 'The plan', {}, 'Carry out');
  await serversOf(page, 2);
  assert.equal(await send(d.address, 'EXISTS old'), ':0');
  await page.locator('#goal li').first().waitFor();
  await press(page.locator('#goal'), 'Stop…');
  await submit(page, 'Stop the change of shape', {}, 'Stop');
  await gone(page.locator('#goal'));
  await makeChange(page, { slot_action_cancel: { slots: { first: 0, last: 1023 } } });
  await setting(page, { migration_disabled: 'false' });
}

async function rebalance({ page, proxy }) {
  await go(page, 'Slots');
  await page.getByText('No slots are moving').waitFor();
  // None of the keys is in these slots.
  await makeChange(page, { slots_offline: { slots: { first: 0, last: 3 } } });
  await press(page, 'By slots');
  const plan = page.locator('#plan[aria-busy=false]');
  await plan.getByText('Offline slots to assign (4): 0–3').waitFor();
  await press(plan, 'Carry out');
  await eventually('both groups have as many slots',
    async () => await slotsOn(page, 1) === 512 && await slotsOn(page, 2) === 512);
  assert.ok(await hasKeys(proxy));
}

/** Looks a key up, and returns its slot and its server. */
async function locate(page, key) {
  await go(page, 'Slots');
  const form = page.locator('#lookup');
  await form.getByLabel('Key').fill(key);
  await gone(form.locator('dl'));
  await press(form, 'Find');
  await form.locator('dl').waitFor();
  const [slot, , server] = await form.locator('dd').allTextContents();
  return { slot, server };
}

async function showLoad({ page, proxy }) {
  // The busy keys are all on one server. Otherwise there may be nothing to balance.
  const { server } = await locate(page, KEYS[0]);
  const busy = [KEYS[0]];
  for (const key of KEYS.slice(1)) {
    if (busy.length < 4 && (await locate(page, key)).server === server) busy.push(key);
  }
  const reads = Array.from({ length: 400 }, (_, read) => `STRLEN ${busy[read % 4]}`);
  const asking = setInterval(() => send(proxy.clients, ...reads), 100);
  await go(page, 'Proxies');
  const commands = page.locator('section', { hasText: 'Requests per command' });
  const rate = commands.locator('tr', { hasText: 'STRLEN' }).locator('td').first();
  assert.match(await rate.textContent(), /^[1-9]/);
  await go(page, 'Slots');
  await eventually('the proxy has reported the load of slots', async () => {
    await press(page, 'By load');
    const plan = page.locator('#plan[aria-busy=false]');
    await plan.waitFor();
    const isPlanned = await plan.getByText('Requests per second before and after').count() > 0;
    await press(plan, 'Discard');
    await gone(plan);
    return isPlanned;
  });
  clearInterval(asking);
}

async function findKey({ page, proxy }) {
  await send(proxy.clients, 'SET 键:1 value');
  const { server } = await locate(page, '键:1');
  assert.equal(await send(server, 'EXISTS 键:1'), ':1');
  await press(page.locator('#lookup'), server);
  await press(dialog(page, server), 'INFO');
  const info = dialog(page, `INFO of ${server}`);
  assert.equal(await info.locator('dt:text-is("tcp_port") + dd').textContent(),
    server.split(':')[1]);
  await press(info, 'Close');
  await press(dialog(page, server), 'Close');
}

async function editRules({ page, proxy }) {
  const rule = { Pattern: 'key:*', 'Hash tag': 'one' };
  const addRule = async () => {
    await press(page, 'Add a rule…');
    await submit(page, 'Add a rule', rule, 'Add');
    await dialog(page, 'The plan').getByText('Used then').waitFor();
    await submit(page, 'The plan', {}, 'Carry out');
  };
  await setting(page, { migration_disabled: 'true' });
  await go(page, 'Placement');
  await addRule();
  await press(page.locator('#next-rules'), 'Cancel the change…');
  await submit(page, 'Cancel the change of rules', {}, 'Cancel the change');
  await gone(page.locator('#next-rules'));
  await setting(page, { migration_disabled: 'false' });
  await addRule();
  const row = page.locator('#rules tr', { hasText: 'key:*' });
  await row.waitFor();
  await keepsNobodyOut(page, 'placement rules');
  const { slot } = await locate(page, 'one');
  assert.equal((await locate(page, 'key:7')).slot, `${slot}, by a placement rule`);
  await go(page, 'Placement');
  const plan = dialog(page, 'The plan');
  const consent = plan.getByLabel('Keys that are used together are separated');
  await eventually('the plan knows a request that needs the rule', async () => {
    assert.equal(await send(proxy.clients, 'EVAL "return 1" 2 key:1 key:2'), ':1');
    await press(row, 'Remove…');
    await submit(page, 'Remove the rule', {}, 'Remove');
    await plan.waitFor();
    if (await consent.count()) return true;
    await press(plan, 'Cancel');
    return false;
  });
  await keepsNobodyOut(page, 'a plan that needs consent');
  await press(plan, 'Carry out');
  assert.ok(await consent.isVisible(), 'the plan waits for the consent');
  await consent.check();
  await submit(page, 'The plan', {}, 'Carry out');
  await gone(row);
  assert.ok(await hasKeys(proxy));
}

async function editUser({ page, proxy }) {
  const name = '<b>shop</b>';
  const attempt = () => send(proxy.clients, `AUTH ${name} its-password`);
  await go(page, 'Users');
  await press(page, 'Add a user…');
  await submit(page, 'Add a user', { Name: name, Rules: 'on ~* +get', 'New password': 'its-password' },
    'Save');
  assert.equal(await attempt(), '+OK');
  const row = page.locator('#users tr', { hasText: name });
  await press(row, 'Limit…');
  await submit(page, `Limit the user ${name}`, { Connections: '7' }, 'Save');
  await row.getByText(/^\d of 7$/).waitFor();
  await keepsNobodyOut(page, 'users');
  await press(row, 'Remove…');
  await submit(page, `Remove the user ${name}`, {}, 'Remove');
  assert.match(await attempt(), /^-WRONGPASS/);
  await gone(row);
}

async function takeSuggestion({ page, proxy }) {
  const keys = Array.from({ length: 20 }, (_, key) => `jobs:${key}`).join(' ');
  const script = () => send(proxy.clients, `EVAL "return 1" 20 ${keys}`);
  assert.match(await script(), /^-/);
  const suggested = dialog(page, 'Suggested rules');
  await eventually('a rule is suggested', async () => {
    await press(page, 'Suggest rules');
    await suggested.waitFor();
    return await suggested.getByText('Refused: EVAL').count() > 0 || press(suggested, 'Close');
  });
  await press(suggested, 'Add');
  await page.locator('#rules tr', { hasText: 'jobs:' }).waitFor();
  await eventually('the script runs', async () => await script() === ':1');
}

async function chooseMomentBeforeFlush(page, proxy) {
  await press(page, 'Schedule backups…');
  await submit(page, 'Schedule backups', {
    Store: `file://${join(folder, 'continuous')}`,
    'Also store all writes between the backups': true,
  }, 'Save');
  const command = page.locator('#restore-command');
  await command.getByText('/continuous').waitFor();
  await send(proxy.clients, 'SELECT 5', 'SET gone 1', 'FLUSHDB');
  const flushedAt = Date.now();
  const row = page.locator('#restorable tr', { hasText: 'FLUSHDB of database 5' });
  await press(row, 'The moment before');
  assert.match(await row.textContent(), /\d\d:\d\d:\d\d UTC/);
  assert.equal(await page.locator('.timeline .flush').count(), 1);
  await eventually('the command is for the moment before', async () =>
    Date.parse(/--at '(.*Z)'$/.exec(await command.textContent())[1]) < flushedAt);
  await keepsNobodyOut(page, 'restorable');
  if (SHOTS) await page.screenshot({ path: join(SHOTS, 'timeline.png'), fullPage: true });
}

async function backUp({ page, proxy }) {
  const store = join(folder, 'backups');
  await go(page, 'Backups');
  await press(page, 'Make a backup…');
  await submit(page, 'Make a backup', { Store: `file://${store}` }, 'Start');
  await page.locator('#last-backup dd').getByText(`file://${store}`).waitFor();
  assert.notDeepEqual(readdirSync(store), []);
  await page.locator('#restore-command').getByText(`--from 'file://${store}' --at '20`).waitFor();
  await press(page, 'Schedule backups…');
  const values = { Store: `file://${store}-daily`, Interval: '6h', 'Keep for': '3d' };
  await submit(page, 'Schedule backups', values, 'Save');
  const facts = page.locator('#schedule dd');
  await facts.first().waitFor();
  assert.deepEqual((await facts.allTextContents()).slice(0, 3), [values.Store, '6 h', '3 days']);
  await keepsNobodyOut(page, 'backups');
  await page.locator('#last-backup dd').getByText(values.Store).waitFor();
  await press(page, 'Schedule backups…');
  const form = dialog(page, 'Schedule backups');
  await form.getByLabel('Keep for', { exact: true }).fill('3m');
  await press(form, 'Save');
  await form.getByText('Write 3min or 3mo.').waitFor();
  await submit(page, 'Schedule backups', { 'Keep for': '2d' }, 'Save');
  await submit(page, 'This deletes backups earlier', {}, 'Save anyway');
  await facts.getByText('2 days').waitFor();
  await chooseMomentBeforeFlush(page, proxy);
  await press(page, 'End…');
  await submit(page, 'End the schedule', {}, 'End');
  await gone(facts.first());
}

async function keepSpares({ page, servers: [, , , , { address }] }) {
  const isEmpty = async () => await send(address, 'EXISTS old') === ':0';
  const consent = { [`Delete the only key of ${address}`]: true };
  const row = page.locator('#spares tr', { hasText: address });
  await send(address, 'SET old 1');
  await go(page, 'Groups');
  await press(page, 'Add a spare…');
  await submit(page, 'Add a spare', { Address: address, Zone: 'north' }, 'Add');
  await dialog(page, `Wipe ${address}`).waitFor();
  assert.ok(!await isEmpty(), 'nothing is deleted before the consent');
  await submit(page, `Wipe ${address}`, consent, 'Wipe');
  await row.getByText('✓ ready').waitFor();
  assert.ok(await isEmpty());
  // Somebody uses the spare, and the problem has the remedy.
  await send(address, 'SET old 1');
  await go(page, 'Overview');
  await press(problem(page, `${address} has 1 key`), 'Wipe…');
  await submit(page, `Wipe ${address}`, consent, 'Wipe');
  await eventually('the spare is empty', isEmpty);
  await go(page, 'Groups');
  await row.getByText('north').waitFor();
  await press(row, 'Remove…');
  await submit(page, `Remove the spare ${address}`, {}, 'Remove');
  await gone(row);
}

async function syncAndReaddress({ page }) {
  const [master, replica] = await serversOf(page, 2);
  await send(replica, 'REPLICAOF NO ONE', 'SET stray 1');
  await go(page, 'Overview');
  await press(problem(page, replica).first(), 'Sync…');
  await submit(page, `Sync ${replica}`, {}, 'Sync');
  await told(page, `${replica} is synced.`);
  assert.match(await send(replica, 'INFO replication'), RegExp(`port:${master.split(':')[1]}`));

  const moved = replica.replace('127.0.0.1', 'localhost');
  await go(page, 'Groups');
  await press(page, replica);
  await press(dialog(page, replica), 'Change address…');
  await submit(page, `Change the address of ${replica}`, { 'New address': moved }, 'Save');
  await page.locator(`#group-2 [data-key="${moved}"]`).getByText('✓ ok').waitFor();
}

async function failOver({ page, servers }) {
  const [master] = await serversOf(page, 2);
  await go(page, 'Overview');
  await page.locator('.chart .axis.times', { hasText: /ago.*now/ }).first().waitFor();
  assert.equal(await page.locator('.chart .failover').count(), 0);
  await setting(page, { failover_after: '1s' });
  servers.find(({ address }) => address === master).child.kill('SIGKILL');
  await page.locator('#failovers').getByText('group 2').waitFor();
  assert.equal(await page.locator('.chart .failover').count(), 6);
}

async function turnFailoverOff({ page }) {
  await go(page, 'Settings');
  await page.getByLabel('failover_after', { exact: true }).fill('0');
  await press(page, 'Save');
  const warning = dialog(page, 'This turns a protection off');
  await warning.getByText('a master that dies stays down').waitFor();
  await press(warning, 'Cancel');
  await press(page, 'Save');
  await submit(page, 'This turns a protection off', {}, 'Save anyway');
  await told(page, 'The settings are saved.');
}

async function showFailingProxy({ page, member }) {
  // The servers have no TLS, so any CA will do.
  const ca = join(folder, 'ca.pem');
  writeFileSync(ca, rootCertificates[0]);
  const proxy =
    await startProxy({ meta_addr: [member.address], backend_tls: true, backend_tls_ca: ca });
  await go(page, 'Proxies');
  const row = page.locator('tr', { hasText: proxy.clients }).first();
  await row.getByText('reaches no master').waitFor();
  await page.locator('#outages').getByText(`all requests through ${proxy.clients}`).waitFor();
  await go(page, 'Overview');
  await page.locator('.health.bad h2', { hasText: 'problem' }).waitFor();
  proxy.child.kill('SIGKILL');
  await go(page, 'Proxies');
  await row.getByText('not connected').waitFor();
  assert.equal(await row.locator('[data-label=Clients]').textContent(), '–');
  await press(row, 'Remove…');
  await submit(page, `Remove the proxy at ${proxy.clients}`, {}, 'Remove');
}

const EFFECT = /512 slots \(\d+ % of the keys\) fail since [\d:]+ UTC: the master \S+ of group 1/;

async function showOutage({ page, servers }) {
  const [master] = await serversOf(page, 1);
  servers.find(({ address }) => address === master).child.kill('SIGKILL');
  for (const view of OTHER_VIEWS) {
    await go(page, view);
    await page.locator(`main[data-key=${view.toLowerCase()}]`).waitFor();
    await page.locator('#outages').getByText(EFFECT).waitFor();
  }
  await go(page, 'Groups');
  const rate = page.locator(`[data-key="${master}"] [data-label="Requests/s"]`);
  assert.equal(await rate.textContent(), '–');
  await go(page, 'Slots');
  await page.locator('[data-key=legend-1]').getByText('fails').waitFor();
  assert.equal(await page.locator('#map .fails').count(), 512);
  await go(page, 'Overview');
  await problem(page, EFFECT).getByText(/replica \S+ is at offset \d+/).waitFor();
  assert.equal(await problem(page, 'of group 1').count(), 1, 'one problem per cause');
  await keepsNobodyOut(page, 'an outage');
}

async function onlyRead({ browser, member }) {
  const page = await logIn(browser, member, VIEWER_PASSWORD, { locale: 'zh-CN' });
  await page.getByText('只读', { exact: true }).waitFor();
  await problem(page, /512 个槽位（\d+% 的键）自 .* 起不可用：组 1 的主节点/).waitFor();
  await press(page, 'English');
  await problem(page, EFFECT).waitFor();
  const reads = ['Show', 'Show server', 'Show group', 'Find', 'Suggest rules'];
  const loaded = { Placement: '#rules', Users: '#users td', Backups: '#schedule',
    Settings: 'form' };
  for (const view of ['Overview', ...OTHER_VIEWS]) {
    await go(page, view);
    const main = page.locator(`main[data-key=${view.toLowerCase()}]`);
    await main.locator(loaded[view] ?? '.panel').first().waitFor();
    const buttons = await main.locator('button:not(.link), .settings :enabled:not(option)')
      .allTextContents();
    assert.deepEqual(buttons.filter((name) => !reads.includes(name)), [], view);
  }
  const { server } = await locate(page, 'key:1');
  await press(page.locator('#lookup'), server);
  assert.deepEqual(await dialog(page, server).locator('.content button').allTextContents(),
    ['INFO']);
  await assert.rejects(setting(page, { write_acks: '1' }), /this login can change nothing/);
  await page.close();
}

async function chooseReplica({ page, proxy }) {
  const position = problem(page, EFFECT).locator('li', { hasText: 'is at offset' });
  const [, replica] = /replica (\S+)/.exec(await position.textContent());
  await press(position, 'Promote…');
  await submit(page, `Make ${replica} the master of group 1`,
    { 'Promote without the current master': true }, 'Promote');
  await gone(problem(page, EFFECT));
  await go(page, 'Slots');
  await page.locator('#map').waitFor();
  await gone(page.locator('#outages'));
  assert.equal(await page.locator('#map .fails').count(), 0);
  await eventually('clients are served', () => hasKeys(proxy))
    .catch(() => assert.fail('clients do not find their keys'));
}

async function scaleIn({ page, proxy }) {
  // No replica is left that could confirm the moved keys.
  await setting(page, { migration_durability: 'none' });
  await go(page, 'Groups');
  await press(page, 'Scale…');
  await submit(page, 'Scale', { 'Number of groups': '1' }, 'Show the plan');
  await dialog(page, 'The plan').getByText('move all slots off group').waitFor();
  await submit(page, 'The plan', {}, 'Carry out');
  await gone(page.locator('.group').nth(1));
  assert.ok(await hasKeys(proxy));
}

async function giveUpReplica({ page, proxy, servers }) {
  await go(page, 'Groups');
  const rows = page.locator('#group-1 tbody th');
  await rows.nth(1).waitFor();
  const [master, replica] = await rows.allTextContents();
  const { child } = servers.find(({ address }) => address === master);
  child.kill('SIGKILL');
  await once(child, 'exit');
  await startServer(master);
  await go(page, 'Overview');
  const outage = problem(page, /fail since .* was restarted, and serves no clients yet/);
  await press(outage.locator('li', { hasText: 'to continue without' }), 'Take out…');
  await submit(page, `Take ${replica} out of group 1`, {}, 'Take out');
  await gone(outage);
  await eventually('clients are served', async () => await send(proxy.clients, 'SET a 1') === '+OK');
}

const STEPS = {
  'servers become a product after a plan': create,
  'a proxy is added by its admin address': addProxy,
  'scaling wipes only a server that is named, and can be stopped': scaleOut,
  'a rebalance assigns offline slots': rebalance,
  'the load is shown per command, and a plan balances it': showLoad,
  'a key leads to its server, and to the INFO of that': findKey,
  'a placement rule is cancelled, added and removed': editRules,
  'a suggested rule lets a script run': takeSuggestion,
  'a user is added, limited and removed': editUser,
  'a backup is made and scheduled': backUp,
  'a spare is added, wiped and removed': keepSpares,
  'a replica is synced from its problem, and gets another address': syncAndReaddress,
  'the charts mark a failover': failOver,
  'a setting that turns a protection off needs a confirmation': turnFailoverOff,
  'every view shows an outage, the effect first': showOutage,
  'a read-only login sees the outage in Chinese, and has no button that changes': onlyRead,
  'the button at a replica ends the outage': chooseReplica,
  'scaling in drains a group': scaleIn,
  'a proxy that reaches no master is an outage': showFailingProxy,
  'the button at a replica that is down admits its restarted master': giveUpReplica,
};

/** Starts a member, a proxy and empty servers, and takes them through all steps. */
export async function lifeOfProduct(browser) {
  const member = await startProgram('codis-meta', { viewer_auth: VIEWER_PASSWORD });
  const proxy = await startProxy({});
  const servers = [];
  while (servers.length < 5) servers.push(await startServer());
  await eventually('the member leads', () => listens(member.address));
  const page = await logIn(browser, member, PASSWORD);
  for (const [name, run] of Object.entries(STEPS)) {
    await step(name, () => run({ browser, page, member, proxy, servers }));
    if (SHOTS) await page.screenshot({ path: join(SHOTS, `${run.name}.png`) });
  }
}
