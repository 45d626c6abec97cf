//! Finds what the state must store about the data of servers, because a failure or a restart erases
//! the evidence.

use std::collections::BTreeMap;

use codis_proto::meta::v1 as pb;

use super::steps::ServerProgress;
use crate::failover::group::Group;
use crate::server::{Observation, Polled};

/// A smaller lag may only be the time between two answers of a poll.
const LAG_TICKS_MIN: u64 = 3;

/// What the state lacks of a poll.
pub(super) fn news(
    groups: &[Group],
    poll: &BTreeMap<String, Polled>,
    steps: &[ServerProgress],
) -> pb::ServersSeen {
    let steps: BTreeMap<&String, &ServerProgress> =
        steps.iter().map(|step| (&step.address, step)).collect();
    let mut news = pb::ServersSeen::default();
    for group in groups {
        let answer = |it: &pb::Server| poll.get(&it.address)?.answer();
        for server in group.replicas.iter().chain([&group.master]) {
            let errors = answer(server).and_then(|seen| errors(server, seen));
            news.errors.extend(errors.map(|errors| (server.address.clone(), errors)));
        }
        for server in &group.replicas {
            let both = steps.get(&server.address).zip(steps.get(&group.master.address));
            let tick = both.and_then(|(replica, master)| awaited_tick(replica, master));
            let tick = tick.filter(|tick| *tick != server.awaited_tick);
            news.awaited_ticks.extend(tick.map(|tick| (server.address.clone(), tick)));
            let position = answer(server).and_then(|seen| unsaved(group.id, server, seen));
            news.unsaved.extend(position.map(|position| (server.address.clone(), position)));
        }
    }
    news
}

/// See `Server.awaited_tick`. `None` while the master does not serve.
fn awaited_tick(replica: &ServerProgress, master: &ServerProgress) -> Option<u64> {
    let reached = master.tick.filter(|tick| *tick > 0)?;
    let lags = replica.tick.map_or(replica.links == 0, |tick| tick + LAG_TICKS_MIN <= reached);
    Some(if lags && replica.in_step { reached } else { 0 })
}

/// The new count of commands that a server could not run. Once a replica is known to be incomplete,
/// the count matters again only when a sync has detached it. The end of a sync clears the finding,
/// so newer errors wait for that.
fn errors(server: &pb::Server, seen: &Observation) -> Option<u64> {
    let matters = seen.is_master() || !server.incomplete && server.sync.is_none();
    seen.info.stats.skipped_commands.filter(|errors| matters && *errors != server.errors)
}

/// The position of a replica that has no snapshot but that of a sync, once per run.
fn unsaved(group: u32, server: &pb::Server, seen: &Observation) -> Option<pb::Receipt> {
    let (run_id, position) =
        (seen.info.process.run_id.as_ref()?, seen.info.replication.position()?);
    let is_known = server.unsaved.as_ref().is_some_and(|known| known.run_id == *run_id);
    (!is_known && seen.is_linked() && seen.never_saves()).then(|| pb::Receipt {
        group,
        run_id: run_id.clone(),
        replication_id: position.id.to_owned(),
        offset: position.offset,
    })
}
