//! Requests of a lost connection that are sent again.
//!
//! A request is *held* if it cannot have run, because its bytes never left the proxy, or if it only
//! reads. It goes to the server that has its keys next: the new master, or the same one when it is
//! back. Otherwise it fails, `failover_wait` after it has arrived. A write that was sent is never
//! sent again, nor is a script whose checks are out of date. A transaction counts as one request.
//!
//! **Order.** A session with held requests takes no new ones, and all of them are sent together, in
//! their order. A read is not held if a later write of its session to one of its slots was sent,
//! because it could then see that write. A read that was sent to a replica is held only if the
//! session has nothing else in flight, because its writes use other connections.
//!
//! Only what was in flight is held, so `backend_max_pipeline` and `backend_output_max` bound the
//! memory. A read is sent to masters twice at most, because it may be what kills them.

use super::walk::tags_of_script;
use crate::command::{self, CommandId, Route, ids};
use crate::engine::core::connections::in_flight::{Repeat, since_us};
use crate::engine::core::servers::requests::{EXEC, MULTI};
use crate::engine::core::{
    Backend, Body, Core, Destination, Event, Flags, InFlight, Kind, Lane, Location, NoRoute, Role,
    is_reserved, runs_script,
};
use crate::ids::{BackendId, SessionId};
use crate::resp::Request;
use crate::resp::request::{Limits, Parsed, Progress, parse};
use crate::slots::{self, SlotSet};
use crate::topology::Address;
use ahash::AHashMap;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

/// The held requests of a shard.
#[derive(Debug, Default)]
pub(crate) struct Resends {
    held: BTreeMap<SessionId, Vec<Held>>,
    /// Something has happened that may let them continue.
    pub(crate) is_due: bool,
}

/// A request, or a transaction from MULTI to EXEC, with the bytes of each entry.
type Unit = Vec<(InFlight, Vec<u8>)>;

#[derive(Debug)]
struct Held {
    unit: Unit,
    writes: bool,
    was_sent: bool,
    origin: Rc<Origin>,
}

/// A lost connection.
#[derive(Debug)]
struct Origin {
    backend: BackendId,
    group: u32,
    is_replica: bool,
    /// For a twin, its server and the time of the loss. The ordinary connection to that server may
    /// be just as dead, and not know it yet.
    twin: Option<(Address, u64)>,
    database: u16,
    /// `None` if it depends on the session's state.
    lane: Option<Lane>,
    /// The slots that its requests without keys concern.
    slots: SlotSet,
    errors: Errors,
}

/// The error replies for the requests of a lost connection.
#[derive(Debug)]
pub(crate) struct Errors {
    pub(crate) sent: Vec<u8>,
    pub(crate) unsent: Vec<u8>,
}

/// What becomes of a held request now.
enum Fate {
    Send(BackendId),
    Wait,
    Fail,
}

impl Resends {
    pub(crate) fn has_requests_of(&self, session: SessionId) -> bool {
        self.held.contains_key(&session)
    }

    /// The held entries.
    pub(crate) fn entries(&self) -> impl Iterator<Item = &InFlight> {
        self.held.values().flatten().flat_map(|held| &held.unit).map(|(entry, _)| entry)
    }
}

fn is_frame(bytes: &[u8]) -> bool {
    bytes == MULTI || bytes == EXEC
}

/// Calls `visit` with each request of a unit but MULTI and EXEC. An entry may name another command
/// than its bytes, such as the client's.
fn each_request(unit: &Unit, limits: &Limits, mut visit: impl FnMut(CommandId, &Request<'_>)) {
    for (entry, bytes) in unit.iter().filter(|(_, bytes)| !is_frame(bytes)) {
        let mut progress = Progress::default();
        if let Parsed::Complete(_) = parse(bytes, &mut progress, limits)
            && let request = Request::new(bytes, &progress.args)
            && let learned = Some(entry.command).filter(|id| id.is_learned())
            && let Some(id) = command::resolve(&request).ok().or(learned)
        {
            visit(id, &request);
        }
    }
}

/// Whether it matters if a unit runs twice.
fn writes(unit: &Unit) -> bool {
    let reads = |(entry, _): &(InFlight, Vec<u8>)| {
        command::is_read_only(entry.command)
            || matches!(entry.command, ids::SCRIPT_LOAD | ids::SCRIPT_EXISTS)
    };
    match &unit[..] {
        // Lent values are written under hidden names, and removed in the same transaction.
        [.., last] if is_of_several(&last.0) => !reads(last),
        [(_, first), queued @ .., (_, last)] if first == MULTI && last == EXEC => {
            !queued.iter().all(reads)
        }
        all => !all.iter().all(|request| reads(request) && !is_frame(&request.1)),
    }
}

/// The requests in flight on a connection, oldest first.
fn units(source: &Backend) -> Vec<Unit> {
    let mut units: Vec<Unit> = Vec::new();
    let mut in_multi = false;
    for (entry, bytes) in source.in_flight.iter().zip(source.request_bytes()) {
        let continues = in_multi;
        in_multi = bytes == MULTI || in_multi && bytes != EXEC && entry.command != ids::DISCARD;
        match units.last_mut().filter(|_| continues) {
            Some(unit) => unit.push((*entry, bytes)),
            None => units.push(vec![(*entry, bytes)]),
        }
    }
    units
}

/// Whether a request depends on nothing that was lost with its connection.
fn stands_alone(source: &Backend, unit: &Unit) -> bool {
    let Some((last, bytes)) = unit.last() else { return false };
    let is_complete = match unit.len() {
        1 => !is_frame(bytes),
        // A tracking connection may have watched keys.
        _ => bytes == EXEC && (source.role == Role::Shared || is_of_several(last)),
    };
    let is_bound = |(entry, bytes): &(InFlight, Vec<u8>)| match entry.command {
        _ if bytes.is_empty() => true,
        _ if is_frame(bytes) => false,
        // SELECT in a transaction, and commands for a named server.
        ids::MULTI | ids::WATCH | ids::CODIS_SERVER | ids::INFO | ids::PING | ids::DEBUG => true,
        _ => false,
    };
    is_complete && !unit.iter().any(is_bound)
}

fn is_of_several(entry: &InFlight) -> bool {
    matches!(entry.kind, Kind::OfSeveral { .. })
}

impl Core {
    /// Holds what can be sent again of the requests of a connection that is being lost. Returns the
    /// others.
    pub(crate) fn hold_requests(
        &mut self,
        backend: BackendId,
        errors: Errors,
    ) -> VecDeque<InFlight> {
        let source = &self.backends[backend];
        let may_hold = matches!(source.role, Role::Shared | Role::Tracker) && !source.is_refused;
        if !may_hold || source.in_flight.is_empty() {
            return source.in_flight.clone();
        }
        let origin = Rc::new(self.origin(backend, errors));
        if !origin.is_replica && !self.may_fail_over(backend) {
            return source.in_flight.clone();
        }
        let mut later_writes: AHashMap<SessionId, SlotSet> = AHashMap::new();
        let (mut held, mut others) = (Vec::new(), VecDeque::new());
        for (place, unit) in units(source).into_iter().enumerate().rev() {
            let Some(&(last, _)) = unit.last() else { continue };
            let (writes, was_sent) = (writes(&unit), source.has_left(&last));
            let own = self.slots_of(&unit, source.database);
            let slots = if own.is_empty() { origin.slots } else { own };
            let asker = self.asker_of(&last).or(last.session().filter(|_| is_of_several(&last)));
            let may_repeat = |session: &SessionId| {
                let is_overtaken = later_writes
                    .get(session)
                    .is_some_and(|it| slots.iter().any(|slot| it.contains(slot)));
                let is_streamed = place == 0 && source.reply.streaming;
                let is_safe = match origin.is_replica {
                    true => self.sessions[*session].in_flight() == 1,
                    false => !is_overtaken && (!was_sent || last.repeat != Repeat::Resent),
                };
                is_safe && !is_streamed && !(was_sent && writes)
            };
            let asker = asker.filter(|session| self.is_open(*session));
            if let Some(session) = asker.filter(may_repeat).filter(|_| stands_alone(source, &unit))
            {
                held.push((session, Held { unit, writes, was_sent, origin: Rc::clone(&origin) }));
                continue;
            }
            if let Some(session) = asker.or(last.session()).filter(|_| was_sent && writes) {
                later_writes.entry(session).or_default().extend(&slots);
            }
            unit.iter().rev().for_each(|(entry, _)| others.push_front(*entry));
        }
        for (session, request) in held.into_iter().rev() {
            self.sessions[session].flags.insert(Flags::BEHIND);
            self.resends.held.entry(session).or_default().push(request);
            self.resends.is_due = true;
        }
        others
    }

    fn origin(&self, backend: BackendId, errors: Errors) -> Origin {
        let source = &self.backends[backend];
        let slots = self.slots_in_flight_at(backend);
        Origin {
            backend,
            group: source.group,
            // A former master gets reads only after its slots have drained.
            is_replica: source.replica && slots.is_empty(),
            twin: source.is_twin.then(|| (Address::clone(&source.address), self.now_us)),
            database: source.database,
            lane: (source.role == Role::Shared).then(|| source.lane()),
            slots,
            errors,
        }
    }

    /// Sends the held requests that have a server again, and fails those that cannot wait.
    #[cold]
    pub(crate) fn resend(&mut self) {
        self.resends.is_due = false;
        // A later session may be a retry.
        let mut sessions = Vec::from_iter(std::mem::take(&mut self.resends.held));
        sessions.sort_by_key(|(_, all)| all.first().map(|held| self.held_until(held)));
        for (session, all) in sessions {
            let fates: Vec<Fate> = all.iter().map(|held| self.fate(session, held)).collect();
            let waiting = all.iter().zip(&fates).filter(|(_, fate)| matches!(fate, Fate::Wait));
            let until_us = waiting.map(|(held, _)| self.held_until(held)).min();
            if let Some(until_us) = until_us.filter(|until_us| self.now_us < *until_us) {
                self.wake_parked_at(until_us);
                self.resends.held.insert(session, all);
                if self.is_open(session) {
                    self.resume_reading(session);
                }
                continue;
            }
            for (held, fate) in all.into_iter().zip(fates) {
                match fate {
                    Fate::Send(backend) => self.send_again(session, backend, &held),
                    Fate::Wait | Fate::Fail => self.fail_held(&held),
                }
            }
        }
    }

    /// Fails all held requests, after a panic.
    pub(crate) fn fail_all_held(&mut self) {
        let all = std::mem::take(&mut self.resends.held);
        all.values().flatten().for_each(|held| self.fail_held(held));
    }

    fn held_until(&self, held: &Held) -> u64 {
        let waited_us = since_us(self.now_us).wrapping_sub(held.unit[0].0.since_us);
        (self.now_us + self.settings.failover_wait_us).saturating_sub(waited_us.into())
    }

    fn fate(&mut self, session: SessionId, held: &Held) -> Fate {
        let mut is_outdated = held.unit.iter().any(|(entry, _)| self.has_outdated_checks(entry));
        // Its checks would let another process continue the cursor.
        each_request(&held.unit, &self.settings.limits, |id, request| {
            is_outdated |= runs_script(id) && tags_of_script(request).next().is_some();
        });
        if !self.is_open(session) || is_outdated {
            return Fate::Fail;
        }
        let origin = &held.origin;
        let own = self.slots_of(&held.unit, origin.database);
        let slots = if own.is_empty() { origin.slots } else { own };
        if self.departures.failed_master(session, &slots).is_some()
            || self.departures.is_overtaken(session)
        {
            return Fate::Fail;
        }
        let server = match self.routes.locate(&slots) {
            Location::At(server) => server,
            Location::Nowhere(_, NoRoute::Parked) => return Fate::Wait,
            Location::Nowhere(..) | Location::Apart(..) => return Fate::Fail,
        };
        let master = &self.routes.servers[usize::from(server)];
        if own.is_empty() && master.group != origin.group {
            return Fate::Fail;
        }
        // A write of the lost connection could still undo this one.
        let must_wait = held.writes && !master.health.abandoned.is_empty();
        if let Some((_, lost_us)) = origin.twin.as_ref().filter(|twin| twin.0 == master.address)
            && self.in_doubt_until(server, *lost_us).is_some()
        {
            return Fate::Wait;
        }
        let lane = origin.lane.unwrap_or_else(|| self.sessions[session].lane());
        let backend = match own.iter().next() {
            None => self.lane_to(server, lane),
            Some(slot) => match self.route(slot, lane, origin.is_replica) {
                Destination::To(backend) => backend,
                Destination::Nowhere(_) => return Fate::Fail,
            },
        };
        self.reads_slots(session, &own);
        if !self.backends[backend].takes_requests() {
            return self.failover_deadline(backend).map_or(Fate::Fail, |_| Fate::Wait);
        }
        match must_wait {
            true => Fate::Wait,
            false if self.why_unsafe(&slots, held.writes).is_some() => Fate::Fail,
            false => Fate::Send(backend),
        }
    }

    /// The slots of a unit's keys or channels, by the present placement rules. A part of a fan-out
    /// has none.
    fn slots_of(&self, unit: &Unit, database: u16) -> SlotSet {
        let mut slots = SlotSet::default();
        if unit.iter().any(|(entry, _)| matches!(entry.kind, Kind::Fan { .. })) {
            return slots;
        }
        each_request(unit, &self.settings.limits, |id, request| {
            let mut keys = Vec::new();
            if id.command().route == Route::Publish {
                slots.insert(slots::slot(request.arg(1)));
            } else if command::keys(id, request, &mut keys).is_ok() {
                keys.retain(|key| !is_reserved(request.arg(*key as usize)));
                slots.extend(&self.routes.slots_in(database, id, request, &keys));
            }
        });
        slots
    }

    fn send_again(&mut self, session: SessionId, backend: BackendId, held: &Held) {
        let target = &mut self.backends[backend];
        if target.in_flight.is_empty() {
            // The server has not been silent for as long as the request has waited.
            target.times.begun_us = self.now_us;
        }
        let limits = self.settings.limits;
        if !matches!(held.unit[0].0.kind, Kind::Fan { .. }) {
            each_request(&held.unit, &limits, |id, request| {
                self.before_script(backend, id, request)
            });
        }
        // The client may have sent it for this request. Tracking too many keys is harmless.
        if self.backends[backend].role == Role::Tracker
            && self.tracked(session).is_some_and(|tracked| tracked.is_optin)
        {
            self.push_swallowed(backend, ids::CLIENT_CACHING, &[b"CLIENT", b"CACHING", b"YES"]);
        }
        let has_run = held.was_sent && !held.origin.is_replica;
        let repeat = if has_run { Repeat::Resent } else { Repeat::Delayed };
        for (entry, bytes) in &held.unit {
            let mut entry = *entry;
            entry.repeat = entry.repeat.max(repeat);
            self.push(backend, entry, Body::Copy(bytes));
        }
        self.stats.shard.requests_resent += 1;
    }

    fn fail_held(&mut self, held: &Held) {
        let Origin { backend, errors, .. } = &*held.origin;
        for (entry, _) in &held.unit {
            let has_run = held.was_sent || entry.repeat == Repeat::Resent;
            let error = if has_run { &errors.sent } else { &errors.unsent };
            self.emit(Event::Unanswered { backend: *backend, entry: *entry, error: error.clone() });
        }
    }
}
