// RSMQ: a message queue with delays, invisible messages that come back, and statistics.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import RSMQ from "rsmq";

const [host, port] = process.argv[2].split(":");
setTimeout(() => { throw new Error("not done in 50 seconds"); }, 50_000).unref();

const rsmq = new RSMQ({ host, port: Number(port), db: Number(process.argv[3]), ns: "rsmq" });
const qname = `mail-${randomUUID()}`;
assert.equal(await rsmq.createQueueAsync({ qname, vt: 1 }), 1);
assert.ok((await rsmq.listQueuesAsync()).includes(qname));

const id = await rsmq.sendMessageAsync({ qname, message: "first" });
await rsmq.sendMessageAsync({ qname, message: "second" });
await rsmq.sendMessageAsync({ qname, message: "later", delay: 2 });

const first = await rsmq.receiveMessageAsync({ qname });
assert.deepEqual([first.id, first.message, first.rc], [id, "first", 1]);
assert.equal((await rsmq.popMessageAsync({ qname })).message, "second");
assert.deepEqual(await rsmq.receiveMessageAsync({ qname }), {});

await sleep(1100);
const again = await rsmq.receiveMessageAsync({ qname });
assert.deepEqual([again.message, again.rc], ["first", 2]);
assert.equal(await rsmq.changeMessageVisibilityAsync({ qname, id, vt: 20 }), 1);
assert.equal(await rsmq.deleteMessageAsync({ qname, id }), 1);

await sleep(1100);
assert.equal((await rsmq.popMessageAsync({ qname })).message, "later");
const { msgs, totalsent, totalrecv } = await rsmq.getQueueAttributesAsync({ qname });
assert.deepEqual([msgs, totalsent, totalrecv].map(Number), [0, 3, 4]);
assert.equal(await rsmq.deleteQueueAsync({ qname }), 1);
await new Promise((resolve) => rsmq.quit(resolve));
