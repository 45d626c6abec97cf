use crate::changes::*;
use crate::cluster::Cluster;
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use pb::SlotKind::{Offline, Preparing, Stable};
use pb::SlotStep as Step;
use pb::command::Change;

#[test]
fn offline_slots_are_assigned_and_owned_ones_are_not_taken() {
    let mut cluster = Cluster::with_groups(2);
    for (first, last) in [(5, 4), (0, 1024), (1024, 1024)] {
        cluster.refused(Code::InvalidValue, assign(first, last, 1));
    }
    cluster.ok(assign(0, 511, 1));
    cluster.ok(assign(0, 1023, 1));
    let sentence = cluster.refused(Code::SlotOwned, assign(0, 1023, 2));
    assert!(sentence.contains("0, 1, 2, 3, 4 and 1019 more"), "{sentence}");
    cluster.ok(offline(0, 0));
    assert_eq!(cluster.seen(0), (Offline, 0, 0, false));
    cluster.ok(assign(0, 0, 2));
    assert_eq!(cluster.seen(0), (Stable, 0, 2, false));
}

#[test]
fn slots_go_to_no_group_without_a_server_and_to_none_whose_master_changes() {
    let mut cluster = Cluster::with_groups(1);
    cluster.ok(group(2));
    cluster.refused(Code::GroupUnknown, assign(0, 0, 3));
    cluster.refused(Code::GroupEmpty, assign(0, 0, 2));
    cluster.ok(assign(0, 0, 1));
    cluster.refused(Code::GroupEmpty, action(0, 0, 2));
    cluster.ok(promote(1, "10.0.1.2:6379"));
    cluster.refused(Code::PromotionUnderWay, assign(1, 1, 1));
}

#[test]
fn an_action_is_for_a_slot_of_another_group_that_has_none() {
    let mut cluster = Cluster::with_groups(3);
    cluster.ok(assign(0, 9, 1));
    cluster.refused(Code::SlotOffline, action(5, 15, 2));
    cluster.refused(Code::ActionTarget, action(0, 0, 1));
    cluster.refused(Code::GroupUnknown, action(0, 0, 4));
    let before = cluster.state.epoch();
    assert_eq!(cluster.ok(action(0, 4, 2)), before, "proxies see nothing of a pending action");
    cluster.refused(Code::SlotBusy, action(4, 9, 3));
    cluster.refused(Code::SlotBusy, assign(0, 9, 1));
    cluster.refused(Code::SlotBusy, offline(0, 0));
    let orders: Vec<_> =
        cluster.state.data().slots.iter().filter_map(|s| Some(s.action.as_ref()?.order)).collect();
    assert_eq!(orders, [1, 2, 3, 4, 5]);
}

/// The slots with an action, in the order of the queue, and their targets.
fn queue(cluster: &Cluster) -> Vec<(usize, u32)> {
    let slots = cluster.state.data().slots.iter().enumerate();
    let mut queue: Vec<_> =
        slots.filter_map(|(slot, one)| Some((one.action.as_ref()?, slot))).collect();
    queue.sort_by_key(|(action, _)| action.order);
    queue.into_iter().map(|(action, slot)| (slot, action.target)).collect()
}

#[test]
fn only_the_slots_of_a_range_that_are_elsewhere_move() {
    let mut cluster = Cluster::with_groups(3);
    cluster.ok(assign(0, 3, 1));
    cluster.ok(assign(4, 9, 2));
    let sentence = cluster.refused(Code::SlotOffline, action(0, 15, 2));
    assert!(sentence.contains("10, 11, 12, 13, 14 and 1 more"), "{sentence}");
    cluster.ok(action(2, 2, 2));
    cluster.ok(action(0, 9, 2));
    assert_eq!(queue(&cluster), [(2, 2), (0, 2), (1, 2), (3, 2)]);
    let sentence = cluster.refused(Code::ActionTarget, action(0, 9, 2));
    assert!(sentence.contains("nothing to move"), "{sentence}");
    let sentence = cluster.refused(Code::SlotBusy, action(0, 9, 3));
    assert!(sentence.contains("slots 0-3 "), "{sentence}");
}

#[test]
fn a_given_number_of_a_groups_slots_move_starting_with_the_lowest() {
    let mut cluster = Cluster::with_groups(3);
    cluster.ok(assign(0, 5, 1));
    cluster.ok(assign(6, 9, 2));
    cluster.ok(action(1, 1, 3));
    cluster.ok(action_from(1, 2, 3));
    assert_eq!(queue(&cluster), [(1, 3), (0, 2), (2, 2), (3, 2)]);
    cluster.ok(action_from(1, 3, 0));
    assert_eq!(queue(&cluster)[4..], [(4, 3), (5, 3)]);
    cluster.refused(Code::ActionTarget, action_from(1, 3, 1));
    cluster.refused(Code::ActionTarget, action_from(2, 2, 1));
    cluster.refused(Code::GroupUnknown, action_from(4, 2, 1));
}

#[test]
fn a_plan_is_carried_out_exactly_or_not_at_all() {
    let mut cluster = Cluster::with_groups(3);
    cluster.ok(group(4));
    cluster.ok(assign(0, 3, 1));
    cluster.ok(assign(4, 9, 2));
    cluster.ok(action(9, 9, 3));
    for (code, wrong) in [
        (Code::EpochConflict, (4, 1, 3)),
        (Code::ActionTarget, (4, 2, 2)),
        (Code::SlotBusy, (9, 2, 1)),
        (Code::SlotOffline, (10, 0, 1)),
        (Code::GroupUnknown, (4, 2, 9)),
        (Code::GroupEmpty, (4, 2, 4)),
        (Code::InvalidValue, (1024, 1, 2)),
        (Code::InvalidValue, (0, 1, 3)),
    ] {
        cluster.refused(code, planned(&[(0, 1, 2), wrong]));
    }
    cluster.ok(planned(&[(8, 2, 1), (0, 1, 2), (1, 1, 3)]));
    assert_eq!(queue(&cluster), [(9, 3), (8, 1), (0, 2), (1, 3)]);
}

/// Moves a slot completely.
fn moved(cluster: &mut Cluster, slot: u32, target: u32) {
    cluster.ok(action(slot, slot, target));
    let prepared = cluster.prepare(&[slot]);
    cluster.fence();
    cluster.ok(step(&[slot], Step::Done, prepared, ""));
}

#[test]
fn groups_that_may_have_leftovers_of_a_slot_are_known_until_they_have_it_again_or_other_servers() {
    let mut cluster = Cluster::with_groups(3);
    cluster.ok(assign(0, 0, 1));
    moved(&mut cluster, 0, 2);
    moved(&mut cluster, 0, 3);
    assert_eq!(cluster.slot(0).leftovers_at, [1, 2]);
    moved(&mut cluster, 0, 1);
    assert_eq!(cluster.slot(0).leftovers_at, [2, 3]);
    for server in [2, 3, 1] {
        cluster.ok(server_remove(2, &crate::cluster::address(2, server)));
    }
    assert_eq!(cluster.slot(0).leftovers_at, [3], "what group 2 gets from now on is its own");
    // From now on, the keys of the slot on group 3 are valid data.
    cluster.ok(offline(0, 0));
    cluster.ok(assign(0, 0, 3));
    cluster.ok(offline(0, 0));
    cluster.ok(assign(0, 0, 1));
    assert_eq!(cluster.slot(0).leftovers_at, Vec::<u32>::new());
}

#[test]
fn only_the_last_groups_that_may_have_leftovers_of_a_slot_are_known() {
    let mut cluster = Cluster::with_groups(19);
    cluster.ok(assign(0, 0, 1));
    for target in 2..=19 {
        moved(&mut cluster, 0, target);
    }
    // One of the entries belonged to the last target while it was receiving keys.
    assert_eq!(cluster.slot(0).leftovers_at, (4..=18).collect::<Vec<_>>());
}

#[test]
fn a_slot_moves_from_pending_over_its_barrier_to_its_target() {
    let mut cluster = Cluster::with_groups(2);
    cluster.ok(assign(0, 9, 1));
    cluster.ok(register("a", 1, 5, 0));
    cluster.ok(action(0, 1, 2));
    let prepared = cluster.prepare(&[0, 1]);
    assert_eq!(cluster.seen(0), (Preparing, 1, 2, false));
    let barrier = pb::Barrier { epoch: prepared, deadline_unix_ms: 0 };
    let phase = cluster.slot(0).action.as_ref().and_then(|action| action.phase);
    assert_eq!(phase, Some(pb::slot_action::Phase::Preparing(barrier)));

    let sentence = cluster.refused(Code::BarrierOpen, step(&[0, 1], Step::Done, prepared, ""));
    assert!(sentence.contains("the masters of these groups: 1, 2:"), "{sentence}");
    cluster.ok(ack(&[("a", 5, prepared)]));
    cluster.refused(Code::BarrierOpen, step(&[0, 1], Step::Done, prepared, ""));
    cluster.fence();
    cluster.ok(step(&[0], Step::Done, prepared, ""));
    assert_eq!(cluster.seen(0), (Stable, 0, 2, false));
    let moved = pb::Slot { group: 2, leftovers_at: vec![1], ..Default::default() };
    assert_eq!(cluster.slot(0), &moved);
    assert_eq!(cluster.seen(1), (Preparing, 1, 2, false));
}

#[test]
fn a_slot_is_served_by_its_source_while_it_is_copied_and_the_copies_are_ignored() {
    let mut cluster = Cluster::with_groups(3);
    cluster.ok(assign(0, 9, 1));
    cluster.ok(action(0, 1, 2));
    cluster.refused(Code::ActionPhase, step(&[0], Step::Prepare, 0, ""));
    let epoch = cluster.state.epoch();
    assert_eq!(cluster.ok(step(&[0], Step::Copy, 0, "")), epoch, "proxies do not see it");
    assert_eq!(cluster.seen(0), (Stable, 0, 1, false));
    assert_eq!(cluster.slot(0).leftovers_at, [2]);
    cluster.ok(cancel(0, 0));
    let swept = |order_last, slots: &[u32]| {
        let slots = slots.to_vec();
        Change::SlotsSwept(pb::SlotsSwept { group: 2, slots, order_last, number: 0 })
    };
    let order = cluster.state.data().order_last;
    cluster.ok(action(5, 5, 2));
    cluster.refused(Code::EpochConflict, swept(order, &[0]));
    cluster.ok(step(&[5], Step::Copy, 0, ""));
    cluster.ok(swept(order + 1, &[0, 1, 5]));
    let known = |slot| {
        let slot: &pb::Slot = cluster.slot(slot);
        (slot.leftovers_at.clone(), slot.swept_at.clone())
    };
    assert_eq!(known(0), (vec![], vec![2]), "an old snapshot may bring them back");
    assert_eq!(known(1), (vec![], vec![]));
    assert_eq!(known(5), (vec![2], vec![]), "what comes there is not removed");
}

#[test]
fn a_barrier_that_cannot_finish_rolls_back_and_keeps_the_reason() {
    let mut cluster = Cluster::with_groups(2);
    cluster.ok(assign(0, 0, 1));
    cluster.ok(action(0, 0, 2));
    let prepared = cluster.prepare(&[0]);
    cluster.ok(step(&[0], Step::RollBack, prepared, "proxy a did not answer"));
    assert_eq!(cluster.seen(0), (Stable, 0, 1, false));
    let failure =
        |cluster: &Cluster| cluster.slot(0).action.clone().unwrap_or_default().failure_code.text();
    assert_eq!(failure(&cluster), "proxy a did not answer");
    let again = cluster.prepare(&[0]);
    assert_eq!(failure(&cluster), "", "it may have been about keys that are copies now");
    let epoch = cluster.state.epoch();
    cluster.ok(step(&[0], Step::Note, again, "10.0.2.1:6379: OOM"));
    assert_eq!(failure(&cluster), "10.0.2.1:6379: OOM");
    assert_eq!(cluster.state.epoch(), epoch, "a note is for operators alone");
}

#[test]
fn a_late_step_does_not_touch_a_later_move() {
    let mut cluster = Cluster::with_groups(2);
    cluster.ok(assign(0, 0, 1));
    cluster.ok(action(0, 0, 2));
    let first = cluster.prepare(&[0]);
    cluster.ok(step(&[0], Step::RollBack, first, "too slow"));
    let second = cluster.prepare(&[0]);
    cluster.refused(Code::ActionPhase, step(&[0], Step::Done, first, ""));
    cluster.refused(Code::ActionPhase, step(&[0], Step::RollBack, first, ""));
    cluster.refused(Code::ActionPhase, step(&[0], Step::Copy, 0, ""));
    cluster.refused(Code::ActionPhase, step(&[0], Step::Prepare, 0, ""));
    cluster.fence();
    cluster.ok(step(&[0], Step::Done, second, ""));
    cluster.refused(Code::ActionPhase, step(&[0], Step::Done, second, ""));
}

#[test]
fn a_step_applies_to_all_its_slots_or_none() {
    let mut cluster = Cluster::with_groups(2);
    cluster.ok(assign(0, 9, 1));
    cluster.ok(action(0, 1, 2));
    cluster.refused(Code::ActionPhase, step(&[0, 1, 2], Step::Copy, 0, ""));
    cluster.refused(Code::InvalidValue, step(&[], Step::Copy, 0, ""));
    cluster.refused(Code::InvalidValue, step(&[0, 0], Step::Copy, 0, ""));
    cluster.refused(Code::InvalidValue, step(&[1024], Step::Copy, 0, ""));
    cluster.refused(Code::Malformed, step(&[0], Step::Unspecified, 0, ""));
    cluster.prepare(&[0, 1]);
}

#[test]
fn an_action_is_cancelled_at_any_moment_before_its_end() {
    let mut cluster = Cluster::with_groups(2);
    cluster.ok(assign(0, 9, 1));
    cluster.refused(Code::ActionPhase, cancel(0, 9));
    cluster.ok(action(0, 2, 2));
    cluster.ok(cancel(0, 0));
    let prepared = cluster.prepare(&[1, 2]);
    cluster.ok(cancel(0, 1));
    assert_eq!(cluster.seen(1), (Stable, 0, 1, false));
    cluster.fence();
    cluster.ok(step(&[2], Step::Done, prepared, ""));
    cluster.refused(Code::ActionPhase, cancel(0, 9));
}

#[test]
fn a_move_is_given_up_before_its_barrier_and_the_reason_is_kept_until_the_next() {
    let mut cluster = Cluster::with_groups(2);
    cluster.ok(assign(0, 9, 1));
    cluster.ok(action(0, 2, 2));
    let prepared = cluster.prepare(&[0]);
    cluster.refused(Code::ActionPhase, step(&[0], Step::GiveUp, prepared, "it is gone"));
    cluster.ok(step(&[1], Step::Copy, 0, ""));
    cluster.ok(step(&[1, 2], Step::GiveUp, 0, "it is gone"));
    for slot in [1, 2] {
        assert!(cluster.slot(slot).action.is_none());
        assert_eq!(
            (cluster.slot(slot).group, cluster.slot(slot).given_up_code.text()),
            (1, "it is gone".into())
        );
    }
    assert_eq!(cluster.slot(1).leftovers_at, [2], "copies may be there");
    cluster.ok(action(1, 1, 2));
    assert_eq!(cluster.slot(1).given_up_code.text(), "");
    cluster.ok(cancel(2, 2));
    assert_eq!(cluster.slot(2).given_up_code.text(), "", "an operator has seen it");
    cluster.refused(Code::ActionPhase, cancel(2, 2));
}

fn rules() -> Vec<pb::PlacementRule> {
    vec![pb::PlacementRule { keys: "a:*".into(), tag: "a".into(), database: None, whole: false }]
}

/// Adds rules, or cancels a change if there are none to add.
fn place(add: Vec<pb::PlacementRule>) -> Change {
    Change::PlacementEdit(pb::PlacementEdit { add, ..Default::default() })
}

/// Two groups with slots, between which keys are copied for a change of rules.
fn copying_for_rules() -> Cluster {
    let mut cluster = Cluster::with_groups(2);
    cluster.ok(assign(0, 511, 1));
    cluster.ok(assign(512, 1023, 2));
    cluster.ok(place(rules()));
    let step = pb::PlacementStep::Copy.into();
    let copy = pb::PlacementAdvance { step, rules: rules(), ..Default::default() };
    cluster.ok(Change::PlacementAdvance(copy));
    cluster
}

#[test]
fn receipts_for_new_rules_stay_as_long_as_any_group_has_leftovers() {
    let mut cluster = copying_for_rules();
    let receipt = |group| pb::Receipt { group, run_id: "run".into(), ..Default::default() };
    let advance = |step: pb::PlacementStep, phase_epoch| {
        let (step, rules, receipts) = (step.into(), rules(), vec![receipt(2), receipt(9)]);
        let reason = String::new();
        Change::PlacementAdvance(pb::PlacementAdvance {
            step,
            phase_epoch,
            reason: String::new(),
            reason_code: code(&reason),
            rules,
            receipts,
        })
    };
    let epoch = cluster.ok(advance(pb::PlacementStep::Prepare, 0));
    cluster.fence();
    cluster.ok(advance(pb::PlacementStep::Done, epoch));
    for (group, left) in [(2, vec![receipt(2)]), (1, Vec::new())] {
        cluster.ok(Change::PlacementSwept(pb::PlacementSwept { group, number: 0 }));
        assert_eq!(cluster.state.data().placement.clone().expect("it has rules").receipts, left);
    }
}

#[test]
fn rules_do_not_change_while_leftovers_are_removed_though_every_slot_is_offline() {
    let mut cluster = copying_for_rules();
    cluster.ok(place(Vec::new()));
    cluster.ok(offline(0, 1023));
    cluster.ok(place(rules()));
    let placement = cluster.state.data().placement.clone().unwrap();
    assert_eq!((placement.rules, placement.past), (Vec::new(), rules()));
    assert_eq!(placement.change.unwrap().rules, rules());
    assert_eq!((placement.groups[511], placement.groups[512]), (1, 2), "as they were before");
}

#[test]
fn a_group_that_is_lost_is_removed_though_a_change_of_rules_has_left_keys_there() {
    let mut cluster = copying_for_rules();
    cluster.refused(Code::PlacementBusy, offline(512, 1023));
    cluster.ok(place(Vec::new()));
    let sentence = cluster.refused(Code::PlacementBusy, assign(0, 0, 1));
    assert!(sentence.contains("group 1-2 "), "{sentence}");
    cluster.ok(offline(512, 1023));
    for server in [2, 3, 1] {
        cluster.ok(server_remove(2, &crate::cluster::address(2, server)));
    }
    cluster.refused(Code::PlacementBusy, assign(512, 1023, 1));
    cluster.ok(Change::PlacementSwept(pb::PlacementSwept { group: 1, number: 0 }));
    cluster.ok(assign(512, 1023, 1));
}

#[test]
fn paused_actions_do_not_begin() {
    let mut cluster = Cluster::with_groups(2);
    cluster.ok(assign(0, 9, 1));
    cluster.ok(action(0, 9, 2));
    cluster.ok(set(&[("migration_disabled", "true")]));
    cluster.refused(Code::ActionsPaused, step(&[0], Step::Copy, 0, ""));
    cluster.ok(set(&[("migration_disabled", "false")]));
    cluster.ok(step(&[0], Step::Copy, 0, ""));
    cluster.ok(set(&[("migration_disabled", "true")]));
    cluster.refused(Code::ActionsPaused, step(&[0], Step::Prepare, 0, ""));
}

#[test]
fn a_slot_is_not_copied_to_a_target_that_has_been_replaced() {
    let prepare = |targets: &[u32]| {
        Change::SlotActionAdvance(pb::SlotActionAdvance {
            slots: vec![1, 0],
            step: Step::Copy.into(),
            targets: targets.to_vec(),
            receipts: Vec::new(),
            ..Default::default()
        })
    };
    let mut cluster = Cluster::with_groups(3);
    cluster.ok(assign(0, 9, 1));
    cluster.ok(action(0, 1, 2));
    cluster.ok(cancel(0, 0));
    cluster.ok(action(0, 0, 3));
    cluster.refused(Code::ActionPhase, prepare(&[2, 2]));
    cluster.refused(Code::ActionPhase, prepare(&[3, 2]));
    cluster.refused(Code::Malformed, prepare(&[2]));
    cluster.ok(prepare(&[2, 3]));
}

#[test]
fn no_slot_prepares_while_a_master_of_either_group_changes_and_the_other_way_round() {
    let mut cluster = Cluster::with_groups(3);
    cluster.ok(assign(0, 9, 1));
    cluster.ok(action(0, 0, 2));
    let begun = cluster.ok(promote(2, "10.0.2.2:6379"));
    cluster.refused(Code::PromotionUnderWay, step(&[0], Step::Copy, 0, ""));
    cluster.ok(promote_abort(2, begun, "changed my mind"));
    let prepared = cluster.prepare(&[0]);
    for group in [1, 2] {
        cluster.refused(Code::SlotBusy, promote(group, &format!("10.0.{group}.2:6379")));
    }
    cluster.ok(promote(3, "10.0.3.2:6379"));
    cluster.fence();
    cluster.ok(step(&[0], Step::Done, prepared, ""));
    cluster.ok(promote(2, "10.0.2.2:6379"));
    assert_eq!(cluster.seen(0), (Stable, 0, 2, true), "the slot waits for the master");
}

#[test]
fn rules_do_not_change_at_once_while_keys_that_moves_have_left_are_removed() {
    let mut cluster = Cluster::with_groups(2);
    cluster.ok(assign(0, 1023, 1));
    cluster.ok(action(7, 7, 2));
    cluster.ok(step(&[7], Step::Copy, 0, ""));
    cluster.ok(cancel(7, 7));
    cluster.ok(offline(0, 1023));
    cluster.refused(Code::PlacementBusy, place(rules()));
    let order_last = cluster.state.data().order_last;
    cluster.ok(Change::SlotsSwept(pb::SlotsSwept {
        group: 2,
        slots: vec![7],
        order_last,
        number: 0,
    }));
    cluster.ok(place(rules()));
    assert_eq!(cluster.state.data().placement.clone().unwrap().rules, rules());
}
