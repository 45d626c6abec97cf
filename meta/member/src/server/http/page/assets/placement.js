// The placement rules, which keep keys on one server.

import { askMember, change } from './api.js';
import { harmBoxes } from './consent.js';
import { ask, changer, details, reason, report, tell } from './dialogs.js';
import { h } from './dom.js';
import { whole } from './format.js';
import { product } from './live.js';
import { memoryPlan } from './memory.js';
import { polled } from './polled.js';
import { brokenRequests } from './slots.js';
import { table } from './tables.js';
import { notesOf, said, t } from './words.js';

/** @typedef {{ database?: number, keys: string, tag: string, whole?: boolean }} Rule */

/**
 * @typedef {object} Suggestion As PlacementSuggestion in admin.proto.
 * @property {Rule[]} rules
 * @property {string} remedy
 * @property {object} phrase
 * @property {{ command: string, refused: number }[]} requests
 * @property {{ keys: number }[]} relocations
 */

const currentPlacement = polled('GetPlacement');

/**
 * Changes the rules. If keys go to other groups, it shows the plan and asks first.
 * @param {{ add?: Rule[], remove?: Rule[] }} edit
 * @returns {Promise<string>} Empty if it asks.
 */
async function editRules(edit) {
  const checked = await askMember('CheckPlacement', edit);
  const { needs, refused } = checked;
  const run = async () => report(t('The rules change when their keys have moved.'),
    await change('EditPlacement', { ...edit, call: { allows: needs } }));
  if (!checked.memory?.transfers.length && !checked.problems.length && !needs.length) return run();
  const notes = [...checked.capacity, ...checked.problems].map((note) => said(note));
  setTimeout(() => ask({
    title: t('The plan'), action: t('Carry out'),
    danger: checked.problems.length + needs.length > 0,
    text: [memoryPlan(checked.memory), ...notes, brokenRequests(refused), ...harmBoxes(needs)],
    run,
  }));
  return '';
}

/** @param {Rule} rule */
const ruleCells = (rule) => [
  rule.keys ? h('code', {}, rule.keys) : rule.whole ? t('all, also with hash tags') : t('all'),
  String(rule.database ?? t('all')), h('code', {}, rule.tag)];

const ruleColumns = () => [t('Keys'), t('Database'), t('Hash tag')];

function addRule() {
  ask({
    title: t('Add a rule'), action: t('Add'),
    text: t('Existing keys move to their new slots while clients use them.'),
    fields: [
      { name: 'keys', label: t('Pattern'), placeholder: 'jobs:<queue>:*',
        hint: t('A <name> matches any text, and a * at the end matches the rest.') },
      { name: 'database', label: t('Database'), type: 'number', min: 0,
        hint: t('Empty for all databases. Without a pattern, the rule has all keys of this one.') },
      { name: 'tag', label: t('Hash tag'), placeholder: 'jobs:<queue>', required: true,
        hint: t('It decides the slot, and can contain names of the pattern.') },
    ],
    run: ({ keys, database, tag }) => editRules({
      add: [{ keys, tag, database: database ? Number(database) : undefined, whole: !keys }],
    }),
  });
}

/** @param {Rule} rule */
function removeRule(rule) {
  ask({
    title: t('Remove the rule'), action: t('Remove'), danger: true,
    text: [table(ruleColumns(), [ruleCells(rule)], ''),
      t('Its keys go back to the slots of their names. Requests for several of them may fail.')],
    run: () => editRules({ remove: [rule] }),
  });
}

function cancelRules() {
  ask({
    title: t('Cancel the change of rules'), action: t('Cancel the change'),
    text: t('The current rules stay in effect.'),
    run: async () => report(t('The change is cancelled.'), await change('EditPlacement')),
  });
}

/**
 * @param {Suggestion} suggestion
 * @param {() => void} close
 */
function suggestionItem({ rules, remedy, phrase, requests, relocations }, close) {
  const add = () => editRules({ add: rules })
    .then((done) => { if (done) tell(done); close(); }, (error) => tell(reason(error), 'bad'));
  const commands = new Set(requests.map(({ command }) => command.toUpperCase()));
  const keys = relocations.reduce((sum, one) => sum + one.keys, 0);
  return h('div', {},
    h('p', {}, requests.every(({ refused }) => !refused)
      ? t('Would be refused with a second group: {0}', [...commands].join(', '))
      : t('Refused: {0}', [...commands].join(', '))),
    table(ruleColumns(), rules.map(ruleCells), said(phrase, remedy)),
    rules.length > 0 && h('p', { class: 'row' }, t('About {0} keys would move.', whole(keys)),
      changer({ class: 'primary', onclick: add }, t('Add'))));
}

async function suggestRules() {
  try {
    const found = await askMember('SuggestPlacement');
    details(t('Suggested rules'), (close) => [
      found.suggestions.length
        ? found.suggestions.map((/** @type {Suggestion} */ one) => suggestionItem(one, close))
        : h('p', {}, t('No request was refused lately because its keys were on several servers.')),
      notesOf(found).map((/** @type {object} */ one) => h('p', { class: 'warn small' }, said(one))),
    ]);
  } catch (error) {
    tell(reason(error), 'bad');
  }
}

/**
 * The rows for the rules that a change adds and removes.
 * @param {Rule[]} before
 * @param {Rule[]} after
 */
function changedRules(before, after) {
  /** @type {(some: Rule[], others: Rule[], fate: string) => unknown[][]} */
  const only = (some, others, fate) => some
    .filter((rule) => !others.some((other) => JSON.stringify(other) === JSON.stringify(rule)))
    .map((rule) => [...ruleCells(rule), fate]);
  return [...only(after, before, t('is being added')),
    ...only(before, after, t('is being removed'))];
}

/** @returns {unknown[]} What holds up the change of the rules. */
const rulesObstacles = () => product.operations
  ?.find((/** @type {{ kind: string }} */ { kind }) => kind === 'rules')?.obstacles ?? [];

/** @param {() => void} redraw */
export function placementView(redraw) {
  const [placement, alert] = currentPlacement(redraw);
  const next = placement?.change;
  /** @param {Rule} rule */
  const row = (rule) =>
    [...ruleCells(rule), changer({ onclick: () => removeRule(rule) }, t('Remove…'))];
  return [
    h('div', { class: 'row' }, h('h1', {}, t('Placement')),
      h('div', { class: 'buttons' }, h('button', { onclick: suggestRules }, t('Suggest rules')),
        changer({ class: 'primary', onclick: addRule }, t('Add a rule…')))),
    alert,
    next && h('section', { class: 'panel plan', id: 'next-rules', 'data-key': 'next' },
      h('div', { class: 'row' }, h('h2', {}, t('Keys are moving for these rules')),
        changer({ onclick: cancelRules }, t('Cancel the change…'))),
      table([...ruleColumns(), t('State')], changedRules(placement.rules, next.rules),
        t('Only their order changes.')),
      rulesObstacles().map((obstacle) => h('p', { class: 'bad' }, said(obstacle)))),
    placement && h('section', { class: 'panel', id: 'rules', 'data-key': 'rules' },
      h('h2', {}, t('Rules in effect')),
      table([...ruleColumns(), ''], placement.rules.map(row), t('None')),
      h('p', { class: 'soft small' },
        t('A rule gives a hash tag to keys that have none. The first rule that matches applies.'))),
  ];
}
