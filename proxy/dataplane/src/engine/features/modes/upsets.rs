//! Changes of the nodes that nobody has planned: a proxy has died or fallen silent, or has returned
//! from that.
//!
//! A node then has keys that clients take for those of others, and a flush would delete them. In
//! Redis Cluster, a node gets slots only when an operator moves them. So a flush is refused once,
//! unless its client is known to have the new list.

use crate::engine::core::Core;
use crate::ids::SessionId;
use crate::peers::View;
use std::collections::BTreeSet;

/// For this long, a client on a new connection may still have the former list, in seconds.
const RECENT_S: u32 = 30;

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct Upsets {
    /// The last one is recent before this second.
    recent_until_s: u32,
    /// The sessions that have read the slots or got the error while it was recent.
    informed: BTreeSet<SessionId>,
}

impl Upsets {
    /// Returns whether a change is unplanned. Proxies say when they stop, and join at the end.
    pub(super) fn on_change(&mut self, core: &Core, old: &View, new: &View) -> bool {
        let staying = old
            .nodes
            .iter()
            .filter(|node| new.nodes.contains(node) || !new.stopping.contains(node));
        let is_planned =
            staying.enumerate().all(|(place, node)| new.nodes.get(place) == Some(node));
        let is_upset = !is_planned && !old.share.is_all();
        if is_upset {
            *self = Self { recent_until_s: core.now_s() + RECENT_S, informed: BTreeSet::new() };
        }
        is_upset
    }

    /// The session's client learns of the last change now. Returns whether that is recent news.
    pub(super) fn inform(&mut self, core: &Core, session: SessionId) -> bool {
        core.now_s() < self.recent_until_s && self.informed.insert(session)
    }

    pub(super) fn end_session(&mut self, session: SessionId) {
        self.informed.remove(&session);
    }
}
