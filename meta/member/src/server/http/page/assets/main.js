// The frame of the page: navigation, the state of the stream, and login.

import { forgetSession, isReadOnly, loadSession, logIn, logOut, operator, setOperator } from './api.js';
import { backupsView } from './backups.js';
import { ask, field, reason, redrawDialogs, tell } from './dialogs.js';
import { h, update } from './dom.js';
import { groupsView } from './groups.js';
import { historyView } from './history.js';
import { keysView } from './keys.js';
import { follow, product, refusal, stream } from './live.js';
import { membersView } from './members.js';
import { overview } from './overview.js';
import { placementView } from './placement.js';
import { outageBanner } from './problems.js';
import { proxiesView } from './proxies.js';
import { settingsView } from './settings.js';
import { slotsView } from './slots.js';
import { usersView } from './users.js';
import { language, loadLanguage, said, setLanguage, t } from './words.js';

/** The views, by their name in the URL. */
const VIEWS = {
  overview: [() => t('Overview'), overview],
  slots: [() => t('Slots'), slotsView],
  groups: [() => t('Groups'), groupsView],
  placement: [() => t('Placement'), placementView],
  proxies: [() => t('Proxies'), proxiesView],
  keys: [() => t('Keys'), keysView],
  users: [() => t('Users'), usersView],
  members: [() => t('Members'), membersView],
  backups: [() => t('Backups'), backupsView],
  settings: [() => t('Settings'), settingsView],
  history: [() => t('History'), historyView],
};

let drawnView = '';
let isDue = false;

/** Redraws the page, once for all requests before the next frame. */
function redraw() {
  if (isDue) return;
  isDue = true;
  // requestAnimationFrame would not run while the page is hidden.
  setTimeout(() => {
    isDue = false;
    draw();
  });
}

function header(name) {
  const link = ([key, [title]]) =>
    h('a', { href: `#/${key}`, 'aria-current': key === name ? 'page' : undefined }, title());
  const other = language === 'zh' ? 'en' : 'zh';
  const switchLanguage = () =>
    setLanguage(other).then(redraw, () => tell(t('This member does not respond yet.'), 'bad'));
  const nameYourself = () => ask({
    title: t('Your name in the history'), action: t('Save'),
    text: t('The history shows this name next to each change that you make here.'),
    fields: [{ name: 'name', label: t('Your name'), value: operator(), maxlength: 60 }],
    run: ({ name: said }) => setOperator(said),
  });
  const leave = async () => { await logOut().catch(() => {}); location.reload(); };
  return h('header', { class: 'top' },
    h('a', { class: 'skip', href: '#view',
        onclick: (event) => { event.preventDefault(); document.getElementById('view').focus(); } },
        t('Skip to content')),
    h('p', { class: 'name' }, h('img', { src: 'assets/icon.svg', alt: '', width: 22, height: 22 }),
      product.product || 'Codis'),
    h('nav', { 'aria-label': t('Views') }, Object.entries(VIEWS).map(link)),
    h('div', { class: 'buttons' },
      h('button', { class: 'quiet', lang: other, onclick: switchLanguage },
        other === 'zh' ? '中文' : 'English'),
      isReadOnly ? h('span', { class: 'soft' }, t('Read-only'))
        : h('button', { class: 'quiet', onclick: nameYourself }, operator() || t('Your name')),
      product.asks_password && h('button', { class: 'quiet', onclick: leave }, t('Log out'))));
}

const others = () =>
  Object.entries(product.members?.list ?? {}).filter(([id]) => Number(id) !== product.me);
const pageAt = (member) => `//${member.addr}/${location.hash}`;

/** A member may restart within this time. After that, another member shows the page. */
const RESTART_MS = 4000;
let search;

/**
 * Looks for a member that responds, while this one does not, and goes on there. An image tells
 * without a permission of the other member. A session is valid on all ports of a host, so elsewhere
 * the user would have to log in again, and the page stays.
 */
function searchMember() {
  if (stream !== 'lost') return;
  const isOpen = ([, { addr }]) =>
    !product.asks_password || new URL(`//${addr}`, location).hostname === location.hostname;
  for (const [, member] of others().filter(isOpen)) {
    const image = new Image();
    image.onload = () => {
      if (stream === 'lost' && !document.querySelector('dialog')) location.replace(pageAt(member));
    };
    image.src = `//${member.addr}/assets/icon.svg?${Date.now()}`;
  }
  search = setTimeout(searchMember, RESTART_MS);
}

/** A warning that the data is old, with links to other members. */
function staleBanner() {
  if (stream !== 'lost') search = clearTimeout(search);
  else search ??= setTimeout(searchMember, RESTART_MS);
  if (stream === 'lost' && product.epoch !== undefined) {
    return h('p', { class: 'outage', role: 'alert' },
      t('This member does not respond. The page shows old data.'),
      others().map(([id, member]) =>
          [' ', h('a', { href: pageAt(member) }, t('Switch to member {0}', id))]));
  }
  return product.trouble && h('p', { class: 'outage', role: 'alert' }, whyOutdated(),
    ' ', t('The page shows old data.'));
}

/** Why the member has no current data, if that is so. */
const whyOutdated = () => product.trouble && said(product.trouble_problems?.[0], product.trouble);

function passwordForm() {
  const alert = h('p', { class: 'alert', role: 'alert' });
  const submit = h('button', { class: 'primary' }, t('Log in'));
  const onsubmit = async (event) => {
    event.preventDefault();
    const { password, name } = Object.fromEntries(new FormData(event.target));
    alert.replaceChildren();
    try {
      await logIn(password);
      forgetSession();
      setOperator(name);
      follow();
    } catch (error) {
      alert.append(reason(error));
    }
  };
  return h('main', { class: 'login' }, h('form', { class: 'panel', onsubmit },
    h('h1', {}, h('img', { src: 'assets/icon.svg', alt: '', width: 28, height: 28 }), 'Codis'),
    field({ name: 'password', label: t('Password'), type: 'password', required: true,
        autocomplete: 'current-password',
      hint: t("The product's password, product_auth. Or viewer_auth, for a read-only login.") }),
    field({ name: 'name', label: t('Your name'), value: operator(), maxlength: 60,
        hint: t('Optional. Shown in the history.') }),
    alert, submit));
}

let isCheckingSession = false;

/** Asks what the login may do, unless that is known. After a failure, the next drawing asks. */
function checkSession() {
  if (!product.asks_password || isReadOnly !== undefined || isCheckingSession) return;
  isCheckingSession = true;
  loadSession().then(redraw, () => {}).finally(() => { isCheckingSession = false; });
}

function draw() {
  const wanted = location.hash.replace('#/', '');
  const name = wanted in VIEWS ? wanted : 'overview';
  const [title, view] = VIEWS[name];
  document.documentElement.lang = language === 'zh' ? 'zh-CN' : 'en';
  document.title = [product.severe ? '▲' : '', title(), product.product ?? 'Codis']
    .filter(Boolean).join(' ');
  const root = document.getElementById('root');
  if (stream === 'password') {
    if (!root.querySelector('.login')) {
      root.replaceChildren(passwordForm());
      root.querySelector('input').focus();
    }
    return;
  }
  checkSession();
  const isNew = drawnView !== name;
  drawnView = name;
  const why = refusal.error ? said(refusal.problem, refusal.error) : whyOutdated();
  const nothing = why ? why
    : stream === 'lost' ? t('This member does not respond yet.')
    : t('Loading…');
  const waits = product.epoch === undefined || (product.part && name !== 'overview');
  const content = waits ? h('p', { class: 'soft wait' }, nothing) : view(redraw, isNew);
  update(root, h('div', { id: 'root' }, header(name), staleBanner(),
    // The overview begins with the same problems.
    name !== 'overview' && outageBanner(),
    h('main', { id: 'view', tabindex: -1, 'data-key': name }, content)));
  redrawDialogs();
}

document.body.append(h('div', { id: 'root' }), h('div', { id: 'notes', role: 'status' }));
loadLanguage().catch(() => {}).then(() => {
  window.addEventListener('hashchange', () => { redraw(); window.scrollTo(0, 0); });
  follow(redraw);
  // The data is usually here sooner, and drawing the page without it first would delay it.
  setTimeout(() => drawnView || draw(), 300);
});
