//! Waits for conditions.

use std::time::{Duration, Instant};

/// The longest wait for anything before a test fails. It is generous because machines that run
/// tests are busy. No test depends on speed.
pub const PATIENCE: Duration = Duration::from_secs(60);

const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(400);

/// Polls `condition` until it holds. CI repeats a test that fails only here, so a test that waits
/// for the effect of a write uses [`converges`].
///
/// # Panics
/// The condition does not hold within [`PATIENCE`]. `what` completes the sentence "this did not
/// happen: ...".
#[track_caller]
pub fn eventually(what: &str, condition: impl FnMut() -> bool) {
    assert!(holds_within(PATIENCE, condition), "within {PATIENCE:?} this did not happen: {what}");
}

/// Polls until the data is as `condition` expects it.
///
/// # Panics
/// It is not within [`PATIENCE`]. A write may be lost then, so the run fails at first sight.
#[track_caller]
pub fn converges(what: &str, condition: impl FnMut() -> bool) {
    assert!(holds_within(PATIENCE, condition), "wrong data after {PATIENCE:?}; expected: {what}");
}

pub(crate) fn holds_within(patience: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let began = Instant::now();
    loop {
        let asked = Instant::now();
        if condition() {
            return true;
        }
        if began.elapsed() > patience {
            return false;
        }
        // Many conditions start a program, which takes the CPU from what the test waits for.
        let pause = (began.elapsed() / 4).max(2 * asked.elapsed());
        std::thread::sleep(pause.clamp(PAUSE_MIN, PAUSE_MAX));
    }
}
