//! Models of those that write to servers: proxies and migrators.

use std::sync::Arc;
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_state::own_replicas;
use pb::command::Change;
use tokio::time::{Instant, sleep};

use super::model::{COPIES_FROM, Shared, majority, pause, say, thawed};
use super::model_defects::Broken;
use super::model_history::Write;
use super::model_member::ModelMember;
use super::model_server::ModelServer;
use crate::leader::member::Member;
use crate::moves::{Exclusion, Moment};

/// The maximum lifetime of a process of a copied proxy.
const COPY_MS_MAX: u64 = 8_000;

/// A proxy. It writes to the master that its topology names, one write at a time, and acknowledges
/// topologies. It may freeze at any point.
pub(super) async fn run_proxy(world: Shared, token: &'static str, process: u64) {
    let mut topology = pb::Topology::default();
    loop {
        let newest = world.lock().state.topology().clone();
        pause(&world).await;
        if newest.epoch > topology.epoch {
            topology = newest;
            let acked = pb::proxy_ack::Acked { process, epoch: topology.epoch, start_unix_ms: 0 };
            let change = pb::ProxyAck { proxies: [(token.to_owned(), acked)].into() };
            let world = Arc::clone(&world);
            tokio::spawn(async move {
                majority(&world).await;
                world.lock().apply(Change::ProxyAck(change), 0);
            });
        }
        if !topology.slots[0].locked {
            write(&world, process, topology.epoch, &topology.groups[0]).await;
        }
        let pace = world.lock().pace;
        sleep(pace).await;
    }
}

/// Processes that were started, one after the other, from a copy of a proxy's data directory and
/// cannot reach the group. Each uses an old topology for as long as it runs, and the group does not
/// know about it.
pub(super) async fn run_copies(world: Shared) {
    loop {
        let (topology, process, life) = {
            let mut world = world.lock();
            let process = COPIES_FROM + world.number();
            (world.state.topology().clone(), process, world.random.u64(..COPY_MS_MAX))
        };
        let end = Instant::now() + Duration::from_millis(life);
        while Instant::now() < end {
            if !topology.slots[0].locked {
                write(&world, process, topology.epoch, &topology.groups[0]).await;
            }
            let pace = world.lock().pace;
            sleep(pace).await;
        }
    }
}

/// Connects and writes. The write is acknowledged if the server accepted it.
async fn write(world: &Shared, process: u64, epoch: u64, group: &pb::TopologyGroup) {
    let master = &group.master;
    thawed(world, master).await;
    let (write, fence, run, waits) = {
        let mut world = world.lock();
        let number = world.number();
        let server = world.servers.get_mut(master).expect("servers stay");
        let is_unknown = group.checks_run && group.run_id != server.run.to_string();
        if server.dead || server.rejects || (group.guarded || is_unknown) && !server.is_admitted() {
            return;
        }
        server.connections.push((process, epoch, number));
        let (fence, run) =
            (server.history.reserved().marks.fence.max(server.fence_copy), server.run);
        let is_admitted = world.broken == Broken::Copies && process > COPIES_FROM;
        (
            number,
            if is_admitted { 0 } else { fence },
            run,
            world.waits_for_replica || group.write_acks > 0,
        )
    };
    pause(world).await;
    let mut confirmed = None;
    if epoch >= fence {
        let hangs = |server: &ModelServer| {
            server.shuts_down && server.connections.iter().any(|(_, _, number)| *number == write)
        };
        while hangs(&world.lock().servers[master]) {
            sleep(Duration::from_millis(10)).await;
        }
        thawed(world, master).await;
        let mut world = world.lock();
        let server = world.servers.get_mut(master).expect("servers stay");
        let alive = server.connections.iter().any(|(_, _, number)| *number == write);
        if alive && server.follows.is_none() && !server.dead {
            let mut last = server.history.push(Write::Client(write));
            if waits {
                let acks = server.history.reserved().acks;
                last = server.history.push(Write::Acks(acks + 1));
            }
            confirmed = Some(last);
        }
    }
    if let Some(last) = confirmed
        && (!waits || reaches_replica(world, group, run, last).await)
    {
        say(|| format!("ack {write} {master}"));
        world.lock().acknowledged.push(write);
    }
    let mut world = world.lock();
    let server = world.servers.get_mut(master).expect("servers stay");
    server.connections.retain(|(_, _, number)| *number != write);
}

/// Waits until a replica that counts has a write, as a proxy does. `last` is the number that was
/// incremented after it: its place and id. Returns whether a replica received it in time.
async fn reaches_replica(
    world: &Shared,
    group: &pb::TopologyGroup,
    run: u64,
    last: (usize, u64),
) -> bool {
    let pace = world.lock().pace.max(Duration::from_millis(5));
    let end = Instant::now() + Duration::from_millis(500);
    while Instant::now() < end {
        sleep(pace).await;
        let world = world.lock();
        let of = &world.servers[&group.master];
        if of.run != run || of.dead || of.frozen || of.follows.is_some() {
            return false;
        }
        let has = |server: &ModelServer| server.is_linked_to(of) && server.history.has(last);
        let mut listed = of.listed.clone();
        listed.sort_by_key(|(_, offset)| *offset);
        let names = Vec::from_iter(listed.into_iter().map(|(name, _)| name));
        let own = group.own_replicas.as_ref().map(|own| own_replicas::counted(own, &names));
        let counts = |place: usize| own.as_ref().is_none_or(|own| own[place]);
        if names.iter().enumerate().any(|(place, it)| counts(place) && has(&world.servers[it])) {
            return true;
        }
    }
    world.lock().broken == Broken::Leave
}

/// The migrator of a leader. Data that it moves to the master that it has seen is gone from the
/// source. It relies on that view for as long as it is admitted, and may freeze at any point.
pub(super) async fn run_mover(member: ModelMember, exclusion: &Exclusion) {
    loop {
        let moment = exclusion.moment();
        let master = member.read_linearizable(|state| {
            let group = &state.groups[&1];
            group.promotion.is_none().then(|| group.servers[0].address.clone())
        });
        if let Ok(Some(master)) = master.await {
            move_some(&member, exclusion, &moment, &master).await;
        }
        sleep(Duration::from_millis(5)).await;
    }
}

async fn move_some(member: &ModelMember, exclusion: &Exclusion, moment: &Moment, master: &str) {
    let (world, term) = (&member.world, member.id);
    thawed(world, master).await;
    let number = {
        let mut world = world.lock();
        let number = world.number();
        let server = world.servers.get_mut(master).expect("servers stay");
        server.movers.push((term, number));
        if server.follows.is_some() || !server.keep_movers_off(term) {
            return;
        }
        number
    };
    for _ in 0..20 {
        let Some(_inside) = exclusion.enter(moment, [1, 1]) else { return };
        pause(world).await;
        thawed(world, master).await;
        let mut world = world.lock();
        let write = world.number();
        let server = world.servers.get_mut(master).expect("servers stay");
        if server.follows.is_some() || !server.movers.contains(&(term, number)) {
            return;
        }
        server.history.push(Write::Client(write));
        world.acknowledged.push(write);
    }
}
