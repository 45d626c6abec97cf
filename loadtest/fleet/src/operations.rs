//! What operators do, and what a command promises when it exits with 0.

use crate::clients::{Clients, Session};
use crate::cluster::{Cluster, last_lines, say};
use crate::distance;
use crate::operator::{self, POLL_INTERVAL};
use crate::plan::{Beside, Naming, Operation};
use crate::rules::{Checked, Rule};
use crate::status::Status;
use codis_testbed::Process;
use fastrand::Rng;
use std::fs;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// A move must mention evictions if its targets have evicted this many keys. A few may be due to
/// clients, just before or after it.
const EVICTIONS_UNTOLD_MAX: u64 = 100;

/// The groups of an episode. Faults and most operations are about `target`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Groups {
    /// A group with slots.
    pub(crate) source: u64,
    /// Another group.
    pub(crate) target: u64,
}

/// A command that runs in the background.
#[derive(Debug)]
pub(crate) struct Running {
    line: String,
    log: PathBuf,
    process: Process,
    promise: Promise,
    /// The status, and the evictions of each master, before the command.
    before: (Status, Vec<u64>),
}

/// How a command has ended without breaking a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done,
    /// It has failed for a reason outside the product, such as a full target.
    Blocked,
}

#[derive(Debug)]
enum Promise {
    /// The source has at most this many slots.
    Moved(Groups, usize),
    Balanced,
    Master(u64, String),
    Replica(u64, String),
}

/// Begins an operation. Those without a command to wait for are complete on return.
pub(crate) fn begin(
    operation: Operation,
    groups: Groups,
    cluster: &mut Cluster,
    status: &Status,
    rng: &mut Rng,
) -> Checked<Option<Running>> {
    let Groups { source, target: gid } = groups;
    let servers = &status.group(gid).servers;
    let replica = rng.choice(&servers[1..]).cloned();
    let sync = |address: String| {
        (format!("group sync --addr {address} --confirm"), Promise::Replica(gid, address))
    };
    let consent = cluster.consent();
    let (line, promise) = match (operation, replica) {
        (Operation::Migrate, _) => {
            let has = status.slot_count(source);
            let count = (has * rng.usize(1..=3)).div_ceil(4);
            let which = format!("--from-gid {source} --to-gid {gid} --count {count}");
            (format!("slots migrate {which} {consent} --wait"), Promise::Moved(groups, has - count))
        }
        (Operation::Drain, _) => {
            (format!("group drain --gid {source} {consent} --wait"), Promise::Moved(groups, 0))
        }
        (Operation::Rebalance, _) => {
            let by = ["slots", "keys", "bytes"][rng.usize(..3)];
            (format!("slots rebalance --by {by} {consent} --wait"), Promise::Balanced)
        }
        (Operation::Promote, Some(address)) => {
            (format!("group promote --gid {gid} --addr {address}"), Promise::Master(gid, address))
        }
        (Operation::Sync, Some(address)) => sync(address),
        (Operation::RemoveReplica, Some(address))
            if servers.len() > 2
                || !(cluster.setup.write_acks || cluster.setup.replication.min_replicas) =>
        {
            cluster.must(&format!("group del --gid {gid} --addr {address} --confirm"))?;
            let server = cluster.server_mut(&address);
            server.note_evictions();
            server.kill();
            server.removed = true;
            return Ok(None);
        }
        (Operation::RedisFailover, Some(address)) => {
            // A master knows its replicas by what they announce.
            let ip = match cluster.setup.naming {
                Naming::Announced => cluster.server(&address).host_name(),
                Naming::Ip | Naming::Names => cluster.server(&address).host.ip(),
            };
            let command = ["FAILOVER", "TO", &ip, "6379", "TIMEOUT", "5000"];
            let reply = cluster.server(&servers[0]).call(&command);
            say(&format!("{} gets FAILOVER TO {ip}: {reply:?}", servers[0]));
            sleep(Duration::from_secs(1));
            return Ok(None);
        }
        // This includes operations for which the group has too few replicas.
        _ => {
            let address = cluster.start_server(gid, cluster.server(&servers[0]).release);
            cluster.must(&format!("group add --gid {gid} --addr {address}"))?;
            sync(address)
        }
    };
    let before = (status.clone(), evictions(cluster, status));
    say(&format!("codis-admin {line}"));
    let log = cluster.folder.join(format!("command-{operation:?}"));
    let process = cluster.spawn(&line, &log);
    Ok(Some(Running { line, log, process, promise, before }))
}

/// Runs an operation in one of these groups while slots move. Returns that group if it has got
/// another master.
pub(crate) fn run_beside(
    Beside { operation, after, choices }: Beside,
    gids: &[u64],
    cluster: &mut Cluster,
    status: &Status,
) -> Checked<Option<u64>> {
    let rng = &mut Rng::with_seed(choices);
    let gid = gids[rng.usize(..gids.len())];
    // Without a replica, each operation would add one.
    if status.group(gid).servers.len() < 2 && operation != Operation::AddReplica {
        return Ok(None);
    }
    sleep(after);
    let running = begin(operation, Groups { source: gid, target: gid }, cluster, status, rng)?;
    running.map(|running| running.finish(cluster)).transpose()?;
    Ok((operation == Operation::Promote).then_some(gid))
}

fn evictions(cluster: &Cluster, status: &Status) -> Vec<u64> {
    status.groups.iter().map(|group| cluster.server(&group.servers[0]).evicted()).collect()
}

impl Running {
    /// Waits until the command ends, and returns whether it has succeeded.
    pub(crate) fn wait(&mut self, cluster: &Cluster) -> Checked<bool> {
        let (began, mut polled) = (Instant::now(), Instant::now());
        let exit = loop {
            if let Some(exit) = self.process.ended() {
                break exit;
            }
            if began.elapsed() > distance::patience(&cluster.setup) {
                let (line, output) = (&self.line, last_lines(&self.process.printed()));
                return Err(Rule::OperationsEnd.broken(format!("`{line}` does not end: {output}")));
            }
            if polled.elapsed() > 4 * POLL_INTERVAL {
                operator::unblock_moves(cluster, &cluster.status()?);
                polled = Instant::now();
            }
            sleep(Duration::from_millis(5));
        };
        let output = last_lines(&self.process.printed());
        say(&format!("the command ends with {}: {output}", exit.code().unwrap_or(-1)));
        Ok(exit.success())
    }

    /// Waits for a command that no fault disturbs, and checks its result.
    pub(crate) fn finish(mut self, cluster: &Cluster) -> Checked<Outcome> {
        let (began, patience) = (Instant::now(), distance::patience(&cluster.setup));
        let mut attempts_left = 3;
        while !self.wait(cluster)? {
            if self.has_obstacle(cluster) {
                return Ok(Outcome::Blocked);
            }
            // The table of operations refuses a promotion during a handover.
            let is_refused = self.process.printed().contains(" is under way");
            attempts_left -= u32::from(!is_refused || began.elapsed() > patience);
            if attempts_left == 0 {
                let (line, output) = (&self.line, last_lines(&self.process.printed()));
                return Err(Rule::OperationsEnd.broken(format!("`{line}` fails: {output}")));
            }
            // On a busy machine, a barrier may miss its deadline.
            sleep(Duration::from_secs(1));
            self.process = cluster.spawn(&self.line, &self.log);
        }
        self.check_promise(cluster).map(|()| Outcome::Done)
    }

    fn has_obstacle(&self, cluster: &Cluster) -> bool {
        let status = &self.before.0;
        let gids = || status.groups.iter().map(|group| group.gid);
        let blocks = |from| gids().any(|to| operator::has_obstacle(cluster, status, from, to));
        match self.promise {
            Promise::Moved(groups, _) => blocks(groups.source),
            Promise::Balanced => gids().any(blocks),
            // No replica could follow it, and writes need one.
            Promise::Master(gid, ref new) => {
                let release = |address: &String| cluster.server(address).release;
                let mut others = status.group(gid).servers.iter().filter(|it| *it != new);
                (cluster.setup.write_acks || cluster.setup.replication.min_replicas)
                    && !others.any(|other| release(other).reads(release(new)))
                    && self.process.printed().contains("for lack of replicas")
            }
            Promise::Replica(..) => false,
        }
    }

    fn check_promise(&self, cluster: &Cluster) -> Checked {
        let (before, evicted_before) = &self.before;
        let evicted = evictions(cluster, before);
        let status = cluster.status()?;
        let broken = |how: &str| Rule::HonestExit.broken(format!("after `{}`, {how}", self.line));
        let is_kept = match &self.promise {
            Promise::Moved(groups, left) => status.slot_count(groups.source) <= *left,
            Promise::Balanced => status.slots.iter().all(|slot| slot.target.is_none()),
            Promise::Master(gid, address) => status.master(*gid) == address,
            Promise::Replica(gid, address) => {
                let info = cluster.server(address).info();
                let master = cluster.server(before.master(*gid)).host_name();
                info.is_ok_and(|info| info.text("master_host") == master)
            }
        };
        if !is_kept {
            return Err(broken(&format!("this does not hold: {:?}", self.promise)));
        }
        // The other commands may run beside a move, which has to warn.
        let moves = matches!(self.promise, Promise::Moved(..) | Promise::Balanced);
        for (place, group) in before.groups.iter().enumerate().filter(|_| moves) {
            let count = evicted[place].saturating_sub(evicted_before[place]);
            // A move of a few slots may be over before the target evicts anything.
            let is_target = status.slot_count(group.gid) > before.slot_count(group.gid) + 64;
            if is_target
                && count > EVICTIONS_UNTOLD_MAX
                && !self.process.printed().contains("evict")
            {
                let how = format!("group {} has evicted {count} keys without a warning", group.gid);
                return Err(broken(&how));
            }
        }
        Ok(())
    }
}

/// Takes a backup, flushes all keys by accident, and restores the backup as Redis's manual says.
/// Returns the moment before the backup.
pub(crate) fn restore_dump(
    cluster: &mut Cluster,
    clients: &Clients,
    rng: &mut Rng,
) -> Checked<Instant> {
    let healed = operator::heal(cluster, clients)?;
    let masters = healed.status.groups.iter().map(|group| &group.servers[0]);
    for master in masters.clone().map(|address| cluster.server(address)) {
        master.save();
        fs::copy(master.file("dump.rdb"), master.file("backup.rdb")).expect("it has saved");
    }
    let reply = Session::to(&cluster.proxies[0].address).call(&["FLUSHALL"]);
    say(&format!("the masters have a backup; FLUSHALL: {reply:?}"));
    sleep(Duration::from_secs(2));
    for address in masters {
        let master = cluster.server_mut(address);
        master.note_evictions();
        master.kill();
        fs::rename(master.file("backup.rdb"), master.file("dump.rdb")).expect("it is there");
        // Otherwise Redis would replace the backup with the data of that server.
        master.remove_replicaof();
        // The failover may begin before it is back.
        sleep(Duration::from_millis(rng.u64(..1000)));
        master.start();
        say(&format!("{address} has restarted with its backup"));
    }
    Ok(healed.at)
}
