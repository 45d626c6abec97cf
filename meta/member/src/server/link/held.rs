//! Passes the [claims of held writes](codis_conventions::held_writes) on to all proxies. Nothing of
//! this is stored.

use std::collections::BTreeMap;

use codis_conventions::held_writes::{LEASE, bounded};
use codis_proto::link::v1::HeldWrites;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

/// See the module documentation.
#[derive(Default)]
pub(super) struct Held {
    /// The last report of each process, and its time.
    reports: Mutex<BTreeMap<u64, (HeldWrites, Instant)>>,
    all: watch::Sender<HeldWrites>,
}

impl Held {
    /// The claims of all proxies. They count as changed after each report, which renews them.
    pub(super) fn all(&self) -> watch::Receiver<HeldWrites> {
        self.all.subscribe()
    }

    pub(super) fn report(&self, process: u64, held: HeldWrites) {
        let mut reports = self.reports.lock();
        reports.insert(process, (held, Instant::now()));
        reports.retain(|_, (held, at)| !held.claims.is_empty() && at.elapsed() < LEASE);
        let claims = bounded(reports.values().flat_map(|(held, _)| &held.claims).copied());
        self.all.send_replace(HeldWrites { claims });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn claims_end_when_their_proxy_withdraws_them_or_falls_silent() {
        let held = Held::default();
        let after = |process, claims: &[u64]| {
            held.report(process, HeldWrites { claims: claims.to_vec() });
            held.all().borrow().claims.clone()
        };
        assert_eq!([after(1, &[7]), after(2, &[5]), after(2, &[])], [vec![7], vec![5, 7], vec![7]]);
        tokio::time::sleep(LEASE).await;
        assert_eq!(after(2, &[5]), [5]);
    }
}
