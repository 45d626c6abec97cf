//! Holds messages back until those of their slot's previous master have arrived.
//!
//! When a slot moves, messages published at the old master may still be on their way while the new
//! master already sends its own. This happens because other proxies may have passed the barrier
//! first. So the new master's messages are held while the slot is about to move. They are then held
//! until the old master has answered a PING on its subscriber connection. Everything published
//! there before has arrived by then.

use super::PubSub;
use super::feed::PING;
use super::message::{self, Message};
use super::notification::is_of_keyspace;
use crate::command::ids;
use crate::engine::core::{Core, Kind, Role, State};
use crate::engine::features::pubsub::feed::group_has_left;
use crate::ids::BackendId;
use crate::slots;
use crate::topology::{Address, SlotState};
use ahash::AHashMap;
use std::collections::BTreeMap;

/// How many bytes may be held. If there are more, all held messages are delivered immediately.
const HELD_BYTES_MAX: usize = 16 << 20;

/// Slots that have moved and wait for one old master.
#[derive(Debug)]
struct Hold {
    /// The old master's connection.
    backend: BackendId,
    slots: Vec<u16>,
}

/// All messages that are held back.
#[derive(Debug, Default)]
pub(super) struct Holds {
    /// By slot, in the order of their arrival.
    messages: BTreeMap<u16, Vec<Vec<u8>>>,
    bytes: usize,
    /// The waiting slots that have moved.
    holds: BTreeMap<u32, Hold>,
    by_slot: AHashMap<u16, u32>,
    /// The number of the next hold. Numbers are reused after 2^32 holds.
    next: u32,
}

impl Holds {
    /// A number for a PING that no other has.
    pub(super) fn new_number(&mut self) -> u32 {
        let number = self.next;
        self.next = number.wrapping_add(1);
        number
    }

    /// Forgets all messages and holds. Replies for old holds may still come, so numbers go on.
    pub(super) fn forget(&mut self) {
        *self = Self { next: self.next, ..Self::default() };
    }
}

impl PubSub {
    /// Holds a message back if it has to wait. Returns whether it did.
    pub(super) fn hold_back(
        &mut self,
        core: &mut Core,
        backend: BackendId,
        message: &Message<'_>,
        bytes: &[u8],
    ) -> bool {
        // These channels have no slot, and their messages come from every master.
        if is_of_keyspace(message.channel) {
            return false;
        }
        let slot = slots::slot(message.channel);
        if !self.waits_for_another(core, backend, slot) {
            return false;
        }
        let holds = &mut self.holds;
        holds.bytes += bytes.len();
        holds.messages.entry(slot).or_default().push(bytes.to_vec());
        if holds.bytes > HELD_BYTES_MAX {
            tracing::warn!(
                shard = core.shard,
                "too many messages are waiting for a slot to move: delivering them out of order"
            );
            let slots: Vec<u16> = holds.messages.keys().copied().collect();
            slots.into_iter().for_each(|slot| self.release_held(core, slot));
        }
        true
    }

    /// Whether messages of a slot on this connection have to wait for another connection.
    fn waits_for_another(&self, core: &Core, backend: BackendId, slot: u16) -> bool {
        let holds = &self.holds;
        if let Some(hold) = holds.by_slot.get(&slot).and_then(|number| holds.holds.get(number)) {
            return hold.backend != backend;
        }
        let about_to_move = matches!(
            core.routes.topology.slots[usize::from(slot)].state,
            SlotState::Preparing { .. }
        );
        let mut masters = core.routes.masters_of(slot);
        about_to_move
            && masters.next().and_then(|from| core.routes.subscriber_of(from)) != Some(backend)
            && masters.next().and_then(|to| core.routes.subscriber_of(to)) == Some(backend)
    }

    /// Delivers the held messages of a slot.
    fn release_held(&mut self, core: &mut Core, slot: u16) {
        for bytes in self.holds.messages.remove(&slot).unwrap_or_default() {
            self.holds.bytes -= bytes.len();
            if let Some(message) = message::read(&bytes) {
                self.spread(core, message.form, message.name, &bytes);
            }
        }
    }

    /// Begins to hold messages after a new topology. `leaving` has the slots that have left the
    /// masters at these addresses.
    pub(super) fn begin_holds(&mut self, core: &mut Core, leaving: BTreeMap<Address, Vec<u16>>) {
        for (address, slots) in leaving {
            self.begin_hold(core, &address, slots);
        }
        // Deliver messages that were held for a move that was cancelled.
        let holds = &self.holds;
        let state = |slot: u16| core.routes.topology.slots[usize::from(slot)].state;
        let waits = |slot: &u16| {
            holds.by_slot.contains_key(slot) || matches!(state(*slot), SlotState::Preparing { .. })
        };
        let over: Vec<u16> = holds.messages.keys().copied().filter(|slot| !waits(slot)).collect();
        over.into_iter().for_each(|slot| self.release_held(core, slot));
    }

    fn begin_hold(&mut self, core: &mut Core, address: &Address, slots: Vec<u16>) {
        let backend = core.routes.subscriber_at(address).or_else(|| last_feed_of(core, address));
        let Some(backend) = backend.filter(|at| core.backends[*at].state == State::Ready) else {
            return;
        };
        for slot in &slots {
            // The slot has moved twice within one round trip. Deliver the messages held since the
            // first move.
            if let Some(before) = self.holds.by_slot.get(slot).copied() {
                self.end_hold(core, before);
            }
        }
        let number = self.holds.new_number();
        self.holds.by_slot.extend(slots.iter().map(|slot| (*slot, number)));
        self.holds.holds.insert(number, Hold { backend, slots });
        core.ask(backend, ids::SUBSCRIBE, Kind::Flush { hold: number }, PING);
    }

    /// Ends a hold and delivers its messages, if it has not ended before.
    pub(super) fn end_hold(&mut self, core: &mut Core, number: u32) {
        let Some(hold) = self.holds.holds.remove(&number) else { return };
        for slot in hold.slots {
            self.holds.by_slot.remove(&slot);
            self.release_held(core, slot);
        }
    }

    /// Ends the holds that wait for an old master whose connection is lost.
    pub(super) fn end_holds_of(&mut self, core: &mut Core, backend: BackendId) {
        let of = |(_, hold): &(&u32, &Hold)| hold.backend == backend;
        let ended: Vec<u32> = self.holds.holds.iter().filter(of).map(|(n, _)| *n).collect();
        ended.into_iter().for_each(|number| self.end_hold(core, number));
    }
}

/// The subscriber connection to a server whose group has left the topology, if its last
/// messages may still arrive.
fn last_feed_of(core: &Core, address: &Address) -> Option<BackendId> {
    let mut feeds = core.backends.iter().filter(|(_, target)| target.role == Role::Subscriber);
    let found = feeds.find(|(feed, target)| {
        target.address == *address && target.retired && group_has_left(core, *feed)
    });
    found.map(|(feed, _)| feed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_not_used_again_after_all_holds_were_forgotten() {
        let mut holds = Holds { next: 7, ..Holds::default() };
        holds.forget();
        assert_eq!(holds.next, 7);
    }
}
