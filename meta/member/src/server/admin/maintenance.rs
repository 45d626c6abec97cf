//! Says what runs on a machine, whether it may stop, and whether it is back.

use std::collections::BTreeSet;
use std::time::Duration;

use codis_problems::{Problem, problem};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_raft::Progress;
use codis_raft::node::{Gone, Node};
use codis_reconcile::Machines;
use codis_service::address;
use codis_state::{maintenance, server_address};
use tokio::time::{Instant, sleep};
use tonic::{Request, Status};

use super::problems::some_of;
use crate::clock::time_text;
use crate::server::serving::Serving;
use crate::server::shape::stops;
use crate::server::shape::world::{Looks, World};
use crate::server::survival::Surroundings;

const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The product's name for a machine that an operator has named. The address of a server stays.
fn resolved(machines: &Machines, name: &str) -> String {
    server_address(name).unwrap_or_else(|_| machines.of(&address::join(name, 1)).to_owned())
}

/// What runs on a machine now, and what did when its maintenance began.
fn processes(
    (data, raft): (&pb::State, &codis_raft::Status),
    machines: &Machines,
    name: &str,
) -> Result<pb::Maintenance, Status> {
    let machine = resolved(machines, name);
    let mut known = data.maintenances.values();
    let known = known.find(|it| it.machine == name || resolved(machines, &it.machine) == machine);
    let new = pb::Maintenance { machine: name.to_owned(), ..Default::default() };
    let mut found = known.cloned().unwrap_or(new);
    let is_there = |address: &str| machines.of(address) == machine;
    let servers = data.groups.values().flat_map(|it| &it.servers).map(|it| &it.address);
    let servers = servers.chain(data.spares.keys());
    let own = servers.clone().filter(|it| **it == machine || is_there(it));
    add(&mut found.servers, own.cloned());
    add(&mut found.members, raft.addresses.iter().filter(|it| is_there(it.1)).map(|it| *it.0));
    let online = data.proxies.values().filter(|it| it.presence() == pb::Presence::Online);
    let own = online.filter(|it| is_there(&it.proxy_addr));
    add(&mut found.proxies, own.map(|it| it.admin_addr.clone()));
    if found.servers.is_empty() && found.members.is_empty() && found.proxies.is_empty() {
        let all = servers.chain(raft.addresses.values()).map(|it| machines.of(it).to_owned());
        let all = some_of(&Vec::from_iter(BTreeSet::from_iter(all)));
        let message = match server_address(name) {
            Ok(_) => format!("{name:?} is no server of the product: its machines are {all}"),
            Err(_) => format!("nothing of the product runs on {name:?}: its machines are {all}"),
        };
        return Err(Status::not_found(message));
    }
    Ok(found)
}

fn add<T: Ord>(list: &mut Vec<T>, more: impl Iterator<Item = T>) {
    list.extend(more);
    list.sort();
    list.dedup();
}

/// Adds what the groups say about the servers of a maintenance.
fn check_servers(world: &World<'_>, own: &pb::Maintenance, check: &mut api::MaintenanceCheck) {
    let stops = |it: &pb::Server| own.servers.contains(&it.address);
    let leaves = |it: &pb::Server| maintenance::has_server(world.data, &it.address);
    for group in world.data.groups.values().filter(|it| it.servers.iter().any(stops)) {
        if let Some(wait) = stops::wait(world, group, (&stops, &leaves)) {
            let (time, reason) =
                (time_text(group.promotion_failure_unix_ms), &group.promotion_failure_code);
            let failed = || problem!(PromotionFailed { group: group.id, time, reason });
            check.waits.extend([wait].into_iter().chain(reason.is_some().then(failed)));
        }
        let absent = group.servers.iter().filter(|it| stops(it));
        let absent = absent.filter(|it| !stops::is_ready(world, group, it));
        let not_back =
            |it: &pb::Server| problem!(ServerNotBack { server: it.address, group: group.id });
        check.absences.extend(absent.map(not_back));
    }
}

/// The members and proxies of a maintenance that do not work.
fn absent_workers(
    (data, raft): (&pb::State, &codis_raft::Status),
    own: &pb::Maintenance,
) -> Vec<Problem> {
    let is_silent = |id: &u64| *id != raft.id && !raft.progress.get(id).is_some_and(|it| it.active);
    let members = raft.addresses.iter().filter(|(id, _)| own.members.contains(id) && is_silent(id));
    let members = members.map(|(member, address)| problem!(MemberSilent { member, address }));
    let online = || data.proxies.values().filter(|it| it.presence() == pb::Presence::Online);
    let proxies =
        own.proxies.iter().filter(|address| online().all(|it| it.admin_addr != **address));
    members.chain(proxies.map(|address| problem!(ProxyNotBack { address }))).collect()
}

/// Waits until each member has sent a new message, or counts as silent.
async fn hear_members(node: &Node) -> Result<(), Gone> {
    let before = node.status().await?.progress;
    let is_open = |(id, now): (&u64, &Progress)| {
        now.active && before.get(id).is_some_and(|it| it.heard == now.heard)
    };
    while node.status().await?.progress.iter().any(is_open) {
        sleep(LOOK_EVERY).await;
    }
    Ok(())
}

/// Why the product cannot do without a machine, while those of `others` are down.
fn obstacles(
    (world, surroundings): (&World<'_>, &Surroundings),
    own: &pb::Maintenance,
    others: &[&pb::Maintenance],
) -> Vec<Problem> {
    let machine = |it: &pb::Maintenance| resolved(world.machines, &it.machine);
    let machines = Vec::from_iter(others.iter().map(|it| machine(it)));
    let machines = Vec::from_iter(machines.iter().map(String::as_str));
    let mut found = surroundings.need(world.data, (&machine(own), &machines));
    let stops = |it: &pb::Server| own.servers.contains(&it.address);
    let is_down = |it: &pb::Server| {
        stops(it) || others.iter().any(|other| other.servers.contains(&it.address))
    };
    let groups = world.data.groups.values().filter(|it| it.servers.iter().any(stops));
    found.extend(groups.filter_map(|group| stops::obstacle(world, group, &is_down)));
    found
}

pub(super) async fn check(
    serving: &Serving,
    request: Request<api::CheckMaintenanceRequest>,
) -> Result<api::MaintenanceCheck, Status> {
    // What the leader knows may be from before a stop.
    hear_members(&serving.node).await?;
    serving.servers.ask_all().await.map_err(|lost| Status::unavailable(lost.to_string()))?;
    let data = &serving.node.read(|state| state.data().clone()).await?;
    let (surroundings, raft) = (Surroundings::of(serving).await?, serving.node.status().await?);
    let (machines, facts) = (&surroundings.machines, &*serving.servers.polled());
    let own = processes((data, &raft), machines, &request.get_ref().machine)?;

    let (mirrored, looks, shunned) = (serving.standby.mirrored(data), &Looks::new(), &[].into());
    let (now, standby) = (Instant::now(), mirrored.as_ref());
    let world = &World { data, facts, looks, machines, shunned, now, standby };
    let mut check = api::MaintenanceCheck {
        obstacles: obstacles((world, &surroundings), &own, &[]),
        absences: absent_workers((data, &raft), &own),
        ..Default::default()
    };
    let others = Vec::from_iter(data.maintenances.values().filter(|it| it.machine != own.machine));
    if check.obstacles.is_empty() && !obstacles((world, &surroundings), &own, &others).is_empty() {
        let machines = some_of(&Vec::from_iter(others.iter().map(|it| it.machine.clone())));
        check.obstacles.push(problem!(StopAwaitsMaintenance { machines }));
    }
    check_servers(world, &own, &mut check);
    let leads = own.members.contains(&raft.id);
    check.waits.extend(leads.then(|| problem!(StopAwaitsLeader { member: raft.id })));
    Ok(api::MaintenanceCheck { maintenance: Some(own), ..check })
}
