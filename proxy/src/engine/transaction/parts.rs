//! A transaction whose keys are on several servers. Each server runs its part as a separate
//! transaction.
//!
//! No part runs before every server has queued its part. So there are two rounds, on connections
//! that are dedicated to the session. In the first round, MULTI and the requests go to each server,
//! which only queues them. If a server refuses a request or is down, nothing runs anywhere. In the
//! second round, EXEC goes to all servers in one turn. If a slot has moved to another server
//! between the two rounds, the queued requests are discarded and EXEC starts over.
//!
//! Commands such as SUNION may need values of other servers than the one that runs them. These are
//! read before the first round ([`crate::engine::routing::lending`]), so they may change before
//! EXEC.
//!
//! If keys are watched, their server is the *guard*. It gets EXEC first. The others get EXEC after
//! the guard has run its part, or DISCARD if a key has changed. This continues even if the client
//! disconnects, and slots that leave their servers wait for it.
//!
//! There are two differences from a transaction on one server. Other clients may see one part
//! before the other. And a server that is lost after EXEC was sent may or may not have run its
//! part. Its replies say so, and the other parts have run.

use super::division::{Indivisible, Runner, Share, join};
use super::exec::elements;
use super::{Queued, Transaction};
use crate::command::{CommandId, ids};
use crate::engine::Engine;
use crate::engine::connections::backend::Body;
use crate::engine::connections::in_flight::{InFlight, Kind};
use crate::engine::connections::session::{Flow, Session, Stall};
use crate::engine::routing::keys::Meeting;
use crate::engine::servers::requests::{EXEC, MULTI};
use crate::ids::{BackendId, SessionId};
use crate::resp::{read, write};
use crate::slots::SlotSet;
use crate::topology::Address;
use ahash::AHashMap;
use codis_state::placement::Placement;
use std::sync::Arc;

/// The parts of a transaction, from EXEC on.
#[derive(Debug)]
pub(super) struct Parts {
    parts: Vec<Part>,
    /// Which parts run each request that is queued for servers.
    runners: Vec<Runner>,
    /// How many servers have not replied in this round.
    missing: usize,
    /// EXEC has been sent.
    runs: bool,
    /// The placement rules by which it was divided.
    placement: Arc<Placement>,
    /// The part of the server with the watched keys.
    guard: Option<usize>,
}

/// The part of one server.
#[derive(Debug)]
struct Part {
    lease: BackendId,
    slots: SlotSet,
    /// See [`Engine::command_of_exec`].
    command: CommandId,
    /// Why the transaction cannot run.
    refusal: Option<String>,
    /// The reply to EXEC.
    reply: Vec<u8>,
}

/// Parts that run after their guard, by the guard's connection.
#[derive(Debug, Default)]
pub(in crate::engine) struct Guards(AHashMap<BackendId, Guarded>);

#[derive(Debug)]
struct Guarded {
    /// The in-flight entry for EXEC.
    entry: InFlight,
    /// The database that is selected after the parts have run.
    database: u16,
    others: Vec<Follower>,
}

/// A part that runs after the guard's part.
#[derive(Debug)]
struct Follower {
    lease: BackendId,
    /// Its index among the parts.
    part: u16,
    command: CommandId,
    /// The server's address, for errors after its connection is gone.
    address: Address,
}

impl Parts {
    /// Whether any server has not replied yet.
    pub(super) fn are_awaited(&self) -> bool {
        self.missing > 0
    }
}

impl Engine {
    /// Begins to run a transaction whose keys are on several servers.
    pub(super) fn exec_apart(
        &mut self,
        session: SessionId,
        id: CommandId,
        transaction: Transaction,
        watcher: Option<BackendId>,
    ) -> Flow {
        // The parts use other connections than the earlier requests.
        if self.wait_until_quiet(session).is_some() {
            return self.offer_exec_again(session, transaction);
        }
        let guard = watcher.and_then(|watcher| self.server_at(watcher));
        let division = match self.divide(session, &transaction, guard) {
            Ok(division) => division,
            Err(Indivisible::Apart(one, other)) => {
                return self.refuse_queue(session, id, &transaction, (one, other), None);
            }
            Err(Indivisible::Nowhere(slot, reason)) => {
                return match self.no_route(session, id, slot, reason) {
                    Flow::Wait => self.offer_exec_again(session, transaction),
                    refused => refused,
                };
            }
        };
        let (mut shares, runners) = match self.lend_values(session, id, &division.plans) {
            Ok(lent) => self.shares(&transaction, division, lent),
            Err(Flow::Wait) => return self.offer_exec_again(session, transaction),
            Err(refused) => return refused,
        };
        let guard = shares.iter().position(|share| Some(share.server) == guard);
        if let (Some(guard), Some((watched, _))) = (guard, self.watched(session)) {
            // It may have no other keys.
            shares[guard].slots.extend(&watched);
        }
        let parts = match self.connect_parts(session, &shares, watcher, guard) {
            Ok(parts) => parts,
            Err(text) => return self.fail(session, id, &text),
        };
        for (part, share) in parts.iter().zip(&shares) {
            self.load_queued_scripts(part.lease, &transaction);
            self.queue_share(session, part.lease, share);
        }
        if self.notes_cross_slots() {
            self.note_queue(session, &transaction);
        }
        let missing = parts.len();
        self.sessions[session].stall = Stall::Queuing;
        let placement = Arc::clone(&self.routes.topology.placement);
        let parts = Parts { parts, runners, missing, runs: false, placement, guard };
        let parts = Some(parts);
        self.offer_exec_again(session, Transaction { parts, ..transaction })
    }

    /// Gets a connection for each share. The guard's share uses the watching connection.
    fn connect_parts(
        &mut self,
        session: SessionId,
        shares: &[Share],
        watcher: Option<BackendId>,
        guard: Option<usize>,
    ) -> Result<Vec<Part>, String> {
        let mut parts: Vec<Part> = Vec::with_capacity(shares.len());
        for (place, share) in shares.iter().enumerate() {
            let slots = share.slots;
            let lease = match watcher.filter(|_| Some(place) == guard) {
                Some(watcher) => {
                    self.backends[watcher].slots = slots;
                    Ok(watcher)
                }
                None => self.own_connection(session, share.server, slots),
            };
            match lease {
                Ok(lease) => {
                    let commands = share.requests.iter().map(|(command, _)| *command);
                    let command = Self::command_of_exec(commands);
                    parts.push(Part { lease, slots, command, refusal: None, reply: Vec::new() });
                }
                Err(text) => {
                    let taken = parts.iter().map(|part| part.lease);
                    taken
                        .filter(|lease| Some(*lease) != watcher)
                        .for_each(|lease| self.give_back(lease));
                    return Err(text);
                }
            }
        }
        Ok(parts)
    }

    /// Sends a part to its server, which queues it.
    fn queue_share(&mut self, session: SessionId, lease: BackendId, share: &Share) {
        let database = self.sessions[session].database;
        self.select_on(lease, database);
        self.push_caching(lease);
        let now_us = self.now_us;
        let entry = |command, is_last| match is_last {
            true => InFlight::queued(command, session, now_us),
            false => InFlight::swallow(command, now_us),
        };
        self.push(lease, entry(ids::MULTI, share.requests.is_empty()), Body::Copy(MULTI));
        let mut start = 0;
        for (place, (command, end)) in share.requests.iter().enumerate() {
            let entry = entry(*command, place + 1 == share.requests.len());
            self.push(lease, entry, Body::Copy(&share.bytes[start..*end]));
            start = *end;
        }
        let target = &mut self.backends[lease];
        (target.queues, target.refused) = (true, None);
    }

    /// A server has queued or refused its part, or its connection was lost.
    #[cold]
    pub(in crate::engine) fn on_queued(
        &mut self,
        backend: BackendId,
        session: SessionId,
        reply: Result<&[u8], String>,
    ) {
        let words = self.backends.get_mut(backend).and_then(|server| server.refused.take());
        let refusal = match reply {
            Err(lost) => Some(lost),
            Ok(reply) => {
                let last = read::error(reply).map(Box::from);
                let because = |words: Box<[u8]>| {
                    let words = String::from_utf8_lossy(&words).into_owned();
                    format!("EXECABORT Transaction discarded because of: {words}")
                };
                words.or(last).map(because)
            }
        };
        let parts = self.parts_of(session).filter(|parts| !parts.runs);
        let Some(parts) = parts else { return };
        let Some(part) = parts.parts.iter_mut().find(|part| part.lease == backend) else { return };
        part.refusal = refusal;
        parts.missing -= 1;
        if parts.missing == 0 {
            self.make_resumable(session);
        }
    }

    fn parts_of(&mut self, session: SessionId) -> Option<&mut Parts> {
        let own = self.sessions.get_mut(session)?.own.as_mut()?;
        own.transaction.as_mut()?.parts.as_mut()
    }

    /// Whether the session's transaction is queued at several servers.
    pub(in crate::engine) fn has_parts(&self, session: &Session) -> bool {
        let transaction = session.own.as_ref().and_then(|own| own.transaction.as_ref());
        transaction.is_some_and(|transaction| transaction.parts.is_some())
    }

    /// Whether a session waits for servers to queue their parts.
    pub(in crate::engine) fn is_queuing(&self, session: &Session) -> bool {
        let own = session.own.as_ref();
        let parts = own.and_then(|own| own.transaction.as_ref()?.parts.as_ref());
        parts.is_some_and(Parts::are_awaited)
    }

    /// Continues with EXEC after servers have queued their parts.
    pub(super) fn continue_parts(&mut self, session: SessionId, id: CommandId) -> Flow {
        let Some(parts) = self.parts_of(session) else { return Flow::Next };
        if parts.are_awaited() {
            self.sessions[session].stall = Stall::Queuing;
            return Flow::Wait;
        }
        if let Some(refusal) = parts.parts.iter_mut().find_map(|part| part.refusal.take()) {
            self.end_transaction(session);
            self.end_watch(session);
            return match refusal.starts_with("EXECABORT") {
                true => self.reject(session, id, &refusal),
                false => self.fail(session, id, &refusal),
            };
        }
        let in_place = self.are_in_place(session);
        let watched = self.watched(session);
        let own = self.sessions[session].own_mut();
        let parts = own.transaction.as_mut().and_then(|transaction| transaction.parts.take());
        let (Some(parts), Some(transaction)) = (parts, self.end_transaction(session)) else {
            return Flow::Next;
        };
        match (in_place, watched) {
            (true, None) => self.run_parts(session, transaction, parts),
            (true, Some((_, Some(_)))) => {
                let flow = self.run_parts(session, transaction, parts);
                self.end_watch_by_exec(session);
                flow
            }
            // DISCARD ends the watch.
            (_, Some(_)) => {
                self.leave_parts(parts);
                self.end_watch(session);
                self.exec_nothing(session, id)
            }
            (false, None) => {
                self.leave_parts(parts);
                self.exec_queue(session, id, transaction)
            }
        }
    }

    /// Whether every part is queued at the server that has its keys now.
    fn are_in_place(&mut self, session: SessionId) -> bool {
        let placement = Arc::clone(&self.routes.topology.placement);
        if self.parts_of(session).is_some_and(|parts| parts.placement != placement) {
            return false;
        }
        let parts = self.parts_of(session).into_iter().flat_map(|parts| &parts.parts);
        let parts: Vec<(BackendId, SlotSet)> = parts.map(|part| (part.lease, part.slots)).collect();
        parts.into_iter().all(|(lease, slots)| match self.routes.meeting(&slots) {
            Meeting::At(server) => {
                let address = self.routes.address(server);
                self.leased(lease).is_some_and(|lease| lease.queues && lease.address == address)
            }
            _ => false,
        })
    }

    /// Sends EXEC to all servers, or only to the guard if there is one.
    fn run_parts(
        &mut self,
        session: SessionId,
        mut transaction: Transaction,
        mut parts: Parts,
    ) -> Flow {
        for queued in &transaction.queue {
            if let Queued::Server { command, .. } = queued {
                self.command_stats(*command).calls += 1;
            }
        }
        let target = &mut self.sessions[session];
        let entry = target.entry(session, ids::EXEC, self.now_us);
        let (Kind::Reply { sequence, .. } | Kind::Silent { sequence, .. }) = entry.kind else {
            return Flow::Next;
        };
        target.stall = Stall::Exec;
        target.own_mut().replay.silent = matches!(entry.kind, Kind::Silent { .. });
        let guarded = Guarded { entry, database: transaction.database, others: Vec::new() };
        let sent = |(part, place): (&Part, u16)| (part.lease, place, part.command);
        let mut all = parts.parts.iter().zip(0..).map(sent);
        match parts.guard.and_then(|guard| all.clone().nth(guard)) {
            Some(guard) => {
                let others = all.filter(|part| *part != guard).map(|(lease, part, command)| {
                    let target = &mut self.backends[lease];
                    target.promised = true;
                    Follower { lease, part, command, address: Address::clone(&target.address) }
                });
                let others = others.collect();
                self.exec_part(session, sequence, guard, &guarded);
                self.guards.0.insert(guard.0, Guarded { others, ..guarded });
            }
            None => all.by_ref().for_each(|part| {
                self.exec_part(session, sequence, part, &guarded);
                self.give_back(part.0);
            }),
        }
        (parts.missing, parts.runs) = (parts.parts.len(), true);
        transaction.parts = Some(parts);
        self.sessions[session].own_mut().transaction = Some(transaction);
        Flow::Next
    }

    /// Sends EXEC to a server that has queued its part.
    fn exec_part(
        &mut self,
        session: SessionId,
        sequence: u32,
        (lease, part, command): (BackendId, u16, CommandId),
        Guarded { entry, database, .. }: &Guarded,
    ) {
        // The server has replied to the requests themselves. So this entry tells how long it can be
        // silent.
        let entry = InFlight::exec_part(command, (session, sequence, part), entry);
        self.push(lease, entry, Body::Copy(EXEC));
        let target = &mut self.backends[lease];
        (target.queues, target.promised) = (false, false);
        if *database != target.database {
            // Select the previous database again.
            let number = target.database.to_string();
            self.push_swallowed(lease, ids::SELECT, &[b"SELECT", number.as_bytes()]);
        }
    }

    /// Runs the other parts after the guard has replied, or discards them. Returns the parts whose
    /// connections are lost, with the error for each.
    fn release_guarded(
        &mut self,
        session: SessionId,
        sequence: u32,
        guarded: &Guarded,
        runs: bool,
    ) -> Vec<(u16, Vec<u8>)> {
        let mut lost = Vec::new();
        for Follower { lease, part, command, address } in &guarded.others {
            let promised = self.backends.get(*lease).is_some_and(|target| target.promised);
            match (promised, runs) {
                (false, _) => {
                    let text = format!(
                        "ERR backend {address}: connection lost before it ran its part of the \
                         transaction"
                    );
                    let mut error = Vec::new();
                    write::error(&mut error, &text);
                    lost.push((*part, error));
                    continue;
                }
                (true, true) => {
                    self.exec_part(session, sequence, (*lease, *part, *command), guarded);
                }
                (true, false) => {
                    let target = &mut self.backends[*lease];
                    (target.queues, target.promised) = (false, false);
                    self.push_swallowed(*lease, ids::DISCARD, &[b"DISCARD"]);
                }
            }
            self.give_back(*lease);
        }
        lost
    }

    /// Runs the other parts of a transaction after the guard has run its part.
    pub(in crate::engine) fn let_others_run(
        &mut self,
        guard: BackendId,
        session: SessionId,
        sequence: u32,
    ) {
        let Some(guarded) = self.guards.0.remove(&guard) else { return };
        let lost = self.release_guarded(session, sequence, &guarded, true);
        let Some(parts) = self.parts_of(session) else { return };
        for (part, error) in lost {
            parts.parts[usize::from(part)].reply = error;
            parts.missing -= 1;
        }
    }

    /// A server has run its part, or its connection was lost.
    #[cold]
    pub(in crate::engine) fn on_exec_part(
        &mut self,
        backend: BackendId,
        (session, sequence, part): (SessionId, u32, u16),
        reply: &[u8],
    ) {
        if elements(reply).is_some() {
            self.let_others_run(backend, session, sequence);
        }
        let guarded = self.guards.0.remove(&backend);
        if let Some(guarded) = &guarded {
            self.release_guarded(session, sequence, guarded, false);
        }
        let Some(parts) = self.parts_of(session) else { return };
        parts.parts[usize::from(part)].reply = reply.to_vec();
        parts.missing -= 1;
        if guarded.is_some() {
            // The guard has not run its part, so no server has.
            parts.parts.iter_mut().for_each(|part| part.reply = reply.to_vec());
            parts.missing = 0;
        }
        if parts.missing > 0 {
            return;
        }
        let own = self.sessions[session].own_mut();
        let Some(mut transaction) = own.transaction.take() else { return };
        let Some(parts) = transaction.parts.take() else { return };
        let pushes = std::mem::take(&mut transaction.pushes);
        let replies = parts.parts.into_iter().map(|part| part.reply).collect();
        match join(parts.runners, replies, &transaction.queue) {
            Ok(elements) => {
                self.command_stats(ids::EXEC).calls += 1;
                self.answer_exec(session, sequence, transaction, elements);
            }
            Err(error) => {
                let silent = std::mem::take(&mut self.sessions[session].own_mut().replay.silent);
                // A null reply means that a watched key has changed.
                self.command_stats(ids::EXEC).errors += u64::from(error.starts_with(b"-"));
                self.deliver(session, sequence, if silent { b"" } else { &error });
                self.make_resumable(session);
            }
        }
        pushes.iter().for_each(|push| self.push_to_session(session, push));
    }

    /// Discards parts that are not to run.
    pub(super) fn leave_parts(&mut self, parts: Parts) {
        for (place, Part { lease, .. }) in parts.parts.iter().enumerate().filter(|_| !parts.runs) {
            // A connection that was lost and made again has queued nothing.
            if let Some(server) = self.leased(*lease).filter(|server| server.queues) {
                server.queues = false;
                self.push_swallowed(*lease, ids::DISCARD, &[b"DISCARD"]);
            }
            // The guard's connection belongs to the watch.
            if Some(place) != parts.guard {
                self.give_back(*lease);
            }
        }
    }
}
