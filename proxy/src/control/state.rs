//! The state that the parts of the control thread share: the shards, the current settings and
//! topology, and a snapshot of all counters.

use super::facts::Facts;
use super::link;
use super::masters::Masters;
use super::monitors::Monitors;
use super::peers::Known;
use super::rate::{Rate, Rates, Sample, WINDOW_MIN};
use super::reload::Source;
use super::shards::{Missing, Shards};
use super::totals::Totals;
use super::{Log, Signal};
use crate::compat::sentinels::Sentinels;
use crate::successor::Successor;
use codis_dataplane::config::ProxyConfig;
use codis_dataplane::messages::ShardMessage;
use codis_dataplane::stats::ShardStats;
use codis_dataplane::tls::{self, Tls};
use codis_dataplane::topology::{SlotState, Topology};
use codis_dataplane::users::Users;
use codis_service::names::Names;
use codis_service::process::Process;
use codis_service::rounds::Rounds;
use codis_service::tls::{TlsError, Validity};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};

/// How long the rates are sampled after a request for them, so that the next request finds a recent
/// sample.
const SAMPLED_AFTER_QUESTION: Duration = Duration::from_secs(60);

/// How long a proxy that closes its connections waits for the first byte of a new one.
const FIRST_BYTE_WHILE_CLOSING: Duration = Duration::from_secs(1);

/// Shared by all tasks of the control thread.
pub(crate) struct State {
    /// Those that the shards use.
    certificates: Mutex<Vec<Validity>>,
    /// The mailboxes of the shards.
    pub(super) shards: Shards,
    /// The identity of this process.
    pub(crate) facts: Facts,
    /// The log file and its level.
    pub(crate) log: Box<dyn Log>,
    /// The clients that run MONITOR.
    pub(super) monitors: Monitors,
    /// The sentinels that a Codis dashboard has named.
    pub(crate) sentinels: Sentinels,
    /// What the masters say about themselves.
    pub(super) masters: Masters,
    /// Passes the changes of clients to the metadata group, if the proxy follows one.
    pub(super) setter: Option<link::Setter>,
    /// Where the settings are loaded from.
    pub(super) source: Source,
    /// The masters that may have been replaced, found once for simultaneous callers.
    pub(super) replaced: Rounds<Vec<String>>,
    /// Wakes the task that reports to the metadata group.
    pub(super) master_lost: tokio::sync::Notify,
    /// Wakes the task that divides the users' limits.
    pub(super) short: tokio::sync::Notify,
    /// Since when no master has answered.
    pub(super) unreached: Mutex<Option<Instant>>,
    /// The other proxies.
    pub(super) peers: Mutex<Known>,
    /// The host names of the servers.
    pub(super) names: Arc<Names>,
    config: watch::Sender<Arc<ProxyConfig>>,
    topology: watch::Sender<Arc<Topology>>,
    /// Requests to stop or restart go here, as if they were signals.
    signals: mpsc::UnboundedSender<Signal>,
    /// The state of the link to the metadata group, if the proxy follows one.
    link: Option<watch::Receiver<link::Status>>,
    draining: watch::Sender<bool>,
    /// It accepts no more connections, and closes those that it has.
    closing: watch::Sender<bool>,
    /// A Codis dashboard has told the proxy to start.
    started: AtomicBool,
    /// The outcome of the last attempt to replace this process.
    successor: watch::Sender<Option<Result<Successor, String>>>,
    /// Held while settings are changed, so that concurrent changes do not overwrite each other.
    changing: Mutex<()>,
    snapshots: Rounds<Arc<Snapshot>>,
    rate: Mutex<Rate>,
    sampler: Mutex<Sampler>,
}

/// Whether the task that samples the rates is running, and until when it should run.
struct Sampler {
    runs: bool,
    until: Instant,
}

/// Everything that INFO and the admin pages show, at one point in time.
pub(crate) struct Snapshot {
    /// The counters of each shard that answered.
    pub(crate) shards: Vec<ShardStats>,
    /// The shards that did not answer.
    pub(crate) missing: Vec<Missing>,
    /// The sums over the shards that answered.
    pub(crate) totals: Totals,
    /// The rates at which the counters increase.
    pub(crate) rates: Rates,
    /// The process, as the kernel sees it.
    pub(crate) process: Process,
    /// The current settings.
    pub(crate) config: Arc<ProxyConfig>,
    /// The current topology.
    pub(crate) topology: Arc<Topology>,
    /// The state of the link to the metadata group; `None` if the proxy follows none.
    pub(crate) link: Option<link::Status>,
}

impl State {
    pub(super) fn new(
        shards: Shards,
        facts: Facts,
        log: Box<dyn Log>,
        source: Source,
        config: Arc<ProxyConfig>,
        topology: Arc<Topology>,
        signals: mpsc::UnboundedSender<Signal>,
    ) -> Self {
        let started = facts.started_at;
        Self {
            certificates: Mutex::new(tls::certificates(&config)),
            shards,
            facts,
            log,
            monitors: Monitors::default(),
            sentinels: Sentinels::default(),
            source,
            replaced: Rounds::default(),
            master_lost: tokio::sync::Notify::new(),
            short: tokio::sync::Notify::new(),
            peers: Mutex::default(),
            names: Arc::default(),
            unreached: Mutex::default(),
            config: watch::Sender::new(config),
            topology: watch::Sender::new(topology),
            signals,
            link: None,
            draining: watch::Sender::new(false),
            closing: watch::Sender::new(false),
            started: AtomicBool::new(false),
            successor: watch::Sender::new(None),
            changing: Mutex::default(),
            snapshots: Rounds::default(),
            rate: Mutex::new(Rate::new(started)),
            sampler: Mutex::new(Sampler { runs: false, until: started }),
            masters: Masters::default(),
            setter: None,
        }
    }

    /// Sets where to read the state of the link to the metadata group.
    pub(super) fn with_link(self, link: Option<watch::Receiver<link::Status>>) -> Self {
        Self { link, ..self }
    }

    /// Sets where settings for all servers go.
    pub(super) fn with_setter(self, setter: Option<link::Setter>) -> Self {
        Self { setter, ..self }
    }

    /// The state of the link to the metadata group; `None` if the proxy follows none.
    pub(crate) fn link(&self) -> Option<link::Status> {
        self.link.as_ref().map(|link| link.borrow().clone())
    }

    /// The current settings.
    pub(crate) fn config(&self) -> Arc<ProxyConfig> {
        Arc::clone(&self.config.borrow())
    }

    /// The current settings, and their changes.
    pub(super) fn configs(&self) -> watch::Receiver<Arc<ProxyConfig>> {
        self.config.subscribe()
    }

    /// The current topology.
    pub(crate) fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.topology.borrow())
    }

    /// The current topology, and its changes.
    pub(super) fn topologies(&self) -> watch::Receiver<Arc<Topology>> {
        self.topology.subscribe()
    }

    /// When the certificates in use are valid.
    pub(super) fn certificates(&self) -> Vec<Validity> {
        let mut all = self.certificates.lock().clone();
        all.extend(self.setter.iter().flat_map(link::Setter::certificates));
        all
    }

    /// The users that clients can log in as.
    pub(super) fn users(&self) -> Users {
        let (own, topology) = (self.config().users.clone(), self.topology());
        if self.link.is_some() { own.with_central(&topology.users) } else { own }
    }

    /// Changes the settings here and on every shard. `change` edits a copy of the current ones.
    /// Certificates and keys are also read again, for new connections.
    ///
    /// # Errors
    /// The error of `change`, or of a certificate that cannot be used. In both cases nothing
    /// changes.
    pub(super) fn change_config<T, E: From<TlsError>>(
        &self,
        change: impl FnOnce(&mut ProxyConfig) -> Result<T, E>,
    ) -> Result<T, E> {
        let _changing = self.changing.lock();
        let mut config = ProxyConfig::clone(&self.config());
        let answer = change(&mut config)?;
        if config.uses_tls() {
            let tls = Arc::new(Tls::load(&config)?);
            *self.certificates.lock() = tls::certificates(&config);
            self.shards.tell_all(|| ShardMessage::Tls(Arc::clone(&tls)));
        }
        if config != *self.config() {
            let config = Arc::new(config);
            self.shards.tell_all(|| ShardMessage::Settings(Arc::clone(&config)));
            self.config.send_replace(config);
        }
        Ok(answer)
    }

    /// Installs `topology` here and on every shard.
    pub(crate) fn install_topology(&self, topology: impl Into<Arc<Topology>>) {
        let topology = topology.into();
        self.shards.tell_all(|| ShardMessage::Topology(Arc::clone(&topology)));
        self.topology.send_replace(topology);
    }

    /// Whether the proxy serves. A proxy without a metadata group and without slots waits for a
    /// Codis dashboard, which then sends the slots.
    pub(crate) fn is_online(&self) -> bool {
        let slots = &self.topology().slots;
        let has_slots = || slots.iter().any(|slot| slot.state != SlotState::Offline);
        let has_begun = self.started.load(Ordering::Relaxed) || self.link.is_some() || has_slots();
        has_begun && !self.is_draining()
    }

    /// Records that a Codis dashboard has told the proxy to start.
    pub(crate) fn set_started(&self) {
        self.started.store(true, Ordering::Relaxed);
    }

    /// Whether the proxy has been told to stop.
    pub(crate) fn is_draining(&self) -> bool {
        *self.draining.borrow()
    }

    /// Whether the proxy has been told to stop. The receiver also reports when that changes.
    pub(crate) fn draining(&self) -> watch::Receiver<bool> {
        self.draining.subscribe()
    }

    /// Records that the proxy stops.
    pub(super) fn set_draining(&self) {
        self.draining.send_replace(true);
        self.show_peers();
    }

    /// Records that the proxy closes its connections.
    pub(super) fn set_closing(&self) {
        self.closing.send_replace(true);
    }

    /// Ends when a connection that is silent from now on should be closed.
    pub(super) async fn idle_client(&self) {
        let mut closing = self.closing.subscribe();
        let limit = self.config().session_recv_timeout.non_zero().unwrap_or(Duration::MAX);
        if timeout(limit, closing.wait_for(|closing| *closing)).await.is_ok() {
            sleep(FIRST_BYTE_WHILE_CLOSING).await;
        }
    }

    /// Replaces this process with a new one, as SIGUSR2 does, and waits for the outcome.
    pub(super) async fn restart(&self) -> Result<Successor, String> {
        let mut outcome = self.successor.subscribe();
        // An error means that the proxy has already ended.
        let _ = self.signals.send(Signal::Restart);
        let ended = || Err("the proxy has ended".to_owned());
        if outcome.changed().await.is_err() {
            return ended();
        }
        outcome.borrow_and_update().clone().unwrap_or_else(ended)
    }

    /// The token of the process that has replaced this one, if any.
    pub(crate) fn successor(&self) -> Option<String> {
        match &*self.successor.borrow() {
            Some(Ok(successor)) => Some(successor.token.clone()),
            _ => None,
        }
    }

    /// Reports the outcome of an attempt to replace this process.
    pub(super) fn note_successor(&self, outcome: Result<Successor, String>) {
        self.successor.send_replace(Some(outcome));
    }

    /// Stops the proxy, as SIGTERM does.
    pub(crate) fn end(&self) {
        // An error means that the proxy has already ended.
        let _ = self.signals.send(Signal::End);
    }

    /// Sets the counters of every shard to zero.
    pub(crate) fn reset_stats(&self) {
        self.shards.tell_all(|| ShardMessage::StatsReset);
        self.rate.lock().reset(Instant::now(), Process::read().cpu());
    }

    /// All counters now, and rates from now on (see [`super::rate`]). Simultaneous callers share
    /// one snapshot.
    pub(crate) async fn snapshot(self: &Arc<Self>) -> Arc<Snapshot> {
        let snapshot = self.snapshots.ask(async { Arc::new(self.sample().await) }).await;
        self.sample_for_a_while();
        snapshot
    }

    /// All counters now, for callers that ask again by themselves within moments.
    pub(super) async fn sample(&self) -> Snapshot {
        let answers = self.shards.stats().await;
        let totals = Totals::of(answers.given.iter().map(|(_, stats)| stats));
        let process = Process::read();
        let sample = Sample {
            at: Instant::now(),
            ops: totals.ops(),
            bytes_in: totals.metrics.client_bytes_in,
            bytes_out: totals.metrics.client_bytes_out,
            cpu: process.cpu(),
        };
        // If a shard is missing, the sums are too low, and would make the next rate too high.
        let complete = answers.missing.is_empty();
        let rates = if complete { self.rate.lock().sample(sample) } else { Rates::default() };
        Snapshot {
            shards: answers.given.into_iter().map(|(_, stats)| stats).collect(),
            missing: answers.missing,
            totals,
            rates,
            process,
            config: self.config(),
            topology: self.topology(),
            link: self.link(),
        }
    }

    /// Takes a sample every second. Stops after some time without a request for the rates, or when
    /// no client request arrived between two samples, so that an idle proxy stays idle.
    fn sample_for_a_while(self: &Arc<Self>) {
        let mut sampler = self.sampler.lock();
        sampler.until = Instant::now() + SAMPLED_AFTER_QUESTION;
        if std::mem::replace(&mut sampler.runs, true) {
            return;
        }
        drop(sampler);
        let state = Arc::clone(self);
        tokio::spawn(async move {
            let mut before = None;
            loop {
                sleep(WINDOW_MIN).await;
                let now = state.sample().await.totals.ops();
                let mut sampler = state.sampler.lock();
                if before == Some(now) || Instant::now() >= sampler.until {
                    sampler.runs = false;
                    return;
                }
                before = Some(now);
            }
        });
    }
}
