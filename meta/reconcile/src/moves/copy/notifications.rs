//! What proxies need in order to deliver each keyspace notification once while keys move.
//!
//! Proxies deliver the source's notifications up to a *mark* that the mover publishes at the end of
//! the barrier, and the target's from that mark on. Servers remove expired keys lazily, so a key
//! could expire unannounced on the target before the mark, and on the source after it. Therefore
//! the mover reads each copied key at the source when its time is up, which makes it expire there.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use codis_conventions::reserved::HANDOVER_CHANNEL;
use futures_util::future::join_all;

use super::super::big::Mirror;
use super::super::keys::Named;
use super::super::link::{CALL_MAX, Link};
use super::super::{Member, Servers};
use super::{Copying, STEP_MAX, Trouble};
use codis_client::{Connection, Net, Request, request};

/// The memory for keys that will expire. Beyond it, those that expire last are forgotten.
const BYTES_MAX: usize = 64 << 20;

/// What remembering a key costs beside its name.
const ENTRY_BYTES: usize = 96;

/// How many keys are read in one step. It is more than a step copies by default.
const KEYS_PER_STEP: usize = 2048;

/// The copied keys that have a time to live, by when it ends on the mover's clock.
#[derive(Default)]
pub(super) struct Expiries {
    keys: BTreeSet<(Duration, Named)>,
    bytes: usize,
}

impl Expiries {
    /// `None` if the source does not announce expired keys.
    pub(super) async fn of<C: Connection>(source: &mut Link<C>) -> Result<Option<Self>, Trouble> {
        let question = request(&["CONFIG", "GET", "notify-keyspace-events"]);
        let answer = source.ask(vec![(0, question)], CALL_MAX).await?.pop();
        let flags = answer.and_then(|pair| pair.into_texts().into_iter().nth(1));
        Ok(flags.is_none_or(|flags| flags.contains(['x', 'A'])).then(Self::default))
    }

    /// Remembers a key that had `left_ms` to live, at `now` or before.
    pub(super) fn add(&mut self, now: Duration, left_ms: u64, key: Named) {
        let bytes = ENTRY_BYTES + key.1.len();
        // A key still lives in its last millisecond.
        if self.keys.insert((now + Duration::from_millis(left_ms + 1), key)) {
            self.bytes += bytes;
        }
        while self.bytes > BYTES_MAX
            && let Some((_, (_, key))) = self.keys.pop_last()
        {
            self.bytes -= ENTRY_BYTES + key.len();
        }
    }

    /// Takes keys whose time is up, and returns the requests that read them.
    fn take_due(&mut self, now: Duration) -> Vec<(u32, Request)> {
        let mut requests = BTreeMap::new();
        for _ in 0..KEYS_PER_STEP {
            if self.keys.first().is_none_or(|(at, _)| *at > now) {
                break;
            }
            let Some((_, (database, key))) = self.keys.pop_first() else { break };
            self.bytes -= ENTRY_BYTES + key.len();
            requests.entry(database).or_insert_with(|| request(&["EXISTS"])).push(key);
        }
        requests.into_iter().collect()
    }
}

impl<M: Member, S: Servers, N: Net> Copying<'_, '_, M, S, N> {
    /// Makes the source remove some keys that have expired. Its replication stream then reports
    /// them like any others. Returns whether there were any.
    pub(in super::super) async fn expire_due(&mut self) -> Result<bool, Trouble> {
        let now = self.mover.net.now();
        let requests = self.expiries.as_mut().map(|keys| keys.take_due(now)).unwrap_or_default();
        if requests.is_empty() {
            return Ok(false);
        }
        self.source.ask(requests, STEP_MAX).await.map(|_| true)
    }

    /// Keys go on expiring while clients wait, and with a distant target some do in every step.
    /// Their copies expire by themselves, so the handover need not wait for that. But a target may
    /// announce such a key again, so a source with notifications gets half of the time first.
    pub(in super::super) fn leave_expiry_to_targets(&mut self, waited: Duration) {
        if self.expiries.is_none() || waited >= self.deadline() / 2 {
            self.keys.expired.get_or_insert_default();
        }
    }

    /// Ends that. The next attempt, if there is one, removes the copies of these keys.
    pub(in super::super) fn follow_expiry(&mut self) {
        self.keys.written.extend(self.keys.expired.take().into_iter().flatten());
        self.large.values_mut().for_each(Mirror::follow_expiry);
    }

    /// Publishes the mark on the source and the targets, when nothing more is written to them. A
    /// server that refuses PUBLISH has no subscribers that could miss it.
    pub(in super::super) async fn mark_handover(&mut self) -> Result<(), Trouble> {
        let source = if self.destinations.are_of_change() { 0 } else { self.plan.source.group };
        let mark = request(&["PUBLISH", HANDOVER_CHANNEL, &source.to_string()]);
        let links = self.lanes.values_mut().map(|lane| &mut lane.link).chain([&mut self.source]);
        let marked = join_all(links.map(|link| link.ask(vec![(0, mark.clone())], CALL_MAX))).await;
        marked.into_iter().try_for_each(|marked| marked.map(drop))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_when_their_time_is_up_and_the_latest_are_forgotten_first() {
        let mut keys = Expiries::default();
        keys.add(Duration::ZERO, 9, (0, vec![0; BYTES_MAX - 2 * ENTRY_BYTES]));
        for (left_ms, database, key) in [(5, 0, "late"), (2, 3, "b"), (1, 0, "a"), (1, 0, "a")] {
            keys.add(Duration::ZERO, left_ms, (database, key.into()));
        }
        let mut due = |ms| keys.take_due(Duration::from_millis(ms));
        assert_eq!(due(1), []);
        assert_eq!(due(3), [(0, request(&["EXISTS", "a"])), (3, request(&["EXISTS", "b"]))]);
        assert_eq!(due(99), [(0, request(&["EXISTS", "late"]))]);
        assert_eq!(keys.bytes, 0);
    }
}
