//! Applies a new topology: where channels are, and on which masters patterns are subscribed.
//!
//! When a slot is about to move, its channels are subscribed at both masters. The epoch settles,
//! which the barrier of the move waits for, only when the new master has confirmed. So messages
//! published after the barrier are received. After the slot has moved, the subscriptions at the old
//! master end, behind everything that was published there.

use super::PubSub;
use super::topic::Topic;
use crate::engine::core::{Backend, Core, Role};
use crate::engine::features::pubsub::feed::servers_of;
use crate::ids::BackendId;
use crate::slots::SLOT_COUNT;
use crate::topology::{Address, Topology};
use std::collections::BTreeMap;

/// How long an epoch waits for confirmations before it settles without them, in microseconds. This
/// is shorter than the barrier's deadline, because a hanging server must not delay the group's
/// reaction to it.
const CONFIRM_US_MAX: u64 = 1_000_000;

impl PubSub {
    /// The slots that `next` has moved to another group, by old master. Slots whose group has a new
    /// master are left out: the old master may now be its replica and repeat all messages.
    pub(crate) fn slots_that_leave(
        &self,
        core: &Core,
        next: &Topology,
    ) -> BTreeMap<Address, Vec<u16>> {
        let mut leaving: BTreeMap<Address, Vec<u16>> = BTreeMap::new();
        if self.is_idle() {
            return leaving;
        }
        let present = &core.routes.topology;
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
    pub(crate) fn on_topology(
        &mut self,
        core: &mut Core,
        before: u64,
        leaving: BTreeMap<Address, Vec<u16>>,
    ) {
        self.follow_handovers(core);
        if self.is_idle() {
            return self.forget_held();
        }
        for topic in self.all() {
            let Some(target) = self.topics.get(topic as usize) else { continue };
            if target.is_wanted() {
                self.subscribe_on_servers(core, topic);
            }
            self.leave_others(core, topic);
            self.confirm_waiting(core, topic);
        }
        self.begin_holds(core, leaving);
        let is_feed = |target: &Backend| target.role == Role::Subscriber && !target.retired;
        let feeds = core.backends.iter().filter(|(_, target)| is_feed(target));
        let feeds: Vec<BackendId> = feeds.map(|(feed, _)| feed).collect();
        core.await_answers(feeds, before, Some(core.now_us + CONFIRM_US_MAX));
    }

    /// Unsubscribes a topic on masters that no longer have it.
    fn leave_others(&mut self, core: &mut Core, topic: u32) {
        let target: &Topic = &self.topics[topic as usize];
        let servers = servers_of(core, target);
        let stays: Vec<BackendId> =
            servers.iter().filter_map(|server| core.routes.subscriber_of(*server)).collect();
        self.leave_servers(core, topic, |backend| !stays.contains(&backend));
    }
}
