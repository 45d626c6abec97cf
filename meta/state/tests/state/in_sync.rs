use crate::changes::*;
use crate::cluster::{Cluster, address};
use codis_proto::meta::v1 as pb;
use codis_state::in_sync;
use pb::PromoteStep;
use pb::RefusalCode as Code;
use pb::command::Change;
use pb::in_sync_change::Step::{self, Join, Leave, Settle};

/// A step with these servers of group 1, for the set as it is.
fn of(cluster: &Cluster, step: Step, servers: &[u32]) -> Change {
    let addresses = Vec::from_iter(servers.iter().map(|server| address(1, *server)));
    in_sync_step(cluster.group(1), step, &addresses)
}

fn take(cluster: &mut Cluster, step: Step, servers: &[u32]) {
    if step == Settle {
        cluster.fence();
    }
    cluster.ok(of(cluster, step, servers));
}

/// The first letter of each server's membership, how many replicas proxies wait for and how many
/// they count, and whether the group is protected.
fn shown(cluster: &Cluster) -> (String, [usize; 2], bool) {
    let (data, group) = (cluster.state.data(), cluster.group(1));
    let set = in_sync::of(data, group);
    let letter = |server| format!("{:?}", in_sync::membership(&set, &address(1, server))).remove(0);
    let seen = &cluster.state.topology().groups[0];
    let counted = seen.own_replicas.as_ref().map_or(0, |own| own.names.len());
    let letters = (1..=3).map(letter).collect();
    (letters, [seen.write_acks as usize, counted], in_sync::is_protected(data, group))
}

/// Group 1 with a slot, and with two replicas in step.
fn following() -> Cluster {
    let mut cluster = Cluster::with_groups(1);
    cluster.ok(assign(0, 0, 1));
    cluster.ok(steps(&[(&address(1, 2), true), (&address(1, 3), true)]));
    cluster
}

/// The same, with both as members.
fn protected() -> Cluster {
    let mut cluster = following();
    take(&mut cluster, Join, &[2, 3]);
    take(&mut cluster, Settle, &[2, 3]);
    cluster
}

#[test]
fn a_replica_is_a_member_only_after_all_proxies_wait_for_it() {
    let mut cluster = following();
    assert_eq!(shown(&cluster), ("OOO".into(), [0, 0], false));
    take(&mut cluster, Join, &[2]);
    assert_eq!(shown(&cluster), ("OJO".into(), [1, 1], false));
    cluster.refused(Code::EpochConflict, of(&cluster, Settle, &[2]));
    take(&mut cluster, Settle, &[2]);
    assert_eq!(shown(&cluster), ("OMO".into(), [1, 1], true));
    take(&mut cluster, Join, &[3]);
    cluster.fence();
    cluster.refused(Code::EpochConflict, of(&cluster, Settle, &[3]));
    take(&mut cluster, Settle, &[2, 3]);
    assert_eq!(shown(&cluster), ("OMM".into(), [1, 2], true));
}

#[test]
fn a_failover_asks_a_replica_that_has_left_until_the_others_have_its_writes() {
    let mut cluster = protected();
    take(&mut cluster, Leave, &[2]);
    assert_eq!(shown(&cluster), ("OLM".into(), [1, 1], true));
    cluster.refused(Code::EpochConflict, of(&cluster, Settle, &[3]));
    take(&mut cluster, Settle, &[3]);
    assert_eq!(shown(&cluster), ("OOM".into(), [1, 1], true));
    take(&mut cluster, Leave, &[3]);
    assert_eq!(shown(&cluster), ("OOO".into(), [0, 0], false));
}

#[test]
fn what_was_decided_for_an_earlier_set_is_refused() {
    let mut cluster = protected();
    let in_sync_revision = cluster.group(1).in_sync.as_ref().map(|set| set.revision);
    let chosen = pb::GroupFailover {
        group: 1,
        target: address(1, 2),
        in_sync_revision,
        ..Default::default()
    };
    let late = of(&cluster, Leave, &[3]);
    take(&mut cluster, Leave, &[2]);
    cluster.refused(Code::EpochConflict, Change::GroupFailover(chosen));
    cluster.refused(Code::EpochConflict, late);
    cluster.ok(failover(1, &address(1, 3)));
    cluster.refused(Code::PromotionPhase, of(&cluster, Leave, &[3]));
}

#[test]
fn a_planned_promotion_keeps_the_protection_and_a_failover_has_to_settle_the_set_again() {
    for (begin, expected) in [
        (promote(1, &address(1, 2)), ("MOM".into(), [1, 2], true)),
        (failover(1, &address(1, 2)), ("OOJ".into(), [1, 1], false)),
    ] {
        let mut cluster = protected();
        let epoch = cluster.ok(begin);
        cluster.fence();
        cluster.ok(promote_step(1, epoch, PromoteStep::Prepared));
        cluster.ok(promote_step(1, epoch, PromoteStep::Finished));
        assert_eq!(shown(&cluster), expected);
    }
}

#[test]
fn members_join_again_whenever_they_may_lack_an_acknowledged_write() {
    let cache = pb::ServersSeen { caches: [(1, true)].into(), ..Default::default() };
    for (changes, expected) in [
        (vec![server_remove(1, &address(1, 2))], ("OOJ".into(), [1, 1], false)),
        (vec![seen(&[(&address(1, 2), "restarted")])], ("OJM".into(), [1, 2], true)),
        (vec![write_acks(1, Some(1))], ("OMM".into(), [1, 2], true)),
        (vec![write_acks(1, Some(2))], ("OJJ".into(), [2, 2], false)),
        (vec![write_acks(1, Some(0))], ("OMM".into(), [0, 0], false)),
        (vec![write_acks(1, Some(0)), write_acks(1, None)], ("OJJ".into(), [1, 2], false)),
        (vec![Change::ServersSeen(cache)], ("OMM".into(), [0, 0], false)),
    ] {
        let mut cluster = protected();
        changes.iter().for_each(|change| _ = cluster.ok(change.clone()));
        assert_eq!(shown(&cluster), expected, "{changes:?}");
    }
}

#[test]
fn a_fixed_number_of_replicas_stays_in_the_set() {
    let mut cluster = following();
    cluster.ok(set(&[("write_acks", "1")]));
    assert_eq!(shown(&cluster), ("OJJ".into(), [1, 2], false));
    cluster.refused(Code::EpochConflict, of(&cluster, Leave, &[2, 3]));
    take(&mut cluster, Leave, &[2]);
    cluster.refused(Code::EpochConflict, of(&cluster, Leave, &[3]));
}

#[test]
fn the_set_of_a_group_without_slots_needs_no_epoch_and_no_barrier() {
    let mut cluster = Cluster::with_groups(1);
    let epoch = cluster.ok(steps(&[(&address(1, 2), true)]));
    cluster.ok(of(&cluster, Join, &[2]));
    assert_eq!(cluster.ok(of(&cluster, Settle, &[2])), epoch);
    cluster.ok(assign(0, 0, 1));
    assert_eq!(shown(&cluster), ("OMO".into(), [1, 1], true));
}
