// Agenda: jobs of several names, now, delayed and repeated; a failing one and a cancelled one.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { RedisBackend } from "@agendajs/redis-backend";
import { Agenda } from "agenda";

const ran = [];
setTimeout(() => { throw new Error(`not done in 50 seconds; these ran: ${ran}`); }, 50_000).unref();

const backend = new RedisBackend({ connectionString: `redis://${process.argv[2]}` });
const agenda = new Agenda({ backend, processEvery: 200 });
agenda.on("error", (error) => { throw error; });
agenda.on("fail", (error) => ran.push(error.message));

const names = ["mail", "report", "invoice"];
for (const name of names) {
  agenda.define(name, async (job) => { ran.push(`${name} ${job.attrs.data.n}`); });
}
agenda.define("broken", async () => { throw new Error("failed"); });
let ticks = 0;
agenda.define("tick", async () => { ticks++; });
await agenda.start();
await agenda.cancel({ names: [...names, "broken", "tick"] });

const wanted = ["failed"];
for (const name of names) {
  await agenda.now(name, { n: 1 });
  await agenda.now(name, { n: 2 });
  await agenda.schedule(new Date(Date.now() + 1000), name, { n: 3 });
  wanted.push(`${name} 1`, `${name} 2`, `${name} 3`);
}
await agenda.now("broken");
const { attrs } = await agenda.schedule("in 1 hour", "mail", { n: 4 });
assert.equal(await agenda.cancel({ id: attrs._id }), 1);
await agenda.every("1 second", "tick");

while (ran.length < wanted.length || ticks < 2) await sleep(100);
await agenda.drain();
assert.deepEqual(ran.sort(), wanted.sort());
process.exit();
