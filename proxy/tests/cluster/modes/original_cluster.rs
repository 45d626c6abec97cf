//! Sends the same requests to a real Redis Cluster and to proxies, while nodes join and leave.

use super::{
    LONG_DRAIN, Node, connect, connect_to_all_shards, is_in_table, join, leave, owner, scan, start,
};
use codis_dataplane::cluster_slots::Share;
use codis_testbed::{Client, Redis, RedisOptions, Value, eventually, free_port, sized};

const LIBRARY: &str = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";

/// Requests for every master that change nothing.
const QUESTIONS: [&str; 18] = [
    "DBSIZE",
    "KEYS *",
    "KEYS {t1}*",
    "KEYS *{t2}*",
    "KEYS plain:7",
    "KEYS plain:1?",
    "PUBSUB CHANNELS",
    "PUBSUB CHANNELS news:1*",
    "PUBSUB CHANNELS a b",
    "PUBSUB NUMSUB news news:0 news:1 news nobody",
    "PUBSUB NUMPAT",
    "PUBSUB SHARDCHANNELS",
    "PUBSUB SHARDCHANNELS {t1}*",
    "PUBSUB SHARDNUMSUB {t0} {t1} {t2} {t3}",
    "PUBSUB SHARDNUMSUB {t3}",
    "FLUSHDB LATER",
    "SCAN first",
    "CLUSTER KEYSLOT {t1}",
];

/// The real nodes. Only those in `masters` have slots.
struct Original {
    servers: Vec<Redis>,
    masters: Vec<usize>,
}

impl Original {
    fn start(count: usize) -> Self {
        let start = |bus: u16| {
            let line = format!(
                "--cluster-enabled yes --cluster-port {bus} --cluster-require-full-coverage no \
                 --cluster-allow-replica-migration no --cluster-node-timeout 600000 \
                 --notify-keyspace-events K$E"
            );
            let args = line.split(' ').map(str::to_owned).collect();
            (Redis::start_with(RedisOptions { args, ..RedisOptions::default() }), bus)
        };
        let all: Vec<(Redis, u16)> = (0..count).map(|_| start(free_port())).collect();
        for (place, (server, _)) in all.iter().enumerate() {
            for (other, bus) in &all[..place] {
                server.client().run(&format!("CLUSTER MEET 127.0.0.1 {} {bus}", other.port()));
            }
        }
        Self { servers: all.into_iter().map(|it| it.0).collect(), masters: Vec::new() }
    }

    fn ports(&self) -> Vec<u16> {
        self.masters.iter().map(|it| self.servers[*it].port()).collect()
    }

    /// Gives equal shares to these nodes, and moves the keys.
    fn reshard(&mut self, masters: &[usize]) {
        let mut dumps = Vec::new();
        for mut client in self.servers.iter().map(Redis::client) {
            for key in client.run("KEYS *").items().iter().map(Value::text) {
                let Value::Bulk(dump) = client.call(&["DUMP", &key]) else { panic!("{key}") };
                dumps.push((key, dump));
            }
            client.run("FLUSHALL");
        }
        // A node takes unowned slots in one request, and the others hear of it.
        for (place, master) in masters.iter().enumerate().filter(|_| self.masters.is_empty()) {
            let slots = Share::of(place, masters.len()).slots();
            let line = format!("CLUSTER ADDSLOTSRANGE {} {}", slots.start, slots.end - 1);
            assert_eq!(self.servers[*master].client().run(&line), Value::ok());
        }
        let is_first = std::mem::replace(&mut self.masters, masters.to_vec()).is_empty();
        let id = |server: &Redis| server.client().run("CLUSTER MYID").text();
        let ids: Vec<String> = self.servers.iter().map(id).collect();
        eventually("all know each other", || {
            let knows_all = |nodes: String| ids.iter().all(|id| nodes.contains(id));
            self.servers.iter().all(|it| knows_all(it.client().run("CLUSTER NODES").text()))
        });
        eventually("all know the slots", || {
            let knows_all = |info: String| info.contains("cluster_slots_assigned:16384");
            !is_first
                || self.servers.iter().all(|it| knows_all(it.client().run("CLUSTER INFO").text()))
        });
        // A message from a node that is told later may undo a change.
        eventually("all agree", || {
            self.servers.iter().filter(|it| self.tell(it, &ids)).count() == 0
        });
        for (key, dump) in dumps {
            let mut client = connect(self.ports()[owner(&key, masters.len())]);
            assert_eq!(client.call(&[b"RESTORE", key.as_bytes(), b"0", &dump]), Value::ok());
        }
    }

    /// Corrects the slots of a node. Returns whether it was not ready.
    fn tell(&self, server: &Redis, ids: &[String]) -> bool {
        let (mut client, mut owners) = (server.client(), vec![""; 16_384]);
        let slots = client.run("CLUSTER SLOTS");
        for range in slots.items().iter().map(Value::items) {
            let slots = range[0].integer() as usize..=range[1].integer() as usize;
            owners[slots].fill(range[2].items()[2].as_str());
        }
        let mut requests = Vec::new();
        for (place, id) in self.masters.iter().map(|it| &ids[*it]).enumerate() {
            let slots = Share::of(place, self.masters.len()).slots();
            let wrong = slots.filter(|slot| owners[usize::from(*slot)] != id);
            requests.extend(wrong.map(|slot| format!("CLUSTER SETSLOT {slot} NODE {id}\r\n")));
        }
        client.send(format!("CLIENT REPLY OFF\r\n{}CLIENT REPLY ON\r\n", requests.concat()));
        client.read();
        !requests.is_empty() || !client.run("CLUSTER INFO").text().contains("cluster_state:ok")
    }
}

/// A client of either cluster, which has just read the slots.
struct Routed {
    ports: Vec<u16>,
    masters: Vec<Client>,
    /// Each request with its reply.
    seen: Vec<(String, Value)>,
}

impl Routed {
    fn new(ports: Vec<u16>) -> Self {
        Self { masters: ports.iter().copied().map(connect).collect(), ports, seen: Vec::new() }
    }

    /// Records a reply, with the places of nodes for their ports.
    fn record(&mut self, what: String, mut reply: Value) {
        if let Some((start, port)) = reply.error().unwrap_or_default().rsplit_once(':')
            && let Some(place) = self.ports.iter().position(|it| it.to_string() == port)
        {
            reply = Value::Error(format!("{start} node {place}").into());
        }
        self.seen.push((what, reply));
    }

    fn at(&mut self, place: usize, request: &[&str]) -> Value {
        let reply = self.masters[place].call(request);
        let is_list = request[0] != "PUBSUB" || request[1].ends_with("CHANNELS");
        let shown = if is_list { reply.clone().sorted() } else { reply.clone() };
        self.record(format!("{} at node {place}", request.join(" ")), shown);
        reply
    }

    fn by_key(&mut self, request: &[&str]) {
        self.at(owner(request[1], self.masters.len()), request);
    }

    fn everywhere(&mut self, request: &[&str]) {
        (0..self.masters.len()).for_each(|place| drop(self.at(place, request)));
    }

    fn subscribe(&self, place: usize, lines: &[&str]) -> Client {
        let mut client = connect(self.ports[place]);
        client.pipeline(lines);
        client
    }

    fn ask_all(&mut self) {
        for question in QUESTIONS {
            self.everywhere(&Vec::from_iter(question.split(' ')));
        }
        for place in 0..self.masters.len() {
            for options in ["", "COUNT 3 MATCH {t1}*", "MATCH plain:* COUNT 1000", "TYPE list"] {
                let keys = scan(&mut self.masters[place], options);
                self.record(format!("SCAN {options} at node {place}"), keys);
            }
            let [drawn, keys] = ["RANDOMKEY", "KEYS *"].map(|line| self.masters[place].run(line));
            let is_own =
                keys.items().contains(&drawn) || drawn.is_null() && keys.items().is_empty();
            self.record(format!("RANDOMKEY at node {place}"), Value::Boolean(is_own));
        }
    }

    /// Writes, while a client listens at every master. The last key of each node marks the end.
    fn write(&mut self, seed: u64) {
        let count = self.masters.len();
        let lines = ["SUBSCRIBE __keyevent@0__:set", "PSUBSCRIBE __keyspace@0__:*"];
        let listeners = Vec::from_iter((0..count).map(|place| self.subscribe(place, &lines)));
        let (mut random, mut written) = (fastrand::Rng::with_seed(seed), vec![0; count]);
        for _ in 0..sized(60, 2000) {
            let (number, tag) = (random.u32(..sized(40, 1000)), random.u32(..4));
            let key = match random.u8(..3) {
                0 => format!("{{t{tag}}}:{number}"),
                1 => format!("x:{{t{tag}}}:{{}}{number}"),
                _ => format!("plain:{number}"),
            };
            match random.u8(..6) {
                0 => self.by_key(&["DEL", &key]),
                1 => self.by_key(&["RPUSH", &format!("list:{key}"), "v"]),
                2 => drop(self.at(random.usize(..count), &["GET", &key])),
                _ => {
                    self.by_key(&["SET", &key, "v"]);
                    written[owner(&key, count)] += 2;
                }
            }
        }
        for (place, mut listener) in listeners.into_iter().enumerate() {
            let messages = Value::Array((0..written[place]).map(|_| listener.read()).collect());
            self.record(format!("notifications at node {place}"), messages.sorted());
            self.record(format!("no more at node {place}"), listener.run("PING"));
            listener.run("RESET");
        }
    }

    fn ask_with_subscribers(&mut self) {
        let (count, mut subscribers) = (self.masters.len(), Vec::new());
        for place in (0..count).chain([0]) {
            let (channel, pattern) =
                (format!("SUBSCRIBE news:{place}"), format!("PSUBSCRIBE {place}*"));
            subscribers.push(self.subscribe(place, &["SUBSCRIBE news", &channel, &pattern]));
        }
        for channel in ["{t0}", "{t2}", "{t3}", "{t1}"] {
            subscribers
                .push(self.subscribe(owner(channel, count), &[&format!("SSUBSCRIBE {channel}")]));
        }
        self.ask_all();
        self.by_key(&["SPUBLISH", "{t1}", "hello"]);
        let message = subscribers.last_mut().expect("there is one").read();
        self.record("a shard's message".into(), message);
        subscribers.iter_mut().for_each(|client| drop(client.run("RESET")));
    }

    fn use_functions_and_scripts(&mut self) {
        let changed = LIBRARY.replace("return 1", "return 2");
        self.everywhere(&["FUNCTION", "DELETE", "lib"]);
        self.everywhere(&["FUNCTION", "LOAD", LIBRARY]);
        self.at(1, &["FUNCTION", "LOAD", &changed]);
        self.everywhere(&["FCALL", "one", "0"]);
        self.everywhere(&["FUNCTION", "DELETE", "lib"]);
        self.at(2, &["FUNCTION", "DELETE", "lib"]);
        let listing = "return redis.call('keys', ARGV[1])";
        let deleting = "local page = redis.call('SCAN', 0, 'MATCH', ARGV[1], 'COUNT', 1e6)\n\
                        for _, key in ipairs(page[2]) do redis.call('del', key) end return page[2]";
        self.everywhere(&["EVAL", listing, "0", "{t2}*"]);
        let digest = self.at(0, &["SCRIPT", "LOAD", deleting]).text();
        self.everywhere(&["SCRIPT", "LOAD", deleting]);
        self.everywhere(&["EVALSHA", &digest, "0", "{t3}*"]);
    }

    fn run(mut self, stage: u64) -> Vec<(String, Value)> {
        self.write(stage);
        self.ask_with_subscribers();
        self.use_functions_and_scripts();
        self.at(1, &[["FLUSHDB", "FLUSHALL"][stage as usize % 2]]);
        self.ask_all();
        self.seen
    }
}

fn ports(nodes: &[Node]) -> Vec<u16> {
    nodes.iter().map(|node| node.cluster).collect()
}

fn compare(original: &Original, nodes: &[Node], stage: u64) {
    for (place, node) in nodes.iter().enumerate() {
        let key = (0..).map(|it| format!("{it}")).find(|key| owner(key, nodes.len()) != place);
        let line = format!("GET {}", key.expect("there is one"));
        let redirects = |mut client: Client| client.run(&line).error().is_some();
        eventually("it redirects", || {
            connect_to_all_shards(node.cluster).into_iter().all(redirects)
        });
    }
    let [theirs, ours] =
        [original.ports(), ports(nodes)].map(|ports| Routed::new(ports).run(stage));
    assert_eq!(ours.len(), theirs.len());
    for ((request, ours), (_, theirs)) in ours.into_iter().zip(theirs) {
        assert_eq!(ours, theirs, "{request}, in stage {stage}");
    }
}

/// Each of these differs, and has its row in the manual.
fn check_differences(original: &Original, nodes: &[Node]) {
    let place = owner("foo", nodes.len());
    let other = (place + 1) % nodes.len();
    for (subject, place, lines) in [
        ("pipeline", other, &["GET foo", "GET foo"][..]),
        ("transaction", other, &["MULTI", "GET foo", "EXEC"]),
        ("several slots", place, &["MGET foo bar"]),
        ("`SELECT`", place, &["SELECT 1"]),
        ("`SSUBSCRIBE`", other, &["SSUBSCRIBE foo"]),
        ("`CLUSTER`", place, &["CLUSTER COUNTKEYSINSLOT 12182"]),
        ("flush in a transaction", place, &["MULTI", "FLUSHDB", "DISCARD"]),
        ("script", place, &["EVAL return(redis.call('dbsize')) 0"]),
        ("`PUBLISH`", place, &["PUBLISH news hello"]),
    ] {
        let [theirs, ours] = [original.ports(), ports(nodes)].map(|ports| {
            let mut subscriber = connect(ports[other]);
            subscriber.run("SUBSCRIBE news");
            connect(ports[place]).pipeline(lines)
        });
        assert_ne!(ours, theirs, "{lines:?} no longer differs");
        assert!(is_in_table(subject), "{subject}: {ours:?} for {theirs:?}");
    }
}

#[test]
fn proxies_answer_like_the_masters_of_a_redis_cluster_while_nodes_join_and_leave() {
    if Redis::start().client().run("FUNCTION LIST").error().is_some() {
        return codis_testbed::not_applicable("the server has no functions or shard channels");
    }
    let mut original = Original::start(4);
    let (bed, mut nodes) = start(3);
    nodes[0].proxy.client().run("CONFIG SET notify-keyspace-events K$E");
    original.reshard(&[0, 1, 2]);
    compare(&original, &nodes, 0);
    check_differences(&original, &nodes);
    if sized(true, false) {
        // The real nodes need seconds of CPU time to give away thousands of slots.
        return;
    }
    join(&bed, &mut nodes, LONG_DRAIN);
    original.reshard(&[0, 1, 2, 3]);
    compare(&original, &nodes, 1);
    let _old = leave(&mut nodes, 0);
    original.reshard(&[1, 2, 3]);
    compare(&original, &nodes, 2);
}
