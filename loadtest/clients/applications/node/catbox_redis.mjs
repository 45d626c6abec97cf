// catbox-redis: the cache of hapi, with a policy that computes what is missing and renews what is
// old.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, Policy } from "@hapi/catbox";
import { Engine } from "@hapi/catbox-redis";

const [host, port] = process.argv[2].split(":");
setTimeout(() => { throw new Error("not done in 50 seconds"); }, 50_000).unref();

const client = new Client(
  new Engine({ host, port: Number(port), partition: `shop-${randomUUID()}` }),
);
await client.start();
let computed = 0;
const policy = new Policy({
  expiresIn: 1000,
  generateFunc: async (id) => ({ id, n: ++computed }),
  generateTimeout: 2000,
}, client, "prices");

assert.deepEqual(
  await Promise.all(["a", "a"].map((id) => policy.get(id))),
  Array(2).fill({ id: "a", n: 1 }),
);
assert.deepEqual(await policy.get("a"), { id: "a", n: 1 });
await sleep(1500);
assert.deepEqual(await policy.get("a"), { id: "a", n: 2 });
await policy.drop("a");
assert.deepEqual(await policy.get("a"), { id: "a", n: 3 });
await client.stop();
