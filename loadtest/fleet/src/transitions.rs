//! Holds a group between two states, so that the next fault meets it there.

use crate::cluster::{Cluster, say};
use crate::plan::Transition;
use crate::server::Server;
use crate::status::Group;
use fastrand::Rng;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// How long a snapshot takes to write or to load, like that of a large server.
const SNAPSHOT_US: u64 = 12_000_000;

/// A busy machine may miss a transition. The fault then strikes all the same.
const BEGIN_MAX: Duration = Duration::from_secs(5);

const SAVE_DELAY: &str = "rdb-key-save-delay";
const LOAD_DELAY: &str = "key-load-delay";

/// A transition that has begun.
#[derive(Debug)]
pub(crate) struct Held {
    transition: Transition,
    master: String,
    replicas: Vec<String>,
}

/// Begins a transition of all replicas of a group, or only of the first.
pub(crate) fn begin(
    transition: Transition,
    cluster: &Cluster,
    group: &Group,
    rng: &mut Rng,
) -> Held {
    let count = if rng.u8(..3) == 0 { 1 } else { group.servers.len() };
    let replicas = group.servers[1..].iter().take(count).cloned().collect();
    let held = Held { transition, master: group.servers[0].clone(), replicas };
    let master = cluster.server(&held.master);
    let replicas: Vec<&Server> = held.replicas.iter().map(|it| cluster.server(it)).collect();
    let per_key_us = SNAPSHOT_US / master.info().map_or(0, |info| info.keys()).max(100);
    match transition {
        Transition::BrokenLink => held.set_cut(cluster, true),
        Transition::FullSync => {
            set(master, SAVE_DELAY, per_key_us);
            overrun_backlog(master, &replicas);
            replicas.iter().for_each(|replica| wait_for(replica, "master_sync_in_progress"));
        }
        Transition::Load => {
            replicas.iter().for_each(|replica| set(replica, LOAD_DELAY, per_key_us));
            overrun_backlog(master, &replicas);
            replicas.iter().for_each(|replica| wait_for(replica, "loading"));
        }
        Transition::Save => {
            set(master, SAVE_DELAY, per_key_us);
            say(&format!("BGSAVE: {:?}", master.call(&["BGSAVE"])));
        }
    }
    say(&format!("{held:?}"));
    sleep(Duration::from_millis(rng.u64(500..4000)));
    held
}

impl Held {
    /// Lets the group go on at its full speed.
    pub(crate) fn end(self, cluster: &Cluster) {
        match self.transition {
            Transition::BrokenLink => self.set_cut(cluster, false),
            Transition::FullSync | Transition::Save => {
                unset(cluster.server(&self.master), SAVE_DELAY)
            }
            Transition::Load => {
                self.replicas.iter().for_each(|it| unset(cluster.server(it), LOAD_DELAY))
            }
        }
    }

    fn set_cut(&self, cluster: &Cluster, is_cut: bool) {
        let replicas: Vec<&str> = self.replicas.iter().map(String::as_str).collect();
        cluster.set_cut(&replicas, Some(&self.master), is_cut);
    }
}

/// Redis 6.2 refuses CONFIG SET while it loads its data.
fn set(server: &Server, name: &str, value: u64) {
    let value = value.to_string();
    codis_testbed::eventually(name, || server.call(&["CONFIG", "SET", name, &value]).is_ok());
}

/// Ends a delay, also for the next start: the leader may have rewritten the file meanwhile.
fn unset(server: &Server, name: &str) {
    set(server, name, 0);
    let file = server.file("redis.conf");
    let text = std::fs::read_to_string(&file).unwrap_or_default();
    if text.contains(name) {
        let others = text.split_inclusive('\n').filter(|line| !line.starts_with(name));
        std::fs::write(&file, String::from_iter(others)).expect("the file can be written");
    }
}

/// Lets replicas miss more than their master's backlog holds. Messages are replicated, but are no
/// data.
fn overrun_backlog(master: &Server, replicas: &[&Server]) {
    replicas.iter().for_each(|replica| replica.freeze());
    let message = "x".repeat(100_000);
    let sent = master.call(&["CLIENT", "KILL", "TYPE", "replica"]).and_then(|_| {
        (0..8).try_for_each(|_| master.call(&["PUBLISH", "burst", &message]).map(drop))
    });
    say(&format!("the backlog of {} is overrun: {sent:?}", master.address()));
    replicas.iter().for_each(|replica| replica.thaw());
}

fn wait_for(server: &Server, flag: &str) {
    let began = Instant::now();
    while began.elapsed() < BEGIN_MAX && !server.info().is_ok_and(|info| info.number(flag) == 1) {
        sleep(Duration::from_millis(50));
    }
}
