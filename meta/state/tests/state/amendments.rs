//! Later commands change the running goal and the running moves.

use codis_proto::meta::v1 as pb;
use codis_state::eviction;
use pb::RefusalCode as Code;
use pb::command::Change;
use pb::outcome::Result as Answer;

use crate::changes::*;
use crate::cluster::{Cluster, address};

/// Groups 1 and 2 have two slots each, and group 3 has none.
fn planning(wanted: pb::Goal) -> Cluster {
    let mut cluster = Cluster::with_groups(3);
    for change in [assign(0, 1, 1), assign(2, 3, 2), goal(wanted)] {
        cluster.ok(change);
    }
    cluster
}

fn stored(cluster: &Cluster) -> pb::Goal {
    cluster.state.data().goal.clone().unwrap()
}

#[test]
fn later_settings_rules_and_promotions_are_taken_into_the_goal() {
    let mut cluster = planning(pb::Goal {
        settings: [("write_acks".into(), "1".into()), ("replace_after".into(), "9s".into())].into(),
        placement: Some(pb::goal::Rules { rules: vec![rule("cart:*")] }),
        masters: vec![address(1, 2), address(2, 2)],
        ..Default::default()
    });
    for change in [set(&[("write_acks", "0")]), add_rule("jobs:*"), promote(1, &address(1, 3))] {
        cluster.ok(change);
    }
    let goal = stored(&cluster);
    assert!(goal.settings.keys().eq(["replace_after"]));
    assert_eq!(goal.placement.unwrap().rules, [rule("cart:*"), rule("jobs:*")]);
    assert_eq!((goal.masters, goal.amendments), (vec![address(2, 2)], 3));
}

#[test]
fn a_step_amends_nothing_and_is_refused_if_it_was_chosen_before_an_amendment() {
    let settings = [("write_acks".into(), "1".into())].into();
    let mut cluster = planning(pb::Goal { settings, ..Default::default() });
    let goal_step = Some(codis_state::goal::current_step(cluster.state.data()));
    let step = pb::Command { goal_step, ..cluster.command(set(&[("write_acks", "1")])) };
    assert!(matches!(cluster.apply(&step).result, Some(Answer::Accepted(_))));
    assert_eq!(stored(&cluster).amendments, 0);
    cluster.ok(set(&[("write_acks", "2")]));
    let Some(Answer::Refused(refused)) = cluster.apply(&step).result else { panic!("it has run") };
    assert_eq!(refused.code(), Code::EpochConflict);
}

#[test]
fn moved_slots_stay_and_a_drained_group_gets_none() {
    let mut cluster = planning(pb::Goal { balances: true, ..Default::default() });
    cluster.ok(action(2, 2, 3));
    assert_eq!((stored(&cluster).fixed_slots, stored(&cluster).emptied), (vec![2], vec![]));
    cluster.ok(drain(1, &[(0, 1, 2), (1, 1, 3)]));
    assert_eq!((stored(&cluster).fixed_slots, stored(&cluster).emptied), (vec![2], vec![1]));
    cluster.ok(action(3, 3, 1));
    assert_eq!((stored(&cluster).fixed_slots, stored(&cluster).emptied), (vec![2, 3], vec![1]));
}

#[test]
fn a_drained_group_is_used_again_when_another_one_is_drained_into_it() {
    let mut cluster = planning(pb::Goal { balances: true, ..Default::default() });
    cluster.ok(drain(1, &[(0, 1, 3), (1, 1, 3)]));
    cluster.ok(action(2, 3, 1));
    assert_eq!(stored(&cluster).emptied, [2]);
}

#[test]
fn a_drain_redirects_the_moves_to_its_group_and_leaves_it_no_slot() {
    let mut cluster = planning(pb::Goal::default());
    cluster.ok(action(0, 1, 2));
    cluster.refused(Code::EpochConflict, drain(2, &[(2, 2, 3)]));
    cluster.ok(drain(2, &[(0, 1, 3), (2, 2, 3), (3, 2, 3)]));
    let targets = [0, 1, 2, 3].map(|slot| cluster.slot(slot).action.as_ref().map(|it| it.target));
    assert_eq!(targets, [Some(3), None, Some(3), Some(3)]);
}

#[test]
fn what_the_goal_removes_cannot_be_used() {
    let leaves = vec![pb::goal::Leave { address: address(1, 2), ..Default::default() }];
    let mut cluster = planning(pb::Goal { drained: vec![2], leaves, ..Default::default() });
    for change in [action(0, 0, 2), assign(9, 9, 2), server(2, "a:1"), promote(1, &address(1, 2))] {
        cluster.refused(Code::PlanUnderWay, change);
    }
    cluster.ok(failover(1, &address(1, 2)));
}

#[test]
fn cancelling_the_rules_of_a_goal_ends_it() {
    let placement = Some(pb::goal::Rules { rules: vec![rule("cart:*")] });
    let mut cluster = planning(pb::Goal { placement, ..Default::default() });
    cluster.ok(add_rule("cart:*"));
    cluster.ok(Change::PlacementEdit(pb::PlacementEdit::default()));
    assert_eq!(stored(&cluster).phase(), pb::goal::Phase::Cancelled);
}

#[test]
fn a_consent_to_evict_covers_the_moves_that_were_queued_before() {
    let fitting = |slot, target| {
        let Change::SlotActionCreate(create) = action(slot, slot, target) else { unreachable!() };
        Change::SlotActionCreate(pb::SlotActionCreate { must_fit: vec![target], ..create })
    };
    let mut cluster = planning(pb::Goal { must_fit: vec![2, 3], ..Default::default() });
    cluster.ok(fitting(0, 2));
    cluster.ok(fitting(1, 3));
    assert_eq!(eviction::must_fit(cluster.state.data()), [2, 3].into());
    cluster.ok(action(2, 2, 3));
    assert_eq!(eviction::must_fit(cluster.state.data()), [2].into());
    cluster.ok(Change::EvictionAllow(pb::EvictionAllow { group: 2 }));
    assert_eq!(
        (eviction::must_fit(cluster.state.data()), stored(&cluster).must_fit),
        ([].into(), vec![3])
    );
}
