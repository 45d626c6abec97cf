//! Copies the bulk of the keys, until so little is left that clients can wait for the rest.

use std::time::Duration;

use codis_problems::{Reason, reason};
use futures_util::future::join_all;

use super::super::keys::Measured;
use super::super::plan::Durability;
use super::super::saves::Disk;
use super::super::{Member, Servers};
use super::lane::Lane;
use super::{Copying, Trouble};
use codis_client::Net;

/// Clients may be held up when at most this many written keys are left. They are copied within a
/// millisecond or two.
const NEARLY: usize = 256;

/// How long to try to get below that number before slots are handed over with more keys left.
const CHASE_MAX: Duration = Duration::from_secs(5);

/// How long the last written keys are copied before the targets save.
const REST_BEFORE_SAVE: Duration = Duration::from_millis(50);

/// How often targets are asked whether they have saved the copies.
const SAVED_EVERY: Duration = Duration::from_millis(10);

impl<M: Member, S: Servers, N: Net> Copying<'_, '_, M, S, N> {
    /// Copies until little is left, the targets have saved the bulk, and their replicas have caught
    /// up.
    pub(in super::super) async fn catch_up(&mut self) -> Result<(), Trouble> {
        if !self.destinations.are_of_change() {
            // Also to those that receive no keys: the connections show that they are not restarted.
            self.open_lanes(self.slots().into_values().collect()).await?;
        }
        self.copy_bulk().await?;
        if self.rules.durability != Durability::None
            && self.mover.group_persists(&mut self.source, self.plan.source.group).await?
        {
            self.save_bulk().await?;
            self.copy_bulk().await?;
        }
        self.settle().await?;
        Box::pin(self.check_replicas()).await
    }

    /// Keeps up with the source until the targets have the present copies on disk. Otherwise a
    /// power cut after the handover would lose keys that the source had saved long ago.
    async fn save_bulk(&mut self) -> Result<(), Trouble> {
        // Keys that were written to may have no copy at all yet.
        let until = self.mover.net.now() + REST_BEFORE_SAVE;
        while !self.is_done() && self.mover.net.now() < until {
            self.step().await?;
        }
        self.lend_times_to_live().await?;
        self.flush().await?;
        let since = self.mover.net.now();
        loop {
            let is_open = |lane: &Lane<'_, _>| {
                !lane.is_saved && lane.foreign_counts.counts().next().is_some()
            };
            let mover = self.mover;
            let open = self.lanes.iter_mut().filter(|(_, lane)| is_open(lane));
            let asked = open.map(|(group, lane)| async move {
                let disk = mover.save(&mut lane.link, since).await;
                // An append-only file is waited for only with `migration_durability=aof`.
                lane.is_saved = matches!(disk, Ok(Disk::Saved | Disk::Appended));
                disk.err().map(|trouble| (*group, trouble))
            });
            for (group, trouble) in join_all(asked).await.into_iter().flatten() {
                self.block(group, trouble);
            }
            if !self.lanes.values().any(is_open) {
                return Ok(());
            }
            self.mover.board.doing(self.plan.source.group, &reason!(Saving {}));
            self.keep_up(SAVED_EVERY).await?;
        }
    }

    /// Copies until little is left.
    async fn copy_bulk(&mut self) -> Result<(), Trouble> {
        let mut chase = None;
        while !self.destinations.are_here() {
            self.look().await?;
            self.watch_memory().await?;
            self.pace().await?;
            self.step().await?;
            let are_copied_once = || self.keys.measured.iter().all(|key| key.again);
            if self.knows_all() && self.keys.found.is_empty() && are_copied_once() {
                let left = self.keys.measured.len() + self.keys.written.len();
                let nearly = self.given_up.is_empty() && self.large_are_nearly_equal();
                let is_small = |key: &Measured| key.size <= self.rules.big_bytes;
                if nearly && left <= NEARLY && self.keys.measured.iter().all(is_small) {
                    break;
                }
                let now = self.mover.net.now();
                if chase.is_some_and(|(since, _)| now.saturating_sub(since) >= CHASE_MAX / 2) {
                    self.drop_busy(true);
                }
                let (since, told) = chase.get_or_insert((now, false));
                if now.saturating_sub(*since) >= CHASE_MAX {
                    // The number does not shrink, because clients constantly write to that many
                    // keys.
                    let takes = self.each_takes * u32::try_from(left).unwrap_or(u32::MAX);
                    if nearly && takes <= self.deadline() / 2 {
                        break;
                    }
                    if !std::mem::replace(told, true) {
                        self.note(&self.too_fast()).await?;
                    }
                }
            }
            if !self.rules.interval.is_zero() {
                self.mover.net.sleep(self.rules.interval).await;
            }
        }
        Ok(())
    }

    /// Records why the move takes so long.
    pub(super) async fn note(&self, reason: &Reason) -> Result<(), Trouble> {
        if self.destinations.are_of_change() {
            self.mover.note_placing(reason).await?;
        }
        let slots = self.slots();
        let moves = self.plan.moves.iter().filter(|one| slots.contains_key(&one.slot));
        self.mover.put_off(&moves.cloned().collect::<Vec<_>>(), reason).await?;
        Ok(())
    }

    /// Why the slots have not been handed over yet.
    pub(in super::super) fn too_fast(&self) -> Reason {
        reason!(TooFast { server: self.plan.source.address })
    }
}
