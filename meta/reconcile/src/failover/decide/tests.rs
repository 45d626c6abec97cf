//! The choice of a master, and the admission of one that was restarted.

use std::time::Duration;

use codis_problems::Reason;
use codis_proto::meta::v1 as pb;
use codis_state::in_sync::Membership;
use pb::data_loss::Extent;

use super::candidate::{Candidate, Data, Link, Past, Run, Syncing, Tenure};
use super::choice::{Election, Successor};
use super::flaw::{Flaw, Obstacle};
use super::lineage::Last;
use super::{Inputs, restart};
use crate::failover::act::Action;
use crate::failover::gate::{Restart, restart};
use crate::failover::group::Group;
use crate::failover::memory::Memory;
use crate::failover::observe::{Facts, Health, Reach, Vote, Votes};
use crate::server::{Marks, Observation};

pub(crate) fn seen(tick: u64, info: &str) -> Observation {
    Observation { tick, marks: Some(Marks::default()), ..Observation::with_fields(info) }
}

fn with(seen: &Observation, address: &str) -> Candidate {
    Candidate {
        address: address.to_owned(),
        datacenter: String::new(),
        data: Data::of(seen),
        tenure: Tenure::InStep,
        membership: Membership::Member,
        past: Past::None,
        syncing: Syncing::No,
        run: Run::Same,
        link: Link::Other,
        is_incomplete: false,
        is_too_small: false,
    }
}

/// A replica that is in step.
fn replica(address: &str, tick: u64, info: &str) -> Candidate {
    with(&seen(tick, &format!("role:slave {info}")), address)
}

/// The same at an offset of the history `x`.
fn at(address: &str, tick: u64, offset: u64, info: &str) -> Candidate {
    replica(address, tick, &format!("master_replid:x slave_repl_offset:{offset} {info}"))
}

fn outside(one: Candidate) -> Candidate {
    Candidate { membership: Membership::Out, ..one }
}

fn restarted(one: Candidate) -> Candidate {
    Candidate { run: Run::Restarted, ..one }
}

fn away(one: Candidate) -> Candidate {
    Candidate { data: Data::Unknown(Reason::quote("away")), ..one }
}

/// Runs a rule for a group with `write_acks`, whose master had reached the tick `last`.
fn elect<T>(
    candidates: &[Candidate],
    (acks, last): (u32, u64),
    rule: impl Fn(Election<'_>) -> T,
) -> T {
    let master = pb::Server { datacenter: "here".into(), restarted: true, ..Default::default() };
    let after = Duration::from_secs(2);
    let group = Group { master, acks, minimum_acks: acks, after, ..Group::default() };
    let releases: Vec<_> = candidates.iter().filter_map(Candidate::seen).collect();
    rule(Election { group: &group, candidates, last: &Last::at(last), releases: &releases })
}

fn choose(candidates: &[Candidate], acks: u32, last: u64) -> Result<Successor, Obstacle> {
    elect(candidates, (acks, last), |election| election.choose())
}

fn chosen(candidates: &[Candidate]) -> String {
    choose(candidates, 0, 7).map(|successor| successor.address).unwrap_or_default()
}

/// What happens to a restarted master after `waited_s`: "admit", "wait", or its successor.
fn fate(
    master: &Observation,
    candidates: &[Candidate],
    known: (u32, u64),
    waited_s: u64,
) -> String {
    match elect(candidates, known, |it| restart(it, master, Duration::from_secs(waited_s))) {
        Restart::Admit(_) => "admit".to_owned(),
        Restart::Wait(..) => "wait".to_owned(),
        Restart::Replace(successor) => successor.address,
    }
}

fn master(tick: u64, info: &str) -> Observation {
    seen(tick, &format!("role:master master_replid:new {info}"))
}

fn from_snapshot(offset: u64) -> String {
    format!("master_replid2:x second_repl_offset:{} db0:keys=9", offset + 1)
}

const DAY_S: u64 = 86_400;

#[test]
fn priority_0_counts_after_a_restart_but_not_against_somebody_elses_choice() {
    let never = || with(&master(7, "slave-priority:0 aof_enabled:1"), "never");
    let good = restarted(with(&master(7, "slave-priority:100 aof_enabled:1"), "good"));
    assert_eq!(fate(&master(0, ""), &[restarted(never()), good], (0, 7), 0), "good");
    assert_eq!(fate(&master(0, ""), &[restarted(never())], (0, 7), DAY_S), "wait");
    assert_eq!(chosen(&[never()]), "never");
}

#[test]
fn the_replica_with_most_of_the_writes_is_chosen_then_the_nearest_then_the_preferred() {
    let plain = |address| at(address, 7, 50, "");
    let near = |address| Candidate { datacenter: "here".to_owned(), ..plain(address) };
    let preferred = at("c", 7, 50, "slave_priority:1");
    assert_eq!(chosen(&[near("a"), plain("b"), at("d", 7, 51, "")]), "d");
    assert_eq!(chosen(&[plain("a"), near("b"), preferred.clone()]), "b");
    assert_eq!(chosen(&[plain("a"), plain("b"), preferred]), "c");
    assert_eq!(chosen(&[plain("a"), plain("b")]), "a");
    let stranger = |tick| replica("s", tick, "master_replid:y slave_repl_offset:9999");
    assert_eq!(chosen(&[plain("a"), stranger(6)]), "a", "offsets do not compare");
    assert_eq!(chosen(&[plain("a"), stranger(8)]), "s");
}

#[test]
fn a_replica_that_has_not_become_the_master_yields_to_one_with_the_same_data() {
    let tried = |one| Candidate { past: Past::Chosen { tick: 7 }, ..one };
    let preferred = || tried(at("a", 7, 50, "slave_priority:1"));
    assert_eq!(chosen(&[preferred(), at("b", 7, 50, "")]), "b");
    assert_eq!(chosen(&[preferred(), at("b", 7, 49, "")]), "a");
}

#[test]
fn the_release_that_all_can_follow_is_chosen_if_it_can_get_the_last_writes() {
    let old = |offset| at("old", 7, offset, "redis_version:7.0.15");
    let new = at("new", 7, 50, "redis_version:8.8.0 repl_backlog_first_byte_offset:21");
    let new = Candidate { datacenter: "here".to_owned(), ..new };
    for (offset, address, donor) in [(50, "old", None), (20, "old", Some("new")), (19, "new", None)]
    {
        let successor = choose(&[new.clone(), old(offset)], 1, 7).expect("both are eligible");
        assert_eq!((&*successor.address, successor.donor.as_deref()), (address, donor), "{offset}");
    }
}

#[test]
fn a_replica_that_may_evict_keys_is_the_last_resort_and_no_donor() {
    let full = "used_memory:10 maxmemory:9 maxmemory_policy:allkeys-lru \
                repl_backlog_first_byte_offset:21";
    let small = Candidate { datacenter: "here".to_owned(), ..at("small", 7, 50, full) };
    for (acks, offset, expected) in
        [(0, 50, "large"), (0, 30, "large"), (1, 50, "large"), (1, 30, "small")]
    {
        let large = at("large", 7, offset, "maxmemory:20");
        let successor = choose(&[small.clone(), large], acks, 7).expect("both are eligible");
        assert_eq!((&*successor.address, successor.donor), (expected, None), "{acks} {offset}");
    }
    assert_eq!(chosen(&[at("equal", 7, 50, "used_memory:8 maxmemory:9"), small]), "small");
    let never = at("never", 7, 50, &format!("{full} slave_priority:0"));
    let waits = choose(&[never, at("large", 7, 30, "")], 1, 7);
    assert!(matches!(waits, Err(Obstacle::Confirmed(_))), "{waits:?}");
}

#[test]
fn a_replica_whose_clock_is_ahead_is_the_last_resort() {
    let ahead = at("ahead", 7, 50, "server_time_usec:4600000000");
    let ahead = Candidate { datacenter: "here".to_owned(), ..ahead };
    assert_eq!(
        chosen(&[ahead.clone(), at("right", 7, 50, "server_time_usec:1000000000")]),
        "right"
    );
    assert_eq!(chosen(&[ahead]), "ahead");
}

#[test]
fn a_replica_whose_tick_was_evicted_is_judged_by_its_history() {
    let evicted = |address, offset| at(address, 0, offset, "db0:keys=9");
    let ticking = at("t", 7, 50, "db0:keys=9");
    assert_eq!(chosen(&[evicted("a", 50)]), "a");
    assert_eq!(chosen(&[ticking.clone(), evicted("a", 51)]), "a");
    assert_eq!(chosen(&[evicted("a", 49), ticking]), "t");
    let came_back = restarted(evicted("a", 50));
    assert_eq!(chosen(std::slice::from_ref(&came_back)), "", "its snapshot may be old");
    let unrelated = master(0, "aof_enabled:1 db0:keys=9");
    for (master, one, expected) in [
        (master(0, ""), &came_back, "a"),
        (master(0, &from_snapshot(40)), &came_back, "a"),
        (master(0, &from_snapshot(50)), &came_back, "admit"),
        (unrelated.clone(), &evicted("a", 50), "a"),
        (unrelated, &came_back, "wait"),
        (master(0, "aof_enabled:0 rdb_last_load_keys_loaded:0 db0:keys=1"), &came_back, "a"),
    ] {
        assert_eq!(fate(&master, std::slice::from_ref(one), (0, 7), DAY_S), expected, "{master:?}");
    }
}

#[test]
fn a_server_that_followed_a_new_master_has_more_data_than_one_that_did_not() {
    // The second was some bytes behind when it left the old master.
    let left = "role:slave master_replid:x slave_repl_offset:500 db0:keys=9";
    let followed = "role:slave master_replid:y slave_repl_offset:900 master_replid2:x \
                    second_repl_offset:491 db0:keys=9";
    let server = |info, tick, acks, order| Observation {
        acks,
        marks: Some(Marks { fence: 0, order }),
        ..seen(tick, info)
    };
    for tick in [7, 0] {
        let both = [
            with(&server(left, tick, 4, 3), "left"),
            with(&server(followed, tick, 5, 6), "followed"),
        ];
        assert_eq!(chosen(&both), "followed", "{tick}");
        assert_eq!(fate(&master(0, ""), &both, (1, 7), DAY_S), "followed", "{tick}");
    }
    let undated = [left, followed].map(|info| with(&server(info, 0, 0, 0), "a"));
    assert!(choose(&undated, 1, 7).is_err(), "each may have a confirmed write alone");
}

#[test]
fn confirmed_writes_decide_between_servers_with_the_same_tick() {
    let with_acks = |address, acks| {
        with(
            &Observation { acks, ..seen(7, &format!("role:slave master_replid:{address}")) },
            address,
        )
    };
    assert_eq!(chosen(&[with_acks("a", 4), with_acks("b", 5)]), "b");
    let master = Observation { acks: 5, ..master(7, "") };
    let fates = [4, 6].map(|acks| fate(&master, &[with_acks("a", acks)], (1, 7), 0));
    assert_eq!(fates, ["admit", "a"]);
}

#[test]
fn a_replica_that_has_just_come_back_counts_before_it_is_in_step() {
    let back = Candidate { tenure: Tenure::New, link: Link::Master, ..at("back", 7, 60, "") };
    let late = at("late", 7, 50, "");
    assert_eq!(chosen(&[late.clone(), back.clone()]), "back");
    let beside = |one: Candidate| choose(&[late.clone(), one], 1, 7).map(|it| it.address);
    assert!(beside(away(back.clone())).is_err(), "it may have confirmed a write alone");
    let unrelated = outside(Candidate { link: Link::Other, ..back.clone() });
    assert_eq!(beside(unrelated).as_deref(), Ok("late"));
    for last in [0, 9] {
        let why = choose(std::slice::from_ref(&back), 0, last).expect_err("it may lack writes");
        assert_eq!(why.flaws()[0].1, Flaw::NeverCaughtUp);
    }
}

#[test]
fn a_master_promoted_by_someone_else_is_followed() {
    let made = |address, tick| with(&seen(tick, "role:master"), address);
    let found = |all: &[Candidate]| elect(all, (0, 7), |it| it.promoted_outside().is_some());
    let follows = || replica("a", 7, "");
    assert!(found(&[follows(), made("b", 7)]));
    assert!(!found(&[follows()]));
    assert!(!found(&[follows(), made("b", 5)]), "it lacks writes");
    assert!(!found(&[made("a", 7), made("b", 7)]), "nobody knows which");
    assert!(!found(&[restarted(made("b", 7))]));
    assert!(!found(&[Candidate { syncing: Syncing::Failed, ..made("b", 7) }]), "it was the master");
    assert!(!found(&[Candidate { past: Past::Chosen { tick: 7 }, ..made("b", 7) }]));
    let evicted = with(&seen(0, &format!("role:master {}", from_snapshot(50))), "b");
    assert!(found(&[at("a", 0, 50, "db0:keys=9"), evicted.clone()]));
    assert!(!found(&[at("a", 0, 51, "db0:keys=9"), evicted]), "it lacks writes");
}

#[test]
fn a_replica_that_is_not_eligible_is_never_chosen_and_the_reason_is_given() {
    let good = replica("a", 7, "");
    let past = Past::Replaced { epoch: 5, successor_tick: 7, has_successors_data: false };
    let alone = restarted(with(&seen(7, "role:master"), "a"));
    for (candidate, last, flaw) in [
        (Candidate { tenure: Tenure::New, ..good.clone() }, 9, Flaw::NeverCaughtUp),
        (Candidate { past, ..good.clone() }, 7, Flaw::Deposed),
        (away(good), 7, Flaw::Unknown(Reason::quote("away"))),
        (replica("a", 0, ""), 7, Flaw::Empty),
        (replica("a", 7, "aof_enabled:1 aof_last_write_status:err"), 7, Flaw::AofFails),
        (replica("a", 7, "slave_priority:0"), 7, Flaw::PriorityZero),
        (alone.clone(), 9, Flaw::Behind),
        // After a reboot, the leader does not know how far the master came.
        (alone, 0, Flaw::Detached),
    ] {
        let obstacle = Obstacle::NoneEligible(vec![("a".into(), flaw)]);
        assert_eq!(choose(&[candidate], 0, last), Err(obstacle));
    }
    assert_eq!(choose(&[], 0, 7), Err(Obstacle::NoReplica));
}

#[test]
fn a_restarted_master_says_whether_it_waits_for_good_or_for_how_long() {
    let left = |info, acks| {
        let (master, waited) = (master(7, info), Duration::from_secs(10));
        match elect(&[away(replica("a", 7, ""))], (acks, 0), |it| restart(it, &master, waited)) {
            Restart::Wait(flaws, left) if flaws.len() == 1 => left.map(|left| left.as_secs()),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(
        [left("aof_enabled:1", 0), left("aof_enabled:1", 1), left("", 0)],
        [Some(50), None, None]
    );
}

#[test]
fn a_restarted_master_names_the_replica_with_more_data_and_why_it_is_not_chosen() {
    let copying = at("b", 7, 20, "master_sync_in_progress:1 db0:keys=9");
    // A full server evicts its tick.
    for tick in [9, 0] {
        let both = [copying.clone(), at("c", tick, 50, "slave_priority:0 db0:keys=9")];
        match elect(&both, (1, 9), |it| restart(it, &master(0, ""), Duration::ZERO)) {
            Restart::Wait(flaws, None) => {
                assert_eq!(flaws, [Flaw::HasMore, Flaw::PriorityZero].map(|it| ("c".into(), it)));
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_replica_may_lack_the_fewer_ticks_the_less_its_history_vouches_for_it() {
    let follows = replica("a", 7, "");
    let alone = restarted(with(&seen(7, "role:master"), "a"));
    let chosen_with = |tick| Candidate { past: Past::Chosen { tick }, ..alone.clone() };
    // The last tick of the master with which it is eligible, and whether that may be unknown.
    for (one, last_max, if_unknown) in [
        (follows.clone(), 37, true),
        (restarted(follows.clone()), 8, false),
        (Candidate { tenure: Tenure::Behind, ..follows.clone() }, 8, false),
        (Candidate { syncing: Syncing::Waiting, ..follows }, 7, false),
        (alone.clone(), 7, false),
        (chosen_with(7), 99, true),
        (chosen_with(8), 7, false),
        (chosen_with(0), 7, false),
    ] {
        let is_eligible = |last| one.eligible(&Last::at(last)).is_ok();
        assert_eq!((1..100).rfind(|last| is_eligible(*last)), Some(last_max), "{one:?}");
        assert_eq!(is_eligible(0), if_unknown, "{one:?}");
    }
}

#[test]
fn a_replica_has_all_confirmed_writes_if_fewer_than_write_acks_replicas_may_have_more() {
    let judged = |acks, one: &Candidate| choose(&[at("a", 9, 50, ""), one.clone()], acks, 9);
    let silent = away(at("b", 9, 50, ""));
    let came_back = restarted(replica("d", 3, "master_replid:y"));
    let never = at("e", 9, 51, "slave_priority:0");
    for (one, flaws) in [
        (&silent, vec![Flaw::Unknown(Reason::quote("away"))]),
        (&never, vec![Flaw::HasMore, Flaw::PriorityZero]),
    ] {
        let flaws = flaws.into_iter().map(|flaw| (one.address.clone(), flaw)).collect();
        assert_eq!(judged(1, one), Err(Obstacle::Confirmed(flaws)));
        assert!(judged(0, one).is_ok() && judged(2, one).is_ok());
    }
    assert!(judged(1, &at("c", 3, 7, "")).is_ok(), "it says how little it has");
    let is_in_sync = |acks, one: &Candidate| judged(acks, one).map(|it| it.is_in_sync);
    assert_eq!([1, 2].map(|acks| is_in_sync(acks, &came_back)), [Ok(false), Ok(true)]);
    assert_eq!(is_in_sync(1, &outside(silent.clone())), Ok(true), "it has confirmed nothing");
    for membership in [Membership::Joining, Membership::Leaving] {
        assert!(judged(1, &Candidate { membership, ..silent.clone() }).is_err());
    }
}

#[test]
fn a_successor_is_in_sync_only_with_all_data_of_a_member() {
    use Membership::{Joining, Member, Out};
    let one =
        |membership, offset| Candidate { membership, ..at(&format!("{offset}"), 9, offset, "") };
    for (candidates, is_in_sync) in [
        (vec![one(Member, 50)], true),
        (vec![one(Joining, 50)], false),
        (vec![one(Out, 50)], false),
        (vec![restarted(one(Member, 50))], false),
        (vec![one(Member, 50), one(Joining, 60)], true),
    ] {
        let successor = choose(&candidates, 1, 9).expect("it has recent data");
        let found = (successor.is_in_sync, successor.loss.is_none());
        assert_eq!(found, (is_in_sync, is_in_sync), "{candidates:?}");
    }
}

#[test]
fn a_replica_that_would_evict_keys_takes_over_only_in_a_cache_or_with_consent() {
    let small = "role:slave used_memory:20 maxmemory:10 maxmemory_policy:volatile-lru";
    let replica = pb::Server { address: "a:1".into(), in_step: true, ..Default::default() };
    let group = Group { replicas: vec![replica], ..Group::default() };
    let flaw = |group: &Group, info: &str| {
        let mut facts = Facts::new(Default::default(), tokio::time::Instant::now(), 0);
        facts.add("a:1", Ok(seen(7, info)));
        super::candidate::candidates(group, &facts).expect("it has all facts")[0].sound().err()
    };
    assert_eq!(flaw(&group, small), Some(Flaw::TooSmall));
    assert_eq!(flaw(&group, &format!("{small} used_memory:11")), None, "it is only full");
    assert_eq!(flaw(&group, &format!("{small} maxmemory_policy:noeviction")), None);
    assert_eq!(flaw(&Group { is_stored_as_cache: true, ..group.clone() }, small), None);
    assert_eq!(flaw(&Group { accepts_small_master: true, ..group }, small), None);
}

#[test]
fn a_restarted_master_is_admitted_only_if_no_replica_has_more() {
    let a = |tick| at("a", tick, 500, "");
    let new = Candidate { tenure: Tenure::New, ..a(9) };
    for (one, master, expected) in [
        (a(9), master(0, ""), "a"),
        (a(9), master(8, "aof_enabled:1"), "a"),
        (a(9), master(9, "aof_enabled:1"), "admit"),
        (a(9), master(9, ""), "a"),
        (a(8), master(9, ""), "admit"),
        (a(9), master(9, &from_snapshot(399)), "a"),
        (a(9), master(9, &from_snapshot(500)), "admit"),
        // The first check of a group that is new to this leader.
        (a(0), master(0, ""), "admit"),
        (at("a", 9, 500, "slave_priority:0"), master(0, ""), "wait"),
        (Candidate { link: Link::Master, ..new.clone() }, master(0, ""), "a"),
        // Its data is of another group.
        (new, master(0, ""), "admit"),
        // Snapshots from elsewhere.
        (a(9), master(0, "db0:keys=9"), "a"),
        (a(9), master(900, "db0:keys=9"), "wait"),
    ] {
        assert_eq!(fate(&master, &[one], (0, 9), DAY_S), expected, "{master:?}");
    }
}

#[test]
fn a_restarted_master_waits_for_a_silent_replica_until_there_is_evidence() {
    let silent = away(at("a", 100, 500, ""));
    let outdated = outside(Candidate { tenure: Tenure::Behind, ..silent.clone() });
    let new = Candidate { tenure: Tenure::New, ..outdated.clone() };
    let loading = Candidate { data: Data::Loading, ..silent.clone() };
    let aof = |tick| master(tick, "aof_enabled:1 db0:keys=9");
    // After how many seconds it is admitted.
    for (master, one, known, after_s) in [
        (master(100, ""), &silent, (0, 100), Some(2)),
        (master(100, ""), &silent, (1, 100), None),
        (master(100, ""), &silent, (0, 0), None),
        (master(90, ""), &silent, (0, 100), None),
        (master(0, ""), &silent, (0, 100), None),
        (aof(99), &silent, (0, 100), Some(60)),
        (aof(99), &loading, (0, 100), None),
        (aof(90), &silent, (0, 100), None),
        (aof(100), &silent, (0, 0), Some(60)),
        (aof(0), &silent, (0, 100), Some(60)),
        (master(0, "aof_enabled:1"), &silent, (0, 0), None),
        (master(70, ""), &outdated, (1, 100), Some(0)),
        (master(69, ""), &outdated, (0, 100), None),
        (master(70, ""), &outdated, (0, 0), None),
        (master(0, ""), &new, (1, 100), Some(0)),
    ] {
        let is_admitted = |s: &u64| fate(&master, std::slice::from_ref(one), known, *s) == "admit";
        assert_eq!((0..100).chain([DAY_S]).find(is_admitted), after_s, "{master:?} {one:?}");
    }
    let witness = at("b", 100, 500, "");
    let fates = [0, 2].map(|s| fate(&master(0, ""), &[silent.clone(), witness.clone()], (0, 0), s));
    assert_eq!(fates, ["wait", "b"], "it would also have replaced a master that stayed down");
}

#[test]
fn a_replica_that_has_lost_its_data_may_have_confirmed_what_only_a_silent_one_has() {
    let (silent, aof) = (away(at("a", 100, 500, "")), master(100, "aof_enabled:1 db0:keys=9"));
    for (other, expected) in [
        (at("b", 100, 500, ""), "admit"),
        (restarted(replica("b", 0, "")), "wait"),
        (restarted(at("b", 90, 400, "")), "wait"),
        (Candidate { data: Data::Foreign(2), ..at("b", 100, 500, "") }, "wait"),
    ] {
        let beside = |one: &Candidate| fate(&aof, &[one.clone(), other.clone()], (2, 100), DAY_S);
        assert_eq!(beside(&silent), expected, "{other:?}");
        assert_eq!(beside(&at("a", 100, 500, "")), "admit", "nobody is silent: {other:?}");
    }
}

#[test]
fn only_a_replica_that_has_copied_in_this_run_is_known_to_lack_the_data_of_its_group() {
    let record = |address: &str| pb::Server { address: address.into(), ..Default::default() };
    let replicas = vec![pb::Server { in_step: true, has_followed: true, ..record("a:1") }];
    let group = Group { id: 1, master: record("m:1"), replicas, ..Group::default() };
    for (master, link, is_awaited) in [
        ("m", "master_link_status:up", false),
        ("m", "master_link_down_since_seconds:3", false),
        ("m", "master_link_down_since_seconds:-1", true),
        ("m", "master_link_down_since_seconds:1700000000", true),
        ("other", "master_link_status:up", true),
    ] {
        let info =
            format!("role:slave uptime_in_seconds:9 master_host:{master} master_port:1 {link}");
        let mut facts = Facts::new(Default::default(), tokio::time::Instant::now(), 0);
        facts.add("a:1", Ok(Observation { group: 2, ..seen(7, &info) }));
        let all = super::candidate::candidates(&group, &facts).expect("it has all facts");
        assert_eq!(all[0].is_awaited(), is_awaited, "{info}");
    }
}

#[test]
fn a_replaced_master_counts_only_if_the_data_of_its_successor_is_gone() {
    let past = Past::Replaced { epoch: 5, successor_tick: 9, has_successors_data: false };
    let old = with(&seen(20, "role:master master_replid:x"), "old");
    let old = outside(Candidate { past, tenure: Tenure::Behind, ..old });
    let with_order = |order, seen| Observation { marks: Some(Marks { fence: 0, order }), ..seen };
    let other = |order| with(&with_order(order, seen(9, "role:slave master_replid:y")), "a");
    let beside =
        |old: &Candidate, order| fate(&master(0, ""), &[other(order), old.clone()], (1, 9), DAY_S);
    assert_eq!([beside(&old, 6), beside(&old, 5)], ["a", "old"]);
    assert_eq!([6, 5].map(|order| beside(&away(old.clone()), order)), ["a", "wait"]);
    // A leader has written its order on the master, which had just lost its data.
    assert_eq!(fate(&with_order(6, master(0, "")), &[old], (0, 9), 0), "old");
}

#[test]
fn the_loss_of_a_restarted_master_does_not_depend_on_who_came_first() {
    let now = tokio::time::Instant::now();
    let (mut memory, facts) = (Memory::new(now), Facts::new(Default::default(), now, 0));
    (memory.master.run_id, memory.master.last) = ("before".to_owned(), Last::at(100));
    let lost = |seen: Observation| {
        let inputs = Inputs { group: &Group::default(), memory: &memory, facts: &facts };
        restart::loss(inputs, &seen).map(|loss| (loss.extent(), loss.lag_ms))
    };
    let evicts = "rdb_changes_since_last_save:12 maxmemory_policy:allkeys-lru";
    for (tick, info, extent, lag_ms) in [
        (0, "", Extent::All, 0),
        (0, "db0:keys=9 aof_enabled:0 rdb_last_load_keys_loaded:0", Extent::All, 0),
        (0, "db0:keys=9 aof_enabled:1 rdb_changes_since_last_save:12", Extent::All, 0),
        (0, "db0:keys=9 rdb_changes_since_last_save:3", Extent::Unknown, 0),
        (
            0,
            "db0:keys=9 rdb_changes_since_last_save:12 rdb_last_load_keys_loaded:5",
            Extent::Unknown,
            0,
        ),
        (0, &format!("db0:keys=9 aof_enabled:1 {evicts}"), Extent::Unknown, 0),
        (60, "", Extent::Seconds, 40_000),
        (100, "", Extent::LastSecond, 0),
    ] {
        assert_eq!(
            lost(master(tick, &format!("run_id:after {info}"))),
            Some((extent, lag_ms)),
            "{info}"
        );
    }
    assert_eq!(lost(master(0, "run_id:before")), None, "it was only flushed");
}

#[test]
fn only_a_file_that_nothing_but_a_shutdown_can_have_ended_counts_as_whole() {
    let (now, address) = (tokio::time::Instant::now(), Group::default().master.address);
    let snapshots = "aof_enabled:0 save:60 rdb_bgsave_in_progress:0 server_time_usec:900000000";
    for (before, is_silent, wanted) in [
        ("aof_enabled:1".to_owned(), false, true),
        ("aof_enabled:1".to_owned(), true, false),
        ("aof_enabled:1 aof_last_write_status:err".to_owned(), false, false),
        (format!("{snapshots} rdb_last_save_time:800"), true, true),
        (format!("{snapshots} rdb_last_save_time:899"), false, false),
        (format!("{snapshots} rdb_last_save_time:800 rdb_bgsave_in_progress:1"), false, false),
        (format!("{snapshots} rdb_last_save_time:800 save:"), false, false),
        ("aof_enabled:1 run_id:earlier".to_owned(), false, false),
    ] {
        let polled = master(100, &format!("run_id:before {before}")).into();
        let facts = Facts::new(std::sync::Arc::new([(address.clone(), polled)].into()), now, 0);
        let mut memory = Memory::new(now);
        (memory.master.run_id, memory.master.last) = ("before".to_owned(), Last::at(100));
        memory.master.outage.was_silent = is_silent;
        let inputs = Inputs { group: &Group::default(), memory: &memory, facts: &facts };
        let seen = master(100, &format!("{before} run_id:after"));
        assert_eq!(restart::has_stopped_cleanly(inputs, &seen), wanted, "{before} {is_silent}");
        memory.master.outage.may_have_served = true;
        let inputs = Inputs { group: &Group::default(), memory: &memory, facts: &facts };
        assert!(!restart::has_stopped_cleanly(inputs, &seen), "{before}");
    }
}

#[test]
fn a_master_is_replaced_early_only_if_no_replica_has_a_link_and_one_has_the_last_tick() {
    let early = |candidates: &[Candidate], acks| {
        elect(candidates, (acks, 7), |it| it.choose_early()).map(|successor| successor.address)
    };
    let (current, linked) = (at("a", 7, 50, ""), at("b", 6, 40, "master_link_status:up"));
    let silent = away(at("c", 7, 50, ""));
    assert_eq!(early(&[at("b", 6, 40, ""), current.clone()], 0).as_deref(), Some("a"));
    assert_eq!(early(&[current.clone(), silent.clone()], 0).as_deref(), Some("a"));
    assert_eq!(early(&[current.clone(), silent], 1), None, "it may have a confirmed write");
    assert_eq!(early(&[current, linked], 0), None);
    assert_eq!(early(&[at("a", 6, 40, "")], 0), None);
}

#[test]
fn a_master_that_shuts_down_is_replaced_only_by_a_replica_with_all_its_writes() {
    let master = seen(0, "role:master master_replid:x master_repl_offset:50");
    let complete = |candidates: &[Candidate]| {
        elect(candidates, (1, 7), |it| it.choose_complete(&master)).map(|it| it.address)
    };
    let silent = away(at("c", 7, 50, ""));
    assert_eq!(complete(&[at("a", 7, 49, ""), at("b", 7, 50, ""), silent]).as_deref(), Some("b"));
    assert_eq!(complete(&[at("a", 7, 49, "")]), None);
    assert_eq!(complete(&[at("a", 7, 50, "slave_priority:0")]), None);
    assert_eq!(complete(&[replica("a", 7, "master_replid:y slave_repl_offset:99")]), None);
    let old = |offset| at("old", 7, offset, "redis_version:7.0.15");
    let new = at("new", 7, 50, "redis_version:8.8.0 repl_backlog_first_byte_offset:21");
    assert_eq!(complete(&[new.clone(), old(49)]), None);
    assert_eq!(complete(&[new, old(50)]).as_deref(), Some("old"));
}

/// An in-sync set with those of these replicas that are in step.
pub(crate) fn members_in_step(replicas: &[pb::Server]) -> pb::InSyncSet {
    let member =
        pb::in_sync_set::Replica { membership: Membership::Member.into(), ..Default::default() };
    let in_step = replicas.iter().filter(|it| it.in_step);
    let replicas = in_step.map(|it| (it.address.clone(), member.clone())).collect();
    pb::InSyncSet { replicas, ..Default::default() }
}

/// The failover of a group with `write_acks=2`, whose master is silent for one proxy. `other` is a
/// replica that could not be cut off. The last sync of the best one has failed.
fn fail_over_beside(other: pb::Server, proxies: usize) -> (Option<pb::Loss>, Vec<String>) {
    let (address, sync_failure_code) = ("best".into(), Some(Default::default()));
    let best = pb::Server { address, sync_failure_code, in_step: true, ..Default::default() };
    let (replicas, after) = (vec![best, other], Duration::from_secs(2));
    let in_sync = members_in_step(&replicas);
    let group = &Group { replicas, in_sync, after, proxies, acks: 2, ..Group::default() };
    let failed = tokio::time::Instant::now();
    let mut facts = Facts::new(Default::default(), failed + 2 * after, 0);
    facts.add_cut(group, [("other".to_owned(), Reason::quote("it loads"))].into());
    group.replicas.iter().for_each(|it| facts.add(&it.address, Ok(seen(7, "role:slave"))));
    let silent = vec![Vote { waited: 2 * after, ..Vote::default() }];
    (facts.reach, facts.votes) =
        (Some(Reach { has_slots: true, busy: false }), Some(Votes { silent, ..Votes::default() }));
    let inputs = Inputs { group, memory: &Memory::new(failed), facts: &facts };
    match super::master::decide(inputs, Health::Silent).expect("it has all facts").pop() {
        Some(Action::FailOver { successor, cut_off: Some(compared), .. }) => {
            (successor.loss, compared.into_keys().collect())
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn with_write_acks_a_master_is_in_use_if_a_delayed_sync_can_bring_a_replica_back_to_it() {
    let other = pb::Server { address: "other".into(), in_step: true, ..Default::default() };
    let syncing = pb::Server { sync: Some(pb::Sync::default()), ..other.clone() };
    let failed = pb::Server { sync_failure_code: Some(Default::default()), ..other.clone() };
    let new = pb::Server { in_step: false, ..syncing.clone() };
    for (other, proxies, in_use) in [
        (other, 2, false),
        (syncing.clone(), 2, true),
        (syncing, 1, false),
        (failed, 2, true),
        (new, 2, false),
    ] {
        let (loss, compared) = fail_over_beside(other.clone(), proxies);
        assert_eq!(loss.map(|it| it.in_use), in_use.then_some(true), "{other:?} {proxies}");
        assert_eq!(compared, ["best"]);
    }
}
