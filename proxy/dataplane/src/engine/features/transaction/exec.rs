//! EXEC: the queue is sent as one piece, and the replies come back as one.

use super::scripts::{QueuedScripts, admit_scripts};
use super::{Later, Queued, Replay, Step, Transaction, Transactions, spanning};
use crate::command::{CommandId, ids};
use crate::config;
use crate::engine::core::servers::health::{command_of_exec, may_take_long};
use crate::engine::core::servers::requests::{EXEC, MULTI};
use crate::engine::core::servers::scripts::Obstacle;
use crate::engine::core::{Body, Core, Destination, Flags, Flow, Kind, Location, Login, Stall};
use crate::engine::features::transaction::division::refuse_queue;
use crate::engine::features::transaction::queue::{refusal_of_queue, refuse_queued_sort};
use crate::engine::features::transaction::{deny, slots_of};
use crate::ids::{BackendId, SessionId};
use crate::resp::reply::{Scan, Scanner};
use crate::resp::write;
use crate::slots::SlotSet;
use std::collections::VecDeque;

/// The elements of an array; `None` for any other reply.
pub(super) fn elements(reply: &[u8]) -> Option<Vec<Vec<u8>>> {
    let rest = reply.strip_prefix(b"*")?;
    let end = memchr::memchr(b'\n', rest)?;
    if rest[0] == b'-' {
        return None;
    }
    let mut rest = &rest[end + 1..];
    let mut elements = Vec::new();
    while !rest.is_empty() {
        let Ok(Scan::End(end)) = Scanner::default().scan(rest) else { break };
        elements.push(rest[..end].to_vec());
        rest = &rest[end..];
    }
    Some(elements)
}

impl Transactions {
    pub(super) fn exec(&mut self, core: &mut Core, session: SessionId, id: CommandId) -> Flow {
        if let Some(flow) = core.continue_loan(session, id) {
            return flow;
        }
        let Some(transaction) = self.open.get_mut(&session) else {
            return deny(core, session, id, "ERR EXEC without MULTI");
        };
        if transaction.aborted {
            let text = "EXECABORT Transaction discarded because of previous errors.";
            return self.abort_exec(core, session, text);
        }
        if transaction.parts.is_some() {
            return self.continue_parts(core, session, id);
        }
        let watches = self.watched_slots(session).is_some();
        if watches && let Some(flow) = core.wait_until_quiet(session) {
            return flow;
        }
        let Some(transaction) = self.end_transaction(core, session) else { return Flow::Next };
        let flow = self.exec_queue(core, session, id, transaction);
        if flow != Flow::Wait {
            // Values that were read for it may not be needed any more.
            core.end_loan(session);
        }
        flow
    }

    /// Replies that nothing of the transaction has run, for this reason.
    pub(crate) fn refuse_exec(
        &mut self,
        core: &mut Core,
        session: SessionId,
        reason: &str,
    ) -> Flow {
        self.abort_exec(
            core,
            session,
            &format!("EXECABORT Transaction discarded because of: {reason}"),
        )
    }

    fn abort_exec(&mut self, core: &mut Core, session: SessionId, text: &str) -> Flow {
        self.discard_all(core, session);
        deny(core, session, ids::EXEC, text)
    }

    pub(super) fn exec_queue(
        &mut self,
        core: &mut Core,
        session: SessionId,
        id: CommandId,
        mut transaction: Transaction,
    ) -> Flow {
        if let Some(text) = refusal_of_queue(core, &transaction) {
            return self.refuse_exec(core, session, &text);
        }
        if let Some(flow) = refuse_queued_sort(core, session, id, &transaction) {
            self.end_watch(core, session);
            return flow;
        }
        let watched = self.watched(core, session);
        let mut slots = slots_of(core, &transaction);
        let watcher = match &watched {
            Some((_, None)) => {
                self.end_watch(core, session);
                return exec_nothing(core, session, id);
            }
            Some((watched, Some(lease))) => {
                slots.extend(watched);
                Some(*lease)
            }
            None => None,
        };
        if transaction.runs_script() {
            match admit_scripts(core, session, &transaction, &slots) {
                Ok(login) => transaction.login = login,
                Err(Obstacle::Passing) => {
                    core.wait_for_script(session, id);
                    return self.offer_exec_again(core, session, transaction);
                }
                Err(Obstacle::Refusal(text)) => return self.refuse_exec(core, session, &text),
            }
        }
        let location = core.routes.locate(&slots);
        let restricts = transaction.login != Login::Proxy;
        // Its other requests are not confined.
        let as_user = transaction.login == Login::User
            && watcher.is_none()
            && matches!(location, Location::At(_))
            && transaction.is_sent_unchanged()
            && core.has_same_rights_at_servers(session);
        if core.change_login(session, if as_user { Login::User } else { Login::Proxy }).is_some() {
            return self.offer_exec_again(core, session, transaction);
        }
        if slots.is_empty() {
            if transaction.has_keyless {
                return core.refuse_nowhere(session, id);
            }
            return self.exec_without_server(core, session, id, transaction);
        }
        let found = match location {
            Location::At(server) if restricts && !as_user => {
                return self.exec_apart(core, session, id, transaction, watcher, Some(server));
            }
            Location::At(_) => connection_for(core, session, id, &slots, watcher),
            Location::Nowhere(slot, reason) => Err(core.no_route(session, id, slot, reason)),
            Location::Apart(one, other) => {
                return self.exec_on_several(core, session, id, transaction, watcher, (one, other));
            }
        };
        let found = found.and_then(|backend| {
            if restricts && let Some(flow) = core.await_login(session, id, backend) {
                return Err(flow);
            }
            let mut own = [backend];
            core.keep_apart(session, id, transaction.bytes.len(), &mut own).map(|()| own[0])
        });
        match found {
            Ok(backend) => {
                let is_noted = match slots.only() {
                    None => core.notes_cross_slots(),
                    Some(_) => core.notes_joined_keys() && self.is_joined(session, &transaction),
                };
                if is_noted {
                    self.note_queue(core, session, &transaction);
                }
                core.reads_slots(session, &slots);
                transaction.note_flushes(core, session);
                if watcher.is_some() {
                    let command = transaction.commands().max_by_key(|id| may_take_long(*id));
                    core.measure_watched((session, backend), command.unwrap_or(id), |core| {
                        self.send_queue(core, session, backend, transaction);
                    });
                } else {
                    self.send_queue(core, session, backend, transaction);
                }
                self.end_watch_by_exec(core, session);
                if core.takes_several_connections(&slots) {
                    core.wait_for_answer(session);
                }
                Flow::Next
            }
            Err(Flow::Wait) => self.offer_exec_again(core, session, transaction),
            Err(flow) => {
                self.end_watch(core, session);
                flow
            }
        }
    }

    /// Runs a transaction whose slots are on several masters, if the settings allow that. `apart`
    /// are slots on two of them.
    fn exec_on_several(
        &mut self,
        core: &mut Core,
        session: SessionId,
        id: CommandId,
        transaction: Transaction,
        watcher: Option<BackendId>,
        apart: (u16, u16),
    ) -> Flow {
        let flow = match self.obstacle(core, session, &transaction, apart) {
            None => return self.exec_apart(core, session, id, transaction, watcher, None),
            Some(spanning::Obstacle::Everywhere(command)) => {
                let text = format!(
                    "ERR {} concerns every server, so the transaction could not be atomic: send \
                     it outside of the transaction, or set transactions to split",
                    command.command().name.to_uppercase()
                );
                core.reject(session, id, &text)
            }
            Some(spanning::Obstacle::Apart(one, other)) => {
                let is_default = core.settings.config.transactions == config::Transactions::Auto;
                let why = is_default.then_some(spanning::NOT_ATOMIC);
                refuse_queue(core, session, id, &transaction, (one, other), why)
            }
        };
        self.end_watch(core, session);
        flow
    }

    /// Keeps the queued requests, because EXEC has to wait and will be offered again.
    pub(super) fn offer_exec_again(
        &mut self,
        core: &mut Core,
        session: SessionId,
        transaction: Transaction,
    ) -> Flow {
        core.sessions[session].flags.insert(Flags::MULTI);
        self.open.insert(session, transaction);
        Flow::Wait
    }

    /// Sends MULTI, the requests for the server and EXEC as one piece.
    fn send_queue(
        &mut self,
        core: &mut Core,
        session: SessionId,
        backend: BackendId,
        transaction: Transaction,
    ) {
        let database = core.sessions[session].database;
        let mut scripts = QueuedScripts::prepare(core, (session, backend), &transaction, |_| true);
        core.push_caching(session, backend);
        core.ask(backend, ids::MULTI, Kind::Swallow, MULTI);
        let mut start = 0;
        let mut moves = false;
        for queued in &transaction.queue {
            match *queued {
                Queued::Server { command, end } => {
                    let replaced = scripts.replaced(command);
                    let bytes = replaced.as_deref().unwrap_or(&transaction.bytes[start..end]);
                    core.ask(backend, command, Kind::Swallow, bytes);
                    core.command_stats(command).calls += 1;
                    start = end;
                }
                Queued::Select { database } => {
                    moves = true;
                    let number = database.to_string();
                    core.push_swallowed(backend, ids::MULTI, &[b"SELECT", number.as_bytes()]);
                }
                Queued::After(_) | Queued::Refused(_) => {}
            }
        }
        self.send_exec(core, session, backend, transaction);
        if moves {
            let number = database.to_string();
            core.push_swallowed(backend, ids::SELECT, &[b"SELECT", number.as_bytes()]);
        }
    }

    fn send_exec(
        &mut self,
        core: &mut Core,
        session: SessionId,
        backend: BackendId,
        transaction: Transaction,
    ) {
        let command = command_of_exec(transaction.commands());
        let waits = core.backends[backend].write_acks.replicas > 0;
        let target = &mut core.sessions[session];
        let mut entry = target.entry(session, ids::EXEC, core.now_us);
        // Redis answers a part of a large transaction before it has read the rest. So a command
        // that takes long may be in flight under EXEC alone. And only this command tells that a
        // transaction does not have to wait for replicas.
        entry.command = command;
        let is_whole = transaction.requests == transaction.queue.len()
            && transaction.walks.is_empty()
            && !(transaction.has_keyless && transaction.commands().any(|id| id == ids::FLUSHALL));
        match entry.kind {
            // The reply is dropped as it arrives.
            Kind::Silent { .. } if command == ids::EXEC && is_whole => {}
            Kind::Reply { session, sequence } if is_whole => {
                entry.kind = Kind::Whole { session, sequence };
                if waits {
                    // A message that a key has changed must not overtake the reply.
                    target.on_reply_in_parts(sequence);
                }
            }
            Kind::Reply { session, sequence } | Kind::Silent { session, sequence } => {
                // The proxy completes the reply.
                let silent = matches!(entry.kind, Kind::Silent { .. });
                self.open.insert(session, Transaction { silent, ..transaction });
                target.hold_invalidations();
                target.stall = Stall::Exec;
                entry.kind = Kind::Exec { session, sequence };
            }
            _ => {}
        }
        core.push(backend, entry, Body::Copy(EXEC));
    }

    /// Handles the server's reply to EXEC when the proxy completes it.
    #[cold]
    pub(crate) fn on_exec(
        &mut self,
        core: &mut Core,
        backend: BackendId,
        (session, sequence): (SessionId, u32),
        reply: &[u8],
    ) {
        let Some(transaction) = self.open.remove(&session) else {
            return core.deliver(session, sequence, b"");
        };
        let mut outcome = elements(reply).ok_or_else(|| reply.to_vec());
        if let Ok(elements) = &mut outcome {
            transaction.tag_cursors(core, elements, |_| core.backends[backend].process);
        }
        self.answer_exec(core, session, sequence, transaction, outcome);
    }

    /// Replies to EXEC with the servers' replies to the queued requests. Without them, the reply is
    /// an error, or null because a watched key has changed.
    pub(super) fn answer_exec(
        &mut self,
        core: &mut Core,
        session: SessionId,
        sequence: u32,
        transaction: Transaction,
        outcome: Result<Vec<Vec<u8>>, Vec<u8>>,
    ) {
        let silent = transaction.silent;
        let reply = match outcome {
            Ok(elements) => self.prepare_replay(core, session, transaction, elements),
            Err(reply) => {
                core.command_stats(ids::EXEC).errors += u64::from(reply.starts_with(b"-"));
                reply
            }
        };
        core.deliver(session, sequence, if silent { b"" } else { &reply });
        core.make_resumable(session);
        core.release_invalidations(session);
    }

    /// Prepares what follows the header of the reply to EXEC, and returns the header.
    fn prepare_replay(
        &mut self,
        core: &mut Core,
        session: SessionId,
        transaction: Transaction,
        elements: Vec<Vec<u8>>,
    ) -> Vec<u8> {
        let mut elements = elements.into_iter();
        let mut header = Vec::new();
        write::array(&mut header, transaction.queue.len());
        let mut steps = VecDeque::with_capacity(transaction.queue.len());
        for queued in transaction.queue {
            steps.push_back(match queued {
                Queued::Server { command: ids::FLUSHALL, .. } => match elements.next() {
                    Some(reply) if reply.starts_with(b"+") => Step::Work(Later::Save(reply)),
                    error => Step::Element(error.unwrap_or_default()),
                },
                Queued::Server { .. } => Step::Element(elements.next().unwrap_or_default()),
                Queued::Select { database } => {
                    Step::Select(database, elements.next().unwrap_or_default())
                }
                Queued::Refused(error) => Step::Element(error),
                Queued::After(bytes) => Step::Work(Later::Run(bytes)),
            });
        }
        core.sessions[session].elements.left = steps.len() as u32;
        self.replays.insert(session, Replay { steps, silent: transaction.silent });
        header
    }

    /// Runs EXEC when none of the queued requests is for a server.
    fn exec_without_server(
        &mut self,
        core: &mut Core,
        session: SessionId,
        id: CommandId,
        transaction: Transaction,
    ) -> Flow {
        core.count_local(id);
        let silent = core.sessions[session].wants_silence();
        let elements = vec![b"+OK\r\n".to_vec(); transaction.queue.len()];
        let header =
            self.prepare_replay(core, session, Transaction { silent, ..transaction }, elements);
        core.reply(session, if silent { b"" } else { &header });
        Flow::Next
    }

    /// Sends what follows the header of the reply to EXEC, up to the next element that needs work.
    /// The caller does it, and then calls [`Transactions::after_replayed`].
    pub(crate) fn next_to_replay(&mut self, core: &mut Core, session: SessionId) -> Option<Later> {
        let replay = self.replays.get_mut(&session)?;
        while let Some(step) = replay.steps.pop_front() {
            let target = &mut core.sessions[session];
            if target.stall == Stall::None && target.in_flight() >= target.window.requests {
                target.stall = Stall::Pipeline;
            }
            if target.stall != Stall::None || target.flags.intersects(Flags::DEAD | Flags::CLOSING)
            {
                replay.steps.push_front(step);
                return None;
            }
            target.elements.left -= 1;
            if replay.silent {
                target.flags.insert(Flags::REPLY_SKIP);
            }
            match step {
                Step::Element(element) => core.reply(session, &element),
                Step::Select(database, element) => {
                    target.select(database);
                    core.reply(session, &element);
                }
                Step::Work(work) => return Some(work),
            }
        }
        self.replays.remove(&session);
        None
    }

    /// Follows the work of [`Transactions::next_to_replay`]. Takes it back if it has to wait.
    pub(crate) fn after_replayed(
        &mut self,
        core: &mut Core,
        session: SessionId,
        waiting: Option<Later>,
    ) {
        let Some(replay) = self.replays.get_mut(&session) else { return };
        let target = &mut core.sessions[session];
        if let Some(work) = waiting {
            replay.steps.push_front(Step::Work(work));
            target.elements.left += 1;
        } else if replay.steps.is_empty() && target.in_flight() > 0 {
            target.elements.last = Some(target.next.wrapping_sub(1));
        }
    }
}

/// The connection for a transaction whose slots are on one master: the watching connection, or
/// else the shared one.
fn connection_for(
    core: &mut Core,
    session: SessionId,
    id: CommandId,
    slots: &SlotSet,
    watcher: Option<BackendId>,
) -> Result<BackendId, Flow> {
    if let Some(lease) = watcher {
        if let Some(flow) = core.await_watched_turn(session, lease) {
            return Err(flow);
        }
        let database = core.sessions[session].database;
        core.select_on(lease, database);
        // Slots that leave the server wait for the transaction.
        core.backends[lease].lease.slots = *slots;
        return Ok(lease);
    }
    if core.takes_several_connections(slots)
        && let Some(flow) = core.wait_until_quiet(session)
    {
        return Err(flow);
    }
    let lane = core.sessions[session].lane();
    let first = slots.iter().next().unwrap_or(0);
    let backend = match core.route(first, lane, false) {
        Destination::To(backend) => backend,
        Destination::Nowhere(reason) => return Err(core.no_route(session, id, first, reason)),
    };
    if !core.backends[backend].takes_requests() {
        return Err(core.refuse_down(session, id, backend));
    }
    core.await_room(session, backend).map_or(Ok(backend), Err)
}

/// Replies that a watched key has changed.
pub(super) fn exec_nothing(core: &mut Core, session: SessionId, id: CommandId) -> Flow {
    core.count_local(id);
    let mut reply = Vec::new();
    write::null_array(&mut reply, core.sessions[session].protocol);
    core.reply(session, &reply);
    Flow::Next
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_elements_of_an_array_are_found_at_any_nesting_depth() {
        let reply = b"*3\r\n+OK\r\n*2\r\n$1\r\na\r\n*0\r\n-ERR x\r\n";
        let expected: [&[u8]; 3] = [b"+OK\r\n", b"*2\r\n$1\r\na\r\n*0\r\n", b"-ERR x\r\n"];
        assert_eq!(elements(reply).expect("an array"), expected);
        assert_eq!(elements(b"*0\r\n"), Some(Vec::new()));
        assert_eq!(elements(b"*-1\r\n"), None);
        assert_eq!(elements(b"-EXECABORT x\r\n"), None);
        assert_eq!(elements(b"_\r\n"), None);
    }
}
