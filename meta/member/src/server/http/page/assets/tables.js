// Tables, and lists of facts.

import { h } from './dom.js';

/**
 * The cells of a table row. On narrow screens the table becomes a list, where each cell is labelled
 * with its column.
 * @param {string[]} labels
 * @param {unknown[]} values
 */
export const cells = (labels, values) =>
  values.map((value, place) => h('td', { 'data-label': labels[place] }, value));

/**
 * A table whose first column names the rows. A column of buttons has an empty name.
 * @param {string[]} columns
 * @param {unknown[][]} rows
 * @param {string} none Is shown in place of a table without rows.
 */
export function table(columns, rows, none) {
  if (!rows.length) return h('p', { class: 'soft' }, none);
  return h('div', { class: 'scroll' }, h('table', { class: 'stacks' },
    h('thead', {}, h('tr', {},
      columns.map((name) => (name ? h('th', { scope: 'col' }, name) : h('td', {}))))),
    h('tbody', {}, rows.map(([head, ...rest]) =>
      h('tr', {}, h('th', { scope: 'row' }, head), cells(columns.slice(1), rest))))));
}

/**
 * Names with their values. Entries that are no pairs are left out.
 * @param {unknown[]} facts
 */
export const factList = (facts) => h('dl', {}, facts.filter(Array.isArray)
  .map(([name, value]) => [h('dt', {}, name), h('dd', {}, value)]));
