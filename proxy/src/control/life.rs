//! The life cycle of the process: serving, draining, and being replaced.
//!
//! ```text
//! Serving ──SIGTERM──> Leaving ──drain_time──> Draining ──> end
//!  │   ↑                                            ↑
//!  │   └──successor fails──┐                        │
//!  └──SIGUSR2──────> Restarting ──successor serves──┘
//! ```
//!
//! A SIGTERM in `Restarting` takes effect at the end of that phase, for both processes.
//!
//! Clients are served and connections accepted in every phase except `Draining`. From `Leaving` on,
//! `/healthz` and discovery tell clients to connect to other proxies.

use super::http::Server;
use super::link::Relocation;
use super::reload;
use super::restart::{self, Outcome};
use super::state::State;
use super::{Exit, Signal};
use crate::successor::{Handover, Successor};
use codis_dataplane::messages::ShardMessage;
use rustix::process::{Pid, kill_process};
use sd_notify::NotifyState;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};
use tracing::{error, info, warn};

/// The phase that the process is in.
enum Phase {
    Serving(Handover),
    /// Clients are served as before until this time. Then draining begins.
    Leaving(Handover, Instant),
    /// A successor is being started.
    Restarting(JoinHandle<Outcome>),
    Draining(Drain),
    /// Only during a change of phases, and after the end.
    Over,
}

/// The state of a drain, in which client connections are closed.
struct Drain {
    handover: Handover,
    /// The shards that still have sessions.
    left: BTreeSet<usize>,
    /// When the drain ends even if sessions are left.
    deadline: Instant,
}

/// Something that happens without a signal or a message.
pub(super) enum Event {
    /// The time limit of the phase has passed.
    Due,
    /// An attempt to replace the process has ended.
    Restarted(Outcome),
}

/// The life cycle of the process.
pub(super) struct Life {
    state: Arc<State>,
    /// The admin pages, and the runtime of their tasks.
    pages: Server,
    aside: Handle,
    relocation: Option<Relocation>,
    phase: Phase,
    /// Whether another process has replaced this one.
    succeeded: bool,
    /// It was told to stop while it was being replaced.
    ends: bool,
}

impl Life {
    pub(super) fn new(
        state: &Arc<State>,
        (pages, aside): (Server, Handle),
        relocation: Option<Relocation>,
        handover: Handover,
    ) -> Self {
        let phase = Phase::Serving(handover);
        Self {
            state: Arc::clone(state),
            pages,
            aside,
            relocation,
            phase,
            succeeded: false,
            ends: false,
        }
    }

    /// Waits for the next event.
    pub(super) async fn next(&mut self) -> Event {
        match &mut self.phase {
            Phase::Leaving(_, until) => sleep_until(*until).await,
            Phase::Draining(drain) => sleep_until(drain.deadline).await,
            Phase::Restarting(task) => {
                let panicked =
                    |_| (Handover::default(), Err("see the log for the panic".to_owned()));
                return Event::Restarted(task.await.unwrap_or_else(panicked));
            }
            Phase::Serving(_) | Phase::Over => std::future::pending().await,
        }
        Event::Due
    }

    /// Handles a signal. Returns how the process ends if it ends now.
    pub(super) fn on_signal(&mut self, signal: Signal) -> Option<Exit> {
        match signal {
            Signal::Reload => {
                self.state.log.reopen();
                info!("reopened the log");
                reload::reload_and_log(&self.state, reload::Cause::Operator);
                None
            }
            Signal::Restart => {
                self.restart();
                None
            }
            Signal::End => self.end_soon(),
        }
    }

    /// Handles an event from [`Self::next`]. Returns how the process ends if it ends now.
    pub(super) fn on_event(&mut self, event: Event) -> Option<Exit> {
        match (event, self.take_phase()) {
            (Event::Restarted((handover, outcome)), _) => self.restarted(handover, outcome),
            (Event::Due, Phase::Leaving(handover, _)) => self.drain(handover),
            (Event::Due, Phase::Draining(drain)) => {
                warn!(
                    "sessions of the shards {:?} were not answered within shutdown_timeout: \
                     closing them now",
                    drain.left
                );
                self.phase = Phase::Draining(drain);
                Some(Exit::Cut)
            }
            (Event::Due, phase) => {
                self.phase = phase;
                None
            }
        }
    }

    /// Notes that a shard has no session left.
    pub(super) fn on_drained(&mut self, shard: usize) -> Option<Exit> {
        let Phase::Draining(drain) = &mut self.phase else { return None };
        drain.left.remove(&shard);
        drain.left.is_empty().then_some(Exit::Drained)
    }

    /// How the process ends when every shard has ended.
    pub(super) fn on_shards_gone(&self) -> Exit {
        match self.phase {
            Phase::Draining(_) => Exit::Drained,
            _ => Exit::Failed("every shard has ended".into()),
        }
    }

    /// Ends the admin pages. After an orderly exit, their requests in flight are answered first.
    /// Returns what must be kept until the group knows that the proxy stops, and whether another
    /// process has replaced this one.
    pub(super) async fn finish(self, exit: &Exit) -> (Option<Handover>, bool) {
        if *exit == Exit::Drained {
            self.pages.finish().await;
        }
        let handover = match self.phase {
            Phase::Serving(handover) | Phase::Leaving(handover, _) => Some(handover),
            Phase::Draining(drain) => Some(drain.handover),
            Phase::Restarting(_) | Phase::Over => None,
        };
        (handover, self.succeeded)
    }

    fn take_phase(&mut self) -> Phase {
        std::mem::replace(&mut self.phase, Phase::Over)
    }

    fn end_soon(&mut self) -> Option<Exit> {
        match self.take_phase() {
            phase @ Phase::Restarting(_) if !self.ends => {
                info!("told to stop while it is being replaced: both processes stop after that");
                notify_service_manager(&[NotifyState::Stopping]);
                self.state.set_draining();
                self.ends = true;
                self.phase = phase;
                None
            }
            Phase::Serving(handover) => {
                notify_service_manager(&[NotifyState::Stopping]);
                self.state.set_draining();
                let time = self.state.config().drain_time.0.max(self.state.notice());
                if time.is_zero() {
                    return self.drain(handover);
                }
                info!("stopping in {time:?}: until then clients are served, and /healthz fails");
                self.phase = Phase::Leaving(handover, after(time));
                None
            }
            Phase::Leaving(handover, _) => self.drain(handover),
            phase @ (Phase::Restarting(_) | Phase::Draining(_) | Phase::Over) => {
                warn!("told to stop again: closing every session now");
                self.phase = phase;
                Some(Exit::Cut)
            }
        }
    }

    fn restart(&mut self) {
        match self.take_phase() {
            Phase::Serving(handover) => {
                let relocation = self.relocation.clone();
                let task =
                    restart::begin(&self.state, &mut self.pages, handover, relocation, &self.aside);
                self.phase = Phase::Restarting(task);
            }
            // A second request gets the outcome of this attempt.
            phase @ Phase::Restarting(_) => self.phase = phase,
            phase => {
                self.phase = phase;
                self.state.note_successor(Err("it is already stopping".into()));
            }
        }
    }

    fn restarted(
        &mut self,
        handover: Handover,
        outcome: Result<Successor, String>,
    ) -> Option<Exit> {
        self.state.note_successor(match self.ends {
            true => Err("the proxy was told to stop meanwhile".to_owned()),
            false => outcome.clone(),
        });
        match outcome {
            Ok(Successor { pid, token }) => {
                info!(
                    "process {pid} serves now, as proxy {token}: this one closes its connections"
                );
                notify_service_manager(&[NotifyState::MainPid(pid)]);
                self.succeeded = true;
                self.state.set_draining();
                if self.ends {
                    end_process(pid);
                }
                self.drain(handover)
            }
            Err(reason) => {
                error!("this process goes on, because it could not be replaced: {reason}");
                let relocation = self.relocation.clone();
                restart::take_back(
                    &self.state,
                    &mut self.pages,
                    &handover,
                    relocation,
                    &self.aside,
                );
                self.phase = Phase::Serving(handover);
                if self.ends { self.end_soon() } else { None }
            }
        }
    }

    /// Tells every shard to close its connections.
    fn drain(&mut self, mut handover: Handover) -> Option<Exit> {
        let patience = self.state.config().shutdown_timeout.0;
        info!("draining: no new sessions, and at most {patience:?} to answer requests in flight");
        self.state.set_closing();
        let shards = &self.state.shards;
        let told = |&shard: &usize| shards.tell(shard, ShardMessage::Drain(patience)).is_ok();
        let left: BTreeSet<usize> = (0..shards.len()).filter(told).collect();
        let is_empty = left.is_empty();
        // While a copy of a listening socket is open, the kernel accepts connections that nobody
        // serves.
        handover.sockets.clear();
        self.phase = Phase::Draining(Drain { handover, left, deadline: after(patience) });
        is_empty.then_some(Exit::Drained)
    }
}

/// The time `wait` from now. A wait that no clock can represent becomes ten years.
fn after(wait: Duration) -> Instant {
    const AGES: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
    Instant::now() + wait.min(AGES)
}

/// Tells the process that has replaced this one to stop.
fn end_process(pid: u32) {
    let told = i32::try_from(pid).ok().and_then(Pid::from_raw);
    if let Some(Err(error)) = told.map(|pid| kill_process(pid, rustix::process::Signal::TERM)) {
        warn!("cannot stop the new process {pid}: {error}");
    }
}

/// Notifies systemd, if it has started the process with `Type=notify`.
pub fn notify_service_manager(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        warn!("cannot notify the service manager of {state:?}: {error}");
    }
}
