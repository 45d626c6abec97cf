// A client of ioredis or node-redis, for run.py: client.mjs LIBRARY MODE HOST:PORT,... MASTER
import { createInterface } from "node:readline";

const [library, mode, addresses, name] = process.argv.slice(2);
const seeds = addresses.split(",").map((address) => {
  const [host, port] = address.split(":");
  return { host, port: Number(port) };
});

// The requests of run.py. `masters` returns a client for each master.
function requests({ push, last, masters, scan, dbsize }) {
  const fromEach = async (ask) => (await Promise.all((await masters()).map(ask))).flat();
  const allPages = async (master) => {
    const found = [];
    for await (const keys of scan(master)) found.push(...keys);
    return found;
  };
  return {
    push,
    last,
    scan: () => fromEach(allPages),
    keys: () => fromEach((master) => master.keys("*")),
    dbsize: async () => (await fromEach(dbsize)).reduce((a, b) => a + b),
  };
}

async function ioredis() {
  const { Cluster, Redis } = await import("ioredis");
  const client = {
    standalone: () => new Redis(seeds[0]),
    cluster: () => new Cluster([seeds[0]]),
    // Without `failoverDetector`, ioredis does not subscribe to +switch-master.
    sentinel: () => new Redis({ sentinels: seeds, name, failoverDetector: true }),
  }[mode]();
  client.on("error", (error) => console.error(error.message));
  return requests({
    push: (key, value) => client.rpush(key, value),
    last: (key) => client.lindex(key, -1),
    masters: () => (mode === "cluster" ? client.nodes("master") : [client]),
    scan: (master) => master.scanStream({ count: 100 }),
    dbsize: (master) => master.dbsize(),
  });
}

async function nodeRedis() {
  const { createClient, createCluster, createSentinel } = await import("redis");
  const client = {
    standalone: () => createClient({ socket: seeds[0] }),
    cluster: () => createCluster({ rootNodes: [{ socket: seeds[0] }] }),
    sentinel: () => createSentinel({ name, sentinelRootNodes: seeds }),
  }[mode]();
  client.on("error", (error) => console.error(error.message));
  await client.connect();
  const nodes = () => Promise.all(client.masters.map((master) => client.nodeClient(master)));
  return requests({
    push: (key, value) => client.rPush(key, value),
    last: (key) => client.lIndex(key, -1),
    masters: () => (mode === "cluster" ? nodes() : [client]),
    scan: (master) => master.scanIterator({ COUNT: 100 }),
    dbsize: (master) => master.dbSize(),
  });
}

const run = await { ioredis, "node-redis": nodeRedis }[library]();
for await (const line of createInterface({ input: process.stdin })) {
  const [request, ...args] = JSON.parse(line);
  try {
    console.log(JSON.stringify({ value: await run[request](...args) }));
  } catch (error) {
    console.log(JSON.stringify({ error: String(error) }));
  }
}
process.exit();
