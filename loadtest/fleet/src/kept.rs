//! A second failover, while the first master is still kept for an operator.

use crate::cluster::{Cluster, say};
use crate::distance;
use crate::faults::{Damage, Strike};
use crate::operator::{POLL_INTERVAL, follows};
use crate::plan::{Disk, Fault, Victim};
use crate::rules::{Checked, Rule};
use crate::status::Status;
use fastrand::Rng;
use std::thread::sleep;
use std::time::Instant;

/// Freezes the master of a group of three, and then kills its successor.
pub(crate) fn fail_twice(
    cluster: &mut Cluster,
    (status, gid): (&Status, u64),
    rng: &mut Rng,
) -> Checked<Vec<Damage>> {
    cluster.must("config set failover_keep_diverged=true")?;
    Strike { cluster, status, gid, is_alone: true, rng }.run(Fault::Freeze(Victim::Master))?;
    let kept = without_kept(cluster, gid, status.master(gid))?;
    cluster.must(&format!("config set failover_keep_diverged={}", cluster.setup.keep_diverged))?;
    let Some(status) = &kept else { return Ok(Vec::new()) };
    say("the former master is kept, and its successor fails");
    Strike { cluster, status, gid, is_alone: true, rng }
        .run(Fault::Kill(Victim::Master, Disk::Kept))
}

/// Waits until `former` is kept, and the rest of its group replicates. Returns the status without
/// it, or `None` if it had nothing to keep.
fn without_kept(cluster: &Cluster, gid: u64, former: &str) -> Checked<Option<Status>> {
    let began = Instant::now();
    loop {
        let mut status = cluster.status()?;
        if !status.group(gid).is_changing {
            return Ok(None);
        }
        let is_kept = status.reports(&[former, "it is kept"]) && status.master(gid) != former;
        status.groups.iter_mut().for_each(|group| group.servers.retain(|it| it != former));
        let master = cluster.server(status.master(gid));
        let is_linked =
            |it: &String| cluster.server(it).info().is_ok_and(|it| follows(&it, master));
        let is_in_sync = status.group(gid).out_of_sync.iter().all(|it| it == former);
        if is_kept && is_in_sync && status.group(gid).servers[1..].iter().all(is_linked) {
            return Ok(Some(status));
        }
        if began.elapsed() > distance::patience(&cluster.setup) {
            let how = format!("group {gid} does not settle; status says {:?}", status.problems);
            return Err(Rule::Heals.broken(how));
        }
        sleep(POLL_INTERVAL);
    }
}
