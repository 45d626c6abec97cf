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
//! the queue. So do KEYS and DBSIZE ([`listing`]), if a request for a server follows them.
//!
//! Other requests that concern no slot (PING, PUBLISH, INFO, SCAN) are not sent with the
//! transaction. They run after the server has answered EXEC, as if they came right after it. Their
//! replies take their places in the reply to EXEC, because an array is just a header followed by
//! its elements.
//!
//! The scripts of a restricted user must run with that user's permissions
//! ([`crate::engine::core::servers::user`]). The piece goes to a connection of that user if nothing
//! in it needs more. Otherwise it runs in [`parts`], even on one server, with a login around each
//! script.
//!
//! WATCH does need a connection on which no other client's EXEC is sent ([`watch`],
//! [`crate::engine::core::servers::dedicated`]).

mod division;
mod exec;
mod listing;
mod parts;
mod queue;
mod scripts;
mod spanning;
mod watch;
use crate::command::{self, CommandId, Local, Route, ids};
use crate::engine::core::connections::session::Elements;
use crate::engine::core::routing::forward::FIRST_ARGUMENT;
use crate::engine::core::routing::walk::Tag;
use crate::engine::core::{Call, Core, Flags, Flow, Location, Login, runs_script};
use crate::engine::features::transaction::parts::leave_parts;
use crate::ids::{BackendId, SessionId};
use crate::resp::Request;
use crate::resp::request::{Limits, Parsed, Progress, parse};
use crate::slots::SlotSet;
use crate::topology::{Process, SlotState};
use ahash::AHashMap;
use parts::{Guarded, Parts};
use std::collections::{BTreeMap, VecDeque};
use watch::Watch;

/// The transactions of a shard's sessions.
#[derive(Debug, Default)]
pub(crate) struct Transactions {
    /// From MULTI until EXEC is sent, or until it is answered if the proxy completes the reply.
    open: BTreeMap<SessionId, Transaction>,
    replays: BTreeMap<SessionId, Replay>,
    watches: BTreeMap<SessionId, Watch>,
    /// Parts that run after their guard, by the guard's connection.
    guards: AHashMap<BackendId, Guarded>,
}

/// The state of a transaction since MULTI.
#[derive(Debug)]
struct Transaction {
    /// A request was refused, so EXEC will be refused too.
    aborted: bool,
    /// The slots of all keys, computed from their names. See [`slots_of`].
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
    /// The tags of the queued cursors, by their requests' indexes among those for servers.
    walks: BTreeMap<usize, Tag>,
    /// The listings since the last request for servers: each with its index in `queue`, and what
    /// servers would run.
    listings: Vec<(usize, CommandId, Vec<u8>)>,
    /// How many requests for servers are queued.
    requests: usize,
    /// The parts that several servers run.
    parts: Option<Parts>,
    /// The session wants no reply to EXEC.
    silent: bool,
    /// As whom its scripts run. EXEC finds that out.
    login: Login,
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
    /// The error for a request that its user has lost the permission for.
    Refused(Vec<u8>),
}

/// A request queued for servers, parsed again.
enum Item<'a> {
    /// For the database with this number.
    Request(CommandId, &'a Request<'a>, u16),
    Select(u16),
}

/// What follows the header of the reply to EXEC: elements that have arrived, and requests that have
/// yet to run.
#[derive(Debug)]
struct Replay {
    steps: VecDeque<Step>,
    /// The session wants no reply to EXEC.
    silent: bool,
}

#[derive(Debug)]
enum Step {
    Element(Vec<u8>),
    /// The reply to SELECT. The requests after it run in this database.
    Select(u16, Vec<u8>),
    Work(Later),
}

/// What the engine has to do for an element of the reply to EXEC.
#[derive(Debug)]
pub(crate) enum Later {
    /// Run this request.
    Run(Vec<u8>),
    /// Let the servers save, and then send this reply to FLUSHALL.
    Save(Vec<u8>),
}

/// Whether a request is queued for every server.
fn concerns_all(command: CommandId) -> bool {
    matches!(command.command().route, Route::FanOut(_)) && !listing::is_listing(command)
}

impl Replay {
    /// The size in bytes of the elements not yet sent and the requests not yet run.
    fn held(&self) -> usize {
        let length = |step: &Step| match step {
            Step::Element(bytes)
            | Step::Select(_, bytes)
            | Step::Work(Later::Run(bytes) | Later::Save(bytes)) => bytes.len(),
        };
        self.steps.iter().map(length).sum()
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
            walks: BTreeMap::new(),
            listings: Vec::new(),
            requests: 0,
            parts: None,
            silent: false,
            login: Login::Proxy,
        }
    }

    /// Passes each request that is queued for servers to `take`, in order.
    fn each(&self, mut take: impl FnMut(Item<'_>)) {
        let mut start = 0;
        let mut now_in = self.begins_in;
        let mut progress = Progress::default();
        for queued in &self.queue {
            match *queued {
                Queued::After(_) | Queued::Refused(_) => {}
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
                        let request = Request::new(bytes, &progress.args);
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
            Queued::Select { .. } | Queued::After(_) | Queued::Refused(_) => None,
        })
    }

    /// Puts the proxy's cursors into the servers' replies. `process` says who has answered the
    /// request with an index among those for servers.
    fn tag_cursors(
        &self,
        core: &Core,
        elements: &mut [Vec<u8>],
        process: impl Fn(usize) -> Process,
    ) {
        let sent = self
            .queue
            .iter()
            .filter(|queued| !matches!(queued, Queued::After(_) | Queued::Refused(_)));
        let replies = sent.zip(elements).filter(|(it, _)| matches!(it, Queued::Server { .. }));
        for (index, (_, reply)) in replies.enumerate() {
            if let Some(tag) = self.walks.get(&index) {
                *reply = core.tag_cursor(reply, *tag, process(index));
            }
        }
    }

    /// Whether a script or a function is queued for the server.
    fn runs_script(&self) -> bool {
        self.commands().any(runs_script)
    }

    /// Whether one server gets just what the client has sent, so its user's permissions suffice.
    fn is_sent_unchanged(&self) -> bool {
        self.queue.iter().all(|queued| match queued {
            Queued::Server { command, .. } => !matches!(command.command().route, Route::FanOut(_)),
            Queued::Refused(_) => true,
            Queued::Select { .. } | Queued::After(_) => false,
        })
    }

    /// Reports the queued flushes, each with its database.
    fn note_flushes(&self, core: &mut Core, session: SessionId) {
        if !self.has_keyless {
            return;
        }
        let mut database = core.sessions[session].database;
        for queued in &self.queue {
            match *queued {
                Queued::Select { database: selected } => database = selected,
                Queued::Server { command: id @ (ids::FLUSHDB | ids::FLUSHALL), .. } => {
                    core.note_flush(session, (id, database));
                }
                _ => {}
            }
        }
    }
}

impl Transactions {
    /// Runs the five transaction commands.
    pub(crate) fn transact(&mut self, core: &mut Core, call: Call<'_>, local: Local) -> Flow {
        let Call { session, id, .. } = call;
        match local {
            Local::Multi => self.multi(core, session, id),
            Local::Exec => self.exec(core, session, id),
            Local::Discard => self.discard(core, session, id),
            Local::Watch => self.watch(core, call),
            _ => self.unwatch(core, session, id),
        }
    }

    fn multi(&mut self, core: &mut Core, session: SessionId, id: CommandId) -> Flow {
        let target = &mut core.sessions[session];
        if target.flags.contains(Flags::MULTI) {
            return deny(core, session, id, "ERR MULTI calls can not be nested");
        }
        target.flags.insert(Flags::MULTI);
        self.open.insert(session, Transaction::new(target.database));
        confirm(core, session, id)
    }

    fn discard(&mut self, core: &mut Core, session: SessionId, id: CommandId) -> Flow {
        if self.end_transaction(core, session).is_none() {
            return deny(core, session, id, "ERR DISCARD without MULTI");
        }
        self.end_watch(core, session);
        confirm(core, session, id)
    }

    /// Ends the session's transaction and returns it.
    fn end_transaction(&mut self, core: &mut Core, session: SessionId) -> Option<Transaction> {
        core.sessions[session].flags.remove(Flags::MULTI);
        let mut transaction = self.open.remove(&session)?;
        if let Some(parts) = transaction.parts.take() {
            leave_parts(core, parts);
        }
        Some(transaction)
    }

    /// Ends the session's transaction and its watch.
    pub(crate) fn discard_all(&mut self, core: &mut Core, session: SessionId) {
        self.end_transaction(core, session);
        self.end_watch(core, session);
    }

    /// Ends everything of a session that is closed or sent RESET.
    pub(crate) fn end_session(&mut self, core: &mut Core, session: SessionId) {
        self.discard_all(core, session);
        self.replays.remove(&session);
        core.sessions[session].elements = Elements::default();
    }

    /// Bytes of requests and replies that are held for a session.
    pub(crate) fn held_for(&self, session: SessionId) -> usize {
        let queued = self.open.get(&session).map_or(0, |transaction| transaction.held);
        queued + self.replays.get(&session).map_or(0, Replay::held)
    }

    /// How many requests a session has queued.
    pub(crate) fn queue_len(&self, session: SessionId) -> usize {
        self.open.get(&session).map_or(0, |transaction| transaction.queue.len())
    }

    /// The commands that are queued for the server.
    pub(crate) fn queued_commands(&self, session: SessionId) -> Vec<CommandId> {
        self.open.get(&session).into_iter().flat_map(Transaction::commands).collect()
    }

    /// Passes the requests that a session has queued for servers to `take`, in order.
    pub(crate) fn queued_requests(
        &self,
        session: SessionId,
        mut take: impl FnMut(CommandId, &Request<'_>),
    ) {
        if let Some(transaction) = self.open.get(&session) {
            transaction.each(|item| {
                if let Item::Request(id, request, _) = item {
                    take(id, request);
                }
            });
        }
    }

    /// The database that the session's next request is for. A queued SELECT counts.
    pub(crate) fn next_database(&self, core: &Core, session: SessionId) -> u16 {
        let transaction = self.open.get(&session);
        transaction.map_or(core.sessions[session].database, |transaction| transaction.database)
    }

    /// The slots of the requests that a session has queued.
    pub(crate) fn queued_slots(&self, core: &Core, session: SessionId) -> SlotSet {
        let Some(transaction) = self.open.get(&session) else {
            return SlotSet::default();
        };
        let mut slots = slots_of(core, transaction);
        let mut all = slots;
        all.extend(&self.watched_slots(session).unwrap_or_default());
        if matches!(core.routes.locate(&all), Location::Apart(..)) {
            // A script without keys then runs on the server of its own slot.
            transaction.each(|item| {
                if let Item::Request(id, request, database) = item
                    && runs_script(id)
                {
                    slots.extend(&slots_of_queued(core, database, id, request));
                }
            });
        }
        slots
    }

    /// Marks the session's transaction, if there is one, as aborted because a request was refused.
    /// Returns whether there was one.
    pub(crate) fn abort(&mut self, core: &mut Core, session: SessionId) -> bool {
        let target = &mut core.sessions[session];
        if !target.flags.contains(Flags::MULTI) {
            return false;
        }
        if let Some(transaction) = self.open.get_mut(&session) {
            transaction.aborted = true;
            // None of its requests will run.
            transaction.queue = Vec::new();
            transaction.bytes = Vec::new();
        }
        true
    }

    /// For the audit: the sessions for which it holds anything.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = &SessionId> {
        self.open.keys().chain(self.replays.keys()).chain(self.watches.keys())
    }
}

fn confirm(core: &mut Core, session: SessionId, id: CommandId) -> Flow {
    core.count_local(id);
    core.reply(session, b"+OK\r\n");
    Flow::Next
}

/// Replies with an error that does not affect the transaction.
fn deny(core: &mut Core, session: SessionId, id: CommandId, text: &str) -> Flow {
    core.command_stats(id).rejected += 1;
    core.reply_error(session, text);
    Flow::Rejected
}

/// The slots that a transaction concerns, by the present topology.
fn slots_of(core: &Core, transaction: &Transaction) -> SlotSet {
    if !core.routes.has_rules() && !transaction.has_keyless {
        return transaction.slots;
    }
    slots_of_some(core, transaction, |_| true)
}

/// The same for its requests with some commands.
fn slots_of_some(core: &Core, transaction: &Transaction, counts: fn(CommandId) -> bool) -> SlotSet {
    let (mut slots, mut of_any) = (SlotSet::default(), SlotSet::default());
    transaction.each(|item| {
        if let Item::Request(id, request, database) = item
            && counts(id)
        {
            let found = slots_of_queued(core, database, id, request);
            if runs_anywhere(core, database, id, request) { &mut of_any } else { &mut slots }
                .extend(&found);
        }
    });
    if slots.is_empty() { of_any } else { slots }
}

/// Whether it is a script without keys and arguments, which runs wherever the other requests do.
fn runs_anywhere(core: &Core, database: u16, id: CommandId, request: &Request<'_>) -> bool {
    runs_script(id)
        && request.len() <= FIRST_ARGUMENT
        && core.routes.topology.placement.of_database(database.into()).is_none()
}

/// The slots that a request queued for servers concerns.
fn slots_of_queued(core: &Core, database: u16, id: CommandId, request: &Request<'_>) -> SlotSet {
    if concerns_all(id) || listing::is_listing(id) && !core.is_whole(database) {
        let slots = core.routes.topology.slots.iter().zip(0..);
        let served = slots.filter(|(slot, _)| slot.state != SlotState::Offline);
        return served.map(|(_, slot)| slot).collect();
    }
    let mut keys = Vec::new();
    // Finding the keys already succeeded when the request was queued.
    let _ = command::keys(id, request, &mut keys);
    match keys.is_empty() {
        true => core.slot_of_keyless(database, request).into_iter().collect(),
        false => core.routes.slots_in(database, id, request, &keys),
    }
}
