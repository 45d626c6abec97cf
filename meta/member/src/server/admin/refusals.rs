//! Requests that proxies have refused: what `status` and the metrics show of them. Many programs
//! hide errors, so nobody else may notice.

use std::cmp::Reverse;

use codis_problems::{Problem, Reason, Severity, problem};
use codis_proto::link::v1::CrossSlot;
use codis_proto::meta::v1 as pb;
use codis_service::exposition::Kind::Counter;
use codis_service::exposition::Page;
use codis_state::placement::{self, pattern_of_kind};

use super::cross_slot::show;
use super::owners::KeyOwners;

/// How long a kind is a problem after its last request, in milliseconds.
const RECENT_MS: u64 = 3_600_000;

/// Refusals are only a note if they are fewer than this, or have ended this many milliseconds ago.
/// An operator's mistake in `redis-cli` must not raise an alert.
const WARNING_COUNT: u64 = 10;
const WARNING_MS: u64 = 300_000;

/// How many of these problems `status` has at most.
const SHOWN_MAX: usize = 5;

fn is_recent(kind: &CrossSlot, unix_ms: u64) -> bool {
    kind.unix_ms + RECENT_MS > unix_ms
}

/// The kinds that would still fail, each with its cure; the most frequent first.
fn with_cures(data: &pb::State, mut kinds: Vec<CrossSlot>) -> Vec<(CrossSlot, String)> {
    kinds.retain(placement::fails);
    if kinds.is_empty() {
        return Vec::new();
    }
    let mut all = Vec::new();
    // The state has validated the rules.
    for one in placement::suggest(&KeyOwners::of(data).rules, &kinds).unwrap_or_default() {
        let cure = show(&one, &kinds).remedy;
        all.extend(one.requests.iter().map(|place| (kinds[*place].clone(), cure.clone())));
    }
    all.sort_by_key(|(kind, _)| Reverse(kind.refused));
    all
}

/// The problems of recent requests that would fail again.
pub(super) fn problems(data: &pb::State, mut kinds: Vec<CrossSlot>, unix_ms: u64) -> Vec<Problem> {
    let owner = data.slots.iter().map(|slot| slot.group).find(|group| *group != 0);
    if data.slots.iter().all(|slot| slot.group == 0 || Some(slot.group) == owner) {
        return Vec::new();
    }
    kinds.retain(|kind| is_recent(kind, unix_ms));
    let mut found: Vec<Problem> = Vec::new();
    for (kind, advice) in with_cures(data, kinds) {
        let problem = refusal(&kind, &advice, unix_ms);
        if found.len() < SHOWN_MAX && !found.contains(&problem) {
            found.push(problem);
        }
    }
    found
}

fn refusal(kind: &CrossSlot, advice: &str, unix_ms: u64) -> Problem {
    let (count, command) = (kind.refused, kind.command.to_uppercase());
    let (pattern, database, client) = (pattern_of_kind(kind), kind.database, &kind.client);
    let mut problem = problem!(RequestsRefused {
        count,
        command: Reason::quote(&command),
        pattern,
        database,
        client,
        advice
    });
    if count < WARNING_COUNT || kind.unix_ms + WARNING_MS < unix_ms {
        problem.set_severity(Severity::Note);
    }
    problem
}

/// The refusals that no rule has cured.
pub(in crate::server) struct Refused(Vec<(CrossSlot, String)>);

impl Refused {
    pub(in crate::server) fn of(data: &pb::State, kinds: Vec<CrossSlot>) -> Self {
        Self(with_cures(data, kinds))
    }

    pub(in crate::server) fn write(self, page: &mut Page) {
        let samples = self.0.into_iter().map(|(kind, cure)| {
            let labels = vec![
                ("pattern", pattern_of_kind(&kind)),
                ("database", kind.database.to_string()),
                ("command", kind.command),
                ("client", kind.client),
                ("cure", cure),
            ];
            (labels, kind.refused)
        });
        let help = "Requests that were refused because they need keys of several servers, until a \
                    rule cures them; only on the leader.";
        page.family(Counter, "codis_meta_refused_requests_total", help, samples);
    }
}
