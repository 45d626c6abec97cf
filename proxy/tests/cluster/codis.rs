//! Migrates a Codis product in place. Its servers serve requests, exchange slots with each other
//! and with current servers, and are replaced by their replicas, while clients are working.

use crate::bed::{Bed, json, key_of};
use crate::moves::has_all;
use codis_proxy::slots::slot;
use codis_testbed::{Client, CodisServer, Traffic, Value, converges, eventually, sized};

const PASSWORD: &str = "correct horse";

/// The slots of the Codis server, and its group.
const MOVED: std::ops::RangeInclusive<u16> = 0..=511;
const GID: u32 = 3;

/// Replaces group 1 with a Codis server.
fn take_place(bed: &Bed, server: &CodisServer) {
    bed.admin.run(&format!("config set migration_big_bytes={}", sized("32kb", "")));
    add_group(bed, GID, server);
    bed.admin.run("slots offline --beg 0 --end 511 --confirm");
    bed.admin.run(&format!("slots assign --beg 0 --end 511 --gid {GID}"));
}

fn add_group(bed: &Bed, gid: u32, server: &CodisServer) {
    bed.admin.run(&format!("group create --gid {gid}"));
    let said = bed.admin.run(&format!("group add --gid {gid} --addr {}", server.address()));
    assert!(said.contains("Codis server"), "{said}");
}

fn move_all(bed: &Bed, gid: u32) {
    bed.admin.run(&format!("slots migrate --beg 0 --end 511 --gid {gid} --wait"));
}

/// The size of the big key.
fn fields() -> i64 {
    sized(3_000, 30_000)
}

/// Writes keys in the slots to migrate, in two databases. One of them is big.
fn fill(server: &CodisServer) -> Vec<(usize, String, Value)> {
    let mut client = server.client();
    let names = (0..).map(|n| format!("data:{n}"));
    let names = names.filter(|name| MOVED.contains(&slot(name.as_bytes()))).take(sized(60, 600));
    let mut all = Vec::new();
    for (number, name) in names.enumerate() {
        let database = [0, 9][number % 2];
        client.call(&["SELECT", &database.to_string()]);
        let value = format!("{number:0>100}");
        assert_eq!(client.call(&["SET", &name, &value, "EX", "100000"]), Value::ok());
        all.push((database, name, Value::bulk(value)));
    }
    client.run("SELECT 0");
    let big = key_of(11);
    let fill = "for i=1,ARGV[1] do redis.call('HSET',KEYS[1],'field'..i,'value'..i) end";
    assert!(client.call(&["EVAL", fill, "1", &big, &fields().to_string()]).error().is_none());
    all
}

/// Checks that the new server has the keys with their times to live, and that the old one has none
/// of them.
fn assert_moved(all: &[(usize, String, Value)], mut from: Client, mut to: Client) {
    for (database, name, value) in all {
        for client in [&mut from, &mut to] {
            client.call(&["SELECT", &database.to_string()]);
        }
        assert_eq!(&to.call(&["GET", name]), value, "{name}");
        assert!(to.call(&["TTL", name]).integer() > 90_000, "{name}");
        converges("the old copy is removed", || from.call(&["EXISTS", name]) == Value::Integer(0));
    }
    to.run("SELECT 0");
    from.run("SELECT 0");
    let big = key_of(11);
    assert_eq!(to.call(&["HLEN", &big]), Value::Integer(fields()));
    converges("the old copy is removed", || from.call(&["EXISTS", &big]) == Value::Integer(0));
}

/// Migrates all slots from one server to the other while clients are working.
fn moved_under_load(
    bed: &Bed,
    all: &[(usize, String, Value)],
    from: &CodisServer,
    to: &CodisServer,
) -> Traffic {
    // An emulated server refuses the lists in the snapshot of another one.
    bed.admin.run("config set migration_snapshot never");
    let traffic = bed.traffic();
    eventually("there is load", || traffic.answered() > sized(100, 500));
    move_all(bed, 4);
    bed.admin.run("config set migration_snapshot always");
    assert_moved(all, from.client(), to.client());
    let moved = traffic.answered();
    eventually("there is load", || traffic.answered() > moved + sized(100, 500));
    traffic
}

#[test]
fn slots_move_from_codis_servers_to_a_current_one_under_load_and_no_client_notices() {
    let bed = Bed::start(1);
    let [one, other] = [(); 2].map(|()| CodisServer::start());
    take_place(&bed, &one);
    add_group(&bed, 4, &other);
    let all = fill(&one);
    let traffic = moved_under_load(&bed, &all, &one, &other);
    move_all(&bed, 1);
    assert_moved(&all, other.client(), bed.servers[0][0].client());
    traffic.stop();
}

#[test]
#[ignore = "runs in make test-full"]
fn with_a_password_slots_move_among_servers_of_codis_by_their_own_command() {
    let bed = Bed::start_with_password(1, PASSWORD);
    let [one, other] = [(); 2].map(|()| CodisServer::start_with_password(PASSWORD));
    take_place(&bed, &one);
    add_group(&bed, 4, &other);
    let all = fill(&one);
    let traffic = moved_under_load(&bed, &all, &one, &other);
    // The migration is cancelled in the middle of a step, several times.
    let admin = bed.admin.clone();
    let line = format!("slots migrate --beg 0 --end 511 --gid {GID} --wait");
    let moving = std::thread::spawn(move || admin.run(&line));
    eventually("the move is queued", || {
        moving.is_finished() || !json(&bed.admin, "slots list")["slots"][0]["action"].is_null()
    });
    for _ in 0..10 {
        other.cut_ways_out();
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    moving.join().expect("the move ends");
    assert!(has_all(&bed, u64::from(GID)));
    assert_moved(&all, other.client(), one.client());
    traffic.stop();
}

#[test]
fn a_codis_server_is_replaced_by_a_current_replica_and_no_client_notices() {
    let bed = Bed::start(1);
    let server = CodisServer::start();
    take_place(&bed, &server);
    let all = fill(&server);
    let traffic = bed.traffic();
    let replica = &bed.servers[1][1];
    let address = replica.address();
    bed.admin.run(&format!("group add --gid {GID} --addr {address}"));
    bed.admin.run(&format!("group sync --addr {address} --confirm"));
    let before = traffic.answered();
    eventually("there is load", || traffic.answered() > before + sized(100, 500));
    bed.admin.run(&format!("group promote --gid {GID} --addr {address}"));
    bed.admin.run(&format!("group del --gid {GID} --addr {} --confirm", server.address()));
    let before = traffic.answered();
    eventually("there is load", || traffic.answered() > before + sized(100, 500));
    traffic.stop();
    let mut client = replica.client();
    for (database, name, value) in &all {
        client.call(&["SELECT", &database.to_string()]);
        assert_eq!(&client.call(&["GET", name]), value, "{name}");
    }
}

#[test]
fn clients_of_a_server_of_codis_have_transactions_and_waits() {
    let bed = Bed::start(1);
    let server = CodisServer::start();
    take_place(&bed, &server);
    let key = key_of(5);
    let mut client = bed.proxies[0].client();
    assert_eq!(client.run("MULTI"), Value::ok());
    client.call(&["RPUSH", &key, "a"]);
    assert_eq!(client.run("EXEC"), Value::Array(vec![Value::Integer(1)]));
    let pair = |element: &str| Value::Array(vec![Value::bulk(&key), Value::bulk(element)]);
    assert_eq!(client.call(&["BLPOP", &key, "0"]), pair("a"));
    client.send(codis_testbed::encode(&["BLPOP", &key, "0"]));
    let mut other = bed.proxies[1].client();
    assert_eq!(other.call(&["RPUSH", &key, "b"]), Value::Integer(1));
    assert_eq!(client.read(), pair("b"));
    let words = client.call(&["UNLINK", &key]).error().unwrap_or_default();
    assert!(words.contains("unknown command"), "{words}");
    assert_eq!(client.run("PING"), Value::Simple(b"PONG".to_vec()));
}
