// The view of keys, with names that contain markup.

import assert from 'node:assert/strict';
import { connect } from 'node:net';

import { eventually, go, press } from './harness.mjs';

const MARKUP = '<b>x</b><img/src=x>';
const SLOW = "local a = redis.call('TIME') repeat local b = redis.call('TIME') "
  + 'until (b[1] - a[1]) * 1e6 + b[2] - a[2] > 30000';

const encoded = (...words) =>
  `*${words.length}\r\n${words.map((word) => `$${word.length}\r\n${word}\r\n`).join('')}`;

export async function showKeys(page, cluster) {
  const { host, port } = /(?<host>.*):(?<port>\d+)/.exec(cluster.proxies[0].address).groups;
  const client = connect({ host, port }).resume();
  const key = `${MARKUP}:1`;
  client.write(encoded('CLIENT', 'SETNAME', `${MARKUP}client`));
  client.write(encoded('SET', key, 'v'.repeat(50_000)));
  const asking = setInterval(() => client.write(encoded('STRLEN', key).repeat(10)), 20);
  try {
    await go(page, 'Keys');
    for (const title of ['Hot keys', 'Big keys']) {
      await page.locator('section', { hasText: title }).getByText(key, { exact: true }).waitFor();
    }
    const slow = page.locator('#GetSlowLog');
    await eventually('the script is shown with its client', async () => {
      // On a busy machine, other requests are slow too, and push it out of the proxy's log.
      client.write(encoded('EVAL', SLOW, '1', key));
      await press(slow, 'Refresh');
      const rows = slow.locator('tr', { hasText: 'EVAL' }).filter({ hasText: `${MARKUP}client` });
      return (await rows.filter({ hasText: key }).count()) > 0;
    });
    const memory = page.locator('#EstimateMemory');
    await press(memory, 'Estimate');
    await memory.locator('tr', { hasText: `${MARKUP}:*` }).waitFor();
    assert.equal(await page.locator('main img, main b').count(), 0);
  } finally {
    clearInterval(asking);
    client.write(encoded('DEL', key));
    client.end();
  }
}
