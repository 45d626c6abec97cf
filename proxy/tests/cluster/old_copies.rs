//! Commands do not report success, and keep the source, until moved keys are safe at the target.

use crate::bed::{Bed, key_of};
use crate::moves::count_moved;
use codis_testbed::{Ran, Redis, eventually};
use std::thread::JoinHandle;

const DRAIN: &str = "group drain --gid 1 --confirm --wait";

/// A cluster in which group 1 is drained, but its keys are not on the target's disk for 35 s. Also
/// the command that waits for that.
fn handed_over() -> (Bed, JoinHandle<Ran>) {
    let bed = Bed::start(1);
    let drain = hand_over(&bed);
    (bed, drain)
}

fn hand_over(bed: &Bed) -> JoinHandle<Ran> {
    for (group, line) in [
        (0, format!("SET {} value", key_of(7))),
        (0, "CONFIG SET save \"3600 1\"".to_owned()),
        (1, "CONFIG SET appendfsync no".to_owned()),
        (1, "CONFIG SET appendonly yes".to_owned()),
    ] {
        assert!(bed.servers[group][0].client().run(&line).error().is_none(), "{line}");
    }
    let admin = bed.admin.clone();
    let drain = std::thread::spawn(move || admin.try_run(DRAIN));
    eventually("the slots are handed over", || count_moved(bed, 2) == 512);
    drain
}

fn removal(bed: &Bed) -> String {
    format!("group del --gid 1 --addr {} --confirm", bed.servers[0][0].address())
}

#[test]
fn a_drain_ends_and_its_source_can_be_removed_when_the_keys_are_on_the_disk_of_the_target() {
    let (bed, drain) = handed_over();
    let why = bed.admin.refused(&removal(&bed));
    assert!(why.contains("is writing them to its disk") && why.contains("--force"), "{why}");
    assert!(bed.admin.run("slots status").contains("keep group 1 running"));
    assert!(!drain.is_finished());
    bed.servers[1][0].client().run("CONFIG SET appendfsync always");
    let Ran { code, out, err } = drain.join().expect("it ends");
    assert_eq!(code, Some(0), "{err}");
    assert!(
        out.contains("waiting: keep group 1 running") && out.ends_with("slots moved\n"),
        "{out}"
    );
    bed.admin.run(&removal(&bed));
}

#[test]
fn a_drain_fails_and_its_source_stays_if_the_target_loses_the_keys() {
    let (mut bed, drain) = handed_over();
    bed.servers[1][0].restart_with(None);
    let Ran { code, err, .. } = drain.join().expect("it ends");
    assert_eq!(code, Some(1), "{err}");
    for why in [err, bed.admin.refused(DRAIN), bed.admin.refused(&removal(&bed))] {
        assert!(why.contains("may have lost keys") && why.contains(&key_of(7)), "{why}");
    }
    assert_eq!(bed.servers[0][0].client().run(&format!("GET {}", key_of(7))).text(), "value");
    bed.admin.run(&format!("{} --force", removal(&bed)));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_replica_that_holds_up_the_restarted_master_of_a_drained_group_can_be_removed() {
    let mut bed = Bed::start(1);
    bed.sync();
    let drain = hand_over(&bed);
    let [master, replica] = &mut bed.servers[0];
    // Nothing shows that this snapshot is as recent as the replica's data.
    let undated = Redis::start();
    undated.client().pipeline(&[&format!("SET {} value", key_of(7)), "SAVE"]);
    let folder = undated.client().run("CONFIG GET dir").items()[1].text();
    replica.kill();
    master.kill();
    master.restart_with(std::fs::read(format!("{folder}/dump.rdb")).ok().as_deref());
    let offer = format!("group del --gid 1 --addr {} --confirm", replica.address());
    eventually("the removal is offered", || bed.admin.run("status").contains(&offer));
    assert!(bed.admin.refused(&removal(&bed)).contains("old copies are needed"));
    bed.admin.run(&offer);
    bed.servers[1][0].client().run("CONFIG SET appendfsync always");
    assert_eq!(drain.join().expect("it ends").code, Some(0));
}
