//! The rules that find the problems of `status` in the state and in the facts of servers.
//! `meta/problems` has their severities and texts.

mod choice;
mod doubts;
mod losses;
mod outage;
mod overload;
mod reach;
mod syncs;

use std::collections::{BTreeMap, HashSet};

use codis_conventions::shell::word;
use codis_problems::{Code, Effect, Problem, Reason, Severity, problem, role};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_reconcile::{is_serving, remarks};
use codis_state::{State, actions, identity, ranges, reasons};
use pb::Presence;

use crate::clock::time_text;
pub(super) use doubts::doubts;
pub(super) use losses::losses;
pub(super) use reach::{unreached_admin_ports, unresolved};
pub(super) use syncs::Syncs;

/// How many names a problem lists at most.
const SHOWN_MAX: usize = 5;

/// How many servers of each severity get a problem of their own. If a data center is down, the
/// other problems must still be visible.
const SERVERS_MAX: usize = 20;

/// The leader's problems that add nothing to a problem that [`diagnose`] has found with the same
/// server.
const REDUNDANT: [Code; 10] = [
    Code::ServerBusy,
    Code::ServerAtMaxclients,
    Code::MasterRefusesPassword,
    Code::MasterAtMaxclients,
    Code::ServerSilent,
    Code::ServerRefuses,
    Code::MasterDemoted,
    Code::MasterNotAdmitted,
    Code::FenceNotRenewed,
    Code::ReplicaUnprotected,
];

/// The problems of an address that leads to another server. They explain whatever else is wrong.
const WRONG_SERVER: [Code; 4] = [
    Code::MasterOfAnotherGroup,
    Code::ReplicaOfAnotherGroup,
    Code::ServerIsAnother,
    Code::ServerIsForeign,
];

/// The problems of slots that are offline since a restore.
const DOUBTS: [Code; 3] = [Code::TopologyOutdated, Code::SlotsContested, Code::TopologyUnchecked];

/// The problems of a server that `group acknowledge` ends.
const OF_RESTARTS: [Code; 5] = [
    Code::StartsAsReplica,
    Code::MayStartAsReplica,
    Code::FileOutdated,
    Code::ProtectionSaved,
    Code::ReplicaUnprotected,
];

/// All problems of a status, the most severe first. `found` are those that are known already, and
/// `troubles` those of the leader with servers.
pub(super) fn of(
    status: &api::Status,
    mut found: Vec<Problem>,
    mut troubles: Vec<Problem>,
) -> Vec<Problem> {
    let servers = || groups(status).flat_map(|it| it.servers.iter().map(|one| (it.gid, one)));
    let diagnosed = servers().filter_map(|(_, server)| server.problem.as_ref());
    let remarks =
        servers().filter_map(|(gid, it)| Some(remarks(&it.addr, gid, it.facts.as_ref()?)));
    let acknowledged = servers().filter(|(_, server)| server.acknowledged);
    let acknowledged: HashSet<&str> = acknowledged.map(|(_, it)| it.addr.as_str()).collect();
    let is_open = |one: &Problem| {
        !(acknowledged.contains(server_of(one)) && OF_RESTARTS.iter().any(|code| code.is_of(one)))
    };
    troubles.retain(is_open);
    troubles.extend(refused_connections(status));
    troubles.extend(overload::overloaded(status));
    // The server's own problem says so, for as long as that is true.
    troubles.retain(|it| !Code::ReplicaIsMaster.is_of(it));
    let (mut of_servers, mut of_groups) =
        (diagnosed.clone().cloned().chain(remarks.flatten().filter(is_open)).collect(), Vec::new());
    groups(status).filter(|_| !is_standby(status)).for_each(|one| group(one, &mut of_groups));

    // This finding is from the time when the master still answered the leader.
    let silent = diagnosed.clone().filter(|one| Code::ServerSilent.is_of(one));
    let silent: HashSet<&str> = silent.map(server_of).collect();
    troubles
        .retain(|it| !(Code::MasterCutOffFromProxies.is_of(it) && silent.contains(server_of(it))));
    let diagnosed: HashSet<&str> = diagnosed.map(server_of).collect();
    troubles.retain(|one| {
        let is_repeated = REDUNDANT.iter().any(|code| code.is_of(one));
        !(diagnosed.contains(server_of(one)) && (is_repeated || is_wrong_server(one)))
    });
    let masters = groups(status).filter(|it| it.slots > 0).filter_map(|it| it.servers.first());
    let masters: HashSet<&str> = masters.map(|master| master.addr.as_str()).collect();
    troubles.iter_mut().for_each(|one| weigh(one, masters.contains(server_of(one))));
    found.extend(failing_proxies(status, &mut troubles));
    let outages = outage::sum_up(status, [&mut of_servers, &mut of_groups, &mut troubles]);
    // These are of groups without slots, or of masters that may still serve.
    for one in &mut troubles {
        let gid = one.subject.as_ref().map(|subject| subject.gid);
        groups(status).filter(|it| Some(it.gid) == gid).for_each(|it| choice::offer(it, one));
    }
    excuse(status, found.iter_mut().chain(&mut of_servers).chain(&mut troubles));
    found.extend(
        [shortened(outages), shortened(of_servers), of_groups, shortened(troubles)].concat(),
    );

    if !is_standby(status) {
        slots(status, &mut found);
    }
    found.extend(migrating(status));
    let members = status.members.iter().flat_map(|all| &all.members);
    let stays = |id| status.maintenances.iter().all(|it| !it.members.contains(id));
    found.extend(members.filter(|it| it.active || stays(&it.id)).filter_map(member));
    proxies(status, &mut found);
    found.extend(status.proxies.iter().flat_map(|all| &all.proxies).filter_map(unloaded_file));
    found.extend(status.upgrade.as_ref().and_then(upgrade));
    // The sort is stable: within one severity, the order above remains.
    found.sort_by_key(Problem::severity);
    found
}

/// Makes notes of the problems of servers in maintenance, unless clients notice them.
fn excuse<'a>(status: &api::Status, problems: impl Iterator<Item = &'a mut Problem>) {
    let away = || status.maintenances.iter().flat_map(|it| &it.servers);
    for problem in problems.filter(|it| it.effect() == Effect::None) {
        if away().any(|server| server == server_of(problem)) {
            problem.set_severity(Severity::Note);
        }
    }
}

/// The masters that refuse new connections of proxies which still reach others.
fn refused_connections(status: &api::Status) -> Vec<Problem> {
    let mut by_master: BTreeMap<(&str, bool), Vec<String>> = BTreeMap::new();
    for proxy in status.proxies.iter().flat_map(|all| &all.proxies).filter(|it| it.connected) {
        let (Some(model), Some(stats)) = (&proxy.model, &proxy.stats) else { continue };
        for refused in stats.refused_connections.iter().filter(|_| !stats.reaches_no_master) {
            let proxies = by_master.entry((&refused.address, refused.at_maxclients)).or_default();
            proxies.push(model.proxy_addr.clone());
        }
    }
    let problem = |((server, at_maxclients), proxies): ((&str, bool), Vec<String>)| {
        let is_its = |it: &&api::Group| it.servers.first().is_some_and(|it| it.addr == server);
        let (group, proxies) = (groups(status).find(is_its)?.gid, some_of(&proxies));
        Some(match at_maxclients {
            true => problem!(MasterAtMaxclients { server, group, proxies }),
            false => problem!(MasterRefusesPassword { server, group, proxies }),
        })
    };
    by_master.into_iter().filter_map(problem).collect()
}

/// The problems that only the state shows.
pub(super) fn of_state(state: &State) -> Vec<Problem> {
    let data = state.data();
    let change = data.placement.as_ref().and_then(|placement| placement.change.as_ref());
    let failure = change.and_then(|change| change.failure_code.as_ref());
    let rules = failure.map(|reason| problem!(PlacementPending { reason }));
    let twins = identity::twins(data).into_iter().map(|twins| twins.problem());
    // The moves that release 0.2 has forgotten, until the slots are on their targets again.
    let slots = ranges(state.undone_moves().into_keys());
    let undone = (!slots.is_empty()).then(|| problem!(MovesUndone { slots }));
    rules.into_iter().chain(twins).chain(undone).chain(doubts(data)).collect()
}

pub(super) fn is_standby(status: &api::Status) -> bool {
    use pb::pairing::Phase::{Promoting, Standby};
    status.standby.as_ref().is_some_and(|it| matches!(it.phase(), Standby | Promoting))
}

fn groups(status: &api::Status) -> impl Iterator<Item = &api::Group> + Clone {
    status.groups.iter().flat_map(|groups| &groups.groups)
}

fn server_of(problem: &Problem) -> &str {
    problem.subject.as_ref().map_or("", |subject| &subject.server)
}

fn is_wrong_server(problem: &Problem) -> bool {
    WRONG_SERVER.iter().any(|code| code.is_of(problem))
}

/// A server that fails requests is an outage if it is a master with slots, and else has no effect.
fn weigh(problem: &mut Problem, is_master_with_slots: bool) {
    let fails = matches!(problem.effect(), Effect::Errors | Effect::WriteErrors | Effect::Unknown);
    if fails && is_master_with_slots {
        problem.set_severity(Severity::Outage);
    } else if fails && !server_of(problem).is_empty() {
        problem.set_effect(Effect::None);
    }
}

/// The first problems of each severity, and the number of the others.
fn shortened(mut all: Vec<Problem>) -> Vec<Problem> {
    all.sort_by_key(Problem::severity);
    let mut kept = Vec::new();
    for same in all.chunk_by(|one, other| one.severity == other.severity) {
        kept.extend_from_slice(&same[..same.len().min(SERVERS_MAX)]);
        if same.len() > SERVERS_MAX {
            let more = problem!(MoreServers { count: same.len() - SERVERS_MAX });
            kept.push(Problem { severity: same[0].severity, ..more });
        }
    }
    kept
}

/// Sets the problem of each server of a group that is not as it should be.
pub(super) fn diagnose(group: &mut api::Group, syncs: &Syncs<'_>) {
    for place in 0..group.servers.len() {
        let (it, master) = (&group.servers[place], (place > 0).then(|| &group.servers[0]));
        let found = match syncs.is_standby {
            true => it.facts.as_ref().and_then(|facts| facts.problem.clone()),
            false => server(group.gid, it, master),
        };
        let mut problem = found.map(|found| syncs.unless_automatic(group, it, found));
        problem.iter_mut().for_each(|problem| weigh(problem, place == 0 && group.slots > 0));
        group.out_of_sync |= problem.is_some();
        group.servers[place].problem = problem;
    }
}

/// The problem of a server that should follow `wanted`, or be the master.
fn server(group: u32, it: &api::Server, wanted: Option<&api::Server>) -> Option<Problem> {
    let (role, server) = (role(wanted.is_none()), &it.addr);
    let polled = it.facts.as_ref().and_then(|facts| facts.problem.as_ref());
    if let Some(wrong) = polled.filter(|it| is_wrong_server(it)) {
        return Some(wrong.clone());
    }
    if it.replaced && wanted.is_some() && it.facts.as_ref().is_some_and(|it| !it.error.is_empty()) {
        return Some(problem!(ReplicaReplaced { server, group }));
    }
    // A former master follows only when its disk works again.
    let is_of_disk =
        |it: &&Problem| Code::ServerAofFailed.is_of(it) || Code::ServerSnapshotFailed.is_of(it);
    if let Some(of_disk) = polled.filter(is_of_disk).filter(|_| it.deposed.is_some()) {
        return Some(of_disk.clone());
    }
    // It may have answered, and be unable to follow.
    if let (Some(deposed), Some(wanted)) = (&it.deposed, wanted)
        && it.sync_failure_code.is_none()
        && it.sync.is_none()
    {
        let (master, time, reason) =
            (&wanted.addr, time_text(deposed.unix_ms), &deposed.reason_code);
        return Some(problem!(ReplicaDeposed { server, group, master, time, reason }));
    }
    let Some(facts) = &it.facts else {
        return Some(problem!(ServerUnchecked { role, server, group }));
    };
    if !facts.error.is_empty() {
        let silent = || problem!(ServerSilent { role, server, group, reason: facts.error_code });
        return Some(facts.problem.clone().unwrap_or_else(silent));
    }
    let (follows, is_master) = (&facts.master_addr, facts.role == "master");
    let Some(wanted) = wanted else {
        let is_replica = || Some(problem!(MasterIsReplica { server, group, follows }));
        return if is_master { facts.problem.clone() } else { is_replica() };
    };
    let (master, reason, quoted) = (&wanted.addr, &it.sync_failure_code, word(server));
    // Unless the master serves, this server may have the only copy of the data: advise no sync.
    let serves = wanted.facts.as_ref().filter(|facts| facts.error.is_empty()).map(is_serving);
    let strays = !follows.eq_ignore_ascii_case(master);
    Some(match serves {
        _ if is_master && reason.is_some() => {
            problem!(ReplicaIsMasterAndUnsynced { server, group, master, reason })
        }
        _ if it.deposed.as_ref().is_some_and(|deposed| deposed.kept) => {
            problem!(ReplicaUnsynced { server, group, reason })
        }
        Some(true) if is_master => problem!(ReplicaIsMaster { server, group, master, quoted }),
        Some(_) if is_master => problem!(ReplicaIsMasterWhileMasterWaits { server, group, master }),
        None if is_master => problem!(ReplicaIsMasterWhileMasterSilent { server, group, master }),
        Some(true) if strays => problem!(ReplicaStrays { server, group, follows, master, quoted }),
        Some(_) if strays => {
            problem!(ReplicaStraysWhileMasterWaits { server, group, follows, master })
        }
        None if strays => {
            problem!(ReplicaStraysWhileMasterSilent { server, group, follows, master })
        }
        _ if !facts.master_link_up => {
            let details = Vec::from_iter(polled.filter(|it| Code::SyncRepeats.is_of(it)).cloned());
            Problem { details, ..problem!(ReplicaDisconnected { server, group }) }
        }
        _ if reason.is_some() => problem!(ReplicaUnsynced { server, group, reason }),
        _ if it.incomplete => problem!(ReplicaIncomplete { server, group, quoted }),
        _ => facts.problem.clone()?,
    })
}

fn group(it: &api::Group, found: &mut Vec<Problem>) {
    let replicas = it.servers.iter().skip(1).filter_map(|server| server.facts.as_ref());
    let linked =
        replicas.filter(|it| it.error.is_empty() && it.role == "slave" && it.master_link_up);
    let (group, count, wanted) = (it.gid, linked.count(), it.write_acks as usize);
    if count < wanted && it.slots > 0 {
        found.push(problem!(WriteAcksUnmet { group, count, wanted }));
    }
    if let Some(promotion) = &it.promotion {
        found.push(problem!(PromotionRunning { group, successor: promotion.target }));
    }
    if it.promotion_failure_code.is_some() {
        let time = match it.promotion_failure_unix_ms {
            // Release 0.1 has not recorded it.
            0 => "an unknown time".to_owned(),
            unix_ms => time_text(unix_ms),
        };
        found.push(problem!(PromotionFailed { group, time, reason: it.promotion_failure_code }));
    }
}

fn slots(status: &api::Status, found: &mut Vec<Problem>) {
    let slots = status.slots.iter().flat_map(|slots| (0u32..).zip(&slots.slots));
    let offline = slots.clone().filter(|(_, slot)| slot.group == 0);
    if let Some((first, _)) = offline.clone().next() {
        let problem = problem!(SlotsOffline { count: offline.count(), first });
        // Its advice to assign them would hide keys.
        match found.iter_mut().find(|it| DOUBTS.iter().any(|code| code.is_of(it))) {
            Some(doubt) => doubt.causes.push(problem),
            None => found.push(problem),
        }
    }
    let given_up = slots.clone().filter(|(_, slot)| slot.given_up_code.is_some());
    if let Some((first, slot)) = given_up.clone().next() {
        let (count, reason) = (given_up.count(), &slot.given_up_code);
        found.push(problem!(MovesAbandoned { count, first, reason }));
    }
    let of_moves = status.moves.as_ref().map_or(&[][..], |moves| &moves.problems);
    // A full target has a problem of its own. The state has a shortened copy of its reason.
    let full = of_moves.iter().filter(|problem| Code::TargetFull.is_of(problem));
    let of_full = full.filter_map(|problem| problem.reasons.get("reason"));
    let of_full: Vec<Reason> = of_full.map(|reason| reason.clone().into()).collect();
    let failures = slots.filter_map(|(id, slot)| Some((id, &slot.action.as_ref()?.failure_code)));
    let is_other = |why| of_full.iter().all(|full| !reasons::is_stored(why, Some(full)));
    let failed = failures.clone().filter(|(_, why)| why.is_some() && is_other(why.as_ref()));
    if let Some((first, reason)) = failed.clone().next() {
        found.push(problem!(MovesFailed { count: failed.count(), first, reason }));
    }
    let by_code = of_moves.chunk_by(|one, other| one.code == other.code);
    found.extend(by_code.flat_map(|same| same.iter().take(SERVERS_MAX)).cloned());
    let count = failures.count();
    if count > 0 && status.moves.as_ref().is_some_and(|moves| moves.paused) {
        found.push(problem!(MovesPaused { count }));
    }
}

/// The slots that proxies cannot serve, because their keys are on two groups.
fn migrating(status: &api::Status) -> Option<Problem> {
    let slots = (0..).zip(&status.slots.as_ref()?.slots);
    let slots = slots.filter(|(_, slot)| actions::migrating_since(slot).is_some());
    let slots = ranges(slots.map(|(number, _)| number));
    (!slots.is_empty()).then(|| problem!(UpgradeAwaitsMove { slots }))
}

/// What is left of an upgrade.
fn upgrade(upgrade: &api::Upgrade) -> Option<Problem> {
    let members: Vec<String> = upgrade.members.iter().map(u64::to_string).collect();
    let listed = |what: &str, names: &[String]| {
        let more = if names.len() > SHOWN_MAX { ", ..." } else { "" };
        let names = &names[..names.len().min(SHOWN_MAX)];
        (!names.is_empty()).then(|| format!("{what} {}{more}", names.join(", ")))
    };
    let older = [listed("member", &members), listed("proxy", &upgrade.proxies)];
    let older = older.into_iter().flatten().collect::<Vec<_>>().join("; ");
    let (version, wanted) = (upgrade.cluster_version, upgrade.version_max);
    if !older.is_empty() {
        return Some(problem!(UpgradeUnfinished { version, wanted, older }));
    }
    let groups = ranges(upgrade.groups.iter().copied());
    (!groups.is_empty()).then(|| problem!(UpgradeAwaitsReplicas { groups }))
}

fn member(it: &api::Member) -> Option<Problem> {
    if !it.fault.is_empty() {
        Some(problem!(MemberFaulty { member: it.id, reason: Reason::quote(&it.fault) }))
    } else if !it.active {
        Some(problem!(MemberSilent { member: it.id, address: it.addr }))
    } else {
        (it.role == "learner").then(|| problem!(MemberLearning { member: it.id }))
    }
}

/// The proxies that reach no master. They explain why masters seem cut off from as many proxies.
fn failing_proxies(status: &api::Status, troubles: &mut Vec<Problem>) -> Option<Problem> {
    let proxies = status.proxies.iter().flat_map(|all| &all.proxies);
    let failing = proxies.filter(|proxy| proxy.stats.as_ref().is_some_and(|stats| stats.failing));
    let failing: Vec<String> =
        failing.filter_map(|it| Some(it.model.as_ref()?.proxy_addr.clone())).collect();
    let is_explained = |it: &mut Problem| {
        let count = it.arguments.get("count").and_then(|count| count.parse::<usize>().ok());
        Code::MasterCutOffFromProxies.is_of(it) && count.is_some_and(|count| count <= failing.len())
    };
    let causes = troubles.extract_if(.., is_explained).collect();
    (!failing.is_empty())
        .then(|| Problem { causes, ..problem!(ProxiesFail { proxies: some_of(&failing) }) })
}

/// A proxy that has kept its settings, because its changed file would let everybody in.
fn unloaded_file(proxy: &api::Proxy) -> Option<Problem> {
    let (model, kept) = (proxy.model.as_ref()?, &proxy.stats.as_ref()?.kept_authentication);
    let (address, proxy, settings) = (&model.proxy_addr, &model.token, kept.join(", "));
    (!kept.is_empty()).then(|| problem!(ReloadRefused { address, proxy, settings }))
}

fn proxies(status: &api::Status, found: &mut Vec<Problem>) {
    let Some(proxies) = &status.proxies else { return };
    let models = || proxies.proxies.iter().filter_map(|proxy| proxy.model.as_ref());
    // People know a proxy by its address, and commands by its token.
    let name = |model: &pb::Proxy| match model.proxy_addr.as_str() {
        "" => model.token.clone(),
        address => format!("{address} ({})", model.token),
    };
    let names = |wanted: &dyn Fn(&&pb::Proxy) -> bool| -> Vec<String> {
        models().filter(|model| wanted(model)).map(name).collect()
    };
    let has_slots = groups(status).any(|group| group.slots > 0);
    if has_slots && models().all(|model| model.presence() == Presence::Stopped) {
        found.push(problem!(NoProxy {}));
    }
    let stays =
        |address: &String| status.maintenances.iter().all(|it| !it.proxies.contains(address));
    let lost = names(&|model| model.presence() == Presence::Lost && stays(&model.admin_addr));
    if !lost.is_empty() {
        found.push(problem!(ProxiesLost { proxies: some_of(&lost) }));
    }
    let behind =
        names(&|model| model.presence() == Presence::Online && model.acked_epoch < status.epoch);
    if !behind.is_empty() {
        found.push(problem!(ProxiesBehind { epoch: status.epoch, proxies: some_of(&behind) }));
    }
    if !proxies.leaving.is_empty() {
        found.push(problem!(ProxiesLeaving { proxies: some_of(&proxies.leaving) }));
    }
}

/// The first names of a list, and how many more there are.
pub(super) fn some_of(names: &[String]) -> String {
    let shown = names[..names.len().min(SHOWN_MAX)].join(", ");
    match names.len().saturating_sub(SHOWN_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

#[cfg(test)]
mod tests;
