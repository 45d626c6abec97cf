//! The list of losses.

use codis_proto::meta::v1 as pb;
use codis_state::losses::{self, LISTED_MAX};
use codis_state::version::V4;
use pb::PromoteStep as Step;
use pb::RefusalCode as Code;
use pb::command::Change;
use pb::data_loss::{Cause, Extent};

use crate::changes::*;
use crate::cluster::{Cluster, address};

/// The master of `group` has restarted without any of its `keys`.
pub(crate) fn restarted(group: u32, run_id: &str, keys: u64, expires: bool) -> Change {
    let keys = Some(pb::KeyCounts { before: keys, after: 0 });
    let (server, extent) = (address(group, 1), Extent::All.into());
    let loss = pb::DataLoss { group, server, extent, keys, expires, ..Default::default() };
    let (run_id, loss) = (run_id.into(), Some(loss));
    Change::MasterRestarted(pb::MasterRestarted { run_id, loss, has_all_data: false })
}

pub(crate) fn acknowledged(ids: &[u64]) -> Change {
    Change::LossesAcknowledge(pb::LossesAcknowledge { ids: ids.to_vec() })
}

fn ids(cluster: &Cluster) -> Vec<u64> {
    losses::all(cluster.state.data()).iter().map(|loss| loss.id).collect()
}

/// The changes of a failover of group 1 that begins at `epoch`, and loses 9 s.
fn lagging_failover(epoch: u64) -> [Change; 3] {
    let loss = Some(pb::Loss { lag_ms: Some(9000), ..Default::default() });
    let target = address(1, 2);
    let begin = pb::GroupFailover { group: 1, target, tick: 7, loss, ..Default::default() };
    let [prepared, finished] =
        [Step::Prepared, Step::Finished].map(|it| promote_step(1, epoch, it));
    [Change::GroupFailover(begin), prepared, finished]
}

fn pass_two_days(cluster: &mut Cluster) {
    (1..=48).for_each(|hours| _ = cluster.ok(Change::HourPassed(pb::HourPassed { hours })));
}

#[test]
fn the_loss_of_a_failover_stays_until_it_is_acknowledged() {
    let mut cluster = Cluster::with_groups(1);
    for change in lagging_failover(cluster.state.epoch() + 1) {
        assert!(ids(&cluster).is_empty(), "it may still be aborted");
        cluster.ok(change);
    }
    let deposed = cluster.group(1).servers[1].deposed.clone().expect("it was replaced");
    assert_eq!((deposed.loss.and_then(|it| it.lag_ms), deposed.successor_tick), (Some(9000), 7));
    pass_two_days(&mut cluster);
    let loss = &cluster.state.data().losses[0];
    assert_eq!(
        (loss.cause(), loss.extent(), loss.lag_ms),
        (Cause::Failover, Extent::Seconds, 9000)
    );
    assert_eq!((loss.group, loss.unix_ms, &loss.server), (1, cluster.now, &address(1, 1)));
    cluster.refused(Code::InvalidValue, acknowledged(&[1, 2]));
    cluster.ok(acknowledged(&[1]));
    cluster.ok(acknowledged(&[1]));
    assert!(ids(&cluster).is_empty());
}

#[test]
fn a_restart_is_listed_once_and_only_that_of_a_cache_expires() {
    let mut cluster = Cluster::with_groups(2);
    for change in [restarted(1, "a", 5, false), restarted(2, "b", 5, true)] {
        cluster.ok(change.clone());
        cluster.ok(change);
    }
    assert_eq!(ids(&cluster), [1, 2]);
    pass_two_days(&mut cluster);
    assert_eq!(ids(&cluster), [1]);
    cluster.ok(acknowledged(&[1]));
    cluster.ok(restarted(1, "a", 5, false));
    assert!(ids(&cluster).is_empty());
}

#[test]
fn a_master_that_keeps_crashing_does_not_push_its_large_loss_out_of_the_list() {
    let mut cluster = Cluster::with_groups(1);
    cluster.ok(restarted(1, "first", 20_000, false));
    (0..100).for_each(|run| _ = cluster.ok(restarted(1, &run.to_string(), 3, false)));
    let listed = &cluster.state.data().losses;
    assert_eq!((listed.len(), listed[0].id, listed[LISTED_MAX - 1].id), (LISTED_MAX, 1, 101));
    assert_eq!(listed.iter().map(|loss| 1 + loss.omitted).sum::<u32>(), 101);
}

#[test]
fn a_total_loss_of_unknown_size_outweighs_any_seconds() {
    let mut cluster = Cluster::with_groups(1);
    for run in 0..=LISTED_MAX {
        let Change::MasterRestarted(mut change) = restarted(1, &run.to_string(), 9, false) else {
            unreachable!()
        };
        let loss = change.loss.as_mut().unwrap();
        match run {
            LISTED_MAX => loss.keys = None,
            _ => (loss.extent, loss.lag_ms) = (Extent::Seconds.into(), 5000),
        }
        cluster.ok(Change::MasterRestarted(change));
    }
    assert_eq!(cluster.state.data().losses[LISTED_MAX - 1].extent(), Extent::All);
}

#[test]
fn a_loss_of_version_4_joins_the_list_and_still_expires() {
    let mut cluster = Cluster::bare();
    let apply = |cluster: &mut Cluster, change| {
        cluster.apply(&pb::Command { version: V4, ..cluster.command(change) });
    };
    let servers = [1, 2].map(|it| server(1, &address(1, it)));
    for change in [product("demo"), group(1)].into_iter().chain(servers) {
        apply(&mut cluster, change);
    }
    for change in lagging_failover(cluster.state.epoch() + 1) {
        apply(&mut cluster, change);
    }
    apply(&mut cluster, restarted(1, "a", 5, false));
    assert_eq!((ids(&cluster), cluster.group(1).losses.len()), (vec![0], 1));
    cluster.ok(Change::VersionRaise(pb::VersionRaise::default()));
    assert_eq!(ids(&cluster), [1]);
    pass_two_days(&mut cluster);
    assert!(ids(&cluster).is_empty());
}
