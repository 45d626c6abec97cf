// Translations. English texts are written where they are used. `chinese.js` has their Chinese
// translations, and `CODES`, which `assets.rs` makes from `meta/problems`, those of members' texts.

import { chinese, REFUSALS } from './chinese.js';

const KEY = 'codis-language';

const wanted = localStorage.getItem(KEY) ?? (navigator.language.startsWith('zh') ? 'zh' : 'en');

/** The language of the page: `en` or `zh`. */
export let language = wanted === 'zh' ? 'zh' : 'en';

export function setLanguage(name) {
  language = name;
  localStorage.setItem(KEY, name);
}

const place = (text, values) => text.replace(/\{(\d)\}/g, (_, at) => values[at]);

/** A text of the page in its language; `{0}` stands for the first value. */
export function t(text, ...values) {
  return place(language === 'zh' ? (chinese[text] ?? text) : text, values);
}

/**
 * A problem or a phrase of a member, in the page's language. It stays `english` if the member sent
 * no code, as release 91a07b94 does, or one that this page does not know.
 */
export function said(coded, english = coded.text) {
  const text = language === 'zh' && CODES[coded?.code];
  const value = (_, name) => (name === 'role' ? t(coded.arguments.role) : coded.arguments[name]);
  return text ? text.replace(/\{(\w+)\}/g, value) : english;
}

/** The notes of a reply, as problems. */
export const notesOf = ({ problems, notes = [] }) =>
  (problems?.length ? problems : notes.map((text) => ({ text })));

/** The text of a refused call: in Chinese the reason, followed by the member's own words. */
export function refused({ message, refusal, problem }) {
  const why = language === 'zh' && REFUSALS[refusal];
  return why ? `${why}（${message}）` : said(problem, message);
}
