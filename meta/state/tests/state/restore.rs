use crate::changes::*;
use crate::cluster::{Cluster, address};
use codis_proto::meta::v1 as pb;
use codis_state::barrier;
use codis_state::restore::{EPOCHS_SKIPPED, TERMS_SKIPPED};
use pb::RefusalCode as Code;
use pb::command::Change;
use pb::slot_action::Phase;
use pb::{Presence, PromoteStep, SlotStep};
use prost::Message;

/// A group that is about to be lost, with a change waiting at each kind of barrier.
fn lost() -> Cluster {
    let mut cluster = Cluster::with_groups(4);
    cluster.ok(assign(0, 99, 1));
    cluster.ok(assign(100, 199, 3));
    cluster.ok(register("running", 1, 5, 0));
    cluster.ok(register("stopped", 2, 5, 0));
    cluster.ok(gone("stopped", 5, true));
    cluster.ok(action(0, 1, 2));
    let prepared = cluster.prepare(&[0, 1]);
    cluster.ok(ack(&[("running", 5, prepared)]));
    cluster.fence();
    cluster.ok(step(&[0], SlotStep::Done, prepared, ""));
    let promotion = cluster.ok(promote(3, &address(3, 2)));
    cluster.ok(ack(&[("running", 5, promotion)]));
    cluster.fence();
    cluster.ok(promote_step(3, promotion, PromoteStep::Prepared));
    cluster.ok(sync(&address(4, 2)));
    cluster.ok(sentinel("10.8.0.1:26379"));
    cluster.ok(set(&[("barrier_deadline", "3s")]));
    cluster.ok(member(7));
    let change = set(&[("sentinel_quorum", "5")]);
    let command = pb::Command { client: 1, request: 1, ..cluster.command(change) };
    cluster.apply(&command);
    cluster
}

/// The state as it is in a backup, including the remembered requests.
fn backup_of(cluster: &Cluster) -> pb::State {
    pb::State::decode(cluster.state.snapshot().as_slice()).unwrap()
}

fn restored(backup: &pb::State) -> Cluster {
    let mut cluster = Cluster::bare();
    let name = "demo".into();
    let create = pb::ProductCreate { name, cluster: 1234, ..Default::default() };
    cluster.ok(Change::ProductCreate(create));
    cluster.ok(member(1));
    cluster.ok(restore(backup));
    cluster
}

#[test]
fn a_restored_backup_has_the_same_groups_slots_and_rules() {
    let backup = backup_of(&lost());
    let cluster = restored(&backup);
    let data = cluster.state.data();
    assert_eq!(data.cluster, backup.cluster);
    assert_eq!(data.settings, backup.settings);
    assert_eq!(data.sentinels, backup.sentinels);
    let failover_epoch = data.epoch;
    assert_eq!(data.groups[&1], pb::Group { failover_epoch, ..backup.groups[&1].clone() });
    let server = &data.groups[&4].servers[1];
    assert_eq!(server.sync, None, "the other server may be the master by now");
    assert!(
        server.sync_failure_code.text().contains("sync this one again"),
        "{}",
        server.sync_failure_code.text()
    );
    assert_eq!(data.slots[2..], backup.slots[2..]);
    assert_eq!(data.slots[0].group, 2, "what has moved stays there");
    assert!(data.members_seen.keys().eq(&[1]), "the members are the new group's own");
}

#[test]
fn after_a_restore_no_proxy_is_ahead_of_the_group() {
    let backup = backup_of(&lost());
    let mut cluster = restored(&backup);
    assert_eq!(cluster.state.epoch(), backup.epoch + EPOCHS_SKIPPED);
    // The proxy has applied a thousand changes that are now lost, and has stored that epoch.
    let registration = pb::ProxyRegister {
        cluster: backup.cluster,
        ..registration("running", 1, 5, backup.epoch + 1000)
    };
    cluster.ok(Change::ProxyRegister(registration));
}

#[test]
fn after_a_restore_leaders_count_their_terms_beyond_those_of_the_lost_group() {
    let backup = backup_of(&lost());
    let once = restored(&backup);
    assert_eq!(once.state.data().terms_before, TERMS_SKIPPED);
    let twice = restored(&backup_of(&once));
    assert_eq!(twice.state.data().terms_before, 2 * TERMS_SKIPPED);
}

#[test]
fn after_a_restore_a_barrier_waits_for_every_proxy_and_fences_unknown_ones() {
    let cluster = restored(&backup_of(&lost()));
    let data = cluster.state.data();
    assert!(data.proxies.values().all(|proxy| proxy.presence() == Presence::Lost));
    let waiting = barrier::waiting(data, data.epoch, &[1, 3].into());
    assert_eq!(waiting.tokens, ["running", "stopped"]);
    assert_eq!(waiting.groups, [1, 3].into(), "one that registered later may run too");
}

#[test]
fn after_a_restore_nothing_is_at_a_barrier_and_the_reason_is_shown() {
    let backup = backup_of(&lost());
    assert!(matches!(backup.slots[1].action.as_ref().unwrap().phase, Some(Phase::Preparing(_))));
    let cluster = restored(&backup);
    let action = cluster.slot(1).action.as_ref().unwrap();
    assert!(matches!(action.phase, Some(Phase::Pending(_))));
    assert!(!action.failure_code.text().is_empty());
    assert_eq!(cluster.group(3).promotion, None);
    assert_eq!(cluster.group(3).servers[0].address, address(3, 1));
    assert!(!cluster.group(3).promotion_failure_code.text().is_empty());
}

#[test]
fn after_a_restore_no_group_counts_as_having_leftovers() {
    let mut backup = backup_of(&lost());
    assert_eq!(backup.slots[0].leftovers_at, [1]);
    let (leftovers_at, groups) = (vec![1], vec![1; backup.slots.len()]);
    backup.placement = Some(pb::Placement { leftovers_at, groups, ..Default::default() });
    let cluster = restored(&backup);
    // The slot may have moved back to group 1 after the backup.
    assert_eq!(cluster.slot(0).leftovers_at, Vec::<u32>::new());
    assert_eq!(cluster.state.data().placement, Some(pb::Placement::default()));
}

#[test]
fn proxies_that_are_registered_already_do_not_prevent_a_restore_and_register_again() {
    let backup = backup_of(&lost());
    let mut cluster = Cluster::with_groups(0);
    cluster.ok(register("inside", 1, 8, 0));
    let epoch = cluster.ok(restore(&backup));
    assert!(cluster.state.data().proxies.keys().eq(backup.proxies.keys()));
    // Its admin address was that of another proxy in the lost group.
    cluster.ok(register("inside", 1, 8, 0));
    assert!(cluster.state.data().proxies.contains_key("inside"));
    assert!(cluster.state.epoch() > epoch);
}

#[test]
fn a_backup_is_restored_only_into_an_empty_group() {
    let backup = backup_of(&lost());
    let mut cluster = restored(&backup);
    cluster.refused(Code::StateNotEmpty, restore(&backup));
    let mut cluster = Cluster::with_groups(1);
    cluster.refused(Code::StateNotEmpty, restore(&backup));
    cluster.ok(server_remove(1, &address(1, 3)));
}

#[test]
fn a_backup_that_is_damaged_newer_or_of_another_product_is_refused() {
    let backup = backup_of(&lost());
    let mut cluster = Cluster::with_groups(0);
    let other = pb::State { product: "other".into(), ..backup.clone() };
    cluster.refused(Code::ProductMismatch, restore(&other));
    let newer = pb::State { version: backup.version + 1, ..backup.clone() };
    cluster.refused(Code::UnsupportedVersion, restore(&newer));
    let mut damaged = backup.clone();
    damaged.slots[5].group = 99;
    let message = cluster.refused(Code::InvalidValue, restore(&damaged));
    assert!(message.contains("slot 5"), "{message}");
    let made_up = pb::State { epoch: (1 << 62) - 1, ..backup };
    cluster.refused(Code::InvalidValue, restore(&made_up));
    cluster.refused(
        Code::Malformed,
        Change::StateRestore(pb::StateRestore { backup: None, check: None }),
    );
}

#[test]
fn a_backup_that_is_restored_again_is_ahead_of_the_group_that_had_it_first() {
    let backup = backup_of(&lost());
    let restored_at = |now| {
        let mut cluster = Cluster::bare();
        cluster.now = now;
        cluster.ok(product("demo"));
        cluster.ok(restore(&backup));
        cluster
    };
    let mut first = restored_at(1_800_000_000_000);
    first.ok(assign(300, 300, 4));
    let second = restored_at(1_800_000_060_000);
    assert!(second.state.epoch() > first.state.epoch());
    assert!(second.state.data().terms_before > first.state.data().terms_before);
}

#[test]
fn after_a_restore_lost_rules_take_effect_at_once_while_all_slots_are_offline() {
    let mut before = Cluster::with_groups(2);
    before.ok(assign(0, 1023, 1));
    let mut cluster = restored(&backup_of(&before));
    cluster.ok(offline(0, 1023));
    let rule = pb::PlacementRule {
        database: None,
        keys: "job:*".into(),
        tag: "jobs".into(),
        whole: false,
    };
    let edit = pb::PlacementEdit { add: vec![rule.clone()], ..Default::default() };
    cluster.ok(Change::PlacementEdit(edit));
    cluster.ok(assign(0, 1023, 1));
    let placement = cluster.state.data().placement.clone().unwrap_or_default();
    assert_eq!((placement.rules, placement.change), (vec![rule], None));
}
