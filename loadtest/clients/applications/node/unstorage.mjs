// unstorage with its Redis driver: values, raw data, lists of keys, and a base that is cleared
// alone.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { createStorage } from "unstorage";
import redisDriver from "unstorage/drivers/redis";

const [host, port] = process.argv[2].split(":");
setTimeout(() => { throw new Error("not done in 50 seconds"); }, 50_000).unref();

const open = (base) => createStorage({ driver: redisDriver({ base, host, port: Number(port) }) });
const id = randomUUID();
const [storage, other] = [open(`app-${id}`), open(`other-${id}`)];

await storage.setItem("user:ann", { age: 41 });
assert.deepEqual(await storage.getItem("user:ann"), { age: 41 });
assert.equal(await storage.hasItem("user:bob"), false);
await storage.setItem("brief", "1", { ttl: 1 });
assert.equal(await storage.getItem("brief"), 1);
await sleep(1500);
assert.equal(await storage.getItem("brief"), null);
await storage.setItemRaw("raw", "bytes");
assert.equal(String(await storage.getItemRaw("raw")), "bytes");

const names = Array.from({ length: 50 }, (_, n) => `page:${n}`);
await storage.setItems(names.map((key, value) => ({ key, value })));
await other.setItem("page:0", "kept");
assert.deepEqual((await storage.getItems(names)).map((item) => item.value), names.map((_, n) => n));
assert.deepEqual((await storage.getKeys("page")).sort(), [...names].sort());
await storage.removeItem("page:0");
assert.equal((await storage.getKeys()).length, 51);
await storage.clear();
assert.deepEqual(await storage.getKeys(), []);
assert.equal(await other.getItem("page:0"), "kept");
await other.clear();
await storage.dispose();
await other.dispose();
