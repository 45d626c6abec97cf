// Fastify with @fastify/redis and @fastify/rate-limit: a small service that keeps its data and its
// limits in Redis.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import fastifyRateLimit from "@fastify/rate-limit";
import fastifyRedis from "@fastify/redis";
import Fastify from "fastify";

setTimeout(() => { throw new Error("not done in 50 seconds"); }, 50_000).unref();

const id = randomUUID();
const app = Fastify();
await app.register(fastifyRedis, { url: `redis://${process.argv[2]}` });
await app.register(fastifyRateLimit, {
  max: 5,
  timeWindow: 3000,
  redis: app.redis,
  nameSpace: `limit-${id}-`,
  keyGenerator: (request) => request.headers["x-user"],
});
app.get("/notes/:name", async (request) => ({
  text: await app.redis.get(`${id}:${request.params.name}`),
}));
app.put("/notes/:name", async (request) => {
  const results = await app.redis.multi()
    .set(`${id}:${request.params.name}`, request.body.text, "EX", 60)
    .incr(`${id}:changes`)
    .exec();
  return results.map(([error, result]) => error ?? result);
});

const call = (method, user, name, payload) =>
  app.inject({ method, url: `/notes/${name}`, headers: { "x-user": user }, payload });
for (let n = 0; n < 20; n++) {
  const note = randomUUID();
  const put = await call("PUT", `user${n}`, note, { text: `text ${n}` });
  assert.deepEqual(put.json(), ["OK", n + 1]);
  assert.deepEqual((await call("GET", `user${n}`, note)).json(), { text: `text ${n}` });
}
const left = [];
for (let n = 0; n < 6; n++) {
  const answer = await call("GET", "eve", "note1");
  left.push([answer.statusCode, Number(answer.headers["x-ratelimit-remaining"])]);
}
assert.deepEqual(left, [[200, 4], [200, 3], [200, 2], [200, 1], [200, 0], [429, 0]]);
// Each move of a key delays its expiry a little.
while (await app.redis.exists(`limit-${id}-eve`)) await sleep(100);
assert.equal((await call("GET", "eve", "note1")).statusCode, 200);
await app.close();
