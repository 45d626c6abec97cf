//! How much work a throttled connection may have in flight.
//!
//! A reply is delayed by the connection's own work, by the distance, and by the server's other
//! clients. Only the first is a reason to send less: a distant server would be idle, and the other
//! clients would take the time. So the limit grows with the rest of the latency.
//!
//! The other clients may be shards that do the same. So, as in Envoy's adaptive concurrency, the
//! limit also shrinks by the ratio of the acceptable latency to the measured one.

use crate::engine::Settings;

/// The acceptable latency while no client gives up, as a multiple of [`Limit::quantum_us`]. The
/// server must not count as silent.
const PATIENT_QUANTA: u64 = 10;

/// The acceptable latency is this part of the time after which clients give up.
const TIMEOUT_DIVISOR: u64 = 3;

/// What a reply has shown. All times are in microseconds.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sample {
    /// The limit under which its request was sent.
    pub(super) limit_us: u64,
    pub(super) latency_us: u64,
    /// The part of the latency that the connection's own work explains.
    pub(super) own_us: u64,
}

/// See the module documentation. All times are in microseconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limit {
    pub(super) work_us: u64,
    /// The limit for a near server without other clients.
    pub(super) quantum_us: u64,
    least_us: u64,
    round_trip_us: u64,
}

impl Limit {
    pub(super) fn new(settings: &Settings, round_trip_us: u32) -> Self {
        // A little less than what makes a reply late.
        let quantum_us = u64::from(settings.late_us) * 4 / 5;
        let least_us = quantum_us.div_ceil(settings.shards as u64);
        let round_trip_us = u64::from(round_trip_us);
        Self { work_us: quantum_us + 2 * round_trip_us, quantum_us, least_us, round_trip_us }
    }

    /// `timeout_us` is the time after which clients give up, if they do.
    pub(super) fn adapt(&mut self, sample: Sample, timeout_us: Option<u64>) {
        let Sample { limit_us, latency_us, own_us } = sample;
        let delay_us = timeout_us.map_or(u64::MAX, |timeout_us| timeout_us / TIMEOUT_DIVISOR);
        let acceptable_us =
            self.round_trip_us + delay_us.clamp(self.quantum_us, PATIENT_QUANTA * self.quantum_us);
        let useful_us = self.quantum_us + 2 * latency_us.saturating_sub(own_us);
        let allowed_us = limit_us.saturating_mul(acceptable_us) / latency_us.max(1);
        self.work_us = useful_us.min(allowed_us).max(self.least_us);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ProxyConfig;

    /// The limit of each of several busy shards, in ms, after their server has moved away.
    fn settled_ms(shards: usize, round_trip_ms: u64, timeout_ms: Option<u64>) -> u64 {
        let settings = Settings { shards, ..Settings::new(&ProxyConfig::default(), "token") };
        let mut limit = Limit::new(&settings, 0);
        for _ in 0..20 {
            let limit_us = limit.work_us;
            let latency_us = shards as u64 * limit_us + round_trip_ms * 1000;
            let sample = Sample { limit_us, latency_us, own_us: limit_us };
            limit.adapt(sample, timeout_ms.map(|ms| ms * 1000));
        }
        limit.work_us.div_ceil(1000)
    }

    #[test]
    fn a_distant_server_gets_enough_work_for_the_round_trip() {
        assert_eq!([0, 40, 200].map(|ms| settled_ms(1, ms, None)), [40, 120, 200]);
    }

    #[test]
    fn many_shards_together_keep_the_latency_acceptable() {
        assert_eq!([None, Some(300)].map(|timeout| settled_ms(20, 0, timeout)), [20, 5]);
    }
}
