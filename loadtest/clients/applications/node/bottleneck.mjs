// Bottleneck: two limiters that share a limit on concurrency and a reservoir, and a group.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import Bottleneck from "bottleneck";

const [host, port] = process.argv[2].split(":");
setTimeout(() => { throw new Error("not done in 50 seconds"); }, 50_000).unref();

const store = { datastore: "ioredis", clientOptions: { host, port: Number(port) } };
const fail = (error) => { throw error; };

// An id may have underscores, as the names of Bottleneck's keys do.
for (const id of [`api-${randomUUID()}`, `mail_api_${randomUUID()}`]) {
  const settings = { ...store, id, maxConcurrent: 2, reservoir: 15 };
  const limiters = [new Bottleneck(settings), new Bottleneck(settings)];
  for (const limiter of limiters) limiter.on("error", fail);
  let running = 0;
  let most = 0;
  const job = async (n) => {
    most = Math.max(most, ++running);
    await sleep(100);
    running--;
    return n;
  };
  const numbers = [...Array(12).keys()];
  const results = await Promise.all(numbers.map((n) => limiters[n % 2].schedule(job, n)));
  assert.deepEqual(results, numbers);
  assert.equal(most, 2);
  assert.equal(await limiters[0].currentReservoir(), 3);
  assert.equal(await limiters[1].incrementReservoir(5), 8);
}

const group = new Bottleneck.Group({ ...store, id: `users-${randomUUID()}`, reservoir: 2 });
group.on("error", fail);
for (const user of ["ann", "bob", "eve"]) {
  assert.equal(await group.key(user).schedule(async () => user), user);
  assert.equal(await group.key(user).currentReservoir(), 1);
}
assert.deepEqual([...new Set(await group.clusterKeys())].sort(), ["ann", "bob", "eve"]);
process.exit();
