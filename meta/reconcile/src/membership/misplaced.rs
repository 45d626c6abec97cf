//! Puts a process right that has turned up under the name of another server, or of a spare.
//!
//! After a restart, an outdated name can lead to a process that nothing tells from the server that
//! was meant. It gets that server's record, and may serve. When the names are right, it answers
//! under its own name, and fails the proof there.
//!
//! - If it is empty, or has only data that the master of another group than its name's has too, it
//!   is emptied. It is then a restarted server of its name's group.
//! - Any other keeps its data and its role. The two servers exchange their addresses.

use std::collections::BTreeMap;
use std::time::Duration;

use codis_problems::problem;
use codis_proto::meta::v1 as pb;
use codis_service::names::{Names, is_name};
use pb::command::Change;
use tokio::time::sleep;

use crate::failover::gate::{self, Superseded};
use crate::failover::group::Group;
use crate::leader::member::{Lost, Member};
use crate::leader::problems::About;
use crate::redis::servers::RedisServers;
use crate::server::{Guard, Marks, Polled, Processes, ServerError, Servers};
use crate::{Context, poll};

/// How often the last poll is checked, and the pause after a process could not be put right.
const CHECK_EVERY: Duration = Duration::from_millis(200);
const BACKOFF: Duration = Duration::from_secs(2);

/// A process that answers at another address than that of its record.
#[derive(Debug, Clone)]
struct Misplaced {
    address: String,
    run_id: String,
    /// The group of that address; 0 for the pool.
    named_group: u32,
    /// The server that it is known as, and the group of that one.
    known_as: pb::Server,
    group: Group,
}

/// Runs until it is dropped.
pub(crate) async fn run<M: Member>(context: &Context<M, RedisServers>) {
    loop {
        // A former leader stops by itself.
        if let Ok(Some(is_done)) = attempt(context).await {
            sleep(if is_done { Duration::ZERO } else { BACKOFF }).await;
        } else {
            sleep(CHECK_EVERY).await;
        }
    }
}

/// Puts one process right. Returns whether that has succeeded; `None` if there is none.
async fn attempt<M: Member>(context: &Context<M, RedisServers>) -> Result<Option<bool>, Lost> {
    if all(context).await?.is_empty() {
        return Ok(None);
    }
    poll::with_names(context).await?;
    for one in all(context).await? {
        match put_right(context, &one).await? {
            Ok(false) => {}
            Ok(true) => return poll::now(context).await.map(|()| Some(true)),
            Err(error) => {
                tracing::warn!("{} is not {}: {error}", one.address, one.known_as.address)
            }
        }
    }
    Ok(Some(false))
}

/// The misplaced processes of the last poll, masters first.
async fn all<M: Member>(context: &Context<M, RedisServers>) -> Result<Vec<Misplaced>, Lost> {
    let (polled, names) = (context.polled(), context.dialer.names().clone());
    if polled.values().all(|it| it.wrong_process().is_none()) {
        return Ok(Vec::new());
    }
    context.member.read_stale(move |state| find(state, &polled, &names)).await
}

fn find(state: &pb::State, polled: &BTreeMap<String, Polled>, names: &Names) -> Vec<Misplaced> {
    let servers = || state.groups.values().flat_map(|it| it.servers.iter().map(|one| (it.id, one)));
    let one = |(named_group, address): (u32, &String)| {
        let run_id = polled.get(address)?.wrong_process()?;
        let is_present = |(_, it): &(u32, &pb::Server)| it.run_id == run_id;
        let is_former = |(_, it): &(u32, &pb::Server)| it.former_run_id == run_id;
        let (id, own) = servers().find(is_present).or_else(|| servers().find(is_former))?;
        // Otherwise the process may only have two addresses.
        let at_own = polled.get(&own.address)?;
        let has_left = match at_own.answer().map(|it| it.stored_run_id()).or(at_own.wrong_process())
        {
            Some(other) => other != run_id,
            None => {
                let known = names.known(&own.address);
                !known.is_empty() && known.iter().all(|it| names.has_left(address, *it))
            }
        };
        let (address, run_id, group) = (address.clone(), run_id.to_owned(), Group::of(state, id)?);
        (has_left && is_name(&own.address) && own.address != address).then(|| Misplaced {
            address,
            run_id,
            named_group,
            known_as: own.clone(),
            group,
        })
    };
    let spares = state.spares.keys().map(|address| (0, address));
    let addresses = servers().map(|(group, it)| (group, &it.address)).chain(spares);
    let mut all: Vec<Misplaced> = addresses.filter_map(one).collect();
    all.sort_by_key(|it| it.group.master.run_id != it.run_id);
    all
}

/// Returns whether the state has changed.
async fn put_right<M: Member>(
    context: &Context<M, RedisServers>,
    Misplaced { address, run_id, named_group, known_as, group }: &Misplaced,
) -> Result<Result<bool, ServerError>, Lost> {
    let process = context.servers.only(run_id);
    let seen = match process.observe(address).await {
        Ok(seen) => seen,
        Err(error) => return Ok(Err(error)),
    };
    // The name server is wrong, as it is when one of its caches is outdated.
    if seen.announces(&known_as.address) == Some(true) && seen.announces(address) != Some(true) {
        tracing::info!("the process at {address} announces the name of {}", known_as.address);
        return Ok(Ok(false));
    }
    let master = context.servers.observe(&group.master.address).await.ok();
    let is_in_its_group = *named_group == group.id;
    let superseded = gate::misplaced(address, &seen, master.as_ref());
    let superseded = superseded.filter(|_| !is_in_its_group || seen.is_blank());
    let (mut keeps_place, other) = (superseded.is_none(), &known_as.address);
    if keeps_place && known_as.run_id != *run_id {
        // It may have the only copy of some writes, and no place to keep.
        return Ok(Ok(false));
    }
    if let Some(superseded) = superseded.filter(|_| !seen.is_blank()) {
        // It must not be about to become the master.
        let (id, master) = (group.id, group.master.address.clone());
        let now =
            context.member.read_linearizable(move |it| Group::led_by(it, id, &master)).await?;
        let Some(now) = now else { return Ok(Ok(false)) };
        match empty(&process, &superseded, Guard::AtMost(now.epoch)).await {
            Ok(()) => {}
            // Many servers forbid that command.
            Err(ServerError::Refused { what: "FLUSHALL", .. }) if known_as.run_id == *run_id => {
                keeps_place = true;
            }
            Err(error) => return Ok(Err(error)),
        }
    }
    let (run_id, known_as) = (run_id.clone(), other.clone());
    let found = pb::ServerFound { address: address.clone(), run_id, known_as, keeps_place };
    if context.member.step(Change::ServerFound(found), 0).await?.is_err() {
        return Ok(Ok(false));
    }
    tracing::warn!("the process that was taken for {other} answers at {address}");
    if keeps_place && !is_in_its_group {
        let (server, other_group) = (address, named_group);
        let note = match other_group {
            0 => problem!(SpareExchanged { server, group: group.id, other }),
            _ => problem!(ServersExchanged { server, group: group.id, other, other_group }),
        };
        context.problems.announce(About::Server(address.clone()), note);
    }
    Ok(Ok(true))
}

/// Leaves a process as it would be after a start without data. Every step can be repeated.
async fn empty(servers: &RedisServers, it: &Superseded, guard: Guard) -> Result<(), ServerError> {
    let process = it.process();
    // Proxies may read from it.
    servers.kill_older(process.address, &Processes::AllBut([].into()), u64::MAX).await?;
    servers.follow(process, None, guard).await?;
    servers.flush(process.address, process.run_id, guard).await?;
    servers.take_over(process.address, false, Marks::default()).await
}
