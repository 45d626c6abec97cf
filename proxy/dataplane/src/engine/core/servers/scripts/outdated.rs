//! Calls whose checks are from an earlier topology.
//!
//! A call carries the slots, rules and copies of its server, as they were when it was sent. If they
//! change, it must not be sent again, and a move that relies on stricter checks must wait for it.

use super::runs_script;
use crate::engine::core::connections::in_flight::since_us;
use crate::engine::core::{Backend, Core, InFlight};
use crate::topology::{ScriptKeys, Topology};

/// Whether a call that was prepared by `earlier` could get other checks by `later`.
pub(crate) fn checks_differ(earlier: &Topology, later: &Topology) -> bool {
    let mut slots = earlier.slots.iter().zip(&later.slots);
    later.rules.script_keys != ScriptKeys::Off
        && (earlier.rules.script_keys != later.rules.script_keys
            || earlier.rules.collects_misplaced != later.rules.collects_misplaced
            || earlier.copies != later.copies
            || earlier.placement != later.placement
            || slots.any(|(then, now)| then.state != now.state))
}

impl Backend {
    /// Whether a script may be in flight. It can use other keys than it declares.
    pub(crate) fn may_run_script(&self) -> bool {
        self.multi.promised || self.in_flight.iter().any(|entry| runs_script(entry.command))
    }
}

impl Core {
    /// Precedes the change to `next`. If that keeps scripts away from more keys, it settles only
    /// when the earlier calls have ended.
    pub(crate) fn outdate_checks(&mut self, next: &Topology) {
        let now = &self.routes.topology;
        if !checks_differ(now, next) {
            return;
        }
        self.scripts.checks_changed_us = Some(self.now_us);
        let begins_to_collect = next.rules.collects_misplaced && !now.rules.collects_misplaced;
        let is_awaited = |target: &Backend| {
            let copies = next.copies.get(&target.group);
            let has_other_copies = copies.is_some() && copies != now.copies.get(&target.group);
            (begins_to_collect || has_other_copies) && target.may_run_script()
        };
        let awaited = self.backends.iter().filter(|(_, target)| is_awaited(target));
        self.await_answers(awaited.map(|(backend, _)| backend).collect(), now.epoch, None);
    }

    /// Whether a request that was in flight is such a call.
    pub(crate) fn has_outdated_checks(&self, entry: &InFlight) -> bool {
        let age_us = u64::from(since_us(self.now_us).wrapping_sub(entry.since_us));
        let is_older = |changed_us: u64| age_us >= self.now_us - changed_us;
        runs_script(entry.command) && self.scripts.checks_changed_us.is_some_and(is_older)
    }
}
