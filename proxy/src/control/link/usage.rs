//! What the proxy reports about its users.

use codis_dataplane::config::ProxyConfig;
use codis_dataplane::stats::UserMetrics;
use codis_dataplane::users::{DEFAULT, User};
use codis_proto::link::v1::UserUsage;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The shortest time to compute rates from. Reports may be more frequent.
const WINDOW_MIN: Duration = Duration::from_millis(900);

/// Computes the users' rates from their counters.
#[derive(Debug, Default)]
pub(super) struct UsageMeter {
    /// The start of the present window, and the usage then.
    before: Option<(Instant, BTreeMap<String, UserUsage>)>,
}

impl UsageMeter {
    /// The usage with these counters. Without those of every shard, the last one stands.
    pub(super) fn read(
        &mut self,
        counters: Option<&BTreeMap<String, UserMetrics>>,
        now: Instant,
    ) -> BTreeMap<String, UserUsage> {
        let (since, before) = self.before.get_or_insert((now, BTreeMap::new()));
        let (Some(counters), elapsed) = (counters, now - *since) else { return before.clone() };
        let usage = |(name, counted): (&String, &UserMetrics)| {
            let old = before.get(name).copied().unwrap_or_default();
            let UserMetrics { requests, connections, held_us, refusals, .. } = *counted;
            let bytes = counted.bytes_in + counted.bytes_out;
            let mut new = UserUsage { requests, bytes, connections, held_us, refusals, ..old };
            if elapsed >= WINDOW_MIN {
                let rate = |now: u64, then: u64| {
                    (now.saturating_sub(then) as f64 / elapsed.as_secs_f64()).round() as u64
                };
                new.requests_per_second = rate(requests, old.requests);
                new.bytes_per_second = rate(bytes, old.bytes);
                new.held_us_per_second = rate(held_us, old.held_us);
            }
            (name.clone(), new)
        };
        let all: BTreeMap<String, UserUsage> = counters.iter().map(usage).collect();
        if elapsed >= WINDOW_MIN || elapsed.is_zero() {
            self.before = Some((now, all.clone()));
        }
        all
    }
}

/// The users that a configuration defines. The default one counts if it is not as by default.
pub(super) fn configured(config: &ProxyConfig) -> Vec<String> {
    let users = config.users.with_default_password(config.session_auth.expose());
    let defined = users.iter().filter(|user| **user != User::all_powerful(DEFAULT));
    defined.map(|user| user.name().to_owned()).collect()
}
