//! When a server has last answered, and how far away it is.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A longer round trip counts as this one: the server is then slow, not far away.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(250);

/// The round trips before a new connection has its first reply: TCP, two for TLS, and the login.
const FIRST_REPLY_ROUND_TRIPS: u32 = 4;

/// What the replies of one server show, on whichever connection.
#[derive(Debug, Default)]
pub struct Contact(Mutex<Option<Heard>>);

#[derive(Debug, Clone, Copy)]
struct Heard {
    at: Instant,
    round_trip: Duration,
}

impl Contact {
    /// Records a reply that has just arrived, this long after its request.
    ///
    /// The network takes no longer than the fastest reply. So the estimate falls at once, and rises
    /// only by a quarter of the difference.
    pub fn note(&self, took: Duration) {
        let (mut last, took) = (self.0.lock(), took.min(ROUND_TRIP_MAX));
        let round_trip = last.map_or(took, |last| took.min((last.round_trip * 3 + took) / 4));
        *last = Some(Heard { at: Instant::now(), round_trip });
    }

    /// When it has last answered.
    pub fn heard(&self) -> Option<Instant> {
        self.0.lock().map(|last| last.at)
    }

    /// The estimated round trip; zero before its first reply.
    pub fn round_trip(&self) -> Duration {
        self.0.lock().map_or(Duration::ZERO, |last| last.round_trip)
    }

    /// The longest [`Self::timeout`], for those who measure no round trips.
    #[must_use]
    pub const fn timeout_anywhere(work: Duration) -> Duration {
        work.saturating_add(ROUND_TRIP_MAX.saturating_mul(FIRST_REPLY_ROUND_TRIPS))
    }

    /// How long a reply may take if the server itself may take `work`.
    pub fn timeout(&self, work: Duration) -> Duration {
        work + self.round_trip() * FIRST_REPLY_ROUND_TRIPS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_late_reply_does_not_make_a_server_distant() {
        let contact = Contact::default();
        let after = |took_ms| {
            contact.note(Duration::from_millis(took_ms));
            contact.round_trip().as_millis()
        };
        assert_eq!([2, 900, 2].map(after), [2, 64, 2]);
        assert_eq!([200; 12].map(after)[11], 193);
    }
}
