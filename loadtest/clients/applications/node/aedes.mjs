// Aedes with its Redis persistence and emitter: two MQTT brokers that share messages, sessions and
// retained ones.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:net";
import { Aedes } from "aedes";
import persistence from "aedes-persistence-redis";
import mqtt from "mqtt";
import mqemitter from "mqemitter-redis";

const [host, port] = process.argv[2].split(":");
setTimeout(() => { throw new Error("not done in 50 seconds"); }, 50_000).unref();

const redis = { host, port: Number(port) };
const id = randomUUID();
const brokers = [];
for (let n = 0; n < 2; n++) {
  const mq = mqemitter(redis);
  await once(mq.subConn, "ready");
  const broker = await Aedes.createBroker({ persistence: persistence(redis), mq });
  const server = createServer(broker.handle).listen(0, "127.0.0.1");
  await once(server, "listening");
  brokers.push({ broker, server });
}
const connect = (n, options) =>
  mqtt.connectAsync(`mqtt://127.0.0.1:${brokers[n].server.address().port}`, options);
const next = async (client) => {
  const [topic, payload, packet] = await once(client, "message");
  return [topic, String(payload), packet.retain];
};

const [ann, bob] = [await connect(0), await connect(1, { clientId: `bob-${id}`, clean: false })];
await bob.subscribeAsync(`rooms/${id}/+`, { qos: 1 });
for (const room of ["a", "b", "c"]) {
  const message = next(bob);
  await ann.publishAsync(`rooms/${id}/${room}`, `hello ${room}`, { qos: 1 });
  assert.deepEqual(await message, [`rooms/${id}/${room}`, `hello ${room}`, false]);
}

// A broker confirms a message before Redis has delivered it. A client that connects meanwhile can
// get it before its CONNACK, and then hangs.
const publishToAll = async (topic, text, options) => {
  const arrivals = [];
  for (const { broker } of brokers) {
    await new Promise((subscribed) => {
      const arrival = new Promise((arrived) =>
        broker.subscribe(topic, (_, done) => arrived(done()), subscribed));
      arrivals.push(arrival);
    });
  }
  await ann.publishAsync(topic, text, options);
  await Promise.all(arrivals);
};

// What is sent while Bob is away waits for him, at any broker.
await bob.endAsync();
await publishToAll(`rooms/${id}/a`, "missed", { qos: 1 });
const url = `mqtt://127.0.0.1:${brokers[0].server.address().port}`;
const back = mqtt.connect(url, { clientId: `bob-${id}`, clean: false });
assert.deepEqual(await next(back), [`rooms/${id}/a`, "missed", false]);
await back.unsubscribeAsync(`rooms/${id}/+`);

await publishToAll(`state/${id}`, "on", { qos: 1, retain: true });
const late = await connect(1);
const retained = next(late);
await late.subscribeAsync(`state/${id}`);
assert.deepEqual(await retained, [`state/${id}`, "on", true]);
await ann.publishAsync(`state/${id}`, "", { qos: 1, retain: true });

for (const client of [ann, back, late]) await client.endAsync();
for (const { broker, server } of brokers) {
  server.close();
  await new Promise((resolve) => broker.close(resolve));
}
process.exit(); // The persistence leaves a connection open.
