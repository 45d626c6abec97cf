// The health of the product, and its load.

import { chart } from './charts.js';
import { h } from './dom.js';
import { bytes, count, micros, moment, span, whole } from './format.js';
import { groups, product } from './live.js';
import { problemItem } from './problems.js';
import { movesPanel } from './slots.js';
import { notesOf, said, t } from './words.js';

/** How many of the latest failovers are named below the charts. */
const FAILOVERS_MAX = 10;

/** How many problems and notes are drawn until somebody asks for the others. */
const WARNINGS_MAX = 30;
let drawsAll = false;

/** The age of the last good backup, and the lag of a continuous one. */
function backups() {
  const { last_ms: last, url, lag_s: lag } = product.backups ?? {};
  const parts = [
    last && t('Last backup: {0} ago, in {1}', span(product.at - last / 1000), url),
    lag && t('Continuous backup: {0} behind', span(lag)),
  ].filter(Boolean);
  return parts.length > 0 && h('p', { class: 'soft', id: 'backups' }, parts.join(' · '));
}

/** The product's role beside its primary or its standby, and the lag. */
function standby() {
  if (!product.standby) return false;
  const { is_standby: isStandby, peer, lag_s: lag } = product.standby;
  const role = isStandby ? t('Standby of {0}', peer) : t('Standby at {0}', peer);
  const behind = lag ? t('{0} behind', span(lag)) : t('lag unknown');
  return h('p', { class: 'soft', id: 'standby' }, `${role} · ${behind}`);
}

function health(redraw) {
  const [severe, notes] = [product.severe ?? [], product.notes ?? []];
  const title = severe.length
    ? severe.length === 1 ? t('1 problem') : t('{0} problems', severe.length)
    : notes.length === 0 ? t('All is well')
      : notes.length === 1 ? t('Working, with 1 note') : t('Working, with {0} notes', notes.length);
  const tone = severe.length ? 'bad' : notes.length ? 'warn' : 'good';
  const servers = groups().reduce((sum, [, group]) => sum + (group.order?.length ?? 0), 0);
  const members = Object.keys(product.members?.list ?? {}).length;
  const all = notesOf({ problems: product.problems, notes: [...severe, ...notes] });
  const drawn = drawsAll ? all : all.slice(0, WARNINGS_MAX);
  return h('section', { class: `panel health ${tone}`, 'aria-live': 'polite' },
    h('div', { class: 'row' },
      h('h2', {}, h('span', { class: 'sign', 'aria-hidden': 'true' },
          { good: '✓', warn: '●', bad: '▲' }[tone]), title),
      h('p', { class: 'soft' }, [
        [t('Groups'), groups().length], [t('Servers'), servers],
        [t('Proxies'), product.proxy_count ?? 0], [t('Members'), members],
      ].map(([name, number]) => `${name} ${whole(number)}`).join(' · '))),
    product.survival
      && h('p', { id: 'survival' }, product.survival.map((phrase) => said(phrase)).join('')),
    backups(),
    standby(),
    all.length > 0
      && h('ul', { class: 'warnings' },
        drawn.map((one, at) => problemItem(one, at < severe.length))),
    drawn.length < all.length && h('button', { onclick: () => { drawsAll = true; redraw(); } },
      t('Show all {0}', whole(all.length))));
}

/** What is running, how far it is, and what it waits for. */
function operations() {
  /** @type {(one: Record<string, any>) => any} */
  const item = ({ name, phase, progress, awaits = [], obstacles = [] }) => h('li', {},
    said(name),
    h('span', { class: 'soft' }, ` · ${[
      said(phase), progress && said(progress),
      ...awaits.map((/** @type {any} */ other) => t('waits for {0}', said(other))),
      ...obstacles.map((/** @type {any} */ obstacle) => said(obstacle)),
    ].filter(Boolean).join(' · ')}`));
  return product.operations && h('section', { class: 'panel', id: 'operations' },
    h('h2', {}, t('Operations')), h('ul', { class: 'plain' }, product.operations.map(item)));
}

/** The samples of the last hour, followed by the current figures: `[unix seconds, ...]`. */
function samples(places) {
  const hour = Object.entries(product.hour ?? {}).sort(([a], [b]) => a - b);
  const all = [...hour, [product.at, product.load ?? [0, 0, 0, 0, 0, 0, 0]]];
  return all.map(([at, sample]) => [Number(at), ...places.map((place) => sample[place])]);
}

export function overview(redraw) {
  const load = product.load ?? [0, 0, 0, 0, 0, 0, 0];
  const failovers = product.failovers ?? [];
  const marks = failovers.map(([at]) => at);
  const card = (name, label, places, show, note) => {
    const now = places.map((place) => show(load[place])).join(' / ');
    return h('section', { class: 'panel card', 'data-key': name },
      h('h2', {}, label, note && h('span', { class: 'soft' }, ` ${note}`)),
      h('p', { class: 'figure', id: `figure-${name}` }, now),
      chart({ name, label, samples: samples(places), show, redraw, now, end: product.at, marks }));
  };
  return [
    h('h1', { class: 'hidden' }, t('Overview')),
    health(redraw),
    operations(),
    movesPanel(true),
    h('div', { class: 'cards' },
      card('requests', t('Requests per second'), [0], count),
      card('latency', t('Latency'), [2, 3], micros, t('median / 99th percentile')),
      card('errors', t('Errors per second'), [1], count),
      card('clients', t('Clients'), [4], count),
      card('memory', t('Memory of masters'), [5], bytes),
      card('keys', t('Keys'), [6], count)),
    failovers.length > 0 && h('p', { class: 'soft small', id: 'failovers' },
      t('Red lines mark failovers: {0}', failovers.slice(-FAILOVERS_MAX)
        .map(([at, gid]) => `${t('group {0}', gid)} (${moment(at * 1000)})`).join(', '))),
  ];
}
