//! Applies a new topology: where channels are, and on which masters patterns are subscribed.
//!
//! When a slot is about to move, its channels are subscribed at both masters. The epoch settles,
//! which the barrier of the move waits for, only when the new master has confirmed. So messages
//! published after the barrier are received. After the slot has moved, the subscriptions at the old
//! master end, behind everything that was published there.

use super::topic::Topic;
use crate::engine::Engine;
use crate::engine::connections::backend::{Backend, Role};
use crate::ids::BackendId;
use crate::slots::SLOT_COUNT;
use crate::topology::{Address, Topology};
use std::collections::BTreeMap;

/// How long an epoch waits for confirmations before it settles without them, in microseconds. This
/// is shorter than the barrier's deadline, because a hanging server must not delay the group's
/// reaction to it.
const CONFIRM_US_MAX: u64 = 1_000_000;

impl Engine {
    /// The slots that `next` has moved to another group, by old master. Slots whose group has a new
    /// master are left out: the old master may now be its replica and repeat all messages.
    pub(in crate::engine) fn slots_that_leave(
        &self,
        next: &Topology,
    ) -> BTreeMap<Address, Vec<u16>> {
        let mut leaving: BTreeMap<Address, Vec<u16>> = BTreeMap::new();
        if self.hub.is_idle() {
            return leaving;
        }
        let present = &self.routes.topology;
        for slot in 0..SLOT_COUNT {
            let (Some(then), Some(now)) =
                (present.slots[slot].state.group(), next.slots[slot].state.group())
            else {
                continue;
            };
            let (then, now) = (present.group(then), next.group(now));
            if then.id != now.id && then.master != now.master {
                leaving.entry(Address::clone(&then.master)).or_default().push(slot as u16);
            }
        }
        leaving
    }

    /// Subscribes every topic where the present topology has it, and unsubscribes it elsewhere.
    pub(in crate::engine) fn keep_subscriptions_true(
        &mut self,
        before: u64,
        leaving: BTreeMap<Address, Vec<u16>>,
    ) {
        for backend in self.routes.take_subscribers_of_replicas() {
            self.retire(backend);
        }
        if self.hub.is_idle() {
            return self.hub.forget_held();
        }
        for topic in self.hub.all() {
            let Some(target) = self.hub.topics.get(topic as usize) else { continue };
            if target.is_wanted() {
                self.subscribe_on_servers(topic);
            }
            self.leave_others(topic);
            self.confirm_waiting(topic);
        }
        self.begin_holds(leaving);
        let is_feed = |target: &Backend| target.role == Role::Subscriber && !target.retired;
        let feeds = self.backends.iter().filter(|(_, target)| is_feed(target));
        let feeds: Vec<BackendId> = feeds.map(|(feed, _)| feed).collect();
        self.await_answers(feeds, before, self.now_us + CONFIRM_US_MAX);
    }

    /// Unsubscribes a topic on masters that no longer have it.
    fn leave_others(&mut self, topic: u32) {
        let target: &Topic = &self.hub.topics[topic as usize];
        let servers = self.servers_of(target);
        let stays: Vec<BackendId> =
            servers.iter().filter_map(|server| self.routes.subscriber_of(*server)).collect();
        self.leave_servers(topic, |backend| !stays.contains(&backend));
    }
}
