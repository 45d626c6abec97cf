// Hot keys, big keys, slow requests, and the memory by pattern.

import { askMember } from './api.js';
import { reason } from './dialogs.js';
import { h } from './dom.js';
import { bytes, count, micros, moment, whole } from './format.js';
import { product } from './live.js';
import { table } from './tables.js';
import { notesOf, said, t } from './words.js';

/** @typedef {{ reply?: any, trouble?: string, isAsking?: boolean }} Asked */

/** @type {Record<string, Asked>} These calls load the servers, so they are not repeated. */
const keyCalls = { GetSlowLog: {}, EstimateMemory: {} };

const KEY_ROWS_MAX = 30;

/** @type {(method: string, redraw: () => void) => void} */
function askAboutKeys(method, redraw) {
  const call = keyCalls[method];
  if (call.isAsking) return;
  call.isAsking = true;
  askMember(method, method === 'GetSlowLog' ? { count: KEY_ROWS_MAX } : {})
    .then((reply) => Object.assign(call, { reply, trouble: undefined }))
    .catch((error) => { call.trouble = reason(error); })
    .finally(() => { call.isAsking = false; redraw(); });
  redraw();
}

/** @param {string} text */
export const code = (text) => h('code', { class: 'cut' }, text);

/** @type {(client: string, name: string) => string} */
export const clientName = (client, name) => (name ? `${name} (${client})` : client);

/**
 * A figure with its error, which is negative if it is unknown.
 * @type {(show: (value: number) => string, value: number, error?: number) => string}
 */
const estimated = (show, value, error = -1) => (error < 0 ? `~${show(value)}`
  : error ? `${show(value)} ±${Math.ceil(100 * error / Math.max(value, 1))} %` : show(value));

/** @type {(title: string, columns: string[], rows: unknown[][], none: string) => unknown} */
export const traffic = (title, columns, rows, none) =>
  h('section', { class: 'panel' }, h('h2', {}, title), table(columns, rows, none));

/** @param {Record<string, any>} entry */
function slowRow(entry) {
  const { run_us: ran, wait_us: waited, is_bound: isBound, others } = entry;
  /** @type {(us: number | undefined, sign: string) => string} */
  const time = (us, sign) => (us === undefined ? '?' : `${sign}${micros(us || 1)}`);
  const client = [entry.user, clientName(entry.client, entry.name)].filter(Boolean).join(', ');
  return [
    moment(entry.unix_time_s * 1000), time(ran, isBound ? '< ' : ''),
    time(waited, isBound ? '> ' : ran === undefined ? '≤ ' : ''),
    [code(entry.request), others > 0 && ` ${t('and {0} more', whole(others))}`],
    entry.is_own ? t('Codis itself') : client || '?', entry.server, entry.proxy || '–',
  ];
}

/** @param {Record<string, any>} log */
const slowTable = ({ entries }) => table(
  [t('When'), t('Ran'), t('Waited'), t('Request'), t('Client'), t('Server'), t('Proxy')],
  entries.map(slowRow), t('No request is logged as slow.'));

/** @param {Record<string, any>} found */
function memoryTable({ patterns, databases, keys_read: read, keys_measured: measured }) {
  /** @type {(name: unknown, usage: Record<string, any>) => unknown[]} */
  const row = (name, usage) => [
    name, whole(usage.database), estimated(bytes, usage.bytes, usage.bytes_error),
    estimated(count, usage.keys, usage.keys_error),
    estimated(count, usage.lasting_keys, usage.lasting_keys_error),
  ];
  return [
    table([t('Pattern'), t('Database'), t('Memory'), t('Keys'), t('Without expiry')], [
      ...patterns.slice(0, KEY_ROWS_MAX).map((/** @type {any} */ it) => row(code(it.pattern), it)),
      ...databases.map((/** @type {any} */ it) => row(t('All keys'), it)),
    ], t('None')),
    h('p', { class: 'soft small' }, t('An estimate from {0} names and {1} measured keys.',
      whole(read), whole(measured))),
  ];
}

/** @param {() => void} redraw @param {boolean} isNew */
export function keysView(redraw, isNew) {
  if (isNew) askAboutKeys('GetSlowLog', redraw);
  /** @type {(method: string, title: string, label: string, show: (it: any) => unknown) => any} */
  const asked = (method, title, label, show) => {
    const { reply, trouble, isAsking } = keyCalls[method];
    const onclick = () => askAboutKeys(method, redraw);
    return h('section', { class: 'panel', id: method, 'data-key': method },
      h('div', { class: 'row' }, h('h2', {}, title),
        h('button', { onclick, disabled: isAsking }, isAsking ? t('Loading…') : label)),
      trouble && h('p', { class: 'alert', role: 'alert' }, trouble),
      reply && [show(reply), notesOf(reply).map((/** @type {any} */ note) =>
        h('p', { class: 'warn' }, said(note)))]);
  };
  /** @type {any[][][]} */
  const [hot, big] = [product.hot_keys ?? [], product.big_keys ?? []];
  return [
    h('h1', {}, t('Keys')),
    h('div', { class: 'cards' },
      traffic(t('Hot keys'), [t('Key'), t('Requests/s'), t('Database'), t('Server')],
        hot.map(([database, key, ops, server, error]) =>
          [code(key), estimated(count, ops, error), whole(database), server]),
        t('None. No key gets a noticeable share of the requests.')),
      traffic(t('Big keys'), [t('Key'), t('Memory'), t('Database'), t('Server')],
        big.map(([database, key, size, server]) =>
          [code(key), bytes(size), whole(database), server]),
        t('None among the keys that were used in the last minutes.'))),
    asked('GetSlowLog', t('Slow requests'), t('Refresh'), slowTable),
    asked('EstimateMemory', t('Memory by pattern'), t('Estimate'), memoryTable),
  ];
}
