//! Calls whose checks are from an earlier topology.
//!
//! A call carries the slots and rules of its server, as they were when it was sent. If they change,
//! it must not be sent again.

use super::runs_script;
use crate::engine::core::connections::in_flight::since_us;
use crate::engine::core::{Backend, Core, InFlight};
use crate::topology::Topology;

/// Whether a call that was prepared by `earlier` could get other checks by `later`.
pub(crate) fn checks_differ(earlier: &Topology, later: &Topology) -> bool {
    let mut slots = earlier.slots.iter().zip(&later.slots);
    earlier.placement != later.placement || slots.any(|(then, now)| then.state != now.state)
}

impl Backend {
    /// Whether a script may be in flight. It can use other keys than it declares.
    pub(crate) fn may_run_script(&self) -> bool {
        self.multi.promised || self.in_flight.iter().any(|entry| runs_script(entry.command))
    }
}

impl Core {
    /// Precedes the change to `next`.
    pub(crate) fn outdate_checks(&mut self, next: &Topology) {
        if checks_differ(&self.routes.topology, next) {
            self.scripts.checks_changed_us = Some(self.now_us);
        }
    }

    /// Whether a request that was in flight is such a call.
    pub(crate) fn has_outdated_checks(&self, entry: &InFlight) -> bool {
        let age_us = u64::from(since_us(self.now_us).wrapping_sub(entry.since_us));
        let is_older = |changed_us: u64| age_us >= self.now_us - changed_us;
        runs_script(entry.command) && self.scripts.checks_changed_us.is_some_and(is_older)
    }
}
