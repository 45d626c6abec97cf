// Dialogs: confirmations, and details that stay up to date.

import { isReadOnly, Refused } from './api.js';
import { h, update } from './dom.js';
import { product } from './live.js';
import { notesOf, refused, said, t } from './words.js';

/** How long a notification is shown. */
const TOLD_MS = 8000;

/** Dialogs with live content: the element, and the function that draws it. */
const drawn = new Map();

/** Whether the page offers changes. Without a password there is no read-only login. */
export const mayChange = () => !product.asks_password || isReadOnly === false;

/** A button that leads to a change. A read-only login does not get it. */
export const changer = (properties, label) => mayChange() && h('button', properties, label);

/** Redraws the open dialogs. */
export function redrawDialogs() {
  for (const [dialog, draw] of drawn) {
    update(dialog.lastChild, h('div', { class: 'content' }, draw()));
  }
}

/** Shows a notification at the bottom of the page. */
export function tell(text, tone = 'good') {
  const note = h('p', { class: `note ${tone}` }, text);
  document.getElementById('notes').append(note);
  setTimeout(() => note.remove(), tone === 'bad' ? 2 * TOLD_MS : TOLD_MS);
}

/** The message after a change, with its notes. */
export function report(text, changed = {}) {
  const waiting = changed.proxies_waiting?.length
    ? [t('{0} proxies have not applied it yet.', changed.proxies_waiting.length)]
    : [];
  return [text, ...notesOf(changed).map((note) => said(note)), ...waiting].join(' ');
}

/** The text of an error. */
export const reason = (error) => (error instanceof Refused ? refused(error) : String(error));

function show(title, content, onclose) {
  const close = h('button', { type: 'button', class: 'quiet', 'aria-label': t('Close') }, '✕');
  const heading = h('h2', { id: `dialog-${Math.random().toString(36).slice(2)}` }, title);
  const dialog = h('dialog', { 'aria-labelledby': heading.id }, h('header', {}, heading, close),
    content);
  close.onclick = () => dialog.close();
  dialog.onclose = () => {
    drawn.delete(dialog);
    dialog.remove();
    onclose?.();
  };
  // A click outside closes the dialog. (Returning false would cancel every click inside.)
  dialog.onclick = (event) => { if (event.target === dialog) dialog.close(); };
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/**
 * Opens a dialog with live details. `draw` returns the content, and gets a function that closes the
 * dialog.
 * @param {(close: () => void) => unknown} draw
 */
export function details(title, draw) {
  const close = () => dialog.close();
  const dialog = show(title, h('div', { class: 'content' }));
  drawn.set(dialog, () => draw(close));
  redrawDialogs();
}

/** A form's input, textarea, list of `options` (`[value, label]`), or checkbox. */
export function field({ name, label, hint, options, type = 'text', value = '', ...rest }) {
  const id = `field-${name}`;
  const about = hint && { 'aria-describedby': `${id}-hint` };
  if (type === 'checkbox') {
    return h('label', { class: 'check' }, h('input', { id, name, type, ...rest }),
      h('span', {}, label));
  }
  const input = options
    ? h('select', { id, name, ...about, ...rest },
      options.map(([key, text]) =>
          h('option', { value: key, selected: String(key) === String(value) }, text)))
    : h(type === 'textarea' ? type : 'input',
      { id, name, type, value, autocomplete: 'off', spellcheck: 'false', ...about, ...rest });
  return h('p', { class: 'field' }, h('label', { for: id }, label), input,
    hint && h('span', { id: `${id}-hint`, class: 'soft small' }, hint));
}

/**
 * Asks for confirmation. `run` performs the action with the values of the `fields`. Its result is
 * shown as a notification. If it fails, the dialog stays open and shows the error.
 * @param {{ title: string, text?: unknown, fields?: object[], action: string, danger?: boolean,
 *   run: (values: Record<string, string>) => unknown }} question
 */
export function ask({ title, text = [], fields = [], action, danger = false, run }) {
  const alert = h('p', { class: 'alert', role: 'alert' });
  const submit = h('button', { class: danger ? 'danger' : 'primary' }, action);
  const cancel = h('button', { type: 'button' }, t('Cancel'));
  const form = h('form', { class: 'content' },
    [text].flat().filter(Boolean).map((one) => (typeof one === 'string' ? h('p', {}, one) : one)),
    fields.map(field), alert, h('footer', {}, cancel, submit));
  form.onsubmit = async (event) => {
    event.preventDefault();
    alert.replaceChildren();
    submit.disabled = true;
    submit.setAttribute('aria-busy', 'true');
    try {
      const done = await run(Object.fromEntries(new FormData(form)));
      if (done) tell(done);
      dialog.close();
    } catch (error) {
      if (dialog.isConnected) alert.append(reason(error));
      else tell(reason(error), 'bad');
    } finally {
      submit.disabled = false;
      submit.removeAttribute('aria-busy');
    }
  };
  const dialog = show(title, form);
  cancel.onclick = () => dialog.close();
  (form.querySelector('input, select, textarea') ?? submit).focus();
}
