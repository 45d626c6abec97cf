use crate::changes::*;
use crate::cluster::{Cluster, address};
use codis_proto::meta::v1 as pb;
use codis_state::recovery::{in_doubt, is_unconfirmed};
use pb::RefusalCode as Code;
use pb::command::Change;
use pb::restore_check::Marks;

/// Two groups with half of the slots each.
fn product() -> Cluster {
    let mut cluster = Cluster::with_groups(2);
    cluster.ok(assign(0, 511, 1));
    cluster.ok(assign(512, 1023, 2));
    cluster
}

fn master(admitted_for: u32, order: u64) -> Marks {
    Marks { order, is_master: true, admitted_for, ..Marks::default() }
}

/// The masters of these groups show this fence.
fn fenced(groups: &[u32], fence: u64) -> pb::RestoreCheck {
    let marks = |group: &u32| (address(*group, 1), Marks { fence, ..master(*group, 1) });
    pb::RestoreCheck { servers: groups.iter().map(marks).collect(), topology: None }
}

fn restored(backup: &pb::State, check: pb::RestoreCheck) -> Cluster {
    let mut cluster = Cluster::bare();
    let create = pb::ProductCreate { name: "demo".into(), cluster: 1234, ..Default::default() };
    cluster.ok(Change::ProductCreate(create));
    let (backup, check) = (Some(backup.clone()), Some(check));
    cluster.ok(Change::StateRestore(pb::StateRestore { backup, check }));
    cluster
}

/// A backup, and the topology after slots 0 to 9 have gone to a new group.
fn backup_and_later() -> (pb::State, pb::Topology) {
    let mut lost = product();
    let backup = lost.state.data().clone();
    for change in [group(3), server(3, &address(3, 1)), offline(0, 9), assign(0, 9, 3)] {
        lost.ok(change);
    }
    (backup, pb::Topology::clone(lost.state.topology()))
}

fn offered(topology: &pb::Topology, fence: u64) -> Change {
    let topology = Some(topology.clone());
    Change::RestoreCheck(pb::RestoreCheck { topology, ..fenced(&[1, 2, 3], fence) })
}

/// How many slots are in doubt, and the groups to which proxies send the slots 0, 10 and 512.
fn outcome(cluster: &Cluster) -> (usize, [u32; 3]) {
    let owner = |slot: usize| cluster.state.topology().slots[slot].to;
    (in_doubt(cluster.state.data()).len(), [0, 10, 512].map(owner))
}

#[test]
fn slots_are_offline_until_their_master_has_shown_that_the_backup_is_up_to_date() {
    let backup = product().state.data().clone();
    let mut cluster = restored(&backup, fenced(&[1], backup.epoch));
    assert_eq!(outcome(&cluster), (512, [1, 1, 0]));
    assert_eq!(cluster.slot(512).group, 2, "nothing is against it");
    cluster.refused(Code::SlotBusy, action(0, 1, 2));
    cluster.ok(Change::RestoreCheck(fenced(&[2], backup.epoch)));
    assert_eq!(outcome(&cluster), (0, [1, 1, 2]));
    let own = cluster.state.epoch();
    cluster.ok(Change::RestoreCheck(fenced(&[2], own)));
    assert_eq!(outcome(&cluster), (0, [1, 1, 2]), "its own fences show nothing");
    cluster.ok(Change::RestoreCheck(fenced(&[2], backup.epoch + 1)));
    assert_eq!(outcome(&cluster), (1024, [0, 0, 0]));
}

#[test]
fn only_a_topology_that_no_fence_exceeds_ends_the_doubt() {
    let (backup, later) = backup_and_later();
    for (fence, expected) in [(later.epoch, (0, [3, 1, 2])), (later.epoch + 1, (1024, [0, 0, 0]))] {
        let mut cluster = restored(&backup, fenced(&[1, 2], fence));
        assert_eq!(outcome(&cluster), (1024, [0, 0, 0]));
        cluster.ok(offered(&later, fence));
        assert_eq!(outcome(&cluster), expected);
    }
}

#[test]
fn a_rule_that_was_added_while_slots_were_in_doubt_outlasts_a_newer_topology() {
    let (backup, mut later) = backup_and_later();
    let [own, lost] = ["own", "lost"].map(|name| pb::PlacementRule {
        keys: format!("{name}:*"),
        tag: name.into(),
        ..Default::default()
    });
    let mut cluster = restored(&backup, fenced(&[1, 2], later.epoch));
    let edit = pb::PlacementEdit { add: vec![own.clone()], ..Default::default() };
    cluster.ok(Change::PlacementEdit(edit));
    later.placement.push(lost.clone());
    cluster.ok(offered(&later, later.epoch));
    let placement = cluster.state.data().placement.clone().unwrap_or_default();
    assert_eq!(placement.rules, std::slice::from_ref(&lost), "that is where the keys are");
    let change = placement.change.expect("keys move for the operator's rule");
    assert_eq!((change.rules, change.must_fit), (vec![lost, own], vec![1, 2, 3]));
}

#[test]
fn a_barrier_that_servers_have_seen_may_have_been_passed() {
    let mut lost = product();
    lost.ok(action(0, 0, 2));
    let barrier = lost.prepare(&[0]);
    let outcome = |fence| outcome(&restored(lost.state.data(), fenced(&[1, 2], fence)));
    assert_eq!([barrier - 1, barrier].map(outcome), [(0, [1, 1, 2]), (1, [0, 1, 2])]);
}

#[test]
fn a_newer_topology_moves_no_slot_that_clients_have_used() {
    let (backup, later) = backup_and_later();
    let mut unused = restored(&backup, fenced(&[1, 2], 0));
    unused.ok(offered(&later, 0));
    assert_eq!(outcome(&unused), (0, [3, 1, 2]));

    let mut used = restored(&backup, fenced(&[1, 2], 0));
    used.ok(register("first", 1, 5, 0));
    used.ok(offered(&later, 0));
    assert_eq!(outcome(&used), (10, [0, 1, 2]));
    let recover = |slot| Change::SlotsRecover(pb::SlotsRecover { owners: [(slot, 1)].into() });
    used.refused(Code::SlotOwned, recover(10));
    used.ok(recover(0));
    used.ok(offline(1, 9));
    used.ok(Change::RestoreCheck(fenced(&[1, 2, 3], 0)));
    assert_eq!((outcome(&used), used.slot(1).group), ((0, [1, 1, 2]), 0));
}

#[test]
fn a_replica_with_a_newer_order_than_the_backup_is_the_master() {
    let backup = product().state.data().clone();
    for (group, later, expected) in [(1, 0, 1), (1, 2, 2), (0, 2, 1), (2, 2, 1)] {
        let mut check = fenced(&[1, 2], 0);
        check.servers.insert(address(1, 2), master(group, backup.epoch + later));
        let cluster = restored(&backup, check);
        assert_eq!(cluster.state.data().groups[&1].servers[0].address, address(1, expected));
    }
}

#[test]
fn a_master_that_was_emptied_confirms_nothing() {
    let lost = product();
    let mut check = fenced(&[1], 0);
    check.servers.insert(address(2, 1), Marks { is_blank: true, ..master(0, 0) });
    let mut cluster = restored(lost.state.data(), check);
    cluster.ok(Change::RestoreCheck(fenced(&[1, 2], 0)));
    assert_eq!(outcome(&cluster), (512, [1, 1, 0]));
    cluster.ok(offered(lost.state.topology(), 0));
    assert_eq!(outcome(&cluster), (0, [1, 1, 2]));
}

#[test]
fn a_doubt_outlasts_a_second_restore() {
    let backup = product().state.data().clone();
    let first = restored(&backup, fenced(&[1], 0));
    assert_eq!(outcome(&restored(first.state.data(), fenced(&[1, 2], 0))), (512, [1, 1, 0]));

    let mut second = restored(&backup, fenced(&[1, 2], 0));
    let topology = pb::Topology { epoch: backup.epoch + 1, ..first.state.topology().clone() };
    second.ok(offered(&topology, 0));
    assert_eq!(outcome(&second), (512, [1, 1, 0]));
}

#[test]
fn slots_that_were_served_by_a_replaced_master_go_offline() {
    let lost = product();
    let mut later = pb::Topology::clone(lost.state.topology());
    (later.epoch, later.groups[1].master) = (later.epoch + 1, address(2, 2));
    let mut cluster = restored(lost.state.data(), fenced(&[1, 2], 0));
    cluster.ok(register("first", 1, 5, 0));
    cluster.ok(offered(&later, 0));
    assert_eq!(outcome(&cluster), (512, [1, 1, 0]));
}

#[test]
fn only_a_proxy_confirms_a_master_that_has_restarted() {
    let (lost, mut check) = (product(), fenced(&[1], 0));
    check.servers.insert(address(2, 1), master(0, 1));
    let mut cluster = restored(lost.state.data(), check);
    let unconfirmed = |it: &Cluster| [1, 2].map(|group| is_unconfirmed(it.state.data(), group));
    assert_eq!((outcome(&cluster), unconfirmed(&cluster)), ((0, [1, 1, 2]), [false, true]));
    cluster.ok(offered(lost.state.topology(), 0));
    assert_eq!(unconfirmed(&cluster), [false; 2]);
}

#[test]
fn marked_keys_are_copies_only_if_their_source_certainly_has_the_slot() {
    let backup = product().state.data().clone();
    let mut cluster = restored(&backup, fenced(&[1, 2], 0));
    cluster.ok(assign(1, 1, 1));
    let slots = [(0, 1), (1, 1), (2, 3), (600, 1)].into();
    let order_last = cluster.state.data().order_last;
    cluster.ok(Change::CopiesFound(pb::CopiesFound { group: 2, slots, order_last }));
    let found = [0, 1, 2, 600].map(|slot| cluster.slot(slot).leftovers_at.clone());
    assert_eq!(found, [vec![2], vec![], vec![], vec![]]);
}
