// Finds the slot and the server of a key.

import { askMember } from './api.js';
import { reason } from './dialogs.js';
import { h } from './dom.js';
import { openServer } from './groups.js';
import { factList } from './tables.js';
import { t } from './words.js';

/** @typedef {{ slot: number, gid: number, master: string, target_gid: number }} Place */

/**
 * The values of the form, and the answer for them.
 * @type {{ key: string, database: string, found?: Place & { by_rule: boolean }, error?: string }}
 */
let lookup = { key: '', database: '0' };

/** @param {() => void} redraw */
async function locateKey(redraw) {
  // If the user types meanwhile, the answer goes to an object that is not shown.
  const mine = lookup;
  const key = btoa(String.fromCharCode(...new TextEncoder().encode(mine.key)));
  try {
    const found = await askMember('LocateKey', { key, database: Number(mine.database) });
    Object.assign(mine, { found, error: undefined });
  } catch (error) {
    Object.assign(mine, { found: undefined, error: reason(error) });
  }
  redraw();
}

/** @param {() => void} redraw */
export function lookupPanel(redraw) {
  const { key, database, found, error } = lookup;
  /** @param {{ target: HTMLInputElement }} event */
  const oninput = ({ target }) => {
    lookup = { key: lookup.key, database: lookup.database, [target.name]: target.value };
    redraw();
  };
  /** @param {Event} event */
  const onsubmit = (event) => { event.preventDefault(); locateKey(redraw); };
  return h('form', { class: 'panel', id: 'lookup', 'data-key': 'lookup', onsubmit },
    h('h2', {}, t('Find a key')),
    h('p', { class: 'fields' },
      h('label', { class: 'inline' }, t('Key'), h('input',
        { name: 'key', value: key, oninput, autocomplete: 'off', spellcheck: 'false' })),
      h('label', { class: 'inline' }, t('Database'),
        h('input', { name: 'database', type: 'number', min: 0, value: database, oninput })),
      h('button', {}, t('Find'))),
    h('div', { role: 'status' }, error && h('p', { class: 'alert' }, error), found && factList([
      [t('Slot'), found.by_rule ? t('{0}, by a placement rule', found.slot) : found.slot],
      [t('Group'), found.gid || t('no group')],
      found.target_gid && [t('Moving to'), t('group {0}', found.target_gid)],
      found.master && [t('Server'), h('button', { type: 'button', class: 'link',
        onclick: () => openServer(String(found.gid), found.master) }, found.master)],
    ])));
}
