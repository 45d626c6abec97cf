//! Tests a primary and its standby: two complete clusters, with a relay in each direction.

mod clients;
mod following;
mod link;
mod machines;
mod restarts;
mod roles;
mod settings;
mod shapes;

use crate::bed::{Bed, info, json, key_of, meta};
use codis_testbed::{Client, MemberOptions, Redis, Relay, Value, eventually};
use serde_json::Value as Json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, SystemTime};

fn unix_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970").as_millis() as u64
}

/// A number in JSON, which has large ones as text.
fn number(value: &Json) -> u64 {
    value.as_u64().or_else(|| value.as_str()?.parse().ok()).unwrap_or(0)
}

/// Two sites. The west is the first primary.
struct Sites {
    west: Bed,
    east: Bed,
    /// To each member of the west, and to each of the east.
    relays: [Vec<Relay>; 2],
}

impl Sites {
    /// Both have replicas, and this many members.
    fn start(members: [usize; 2]) -> Self {
        Self::of(members.map(|count| MemberOptions::founders(&meta(), count)))
    }

    fn of([west, east]: [Vec<MemberOptions>; 2]) -> Self {
        let start = |founders| {
            let mut bed = Bed::of_founders(founders);
            bed.proxies.push(codis_testbed::Proxy::start(
                &bed.proxy_options().shards(1).set("transactions = 'split'"),
            ));
            for server in bed.servers.iter().flatten() {
                server.client().run("CONFIG SET repl-diskless-sync-delay 0");
            }
            bed.sync();
            bed
        };
        let (west, east) = std::thread::scope(|scope| {
            let west = scope.spawn(|| start(west));
            let east = start(east);
            (west.join().expect("it starts"), east)
        });
        let relays = |bed: &Bed| bed.group.addresses().iter().map(|it| Relay::to(it)).collect();
        Self { relays: [relays(&west), relays(&east)], west, east }
    }

    /// The command by which the site `standby` follows the other one: 0 is the west.
    fn follow_command(&self, standby: usize) -> String {
        let [primary, own] = [1 - standby, standby]
            .map(|site| Vec::from_iter(self.relays[site].iter().map(Relay::address)).join(","));
        format!("standby follow --primary {primary} --advertise {own} --confirm")
    }

    fn following(members: [usize; 2]) -> Self {
        let sites = Self::start(members);
        sites.east.admin.run(&sites.follow_command(1));
        catch_up(&sites.east);
        // One server per group is enough for that. The other may still have to load its snapshot.
        let is_linked = |server: &Redis| {
            server.client().run("INFO replication").text().contains("master_link_status:up")
        };
        eventually("all have loaded", || sites.east.servers.iter().flatten().all(is_linked));
        sites
    }

    fn cut(&self, is_cut: bool) {
        for relay in self.relays.iter().flatten() {
            relay.set_refuse(is_cut);
            relay.cut_all();
        }
    }
}

fn status(bed: &Bed) -> Json {
    json(&bed.admin, "standby status")
}

fn leader(bed: &Bed) -> usize {
    let mut id = 0;
    // A leader that steps down during the call names none.
    eventually("there is a leader", || {
        id = number(&json(&bed.admin, "meta status")["leader"]);
        id > 0
    });
    id as usize - 1
}

fn has_problem(bed: &Bed, code: &str) -> bool {
    status(bed)["problems"].as_array().is_some_and(|all| all.iter().any(|it| it["code"] == code))
}

/// Waits until a standby has everything up to now, and its proxy serves it.
fn catch_up(standby: &Bed) {
    let now = unix_ms();
    eventually("the standby catches up", || {
        sleep(Duration::from_millis(100));
        number(&status(standby)["moment_unix_ms"]) > now
    });
    eventually("its proxy serves", || client(standby).run("DBSIZE").error().is_none());
}

fn client(bed: &Bed) -> Client {
    bed.proxies[0].client()
}

/// All keys with their values, which must be strings.
fn contents(bed: &Bed) -> Vec<(String, Value)> {
    let mut client = client(bed);
    let keys = client.run("KEYS *").sorted();
    keys.items().iter().map(|key| (key.text(), client.call(&["GET", key.as_str()]))).collect()
}

/// How many snapshots the servers have sent to replicas.
fn snapshots<'a>(servers: impl IntoIterator<Item = &'a Redis>) -> u64 {
    let count = |server: &Redis| {
        let text = server.client().run("INFO stats").text();
        let count =
            text.lines().find_map(|line| line.strip_prefix("sync_full:")?.parse::<u64>().ok());
        count.expect("it counts them")
    };
    servers.into_iter().map(count).sum()
}

/// Waits until a site is a healthy primary: each second server follows the first, or the reverse.
fn await_replicas(bed: &Bed) {
    let is_linked = |server: &Redis| info(server, "master_link_status") == "up";
    let is_whole = |[a, b]: &[Redis; 2]| is_linked(a) != is_linked(b);
    eventually("the replicas follow their masters", || {
        let state = bed.state();
        let mut replicas = state.groups.values().flat_map(|group| &group.servers[1..]);
        replicas.all(|it| it.in_step && it.sync.is_none()) && bed.servers.iter().all(is_whole)
    });
    let replicas = bed.state().groups.into_values().map(|group| group.servers[1].address.clone());
    bed.admin.await_in_sync(&Vec::from_iter(replicas));
}

/// A client that moves 1 from a key of group 1 to a key of group 2, in one transaction after
/// another, until one is refused.
struct Bank {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Ledger>,
}

/// When each transfer was sent and acknowledged, and the error that ended them.
type Ledger = (Vec<(u64, u64)>, Option<String>);

/// That error if the proxy has closed the connection.
const CLOSED: &str = "the connection is closed";

impl Bank {
    fn open(bed: &Bed) -> Self {
        let (mut client, stop) = (client(bed), Arc::new(AtomicBool::new(false)));
        let (take, give) = (format!("DECR {}", key_of(1)), format!("INCR {}", key_of(999)));
        let (stops, (transferred, first)) = (Arc::clone(&stop), std::sync::mpsc::channel());
        let thread = std::thread::spawn(move || {
            let mut times = Vec::new();
            while !stops.load(Relaxed) {
                let sent = unix_ms();
                let request = format!("MULTI\r\n{take}\r\n{give}\r\nEXEC\r\n");
                let replies: std::io::Result<Vec<Value>> = client
                    .try_send(request)
                    .and_then(|()| (0..4).map(|_| client.try_read()).collect());
                let error = match replies {
                    Ok(replies) => replies.iter().find_map(Value::error),
                    Err(_) => Some(CLOSED.to_owned()),
                };
                if error.is_some() {
                    return (times, error);
                }
                times.push((sent, unix_ms()));
                let _ = transferred.send(());
                sleep(Duration::from_millis(2));
            }
            (times, None)
        });
        // Every later moment has the accounts. After an error, `close` says why.
        let _ = first.recv();
        Self { stop, thread }
    }

    fn close(self) -> Ledger {
        self.stop.store(true, Relaxed);
        self.thread.join().expect("it does not panic")
    }

    /// How many transfers a site has. None may be cut in two.
    fn transfers_at(bed: &Bed) -> usize {
        let amount = |slot| client(bed).call(&["GET", &key_of(slot)]).text().parse::<i64>();
        let [taken, given] = [1, 999].map(|slot| amount(slot).expect("it is a number"));
        assert_eq!(-taken, given);
        given as usize
    }
}
