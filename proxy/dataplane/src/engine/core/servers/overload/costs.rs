//! How much of a server's time a request is expected to take.
//!
//! The cost of a command depends on its keys, and so on the application. A session's own
//! measurements of a command therefore come before those of all sessions.

use crate::command::CommandId;
use crate::engine::core::servers::health::may_take_long;
use crate::ids::SessionId;
use ahash::AHashMap;

/// A request that takes less is *cheap*, in nanoseconds.
pub(super) const CHEAP_NS: u64 = 200_000;

/// The costs of commands that have not been measured, in nanoseconds.
const FAST_NS: u64 = 2_000;
const OTHER_NS: u64 = 500_000;

/// At this many entries, those of sessions are forgotten.
const ENTRIES_MAX: usize = 4096;

/// A mean, in which each measurement counts half as much as the next.
#[derive(Debug, Default)]
struct Mean {
    cost_ns: u64,
    requests: u64,
}

/// See the module documentation.
#[derive(Debug, Default)]
pub(super) struct Costs(AHashMap<(Option<SessionId>, CommandId), Mean>);

impl Costs {
    pub(super) fn expected_ns(&self, session: SessionId, command: CommandId) -> u64 {
        match [Some(session), None].iter().find_map(|sender| self.0.get(&(*sender, command))) {
            Some(mean) => mean.cost_ns,
            None if may_take_long(command) => OTHER_NS,
            None => FAST_NS,
        }
    }

    /// Sets the cost of a command until it is measured.
    pub(super) fn assume(&mut self, command: CommandId, cost_ns: u64) {
        self.0.entry((None, command)).or_insert(Mean { cost_ns, requests: 0 });
    }

    /// Records the server's time for one or more requests.
    pub(super) fn record(
        &mut self,
        (session, command): (SessionId, CommandId),
        requests: u64,
        work_us: u64,
    ) {
        if self.0.len() >= ENTRIES_MAX {
            self.0.retain(|(sender, _), _| sender.is_none());
        }
        for sender in [Some(session), None] {
            let mean = self.0.entry((sender, command)).or_default();
            let all = mean.requests + requests;
            mean.cost_ns = (mean.cost_ns * mean.requests + work_us.max(1) * 1000) / all;
            mean.requests = all.div_ceil(2);
        }
    }
}
