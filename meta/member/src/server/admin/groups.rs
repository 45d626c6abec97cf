//! Groups and their servers.

use std::sync::Arc;

use codis_problems::{Notes as _, attach, problem};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::limits::GROUP_SERVERS_MAX;
use codis_state::{State, server_address};
use pb::command::Change;
use tonic::{Request, Status};

use super::{change, view};
use crate::server::refused;
use crate::server::serving::Serving;
use crate::server::shape::zones;
use codis_reconcile::{Fit, OperationError, Unfit};

pub(super) async fn list(
    serving: &Serving,
    _: Request<api::ListGroupsRequest>,
) -> Result<api::Groups, Status> {
    let facts = facts(serving).await?;
    let troubles = serving.servers.problems();
    let groups = serving.node.read(move |it| view::groups(it.data(), &facts, &troubles)).await?;
    Ok(api::Groups { groups })
}

pub(super) async fn server(
    serving: &Serving,
    request: Request<api::GetServerRequest>,
) -> Result<api::ServerFacts, Status> {
    let address = server_address(&request.get_ref().addr).map_err(refused::by_rule)?;
    facts(serving).await?.get(&address).cloned().ok_or_else(|| {
        Status::not_found(format!("no group has a server {address}: see the list of groups"))
    })
}

/// What the servers last reported. A new leader asks them first: healthy servers that it has not
/// asked yet would look like failed ones.
pub(super) async fn facts(serving: &Serving) -> Result<Arc<view::Facts>, Status> {
    if serving.servers.facts().is_empty() {
        serving.servers.ask_all().await.map_err(|lost| Status::unavailable(lost.to_string()))?;
    }
    Ok(serving.servers.facts())
}

/// Adds a server, after a check that it is reachable and suitable for the group.
pub(super) async fn add_server(
    serving: &Serving,
    request: Request<api::AddServerRequest>,
) -> Result<api::Changed, Status> {
    let (gid, addr) = (request.get_ref().gid, request.get_ref().addr.clone());
    let address = server_address(&addr).map_err(refused::by_rule)?;
    if !request.get_ref().any_datacenter {
        let (server, zone) = (address.clone(), request.get_ref().datacenter.clone());
        let check = move |state: &State| zones::check(state.data(), [(&*server, &*zone)].into());
        serving.node.read_stale(check).await??;
    }
    let checked = serving.servers.check_new_server(gid, &address).await;
    let Fit { notes, run_id } = checked.map_err(|why| {
        let status = not_fit(serving, format!("{address} cannot be added to group {gid}: {why}"));
        match why {
            OperationError::Unfit(Unfit::Problem(problem)) => attach(status, &problem),
            _ => status,
        }
    })?;
    let (metadata, _, request) = request.into_parts();
    let api::AddServerRequest { call, gid: group, addr, datacenter, .. } = request;
    // The new server has no data yet. Operators enable replica reads in a second step.
    let replica_reads = false;
    let add = pb::ServerAdd { group, address: addr, datacenter, replica_reads, run_id };
    let mut changed = change::with(serving, &metadata, call, Change::ServerAdd(add)).await?;
    changed = changed.with_notes(notes);
    let first = address.clone();
    let is_master = move |state: &State| {
        let group = state.data().groups.get(&gid);
        group.and_then(|group| group.servers.first()).is_some_and(|server| server.address == first)
    };
    // A master must hold the fence before it gets slots. If writing it fails now, assigning slots
    // waits for it.
    if serving.node.read_stale(is_master).await?
        && let Err(why) = serving.servers.prepare_master(&address).await
    {
        changed.note(problem!(NewMasterNotFenced { server: address, group, reason: why }));
    }
    Ok(changed)
}

/// Shows what another metadata group has left on a server, or takes the server over.
pub(super) async fn take_over(
    serving: &Serving,
    request: Request<api::TakeOverRequest>,
) -> Result<api::TakenOver, Status> {
    let api::TakeOverRequest { addr, confirm } = request.into_inner();
    let address = server_address(&addr).map_err(refused::by_rule)?;
    let taken = serving.servers.take_over(&address, confirm).await;
    taken.map_err(|why| not_fit(serving, format!("{address} cannot be taken over: {why}")))
}

/// Undoes what Codis has done to servers, or shows why it would not.
pub(super) async fn release(
    serving: &Serving,
    request: Request<api::ReleaseServersRequest>,
) -> Result<api::Released, Status> {
    let mut request = request.into_inner();
    if request.addrs.len() > GROUP_SERVERS_MAX {
        let limit = format!("at most {GROUP_SERVERS_MAX} servers can be released at a time");
        return Err(Status::invalid_argument(limit));
    }
    for addr in &mut request.addrs {
        *addr = server_address(addr).map_err(refused::by_rule)?;
    }
    let released = serving.servers.release(request).await;
    released.map_err(|why| not_fit(serving, format!("no server was released: {why}")))
}

/// The status for a call that fails because of the state of the servers. If this member is no
/// longer the leader, its view may be outdated, so the call can be retried.
pub(super) fn not_fit(serving: &Serving, why: impl ToString) -> Status {
    let why = why.to_string();
    match serving.node.standing().borrow().leads {
        true => Status::failed_precondition(why),
        false => Status::unavailable(why),
    }
}
