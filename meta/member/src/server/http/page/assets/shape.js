// Creates and scales the product: the request, its plan, and the progress of the leader.

import { askMember, change, make, Refused } from './api.js';
import { allHarms, withConsent } from './consent.js';
import { ask, changer, details, reason, redrawDialogs, report, tell } from './dialogs.js';
import { h } from './dom.js';
import { groups, product } from './live.js';
import { memoryPlan } from './memory.js';
import { detailList } from './problems.js';
import { brokenRequests, movesPanel } from './slots.js';
import { wipeLabel } from './spares.js';
import { language, said, t } from './words.js';

/** @typedef {import('./problems.js').Problem} Problem */

/**
 * @typedef {object} ShapePlan As in admin.proto.
 * @property {number} epoch
 * @property {object} [change]
 * @property {string[]} steps
 * @property {object[]} phrases
 * @property {Problem[]} problems
 * @property {Problem[]} obstacles
 * @property {object[]} refused
 * @property {string[]} needs
 * @property {import('./memory.js').MemoryPlan} [memory]
 * @property {{ text: string, phrases: object[] }} [survival]
 */

/**
 * @typedef {object} Review A plan that waits for its confirmation.
 * @property {{ mode: string, declaration: object }} request
 * @property {ShapePlan} plan
 * @property {Map<string, Problem>} filled The servers that have data, by address.
 * @property {Set<string>} wipe Those of them whose data the user has given up.
 * @property {number} calls How many calls are under way.
 * @property {string} error
 */

/** How often a confirmed plan is sent, if the topology changes meanwhile and the plan does not. */
const PLANS_MAX = 5;

/** The page sends a goal back as it is, with the fields of this version too. */
const CLUSTER_VERSION = 5;

/** How often the page asks whether the leader has finished. */
const GOAL_EVERY_MS = 500;

/** @param {Problem} obstacle */
const needsWipe = (obstacle) => obstacle.remedy === 'REMEDY_WIPE_SERVER';

/**
 * Makes the plan for the servers that may be wiped.
 * @param {Pick<Review, 'request' | 'filled' | 'wipe'>} review
 * @returns {Promise<ShapePlan>}
 */
async function planShape({ request, filled, wipe }) {
  const made = await askMember('PlanShape', { ...request, wipe: [...wipe], allows: allHarms() });
  for (const one of made.obstacles.filter(needsWipe)) filled.set(one.subject.server, one);
  return made;
}

/** Reports when the goal that has just been set is reached. */
async function followGoal() {
  for (let number; ;) {
    const { goal } = await askMember('GetShape').catch(() => ({}));
    number ??= goal?.number;
    if (goal && goal.number !== number) return;
    if (goal?.phase === 'PHASE_REACHED') tell(t('The product has the planned shape.'));
    if (goal && goal.phase !== 'PHASE_RUNNING') return;
    await new Promise((resolve) => setTimeout(resolve, GOAL_EVERY_MS));
  }
}

/**
 * Hands the plan to the leader. Only the steps that the user has seen are carried out.
 * @param {Review} review
 */
async function carryOut(review) {
  for (let attempt = 1; ; attempt += 1) {
    const { change: goal, epoch, steps, needs } = review.plan;
    try {
      const call = { expect_epoch: epoch, ignores_users: true };
      return await change('Change', { command: { goal_set: goal }, call });
    } catch (error) {
      if (!(error instanceof Refused) || error.refusal !== 'EPOCH_CONFLICT') throw error;
      review.plan = await planShape(review);
      const isSame = review.plan.change && String(review.plan.steps) === String(steps)
        && String(review.plan.needs) === String(needs);
      if (!isSame || attempt === PLANS_MAX) throw error;
    }
  }
}

/**
 * The content of the dialog with a plan.
 * @param {Review} review
 * @param {() => void} close
 */
function reviewContent(review, close) {
  const { plan: made, filled, wipe, calls, error } = review;
  /** @param {() => Promise<void>} work */
  const whileBusy = async (work) => {
    Object.assign(review, { calls: review.calls + 1, error: '' });
    redrawDialogs();
    await work().catch((failure) => { review.error = reason(failure); });
    review.calls -= 1;
    redrawDialogs();
  };
  /** @param {string} server */
  const toggle = (server) => {
    if (!wipe.delete(server)) wipe.add(server);
    // If planning fails, a change that wipes other servers must not be left to confirm.
    review.plan = { ...made, change: undefined };
    return whileBusy(async () => { review.plan = await planShape(review); });
  };
  const confirm = () => whileBusy(async () => {
    tell(report(t('The leader carries out the plan.'), await carryOut(review)));
    close();
    location.hash = '#/groups';
    followGoal();
  });
  const obstacles = made.obstacles.filter((one) => !needsWipe(one));
  return [
    h('div', {}, made.steps.length > 0
      ? h('ol', { class: 'steps' },
        made.steps.map((step, at) => h('li', {}, said(made.phrases[at], step))))
      : !made.obstacles.length && t('There is nothing to do: the product has this shape.'),
    memoryPlan(made.memory),
    made.survival && h('p', {}, t('Afterwards: {0}', language === 'zh'
      ? made.survival.phrases.map((phrase) => said(phrase, '')).join('') : made.survival.text)),
    made.problems.map((note) => h('p', { class: 'warn small' }, said(note))),
    brokenRequests(made.refused),
    obstacles.map((one) => h('p', { class: 'bad' }, said(one)))),
    filled.size > 0 && h('fieldset', { 'data-key': 'wipe', disabled: calls > 0 },
      h('legend', {}, t('These servers can be used only if their data is deleted:')),
      [...filled].map(([server, obstacle]) => h('label', { class: 'check' },
        h('input', { type: 'checkbox', checked: wipe.has(server), onchange: () => toggle(server) }),
        wipeLabel(obstacle)))),
    h('p', { class: 'alert', role: 'alert' }, error || undefined),
    h('footer', {}, h('button', { onclick: close }, t('Cancel')),
      h('button', { class: wipe.size ? 'danger' : 'primary',
        onclick: () => withConsent(made.needs, confirm),
        disabled: !made.change || calls > 0, 'aria-busy': String(calls > 0) }, t('Carry out'))),
  ];
}

/**
 * Plans what a form asks for, and opens the plan.
 * @param {string} mode
 * @param {Record<string, string>} values
 */
async function reviewShape(mode, { servers, groups: count, replicas }) {
  const declaration = {
    servers: servers.split(/[\s,]+/).filter(Boolean).map((text) => {
      const [addr, ...zone] = text.split('=');
      return { addr, datacenter: zone.length ? zone.join('=') : undefined };
    }),
    groups: count ? Number(count) : undefined,
    replicas: replicas ? Number(replicas) : undefined,
  };
  const request = { mode, declaration, caller_version: CLUSTER_VERSION };
  const asked = { request, filled: new Map(), wipe: new Set() };
  const review = { ...asked, plan: await planShape(asked), calls: 0, error: '' };
  // An address that is wrong is best corrected in the form.
  const { steps, obstacles } = review.plan;
  if (!steps.length && obstacles.length && !review.filled.size) {
    throw new Refused({ error: obstacles.map((one) => said(one)).join('\n') }, 0);
  }
  setTimeout(() => details(t('The plan'), (close) => reviewContent(review, close)));
}

const serversField = () => ({
  name: 'servers', type: 'textarea', placeholder: '10.0.0.1:6379=east\n10.0.0.2:6379=west',
  hint: t('One address per line. To give its zone, add =ZONE.'),
});

const replicasField = () =>
  ({ name: 'replicas', label: t('Replicas per group'), type: 'number', min: 0 });

/** Asks for the servers of a product that has no groups. */
export function createProduct() {
  ask({
    title: t('Create groups'), action: t('Show the plan'),
    text: t('The servers form groups with replicas, and share all slots.'),
    fields: [{ ...serversField(), label: t('Servers'), required: true },
      { ...replicasField(), value: 1, required: true }],
    run: (values) => reviewShape('MODE_CREATE', values),
  });
}

/** Asks for more servers, or for another number of groups or replicas. */
export function scaleProduct() {
  ask({
    title: t('Scale'), action: t('Show the plan'),
    text: t('Clients keep working. Servers that are not needed are freed.'),
    fields: [
      { ...serversField(), label: t('Servers to add') },
      { name: 'groups', label: t('Number of groups'), type: 'number', min: 1, max: 1024,
        hint: t('There are {0}. If this is empty, the added servers decide.', groups().length) },
      { ...replicasField(), hint: t('If this is empty, each group keeps its number.') },
    ],
    run: (values) => reviewShape('MODE_SCALE', values),
  });
}

/** What the running goal waits for; nothing if none is running. */
export function goalPanel() {
  const goal = product.problems?.find((/** @type {Problem} */ it) => it.code === 'ShapeUnfinished');
  const cancel = () => ask({
    title: t('Stop the change of shape'), action: t('Stop'), danger: true,
    text: t('The remaining steps are dropped. Moves and syncs that have begun continue.'),
    run: async () => report(t('The change of shape is stopped.'), await make('goal_cancel', {})),
  });
  return goal && [
    h('section', { class: 'panel plan', id: 'goal', 'data-key': 'goal' },
      h('div', { class: 'row' }, h('h2', {}, t('The product is changing its shape')),
        changer({ onclick: cancel }, t('Stop…'))),
      detailList(goal)),
    movesPanel(true),
  ];
}
