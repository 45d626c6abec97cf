//! The engine's time. The driver sets it.

use crate::engine::Engine;

impl Engine {
    /// Sets the time, in microseconds since the driver's start. It must never go back.
    #[inline]
    pub fn set_now(&mut self, now_us: u64) {
        debug_assert!(now_us >= self.now_us, "time went backwards");
        self.now_us = now_us;
    }

    #[inline]
    pub(super) fn now_s(&self) -> u32 {
        (self.now_us / 1_000_000) as u32
    }

    /// Sets the wall clock time, in microseconds since 1970. The clock may be changed at any time.
    /// Only TIME and the slow log use it; no decision depends on it.
    pub fn set_unix(&mut self, unix_us: u64) {
        self.unix_us_at_start = unix_us.saturating_sub(self.now_us);
    }

    pub(super) fn unix_us(&self) -> u64 {
        self.unix_us_at_start + self.now_us
    }
}
