//! The times to live of keys that are copied in pieces.
//!
//! A copy that expired between two pieces would be recreated in part. So it gets its real time to
//! live only at the handover. Before that, it gets a long provisional one for the target's
//! snapshot: after a power cut, the key would otherwise never expire.

use codis_problems::reason;

use super::super::keys::Named;
use super::super::memory::Evicts;
use super::super::trouble::Trouble;
use super::super::{Member, Servers};
use super::{Copying, STEP_MAX};
use codis_client::{Net, Value};

/// The shortest provisional time to live. If the handover comes later, the key is copied again.
const PROVISIONAL_MS_MIN: i64 = 3_600_000;

impl<M: Member, S: Servers, N: Net> Copying<'_, '_, M, S, N> {
    /// The replies of the source to PTTL for these keys.
    async fn times_left(&mut self, keys: Vec<Named>) -> Result<Vec<(Named, Value)>, Trouble> {
        let ask = |(database, key): &Named| (*database, vec![b"PTTL".to_vec(), key.clone()]);
        let left = self.source.ask_well(keys.iter().map(ask).collect(), STEP_MAX).await?;
        Ok(keys.into_iter().zip(left).collect())
    }

    fn expire(&mut self, named: &Named, ms: i64) {
        let write = vec![b"PEXPIRE".to_vec(), named.1.clone(), ms.to_string().into_bytes()];
        self.write(named, vec![write], false);
    }

    /// Gives provisional times to live to the copies that their targets are about to save. A target
    /// that evicts keys gets none, because it may evict just those.
    pub(super) async fn lend_times_to_live(&mut self) -> Result<(), Trouble> {
        let is_due = |named: &&Named| {
            let lane = self.lanes.get(&self.destinations.of_named(named));
            lane.is_some_and(|lane| !lane.is_saved && lane.memory.evicts == Evicts::Nothing)
        };
        let arrived = self.large.iter().filter(|(_, mirror)| mirror.has_arrived());
        let due = arrived.map(|(named, _)| named).filter(is_due).cloned().collect();
        for (named, left) in self.times_left(due).await? {
            if let Some(left @ 0..) = left.integer() {
                self.expire(&named, left.max(PROVISIONAL_MS_MIN));
                self.expiring.insert(named);
            }
        }
        Ok(())
    }

    /// Removes the provisional times to live. A copy without one has been recreated since, and may
    /// lack pieces: it starts over, and the handover fails.
    async fn take_times_to_live_back(&mut self) -> Result<(), Trouble> {
        let mut lent = std::mem::take(&mut self.expiring);
        lent.retain(|named| self.large.contains_key(named));
        let (mut lost, mut failure) = (Vec::new(), None);
        for (group, lane) in &mut self.lanes {
            let own = lent.iter().filter(|named| self.destinations.of_named(named) == *group);
            let ask = |(database, key): &Named| (*database, vec![b"PERSIST".to_vec(), key.clone()]);
            let answers = lane.link.ask_well(own.clone().map(ask).collect(), STEP_MAX).await?;
            for (named, _) in own.zip(answers).filter(|(_, had)| *had != Value::Integer(1)) {
                lost.push(named.clone());
                failure = Some(reason!(CopyUncertain { server: lane.place.address }));
            }
        }
        lost.into_iter().for_each(|named| self.start_over(named));
        failure.map_or(Ok(()), |reason| Err(Trouble::Unfit(reason)))
    }

    /// Gives the copies their real times to live, when clients can no longer write and the targets
    /// have every piece. Returns whether the targets have anything new.
    ///
    /// These copies are valid only if the slots are handed over now. Otherwise they start over.
    pub(in super::super) async fn copy_times_to_live(&mut self) -> Result<bool, Trouble> {
        let mut any = !self.expiring.is_empty();
        if any {
            self.take_times_to_live_back().await?;
        }
        for (named, left) in self.times_left(self.large.keys().cloned().collect()).await? {
            match left.integer() {
                Some(-1) => continue,
                Some(left @ 0..) => self.expire(&named, left.max(1)),
                // It has just expired.
                _ => self.write(&named, vec![vec![b"UNLINK".to_vec(), named.1.clone()]], false),
            }
            any = true;
            self.start_over(named);
        }
        Ok(any)
    }
}
