//! Servers that do not respond.
//!
//! A server that hangs, or whose machine is gone, must not keep clients waiting for
//! `backend_recv_timeout`. But Redis runs one command at a time, and does not respond while a long
//! one runs. From the outside, both look the same. The difference is what the server was asked to
//! do.
//!
//! A server is given up if it was silent for `backend_ping_timeout` on all connections of the shard
//! while a request was waiting. The exception is a server that has a command of this process in
//! flight that can take that long. Shards tell each other about such commands.
//!
//! A long command from another proxy, or from a client connected directly, cannot be seen. The
//! server is given up in that case too. It is used again as soon as it answers the handshake that
//! is waiting for it.

use crate::command::{self, CommandId, Flags, ids, may_write};
use crate::engine::core::connections::backend::Refusal;
use crate::engine::core::connections::in_flight::since_us;
use crate::engine::core::servers::handshake;
use crate::engine::core::{Backend, Core, InFlight, Kind, Role, Server, State, runs_script};
use crate::engine::effect::Effect;
use crate::ids::BackendId;
use crate::stats::MasterSilence;
use crate::topology::Address;

/// A server that runs a script replies BUSY to other clients after this time
/// (`busy-reply-threshold`), in microseconds.
const SCRIPT_US_MAX: u64 = 5_000_000;

/// By this time, the leader of the metadata group has also got a BUSY, in microseconds.
const BUSY_SEEN_US: u64 = SCRIPT_US_MAX + 2_000_000;

/// Commands that can keep a server busy for seconds, depending on the data.
const LONG: [CommandId; 6] =
    [ids::KEYS, ids::SORT, ids::SORT_RO, ids::FLUSHDB, ids::FLUSHALL, ids::DEBUG];

/// Commands that do so only with the largest values. Many applications send them all the time.
const LONG_AT_WORST: [CommandId; 17] = [
    ids::BITOP,
    ids::COPY,
    ids::DUMP,
    ids::RESTORE,
    ids::SDIFF,
    ids::SDIFFSTORE,
    ids::SINTER,
    ids::SINTERCARD,
    ids::SINTERSTORE,
    ids::SUNION,
    ids::SUNIONSTORE,
    ids::ZDIFF,
    ids::ZDIFFSTORE,
    ids::ZINTER,
    ids::ZINTERSTORE,
    ids::ZUNION,
    ids::ZUNIONSTORE,
];

/// How long a large request of any command may take per byte, in microseconds: a second per
/// megabyte. RESTORE of a hash with small fields is slow, and takes a fraction of that.
const LARGE_US_PER_BYTE: u64 = 1;

/// After this many failures of a connection, the metadata group knows that its master is lost. A
/// process that is ending may still accept the first attempt.
const NEWS_ATTEMPTS_MAX: u32 = 3;

/// The maximum of some times; 0 if there are none.
fn longest(times: impl Iterator<Item = u64>) -> u64 {
    times.max().unwrap_or(0)
}

/// How long a command can keep its server from responding, in microseconds; 0 if that is short.
fn runs_us_max(id: CommandId) -> u64 {
    match id {
        id if LONG.contains(&id) || LONG_AT_WORST.contains(&id) => u64::MAX,
        id if id.command().flags.intersects(Flags::MODULE) => u64::MAX,
        id if runs_script(id) => SCRIPT_US_MAX,
        _ => 0,
    }
}

/// Whether a command can keep its server from responding for long.
fn is_long(id: CommandId) -> bool {
    runs_us_max(id) > 0
}

/// How long a request can keep its server from responding, in microseconds; 0 if that is short.
fn busy_us_max(entry: &InFlight) -> u64 {
    runs_us_max(entry.command)
}

/// How long a request can delay the replacement of its master, in microseconds. A master that hangs
/// almost always has a common command in flight, which must not count for long.
fn delays_failover_us_max(entry: &InFlight) -> u64 {
    match busy_us_max(entry) {
        0 => 0,
        SCRIPT_US_MAX => BUSY_SEEN_US,
        _ if LONG_AT_WORST.contains(&entry.command) => BUSY_SEEN_US,
        long => long,
    }
}

/// The command under which the EXEC of a transaction is in flight: one that writes if any
/// command of the transaction does, and that can keep a server busy for as long as the longest
/// of them.
pub(crate) fn command_of_exec(mut commands: impl Iterator<Item = CommandId> + Clone) -> CommandId {
    let writes = commands.clone().any(may_write);
    let long = commands.clone().filter(|id| is_long(*id));
    let longest =
        long.max_by_key(|id| (runs_us_max(*id), !LONG_AT_WORST.contains(id), may_write(*id)));
    match longest {
        // A write that takes as long.
        Some(id) if writes && !may_write(id) => match id {
            id if LONG_AT_WORST.contains(&id) => ids::SUNIONSTORE,
            id if runs_script(id) => ids::EVAL,
            _ => ids::SORT,
        },
        Some(id) => id,
        None if writes => ids::EXEC,
        None => commands.next().unwrap_or(ids::MULTI),
    }
}

impl Core {
    /// Gives up the server of a ready connection if it has been silent for too long. Returns when
    /// to check again, or `None` if the connection is lost.
    pub(crate) fn watch_silence(&mut self, backend: BackendId) -> Option<u64> {
        let (limit, now) = (self.settings.ping_timeout_us, self.now_us);
        let target = &self.backends[backend];
        let is_spare = target.role == Role::Dedicated && target.lease.lessee.is_none();
        // SCRIPT KILL waits until a server accepts it.
        let waits = matches!(target.role, Role::Subscriber | Role::Controller);
        if limit == 0 || target.lease.patience_us > 0 {
            return Some(u64::MAX);
        }
        if target.retired {
            return self.watch_retired(backend);
        }
        if waits || is_spare {
            return Some(u64::MAX);
        }
        let Some(waited) = target.waits_us(now).0 else {
            // A request that arrives from now on is not late before this time.
            return Some(now + limit);
        };
        if waited < limit / 2 {
            return Some(now + limit / 2 - waited);
        }
        let server = target.server;
        let connections: Vec<BackendId> =
            self.routes.servers[usize::from(server)].connections().collect();
        let heard = connections.iter().map(|other| self.backends[*other].times.heard_us).max();
        let silent = waited.min(now - heard.unwrap_or(0));
        if silent < limit / 2 {
            return Some(now + limit / 2 - silent);
        }
        if connections.iter().any(|other| self.keeps_busy(*other)) {
            self.report_busy(server);
            return Some(now + limit / 2);
        }
        let health = &self.routes.servers[usize::from(server)].health;
        let due = (now + limit - silent).max(health.busy_until_us);
        if now < due {
            return Some(due);
        }
        if self.ask_beside_script(server, &connections) {
            return Some(now + limit / 2);
        }
        self.give_up_server(server, &connections);
        None
    }

    /// Gives up a connection that gets no new requests, if it is silent. If its server is no longer
    /// a master, it was probably replaced because it is dead, and the requests of its slots wait
    /// for its replies. So a long command explains nothing then.
    fn watch_retired(&mut self, backend: BackendId) -> Option<u64> {
        let (limit, now) = (self.settings.ping_timeout_us, self.now_us);
        let waited = self.backends[backend].waits_us(now).0.unwrap_or(0);
        if waited < limit {
            return Some(now + limit - waited);
        }
        let address = &self.backends[backend].address;
        let is_its = |server: &&Server| !server.replica && server.address() == address;
        if let Some(master) = self.routes.servers.iter().find(is_its) {
            let connections = || master.connections().chain([backend]);
            let heard = connections().filter_map(|other| self.backends.get(other));
            let heard_us = heard.map(|other| other.times.heard_us).max().unwrap_or(0);
            let due = (heard_us + limit).max(master.health.busy_until_us);
            if now < due {
                return Some(due);
            }
            if connections().any(|other| self.keeps_busy(other)) {
                return Some(now + limit / 2);
            }
        }
        let reason = format!("no response for {} ms from a replaced server", limit / 1000);
        self.fail_backend(backend, &reason);
        None
    }

    /// A server that runs a script for a long time replies BUSY on all other connections. Sends a
    /// PING on one of them, to find out. Returns whether it did.
    fn ask_beside_script(&mut self, server: u16, connections: &[BackendId]) -> bool {
        let runs_script = |entry: &InFlight| busy_us_max(entry) == SCRIPT_US_MAX;
        let mut in_flight = connections.iter().flat_map(|other| &self.backends[*other].in_flight);
        if !in_flight.any(runs_script) {
            return false;
        }
        let controller = self.controller(server);
        let target = &self.backends[controller];
        if !target.in_flight.is_empty() || target.multi.queues || target.retired {
            return false;
        }
        match target.state {
            State::Idle => self.connect(controller),
            State::Connecting | State::Handshake(_) | State::Ready => {}
            State::Closing | State::Down => return false,
        }
        self.ping(controller);
        self.report_busy(server);
        true
    }

    /// A server has replied BUSY. If that was to the proxy's question beside a long script, the
    /// clients of the connection with the script get the same reply, as each would from the server.
    /// Requests that were sent behind the script still run after it. So only reads among them are
    /// answered now.
    #[cold]
    pub(crate) fn on_script_seen(&mut self, beside: BackendId, reply: &[u8]) {
        self.busy_us = Some(self.now_us);
        // The index of a retired connection's server is out of date.
        let Backend { role: Role::Controller, retired: false, server, .. } = self.backends[beside]
        else {
            return;
        };
        let connections: Vec<BackendId> =
            self.routes.servers[usize::from(server)].connections().collect();
        for backend in connections {
            // An answer below may have closed its client, and the connections of that.
            let Some(target) = self.backends.get_mut(backend) else { continue };
            let silent_us = self.now_us - target.times.heard_us.min(self.now_us);
            let first = target.in_flight.front();
            let may_be_script = |entry: &&InFlight| {
                matches!(entry.kind, Kind::Whole { .. }) || busy_us_max(entry) == SCRIPT_US_MAX
            };
            let script = first.filter(may_be_script);
            let (Some(script), State::Ready) = (script.copied(), target.state) else { continue };
            if target.runs_on || silent_us < self.settings.ping_timeout_us / 2 {
                continue;
            }
            target.runs_on = true;
            (target.last_error, target.refusal) = (handshake::refusal(reply), Refusal::of(reply));
            let mut answered = Vec::new();
            for entry in target.in_flight.iter_mut().skip(1) {
                if let Kind::Reply { session, sequence } | Kind::Walk { session, sequence, .. } =
                    entry.kind
                    && script.session() != Some(session)
                    && command::is_read_only(entry.command)
                    && !runs_script(entry.command)
                {
                    answered.push((session, sequence, entry.command));
                    entry.kind = Kind::Swallow;
                }
            }
            for (session, sequence, command) in answered {
                self.fail_request(session, sequence, command, reply);
            }
        }
    }

    /// The script of a connection has ended.
    #[cold]
    pub(crate) fn on_script_over(&mut self, backend: BackendId) {
        let target = &mut self.backends[backend];
        target.runs_on = false;
        target.last_error.clear();
        target.refusal = None;
        self.after_replies(backend);
    }

    /// How silent each master is, for the metadata group. The group considers a master down only if
    /// most proxies agree.
    pub(crate) fn silences(&self) -> Vec<MasterSilence> {
        let masters = self.routes.servers.iter().filter(|server| !server.replica);
        let silence = |server: &Server| {
            let connections: Vec<&Backend> =
                server.connections().filter_map(|backend| self.backends.get(backend)).collect();
            if connections.is_empty() {
                return None;
            }
            let heard_us = longest(connections.iter().map(|target| target.times.heard_us));
            let mut all = server.connections();
            let is_busy = all.any(|backend| self.has_within(backend, delays_failover_us_max));
            let waited = |target: &&Backend| match target.state {
                State::Idle => 0,
                // A client that blocks waits for other clients, not for the server.
                State::Ready if target.lease.patience_us > 0 => 0,
                State::Ready => target.waits_us(self.now_us).0.unwrap_or(0),
                // A connection attempt also waits for the server.
                _ => self.now_us - target.times.heard_us.min(self.now_us),
            };
            Some(MasterSilence {
                address: server.address().to_string(),
                waited_us: longest(connections.iter().map(waited)),
                unheard_us: self.now_us - heard_us.min(self.now_us),
                is_busy,
                is_connected: connections.iter().any(|target| target.state == State::Ready),
            })
        };
        masters.filter_map(silence).collect()
    }

    /// Whether a backend has only just lost its master, so that a refused connection is news.
    pub(crate) fn has_just_lost_master(&self, backend: BackendId) -> bool {
        self.backends.get(backend).is_some_and(|target| {
            target.role == Role::Shared
                && !target.retired
                && target.attempts <= NEWS_ATTEMPTS_MAX
                && !self.routes.servers[usize::from(target.server)].replica
        })
    }

    /// Whether a request in flight on a connection can explain that its server is busy.
    fn keeps_busy(&self, backend: BackendId) -> bool {
        self.has_within(backend, busy_us_max)
    }

    /// Whether a request in flight on a connection has waited for less than `limit_us` says, or
    /// than its size explains.
    fn has_within(&self, backend: BackendId, limit_us: fn(&InFlight) -> u64) -> bool {
        let now = since_us(self.now_us);
        let Backend { in_flight, large: (large_since_us, bytes), .. } = &self.backends[backend];
        in_flight.iter().any(|entry| {
            let waited = u64::from(now.wrapping_sub(entry.since_us));
            let is_large = entry.since_us == *large_since_us;
            waited < limit_us(entry) || (is_large && waited < u64::from(*bytes) * LARGE_US_PER_BYTE)
        })
    }

    /// Tells the other shards from time to time that a server's silence is explained.
    fn report_busy(&mut self, server: u16) {
        let target = &mut self.routes.servers[usize::from(server)];
        if self.now_us >= target.health.told_busy_us + self.settings.ping_timeout_us / 4 {
            target.health.told_busy_us = self.now_us;
            self.effects.push(Effect::Busy { address: Address::clone(target.address()) });
        }
    }

    pub(crate) fn on_busy(&mut self, address: &Address) {
        let until_us = self.now_us + self.settings.ping_timeout_us;
        let mut servers = self.routes.servers.iter_mut();
        if let Some(server) = servers.find(|server| server.address() == address) {
            server.health.busy_until_us = until_us;
        }
    }

    /// Fails all requests that wait for a server, and all new ones until it responds again.
    fn give_up_server(&mut self, server: u16, connections: &[BackendId]) {
        let limit_ms = self.settings.ping_timeout_us / 1000;
        let reason = format!("no response for {limit_ms} ms (backend_ping_timeout)");
        self.routes.servers[usize::from(server)].health.silence = Some(reason.clone());
        for backend in connections {
            let Some(target) = self.backends.get_mut(*backend) else { continue };
            if target.role == Role::Controller {
                continue;
            }
            target.counters.timeouts += u64::from(target.state == State::Ready);
            self.fail_backend(*backend, &reason);
        }
    }

    /// Handles a connection attempt that timed out. If no other connection to the server works,
    /// requests do not wait for one.
    pub(crate) fn note_no_answer(&mut self, backend: BackendId, reason: &str) {
        let target = &self.backends[backend];
        if target.retired {
            return;
        }
        let server = &mut self.routes.servers[usize::from(target.server)];
        // A controller can be ready although its server has never answered.
        let works = |other: BackendId| {
            let other = &self.backends[other];
            other.state == State::Ready && other.role != Role::Controller
        };
        if !server.connections().any(works) {
            server.health.silence = Some(reason.into());
        }
    }

    /// Records that a server has answered a handshake.
    pub(crate) fn note_answer(&mut self, backend: BackendId) {
        let target = &self.backends[backend];
        if !target.retired {
            self.routes.servers[usize::from(target.server)].health.silence = None;
        }
    }
}
