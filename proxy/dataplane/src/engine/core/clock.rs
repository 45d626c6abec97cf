//! The engine's time. The driver sets it.

use super::Core;
use codis_service::backoff;
use std::cmp::Reverse;
use std::time::Duration;

impl Core {
    #[inline]
    pub(crate) fn set_now(&mut self, now_us: u64) {
        debug_assert!(now_us >= self.now_us, "time went backwards");
        self.now_us = now_us;
        self.claims.refresh();
    }

    #[inline]
    pub(crate) fn now_s(&self) -> u32 {
        (self.now_us / 1_000_000) as u32
    }

    pub(crate) fn set_unix(&mut self, unix_us: u64) {
        self.unix_us_at_start = unix_us.saturating_sub(self.now_us);
    }

    pub(crate) fn unix_us(&self) -> u64 {
        self.unix_us_at_start + self.now_us
    }

    /// When the next timer of the core is due; `u64::MAX` for never.
    #[inline]
    pub(crate) fn due_us(&self) -> u64 {
        let timer = self.timers.peek().map_or(u64::MAX, |Reverse((at, _))| *at);
        let timer = timer.min(self.pool.due_us(self.now_us)).min(self.claims.due_us());
        timer.min(self.sweep_us).min(self.settling.due_us()).min(self.failover.due_us)
    }

    /// Runs the timers that are due, except those of backends.
    pub(crate) fn run_timers(&mut self) {
        if self.settling.due_us() <= self.now_us {
            self.settling.end_late_answers(self.now_us);
        }
        if self.claims.due_us() <= self.now_us {
            self.poll_claims();
        }
        if self.failover.due_us <= self.now_us {
            self.failover.due_us = u64::MAX;
            self.wake_parked();
        }
        if self.pool.due_us(self.now_us) <= self.now_us {
            self.pool.trim(self.now_us);
        }
        if self.sweep_us <= self.now_us {
            self.sweep();
            self.schedule_sweep();
        }
    }

    /// The time at which a backoff of this length ends. Half of it is random.
    pub(crate) fn after_jitter(&mut self, delay: Duration) -> u64 {
        self.now_us + backoff::jitter(delay, self.random.f64()).as_micros() as u64
    }
}
