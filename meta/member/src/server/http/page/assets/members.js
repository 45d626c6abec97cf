// The members of the metadata group, its sentinels, and backups.

import { askMember, change, listen, operator } from './api.js';
import { ask, changer, reason, report, tell } from './dialogs.js';
import { h } from './dom.js';
import { whole } from './format.js';
import { badge } from './groups.js';
import { product } from './live.js';
import { cells } from './tables.js';
import { t } from './words.js';

const ROLES = () => ({
  leader: t('leader'), follower: t('follower'), candidate: t('candidate'),
  learner: t('learner, without a vote'),
});

function memberState(id, member) {
  if (member.fault) return ['bad', member.fault];
  if (!member.active) return ['bad', t('does not answer')];
  return ['good', Number(id) === product.me ? t('ok, serves this page') : t('ok')];
}

function lead(id) {
  ask({
    title: t('Make member {0} the leader', id), action: t('Hand over'),
    text: t('Clients of the proxies are not affected. Changes wait for a moment.'),
    run: async () => {
      await askMember('TransferLeadership', { to: Number(id) });
      return t('Member {0} is the leader.', id);
    },
  });
}

function removeMember(id) {
  ask({
    title: t('Remove member {0}', id), action: t('Remove'), danger: true,
    text: t('It must not come back with this number. From now on, the majority is counted without it.'),
    run: async () => {
      await askMember('RemoveMember', { id: Number(id), call: { operator: operator() } });
      return t('Member {0} is removed.', id);
    },
  });
}

function add() {
  const next = Math.max(0, ...Object.keys(product.members?.list ?? {}).map(Number)) + 1;
  ask({
    title: t('Add a member'), action: t('Add'),
    text:
      t('Start it first, with the complete list of members in its configuration. It gets a vote once it has caught up.'),
    fields: [
      { name: 'id', label: t('Number, never used before'), type: 'number', min: 1, value: next,
        required: true },
      { name: 'addr', label: t('Address'), placeholder: '10.0.0.4:18080', required: true },
    ],
    run: async ({ id, addr }) => {
      await askMember('AddMember',
        { id: Number(id), addr: addr.trim(), wait_ms: 8000, call: { operator: operator() } });
      return t('Member {0} is added.', id);
    },
  });
}

/** Saves the whole state as a file. */
async function backup() {
  try {
    const parts = [];
    await listen('Backup', {},
      ({ data }) => parts.push(Uint8Array.from(atob(data), (letter) => letter.charCodeAt(0))));
    const url = URL.createObjectURL(new Blob(parts));
    h('a', { href: url,
        download: `${product.product}-${new Date().toISOString().slice(0, 10)}.backup` }).click();
    setTimeout(() => URL.revokeObjectURL(url), 1000);
  } catch (error) {
    tell(reason(error), 'bad');
  }
}

function sentinels() {
  const list = product.sentinels ?? [];
  const removeOne = (addr) => ask({
    title: t('Remove the sentinel {0}', addr), action: t('Remove'),
    text:
      t('It forgets the masters of this product. Without sentinels, the metadata group decides whether a master is down.'),
    run: async () =>
      report(t('The sentinel is removed.'), await change('RemoveSentinel', { addr })),
  });
  const addOne = () => ask({
    title: t('Add a sentinel'), action: t('Add'),
    text: t('It monitors the master of every group. While there are sentinels, they decide whether a master is down.'),
    fields: [{ name: 'addr', label: t('Address'), placeholder: '10.0.0.1:26379', required: true }],
    run: async ({ addr }) =>
      report(t('The sentinel is added.'), await change('AddSentinel', { addr: addr.trim() })),
  });
  return h('section', { class: 'panel' },
    h('div', { class: 'row' }, h('h2', {}, t('Sentinels')),
      changer({ onclick: addOne }, t('Add a sentinel…'))),
    list.length
      ? h('ul', { class: 'plain options' }, list.map((addr) => h('li', { class: 'row' }, addr,
        changer({ onclick: () => removeOne(addr) }, t('Remove…')))))
      : h('p', { class: 'soft' },
        t('None. The metadata group itself replaces masters that fail.')));
}

export function membersView() {
  const { leader, term, commit, list = {} } = product.members ?? {};
  const columns = [t('Address'), t('Role'), t('State'), t('Log'), t('Version'), ''];
  const row = ([id, member]) => h('tr', { 'data-key': `member-${id}` },
    h('th', { scope: 'row' }, t('Member {0}', id)),
    cells(columns, [
      member.addr, ROLES()[member.role] ?? '–', badge(memberState(id, member)),
      Number(id) === leader || !member.matched ? whole(commit)
        : t('{0}, {1} behind', whole(member.matched), whole(Math.max(0, commit - member.matched))),
      member.version ?? '–',
      h('span', { class: 'buttons' },
        Number(id) !== leader && changer({ onclick: () => lead(id) }, t('Make leader…')),
        Object.keys(list).length > 1
          && changer({ class: 'danger-quiet', onclick: () => removeMember(id) }, t('Remove…'))),
    ]));
  return [
    h('div', { class: 'row' }, h('h1', {}, t('Members')),
      h('div', { class: 'buttons' },
        changer({ onclick: backup }, t('Download a backup')),
        changer({ class: 'primary', onclick: add }, t('Add a member…')))),
    h('section', { class: 'panel' },
      h('div', { class: 'scroll' }, h('table', { class: 'stacks' },
        h('thead', {}, h('tr', {}, [t('Member'), ...columns].map((name) =>
          (name ? h('th', { scope: 'col' }, name) : h('td', {}))))),
        h('tbody', {}, Object.entries(list).map(row)))),
      h('p', { class: 'soft small' }, t('Term {0}, topology epoch {1}, group {2}', whole(term),
          whole(product.epoch), product.cluster))),
    sentinels(),
  ];
}
