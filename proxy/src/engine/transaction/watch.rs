//! WATCH: a transaction that runs only if keys have not changed.
//!
//! The server watches the keys, on a connection that is dedicated to the session until EXEC,
//! DISCARD or UNWATCH. If the slot goes to another server in the meantime, or the connection is
//! lost, changes may be missed. EXEC then replies as if a key had changed. The client tries again,
//! which it must be able to do anyway.

use crate::command::{CommandId, ids};
use crate::engine::Engine;
use crate::engine::connections::backend::Body;
use crate::engine::connections::flags::Flags;
use crate::engine::connections::session::{Flow, Stall};
use crate::engine::routing::keys::Meeting;
use crate::engine::routing::route::is_reserved;
use crate::engine::routing::settle::serving;
use crate::ids::{BackendId, SessionId};
use crate::resp::Request;
use crate::slots::{SLOT_COUNT, SlotSet};
use crate::topology::{Address, Topology};

/// The state of a session's WATCH.
#[derive(Debug)]
pub(in crate::engine) struct Watch {
    /// The slots of all watched keys, which are on one server.
    slots: SlotSet,
    pub(super) lease: BackendId,
    /// Changes may have been missed.
    pub(super) broken: bool,
}

impl Engine {
    pub(super) fn watch(
        &mut self,
        session: SessionId,
        id: CommandId,
        request: &Request<'_>,
    ) -> Flow {
        if self.sessions[session].flags.has(Flags::MULTI) {
            return self.deny(session, id, "ERR WATCH inside MULTI is not allowed");
        }
        if let Some(flow) = self.wait_until_quiet(session) {
            return flow;
        }
        let keys: Vec<&[u8]> = (1..request.len()).map(|i| request.arg(i)).collect();
        if keys.iter().any(|key| is_reserved(key)) {
            return self.refuse_reserved(session, id);
        }
        let watched = self.watched(session);
        if let Some((_, None)) = watched {
            // The watch is already broken, and stays so until EXEC.
            return self.confirm(session, id);
        }
        let database = self.sessions[session].database;
        let mut slots: SlotSet = keys.iter().map(|key| self.routes.slot(database, key)).collect();
        if let Some((watched, _)) = &watched {
            slots.extend(watched);
        }
        let lease = match self.routes.meeting(&slots) {
            Meeting::At(server) => {
                if slots.only().is_none() && self.notes_cross_slots() {
                    self.note_watch(session, id, request);
                }
                self.watching(session, slots, server)
            }
            Meeting::Nowhere(slot, reason) => return self.no_route(session, id, slot, reason),
            Meeting::Apart(one, other) => {
                let keys: Vec<u32> = (1..request.len() as u32).collect();
                return self.refuse_apart(session, id, request, &keys, (one, other));
            }
        };
        let lease = match lease {
            Ok(lease) => lease,
            Err(text) => return self.fail(session, id, &text),
        };
        let target = &mut self.sessions[session];
        let entry = target.entry(session, id, self.now_us);
        target.stall = Stall::Quiet;
        let database = target.database;
        self.select_on(lease, database);
        self.push(lease, entry, Body::Copy(request.bytes));
        Flow::Next
    }

    /// Records that a session watches keys of several slots that are now on one server.
    #[cold]
    fn note_watch(&mut self, session: SessionId, id: CommandId, request: &Request<'_>) {
        let database = self.sessions[session].database;
        let slot = |place: usize| self.routes.slot(database, request.arg(place));
        let other = (2..request.len()).find(|place| slot(*place) != slot(1));
        let keys = [Some(request.arg(1)), other.map(|place| request.arg(place))];
        self.note_cross_slot(session, (id, database), keys, false);
    }

    /// The session's connection for watching keys in these slots of this server.
    fn watching(
        &mut self,
        session: SessionId,
        slots: SlotSet,
        server: u16,
    ) -> Result<BackendId, String> {
        let lease = match self.watched(session) {
            Some((_, Some(lease))) => {
                self.backends[lease].slots = slots;
                self.on_reads(session, &slots);
                lease
            }
            _ => self.own_connection(session, server, slots)?,
        };
        self.leases.sessions.insert(session);
        self.sessions[session].own_mut().watch = Some(Watch { slots, lease, broken: false });
        Ok(lease)
    }

    pub(super) fn unwatch(&mut self, session: SessionId, id: CommandId) -> Flow {
        self.end_watch(session);
        self.confirm(session, id)
    }

    /// The slots of the keys that a session watches.
    pub(in crate::engine) fn watched_slots(&self, session: SessionId) -> Option<SlotSet> {
        let own = self.sessions.get(session)?.own.as_ref()?;
        own.watch.as_ref().map(|watch| watch.slots)
    }

    /// Ends the session's watch and gives its connection back.
    pub(in crate::engine) fn end_watch(&mut self, session: SessionId) {
        let Some(watch) = self.take_watch(session) else { return };
        if self.leased(watch.lease).is_some() {
            self.push_swallowed(watch.lease, ids::UNWATCH, &[b"UNWATCH"]);
        }
        self.give_back(watch.lease);
    }

    /// Ends the watch because EXEC has been sent, which ends it on the server. The next request
    /// waits for the reply to EXEC.
    pub(super) fn end_watch_by_exec(&mut self, session: SessionId) {
        let Some(watch) = self.take_watch(session) else { return };
        self.give_back(watch.lease);
        let target = &mut self.sessions[session];
        if target.stall == Stall::None {
            target.stall = Stall::Quiet;
        }
    }

    fn take_watch(&mut self, session: SessionId) -> Option<Watch> {
        let own = self.sessions[session].own.as_mut()?;
        let watch = own.watch.take()?;
        if !own.may_have_lease() {
            self.leases.sessions.remove(&session);
        }
        self.sessions[session].tidy_own();
        Some(watch)
    }

    /// Marks the watch as broken if its slot goes to another server, where the keys are not
    /// watched.
    pub(in crate::engine) fn break_watch(
        &mut self,
        session: SessionId,
        stays: impl FnOnce(&Address) -> bool,
    ) {
        let own = self.sessions.get_mut(session).and_then(|target| target.own.as_mut());
        if let Some(watch) = own.and_then(|own| own.watch.as_mut()) {
            let server = self.backends.get(watch.lease);
            watch.broken |= !server.is_some_and(|server| stays(&server.address));
        }
    }

    /// Marks the watch as broken if its connection was lost. The next connection of the same lease
    /// has not watched anything.
    pub(in crate::engine) fn break_watch_on(&mut self, session: SessionId, backend: BackendId) {
        let own = self.sessions.get_mut(session).and_then(|target| target.own.as_mut());
        if let Some(watch) = own.and_then(|own| own.watch.as_mut()) {
            watch.broken |= watch.lease == backend;
        }
    }

    /// The session's watch: its slots, and its connection unless changes may have been missed.
    pub(super) fn watched(&mut self, session: SessionId) -> Option<(SlotSet, Option<BackendId>)> {
        let watch = self.sessions[session].own.as_ref()?.watch.as_ref()?;
        let (slots, lease, broken) = (watch.slots, watch.lease, watch.broken);
        let holds = !broken && self.leased(lease).is_some();
        Some((slots, holds.then_some(lease)))
    }

    /// Breaks the session's watch if watched slots leave their server, unless `next` gives all of
    /// them to the same one.
    pub(in crate::engine) fn leave_watched(
        &mut self,
        session: SessionId,
        leaves: &[bool; SLOT_COUNT],
        next: Option<&Topology>,
    ) {
        let Some(watched) = self.watched_slots(session) else { return };
        // A slot that is already waiting has no route to leave, and may be assigned yet another
        // server.
        let leaving =
            |slot: &u16| leaves[usize::from(*slot)] || self.settling.waits(usize::from(*slot));
        let stays = next.filter(|next| next.placement == self.routes.topology.placement);
        let then = |slot: u16| Some(&serving(stays?, usize::from(slot))?.master);
        let leaving: Vec<u16> = watched.iter().filter(leaving).collect();
        self.break_watch(session, |server| leaving.iter().all(|slot| then(*slot) == Some(server)));
    }
}
