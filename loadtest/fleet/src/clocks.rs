//! Gives one member or proxy a clock that is off, and steps in each episode.

use crate::cluster::{Cluster, say};
use crate::distance;
use crate::plan::{Setup, Victim};
use codis_testbed::{FakeClock, Host, Network};
use fastrand::Rng;

/// From two minutes to a year, in seconds.
const OFFSETS_S: [i64; 7] = [0, 120, -120, 3600, -3600, 31_536_000, -31_536_000];

/// How far the time of a moment may be off if the leader takes it from other machines. Their
/// answers are late on a busy machine.
const LABEL_ERROR_MS: u64 = 500;

/// Connects the machine of the member or proxy with this number. The first one may have such a
/// clock.
pub(crate) fn host(network: &Network, setup: &Setup, kind: Victim, number: usize) -> Host {
    let mut host = distance::host(network, setup);
    if number == 0 && setup.wrong_clock == Some(kind) {
        host.clock = Some(FakeClock::new().expect("it was checked"));
    }
    host
}

/// Gives that clock another offset.
pub(crate) fn step(cluster: &Cluster, rng: &mut Rng) {
    for node in cluster.members.iter().chain(&cluster.proxies) {
        if let Some(clock) = node.host().and_then(|host| host.clock.as_ref()) {
            let seconds = OFFSETS_S[rng.usize(..OFFSETS_S.len())];
            clock.set(seconds);
            say(&format!("the clock of {} is off by {seconds} s", node.address));
        }
    }
}

/// See [`LABEL_ERROR_MS`].
pub(crate) fn label_error_ms(setup: &Setup) -> u64 {
    if setup.wrong_clock == Some(Victim::Leader) { LABEL_ERROR_MS } else { 0 }
}
