// Small charts of the last hour.

import { svg, h } from './dom.js';
import { moment, span } from './format.js';
import { t } from './words.js';

const [WIDTH, HEIGHT] = [240, 56];
const HOUR_S = 3600;
const SHORTEST_S = 60;

/** The position of the pointer: the name of the chart, and the time under the pointer. */
let pointed = { name: '', at: 0 };

/**
 * A line chart of the last hour. `samples` are `[unix seconds, value, value...]` sorted by time,
 * with one line per value; `show` formats a value, `redraw` redraws the page, `end` is the time at
 * the right edge. `marks` are the times of failovers.
 */
export function chart({ name, label, samples, show, redraw, now, end, marks }) {
  const highest = Math.max(0, ...samples.flatMap(([, ...values]) => values));
  // A product younger than an hour still uses the full width.
  const seconds = Math.min(HOUR_S, Math.max(SHORTEST_S, end - (samples[0]?.[0] ?? end)));
  const x = (at) => (WIDTH * (at - end + seconds) / seconds).toFixed(1);
  const y = (value) => (HEIGHT - HEIGHT * value / Math.max(1, highest)).toFixed(1);
  const lines = (samples[0]?.length ?? 1) - 1;
  const points = (line) => samples.map((sample) => `${x(sample[0])},${y(sample[line + 1])}`);
  const first = samples[0]?.[0] ?? end;
  const last = samples.at(-1)?.[0] ?? end;
  const area = samples.length > 1 &&
    svg('polygon', { class: 'area',
        points: `${x(first)},${HEIGHT} ${points(0).join(' ')} ${x(last)},${HEIGHT}` });
  const drawn = Array.from({ length: lines }, (_, line) =>
    svg('polyline', { class: `line line-${line}`, points: points(line).join(' ') }));
  const under = pointed.name === name && samples.length
    ? samples.reduce((best, one) =>
        (Math.abs(one[0] - pointed.at) < Math.abs(best[0] - pointed.at) ? one : best))
    : undefined;
  const upright = (kind, at) =>
    svg('line', { class: kind, x1: x(at), x2: x(at), y1: 0, y2: HEIGHT });
  const failovers = marks.filter((at) => at >= end - seconds).map((at) => upright('failover', at));
  const onpointermove = (event) => {
    const box = event.currentTarget.getBoundingClientRect();
    pointed = { name, at: end - seconds * (1 - (event.clientX - box.left) / box.width) };
    redraw();
  };
  const onpointerleave = () => {
    pointed = { name: '', at: 0 };
    redraw();
  };
  const said = under
    ? `${moment(under[0] * 1000)} · ${under.slice(1).map(show).join(' / ')}`
    : t('highest in the last hour: {0}', show(highest));
  const axis = (kind, ...labels) => h('div', { class: `axis ${kind}`, 'aria-hidden': 'true' },
    labels.map((text) => h('span', {}, text)));
  return h('div', { class: 'chart' },
    axis('values', highest ? show(highest) : '', '0'),
    svg('svg', {
      viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: 'none', role: 'img',
      'aria-label': t('{0} in the last hour: now {1}, at most {2}', label, now, show(highest)),
      onpointermove, onpointerleave,
    }, area, drawn, failovers, under && upright('mark', under[0])),
    axis('times', t('{0} ago', span(seconds)), t('now')),
    h('p', { class: 'soft small' }, said));
}

/** A bar for a fraction between 0 and 1; `tone` is `good`, `warn` or `bad`. */
export function bar(part, label, tone = '') {
  const percent = Math.max(0, Math.min(100, 100 * part || 0));
  return h('span', {
    class: `bar ${tone}`, role: 'meter', 'aria-label': label, 'aria-valuenow': Math.round(percent),
    'aria-valuemin': 0, 'aria-valuemax': 100,
  }, h('span', { style: { width: `${percent.toFixed(1)}%` } }));
}
