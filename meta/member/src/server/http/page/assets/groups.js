// Groups of Redis servers, and the actions for each group and server.

import { askMember, change, listen, make, operator } from './api.js';
import { bar } from './charts.js';
import { ask, changer, details, mayChange, reason, report, tell } from './dialogs.js';
import { h } from './dom.js';
import { bytes, count, span, whole } from './format.js';
import { groups, product } from './live.js';
import { createProduct, goalPanel, scaleProduct } from './shape.js';
import { rebalance, swatch } from './slots.js';
import { sparesPanel } from './spares.js';
import { cells, factList } from './tables.js';
import { said, t } from './words.js';

/** How many groups are drawn; the filter finds the others. */
const GROUPS_MAX = 100;

let groupFilter = '';
let redrawPage = () => {};

/** The state of a server or a proxy. */
export const stateBadge = ({ state }) =>
  badge(state ? [state[0], said(state[1])] : ['warn', t('unknown')]);

function lag(server) {
  if (server.role === 'master') return '–';
  return server.lag_ms >= 1000 || server.lag_bytes
    ? `${span((server.lag_ms ?? 0) / 1000)}, ${bytes(server.lag_bytes)}` : t('none');
}

/** Whether the figures of a server are outdated or missing. */
const isSilent = (server) => Boolean(server.error) || !server.asked;

const SIGNS = { good: '✓', warn: '●', bad: '▲' };

export const badge = ([tone, words]) => h('span', { class: `badge ${tone}` },
  h('span', { 'aria-hidden': 'true' }, SIGNS[tone]), ` ${words}`);

function memory(server) {
  if (!server.memory_max) return bytes(server.memory);
  const part = server.memory / server.memory_max;
  return [`${bytes(server.memory)} / ${bytes(server.memory_max)} `,
    bar(part, t('Memory in use'), part > 0.9 ? 'bad' : part > 0.75 ? 'warn' : '')];
}

const SERVER_COLUMNS = () => [t('Role'), t('State'), t('Lag'), t('Memory'), t('Keys'),
  t('Hit rate'), t('Requests/s'), t('Version')];

function serverRow(gid, group, addr) {
  const server = group.servers[addr];
  const isMaster = group.order[0] === addr;
  return h('tr', { 'data-key': addr },
    h('th', { scope: 'row' },
      h('button', { class: 'link', onclick: () => openServer(gid, addr) }, addr)),
    cells(SERVER_COLUMNS(), [
      isMaster ? t('master') : server.replica_reads ? t('replica, serves reads') : t('replica'),
      stateBadge(server),
      ...[
        isMaster ? '–' : lag(server), memory(server), count(server.keys),
        server.hits ? `${server.hits[0]} %${server.hits[1] ? ` ±${server.hits[1]}` : ''}` : '–',
        server.lacks_ops ? '–' : count(server.ops),
      ].map((figure) => (isSilent(server) ? '–' : figure)),
      server.version ?? '–',
    ]));
}

function groupPanel([gid, group]) {
  const order = group.order ?? [];
  return h('section', { class: 'panel group', 'data-key': `group-${gid}`, id: `group-${gid}` },
    h('div', { class: 'row' },
      h('h2', {}, swatch(gid), t('Group {0}', gid),
        h('span', { class: 'soft' }, ` ${t('{0} slots', whole(group.slots))}`)),
      changer({ onclick: () => openGroup(gid) }, t('Manage…'))),
    group.promotion
      && h('p', { class: 'warn' }, t('{0} is becoming the master.', group.promotion.target)),
    order.length
      ? h('div', { class: 'scroll' }, h('table', { class: 'stacks servers' },
        h('thead', {}, h('tr', {},
            [t('Server'), ...SERVER_COLUMNS()].map((name) => h('th', { scope: 'col' }, name)))),
        h('tbody', {}, order.map((addr) => serverRow(gid, group, addr)))))
      : h('p', { class: 'soft' }, t('It has no server yet.')));
}

/** An available action: its description and its button. */
const option = (text, label, onclick, danger = false) => mayChange() &&
  h('li', { class: 'row' }, h('span', {}, text),
    h('button', { class: danger ? 'danger-quiet' : '', onclick }, label));

function addServer(gid) {
  ask({
    title: t('Add a server to group {0}', gid), action: t('Add'),
    text: t('The first server of a group is its master. Others are its replicas once they are synced.'),
    fields: [
      { name: 'addr', label: t('Address'), placeholder: '10.0.0.1:6379', required: true },
      { name: 'datacenter', label: t('Data center'),
        hint: t('Optional. Proxies prefer replicas in their own data center.') },
    ],
    run: async ({ addr, datacenter }) => {
      try {
        const changed = await change('AddServer',
          { gid: Number(gid), addr: addr.trim(), datacenter });
        return report(t('{0} is a server of group {1}.', addr, gid), changed);
      } catch (error) {
        if (error.problem?.remedy === 'REMEDY_TAKE_OVER') takeOver(addr.trim());
        throw error;
      }
    },
  });
}

/** Shows the marks of another metadata group on a server, then clears them after confirmation. */
export async function takeOver(addr) {
  let found;
  try {
    found = await askMember('TakeOver', { addr });
  } catch (error) {
    tell(reason(error), 'bad');
    return;
  }
  if (!Object.keys(found.marks).length) {
    tell(t('{0} has no marks of another metadata group.', addr));
    return;
  }
  ask({
    title: t('Take over {0}', addr), action: t('Take over'), danger: true,
    text: [
      t('Another metadata group has used this server and left its marks there. It has {0} keys.',
        whole(found.keys)),
      found.strangers.length
        ? t('Proxies of that group are using it now: {0}. Stop them first.',
          found.strangers.join(', '))
        : '',
    ],
    run: async () => {
      await askMember('TakeOver', { addr, confirm: true });
      return t('{0} is taken over. Repeat the request that was refused.', addr);
    },
  });
}

/** With `isForced`, the promotion does not depend on the current master. */
export function promote(gid, addr, isForced) {
  ask({
    title: t('Make {0} the master of group {1}', addr, gid), action: t('Promote'), danger: isForced,
    text: isForced
      ? t('The current master does not serve. Writes that this server has not received are lost.')
      : t('No acknowledged writes are lost. Clients wait for a moment, without errors.'),
    fields: isForced ? [{ name: 'force', type: 'checkbox', required: true,
        label: t('Promote without the current master') }] : [],
    run: async ({ force }) => {
      const changed = await change('PromoteServer',
        { gid: Number(gid), addr, force: Boolean(force) });
      return report(t('{0} is the master of group {1}.', addr, gid), changed);
    },
  });
}

export function sync(gid, addr) {
  const server = product.groups?.[gid]?.servers?.[addr];
  // The details of groups arrive a moment after the problems.
  if (!server) return;
  const losesKeys = server.role !== 'slave' && server.keys > 0;
  ask({
    title: t('Sync {0}', addr), action: t('Sync'), danger: losesKeys,
    text: losesKeys
      ? t("Its own data, {0} keys, is replaced by the master's.", whole(server.keys))
      : t("It copies the master's data and follows it from then on."),
    run: async () => {
      // The sync continues in the background. Its result is reported when it ends.
      await new Promise((begun, refused) => {
        let isUnderWay = false;
        const note = () => { isUnderWay = true; begun(); };
        listen('SyncServer', { addr, call: { operator: operator() } }, note).then(
          () => tell(t('{0} is synced.', addr)),
          (error) => (isUnderWay ? tell(reason(error), 'bad') : refused(error)));
      });
      return t('{0} is being synced.', addr);
    },
  });
}

/**
 * @param {number | string} gid
 * @param {string} addr
 * @param {() => void} [close] Closes the dialog of the server.
 */
export function takeOut(gid, addr, close) {
  ask({
    title: t('Take {0} out of group {1}', addr, gid), action: t('Take out'), danger: true,
    text: t('The server keeps running and keeps its data. Proxies no longer use it.'),
    run: async () => {
      const changed = await make('server_remove', { group: Number(gid), address: addr });
      close?.();
      return report(t('{0} was removed from group {1}.', addr, gid), changed);
    },
  });
}

function setAddress(addr, close) {
  ask({
    title: t('Change the address of {0}', addr), action: t('Save'),
    text: t('The server at the new address must be the same one, or have its data.'),
    fields: [{ name: 'moved', label: t('New address'), value: addr, required: true }],
    run: async ({ moved }) => {
      const changed = await change('SetServerAddress', { addr, new_addr: moved.trim() });
      close();
      return report(t('{0} is at {1}.', addr, moved), changed);
    },
  });
}

/** Shows the last reply of a server to INFO. */
async function showInfo(addr) {
  try {
    const { info, error } = await askMember('GetServer', { addr });
    const fields = Object.entries(info).sort(([a], [b]) => (a < b ? -1 : 1));
    details(t('INFO of {0}', addr), () => [
      error && h('p', { class: 'bad' }, t('It does not answer. These are its last values.')),
      h('div', { class: 'info small', tabindex: 0 }, factList(fields)),
    ]);
  } catch (error) {
    tell(reason(error), 'bad');
  }
}

export function openServer(gid, addr) {
  details(addr, (close) => {
    const group = product.groups?.[gid];
    const server = group?.servers?.[addr];
    if (!server) return h('p', {}, t('It is no longer in a group.'));
    const isMaster = group.order[0] === addr;
    const master = group.servers[group.order[0]];
    const facts = [
      [t('Group'), gid], [t('Role'), isMaster ? t('master') : t('replica')],
      [t('State'), stateBadge(server)],
      (server.problem || server.error) && [t('Error'), said(server.problem ?? server.error)],
      server.deposed && [t('Replaced because'), said(server.deposed)],
      server.sync_failure && [t('Last sync'), said(server.sync_failure)],
      ...(isSilent(server) ? [] : [
        !isMaster && [t('Follows'), server.master ?? '–'], !isMaster && [t('Lag'), lag(server)],
        server.sync_left
          && [t('Left to copy'), `${bytes(server.sync_left)} / ${bytes(server.sync_total)}`],
        [t('Memory'), memory(server)], [t('Keys'), whole(server.keys)],
        [t('Clients'), whole(server.clients)],
      ]),
      [t('Data center'), server.datacenter ?? '–'], [t('Version'), server.version ?? '–'],
    ];
    const setReads = async () => {
      try {
        await make('server_set_replica_reads',
          { group: Number(gid), address: addr, enabled: !server.replica_reads });
      } catch (error) {
        tell(reason(error), 'bad');
      }
    };
    return [
      factList(facts),
      h('ul', { class: 'plain options' },
        h('li', { class: 'row' }, h('span', {}, t('All that it reports about itself')),
          h('button', { onclick: () => showInfo(addr) }, 'INFO')),
        !isMaster && option(t('Make it the master of its group'), t('Promote…'),
          () => promote(gid, addr, Boolean(master.error))),
        !isMaster && option(t("Copy the master's data to it"), t('Sync…'),
          () => sync(gid, addr)),
        !isMaster && option(server.replica_reads
            ? t('It serves reads')
            : t('It does not serve reads'),
          server.replica_reads ? t('Stop reads') : t('Allow reads'), setReads),
        option(t('Follow it to another address'), t('Change address…'),
          () => setAddress(addr, close)),
        option(t('Clear marks of another metadata group'), t('Take over…'), () => takeOver(addr)),
        option(t('Take it out of the group'), t('Take out…'),
          () => takeOut(gid, addr, close), true)),
    ];
  });
}

export function openGroup(gid) {
  details(t('Group {0}', gid), (close) => {
    const group = product.groups?.[gid];
    if (!group) return h('p', {}, t('The group is removed.'));
    const setAcks = () => ask({
      title: t('Confirmed writes of group {0}', gid), action: t('Set'),
      text:
        t('How many replicas must confirm a write before the client gets its reply. With fewer replicas, writes are refused.'),
      fields: [{ name: 'replicas', label: t('Replicas'), type: 'number', min: 0, max: 16,
          value: group.write_acks ?? '',
        hint: t('Empty for the value of the setting write_acks.') }],
      run: async ({ replicas }) => {
        const set = replicas === '' ? {} : { replicas: Number(replicas) };
        return report(t('Saved.'),
          await make('group_set_write_acks', { group: Number(gid), ...set }));
      },
    });
    const remove = () => ask({
      title: t('Remove group {0}', gid), action: t('Remove'), danger: true,
      text: t('A group can be removed when it has no slots and no servers.'),
      run: async () => {
        const changed = await make('group_remove', { group: Number(gid) });
        close();
        return report(t('Group {0} is removed.', gid), changed);
      },
    });
    const drain = () => {
      close();
      rebalance('slots', Number(gid), redrawPage);
    };
    return [
      h('p', { class: 'soft' },
        t('Slots: {0}. Servers: {1}.', whole(group.slots), whole(group.order?.length))),
      group.promotion_failure
        && h('p', { class: 'warn' },
          t('Its master was not changed: {0}', said(group.promotion_failure))),
      h('ul', { class: 'plain options' },
        group.order?.map((addr) => h('li', { class: 'row' },
          h('button', { class: 'link', onclick: () => openServer(gid, addr) }, addr),
          group.servers && stateBadge(group.servers[addr]))),
        option(t('Add a master or a replica'), t('Add a server…'), () => addServer(gid)),
        h('p', {}, group.is_protected ? t('A failover would lose no acknowledged write.')
          : t('Its master may have the only copy of acknowledged writes.')),
        option(group.write_acks == null ? t('A replica confirms each write while one is in sync')
          : t('{0} replicas confirm each write', group.write_acks), t('Change…'), setAcks),
        option(t('Move all its slots to the other groups'), t('Plan moves'), drain),
        option(t('Remove the empty group'), t('Remove…'), remove, true)),
    ];
  });
}

function createGroup() {
  const next = Math.max(0, ...groups().map(([gid]) => Number(gid))) + 1;
  ask({
    title: t('New group'), action: t('Create'),
    fields: [{ name: 'gid', label: t('Number'), type: 'number', min: 1, max: 9999, value: next,
        required: true }],
    run: async ({ gid }) => {
      const changed = await make('group_create', { group: Number(gid) });
      setTimeout(() => addServer(gid));
      return report(t('Group {0} is created.', gid), changed);
    },
  });
}

export function groupsView(redraw) {
  redrawPage = redraw;
  const isMeant = ([gid, group]) => !groupFilter || gid === groupFilter
    || group.order?.some((addr) => addr.includes(groupFilter));
  const meant = groups().filter(isMeant);
  return [
    h('div', { class: 'row' }, h('h1', {}, t('Groups')),
      h('div', { class: 'buttons' },
        groups().length > 5 && h('input', {
          type: 'search', value: groupFilter, 'aria-label': t('Find a group or a server'),
          placeholder: t('Number or address'),
          oninput: (event) => { groupFilter = event.target.value.trim(); redraw(); },
        }),
        changer({ onclick: createGroup }, t('New group…')),
        groups().some(([, group]) => group.order)
          ? changer({ class: 'primary', onclick: scaleProduct }, t('Scale…'))
          : changer({ class: 'primary', onclick: createProduct }, t('Create groups…')))),
    goalPanel(),
    meant.slice(0, GROUPS_MAX).map(groupPanel),
    !groups().length && h('p', { class: 'panel soft' },
      t('There is no group yet. Create the groups from your Redis servers.')),
    meant.length > GROUPS_MAX && h('p', { class: 'soft' },
      t('{0} more groups: find them by number or address.', meant.length - GROUPS_MAX)),
    sparesPanel(),
  ];
}
