// The health of the product, remedies for its problems, and its load.

import { chart } from './charts.js';
import { copy } from './dialogs.js';
import { h } from './dom.js';
import { bytes, count, micros, whole } from './format.js';
import { openGroup, openServer } from './groups.js';
import { groups, product } from './live.js';
import { assignSlots, movesPanel, setPaused } from './slots.js';
import { notesOf, said, t } from './words.js';

const showServer = ({ gid, server }) => [t('Show server'), () => openServer(String(gid), server)];
const showView = (name) => () => [t('Show'), () => { location.hash = `#/${name}`; }];
const PLACEMENT_LIST = 'codis-admin placement list';

/** For each remedy of problem.proto: the text of its button and its action, from the subject. */
const STEPS = {
  REMEDY_CHECK_SERVER: showServer,
  REMEDY_SYNC_SERVER: showServer,
  REMEDY_TAKE_OVER: showServer,
  REMEDY_CHECK_GROUP: ({ gid }) => [t('Show group'), () => openGroup(String(gid))],
  REMEDY_ASSIGN_SLOTS: () => [t('Assign them'), assignSlots],
  REMEDY_RESUME_MOVES: () => [t('Resume moves'), () => setPaused(false)],
  REMEDY_LIST_PLACEMENT: () => [t('Copy: {0}', PLACEMENT_LIST), () => copy(PLACEMENT_LIST)],
  REMEDY_LIST_GROUPS: showView('groups'),
  REMEDY_LIST_SLOTS: showView('slots'),
  REMEDY_LIST_PROXIES: showView('proxies'),
  REMEDY_RESTART_PROXY: showView('proxies'),
  REMEDY_LIST_MEMBERS: showView('members'),
  REMEDY_LIST_SENTINELS: showView('members'),
};

function warning(problem, severe) {
  const text = said(problem);
  const [label, run] = STEPS[problem.remedy]?.(problem.subject) ?? [];
  return h('li', { class: severe ? 'bad' : 'warn' },
    h('span', { class: 'sign', 'aria-hidden': 'true' }, severe ? '▲' : '●'),
    h('span', { class: 'grow' },
      h('span', { class: 'hidden' }, severe ? t('Problem: ') : t('Note: ')), text),
    label && h('button', { onclick: run }, label));
}

/** How many problems and notes are drawn until somebody asks for the others. */
const WARNINGS_MAX = 30;
let drawsAll = false;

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
    all.length > 0
      && h('ul', { class: 'warnings' }, drawn.map((one, at) => warning(one, at < severe.length))),
    drawn.length < all.length && h('button', { onclick: () => { drawsAll = true; redraw(); } },
      t('Show all {0}', whole(all.length))));
}

/** The samples of the last hour, followed by the current figures: `[unix seconds, ...]`. */
function samples(places) {
  const hour = Object.entries(product.hour ?? {}).sort(([a], [b]) => a - b);
  const all = [...hour, [product.at, product.load ?? [0, 0, 0, 0, 0, 0, 0]]];
  return all.map(([at, sample]) => [Number(at), ...places.map((place) => sample[place])]);
}

export function overview(redraw) {
  const load = product.load ?? [0, 0, 0, 0, 0, 0, 0];
  const card = (name, label, places, show, note) => {
    const now = places.map((place) => show(load[place])).join(' / ');
    return h('section', { class: 'panel card', 'data-key': name },
      h('h2', {}, label, note && h('span', { class: 'soft' }, ` ${note}`)),
      h('p', { class: 'figure', id: `figure-${name}` }, now),
      chart({ name, label, samples: samples(places), show, redraw, now, end: product.at }));
  };
  return [
    h('h1', { class: 'hidden' }, t('Overview')),
    health(redraw),
    movesPanel(true),
    h('div', { class: 'cards' },
      card('requests', t('Requests per second'), [0], count),
      card('latency', t('Latency'), [2, 3], micros, t('median / 99th percentile')),
      card('errors', t('Errors per second'), [1], count),
      card('clients', t('Clients'), [4], count),
      card('memory', t('Memory of masters'), [5], bytes),
      card('keys', t('Keys'), [6], count)),
  ];
}
