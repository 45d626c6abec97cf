// The times that a store can restore, and the command that restores one of them.

import { askMember } from './api.js';
import { reason } from './dialogs.js';
import { h } from './dom.js';
import { moment, span, zoneText } from './format.js';
import { table } from './tables.js';
import { t } from './words.js';

/**
 * @typedef {{ from_unix_ms: number, to_unix_ms: number }} Stretch
 * @typedef {{ unix_ms: number, command: string, database?: number | null, group?: number | null,
 *   before_unix_ms: number }} Flush
 * @typedef {{ ranges: Stretch[], flushes: Flush[], damages: string[] }} BackupList
 */

/** A store is listed again after this long. */
const LIST_EVERY_MS = 5000;

/** Ranges that are at most this far apart have no gap. */
const SEAMLESS_MS = 1000;

/** How many flushes and gaps the table has. */
const EVENTS_MAX = 20;

/**
 * @type {{ url: string, list?: BackupList, trouble?: string, dueAt: number, chosenMs?: number }}
 */
let listedStore = { url: '', dueAt: 0 };

/**
 * @param {string} url
 * @param {() => void} redraw
 */
function listStore(url, redraw) {
  if (listedStore.url !== url) listedStore = { url, dueAt: 0 };
  const store = listedStore;
  if (Date.now() >= store.dueAt) {
    store.dueAt = Infinity;
    askMember('ListBackups', { url })
      .then((list) => { [store.list, store.trouble] = [list, undefined]; })
      .catch((error) => { store.trouble = reason(error); })
      .finally(() => { store.dueAt = Date.now() + LIST_EVERY_MS; redraw(); });
  }
  return store;
}

/**
 * Joins the ranges of backups that overlap.
 * @param {Stretch[]} all
 */
function joinedStretches(all) {
  /** @type {Stretch[]} */
  const joined = [];
  for (const one of [...all].sort((a, b) => a.from_unix_ms - b.from_unix_ms)) {
    const last = joined.at(-1);
    if (last && one.from_unix_ms <= last.to_unix_ms + SEAMLESS_MS) {
      last.to_unix_ms = Math.max(last.to_unix_ms, one.to_unix_ms);
    } else {
      joined.push({ ...one });
    }
  }
  return joined;
}

/**
 * The last time that can be restored and is not after this one, or else the first.
 * @param {Stretch[]} stretches
 * @param {number} unixMs
 */
function restorableTime(stretches, unixMs) {
  const found = stretches.filter((one) => one.from_unix_ms <= unixMs).at(-1);
  return found ? Math.min(unixMs, found.to_unix_ms) : stretches[0].from_unix_ms;
}

/** @param {Flush} flush */
function flushText({ command, database, group }) {
  if (!command) return t('Group {0} restarted, and may have lost data', group);
  return typeof database === 'number' ? t('{0} of database {1}', command, database) : command;
}

/**
 * @param {string} url
 * @param {number} unixMs
 */
function restoreCommand(url, unixMs) {
  const time = new Date(unixMs).toISOString().replace('T', ' ').replace('.000', '');
  return `codis-admin backup restore --from '${url.replaceAll("'", "'\\''")}' --at '${time}'`;
}

/**
 * The flushes and the gaps, the latest first.
 * @param {Stretch[]} stretches
 * @param {Flush[]} flushes
 */
function timelineEvents(stretches, flushes) {
  const gaps = stretches.slice(1).map((next, place) => {
    const at = stretches[place].to_unix_ms;
    return { at, text: t('Gap of {0}', span((next.from_unix_ms - at) / 1000)), before: at };
  });
  const losses =
    flushes.map((one) => ({ at: one.unix_ms, text: flushText(one), before: one.before_unix_ms }));
  // A schedule without a log has many gaps, which must not hide a flush.
  const latest =
    [losses, gaps].flatMap((all) => all.sort((a, b) => b.at - a.at).slice(0, EVENTS_MAX));
  return latest.sort((a, b) => b.at - a.at);
}

/**
 * @param {Stretch[]} stretches
 * @param {Flush[]} flushes
 * @param {number} chosenMs
 * @param {(unixMs: number) => void} choose
 */
function timelineBar(stretches, flushes, chosenMs, choose) {
  const [first, last] = [stretches[0].from_unix_ms, stretches[stretches.length - 1].to_unix_ms];
  /** @param {number} ms */
  const share = (ms) => `${(100 * ms) / Math.max(last - first, 1)}%`;
  /** @param {PointerEvent & { currentTarget: Element }} event */
  const point = ({ clientX, currentTarget }) => {
    const { left, width } = currentTarget.getBoundingClientRect();
    choose(Math.round((first + ((clientX - left) / width) * (last - first)) / 1000) * 1000);
  };
  return [
    h('div', { class: 'timeline', 'aria-hidden': 'true', onpointerdown: point },
      stretches.map(({ from_unix_ms: from, to_unix_ms: to }) =>
        h('span', { style: { left: share(from - first), width: share(to - from) } })),
      flushes.map((one) => h('span', {
        class: 'flush', title: `${flushText(one)}, ${moment(one.unix_ms)}`,
        style: { left: share(one.unix_ms - first) },
      })),
      h('span', { class: 'chosen', style: { left: share(chosenMs - first) } })),
    h('div', { class: 'row soft small' },
      h('span', {}, moment(first)), h('span', {}, moment(last))),
  ];
}

/**
 * @param {string} url
 * @param {() => void} redraw
 */
export function timelineView(url, redraw) {
  const store = listStore(url, redraw);
  const { ranges: all = [], flushes = [], damages = [] } = store.list ?? {};
  const warnings =
    [store.trouble, ...damages].map((text) => text && h('p', { class: 'bad' }, text));
  const stretches = joinedStretches(all);
  if (!stretches.length) return [warnings, store.list && h('p', { class: 'soft' }, t('None'))];
  const chosenMs = restorableTime(stretches, store.chosenMs ?? Infinity);
  /** @param {number} unixMs */
  const choose = (unixMs) => { store.chosenMs = unixMs; redraw(); };
  const local = new Date(chosenMs - new Date(chosenMs).getTimezoneOffset() * 60_000);
  /** @param {{ target: HTMLInputElement }} event */
  const type = ({ target }) => choose(new Date(target.value).getTime() || Infinity);
  const rows = timelineEvents(stretches, flushes).map(({ at, text, before }) => [moment(at), text,
    before > 0
      && h('button', { class: 'link', onclick: () => choose(before) }, t('The moment before'))]);
  return [
    warnings,
    timelineBar(stretches, flushes, chosenMs, choose),
    h('label', { class: 'buttons' }, t('Moment ({0})', zoneText(chosenMs)),
      h('input', { type: 'datetime-local', step: 1,
        value: local.toISOString().slice(0, 19), onchange: type })),
    store.chosenMs !== undefined && Math.abs(store.chosenMs - chosenMs) >= SEAMLESS_MS
      && h('p', { class: 'warn' },
        t('That time cannot be restored. The command is for {0}.', moment(chosenMs))),
    h('p', {}, h('code', { id: 'restore-command' }, restoreCommand(url, chosenMs))),
    h('p', { class: 'soft small' },
      t('It shows a plan first. Add --exact to also delete the keys that this moment did not have.')),
    table([t('When'), t('Flush or gap'), ''], rows, t('There are no flushes and no gaps.')),
  ];
}
