// express-rate-limit with rate-limit-redis: two servers that share the count of each visitor.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import express from "express";
import { rateLimit } from "express-rate-limit";
import { RedisStore } from "rate-limit-redis";
import { createClient } from "redis";

setTimeout(() => { throw new Error("not done in 50 seconds"); }, 50_000).unref();

const client = await createClient({ url: `redis://${process.argv[2]}` }).connect();
const prefix = `rl-${randomUUID()}:`;
const servers = [];
for (let n = 0; n < 2; n++) {
  const store = new RedisStore({ prefix, sendCommand: (...args) => client.sendCommand(args) });
  const limit = rateLimit({
    windowMs: 3000,
    limit: 4,
    store,
    keyGenerator: (request) => request.get("x-user"),
  });
  const app = express();
  app.use(limit);
  app.get("/", (request, response) => response.send("welcome"));
  servers.push(app.listen(0, "127.0.0.1"));
  await once(servers[n], "listening");
}
async function visit(server, user) {
  const headers = { "x-user": user, connection: "close" };
  const response = await fetch(`http://127.0.0.1:${servers[server].address().port}`, { headers });
  await response.text();
  return [response.status, response.headers.get("x-ratelimit-remaining")];
}

const users = Array.from({ length: 10 }, (_, n) => `user${n}`);
for (const user of users) {
  for (const left of ["3", "2", "1", "0"]) {
    assert.deepEqual(await visit(left % 2, user), [200, left]);
  }
  assert.deepEqual(await visit(0, user), [429, "0"]);
}
// Each move of a key delays its expiry a little.
while (await client.exists(users.map((user) => prefix + user))) await sleep(100);
for (const user of users) assert.deepEqual(await visit(1, user), [200, "3"]);

servers.forEach((server) => server.close());
await client.close();
