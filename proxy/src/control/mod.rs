//! The control plane: one thread beside the shards.
//!
//! It does everything that is not part of handling a single request. It runs the commands that need
//! every shard (`INFO`, `CLIENT LIST`, `CONFIG`, `SLOWLOG`; [`questions`]), serves the admin pages
//! ([`http`]) and resolves host names ([`resolve`]). It follows the metadata group ([`link`]),
//! reloads settings ([`reload`]), and starts the tasks of [`crate::compat`]. On a signal it stops
//! or replaces the process ([`life`]).
//!
//! The safety of the group depends on the link, its acknowledgements, and the epochs that shards
//! report. This work has the thread to itself. Pages, clients' questions and reports can be many
//! and slow, so they run on another thread ([`aside`]). Simultaneous requests for the same data
//! share one result.
//!
//! It communicates with shards only through [`codis_dataplane::messages`]: a [`ShardMailbox`] leads
//! to each shard, and one channel comes back from all of them. It waits for a shard only for a
//! limited time. A shard never waits for it, except for the reply to a request. Nothing here knows
//! about the sockets of clients or servers, the ring, or the engine.

mod admin_ports;
mod aside;
pub(crate) mod facts;
mod flushes;
pub(crate) mod http;
mod life;
pub(crate) mod link;
mod masters;
mod monitors;
mod peers;
mod proxy_protocol;
mod questions;
mod rate;
mod reload;
mod replaced;
mod resolve;
mod restart;
mod shards;
pub(crate) mod state;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
pub(crate) mod totals;

pub use codis_dataplane::figures::REDIS_COMPATIBLE_VERSION;
pub use facts::{CODIS_VERSION, Facts, Model, SharedToken};
pub use life::notify_service_manager;
pub use link::{Begin, FIRST_WAIT, Kept, Link, LinkConfig};
pub use reload::Source;

use crate::compat::{jodis, report, sentinels};
use crate::logging::{Level, LogControl};
use crate::successor::Handover;
use aside::Aside;
use codis_dataplane::clients::shard_of;
use codis_dataplane::config::ProxyConfig;
use codis_dataplane::ids::BackendId;
use codis_dataplane::messages::{Arrival, Ask, ControlMessage, ShardMailbox, ShardMessage};
use codis_dataplane::topology::{Address, Topology};
use codis_service::names::LOOKUPS_AT_A_TIME;
use life::Life;
use state::State;
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Semaphore, mpsc};
use tracing::{error, info, warn};

/// The most questions that are processed at a time; more wait. Each has a copy of every shard's
/// reply, so this limits memory when clients pipeline thousands of them.
const QUESTIONS_AT_A_TIME: usize = 64;

/// Threads in addition to those for lookups, for work that must not wait for them: saving the
/// topology, and the link's own lookups. While no name server answers, the link starts one every 1
/// to 2 s, and each can take 20 s.
const BLOCKING_RESERVE: usize = 20;

/// How long shards may take to end after they are told to.
const SHARDS_END_MAX: Duration = Duration::from_secs(1);

/// The parts of the log that can change while the process runs.
pub trait Log: Send + Sync {
    /// Reopens the log file before the next line, after it has been moved (log rotation).
    fn reopen(&self);

    /// Logs only messages of `level` and above.
    fn set_level(&self, level: Level);

    /// How many lines have been lost since the start.
    fn lost_lines(&self) -> u64;
}

impl Log for LogControl {
    fn reopen(&self) {
        Self::reopen(self);
    }

    fn set_level(&self, level: Level) {
        Self::set_level(self, level);
    }

    fn lost_lines(&self) -> u64 {
        Self::lost_lines(self)
    }
}

/// The parts that the control plane is made from.
pub struct Control {
    /// The mailbox of each shard, in the order of their numbers.
    pub shards: Vec<Box<dyn ShardMailbox>>,
    /// Messages from the shards.
    pub inbox: mpsc::UnboundedReceiver<ControlMessage>,
    /// The settings that the shards started with.
    pub config: Arc<ProxyConfig>,
    /// The topology that the shards started with.
    pub topology: Arc<Topology>,
    /// The bound socket of the admin pages.
    pub admin: TcpListener,
    /// The log.
    pub log: Box<dyn Log>,
    /// The identity of this process.
    pub facts: Facts,
    /// The link to the metadata group, if the proxy follows one.
    pub link: Option<Link>,
    /// Where the settings are loaded from.
    pub source: Source,
    /// What this process hands over to one that replaces it.
    pub handover: Handover,
}

/// How the control plane ended. Every shard has been told to stop by then.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Exit {
    /// The process was told to stop, and every session was closed after its requests had been
    /// answered.
    Drained,
    /// The process was told to stop, and sessions were closed early: `shutdown_timeout` passed, or
    /// another signal came.
    Cut,
    /// The proxy cannot continue, for this reason.
    Failed(String),
}

impl Exit {
    /// The exit code of the process.
    #[must_use]
    pub fn code(&self) -> u8 {
        match self {
            Self::Drained | Self::Cut => 0,
            Self::Failed(_) => 1,
        }
    }
}

/// The meaning of a signal to the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Signal {
    /// SIGTERM, SIGINT: stop. A repeated signal ends the present phase early: first `drain_time`,
    /// then `shutdown_timeout`.
    End,
    /// SIGHUP: reopen the log, and reload settings and certificates.
    Reload,
    /// SIGUSR2: replace this process with a new one of the same program.
    Restart,
}

/// The runtime of the control thread, which handles signals from its creation on. Create it before
/// the proxy opens any port, because SIGHUP ends the process until then.
#[derive(Debug)]
pub struct Signals {
    runtime: tokio::runtime::Runtime,
    aside: Aside,
    sender: mpsc::UnboundedSender<Signal>,
    signals: mpsc::UnboundedReceiver<Signal>,
}

impl Signals {
    /// Watches SIGTERM, SIGINT, SIGHUP and SIGUSR2.
    ///
    /// # Errors
    /// A sentence: the system refused to start a thread or to handle signals.
    pub fn watch() -> Result<Self, String> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(LOOKUPS_AT_A_TIME + BLOCKING_RESERVE)
            .build()
            .map_err(|error| format!("cannot start the control thread: {error}"))?;
        let (sender, signals) = mpsc::unbounded_channel();
        {
            let _inside = runtime.enter();
            watch_signals(&sender).map_err(|error| format!("cannot watch signals: {error}"))?;
        }
        let aside = Aside::start()
            .map_err(|error| format!("cannot start the thread of the pages: {error}"))?;
        Ok(Self { runtime, aside, sender, signals })
    }
}

/// Runs the control plane on the calling thread until the process must end.
#[must_use]
pub fn run(control: Control, signals: Signals) -> Exit {
    let Signals { runtime, aside, sender, signals } = signals;
    let exit = runtime.block_on(serve(control, sender, signals, aside.handle()));
    // Do not wait for lookups that hang in the system's resolver.
    runtime.shutdown_background();
    exit
}

/// Passes signals on to `sender`.
fn watch_signals(sender: &mpsc::UnboundedSender<Signal>) -> std::io::Result<()> {
    let watched = [
        (SignalKind::terminate(), Signal::End),
        (SignalKind::interrupt(), Signal::End),
        (SignalKind::hangup(), Signal::Reload),
        (SignalKind::user_defined2(), Signal::Restart),
    ];
    for (kind, meaning) in watched {
        let mut stream = signal(kind)?;
        let sender = sender.clone();
        tokio::spawn(async move {
            while stream.recv().await.is_some() && sender.send(meaning).is_ok() {}
        });
    }
    Ok(())
}

/// The main loop: handles messages from shards, and signals. Work that may wait is given to tasks.
/// Pages and questions run on `aside`.
async fn serve(
    control: Control,
    sender: mpsc::UnboundedSender<Signal>,
    mut signals: mpsc::UnboundedReceiver<Signal>,
    aside: Handle,
) -> Exit {
    let Control {
        shards,
        mut inbox,
        config,
        topology,
        admin,
        log,
        facts,
        mut link,
        source,
        handover,
    } = control;
    let shards = shards::Shards::new(shards);
    let state = State::new(shards, facts, log, source, config, topology, sender);
    let state = state.with_setter(link.as_ref().map(Link::setter));
    let state = Arc::new(state.with_link(link.as_ref().map(Link::status)));
    let started = {
        let _there = aside.enter();
        report::start(&state);
        reload::watch(&state);
        sentinels::follow(&state, handover.sentinels.clone());
        crate::compat::join::start(&state);
        let registered = jodis::start(&state);
        http::Server::start(admin, Arc::clone(&state)).map(|pages| (pages, registered))
    };
    let (pages, registered) = match started {
        Ok(pages) => pages,
        Err(error) => {
            let reason = format!(
                "cannot serve the admin pages on {}: {error}; see admin_addr",
                state.facts.admin_addr
            );
            return end(&state, Exit::Failed(reason));
        }
    };
    if let Some(link) = &mut link {
        link.attach(&state);
    }
    tokio::spawn(resolve::follow(Arc::clone(&state)));
    let relocation = link.as_ref().map(Link::relocation);
    let mut life = Life::new(&state, (pages, aside.clone()), relocation, handover);
    let answering = QuestionTasks::new(&state, aside);
    let mut is_removed = false;
    let mut flushes = flushes::Flushes::default();
    let exit = loop {
        tokio::select! {
            message = inbox.recv() => match message {
                Some(ControlMessage::Busy(address)) => {
                    state.shards.tell_all(|| ShardMessage::Busy(Address::clone(&address)));
                }
                Some(ControlMessage::Flush(flush)) => flushes.report(*flush, link.as_ref()),
                Some(ControlMessage::MasterLost) => state.master_lost.notify_one(),
                Some(ControlMessage::Short) => state.short.notify_one(),
                Some(ControlMessage::Scripts { shard, news, waiter }) => {
                    link::share_scripts(&state, link.as_ref(), news, waiter.map(|it| (shard, it)));
                }
                Some(ControlMessage::WeighClients) => answering.weigh_clients(),
                Some(ControlMessage::Settled { shard, epoch }) => {
                    if let Some(link) = &link {
                        link.settled(shard, epoch);
                    }
                }
                Some(ControlMessage::Monitored { shard, lines }) => {
                    state.monitors.spread(&state.shards, shard, lines);
                }
                // An error means that the shard has ended, so no client is left to tell.
                Some(ControlMessage::Redirect { shard: from, client, keys }) => {
                    let to = shard_of(client, state.shards.len());
                    let _ = state.shards.tell(to, ShardMessage::Redirected { from, client, keys });
                }
                Some(ControlMessage::RedirectLost { shard, client }) => {
                    let _ = state.shards.tell(shard, ShardMessage::RedirectLost(client));
                }
                Some(ControlMessage::MonitorEnded { client }) => {
                    state.monitors.end(&state.shards, client);
                }
                Some(ControlMessage::Drained { shard }) => {
                    if let Some(exit) = life.on_drained(shard) {
                        break exit;
                    }
                }
                Some(ControlMessage::Failed { shard, reason }) => {
                    break Exit::Failed(format!("shard {shard}: {reason}"));
                }
                Some(ControlMessage::ReadHeader(arrival, socket)) => {
                    answering.read_header(arrival, socket);
                }
                Some(ControlMessage::Ask(ask)) => answering.take(ask),
                Some(ControlMessage::Resolve { shard, backend, address }) => {
                    answering.resolve(shard, backend, address);
                }
                None => break life.on_shards_gone(),
            },
            Some(signal) = signals.recv() => if let Some(exit) = life.on_signal(signal) {
                break exit;
            },
            event = life.next() => if let Some(exit) = life.on_event(event) {
                break exit;
            },
            reason = refused(link.as_ref()) => break Exit::Failed(reason),
            () = removed(link.as_ref()), if !is_removed => {
                is_removed = true;
                if let Some(exit) = life.on_signal(Signal::End) {
                    break exit;
                }
            }
        }
    };
    jodis::left(registered).await;
    // Keep the embedded member until the group knows that the proxy stops, because the message may
    // go through it.
    let (handover, succeeded) = life.finish(&exit).await;
    let exit = end(&state, exit);
    if let Some(link) = link {
        say_goodbye(link, inbox, succeeded).await;
    } else if state.config().serves_tls() {
        // Shards send close_notify to the clients that are left.
        shards_end(inbox).await;
    }
    drop(handover);
    exit
}

/// Waits until the group refuses the proxy. Never returns if the proxy follows no group.
async fn refused(link: Option<&Link>) -> String {
    match link {
        Some(link) => link.refused().await,
        None => std::future::pending().await,
    }
}

/// Waits until an operator removes the proxy. Never returns if the proxy follows no group.
async fn removed(link: Option<&Link>) {
    match link {
        Some(link) => link.removed().await,
        None => std::future::pending().await,
    }
}

/// Tells the group that this proxy stops. This must be true first: every shard must have ended and
/// closed its connections to servers. Without this message, the group has to fence the proxy before
/// a change can continue.
async fn say_goodbye(link: Link, inbox: mpsc::UnboundedReceiver<ControlMessage>, succeeded: bool) {
    if shards_end(inbox).await {
        link.stop(succeeded).await;
    } else {
        warn!(
            "a shard did not end within {SHARDS_END_MAX:?}: not telling the metadata group that \
             the proxy stops"
        );
    }
}

/// Waits for every shard to end. Returns whether they did in time.
async fn shards_end(mut inbox: mpsc::UnboundedReceiver<ControlMessage>) -> bool {
    let ended = async { while inbox.recv().await.is_some() {} };
    tokio::time::timeout(SHARDS_END_MAX, ended).await.is_ok()
}

/// Stops every shard.
fn end(state: &State, exit: Exit) -> Exit {
    state.shards.tell_all(|| ShardMessage::Stop);
    match &exit {
        Exit::Drained => info!("every session is closed: the proxy stops"),
        Exit::Cut => info!("the proxy stops"),
        Exit::Failed(reason) => error!("the proxy stops: {reason}"),
    }
    exit
}

/// Closes the client that uses the most memory, then the next, until all clients together are
/// within the limit. The shards are asked again each time, because their values may have changed.
async fn evict_clients(state: &State) {
    while let Some(max) = state.config().clients_bytes_max() {
        let weights = state.shards.ask_all(ShardMessage::WeighClients).await.given;
        let total: u64 = weights.iter().map(|(_, weight)| weight.total).sum();
        let largest = weights.iter().max_by_key(|(_, weight)| weight.largest);
        let Some((shard, weight)) = largest.filter(|(_, weight)| weight.largest > 0) else {
            return;
        };
        // The client may use a little less by now. One that uses much less is spared.
        let evict = ShardMessage::EvictClient { bytes_min: weight.largest / 2 };
        if total <= max || state.shards.tell(*shard, evict).is_err() {
            return;
        }
    }
}

/// Answers the questions of shards, each in its own task.
struct QuestionTasks {
    aside: Handle,
    permits: Arc<Semaphore>,
    /// Only one check of the clients' memory runs at a time.
    weighing: Arc<Semaphore>,
    state: Arc<State>,
}

impl QuestionTasks {
    fn new(state: &Arc<State>, aside: Handle) -> Self {
        Self {
            aside,
            permits: Arc::new(Semaphore::new(QUESTIONS_AT_A_TIME)),
            weighing: Arc::new(Semaphore::new(1)),
            state: Arc::clone(state),
        }
    }

    /// Replies to `ask` exactly once. Questions begin in the order in which they arrive, so that
    /// the requests of one client reach the shards in order.
    fn take(&self, ask: Ask) {
        if ask.question == codis_dataplane::messages::Question::Monitor {
            return self.begin_monitor(ask);
        }
        let (state, permits) = (Arc::clone(&self.state), Arc::clone(&self.permits));
        self.aside.spawn(async move {
            // The semaphore is never closed. Even without a permit, the question would be answered.
            let _permit = permits.acquire().await;
            let Ask { user, shard, session, client, sequence, question, args, protocol } = ask;
            let reply = questions::answer(&state, question, &args, (client, &user), protocol).await;
            let reply = ShardMessage::Answer { session, sequence, reply };
            // An error means that the shard has ended, so no session is left to answer.
            let _ = state.shards.tell(shard, reply);
        });
    }

    /// Closes clients while all of them together use too much memory.
    fn weigh_clients(&self) {
        let Ok(permit) = Arc::clone(&self.weighing).try_acquire_owned() else { return };
        let state = Arc::clone(&self.state);
        tokio::spawn(async move {
            evict_clients(&state).await;
            drop(permit);
        });
    }

    /// Replies to MONITOR when every shard reports its requests.
    fn begin_monitor(&self, ask: Ask) {
        let state = Arc::clone(&self.state);
        let Ask { shard, session, client, sequence, .. } = ask;
        let max = state.config().monitor_max_clients;
        let begun = state.monitors.begin(&state.shards, client, shard, max);
        self.aside.spawn(async move {
            let reply = match begun {
                // A stuck shard reports its requests when it continues.
                Ok(begun) => begun.await.complete().map_or_else(
                    |missing| questions::refusal(&format!("ERR {missing}")),
                    |_| b"+OK\r\n".to_vec(),
                ),
                Err(reason) => questions::refusal(&format!("ERR {reason}")),
            };
            let reply = ShardMessage::Answer { session, sequence, reply };
            let _ = state.shards.tell(shard, reply);
        });
    }

    /// Reads the header of a load balancer's connection, for the shard that accepts connections.
    fn read_header(&self, arrival: Arrival, socket: OwnedFd) {
        let state = Arc::clone(&self.state);
        self.aside.spawn(async move {
            let header = proxy_protocol::read_header(socket, state.idle_client()).await;
            let _ = state.shards.tell(0, ShardMessage::Header(arrival, header));
        });
    }

    /// Resolves `address` for a backend of `shard`.
    fn resolve(&self, shard: usize, backend: BackendId, address: String) {
        let state = Arc::clone(&self.state);
        tokio::spawn(async move {
            let result = resolve::resolve(&state, &address).await;
            let _ = state.shards.tell(shard, ShardMessage::Resolved { backend, result });
        });
    }
}
