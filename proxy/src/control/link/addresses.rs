//! Chooses the member to try next, and the pause before that. Pure, except for random pauses.

use codis_service::backoff::{Backoff, jitter};
use fastrand::Rng;
use std::time::Duration;

/// The pause after the first failure in a row.
const PAUSE_MIN: Duration = Duration::from_millis(50);

/// The longest pause.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The known members, and the leader that the last one named.
#[derive(Debug)]
pub(super) struct Addresses {
    /// From the configuration.
    listed: Vec<String>,
    /// From the group itself, without the listed ones.
    learned: Vec<String>,
    next: usize,
    /// The leader, as named by the last member.
    leader: Option<String>,
    /// The last attempt went to an address that a member had named.
    redirected: bool,
    /// Redirections do not count as failures.
    backoff: Backoff,
    rng: Rng,
}

impl Addresses {
    /// Tries `listed` in order, starting with the first.
    pub(super) fn new(listed: Vec<String>, rng: Rng) -> Self {
        let (leader, backoff) = (None, Backoff::new(PAUSE_MIN, PAUSE_MAX));
        Self { listed, learned: Vec::new(), next: 0, leader, redirected: false, backoff, rng }
    }

    /// How many addresses are tried in turn.
    pub(super) fn count(&self) -> usize {
        self.listed.len() + self.learned.len()
    }

    /// The address to try next.
    pub(super) fn take(&mut self) -> String {
        if let Some(leader) = self.leader.take() {
            return leader;
        }
        let place = self.next % self.count().max(1);
        self.next = place + 1;
        let mut all = self.listed.iter().chain(&self.learned);
        all.nth(place).cloned().unwrap_or_default()
    }

    /// Records that the last attempt failed. `leader` is the address that the member named, if any.
    /// Returns how long to wait before the next attempt.
    pub(super) fn failed(&mut self, leader: Option<String>) -> Duration {
        let follow = leader.is_some() && !self.redirected;
        // Members that have missed an election may redirect a proxy in circles, so every second
        // redirection in a row waits.
        self.redirected = follow;
        self.leader = leader;
        if follow {
            return Duration::ZERO;
        }
        // Random, so that a thousand proxies do not reconnect at the same moment.
        jitter(self.backoff.failed(), self.rng.f64())
    }

    /// Records that the last attempt reached the leader, which lists `members` as the group.
    pub(super) fn reached(&mut self, members: &[String]) {
        self.backoff.reset();
        self.redirected = false;
        let new = members.iter().filter(|member| !self.listed.contains(member));
        self.learned = new.cloned().collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(listed: &[&str]) -> Addresses {
        let listed = listed.iter().map(|&address| address.to_owned()).collect();
        Addresses::new(listed, Rng::with_seed(1))
    }

    #[test]
    fn addresses_are_tried_in_turn() {
        let mut addresses = addresses(&["a", "b"]);
        let tried: Vec<String> = (0..5).map(|_| addresses.take()).collect();
        assert_eq!(tried, ["a", "b", "a", "b", "a"]);
    }

    #[test]
    fn a_redirect_to_the_leader_is_followed_once_and_immediately() {
        let mut addresses = addresses(&["a", "b"]);
        assert_eq!(addresses.take(), "a");
        assert_eq!(addresses.failed(Some("z".into())), Duration::ZERO);
        assert_eq!(addresses.take(), "z");
        assert!(!addresses.failed(None).is_zero());
        assert_eq!(addresses.take(), "b", "the list goes on where it was");
    }

    #[test]
    fn members_that_send_a_proxy_to_each_other_do_not_keep_it_busy() {
        let mut addresses = addresses(&["a"]);
        let pauses: Vec<Duration> = (0..12).map(|_| addresses.failed(Some("b".into()))).collect();
        assert!(pauses.iter().skip(1).step_by(2).all(|pause| *pause >= PAUSE_MIN / 2));
        assert!(pauses[11] >= PAUSE_MAX / 2);
    }

    #[test]
    fn pauses_grow_to_a_second_and_are_reset_once_the_leader_is_reached() {
        let mut addresses = addresses(&["a"]);
        for longest_ms in [50, 100, 200, 400, 800, 1000, 1000] {
            let pause = addresses.failed(None).as_millis();
            assert!((longest_ms / 2..=longest_ms).contains(&pause), "{pause} of {longest_ms}");
        }
        addresses.reached(&[]);
        assert!(addresses.failed(None) <= PAUSE_MIN);
    }

    #[test]
    fn members_that_the_group_names_are_tried_too() {
        let mut addresses = addresses(&["a"]);
        addresses.reached(&["a".into(), "b".into(), "c".into()]);
        let tried: Vec<String> = (0..4).map(|_| addresses.take()).collect();
        assert_eq!(tried, ["a", "b", "c", "a"]);
        addresses.reached(&["c".into()]);
        assert_eq!([addresses.take(), addresses.take()], ["c", "a"]);
    }
}
