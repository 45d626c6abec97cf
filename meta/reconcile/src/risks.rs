//! Finds the setups in which a guarantee does not hold, before that does harm.

use std::collections::{BTreeMap, BTreeSet};

use codis_problems::{Problem, problem};
use codis_proto::meta::v1 as pb;
use codis_state::recovery;
use codis_state::risks::is_acknowledged;
use codis_state::settings::{self, Setting};

use crate::Machines;
use crate::failover::decide::candidate::priority;
use crate::failover::group::{Authority, Group};
use crate::server::findings::Finding;
use crate::server::{Observation, Polled, versions};

/// How many groups or servers a problem names.
const NAMED_MAX: usize = 8;

/// A group with slots, and the last answers of those of its servers that have ever given one.
struct Setup<'a> {
    group: Group,
    seen: Vec<(&'a str, &'a Observation)>,
    is_volatile: bool,
    is_restored: bool,
    is_unconfirmed: bool,
    /// How many sentinels the product has.
    sentinels: usize,
    /// All its servers are on one of the product's machines, or in one of its zones.
    is_on_one_machine: bool,
    is_in_one_zone: bool,
}

impl Setup<'_> {
    fn any(&self, is_so: impl Fn(&Observation) -> bool) -> bool {
        self.seen.iter().any(|(_, seen)| is_so(seen))
    }

    /// Whether every server is known to be so, from the one at `first` on. The master is at 0.
    fn all(&self, first: usize, is_so: impl Fn(&Observation) -> bool) -> bool {
        self.seen.len() > self.group.replicas.len()
            && self.seen[first..].iter().all(|it| is_so(it.1))
    }

    fn has_acks(&self) -> bool {
        self.group.minimum_acks > 0
    }

    fn has_replicas(&self) -> bool {
        !self.group.replicas.is_empty()
    }
}

/// A risk: whether a group has it, which of its servers are the cause, and its problem for a list
/// of groups and one of servers. A risk with causes needs at least one.
struct Rule {
    applies: fn(&Setup<'_>) -> bool,
    is_cause: Option<fn(&Setup<'_>, &Observation) -> bool>,
    problem: fn(&str, &str) -> Problem,
}

macro_rules! rule {
    ($code:ident, $applies:expr) => {
        Rule { applies: $applies, is_cause: None, problem: |groups, _| problem!($code { groups }) }
    };
    ($code:ident, $applies:expr, $is_cause:expr) => {
        Rule {
            applies: $applies,
            is_cause: Some($is_cause),
            problem: |groups, servers| problem!($code { groups, servers }),
        }
    };
}

const RULES: [Rule; 19] = [
    rule!(MastersUnconfirmed, |it| it.is_unconfirmed),
    rule!(SentinelsUnknown, |it| it.has_replicas() && it.any(|seen| seen.sentinels > it.sentinels)),
    rule!(WriteAcksWithSentinels, |it| it.has_acks() && it.group.has_sentinels),
    rule!(WriteAcksUnprotected, |it| it.has_acks(), |_, seen| {
        seen.has(Finding::NoUsers) || seen.has(Finding::NoConfig)
    }),
    rule!(ReplicasIndistinct, |it| it.has_acks(), |_, seen| seen.has(Finding::Indistinct)),
    rule!(ReplicasEvict, |it| it.has_replicas(), |_, seen| {
        seen.settings.ignores_maxmemory == Some(false) && seen.eviction().is_some()
    }),
    rule!(ReplicasTooSmall, |it| it.has_replicas(), |it, seen| {
        !seen.is_master() && it.any(|other| other.is_master() && seen.is_too_small_beside(other))
    }),
    rule!(GroupsWithoutSuccessor, |it| {
        let is_automatic = it.group.authority() != Authority::Operator;
        is_automatic && it.has_replicas() && it.all(1, |seen| priority(seen) == 0)
    }),
    rule!(ReplicasNotRestored, |it| {
        it.is_restored && it.any(|seen| seen.has(Finding::OutsideReplicas))
    }),
    rule!(GroupsWithoutReplica, |it| !it.has_replicas()),
    rule!(GroupsOnOneMachine, |it| it.has_replicas() && it.is_on_one_machine),
    rule!(GroupsInOneZone, |it| it.has_replicas() && it.is_in_one_zone && !it.is_on_one_machine),
    rule!(SentinelsDecide, |it| !it.has_acks() && it.has_replicas() && it.group.has_sentinels),
    rule!(WriteAcksNeedAllReplicas, |it| {
        it.has_acks() && it.group.replicas.len() == it.group.minimum_acks as usize
    }),
    rule!(WriteAcksNotOnDisk, |it| it.has_acks() && it.all(0, |seen| !seen.has_aof())),
    rule!(TicksEvictable, |it| {
        let evicts_all =
            |seen: &Observation| seen.eviction().is_some_and(|it| it.starts_with("allkeys"));
        it.has_replicas() && !it.is_volatile && it.any(evicts_all)
    }),
    rule!(RewritesUnnoticed, |it| {
        let has_file = |seen: &Observation| seen.info.process.config_file.is_some();
        it.has_replicas() && it.any(|seen| has_file(seen) && is_before(seen, (7, 0)))
    }),
    rule!(RewritesForgotten, |it| it.has_replicas(), |_, seen| seen.has(Finding::SavesForgotten)),
    rule!(ReplicasListedElsewhere, |_| true, |_, seen| seen.has(Finding::Translated)),
];

fn is_before(seen: &Observation, release: (u32, u32)) -> bool {
    seen.version().and_then(versions::release).is_some_and(|own| own < release)
}

/// The settings that turn a protection off, each with whether it does.
fn of_settings(state: &pb::State) -> [(Problem, bool); 2] {
    let is_zero = |setting| settings::number(state, setting) == 0;
    [
        (problem!(FailoverOff {}), is_zero(Setting::FailoverAfter) && state.sentinels.is_empty()),
        (problem!(DurabilityOff {}), settings::text(state, Setting::MigrationDurability) == "none"),
    ]
}

/// The codes of the risks that can be acknowledged for a group, or with 0 for all.
pub fn codes(group: u32) -> impl Iterator<Item = String> {
    let of_settings = of_settings(&pb::State::default()).map(|(problem, _)| problem);
    let of_proxies = problem!(AdminPortsUnreached { proxies: "", addresses: "" });
    let of_product = of_settings.into_iter().chain([of_proxies]).filter(move |_| group == 0);
    RULES.iter().map(|rule| (rule.problem)("", "")).chain(of_product).map(|problem| problem.code)
}

/// Whether a planned promotion in this group is refused if its target would evict keys.
#[must_use]
pub fn must_fit_successor(state: &pb::State, group: u32) -> bool {
    let code = problem!(ReplicasTooSmall { groups: "", servers: "" }).code;
    !is_acknowledged(state, &code, group)
}

/// One problem for each risk that nobody has acknowledged. `of_proxies` is the one that follows
/// from the proxies' reports.
#[must_use]
pub fn open(
    state: &pb::State,
    poll: &BTreeMap<String, Polled>,
    of_proxies: Option<Problem>,
) -> Vec<Problem> {
    let machines = Machines::polled(poll);
    let machine = |it: &pb::Server| Some(machines.of(&it.address).to_owned());
    let zone = |it: &pb::Server| Some(it.datacenter.to_lowercase()).filter(|it| !it.is_empty());
    let (on_one_machine, in_one_zone) = (undivided(state, machine), undivided(state, zone));
    let setup = |id: &u32| {
        let group =
            Group::of(state, *id).filter(|_| state.slots.iter().any(|it| it.group == *id))?;
        let polled =
            state.groups[id].servers.iter().filter_map(|it| poll.get_key_value(&it.address));
        let seen = polled.map(|(address, polled)| (address.as_str(), &polled.last));
        let (is_volatile, is_restored) = (group.is_volatile(poll), state.restored.is_some());
        Some(Setup {
            group,
            seen: seen.filter(|it| it.1.unix_ms > 0).collect(),
            is_volatile,
            is_restored,
            is_unconfirmed: recovery::is_unconfirmed(state, *id),
            sentinels: state.sentinels.len(),
            is_on_one_machine: on_one_machine.contains(id),
            is_in_one_zone: in_one_zone.contains(id),
        })
    };
    let setups: Vec<Setup<'_>> = state.groups.keys().filter_map(setup).collect();
    let of_groups = RULES.iter().filter_map(|rule| found(rule, &setups, state));
    let of_settings = of_settings(state).into_iter().filter_map(|(it, is_so)| is_so.then_some(it));
    let of_product =
        of_settings.chain(of_proxies).filter(|it| !is_acknowledged(state, &it.code, 0));
    let with_advice = |problem: Problem| Problem {
        details: vec![problem!(RiskUnacknowledged { code: problem.code })],
        ..problem
    };
    of_groups.chain(of_product).map(with_advice).collect()
}

/// The groups whose servers are all in one place, if the product has servers in several.
fn undivided(state: &pb::State, place: impl Fn(&pb::Server) -> Option<String>) -> BTreeSet<u32> {
    let (mut all, mut groups) = (BTreeSet::new(), BTreeSet::new());
    for group in state.groups.values() {
        let places: BTreeSet<_> = group.servers.iter().map(&place).collect();
        groups.extend((places.len() == 1 && !places.contains(&None)).then_some(group.id));
        all.extend(places.into_iter().flatten());
    }
    if all.len() > 1 { groups } else { BTreeSet::new() }
}

fn found(rule: &Rule, setups: &[Setup<'_>], state: &pb::State) -> Option<Problem> {
    let code = (rule.problem)("", "").code;
    let (mut groups, mut servers) = (Vec::new(), Vec::new());
    for setup in setups.iter().filter(|setup| (rule.applies)(setup)) {
        let causes =
            setup.seen.iter().filter(|(_, seen)| rule.is_cause.is_some_and(|is| is(setup, seen)));
        let causes: Vec<String> = causes.map(|(address, _)| (*address).to_owned()).collect();
        let has_it = rule.is_cause.is_none() || !causes.is_empty();
        if has_it && !is_acknowledged(state, &code, setup.group.id) {
            groups.push(setup.group.id);
            servers.extend(causes);
        }
    }
    if servers.len() > NAMED_MAX {
        servers.splice(NAMED_MAX.., ["...".to_owned()]);
    }
    let gid = if let [only] = groups[..] { only } else { 0 };
    let mut problem = (rule.problem)(&codis_state::ranges(groups.clone()), &servers.join(", "));
    problem.subject.get_or_insert_default().gid = gid;
    (!groups.is_empty()).then_some(problem)
}

/// What a move from this master may not copy.
#[must_use]
pub fn of_move(server: &str, seen: &Observation) -> Option<Problem> {
    let is_8_6 = !is_before(seen, (8, 6)) && is_before(seen, (8, 7));
    is_8_6.then(|| problem!(MoveForgetsIdempotence { server }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_problems::{Code, Severity};

    /// A group with all slots, `write_acks`, and a server for each of these answers.
    fn product(acks: u32, answers: &[&str]) -> (pb::State, BTreeMap<String, Polled>) {
        let mut state =
            pb::State { version: codis_state::VERSION, ..codis_state::State::new().data().clone() };
        let polled = |(port, fields): (u16, &&str)| {
            (format!("a:{port}"), Polled::from(Observation::with_fields(fields)))
        };
        let poll: BTreeMap<String, Polled> = (1..).zip(answers).map(polled).collect();
        let server =
            |address: &String| pb::Server { address: address.clone(), ..Default::default() };
        let servers = poll.keys().map(server).collect();
        state
            .groups
            .insert(1, pb::Group { id: 1, servers, write_acks: Some(acks), ..Default::default() });
        state.slots.iter_mut().for_each(|slot| slot.group = 1);
        (state, poll)
    }

    fn listed((state, poll): &(pb::State, BTreeMap<String, Polled>)) -> String {
        Vec::from_iter(open(state, poll, None).into_iter().map(|problem| problem.code)).join(" ")
    }

    #[test]
    fn each_setup_that_voids_a_guarantee_is_named() {
        let (aof, no_aof) = ("aof_enabled:1", "aof_enabled:0 save:\"\"");
        let full = "maxmemory:9 maxmemory_policy:allkeys-lru";
        let (cache, kept) = (format!("{no_aof} {full}"), format!("{aof} {full}"));
        let evicts = "maxmemory:9 maxmemory_policy:volatile-lru slave-ignore-maxmemory:no";
        let over = "role:slave maxmemory:9 used_memory:10";
        for (acks, answers, expected) in [
            (0, &[aof, aof][..], ""),
            (1, &[no_aof, aof, no_aof], ""),
            (0, &[aof], "GroupsWithoutReplica"),
            (1, &[no_aof, no_aof], "WriteAcksNeedAllReplicas WriteAcksNotOnDisk"),
            (0, &[aof, "slave_priority:0"], "GroupsWithoutSuccessor"),
            (0, &[aof, "slave_priority:0", aof], ""),
            (0, &[&cache, &cache], ""),
            (0, &[&kept, &kept], "TicksEvictable"),
            (0, &[aof, evicts], "ReplicasEvict"),
            (0, &["role:master maxmemory:0", over], "ReplicasTooSmall"),
            (0, &["role:master maxmemory:10", over], "ReplicasTooSmall"),
            (0, &["role:master maxmemory:9", over], ""),
            (0, &["role:master maxmemory:0", "role:slave maxmemory:9 used_memory:9"], ""),
            (0, &["redis_version:6.2.9 config_file:/a", aof], "RewritesUnnoticed"),
            (0, &["redis_version:7.0.0 config_file:/a", "redis_version:6.2.9"], ""),
        ] {
            assert_eq!(listed(&product(acks, answers)), expected, "{acks} {answers:?}");
        }
        let (state, poll) = product(0, &["role:master", over]);
        assert_eq!(open(&state, &poll, None)[0].severity(), Severity::Risk);
        for (finding, expected) in [
            (Finding::NoConfig, "WriteAcksUnprotected"),
            (Finding::SavesForgotten, "RewritesForgotten"),
            (Finding::Indistinct, "ReplicasIndistinct"),
            (Finding::Translated, "ReplicasListedElsewhere"),
        ] {
            let mut all = product(1, &[aof, aof, aof]);
            all.1.values_mut().for_each(|it| _ = it.last.findings.insert(finding));
            assert_eq!(listed(&all), expected);
        }
    }

    #[test]
    fn a_sentinel_is_unknown_also_beside_one_that_was_added() {
        let mut all = product(0, &["aof_enabled:1"; 2]);
        all.0.sentinels.insert("s:1".into(), pb::Sentinel::default());
        for (count, expected) in [(1, "SentinelsDecide"), (2, "SentinelsUnknown SentinelsDecide")] {
            all.1.values_mut().for_each(|it| it.last.sentinels = count);
            assert_eq!(listed(&all), expected);
        }
    }

    #[test]
    fn a_risk_is_quiet_only_for_the_groups_that_have_acknowledged_it() {
        let mut all = product(1, &["aof_enabled:1"; 3]);
        all.0.sentinels.insert("s:1".into(), pb::Sentinel::default());
        all.0.settings.insert("migration_durability".into(), "none".into());
        for (code, group, expected) in [
            ("WriteAcksWithSentinels", 2, "WriteAcksWithSentinels DurabilityOff"),
            ("WriteAcksWithSentinels", 1, "DurabilityOff"),
            ("DurabilityOff", 0, ""),
        ] {
            assert!(codes(group).any(|known| known == code));
            all.0.acknowledged_risks.push(pb::Risk { code: code.into(), group });
            assert_eq!(listed(&all), expected);
        }
    }

    #[test]
    fn a_plan_says_what_a_move_from_a_server_may_miss() {
        for (fields, expected) in [
            ("redis_version:8.6.1", Some(Code::MoveForgetsIdempotence)),
            ("redis_version:8.8.0", None),
        ] {
            let found = of_move("a:1", &Observation::with_fields(fields));
            assert_eq!(found.is_some(), expected.is_some(), "{fields}");
            assert!(expected.zip(found).is_none_or(|(code, it)| code.is_of(&it)), "{fields}");
        }
    }
}
