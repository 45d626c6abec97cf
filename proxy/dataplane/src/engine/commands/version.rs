//! The Redis version that HELLO reports: that of the oldest master, unless a setting names one.
//!
//! A master is asked at the first HELLO, and again after its connection was lost, because it may
//! have been upgraded. HELLO waits for the replies, so even the first client gets the version.

use crate::command::ids;
use crate::engine::core::servers::requests::enlist;
use crate::engine::core::{Core, Flow, Kind, Lane, Stall, State};
use crate::figures::{Version, reported_version};
use crate::ids::{BackendId, SessionId};
use crate::resp::read;
use crate::topology::Address;
use codis_conventions::server_errors::Condition;
use std::collections::BTreeMap;
use std::sync::Arc;

/// How long HELLO waits for a master, in microseconds. Then it does without its version.
const PATIENCE_US: u64 = 1_000_000;

/// What is known about one master.
#[derive(Debug)]
struct Known {
    /// The last version that it has reported.
    version: Option<Version>,
    /// The backend on which it was asked, and how often that had failed by then.
    asked_on: (BackendId, u64),
    is_awaited: bool,
    /// When it is asked again on the same connection.
    again_us: Option<u64>,
}

/// The versions of the masters.
#[derive(Debug, Default)]
pub(crate) struct Versions {
    masters: BTreeMap<Address, Known>,
    waiters: Vec<SessionId>,
    /// When the wait for replies ends.
    due_us: Option<u64>,
}

impl Versions {
    /// Makes a session wait until the versions are known. Returns `None` if it need not.
    pub(crate) fn need(&mut self, core: &mut Core, session: SessionId) -> Option<Flow> {
        if core.settings.config.fixed_redis_version().is_some() {
            return None;
        }
        let (mut before, mut waits) = (std::mem::take(&mut self.masters), false);
        for server in core.routes.masters().collect::<Vec<_>>() {
            let backend = core.backend_at(server, Lane::own(0), 0);
            let target = &core.backends[backend];
            let address = Arc::clone(&target.address);
            let asked_on = (backend, target.counters.failures);
            let is_up = target.state == State::Ready || target.attempts == 0;
            let mut known = before.remove(&address);
            let is_outdated = known.as_ref().is_none_or(|known| {
                known.asked_on != asked_on || known.again_us.is_some_and(|at| at <= core.now_us)
            });
            if is_outdated && is_up && target.takes_requests() {
                core.ask(
                    backend,
                    ids::INFO,
                    Kind::Version,
                    b"*2\r\n$4\r\nINFO\r\n$6\r\nserver\r\n",
                );
                let version = known.and_then(|known| known.version);
                known = Some(Known { version, asked_on, is_awaited: true, again_us: None });
                self.due_us = Some(core.now_us + PATIENCE_US);
            }
            if let Some(known) = known {
                waits |= known.is_awaited && known.asked_on == asked_on;
                self.masters.insert(address, known);
            }
        }
        if !waits {
            return None;
        }
        core.sessions[session].stall = Stall::Learning;
        enlist(&mut self.waiters, &core.sessions, session);
        Some(Flow::Wait)
    }

    /// For the engine's audit: whether a session waits for a version.
    pub(crate) fn is_waiting(&self, session: SessionId) -> bool {
        self.waiters.contains(&session)
    }

    /// The version to report, after [`Self::need`].
    pub(crate) fn reported(&self, core: &Core) -> String {
        let oldest = self.masters.values().filter_map(|known| known.version).min();
        reported_version(&core.settings.config, oldest)
    }

    /// Handles a master's reply to INFO, or the error in its place.
    pub(crate) fn on_reply(&mut self, core: &mut Core, backend: BackendId, reply: &[u8]) {
        if let Some(known) = self.masters.get_mut(&core.backends[backend].address) {
            let info = String::from_utf8_lossy(read::text(reply).unwrap_or_default());
            (known.version, known.is_awaited) = (Version::of(&info).or(known.version), false);
            // A master that runs a script is asked again, but not by the sessions that wait now.
            known.again_us = (Condition::of_reply(reply) == Some(Condition::Busy))
                .then_some(core.now_us + PATIENCE_US);
        }
        core.wake(std::mem::take(&mut self.waiters), Stall::Learning);
    }

    /// When [`Self::stop_waiting`] is due.
    #[inline]
    pub(crate) fn due_us(&self) -> u64 {
        self.due_us.unwrap_or(u64::MAX)
    }

    /// Lets the waiting sessions go on. Replies that come later still count.
    pub(crate) fn stop_waiting(&mut self, core: &mut Core) {
        self.due_us = None;
        self.masters.values_mut().for_each(|known| known.is_awaited = false);
        core.wake(std::mem::take(&mut self.waiters), Stall::Learning);
    }
}
