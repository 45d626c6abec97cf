//! The states of servers and proxies, and the phases of moves and operations, as people see them.
//! `codis-admin` and the web page both take them from here.

use codis_problems::{Code, Phrase, phrase};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::operations::Phase;

/// Whether a state is as it should be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Tone {
    /// It is.
    Good,
    /// It is not, but that usually passes.
    Warn,
    /// It is not.
    Bad,
}

/// The state of the server at this place of its group.
#[must_use]
pub fn of_server(group: &api::Group, place: usize) -> (Tone, Phrase) {
    let server = &group.servers[place];
    let failure = server.facts.as_ref().filter(|facts| !facts.error.is_empty());
    if let Some(facts) = failure {
        let is_refusal = facts.problem.as_ref().is_some_and(|it| Code::ServerRefuses.is_of(it));
        return (
            Tone::Bad,
            if is_refusal { phrase!(StateRefusing {}) } else { phrase!(StateSilent {}) },
        );
    }
    let Some(facts) = &server.facts else { return (Tone::Warn, phrase!(StateUnchecked {})) };
    let follows_master = facts.master_addr.eq_ignore_ascii_case(&group.servers[0].addr);
    let is_master = facts.role == "master";
    match (&server.sync, &server.deposed) {
        _ if group.is_of_standby && !facts.master_link_up && !facts.sync_in_progress => {
            (Tone::Bad, phrase!(StateUnfed {}))
        }
        _ if group.is_of_standby => of_replica(&api::ServerFacts { lag_ms: 0, ..facts.clone() }),
        (Some(sync), _) if sync.running => (Tone::Warn, phrase!(StateSyncing {})),
        (Some(_), _) => (Tone::Warn, phrase!(StateAwaitsSync {})),
        (_, Some(deposed)) if deposed.kept => (Tone::Bad, phrase!(StateKept {})),
        _ if !server.sync_failure.is_empty() => (Tone::Bad, phrase!(StateUnsynced {})),
        (_, Some(_)) => (Tone::Bad, phrase!(StateDeposed {})),
        _ if place == 0 && !is_master => (Tone::Bad, phrase!(StateNoMaster {})),
        _ if place == 0 && !facts.trouble.is_empty() => (Tone::Bad, phrase!(StateTroubled {})),
        _ if place == 0 => (Tone::Good, phrase!(StateOk {})),
        _ if is_master => (Tone::Bad, phrase!(StateNoReplica {})),
        _ if !follows_master => (Tone::Bad, phrase!(StateMisdirected {})),
        _ => of_replica(facts),
    }
}

fn of_replica(facts: &api::ServerFacts) -> (Tone, Phrase) {
    match facts.lag_ms / 1000 {
        _ if facts.sync_in_progress => (Tone::Warn, phrase!(StateCopying {})),
        _ if !facts.master_link_up => (Tone::Bad, phrase!(StateUnlinked {})),
        _ if !facts.trouble.is_empty() => (Tone::Bad, phrase!(StateTroubled {})),
        0 => (Tone::Good, phrase!(StateOk {})),
        seconds => (Tone::Warn, phrase!(StateBehind { seconds })),
    }
}

/// The state of a proxy, given the product's epoch if that is known.
#[must_use]
pub fn of_proxy(proxy: &api::Proxy, epoch: Option<u64>) -> (Tone, Phrase) {
    let (no_model, no_stats) = Default::default();
    let model: &pb::Proxy = proxy.model.as_ref().unwrap_or(&no_model);
    let stats = proxy.stats.as_ref().unwrap_or(&no_stats);
    match model.presence() {
        pb::Presence::Stopped => (Tone::Warn, phrase!(StateStopped {})),
        pb::Presence::Lost => (Tone::Bad, phrase!(StateDisconnected {})),
        pb::Presence::Online if stats.draining => (Tone::Warn, phrase!(StateDraining {})),
        pb::Presence::Online if !proxy.connected => (Tone::Warn, phrase!(StateDisconnected {})),
        pb::Presence::Online if stats.failing => (Tone::Bad, phrase!(StateFailing {})),
        pb::Presence::Online if Some(model.acked_epoch) < epoch => {
            (Tone::Warn, phrase!(StateOutdated {}))
        }
        pb::Presence::Online => (Tone::Good, phrase!(StateOnline {})),
    }
}

/// The phases of a slot's move, in their order.
#[must_use]
pub fn phases_of_moves() -> [Phrase; 3] {
    [phrase!(PhasePending {}), phrase!(PhaseCopying {}), phrase!(PhaseHandingOver {})]
}

/// The place of a move's phase in [`phases_of_moves`].
#[must_use]
pub fn phase_of_move(action: &pb::SlotAction) -> usize {
    use pb::slot_action::Phase::{Copying, Migrating, Pending, Preparing};
    match action.phase {
        Some(Pending(_)) | None => 0,
        Some(Copying(_) | Migrating(_)) => 1,
        Some(Preparing(_)) => 2,
    }
}

/// The phase of an operation. One that this release does not know keeps its name.
#[must_use]
pub fn phase_of_operation(operation: &api::Operation) -> Phrase {
    let known = [
        (Phase::Queued, phrase!(PhaseQueued {})),
        (Phase::Running, phrase!(PhaseRunning {})),
        (Phase::AtBarrier, phrase!(PhaseAtBarrier {})),
        (Phase::Finishing, phrase!(PhaseFinishing {})),
        (Phase::Interrupted, phrase!(PhaseInterrupted {})),
    ];
    let found = known.into_iter().find(|(phase, _)| phase.name() == operation.phase);
    found.map_or_else(|| Phrase { code: operation.phase.clone(), ..Phrase::default() }, |it| it.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_judged_by_its_place_in_its_group() {
        let master = api::ServerFacts { role: "master".into(), ..Default::default() };
        let (role, master_addr) = ("slave".into(), "a:1".into());
        let replica =
            api::ServerFacts { role, master_addr, master_link_up: true, ..Default::default() };
        let with = |facts: &api::ServerFacts, change: fn(&mut api::ServerFacts)| {
            let mut facts = facts.clone();
            change(&mut facts);
            facts
        };
        for (facts, place, tone, words) in [
            (master.clone(), 0, Tone::Good, "ok"),
            (master.clone(), 1, Tone::Bad, "is not a replica"),
            (with(&master, |it| it.trouble = "loads".into()), 0, Tone::Bad, "has a problem"),
            (with(&master, |it| it.error = "refused".into()), 0, Tone::Bad, "does not answer"),
            (replica.clone(), 0, Tone::Bad, "is not a master"),
            (with(&replica, |it| it.lag_ms = 900), 1, Tone::Good, "ok"),
            (with(&replica, |it| it.lag_ms = 3100), 1, Tone::Warn, "3 s behind"),
            (with(&replica, |it| it.master_link_up = false), 1, Tone::Bad, "no link to its master"),
            (with(&replica, |it| it.master_addr.push('0')), 1, Tone::Bad, "follows another server"),
        ] {
            let server =
                api::Server { addr: "a:1".into(), facts: Some(facts), ..Default::default() };
            let group = api::Group { servers: vec![server; 2], ..Default::default() };
            let (found, phrase) = of_server(&group, place);
            assert_eq!((found, &*codis_problems::english(&phrase)), (tone, words));
        }
    }
}
