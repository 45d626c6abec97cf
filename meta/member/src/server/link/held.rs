//! Passes the [claims of held writes](codis_conventions::held_writes) on to all proxies. Nothing of
//! this is stored.

use std::collections::BTreeMap;
use std::time::Duration;

use codis_conventions::held_writes::{LEASE, PROMPT, bounded};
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
        let mut all = self.all.subscribe();
        if !all.borrow().claims.is_empty() {
            all.mark_changed();
        }
        all
    }

    pub(super) fn report(&self, process: u64, held: HeldWrites) {
        let mut reports = self.reports.lock();
        reports.insert(process, (held, Instant::now()));
        reports.retain(|_, (held, at)| !held.claims.is_empty() && at.elapsed() < LEASE);
        let claims = bounded(reports.values().flat_map(|(held, _)| &held.claims).copied());
        self.all.send_replace(HeldWrites { claims });
    }
}

/// Since when the other proxies have known the claims of one stream's proxy.
#[derive(Default)]
pub(super) struct Coverage {
    /// The newest epoch when the stream began, or when its claims were renewed too late.
    since_epoch: u64,
    /// When it last reported claims, if it still has some.
    reported: Option<Instant>,
}

impl Coverage {
    pub(super) fn since(epoch: u64) -> Self {
        Self { since_epoch: epoch, reported: None }
    }

    /// Records a report, which has arrived while `epoch` is the newest.
    pub(super) fn note(&mut self, held: &HeldWrites, epoch: u64) {
        if self.has_lapsed() {
            self.since_epoch = epoch;
        }
        self.reported = (!held.claims.is_empty()).then(Instant::now);
    }

    fn has_lapsed(&self) -> bool {
        self.reported.is_some_and(|at| at.elapsed() >= LEASE)
    }

    /// Whether other proxies may have been released without the claims on writes that the topology
    /// of `epoch` holds. It has been `outdated` for that long, if that is known.
    pub(super) fn is_late(&self, epoch: u64, outdated: Option<Duration>) -> bool {
        epoch < self.since_epoch || self.has_lapsed() || outdated.is_none_or(|it| it >= PROMPT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_release_is_late_if_the_claims_were_unknown_or_the_proxy_is_slow_to_hear_of_it() {
        let (claims, prompt) = (HeldWrites { claims: vec![7] }, Some(PROMPT / 2));
        let mut coverage = Coverage::since(5);
        coverage.note(&claims, 5);
        let is_late = [(5, prompt), (4, prompt), (5, Some(PROMPT)), (5, None)];
        assert_eq!(is_late.map(|it| coverage.is_late(it.0, it.1)), [false, true, true, true]);
        // A silence does no harm if it ends before the release.
        for (epoch, is_late) in [(5, false), (6, true)] {
            tokio::time::sleep(LEASE).await;
            assert!(coverage.is_late(5, prompt));
            coverage.note(&claims, epoch);
            assert_eq!(coverage.is_late(5, prompt), is_late);
        }
    }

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
