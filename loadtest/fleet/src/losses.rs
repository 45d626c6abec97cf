//! The rule for writes that a fault may cost: they are lost only if `status` names the loss, and
//! only a fault or an operator gives up their last copy. It does no I/O.

use crate::rules::{Checked, Rule};
use std::time::{Duration, Instant};

/// A second, and the time by which a busy machine delays replies and health checks.
const UNNAMED_MAX: Duration = Duration::from_millis(1500);

/// Clients write more often than this. A longer gap between two lost writes was an outage.
const GAP_MAX: Duration = Duration::from_millis(250);

/// What one group has lost in an episode.
#[derive(Debug)]
pub(crate) struct Loss {
    pub(crate) gid: u64,
    /// When each lost write was acknowledged.
    pub(crate) writes: Vec<Instant>,
    pub(crate) is_named: bool,
    /// A fault or the operator has destroyed the old master's data.
    pub(crate) is_destroyed: bool,
    /// It is a cache, or has lost all its servers, so it may lose a second without a word.
    pub(crate) may_lose_second: bool,
}

impl Loss {
    pub(crate) fn check(mut self) -> Checked {
        self.writes.sort();
        let gaps = self.writes.windows(2).map(|pair| (pair[1] - pair[0]).min(GAP_MAX));
        let (gid, count, time) = (self.gid, self.writes.len(), gaps.sum::<Duration>());
        let how = format!("group {gid} has lost {count} writes, those of {time:.1?}");
        match self {
            _ if count == 0 || self.may_lose_second && time <= UNNAMED_MAX => Ok(()),
            Self { is_destroyed: false, .. } => Err(Rule::LastCopy.broken(how)),
            Self { is_named: false, .. } => Err(Rule::NamedLoss.broken(how)),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_must_be_named_and_not_be_overwritten() {
        let start = Instant::now();
        for (count, gap_ms, may_lose_second, is_named, is_destroyed, expected) in [
            (0, 50, false, false, false, Ok(())),
            (1, 50, false, true, false, Err(Rule::LastCopy)),
            (1, 50, false, false, true, Err(Rule::NamedLoss)),
            (20, 50, true, false, false, Ok(())),
            (2, 9000, true, false, false, Ok(())),
            (40, 50, true, true, false, Err(Rule::LastCopy)),
            (40, 50, true, false, true, Err(Rule::NamedLoss)),
            (40, 50, true, true, true, Ok(())),
        ] {
            let writes = (0..count).map(|it| start + Duration::from_millis(it * gap_ms)).collect();
            let loss = Loss { gid: 1, writes, is_named, is_destroyed, may_lose_second };
            assert_eq!(loss.check().map_err(|broken| broken.rule), expected, "{count}");
        }
    }
}
