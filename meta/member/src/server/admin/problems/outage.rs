//! One problem for each group whose clients get errors, with the effect first.

use codis_problems::{Code, Effect, Phrase, Problem, Severity, lead_with, phrase, problem};
use codis_proto::admin::v1 as api;
use codis_raft::node::unix_ms;
use codis_state::limits::SLOT_COUNT;

use super::{choice, groups, server_of};
use crate::clock::recent_text;

/// Problems with a master that do not show that its clients get errors, or not all of them.
const UNCERTAIN: [Code; 4] = [
    Code::ServerUnchecked,
    Code::MasterSuspected,
    Code::MasterCutOffFromLeader,
    Code::MasterCutOffFromProxies,
];

/// A master with these problems refuses the leader, but may serve the proxies' connections.
const LOCKED_OUT: [Code; 2] = [Code::ServerRefuses, Code::ServerAtMaxclients];

/// Problems with a master that need no summary.
const COMPLETE: [Code; 5] = [
    Code::MasterDataElsewhere,
    Code::MasterOutdated,
    Code::FailoverWaits,
    Code::RestartedMasterResumes,
    Code::MasterUnidentified,
];

/// Summaries that say already why the data of the replicas is unknown.
const ALL_DOWN: [Code; 2] = [Code::BothServersDown, Code::AllServersDown];

/// Takes the findings about failing groups out of `lists`, and returns one problem for each group.
pub(super) fn sum_up(status: &api::Status, mut lists: [&mut Vec<Problem>; 3]) -> Vec<Problem> {
    let gid = |problem: &Problem| problem.subject.as_ref().map_or(0, |subject| subject.gid);
    let outages =
        lists.iter().flat_map(|list| list.iter()).filter(|it| it.severity() == Severity::Outage);
    let failing: Vec<u32> = outages.map(gid).collect();
    let mut summed = Vec::new();
    for group in groups(status).filter(|group| failing.contains(&group.gid)) {
        let Some(master) = group.servers.first() else { continue };
        let of_group =
            || lists.iter().flat_map(|list| list.iter()).filter(|it| gid(it) == group.gid);
        let has = |code: Code| of_group().any(|it| code.is_of(it) && server_of(it) == master.addr);
        let is_uncertain = of_group().any(|it| UNCERTAIN.iter().any(|code| code.is_of(it)));
        if is_uncertain || LOCKED_OUT.into_iter().any(has) && !locks_out_proxies(status, master) {
            continue;
        }
        let summary = summary(status, group, has);
        let needs_choice = summary.is_some() || COMPLETE.into_iter().any(has);
        // While the master is away, the problems of its replicas are only consequences.
        let is_part = |it: &mut Problem| {
            let is_about_servers = it.severity() == Severity::Risk && it.effect() == Effect::None;
            let is_consequence = is_about_servers || Code::PromotionRunning.is_of(it);
            gid(it) == group.gid
                && (it.severity() == Severity::Outage || (needs_choice && is_consequence))
        };
        let mut causes: Vec<Problem> = Vec::new();
        lists.iter_mut().for_each(|list| causes.extend(list.extract_if(.., is_part)));
        let since =
            causes.iter().filter(|it| it.severity() == Severity::Outage).map(|it| it.since_unix_ms);
        let since = since.filter(|ms| *ms > 0).min();
        let worst = |it: &Problem| {
            let is_complete = COMPLETE.iter().any(|code| code.is_of(it));
            (it.severity(), !is_complete, it.effect() != Effect::Errors)
        };
        causes.sort_by_key(worst);
        let mut problem = summary.unwrap_or_else(|| causes.remove(0));
        let flaws = causes.iter().flat_map(|cause| &cause.details).cloned();
        problem.details.extend(flaws);
        choice::offer(group, &mut problem);
        if ALL_DOWN.iter().any(|code| code.is_of(&problem)) {
            problem.details.retain(|it| !Code::CandidateUnknown.is_of(it));
        }
        (problem.since_unix_ms, problem.causes) = (since.unwrap_or(0), causes);
        // The leader does not know since when too few replicas follow.
        if let Some(impact) = since.and_then(|since| impact(status, group, problem.effect(), since))
        {
            lead_with(&mut problem, impact);
        }
        summed.push(problem);
    }
    summed
}

/// Whether a master refuses all connections of most proxies.
fn locks_out_proxies(status: &api::Status, master: &api::Server) -> bool {
    let proxies = status.proxies.iter().flat_map(|all| &all.proxies).filter(|it| it.connected);
    let is_locked_out = |proxy: &&api::Proxy| {
        let mut refused = proxy.stats.iter().flat_map(|stats| &stats.refused_connections);
        refused.any(|it| it.locked_out && it.address == master.addr)
    };
    2 * proxies.clone().filter(is_locked_out).count() > proxies.count()
}

/// What has happened to a group whose master is down or was restarted. `has` finds the problems of
/// that master.
fn summary(status: &api::Status, of: &api::Group, has: impl Fn(Code) -> bool) -> Option<Problem> {
    let (server, group, count) = (&of.servers.first()?.addr, of.gid, of.servers.len());
    if !has(Code::ServerSilent) {
        return has(Code::MasterAwaitsReplica)
            .then(|| problem!(RestartedMasterWaits { server, group }));
    }
    let is_down = |it: &api::Server| it.facts.as_ref().is_some_and(|facts| !facts.error.is_empty());
    Some(match count {
        1 => problem!(OnlyServerDown { server, group }),
        2 if of.servers.iter().all(is_down) => problem!(BothServersDown { group }),
        _ if of.servers.iter().all(is_down) => problem!(AllServersDown { group, count }),
        _ if of.promotion.is_some() => problem!(MasterBeingReplaced { server, group }),
        _ if !status.sentinels.is_empty() => problem!(MasterLeftToSentinels { server, group }),
        _ if status.manual_failover => problem!(MasterLeftToOperator { server, group }),
        _ if has(Code::FailoverWaits) => return None,
        _ if has(Code::MasterDown) => problem!(MasterLacksSuccessor { server, group }),
        _ => problem!(MasterBeingReplaced { server, group }),
    })
}

/// The slots of a group and its share of the keys. Without the keys of every master, that is its
/// share of the slots.
fn impact(
    status: &api::Status,
    group: &api::Group,
    effect: Effect,
    since_unix_ms: u64,
) -> Option<Phrase> {
    let keys = |group: &api::Group| {
        let known = group.servers.iter().filter_map(|it| it.facts.as_ref());
        known.filter(|facts| !facts.role.is_empty()).map(|facts| facts.keys).max()
    };
    let all: Option<u64> = groups(status).filter(|group| group.slots > 0).map(keys).sum();
    let by_keys = keys(group).zip(all).filter(|(own, _)| *own > 0);
    let (part, whole) = by_keys.unwrap_or((group.slots.into(), SLOT_COUNT as u64));
    let (count, percent) = (group.slots, ((200 * part + whole) / (2 * whole)).max(1));
    let time = recent_text(since_unix_ms, unix_ms());
    match effect {
        Effect::Errors => Some(phrase!(SlotsFail { count, percent, time })),
        Effect::WriteErrors => Some(phrase!(SlotsRefuseWrites { count, percent, time })),
        Effect::Delays => Some(phrase!(SlotsWait { count, percent, time })),
        Effect::Unknown | Effect::None | Effect::DataLoss => None,
    }
}
