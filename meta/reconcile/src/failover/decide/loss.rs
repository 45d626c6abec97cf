//! Decides what a failover would lose, and whether it waits for a server with more data.

use std::time::Duration;

use codis_proto::meta::v1 as pb;

use super::Inputs;
use super::candidate::Candidate;
use super::choice::Election;
use crate::failover::group::Group;
use crate::server::Observation;
use crate::server::recency::Recency;

/// A failover that loses more writes says so, whatever `failover_max_lag` is.
const UNNAMED_MAX: Duration = Duration::from_secs(1);

/// What the group loses if `target` becomes the master with `data`; `None` for at most a second.
pub(super) fn of(
    election: &Election<'_>,
    target: &Candidate,
    data: &Observation,
) -> Option<pb::Loss> {
    let group = election.group;
    // Clients were told only of writes that replicas have confirmed. A restart may have lost these.
    if group.acks > 0 && target.has_kept_up() && !group.has_indistinct_replica() {
        return None;
    }
    let is_known = |lag: &Duration| !election.last.is_lower_bound || *lag > UNNAMED_MAX;
    let lag = election.last.lag_of(data).filter(is_known).or_else(|| lag_at_least(election, data));
    let lag_ms = lag.map(|lag| u64::try_from(lag.as_millis()).unwrap_or(u64::MAX));
    let loss = pb::Loss { lag_ms, skipped: target.is_incomplete, in_use: false };
    let is_named = lag.is_none_or(|lag| lag > UNNAMED_MAX) || loss.skipped;
    (is_named || exceeds_limit(group, &loss)).then_some(loss)
}

/// What shows a lag to a leader that has never seen the master: the state, other replicas, or a
/// full sync.
fn lag_at_least(election: &Election<'_>, data: &Observation) -> Option<Duration> {
    let stored = election.group.replicas.iter().map(|it| Recency::from_stored(it.awaited_tick, 0));
    let others = election.candidates.iter().filter(|one| one.has_kept_up());
    let known = stored.chain(others.filter_map(Candidate::seen).map(Recency::of));
    let ticks = known.filter_map(|known| known.ticks_after(Recency::of(data))).max();
    let unlinked_s = data.info.replication.link_down_s;
    let seconds = ticks.max(unlinked_s.filter(|_| data.is_copying()))?;
    Some(Duration::from_secs(seconds)).filter(|lag| *lag > UNNAMED_MAX)
}

/// Whether a loss is known to be more than `failover_max_lag` allows.
pub(crate) fn exceeds_limit(group: &Group, loss: &pb::Loss) -> bool {
    group
        .lag_max
        .is_some_and(|max| loss.skipped || loss.lag_ms.map(Duration::from_millis) > Some(max))
}

/// Whether the writes that a failover would lose may still return: from the master's disk, or with
/// a replica that does not answer.
pub(super) fn may_return(inputs: Inputs<'_>, candidates: &[Candidate]) -> bool {
    inputs.facts.last_polled(&inputs.group.master.address).is_none_or(Observation::may_persist)
        || candidates.iter().any(Candidate::is_awaited)
}
