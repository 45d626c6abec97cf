//! The driver of a shard: one thread that passes bytes and time between the
//! sockets and the engine. It knows nothing about Redis.
//!
//! In one turn it waits for events, passes them to the engine, takes messages from the mailbox,
//! runs due timers, and performs the engine's effects. Then it sends once on every connection that
//! has output. With io_uring, the next wait submits all of this with one system call. README.md
//! in this folder has the steps.
//!
//! The loop is a task of a glommio executor. The loop blocks in its wait for
//! events, so it is the executor's only task. Everything else that a shard has to do arrives
//! through its mailbox.

mod accept;
mod batching;
mod connections;
mod effects;
mod guard;
mod mailbox;
mod messages;
mod monitored;
mod options;
#[cfg(test)]
mod tests;

pub use accept::Acceptor;
pub use connections::{Connections, User};
pub use guard::{Fault, Guarded};
pub use mailbox::{Mailbox, ShardSender, mailbox};
pub use options::Probes;

use crate::engine::{Effect, Engine, Settings, SharedClaims};
use crate::ids::SessionId;
use crate::messages::{ControlMessage, SurveyReplies};
use crate::net::{Driver, Event, Sockets, Token};
use crate::tls::Tls;
use batching::Batching;
use monitored::Monitored;
use std::collections::{BTreeMap, VecDeque};
use std::io::ErrorKind;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;

/// How long to wait before accepting again after a failure, such as having no file descriptor left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The shortest time between two log lines about failures to accept.
const ACCEPT_LOG_PAUSE: Duration = Duration::from_secs(10);

/// How often the system clock is read. It may be changed at any time.
const CLOCK_PERIOD_US: u64 = 100_000;

/// How often the shard that accepts connections checks whether the others have drained.
const DRAIN_CHECK_US: u64 = 10_000;

/// What a shard needs to start.
#[derive(Debug)]
pub struct ShardConfig {
    /// The shard's number.
    pub shard: usize,
    /// The core that it is pinned to, if any.
    pub core: Option<usize>,
    /// The engine's settings.
    pub settings: Settings,
    /// How the kernel notices dead connections.
    pub probes: Probes,
    /// How its sockets are driven.
    pub driver: Driver,
    /// Certificates and keys.
    pub tls: Arc<Tls>,
    /// Messages to this shard.
    pub mailbox: Mailbox,
    /// Messages to the control thread.
    pub control: UnboundedSender<ControlMessage>,
    /// How many sessions each shard has, for the shard that accepts connections.
    pub loads: Arc<[AtomicUsize]>,
    /// The waiting writes of clients that have left, on all shards.
    pub claims: Arc<SharedClaims>,
    /// Only for shard 0, which accepts connections for all shards.
    pub acceptor: Option<Acceptor>,
}

/// A running shard.
struct Shard {
    number: usize,
    bearer: String,
    sockets: Sockets,
    tls: Arc<Tls>,
    engine: Guarded,
    connections: Connections,
    batching: Batching,
    mailbox: Mailbox,
    control: UnboundedSender<ControlMessage>,
    loads: Arc<[AtomicUsize]>,
    /// How many sessions its own load leaves out.
    departed: usize,
    acceptor: Option<Acceptor>,
    /// When to accept connections again after a failure, in microseconds since `start`.
    accept_again_us: Option<u64>,
    /// When the next failure to accept may be logged. There are ten failures per second while file
    /// descriptors are missing.
    accept_log_us: u64,
    probes: Probes,
    /// Lingering sockets with their deadlines in microseconds since `start`, the oldest first.
    lingering: VecDeque<(u64, Token)>,
    start: Instant,
    now_us: u64,
    /// When the system clock is read next, in microseconds since `start`.
    clock_due_us: u64,
    turns: u64,
    /// Bytes received since the memory of clients was last checked, and the number at which the
    /// next check is due.
    received: u64,
    received_max: u64,
    draining: bool,
    drained: bool,
    stopped: bool,
    /// The engine has panicked since this was last reset, so there may be more to do.
    faulted: bool,
    /// The engine cannot continue.
    hopeless: bool,
    effects: Vec<Effect>,
    monitored: Monitored,
    /// Where the replies of each survey go.
    askers: BTreeMap<u32, SurveyReplies>,
    /// The cut for which writes are held, and who waits until none is in flight.
    cut: Option<(u64, oneshot::Sender<()>)>,
}

/// The system clock, in microseconds since 1970.
fn unix_us() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64
}

/// Runs a shard on the calling thread until it is told to stop. Calls `ready` once it serves.
///
/// # Errors
/// A sentence: what the kernel refused, or that the shard cannot continue.
pub fn run(config: ShardConfig, ready: impl FnOnce()) -> Result<(), String> {
    codis_service::panics::contain();
    let number = config.shard;
    let mut shard = Shard::new(config)?;
    ready();
    let serve = || {
        while !shard.stopped {
            shard.turn()?;
        }
        // The last turn may have queued a close_notify. The sockets are closed in any case.
        let _ = shard.sockets.wait(Some(Duration::ZERO));
        Ok(())
    };
    // The engine's panics are contained separately. A panic here is one of the driver, whose state
    // is then unknown.
    catch_unwind(AssertUnwindSafe(serve)).unwrap_or_else(|_| {
        Err(format!("shard {number} has panicked in its socket driver; see the log"))
    })
}

impl Shard {
    fn new(config: ShardConfig) -> Result<Self, String> {
        let name = config.driver.name();
        let mut sockets = Sockets::new(&config.driver, config.loads.len())
            .map_err(|error| format!("shard {} cannot use {name}: {error}", config.shard))?;
        let wake = config.mailbox.wake().map_err(|error| {
            format!("shard {} cannot copy its eventfd: {error}; raise --ulimit", config.shard)
        })?;
        sockets.watch(wake);
        let mut acceptor = config.acceptor;
        for (user, listener) in (0..).zip(acceptor.iter_mut().flat_map(Acceptor::take_listeners)) {
            sockets.listen(listener, user);
        }
        let bearer = config.settings.bearer.clone();
        let unix_us = unix_us();
        let received_max = received_max(config.settings.clients_bytes_max, config.loads.len());
        let seed = unix_us ^ (config.shard as u64) << 48 ^ u64::from(std::process::id()) << 32;
        Ok(Self {
            number: config.shard,
            bearer,
            sockets,
            tls: config.tls,
            engine: Guarded::new(
                Engine::new(
                    accept::within_open_files(config.settings),
                    config.shard,
                    unix_us,
                    seed,
                )
                .sharing(config.claims),
                config.shard,
            ),
            connections: Connections::default(),
            batching: Batching::default(),
            mailbox: config.mailbox,
            control: config.control,
            loads: config.loads,
            departed: 0,
            acceptor,
            accept_again_us: None,
            accept_log_us: 0,
            probes: config.probes,
            lingering: VecDeque::new(),
            start: Instant::now(),
            now_us: 0,
            clock_due_us: 0,
            turns: 0,
            received: 0,
            received_max,
            draining: false,
            drained: false,
            stopped: false,
            faulted: false,
            hopeless: false,
            effects: Vec::new(),
            monitored: Monitored::default(),
            askers: BTreeMap::new(),
            cut: None,
        })
    }

    fn turn(&mut self) -> Result<(), String> {
        let timeout = self.timeout();
        self.sockets.wait(timeout).map_err(|error| {
            format!("shard {}: cannot wait for events on its sockets: {error}", self.number)
        })?;
        self.turns += 1;
        self.now_us = self.start.elapsed().as_micros() as u64;
        self.engine.set_now(self.now_us);
        if self.now_us >= self.clock_due_us {
            self.clock_due_us = self.now_us + CLOCK_PERIOD_US;
            self.engine.set_unix(unix_us());
        }
        if self.reap() {
            self.take_messages();
        }
        self.run_timers();
        self.finish()?;
        if self.received >= self.received_max {
            self.received = 0;
            self.tell(ControlMessage::WeighClients);
        }
        if self.draining && !self.drained && self.is_drained() {
            self.drained = true;
            self.tell(ControlMessage::Drained { shard: self.number });
        }
        Ok(())
    }

    /// The shard that accepts connections also waits for those that it has handed over. Their
    /// shards may have reported the end of their drain before.
    fn is_drained(&mut self) -> bool {
        let has_none = |load: &AtomicUsize| load.load(Ordering::Relaxed) == 0;
        self.engine.sessions() == 0
            && !self.acceptor.as_ref().is_some_and(Acceptor::awaits_headers)
            && (self.acceptor.is_none()
                || !self.sockets.may_accept() && self.loads.iter().all(has_none))
    }

    /// Performs what follows from the turn's events.
    fn finish(&mut self) -> Result<(), String> {
        loop {
            self.faulted = false;
            self.work(None, Engine::finish_turn);
            // Effects can cause new effects: a connection that cannot even be started fails at
            // once.
            if self.carry_out() {
                continue;
            }
            self.send_all();
            if self.hopeless {
                return Err(format!(
                    "shard {} has panicked too many times; see the log, and report this bug",
                    self.number
                ));
            }
            if !self.faulted {
                return Ok(());
            }
        }
    }

    /// Runs a piece of work in the engine. `client` is the session that the work is for, if any.
    fn work(&mut self, client: Option<SessionId>, work: impl FnOnce(&mut Engine)) {
        if self.engine.run(client, work).is_none() {
            self.after_fault();
        }
    }

    /// See [`Guarded::insist`].
    fn insist(&mut self, work: impl FnMut(&mut Engine)) {
        self.engine.insist(work);
        self.after_fault();
    }

    /// Handles the consequences if the engine has panicked.
    #[cold]
    fn after_fault(&mut self) {
        let Some(fault) = self.engine.take_fault() else { return };
        self.faulted = true;
        self.hopeless |= fault == Fault::Hopeless;
        if fault != Fault::Contained {
            self.askers.clear();
            for token in self.connections.abandon() {
                self.sockets.close(token);
            }
        }
    }

    /// How long the next wait may take.
    fn timeout(&self) -> Option<Duration> {
        let lingering = self.lingering.front().map(|(until, _)| *until);
        let waits_for_others = self.draining && !self.drained && self.acceptor.is_some();
        let deadlines = [
            waits_for_others.then_some(self.now_us + DRAIN_CHECK_US),
            self.engine.next_deadline(),
            self.batching.deadline_us(),
            self.accept_again_us,
            lingering,
        ];
        let deadline = deadlines.into_iter().flatten().min()?;
        Some(Duration::from_micros(deadline.saturating_sub(self.now_us)))
    }

    /// Passes all events to the engine. Returns whether the mailbox has messages.
    #[inline]
    fn reap(&mut self) -> bool {
        let Self { sockets, engine, connections, received, .. } = self;
        let mut woken = false;
        let mut accepted = Vec::new();
        let mut accept_error = None;
        let mut failed = Vec::new();
        let mut master_lost = false;
        let mut closed = 0;
        sockets.reap(|event| match event {
            Event::Received { user, bytes } => {
                *received += bytes.len() as u64;
                match User::of_number(user) {
                    Some(User::Session(session)) => {
                        engine.run(Some(session), |engine| engine.on_client_bytes(session, bytes));
                    }
                    Some(User::Backend(backend)) => {
                        engine.run(None, |engine| engine.on_backend_bytes(backend, bytes));
                    }
                    None => {}
                }
            }
            Event::Readable { user, source } => {
                if let Some(user) = User::of_number(user) {
                    let read = |engine: &mut Engine| connections.readable(engine, user, source);
                    *received += engine.run(user.session(), read).unwrap_or(0) as u64;
                }
            }
            Event::Sent { user, bytes, done } => {
                if let Some(user) = User::of_number(user) {
                    engine
                        .run(user.session(), |engine| connections.sent(engine, user, bytes, done));
                }
            }
            Event::Ended { user } => match User::of_number(user) {
                Some(User::Session(session)) => {
                    engine.run(Some(session), |engine| engine.on_client_eof(session));
                }
                Some(user) => failed.push((user, "the server closed the connection".to_string())),
                None => {}
            },
            Event::Reset { user, error } => match User::of_number(user) {
                Some(User::Session(session)) => {
                    engine.run(Some(session), |engine| engine.on_client_deaf(session));
                }
                user => failed.extend(user.map(|user| (user, options::words(&error)))),
            },
            Event::Connected { user, peer } => match (User::of_number(user), peer) {
                (Some(User::Backend(backend)), _) => {
                    engine.run(None, |engine| engine.on_backend_open(backend));
                }
                (Some(User::Session(session)), Some(name)) => {
                    engine.run(Some(session), |engine| engine.on_client_named(session, &name));
                }
                _ => {}
            },
            Event::Failed { user, error } => {
                let user = User::of_number(user);
                if let Some(User::Session(session)) = user
                    && error.kind() == ErrorKind::InvalidData
                {
                    let reason = error.to_string();
                    engine.insist(|engine| engine.on_client_tls_failed(session, &reason));
                }
                if let Some(User::Backend(backend)) = user {
                    master_lost |= error.kind() == ErrorKind::ConnectionRefused
                        && engine.has_just_lost_master(backend);
                }
                failed.extend(user.map(|user| (user, options::words(&error))));
            }
            Event::Closed { user } => {
                let Some(user) = User::of_number(user) else { return };
                closed += usize::from(user.session().is_some());
                engine.insist(|engine| connections.closed(engine, user));
            }
            Event::Accepted { user, socket } => accepted.push((socket, user)),
            Event::AcceptFailed(error) => accept_error = Some(error),
            Event::Woken => woken = true,
        });
        for (user, reason) in failed {
            let lost = engine.insist(|engine| connections.lose(engine, user, &reason));
            if let Some(token) = lost.flatten() {
                sockets.close(token);
            }
        }
        self.after_fault();
        self.update_load(closed);
        if master_lost {
            self.tell(ControlMessage::MasterLost);
        }
        for (socket, listener) in accepted {
            self.accept(socket, listener);
        }
        if let Some(acceptor) = &mut self.acceptor {
            acceptor.wake_shards();
        }
        if let Some(error) = accept_error {
            self.accept_again_us = Some(self.now_us + ACCEPT_PAUSE.as_micros() as u64);
            if self.now_us >= self.accept_log_us {
                self.accept_log_us = self.now_us + ACCEPT_LOG_PAUSE.as_micros() as u64;
                tracing::error!(
                    %error,
                    "cannot accept connections; trying again (raise --ulimit if the process is out \
                     of file descriptors)"
                );
            }
        }
        woken
    }

    fn run_timers(&mut self) {
        if self.engine.next_deadline().is_some_and(|deadline| deadline <= self.now_us) {
            self.work(None, Engine::on_tick);
        }
        if self.accept_again_us.is_some_and(|at| at <= self.now_us) {
            self.accept_again_us = None;
            self.sockets.listen_again();
        }
        while let Some(&(until, token)) = self.lingering.front()
            && until <= self.now_us
        {
            self.lingering.pop_front();
            self.sockets.close_lingering(token, until);
        }
    }

    /// Sends once on every connection that has output and is not sending.
    #[inline]
    fn send_all(&mut self) {
        let Self { engine, connections, sockets, batching, now_us, .. } = self;
        let sent = engine.run(None, |engine| {
            while let Some(backend) = engine.next_dirty_backend() {
                if let Some(token) = connections.backend(backend)
                    && sockets.can_send(token)
                    && let Some(segment) = engine.take_backend_output(backend)
                {
                    sockets.send(token, segment);
                }
            }
            while let Some(session) = next_to_send(engine, batching, *now_us) {
                if let Some(token) = connections.session(session)
                    && sockets.can_send(token)
                    && let Some(segment) = engine.take_client_output(session)
                {
                    if engine.ends_with_output(session, segment.len()) {
                        sockets.send_last(token, segment);
                    } else if engine.allow_late_sent(session, segment.len()) {
                        sockets.send_quietly(token, segment);
                    } else {
                        sockets.send(token, segment);
                    }
                }
            }
        });
        if sent.is_none() {
            self.after_fault();
        }
    }

    fn tell(&self, message: ControlMessage) {
        if self.control.send(message).is_err() {
            // The control thread ends last, so the process is about to exit.
            tracing::debug!(shard = self.number, "the control thread has ended");
        }
    }
}

/// The next session whose output is sent in this turn.
#[inline]
fn next_to_send(engine: &mut Engine, batching: &mut Batching, now_us: u64) -> Option<SessionId> {
    while let Some(session) = engine.next_dirty_session() {
        if !engine.awaits_rest_of_pipeline(session) {
            batching.release(session);
            return Some(session);
        }
        batching.hold(session, now_us);
    }
    batching.next_due(now_us)
}

/// How many bytes a shard receives between two checks of the memory that clients use. Clients'
/// memory only grows with what they send, so all shards together never exceed the limit by much.
fn received_max(limit: Option<u64>, shards: usize) -> u64 {
    const PARTS: u64 = 8;
    const LEAST: u64 = 64 << 10;
    limit.map_or(u64::MAX, |limit| (limit / PARTS / shards.max(1) as u64).max(LEAST))
}
