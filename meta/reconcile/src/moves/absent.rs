//! Tracks the targets that do not answer, and since when.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;

use super::plan::GroupMaster;
use super::trouble::Trouble;

/// After this long without a request, the next failure counts as the start of a new silence.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(120);

/// By group, the times of the first and the last request without an answer.
#[derive(Debug, Default)]
pub(super) struct Absent(Mutex<BTreeMap<u32, (Duration, Duration)>>);

impl Absent {
    /// A group's master has answered.
    pub(super) fn answered(&self, group: u32) {
        self.0.lock().remove(&group);
    }

    /// Forgets all other groups.
    pub(super) fn retain(&self, exists: impl Fn(&u32) -> bool) {
        self.0.lock().retain(|group, _| exists(group));
    }

    /// A slot cannot move to a group. Returns how long its master has been silent, if that is why.
    pub(super) fn failed(
        &self,
        to: &GroupMaster,
        why: &Trouble,
        now: Duration,
    ) -> Option<Duration> {
        match why {
            // This says nothing about the master.
            _ if why.server().is_some_and(|address| address != to.address) => None,
            Trouble::Away { .. } => Some(self.silence(to.group, now)),
            // It has answered, but it is loading its data, for example.
            _ => {
                self.answered(to.group);
                None
            }
        }
    }

    /// A group's master did not answer at `now`. Returns how long it has been silent.
    fn silence(&self, group: u32, now: Duration) -> Duration {
        let mut absent = self.0.lock();
        let (first, last) = absent.entry(group).or_insert((now, now));
        if now.saturating_sub(*last) > FORGOTTEN_AFTER {
            *first = now;
        }
        *last = now;
        now.saturating_sub(*first)
    }
}

#[cfg(test)]
mod tests {
    use codis_problems::Reason;

    use super::*;

    #[test]
    fn silence_counts_from_the_first_unanswered_request_until_an_answer_or_a_long_pause() {
        let absent = Absent::default();
        let at = |second| absent.silence(1, Duration::from_secs(second)).as_secs();
        assert_eq!([at(10), at(40), at(70)], [0, 30, 60]);
        assert_eq!(absent.silence(2, Duration::from_secs(70)), Duration::ZERO, "another group");
        absent.answered(1);
        assert_eq!([at(80), at(90)], [0, 10]);
        assert_eq!(at(300), 0, "nobody asked for a long time");
    }

    #[test]
    fn a_master_that_answers_with_errors_is_not_silent() {
        let to = GroupMaster {
            group: 2,
            address: "10.0.0.2:1".into(),
            run_id: String::new(),
            has_replicas: false,
            guarded: false,
            acks: 0,
            held: false,
        };
        let away =
            |address: &str| Trouble::Away { address: address.into(), why: Reason::quote("late") };
        let refused = |address: &str| {
            let (what, why) = (Reason::quote("EVAL"), "LOADING".into());
            Trouble::Refused { address: address.into(), what, why }
        };
        let absent = Absent::default();
        let failed = |second, why: &Trouble| {
            absent.failed(&to, why, Duration::from_secs(second)).map(|silence| silence.as_secs())
        };
        assert_eq!(failed(0, &away(&to.address)), Some(0));
        assert_eq!(failed(10, &away("10.0.0.1:1")), None);
        assert_eq!(failed(20, &refused("10.0.0.1:1")), None);
        assert_eq!(failed(30, &away(&to.address)), Some(30));
        assert_eq!(failed(40, &refused(&to.address)), None);
        assert_eq!(failed(50, &away(&to.address)), Some(0), "it has answered meanwhile");
        assert_eq!(failed(60, &Trouble::Unfit(Reason::quote("its replicas lag"))), None);
        assert_eq!(failed(70, &away(&to.address)), Some(0));
    }
}
