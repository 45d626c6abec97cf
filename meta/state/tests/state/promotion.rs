use crate::changes::*;
use crate::cluster::{Cluster, address};
use codis_proto::meta::v1 as pb;
use pb::PromoteStep as Step;
use pb::RefusalCode as Code;
use pb::SlotKind::Stable;
use pb::command::Change;

fn master(cluster: &Cluster, group: u32) -> &str {
    &cluster.group(group).servers[0].address
}

#[test]
fn a_promotion_locks_waits_switches_and_unlocks() {
    let mut cluster = Cluster::with_groups(2);
    cluster.ok(assign(0, 0, 1));
    cluster.ok(assign(1, 1, 2));
    cluster.ok(register("a", 1, 5, 0));
    let begun = cluster.ok(promote(1, &address(1, 3)));
    assert_eq!(cluster.seen(0), (Stable, 0, 1, true));
    assert_eq!(cluster.seen(1), (Stable, 0, 2, false), "other groups go on");

    cluster.ok(ack(&[("a", 5, begun)]));
    cluster.refused(Code::BarrierOpen, promote_step(1, begun, Step::Prepared));
    cluster.fence();
    assert_eq!(cluster.ok(promote_step(1, begun, Step::Prepared)), begun, "proxies wait on");
    assert_eq!(master(&cluster, 1), address(1, 1));
    assert_eq!(cluster.ok(promote_step(1, begun, Step::Finished)), begun + 1);
    assert_eq!(cluster.seen(0), (Stable, 0, 1, false));
    let order: Vec<_> = cluster.group(1).servers.iter().map(|one| one.address.clone()).collect();
    assert_eq!(order, [address(1, 3), address(1, 1), address(1, 2)]);
    cluster.ok(promote_finish(1, begun, &[(&address(1, 2), "it did not answer")]));
    assert_eq!(cluster.group(1).promotion, None);
    assert_eq!(cluster.group(1).servers[2].sync_failure_code.text(), "it did not answer");
}

#[test]
fn a_promotion_may_be_given_up_until_the_master_has_changed() {
    let mut cluster = Cluster::with_groups(1);
    cluster.ok(assign(0, 0, 1));
    let first = cluster.ok(promote(1, &address(1, 2)));
    cluster.ok(promote_abort(1, first, "the replica is too far behind"));
    assert_eq!(cluster.seen(0), (Stable, 0, 1, false));
    assert_eq!(cluster.group(1).promotion_failure_code.text(), "the replica is too far behind");
    let second = cluster.ok(promote(1, &address(1, 2)));
    cluster.fence();
    cluster.ok(promote_step(1, second, Step::Prepared));
    cluster.ok(promote_abort(1, second, "no"));
    assert_eq!(master(&cluster, 1), address(1, 1));
    let third = cluster.ok(promote(1, &address(1, 2)));
    cluster.fence();
    cluster.ok(promote_step(1, third, Step::Prepared));
    cluster.ok(promote_step(1, third, Step::Finished));
    let sentence = cluster.refused(Code::PromotionPhase, promote_abort(1, third, "no"));
    assert!(sentence.contains("then promote 10.0.1.1:6379 back"), "{sentence}");
    cluster.ok(promote_finish(1, third, &[]));
    assert_eq!(cluster.group(1).promotion_failure_code.text(), "", "it succeeded in the end");
}

#[test]
fn the_steps_of_a_promotion_have_their_order_and_their_epoch() {
    let mut cluster = Cluster::with_groups(1);
    cluster.refused(Code::PromotionPhase, promote_step(1, 1, Step::Prepared));
    let begun = cluster.ok(promote(1, &address(1, 2)));
    cluster.refused(Code::Malformed, promote_step(1, begun, Step::Unspecified));
    cluster.refused(Code::PromotionPhase, promote_step(1, begun - 1, Step::Prepared));
    cluster.refused(Code::PromotionPhase, promote_step(1, begun, Step::Finished));
    cluster.refused(Code::PromotionPhase, promote_finish(1, begun, &[]));
    cluster.fence();
    cluster.ok(promote_step(1, begun, Step::Prepared));
    cluster.refused(Code::PromotionPhase, promote_step(1, begun, Step::Prepared));
    cluster.ok(promote_step(1, begun, Step::Finished));
    cluster.refused(Code::PromotionPhase, promote_step(1, begun, Step::Finished));
    cluster.refused(Code::ServerUnknown, promote_finish(1, begun, &[("10.8.0.1:1", "no")]));
    cluster.refused(Code::ServerIsMaster, promote_finish(1, begun, &[(&address(1, 2), "no")]));
    cluster.ok(promote_finish(1, begun, &[]));
}

#[test]
fn a_replica_that_is_present_and_fully_synced_is_promoted() {
    let mut cluster = Cluster::with_groups(2);
    cluster.refused(Code::GroupUnknown, promote(3, &address(1, 2)));
    cluster.refused(Code::ServerUnknown, promote(1, &address(2, 2)));
    cluster.refused(Code::ServerIsMaster, promote(1, &address(1, 1)));
    cluster.ok(sync(&address(1, 2)));
    cluster.refused(Code::SyncUnderWay, promote(1, &address(1, 2)));
    cluster.ok(sync_run(&address(1, 2), 1));
    cluster.refused(Code::SyncUnderWay, promote(1, &address(1, 3)));
    cluster.ok(sync_end(&address(1, 2), 1, ""));
    cluster.ok(promote(1, &address(1, 2)));
}

#[test]
fn a_group_keeps_its_servers_while_its_master_changes() {
    let mut cluster = Cluster::with_groups(1);
    cluster.ok(sync(&address(1, 3)));
    let begun = cluster.ok(promote(1, &address(1, 2)));
    for change in [
        promote(1, &address(1, 3)),
        server(1, "10.8.0.1:6379"),
        server_remove(1, &address(1, 3)),
        group_remove(1),
        sync(&address(1, 2)),
        sync_run(&address(1, 3), 1),
    ] {
        cluster.refused(Code::PromotionUnderWay, change);
    }
    cluster.ok(promote_abort(1, begun, ""));
    assert_eq!(cluster.group(1).promotion_failure_code.text(), "no reason was given");
    cluster.ok(sync_run(&address(1, 3), 1));
}

#[test]
fn a_failover_does_without_the_master_and_remembers_that_it_may_come_back() {
    let mut cluster = Cluster::with_groups(1);
    cluster.ok(assign(0, 0, 1));
    cluster.ok(sync(&address(1, 3)));
    cluster.ok(sync_run(&address(1, 3), 1));
    cluster.refused(Code::ServerIsMaster, failover(1, &address(1, 1)));
    let begun = cluster.ok(failover(1, &address(1, 2)));
    assert_eq!(cluster.seen(0), (Stable, 0, 1, true));
    assert!(cluster.group(1).servers[2].sync.is_some_and(|sync| !sync.running), "it waits anew");
    // There is no fence, because no master could hold it.
    cluster.ok(promote_step(1, begun, Step::Prepared));
    cluster.ok(promote_step(1, begun, Step::Finished));
    assert_eq!(master(&cluster, 1), address(1, 2));
    let deposed = |cluster: &Cluster, place: usize| {
        let deposed = cluster.group(1).servers[place].deposed.clone();
        deposed.map(|deposed| (deposed.epoch, deposed.tick, deposed.spare))
    };
    assert_eq!(deposed(&cluster, 1), Some((begun, 7, false)));
    cluster.ok(promote_finish(1, begun, &[]));
    cluster.ok(sync_end(&address(1, 3), 1, "no"));
    // The old master stays marked as deposed until it has been synced.
    cluster.ok(sync(&address(1, 1)));
    cluster.ok(sync_run(&address(1, 1), 2));
    cluster.ok(sync_end(&address(1, 1), 2, "it died again"));
    assert!(deposed(&cluster, 1).is_some());
    cluster.ok(sync(&address(1, 1)));
    cluster.ok(sync_run(&address(1, 1), 3));
    cluster.ok(sync_end(&address(1, 1), 3, ""));
    assert_eq!(deposed(&cluster, 1), None);
}

#[test]
fn a_server_that_was_nearly_promoted_is_an_ordinary_replica_once_it_has_fallen_behind() {
    let mut cluster = Cluster::with_groups(1);
    cluster.ok(assign(0, 0, 1));
    let begun = cluster.ok(promote(1, &address(1, 2)));
    cluster.fence();
    cluster.ok(promote_step(1, begun, Step::Prepared));
    cluster.ok(promote_abort(1, begun, "it does not answer"));
    assert!(cluster.group(1).servers[1].in_step);
    cluster.ok(steps(&[(&address(1, 2), false)]));
    let server = cluster.group(1).servers[1].clone();
    assert!(!server.in_step);
    assert!(server.deposed.is_some_and(|deposed| deposed.spare), "it has no writes of its own");
}

#[test]
fn a_failover_takes_precedence_over_slots_at_a_barrier() {
    let mut cluster = Cluster::with_groups(2);
    cluster.ok(assign(0, 1, 1));
    cluster.ok(action(0, 0, 2));
    cluster.prepare(&[0]);
    cluster.refused(Code::SlotBusy, promote(1, &address(1, 2)));
    cluster.ok(failover(1, &address(1, 2)));
    assert_eq!(cluster.seen(0), (Stable, 0, 1, true));
    let action = cluster.slot(0).action.clone().expect("it is still to move");
    assert!(action.failure_code.text().contains("a new master"), "{}", action.failure_code.text());
}

#[test]
fn absent_replicas_follow_later_unless_they_may_have_data_of_their_own() {
    let mut cluster = Cluster::with_groups(1);
    let begun = cluster.ok(promote(1, &address(1, 2)));
    cluster.fence();
    cluster.ok(promote_step(1, begun, Step::Prepared));
    cluster.ok(promote_step(1, begun, Step::Finished));
    let absent = vec![address(1, 1), address(1, 3)];
    let finish = pb::GroupPromoteFinish { group: 1, epoch: begun, absent, ..Default::default() };
    cluster.ok(Change::GroupPromoteFinish(finish));
    let [_, previous, added] = &cluster.group(1).servers[..] else { panic!("there are three") };
    assert!(previous.in_step, "it has handed over all its data");
    assert!(previous.deposed.as_ref().is_some_and(|deposed| deposed.spare && deposed.absent));
    assert_eq!(added.deposed, None);
    assert!(
        added.sync_failure_code.text().contains("sync it when it is back"),
        "{}",
        added.sync_failure_code.text()
    );
}

#[test]
fn a_failover_is_refused_if_a_sync_has_let_a_replica_follow_again() {
    let mut cluster = Cluster::with_groups(1);
    let failover = |sync_steps| {
        let target = address(1, 2);
        let change =
            pb::GroupFailover { group: 1, target, cut_off: true, sync_steps, ..Default::default() };
        Change::GroupFailover(change)
    };
    cluster.ok(sync(&address(1, 3)));
    cluster.refused(Code::EpochConflict, failover(0));
    cluster.ok(failover(1));
}

#[test]
fn a_failover_has_the_compared_replicas_only_from_cluster_version_6_on() {
    for (version, expected) in [(5, 0), (6, 1)] {
        let (mut cluster, target) = (Cluster::bare(), address(1, 2));
        let servers = [server(1, &address(1, 1)), server(1, &target)];
        let compared = [(target.clone(), "run".to_owned())].into();
        let failover = pb::GroupFailover { group: 1, target, compared, ..Default::default() };
        let setup = [product("demo"), group(1)].into_iter().chain(servers);
        for change in setup.chain([Change::GroupFailover(failover)]) {
            cluster.apply(&pb::Command { version, ..cluster.command(change) });
        }
        let stored = cluster.group(1).promotion.clone().and_then(|it| it.failover);
        assert_eq!(stored.expect("it has begun").compared.len(), expected);
    }
}

#[test]
fn a_replica_that_has_skipped_commands_is_incomplete_until_it_is_synced() {
    let mut cluster = Cluster::with_groups(1);
    let seen = |run: &str, count| {
        let run_ids = [(address(1, 2), run.to_owned())].into();
        let errors = [1, 2].map(|server| (address(1, server), count)).into();
        Change::ServersSeen(pb::ServersSeen { run_ids, errors, ..Default::default() })
    };
    let incomplete = |it: &Cluster| [0, 1].map(|place| it.group(1).servers[place].incomplete);
    cluster.ok(seen("first", 3));
    assert_eq!(incomplete(&cluster), [false, true]);
    cluster.ok(seen("second", 0));
    assert_eq!(incomplete(&cluster), [false, true], "its snapshot lacks the same writes");
    cluster.ok(sync(&address(1, 2)));
    cluster.ok(sync_run(&address(1, 2), 1));
    cluster.ok(sync_end(&address(1, 2), 1, ""));
    assert_eq!(incomplete(&cluster), [false, false]);
    cluster.ok(seen("second", 1));
    let begun = cluster.ok(failover(1, &address(1, 2)));
    cluster.ok(promote_step(1, begun, Step::Prepared));
    cluster.ok(promote_step(1, begun, Step::Finished));
    let extent = cluster.state.data().losses[0].extent();
    assert_eq!(extent, pb::data_loss::Extent::SkippedCommands, "whoever chose it");
}

#[test]
fn proxies_can_tell_a_failover_from_a_change_of_master_that_loses_nothing() {
    let is_told = |begin: Change| {
        let mut cluster = Cluster::with_groups(1);
        let begun = cluster.ok(begin);
        cluster.fence();
        cluster.ok(promote_step(1, begun, Step::Prepared));
        cluster.ok(promote_step(1, begun, Step::Finished));
        cluster.state.topology().groups[0].failover_epoch == begun
    };
    let target = address(1, 2);
    assert!(is_told(failover(1, &target)));
    assert!(!is_told(promote(1, &target)));
    let shutdown = pb::GroupFailover { group: 1, target, shutdown: true, ..Default::default() };
    assert!(!is_told(Change::GroupFailover(shutdown)));
}
