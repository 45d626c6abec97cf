// node-redis with its pool of connections: commands, waits and transactions that watch, side by
// side.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { createClientPool, WatchError } from "redis";

setTimeout(() => { throw new Error("not done in 50 seconds"); }, 50_000).unref();

const pool = createClientPool({ url: `redis://${process.argv[2]}` });
await pool.on("error", (error) => { throw error; }).connect();
const id = randomUUID();
const names = Array.from({ length: 100 }, (_, n) => `${id}:${n}`);

await Promise.all(names.map((name, n) => pool.set(name, n)));
assert.deepEqual(await pool.mGet(names), names.map((_, n) => String(n)));
const increments = names.reduce((all, name) => all.incr(name), pool.multi());
assert.deepEqual(await increments.exec(), names.map((_, n) => n + 1));

// One client of the pool waits, others push.
const jobs = pool.execute(async (client) => {
  const seen = [];
  while (seen.length < 3) seen.push((await client.blPop([`${id}:high`, `${id}:low`], 10)).element);
  return seen;
});
for (const job of ["a", "b", "c"]) await pool.rPush(`${id}:low`, job);
assert.deepEqual(await jobs, ["a", "b", "c"]);

// Ten clients add to one balance; those that were too late try again.
const add = () => pool.execute(async (client) => {
  for (let tries = 1; ; tries++) {
    await client.watch(`${id}:balance`);
    const balance = Number(await client.get(`${id}:balance`));
    try {
      await client.multi().set(`${id}:balance`, balance + 1).exec();
      return tries;
    } catch (error) {
      if (!(error instanceof WatchError)) throw error;
    }
  }
});
await Promise.all(Array.from({ length: 10 }, add));
assert.equal(await pool.get(`${id}:balance`), "10");

await pool.del([...names, `${id}:balance`]);
await pool.close();
