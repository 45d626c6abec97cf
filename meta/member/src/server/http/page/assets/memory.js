// What a plan does to the memory of servers.

import { h } from './dom.js';
import { bytes } from './format.js';
import { table } from './tables.js';
import { t } from './words.js';

/**
 * @typedef {object} Fill As MemoryPlan.Fill in admin.proto.
 * @property {string} addr
 * @property {number} gid
 * @property {string} zone
 * @property {number} [limit_bytes]
 * @property {number} [before_bytes]
 * @property {number} [after_bytes]
 */

/** @typedef {{ from_gid: number, to_gid: number, bytes?: number }} Transfer */
/** @typedef {{ servers: Fill[], transfers: Transfer[] }} MemoryPlan */

/** @param {number} [size] */
const knownBytes = (size) => (size === undefined ? t('unknown') : bytes(size));

/** @param {Fill} server */
function fillRow(server) {
  const { addr, gid, zone, limit_bytes: limit, before_bytes: before, after_bytes: after } = server;
  /** @param {number} [used] */
  const fill = (used) => (used === undefined || !limit ? knownBytes(used)
    : h('span', { class: used > limit ? 'bad' : undefined },
      `${bytes(used)} (${Math.round(100 * used / limit)} %)`));
  return [addr, String(gid), zone || '–', knownBytes(limit), fill(before), fill(after)];
}

/**
 * The fill of each server before and after, and the bytes between each two groups.
 * @param {MemoryPlan} [memory]
 */
export const memoryPlan = (memory) => Boolean(memory?.servers.length) && h('div', {},
  table([t('Server'), t('Group'), t('Zone'), t('Memory'), t('Used now'), t('Used then')],
    memory?.servers.map(fillRow) ?? [], ''),
  memory?.transfers.map((one) => h('p', { class: 'soft small' },
    t('From group {0} to group {1}: {2}', one.from_gid, one.to_gid, knownBytes(one.bytes)))));
