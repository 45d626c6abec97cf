// Data that the live document does not have. It is requested while a view shows it.

import { askMember } from './api.js';
import { reason } from './dialogs.js';
import { h } from './dom.js';
import { product } from './live.js';

/**
 * Returns a function that gives the last reply of a call, and an alert if the call fails. It
 * repeats the call whenever the live document has advanced.
 * @param {string} method
 * @returns {(redraw: () => void) => [any, unknown]}
 */
export function polled(method) {
  /** @type {unknown} */
  let reply;
  let [trouble, askedAt, isAsking] = ['', '', false];
  return (redraw) => {
    const now = `${product.at} ${product.changes}`;
    if (!isAsking && askedAt !== now) {
      [askedAt, isAsking] = [now, true];
      askMember(method)
        .then((answer) => { [reply, trouble] = [answer, '']; })
        .catch((error) => { trouble = reason(error); })
        .finally(() => { isAsking = false; redraw(); });
    }
    return [reply, trouble !== '' && h('p', { class: 'panel alert', role: 'alert' }, trouble)];
  };
}
