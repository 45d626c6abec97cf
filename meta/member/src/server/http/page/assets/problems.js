// The product's problems: each with the buttons that do what it advises, and the banner of outages.

import { make } from './api.js';
import { ask, changer, report } from './dialogs.js';
import { h } from './dom.js';
import { moment } from './format.js';
import { openGroup, openServer, promote, sync, takeOut, takeOver } from './groups.js';
import { groups, product } from './live.js';
import { addProxy } from './proxies.js';
import { createProduct } from './shape.js';
import { assignSlots, setPaused } from './slots.js';
import { addSpare, wipeSpare } from './spares.js';
import { said, t } from './words.js';

/**
 * @typedef {object} Problem As in problem.proto.
 * @property {string} code
 * @property {string} text
 * @property {string} severity
 * @property {string} remedy
 * @property {{ gid: number, server: string }} subject
 * @property {Record<string, string>} arguments
 * @property {object} [impact]
 * @property {number} [since_unix_ms]
 * @property {Problem[]} [details]
 * @property {Problem[]} [causes]
 */

/** How many outages the banner shows. The overview has all of them. */
const BANNER_MAX = 3;

/** @type {(label: string, onclick: () => void) => HTMLElement} */
const shower = (label, onclick) => h('button', { onclick }, label);

/** @type {(label: string, onclick: () => void) => unknown} */
const fixer = (label, onclick) => changer({ onclick }, label);

/** @param {string} name */
const showView = (name) => shower(t('Show'), () => { location.hash = `#/${name}`; });

/** @param {Problem} problem */
const showServer = ({ subject: { gid, server } }) =>
  shower(t('Show server'), () => openServer(String(gid), server));

/**
 * @param {string} id
 * @param {boolean} holdsStandby
 */
function acknowledgeLoss(id, holdsStandby) {
  ask({
    title: t('Acknowledge the loss {0}', id), action: t('Acknowledge'),
    text: holdsStandby ? t('The standby discards these writes. It may have their only copy.')
      : t('The report goes away for all operators. No data changes.'),
    run: async () => report(t('The loss {0} is acknowledged.', id),
      await make('losses_acknowledge', { ids: [id] })),
  });
}

/** @param {string} code */
function acknowledgeRisk(code) {
  ask({
    title: t('Acknowledge the risk {0}', code), action: t('Acknowledge'),
    text: t('The report goes away for all operators. No data changes.'),
    run: async () => report(t('The risk {0} is acknowledged.', code),
      await make('risk_acknowledge', { risk: { code } })),
  });
}

/**
 * The buttons for each remedy of problem.proto.
 * @type {Record<string, (problem: Problem) => unknown>}
 */
const STEPS = {
  REMEDY_CHECK_SERVER: showServer,
  REMEDY_SYNC_SERVER: (problem) => [showServer(problem),
    fixer(t('Sync…'), () => sync(problem.subject.gid, problem.subject.server))],
  REMEDY_TAKE_OVER: (problem) => [showServer(problem),
    fixer(t('Take over…'), () => takeOver(problem.subject.server))],
  REMEDY_PROMOTE_SERVER: ({ subject: { gid, server } }) =>
    fixer(t('Promote…'), () => promote(gid, server, true)),
  REMEDY_REMOVE_SERVER: ({ subject: { gid, server } }) =>
    fixer(t('Take out…'), () => takeOut(gid, server)),
  REMEDY_ACKNOWLEDGE_LOSS: (problem) =>
    fixer(t('Acknowledge…'),
      () => acknowledgeLoss(problem.arguments.loss, problem.code === 'LossHoldsStandby')),
  REMEDY_ACKNOWLEDGE_RISK: (problem) =>
    fixer(t('Acknowledge…'), () => acknowledgeRisk(problem.arguments.code)),
  REMEDY_WIPE_SERVER: (problem) => fixer(t('Wipe…'), () => wipeSpare(problem)),
  REMEDY_CHECK_GROUP: ({ subject }) =>
    shower(t('Show group'), () => openGroup(String(subject.gid))),
  REMEDY_ASSIGN_SLOTS: () => (groups().length
    ? fixer(t('Assign them'), assignSlots) : fixer(t('Create groups…'), createProduct)),
  REMEDY_RESUME_MOVES: () => fixer(t('Resume moves'), () => setPaused(false)),
  REMEDY_LIST_SPARES: ({ code }) =>
    [showView('groups'), code === 'NoSpareFits' && fixer(t('Add a spare…'), addSpare)],
  REMEDY_LIST_PROXIES: ({ code }) =>
    [showView('proxies'), code === 'NoProxy' && fixer(t('Add a proxy…'), addProxy)],
  REMEDY_LIST_PLACEMENT: () => showView('placement'),
  REMEDY_LIST_BACKUPS: () => showView('backups'),
  REMEDY_LIST_GROUPS: () => showView('groups'),
  REMEDY_LIST_SLOTS: () => showView('slots'),
  REMEDY_RESTART_PROXY: () => showView('proxies'),
  REMEDY_LIST_MEMBERS: () => showView('members'),
  REMEDY_LIST_SENTINELS: () => showView('members'),
};

/** @param {Problem} problem */
const remedies = (problem) => h('span', { class: 'buttons' }, STEPS[problem.remedy]?.(problem));

/**
 * The details of a problem, each with its own buttons.
 * @param {Problem} problem
 */
export const detailList = ({ details = [] }) => details.length > 0
  && h('ul', { class: 'plain parts' }, details.map((one) =>
    h('li', {}, h('span', { class: 'grow' }, said(one)), remedies(one))));

/**
 * A problem as an item of a list.
 * @param {Problem} problem
 * @param {boolean} severe
 */
export function problemItem(problem, severe) {
  const { impact, since_unix_ms: since } = problem;
  // The details of a cause say the same as its text, and are shown already.
  const causes = (problem.causes ?? []).filter((cause) => !cause.details?.length);
  // Only what clients notice is red.
  return h('li', { class: severe && problem.severity !== 'SEVERITY_RISK' ? 'bad' : 'warn' },
    h('span', { class: 'sign', 'aria-hidden': 'true' }, severe ? '▲' : '●'),
    h('span', { class: 'grow' },
      h('span', { class: 'hidden' }, severe ? t('Problem: ') : t('Note: ')), said(problem),
      // An impact has the time already.
      since && !impact
        ? h('span', { class: 'soft small block' }, t('Since {0}', moment(since))) : ''),
    remedies(problem),
    detailList(problem),
    causes.length > 0 && h('details', { class: 'parts soft small' },
      h('summary', {}, t('Findings')), causes.map((cause) => h('p', {}, said(cause)))));
}

/** @returns {Problem[]} The problems because of which clients get errors. */
const outages = () => (product.problems ?? [])
  .filter((/** @type {Problem} */ one) => one.severity === 'SEVERITY_OUTAGE');

/** The numbers of the groups whose slots fail. */
export function failingGroups() {
  const all = outages();
  // Members list a limited number of groups, and count the others.
  const unlisted = all.some((one) => one.code === 'MoreServers')
    ? groups().filter(([, group]) => group.servers?.[group.order[0]].error) : [];
  const gids = [...all.map((one) => one.subject?.gid), ...unlisted.map(([gid]) => Number(gid))];
  return new Set(gids.filter(Boolean));
}

/** The banner that every view has while clients get errors. */
export function outageBanner() {
  const all = outages();
  return all.length > 0
    && h('div', { class: 'outage', id: 'outages', role: 'alert', 'data-key': 'outages' },
      all.slice(0, BANNER_MAX).map((one) =>
        h('p', {}, h('span', { 'aria-hidden': 'true' }, '▲ '), said(one))),
      h('a', { href: '#/overview' }, t('All problems, and what to do')));
}
