//! Computes rates from the counters of the proxies.

use std::collections::BTreeMap;

use codis_proto::admin::v1 as api;
use codis_proto::link::v1::{Shard, Stats};

/// The latest counters of each proxy, by its token, with the rates since the previous ones.
#[derive(Debug, Default)]
pub struct Meter {
    proxies: BTreeMap<String, Reading>,
}

#[derive(Debug, Default)]
struct Reading {
    unix_ms: u64,
    ops: u64,
    errors: u64,
    latencies: Vec<u64>,
    shards: Vec<Shard>,
    commands: BTreeMap<String, [u64; 3]>,
    rates: Rates,
}

/// The load of one proxy, or of several together.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Rates {
    /// Requests per second.
    pub ops: f64,
    /// Failed requests per second, included in `ops`.
    pub errors: f64,
    /// Requests between the two readings, by latency: the buckets are those of [`Stats`].
    pub latencies: Vec<u64>,
    /// For each shard: requests per second, and the share of a core that it uses.
    pub shards: Vec<(f64, f64)>,
    /// For each command that was called: calls, errors and microseconds of latency, per second.
    pub commands: BTreeMap<String, [f64; 3]>,
}

impl Meter {
    /// Reads the counters of all proxies, each with its arrival time in milliseconds since 1970.
    /// Proxies that are missing here are forgotten.
    pub fn read<'a>(&mut self, proxies: impl IntoIterator<Item = (&'a str, u64, &'a Stats)>) {
        let mut known = std::mem::take(&mut self.proxies);
        for (token, unix_ms, stats) in proxies {
            let reading = match known.remove(token) {
                Some(before) if before.unix_ms == unix_ms => before,
                before => Reading::after(&before.unwrap_or_default(), unix_ms, stats),
            };
            self.proxies.insert(token.to_owned(), reading);
        }
    }

    /// Reads the counters of the connected proxies. Those of a lost proxy no longer change, so its
    /// last rates would stay in the total load.
    pub fn read_connected<'a>(&mut self, proxies: impl IntoIterator<Item = &'a api::Proxy>) {
        let connected = proxies.into_iter().filter(|proxy| proxy.connected);
        self.read(connected.filter_map(|proxy| {
            let token = proxy.model.as_ref()?.token.as_str();
            Some((token, proxy.stats_unix_ms, proxy.stats.as_ref()?))
        }));
    }

    /// Whether there are no readings yet.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.proxies.is_empty()
    }

    /// The load of a proxy between its last two readings.
    #[must_use]
    pub fn of(&self, token: &str) -> Option<&Rates> {
        self.proxies.get(token).map(|reading| &reading.rates)
    }

    /// The total load of all proxies.
    #[must_use]
    pub fn all(&self) -> Rates {
        let mut all = Rates::default();
        for Reading { rates, .. } in self.proxies.values() {
            all.ops += rates.ops;
            all.errors += rates.errors;
            for (name, rates) in &rates.commands {
                let sums = all.commands.entry(name.clone()).or_default();
                sums.iter_mut().zip(rates).for_each(|(sum, one)| *sum += one);
            }
            let places = all.latencies.len().max(rates.latencies.len());
            all.latencies.resize(places, 0);
            all.latencies.iter_mut().zip(&rates.latencies).for_each(|(sum, one)| *sum += one);
        }
        all
    }
}

impl Reading {
    fn after(before: &Self, unix_ms: u64, stats: &Stats) -> Self {
        let now = Self {
            unix_ms,
            ops: stats.ops_total,
            errors: stats.ops_fails + stats.redis_errors,
            latencies: stats.latencies.clone(),
            shards: stats.shards.clone(),
            commands: (stats.commands.iter())
                .map(|it| (it.name.clone(), [it.calls, it.errors, it.duration_us]))
                .collect(),
            rates: Rates::default(),
        };
        let seconds = unix_ms.saturating_sub(before.unix_ms) as f64 / 1000.0;
        // There is no rate after the first reading, or after the proxy was restarted and its
        // counters were reset.
        if before.unix_ms == 0 || seconds <= 0.0 || now.ops < before.ops {
            return now;
        }
        let rate = |now: u64, before: u64| now.saturating_sub(before) as f64 / seconds;
        let latencies = now.latencies.iter().zip(&before.latencies);
        let shard = |(now, before): (&Shard, &Shard)| {
            (rate(now.ops_total, before.ops_total), rate(now.cpu_us, before.cpu_us) / 1e6)
        };
        let command = |(name, now): (&String, &[u64; 3])| {
            let before = before.commands.get(name).copied().unwrap_or_default();
            (now[0] > before[0])
                .then(|| (name.clone(), [0, 1, 2].map(|at| rate(now[at], before[at]))))
        };
        let rates = Rates {
            commands: now.commands.iter().filter_map(command).collect(),
            ops: rate(now.ops, before.ops),
            errors: rate(now.errors, before.errors),
            latencies: latencies.map(|(now, before)| now.saturating_sub(*before)).collect(),
            shards: now.shards.iter().zip(&before.shards).map(shard).collect(),
        };
        Self { rates, ..now }
    }
}

#[cfg(test)]
mod tests {
    use codis_proto::meta::v1 as pb;

    use super::*;

    fn stats(ops_total: u64, cpu_us: u64) -> Stats {
        let shard = Shard { ops_total, cpu_us, ..Shard::default() };
        let latencies = vec![0, ops_total];
        Stats {
            ops_total,
            redis_errors: ops_total / 10,
            latencies,
            shards: vec![shard],
            ..Stats::default()
        }
    }

    #[test]
    fn a_rate_is_the_increase_of_a_counter_over_the_elapsed_time() {
        let mut meter = Meter::default();
        meter.read([("a", 1000, &stats(100, 0)), ("b", 1000, &stats(0, 0))]);
        assert_eq!(meter.all().ops, 0.0, "one reading says nothing");
        for _ in 0..2 {
            // The same reading once more changes nothing.
            meter.read([("a", 3000, &stats(300, 1_000_000)), ("b", 2000, &stats(50, 0))]);
        }
        let rates = meter.of("a").expect("it is known");
        assert_eq!((rates.ops, rates.errors, &rates.latencies), (100.0, 10.0, &vec![0, 200]));
        assert_eq!(rates.shards, [(100.0, 0.5)]);
        let all = meter.all();
        assert_eq!((all.ops, all.latencies), (150.0, vec![0, 250]));
        meter.read([("a", 4000, &stats(7, 0))]);
        assert_eq!(meter.of("a"), Some(&Rates::default()), "it was restarted");
        assert_eq!(meter.of("b"), None);
    }

    #[test]
    fn a_lost_proxy_has_no_load() {
        let mut meter = Meter::default();
        let mut ops = |connected, stats_unix_ms, ops_total| {
            let model = Some(pb::Proxy { token: "a".to_owned(), ..pb::Proxy::default() });
            let stats = Some(stats(ops_total, 0));
            meter.read_connected(&[api::Proxy { model, connected, stats_unix_ms, stats }]);
            meter.all().ops
        };
        assert_eq!([ops(true, 1000, 0), ops(true, 2000, 100)], [0.0, 100.0]);
        assert_eq!(ops(false, 2000, 100), 0.0);
    }
}
