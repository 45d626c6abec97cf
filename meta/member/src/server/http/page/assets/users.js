// The users of all proxies: their rules, limits and load.

import { change, Refused } from './api.js';
import { ask, changer, report } from './dialogs.js';
import { h } from './dom.js';
import { bytes, count, span, whole } from './format.js';
import { polled } from './polled.js';
import { table } from './tables.js';
import { t } from './words.js';

/**
 * @typedef {object} User
 * @property {string} name
 * @property {string[]} rules Empty if only the configuration of proxies defines it.
 * @property {number} passwords
 * @property {Record<string, number>} [limits]
 * @property {Record<string, number>} usage
 * @property {string[]} configured_at
 */

const MEGABYTE = 1024 * 1024;

const polledUsers = polled('ListUsers');

/**
 * @param {string} name
 * @param {object} edit
 */
const editUser = async (name, edit) => report(t('User {0} is set.', name),
  await change('ChangeUsers', { change: { edits: [{ name, ...edit }] } }));

/**
 * @param {User[]} all
 * @param {User} [user] A new one if it is missing.
 */
function setUser(all, user) {
  const isStored = Boolean(user?.rules.length);
  ask({
    title: user ? t('Change the user {0}', user.name) : t('Add a user'), action: t('Save'),
    fields: [
      ...(user ? [] : [{ name: 'name', label: t('Name'), required: true }]),
      { name: 'rules', label: t('Rules'), placeholder: 'on ~shop:* +@all -@dangerous',
        hint: isStored ? t('As in ACL SETUSER. They add to the present rules, unless the first is reset.')
          : t('As in ACL SETUSER.') },
      { name: 'password', label: t('New password'), type: 'password', autocomplete: 'new-password',
        hint: isStored
          && t('Optional. Earlier passwords keep working, until the rule resetpass.') },
    ],
    run: ({ name, rules, password }) => {
      // The rules and the password would be added to those of that user.
      if (!user && all.some((one) => one.name === name.trim())) {
        throw new Refused({ error: t('There is a user of this name already.') }, 0);
      }
      return editUser(user?.name ?? name.trim(),
        { rules: [...rules.split(/\s+/).filter(Boolean), ...(password ? [`>${password}`] : [])] });
    },
  });
}

/** @param {User} user */
function limitUser({ name, limits }) {
  const number = { type: 'number', min: 0, required: true };
  ask({
    title: t('Limit the user {0}', name), action: t('Save'),
    text: t('Each limit holds for all proxies together. 0 means no limit.'),
    fields: [
      { name: 'requests', label: t('Requests/s'), ...number,
        value: limits?.requests_per_second ?? 0 },
      { name: 'megabytes', label: 'MB/s', step: 0.001, ...number,
        value: Number(((limits?.bytes_per_second ?? 0) / MEGABYTE).toFixed(3)) },
      { name: 'connections', label: t('Connections'), value: limits?.connections ?? 0, ...number },
    ],
    run: ({ requests, megabytes, connections }) => editUser(name, {
      requests_per_second: Number(requests), connections: Number(connections),
      bytes_per_second: Math.round(Number(megabytes) * MEGABYTE),
    }),
  });
}

/** @param {User} user */
function removeUser({ name }) {
  ask({
    title: t('Remove the user {0}', name), action: t('Remove'), danger: true,
    text: t('Its connections are closed.'),
    run: async () => report(t('User {0} is removed.', name),
      await change('ChangeUsers', { change: { remove: [name] } })),
  });
}

/**
 * A present value, with its limit if it has one.
 * @param {(value: number) => string} shown
 * @param {number} value
 * @param {number} [limit]
 */
const ofLimit = (shown, value, limit) =>
  (limit ? t('{0} of {1}', shown(value), shown(limit)) : shown(value));

/** @param {User} user */
function userRow(user) {
  const { name, rules, limits, usage, configured_at: files } = user;
  const elsewhere = files.length ? t('In the configuration of {0}', files.join(', '))
    : t('Everything, without a password');
  return [
    name, rules.length ? h('code', {}, rules.join(' ')) : h('span', { class: 'soft' }, elsewhere),
    rules.length ? whole(user.passwords) : '–',
    ofLimit(count, usage.requests_per_second, limits?.requests_per_second),
    ofLimit(bytes, usage.bytes_per_second, limits?.bytes_per_second),
    ofLimit(whole, usage.connections, limits?.connections),
    usage.held_us ? span(usage.held_us / 1e6) : '–', count(usage.refusals),
    h('div', { class: 'buttons' }, changer({ onclick: () => setUser([], user) }, t('Change…')),
      rules.length > 0 && changer({ onclick: () => limitUser(user) }, t('Limit…')),
      rules.length > 0 && name !== 'default'
        && changer({ onclick: () => removeUser(user) }, t('Remove…'))),
  ];
}

/** @param {() => void} redraw */
export function usersView(redraw) {
  const [reply, trouble] = polledUsers(redraw);
  const columns = [t('User'), t('Rules'), t('Passwords'), t('Requests/s'), t('Bytes/s'),
    t('Connections'), t('Held back'), t('Refusals'), ''];
  return [
    h('div', { class: 'row' }, h('h1', {}, t('Users')),
      reply && changer({ class: 'primary', onclick: () => setUser(reply.users) },
        t('Add a user…'))),
    trouble,
    h('section', { class: 'panel', id: 'users', 'data-key': 'users' },
      table(columns, (reply?.users ?? []).map(userRow), t('Loading…'))),
  ];
}
