// The product's settings.

import { askMember, change } from './api.js';
import { ask, mayChange, reason, report, tell } from './dialogs.js';
import { h } from './dom.js';
import { said, t } from './words.js';

/** The saved settings, unsaved changes, and the last error. */
let [settings, typed, settingsTrouble] = [undefined, {}, ''];

async function loadSettings(redraw) {
  try {
    ({ settings } = await askMember('GetSettings'));
    settingsTrouble = '';
  } catch (error) {
    settingsTrouble = reason(error);
  }
  redraw();
}

/** Saves the changes. If they turn a protection off, it asks first. */
async function save(redraw) {
  const values = { ...typed };
  const run = async () => {
    tell(report(t('The settings are saved.'), await change('SetSettings', { values })));
    typed = {};
    await loadSettings(redraw);
  };
  try {
    const { problems = [] } = await askMember('CheckSettings', { values });
    if (!problems.length) return await run();
    ask({
      title: t('This turns a protection off'),
      action: t('Save anyway'), danger: true, run,
      text: problems.map((lost) => h('p', { class: 'warn' }, said(lost))),
    });
  } catch (error) {
    tell(reason(error), 'bad');
  }
}

function settingRow(setting, redraw) {
  const value = typed[setting.name] ?? setting.value;
  const type = (event) => {
    const text = event.target.value;
    if (text === setting.value) delete typed[setting.name];
    else typed[setting.name] = text;
    redraw();
  };
  const id = `setting-${setting.name}`;
  const words = setting.choices.length > 0 && setting.choices;
  const common = { id, name: setting.name, 'aria-describedby': `${id}-about`,
    disabled: !mayChange() };
  return h('li', { class: setting.name in typed ? 'typed' : '', 'data-key': setting.name },
    h('label', { for: id }, setting.name),
    words
      ? h('select', { ...common, onchange: type },
        words.map((word) => h('option', { value: word, selected: word === value }, word)))
      : h('input', { ...common, value, oninput: type, autocomplete: 'off', spellcheck: 'false' }),
    h('p', { id: `${id}-about` }, t(setting.about),
      h('span', { class: 'soft small block' }, said(setting.phrase, setting.values),
      setting.value !== setting.default
        && ` · ${t('default: {0}', setting.default || t('empty'))}`)));
}

export function settingsView(redraw, isNew) {
  if (isNew) loadSettings(redraw);
  const changed = Object.keys(typed).length;
  return [
    h('h1', {}, t('Settings')),
    settingsTrouble && h('p', { class: 'panel alert', role: 'alert' }, settingsTrouble),
    settings && h('form',
      { class: 'panel settings', onsubmit: (event) => { event.preventDefault(); save(redraw); } },
      h('ul', { class: 'plain' }, settings.filter((setting) => !setting.has_no_effect)
        .map((setting) => settingRow(setting, redraw))),
      mayChange() && h('footer', { class: changed ? 'sticky' : '' },
        h('span', { class: 'soft grow' }, changed ? t('{0} unsaved changes',
            changed) : t('Changes apply to the whole product immediately.')),
        changed > 0 && h('button', { type: 'button', onclick: () => { typed = {}; redraw(); } },
          t('Discard')),
        h('button', { class: 'primary', disabled: !changed }, t('Save')))),
  ];
}
