// node-resque with its scheduler: jobs for later, and a failing one that is tried again.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, Scheduler, Worker } from "node-resque";

const [host, port] = process.argv[2].split(":");
const connection = { pkg: "ioredis", host, port: Number(port), database: 0 };
setTimeout(() => { throw new Error("not done in 50 seconds"); }, 50_000).unref();

const name = `work-${randomUUID()}`;
const done = [];
let tries = 0;
const jobs = {
  late: { perform: async (at) => { done.push("late"); assert.ok(Date.now() - at >= 1000); } },
  flaky: {
    plugins: ["Retry"],
    pluginOptions: { Retry: { retryLimit: 3, retryDelay: 1000 } },
    perform: async () => { if (++tries < 2) throw new Error("not yet"); done.push("flaky"); },
  },
};
const queue = new Queue({ connection }, jobs);
const worker = new Worker({ connection, queues: [name], timeout: 200 }, jobs);
const scheduler = new Scheduler({ connection, timeout: 500 });
for (const part of [queue, worker, scheduler]) {
  part.on("error", (error) => { throw error; });
  await part.connect();
}
// The keys of one job depend on the time, so they may happen to be on one server.
const late = Array(20).fill("late");
for (const at of late.keys()) await queue.enqueueIn(2000, name, "late", [Date.now(), at]);
await queue.enqueue(name, "flaky", []);
await scheduler.start();
await worker.start();
while (done.length <= late.length) await sleep(50);
await sleep(300);
assert.deepEqual(done.sort(), ["flaky", ...late]);

await worker.end();
await scheduler.end();
await queue.delQueue(name);
await queue.end();
