//! Finds the proxies that could not be [asked](super::peers) without a leader, so that `status`
//! names them beforehand.

use super::peers::{Listed, ask, shows_others};
use super::state::State;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The pauses between checks of the other proxies' admin ports: usually, and after a failure.
const CHECK_PAUSE: Duration = Duration::from_secs(30);
const RECHECK_PAUSE: Duration = Duration::from_secs(4);

/// How long an admin port must fail before it is reported. A dead proxy leaves the list sooner. So
/// does one that restarts, whose admin port is a random one meanwhile.
const FAILING_MIN: Duration = Duration::from_secs(20);

/// See `Stats.unreached_admin_addrs`.
const UNREACHED_MAX: usize = 64;

/// The results of the checks so far, by admin address.
#[derive(Debug, Default)]
struct Checks {
    failing_since: BTreeMap<String, Instant>,
    answered_at: BTreeMap<String, Instant>,
}

impl Checks {
    /// The addresses that have not answered lately.
    fn due(&mut self, mut addresses: Vec<String>, now: Instant) -> Vec<String> {
        self.answered_at.retain(|_, at| now - *at < CHECK_PAUSE);
        addresses.retain(|address| !self.answered_at.contains_key(address));
        addresses
    }

    /// Takes whether each due address has answered. Returns those to report.
    fn record(&mut self, round: impl Iterator<Item = (String, bool)>, now: Instant) -> Vec<String> {
        let before = std::mem::take(&mut self.failing_since);
        for (address, has_answered) in round {
            let since = before.get(&address).copied().unwrap_or(now);
            match has_answered {
                true => self.answered_at.insert(address, now),
                false => self.failing_since.insert(address, since),
            };
        }
        let lasting = self.failing_since.iter().filter(|(_, since)| now - **since >= FAILING_MIN);
        lasting.map(|(address, _)| address.clone()).take(UNREACHED_MAX).collect()
    }
}

impl State {
    /// The admin ports that have failed for [`FAILING_MIN`].
    pub(super) fn unreached_admin_addrs(&self) -> Vec<String> {
        self.peers.lock().unreached_admin_addrs.clone()
    }
}

/// Checks the admin ports on the leader's list for as long as the process runs.
pub(super) async fn check(state: Arc<State>, lists: watch::Receiver<Listed>) {
    let mut checks = Checks::default();
    while shows_others(&state.facts.peer) {
        let now = Instant::now();
        let due = checks.due(lists.borrow().current_admin_addrs(), now);
        let round = ask(&state, &due).await.into_iter().map(|(to, list)| (to, list.is_some()));
        state.peers.lock().unreached_admin_addrs = checks.record(round, now);
        sleep(RECHECK_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One round per character for a single port: it answers (`+`), fails (`-`) or is not on the
    /// list (`.`). Returns in which rounds it is reported (`!`), only asked (`?`), or neither.
    fn rounds(port: &str) -> String {
        let (mut checks, start) = (Checks::default(), Instant::now());
        let round = |(number, state): (u32, char)| {
            let now = start + RECHECK_PAUSE * number;
            let due = checks.due(Vec::from_iter((state != '.').then(|| "a:1".to_owned())), now);
            let reported = checks.record(due.iter().map(|it| (it.clone(), state == '+')), now);
            ['.', '?', '!'][due.len() + reported.len()]
        };
        (0..).zip(port.chars()).map(round).collect()
    }

    #[test]
    fn a_port_is_reported_after_it_has_failed_for_20_s_and_until_it_answers() {
        assert_eq!(rounds("-------++"), "?????!!?.");
    }

    #[test]
    fn a_proxy_that_restarts_or_leaves_the_list_is_not_reported() {
        assert_eq!(rounds("-----+"), "??????");
        assert_eq!(rounds("----.-----"), "????.?????");
    }

    #[test]
    fn a_port_that_answers_is_asked_only_every_30_s() {
        assert_eq!(rounds("++++++++++"), "?.......?.");
    }
}
