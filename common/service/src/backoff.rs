//! Exponential backoff. It has no clock and no random source, so simulations can use it too.

use std::time::Duration;

/// A delay that doubles with each failure in a row, up to a limit.
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    delay: Duration,
}

impl Backoff {
    /// Starts at `min`, which must not exceed `max`.
    #[must_use]
    pub const fn new(min: Duration, max: Duration) -> Self {
        Self { min, max, delay: min }
    }

    /// The delay that the next failure causes.
    #[must_use]
    pub const fn delay(&self) -> Duration {
        self.delay
    }

    /// Records a failure, and returns how long to wait.
    pub fn failed(&mut self) -> Duration {
        self.failed_up_to(self.max)
    }

    /// The same, with a lower limit for this delay.
    pub fn failed_up_to(&mut self, max: Duration) -> Duration {
        let delay = self.delay.min(max);
        self.delay = delay.saturating_mul(2).min(self.max);
        delay
    }

    /// Records a success.
    pub const fn reset(&mut self) {
        self.delay = self.min;
    }
}

/// Between half of `delay` and all of it, so that many processes do not retry in step. `random` is
/// between 0 and 1.
#[must_use]
pub fn jitter(delay: Duration, random: f64) -> Duration {
    delay.mul_f64(0.5 + 0.5 * random)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_the_limit_until_a_success() {
        let seconds = Duration::from_secs;
        let mut backoff = Backoff::new(seconds(1), seconds(15));
        assert_eq!([(); 6].map(|()| backoff.failed()), [1, 2, 4, 8, 15, 15].map(seconds));
        assert_eq!([backoff.failed_up_to(seconds(3)), backoff.failed()], [3, 6].map(seconds));
        backoff.reset();
        assert_eq!(backoff.failed(), seconds(1));
        assert_eq!([0.0, 1.0].map(|random| jitter(seconds(8), random)), [4, 8].map(seconds));
    }
}
