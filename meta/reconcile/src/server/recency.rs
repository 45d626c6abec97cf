//! What the reserved keys of a server show about how recent its data is.

use std::cmp::Ordering;
use std::fmt;

use crate::server::Observation;

/// See the module documentation. Undated data cannot be compared with other data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Recency {
    /// There is no data. As a demand on a server, any data meets it.
    #[default]
    Empty,
    /// There are keys of clients, but the tick is lost.
    Undated,
    /// `acks` decides between equal ticks.
    Dated { tick: u64, acks: u64 },
}

impl Recency {
    pub(crate) fn of(seen: &Observation) -> Recency {
        match seen.tick {
            0 if seen.has_lost_tick() => Recency::Undated,
            0 => Recency::Empty,
            tick => Recency::Dated { tick, acks: seen.acks },
        }
    }

    /// From the state, which has the tick 1 for undated data.
    pub(crate) fn from_stored(tick: u64, acks: u64) -> Recency {
        match tick {
            0 => Recency::Empty,
            1 => Recency::Undated,
            tick => Recency::Dated { tick, acks },
        }
    }

    /// The tick and `acks` for the state.
    pub(crate) fn stored(self) -> (u64, u64) {
        match self {
            Recency::Empty => (0, 0),
            Recency::Undated => (1, 0),
            Recency::Dated { tick, acks } => (tick, acks),
        }
    }

    pub(crate) fn tick(self) -> Option<u64> {
        if let Recency::Dated { tick, .. } = self { Some(tick) } else { None }
    }

    /// Which of the two is newer; `None` if that is unknown.
    pub(crate) fn compare(self, other: Recency) -> Option<Ordering> {
        use Recency::{Dated, Empty, Undated};
        match (self, other) {
            (Empty, _) | (_, Empty) => Some((self != Empty).cmp(&(other != Empty))),
            (Undated, _) | (_, Undated) => None,
            (Dated { .. }, Dated { .. }) => Some(self.stored().cmp(&other.stored())),
        }
    }

    /// By how many ticks it is newer than `other`; `None` unless both are dated.
    pub(crate) fn ticks_after(self, other: Recency) -> Option<u64> {
        Some(self.tick()?.saturating_sub(other.tick()?))
    }
}

impl fmt::Display for Recency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Recency::Empty => f.write_str("0.0"),
            Recency::Undated => f.write_str("(unknown)"),
            Recency::Dated { tick, acks } => write!(f, "{tick}.{acks}"),
        }
    }
}
