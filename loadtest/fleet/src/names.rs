//! Faults of host names: servers that restart at other addresses, and a name server that fails.

use crate::clients::Session;
use crate::cluster::{Cluster, kill, relaunch, say};
use crate::faults::{Damage, Strike, Survives, on_disk};
use crate::operator::{self, POLL_INTERVAL};
use crate::plan::{Addresses, Disk, Fault, Move, Victim};
use crate::rules::{Checked, PATIENCE, Rule};
use crate::server::Server;
use crate::status::{Group, Status};
use fastrand::Rng;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// How long a product that may need an operator gets to heal without one.
const UNATTENDED_MAX: Duration = Duration::from_secs(15);

/// Restarts servers at other addresses, and lets their names follow. Also returns how long the
/// product then took to heal, if it did by itself. Clients write all the time.
pub(crate) fn move_servers(
    cluster: &mut Cluster,
    status: &Status,
    how: Move,
) -> Checked<(Vec<Damage>, Option<Duration>)> {
    let rng = &mut Rng::with_seed(how.choices);
    let mut moved: Vec<&String> = status.groups.iter().flat_map(|group| &group.servers).collect();
    rng.shuffle(&mut moved);
    moved.truncate(if how.is_of_all { usize::MAX } else { 2 });
    let from_disk = on_disk(&cluster.setup, how.disk);
    restart(cluster, &moved, how);
    let began = Instant::now();
    rng.shuffle(&mut moved);
    let steps = moved.chunks(if how.is_staggered { 1 } else { moved.len() });
    let count = steps.len() as u32;
    for (step, addresses) in (1..).zip(steps) {
        sleep((how.late * step / count).saturating_sub(began.elapsed()));
        let entry = |it: &Server| (it.host_name(), it.host.ip());
        let entries: Vec<_> = addresses.iter().map(|it| entry(cluster.server(it))).collect();
        say(&format!("names are right: {entries:?}"));
        cluster.names.lock().set(entries);
    }
    let until = (!cluster.setup.config_renamed).then(Instant::now);
    let took = heal_unattended(cluster, how)?;
    // A new leader has no connection of the time before.
    cluster.members.iter_mut().for_each(kill);
    cluster.members.iter_mut().for_each(relaunch);
    sleep(Duration::from_secs(3));
    let damage = |group: &Group| {
        let is_moved = |server: &String| moved.contains(&server);
        // Without CONFIG, nothing can keep replicas from copying a master that has restarted.
        let is_whole = group.servers.iter().all(is_moved) || cluster.setup.config_renamed;
        let survives = if is_whole { from_disk } else { Survives::Replicated };
        let destroys = !matches!(from_disk, Survives::Appended(_));
        is_moved(&group.servers[0]).then_some(Damage { gid: group.gid, survives, until, destroys })
    };
    Ok((status.groups.iter().filter_map(damage).collect(), took))
}

fn restart(cluster: &mut Cluster, moved: &[&String], how: Move) {
    let hosts = Vec::from_iter(moved.iter().map(|_| cluster.network.host()));
    let mut servers: Vec<&mut Server> =
        cluster.servers.iter_mut().filter(|it| moved.contains(&&it.address())).collect();
    servers.sort_by_key(|server| moved.iter().position(|it| **it == server.address()));
    servers.iter_mut().for_each(|server| server.note_evictions());
    // Nothing may react to the death of another server.
    servers.iter().for_each(|server| server.freeze());
    servers.iter_mut().for_each(|server| server.kill());
    for next in (1..servers.len()).filter(|_| how.addresses != Addresses::New) {
        let [one, other] = servers.get_disjoint_mut([next - 1, next]).expect("they are two");
        std::mem::swap(&mut one.host, &mut other.host);
    }
    let new = match how.addresses {
        Addresses::New => servers.len(),
        Addresses::Swapped => 0,
        Addresses::Reused => 1,
    };
    servers.iter_mut().zip(hosts).take(new).for_each(|(server, host)| server.host = host);
    for server in servers {
        if how.disk == Disk::Lost {
            server.lose_data_files();
        }
        say(&format!("{} starts at {}", server.address(), server.host.ip()));
        server.start();
    }
}

/// Waits for a healthy product. Returns how long that took; `None` if it may need an operator.
fn heal_unattended(cluster: &Cluster, how: Move) -> Checked<Option<Duration>> {
    let began = Instant::now();
    let is_bound_to_heal = cluster.setup.restarts_unattended(how);
    loop {
        let status = cluster.status()?;
        match operator::health(cluster, &status) {
            Ok(()) => return Ok(Some(began.elapsed())),
            Err(_) if !is_bound_to_heal && began.elapsed() > UNATTENDED_MAX => return Ok(None),
            // A busy disk has delayed its last writes. The leader would sync it some minutes later.
            Err(_) if status.reports(&["it is kept for 5 minutes"]) => return Ok(None),
            Err(why) if began.elapsed() > PATIENCE => {
                return Err(Rule::Names.broken(format!("{why}; status says {:?}", status.problems)));
            }
            Err(_) => sleep(POLL_INTERVAL),
        }
    }
}

/// Stops the name server until `status` reports that. New connections must still work.
pub(crate) fn stop_name_server(
    cluster: &mut Cluster,
    status: &Status,
    kills_master: bool,
) -> Checked<Vec<Damage>> {
    say("the name server is down");
    cluster.names.lock().set_down(true);
    let began = Instant::now();
    while !cluster.status()?.reports(&["cannot be resolved at"]) {
        if began.elapsed() > PATIENCE {
            return Err(Rule::Names.broken("status does not report the name server"));
        }
        sleep(POLL_INTERVAL);
    }
    for proxy in &cluster.proxies {
        let popped = Session::to(&proxy.address).call(&["BLPOP", "no list", "0.01"]);
        popped.map_err(|error| Rule::Names.broken(format!("BLPOP fails: {error}")))?;
    }
    let (gid, rng) = (status.groups[0].gid, &mut Rng::with_seed(0));
    let damages = match kills_master {
        true => Strike { cluster, status, gid, is_alone: true, rng }
            .run(Fault::Kill(Victim::Master, Disk::Kept))?,
        false => Vec::new(),
    };
    say("the name server is back");
    cluster.names.lock().set_down(false);
    Ok(damages)
}
