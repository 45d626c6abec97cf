// The Redis storage of the NestJS throttler: visitors that are counted, blocked and let in again.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { ThrottlerStorageRedisService } from "@nest-lab/throttler-storage-redis";

setTimeout(() => { throw new Error("not done in 50 seconds"); }, 50_000).unref();

const storage = new ThrottlerStorageRedisService(`redis://${process.argv[2]}`);
const users = Array.from({ length: 20 }, () => randomUUID());
const visit = (user) => storage.increment(user, 1500, 3, 1500, "default");
for (const user of users) {
  for (let hits = 1; hits <= 3; hits++) {
    const { totalHits, isBlocked } = await visit(user);
    assert.deepEqual([totalHits, isBlocked], [hits, false]);
  }
  assert.equal((await visit(user)).isBlocked, true);
}
await sleep(2000);
for (const user of users) assert.equal((await visit(user)).isBlocked, false);
storage.onModuleDestroy();
