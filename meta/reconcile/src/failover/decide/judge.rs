//! Decides whether a master is down.
//!
//! A refused connection shows that the process is gone, and an unanswered one that its machine is.
//! A process that accepts connections and is silent may hang, or be busy. It counts as busy if work
//! was sent to it before the silence began, but only up to `failover_busy_wait`.

use std::time::Duration;

use codis_problems::{Reason, reason};

use crate::failover::observe::{Vote, Votes};

/// Proxies report once a second. Until then, the leader cannot know that they reach a master that
/// it does not.
const REPORT_MAX: Duration = Duration::from_millis(1500);

/// By how much the proxies' figures for the same silence may differ.
const SKEW_MAX: Duration = Duration::from_millis(250);

/// A process is probably gone after `failover_after` divided by this: 250 ms by default. Service
/// managers restart a process after 100 ms.
const GONE_DIVISOR: u32 = 8;

/// The facts about a master that does not answer the leader.
#[derive(Debug, Clone, Default)]
pub(crate) struct SilentMaster {
    /// How long it has not answered the leader.
    pub(crate) silent: Duration,
    /// For how long nothing has listened at its address. A slow server would still listen, so half
    /// the timeout is enough.
    pub(crate) refused: Option<Duration>,
    /// Its machine accepts connections, and a proxy has sent it a request that may take long.
    pub(crate) busy: bool,
    /// The reports of the connected proxies.
    pub(crate) votes: Votes,
    /// How many proxies may use the master, connected to this member or not.
    pub(crate) users: usize,
    /// The setting `failover_after`.
    pub(crate) after: Duration,
    /// The setting `failover_busy_wait`.
    pub(crate) busy_wait: Duration,
}

impl SilentMaster {
    /// For how long work has explained the silence. A proxy that was idle when it began cannot know
    /// that its request came too late for that, but the others do. And a proxy that has waited all
    /// along cannot know that the master has answered another one since its request.
    fn busy_for(&self) -> Option<Duration> {
        if let Some(unheard) = self.votes.unheard.filter(|_| self.busy)
            && self.votes.work >= Some(unheard)
        {
            return Some(unheard);
        }
        let explained = self.votes.longest(|vote| vote.is_explained).filter(|_| self.busy)?;
        let silent = self.votes.longest(|_| true)?.min(self.silent);
        (explained + SKEW_MAX >= silent).then_some(silent)
    }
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
    if looks.busy_for().is_some_and(|busy| busy < looks.busy_wait) {
        return Liveness::Busy(reason!(ProbablyBusy { seconds, limit: looks.busy_wait.as_secs() }));
    }
    let asking = looks.votes.silent.len();
    if asking == 0 {
        return match looks.users {
            0 => Liveness::Down(reason!(DownWithoutProxies { seconds })),
            _ => Liveness::NoWord(reason!(DownWithoutReports { seconds })),
        };
    }
    // A proxy may have had no requests to send for a while, so its count of silence starts later.
    // One that has had a reply meanwhile shows that the master is only too slow for the leader.
    let has_heard = |vote: &Vote| {
        looks.refused.is_none()
            && vote.unheard.is_some_and(|it| it + vote.age + SKEW_MAX < patience)
    };
    let agrees = |vote: &&Vote| vote.has_waited(patience / 2) && !has_heard(vote);
    let against = looks.votes.silent.iter().filter(agrees).count();
    let said = match looks.refused {
        Some(_) => reason!(DownAndRefusing { seconds, count: against, total: asking }),
        None => reason!(DownAndSilent { seconds, count: against, total: asking }),
    };
    match 2 * against > asking {
        true => Liveness::Down(said),
        false if looks.silent < patience + REPORT_MAX => Liveness::Wait,
        // It would be too slow for any other leader too.
        false if looks.votes.is_overloaded => Liveness::Wait,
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
        let vote = |waited: &u32| Vote { waited: *waited * MS, ..Vote::default() };
        let votes = Votes { silent: votes.iter().map(vote).collect(), idle: 1, ..Votes::default() };
        let (silent, after, busy_wait) = (silent * MS, 2000 * MS, 10_000 * MS);
        let refused = refused.then_some(silent);
        SilentMaster { silent, refused, busy: false, votes, users, after, busy_wait }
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
    fn only_work_from_before_a_silence_explains_it_and_only_up_to_a_bound() {
        for (silent, of_worker, of_other, verdict) in [
            (1999, 1999, 1999, "wait"),
            (2000, 2000, 2000, "busy"),
            (9999, 9800, 9999, "busy"),
            (10_000, 10_000, 10_000, "down"),
            // The request was sent to a master that was already silent.
            (2000, 1500, 2000, "down"),
            // The master answers between long commands, but never in time for the leader.
            (60_000, 3000, 3000, "busy"),
            // The other proxy has its own trouble.
            (3000, 3000, 60_000, "busy"),
        ] {
            let mut looks = looks(silent, false, &[of_worker, of_other], 2);
            (looks.busy, looks.votes.silent[0].is_explained) = (true, true);
            assert_eq!(word(&judge(&looks)), verdict, "{looks:?}");
        }
    }

    #[test]
    fn work_from_before_the_last_reply_to_another_proxy_explains_a_silence() {
        for (work, verdict) in [(2700, "busy"), (1900, "down")] {
            let mut looks = looks(3000, false, &[2000, 3000], 2);
            (looks.votes.unheard, looks.votes.work) = (Some(2000 * MS), Some(work * MS));
            looks.busy = true;
            assert_eq!(word(&judge(&looks)), verdict, "{looks:?}");
        }
    }

    #[test]
    fn a_leader_stays_if_the_master_is_too_overloaded_to_answer_it() {
        let mut looks = looks(60_000, false, &[0, 0], 2);
        looks.votes.is_overloaded = true;
        assert_eq!(judge(&looks), Liveness::Wait);
    }

    #[test]
    fn a_master_that_proxies_have_heard_within_the_timeout_is_not_down() {
        for (unheard, verdict) in [(1500, "wait"), (1900, "down")] {
            let mut looks = looks(2000, false, &[1500], 1);
            looks.votes.silent[0].unheard = Some(unheard * MS);
            assert_eq!(word(&judge(&looks)), verdict, "{looks:?}");
        }
    }
}
