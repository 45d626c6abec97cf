// cache-manager with its Redis store: values are computed once, kept, refreshed and deleted.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { createKeyv } from "@keyv/redis";
import { createCache } from "cache-manager";

setTimeout(() => { throw new Error("not done in 50 seconds"); }, 50_000).unref();

const cache = createCache({ stores: [createKeyv(`redis://${process.argv[2]}`)], ttl: 5000 });
const id = randomUUID();

await cache.set(`${id}:one`, { n: 1 });
assert.deepEqual(await cache.get(`${id}:one`), { n: 1 });
assert.ok(await cache.ttl(`${id}:one`) > Date.now());
await cache.del(`${id}:one`);
assert.equal(await cache.get(`${id}:one`), undefined);

let computed = 0;
const load = () => cache.wrap(`${id}:report`, async () => ++computed, 500);
assert.deepEqual(await Promise.all([load(), load(), load()]), [1, 1, 1]);
assert.equal(await load(), 1);
await sleep(1000);
assert.equal(await load(), 2);

const entries = Array.from({ length: 50 }, (_, n) => ({ key: `${id}:${n}`, value: `v${n}` }));
const keys = entries.map((entry) => entry.key);
await cache.mset(entries);
assert.deepEqual(await cache.mget(keys), entries.map((entry) => entry.value));
await cache.mdel(keys);
assert.deepEqual(await cache.mget(keys), keys.map(() => undefined));
await cache.disconnect();
