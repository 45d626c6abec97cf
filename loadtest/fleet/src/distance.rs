//! Puts machines in regions, and sets the delay between these.

use crate::cluster::{Cluster, say};
use crate::plan::{Persistence, Setup};
use crate::rules::PATIENCE;
use codis_testbed::{Host, Network};
use fastrand::Rng;
use std::thread::sleep;
use std::time::Duration;

/// The leader's polls need this long to find that a server is far away.
const MEASURED_AFTER: Duration = Duration::from_secs(4);

/// A move waits this long for an append-only file if it cannot read `appendfsync`.
const WRITEBACK: Duration = Duration::from_secs(35);

/// Connects a machine in the region that the setup has for it.
pub(crate) fn host(network: &Network, setup: &Setup) -> Host {
    let host = network.host();
    if let Some(regions) = setup.regions {
        let salt: u64 = host.ip().bytes().map(u64::from).sum();
        let region = Rng::with_seed(regions.choices ^ salt).u8(..3);
        host.move_to(region);
        say(&format!("{} is in region {region}", host.ip()));
    }
    host
}

/// The time that a packet takes between regions.
pub(crate) fn delay(setup: &Setup) -> Duration {
    setup.regions.map_or(Duration::ZERO, |regions| regions.delay)
}

/// How long an operation, or the healing after it, may take. Each attempt of a move has about
/// 200 round trips.
pub(crate) fn patience(setup: &Setup) -> Duration {
    let hides_fsyncs = setup.persistence == Persistence::AppendOnly && setup.config_renamed;
    PATIENCE + delay(setup) * 1500 + if hides_fsyncs { WRITEBACK } else { Duration::ZERO }
}

/// Moves the regions apart.
pub(crate) fn begin(cluster: &Cluster) {
    if let Some(regions) = cluster.setup.regions {
        cluster.network.set_delay(regions.delay);
        sleep(MEASURED_AFTER);
    }
}

/// Ends the delay, with which it would take minutes to read all data.
pub(crate) fn end(cluster: &Cluster) {
    cluster.network.set_delay(Duration::ZERO);
}
