// The pool of spares: servers that take the place of replicas that stay down.

import { change, make, Refused } from './api.js';
import { ask, changer, report } from './dialogs.js';
import { h } from './dom.js';
import { bytes, whole } from './format.js';
import { badge } from './groups.js';
import { product } from './live.js';
import { table } from './tables.js';
import { said, t } from './words.js';

/** @typedef {import('./problems.js').Problem} Problem */

/**
 * @typedef {object} Spare
 * @property {string} addr
 * @property {string} [datacenter]
 * @property {boolean} [ready]
 * @property {{ code: string, text: string }} state
 * @property {string} [version]
 * @property {number} [memory]
 */

/** @returns {Spare[]} */
const spares = () => product.spares ?? [];

/**
 * The consent to delete the data that an obstacle reports. It names the server.
 * @param {Problem} obstacle
 */
export const wipeLabel = ({ arguments: { server, keys, master } }) => (master
  ? t('Stop {0} from following {1}, and delete its keys', server, master)
  : keys === undefined ? t('Use {0}, although another product may be using it', server)
    : keys === '1' ? t('Delete the only key of {0}', server)
      : t('Delete the {0} keys of {1}', whole(Number(keys)), server));

/**
 * Asks before the data of a server is deleted for the pool.
 * @param {Problem} obstacle
 * @param {string} [zone] Without it, a spare keeps its zone.
 */
export function wipeSpare(obstacle, zone) {
  const addr = obstacle.subject.server;
  const datacenter = zone ?? spares().find((spare) => spare.addr === addr)?.datacenter;
  ask({
    title: t('Wipe {0}', addr), action: t('Wipe'), danger: true,
    text: t('A spare must be empty. This cannot be undone.'),
    fields: [{ name: 'wipe', type: 'checkbox', required: true, label: wipeLabel(obstacle) }],
    run: async () => report(t('{0} is a spare.', addr),
      await change('AddSpare', { addr, datacenter, wipe: true })),
  });
}

/** Asks for a server for the pool. */
export function addSpare() {
  ask({
    title: t('Add a spare'), action: t('Add'),
    fields: [
      { name: 'addr', label: t('Address'), placeholder: '10.0.9.1:6379', required: true },
      { name: 'datacenter', label: t('Zone'),
        hint: t('Optional. A spare replaces replicas whose master is in another zone.') },
    ],
    run: async ({ addr, datacenter }) => {
      try {
        const changed = await change('AddSpare', { addr: addr.trim(), datacenter });
        return report(t('{0} is a spare.', addr), changed);
      } catch (error) {
        const obstacle = error instanceof Refused && error.problem;
        if (obstacle?.remedy !== 'REMEDY_WIPE_SERVER') throw error;
        setTimeout(() => wipeSpare(obstacle, datacenter));
        return '';
      }
    },
  });
}

/** @param {Spare} spare */
function removeSpare({ addr, ready }) {
  ask({
    title: t('Remove the spare {0}', addr), action: t('Remove'),
    text: t('The server keeps running and keeps its keys.'),
    fields: ready ? [] : [{ name: 'atOnce', type: 'checkbox',
      label: t('Forget it at once, and leave the marks of Codis on it') }],
    run: async ({ atOnce }) => report(t('{0} leaves the pool.', addr),
      await make('spare_remove', { address: addr, at_once: Boolean(atOnce) })),
  });
}

/** The spares with their state. */
export function sparesPanel() {
  /** @param {Spare} spare */
  const row = (spare) => [
    spare.addr,
    badge([spare.ready ? 'good' : 'warn', said(spare.state)]), spare.datacenter ?? '–',
    spare.memory ? bytes(spare.memory) : '–', spare.version ?? '–',
    changer({ onclick: () => removeSpare(spare) }, t('Remove…')),
  ];
  return h('section', { class: 'panel', id: 'spares', 'data-key': 'spares' },
    h('div', { class: 'row' }, h('h2', {}, t('Spares')),
      changer({ onclick: addSpare }, t('Add a spare…'))),
    table([t('Server'), t('State'), t('Zone'), t('Memory'), t('Version'), ''], spares().map(row),
      t('None. A spare takes the place of a replica that has been down for replace_after.')));
}
