// All 1024 slots by group, running moves, and plans of moves: shown first, then confirmed.

import { askMember, change, make } from './api.js';
import { bar } from './charts.js';
import { withConsent } from './consent.js';
import { ask, changer, mayChange, reason, report, tell } from './dialogs.js';
import { h } from './dom.js';
import { bytes, count, micros, ranges, span, whole } from './format.js';
import { groups, product, slots } from './live.js';
import { memoryPlan } from './memory.js';
import { lookupPanel } from './lookup.js';
import { failingGroups } from './problems.js';
import { notesOf, said, t } from './words.js';

const SLOTS = 1024;
/** The number of group colours, and of marks on them. Further groups reuse both. */
const [COLOURS, MARKS] = [8, 4];

/** How many groups are drawn that slots leave. */
const SOURCES_MAX = 50;

/** The values of the form. */
const form = { kind: 'range', first: '', last: '', source: '', count: '', target: '' };

/** The plan: `{ title, unit, moves, assignments, shares, notes, refused, busy, error }`. */
let plan;

/** The slot under the pointer, where a drag began, and the only group that is highlighted. */
let [pointedSlot, dragged, shown] = [undefined, undefined, 0];

const placeOf = (gid) => groups().findIndex(([known]) => Number(known) === gid);

/** The classes with the colour and the mark of a group. */
const paint = (gid) => {
  const place = placeOf(gid);
  return place < 0 ? 'c-none' : `c-${place % COLOURS} mark-${Math.floor(place / COLOURS) % MARKS}`;
};

export const swatch = (gid) =>
  h('i', { class: `swatch ${paint(Number(gid))}`, 'aria-hidden': 'true' });

const groupName = (gid) => (gid === 0 ? t('no group') : t('group {0}', gid));

function about({ slot, group, target, phase }) {
  const where = phase
    ? `${groupName(group)} → ${groupName(target)}, ${said(product.phases?.[phase - 1] ?? '')}`
    : groupName(group);
  return t('Slot {0}: {1}', slot, failingGroups().has(group) ? t('{0}, fails', where) : where);
}

/** The slots as a picture, with a square for each. */
function map(all, redraw) {
  const [first, last] = [Number(form.first), Number(form.last)];
  const picked = ({ slot }) => form.kind === 'range' && form.first !== '' && slot >= first
    && slot <= last;
  const failing = failingGroups();
  const content = JSON.stringify([product.slots, form.kind, form.first, form.last, shown,
      groups().length, [...failing]]);
  const slotAt = (event) => {
    const cell = document.elementFromPoint(event.clientX, event.clientY);
    const place = cell?.parentElement?.id === 'map'
      ? [...cell.parentElement.children].indexOf(cell)
      : -1;
    return place < 0 ? undefined : place;
  };
  const pick = (from, to) => {
    Object.assign(form,
      { kind: 'range', first: String(Math.min(from, to)), last: String(Math.max(from, to)) });
    redraw();
  };
  const handlers = {
    onpointerdown: (event) => {
      const slot = slotAt(event);
      if (slot === undefined) return;
      dragged = event.shiftKey && form.first !== '' ? first : slot;
      pick(dragged, slot);
    },
    onpointermove: (event) => {
      const slot = slotAt(event);
      if (slot === pointedSlot || slot === undefined) return;
      pointedSlot = slot;
      if (dragged !== undefined && event.buttons) pick(dragged, slot);
      else redraw();
    },
    onpointerup: () => { dragged = undefined; },
    onpointerleave: () => { pointedSlot = undefined; redraw(); },
  };
  const isDrawn = document.getElementById('map')?.getAttribute('data-content') === content;
  const cell = (one) => h('i', {
    class: [
      paint(one.group), one.phase && `moves to-${placeOf(one.target) % COLOURS}`,
      picked(one) && 'picked', failing.has(one.group) && 'fails',
      shown && one.group !== shown && one.target !== shown && 'dim',
    ].filter(Boolean).join(' '),
  });
  const label = t('All slots by group. The table below has the same information as text.');
  return h('div',
    { id: 'map', role: 'img', 'aria-label': label, 'data-content': content, ...handlers },
    isDrawn ? [] : all.map(cell));
}

/** The number of slots of each group, and which they are. */
function legend(all, redraw) {
  const of = new Map([[0, []], ...groups().map(([gid]) => [Number(gid), []])]);
  all.forEach((one) => of.get(one.group)?.push(one.slot));
  const failing = failingGroups();
  const row = ([gid, list]) => h('tr', { 'data-key': `legend-${gid}` },
    h('th', { scope: 'row' }, h('button', {
      class: 'link', 'aria-pressed': String(shown === gid && gid !== 0),
      onclick: () => { shown = shown === gid ? 0 : gid; redraw(); },
    }, swatch(gid), gid === 0 ? t('no group') : t('Group {0}', gid)),
    failing.has(gid) && h('span', { class: 'bad small block' }, `▲ ${t('fails')}`)),
    h('td', { class: 'number' }, whole(list.length)),
    h('td', { class: 'soft ranges' }, ranges(list)));
  return h('div', { class: 'scroll legend' }, h('table', {},
    h('thead', {}, h('tr', {}, h('th', { scope: 'col' }, t('Group')),
        h('th', { scope: 'col', class: 'number' }, t('Slots')),
      h('th', { scope: 'col', class: 'ranges' }, t('Which')))),
    h('tbody', {}, [...of].filter(([gid, list]) => gid !== 0 || list.length).map(row))));
}

export async function setPaused(paused) {
  try {
    const changed = await change('SetSettings', { values: { migration_disabled: String(paused) } });
    tell(report(paused ? t('Moves are paused.') : t('Moves are resumed.'), changed));
  } catch (error) {
    tell(reason(error), 'bad');
  }
}

/** The progress of moves. With `brief`, for other views, nothing is shown if none are running. */
export function movesPanel(brief = false) {
  const moves = product.moves ?? {};
  const under = (product.slots ?? []).filter((run) => run[4]);
  const slotsIn = (phase) =>
    under.filter((run) => phase(run[4])).reduce((sum, run) => sum + run[1] - run[0] + 1, 0);
  const [waiting, moving] = [slotsIn((phase) => phase === 1), slotsIn((phase) => phase > 1)];
  if (waiting + moving === 0) {
    return !brief && h('section', { class: 'panel', id: 'moves' }, h('h2', {}, t('Moves')),
      h('p', { class: 'soft' }, moves.slots_done
        ? t('No slots are moving. {0} have moved under this leader.', whole(moves.slots_done))
        : t('No slots are moving.')));
  }
  const [sources, most] = [Object.entries(moves.sources ?? {}), brief ? 5 : SOURCES_MAX];
  const source = ([gid, one]) => {
    const left = (one.keys_total ?? 0) - (one.keys_moved ?? 0);
    const rate = one.keys_per_s
      ? t('{0} keys/s, {1}/s, done in {2}', count(one.keys_per_s), bytes(one.bytes_per_s),
        span(left / one.keys_per_s))
      : '';
    const part = one.keys_total ? (one.keys_moved ?? 0) / one.keys_total : 0;
    return h('li', { 'data-key': `source-${gid}` },
      h('p', { class: 'row' }, h('strong', {}, swatch(gid), t('From group {0}', gid)),
        h('span', { class: 'soft' }, one.doing && said(one.doing))),
      bar(part, t('Moved from group {0}', gid)),
      h('p', { class: 'soft small' },
        t('{0} of {1} keys', whole(one.keys_moved), whole(one.keys_total)), rate && ` · ${rate}`),
      one.trouble && h('p', { class: 'bad small' }, t('Waiting: {0}', said(one.trouble))));
  };
  const cancel = () => ask({
    title: t('Cancel all moves'), action: t('Cancel moves'), danger: true,
    text: t('Slots that have not switched over stay in their group. Copied keys are removed.'),
    run: async () => report(t('The moves are cancelled.'),
      await make('slot_action_cancel', { slots: { first: 0, last: SLOTS - 1 } })),
  });
  return h('section', { class: 'panel', id: 'moves' },
    h('div', { class: 'row' },
      h('h2', {}, moves.paused ? t('Moves are paused') : t('Slots are moving')),
      h('div', { class: 'buttons' },
        changer({ onclick: () => setPaused(!moves.paused) },
          moves.paused ? t('Resume moves') : t('Pause moves')),
        changer({ onclick: cancel }, t('Cancel moves…')))),
    h('p', {}, t('Moving: {0}. Waiting: {1}.', whole(moving), whole(waiting)),
      moves.slowest_barrier_us
        ? ` ${t('Clients waited for at most {0} when slots switched over.', micros(moves.slowest_barrier_us))}` : ''),
    h('ul', { class: 'plain' }, sources.slice(0, most).map(source)),
    sources.length > most
      && h('p', { class: 'soft' }, t('{0} more groups.', sources.length - most)));
}

/** The number of slots of each group before and after `moves`. */
function sharesOf(moves) {
  const before = new Map(groups().map(([gid]) => [Number(gid), 0]));
  slots().forEach(({ group, target }) =>
      before.set(target || group, (before.get(target || group) ?? 0) + 1));
  const after = new Map(before);
  for (const { from, to } of moves) {
    after.set(from, after.get(from) - 1);
    after.set(to, after.get(to) + 1);
  }
  return [...before].filter(([gid]) => gid).map(([gid, count]) =>
      ({ gid, before: count, after: after.get(gid) }));
}

/** Shows a plan, and checks which client requests it would break. */
async function look(made, redraw) {
  plan = { notes: [], refused: [], unit: 'slots', ...made };
  redraw();
  if (!plan.moves?.length) return;
  const mine = plan;
  try {
    const checked = await askMember('CheckMoves', { moves: mine.moves });
    mine.refused = checked.refused;
    mine.needs = checked.needs;
    mine.memory = checked.memory;
    mine.notes = [...mine.notes, ...notesOf(checked)];
  } catch (error) {
    mine.error = reason(error);
  }
  redraw();
}

/** The moves selected in the form. */
function chosen(all) {
  const target = Number(form.target);
  const some = form.kind === 'range'
    ? all.slice(Number(form.first), Number(form.last) + 1)
      .filter((one) => one.group && one.group !== target && one.target !== target)
    : all.filter((one) => one.group === Number(form.source) && !one.phase).slice(0,
      Number(form.count));
  return some.map(({ slot, group }) => ({ slot, from: group, to: target }));
}

export async function rebalance(by, drain, redraw) {
  location.hash = '#/slots';
  const title = drain
    ? t('Move all slots of group {0} to the others', drain)
    : t('Balance the groups');
  plan = { title, busy: true };
  redraw();
  try {
    const made = await askMember('Rebalance',
      { by: `BY_${by.toUpperCase()}`, drain_gid: drain, assign_offline: true });
    const shares = made.shares.map((share) => ({
      gid: share.gid,
      before: by === 'slots' ? share.slots_before : share.weight_before,
      after: by === 'slots' ? share.slots_after : share.weight_after,
    }));
    const { moves, assignments } = made;
    await look({ title, unit: by, moves, assignments, shares, notes: notesOf(made) }, redraw);
  } catch (error) {
    plan = { title, error: reason(error) };
    redraw();
  }
}

/** The client requests that a plan would break, each with what helps. */
export const brokenRequests = (refused) => refused.length > 0 && h('div', { class: 'warn' },
  h('p', {}, t('These client requests work now, but would be refused after the moves:')),
  h('ul', {}, refused.map((one) => h('li', {},
    h('code', {}, one.requests.map((request) => request.command.toUpperCase()).join(', ')),
    ` – ${said(one.phrase, one.remedy)}`))));

/** How a plan writes the weight of a group. The load is in requests per 1,000 seconds. */
const WEIGHTS = { slots: count, keys: count, bytes, load: (weight) => count(weight / 1000) };

function planPanel(redraw) {
  if (!plan) return false;
  const { title, unit, moves = [], shares = [], notes = [], refused = [], busy, error } = plan;
  const close = () => { plan = undefined; redraw(); };
  const write = WEIGHTS[unit];
  const assigned = (plan.assignments ?? []).flatMap(({ beg, end }) =>
    Array.from({ length: end - beg + 1 }, (_, place) => beg + place));
  const hasWork = moves.length + assigned.length > 0;
  const most = Math.max(1, ...shares.flatMap((share) => [share.before, share.after]));
  const row = ({ gid, before, after }) => h('tr', { 'data-key': `share-${gid}` },
    h('th', { scope: 'row' }, swatch(gid), t('Group {0}', gid)),
    h('td', { class: 'wide' }, h('span', { class: 'pair' },
      bar(before / most, t('before')), bar(after / most, t('after'), 'after'))),
    h('td', { class: 'number' }, `${write(before)} → ${write(after)}`));
  const confirm = async () => {
    const mine = Object.assign(plan, { busy: true });
    redraw();
    try {
      // After a failure, only the remaining ranges are assigned.
      for (; mine.assignments?.length; mine.assignments.shift()) {
        const { beg, end, gid } = mine.assignments[0];
        const changed = await change('AssignSlots', { beg, end, gid });
        if (mine.assignments.length === 1) tell(report(t('The slots are assigned.'), changed));
      }
      if (moves.length) {
        const changed = await change('MigrateSlots', { moves, call: { allows: mine.needs } });
        tell(report(t('{0} slots are queued to move.', whole(moves.length)), changed));
      }
      if (plan === mine) plan = undefined;
    } catch (failure) {
      Object.assign(mine, { busy: false, error: reason(failure) });
    }
    redraw();
  };
  return h('section', { class: 'panel plan', id: 'plan', 'aria-busy': String(Boolean(busy)) },
    h('h2', {}, title),
    busy && !hasWork && h('p', { class: 'soft' },
      t('Calculating the plan. By bytes or keys, this scans every server.')),
    !busy && !error && !hasWork && h('p', {}, t('There is nothing to move.')),
    assigned.length > 0 && h('p', {},
      t('Offline slots to assign ({0}): {1}', whole(assigned.length), ranges(assigned))),
    moves.length > 0 && h('p', {}, t('Slots to move ({0}): {1}', whole(moves.length),
      ranges(moves.map((move) => move.slot).sort((a, b) => a - b)))),
    hasWork && h('div', { class: 'scroll' },
      h('table', { class: 'shares' }, h('caption', { class: 'soft small' }, {
        slots: t('Slots before and after'), bytes: t('Bytes before and after'),
        keys: t('Keys before and after'), load: t('Requests per second before and after'),
      }[unit]), h('tbody', {},
      shares.filter((share) => share.before !== share.after || shares.length < 12).map(row)))),
    memoryPlan(plan.memory),
    notes.map((note) => h('p', { class: 'warn small' }, said(note))),
    brokenRequests(refused),
    error && h('p', { class: 'alert', role: 'alert' }, error),
    moves.length > 0 && h('p', { class: 'soft small' },
      t('Clients keep working while keys are copied. When slots switch over, requests wait for a few milliseconds.')),
    h('footer', {}, h('button', { onclick: close }, t('Discard')),
      hasWork && h('button',
        { class: 'primary', id: 'confirm-plan', disabled: Boolean(busy),
          onclick: () => withConsent(plan.needs ?? [], confirm) },
        assigned.length ? t('Carry out')
          : moves.length === 1 ? t('Move 1 slot') : t('Move {0} slots', whole(moves.length)))));
}

function moveForm(all, redraw) {
  const set = (name) => (event) => { form[name] = event.target.value; redraw(); };
  const input = (name, label, rest) => h('label', { class: 'inline' }, label, h('input', {
    type: 'number', name, value: form[name], oninput: set(name), required: true, ...rest,
  }));
  const groupList = (name, label) => h('label', { class: 'inline' }, label,
    h('select', { name, onchange: set(name), required: true },
    h('option', { value: '' }, '–'),
    groups().map(([gid]) =>
        h('option', { value: gid, selected: form[name] === gid }, t('Group {0}', gid)))));
  const kind = (value, label) => h('label', {}, h('input', {
    type: 'radio', name: 'kind', value, checked: form.kind === value, onchange: set('kind'),
  }), label);
  const onsubmit = (event) => {
    event.preventDefault();
    const moves = chosen(all);
    look({ title: t('Move slots to group {0}', form.target), moves, shares: sharesOf(moves) },
      redraw);
  };
  const offline = () => ask({
    title: t('Take slots {0} to {1} offline', form.first, form.last), action: t('Take offline'),
    danger: true,
    text: t('Requests for their keys get errors until the slots are assigned again. The keys stay on their servers.'),
    run: async () => report(t('The slots are offline.'),
      await make('slots_offline',
        { slots: { first: Number(form.first), last: Number(form.last) } })),
  });
  const limits = { min: 0, max: SLOTS - 1 };
  return h('form', { class: 'panel', id: 'move-form', onsubmit },
    h('h2', {}, t('Move slots')),
    h('div', { class: 'choice' }, kind('range', t('A range')), kind('count', t('A number'))),
    form.kind === 'range'
      ? h('p', { class: 'fields', 'data-key': 'range' }, input('first', t('Slots from'), limits),
        input('last', t('to'), { ...limits, min: form.first || 0 }))
      : h('p', { class: 'fields', 'data-key': 'count' },
        input('count', t('Slots'), { min: 1, max: SLOTS }),
        groupList('source', t('of'))),
    h('p', { class: 'fields' }, groupList('target', t('to group'))),
    h('p', { class: 'soft small' }, t('Or drag over the slots above to select them.')),
    h('footer', {},
      form.kind === 'range' && form.first !== '' && form.last !== '' &&
        h('button', { type: 'button', onclick: offline }, t('Take offline…')),
      h('button', { class: 'primary' }, t('Show the plan'))));
}

/** Assigns free slots to one group, or evenly to all groups with a server. */
export function assignSlots() {
  const able = groups().filter(([, group]) => group.order?.length);
  if (!able.length) {
    tell(t('There is no group with a server yet: create one first.'), 'bad');
    location.hash = '#/groups';
    return;
  }
  const free = slots().filter((one) => one.group === 0).map((one) => one.slot);
  const all = [['', t('evenly to all groups')], ...able.map(([gid]) => [gid, t('Group {0}', gid)])];
  ask({
    title: t('Assign slots'), action: t('Assign'),
    text: t('{0} slots belong to no group: {1}', whole(free.length), ranges(free)),
    fields: [{ name: 'gid', label: t('To'), options: able.length > 1 ? all : all.slice(1) }],
    run: async ({ gid }) => {
      const targets = gid ? [gid] : able.map(([one]) => one);
      let changed;
      for (const [place, target] of targets.entries()) {
        const [from, to] = [place,
          place + 1].map((part) => Math.floor(free.length * part / targets.length));
        const part = free.slice(from, to);
        for (let begin = 0, end = 1; end <= part.length; end += 1) {
          if (part[end] === part[end - 1] + 1) continue;
          changed = await change('AssignSlots',
            { beg: part[begin], end: part[end - 1], gid: Number(target) });
          begin = end;
        }
      }
      return report(t('The slots are assigned.'), changed);
    },
  });
}

export function slotsView(redraw) {
  const all = slots();
  const isFree = all.some((one) => one.group === 0);
  const by = (unit, label) => h('button', { onclick: () => rebalance(unit, 0, redraw) }, label);
  return [
    h('h1', {}, t('Slots')),
    h('section', { class: 'panel' },
      map(all, redraw),
      h('p', { class: 'soft readout' }, pointedSlot === undefined || !all[pointedSlot]
        ? t('Slots 0 to 1023, row by row. Striped slots are moving, and crossed ones fail.')
        : about(all[pointedSlot])),
      legend(all, redraw)),
    planPanel(redraw),
    movesPanel(),
    lookupPanel(redraw),
    mayChange() && h('div', { class: 'cards two' },
      moveForm(all, redraw),
      h('section', { class: 'panel' },
        h('h2', {}, t('Rebalance')),
        h('p', {}, t('Plans the fewest moves that balance the groups. Nothing moves until you confirm.')),
        h('div', { class: 'buttons' }, by('slots', t('By slots')), by('bytes', t('By bytes')),
          by('keys', t('By keys')), by('load', t('By load'))),
        isFree && h('p', { class: 'free' },
          h('button', { class: 'primary', onclick: assignSlots }, t('Assign free slots…'))))),
  ];
}
