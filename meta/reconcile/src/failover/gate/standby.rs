//! Evidence that the data of a standby's server may be replaced by that of the primary.

use codis_proto::meta::v1 as pb;

use crate::failover::observe::{Decided, Facts};
use crate::server::identity::Doubt;
use crate::server::{Observation, ProcessAt};
use crate::standby::{Misfit, is_copy};

/// Permission to make one run of a server follow the leader. It has no data of its own: it is
/// empty, it has this standby's label, or an operator has given its data up.
#[derive(Debug, Clone)]
pub(crate) struct Replaceable {
    address: String,
    run_id: String,
}

impl Replaceable {
    pub(crate) fn process(&self) -> ProcessAt<'_> {
        ProcessAt { address: &self.address, run_id: &self.run_id }
    }
}

/// Decides about a server of a group. `None` while evidence is missing that may still come.
pub(crate) fn replaceable(
    state: &pb::State,
    (group, server): (u32, &pb::Server),
    seen: &Observation,
    facts: &Facts,
) -> Decided<Option<Result<Replaceable, Misfit>>> {
    let (address, keys) = (&server.address, seen.keys_of_clients());
    let (is_copy, is_named) = (is_copy(state, group, seen), seen.is_run(&server.expendable_run));
    // It has restarted with the data that it had in this group before the product became a standby.
    let has_named_data = !server.expendable_run.is_empty()
        && server.has_followed
        && server.deposed.is_none()
        && (seen.group, seen.is_admitted, seen.is_master()) == (group, false, true)
        && seen.order() <= state.epoch;
    if seen.marks.is_none() {
        return Ok(None);
    } else if keys > 0 && !is_copy && !is_named && !has_named_data {
        return Ok(Some(Err(Misfit::HasKeys(keys))));
    }
    // Polling every server is worth it only for data that may be live under another address.
    let has_twin = match is_copy || keys == 0 {
        true => facts.has_twin(address)?,
        false => match facts.identity(address, seen)? {
            Ok(_) => false,
            Err(Doubt::Twin(_)) => true,
            Err(_) => return Ok(None),
        },
    };
    let run_id = seen.stored_run_id().to_owned();
    Ok(Some(if has_twin {
        Err(Misfit::Twice)
    } else {
        Ok(Replaceable { address: address.clone(), run_id })
    }))
}
