//! Copies a database again after it was flushed, at the source or at a target.
//!
//! Clients flush all servers, but not at the same moment. So a target may keep copies of keys that
//! are gone, or lose copies of newer ones. The source's stream shows its flush, and a missing mark
//! that of a target. Either way, the copies of that database are removed, and it is scanned again.

use std::collections::BTreeSet;
use std::time::Duration;

use codis_client::{Net, Value};
use codis_problems::reason;

use super::super::link::CALL_MAX;
use super::super::walk::{Page, SCAN_COUNT, Walk};
use super::super::{Member, Servers};
use super::{Copying, Trouble};

impl<M: Member, S: Servers, N: Net> Copying<'_, '_, M, S, N> {
    /// Starts over with the flushed databases. At a barrier it fails instead, because clients wait.
    pub(super) async fn handle_flushes(&mut self) -> Result<(), Trouble> {
        if self.flushed.is_empty() {
            return Ok(());
        }
        if self.most != Duration::MAX {
            return Err(Trouble::Unfit(reason!(SourceFlushed {
                server: self.plan.source.address
            })));
        }
        // On the heap, because every caller of a step would keep room for it.
        Box::pin(self.copy_flushed_again()).await
    }

    async fn copy_flushed_again(&mut self) -> Result<(), Trouble> {
        self.is_broken = true;
        self.flush().await?;
        let mut databases = std::mem::take(&mut self.flushed);
        let (board, source) = (self.mover.board, self.plan.source.group);
        for lane in self.lanes.values_mut() {
            // The flushes up to here are dealt with, so they cast no doubt on marks that are
            // evicted later.
            let dealt_with = lane.count(board, source).await?;
            databases.extend(lane.lost_databases(board, source).await?.0);
            lane.counters.accept_flushes(&dealt_with);
        }
        for database in databases {
            tracing::debug!("database {database} of {} is copied again", self.plan.source.address);
            self.forget(database);
            for group in BTreeSet::from_iter(self.lanes.keys().copied()) {
                self.remove_copies(group, database).await?;
            }
            self.walk.repeat(database);
        }
        self.is_broken = false;
        Ok(())
    }

    /// Drops what is known about the keys of a database.
    fn forget(&mut self, database: u32) {
        self.keys.forget(database);
        self.large.retain(|named, _| named.0 != database);
        for keys in [&mut self.given_up, &mut self.expiring, &mut self.arrived] {
            keys.retain(|named| named.0 != database);
        }
        self.lanes.values_mut().for_each(|lane| lane.pieces.forget(database));
        self.snapshot.iter_mut().for_each(|snapshot| snapshot.skip(database));
    }

    /// Removes this move's copies in a database of a target, and then its count and mark.
    async fn remove_copies(&mut self, group: u32, database: u32) -> Result<(), Trouble> {
        let (mut walk, mut removals) = (Walk::of_database(database), Vec::new());
        loop {
            self.look().await?;
            // The source drops a replica that does not read.
            self.read_written(Duration::ZERO).await?;
            let _inside = self.inside()?;
            let lane = self.lanes.get_mut(&group);
            let Some(lane) = lane.filter(|it| it.foreign_counts.has_marked(database)) else {
                return Ok(());
            };
            // A slot may have been left out since its keys were found.
            removals.retain(|key: &Vec<u8>| self.destinations.of(database, key) == group);
            let unlink = (!removals.is_empty()).then(|| {
                (database, [b"UNLINK".to_vec()].into_iter().chain(removals.drain(..)).collect())
            });
            let count = self.rules.scan_count(SCAN_COUNT);
            let (answers, page) =
                walk.next_of(count, &mut lane.link, Vec::from_iter(unlink)).await?;
            if let Some(Value::Error(why)) = answers.first() {
                return Err(lane.link.refused("UNLINK", why));
            }
            let Some(Page { keys, .. }) = page else {
                lane.link.ask(vec![lane.foreign_counts.end_of(database)], CALL_MAX).await?;
                return Ok(());
            };
            removals = keys;
        }
    }
}
