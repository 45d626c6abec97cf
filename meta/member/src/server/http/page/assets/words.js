// Translations. English texts are written where they are used. `chinese.json` has their Chinese
// translations, and the reasons for refusals. `assets.rs` adds the texts of members by their codes,
// from `meta/problems`. Only a page in Chinese loads them.

const KEY = 'codis-language';

const wanted = localStorage.getItem(KEY) ?? (navigator.language.startsWith('zh') ? 'zh' : 'en');

/** The language of the page: `en` or `zh`. */
export let language = 'en';

/** The Chinese texts, once they are loaded. */
let chinese;

/** Changes the language. It stays as it is if the texts cannot be loaded. */
async function useLanguage(name) {
  if (name === 'zh') chinese ??= await (await fetch('assets/chinese.json')).json();
  language = name === 'zh' ? 'zh' : 'en';
}

/** Begins with the language that the user has chosen, or else with that of the browser. */
export const loadLanguage = () => useLanguage(wanted);

export async function setLanguage(name) {
  await useLanguage(name);
  localStorage.setItem(KEY, name);
}

const place = (text, values) => text.replace(/\{(\d)\}/g, (_, at) => values[at]);

/** A text of the page in its language; `{0}` stands for the first value. */
export function t(text, ...values) {
  return place(language === 'zh' ? (chinese.page.texts[text] ?? text) : text, values);
}

/** @type {(text: string, coded: Record<string, any>) => string} */
const filled = (text, { arguments: values, reasons }) => text.replace(/\{(\w+)\}/g, (_, name) =>
  (name === 'role' ? t(values.role) : said(reasons?.[name], values?.[name] ?? '')));

/**
 * A problem or a phrase of a member, in the page's language. It stays `english` if the member sent
 * no code, or one that this page does not know.
 */
export function said(coded, english = coded.text ?? coded) {
  const text = language === 'zh' && chinese.codes[coded?.code];
  if (!text) return english;
  return (coded.impact ? said(coded.impact, '') : '') + filled(text, coded);
}

/** The notes of a reply, as problems. */
export const notesOf = ({ problems, notes = [] }) =>
  (problems?.length ? problems : notes.map((text) => ({ text })));

/** The text of a refused call: in Chinese the reason, followed by the member's own words. */
export function refused({ message, refusal, problem }) {
  const why = language === 'zh' && chinese.page.refusals[refusal];
  return why ? `${why}（${message}）` : said(problem, message);
}
