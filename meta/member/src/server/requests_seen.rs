//! Stores examples of the requests that need a placement rule, so that plans and `placement
//! suggest` know them after all proxies and members have restarted.
//!
//! One example stands for all requests with the same advice. So the state changes only when a new
//! program turns up, and about once an hour.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use codis_proto::link::v1::{CrossSlot, ScriptDoubt};
use codis_proto::meta::v1 as pb;
use codis_raft::node::{Job, JobError, Node, Wake};
use codis_state::placement::{self, fails, is_same_kind};
use codis_state::placement_rules::groups_with_slots;
use codis_state::requests_seen::{self, KIND_BYTES_MAX, KINDS_MAX};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::time::{Instant, sleep};

use super::link::Links;

/// How often the proxies' reports are compared with the state.
const INTERVAL: Duration = Duration::from_secs(1);

/// How long the group may take to store them.
const STORE_MAX: Duration = Duration::from_secs(5);

/// For how long a kind is kept that no proxy reports any more. It covers monthly jobs.
const HOURS_MAX: u64 = 35 * 24;

/// How much of a client's name is stored, in bytes.
const CLIENT_BYTES_MAX: usize = 64;

/// See the module's documentation.
pub(super) struct RequestsSeen {
    links: Arc<Links>,
    /// For how long proxies have watched, including what is not stored yet.
    watched: Mutex<Duration>,
}

fn stored_time(data: &pb::State) -> Duration {
    Duration::from_secs(data.requests_seen.as_ref().map_or(0, |seen| seen.watched_s))
}

/// One example for each advice and outcome among `kinds`, in a stable order. Earlier ones go first.
fn examples(data: &pb::State, kinds: Vec<(CrossSlot, u64)>) -> Vec<pb::requests_seen::Kind> {
    let has_one_owner = groups_with_slots(data).len() == 1;
    let matters = |(kind, hour): &(CrossSlot, u64)| {
        (has_one_owner || fails(kind)) && hour + HOURS_MAX > data.hours
    };
    let (kinds, hours): (Vec<_>, Vec<_>) = kinds.into_iter().filter(matters).unzip();
    let rules = data.placement.as_ref().map_or(&[][..], |placement| &placement.rules);
    let mut all = Vec::new();
    for mut suggestion in placement::suggest(rules, &kinds).unwrap_or_default() {
        let mut outcomes = BTreeSet::new();
        suggestion.requests.sort_unstable();
        for place in suggestion.requests {
            let mut kind = kinds[place].clone();
            // Each of these is cured by itself.
            let is_own =
                matches!(kind.doubt(), ScriptDoubt::UnknownText | ScriptDoubt::PlainLibrary);
            let script = is_own.then(|| kind.script.clone());
            if outcomes.insert((script, kind.database, kind.doubt, fails(&kind))) {
                kind.client.truncate(kind.client.floor_char_boundary(CLIENT_BYTES_MAX));
                let (cross_slot, hour) = (kind.encode_to_vec(), hours[place]);
                all.push((place, pb::requests_seen::Kind { cross_slot, hour }));
            }
        }
    }
    all.sort_unstable_by_key(|(place, _)| *place);
    let all = all.into_iter().map(|(_, kind)| kind);
    all.filter(|kind| kind.cross_slot.len() <= KIND_BYTES_MAX).take(KINDS_MAX).collect()
}

impl RequestsSeen {
    pub(super) fn new(links: &Arc<Links>) -> Arc<Self> {
        Arc::new(Self { links: Arc::clone(links), watched: Mutex::default() })
    }

    /// For how long proxies have watched while one group had all slots, at least.
    pub(super) fn watched(&self, data: &pb::State) -> Duration {
        stored_time(data).max(*self.watched.lock())
    }

    /// The kinds that proxies report, and the stored ones that they have forgotten.
    pub(super) fn all(&self, data: &pb::State) -> Vec<CrossSlot> {
        let mut all = self.links.cross_slots();
        for (kind, _) in requests_seen::recorded(data) {
            if !all.iter().any(|known| is_same_kind(known, &kind)) {
                all.push(kind);
            }
        }
        all.retain(|kind| !self.is_outdated(kind));
        all
    }

    /// Whether it is of a script whose text has become known since.
    fn is_outdated(&self, kind: &CrossSlot) -> bool {
        kind.doubt() == ScriptDoubt::UnknownText && self.links.scripts.has(&kind.script)
    }

    /// Counts an interval. Returns the record to store, if that is due.
    fn next(
        &self,
        data: &pb::State,
        reported: Vec<CrossSlot>,
        is_watched: bool,
    ) -> Option<pb::RequestsSeen> {
        let counts = is_watched && groups_with_slots(data).len() == 1;
        let watched = self.watched(data) + INTERVAL * u32::from(counts);
        *self.watched.lock() = watched;
        let (recent, older): (Vec<_>, Vec<_>) =
            requests_seen::recorded(data).partition(|(_, hour)| *hour == data.hours);
        // A script that is refused now has written the same keys on the wrong server before.
        let is_sign = |kind: &CrossSlot| {
            fails(kind) && (kind.command.starts_with("eval") || kind.command.starts_with("fcall"))
        };
        let may_have_misplaced = requests_seen::may_have_misplaced(data)
            || requests_seen::ran_unchecked(data) && reported.iter().any(is_sign);
        let reported = reported.into_iter().map(|kind| (kind, data.hours));
        let all = recent.into_iter().chain(reported).chain(older);
        let kinds = examples(data, all.filter(|(kind, _)| !self.is_outdated(kind)).collect());
        let (stored, watched_s) =
            (data.requests_seen.clone().unwrap_or_default(), watched.as_secs());
        // The time is stored when it has doubled: after a minute at first, and at least hourly.
        let is_due = watched_s >= stored.watched_s + stored.watched_s.clamp(60, 3600);
        let is_new = (&kinds, may_have_misplaced) != (&stored.kinds, stored.may_have_misplaced);
        let next = pb::RequestsSeen { watched_s, kinds, may_have_misplaced, ..stored };
        (is_due || is_new).then_some(next)
    }
}

/// Stores the record when it is due.
pub(super) struct StoreRequests(pub(super) Node, pub(super) Arc<RequestsSeen>);

impl Job for StoreRequests {
    const NAME: &'static str = "requests that need a rule";

    async fn run(&mut self, _: u64) -> Result<Wake, JobError> {
        // Each pass counts as an interval in which proxies have watched.
        sleep(INTERVAL).await;
        let (node, seen) = (&self.0, Arc::clone(&self.1));
        let is_watched = !seen.links.protocols().is_empty();
        let reported = seen.links.cross_slots();
        let next = node.read_stale(move |state| seen.next(state.data(), reported, is_watched));
        if let Ok(Some(next)) = next.await {
            let change = pb::command::Change::RequestsSeen(next);
            node.change(None, 0, change, Instant::now() + STORE_MAX).await?;
        }
        Ok(Wake::NOW)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_example_per_advice_is_kept_until_a_rule_cures_it_or_it_is_old() {
        let kind = |prefix: &str, hour| {
            let keys = ["a", "b"].map(|end| format!("{prefix}:{end}").into_bytes()).into();
            (CrossSlot { keys, refused: 1, ..CrossSlot::default() }, hour)
        };
        let rules = vec![pb::PlacementRule {
            keys: "cured:*".into(),
            tag: "c".into(),
            ..Default::default()
        }];
        let placement = Some(pb::Placement { rules, ..Default::default() });
        let mut data = pb::State { hours: HOURS_MAX, placement, ..Default::default() };
        let seen = [("shop:x", 2), ("cured", 2), ("shop:y", 1), ("old", 0), ("mail", 1)];
        let kinds = examples(&data, seen.map(|(prefix, hour)| kind(prefix, hour)).into());
        data.requests_seen = Some(pb::RequestsSeen { kinds, ..Default::default() });
        assert_eq!(
            Vec::from_iter(requests_seen::recorded(&data)),
            [kind("shop:x", 2), kind("mail", 1)]
        );
    }
}
