//! Checks that the leader deletes the old copy of a key only after the key has been safe at its
//! owner: in its memory, on its replica, and on its disk if the servers persist.
//!
//! The histories cannot show this, because they allow every loss that a single server would have.

use crate::server::{Near, Server};
use crate::world::World;
use codis_simulation::data::{Data, DbKey};
use codis_simulation::reply::Request;
use codis_state::settings::{self, Setting};
use std::collections::BTreeMap;

/// The old copies whose keys have not been safe yet, by the server that has them.
pub(crate) type OldCopies = BTreeMap<(usize, DbKey), Handover>;

/// The last handover of a key.
#[derive(Clone, Copy)]
pub(crate) struct Handover {
    owner: usize,
    /// How often the key had been changed at its owner by then.
    changes: u64,
}

impl Handover {
    /// Whether this data has the key, or has had it.
    fn is_in(self, data: &Data, place: &DbKey) -> bool {
        data.get(place).is_some() || data.changes(place) >= self.changes
    }
}

impl World {
    /// The server that owns each key.
    pub(crate) fn owners(&self) -> Vec<usize> {
        self.plan.keys.iter().map(|key| self.owner(&key.place) as usize - 1).collect()
    }

    /// Records the keys whose owners are no longer those in `before`.
    pub(crate) fn note_handovers(&mut self, before: Vec<usize>) {
        let mut target = None;
        for ((key, old), owner) in self.plan.keys.iter().zip(before).zip(self.owners()) {
            if old == owner {
                continue;
            }
            let place = &key.place;
            let handover = Handover { owner, changes: self.servers[owner].data.changes(place) };
            let earlier = self.old_copies.iter_mut().filter(|((_, of), _)| of == place);
            earlier.for_each(|(_, earlier)| *earlier = handover);
            self.old_copies.remove(&(owner, place.clone()));
            if self.servers[old].data.get(place).is_some() {
                self.old_copies.insert((old, place.clone()), handover);
            }
            target = Some(owner);
        }
        if let Some(target) = target {
            self.endanger(target);
        }
    }

    /// Forgets the old copies whose keys are safe now. Call it before that can change.
    pub(crate) fn note_safe_copies(&mut self) {
        if settings::text(self.group.lock().state.data(), Setting::MigrationDurability) == "none" {
            return self.old_copies.clear();
        }
        self.old_copies.retain(|(_, place), handover| {
            let Server { data, replica, snapshot, .. } = &self.servers[handover.owner];
            let has = |data: &Data| handover.is_in(data, place);
            let is_on_disk = !self.plan.persists || snapshot.as_ref().is_some_and(has);
            !(has(data) && replica.as_ref().is_none_or(has) && is_on_disk)
        });
    }

    /// A server has gone back to older data, whose keys have been changed less often.
    pub(crate) fn note_restored(&mut self, server: usize) {
        self.old_copies.retain(|(holder, _), _| *holder != server);
        let data = &self.servers[server].data;
        let own = self.old_copies.iter_mut().filter(|(_, handover)| handover.owner == server);
        for ((_, place), handover) in own {
            // A key that a client writes again replaces the lost one.
            let next = data.changes(place) + u64::from(data.get(place).is_none());
            handover.changes = handover.changes.min(next);
        }
    }

    /// Fails if a leader's command deletes an old copy too early.
    pub(crate) fn check_deletion(&mut self, server: usize, wire: usize, args: &Request) {
        let target = &self.wires[wire];
        let deletes = args[0] == b"UNLINK" && matches!(target.near, Near::Leader { .. });
        if !deletes || self.old_copies.is_empty() {
            return;
        }
        let database = target.client.database;
        self.note_safe_copies();
        for key in &args[1..] {
            if let Some(Handover { owner, .. }) =
                self.old_copies.get(&(server, (database, key.clone())))
            {
                let key = key.escape_ascii();
                self.fail(format!(
                    "the old copy of {key} is deleted, but it is not safe at {owner}"
                ));
            }
        }
    }
}
