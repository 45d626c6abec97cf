//! The load of the product in the last hour.
//!
//! The leader takes a sample every ten seconds, whether or not a page is open. The other members
//! copy the samples, so that the next leader has them too.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use codis_proto::admin::v1::ServerFacts;
use codis_service::latency::percentile_us;
use parking_lot::Mutex;
use tokio::time::{MissedTickBehavior, interval};

use super::leader;
use crate::load::{Meter, Rates};
use crate::server::link::Links;
use crate::transport::Peers;
use codis_raft::node::{Gone, Node, unix_ms};
use codis_reconcile::Operations;

/// How often a sample is taken, and how long it is kept.
const PERIOD: Duration = Duration::from_secs(10);
const KEPT: Duration = Duration::from_secs(3600);

/// Requests and errors per second; median and 99th percentile of the latency, in microseconds;
/// clients; bytes and keys of all masters.
pub(in crate::server) type Sample = [u64; 7];

/// Samples by the time when they were taken, in seconds since 1970.
type Samples = BTreeMap<u64, Sample>;

/// The samples of the last hour.
#[derive(Debug, Default)]
pub(super) struct Hour {
    samples: Mutex<Samples>,
}

/// Where the samples come from.
pub(super) struct Sources {
    pub(super) node: Node,
    pub(super) peers: Peers,
    pub(super) servers: Arc<dyn Operations>,
    pub(super) links: Arc<Links>,
}

/// Builds a sample.
pub(super) fn sample<'a>(
    rates: &Rates,
    clients: u64,
    masters: impl Iterator<Item = &'a ServerFacts>,
) -> Sample {
    let percentile = |percent| percentile_us(&rates.latencies, percent).round() as u64;
    let (mut bytes, mut keys) = (0, 0);
    for facts in masters {
        bytes += facts.used_memory_bytes;
        keys += facts.keys;
    }
    let (ops, errors) = (rates.ops.round() as u64, rates.errors.round() as u64);
    [ops, errors, percentile(50.0), percentile(99.0), clients, bytes, keys]
}

impl Hour {
    /// The samples taken after a point in time.
    pub(super) fn after(&self, unix_s: u64) -> Samples {
        self.samples.lock().range(unix_s + 1..).map(|(at, sample)| (*at, *sample)).collect()
    }

    fn add(&self, samples: Samples) {
        let mut kept = self.samples.lock();
        kept.extend(samples);
        let oldest = (unix_ms() / 1000).saturating_sub(KEPT.as_secs());
        *kept = kept.split_off(&oldest);
    }

    /// Takes or copies samples for as long as the member runs.
    pub(super) async fn keep(self: Arc<Self>, sources: Sources) {
        let mut ticks = interval(PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut meter = None;
        loop {
            ticks.tick().await;
            if !sources.node.standing().borrow().leads {
                meter = None;
                self.ask_leader(&sources).await;
                continue;
            }
            let has_read = meter.is_some();
            let Ok(sample) = take(&sources, meter.get_or_insert_default()).await else { return };
            // Rates need two readings of the counters.
            if has_read {
                let at = unix_ms() / 1000;
                self.add(Samples::from([(at - at % PERIOD.as_secs(), sample)]));
            }
        }
    }

    async fn ask_leader(&self, sources: &Sources) {
        let last = self.samples.lock().last_key_value().map_or(0, |(at, _)| *at);
        let answer = leader::ask(&sources.node, &sources.peers, leader::HOUR_PATH, last).await;
        // Without a leader, there are no samples to miss.
        if let Ok(bytes) = answer
            && let Ok(samples) = serde_json::from_slice(&bytes)
        {
            self.add(samples);
        }
    }
}

async fn take(sources: &Sources, meter: &mut Meter) -> Result<Sample, Gone> {
    let Sources { node, servers, links, .. } = sources;
    let look = |state: &codis_state::State| {
        let data = state.data();
        let masters = data.groups.values().filter_map(|group| group.servers.first());
        let masters = masters.map(|server| server.address.clone()).collect::<Vec<_>>();
        (masters, data.proxies.keys().cloned().collect::<Vec<_>>())
    };
    let (masters, tokens) = node.read_stale(look).await?;
    let seen = tokens.iter().filter_map(|token| match links.seen_briefly(token) {
        (true, unix_ms, Some(stats)) => Some((token.as_str(), unix_ms, stats)),
        _ => None,
    });
    let seen: Vec<_> = seen.collect();
    meter.read(seen.iter().map(|(token, unix_ms, stats)| (*token, *unix_ms, stats)));
    let clients = seen.iter().map(|(_, _, stats)| stats.sessions_alive).sum();
    let facts = servers.facts();
    let masters = masters.iter().filter_map(|master| facts.get(master));
    Ok(sample(&meter.all(), clients, masters))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_kept_for_an_hour() {
        let (hour, now) = (Hour::default(), unix_ms() / 1000);
        hour.add(Samples::from([(now - 4000, [1; 7]), (now - 3000, [2; 7])]));
        hour.add(Samples::from([(now, [3; 7])]));
        assert_eq!(hour.after(0).into_values().collect::<Vec<_>>(), [[2; 7], [3; 7]]);
        assert_eq!(hour.after(now - 3000).len(), 1);
    }

    #[test]
    fn a_sample_sums_all_proxies_and_masters() {
        let mut latencies = vec![0; 28];
        latencies[7] = 100;
        let rates = Rates { ops: 99.6, errors: 2.0, latencies, ..Rates::default() };
        let facts = ServerFacts { used_memory_bytes: 10, keys: 3, ..ServerFacts::default() };
        let sample = sample(&rates, 5, [&facts, &facts].into_iter());
        assert_eq!((sample[0], sample[1], sample[2]), (100, 2, 96));
        assert_eq!(sample[4..], [5, 20, 6]);
    }
}
