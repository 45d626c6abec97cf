// rate-limiter-flexible: limits per user that block, refill, reward and punish, for both Redis
// clients.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import Redis from "ioredis";
import { BurstyRateLimiter, RateLimiterRedis } from "rate-limiter-flexible";
import { createClient } from "redis";

const [host, port] = process.argv[2].split(":");
setTimeout(() => { throw new Error("not done in 50 seconds"); }, 50_000).unref();

const ioredis = new Redis(Number(port), host);
const redis = await createClient({ url: `redis://${host}:${port}` }).connect();
for (const options of [{ storeClient: ioredis }, { storeClient: redis, useRedisPackage: true }]) {
  const limiter = new RateLimiterRedis({
    ...options,
    points: 5,
    duration: 1,
    keyPrefix: `api-${randomUUID()}`,
  });
  const users = Array.from({ length: 20 }, (_, n) => `user${n}`);
  for (let left = 4; left >= 0; left--) {
    const answers = await Promise.all(users.map((user) => limiter.consume(user)));
    assert.deepEqual(answers.map((answer) => answer.remainingPoints), users.map(() => left));
  }
  for (const user of users)
    await assert.rejects(limiter.consume(user), { consumedPoints: 6, remainingPoints: 0 });
  await sleep(1500);
  assert.equal((await limiter.consume("user0", 2)).remainingPoints, 3);
  assert.equal((await limiter.reward("user0", 1)).consumedPoints, 1);
  assert.equal((await limiter.penalty("user0", 3)).consumedPoints, 4);
  assert.equal((await limiter.get("user0")).consumedPoints, 4);
  assert.equal(await limiter.delete("user0"), true);
  assert.equal(await limiter.get("user0"), null);
  await limiter.block("user1", 10);
  await assert.rejects(limiter.consume("user1"), (answer) => answer.msBeforeNext > 9000);
  await limiter.delete("user1");

  const burst = new RateLimiterRedis({
    ...options,
    points: 3,
    duration: 5,
    keyPrefix: `burst-${randomUUID()}`,
  });
  const bursty = new BurstyRateLimiter(limiter, burst);
  for (let n = 0; n < 8; n++) await bursty.consume("user2");
  await assert.rejects(bursty.consume("user2"));
}
await ioredis.quit();
await redis.close();
