//! Finds what the state must store about the data of servers, because a failure or a restart erases
//! the evidence.

use std::collections::BTreeMap;

use codis_proto::meta::v1 as pb;

use crate::failover::decide::lineage::may_evict;
use crate::failover::group::Group;
use crate::server::{Observation, Polled};

/// What the state lacks of a poll.
pub(super) fn news(groups: &[Group], poll: &BTreeMap<String, Polled>) -> pb::ServersSeen {
    let mut news = pb::ServersSeen::default();
    for group in groups {
        let answer = |it: &pb::Server| poll.get(&it.address)?.answer();
        for server in group.replicas.iter().chain([&group.master]) {
            let errors = answer(server).and_then(|seen| errors(server, seen));
            news.errors.extend(errors.map(|errors| (server.address.clone(), errors)));
        }
        let is_cache = answer(&group.master).and_then(|master| is_cache(group, master, poll));
        let is_news = |it: &bool| group.stores_in_sync && *it != group.is_stored_as_cache;
        news.caches.extend(is_cache.filter(is_news).map(|it| (group.id, it)));
        for server in &group.replicas {
            let position = answer(server).and_then(|seen| unsaved(group.id, server, seen));
            news.unsaved.extend(position.map(|position| (server.address.clone(), position)));
        }
    }
    news
}

/// See `Group.is_cache`. `None` for a restarted master, which may have lost its settings.
fn is_cache(group: &Group, master: &Observation, poll: &BTreeMap<String, Polled>) -> Option<bool> {
    let evicts = master.eviction().is_some() && may_evict(master);
    master.is_admitted.then(|| evicts && !group.may_persist(poll))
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
