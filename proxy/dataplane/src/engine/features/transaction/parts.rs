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
//! read before the first round ([`crate::engine::core::routing::lending`]), so they may change
//! before EXEC.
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
use super::{Queued, Transaction, Transactions, listing};
use crate::command::{CommandId, ids};
use crate::engine::core::servers::health::command_of_exec;
use crate::engine::core::servers::requests::{EXEC, MULTI};
use crate::engine::core::servers::scripts::checks_differ;
use crate::engine::core::{Body, Core, Flow, InFlight, Kind, Location, Replies, Stall};
use crate::engine::features::transaction::division::{divide, refuse_queue, server_at, shares};
use crate::engine::features::transaction::exec::exec_nothing;
use crate::engine::features::transaction::scripts::QueuedScripts;
use crate::ids::{BackendId, SessionId};
use crate::resp::{encode, read};
use crate::slots::SlotSet;
use crate::topology::{Address, Process, Topology};
use codis_conventions::errors::ErrorClass;
use std::sync::Arc;

/// The parts of a transaction, from EXEC on.
#[derive(Debug)]
pub(super) struct Parts {
    parts: Vec<Part>,
    /// Which parts run each request that is queued for servers.
    runners: Vec<Runner>,
    round: Round,
    /// The topology by which it was divided.
    topology: Arc<Topology>,
    /// The part of the server with the watched keys.
    guard: Option<usize>,
}

/// The part of one server.
#[derive(Debug)]
struct Part {
    lease: BackendId,
    slots: SlotSet,
    /// See [`command_of_exec`].
    command: CommandId,
    /// The process that has answered EXEC.
    process: Process,
}

/// The servers' replies in the present round.
#[derive(Debug)]
enum Round {
    /// Whether each server has queued its part.
    Queuing(Replies<Result<(), Refusal>>),
    /// EXEC has been sent.
    Running(Replies),
}

/// Why a server has not queued its part.
#[derive(Debug)]
enum Refusal {
    /// It has refused a request with this error.
    Refused(String),
    /// The error text for its lost connection.
    Down(String),
}

/// Parts that run after their guard.
#[derive(Debug)]
pub(super) struct Guarded {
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
        match &self.round {
            Round::Queuing(replies) => replies.is_awaited(),
            Round::Running(replies) => replies.is_awaited(),
        }
    }
}

impl Transactions {
    /// Begins to run a transaction in parts. `only` is its server, if it has just one.
    pub(super) fn exec_apart(
        &mut self,
        core: &mut Core,
        session: SessionId,
        id: CommandId,
        transaction: Transaction,
        watcher: Option<BackendId>,
        only: Option<u16>,
    ) -> Flow {
        let flow = self.queue_parts(core, (session, id), transaction, watcher, only);
        if flow != Flow::Wait {
            self.end_watch(core, session);
        }
        flow
    }

    /// The first round.
    fn queue_parts(
        &mut self,
        core: &mut Core,
        (session, id): (SessionId, CommandId),
        transaction: Transaction,
        watcher: Option<BackendId>,
        only: Option<u16>,
    ) -> Flow {
        // The parts use other connections than the earlier requests.
        if core.wait_until_quiet(session).is_some() {
            return self.offer_exec_again(core, session, transaction);
        }
        match core.await_replacement(session, id) {
            Some(Flow::Wait) => return self.offer_exec_again(core, session, transaction),
            Some(failed) => return failed,
            None => {}
        }
        let guard = watcher.and_then(|watcher| server_at(core, watcher));
        let division = match divide(core, session, &transaction, guard, only) {
            Ok(division) => division,
            Err(Indivisible::Apart(one, other)) => {
                return refuse_queue(core, session, id, &transaction, (one, other), None);
            }
            Err(Indivisible::Nowhere(slot, reason)) => {
                return match core.no_route(session, id, slot, reason) {
                    Flow::Wait => self.offer_exec_again(core, session, transaction),
                    refused => refused,
                };
            }
        };
        let logins = division.servers_with_logins();
        let login = transaction.login;
        match logins.iter().find_map(|it| core.await_server_user(session, id, (*it, login))) {
            Some(Flow::Wait) => {
                core.end_loan(session);
                return self.offer_exec_again(core, session, transaction);
            }
            Some(refused) => return refused,
            None => {}
        }
        let login = (!logins.is_empty()).then(|| core.login_requests(session, login));
        let (mut shares, runners) = match core.lend_values(session, id, &division.plans) {
            Ok(lent) => shares(core, &transaction, division, lent, login.as_ref()),
            Err(Flow::Wait) => return self.offer_exec_again(core, session, transaction),
            Err(refused) => return refused,
        };
        if shares.iter().any(|share| core.await_master(session, share.server).is_some()) {
            core.end_loan(session);
            return self.offer_exec_again(core, session, transaction);
        }
        let guard = shares.iter().position(|share| Some(share.server) == guard);
        if let (Some(guard), Some((watched, _))) = (guard, self.watched(core, session)) {
            // It may have no other keys.
            shares[guard].slots.extend(&watched);
        }
        let parts = match connect_parts(core, session, &shares, watcher, guard) {
            Ok(parts) => parts,
            Err(text) => return core.fail(session, id, &text),
        };
        for (place, (part, share)) in parts.iter().zip(&shares).enumerate() {
            let login = login.as_ref().filter(|_| logins.contains(&share.server));
            core.backends[part.lease].multi.has_logins = login.is_some();
            if let Some(login) = login {
                // The logins after the scripts must succeed. Redis may omit the reply to one that
                // fails, so another reply follows.
                core.ask(part.lease, ids::AUTH, Kind::Swallow, &login.as_proxy);
                core.push_swallowed(part.lease, ids::PING, &[b"PING"]);
            }
            let is_own = |request: usize| runners[request].only_part() == Some(place);
            let scripts = QueuedScripts::prepare(core, (session, part.lease), &transaction, is_own);
            queue_share(core, session, part.lease, share, scripts);
        }
        if core.notes_cross_slots() {
            self.note_queue(core, session, &transaction);
        }
        let round = Round::Queuing(Replies::of(parts.len()));
        core.sessions[session].stall = Stall::Queuing;
        let topology = Arc::clone(&core.routes.topology);
        let parts = Some(Parts { parts, runners, round, topology, guard });
        self.offer_exec_again(core, session, Transaction { parts, ..transaction })
    }

    /// A server has queued or refused its part, or its connection was lost.
    #[cold]
    pub(crate) fn on_queued(
        &mut self,
        core: &mut Core,
        backend: BackendId,
        session: SessionId,
        reply: Result<&[u8], String>,
    ) {
        let words = core.backends.get_mut(backend).and_then(|server| server.multi.refused.take());
        let queued = reply.map_err(Refusal::Down).and_then(|reply| {
            match words.as_deref().or_else(|| read::error(reply)) {
                Some(words) => Err(Refusal::Refused(String::from_utf8_lossy(words).into_owned())),
                None => Ok(()),
            }
        });
        if let Some(Parts { parts, round: Round::Queuing(replies), .. }) = self.parts_of(session)
            && let Some(part) = parts.iter().position(|part| part.lease == backend)
            && replies.add(part as u16, queued)
        {
            core.make_resumable(session);
        }
    }

    /// The connection of a part is lost before it was queued. EXEC starts over when the master is
    /// replaced, because nothing has run.
    pub(crate) fn on_master_lost(
        &mut self,
        core: &mut Core,
        backend: BackendId,
        session: SessionId,
    ) {
        let parts = self.parts_of(session);
        if parts.is_some_and(|parts| parts.parts.iter().any(|part| part.lease == backend)) {
            core.note_loss(session, backend, &encode::error(&core.down_text(backend)));
            self.on_queued(core, backend, session, Ok(b"+QUEUED\r\n"));
        }
    }

    fn parts_of(&mut self, session: SessionId) -> Option<&mut Parts> {
        self.open.get_mut(&session)?.parts.as_mut()
    }

    /// Whether the session's transaction is queued at several servers.
    pub(crate) fn has_parts(&self, session: SessionId) -> bool {
        self.open.get(&session).is_some_and(|transaction| transaction.parts.is_some())
    }

    /// Whether a session waits for servers to queue their parts.
    pub(crate) fn is_queuing(&self, session: SessionId) -> bool {
        let parts = self.open.get(&session).and_then(|transaction| transaction.parts.as_ref());
        parts.is_some_and(Parts::are_awaited)
    }

    /// Forgets the parts that wait for their guards, after a panic.
    pub(crate) fn forget_guards(&mut self) {
        self.guards.clear();
    }

    /// Continues with EXEC after servers have queued their parts.
    pub(super) fn continue_parts(
        &mut self,
        core: &mut Core,
        session: SessionId,
        id: CommandId,
    ) -> Flow {
        let Some(parts) = self.parts_of(session) else { return Flow::Next };
        if parts.are_awaited() {
            core.sessions[session].stall = Stall::Queuing;
            return Flow::Wait;
        }
        if let Round::Queuing(replies) = &mut parts.round
            && let Some(refusal) = replies.take().into_iter().find_map(Result::err)
        {
            return match refusal {
                Refusal::Refused(words) => self.refuse_exec(core, session, &words),
                Refusal::Down(text) => {
                    self.discard_all(core, session);
                    core.fail(session, id, &text)
                }
            };
        }
        let in_place = self.are_in_place(core, session);
        let watched = self.watched(core, session);
        let parts = self.open.get_mut(&session).and_then(|transaction| transaction.parts.take());
        let (Some(parts), Some(transaction)) = (parts, self.end_transaction(core, session)) else {
            return Flow::Next;
        };
        match (in_place, watched) {
            (true, None) => self.run_parts(core, session, transaction, parts),
            (true, Some((_, Some(_)))) => {
                let flow = self.run_parts(core, session, transaction, parts);
                self.end_watch_by_exec(core, session);
                flow
            }
            // DISCARD ends the watch.
            (_, Some(_)) => {
                leave_parts(core, parts);
                self.end_watch(core, session);
                exec_nothing(core, session, id)
            }
            (false, None) => {
                leave_parts(core, parts);
                self.exec_queue(core, session, id, transaction)
            }
        }
    }

    /// Whether every part is queued at the server that has its keys now, with the right checks.
    fn are_in_place(&mut self, core: &mut Core, session: SessionId) -> bool {
        let now = &core.routes.topology;
        let has_script = self.open.get(&session).is_some_and(Transaction::runs_script);
        let is_outdated = |then: &Arc<Topology>| {
            then.placement != now.placement
                || has_script && !Arc::ptr_eq(then, now) && checks_differ(then, now)
        };
        if self.parts_of(session).is_some_and(|parts| is_outdated(&parts.topology)) {
            return false;
        }
        let parts = self.parts_of(session).into_iter().flat_map(|parts| &parts.parts);
        let parts: Vec<(BackendId, SlotSet)> = parts.map(|part| (part.lease, part.slots)).collect();
        parts.into_iter().all(|(lease, slots)| match core.routes.locate(&slots) {
            Location::At(server) => {
                let address = core.routes.address(server);
                core.leased(lease)
                    .is_some_and(|lease| lease.multi.queues && lease.address == address)
            }
            _ => false,
        })
    }

    /// Sends EXEC to all servers, or only to the guard if there is one.
    fn run_parts(
        &mut self,
        core: &mut Core,
        session: SessionId,
        mut transaction: Transaction,
        mut parts: Parts,
    ) -> Flow {
        for queued in &transaction.queue {
            if let Queued::Server { command, .. } = queued {
                core.command_stats(*command).calls += 1;
            }
        }
        transaction.note_flushes(core, session);
        let target = &mut core.sessions[session];
        let entry = target.entry(session, ids::EXEC, core.now_us);
        let (Kind::Reply { sequence, .. } | Kind::Silent { sequence, .. }) = entry.kind else {
            return Flow::Next;
        };
        target.stall = Stall::Exec;
        target.hold_invalidations();
        transaction.silent = matches!(entry.kind, Kind::Silent { .. });
        let guarded = Guarded { entry, database: transaction.database, others: Vec::new() };
        let sent = |(part, place): (&Part, u16)| (part.lease, place, part.command);
        let mut all = parts.parts.iter().zip(0..).map(sent);
        match parts.guard.and_then(|guard| all.clone().nth(guard)) {
            Some(guard) => {
                let others = all.filter(|part| *part != guard).map(|(lease, part, command)| {
                    let target = &mut core.backends[lease];
                    target.multi.promised = true;
                    Follower { lease, part, command, address: Address::clone(&target.address) }
                });
                let others = others.collect();
                exec_part(core, session, sequence, guard, &guarded);
                self.guards.insert(guard.0, Guarded { others, ..guarded });
            }
            None => all.by_ref().for_each(|part| {
                exec_part(core, session, sequence, part, &guarded);
                core.give_back(part.0);
            }),
        }
        parts.round = Round::Running(Replies::of(parts.parts.len()));
        transaction.parts = Some(parts);
        self.open.insert(session, transaction);
        Flow::Next
    }

    /// Runs the other parts of a transaction after the guard has run its part.
    pub(crate) fn run_followers(
        &mut self,
        core: &mut Core,
        guard: BackendId,
        session: SessionId,
        sequence: u32,
    ) {
        let Some(guarded) = self.guards.remove(&guard) else { return };
        let lost = release_guarded(core, session, sequence, &guarded, true);
        if let Some(Parts { round: Round::Running(replies), .. }) = self.parts_of(session) {
            lost.into_iter().for_each(|(part, error)| _ = replies.add(part, error));
        }
    }

    /// A server has run its part, or its connection was lost.
    #[cold]
    pub(crate) fn on_exec_part(
        &mut self,
        core: &mut Core,
        backend: BackendId,
        (session, sequence, part): (SessionId, u32, u16),
        reply: &[u8],
    ) {
        if elements(reply).is_some() {
            self.run_followers(core, backend, session, sequence);
        }
        if core.backends.get(backend).is_some_and(|it| it.multi.has_logins) && may_stay_user(reply)
        {
            core.fail_backend(backend, "it may still be logged in as the user of a script");
        }
        let guarded = self.guards.remove(&backend);
        if let Some(guarded) = &guarded {
            release_guarded(core, session, sequence, guarded, false);
        }
        let Some(Parts { parts, round: Round::Running(replies), .. }) = self.parts_of(session)
        else {
            return;
        };
        if let Some(source) = core.backends.get(backend) {
            parts[usize::from(part)].process = source.process;
        }
        // If the guard has not run its part, no server has.
        for follower in guarded.iter().flat_map(|guarded| &guarded.others) {
            replies.add(follower.part, reply.to_vec());
        }
        if !replies.add(part, reply.to_vec()) {
            return;
        }
        let replies = replies.take();
        let Some(mut transaction) = self.open.remove(&session) else { return };
        let Some(parts) = transaction.parts.take() else { return };
        let process = |runner: &Runner| match runner {
            Runner::One(part) => parts.parts[*part].process,
            _ => Process::default(),
        };
        let processes: Vec<Process> = parts.runners.iter().map(process).collect();
        let join_listing = |(command, database): (CommandId, u16), replies| {
            let slot = |key: &[u8]| parts.topology.placement.place(database.into(), key);
            let is_own = |part: usize, key: &[u8]| parts.parts[part].slots.contains(slot(key));
            listing::join(command, replies, is_own, &mut core.random)
        };
        let queue = (&transaction.queue[..], transaction.begins_in);
        let mut outcome = join(parts.runners, replies, queue, join_listing);
        if let Ok(elements) = &mut outcome {
            transaction.tag_cursors(core, elements, |request| processes[request]);
        }
        core.command_stats(ids::EXEC).calls += u64::from(outcome.is_ok());
        self.answer_exec(core, session, sequence, transaction, outcome);
    }
}

/// Whether the reply to EXEC of a part with logins leaves the last one in doubt. A reply that
/// nobody has read is empty. Redis 8 omits a failed login, so its reply ends in a timeout.
fn may_stay_user(reply: &[u8]) -> bool {
    let is_refused = |element: &[u8]| element.starts_with(b"-WRONGPASS");
    reply == b"*0\r\n" || read::elements(reply).is_some_and(|mut all| all.any(is_refused))
}

/// Gets a connection for each share. The guard's share uses the watching connection.
fn connect_parts(
    core: &mut Core,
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
                core.backends[watcher].lease.slots = slots;
                Ok(watcher)
            }
            None => core.own_connection(session, share.server, slots),
        };
        match lease {
            Ok(lease) => {
                let commands = share.requests.iter().map(|(command, _)| *command);
                let command = command_of_exec(commands);
                parts.push(Part { lease, slots, command, process: Process::default() });
            }
            Err(text) => {
                let taken = parts.iter().map(|part| part.lease);
                taken
                    .filter(|lease| Some(*lease) != watcher)
                    .for_each(|lease| core.give_back(lease));
                return Err(text);
            }
        }
    }
    Ok(parts)
}

/// Sends a part to its server, which queues it.
fn queue_share(
    core: &mut Core,
    session: SessionId,
    lease: BackendId,
    share: &Share,
    mut scripts: QueuedScripts,
) {
    let database = core.sessions[session].database;
    core.select_on(lease, database);
    core.push_caching(session, lease);
    let kind = |is_last| if is_last { Kind::Queued { session } } else { Kind::Swallow };
    core.ask(lease, ids::MULTI, kind(share.requests.is_empty()), MULTI);
    let mut start = 0;
    for (place, (command, end)) in share.requests.iter().enumerate() {
        let replaced = scripts.replaced(*command);
        let bytes = replaced.as_deref().unwrap_or(&share.bytes[start..*end]);
        core.ask(lease, *command, kind(place + 1 == share.requests.len()), bytes);
        start = *end;
    }
    let target = &mut core.backends[lease];
    (target.multi.queues, target.multi.refused) = (true, None);
}

/// Sends EXEC to a server that has queued its part.
fn exec_part(
    core: &mut Core,
    session: SessionId,
    sequence: u32,
    (lease, part, command): (BackendId, u16, CommandId),
    Guarded { entry, database, .. }: &Guarded,
) {
    // The server has replied to the requests themselves. So this entry tells how long it can be
    // silent.
    let entry = InFlight::exec_part(command, (session, sequence, part), entry);
    core.push(lease, entry, Body::Copy(EXEC));
    let target = &mut core.backends[lease];
    (target.multi.queues, target.multi.promised) = (false, false);
    if *database != target.database {
        // Select the previous database again.
        let number = target.database.to_string();
        core.push_swallowed(lease, ids::SELECT, &[b"SELECT", number.as_bytes()]);
    }
}

/// Runs the other parts after the guard has replied, or discards them. Returns the parts whose
/// connections are lost, with the error for each.
fn release_guarded(
    core: &mut Core,
    session: SessionId,
    sequence: u32,
    guarded: &Guarded,
    runs: bool,
) -> Vec<(u16, Vec<u8>)> {
    let mut lost = Vec::new();
    for Follower { lease, part, command, address } in &guarded.others {
        let promised = core.backends.get(*lease).is_some_and(|target| target.multi.promised);
        match (promised, runs) {
            (false, _) => {
                lost.push((*part, encode::error(&ErrorClass::PartNotRun.text(address, ""))));
                continue;
            }
            (true, true) => {
                exec_part(core, session, sequence, (*lease, *part, *command), guarded);
            }
            (true, false) => {
                let target = &mut core.backends[*lease];
                (target.multi.queues, target.multi.promised) = (false, false);
                core.push_swallowed(*lease, ids::DISCARD, &[b"DISCARD"]);
            }
        }
        core.give_back(*lease);
    }
    lost
}

/// Discards parts that are not to run.
pub(super) fn leave_parts(core: &mut Core, parts: Parts) {
    let Round::Queuing(_) = parts.round else { return };
    for (place, Part { lease, .. }) in parts.parts.iter().enumerate() {
        // A connection that was lost and made again has queued nothing.
        if let Some(server) = core.leased(*lease).filter(|server| server.multi.queues) {
            server.multi.queues = false;
            core.push_swallowed(*lease, ids::DISCARD, &[b"DISCARD"]);
        }
        // The guard's connection belongs to the watch.
        if Some(place) != parts.guard {
            core.give_back(*lease);
        }
    }
}
