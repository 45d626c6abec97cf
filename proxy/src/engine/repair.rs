//! Recovery after a panic.
//!
//! The driver catches a panic at the end of the event in which it happened. Whatever the event had
//! begun is then half done. Only the state that may be half done is given up:
//! - The session whose request was running.
//! - The connections to servers. A request may be half written, or a reply taken and not delivered.
//!   Every later reply on that connection would then go to the wrong client.
//! - Sessions that wait for a reply that will not come.
//!
//! Clients see the same errors as when servers are lost, and stay connected. Then the engine runs
//! its [audit](super::inspect::audit). If a rule is broken, the engine starts over without sessions
//! ([`Engine::restart`]).

use crate::clients::CutReason;
use crate::engine::Engine;
use crate::engine::blocking::Blocked;
use crate::engine::connections::backend::{Backend, Role, State};
use crate::engine::connections::flags::Flags;
use crate::engine::connections::in_flight::InFlight;
use crate::engine::connections::session::{Session, Stall};
use crate::engine::effect::Effect;
use crate::engine::servers::connection::BACKOFF_US_MIN;
use crate::ids::{BackendId, SessionId};
use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;

/// The error for requests that were in flight.
const REASON: &str = "internal error in the proxy, see its log";

/// Whether a waiting session can safely be woken without a reason. Its request is then offered
/// again.
fn may_wake(session: &Session) -> bool {
    matches!(
        session.stall,
        Stall::Backend
            | Stall::Parked
            | Stall::Learning
            | Stall::Held
            | Stall::Blocked
            | Stall::Queuing
            | Stall::Tracking
            | Stall::Cache
    )
}

impl Engine {
    /// Repairs the engine after a panic. `session` is the client's session if a client's event
    /// caused it. Returns whether the request or reply that caused it is known.
    ///
    /// # Errors
    /// The rule that is still broken. The engine's state cannot be trusted then.
    pub fn recover(&mut self, session: Option<SessionId>) -> Result<bool, String> {
        self.counters.faults += 1;
        self.count_dedicated();
        let cut = self.cuts[CutReason::Fault as usize];
        for session in [session, self.running.take()].into_iter().flatten() {
            self.cut(session, CutReason::Fault);
        }
        self.forget_scratch();
        // A panic during a change of topology leaves the routes half changed, and may lose the list
        // of servers.
        let topology = Arc::clone(&self.routes.topology);
        self.install_topology(&topology);
        // Before the connections, whose questions to replicas are then for nobody.
        self.give_up_lines();
        let backends: Vec<BackendId> = self.backends.iter().map(|(backend, _)| backend).collect();
        backends.into_iter().for_each(|backend| self.give_up_connection(backend));
        self.cut_forgotten();
        self.retire_lost_trackers();
        self.give_up_census();
        self.forget_traffic();
        self.cache.clear();
        self.learned.give_up_questions();
        self.on_lookout_lost();
        self.rebuild_lists();
        self.finish_turn();
        self.cut_unanswered()?;
        self.finish_turn();
        self.audit()?;
        Ok(self.cuts[CutReason::Fault as usize] > cut)
    }

    /// Counts the dedicated connections. The panic may have happened after one was made, and before
    /// it was counted.
    fn count_dedicated(&mut self) {
        let is_counted = |backend: &Backend| {
            !backend.retired
                && matches!(backend.role, Role::Dedicated | Role::Tracker | Role::Receiver)
        };
        self.leases.connections =
            self.backends.iter().filter(|(_, backend)| is_counted(backend)).count();
    }

    /// Closes the sessions that wait for a reply that has arrived but was not delivered.
    fn cut_forgotten(&mut self) {
        let in_flight = self.backends.iter().flat_map(|(_, backend)| backend.owed());
        let awaited: BTreeSet<SessionId> = in_flight.filter_map(InFlight::session).collect();
        let waits = |session: &Session| {
            let blocked = session.own.as_ref().and_then(|own| own.blocked.as_ref());
            blocked.is_some_and(Blocked::is_awaited)
                || self.is_queuing(session)
                || self.is_borrowing(session)
        };
        let forgotten =
            self.sessions.iter().filter(|(id, held)| waits(held) && !awaited.contains(id));
        let forgotten: Vec<SessionId> = forgotten.map(|(id, _)| id).collect();
        forgotten.into_iter().for_each(|session| self.cut(session, CutReason::Fault));
    }

    /// Ends a backend's connection, whatever its state. If there is none, makes sure that it
    /// reconnects.
    fn give_up_connection(&mut self, backend: BackendId) {
        let Some(target) = self.backends.get(backend) else { return };
        match target.state {
            State::Idle | State::Down if target.retired => self.close_if_retired(backend),
            State::Idle => {}
            State::Down => self.arm(backend, self.now_us + BACKOFF_US_MIN),
            // The driver may not have been asked yet.
            State::Closing => self.effects.push(Effect::CloseBackend { backend }),
            State::Connecting | State::Handshake(_) | State::Ready => {
                self.fail_backend(backend, REASON);
            }
        }
    }

    /// Clears the scratch memory and the state that is passed between functions during a request.
    fn forget_scratch(&mut self) {
        self.progress = Default::default();
        self.keys = Vec::new();
        self.plan = Default::default();
        self.whole = Vec::new();
        self.large = None;
        (self.caching, self.runs_queued) = (None, false);
        self.spare_parts = Default::default();
        self.monitors.end_pause();
        self.guards = Default::default();
    }

    /// Rebuilds the work lists. A session or backend removed from a list may not have been handled.
    /// An unnecessary entry is harmless.
    fn rebuild_lists(&mut self) {
        self.dirty_sessions.clear();
        self.dirty_backends.clear();
        let resumable = mem::take(&mut self.resumable);
        for (id, session) in self.sessions.iter_mut() {
            session.flags.unset(Flags::DIRTY | Flags::RESUMABLE | Flags::RUNNING);
            if session.output.unsent() > 0 {
                session.flags.set(Flags::DIRTY);
                self.dirty_sessions.push(id);
            }
            if session.stall != Stall::None && (may_wake(session) || resumable.contains(&id)) {
                session.flags.set(Flags::RESUMABLE);
                self.resumable.push_back(id);
            }
        }
        for (id, backend) in self.backends.iter_mut() {
            backend.dirty = true;
            self.dirty_backends.push(id);
        }
    }

    /// Closes the sessions whose requests will no longer all be answered.
    fn cut_unanswered(&mut self) -> Result<(), String> {
        let owed = self.answered_later()?;
        let unanswered: Vec<SessionId> = self
            .sessions
            .iter()
            .filter(|(id, session)| {
                self.owed_to(*id, session, &owed) != session.in_flight() as usize
            })
            .map(|(id, _)| id)
            .collect();
        unanswered.into_iter().for_each(|session| self.cut(session, CutReason::Fault));
        Ok(())
    }

    /// Starts over without sessions and connections. The settings, the topology and the counters
    /// are kept. Ids of sessions and backends are not reused, so the driver may still refer to the
    /// old ones. It has to close their sockets.
    pub fn restart(&mut self) {
        let settings = self.settings.clone();
        let seed = self.random.u64(..);
        let mut fresh = Self::new(settings, self.shard, self.unix_us_at_start, seed);
        fresh.now_us = self.now_us;
        fresh.is_cut_off = self.is_cut_off;
        fresh.drain = self.drain.as_ref().map(|drain| drain.emptied());
        fresh.sessions = self.sessions.emptied();
        fresh.backends = self.backends.emptied();
        fresh.commands = mem::take(&mut self.commands);
        fresh.counters = self.counters;
        fresh.cuts = self.cuts;
        fresh.errors = mem::take(&mut self.errors);
        fresh.counters.restarts += 1;
        fresh.slowlog = mem::take(&mut self.slowlog);
        fresh.hub.counters = self.hub.counters;
        fresh.monitors = self.monitors.elsewhere_alone();
        fresh.pause = self.pause.as_ref().map(|pause| pause.without_sessions());
        for (_, session) in self.sessions.iter().filter(|(_, held)| held.flags.has(Flags::MONITOR))
        {
            fresh.effects.push(Effect::MonitorEnded { client: session.client });
        }
        let topology = Arc::clone(&self.routes.topology);
        *self = fresh;
        self.on_topology(&topology);
    }
}
