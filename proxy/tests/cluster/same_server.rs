//! What clients assume about "the same server" stays true when it changes, or fails.

use crate::bed::{Bed, PROXY, expect_failovers, info, key_of, meta, patient};
use codis_testbed::{
    Client, MemberOptions, Redis, RedisOptions, Value, beside, converges, eventually,
};
use std::collections::BTreeSet;
use std::path::Path;

const ELEMENTS: usize = 1000;

/// A cluster whose replicas can take over.
fn replicated() -> Bed {
    let bed = Bed::start(1);
    expect_failovers(&bed.admin);
    bed.sync();
    for [_, replica] in &bed.servers {
        eventually("it follows", || info(replica, "master_link_status") == "up");
    }
    bed
}

/// An iteration in which every call uses another connection and proxy.
struct Walk {
    /// The words before the cursor.
    command: String,
    cursor: u64,
    found: BTreeSet<String>,
}

impl Walk {
    fn new(command: impl Into<String>) -> Self {
        Self { command: command.into(), cursor: 0, found: BTreeSet::new() }
    }

    /// Continues until it has this many elements, or ends.
    fn until(&mut self, pool: &mut [Client], enough: usize) {
        for call in 0.. {
            let line = format!("{} {} COUNT 50", self.command, self.cursor);
            let is_plain = line[1..].starts_with("SCAN");
            let client = &mut pool[call % pool.len()];
            let page = match call % 3 {
                0 => client.pipeline(&["MULTI", &line, "EXEC"])[2].items()[0].clone(),
                _ => client.run(&line),
            };
            self.cursor = page.items()[0].text().parse().expect("a cursor");
            assert!((self.cursor < 1 << 31 || !is_plain) && call < 1000, "{line}");
            let elements = page.items()[1].items().iter().map(Value::text);
            self.found.extend(elements.filter(|it| it.starts_with('e')));
            if self.cursor == 0 || self.found.len() >= enough {
                return;
            }
        }
    }
}

#[test]
fn walks_and_waits_survive_a_promotion_and_a_move() {
    let bed = replicated();
    let mut pool = bed.clients();
    let [hash, set, sorted] = [1, 2, 3].map(key_of);
    let each = |form: &str| -> String {
        (0..ELEMENTS).map(|n| form.replace('#', &n.to_string())).collect()
    };
    pool[0].run(&format!("HSET {hash}{}", each(" e# 1")));
    pool[0].run(&format!("SADD {set}{}", each(" e#")));
    pool[0].run(&format!("ZADD {sorted}{}", each(" # e#")));
    let promote = format!("group promote --gid 1 --addr {}", bed.servers[0][1].address());
    for change in [&promote, "slots migrate --beg 0 --end 3 --gid 2 --wait --confirm"] {
        let commands = [
            format!("HSCAN {hash}"),
            format!("SSCAN {set}"),
            format!("ZSCAN {sorted}"),
            format!("EVAL return(redis.call([[hscan]],KEYS[1],ARGV[1],[[count]],50)) 1 {hash}"),
            format!("EVAL return(redis.call(ARGV[1],KEYS[1],ARGV[2]+0)) 1 {set} sscan"),
        ];
        let mut walks = commands.map(Walk::new);
        walks.iter_mut().for_each(|walk| walk.until(&mut pool, ELEMENTS / 2));
        let [mut before, mut during] = [0, 1].map(|proxy| bed.proxies[proxy].client());
        assert_eq!(before.call(&["SET", &key_of(0), "v"]), Value::ok());
        let id = during.run("CLIENT ID").integer();
        assert_eq!(during.call(&["SET", &key_of(0), "v"]), Value::ok());
        during.send("WAIT 2 0\r\n");
        bed.admin.run(change);
        for walk in &mut walks {
            walk.until(&mut pool, usize::MAX);
            assert_eq!(walk.found.len(), ELEMENTS, "{} after {change}", walk.command);
        }
        assert_eq!(before.run("WAIT 1 0"), Value::Integer(1), "{change}");
        let unblocked = bed.proxies[1].client().run(&format!("CLIENT UNBLOCK {id}"));
        assert_eq!(unblocked, Value::Integer(1), "it still waits after {change}");
        assert!(during.read().integer() <= 1);
    }
}

#[test]
fn a_script_and_its_client_continue_each_others_cursors() {
    let bed = Bed::start(1);
    let (mut client, hash) = (bed.proxies[0].client(), key_of(1));
    let fields: String = (0..ELEMENTS).map(|n| format!(" e{n} 1")).collect();
    client.run(&format!("HSET {hash}{fields}"));
    let whole = "local cursor, count = 0, 0 repeat \
                 local page = redis.call('HSCAN', KEYS[1], cursor) \
                 cursor, count = tonumber(page[1]), count + #page[2] / 2 until cursor == 0 \
                 return count";
    assert_eq!(client.call(&["EVAL", whole, "1", &hash]), Value::Integer(ELEMENTS as i64));
    let one = "return redis.call('HSCAN', KEYS[1], ARGV[1])";
    let (mut cursor, mut count) = ("0".to_owned(), 0);
    let ended = (0..ELEMENTS).any(|call| {
        let page = match call % 2 {
            0 => client.call(&["EVAL", one, "1", &hash, &cursor]),
            _ => client.call(&["HSCAN", &hash, &cursor]),
        };
        (cursor, count) = (page.items()[0].text(), count + page.items()[1].items().len() / 2);
        cursor == "0"
    });
    assert_eq!((ended, count), (true, ELEMENTS));
}

#[test]
fn a_walk_ends_although_only_some_of_its_calls_may_read_from_a_replica() {
    let bed = replicated();
    let (mut pool, hash) = (bed.clients(), key_of(1));
    let fields: String = (0..ELEMENTS).map(|n| format!(" e{n} 1")).collect();
    pool[0].run(&format!("HSET {hash}{fields}"));
    assert_eq!(pool[0].run("WAIT 1 0"), Value::Integer(1));
    let replica = &bed.servers[0][1];
    let address = replica.address();
    bed.admin.run(&format!("group replica-reads --gid 1 --addr {address} --enabled true"));
    let mut pool = bed.clients();
    eventually("the replica answers", || {
        pool.iter_mut().for_each(|client| _ = client.run(&format!("HSCAN {hash} 0")));
        replica.client().run("INFO commandstats").text().contains("hscan")
    });
    // Its calls in transactions go to the master.
    let mut walk = Walk::new(format!("HSCAN {hash}"));
    walk.until(&mut pool, usize::MAX);
    assert_eq!(walk.found.len(), ELEMENTS);
    let script = "return(redis.call([[hscan]],KEYS[1],ARGV[1],[[count]],50))";
    let mut walk = Walk::new(format!("EVAL_RO {script} 1 {hash}"));
    walk.until(&mut pool, usize::MAX);
    assert_eq!(walk.found.len(), ELEMENTS);
}

#[test]
fn a_failover_fails_the_waits_for_its_writes_and_drops_the_requests_of_clients_that_left() {
    let mut bed = replicated();
    // The failover begins only when the clients have left.
    bed.admin.run("config set failover_after=10m");
    let (key, other, list) = (key_of(1), key_of(600), key_of(2));
    let [mut writer, mut elsewhere, mut main] = [0; 3].map(|_| bed.proxies[0].client());
    assert_eq!(main.run("CONFIG SET failover_wait 60s"), Value::ok());
    main.call(&["RPUSH", &list, "job"]);
    assert_eq!(main.run("WAIT 1 0"), Value::Integer(1));
    writer.call(&["SET", &key, "mine"]);
    elsewhere.call(&["SET", &other, "mine"]);
    bed.servers[0][0].kill();
    eventually("the proxy has noticed", || {
        bed.proxies[0].process().printed().contains("lost the connection")
    });
    let large = "x".repeat(50_000);
    let lines =
        [format!("SET {key} old\r\n"), format!("LPOP {list}\r\n"), format!("BLPOP {list} 0\r\n")];
    for line in lines.into_iter().chain([format!("SET {key} {large}\r\n").repeat(40)]) {
        let mut client = bed.proxies[0].client();
        client.send(line);
        client.finish_sending();
        client.read_to_end();
    }
    assert_eq!(elsewhere.run("WAIT 1 0"), Value::Integer(1), "its master is alive");
    writer.send("WAIT 1 100\r\n");
    expect_failovers(&bed.admin);
    let is_loss = |reply: Value| reply.error().is_some_and(|text| text.contains("may be lost"));
    assert!(is_loss(writer.read()));
    assert!(is_loss(writer.run("WAIT 1 100")), "it asks about the same write");
    assert_eq!(main.call(&["LLEN", &list]), Value::Integer(1));
    let value = main.call(&["GET", &key]);
    assert!(value.is_null() || value == Value::bulk("mine"));
    bed.servers[0][0].restart();
    writer.call(&["SET", &key, "again"]);
    assert_eq!(writer.run("WAIT 1 0"), Value::Integer(1));
}

#[test]
fn requests_do_not_wait_if_no_replica_can_take_over() {
    let mut bed = replicated();
    let (mut client, key) = (bed.proxies[0].client(), key_of(1));
    // Longer than a client of the tests waits.
    assert_eq!(client.run("CONFIG SET failover_wait 10m"), Value::ok());
    bed.servers[0][1].client().run("CONFIG SET replica-priority 0");
    bed.servers[0][0].kill();
    assert!(client.call(&["GET", &key]).error().is_some());
    bed.servers[0][1].client().run("CONFIG SET replica-priority 100");
    eventually("the replica takes over", || client.call(&["GET", &key]).is_null());
}

#[test]
fn a_restart_neither_hides_keys_from_scan_nor_undoes_flushall() {
    let args = ["--save", "3600 1"].map(String::from).into();
    let mut server = Redis::start_with(RedisOptions { args, ..RedisOptions::default() });
    let admin = beside(Path::new(PROXY), "codis-admin");
    let mut cluster = patient(MemberOptions::founders(&meta(), 1), &admin, "");
    cluster.add_group(1, &[server.address()], 0..=1023);
    cluster.add_proxies(1, &cluster.proxy_options(Path::new(PROXY)).shards(1));
    let mut pool = [cluster.proxies[0].client()];
    let address = server.address();
    let mut crash = |client: &mut Client| {
        let folder = server.client().run("CONFIG GET dir").items()[1].text();
        let snapshot = std::fs::read(Path::new(&folder).join("dump.rdb")).expect("a snapshot");
        server.restart_with(Some(&snapshot));
        converges("it is back", || client.run("DBSIZE").error().is_none());
        snapshot
    };
    pool[0].run(&format!("MSET{}", (0..ELEMENTS).map(|n| format!(" e{n} 1")).collect::<String>()));
    eventually("it has a tick", || {
        let mut direct = Client::connect(&address);
        direct.run("EXISTS __codis_tick__") == Value::Integer(1)
            && direct.run("SAVE") == Value::ok()
    });
    let mut walk = Walk::new("SCAN");
    walk.until(&mut pool, ELEMENTS / 2);
    crash(&mut pool[0]);
    walk.until(&mut pool, usize::MAX);
    assert_eq!(walk.found.len(), ELEMENTS);
    for (flush, reply) in [
        (&["FLUSHALL"][..], Value::ok()),
        (&["MULTI", "FLUSHALL", "EXEC"], Value::Array(vec![Value::ok()])),
    ] {
        pool[0].run("SET old 1");
        // A snapshot with the old keys is under way.
        Client::connect(&address).pipeline(&["CONFIG SET rdb-key-save-delay 100000", "BGSAVE"]);
        assert_eq!(pool[0].pipeline(flush).last(), Some(&reply));
        let snapshot = crash(&mut pool[0]);
        assert_eq!(pool[0].run("DBSIZE"), Value::Integer(0));
        assert!(memchr::memmem::find(&snapshot, b"__codis_tick__").is_some(), "it has no date");
    }
}
