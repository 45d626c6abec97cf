//! Decides whether a master is down.

use std::time::Duration;

use codis_problems::{Reason, reason};

use crate::failover::observe::Votes;

/// Proxies report once a second. Until then, the leader cannot know that they reach a master that
/// it does not.
const REPORT_MAX: Duration = Duration::from_millis(1500);

/// How long a master may be busy with one command until it counts as down. Clients of a proxy wait
/// as long by default (`backend_recv_timeout`).
const BUSY_MAX: Duration = Duration::from_secs(30);

/// A process is probably gone after `failover_after` divided by this: 250 ms by default. Service
/// managers restart a process after 100 ms.
const GONE_DIVISOR: u32 = 8;

/// The facts about a master that does not answer the leader.
#[derive(Debug, Clone, Default)]
pub(crate) struct SilentMaster {
    /// The time since it last answered the leader.
    pub(crate) silent: Duration,
    /// For how long nothing has listened at its address. A slow server would still listen, so half
    /// the timeout is enough.
    pub(crate) refused: Option<Duration>,
    /// Its machine accepts connections, and a proxy has sent it a request that can take as long.
    pub(crate) busy: bool,
    /// The reports of the connected proxies.
    pub(crate) votes: Votes,
    /// How many proxies may use the master, connected to this member or not.
    pub(crate) users: usize,
    /// The setting `failover_after`.
    pub(crate) after: Duration,
}

/// The decision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Liveness {
    /// It may still answer.
    Wait,
    /// The leader and most proxies have just lost it. It is down if its replicas have lost it too.
    /// With the reason.
    Gone(Reason),
    /// It probably runs a long command, and will answer afterwards. With the reason.
    Busy(Reason),
    /// It is down, and another server should replace it. With the reason.
    Down(Reason),
    /// Proxies reach it but the leader does not: another member should lead. With the reason.
    LeaderAlone(Reason),
    /// Proxies may be running, but none has used the master, so nobody knows whether they reach it.
    /// With the reason.
    NoWord(Reason),
}

/// Judges a master that does not answer the leader.
pub(crate) fn judge(looks: &SilentMaster) -> Liveness {
    let patience = if looks.refused.is_some() { looks.after / 2 } else { looks.after };
    if looks.silent < looks.after && looks.refused.is_none_or(|refused| refused < patience) {
        return judge_early(looks);
    }
    let seconds = format!("{:.1}", looks.silent.as_secs_f64());
    if looks.busy && looks.silent < BUSY_MAX.max(patience) {
        return Liveness::Busy(reason!(ProbablyBusy { seconds, limit: BUSY_MAX.as_secs() }));
    }
    let asking = looks.votes.silent.len();
    if asking == 0 {
        return match looks.users {
            0 => Liveness::Down(reason!(DownWithoutProxies { seconds })),
            _ => Liveness::NoWord(reason!(DownWithoutReports { seconds })),
        };
    }
    // A proxy may have had no requests to send for a while, so its count of silence starts later.
    let against = looks.votes.against(patience / 2);
    let said = match looks.refused {
        Some(_) => reason!(DownAndRefusing { seconds, count: against, total: asking }),
        None => reason!(DownAndSilent { seconds, count: against, total: asking }),
    };
    match 2 * against > asking {
        true => Liveness::Down(said),
        false if looks.silent < patience + REPORT_MAX => Liveness::Wait,
        false => Liveness::LeaderAlone(said),
    }
}

/// Judges a master whose time is not up yet.
fn judge_early(looks: &SilentMaster) -> Liveness {
    let patience = looks.after / GONE_DIVISOR;
    let (against, asking) = (looks.votes.against(patience / 2), looks.votes.silent.len());
    match looks.refused {
        Some(refused) if refused >= patience && 2 * against > asking => {
            let seconds = format!("{:.1}", refused.as_secs_f64());
            Liveness::Gone(reason!(Gone { seconds, count: against, total: asking }))
        }
        _ => Liveness::Wait,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn looks(silent: u32, refused: bool, votes: &[u32], users: usize) -> SilentMaster {
        let silent_to = votes.iter().map(|silent| *silent * MS).collect();
        let votes = Votes { silent: silent_to, idle: 1, busy: false };
        let refused = refused.then_some(silent * MS);
        SilentMaster { silent: silent * MS, refused, busy: false, votes, users, after: 2000 * MS }
    }

    fn word(verdict: &Liveness) -> &'static str {
        match verdict {
            Liveness::Wait => "wait",
            Liveness::Gone(_) => "gone",
            Liveness::Busy(_) => "busy",
            Liveness::Down(_) => "down",
            Liveness::LeaderAlone(_) => "alone",
            Liveness::NoWord(_) => "no word",
        }
    }

    #[test]
    fn a_master_is_down_when_the_leader_and_most_proxies_get_no_answer_for_long_enough() {
        for (looks, verdict) in [
            (looks(1999, false, &[1999, 1999], 2), "wait"),
            (looks(2000, false, &[1000, 1900], 2), "down"),
            (looks(2000, false, &[1000, 1900, 0], 3), "down"),
            (looks(2000, false, &[1900, 0], 2), "wait"),
            (looks(3500, false, &[1900, 0], 2), "alone"),
            (looks(3500, false, &[999, 999, 2000], 3), "alone"),
            (looks(60_000, false, &[0, 0], 2), "alone"),
            // A dead process is detected in half the time.
            (looks(999, true, &[999], 1), "gone"),
            (looks(250, true, &[125, 200, 0], 3), "gone"),
            (looks(249, true, &[249], 1), "wait"),
            (looks(999, true, &[124], 1), "wait"),
            (looks(999, true, &[999, 0], 2), "wait"),
            (looks(999, true, &[], 0), "wait"),
            // It may have been well for most of the time since it was last asked.
            (SilentMaster { refused: Some(100 * MS), ..looks(1999, true, &[1999], 1) }, "wait"),
            (SilentMaster { refused: Some(100 * MS), ..looks(2000, true, &[1999], 1) }, "down"),
            (looks(1000, true, &[500], 1), "down"),
            (looks(2499, true, &[499], 1), "wait"),
            (looks(2500, true, &[499], 1), "alone"),
            // A master that no proxy uses has no clients, and the leader decides alone.
            (looks(2000, false, &[], 0), "down"),
            (looks(2000, false, &[], 1), "no word"),
        ] {
            assert_eq!(word(&judge(&looks)), verdict, "{looks:?}");
        }
    }

    #[test]
    fn a_master_that_runs_a_long_command_is_replaced_only_if_it_does_not_end() {
        for (silent, verdict) in
            [(1999, "wait"), (2000, "busy"), (29_999, "busy"), (30_000, "down")]
        {
            let looks = SilentMaster { busy: true, ..looks(silent, false, &[silent, silent], 2) };
            assert_eq!(word(&judge(&looks)), verdict, "{looks:?}");
        }
    }
}
