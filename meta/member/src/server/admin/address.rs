//! Follows a server to a new address.

use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_reconcile::Observation;
use codis_state::server_address;
use pb::command::Change;
use tonic::{Request, Status};

use super::change;
use super::groups::not_fit;
use crate::server::refused;
use crate::server::serving::Serving;

pub(super) async fn set(
    serving: &Serving,
    request: Request<api::SetServerAddressRequest>,
) -> Result<api::Changed, Status> {
    let (metadata, _, api::SetServerAddressRequest { call, addr, new_addr }) = request.into_parts();
    let address = server_address(&addr).map_err(refused::by_rule)?;
    let new_address = server_address(&new_addr).map_err(refused::by_rule)?;
    let refuse =
        |why: String| not_fit(serving, format!("{address} was not moved to {new_address}: {why}"));
    let seen = serving.servers.examine(&new_address).await.map_err(|it| refuse(it.to_string()))?;
    let own = address.clone();
    let has_it = move |group: &&pb::Group| group.servers.iter().any(|it| it.address == own);
    let group = serving.node.read(move |state| state.data().groups.values().find(has_it).cloned());
    // Without a group, the state refuses the change, or knows it for a retry.
    let group = group.await?.unwrap_or_default();
    let position = group.servers.iter().position(|server| server.address == address);
    if let Some(position) = position {
        let old = serving.servers.poll(&address).await.ok();
        check_identity((&group, position), old.as_ref(), &seen).map_err(refuse)?;
    }
    let run_id = seen.stored_run_id().to_owned();
    let set = pb::ServerSetAddress { address, new_address, run_id };
    change::with(serving, &metadata, call, Change::ServerSetAddress(set)).await
}

/// Checks that `new` is the group's server at this position. `old` answers at its old address.
fn check_identity(
    (group, position): (&pb::Group, usize),
    old: Option<&Observation>,
    new: &Observation,
) -> Result<(), String> {
    let run = |seen: &Observation| seen.stored_run_id().to_owned();
    if run(new) == group.servers[position].run_id || old.map(run) == Some(run(new)) {
        return Ok(());
    }
    let id = group.id;
    if old.is_some_and(|old| old.group == id || run(old) == group.servers[position].run_id) {
        return Err(
            "both addresses answer, and they are two servers. Use `group add` and `group del`"
                .into(),
        );
    }
    // After a restart, the group's marks in its data identify it. A replica loses nothing if it is
    // empty.
    match new.group == id || (position > 0 && new.keys_of_clients() == 0) {
        true => Ok(()),
        false => Err(format!(
            "the server there has {} keys, and no data of group {id}. Start it with its data files, \
             or use `group add`",
            new.keys_of_clients()
        )),
    }
}
