//! Decides the next step of a running sync.

use codis_proto::meta::v1 as pb;

use crate::failover::gate::{self, Expendable, Ground, Objection};
use crate::failover::group::Group;
use crate::failover::observe::{Decided, Facts};

/// The next step of a sync.
#[derive(Debug)]
pub(crate) enum SyncStep {
    /// The server has its master's data.
    Done,
    /// It has been told to follow, and is on its way.
    Copying,
    /// It lacks writes that its offset includes. It must leave its history, or it would resume
    /// there.
    Detach(Expendable),
    /// It must be told to follow.
    Follow(Expendable),
}

/// `told` says whether this leader has told the server to follow for this sync.
pub(crate) fn decide(
    group: &Group,
    server: &pb::Server,
    told: bool,
    facts: &Facts,
) -> Decided<Result<SyncStep, Objection>> {
    let master = &group.master.address;
    if let Ok(seen) = facts.server(&server.address)?
        && let Ok(of) = facts.server(master)?
        && of.is_master()
    {
        let link = gate::replication_address(master, of);
        if server.incomplete && !told && !seen.is_master() {
            let allowed = gate::expendable(group, server, master, Ground::Sync, facts)?;
            return Ok(allowed.map(SyncStep::Detach));
        }
        let names_master = link.is_ok_and(|link| seen.master() == Some(link));
        // A link through the old address would last until it breaks.
        let is_new = server.sync.is_some_and(|it| it.has_new_address);
        let is_by_old_address = is_new && !names_master;
        if seen.is_linked_to(of) && !is_by_old_address && !facts.is_misdirected(group, seen) {
            return Ok(Ok(SyncStep::Done));
        }
        if told && of.is_admitted && !seen.is_master() && names_master {
            return Ok(Ok(SyncStep::Copying));
        }
    }
    Ok(gate::expendable(group, server, master, Ground::Sync, facts)?.map(SyncStep::Follow))
}
