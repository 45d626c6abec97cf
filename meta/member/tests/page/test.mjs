// The web page in a real browser, against real clusters: scripts/test-page.sh runs this.
//
// Each step presses the buttons that an operator would press, and checks what the page shows. With
// CODIS_PAGE_PICTURES it takes the screenshots for docs/operating/web-page.md instead. With
// CODIS_PAGE_ALL it presses every button. life.mjs has the steps that need a product of their own.

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { dirname, join } from 'node:path';

import {
  callMember, endAll, eventually, firstLine, folder, freePort, go, keepsNobodyOut, launchBrowser,
  listens, loadtest, makeChange, open, press, request, running, slotsOn, start, step, told,
} from './harness.mjs';
import { showKeys } from './keys.mjs';
import { lifeOfProduct } from './life.mjs';

const pictures = process.env.CODIS_PAGE_PICTURES;
const all = Boolean(process.env.CODIS_PAGE_ALL);
const small = process.env.CODIS_TEST_SIZE === 'small';
const PASSWORD = 'a long password';
const VIEWS = ['overview', 'slots', 'groups', 'proxies', 'keys', 'members', 'settings', 'history'];

/** Starts members with a password: `{ id, address, child }` each. */
async function startMembers(count) {
  const ids = Array.from({ length: count }, (_, place) => place + 1);
  const addresses = await Promise.all(ids.map(async () => `127.0.0.1:${await freePort()}`));
  const members = ids.map((id) => `${id}@${addresses[id - 1]}`);
  return ids.map((id) => {
    const address = addresses[id - 1];
    const config = join(folder, `member-${id}.toml`);
    const lines = {
      product_name: 'shop',
      product_auth: PASSWORD,
      admin_addr: address,
      data_dir: join(folder, `member-${id}`),
      members,
    };
    writeFileSync(
      config,
      Object.entries(lines)
        .map(([key, value]) => `${key} = ${JSON.stringify(value)}\n`)
        .join(''),
    );
    const log = ['ignore', 'ignore', 'ignore'];
    return {
      id,
      address,
      child: start(join(dirname(loadtest), 'codis-meta'), ['-c', config], { stdio: log }),
    };
  });
}

async function moveSlots(page) {
  await go(page, 'Slots');
  const before = await slotsOn(page, 2);
  const form = page.locator('#move-form');
  await form.getByLabel('A number').check();
  await form.locator('[name=count]').fill('100');
  await form.locator('[name=source]').selectOption('1');
  await form.locator('[name=target]').selectOption('2');
  await press(form, 'Show the plan');
  const plan = page.locator('#plan');
  await plan.getByText(`${before} → ${before + 100}`).waitFor();
  await press(plan, 'Move 100 slots');
  await told(page, '100 slots are queued to move.');
  await eventually(
    'the slots are on the other group',
    async () => (await slotsOn(page, 2)) === before + 100,
  );
  await page.locator('#moves').getByText('100 have moved under this leader').waitFor();
}

async function rebalance(page) {
  await press(page, 'By slots');
  const plan = page.locator('#plan');
  await press(plan, 'Move 100 slots');
  await eventually(
    'both groups have as many',
    async () => (await slotsOn(page, 1)) === 512 && (await slotsOn(page, 2)) === 512,
  );
}

async function promote(page, cluster) {
  await go(page, 'Groups');
  const [, replica] = cluster.groups[0].servers;
  const row = page.locator(`#group-1 [data-key="${replica}"]`);
  await row.getByText('✓ ok').waitFor();
  await press(row, replica);
  const details = page.getByRole('dialog', { name: replica, exact: true });
  await press(details, 'Promote…');
  await press(
    page.getByRole('dialog', { name: `Make ${replica} the master of group 1` }),
    'Promote',
  );
  await told(page, `${replica} is the master of group 1.`);
  await details.getByText('master', { exact: true }).first().waitFor();
  await press(details, 'Close');
}

async function saveSetting(page) {
  await go(page, 'Settings');
  const save = await page.getByRole('button', { name: 'Save', exact: true }).elementHandle();
  const deadline = page.getByLabel('barrier_deadline', { exact: true });
  await deadline.fill('junk');
  assert.equal(await page.getByLabel('migration_method').count(), 0, 'it has no effect');
  await page.getByRole('button', { name: 'Discard' }).waitFor();
  assert.equal(await save.textContent(), 'Save', 'a click that has begun must not discard');
  await press(page, 'Save');
  const error = page.locator('.note.bad');
  await error.waitFor();
  const [note, button] = await Promise.all([error.boundingBox(), save.boundingBox()]);
  assert.ok(note.y + note.height <= button.y, 'the error does not cover the button');
  await deadline.fill('3s');
  await press(page, 'Save');
  await told(page, 'The settings are saved.');
  await go(page, 'History');
  await page.getByText('settings: barrier_deadline = 3s').waitFor();
  await page.getByText('127.0.0.1, web page').first().waitFor();
}

/** An input keeps the focus when a banner comes and goes, and a select takes a new option. */
async function redrawForms(page) {
  const file = new URL('../../src/server/http/page/assets/dom.js', import.meta.url);
  const source = readFileSync(file, 'utf8').replaceAll(/^export /gm, '');
  const dom = await page.evaluateHandle(`(() => { ${source}; return { h, update }; })()`);
  const lost = await dom.evaluate(({ h, update }) => {
    const losesFocus = ([banner, form]) => {
      const tree = (hasBanner) =>
        h('div', {}, hasBanner && h('p', { 'data-key': banner }),
          h('form', { 'data-key': form }, h('input', {})));
      const root = document.body.appendChild(tree(false));
      const input = root.querySelector('input');
      input.focus();
      update(root, tree(true));
      update(root, tree(false));
      const isLost = document.activeElement !== input;
      root.remove();
      return isLost;
    };
    return [['banner', 'form'], [null, 'form'], ['banner', null]].filter(losesFocus);
  });
  assert.deepEqual(lost, []);
  const chosen = await dom.evaluate(({ h, update }) => {
    const select = (values) =>
      h('select', {}, values.map((one) => h('option', { selected: one === values.at(-1) }, one)));
    return update(select(['1', '2']), select(['1', '2', '3'])).value;
  });
  assert.equal(chosen, '3');
}

/** Sends requests for one key until the page shows it, together with the client. */
async function findHotKey(page, cluster) {
  await go(page, 'Keys');
  const { host, port } = /(?<host>.*):(?<port>\d+)/.exec(cluster.proxies[0].address).groups;
  const client = connect({ host, port });
  client.resume();
  client.write('CLIENT SETNAME busy\r\n');
  const asking = setInterval(() => client.write('GET hot:key\r\n'.repeat(500)), 20);
  await page.locator('section', { hasText: 'Hot keys' }).getByText('hot:key').first().waitFor();
  await go(page, 'Proxies');
  await page
    .locator('section', { hasText: 'Clients with the most traffic' })
    .getByText('busy (127.0.0.1')
    .waitFor();
  clearInterval(asking);
  client.destroy();
}

async function checkAccess(page, name, views = VIEWS, runOnly = undefined) {
  for (const view of views) {
    await page.evaluate((hash) => { location.hash = hash; }, `#/${view}`);
    await page.locator(`main[data-key="${view}"]`).waitFor();
    await keepsNobodyOut(page, `${name}, ${view}`, runOnly);
  }
}

/** The buttons of the slots' view that the quick steps leave out. */
async function pressSlotButtons(page, cluster) {
  const dialog = (name) => page.getByRole('dialog', { name, exact: true });
  for (let key = 0; key < 400; key += 1)
    await request(cluster.proxies[0].address, `SET key:${key} value`);
  await go(page, 'Slots');
  for (const by of ['By bytes', 'By keys']) {
    await press(page, by);
    const plan = page.locator('#plan[aria-busy=false]');
    await plan.getByText('Balance the groups').waitFor();
    await press(plan, 'Discard');
  }
  // One key per second, so that the moves last.
  const settings = {
    migration_interval: '1s',
    migration_async_numkeys: '1',
    migration_snapshot: 'never',
  };
  await page.evaluate(
    (values) =>
      fetch('api/admin/SetSettings', {
        method: 'POST',
        headers: { 'Content-Type': 'application/json' },
        body: JSON.stringify({ values }),
      }),
    settings,
  );
  const form = page.locator('#move-form');
  await form.getByLabel('A range').check();
  await form.locator('[name=first]').fill('0');
  await form.locator('[name=last]').fill('99');
  await form.locator('[name=target]').selectOption('2');
  await press(form, 'Show the plan');
  await page.locator('#plan').getByText('Slots before and after').waitFor();
  await keepsNobodyOut(page, 'a plan');
  await press(page.locator('#plan'), 'Move 100 slots');
  const moves = page.locator('#moves');
  await press(moves, 'Pause moves');
  await moves.getByText('Moves are paused').waitFor();
  await press(moves, 'Resume moves');
  await moves.getByText('Slots are moving').waitFor();
  await press(moves, 'Cancel moves…');
  await press(dialog('Cancel all moves'), 'Cancel moves');
  await told(page, 'The moves are cancelled.');
  await moves.getByText('No slots are moving').waitFor();
  await form.locator('[name=last]').fill('3');
  await press(form, 'Take offline…');
  await press(dialog('Take slots 0 to 3 offline'), 'Take offline');
  await told(page, 'The slots are offline.');
  await go(page, 'Overview');
  await press(page, 'Assign them');
  await press(dialog('Assign slots'), 'Assign');
  await told(page, 'The slots are assigned.');
  await go(page, 'Slots');
  await press(form, 'Take offline…');
  await press(dialog('Take slots 0 to 3 offline'), 'Take offline');
  await press(page, 'Assign free slots…');
  await press(dialog('Assign slots'), 'Assign');
  await page.getByRole('button', { name: 'Assign free slots…' }).waitFor({ state: 'detached' });
}

/** The buttons for groups and their servers. */
async function pressGroupButtons(page, cluster) {
  const dialog = (name) => page.getByRole('dialog', { name, exact: true });
  await go(page, 'Groups');
  const group = page.locator('#group-2');
  const [, replica] = cluster.groups[1].servers;
  const row = group.locator(`[data-key="${replica}"]`);
  await row.getByText('✓ ok').waitFor();
  await press(row, replica);
  const server = dialog(replica);
  await keepsNobodyOut(page, 'a server');
  await press(server, 'Allow reads');
  await press(server, 'Stop reads');
  await server.getByText('It does not serve reads').waitFor();
  await press(server, 'Take over…');
  await told(page, `${replica} has no marks of another metadata group.`);
  await press(server, 'Sync…');
  await press(dialog(`Sync ${replica}`), 'Sync');
  await told(page, `${replica} is synced.`);
  await press(server, 'Take out…');
  await press(dialog(`Take ${replica} out of group 2`), 'Take out');
  await told(page, `${replica} was removed from group 2.`);
  await press(group, 'Manage…');
  const manage = dialog('Group 2');
  await keepsNobodyOut(page, 'a group');
  await press(manage, 'Add a server…');
  const add = dialog('Add a server to group 2');
  await add.getByLabel('Address').fill(replica);
  await press(add, 'Add');
  await told(page, `${replica} is a server of group 2.`);
  for (const replicas of ['0', '']) {
    await press(manage, 'Change…');
    const acks = dialog('Confirmed writes of group 2');
    await acks.getByLabel('Replicas').fill(replicas);
    await press(acks, 'Set');
    await acks.waitFor({ state: 'detached' });
  }
  await press(manage, 'Plan moves');
  const plan = page.locator('#plan[aria-busy=false]');
  await plan.getByText('Move all slots of group 2 to the others').waitFor();
  await press(plan, 'Discard');
  await go(page, 'Groups');
  await press(page, 'New group…');
  await press(dialog('New group'), 'Create');
  await press(dialog('Add a server to group 3'), 'Cancel');
  await press(page.locator('#group-3'), 'Manage…');
  await press(dialog('Group 3'), 'Remove…');
  await press(dialog('Remove group 3'), 'Remove');
  await told(page, 'Group 3 is removed.');
}

/** Problems and the history are translated by their codes. Other texts stay as they are. */
async function translate(browser, [member]) {
  const page = await open(browser, member, { locale: 'zh-CN' });
  const warning = (text) => page.locator('.health li', { hasText: text });
  const slots = await fetch(`http://${member}/api/admin/ListSlots`, {
    method: 'POST', headers: { 'Content-Type': 'application/json' },
  });
  const gid = (await slots.json()).slots[7].group;
  await makeChange(page, { slots_offline: { slots: { first: 7, last: 7 } } });
  await warning('1 个槽位不在任何组上，第一个是 7').getByRole('button', { name: '分配' }).waitFor();
  await callMember(page, 'AssignSlots', { beg: 7, end: 7, gid });
  await page.evaluate(() => { location.hash = '#/history'; });
  await page.getByText(`槽位 7–7 已分配到组 ${gid}`).waitFor();

  const reasons = { reason: { code: 'reason.Timeout', arguments: { time: '5s' } } };
  const stored = { code: 'PlacementPending', text: 'late', arguments: { reason: 'late' }, reasons };
  const old = { epoch: 1, severe: ['<b>from 91a07b94</b>'], notes: ['a note'] };
  const newer = { ...old, problems: [{ code: 'New', remedy: 99, text: '<b>from later</b>' }] };
  for (const [live, text] of [
    [old, old.severe[0]],
    [newer, newer.problems[0].text],
    [{ ...old, problems: [stored] }, '5s 内'],
  ]) {
    const body = `event: full\ndata: ${JSON.stringify(live)}\n\n`;
    await page.route('**/api/live', (route) => route.fulfill({ body }));
    await page.goto(`http://${member}/`);
    await page.locator('.health li.bad', { hasText: text }).waitFor();
  }
  await page.close();
}

/**
 * What the page offers when something is wrong: the buttons beside warnings, and dialogs that ask
 * first.
 */
async function pressRemedies(page, cluster) {
  const dialog = (name) => page.getByRole('dialog', { name, exact: true });
  const warning = (text) => page.locator('.health li', { hasText: text }).first();

  // Another metadata group has left its marks on a server.
  const used = `127.0.0.1:${await freePort()}`;
  start(
    'redis-server',
    ['--port', used.split(':')[1], '--bind', '127.0.0.1', '--save', '', '--dir', folder],
    { stdio: 'ignore' },
  );
  await eventually('the server answers', () =>
    request(used, 'PING').then(
      () => true,
      () => false,
    ),
  );
  const secret = createHash('sha256').update('marks of codis ').digest('hex');
  const leaveMarks = async () => {
    for (const key of ['__codis_fence__', '__codis_order__']) {
      const seal = createHash('sha1').update(`${key}99999${secret}`).digest('hex');
      await request(used, `SET ${key} 99999:${seal}`);
    }
  };
  await makeChange(page, { group_create: { group: 9 } });
  await callMember(page, 'AddServer', { gid: 9, addr: used });
  await leaveMarks();
  await go(page, 'Overview');
  await press(warning('99999'), 'Take over…');
  await press(dialog(`Take over ${used}`), 'Take over');
  await warning('99999').waitFor({ state: 'detached' });
  await makeChange(page, { server_remove: { group: 9, address: used } });
  await makeChange(page, { group_remove: { group: 9 } });
  await request(used, 'FLUSHALL');
  await leaveMarks();
  await go(page, 'Groups');
  await press(page.locator('#group-2'), 'Manage…');
  await press(dialog('Group 2'), 'Add a server…');
  const add = dialog('Add a server to group 2');
  await add.getByLabel('Address').fill(used);
  await press(add, 'Add');
  await told(page, `${used} is a server of group 2.`);
  await press(dialog('Group 2'), 'Close');
  await go(page, 'Overview');
  await press(warning(`${used} of group 2 is a master`), 'Show server');
  await press(dialog(used), 'Take over…');
  await press(dialog(`Take over ${used}`), 'Take over');
  await dialog(`Take over ${used}`).waitFor({ state: 'detached' });
  await press(dialog(used), 'Take out…');
  await press(dialog(`Take ${used} out of group 2`), 'Take out');
  await told(page, `${used} was removed from group 2.`);

  // Nobody replaces the master of group 1, which an earlier step has promoted.
  await callMember(page, 'SetSettings', { values: { write_acks: '1', failover_after: '0' } });
  const [replica, master] = cluster.groups[0].servers;
  await request(master, 'SHUTDOWN NOSAVE').catch(() => {});
  await go(page, 'Overview');
  await press(warning(`the master ${master} of group 1 is down`), 'Show group');
  await press(dialog('Group 1'), 'Close');
  await callMember(page, 'SetSettings', { values: { write_acks: '0' } });
  await callMember(page, 'EditPlacement', { add: [{ keys: 'key:*', tag: 'one' }] });
  await go(page, 'Overview');
  await press(warning('placement rules are not in force yet'), 'Show');
  await page.locator('#next-rules').getByText('key:*').waitFor();
  await go(page, 'Groups');
  await press(page.locator(`#group-1 [data-key="${replica}"]`), replica);
  await press(dialog(replica), 'Promote…');
  const promotion = dialog(`Make ${replica} the master of group 1`);
  await promotion.getByLabel('Promote without the current master').check();
  await press(promotion, 'Promote');
  await told(page, `${replica} is the master of group 1.`);
  await press(dialog(replica), 'Close');
  await go(page, 'Overview');
  await press(warning('may have lost writes'), 'Acknowledge…');
  await press(page.getByRole('dialog', { name: 'Acknowledge the loss' }), 'Acknowledge');
  await warning('may have lost writes').waitFor({ state: 'detached' });
  await callMember(page, 'EditPlacement', {});
  await callMember(page, 'SetSettings', { values: { failover_after: '2s' } });

  await go(page, 'Settings');
  const deadline = page.getByLabel('barrier_deadline', { exact: true });
  const saved = await deadline.inputValue();
  await deadline.fill('9s');
  await press(page, 'Discard');
  await eventually('the saved value is back', async () => await deadline.inputValue() === saved);

  const port = await freePort();
  const config = join(folder, 'sentinel.conf');
  writeFileSync(config, `port ${port}\nbind 127.0.0.1\n`);
  start('redis-server', [config, '--sentinel'], { stdio: 'ignore' });
  const sentinel = `127.0.0.1:${port}`;
  await eventually('the sentinel answers', () =>
    request(sentinel, 'PING').then(
      () => true,
      () => false,
    ),
  );
  await go(page, 'Members');
  await press(page, 'Add a sentinel…');
  await dialog('Add a sentinel').getByLabel('Address').fill(sentinel);
  await press(dialog('Add a sentinel'), 'Add');
  await told(page, 'The sentinel is added.');
  await press(
    page.locator('section', { hasText: 'Sentinels' }).locator('tr, li', { hasText: sentinel }),
    'Remove…',
  );
  await press(dialog(`Remove the sentinel ${sentinel}`), 'Remove');
  await told(page, 'The sentinel is removed.');
}

/** The buttons for proxies, members, and of the frame. */
async function pressOtherButtons(page, cluster) {
  const dialog = (name) => page.getByRole('dialog', { name, exact: true });
  // A removed proxy stops, and `codis-loadtest cluster` ends if one of its own processes does.
  const address = `127.0.0.1:${await freePort()}`;
  const config = join(folder, 'proxy.toml');
  writeFileSync(
    config,
    `product_name = "codis-demo"\nproxy_addr = "${address}"\n` +
      `admin_addr = "127.0.0.1:${await freePort()}"\ndata_dir = "${join(folder, 'proxy')}"\n` +
      `meta_addr = ${JSON.stringify(cluster.members)}\n`,
  );
  const proxy = start(join(dirname(loadtest), 'codis-proxy'), ['--ncpu=1', '-c', config], {
    stdio: 'ignore',
  });
  await go(page, 'Proxies');
  const row = page.locator('tr', { hasText: address });
  await press(row, 'Remove…');
  await press(dialog(`Remove the proxy at ${address}`), 'Remove');
  await told(page, 'The proxy is removed.');
  await row.waitFor({ state: 'detached' });
  await eventually('the removed proxy stops', () => !running.has(proxy));
  await go(page, 'Members');
  const [saved] = await Promise.all([
    page.waitForEvent('download'),
    press(page, 'Download a backup'),
  ]);
  assert.match(saved.suggestedFilename(), /\.backup$/);
  await press(page, 'Add a sentinel…');
  const sentinel = dialog('Add a sentinel');
  await sentinel.getByLabel('Address').fill(cluster.groups[0].servers[0]);
  await press(sentinel, 'Add');
  await sentinel.getByRole('alert').getByText('cannot be added as a sentinel').waitFor();
  await press(sentinel, 'Cancel');
  await press(page, 'Your name');
  await dialog('Your name in the history').getByLabel('Your name').fill('wang');
  await press(dialog('Your name in the history'), 'Save');
  await press(page, 'wang');
  await press(dialog('Your name in the history'), 'Cancel');
  await press(page, '中文');
  await page.getByRole('heading', { name: '成员' }).waitFor();
  await press(page, 'English');
  await page.getByRole('heading', { name: 'Members' }).waitFor();
}

/** The buttons for members, in a group whose member `dead` has died. */
async function pressMemberButtons(page, members, dead) {
  const dialog = (name) => page.getByRole('dialog', { name, exact: true });
  await go(page, 'Members');
  const row = (id) => page.locator(`[data-key="member-${id}"]`);
  const others = members.filter(({ id }) => id !== dead);
  const follower = others.find(({ id }) => id !== undefined && id !== others[0].id);
  const next = (await row(follower.id).getByText('leader', { exact: true }).count())
    ? others[0]
    : follower;
  await press(row(next.id), 'Make leader…');
  await press(dialog(`Make member ${next.id} the leader`), 'Hand over');
  await row(next.id).getByText('leader', { exact: true }).waitFor();
  await press(row(dead), 'Remove…');
  await press(dialog(`Remove member ${dead}`), 'Remove');
  await row(dead).waitFor({ state: 'detached' });
  await press(page, 'Add a member…');
  const add = dialog('Add a member');
  await add.getByLabel('Address').fill(`127.0.0.1:${await freePort()}`);
  await press(add, 'Add');
  await add.getByRole('alert').getByText('has no vote yet').waitFor();
  await press(add, 'Cancel');
  await go(page, 'Overview');
  await press(page.locator('.health li', { hasText: 'has no vote yet' }).or(
    page.locator('.health li', { hasText: 'does not answer' })).first(), 'Show');
  await page.getByRole('heading', { name: 'Members' }).waitFor();
  await go(page, 'History');
  await page.getByText(`Member ${dead} is removed`).waitFor();
  await press(page, 'Log out');
  await page.getByLabel('Password', { exact: true }).waitFor();
  await keepsNobodyOut(page, 'the password form');
}

async function withPassword(browser, members) {
  const leader = async (address) => {
    const headers = { 'Content-Type': 'application/json', Authorization: `Bearer ${PASSWORD}` };
    const answer = await fetch(`http://${address}/api/admin/GetMembers`, {
      method: 'POST',
      headers,
      body: '{}',
    });
    return answer.ok ? (await answer.json()).leader : 0;
  };
  let led = 0;
  await eventually('the members have a leader', async () => {
    led = await listens(members[0].address) && await leader(members[0].address);
    return led > 0;
  });
  const [old, other] = [members.find(({ id }) => id === led), members.find(({ id }) => id !== led)];
  const page = await open(browser, other.address);
  await step('a wrong password is refused, the right one opens the page', async () => {
    await page.getByLabel('Password', { exact: true }).fill('guess');
    await press(page, 'Log in');
    await page.getByRole('alert').getByText("this is not the product's password").waitFor();
    await page.getByLabel('Password', { exact: true }).fill(PASSWORD);
    await page.getByLabel('Your name').fill('li');
    await press(page, 'Log in');
    await page.getByText('1024 slots belong to no group').waitFor();
  });
  await step('the page goes on by itself when the leader dies', async () => {
    await go(page, 'Members');
    await page.locator(`[data-key="member-${led}"]`).getByText('leader', { exact: true }).waitFor();
    const own = await page.context().newPage();
    await own.goto(`http://${old.address}/#/members`);
    await own.locator(`[data-key="member-${led}"]`).getByText('leader', { exact: true }).waitFor();
    old.child.kill('SIGKILL');
    await page.locator(`[data-key="member-${led}"]`).getByText('does not answer').waitFor();
    await go(page, 'Groups');
    await press(page, 'New group…');
    await press(page.getByRole('dialog', { name: 'New group' }), 'Create');
    await told(page, 'Group 1 is created.');
    await press(page.getByRole('dialog', { name: 'Add a server to group 1' }), 'Cancel');
    await go(page, 'History');
    await page.getByText('li (127.0.0.1, web page)').first().waitFor();
    await own.waitForURL((url) => url.host !== old.address && url.hash === '#/members');
    await own.locator(`[data-key="member-${led}"]`).getByText('does not answer').waitFor();
    await own.close();
  });
  if (all)
    await step('the members change, and the page is left', () =>
      pressMemberButtons(page, members, led),
    );
}

/** Takes screenshots of each view after a minute of load, and of the slots during a move. */
async function takePictures(browser, cluster) {
  const [address] = cluster.members;
  const change = (method, body) => fetch(`http://${address}/api/admin/${method}`, {
    method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(body),
  });
  const target = cluster.proxies.map((proxy) => proxy.address).join(',');
  const args = ['run', '-t', target, '--duration', '5m', '--rate', '1000', '--arrivals', 'poisson'];
  start(loadtest, args, { stdio: 'ignore' });
  await new Promise((resolve) => setTimeout(resolve, 80_000));
  const take = async (name) => {
    for (const colorScheme of ['light', 'dark']) {
      const page = await open(browser, address, {
        viewport: { width: 1180, height: 560 },
        colorScheme,
      });
      await go(page, name[0].toUpperCase() + name.slice(1));
      if (name === 'slots') await page.locator('#map .moves').first().waitFor();
      await page.waitForTimeout(2500);
      await page.screenshot({ path: join(pictures, `web-${name}-${colorScheme}.png`) });
      await page.close();
    }
  };
  for (const name of VIEWS.filter((name) => name !== 'slots')) await take(name);
  await change('SetSettings', {
    values: { migration_interval: '1s', migration_async_numkeys: '100' },
  });
  await change('MigrateSlots', { beg: 0, end: 1023, from_gid: 1, gid: 2, count: 150 });
  await take('slots');
}

const browser = await launchBrowser();
try {
  // Both mostly wait for their products, so they run side by side.
  await Promise.all([test(browser), pictures || small || lifeOfProduct(browser)]);
} finally {
  await browser.close();
  await endAll();
}

async function test(browser) {
  const parts = [
    '--members',
    '1',
    '--proxies',
    '1',
    '--shards',
    '2',
    '--groups',
    '2',
    '--replicas',
    '1',
    '--json',
  ];
  const starting = start(loadtest, ['cluster', ...parts]);
  const members = pictures || small ? [] : await startMembers(3);
  const cluster = JSON.parse(await firstLine(starting));
  if (pictures) {
    await takePictures(browser, cluster);
  } else {
    const page = await open(browser, cluster.members[0]);
    await step('the page shows that all is well', () => page.getByText('All is well').waitFor());
    await step('slots move, and the page shows it to the end', () => moveSlots(page));
    await step('a plan evens the groups out', () => rebalance(page));
    await step('a replica becomes the master', () => promote(page, cluster));
    await step('a setting is saved, and the history names who did it', () => saveSetting(page));
    await step('redrawing keeps the focus and the choice', () => redrawForms(page));
    await step('key names with markup stay text', () => showKeys(page, cluster));
    if (small) return checkAccess(page, 'light', ['groups']);
    await step('a hot key and a busy client are shown', () => findHotKey(page, cluster));
    await step('problems are translated', () => translate(browser, cluster.members));
    await step('nothing keeps anybody out, in light and dark and on a phone', async () => {
      await checkAccess(page, 'light');
      const dark = await open(browser, cluster.members[0], {
        colorScheme: 'dark',
        locale: 'zh-CN',
      });
      await checkAccess(dark, 'dark, Chinese', VIEWS, ['color-contrast']);
      const phone = await open(browser, cluster.members[0], {
        viewport: { width: 390, height: 800 },
      });
      await checkAccess(phone, 'phone', ['overview', 'slots', 'groups']);
      await Promise.all([dark.close(), phone.close()]);
    });
    if (all) {
      await step('the other buttons for slots', () => pressSlotButtons(page, cluster));
      await step('the other buttons for groups', () => pressGroupButtons(page, cluster));
      await step('the remedies of problems', () => pressRemedies(page, cluster));
      await step('the other buttons for proxies and members', () =>
        pressOtherButtons(page, cluster),
      );
    }
    await withPassword(browser, members);
  }
}
