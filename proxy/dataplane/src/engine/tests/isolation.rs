//! A proxy that is cut off from the metadata group.

use super::*;
use crate::topology::WriteAcks;

/// A master whose group has other servers.
fn rig(write_acks: u8) -> Rig {
    let mut rig = Rig::new(settings());
    let mut topology = (*one_group(2, "a:1", &[])).clone();
    topology.groups[0].has_replicas = true;
    topology.groups[0].write_acks = WriteAcks { replicas: write_acks, timeout_us: 1_000_000 };
    rig.engine.on_topology(&Arc::new(topology));
    rig
}

/// The master reports replicas with these lags, in seconds.
fn reports(rig: &mut Rig, lags: &[u32]) {
    let one = |(lag, port)| format!("slave0:ip=b,port={port},state=online,offset=1,lag={lag}\r\n");
    let info = format!("role:master\r\n{}", lags.iter().zip(1..).map(one).collect::<String>());
    let entry = InFlight::new(crate::command::ids::INFO, Kind::Role, rig.engine.core.now_us);
    rig.engine.core.on_role(rig.backend("a:1", 0), &entry, bulk(&info).as_bytes());
    rig.engine.handle_events();
}

/// Whether a read is served, and whether the proxy is healthy.
fn state(rig: &mut Rig) -> (bool, bool) {
    rig.ask(GET);
    rig.answer();
    let served = match rig.replies().as_str() {
        "$-1\r\n" => true,
        error if error.starts_with("-MASTERDOWN a:1 may have been replaced") => false,
        other => panic!("{other}"),
    };
    (served, rig.engine.stats().isolated_masters.is_empty())
}

#[test]
fn with_write_acks_reads_stop_while_both_the_group_and_the_replicas_are_gone() {
    let mut rig = rig(1);
    reports(&mut rig, &[0, 0]);
    reports(&mut rig, &[4, 4]);
    assert_eq!(state(&mut rig), (true, true), "the group would report a failover");
    rig.engine.on_cut_off(true);
    reports(&mut rig, &[0, 5]);
    assert_eq!(state(&mut rig), (true, true), "a failover would have detached that replica");
    reports(&mut rig, &[4, 9]);
    assert_eq!(state(&mut rig), (false, false));
    rig.engine.on_cut_off(false);
    assert_eq!(state(&mut rig), (true, true));
}

#[test]
fn without_write_acks_the_loss_of_any_replica_makes_the_proxy_unhealthy() {
    let mut rig = rig(0);
    reports(&mut rig, &[0, 0]);
    reports(&mut rig, &[0, 4]);
    rig.engine.on_cut_off(true);
    rig.engine.set_now(100_000_000);
    reports(&mut rig, &[0]);
    assert_eq!(state(&mut rig), (true, false));
    reports(&mut rig, &[0, 1]);
    assert_eq!(state(&mut rig), (true, true));
}

#[test]
fn a_replica_that_was_lost_long_before_the_group_does_not_count() {
    let mut rig = rig(0);
    reports(&mut rig, &[0]);
    rig.engine.set_now(30_000_000);
    reports(&mut rig, &[]);
    rig.engine.on_cut_off(true);
    reports(&mut rig, &[]);
    assert_eq!(state(&mut rig), (true, true));
}

#[test]
fn a_proxy_that_starts_inside_a_partition_is_unhealthy() {
    let mut rig = rig(0);
    reports(&mut rig, &[]);
    rig.engine.on_cut_off(true);
    reports(&mut rig, &[]);
    assert_eq!(state(&mut rig), (true, false));
}

#[test]
fn a_master_that_is_cut_off_right_after_its_promotion_is_isolated() {
    let mut rig = rig(0);
    rig.engine.set_now(100_000_000);
    reports(&mut rig, &[]);
    rig.engine.on_cut_off(true);
    reports(&mut rig, &[4]);
    assert_eq!(state(&mut rig), (true, false));
}

#[test]
fn a_master_that_is_alone_in_its_group_cannot_have_been_replaced() {
    let mut rig = Rig::new(settings());
    rig.engine.on_cut_off(true);
    reports(&mut rig, &[]);
    assert_eq!(state(&mut rig), (true, true));
}

/// The addresses of the lost replicas, and whether each has hung.
fn lost(rig: &mut Rig) -> Vec<(String, bool)> {
    let masters = rig.engine.stats().isolated_masters.into_iter();
    let lost = masters.flat_map(|master| master.lost);
    lost.map(|replica| (replica.address, replica.has_hung)).collect()
}

#[test]
fn lost_replicas_are_reported_with_the_way_in_which_they_were_lost() {
    let mut rig = rig(0);
    rig.engine.on_cut_off(true);
    reports(&mut rig, &[0, 0, 0]);
    rig.engine.set_now(1_000_000);
    reports(&mut rig, &[0, 4]);
    let expected = [("b:2".to_owned(), true), ("b:3".to_owned(), false)];
    assert_eq!(lost(&mut rig), expected);
    rig.engine.set_now(100_000_000);
    reports(&mut rig, &[0]);
    assert_eq!(lost(&mut rig), expected, "the master has dropped the one that hung");
}

#[test]
fn with_write_acks_the_last_replica_is_remembered_however_long_it_has_been_gone() {
    let mut rig = rig(1);
    reports(&mut rig, &[0]);
    rig.engine.set_now(100_000_000);
    reports(&mut rig, &[]);
    rig.engine.on_cut_off(true);
    reports(&mut rig, &[]);
    assert_eq!(lost(&mut rig), [("b:1".to_owned(), false)]);
}

/// Cuts the proxy off together with the master, which has `write_acks`.
pub(super) fn isolate(rig: &mut Rig) {
    let mut topology = (*rig.engine.core.routes.topology).clone();
    topology.epoch += 1;
    topology.groups[0].has_replicas = true;
    topology.groups[0].write_acks = WriteAcks { replicas: 1, timeout_us: 1_000_000 };
    rig.engine.on_topology(&Arc::new(topology));
    rig.engine.on_cut_off(true);
    reports(rig, &[]);
}

#[test]
fn every_kind_of_read_is_refused_even_if_replicas_serve_reads() {
    let lines = ["GET k", "MGET k l", "EVAL_RO return 1 k", "XREAD BLOCK 0 STREAMS k 0", "SCAN 0"];
    for line in lines {
        let mut rig = Rig::new(settings());
        rig.install("a:1", &["b:1"]);
        rig.run("READONLY");
        rig.replies();
        isolate(&mut rig);
        rig.run(line);
        let reply = rig.replies();
        assert!(reply.starts_with("-MASTERDOWN "), "{line}: {reply}");
    }
}
