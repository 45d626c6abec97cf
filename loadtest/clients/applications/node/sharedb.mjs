// ShareDB with its Redis pub/sub: two servers that tell each other of the changes of a document.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { promisify } from "node:util";
import ShareDB from "sharedb";
import redisPubSub from "sharedb-redis-pubsub";

setTimeout(() => { throw new Error("not done in 50 seconds"); }, 50_000).unref();

const db = new ShareDB.MemoryDB();
const url = `redis://${process.argv[2]}/${process.argv[3]}`;
const backends = [0, 1].map(() => new ShareDB({ db, pubsub: redisPubSub({ url }) }));
const call = (doc, name, ...args) => promisify(doc[name]).call(doc, ...args);

// The id of a document decides which server has its channel.
for (let documents = 0; documents < 20; documents++) {
  const id = randomUUID();
  const [ann, bob] = backends.map((backend) => backend.connect().get("notes", id));
  await call(ann, "create", { count: 0 });
  await call(bob, "subscribe");
  assert.deepEqual(bob.data, { count: 0 });
  for (let n = 1; n <= 5; n++) {
    const change = once(bob, "op");
    await call(ann, "submitOp", [{ p: ["count"], na: 1 }]);
    await change;
    assert.deepEqual(bob.data, { count: n });
  }
}
for (const backend of backends) await promisify(backend.close).call(backend);
