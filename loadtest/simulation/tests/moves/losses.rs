//! Servers lose data as real ones do: they evict keys, restart from old snapshots, and are replaced
//! by replicas that lag. The histories allow exactly these losses.

use crate::history::What;
use crate::plan::{Bug, Key, Trouble};
use crate::server::{Near, Server};
use crate::world::{Event, World};
use codis_conventions::reserved::{COPY_KEY, FENCE_KEY, MARK_KEY, WAIT_KEY};
use codis_simulation::data::{DbKey, Value};
use codis_simulation::reply::Request;

/// The longest time that BGSAVE takes, in microseconds.
const SAVE_US_MAX: u64 = 30_000;

/// How soon after a handover its target may lose data, in microseconds.
const AFTER_HANDOVER_US: u64 = 20_000;

/// How many copies a process evicts. Each makes the check of a history slower.
const EVICTIONS_MAX: u64 = 3;

impl World {
    /// Begins a snapshot, unless one is being written.
    pub(crate) fn take_snapshot(&mut self, server: usize) {
        self.tell(|| format!("server {server} takes a snapshot"));
        let due = self.now + self.rng.u64(..SAVE_US_MAX);
        let target = &mut self.servers[server];
        if target.run.saving.is_none() {
            target.run.saving = Some((due, target.image()));
        }
    }

    /// Completes a snapshot whose time has come. Somebody cancels one in eight.
    pub(crate) fn end_snapshot(&mut self, server: usize) {
        let target = &mut self.servers[server];
        let ended = target.run.saving.take_if(|(due, _)| *due <= self.now);
        let Some((_, image)) = ended.filter(|(due, _)| due % 8 != 0) else { return };
        target.run.saves += 1;
        if self.plan.bug != Bug::SaveFaked {
            target.snapshot = Some(image);
        }
    }

    /// Sometimes lets a server that has just got slots lose data, before the old copies are gone.
    pub(crate) fn endanger(&mut self, server: usize) {
        if self.plan.trouble == Trouble::Losses && self.rng.u8(..4) == 0 {
            self.soon(AFTER_HANDOVER_US, Event::Lose(server));
        }
    }

    /// Makes a server lose everything since its snapshot, whatever its replica did not have, or one
    /// key.
    pub(crate) fn lose_data(&mut self, server: usize, pause: u64) {
        self.end_snapshot(server);
        let (kept, to_replica) = match self.rng.u8(..3) {
            0 => (self.servers[server].snapshot.clone(), false),
            1 => (self.servers[server].replica.clone(), true),
            _ => (None, false),
        };
        let Some(data) = kept else {
            let key = self.rng.usize(..self.plan.keys.len());
            return self.evict(server, &self.plan.keys[key].place.clone());
        };
        let (before, copies) = (self.truths(), self.copies_at(server));
        self.note_safe_copies();
        let faked = (self.servers[server].run_id(), usize::MAX / 2);
        match to_replica {
            true => self.crash_or_fail_over(server, pause),
            false => self.crash(server, pause),
        }
        self.tell(|| format!("server {server} has lost data, to its replica: {to_replica}"));
        let (fence, now_ms) = ((0, FENCE_KEY.as_bytes().to_vec()), self.now_ms());
        let target = &mut self.servers[server];
        let raised = target.data.get(&fence).map(|entry| entry.value.clone());
        let is_faked = self.plan.bug == Bug::HistoryFaked;
        target.run.former = if is_faked { Some(faked) } else { data.history.clone() };
        target.data = data;
        // Leftover keys may be back that placement rules have left there.
        self.plan.strays |= self.plan.placed;
        // The leader raises the fence again within a second. It is not defined which connections a
        // Codis server accepts until then.
        if let Some(raised) = raised.filter(|_| self.plan.codis) {
            target.data.put(fence, raised, None);
        }
        self.note_restored(server);
        self.servers[server].data.expire(now_ms);
        self.note_losses(before);
        self.note_lost_copies(server, copies);
    }

    /// Sometimes evicts a copy, or a reserved key of moves, just before a leader writes.
    pub(crate) fn evict_before(&mut self, server: usize, wire: usize, request: &Request) {
        let is_write = [&b"MULTI"[..], b"RESTORE", b"HINCRBY"].contains(&&request[0][..]);
        if !self.plan.evicts
            || !is_write
            || self.healed
            || !matches!(self.wires[wire].near, Near::Leader { .. })
            || self.servers[server].run.evicted >= EVICTIONS_MAX
            || self.rng.u8(..4) != 0
        {
            return;
        }
        let place = match request[0] == b"HINCRBY" {
            true => {
                let key = [MARK_KEY, COPY_KEY, WAIT_KEY][self.rng.usize(..3)];
                Some((self.wires[wire].client.database, key.into()))
            }
            false => {
                let mut copies = self.copies_at(server);
                copies.retain(|(key, _)| key.large || request[0] != b"MULTI");
                self.rng.choice(copies).map(|(key, _)| key.place)
            }
        };
        if let Some(place) = place {
            self.evict(server, &place);
        }
    }

    fn evict(&mut self, server: usize, place: &DbKey) {
        if !self.plan.evicts {
            return;
        }
        let (before, copies) = (self.truths(), self.copies_at(server));
        if self.servers[server].data.remove(place).is_some() {
            self.servers[server].run.evicted += 1;
            self.wake_server(server);
            self.tell(|| format!("server {server} evicts {}", place.1.escape_ascii()));
        }
        self.note_losses(before);
        self.note_lost_copies(server, copies);
    }

    /// The keys that were copied to a server because their slots are about to move there.
    fn copies_at(&self, server: usize) -> Vec<(Key, Value)> {
        let Server { group, data, .. } = &self.servers[server];
        let copy = |key: &Key| {
            let entry = data.get(&key.place).filter(|_| self.is_pending_target(*group, &key.place));
            Some((key.clone(), entry?.value.clone()))
        };
        self.plan.keys.iter().filter_map(copy).collect()
    }

    /// Records copies that were lost. When the slots arrive, their keys will be missing, or have a
    /// value from before the slots were last given away: as if that had happened then.
    fn note_lost_copies(&mut self, server: usize, copies: Vec<(Key, Value)>) {
        for (key, copied) in copies {
            let left = self.servers[server].data.get(&key.place).map(|entry| entry.value.clone());
            if left.as_ref() != Some(&copied) {
                self.histories.call(&key.place, What::Becomes(left), self.now, None);
            }
        }
    }

    /// The current value of each key on its owner.
    pub(crate) fn truths(&mut self) -> Vec<(Key, Option<Value>)> {
        let now_ms = self.now_ms();
        self.servers.iter_mut().for_each(|server| server.data.expire(now_ms));
        let keys = self.plan.keys.iter().map(|key| {
            let owner = self.owner(&key.place) as usize;
            let entry = self.servers[owner - 1].data.get(&key.place);
            (key.clone(), entry.map(|entry| entry.value.clone()))
        });
        keys.collect()
    }

    /// Records losses that a single server would have had as well.
    fn note_losses(&mut self, before: Vec<(Key, Option<Value>)>) {
        let after = self.truths();
        for ((key, before), (_, after)) in before.into_iter().zip(after) {
            if before != after && self.is_at_barrier(&key.place) {
                // The target's copy may be the valid one by the time of the next read. Then the key
                // was never lost.
                self.histories.call(&key.place, What::Becomes(after), self.now, None);
            } else if before != after {
                self.histories.now(&key.place, What::Becomes(after), self.now);
            }
        }
    }
}
