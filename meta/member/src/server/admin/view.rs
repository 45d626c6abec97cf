//! The replicated state combined with what the leader observes, as operators see it.

use std::collections::BTreeMap;

use codis_problems::Problem;
use codis_proto::admin::v1 as api;
use codis_proto::link::v1::Stats;
use codis_proto::meta::v1 as pb;
use codis_state::in_sync::{self, Membership};
use codis_state::reasons::{text_of, with_texts};
use codis_state::settings::{self, Setting};

use super::problems;
use codis_reconcile::moves::Verdicts;

/// The facts that servers reported about themselves, by address.
pub(super) type Facts = BTreeMap<String, api::ServerFacts>;

/// Every group, with the facts reported by its servers. `troubles` are the leader's problems.
pub(super) fn groups(data: &pb::State, facts: &Facts, troubles: &[Problem]) -> Vec<api::Group> {
    let syncs = problems::Syncs { troubles, is_standby: codis_state::pairing::is_standby(data) };
    let mut slots = BTreeMap::<u32, u32>::new();
    for slot in &data.slots {
        *slots.entry(slot.group).or_default() += 1;
    }
    let count = |id| slots.get(&id).copied().unwrap_or(0);
    let one = |one: &pb::Group| {
        let mut shown = api::Group {
            write_acks: settings::write_acks(data, one),
            has_auto_acks: in_sync::is_auto(data, one),
            is_cache: one.is_cache,
            ..group(one, count(one.id), facts, &syncs)
        };
        let set = in_sync::of(data, one);
        for server in &mut shown.servers {
            server.is_in_sync = in_sync::membership(&set, &server.addr) == Membership::Member;
        }
        // A dead replica stays in the set while its master is down too.
        let is_down = |it: &api::Server| it.facts.as_ref().is_some_and(|it| !it.error.is_empty());
        let has_successor = shown.servers.iter().any(|it| it.is_in_sync && !is_down(it));
        api::Group { is_protected: has_successor && in_sync::is_protected(data, one), ..shown }
    };
    data.groups.values().map(one).collect()
}

/// The servers of every group, without a diagnosis.
pub(super) fn listed_groups(data: &pb::State, facts: &Facts) -> Vec<api::Group> {
    let one = |group: &pb::Group| api::Group {
        gid: group.id,
        slots: data.slots.iter().filter(|slot| slot.group == group.id).count() as u32,
        promotion: with_texts(group.promotion.clone()),
        servers: group.servers.iter().map(|one| server(one, facts)).collect(),
        ..api::Group::default()
    };
    data.groups.values().map(one).collect()
}

fn group(group: &pb::Group, slots: u32, facts: &Facts, syncs: &problems::Syncs<'_>) -> api::Group {
    let servers: Vec<api::Server> =
        group.servers.iter().map(|server| self::server(server, facts)).collect();
    let mut shown = api::Group {
        gid: group.id,
        slots,
        is_of_standby: syncs.is_standby,
        promotion: with_texts(group.promotion.clone()),
        promotion_failure: text_of(group.promotion_failure_code.as_ref()),
        promotion_failure_code: group.promotion_failure_code.clone(),
        promotion_failure_unix_ms: group.promotion_failure_unix_ms,
        servers,
        ..api::Group::default()
    };
    problems::diagnose(&mut shown, syncs);
    shown
}

fn server(server: &pb::Server, facts: &Facts) -> api::Server {
    api::Server {
        addr: server.address.clone(),
        datacenter: server.datacenter.clone(),
        replica_reads: server.replica_reads,
        sync: server.sync,
        sync_failure: text_of(server.sync_failure_code.as_ref()),
        sync_failure_code: server.sync_failure_code.clone(),
        facts: facts.get(&server.address).cloned(),
        deposed: with_texts(server.deposed.clone()),
        problem: None,
        replaced: server.replaced_by > 0,
        incomplete: server.incomplete,
        acknowledged: server.acknowledged,
        is_in_sync: false,
    }
}

/// The facts without most of their INFO output: only the named fields are kept.
pub(super) fn brief(facts: &Facts, fields: &[&str]) -> Facts {
    let field = |facts: &api::ServerFacts, name: &str| {
        Some((name.to_owned(), facts.info.get(name)?.clone()))
    };
    let one = |facts: &api::ServerFacts| api::ServerFacts {
        error: facts.error.clone(),
        error_code: facts.error_code.clone(),
        version: facts.version.clone(),
        role: facts.role.clone(),
        master_addr: facts.master_addr.clone(),
        trouble: facts.trouble.clone(),
        problem: facts.problem.clone(),
        info: fields.iter().filter_map(|name| field(facts, name)).collect(),
        ..*facts
    };
    facts.iter().map(|(address, facts)| (address.clone(), one(facts))).collect()
}

/// What a member knows about a proxy's stream: whether it is open, when the latest counters
/// arrived, and the counters.
pub(super) type Seen = (bool, u64, Option<Stats>);

/// Every proxy, with its stream and its counters. `seen` looks them up by token.
pub(super) fn proxies(data: &pb::State, seen: impl Fn(&str) -> Seen) -> api::Proxies {
    let one = |proxy: &pb::Proxy| {
        let (connected, stats_unix_ms, mut stats) = seen(&proxy.token);
        // Its totals stay true, but nobody knows its present load.
        if let Some(stats) = stats.as_mut().filter(|_| !connected) {
            (stats.ops_per_second, stats.sessions_alive, stats.failing) = (0, 0, false);
        }
        api::Proxy { model: Some(proxy.clone()), connected, stats_unix_ms, stats }
    };
    api::Proxies {
        proxies: data.proxies.values().map(one).collect(),
        leaving: data.leaving.keys().cloned().collect(),
    }
}

/// Every slot.
pub(super) fn slots(data: &pb::State) -> api::Slots {
    api::Slots { epoch: data.epoch, slots: with_texts(data.slots.clone()) }
}

/// The queue of moves, with the leader's progress figures.
pub(super) fn moves(data: &pb::State, figures: api::Moves, verdicts: &Verdicts) -> api::Moves {
    let queued = (0..).zip(&data.slots).filter_map(|(slot, one)| {
        let action = Some(with_texts(one.action.clone()?));
        Some(api::Move { slot, from: one.group, action })
    });
    let mut moves: Vec<api::Move> = queued.collect();
    moves.sort_by_key(|one| one.action.as_ref().map(|action| action.order));
    let paused = settings::flag(data, Setting::MigrationDisabled);
    api::Moves { moves, paused, unsafe_moves: verdicts.unsafe_moves(data), ..figures }
}
