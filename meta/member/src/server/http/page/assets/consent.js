// What a change does only if the user has accepted it by name.

import { ask } from './dialogs.js';
import { h } from './dom.js';
import { t } from './words.js';

/** @returns {Record<string, string>} The label for each Harm that a plan can have. */
const labels = () => ({
  HARM_EVICTION: t('Full servers evict keys to make room.'),
  HARM_SEPARATION: t('Keys that are used together are separated, and their requests are refused.'),
  HARM_MODULE_LOSS: t('Data of modules that is in no key stays behind.'),
});

/** What a plan is made with, so that it shows the harms that it needs. */
export const allHarms = () => Object.keys(labels());

/**
 * A box for each harm. A form cannot be sent until all are ticked.
 * @param {string[]} needs
 */
export const harmBoxes = (needs) => needs.map((harm) => h('label', { class: 'check' },
  h('input', { type: 'checkbox', name: harm, required: true }), labels()[harm]));

/**
 * Runs a change at once if it does no harm, or else when the user has accepted each one.
 * @param {string[]} needs
 * @param {() => Promise<void>} run
 */
export function withConsent(needs, run) {
  if (!needs.length) return run();
  return ask({
    title: t('Accept the consequences'), action: t('Carry out'), danger: true,
    text: harmBoxes(needs), run: () => { run(); },
  });
}
