//! Sessions whose clients may have an old view of the nodes.
//!
//! Such a client gets a redirect when it uses a key. But if it asks all nodes that it knows for
//! their keys, each answer is right and their sum is wrong. Redis Cluster does not notice that. Its
//! nodes change rarely, whereas proxies change with every deployment. So a session that was open
//! during a change gets one error before such an answer, unless its client has shown that it knows.

use crate::clients::Port;
use crate::cluster_slots::Share;
use crate::engine::core::{Core, Session};
use crate::ids::SessionId;
use crate::peers::{Endpoint, View};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

/// A client that has used this many slots of one node since a change knows the new nodes: half of
/// all slots change their node, so it has been redirected, here or elsewhere.
const SLOTS_AS_EVIDENCE: u32 = 16;

/// How many nodes are remembered after they have left.
const LEFT_MAX: usize = 256;

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct Outdated {
    sessions: BTreeMap<SessionId, OldView>,
    /// Nodes that have left, each with the second at which it did.
    left: VecDeque<(Endpoint, u32)>,
}

/// What the client of a session may believe.
#[derive(Debug)]
struct OldView {
    /// That this node has these slots.
    slots: Range<u16>,
    /// That there are fewer nodes.
    lacks_node: bool,
    /// A bit for each slot that it has used since the last change, by the slot's remainder.
    used: u64,
}

/// A change of the nodes, as subscribers to keyspace notifications are concerned.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Change {
    before: Share,
    after: Share,
    /// Sessions that were opened in this second or later have never seen a node that has joined.
    unknown_from_s: Option<u32>,
}

impl Change {
    /// Whether a subscriber would miss notifications from now on. `slot` is that of its keys, if
    /// they have only one. Any other subscriber listens at all nodes that it knows.
    pub(crate) fn deprives(self, target: &Session, slot: Option<u16>) -> bool {
        target.entrance.port == Port::Cluster
            && match slot {
                Some(slot) => self.before.has(slot) && !self.after.has(slot),
                None if self.before == self.after => false,
                None => self.unknown_from_s.is_some_and(|from_s| target.opened_s >= from_s),
            }
    }
}

impl Outdated {
    pub(super) fn on_change(&mut self, core: &Core, old: &View, new: &View) -> Change {
        let is_other = |node: &&Endpoint| Some(*node) != new.node.as_ref();
        let joined = new.nodes.iter().filter(is_other).filter(|node| !old.nodes.contains(node));
        let left_s =
            |node: &Endpoint| self.left.iter().rfind(|it| it.0 == *node).map_or(0, |it| it.1);
        let unknown_from_s = joined.map(left_s).min();
        // A client that asks all nodes needs only one error, and each knows the oldest node.
        let tells = unknown_from_s.is_some()
            && (old.nodes.first() == new.node.as_ref() || old.share == Share::NONE);
        for (session, _) in core.sessions.iter().filter(|it| it.1.entrance.port == Port::Cluster) {
            let known = self.sessions.remove(&session);
            let lacks_node = tells || known.as_ref().is_some_and(|it| it.lacks_node);
            let slots = cover(old.share.slots(), known.map_or(0..0, |it| it.slots));
            self.sessions.insert(session, OldView { slots, lacks_node, used: 0 });
        }
        let gone = old.nodes.iter().filter(|node| !new.nodes.contains(node));
        self.left.extend(gone.map(|node| (node.clone(), core.now_s())));
        self.left.drain(..self.left.len().saturating_sub(LEFT_MAX));
        Change { before: old.share, after: new.share, unknown_from_s }
    }

    /// The session is closed, or its client knows the nodes.
    pub(super) fn forget(&mut self, session: SessionId) {
        self.sessions.remove(&session);
    }

    /// The session has sent a request that gets a redirect if another node has its slot.
    pub(super) fn on_routed(&mut self, session: SessionId, slot: u16) {
        let Some(view) = self.sessions.get_mut(&session) else { return };
        view.used |= 1 << (u32::from(slot) % u64::BITS);
        if view.used.count_ones() >= SLOTS_AS_EVIDENCE {
            self.forget(session);
        }
    }

    /// One of these slots that the client may wrongly expect here. It is told only once, because it
    /// may be asking all nodes.
    pub(super) fn take_lost_slot(
        &mut self,
        session: SessionId,
        slots: &[u16],
        share: Share,
    ) -> Option<u16> {
        let view = self.sessions.get_mut(&session)?;
        let lost = *slots.iter().find(|slot| view.slots.contains(slot) && !share.has(**slot))?;
        view.slots = share.slots();
        Some(lost)
    }

    /// Whether the client has to be told that a node has joined. It is told only once, because it
    /// may read the slots on another connection.
    pub(super) fn take_new_node(&mut self, session: SessionId) -> bool {
        self.sessions.get_mut(&session).is_some_and(|view| std::mem::take(&mut view.lacks_node))
    }
}

/// The smallest range that includes both.
fn cover(one: Range<u16>, other: Range<u16>) -> Range<u16> {
    match (one.is_empty(), other.is_empty()) {
        (true, _) => other,
        (_, true) => one,
        _ => one.start.min(other.start)..one.end.max(other.end),
    }
}
