//! Sessions whose clients may have an old view of the nodes.
//!
//! Such a client gets a redirect when it uses a key. But if it asks all nodes that it knows for
//! their keys, each answer is right and their sum is wrong. Redis Cluster does not notice that. Its
//! nodes change rarely, whereas proxies change with every deployment. So a session that was open
//! during a change is in doubt until its client shows that it knows. The oldest node that the
//! client knows then fails one such request. For libraries that would not learn from that, it
//! answers for the new nodes too, because a key that comes twice does less harm than one that is
//! missing.
//!
//! When a proxy fails, the others get its slots although nobody has planned that. A flush would
//! then delete keys that the client expects elsewhere, so each older session is refused once. New
//! ones are not: many clients read the slots on one connection, and flush on others.

use super::libraries::{Follows, Library};
use crate::clients::Port;
use crate::cluster_slots::Share;
use crate::engine::core::{Core, Session};
use crate::engine::features::pubsub::Ending;
use crate::ids::SessionId;
use crate::peers::{Endpoint, View};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

/// A client that has used this many slots of one node since a change knows the new nodes: half of
/// all slots change their node, so it has been redirected, here or elsewhere.
const SLOTS_AS_EVIDENCE: u32 = 8;

/// The same for a client that may ignore redirects. It must use them without one of another node.
const SLOTS_AS_EVIDENCE_WITH_HINTS: u32 = 48;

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
    /// The view in which the session was opened, or has read the slots.
    first: Arc<View>,
    /// That this node has these slots.
    slots: Range<u16>,
    /// The nodes that have joined since it last showed that it knows. Some may have returned.
    joined: Vec<Endpoint>,
    /// That there are fewer nodes.
    is_in_doubt: bool,
    /// That this node still has the share that it had before a proxy failed.
    before_failure: Option<Share>,
    /// It has sent a key of a node that it cannot be redirected to, since it was last in doubt.
    is_misrouting: bool,
    /// A bit for each slot that it has used since the last change, by the slot's remainder.
    used: u64,
}

impl OldView {
    /// Whether the client may lack a node. One that follows redirects may have read the slots while
    /// the node was gone.
    fn may_lack(&self, node: &Endpoint, library: Library) -> bool {
        match library.follows {
            Follows::Any | Follows::Older => self.joined.contains(node),
            Follows::None => !self.first.nodes.contains(node),
        }
    }

    /// Whether this is the oldest node that the client knows, or it may know none.
    fn asks_oldest(&self, view: &View, library: Library) -> bool {
        let oldest = view.nodes.iter().find(|node| !self.may_lack(node, library));
        oldest.is_none_or(|oldest| Some(oldest) == view.node.as_ref())
    }
}

/// A change of the nodes, as far as subscribers are concerned.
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

    /// How a subscription to a shard channel in this slot ends, if it does.
    pub(crate) fn ending(self, target: &Session, slot: u16) -> Option<Ending> {
        Library::of(target).resubscribes.filter(|_| self.deprives(target, Some(slot)))
    }
}

impl Outdated {
    pub(super) fn on_change(&mut self, core: &Core, old: &Arc<View>, new: &View) -> Change {
        let before_failure = Some(old.share).filter(|it| !it.is_all() && !is_planned(old, new));
        let is_other = |node: &&Endpoint| Some(*node) != new.node.as_ref();
        let joined = new.nodes.iter().filter(is_other).filter(|node| !old.nodes.contains(node));
        let left_s =
            |node: &Endpoint| self.left.iter().rfind(|it| it.0 == *node).map_or(0, |it| it.1);
        let unknown_from_s = joined.clone().map(left_s).min();
        for (session, _) in core.sessions.iter().filter(|it| it.1.entrance.port == Port::Cluster) {
            let view = self.sessions.entry(session).or_insert_with(|| OldView {
                first: Arc::clone(old),
                slots: 0..0,
                joined: Vec::new(),
                is_in_doubt: false,
                before_failure: None,
                is_misrouting: false,
                used: 0,
            });
            view.slots = cover(old.share.slots(), view.slots.clone());
            view.is_in_doubt |= unknown_from_s.is_some();
            view.before_failure = view.before_failure.or(before_failure);
            view.joined.retain(|node| new.nodes.contains(node));
            view.joined.extend(joined.clone().cloned());
            view.used = 0;
        }
        let gone = old.nodes.iter().filter(|node| !new.nodes.contains(node));
        self.left.extend(gone.map(|node| (node.clone(), core.now_s())));
        self.left.drain(..self.left.len().saturating_sub(LEFT_MAX));
        Change { before: old.share, after: new.share, unknown_from_s }
    }

    /// The session is closed, or its client has read the slots.
    pub(super) fn forget(&mut self, session: SessionId) {
        self.sessions.remove(&session);
    }

    /// The view that a session's client has had, if there is a newer one.
    pub(super) fn first_view(&self, session: SessionId) -> Option<&View> {
        Some(&self.sessions.get(&session)?.first)
    }

    /// The session has sent a request that gets a redirect if another node has its slot.
    pub(super) fn on_routed(&mut self, session: SessionId, slot: u16, library: Library) {
        let Some(view) = self.sessions.get_mut(&session) else { return };
        view.before_failure.take_if(|share| !share.has(slot));
        view.used |= 1 << (u32::from(slot) % u64::BITS);
        let needed = match library.follows {
            Follows::Any | Follows::Older => SLOTS_AS_EVIDENCE,
            Follows::None => SLOTS_AS_EVIDENCE_WITH_HINTS,
        };
        if view.used.count_ones() >= needed {
            (view.slots, view.is_in_doubt, view.is_misrouting) = (0..0, false, false);
            view.joined.clear();
        }
    }

    /// The session's client goes on sending keys of another node, so it has not learned.
    pub(super) fn on_misrouted(&mut self, session: SessionId) {
        if let Some(view) = self.sessions.get_mut(&session) {
            (view.is_in_doubt, view.is_misrouting, view.used) = (true, true, 0);
        }
    }

    /// Whether the session's client may not know that a proxy has failed. It is told only once.
    pub(super) fn take_missed_failure(&mut self, session: SessionId) -> bool {
        self.sessions.get_mut(&session).and_then(|it| it.before_failure.take()).is_some()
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

    /// The first slot of the nodes that a client may lack, if this node has to cover them. That is
    /// the duty of the oldest node that it knows. Those that have joined come last in the list.
    pub(super) fn uncovered(
        &self,
        session: SessionId,
        library: Library,
        view: &View,
    ) -> Option<u16> {
        let old = self
            .sessions
            .get(&session)
            .filter(|it| it.is_in_doubt && it.asks_oldest(view, library))?;
        let (_, slots) = view.shares().find(|(node, _)| old.may_lack(node, library))?;
        Some(slots.start)
    }

    /// Whether the client has to be told that a node has joined. A client that asks all nodes needs
    /// only one error. It may read the slots on another connection, so `is_final` ends the doubt.
    pub(super) fn tell(
        &mut self,
        (session, library): (SessionId, Library),
        view: &View,
        is_final: bool,
    ) -> bool {
        let Some(old) = self.sessions.get_mut(&session) else { return false };
        let is_due = old.is_in_doubt && (old.asks_oldest(view, library) || old.is_misrouting);
        if is_due && is_final {
            (old.is_in_doubt, old.is_misrouting) = (false, false);
        }
        is_due
    }
}

/// Whether proxies have only stopped, which they announce, or joined at the end of the list.
fn is_planned(old: &View, new: &View) -> bool {
    let stays = |node: &&Endpoint| new.nodes.contains(node) || !new.stopping.contains(node);
    old.nodes.iter().filter(stays).enumerate().all(|(at, node)| new.nodes.get(at) == Some(node))
}

/// The smallest range that includes both.
fn cover(one: Range<u16>, other: Range<u16>) -> Range<u16> {
    match (one.is_empty(), other.is_empty()) {
        (true, _) => other,
        (_, true) => one,
        _ => one.start.min(other.start)..one.end.max(other.end),
    }
}
