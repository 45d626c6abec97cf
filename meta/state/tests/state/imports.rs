//! The records of imports and restores. Those with even tokens are restores.

use codis_proto::meta::v1 as pb;
use codis_state::operations;
use pb::RefusalCode as Code;
use pb::import_change::Step::{Abandon, Acknowledge, Begin, Finish, Interrupt, Renew};

use crate::changes::{backup, import};
use crate::cluster::Cluster;

fn tokens(cluster: &Cluster) -> Vec<u64> {
    cluster.state.data().imports.iter().map(|import| import.token).collect()
}

#[test]
fn a_restore_runs_beside_an_import_only_if_their_filters_cannot_meet() {
    let mut cluster = Cluster::with_groups(1);
    cluster.ok(import(Begin, 1, &["shop:*", "mail:?"]));
    for patterns in [&[][..], &["shop:1*"], &["m*"], &["*:x"]] {
        cluster.refused(Code::ImportUnderWay, import(Begin, 2, patterns));
    }
    cluster.ok(import(Begin, 2, &["shelf:*"]));
    assert_eq!(tokens(&cluster), [1, 2]);
}

#[test]
fn a_silent_import_succeeds_unless_a_restore_has_written_its_keys_meanwhile() {
    let mut cluster = Cluster::with_groups(1);
    for step in [Begin, Interrupt, Renew, Interrupt] {
        cluster.ok(import(step, 1, &[]));
    }
    cluster.ok(import(Begin, 2, &["shop:*"]));
    cluster.ok(import(Finish, 2, &[]));
    cluster.refused(Code::ImportUnknown, import(Renew, 1, &[]));
    cluster.refused(Code::ImportUnknown, import(Finish, 1, &[]));
    assert_eq!(tokens(&cluster), [1], "the restore has not done its work");
}

#[test]
fn an_interrupted_restore_stays_until_it_is_repeated_or_acknowledged() {
    let mut cluster = Cluster::with_groups(1);
    cluster.ok(import(Begin, 2, &[]));
    cluster.refused(Code::ImportUnderWay, import(Acknowledge, 1, &[]));
    cluster.ok(import(Interrupt, 2, &[]));
    assert!(cluster.refused(Code::ImportUnderWay, backup(1)).contains("acknowledge --id 1"));
    cluster.ok(import(Begin, 4, &["shop:*"]));
    cluster.ok(import(Finish, 4, &[]));
    assert_eq!(tokens(&cluster), [2]);
    cluster.ok(import(Begin, 6, &[]));
    cluster.ok(import(Abandon, 6, &[]));
    assert_eq!(tokens(&cluster), [2], "the repetition has written nothing");
    cluster.ok(import(Begin, 8, &[]));
    cluster.ok(import(Interrupt, 8, &[]));
    assert_eq!(tokens(&cluster), [8]);
    cluster.ok(import(Acknowledge, 4, &[]));
    cluster.ok(backup(1));
}

#[test]
fn a_restore_from_elsewhere_leaves_the_records_of_interrupted_ones() {
    let mut cluster = Cluster::with_groups(1);
    for (step, token) in [(Begin, 1), (Interrupt, 1), (Begin, 2), (Interrupt, 2)] {
        cluster.ok(import(step, token, &[]));
    }
    let mut other = import(Begin, 4, &[]);
    if let pb::command::Change::ImportChange(pb::ImportChange { import: Some(it), .. }) = &mut other
    {
        it.source = "elsewhere".into();
    }
    cluster.ok(other);
    cluster.ok(import(Finish, 4, &[]));
    assert_eq!(tokens(&cluster), [1, 2]);
}

#[test]
fn a_backup_that_waits_for_a_restore_does_not_keep_that_from_being_repeated() {
    let mut cluster = Cluster::with_groups(1);
    for change in
        [import(Begin, 2, &[]), backup(1), import(Interrupt, 2, &[]), import(Begin, 4, &[])]
    {
        cluster.ok(change);
    }
    let running = operations::running(cluster.state.data());
    assert_eq!(running[0].awaited((cluster.state.data(), &running)).count(), 2);
    cluster.ok(import(Finish, 4, &[]));
    cluster.refused(Code::BackupUnderWay, import(Begin, 6, &[]));
}
