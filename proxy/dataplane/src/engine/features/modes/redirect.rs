//! MOVED for a key of another node. Most libraries read the slots again only after a redirect, so
//! this is how they learn that a proxy has joined or stops.
//!
//! The node could serve the key, so it redirects only where that is harmless. The first MOVED for
//! a slot answers a request that has arrived alone: ioredis and node-redis fail a pipeline that is
//! redirected in part. Later requests for that slot get it too, so that they do not overtake that
//! one. Transactions are served.

use super::Modes;
use super::hints::Hints;
use super::libraries::{Follows, Library};
use crate::cluster_slots::key_slot;
use crate::command::{self, Route};
use crate::engine::core::{Call, Core, Flags, Flow};
use crate::ids::SessionId;
use crate::peers::View;
use std::collections::{BTreeMap, BTreeSet};

/// How long after a change of the nodes nobody is redirected, in microseconds. A node that does not
/// have the new list yet would send the client back.
const SETTLE_US: u64 = 250_000;

/// The same without a leader, when each node finds out by its own probes.
const SETTLE_WITHOUT_LEADER_US: u64 = 3_000_000;

/// The redirects of a shard.
#[derive(Debug, Default)]
pub(super) struct Redirects {
    /// None is sent before this time.
    from_us: u64,
    /// Those that each session has got since the last change.
    sent: BTreeMap<SessionId, Sent>,
}

#[derive(Debug, Default)]
struct Sent {
    slots: BTreeSet<u16>,
    hints: Hints,
}

impl Redirects {
    pub(super) fn on_change(&mut self, core: &Core, view: &View) {
        let settle_us = if view.is_current { SETTLE_US } else { SETTLE_WITHOUT_LEADER_US };
        *self = Self { from_us: core.now_us + settle_us, sent: BTreeMap::new() };
    }

    /// Whether other nodes may still have the former view.
    pub(super) fn is_settling(&self, core: &Core) -> bool {
        core.now_us < self.from_us
    }

    pub(super) fn end_session(&mut self, session: SessionId) {
        self.sent.remove(&session);
    }
}

/// The error that names the node of a slot.
pub(super) fn moved(view: &View, slot: u16) -> String {
    let owner = view.owner(slot).map(ToString::to_string).unwrap_or_default();
    format!("MOVED {slot} {owner}")
}

/// The slot by which a cluster client routes a request.
fn slot_of(Call { id, request, .. }: Call<'_>) -> Option<u16> {
    match id.command().route {
        Route::Key => Some(key_slot(request.arg(1))),
        Route::Keys | Route::Split(_) | Route::Blocking => {
            let mut keys = Vec::new();
            command::keys(id, request, &mut keys).ok()?;
            Some(key_slot(request.arg(*keys.first()? as usize)))
        }
        _ => None,
    }
}

impl Modes {
    /// Whether a later request of the session could overtake one that was redirected.
    pub(crate) fn has_redirected(&self, session: SessionId) -> bool {
        self.redirects.sent.contains_key(&session)
    }

    /// Answers a request of the cluster port with MOVED, if another node owns its key.
    pub(crate) fn redirect(&mut self, core: &mut Core, call: Call<'_>) -> Option<Flow> {
        let Call { session, id, request } = call;
        let target = &mut core.sessions[session];
        let arrived = target.bytes_in - std::mem::replace(&mut target.bytes_seen, target.bytes_in);
        let is_alone = arrived == request.bytes.len() as u64;
        if !self.view.redirects || !is_alone && !self.has_redirected(session) {
            return None;
        }
        // A client that ignores replies would lose the request.
        let is_bound = target.watches()
            || target
                .flags
                .intersects(Flags::MULTI | Flags::REPLAYING | Flags::REPLY_OFF | Flags::REPLY_SKIP);
        if is_bound || self.redirects.is_settling(core) {
            return None;
        }
        let (slot, target) = (slot_of(call)?, &core.sessions[session]);
        if is_alone {
            self.outdated.on_routed(session, slot, Library::of(target));
        }
        if self.view.share.has(slot) {
            return None;
        }
        let is_alone = is_alone && core.now_us >= self.spared_until_us(session);
        let may_follow = self.may_follow(core, session, slot);
        let sent = self.redirects.sent.entry(session).or_default();
        let text = if may_follow && (is_alone || sent.slots.contains(&slot)) {
            sent.slots.insert(slot);
            moved(&self.view, slot)
        } else if !may_follow && sent.hints.is_due(core.now_us, (slot, request), is_alone) {
            format!("MOVED {slot} {}", self.view.node.as_ref()?)
        } else {
            if !may_follow {
                self.outdated.on_misrouted(session);
            }
            return None;
        };
        Some(core.reject(session, id, &text))
    }

    /// Whether a session's client can be sent to the node of a slot.
    pub(super) fn may_follow(&self, core: &Core, session: SessionId, slot: u16) -> bool {
        match Library::of(&core.sessions[session]).follows {
            Follows::Any => true,
            Follows::Older => self.outdated.first_view(session).is_none_or(|first| {
                self.view.owner(slot).is_some_and(|owner| first.nodes.contains(owner))
            }),
            Follows::None => false,
        }
    }
}
