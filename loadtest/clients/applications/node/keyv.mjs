// Keyv over Redis: values that expire, many at once, and a namespace that is listed and cleared
// alone.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import KeyvRedis, { createKeyv } from "@keyv/redis";
import Keyv from "keyv";

const url = `redis://${process.argv[2]}`;
setTimeout(() => { throw new Error("not done in 50 seconds"); }, 50_000).unref();

const users = new Keyv({ store: new KeyvRedis(url), namespace: `users-${randomUUID()}` });
const other = createKeyv(url, { namespace: `other-${randomUUID()}` });
for (const each of [users, other]) each.on("error", (error) => { throw error; });

await users.set("ann", { age: 41, tags: ["a", "b"] });
assert.deepEqual(await users.get("ann"), { age: 41, tags: ["a", "b"] });
assert.equal(await users.get("nobody"), undefined);
await users.set("brief", 1, 300);
assert.equal(await users.get("brief"), 1);
await sleep(800);
assert.equal(await users.get("brief"), undefined);
assert.equal(await users.delete("ann"), true);
assert.equal(await users.has("ann"), false);

const names = Array.from({ length: 100 }, (_, n) => `user${n}`);
await users.setMany(names.map((key, value) => ({ key, value })));
await other.set("user0", "kept");
assert.deepEqual(await users.getMany(names), names.map((_, n) => n));
assert.deepEqual(await users.hasMany(["user1", "user2", "nobody"]), [true, true, false]);
const found = [];
for await (const [key, value] of users.iterator()) found.push([key, value]);
assert.deepEqual(found.sort((a, b) => a[1] - b[1]), names.map((name, n) => [name, n]));
await users.deleteMany(names.slice(0, 50));
assert.deepEqual(await users.getMany(["user49", "user50"]), [undefined, 50]);
await users.clear();
assert.deepEqual(await users.getMany(names), names.map(() => undefined));
assert.equal(await other.get("user0"), "kept");
await other.clear();
await users.disconnect();
await other.disconnect();
