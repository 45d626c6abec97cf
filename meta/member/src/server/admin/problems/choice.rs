//! What a person needs to choose between the servers of a group: the position of each, why the
//! leader does not choose it, and the whole command that does.

use codis_conventions::shell::word;
use codis_problems::{Code, Problem, problem, role};
use codis_proto::admin::v1 as api;
use codis_reconcile::info_of;

use super::server_of;

/// The problems in which a restarted master waits until its replicas are back or removed.
const HELD_UP: [Code; 2] = [Code::RestartedMasterWaits, Code::MasterAwaitsReplica];

/// The other problems that a promotion by force ends.
const WITHOUT_MASTER: [Code; 6] = [
    Code::MasterDown,
    Code::MasterLeftToOperator,
    Code::MasterLeftToSentinels,
    Code::MasterLacksSuccessor,
    Code::MasterOutdated,
    Code::FailoverWaits,
];

/// Completes the details of a problem that leaves a choice. They have the leader's objections.
pub(super) fn offer(group: &api::Group, problem: &mut Problem) {
    let is_among = |codes: &[Code]| codes.iter().any(|code| code.is_of(problem));
    let is_held_up = is_among(&HELD_UP);
    if !is_held_up && !is_among(&WITHOUT_MASTER) {
        return;
    }
    let objections = std::mem::take(&mut problem.details);
    for (place, it) in group.servers.iter().enumerate() {
        let own = || objections.iter().filter(|one| server_of(one) == it.addr);
        let is_down = it.facts.as_ref().is_none_or(|facts| !facts.error.is_empty());
        problem.details.push(position(group.gid, it, place == 0));
        // Its position says that it is down.
        let is_news = |one: &&Problem| !(is_down && Code::CandidateUnknown.is_of(one));
        problem.details.extend(own().filter(is_news).cloned());
        if is_held_up && own().next().is_some() {
            let (server, quoted) = (&it.addr, word(&it.addr));
            problem.details.push(problem!(ReplicaHoldsUp { server, group: group.gid, quoted }));
        }
    }
}

fn position(group: u32, it: &api::Server, is_master: bool) -> Problem {
    let (server, quoted, role) = (&it.addr, word(&it.addr), role(is_master));
    let Some(facts) = it.facts.as_ref().filter(|facts| !facts.role.is_empty()) else {
        return problem!(UnknownPosition { role, server });
    };
    let keys = facts.keys;
    let is_empty = keys == 0 && info_of(facts).persistence.is_loading != Some(true);
    // A restart resets the offset, unless a snapshot has it.
    match (facts.replication_offset, is_master) {
        (offset, _) if !facts.error.is_empty() => {
            problem!(LastPosition { role, server, offset, keys })
        }
        (0, false) if is_empty => problem!(EmptyReplica { server, group, quoted }),
        (0, true) => problem!(MasterWithoutOffset { server, keys }),
        (0, false) => problem!(ReplicaWithoutOffset { server, group, keys, quoted }),
        (offset, true) => problem!(MasterPosition { server, offset, keys }),
        (offset, false) => problem!(ReplicaPosition { server, group, offset, keys, quoted }),
    }
}
