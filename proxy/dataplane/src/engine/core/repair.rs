//! The core's part of the [recovery after a panic](crate::engine::repair).

use super::Core;
use crate::engine::Effect;
use crate::engine::core::connections::backend::RECONNECT_MIN;
use crate::engine::core::{Backend, Flags, Role, Session, Stall, State};
use crate::ids::BackendId;
use std::mem;

/// The error for requests that were in flight.
const REASON: &str = "internal error in the proxy, see its log";

/// Whether a waiting session can safely be woken without a reason. Its request is then offered
/// again.
fn may_wake(session: &Session) -> bool {
    matches!(
        session.stall,
        Stall::Backend
            | Stall::Turn
            | Stall::Parked
            | Stall::Learning
            | Stall::Held
            | Stall::Blocked
            | Stall::Queuing
            | Stall::Tracking
            | Stall::Cache
            | Stall::Limit
            | Stall::Order
    )
}

impl Core {
    /// Counts the dedicated connections. The panic may have happened after one was made, and before
    /// it was counted.
    pub(crate) fn count_dedicated(&mut self) {
        let is_counted = |backend: &Backend| {
            !backend.retired
                && matches!(backend.role, Role::Dedicated | Role::Tracker | Role::Receiver)
        };
        self.leases.connections =
            self.backends.iter().filter(|(_, backend)| is_counted(backend)).count();
    }

    /// Ends a backend's connection, whatever its state. If there is none, makes sure that it
    /// reconnects.
    pub(crate) fn give_up_connection(&mut self, backend: BackendId) {
        let Some(target) = self.backends.get(backend) else { return };
        match target.state {
            State::Idle | State::Down if target.retired => self.close_if_retired(backend),
            State::Idle => {}
            State::Down => self.arm(backend, self.now_us + RECONNECT_MIN.as_micros() as u64),
            // The driver may not have been asked yet.
            State::Closing => self.effects.push(Effect::CloseBackend { backend }),
            State::Connecting | State::Handshake(_) | State::Ready => {
                // A request may be half written, or may have caused the panic.
                self.backends[backend].handshake.is_refused = true;
                self.fail_backend(backend, REASON);
            }
        }
    }

    /// Rebuilds the work lists. A session or backend removed from a list may not have been handled.
    /// An unnecessary entry is harmless.
    pub(crate) fn rebuild_lists(&mut self) {
        self.turn = None;
        self.throttled.clear();
        self.dirty_sessions.clear();
        self.dirty_backends.clear();
        let resumable = mem::take(&mut self.resumable);
        for (id, session) in self.sessions.iter_mut() {
            session.flags.remove(Flags::DIRTY | Flags::RESUMABLE | Flags::RUNNING);
            if session.output.unsent() > 0 {
                session.flags.insert(Flags::DIRTY);
                self.dirty_sessions.push(id);
            }
            if session.stall != Stall::None && (may_wake(session) || resumable.contains(&id)) {
                session.flags.insert(Flags::RESUMABLE);
                self.resumable.push_back(id);
            }
        }
        for (id, backend) in self.backends.iter_mut() {
            (backend.dirty, backend.throttle) = (true, None);
            self.dirty_backends.push(id);
        }
    }

    /// Clears the scratch memory.
    pub(crate) fn forget_scratch(&mut self) {
        (self.keys, self.plan, self.whole, self.spare_parts) = Default::default();
    }

    /// A core without sessions and connections, and with an empty topology. The settings, the clock
    /// and the counters are kept, and ids are not reused.
    pub(crate) fn restarted(&mut self) -> Self {
        self.session_ids().into_iter().for_each(|session| self.end_usage(session));
        let mut fresh = Self::new(
            self.settings.clone(),
            self.shard,
            self.unix_us_at_start,
            self.random.u64(..),
        );
        (fresh.now_us, fresh.is_cut_off) = (self.now_us, self.is_cut_off);
        (fresh.users, fresh.central) = (self.users.clone(), self.central.clone());
        (fresh.sessions, fresh.backends) = (self.sessions.emptied(), self.backends.emptied());
        fresh.claims.shared = self.claims.shared.clone();
        mem::swap(&mut fresh.stats, &mut self.stats);
        fresh.stats.shard.restarts += 1;
        fresh
    }
}
