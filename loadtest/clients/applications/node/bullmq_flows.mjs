// BullMQ's flows: parents whose children are in another queue. BullMQ may report no error when it
// cannot add a child, so this checks which jobs exist and run.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { FlowProducer, Queue, QueueEvents, Worker } from "bullmq";

// If each queue had its own slot, two groups would keep all pairs together in one of 4096 runs.
const PAIRS = 12;
const NUMBERS = [2, 3, 4];

const [host, port] = process.argv[2].split(":");
const connection = { host, port: Number(port), db: Number(process.argv[3]) };
setTimeout(() => { throw new Error("not done in 50 seconds"); }, 50_000).unref();

const producer = new FlowProducer({ connection });

async function checkFlow(parents, children) {
  const events = new QueueEvents(parents.name, { connection, lastEventId: "0" });
  const flow = await producer.add({
    name: "collect",
    queueName: parents.name,
    children: NUMBERS.map((n) => ({ name: "square", queueName: children.name, data: { n } })),
  });
  assert.equal(await children.getWaitingCount(), NUMBERS.length, "children are missing");
  assert.equal(await flow.job.getState(), "waiting-children");

  const ran = [];
  const square = async ({ data }) => {
    ran.push(data.n);
    return data.n ** 2;
  };
  const workers = [
    new Worker(parents.name, (job) => job.getChildrenValues(), { connection }),
    new Worker(children.name, square, { connection }),
  ];
  for (const worker of workers) worker.on("error", (error) => { throw error; });

  const values = flow.children.map(({ job }) => [children.toKey(job.id), job.data.n ** 2]);
  assert.deepEqual(await flow.job.waitUntilFinished(events), Object.fromEntries(values));
  assert.deepEqual(ran.sort(), NUMBERS);
  assert.equal(await children.getCompletedCount(), NUMBERS.length);
  assert.equal(await parents.getCompletedCount(), 1);
  await Promise.all([...workers, events, parents, children].map((part) => part.close()));
}

// The completed jobs stay, so that the setup `adopted` has their keys to compare.
const queue = (name) => new Queue(`${name}-${randomUUID()}`, { connection });
for (let pair = 0; pair < PAIRS; pair++) await checkFlow(queue("orders"), queue("steps"));
await producer.close();
