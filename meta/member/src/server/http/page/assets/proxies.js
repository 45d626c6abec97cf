// The proxies with their load, the commands, and the busy clients.

import { askMember, change } from './api.js';
import { bar } from './charts.js';
import { ask, changer, report } from './dialogs.js';
import { h } from './dom.js';
import { bytes, count, micros, span, whole } from './format.js';
import { stateBadge } from './groups.js';
import { clientName, code, traffic } from './keys.js';
import { product, proxies } from './live.js';
import { cells } from './tables.js';
import { t } from './words.js';

/** How many proxies are drawn; the filter finds the others. */
const PROXIES_MAX = 200;

let proxyFilter = '';

export function addProxy() {
  ask({
    title: t('Add a proxy'), action: t('Add'),
    text: t('For a proxy that was started without members. It needs the same product and password.'),
    fields: [{ name: 'addr', label: t('Admin address'), placeholder: '10.0.0.1:11080',
      required: true }],
    run: async ({ addr }) => {
      await askMember('AddProxy', { addr: addr.trim() });
      return t('The proxy at {0} is added.', addr);
    },
  });
}

function removeProxy(token, proxy) {
  const mayRun = proxy.presence !== 'stopped';
  ask({
    title: t('Remove the proxy at {0}', proxy.addr), action: t('Remove'), danger: mayRun,
    text: mayRun
      ? t('It may still be running. It will be shut out of every server, and its clients will get errors. It comes back if it registers again.')
      : t('It has stopped, so it is only removed from the list.'),
    run: async () =>
      report(t('The proxy is removed.'), await change('RemoveProxy', { token, force: mayRun })),
  });
}

const PROXY_COLUMNS = () => [t('State'), t('Requests/s'), t('Errors/s'), t('Latency'), t('Clients'),
  t('Memory'), t('Shards'), t('Version'), ''];

/** The CPU usage of each shard. */
const shards = (list = []) => h('span', { class: 'shards' }, list.map(([ops, percent], place) =>
  h('span', {
    title: t('Shard {0}: {1} requests/s, {2} % of its core', place, whole(ops), percent),
  }, bar(percent / 100, t('Load of shard {0}', place),
    percent > 90 ? 'bad' : percent > 70 ? 'warn' : ''))));

function proxyRow([token, proxy]) {
  const [ops = 0, errors = 0, median, worst, clients] = proxy.load ?? [];
  return h('tr', { 'data-key': token },
    h('th', { scope: 'row' }, proxy.addr, h('span', { class: 'soft small block' },
      [proxy.hostname, proxy.datacenter,
        proxy.connected && t('up {0}', span(product.at - proxy.started)),
        t('epoch {0}', proxy.acked ?? 0)]
        .filter(Boolean).join(' · '))),
    cells(PROXY_COLUMNS(), [
      stateBadge(proxy),
      // The figures of a proxy that is gone are outdated.
      ...[
        count(ops), count(errors), `${micros(median)} / ${micros(worst)}`, whole(clients),
        bytes(proxy.memory), shards(proxy.shards),
      ].map((figure) => (proxy.connected ? figure : '–')),
      proxy.version ?? '–', changer({ onclick: () => removeProxy(token, proxy) }, t('Remove…')),
    ]));
}

function commandRates() {
  return traffic(t('Requests per command'),
    [t('Command'), t('Requests/s'), t('Errors/s'), t('Mean latency')],
    (product.commands ?? []).map(([name, calls, errors, us]) =>
      [code(name), count(calls), count(errors), micros(us)]),
    t('None'));
}

function clients() {
  return traffic(t('Clients with the most traffic'),
    [t('Client'), t('Requests/s'), t('Bytes/s'), t('User'), t('Proxy')],
    (product.busy_clients ?? []).map(([client, name, user, ops, size, proxy]) =>
      [clientName(client, name), count(ops), bytes(size), user, proxy]),
    t('None'));
}

export function proxiesView(redraw) {
  const isMeant = ([token, proxy]) => !proxyFilter ||
    [token, proxy.addr, proxy.hostname, proxy.datacenter]
      .some((text) => text?.includes(proxyFilter));
  const meant = proxies().filter(isMeant);
  return [
    h('div', { class: 'row' }, h('h1', {}, t('Proxies')),
      h('div', { class: 'buttons' },
        proxies().length > 5 && h('input', {
          type: 'search', value: proxyFilter, 'aria-label': t('Find a proxy'),
          placeholder: t('Address, host or data center'),
          oninput: (event) => { proxyFilter = event.target.value.trim(); redraw(); },
        }),
        changer({ onclick: addProxy }, t('Add a proxy…')))),
    h('section', { class: 'panel' },
      proxies().length
        ? h('div', { class: 'scroll' }, h('table', { class: 'stacks' },
          h('thead', {}, h('tr', {}, [t('Address'), ...PROXY_COLUMNS()].map((name) =>
            (name ? h('th', { scope: 'col' }, name) : h('td', {}))))),
          h('tbody', {}, meant.slice(0, PROXIES_MAX).map(proxyRow))))
        : h('p', { class: 'soft' },
          t('No proxies yet. Start one with meta_addr set to the members, or add one that runs.')),
      meant.length > PROXIES_MAX
        && h('p', { class: 'soft' }, t('{0} more proxies.', meant.length - PROXIES_MAX))),
    commandRates(),
    clients(),
  ];
}
