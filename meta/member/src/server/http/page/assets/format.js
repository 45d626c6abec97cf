// Formats numbers, sizes and times for people.

import { language, t } from './words.js';

const locale = () => (language === 'zh' ? 'zh-CN' : 'en');

/** Units of large numbers, from the largest to the smallest. */
const SCALES = {
  en: [[1e12, 'T'], [1e9, 'B'], [1e6, 'M'], [1e3, 'K']],
  zh: [[1e12, '万亿'], [1e8, '亿'], [1e4, '万']],
};

/**
 * An integer with digit grouping. `Intl` would take longer to load than the whole page to appear.
 */
export const whole = (number) => String(Math.round(number ?? 0)).replace(/\B(?=(\d{3})+$)/g, ',');

/** A number of any size with few digits. */
export function count(number) {
  if (!(number >= 10_000)) return whole(number);
  const rounded = Number(number.toPrecision(3));
  const [size, unit] = SCALES[language].find(([size]) => rounded >= size);
  return `${Number((rounded / size).toPrecision(3))}${unit}`;
}

const UNITS = ['B', 'KB', 'MB', 'GB', 'TB', 'PB'];

/** Bytes, in units of 1024. */
export function bytes(number) {
  let [value, unit] = [number ?? 0, 0];
  while (value >= 1024 && unit < UNITS.length - 1) [value, unit] = [value / 1024, unit + 1];
  return `${unit === 0 ? Math.round(value) : value.toFixed(1)} ${UNITS[unit]}`;
}

/** The duration of a request, given in microseconds. */
export function micros(us) {
  if (!us) return '–';
  if (us < 1000) return `${Math.round(us)} µs`;
  if (us < 1_000_000) return `${(us / 1000).toFixed(us < 10_000 ? 1 : 0)} ms`;
  return `${(us / 1_000_000).toFixed(1)} s`;
}

/** A longer duration, given in seconds. */
export function span(seconds) {
  if (seconds < 60) return t('{0} s', Math.max(0, Math.round(seconds)));
  if (seconds < 3600) return t('{0} min', Math.round(seconds / 60));
  if (seconds < 48 * 3600) return t('{0} h', Math.round(seconds / 3600));
  return t('{0} days', Math.round(seconds / 86_400));
}

/**
 * The browser's zone at a time, such as `UTC+08:00`. Names such as CST have several meanings.
 * @param {number} unixMs
 */
export function zoneText(unixMs) {
  const minutes = -new Date(unixMs).getTimezoneOffset();
  const size = new Date(Math.abs(minutes) * 60_000).toISOString().slice(11, 16);
  return minutes ? `UTC${minutes < 0 ? '-' : '+'}${size}` : 'UTC';
}

/** A time of day with its zone, and with the date if it is not today. */
export function moment(unixMs) {
  const at = new Date(unixMs);
  const time = `${at.toLocaleTimeString(locale(), { hourCycle: 'h23' })} ${zoneText(unixMs)}`;
  if (at.toDateString() === new Date().toDateString()) return time;
  return `${at.toLocaleDateString(locale(), { month: 'short', day: 'numeric' })} ${time}`;
}

/** Slots as ranges, such as `0–99, 512`. */
export function ranges(slots) {
  const runs = [];
  for (const slot of slots) {
    const last = runs.at(-1);
    if (last && last[1] === slot - 1) last[1] = slot;
    else runs.push([slot, slot]);
  }
  const text = runs.slice(0,
    12).map(([first, last]) => (first === last ? `${first}` : `${first}–${last}`));
  return text.join(', ') + (runs.length > 12 ? ', …' : '');
}
