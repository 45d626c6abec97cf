// Redlock: one lock for several resources at once, as for a transfer between two accounts.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import Redis from "ioredis";
import Redlock from "redlock";

const [host, port] = process.argv[2].split(":");
setTimeout(() => { throw new Error("not done in 50 seconds"); }, 50_000).unref();

const client = new Redis(Number(port), host, { db: Number(process.argv[3]) });
client.on("error", (error) => { throw error; });
const redlock = new Redlock([client]);
const id = randomUUID();

for (let n = 0; n < 20; n++) {
  const both = await redlock.lock([`from:${n}:${id}`, `to:${n}:${id}`], 2000);
  assert.equal(await client.exists(`from:${n}:${id}`, `to:${n}:${id}`), 2);
  await both.unlock();
  assert.equal(await client.exists(`from:${n}:${id}`, `to:${n}:${id}`), 0);
}
await client.quit();
