//! Transactions: MULTI, EXEC, DISCARD, WATCH and UNWATCH.
//!
//! A transaction needs no dedicated connection. The proxy queues its requests ([`queue`]) and
//! checks each one as the server would: the command must exist and have enough arguments. At EXEC
//! everything is sent as one piece, from MULTI to EXEC, on the shared connection ([`exec`]).
//! Nothing can come between the bytes of one piece, and an EXEC that is never sent leaves nothing
//! behind.
//!
//! So a transaction costs its client no extra round trip. It also moves with its slots like a
//! single request, because no server knows of it before EXEC. If its keys are on several servers,
//! each server runs its part ([`parts`]).
//!
//! Writes that concern every server (FLUSHDB, FUNCTION LOAD) run on each server, in their place in
//! the queue.
//!
//! Other requests that concern no slot (PING, PUBLISH, INFO, DBSIZE) are not sent with the
//! transaction. They run after the server has answered EXEC, as if they came right after it. Their
//! replies take their places in the reply to EXEC, because an array is just a header followed by
//! its elements.
//!
//! WATCH does need a connection on which no other client's EXEC is sent ([`watch`],
//! [`crate::engine::servers::dedicated`]).

mod division;
mod exec;
mod parts;
mod queue;
mod watch;
pub(super) use parts::Guards;
pub(super) use watch::Watch;

use crate::command::{self, CommandId, Local, Route, ids};
use crate::engine::Engine;
use crate::engine::connections::flags::Flags;
use crate::engine::connections::session::Flow;
use crate::engine::routing::forward::FIRST_ARGUMENT;
use crate::engine::routing::keys::Meeting;
use crate::engine::servers::scripts::runs_script;
use crate::ids::SessionId;
use crate::resp::Request;
use crate::resp::request::{Limits, Parsed, Progress, parse};
use crate::slots::SlotSet;
use crate::topology::SlotState;
use parts::Parts;
use std::collections::VecDeque;

/// The state of a transaction since MULTI.
#[derive(Debug)]
pub(super) struct Transaction {
    /// A request was refused, so EXEC will be refused too.
    aborted: bool,
    /// The slots of all keys, computed from their names. See [`Engine::slots_of`].
    slots: SlotSet,
    /// Has requests without keys for servers. Which slots they concern depends on the topology.
    has_keyless: bool,
    /// The database that the first request is for.
    begins_in: u16,
    /// The database that the next request is for.
    database: u16,
    queue: Vec<Queued>,
    /// The requests for the server, one after the other.
    bytes: Vec<u8>,
    /// The memory of the transaction in bytes, which `session_input_max` limits.
    held: usize,
    /// A write that concerns every server, but runs after the servers have answered.
    late: Option<CommandId>,
    /// The same, if there are requests for servers behind it, which would run first.
    overtaken: Option<CommandId>,
    /// The parts that several servers run.
    parts: Option<Parts>,
    /// Push messages that arrived since EXEC was sent. The reply may contain older values of the
    /// keys that they invalidate.
    pushes: Vec<Vec<u8>>,
}

/// A request that is queued until EXEC.
#[derive(Debug)]
enum Queued {
    /// A request for one server, or for every server ([`concerns_all`]). Its bytes end at `end`.
    Server { command: CommandId, end: usize },
    /// SELECT, which applies to both the server and the session.
    Select { database: u16 },
    /// A request that the proxy runs after the server has answered.
    After(Vec<u8>),
}

/// A request queued for servers, parsed again.
enum Item<'a> {
    /// For the database with this number.
    Request(CommandId, &'a Request<'a>, u16),
    Select(u16),
}

/// What follows the header of the reply to EXEC: elements that have arrived, and requests that have
/// yet to run.
#[derive(Debug, Default)]
pub(super) struct Replay {
    steps: VecDeque<Step>,
    /// See [`Replay::last`].
    last: Option<u32>,
    /// The session wants no reply to EXEC.
    silent: bool,
}

#[derive(Debug)]
enum Step {
    Element(Vec<u8>),
    /// The reply to SELECT. The requests after it run in this database.
    Select(u16, Vec<u8>),
    Run(Vec<u8>),
}

/// Whether a request is queued for every server.
fn concerns_all(command: CommandId) -> bool {
    matches!(command.command().route, Route::FanOut(_))
}

impl Replay {
    /// The size in bytes of the elements not yet sent and the requests not yet run.
    pub(super) fn held(&self) -> usize {
        let length = |step: &Step| match step {
            Step::Element(bytes) | Step::Select(_, bytes) | Step::Run(bytes) => bytes.len(),
        };
        self.steps.iter().map(length).sum()
    }

    pub(super) fn len(&self) -> usize {
        self.steps.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.steps.is_empty() && self.last.is_none()
    }

    /// The request whose reply is the last element, if it was still missing when the others were
    /// sent.
    pub(super) fn last(&self) -> Option<u32> {
        self.last
    }
}

impl Transaction {
    fn new(database: u16) -> Self {
        Self {
            aborted: false,
            slots: SlotSet::default(),
            has_keyless: false,
            begins_in: database,
            database,
            queue: Vec::new(),
            bytes: Vec::new(),
            held: 0,
            late: None,
            overtaken: None,
            parts: None,
            pushes: Vec::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    /// Passes each request that is queued for servers to `take`, in order.
    fn each(&self, mut take: impl FnMut(Item<'_>)) {
        let mut start = 0;
        let mut now_in = self.begins_in;
        let mut progress = Progress::default();
        for queued in &self.queue {
            match *queued {
                Queued::After(_) => {}
                Queued::Select { database } => {
                    now_in = database;
                    take(Item::Select(database));
                }
                Queued::Server { command, end } => {
                    let bytes = &self.bytes[start..end];
                    start = end;
                    progress.clear();
                    if let Parsed::Complete(_) =
                        parse(bytes, &mut progress, &Limits::of(bytes.len()))
                    {
                        let request = Request { bytes, args: &progress.args };
                        take(Item::Request(command, &request, now_in));
                    }
                }
            }
        }
    }

    /// The commands that are queued for servers.
    fn commands(&self) -> impl Iterator<Item = CommandId> + Clone {
        self.queue.iter().filter_map(|queued| match queued {
            Queued::Server { command, .. } => Some(*command),
            Queued::Select { .. } | Queued::After(_) => None,
        })
    }

    /// Whether a script or a function is queued for the server.
    fn runs_script(&self) -> bool {
        self.commands().any(runs_script)
    }

    /// A command that would run too late, or not at all, because the servers run the transaction
    /// with the permissions of its user.
    fn forbidden_to_user(&self) -> Option<CommandId> {
        // They are replaced by scripts that keep the reserved keys, which users may not see.
        let flushes = |id: &CommandId| matches!(*id, ids::FLUSHDB | ids::FLUSHALL);
        self.overtaken.or_else(|| self.commands().find(flushes))
    }

    /// The first request that is queued for every server.
    fn first_for_all(&self) -> Option<CommandId> {
        self.commands().find(|command| concerns_all(*command))
    }

    /// The memory of the transaction, in bytes.
    pub(super) fn held(&self) -> usize {
        self.held
    }
}

impl Engine {
    /// Runs the five transaction commands.
    pub(super) fn transact(
        &mut self,
        session: SessionId,
        id: CommandId,
        local: Local,
        request: &Request<'_>,
    ) -> Flow {
        match local {
            Local::Multi => self.multi(session, id),
            Local::Exec => self.exec(session, id),
            Local::Discard => self.discard(session, id),
            Local::Watch => self.watch(session, id, request),
            _ => self.unwatch(session, id),
        }
    }

    fn multi(&mut self, session: SessionId, id: CommandId) -> Flow {
        let target = &mut self.sessions[session];
        if target.flags.has(Flags::MULTI) {
            return self.deny(session, id, "ERR MULTI calls can not be nested");
        }
        target.flags.set(Flags::MULTI);
        let database = target.database;
        target.own_mut().transaction = Some(Transaction::new(database));
        self.confirm(session, id)
    }

    fn discard(&mut self, session: SessionId, id: CommandId) -> Flow {
        if self.end_transaction(session).is_none() {
            return self.deny(session, id, "ERR DISCARD without MULTI");
        }
        self.end_watch(session);
        self.confirm(session, id)
    }

    fn confirm(&mut self, session: SessionId, id: CommandId) -> Flow {
        self.count_local(id);
        self.reply(session, b"+OK\r\n");
        Flow::Next
    }

    /// Replies with an error that does not affect the transaction.
    fn deny(&mut self, session: SessionId, id: CommandId, text: &str) -> Flow {
        self.command_stats(id).rejected += 1;
        self.reply_error(session, text);
        Flow::Next
    }

    /// Ends the session's transaction and returns it.
    pub(in crate::engine) fn end_transaction(&mut self, session: SessionId) -> Option<Transaction> {
        let target = &mut self.sessions[session];
        target.flags.unset(Flags::MULTI);
        let mut transaction = target.own.as_mut()?.transaction.take()?;
        target.tidy_own();
        if let Some(parts) = transaction.parts.take() {
            self.leave_parts(parts);
        }
        Some(transaction)
    }

    /// The commands that are queued for the server.
    pub(super) fn queued_commands(&mut self, session: SessionId) -> Vec<CommandId> {
        let transaction = self.transaction(session);
        transaction.map(|transaction| transaction.commands().collect()).unwrap_or_default()
    }

    /// Passes the requests that a session has queued for servers to `take`, in order.
    pub(super) fn queued_requests(
        &self,
        session: SessionId,
        mut take: impl FnMut(CommandId, &Request<'_>),
    ) {
        let own = self.sessions[session].own.as_ref();
        if let Some(transaction) = own.and_then(|own| own.transaction.as_ref()) {
            transaction.each(|item| {
                if let Item::Request(id, request, _) = item {
                    take(id, request);
                }
            });
        }
    }

    /// The database that the session's next request is for. A queued SELECT counts.
    pub(in crate::engine) fn next_database(&self, session: SessionId) -> u16 {
        let target = &self.sessions[session];
        let transaction = target.own.as_ref().and_then(|own| own.transaction.as_ref());
        transaction.map_or(target.database, |transaction| transaction.database)
    }

    /// The slots of the requests that a session has queued.
    pub(super) fn queued_slots(&self, session: SessionId) -> SlotSet {
        let own = self.sessions[session].own.as_ref();
        let Some(transaction) = own.and_then(|own| own.transaction.as_ref()) else {
            return SlotSet::default();
        };
        let mut slots = self.slots_of(transaction);
        let mut all = slots;
        all.extend(&self.watched_slots(session).unwrap_or_default());
        if matches!(self.routes.meeting(&all), Meeting::Apart(..)) {
            // A script without keys then runs on the server of its own slot.
            transaction.each(|item| {
                if let Item::Request(id, request, database) = item
                    && runs_script(id)
                {
                    slots.extend(&self.slots_of_queued(database, id, request));
                }
            });
        }
        slots
    }

    /// The slots that a transaction concerns, by the present topology.
    fn slots_of(&self, transaction: &Transaction) -> SlotSet {
        if !self.routes.has_rules() && !transaction.has_keyless {
            return transaction.slots;
        }
        let (mut slots, mut of_any) = (SlotSet::default(), SlotSet::default());
        transaction.each(|item| {
            if let Item::Request(id, request, database) = item {
                let found = self.slots_of_queued(database, id, request);
                // A script without keys and arguments can run wherever the others do.
                let of_database = self.routes.topology.placement.of_database(database.into());
                let runs_anywhere =
                    runs_script(id) && request.len() <= FIRST_ARGUMENT && of_database.is_none();
                if runs_anywhere { &mut of_any } else { &mut slots }.extend(&found);
            }
        });
        if slots.is_empty() { of_any } else { slots }
    }

    /// The slots that a request queued for servers concerns.
    fn slots_of_queued(&self, database: u16, id: CommandId, request: &Request<'_>) -> SlotSet {
        if concerns_all(id) {
            let slots = self.routes.topology.slots.iter().zip(0..);
            let served = slots.filter(|(slot, _)| slot.state != SlotState::Offline);
            return served.map(|(_, slot)| slot).collect();
        }
        let mut keys = Vec::new();
        // Finding the keys already succeeded when the request was queued.
        let _ = command::keys(id, request, &mut keys);
        match keys.is_empty() {
            true => self.slot_of_keyless(database, request).into_iter().collect(),
            false => self.routes.slots_in(database, id, request, &keys),
        }
    }

    /// Holds a push message back until the session's transaction has run. Returns whether it did.
    pub(in crate::engine) fn holds_push(&mut self, session: SessionId, push: &[u8]) -> bool {
        let target = self.sessions.get_mut(session);
        let Some(target) = target.filter(|target| !target.flags.has(Flags::MULTI)) else {
            return false;
        };
        let transaction = target.own.as_mut().and_then(|own| own.transaction.as_mut());
        transaction.map(|transaction| transaction.pushes.push(push.to_vec())).is_some()
    }

    fn transaction(&mut self, session: SessionId) -> Option<&mut Transaction> {
        self.sessions[session].own.as_mut()?.transaction.as_mut()
    }

    /// Marks the session's transaction, if there is one, as aborted because a request was refused.
    /// Returns whether there was one.
    pub(super) fn abort_transaction(&mut self, session: SessionId) -> bool {
        let target = &mut self.sessions[session];
        if !target.flags.has(Flags::MULTI) {
            return false;
        }
        if let Some(transaction) = self.transaction(session) {
            transaction.aborted = true;
            // None of its requests will run.
            transaction.queue = Vec::new();
            transaction.bytes = Vec::new();
        }
        true
    }
}
