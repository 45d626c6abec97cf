//! Commands such as SUNION that read several keys on different servers and write at most one.
//!
//! The command runs on one server: the one with the key that it writes, or else the one with most
//! of the data. The values of the other keys are lent to that server. They are read by DUMP,
//! restored there under hidden names, and removed again, all within the transaction that runs the
//! command. So no client ever sees them, and nothing is left behind.
//!
//! Commands in a client's transaction get values in the same way, if the transaction runs on
//! several servers. All values are read before the first request is sent.
//!
//! A command that removes something from a key (LMOVE, SMOVE, RENAME) is not served like this. For
//! a moment an element would be on both servers, or on neither.
//!
//! SORT finds its keys by patterns, and has steps of its own ([`sort`]).
//!
//! Like every request that needs several replies, the request is offered again for each step.

mod sort;

use crate::command::{self, CommandId, ids};
use crate::engine::core::servers::requests::{EXEC, MULTI};
use crate::engine::core::{Call, Core, Flow, Kind, NoRoute, Replies, Stall};
use crate::ids::{BackendId, SessionId};
use crate::resp::{Request, encode, read};
use codis_conventions::reserved::LENT_PREFIX;
use sort::Sorting;

/// How many keys such a request may have, and how many may be lent for a transaction.
pub(crate) const KEYS_MAX: usize = 1024;

/// How many bytes may be lent for a request or a transaction. A server is blocked while it
/// serializes a value.
const LENT_BYTES_MAX: u64 = 16 << 20;

/// The result of DUMP for a key, and its time to live in milliseconds, 0 for none. `None` if the
/// key does not exist.
type Value = Option<(Vec<u8>, i64)>;

/// Requests for a server, in order.
pub(crate) type Requests = Vec<(CommandId, Vec<u8>)>;

/// The values lent for a session's next request.
#[derive(Debug)]
pub(crate) struct Loan {
    step: Step,
    /// The topology by which the keys were found. With another one, all steps are repeated.
    epoch: u64,
    /// Distinguishes the replies of this step from those of other steps.
    round: u32,
    replies: Replies,
    /// By lent key, for one command after the other.
    values: Vec<Value>,
    /// The size of each key that was weighed, in bytes.
    sizes: Vec<u64>,
    sorting: Sorting,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Reading the elements of a sorted key.
    Elements,
    /// Reading the sizes of the values.
    Sizes,
    /// Reading the values and when they expire.
    Values,
    /// Checking whether the server accepts the values. Only needed if the command writes, because
    /// it must not run with one of them missing.
    Tries,
    /// Running the command.
    Runs,
}

/// Requests to a server. Only the reply to the last one matters.
struct Question {
    server: u16,
    slot: u16,
    requests: Requests,
}

/// The index of the key that a command writes, if any. `None` if the command cannot be served in
/// this way.
fn written(id: CommandId) -> Option<Option<usize>> {
    match id {
        ids::SUNION | ids::SINTER | ids::SDIFF | ids::SINTERCARD => Some(None),
        ids::ZUNION | ids::ZINTER | ids::ZDIFF | ids::ZINTERCARD => Some(None),
        ids::PFCOUNT | ids::LCS => Some(None),
        ids::SUNIONSTORE | ids::SINTERSTORE | ids::SDIFFSTORE => Some(Some(0)),
        ids::ZUNIONSTORE | ids::ZINTERSTORE | ids::ZDIFFSTORE => Some(Some(0)),
        ids::ZRANGESTORE | ids::GEOSEARCHSTORE | ids::BITOP | ids::PFMERGE => Some(Some(0)),
        ids::COPY | ids::GEORADIUS | ids::GEORADIUSBYMEMBER => Some(Some(1)),
        _ => None,
    }
}

/// Whether a command can be served when its keys are on several servers.
pub(crate) fn is_served(id: CommandId) -> bool {
    written(id).is_some()
}

/// Whether a request can be served however its keys are divided among servers, if the keys for
/// which `is_fixed` is true cannot be lent.
pub(crate) fn can_serve(
    id: CommandId,
    keys: &[u32],
    request: &Request<'_>,
    is_fixed: impl Fn(&[u8]) -> bool,
) -> bool {
    let Some(written) = written(id).filter(|_| keys.len() <= KEYS_MAX) else { return false };
    let name = |key: &u32| request.arg(*key as usize);
    // The command runs where this key is.
    let home = written.and_then(|place| keys.get(place)).map(name);
    !keys.iter().map(name).any(|key| Some(key) != home && is_fixed(key))
}

/// The keys that a request may change; `None` if it may change any key.
pub(crate) fn changes(id: CommandId, request: &Request<'_>) -> Option<Vec<Vec<u8>>> {
    if !command::may_write(id) {
        return Some(Vec::new());
    }
    let mut keys = Vec::new();
    // A request without keys, such as FLUSHDB, leaves the list empty.
    let _ = command::keys(id, request, &mut keys);
    let all = (!keys.is_empty()).then_some(&keys[..])?;
    let changed = match written(id) {
        // GEORADIUS without STORE has no such key.
        Some(Some(place)) => all.get(place..=place).unwrap_or_default(),
        Some(None) => &[],
        None => all,
    };
    Some(changed.iter().map(|key| request.arg(*key as usize).to_vec()).collect())
}

/// The hidden name of a lent key. Each transaction that uses it also removes it.
fn lent_name(place: usize) -> Vec<u8> {
    [LENT_PREFIX, place.to_string().as_bytes()].concat()
}

/// The hidden name of a value that is only tried, outside of a transaction. No command reads it.
fn tried_name(place: usize) -> Vec<u8> {
    [LENT_PREFIX, b"try:", place.to_string().as_bytes()].concat()
}

/// Why a request is refused whose values are too large to send from server to server.
fn too_large(bytes: u64) -> String {
    format!("{bytes} bytes would have to be sent from one to the other, more than {LENT_BYTES_MAX}")
}

/// The request that removes these keys.
fn removal(names: &[Vec<u8>]) -> (CommandId, Vec<u8>) {
    let mut words: Vec<&[u8]> = vec![b"DEL"];
    words.extend(names.iter().map(Vec::as_slice));
    (ids::DEL, encode::request(&words))
}

/// The command's reply, among the replies to all requests of [`Plan::run`]. If a value could not be
/// restored, that error.
pub(crate) fn outcome(mut replies: Vec<Vec<u8>>) -> Vec<u8> {
    // The last one is the reply to DEL.
    replies.pop();
    let refused = replies.iter().position(|reply| reply.starts_with(b"-"));
    let place = refused.or(replies.len().checked_sub(1));
    place.map(|place| replies.swap_remove(place)).unwrap_or_default()
}

/// The command's reply, extracted from the reply to the transaction around it.
fn of_transaction(whole: &[u8]) -> Vec<u8> {
    match read::elements(whole) {
        Some(elements) => outcome(elements.map(<[u8]>::to_vec).collect()),
        None => read::refusal(whole).unwrap_or_else(|| whole.to_vec()),
    }
}

/// Why the values of a loan are not read to the end.
enum Failure<'a> {
    /// A server's error, for the client.
    Error(Vec<u8>),
    /// They have this many bytes. The largest is that of this key.
    TooLarge(u64, &'a Plan, &'a Lent),
}

/// A key that is lent to another server.
#[derive(Debug, Clone)]
struct Lent {
    /// Its index among the keys of the request.
    place: usize,
    key: Vec<u8>,
    /// The server that has it, and its slot.
    at: (u16, u16),
}

impl Lent {
    fn ask(&self, command: CommandId, words: &[&[u8]]) -> Question {
        let (server, slot) = self.at;
        let request = encode::request(&[words, &[self.key.as_slice()]].concat());
        Question { server, slot, requests: vec![(command, request)] }
    }
}

/// Where a command runs, and what it needs from other servers.
#[derive(Debug)]
pub(crate) struct Plan {
    id: CommandId,
    /// The request, with the hidden names of the lent keys.
    request: Vec<u8>,
    /// The server that runs it, and one of that server's slots.
    pub(crate) home: (u16, u16),
    /// A key on that server.
    home_key: Vec<u8>,
    /// The keys that are on other servers.
    lent: Vec<Lent>,
    /// The keys whose sizes are read: all if they decide where the command runs, else the lent
    /// ones.
    weighed: Vec<Lent>,
    writes: bool,
    /// It is part of a client's transaction.
    is_queued: bool,
}

impl Plan {
    /// How many keys are lent for it.
    pub(crate) fn lends(&self) -> usize {
        self.lent.len()
    }

    /// The slots of its home and of the first lent key for which `holds` is true.
    pub(crate) fn find_lent(&self, holds: impl Fn(&[u8]) -> bool) -> Option<(u16, u16)> {
        let found = self.lent.iter().find(|lent| holds(&lent.key))?;
        Some((self.home.1, found.at.1))
    }

    fn at_home(&self, requests: Requests) -> Question {
        Question { server: self.home.0, slot: self.home.1, requests }
    }

    fn sizes(&self) -> Vec<Question> {
        let ask = |lent: &Lent| lent.ask(ids::MEMORY_USAGE, &[b"MEMORY", b"USAGE"]);
        self.weighed.iter().map(ask).collect()
    }

    fn values(&self) -> Vec<Question> {
        let ask = |lent: &Lent| [lent.ask(ids::DUMP, &[b"DUMP"]), lent.ask(ids::PTTL, &[b"PTTL"])];
        self.lent.iter().flat_map(ask).collect()
    }

    /// Requests that restore the values at home. If they are only tried, they expire immediately.
    fn restores(&self, values: &[Value], tries: bool) -> Requests {
        let there = self.lent.iter().zip(values).filter_map(|(lent, value)| {
            let (value, ttl_ms) = value.as_ref()?;
            let (name, ttl_ms) = match tries {
                true => (tried_name(lent.place), 1),
                false => (lent_name(lent.place), *ttl_ms),
            };
            let ttl = ttl_ms.to_string();
            let words = [&b"RESTORE"[..], &name, ttl.as_bytes(), value, b"REPLACE"];
            Some((ids::RESTORE, encode::request(&words)))
        });
        there.collect()
    }

    /// Requests that check whether the server accepts the values. Only needed if the command
    /// writes, because it must not run with one of them missing.
    fn tries(&self, values: &[Value]) -> Vec<Question> {
        let mut requests = if self.writes { self.restores(values, true) } else { Vec::new() };
        if self.is_queued && !requests.is_empty() {
            // The transaction that removes the values does not run if a watched key has changed.
            let names: Vec<_> = self.lent.iter().map(|lent| tried_name(lent.place)).collect();
            requests.push(removal(&names));
        }
        // They count as reads, because nothing that they write has to reach replicas.
        let ask = |(_, request)| self.at_home(vec![(ids::DUMP, request)]);
        requests.into_iter().map(ask).collect()
    }

    /// The command, between restoring and removing the lent values. They run in one transaction.
    fn run(&self, values: &[Value]) -> Requests {
        let mut names: Vec<Vec<u8>> = self.lent.iter().map(|lent| lent_name(lent.place)).collect();
        if self.writes {
            // Otherwise DBSIZE counts them until the server has noticed that they have expired.
            names.extend(self.lent.iter().map(|lent| tried_name(lent.place)));
        }
        let mut requests = self.restores(values, false);
        requests.push((self.id, self.request.clone()));
        requests.push(removal(&names));
        requests
    }
}

/// Each plan with its values.
fn with_values<'a>(
    plans: &'a [Plan],
    mut values: &'a [Value],
) -> impl Iterator<Item = (&'a Plan, &'a [Value])> {
    plans.iter().map(move |plan| {
        let (own, others) = values.split_at(plan.lends());
        values = others;
        (plan, own)
    })
}

impl Loan {
    /// Bytes that it holds.
    pub(crate) fn held(&self) -> usize {
        let values = self.values.iter().flatten().map(|(value, _)| value.len());
        let replies = self.replies.iter().map(Vec::len);
        values.chain(replies).sum::<usize>() + self.sorting.held()
    }

    /// The sizes of the keys that were weighed. All replies must have arrived.
    fn sizes(&mut self) -> &[u64] {
        if self.step == Step::Sizes {
            let size = |reply: &Vec<u8>| read::integer(reply).map_or(0, i64::unsigned_abs);
            self.sizes = self.replies.iter().map(size).collect();
        }
        &self.sizes
    }

    /// The next step and its requests, once all replies have arrived. `None` if all values are
    /// known and accepted.
    fn next<'a>(
        &mut self,
        plans: &'a [Plan],
    ) -> Result<Option<(Step, Vec<Question>)>, Failure<'a>> {
        let sizes = self.sizes().to_vec();
        let replies = self.replies.take();
        if let Some(error) = replies.iter().find(|reply| reply.starts_with(b"-")) {
            return Err(Failure::Error(error.clone()));
        }
        match self.step {
            Step::Sizes => {
                let keys =
                    plans.iter().flat_map(|plan| plan.weighed.iter().map(move |key| (plan, key)));
                let lent = keys.zip(sizes).filter(|((plan, key), _)| key.at.0 != plan.home.0);
                let bytes: u64 = lent.clone().map(|(_, size)| size).sum();
                if bytes > LENT_BYTES_MAX
                    && let Some(((plan, key), _)) = lent.max_by_key(|(_, size)| *size)
                {
                    return Err(Failure::TooLarge(bytes, plan, key));
                }
                Ok(Some((Step::Values, plans.iter().flat_map(Plan::values).collect())))
            }
            Step::Values => {
                let value = |pair: &[Vec<u8>]| {
                    let ttl_ms = match read::integer(pair.get(1)?)? {
                        // It has expired since it was read.
                        -2 => return None,
                        ..0 => 0,
                        left => left.max(1),
                    };
                    Some((read::text(&pair[0])?.to_vec(), ttl_ms))
                };
                self.values = replies.chunks(2).map(value).collect();
                let tries: Vec<Question> = with_values(plans, &self.values)
                    .flat_map(|(plan, values)| plan.tries(values))
                    .collect();
                Ok((!tries.is_empty()).then_some((Step::Tries, tries)))
            }
            Step::Elements | Step::Tries | Step::Runs => Ok(None),
        }
    }
}

impl Core {
    /// Whether a session waits for lent values, or for the command that uses them.
    pub(crate) fn is_borrowing(&self, session: SessionId) -> bool {
        self.loans.get(&session).is_some_and(|loan| loan.replies.is_awaited())
    }

    /// Continues the session's next request if values are lent for it. Returns `None` if the next
    /// step can begin.
    pub(crate) fn continue_loan(&mut self, session: SessionId, id: CommandId) -> Option<Flow> {
        let loan = self.loans.get(&session)?;
        if loan.replies.is_awaited() {
            self.sessions[session].stall = Stall::Queuing;
            return Some(Flow::Wait);
        }
        if loan.step != Step::Runs {
            return None;
        }
        let reply = of_transaction(loan.replies.iter().next().map_or(&[], Vec::as_slice));
        self.count_local(id);
        self.reply(session, &reply);
        self.end_loan(session);
        Some(Flow::Next)
    }

    /// Drops the lent values.
    pub(crate) fn end_loan(&mut self, session: SessionId) {
        self.loans.remove(&session);
    }

    /// Runs a request whose keys are on different servers, if it can be served in this way.
    pub(crate) fn lend_keys(&mut self, call: Call<'_>, keys: &[u32]) -> Option<Flow> {
        let Call { session, id, request } = call;
        let database = self.sessions[session].database;
        let epoch = self.routes.topology.epoch;
        let loan = self.loans.get_mut(&session).filter(|loan| loan.epoch == epoch);
        let sizes = loan.map(|loan| loan.sizes().to_vec()).unwrap_or_default();
        let plan = match self.plan_loan(database, id, keys, request, Some(&sizes))? {
            Ok(plan) => plan,
            Err((slot, reason)) => return Some(self.no_route(session, id, slot, reason)),
        };
        if let Some(flow) = self.wait_until_quiet(session) {
            return Some(flow);
        }
        // Invalidations of these keys can come from any of these servers.
        let slots = self.routes.slots_in(database, id, request, keys);
        self.reads_slots(session, &slots);
        let requests = match self.lend_values(session, id, std::slice::from_ref(&plan)) {
            Ok(requests) => requests,
            Err(flow) => return Some(flow),
        };
        let mut run = vec![(ids::MULTI, MULTI.to_vec())];
        run.extend(requests.into_iter().flatten());
        // The reply to a read does not wait for replicas, although lending writes. And the command
        // tells how long the server can be silent.
        run.push((id, EXEC.to_vec()));
        Some(self.ask_for_loan(session, id, Step::Runs, vec![plan.at_home(run)]))
    }

    /// Gets the values that commands need from other servers, for the session's next request.
    /// Returns what has to run in place of each command. The error is how the request was handled
    /// instead: it waits for the next step, or was refused.
    pub(crate) fn lend_values(
        &mut self,
        session: SessionId,
        id: CommandId,
        plans: &[Plan],
    ) -> Result<Vec<Requests>, Flow> {
        if plans.is_empty() {
            self.end_loan(session);
            return Ok(Vec::new());
        }
        let epoch = self.routes.topology.epoch;
        let next = match self.loans.get_mut(&session).filter(|loan| loan.epoch == epoch) {
            None => Ok(Some((Step::Sizes, plans.iter().flat_map(Plan::sizes).collect()))),
            Some(loan) => loan.next(plans),
        };
        match next {
            Ok(Some((step, questions))) => Err(self.ask_for_loan(session, id, step, questions)),
            Ok(None) => {
                let values =
                    self.loans.get_mut(&session).map(|loan| std::mem::take(&mut loan.values));
                self.end_loan(session);
                let values = values.unwrap_or_default();
                Ok(with_values(plans, &values).map(|(plan, values)| plan.run(values)).collect())
            }
            Err(Failure::TooLarge(bytes, plan, lent)) => {
                let known_as = (plan.id, self.sessions[session].database);
                let named = [Some(&plan.home_key[..]), Some(&lent.key[..])];
                Err(self.refuse_keys(session, id, known_as, named, Some(&too_large(bytes))))
            }
            Err(Failure::Error(error)) => {
                self.count_local(id);
                self.reply(session, &error);
                Err(Flow::Next)
            }
        }
    }

    /// Decides where a command runs and what is lent for it. Returns `None` if the command cannot
    /// be served in this way, and an error if one of its slots is not served now.
    ///
    /// `sizes` has the size of each key, or is empty until they have been read. It is `None` in a
    /// transaction, which is divided before anything is read. Then the number of keys decides.
    pub(crate) fn plan_loan(
        &self,
        database: u16,
        id: CommandId,
        keys: &[u32],
        request: &Request<'_>,
        sizes: Option<&[u64]>,
    ) -> Option<Result<Plan, (u16, NoRoute)>> {
        let written = written(id).filter(|_| keys.len() <= KEYS_MAX)?;
        let slot = |key: &u32| self.routes.slot_in(database, id, request, *key);
        let server = |slot: u16| self.routes.master_of(slot).map(|server| (server, slot));
        let places: Result<Vec<(u16, u16)>, _> = keys.iter().map(slot).map(server).collect();
        let places = match places {
            Ok(places) => places,
            Err(why) => return Some(Err(why)),
        };
        let size = |place: usize| sizes.and_then(|sizes| sizes.get(place)).copied().unwrap_or(0);
        let most = |of: &usize| {
            let there = (0..keys.len()).filter(|place| places[*place].0 == places[*of].0);
            there.fold((0, 0), |(bytes, count), place| (bytes + size(place), count + 1))
        };
        let stays = written.or_else(|| (0..keys.len()).rev().max_by_key(most))?;
        let home = places[stays];
        let mut words: Vec<&[u8]> = (0..request.len()).map(|at| request.arg(at)).collect();
        let key = |place: usize| words[keys[place] as usize].to_vec();
        let home_key = key(stays);
        let all = (0..keys.len()).map(|place| Lent { place, key: key(place), at: places[place] });
        let all: Vec<Lent> = all.collect();
        let lent: Vec<Lent> = all.iter().filter(|key| key.at.0 != home.0).cloned().collect();
        let weighed = if sizes.is_some() && written.is_none() { all } else { lent.clone() };
        let names: Vec<Vec<u8>> = lent.iter().map(|lent| lent_name(lent.place)).collect();
        for (lent, name) in lent.iter().zip(&names) {
            words[keys[lent.place] as usize] = name;
        }
        let (request, writes) = (encode::request(&words), written.is_some());
        Some(Ok(Plan {
            id,
            request,
            home,
            home_key,
            lent,
            weighed,
            writes,
            is_queued: sizes.is_none(),
        }))
    }

    /// Sends the questions, and has the request offered again when all have been answered.
    fn ask_for_loan(
        &mut self,
        session: SessionId,
        id: CommandId,
        step: Step,
        questions: Vec<Question>,
    ) -> Flow {
        let lane = self.sessions[session].lane();
        let to = |question: &Question| (question.server, question.slot);
        let places: Vec<(u16, u16)> = questions.iter().map(to).collect();
        let mut backends: Vec<BackendId> =
            places.into_iter().map(|(server, slot)| self.backend_at(server, lane, slot)).collect();
        for backend in &backends {
            if !self.backends[*backend].takes_requests() {
                self.end_loan(session);
                return self.refuse_down(session, id, *backend);
            }
            if let Some(flow) = self.await_room(session, *backend) {
                self.end_loan(session);
                return flow;
            }
        }
        for (place, question) in questions.iter().enumerate() {
            let bytes: usize = question.requests.iter().map(|(_, bytes)| bytes.len()).sum();
            if let Err(flow) = self.keep_apart(session, id, bytes, &mut backends[place..=place]) {
                backends[..place].iter().for_each(|own| self.end_apart(*own));
                self.end_loan(session);
                return flow;
            }
        }
        let round = self.new_round();
        let epoch = self.routes.topology.epoch;
        let target = &mut self.sessions[session];
        target.on_reply_in_parts(target.next);
        let known = self.loans.remove(&session).map(|loan| (loan.values, loan.sizes));
        let (values, sizes) = known.unwrap_or_default();
        let (replies, sorting) = (Replies::of(questions.len()), Sorting::default());
        self.loans.insert(session, Loan { step, epoch, round, replies, values, sizes, sorting });
        target.stall = Stall::Queuing;
        for (place, (question, backend)) in questions.into_iter().zip(backends).enumerate() {
            if lane.tracker.is_some() {
                self.push_caching(session, backend);
            }
            let last = question.requests.len() - 1;
            for (at, (command, bytes)) in question.requests.into_iter().enumerate() {
                let kind = Kind::OfSeveral { session, round, key: place as u16 };
                self.ask(backend, command, if at == last { kind } else { Kind::Swallow }, &bytes);
            }
        }
        Flow::Wait
    }

    /// Handles the reply to one of the questions, or its loss. Returns whether it belonged to a
    /// loan.
    pub(crate) fn on_lent(
        &mut self,
        session: SessionId,
        (round, place): (u32, u16),
        reply: &[u8],
    ) -> bool {
        let Some(loan) = self.loans.get_mut(&session).filter(|loan| loan.round == round) else {
            return false;
        };
        if loan.replies.add(place, reply.to_vec()) {
            self.make_resumable(session);
        }
        true
    }
}
