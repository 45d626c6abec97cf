//! Waits until the product is healthy, and does what `status` asks of an operator.
//!
//! The servers are asked directly, so a product that is wrong about its health is not believed.

use crate::clients::{Clients, Session};
use crate::cluster::{Cluster, say};
use crate::distance;
use crate::plan::Memory;
use crate::rules::{Checked, Rule};
use crate::server::{Info, Server};
use crate::status::{Group, Status, slot_of};
use codis_testbed::Value;
use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// How long the operator leaves a problem to the product, and waits after each remedy.
pub(crate) const HESITATION: Duration = Duration::from_secs(4);

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A healthy product.
#[derive(Debug)]
pub(crate) struct Healed {
    pub(crate) status: Status,
    /// Every write that was acknowledged before this moment is on all servers of its group.
    pub(crate) at: Instant,
    /// The replication id of each group's master. Each change of master changes it.
    pub(crate) replication_ids: BTreeMap<u64, String>,
    /// How often the operator had to act.
    pub(crate) remedies: u64,
    /// The groups whose master the operator has chosen by force.
    pub(crate) forced: Vec<u64>,
}

/// Pauses the clients, and waits until every group serves and replicates and no slot moves.
pub(crate) fn heal(cluster: &mut Cluster, clients: &Clients) -> Checked<Healed> {
    clients.pause();
    let (began, mut acted) = (Instant::now(), Instant::now());
    let patience = distance::patience(&cluster.setup);
    let (mut remedies, mut forced, mut healthy_since) = (0, Vec::new(), None);
    loop {
        let (at, are_idle) = (Instant::now(), clients.are_idle());
        let status = cluster.status()?;
        upgrade_replicas(cluster, &status);
        let found = match are_idle {
            true => health(cluster, &status),
            false => Err("a client's request gets no reply".to_owned()),
        };
        match found {
            // The next fault should find a product that knows that it is healthy. Some problems,
            // such as a full server, never end.
            Ok(())
                if status.passes || healthy_since.get_or_insert(at).elapsed() > HESITATION / 2 =>
            {
                let id = |group: &Group| {
                    let info = cluster.server(&group.servers[0]).info();
                    let id = info.map(|info| info.text("master_replid").to_owned());
                    (group.gid, id.unwrap_or_default())
                };
                let replication_ids = status.groups.iter().map(id).collect();
                return Ok(Healed { status, at, replication_ids, remedies, forced });
            }
            Ok(()) => {}
            Err(problem) if began.elapsed() > patience + HESITATION * remedies.min(5) as u32 => {
                let problems = &status.problems;
                return Err(Rule::Heals.broken(format!("{problem}; status says {problems:?}")));
            }
            Err(problem) if acted.elapsed() > HESITATION => {
                say(&format!("waiting: {problem}; status says {:?}", status.problems));
                remedies += u64::from(unblock_moves(cluster, &status));
                for group in &status.groups {
                    remedies += u64::from(repair(cluster, &status, group, &mut forced));
                }
                (acted, healthy_since) = (Instant::now(), None);
            }
            Err(_) => healthy_since = None,
        }
        sleep(POLL_INTERVAL);
    }
}

/// The first thing that is wrong.
pub(crate) fn health(cluster: &Cluster, status: &Status) -> Result<(), String> {
    for group in &status.groups {
        replicates(cluster, group)?;
    }
    if let Some(slot) = status.slots.iter().position(|slot| slot.target.is_some()) {
        return Err(format!("the move of slot {slot} does not end"));
    }
    // The product may keep old copies for good, if it says so.
    let leftovers = status.slots.iter().position(|slot| slot.has_leftovers);
    if let Some(slot) = leftovers.filter(|_| !status.reports(&["copies"])) {
        return Err(format!("the leftovers of slot {slot} are not removed"));
    }
    let keys: Vec<_> = status.groups.iter().filter_map(|group| status.key_in(group.gid)).collect();
    for proxy in &cluster.proxies {
        let mut session = Session::to(&proxy.address);
        for key in &keys {
            match session.call(&["SET", key, "x"]) {
                Err(error) if error.contains("OOM") && cluster.setup.may_run_out_of_memory() => {}
                Err(error) => return Err(format!("{} answers {error}", proxy.address)),
                Ok(_) => {}
            }
        }
    }
    Ok(())
}

pub(crate) fn follows(replica: &Info, master: &Server) -> bool {
    replica.text("master_host") == master.host_name() && replica.text("master_link_status") == "up"
}

/// Whether all servers of a group have what its master has now, also in their append-only files.
fn replicates(cluster: &Cluster, group: &Group) -> Result<(), String> {
    let master = cluster.server(&group.servers[0]);
    let leading = master.info()?;
    if leading.text("role") != "master" || leading.text("master_failover_state") != "no-failover" {
        return Err(format!("{} does not act as a master", master.address()));
    }
    for address in &group.servers {
        let server = cluster.server(address);
        let mut info = server.info()?;
        if *address != master.address() && !follows(&info, master) {
            return Err(format!("{address} does not follow its master {}", master.address()));
        }
        let lags = |info: &Info| {
            info.text("master_replid") != leading.text("master_replid")
                || info.number("master_repl_offset") < leading.number("master_repl_offset")
        };
        if lags(&info) {
            sleep(Duration::from_millis(50) + distance::delay(&cluster.setup));
            info = server.info()?;
        }
        let busy = ["loading", "aof_rewrite_in_progress", "aof_rewrite_scheduled"];
        if lags(&info) || busy.iter().any(|field| info.number(field) > 0) {
            return Err(format!("{address} does not catch up"));
        }
    }
    if let Some(address) = group.out_of_sync.first() {
        return Err(format!("{address} does not join the in-sync set"));
    }
    match group.is_changing {
        true => Err(format!("the change of the master of group {} does not end", group.gid)),
        false => Ok(()),
    }
}

/// Redis does not support a replica that is older than its master, so the upgrade must go on.
fn upgrade_replicas(cluster: &mut Cluster, status: &Status) {
    for group in &status.groups {
        let release = cluster.server(&group.servers[0]).release;
        let program = cluster.installed.program(release).to_owned();
        for address in &group.servers[1..] {
            // The operator does not erase a server that has more than its master.
            if !cluster.server(address).release.reads(release)
                && is_serving(cluster, status, group)
                && !has_much_more(cluster, status, group, address)
                // A failover may have made it the master that has just answered.
                && cluster.status().is_ok_and(|now| now.master(group.gid) == group.servers[0])
            {
                say(&format!("the operator upgrades {address} to {release}"));
                cluster.discarded.lock().push(group.gid);
                cluster.server_mut(address).upgrade(release, &program);
            }
        }
    }
}

/// Whether the group's master answers reads through a proxy, as far as that can be known.
fn is_serving(cluster: &Cluster, status: &Status, group: &Group) -> bool {
    let read = |key: String| Session::to(&cluster.proxies[0].address).call(&["GET", &key]).is_ok();
    let master = cluster.server(&group.servers[0]).info();
    master.is_ok_and(|info| info.text("role") == "master")
        && status.key_in(group.gid).is_none_or(read)
}

/// Whether a server has many more of its group's keys than the master. An old snapshot may also
/// have keys that have moved away since.
fn has_much_more(cluster: &Cluster, status: &Status, group: &Group, address: &str) -> bool {
    let is_own = |key: &&Value| status.slots[slot_of(&key.text())].gid == group.gid;
    let keys = |address: &str| {
        let all = cluster.server(address).call(&["KEYS", "*"]);
        all.map(|all| all.items().iter().filter(is_own).count())
    };
    matches!((keys(address), keys(&group.servers[0])), (Ok(one), Ok(other)) if one > 2 * other + 4)
}

/// The first of the servers with the newest data. Ticks find the history, and offsets decide within
/// it, because a full server evicts its tick.
fn newest<'a>(cluster: &Cluster, servers: &'a [String]) -> Option<&'a String> {
    let position = |address: &String| {
        let info = cluster.server(address).info().ok()?;
        Some((info.text("master_replid").to_owned(), info.number("master_repl_offset")))
    };
    let dated = servers.iter().rev().max_by_key(|address| cluster.server(address).tick())?;
    let (history, _) = position(dated)?;
    servers.iter().rev().max_by_key(|address| position(address).filter(|(id, _)| *id == history))
}

/// Checks that `status` warns of each replica that would follow its first master after a restart,
/// and accepts that risk.
pub(crate) fn acknowledge_restarts(cluster: &Cluster, status: &Status) -> Checked {
    for address in status.groups.iter().flat_map(|group| &group.servers[1..]) {
        let warns = |it: &String| it.contains(address) && it.contains("after a restart");
        if !status.problems.iter().any(warns) {
            let how = format!("{address} starts as a replica; status says {:?}", status.problems);
            return Err(Rule::Restarts.broken(how));
        }
        cluster.must(&format!("group acknowledge --addr {address}"))?;
    }
    Ok(())
}

/// Checks that `status` says so if `write_acks` cannot hold, and accepts all risks of the setup.
pub(crate) fn acknowledge_risks(cluster: &Cluster, status: &Status, is_first: bool) -> Checked {
    let codes = &status.risks;
    let is_void = cluster.setup.write_acks && cluster.setup.config_renamed;
    if is_first && is_void != codes.iter().any(|code| code == "WriteAcksUnprotected") {
        return Err(Rule::NamedLoss.broken(format!("status reports the risks {codes:?}")));
    }
    codes.iter().try_for_each(|code| cluster.must(&format!("risk acknowledge --code {code}")))
}

/// Syncs or promotes a server if `status` asks for a decision. Returns whether it did.
fn repair(cluster: &Cluster, status: &Status, group: &Group, forced: &mut Vec<u64>) -> bool {
    let (gid, master) = (group.gid, &group.servers[0]);
    // Nobody can choose between servers before they have loaded their data.
    let is_ready =
        |it: &String| cluster.server(it).info().is_ok_and(|it| it.number("loading") == 0);
    if !group.servers.iter().all(is_ready) {
        return false;
    }
    let fuller = group.servers.iter().filter(|one| has_much_more(cluster, status, group, one));
    let fuller = Vec::from_iter(fuller.cloned());
    let is_asked = group.servers[1..].iter().any(|it| status.offered("promote", it).is_some());
    // No read can show this for a group without slots.
    let is_stuck =
        || status.reports(&[master, "serves no clients"]) || !is_serving(cluster, status, group);
    let chosen = match newest(cluster, &fuller) {
        Some(fuller) => (status.reports(&[fuller]) || is_asked).then_some(fuller),
        None if is_asked && is_stuck() => newest(cluster, &group.servers),
        None => None,
    };
    let Some(address) = chosen else { return sync_left_alone(cluster, status, group) };
    if address == master {
        // Without the replicas that hold it up, a restarted master is admitted.
        let offers =
            group.servers[1..].iter().filter_map(|it| Some((it, status.offered("del", it)?)));
        let offers: Vec<_> = offers.collect();
        for (replica, line) in &offers {
            run_offered(cluster, line);
            cluster.run(&format!("group add --gid {gid} --addr {replica}"));
        }
        if offers.is_empty() {
            return false;
        }
    } else if let Some(line) = status.offered("promote", address) {
        run_offered(cluster, line);
    } else {
        // The operator has found out that the master lacks much data.
        cluster.run(&format!("group promote --gid {gid} --addr {address} --force"));
    }
    cluster.discarded.lock().push(gid);
    forced.push(gid);
    true
}

/// Runs a command exactly as `status` has printed it. The product may have moved on meanwhile, so
/// it can be refused.
fn run_offered(cluster: &Cluster, line: &str) {
    let ran = cluster.run(line);
    let is_incomplete = ran.code == Some(2) || ran.err.contains("--confirm");
    assert!(!is_incomplete, "status offers `{line}`, which is incomplete: {}", ran.err);
}

/// Syncs the servers that `status` leaves to the operator. Returns whether there were any.
pub(crate) fn sync_left_alone(cluster: &Cluster, status: &Status, group: &Group) -> bool {
    let master = cluster.server(&group.servers[0]);
    let is_left_alone = |address: &&String| {
        // A kept server may have started as a replica of its successor, which refuses it.
        let strays = |info: Info| match status.reports(&[address, "it is kept"]) {
            true => !follows(&info, master),
            false => info.text("master_host") != master.host_name(),
        };
        let is_asked = status.offered("sync", address).is_some()
            || status.reports(&[address, "synced"])
            || status.reports(&[address, "sync it"]);
        is_asked && cluster.server(address).info().is_ok_and(strays)
    };
    let left_alone: Vec<&String> = group.servers[1..].iter().filter(is_left_alone).collect();
    for address in &left_alone {
        // Only a cache may have failed over without the writes of such a server.
        if cluster.setup.is_cache() {
            cluster.discarded.lock().push(group.gid);
        }
        match status.offered("sync", address).filter(|line| line.ends_with("--confirm")) {
            Some(line) => run_offered(cluster, line),
            // A sync that has failed is repeated.
            None => drop(cluster.run(&format!("group sync --addr {address} --confirm"))),
        }
    }
    !left_alone.is_empty()
}

/// Whether keys may be unable to move between two groups, whatever the product does.
pub(crate) fn has_obstacle(cluster: &Cluster, status: &Status, source: u64, target: u64) -> bool {
    let release = |gid| cluster.server(status.master(gid)).release;
    cluster.setup.may_run_out_of_memory() || !release(target).reads(release(source))
}

/// Agrees to the evictions for which a move waits. Returns whether one did.
pub(crate) fn allow_evictions(cluster: &Cluster, status: &Status) -> bool {
    let asks = status.slots.iter().find(|slot| slot.failure.contains("would have to evict keys"));
    let target = asks.filter(|_| cluster.setup.memory != Memory::Roomy).and_then(|it| it.target);
    target
        .inspect(|gid| drop(cluster.run(&format!("operation allow-eviction --gid {gid}"))))
        .is_some()
}

/// Helps a move that says that it waits: cancels the moves if it has an obstacle, or else allows
/// evictions. Returns whether it did.
pub(crate) fn unblock_moves(cluster: &Cluster, status: &Status) -> bool {
    let blocked = status.slots.iter().find(|slot| {
        !slot.failure.is_empty()
            && slot.target.is_some_and(|target| has_obstacle(cluster, status, slot.gid, target))
    });
    if let Some(slot) = blocked {
        say(&format!("a move waits: {}", slot.failure));
        cluster.run("slots cancel --beg 0 --end 1023");
    }
    blocked.is_some() || allow_evictions(cluster, status)
}
