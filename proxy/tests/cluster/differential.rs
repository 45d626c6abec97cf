//! Compares a product with one Redis while its features are on together, and clients close their
//! connections at any point. `proxy/tests/differential` has the variety of commands.
//!
//! A seed draws the features; seed 0 has all. Each client has its own keys, and gives the single
//! Redis the complete requests that it has sent. Its replies and the final data must be the same.

use crate::bed::Bed;
use codis_testbed::{
    Client, Proxy, Redis, Value, converges, encode, env_number, eventually, first_seed, sized,
};
use fastrand::Rng;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::{scope, sleep};
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Feature {
    RestrictedUser,
    Limits,
    HotKeys,
    WriteAcks,
    Transfers,
    Backup,
    Moves,
    Promotions,
    Neighbour,
}

use Feature::*;

const FEATURES: [Feature; 9] =
    [RestrictedUser, Limits, HotKeys, WriteAcks, Transfers, Backup, Moves, Promotions, Neighbour];

const CLIENTS: usize = 4;
const TAGS: usize = 6;

/// `A` and `B` stand for two hash tags of the client, and `V` for a value.
const WRITES: [&str; 10] = [
    "set A:s V",
    "append A:s V",
    "mset A:s V B:s V",
    "del A:s B:s",
    "incr A:n",
    "rpush A:l V",
    "lpop A:l",
    "multi;incr A:n;rpush A:l V;exec",
    "eval return(redis.call('append',KEYS[1]..string.rep('',1),ARGV[1])) 1 A:s V",
    "set other V",
];
const READS: [&str; 3] = ["get A:s", "lrange A:l 0 -1", "mget A:n B:n"];

fn tag(client: usize, number: usize) -> String {
    format!("app:{{{client}.{number}}}")
}

fn requests(template: &str, tags: [&str; 2], value: u16) -> Vec<Vec<u8>> {
    let word = |word: &str| match word.split_once(':') {
        Some(("A", kind)) => format!("{}:{kind}", tags[0]),
        Some(("B", kind)) => format!("{}:{kind}", tags[1]),
        _ if word == "V" => value.to_string(),
        _ => word.to_owned(),
    };
    template.split(';').map(|line| encode(&Vec::from_iter(line.split(' ').map(word)))).collect()
}

/// The requests of one connection, each with whether it only reads. They fit into one read of
/// Redis, which would drop the rest after a close.
fn pipeline(rng: &mut Rng, client: usize) -> Vec<(Vec<u8>, bool)> {
    let (mut all, most) = (Vec::new(), if rng.bool() { 4 } else { 80 });
    for _ in 0..rng.usize(1..=most) {
        let [a, b] = [(); 2].map(|()| tag(client, rng.usize(..TAGS)));
        let (template, reads) = match rng.u8(..5) {
            0 => (READS[rng.usize(..READS.len())], true),
            1 => ("get app:hot", true),
            _ => (WRITES[rng.usize(..WRITES.len())], false),
        };
        all.extend(requests(template, [&a, &b], rng.u16(..)).into_iter().map(|it| (it, reads)));
    }
    all
}

fn logged_in(mut client: Client) -> Client {
    assert_eq!(client.run("AUTH app any"), Value::ok());
    client
}

/// The texts of errors depend on the release.
fn comparable(reply: Value) -> Value {
    reply.error().map_or(reply.clone(), |text| Value::bulk(text.split(' ').next().unwrap_or("")))
}

/// Sends a pipeline up to any byte. Returns whether it has read the replies.
fn visit(rng: &mut Rng, (proxy, redis): (&Proxy, &Redis), client: usize, is_settled: bool) -> bool {
    let mut all = pipeline(rng, client);
    let (last, _) = all.pop().expect("it has a request");
    let whole = Vec::from_iter(all.iter().flat_map(|(bytes, _)| bytes).copied());
    let (mut tested, mut reference) = (logged_in(proxy.client()), logged_in(redis.client()));
    reference.send(&whole);
    let expected = Vec::from_iter(all.iter().map(|_| reference.read()));
    tested.send([&whole, &last[..rng.usize(..last.len())]].concat());
    sleep(Duration::from_millis(if rng.bool() { 0 } else { 15 }));
    let ending = rng.u8(..3);
    let is_half_closed = ending < 2;
    // Also before a close, which a process that is being started would delay with its descriptor.
    if is_half_closed {
        tested.finish_sending();
    }
    if ending == 0 {
        return false;
    }
    for ((request, reads), expected) in all.into_iter().zip(expected) {
        let reply = tested.read();
        let is_shed = is_half_closed && reply.error().is_some_and(|it| it.contains("overloaded"));
        // A read does not wait for writes that nobody has seen acknowledged.
        if !reads || is_settled && !is_shed {
            assert_eq!(comparable(reply), comparable(expected), "{}", request.escape_ascii());
        }
    }
    true
}

fn data(mut connection: Client, client: usize) -> Vec<Value> {
    let tags = (0..TAGS).map(|number| tag(client, number));
    let all = tags.flat_map(|tag| READS.map(|read| requests(read, [&tag, &tag], 0).concat()));
    connection.send(Vec::from_iter(all.flatten()));
    (0..TAGS * READS.len()).map(|_| connection.read()).collect()
}

/// Moves money between accounts with transactions at one proxy, while others read all accounts at
/// another one. Each transaction is refused, or finds the sum that one Redis would have.
fn transfer(rng: &mut Rng, [writer, reader]: [&Proxy; 2], is_over: &AtomicBool) {
    // Two pairs share a slot.
    let accounts = [(300, "a"), (300, "b"), (600, "a"), (600, "b")]
        .map(|(slot, name)| format!("app:{{{}}}:{name}", crate::bed::key_of(slot)));
    let transaction = |client: &mut Client, lines: Vec<String>| {
        let all = ["MULTI"].into_iter().chain(lines.iter().map(String::as_str)).chain(["EXEC"]);
        client.pipeline(&Vec::from_iter(all)).pop().expect("EXEC has a reply")
    };
    let (mut writer, mut reader) = (logged_in(writer.client()), logged_in(reader.client()));
    let balance = |value: &Value| {
        if *value == Value::NullBulk { 0 } else { value.text().parse().expect("a number") }
    };
    let done = AtomicBool::new(false);
    scope(|scope| {
        let reads = scope.spawn(|| {
            while !done.load(SeqCst) {
                // A pair is read on one server, so it shows any transfer that has left it.
                for pair in accounts.chunks(2) {
                    let lines = pair.iter().map(|it| format!("GET {it}")).collect();
                    let sum: i64 =
                        transaction(&mut reader, lines).items().iter().map(balance).sum();
                    assert_eq!(sum, 0, "a transfer over two servers has run");
                }
                sleep(Duration::from_millis(5));
            }
        });
        for _ in (0..).take_while(|round| *round < 40 || !is_over.load(SeqCst)) {
            let [from, to] = [(); 2].map(|()| rng.usize(..accounts.len()));
            let lines =
                vec![format!("DECRBY {} 7", accounts[from]), format!("INCRBY {} 7", accounts[to])];
            let error = transaction(&mut writer, lines).error();
            if reads.is_finished()
                || error.is_some_and(|it| !it.starts_with("CROSSSLOT") || from / 2 == to / 2)
            {
                done.store(true, SeqCst);
                return assert!(reads.is_finished(), "a transfer on one server has failed");
            }
            sleep(Duration::from_millis(5));
        }
        done.store(true, SeqCst);
    });
}

fn set_up(features: &[Feature], redis: &Redis, store: &std::path::Path) -> Bed {
    let has = |feature| features.contains(&feature);
    let mut bed = Bed::without_proxies();
    bed.sync();
    let rules = format!("on nopass +@all {}", if has(RestrictedUser) { "~app:*" } else { "~* &*" });
    assert_eq!(redis.client().run(&format!("ACL SETUSER app {rules}")), Value::ok());
    bed.admin.run(&format!("user set app {rules}"));
    // Clients that close keep their order among each other only within one shard.
    let hot_keys = format!("hot_keys = \"{}\"", if has(HotKeys) { "on" } else { "off" });
    let options = bed.proxy_options().shards(1).set(&hot_keys);
    for _ in 0..2 {
        let proxy = Proxy::start(&options);
        eventually("the proxy serves", || proxy.admin("/healthz").status == 200);
        bed.proxies.push(proxy);
    }
    let backup = format!("backup schedule --to file://{} --continuous", store.display());
    for (is_on, line) in [
        (has(Limits), "user limit app --requests-per-second 500 --mb-per-second 1"),
        (has(WriteAcks), "config set write_acks=1 write_acks_timeout=20s"),
        (has(Backup), &backup),
    ] {
        if is_on {
            bed.admin.run(line);
        }
    }
    for mut client in [bed.proxies[0].client(), redis.client()] {
        eventually("it takes writes", || client.run("SET app:hot v") == Value::ok());
    }
    bed
}

fn operate(bed: &Bed, features: &[Feature]) {
    for round in 1..=sized(1, 2) {
        if features.contains(&Moves) {
            bed.admin
                .run(&format!("slots migrate --beg 0 --end 255 --gid {} --wait", 1 + round % 2));
        }
        if features.contains(&Promotions) {
            let replica = bed.servers[1][round % 2].address();
            bed.admin.run(&format!("group promote --gid 2 --addr {replica}"));
        }
    }
}

#[expect(clippy::print_stdout, reason = "the seed has to be seen")]
fn run(seed: u64) {
    let mut rng = Rng::with_seed(seed);
    let features = Vec::from_iter(FEATURES.into_iter().filter(|_| seed == 0 || rng.u8(..3) > 0));
    println!("SEED={seed}: {features:?}");
    let (redis, store) = (Redis::start(), tempfile::tempdir().expect("a directory"));
    let (bed, is_over) = (set_up(&features, &redis, store.path()), AtomicBool::new(false));
    let application = |client: usize, mut rng: Rng| {
        let proxy = &bed.proxies[client % bed.proxies.len()];
        for _ in (0..).take_while(|round| *round < sized(2, 6) || !is_over.load(SeqCst)) {
            let mut is_settled = true;
            for _ in 0..6 {
                is_settled &= visit(&mut rng, (proxy, &redis), client, is_settled);
            }
            // It follows all earlier writes.
            let keys = (0..TAGS).flat_map(|it| ["s", "n", "l"].map(|kind| (tag(client, it), kind)));
            let lines = Vec::from_iter(keys.map(|(tag, kind)| format!("PERSIST {tag}:{kind}")));
            logged_in(proxy.client()).pipeline(&Vec::from_iter(lines.iter().map(String::as_str)));
            let expected = data(redis.client(), client);
            converges("the data is that of one Redis", || data(proxy.client(), client) == expected);
        }
    };
    let neighbour = || {
        let mut client = bed.proxies[0].client();
        let slow = encode(&["EVAL", "for i = 1, 5000000 do end", "1", &crate::bed::key_of(300)]);
        while features.contains(&Neighbour) && !is_over.load(SeqCst) {
            client.send([slow.repeat(4), encode(&["GET", "app:hot"]).repeat(500)].concat());
            (0..504).for_each(|_| assert_eq!(client.read().error(), None));
            sleep(Duration::from_millis(sized(300, 20)));
        }
    };
    scope(|scope| {
        for client in 0..CLIENTS {
            let rng = rng.fork();
            scope.spawn(move || application(client, rng));
        }
        scope.spawn(neighbour);
        if features.contains(&Transfers) {
            let (mut rng, proxies, is_over) = (rng.fork(), &bed.proxies, &is_over);
            scope.spawn(move || transfer(&mut rng, [&proxies[0], &proxies[1]], is_over));
        }
        let operated = scope.spawn(|| operate(&bed, &features)).join();
        is_over.store(true, SeqCst);
        operated.expect("the operations succeed");
    });
}

#[test]
fn features_together_give_the_data_of_one_redis_while_clients_close() {
    (first_seed()..).take(env_number("SEEDS").unwrap_or(sized(1, 6)) as usize).for_each(run);
}
