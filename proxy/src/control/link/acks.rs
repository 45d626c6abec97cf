//! Decides which epoch the proxy may acknowledge.
//!
//! By acknowledging an epoch, the proxy promises that it will never again send a request by an
//! older topology. Every shard must therefore have applied the epoch, with no request by an older
//! one in flight. The topology must also be on disk, because a restarted proxy may start with it.

use parking_lot::Mutex;
use tokio::sync::watch;

/// The progress of each shard and of the disk, and the epoch that all of them have reached.
#[derive(Debug)]
pub(super) struct Acks {
    progress: Mutex<Progress>,
    epoch: watch::Sender<u64>,
}

#[derive(Debug)]
struct Progress {
    /// The epoch that each shard has settled on.
    settled: Vec<u64>,
    /// The epoch of the topology on the disk.
    persisted: u64,
}

impl Progress {
    fn epoch(&self) -> u64 {
        self.settled.iter().copied().min().unwrap_or(0).min(self.persisted)
    }
}

impl Acks {
    /// For a proxy with `epoch` on its disk. Its shards will not start with an older one.
    pub(super) fn new(shards: usize, epoch: u64) -> Self {
        let progress = Progress { settled: vec![epoch; shards], persisted: epoch };
        Self { epoch: watch::Sender::new(epoch), progress: Mutex::new(progress) }
    }

    /// The newest epoch that may be acknowledged.
    pub(super) fn epoch(&self) -> watch::Receiver<u64> {
        self.epoch.subscribe()
    }

    /// Records that `shard` has settled on `epoch`.
    pub(super) fn settled(&self, shard: usize, epoch: u64) {
        self.note(|progress| {
            if let Some(settled) = progress.settled.get_mut(shard) {
                *settled = epoch.max(*settled);
            }
        });
    }

    /// Records that the topology of `epoch` is on disk.
    pub(super) fn persisted(&self, epoch: u64) {
        self.note(|progress| progress.persisted = epoch.max(progress.persisted));
    }

    fn note(&self, change: impl FnOnce(&mut Progress)) {
        // No panic can leave the data under this lock half changed.
        let mut progress = self.progress.lock();
        change(&mut progress);
        let epoch = progress.epoch();
        self.epoch.send_if_modified(|known| std::mem::replace(known, epoch) != epoch);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn an_epoch_is_acknowledged_once_every_shard_and_the_disk_have_reached_it() {
        let acks = Acks::new(2, 3);
        let mut epoch = acks.epoch();
        assert_eq!(*epoch.borrow_and_update(), 3);
        acks.settled(0, 5);
        acks.persisted(5);
        assert!(!epoch.has_changed().expect("it is there"), "shard 1 has not settled");
        acks.settled(1, 4);
        assert_eq!(
            *epoch.borrow_and_update(),
            4,
            "a shard may pass over epochs, and so may the disk"
        );
        acks.settled(1, 5);
        assert_eq!(*epoch.borrow_and_update(), 5);
        acks.settled(0, 6);
        acks.settled(1, 6);
        assert!(!epoch.has_changed().expect("it is there"), "the disk has not got it");
        acks.persisted(7);
        assert_eq!(*epoch.borrow_and_update(), 6);
    }

    #[test]
    fn a_late_report_does_not_lower_the_acknowledged_epoch() {
        let acks = Acks::new(1, 0);
        acks.settled(0, 5);
        acks.persisted(5);
        acks.settled(0, 4);
        acks.persisted(3);
        acks.settled(9, 1);
        assert_eq!(*acks.epoch().borrow(), 5);
    }

    proptest! {
        #[test]
        fn the_acknowledged_epoch_never_falls_and_is_never_ahead_of_a_shard_or_the_disk(
            steps in prop::collection::vec((0..4_usize, 0..20_u64), 0..60),
        ) {
            let acks = Acks::new(3, 2);
            let (mut known, mut before) = ([2_u64; 4], 2);
            for (who, epoch) in steps {
                // Index 3 is the disk.
                if who == 3 { acks.persisted(epoch) } else { acks.settled(who, epoch) }
                known[who] = known[who].max(epoch);
                let now = *acks.epoch().borrow();
                prop_assert!(now >= before && known.iter().all(|epoch| now <= *epoch));
                prop_assert!(known.contains(&now), "it is as far as the slowest");
                before = now;
            }
        }
    }
}
