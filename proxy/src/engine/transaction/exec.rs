//! EXEC: the queue is sent as one piece, and the replies come back as one.

use super::{Item, Queued, Step, Transaction};
use crate::command::{CommandId, ids};
use crate::config::Transactions;
use crate::engine::Engine;
use crate::engine::connections::backend::Body;
use crate::engine::connections::flags::Flags;
use crate::engine::connections::in_flight::Kind;
use crate::engine::connections::session::{Flow, Stall};
use crate::engine::routing::keys::Meeting;
use crate::engine::routing::route::Way;
use crate::engine::servers::requests::{EXEC, MULTI};
use crate::engine::servers::scripts::runs_script;
use crate::ids::{BackendId, SessionId};
use crate::resp::reply::{Scan, Scanner};
use crate::resp::request::{Limits, Parsed, Progress, parse};
use crate::resp::{Request, write};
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

impl Engine {
    pub(super) fn exec(&mut self, session: SessionId, id: CommandId) -> Flow {
        if let Some(flow) = self.loan_goes_on(session, id) {
            return flow;
        }
        let Some(transaction) = self.transaction(session) else {
            return self.deny(session, id, "ERR EXEC without MULTI");
        };
        if transaction.aborted {
            return self.refuse_exec(session, "previous errors.");
        }
        if transaction.parts.is_some() {
            return self.continue_parts(session, id);
        }
        let watches = self.watched_slots(session).is_some();
        if watches && let Some(flow) = self.wait_until_quiet(session) {
            return flow;
        }
        let Some(transaction) = self.end_transaction(session) else { return Flow::Next };
        let flow = self.exec_queue(session, id, transaction);
        if flow == Flow::Next {
            // Values that were read for it may not be needed any more.
            self.end_loan(session);
        }
        flow
    }

    /// Replies that nothing of the transaction has run.
    pub(in crate::engine) fn refuse_exec(&mut self, session: SessionId, reason: &str) -> Flow {
        self.end_transaction(session);
        self.end_watch(session);
        let join = if reason == "previous errors." { "because of" } else { "because of:" };
        let text = format!("EXECABORT Transaction discarded {join} {reason}");
        self.command_stats(ids::EXEC).rejected += 1;
        self.reply_error(session, &text);
        Flow::Next
    }

    pub(super) fn exec_queue(
        &mut self,
        session: SessionId,
        id: CommandId,
        transaction: Transaction,
    ) -> Flow {
        if let Some(text) = self.refusal_of_queue(&transaction) {
            return self.refuse_exec(session, &text);
        }
        if let Some(flow) = self.refuse_queued_sort(session, id, &transaction) {
            self.end_watch(session);
            return flow;
        }
        if self.sessions[session].flags.has(Flags::ACTS)
            && let Some(command) = transaction.forbidden_to_user()
        {
            let name = command.command().name.to_uppercase();
            let text =
                format!("{name} must be the last command for a restricted user with scripts.");
            return self.refuse_exec(session, &text);
        }
        let watched = self.watched(session);
        let mut slots = self.slots_of(&transaction);
        let watcher = match &watched {
            Some((_, None)) => {
                self.end_watch(session);
                return self.exec_nothing(session, id);
            }
            Some((watched, Some(lease))) => {
                slots.extend(watched);
                Some(*lease)
            }
            None => None,
        };
        if slots.is_empty() {
            if transaction.has_keyless {
                return self.refuse_nowhere(session, id);
            }
            return self.exec_without_server(session, id, transaction);
        }
        let found = match self.routes.meeting(&slots) {
            Meeting::At(_) => self.connection_for(session, id, &slots, watcher),
            Meeting::Nowhere(slot, reason) => Err(self.no_route(session, id, slot, reason)),
            Meeting::Apart(one, other) => {
                return self.exec_on_several(session, id, transaction, watcher, (one, other));
            }
        };
        let found = found.and_then(|backend| {
            let refused = match transaction.runs_script() {
                true => self.refuse_script(session, id, backend),
                false => None,
            };
            if let Some(flow) = refused {
                return Err(flow);
            }
            let mut own = [backend];
            self.keep_apart(session, id, transaction.bytes.len(), &mut own).map(|()| own[0])
        });
        match found {
            Ok(backend) => {
                if slots.only().is_none() && self.notes_cross_slots() {
                    self.note_queue(session, &transaction);
                }
                self.on_reads(session, &slots);
                self.send_queue(session, backend, transaction);
                self.end_watch_by_exec(session);
                if self.takes_several_connections(&slots) {
                    self.wait_for_answer(session);
                }
                Flow::Next
            }
            Err(Flow::Wait) => self.offer_exec_again(session, transaction),
            Err(flow) => {
                self.end_watch(session);
                flow
            }
        }
    }

    /// Runs a transaction whose slots are on several masters, if the settings allow that. `apart`
    /// are slots on two of them.
    fn exec_on_several(
        &mut self,
        session: SessionId,
        id: CommandId,
        transaction: Transaction,
        watcher: Option<BackendId>,
        apart: (u16, u16),
    ) -> Flow {
        let flow = match (self.settings.config.transactions, transaction.first_for_all()) {
            (Transactions::Split, _) if self.restricts_scripts(session, &transaction) => {
                let why = "a restricted user has a script in the transaction";
                self.refuse_queue(session, id, &transaction, apart, Some(why))
            }
            (Transactions::Split, _) => self.exec_apart(session, id, transaction, watcher),
            (Transactions::Strict, Some(command)) => {
                let text = format!(
                    "ERR {} concerns every server, and this proxy runs transactions on one server \
                     only: send it outside of the transaction, or set transactions to split",
                    command.command().name.to_uppercase()
                );
                self.reject(session, id, &text)
            }
            (Transactions::Strict, None) => {
                self.refuse_queue(session, id, &transaction, apart, None)
            }
        };
        if flow == Flow::Next {
            self.end_watch(session);
        }
        flow
    }

    /// Keeps the queued requests, because EXEC has to wait and will be offered again.
    pub(super) fn offer_exec_again(
        &mut self,
        session: SessionId,
        transaction: Transaction,
    ) -> Flow {
        let target = &mut self.sessions[session];
        target.flags.set(Flags::MULTI);
        target.own_mut().transaction = Some(transaction);
        Flow::Wait
    }

    /// The connection for a transaction whose slots are on one master: the watching connection, or
    /// else the shared one.
    fn connection_for(
        &mut self,
        session: SessionId,
        id: CommandId,
        slots: &SlotSet,
        watcher: Option<BackendId>,
    ) -> Result<BackendId, Flow> {
        if let Some(lease) = watcher {
            let database = self.sessions[session].database;
            self.select_on(lease, database);
            // Slots that leave the server wait for the transaction.
            self.backends[lease].slots = *slots;
            return Ok(lease);
        }
        if self.takes_several_connections(slots)
            && let Some(flow) = self.wait_until_quiet(session)
        {
            return Err(flow);
        }
        let lane = self.sessions[session].lane();
        let first = slots.iter().next().unwrap_or(0);
        let backend = match self.route(first, lane, false) {
            Way::To(backend) => backend,
            Way::Nowhere(reason) => return Err(self.no_route(session, id, first, reason)),
        };
        if !self.backends[backend].takes_requests() {
            return Err(self.refuse_down(session, id, backend));
        }
        if self.is_full(backend) {
            return Err(self.wait_for(session, backend));
        }
        Ok(backend)
    }

    /// Replies that a watched key has changed.
    pub(super) fn exec_nothing(&mut self, session: SessionId, id: CommandId) -> Flow {
        self.count_local(id);
        let mut reply = Vec::new();
        write::null_array(&mut reply, self.sessions[session].protocol);
        self.reply(session, &reply);
        Flow::Next
    }

    /// Sends MULTI, the requests for the server and EXEC as one piece.
    fn send_queue(&mut self, session: SessionId, backend: BackendId, transaction: Transaction) {
        let database = self.sessions[session].database;
        self.load_queued_scripts(backend, &transaction);
        self.push_caching(backend);
        let entry = self.swallowed(ids::MULTI);
        self.push(backend, entry, Body::Copy(MULTI));
        let mut start = 0;
        let mut moves = false;
        for queued in &transaction.queue {
            match *queued {
                Queued::Server { command, end } => {
                    let entry = self.swallowed(command);
                    let bytes = &transaction.bytes[start..end];
                    self.push(backend, entry, Body::Copy(bytes));
                    self.command_stats(command).calls += 1;
                    start = end;
                }
                Queued::Select { database } => {
                    moves = true;
                    let number = database.to_string();
                    self.push_swallowed(backend, ids::MULTI, &[b"SELECT", number.as_bytes()]);
                }
                Queued::After(_) => {}
            }
        }
        self.send_exec(session, backend, transaction);
        if moves {
            let number = database.to_string();
            self.push_swallowed(backend, ids::SELECT, &[b"SELECT", number.as_bytes()]);
        }
    }

    /// Loads the queued scripts on the server, before MULTI.
    pub(super) fn load_queued_scripts(&mut self, backend: BackendId, transaction: &Transaction) {
        transaction.each(|item| match item {
            Item::Request(command, request, _) if runs_script(command) => {
                self.before_script(backend, command, request);
            }
            _ => {}
        });
    }

    fn send_exec(&mut self, session: SessionId, backend: BackendId, transaction: Transaction) {
        let command = Self::command_of_exec(transaction.commands());
        let waits = self.backends[backend].write_acks.replicas > 0;
        let target = &mut self.sessions[session];
        let mut entry = target.entry(session, ids::EXEC, self.now_us);
        // Redis answers a part of a large transaction before it has read the rest. So a command
        // that takes long may be in flight under EXEC alone. And only this command tells that a
        // transaction does not have to wait for replicas.
        entry.command = command;
        let is_whole = |queued: &Queued| matches!(queued, Queued::Server { .. });
        match entry.kind {
            // The reply is dropped as it arrives.
            Kind::Silent { .. }
                if command == ids::EXEC && transaction.queue.iter().all(is_whole) => {}
            Kind::Reply { session, sequence } if transaction.queue.iter().all(is_whole) => {
                entry.kind = Kind::Whole { session, sequence };
                if waits {
                    // A message that a key has changed must not overtake the reply.
                    target.on_reply_in_parts(sequence);
                }
            }
            Kind::Reply { session, sequence } | Kind::Silent { session, sequence } => {
                // The proxy completes the reply.
                let own = target.own_mut();
                own.replay.silent = matches!(entry.kind, Kind::Silent { .. });
                own.transaction = Some(transaction);
                target.stall = Stall::Exec;
                entry.kind = Kind::Exec { session, sequence };
            }
            _ => {}
        }
        self.push(backend, entry, Body::Copy(EXEC));
    }

    /// Handles the server's reply to EXEC when the proxy completes it.
    #[cold]
    pub(in crate::engine) fn on_exec(&mut self, session: SessionId, sequence: u32, reply: &[u8]) {
        let Some(target) = self.sessions.get_mut(session) else { return };
        let transaction = target.own.as_mut().and_then(|own| own.transaction.take());
        let silent = target.own.as_ref().is_some_and(|own| own.replay.silent);
        let Some(mut transaction) = transaction else {
            return self.deliver(session, sequence, b"");
        };
        let pushes = std::mem::take(&mut transaction.pushes);
        let failed = reply.first() == Some(&b'-');
        if failed {
            self.command_stats(ids::EXEC).errors += 1;
        }
        match elements(reply) {
            Some(elements) => self.answer_exec(session, sequence, transaction, elements),
            // An error, or a watched key has changed.
            None => {
                let reply = if silent { b"" } else { reply };
                self.deliver(session, sequence, reply);
                self.make_resumable(session);
            }
        }
        pushes.iter().for_each(|push| self.push_to_session(session, push));
    }

    /// Replies to EXEC with the servers' replies to the queued requests.
    pub(super) fn answer_exec(
        &mut self,
        session: SessionId,
        sequence: u32,
        transaction: Transaction,
        elements: Vec<Vec<u8>>,
    ) {
        let own = self.sessions[session].own.as_ref();
        let silent = own.is_some_and(|own| own.replay.silent);
        let header = self.prepare_replay(session, transaction, elements);
        self.deliver(session, sequence, if silent { b"" } else { &header });
        self.make_resumable(session);
    }

    /// Prepares what follows the header of the reply to EXEC, and returns the header.
    fn prepare_replay(
        &mut self,
        session: SessionId,
        transaction: Transaction,
        elements: Vec<Vec<u8>>,
    ) -> Vec<u8> {
        let mut elements = elements.into_iter();
        let mut header = Vec::new();
        write::array(&mut header, transaction.queue.len());
        let target = &mut self.sessions[session];
        let mut steps = VecDeque::with_capacity(transaction.queue.len());
        for queued in transaction.queue {
            steps.push_back(match queued {
                Queued::Server { .. } => Step::Element(elements.next().unwrap_or_default()),
                Queued::Select { database } => {
                    Step::Select(database, elements.next().unwrap_or_default())
                }
                Queued::After(bytes) => Step::Run(bytes),
            });
        }
        target.own_mut().replay.steps = steps;
        header
    }

    /// Runs EXEC when none of the queued requests is for a server.
    fn exec_without_server(
        &mut self,
        session: SessionId,
        id: CommandId,
        transaction: Transaction,
    ) -> Flow {
        self.count_local(id);
        let target = &mut self.sessions[session];
        let silent = target.wants_silence();
        let ok = b"+OK\r\n".to_vec();
        let elements = vec![ok; transaction.queue.len()];
        let header = self.prepare_replay(session, transaction, elements);
        let target = &mut self.sessions[session];
        target.own_mut().replay.silent = silent;
        if silent {
            target.flags.set(Flags::REPLY_SKIP);
        }
        self.reply(session, &header);
        self.replay(session);
        Flow::Next
    }

    /// Continues with what follows the header of the reply to EXEC.
    pub(in crate::engine) fn replay(&mut self, session: SessionId) {
        loop {
            let target = &mut self.sessions[session];
            let Some(own) = &target.own else { return };
            if target.stall != Stall::None || target.flags.has(Flags::DEAD | Flags::CLOSING) {
                return;
            }
            let silent = own.replay.silent;
            if target.in_flight() >= target.window.requests {
                target.stall = Stall::Pipeline;
                return;
            }
            let Some(own) = &mut target.own else { return };
            let Some(step) = own.replay.steps.pop_front() else {
                own.replay.silent = false;
                if own.replay.last.is_some_and(|last| !target.is_in_flight(last)) {
                    target.own_mut().replay.last = None;
                }
                return target.tidy_own();
            };
            let ends = own.replay.steps.is_empty();
            if silent {
                target.flags.set(Flags::REPLY_SKIP);
            }
            match step {
                Step::Element(element) => self.reply(session, &element),
                Step::Select(database, element) => {
                    self.sessions[session].select(database);
                    self.reply(session, &element);
                }
                Step::Run(bytes) => {
                    if self.run_queued(session, &bytes) == Flow::Wait {
                        let own = self.sessions[session].own_mut();
                        return own.replay.steps.push_front(Step::Run(bytes));
                    }
                    let target = &mut self.sessions[session];
                    if ends && target.in_flight() > 0 {
                        target.own_mut().replay.last = Some(target.next.wrapping_sub(1));
                    }
                }
            }
        }
    }

    fn run_queued(&mut self, session: SessionId, bytes: &[u8]) -> Flow {
        // After CLIENT CACHING, this has the bytes of EXEC.
        self.large = None;
        let mut progress = Progress::default();
        let limits = Limits { request_bytes_max: bytes.len(), ..self.settings.limits };
        match parse(bytes, &mut progress, &limits) {
            Parsed::Complete(_) => {
                let request = Request { bytes, args: &progress.args };
                self.runs_queued = true;
                let flow = self.run_again(session, &request);
                self.runs_queued = false;
                flow
            }
            _ => {
                self.reply_error(
                    session,
                    "ERR the queued request is larger than the settings allow now",
                );
                Flow::Next
            }
        }
    }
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
