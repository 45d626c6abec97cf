//! What other teams and their tools do to the servers of a group, without telling the product.

use crate::cluster::{Cluster, say};
use crate::operator::{POLL_INTERVAL, follows};
use crate::plan::Place;
use crate::releases::Release;
use crate::server::Server;
use crate::status::Group;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// A busy machine may take longer to fill a replica. The episode then goes on without it.
const FILL_MAX: Duration = Duration::from_secs(5);

/// The leader notices a rewrite in its next poll. A crash before that is beyond the promise.
const NOTICE: Duration = Duration::from_secs(3);

/// Starts a replica of the group's master, as for reports. No fault cuts it off.
pub(crate) fn add_outside_replica(cluster: &mut Cluster, group: &Group) -> Server {
    let (setup, release) = (cluster.setup.clone(), cluster.server(&group.servers[0]).release);
    let outside = cluster.start_outside(&setup, release);
    let (master, began) = (cluster.server(&group.servers[0]), Instant::now());
    let told = outside.call(&["REPLICAOF", &master.host_name(), "6379"]);
    say(&format!("{} follows {} from outside: {told:?}", outside.address(), master.address()));
    while began.elapsed() < FILL_MAX && !outside.info().is_ok_and(|it| follows(&it, master)) {
        sleep(POLL_INTERVAL);
    }
    outside
}

/// Runs CONFIG REWRITE on the master, and on replicas that have `replicaof` in their files anyway.
/// `status` has a note for releases on which the leader cannot notice that.
pub(crate) fn rewrite_files(cluster: &Cluster, group: &Group) {
    let is_for_all = cluster.setup.replication.replicaof == Some(Place::File);
    let servers = group.servers.iter().take(if is_for_all { usize::MAX } else { 1 });
    for server in servers.map(|it| cluster.server(it)).filter(|it| it.release > Release::Redis62) {
        let reply = server.call(&["CONFIG", "REWRITE"]);
        say(&format!("{} rewrites its file: {reply:?}", server.address()));
    }
    sleep(NOTICE);
}
