// The history of changes: who changed what, and when.

import { askMember } from './api.js';
import { reason } from './dialogs.js';
import { h } from './dom.js';
import { moment } from './format.js';
import { product } from './live.js';
import { said, t } from './words.js';

/** How many changes are drawn; the filter finds older ones. */
const SHOWN_MAX = 200;

/** The changes, oldest first, and the index up to which they were requested. */
let [changes, asked, changeFilter, historyTrouble] = [[], 0, '', ''];

/** Replaces the tokens of known proxies by their addresses, and shortens the others. */
const withNames = (text) => text.replace(/\b[0-9a-f]{32}\b/g, (token) => {
  const addr = product.proxies?.[token]?.addr;
  return addr && !text.includes(addr) ? addr : token.slice(0, 8);
});

function entry({ index, command, text, phrase }) {
  const kind = Object.keys(command).find((name) =>
      command[name] !== null && typeof command[name] === 'object');
  const what = withNames(said(phrase, text));
  const isOperator = !['product_create', 'proxy_register', 'proxy_online',
    'proxy_offline'].includes(kind);
  const who = command.operator === 'the leader' ? t('automatic') : command.operator
    || (command.client && isOperator ? t('an operator') : t('automatic'));
  return { index, at: command.time_unix_ms, what, who };
}

async function loadHistory(redraw) {
  asked = product.changes;
  try {
    const last = () => changes.at(-1)?.index ?? 0;
    const { changes: newer } = await askMember('GetHistory', { after: last() });
    // Another call may have added the same changes meanwhile.
    const known = last();
    changes.push(...newer.filter((one) => one.index > known));
    historyTrouble = '';
  } catch (error) {
    historyTrouble = reason(error);
  }
  redraw();
}

export function historyView(redraw, isNew) {
  if (isNew || asked !== product.changes) loadHistory(redraw);
  const words = changeFilter.toLowerCase();
  const shown = changes.map(entry).reverse()
    .filter((one) => !words || `${one.what} ${one.who}`.toLowerCase().includes(words))
    .slice(0, SHOWN_MAX);
  return [
    h('div', { class: 'row' }, h('h1', {}, t('History')), h('input', {
      type: 'search', value: changeFilter, 'aria-label': t('Find changes'),
      placeholder: t('Change or name'),
      oninput: (event) => { changeFilter = event.target.value; redraw(); },
    })),
    historyTrouble && h('p', { class: 'panel alert', role: 'alert' }, historyTrouble),
    h('section', { class: 'panel' },
      shown.length
        ? h('ol', { class: 'plain history' },
          shown.map((one) => h('li', { 'data-key': `change-${one.index}` },
          h('time', { class: 'soft', datetime: new Date(one.at).toISOString() }, moment(one.at)),
          h('span', { class: 'grow' }, one.what), h('span', { class: 'soft' }, one.who))))
        : h('p', { class: 'soft' }, t('No matches.')),
      h('p', { class: 'soft small' },
        t('The latest changes, from the replicated log. A restarted member only has those that are still in its log.'))),
  ];
}
