//! Samples of a shard's traffic: hot keys, big keys, busy clients and the load of each slot.
//!
//! Each reply has the same chance of one in `Traffic::interval` to be sampled with its request, and
//! then counts for that many. So a burst of requests weighs as much as the same requests spread
//! over time. The interval follows the load, and the samples are evaluated once per second.
//!
//! Only the server knows how much memory a key uses. It is asked with MEMORY USAGE, for some of the
//! sampled keys.

mod clients;
mod keys;
mod slots;
mod writers;

use crate::command::{self, CommandId, ids};
use crate::engine::Settings;
use crate::engine::core::{Backend, Core, InFlight, Kind, Lane, Role, State};
use crate::engine::features::cache::{Cache, READS_PER_S_MIN, Selected};
use crate::ids::{BackendId, SessionId};
use crate::resp::request::{self, Limits, Parsed, Progress};
use crate::resp::{Request, encode, read};
use crate::topology::Address;
use ahash::AHashMap;
use clients::BusyClients;
use codis_conventions::reserved::is_reserved;
use codis_proto::link::v1::{BigKey, BusyClient, HotKey};
use keys::HotKeys;
use slots::SlotLoads;
use std::cmp::Reverse;
use writers::Writer;

/// About this many replies are sampled per second. With fewer replies, the counts are exact.
const SAMPLES_PER_S: u64 = 250;

/// The interval between samples of the sessions.
const PERIOD_US: u64 = 4_000;

/// The interval between evaluations.
const ROUND_US: u64 = 1_000_000;

/// Rates older than this are not reported. A shard that sleeps does not update them.
const STALE_US: u64 = 3 * ROUND_US;

/// A shard with fewer requests per second sends MEMORY USAGE only for keys with large replies. Its
/// servers then mostly see the requests of clients alone.
const WEIGH_CALLS_MIN: u64 = 100;

/// The shortest time between two MEMORY USAGE requests, and the pause after an error reply to one.
const WEIGH_US: u64 = 250_000;
const REFUSED_US: u64 = 3_600_000_000;

/// A big key leaves the list if its memory has not been checked again for this long.
const BIG_US_MAX: u64 = 300_000_000;

/// The minimum size of a big key, in bytes.
const BIG_BYTES_MIN: u64 = 16 * 1024;

/// The maximum length of each list.
const LIST_MAX: usize = 16;

/// How long a key stays out of the cache after caching did not help it, in microseconds.
const REJECTED_US: u64 = 30_000_000;

/// The client of a write is not looked for if more requests of its transaction follow.
const TRANSACTION_MAX: usize = 128;

/// How many bytes of a key are shown.
const KEY_BYTES_MAX: usize = 256;

/// A key in its database.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Key {
    database: u16,
    name: Box<[u8]>,
}

impl Key {
    /// The key as shown to operators.
    fn shown(&self) -> Vec<u8> {
        self.name[..self.name.len().min(KEY_BYTES_MAX)].to_vec()
    }
}

/// A key, and the memory that it uses according to its server.
#[derive(Debug)]
struct Weighed {
    key: Key,
    server: Address,
    bytes: u64,
    at_us: u64,
}

/// The samples of a shard.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    /// A copy of the setting, beside `countdown`.
    slow_us: u32,
    /// The reply that takes it to 0 is sampled.
    countdown: u64,
    /// The mean of `countdown` when it was drawn.
    interval: u64,
    /// The replies that the samples of this round stand for, and those per second of the last one.
    replies: u64,
    replies_per_s: u64,
    /// When the sessions are sampled next.
    due_us: u64,
    /// The requests of clients per second that each server has got in the last round.
    server_rates: AHashMap<Address, u64>,
    keys: HotKeys,
    slots: SlotLoads,
    /// Keys that the cache has given up, and until when it does not take them again.
    rejected: AHashMap<Key, u64>,
    clients: BusyClients,
    /// The largest keys found recently, largest first.
    big: Vec<Weighed>,
    /// The key and the server of the MEMORY USAGE request in flight.
    weighing: Option<(Key, Address)>,
    /// When the next MEMORY USAGE may be sent.
    weigh_us: u64,
    /// The last evaluation: its time, and the number of requests at that time.
    round_us: u64,
    calls: u64,
    calls_per_s: u64,
}

/// One of the keys of a request, and their number. `choose` gets that, and returns an index. `None`
/// if the request has no key, or if its bytes are no longer kept.
fn chosen_key(
    source: &Backend,
    entry: &InFlight,
    choose: impl FnOnce(usize) -> usize,
) -> Option<(Key, u64)> {
    let bytes = source.piece_from(entry.offset())?;
    let mut progress = Progress::default();
    let parsed = request::parse(bytes, &mut progress, &Limits::of(bytes.len()));
    let Parsed::Complete(len) = parsed else {
        // Only the start of a relayed write is kept.
        let key = progress
            .args
            .get(1)
            .filter(|_| entry.command.command().route == command::Route::Key)?;
        let name = bytes[key.start as usize..][..key.len as usize].into();
        return Some((Key { database: source.database, name }, 1));
    };
    let request = Request::new(&bytes[..len], &progress.args);
    if request.len() < 2 {
        // An EXEC may be in flight under a command of its transaction, which has keys.
        return None;
    }
    let mut places = Vec::new();
    command::keys(entry.command, &request, &mut places).ok()?;
    let place = *places.get(choose(places.len().max(1)))?;
    let name = request.arg(place as usize);
    let key = Key { database: source.database, name: name.into() };
    (!is_reserved(name)).then_some((key, places.len() as u64))
}

impl Traffic {
    /// Samples the sessions and ends the round, if these are due.
    #[inline]
    pub(crate) fn on_turn(&mut self, core: &mut Core, cache: &mut Cache) {
        if self.due_us <= core.now_us {
            self.on_period(core, cache);
        }
    }

    #[cold]
    fn on_period(&mut self, core: &mut Core, cache: &mut Cache) {
        self.due_us = core.now_us + PERIOD_US;
        if !core.dirty_sessions.is_empty() {
            let chosen = core.dirty_sessions[core.random.usize(..core.dirty_sessions.len())];
            if let Some(session) = core.sessions.get(chosen) {
                self.clients.meet(chosen, session, core.now_us);
            }
        }
        if core.now_us >= self.round_us + ROUND_US {
            self.end_round(core, cache);
        }
    }

    /// Computes the rates since the last evaluation.
    fn end_round(&mut self, core: &mut Core, cache: &mut Cache) {
        let counted = (0..).map(CommandId).zip(&core.stats.commands);
        let with_keys = counted.filter(|(id, _)| !id.command().specs.is_empty());
        let calls = with_keys.map(|(_, stats)| stats.calls).sum::<u64>();
        let calls = calls.saturating_sub(cache.hits());
        let elapsed_us = core.now_us - self.round_us;
        let new_calls = calls.saturating_sub(self.calls);
        self.calls_per_s = new_calls * 1_000_000 / elapsed_us;
        (self.round_us, self.calls) = (core.now_us, calls);
        self.replies_per_s = std::mem::take(&mut self.replies) * 1_000_000 / elapsed_us;
        self.draw(core);
        self.keys.age(core.now_us, elapsed_us);
        self.slots.age(elapsed_us);
        self.rate_servers(core, elapsed_us);
        self.clients.rank(&core.sessions, core.now_us);
        let now_us = core.now_us;
        self.big.retain(|big| now_us - big.at_us < BIG_US_MAX);
        match core.settings.hot_keys {
            Some(_) => self.update_hot_keys(core, cache, elapsed_us),
            None => self.rejected.clear(),
        }
    }

    fn rate_servers(&mut self, core: &mut Core, elapsed_us: u64) {
        self.server_rates.clear();
        for (_, backend) in core.backends.iter_mut().filter(|(_, it)| it.client_requests > 0) {
            let requests = self.server_rates.entry(Address::clone(&backend.address)).or_default();
            *requests += std::mem::take(&mut backend.client_requests);
        }
        self.server_rates.values_mut().for_each(|count| *count = per_s(*count, elapsed_us));
    }

    /// Draws the number of replies until the next sample. Its distribution is geometric, so it may
    /// be drawn again at any time, and no pattern of requests can hide from it.
    fn draw(&mut self, core: &mut Core) {
        self.interval = (self.replies.max(self.replies_per_s) / SAMPLES_PER_S).max(1);
        let miss = 1.0 - 1.0 / self.interval as f64;
        self.countdown = 1 + ((1.0 - core.random.f64()).ln() / miss.ln()) as u64;
    }

    /// Lets the cache select its keys.
    fn update_hot_keys(&mut self, core: &mut Core, cache: &mut Cache, elapsed_us: u64) {
        let now_us = core.now_us;
        let often_read = self.often_read(core, READS_PER_S_MIN);
        let Selected { answered, rejected } =
            cache.select_hot_keys(core, elapsed_us, often_read, self.calls_per_s);
        for (database, name) in answered {
            // Its samples are from the time when servers answered them.
            self.keys.forget(&Key { database, name });
        }
        for (database, name) in rejected {
            self.rejected.insert(Key { database, name }, now_us + REJECTED_US);
        }
    }

    /// Applies a changed `slow_us`.
    pub(crate) fn on_settings(&mut self, core: &Core) {
        self.slow_us = core.settings.slow_us;
    }

    /// Counts a reply that is not checked with [`Traffic::notices`].
    pub(crate) fn count(&mut self, core: &mut Core, backend: BackendId, entry: &InFlight) {
        self.countdown -= 1;
        self.sample(core, backend, entry);
    }

    /// Samples the reply that was counted last, if it is the chosen one.
    pub(crate) fn sample(&mut self, core: &mut Core, backend: BackendId, entry: &InFlight) {
        if self.countdown > 0 {
            return;
        }
        let requests = self.interval;
        self.replies += requests;
        self.draw(core);
        let Some((key, keys)) = key_of(core, backend, entry) else { return };
        let server = &core.backends[backend].address;
        let is_write = command::may_write(entry.command);
        // Only one of the request's keys is counted, so it stands for all of them.
        self.keys.count(&key, server, is_write, requests * keys);
        self.slots.count(core.routes.slot(key.database, &key.name), requests);
        if is_write && let Some(writer) = writer(core, backend, entry) {
            self.keys.count_writer(&key, writer, requests * keys);
        }
        if self.calls_per_s >= WEIGH_CALLS_MIN {
            self.weigh(core, backend, key);
        }
    }

    /// Checks the memory of a key whose reply came in several pieces, because it may be a big key.
    pub(crate) fn on_large_reply(&mut self, core: &mut Core, backend: BackendId, entry: &InFlight) {
        if self.calls_per_s > 0
            && self.may_weigh(core)
            && let Some((key, _)) = key_of(core, backend, entry)
        {
            self.weigh(core, backend, key);
        }
    }

    fn may_weigh(&self, core: &Core) -> bool {
        self.weigh_us <= core.now_us && self.weighing.is_none()
    }

    /// Sends MEMORY USAGE for a key, if one may be sent now and the connection is suitable.
    fn weigh(&mut self, core: &mut Core, backend: BackendId, key: Key) {
        let target = &core.backends[backend];
        let is_own = target.role == Role::Shared && target.user == Lane::own(0).user;
        if !self.may_weigh(core)
            || !is_own
            || target.state != State::Ready
            || target.multi.queues
            || target.retired
            || core.is_full(backend)
        {
            return;
        }
        let server = Address::clone(&target.address);
        let bytes = encode::request(&[b"MEMORY", b"USAGE", &key.name]);
        self.weighing = Some((key, server));
        self.weigh_us = core.now_us + WEIGH_US;
        core.ask(backend, ids::MEMORY_USAGE, Kind::Weight, &bytes);
    }

    /// The connection was lost before the reply to MEMORY USAGE.
    pub(crate) fn on_weight_lost(&mut self) {
        self.weighing = None;
    }

    /// See [`crate::stats::ShardStats::slot_loads`].
    pub(crate) fn slot_loads(&self, core: &Core) -> Vec<u64> {
        self.slots.rates(core.now_us.saturating_sub(self.round_us))
    }

    /// See [`crate::stats::ShardStats::server_rates`].
    pub(crate) fn server_rates(&self, core: &Core) -> Vec<(String, u64)> {
        let current = self.server_rates.iter().filter(|_| core.now_us <= self.round_us + STALE_US);
        current.map(|(server, rate)| (server.to_string(), *rate)).collect()
    }

    /// No samples.
    pub(crate) fn new(settings: &Settings) -> Self {
        Self { slow_us: settings.slow_us, countdown: 1, interval: 1, ..Self::default() }
    }

    /// Handles the reply to MEMORY USAGE.
    pub(crate) fn on_weight(&mut self, core: &Core, reply: &[u8]) {
        let Some((key, server)) = self.weighing.take() else { return };
        // Other errors pass, such as LOADING.
        if reply.starts_with(b"-NOPERM") || reply.starts_with(b"-ERR") {
            // Servers log each command that the user may not run, so do not repeat it soon.
            self.weigh_us = core.now_us + REFUSED_US;
        }
        self.big.retain(|big| big.key != key);
        // The reply is null if the key no longer exists.
        let bytes = read::integer(reply).and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or(0);
        if bytes >= BIG_BYTES_MIN {
            let place = self.big.partition_point(|big| big.bytes >= bytes);
            self.big.insert(place, Weighed { key, server, bytes, at_us: core.now_us });
            self.big.truncate(LIST_MAX);
        }
    }

    /// The keys with the most requests, the most frequent first.
    pub(crate) fn hot_keys(&self, core: &Core, cache: &Cache) -> Vec<HotKey> {
        if core.now_us > self.round_us + STALE_US {
            return Vec::new();
        }
        let mut keys = cache.cached_keys(core);
        keys.iter_mut().for_each(|hot| hot.key.truncate(KEY_BYTES_MAX));
        keys.extend(self.keys.most());
        keys.sort_by_key(|hot| Reverse(hot.ops_per_s));
        keys.truncate(LIST_MAX);
        keys
    }

    /// Whether the first key of a request is cached, or has so many requests that it could be.
    pub(crate) fn has_hot_key(
        &self,
        core: &Core,
        cache: &Cache,
        backend: BackendId,
        entry: &InFlight,
    ) -> bool {
        chosen_key(&core.backends[backend], entry, |_| 0).is_some_and(|(key, _)| {
            cache.is_hot(key.database, &key.name) || self.keys.rate(&key) >= READS_PER_S_MIN
        })
    }

    /// The keys with at least this many requests per second that are seldom written. Keys that the
    /// cache has given up lately are left out.
    fn often_read(&mut self, core: &Core, per_s_min: u64) -> Vec<(u16, Box<[u8]>)> {
        let now_us = core.now_us;
        self.rejected.retain(|_, until_us| *until_us > now_us);
        let found = self.keys.often_read(per_s_min);
        let found = found.into_iter().filter(|key| !self.rejected.contains_key(key));
        found.map(|key| (key.database, key.name)).collect()
    }

    /// The keys that use the most memory, largest first.
    pub(super) fn big_keys(&self) -> Vec<BigKey> {
        let one = |big: &Weighed| BigKey {
            database: big.key.database.into(),
            key: big.key.shown(),
            bytes: big.bytes,
            server: big.server.to_string(),
        };
        self.big.iter().map(one).collect()
    }

    /// The clients with the most traffic, busiest first.
    pub(super) fn busy_clients(&self, core: &Core) -> Vec<BusyClient> {
        if core.now_us > self.round_us + STALE_US {
            return Vec::new();
        }
        let one = |(session, rates): (SessionId, clients::Rates)| {
            let session = core.sessions.get(session)?;
            let identity = session.identity.as_deref();
            Some(BusyClient {
                addr: crate::clients::address(session.peer),
                name: identity.map_or_else(String::new, |identity| identity.name.clone()),
                user: core.users.get(session.user).name().to_owned(),
                ops_per_s: rates.requests,
                bytes_per_s: rates.bytes,
            })
        };
        self.clients.busiest().filter_map(one).collect()
    }

    /// Counts a reply. Returns whether its request was slow, or must go to [`Traffic::sample`].
    #[inline(always)]
    pub(crate) fn notices(&mut self, elapsed_us: u32) -> bool {
        self.countdown -= 1;
        self.countdown == 0 || elapsed_us >= self.slow_us
    }
}

/// A count as a rate, rounded.
fn per_s(count: u64, elapsed_us: u64) -> u64 {
    (count as f64 * 1e6 / elapsed_us.max(1) as f64).round() as u64
}

/// The client that has sent a write. `None` if it is no longer connected.
fn writer(core: &Core, backend: BackendId, entry: &InFlight) -> Option<Writer> {
    let session = match entry.kind {
        // It is part of a transaction, which ends with the next request that has a session.
        Kind::Swallow => core.backends[backend]
            .in_flight
            .iter()
            .take(TRANSACTION_MAX)
            .find_map(InFlight::session),
        _ => core.session_of(entry),
    };
    let session = core.sessions.get(session?)?;
    let name = session.identity.as_deref().map_or("", |identity| identity.name.as_str());
    Some(Writer::new(session.peer, name))
}

/// One of the keys of a request, chosen at random, and their number.
fn key_of(core: &mut Core, backend: BackendId, entry: &InFlight) -> Option<(Key, u64)> {
    chosen_key(&core.backends[backend], entry, |count| core.random.usize(..count))
}
