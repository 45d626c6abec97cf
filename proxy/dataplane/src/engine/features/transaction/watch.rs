//! WATCH: a transaction that runs only if keys have not changed.
//!
//! The server watches the keys, on a connection that is dedicated to the session until EXEC,
//! DISCARD or UNWATCH. If the slot goes to another server in the meantime, or the connection is
//! lost, changes may be missed. EXEC then replies as if a key had changed. The client tries again,
//! which it must be able to do anyway.

use super::Transactions;
use crate::command::{CommandId, ids};
use crate::engine::core::connections::session::WatchState;
use crate::engine::core::routing::settle::serving;
use crate::engine::core::{Body, Call, Core, Flags, Flow, Location, Stall, is_reserved};
use crate::engine::features::transaction::{confirm, deny};
use crate::ids::{BackendId, SessionId};
use crate::slots::{self, SlotSet};
use crate::topology::Topology;

/// The state of a session's WATCH.
#[derive(Debug)]
pub(super) struct Watch {
    /// The slots of all watched keys, which are on one server.
    pub(super) slots: SlotSet,
    /// The slot that all of them would have without placement rules.
    pub(super) own_slot: Option<u16>,
    lease: BackendId,
}

impl Transactions {
    pub(super) fn watch(&mut self, core: &mut Core, call: Call<'_>) -> Flow {
        let Call { session, id, request } = call;
        if core.sessions[session].flags.contains(Flags::MULTI) {
            return deny(core, session, id, "ERR WATCH inside MULTI is not allowed");
        }
        if let Some(flow) = core.wait_until_quiet(session) {
            return flow;
        }
        let keys: Vec<&[u8]> = (1..request.len()).map(|i| request.arg(i)).collect();
        if keys.iter().any(|key| is_reserved(key)) {
            return core.refuse_reserved(session, id);
        }
        let watched = self.watched(core, session);
        if let Some((_, None)) = watched {
            // The watch is already broken, and stays so until EXEC.
            return confirm(core, session, id);
        }
        let database = core.sessions[session].database;
        let mut slots: SlotSet = keys.iter().map(|key| core.routes.slot(database, key)).collect();
        if let Some((watched, _)) = &watched {
            slots.extend(watched);
        }
        let own_slot = match core.routes.has_rules() {
            true => keys.iter().map(|key| slots::slot(key)).collect::<SlotSet>().only(),
            false => slots.only(),
        };
        let earlier = self.watches.get(&session);
        let own_slot = own_slot.filter(|_| earlier.is_none_or(|it| it.own_slot == own_slot));
        let lease = match core.routes.locate(&slots) {
            Location::At(server) => {
                if let Some(flow) = core.await_master(session, server) {
                    return flow;
                }
                let is_noted = match slots.only() {
                    None => core.notes_cross_slots(),
                    Some(_) => own_slot.is_none() && core.notes_joined_keys(),
                };
                if is_noted {
                    note_watch(core, call);
                }
                self.watching(core, session, (slots, own_slot), server)
            }
            Location::Nowhere(slot, reason) => return core.no_route(session, id, slot, reason),
            Location::Apart(one, other) => {
                let keys: Vec<u32> = (1..request.len() as u32).collect();
                return core.refuse_apart(call, &keys, (one, other));
            }
        };
        let lease = match lease {
            Ok(lease) => lease,
            Err(text) => return core.fail(session, id, &text),
        };
        let target = &mut core.sessions[session];
        let entry = target.entry(session, id, core.now_us);
        target.stall = Stall::Quiet;
        let database = target.database;
        core.select_on(lease, database);
        core.push(lease, entry, Body::Copy(request.bytes));
        Flow::Next
    }

    /// The session's connection for watching keys in these slots of this server.
    fn watching(
        &mut self,
        core: &mut Core,
        session: SessionId,
        (slots, own_slot): (SlotSet, Option<u16>),
        server: u16,
    ) -> Result<BackendId, String> {
        let lease = match self.watched(core, session) {
            Some((_, Some(lease))) => {
                core.backends[lease].lease.slots = slots;
                core.reads_slots(session, &slots);
                lease
            }
            _ => core.own_connection(session, server, slots)?,
        };
        core.sessions[session].watch = WatchState::Intact;
        self.watches.insert(session, Watch { slots, own_slot, lease });
        Ok(lease)
    }

    pub(super) fn unwatch(&mut self, core: &mut Core, session: SessionId, id: CommandId) -> Flow {
        self.end_watch(core, session);
        confirm(core, session, id)
    }

    /// The slots of the keys that a session watches.
    pub(super) fn watched_slots(&self, session: SessionId) -> Option<SlotSet> {
        self.watches.get(&session).map(|watch| watch.slots)
    }

    /// Ends the session's watch and gives its connection back.
    pub(super) fn end_watch(&mut self, core: &mut Core, session: SessionId) {
        let Some(watch) = self.take_watch(core, session) else { return };
        if core.leased(watch.lease).is_some() {
            core.push_swallowed(watch.lease, ids::UNWATCH, &[b"UNWATCH"]);
        }
        core.give_back(watch.lease);
    }

    /// Ends the watch because EXEC has been sent, which ends it on the server. The next request
    /// waits for the reply to EXEC.
    pub(super) fn end_watch_by_exec(&mut self, core: &mut Core, session: SessionId) {
        let Some(watch) = self.take_watch(core, session) else { return };
        core.give_back(watch.lease);
        let target = &mut core.sessions[session];
        if target.stall == Stall::None {
            target.stall = Stall::Quiet;
        }
    }

    fn take_watch(&mut self, core: &mut Core, session: SessionId) -> Option<Watch> {
        core.sessions[session].watch = WatchState::None;
        self.watches.remove(&session)
    }

    /// Marks the watch as broken if its connection was lost. The next connection of the same lease
    /// has not watched anything.
    pub(crate) fn break_watch_on(&self, core: &mut Core, backend: BackendId) {
        if let Some(session) = core.backends[backend].lease.lessee
            && self.watches.get(&session).is_some_and(|watch| watch.lease == backend)
        {
            core.sessions[session].break_watch();
        }
    }

    /// The session's watch: its slots, and its connection unless changes may have been missed.
    pub(super) fn watched(
        &self,
        core: &mut Core,
        session: SessionId,
    ) -> Option<(SlotSet, Option<BackendId>)> {
        let Watch { slots, lease, .. } = *self.watches.get(&session)?;
        let holds =
            core.sessions[session].watch == WatchState::Intact && core.leased(lease).is_some();
        Some((slots, holds.then_some(lease)))
    }

    /// Breaks the watches whose slots leave their server, unless `next` gives all of them to the
    /// same one.
    pub(crate) fn on_slots_leave(
        &self,
        core: &mut Core,
        leaves: &SlotSet,
        next: Option<&Topology>,
    ) {
        let stays = next.filter(|next| next.placement == core.routes.topology.placement);
        let then = |slot: u16| Some(&serving(stays?, usize::from(slot))?.master);
        for (session, watch) in &self.watches {
            // A slot that is already waiting has no route to leave, and may be assigned yet another
            // server.
            let is_leaving =
                |slot: &u16| leaves.contains(*slot) || core.settling.waits(usize::from(*slot));
            let holds = core.backends.get(watch.lease).is_some_and(|server| {
                watch
                    .slots
                    .iter()
                    .filter(is_leaving)
                    .all(|slot| then(slot) == Some(&server.address))
            });
            if !holds {
                core.sessions[*session].break_watch();
            }
        }
    }
}

/// Records that a session watches keys that need to stay on one server.
#[cold]
fn note_watch(core: &mut Core, call: Call<'_>) {
    let Call { session, id, request } = call;
    let database = core.sessions[session].database;
    let slot = |place: usize| core.routes.slot(database, request.arg(place));
    let own = |place: usize| slots::slot(request.arg(place));
    let other = (2..request.len()).find(|place| slot(*place) != slot(1));
    let other = other.or_else(|| (2..request.len()).find(|place| own(*place) != own(1)));
    let keys = [Some(request.arg(1)), other.map(|place| request.arg(place))];
    core.note_cross_slot(session, (id, database), keys, false);
}
