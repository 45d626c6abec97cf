//! How many requests a throttled connection may have in flight.
//!
//! As in Envoy's adaptive concurrency, the limit is the number in flight, times the wanted latency,
//! divided by the measured one. But the latency may come from other proxies or direct clients. The
//! limit would then fall to 1, and help nobody. So the server's time per request is measured too,
//! and bounds the limit on both sides.

use crate::engine::Settings;
use crate::engine::core::Backend;

/// The least time that a server may spend on the requests in flight on one connection, as a part of
/// the wanted delay.
const WORK_SHARE_MIN: f64 = 0.05;

/// Requests are cheap if the server takes at most this time for each, in microseconds.
const CHEAP_US: f64 = 20.0;

/// The times that a connection aims at, in microseconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Path {
    round_trip_us: f64,
    /// How long a request should wait in the server.
    delay_us: f64,
}

impl Backend {
    pub(super) fn path(&self, settings: &Settings) -> Path {
        Path {
            round_trip_us: self.round_trip_us.into(),
            delay_us: f64::from(settings.late_us) * 0.8,
        }
    }
}

/// What one batch of requests has shown.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sample {
    pub(super) requests: usize,
    /// The server's time for them, in microseconds.
    pub(super) work_us: u64,
    /// All requests in flight, including earlier ones.
    pub(super) in_flight: usize,
    pub(super) latency_us: u32,
}

/// See the module documentation.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Limit {
    allowed: usize,
    /// The sums of the samples. Each one counts half as much as the next.
    work_us: f64,
    requests: f64,
}

impl Limit {
    /// A limit for requests whose cost is not known yet.
    pub(super) fn by_latency(in_flight: usize, latency_us: u32, path: Path) -> Self {
        let gradient = (path.round_trip_us + path.delay_us) / f64::from(latency_us.max(1));
        Self { allowed: (in_flight as f64 * gradient).round() as usize, ..Self::default() }
    }

    pub(super) fn allowed(&self) -> usize {
        self.allowed.max(1)
    }

    pub(super) fn has_cheap_requests(&self) -> bool {
        self.work_us < CHEAP_US * self.requests
    }

    /// Allows only one request, until the next sample.
    pub(super) fn close(&mut self) {
        self.allowed = 1;
    }

    pub(super) fn adapt(&mut self, sample: Sample, path: Path) {
        self.work_us = self.work_us / 2.0 + sample.work_us.max(1) as f64;
        self.requests = self.requests / 2.0 + sample.requests as f64;
        // Requests on their way keep a distant server from being idle.
        let fit = |work_us| (work_us + 2.0 * path.round_trip_us) * self.requests / self.work_us;
        let (least, most) = (fit(path.delay_us * WORK_SHARE_MIN), fit(path.delay_us));
        let by_latency = Self::by_latency(sample.in_flight, sample.latency_us, path).allowed;
        self.allowed = by_latency.clamp(least.round() as usize, most.round() as usize);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limit after some rounds with a server that also works for others.
    fn settled(cost_us: u64, others_us: u64, round_trip_us: u64) -> usize {
        let path = Path { round_trip_us: round_trip_us as f64, delay_us: 40_000.0 };
        let mut limit = Limit::default();
        for _ in 0..10 {
            let requests = limit.allowed();
            let work_us = requests as u64 * cost_us;
            let latency_us = (work_us + others_us + round_trip_us) as u32;
            limit.adapt(Sample { requests, work_us, in_flight: requests, latency_us }, path);
        }
        limit.allowed()
    }

    #[test]
    fn the_work_in_flight_is_what_the_server_does_in_the_wanted_time() {
        assert_eq!(settled(10_000, 0, 0), 4);
        assert_eq!(settled(1_000_000, 0, 0), 1);
        assert!((2_900..=3_000).contains(&settled(10, 10_000, 0)), "others have a quarter");
    }

    #[test]
    fn the_load_of_others_does_not_stop_cheap_requests() {
        assert_eq!(settled(2, 500_000, 0), 1_000);
    }

    #[test]
    fn a_distant_server_gets_enough_work_for_the_round_trip() {
        assert_eq!(settled(10_000, 0, 200_000), 40);
    }
}
