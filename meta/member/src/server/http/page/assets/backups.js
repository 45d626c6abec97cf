// Backups of the data: their state, single backups, and the schedule.

import { askMember, change, Refused } from './api.js';
import { ask, changer, report } from './dialogs.js';
import { h } from './dom.js';
import { bytes, moment, span, whole } from './format.js';
import { polled } from './polled.js';
import { factList } from './tables.js';
import { timelineView } from './timeline.js';
import { said, t } from './words.js';

/** @typedef {{ url: string, every_s: number, keep_s: number, continuous: boolean }} Schedule */

const currentBackups = polled('GetBackups');

/** The units of a typed duration in seconds, the largest first. */
const TIME_UNITS = Object.entries({
  y: 31_536_000, mo: 2_592_000, w: 604_800, d: 86_400, h: 3600, min: 60, m: 60, s: 1,
});

/** @param {number} seconds Becomes a text such as `6h`. */
function durationText(seconds) {
  const exact = TIME_UNITS.filter(([, one]) => one <= 86_400 && seconds % one === 0);
  const [unit, size] = exact[0] ?? ['s', 1];
  return `${seconds / size}${unit}`;
}

/**
 * @param {string} text Such as `6h`; the field has checked its form.
 * @param {number} [shortest] In seconds. Minutes below it were probably meant as months.
 */
function durationSeconds(text, shortest = 0) {
  const number = parseInt(text, 10);
  const unit = text.slice(String(number).length);
  if (unit === 'M' || (unit === 'm' && number * 60 < shortest)) {
    const error = t('{0} can mean minutes or months. Write {1} or {2}.',
      text, `${number}min`, `${number}mo`);
    throw new Refused({ error }, 0);
  }
  return number * (TIME_UNITS.find(([name]) => name === unit)?.[1] ?? 1);
}

/** @param {string} [url] */
const storeField = (url) => ({
  name: 'url', label: t('Store'), value: url, required: true, placeholder: 's3://bucket/shop',
  hint: t('s3://BUCKET/PREFIX, or file:///FOLDER on the machine of the leader.'),
});

/** @param {string} [last] The store of the last backup. */
function createBackup(last) {
  const id = crypto.getRandomValues(new Uint32Array(1))[0] + 1;
  ask({
    title: t('Make a backup'), action: t('Start'),
    text: t('It holds one moment of all groups. Clients keep working.'),
    fields: [storeField(last)],
    run: async ({ url }) => report(t('The backup has begun.'),
      await change('CreateBackup', { order: { id, url: url.trim() } })),
  });
}

/** @param {Schedule} [old] */
function scheduleBackups(old) {
  const time = { required: true, pattern: '[1-9][0-9]*(s|m|M|min|h|d|w|mo|y)' };
  ask({
    title: t('Schedule backups'), action: t('Save'),
    fields: [
      storeField(old?.url),
      { ...time, name: 'every', label: t('Interval'), value: durationText(old?.every_s ?? 86_400),
        hint: t('A number with a unit, as in 30min, 6h, 7d or 3mo.') },
      { ...time, name: 'keep', label: t('Keep for'), value: durationText(old?.keep_s ?? 604_800),
        hint: t('Older backups of the schedule are deleted.') },
      { name: 'continuous', type: 'checkbox', checked: old?.continuous,
        label: t('Also store all writes between the backups') },
    ],
    run: async ({ url, every, keep, continuous }) => {
      const interval = durationSeconds(every);
      const schedule = { url: url.trim(), every_s: interval,
        keep_s: durationSeconds(keep, interval), continuous: Boolean(continuous) };
      const save = async () =>
        report(t('Backups are scheduled.'), await change('ScheduleBackups', { schedule }));
      const warnings = await retentionWarnings(schedule);
      if (!warnings.length) return save();
      return ask({
        title: t('This deletes backups earlier'), action: t('Save anyway'), danger: true,
        text: warnings.map((warning) => h('p', { class: 'warn' }, warning)), run: save,
      });
    },
  });
}

/**
 * What a new schedule would delete.
 * @param {Schedule} schedule
 * @returns {Promise<string[]>}
 */
async function retentionWarnings(schedule) {
  const { problems = [] } = await askMember('CheckBackupSchedule', { schedule });
  return problems.map((/** @type {object} */ problem) => said(problem));
}

function endSchedule() {
  ask({
    title: t('End the schedule'), action: t('End'), danger: true,
    text: t('No more backups are made. The store keeps those that it has.'),
    run: async () => report(t('The schedule has ended.'), await change('ScheduleBackups')),
  });
}

/** @param {{ groups: number, groups_left: number, trouble: string }} [work] */
const workFacts = (work) => [
  work?.groups_left
    && [t('Progress'), t('{0} of {1} groups', work.groups - work.groups_left, work.groups)],
  work?.trouble && [t('Error'), h('span', { class: 'bad' }, work.trouble)],
];

/** @param {() => void} redraw */
export function backupsView(redraw) {
  const [status, alert] = currentBackups(redraw);
  const { schedule, ordered, last_ordered: tried, last_good: good } = status?.stored ?? {};
  /** @type {(id: string, title: string, buttons: unknown[], ...content: unknown[]) => unknown} */
  const panel = (id, title, buttons, ...content) =>
    h('section', { class: 'panel', id, 'data-key': id },
      h('div', { class: 'row' }, h('h2', {}, title), h('div', { class: 'buttons' }, buttons)),
      content);
  const store = status?.stored?.last_scheduled && schedule ? schedule.url : good?.url;
  const none = () => h('p', { class: 'soft' }, t('None'));
  return [
    h('h1', {}, t('Backups')),
    alert,
    ordered && panel('running-backup', t('A backup is running'), [],
      factList([[t('Store'), ordered.url], ...workFacts(status.ordered)])),
    status && panel('last-backup', t('Last good backup'),
      [changer({ class: 'primary', onclick: () => createBackup(good?.url) }, t('Make a backup…'))],
      good ? factList([
        [t('When'), moment(good.unix_ms)], [t('Store'), good.url], [t('Keys'), whole(good.keys)],
        [t('Size'), bytes(good.bytes)],
      ]) : none(),
      tried?.failure && !ordered && h('p', { class: 'bad' },
        t('The last backup to {0} has failed: {1}', tried.url, tried.failure))),
    status && panel('schedule', t('Schedule'),
      [changer({ onclick: () => scheduleBackups(schedule) }, t('Schedule backups…')),
        schedule && changer({ class: 'danger-quiet', onclick: endSchedule }, t('End…'))],
      schedule ? factList([
        [t('Store'), schedule.url], [t('Interval'), span(schedule.every_s)],
        [t('Keep for'), span(schedule.keep_s)],
        schedule.continuous
          && [t('Lag'), t('Continuous backup: {0} behind', span((status.lag_ms ?? 0) / 1000))],
        ...workFacts(status.scheduled),
      ]) : none()),
    store && panel('restorable', t('Times that can be restored'), [], timelineView(store, redraw)),
  ];
}
