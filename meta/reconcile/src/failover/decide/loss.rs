//! Decides what a failover would lose, and whether it waits for a server with more data.

use std::time::Duration;

use codis_proto::meta::v1 as pb;

use super::Inputs;
use super::candidate::Candidate;
use super::choice::{Election, Entry, Successor};
use crate::server::Observation;
use crate::server::recency::Recency;

/// How much an asynchronous group may lose in a failover. Beyond that, the loss is listed, and a
/// server that has the writes is kept.
pub(crate) const ORDINARY_MAX: Duration = Duration::from_secs(1);

/// What the group loses if `target` becomes the master with `data`; `None` for nothing, or for as
/// little as an asynchronous group may lose.
pub(super) fn of(
    election: &Election<'_>,
    (target, data): Entry<'_>,
    is_in_sync: bool,
) -> Option<pb::Loss> {
    let group = election.group;
    if group.acks > 0 && is_in_sync && !group.has_indistinct_replica() {
        return None;
    }
    let is_known = |lag: &Duration| !election.last.is_lower_bound || *lag > ORDINARY_MAX;
    let lag = election.last.lag_of(data).filter(is_known).or_else(|| lag_at_least(election, data));
    let lag_ms = lag.map(|lag| u64::try_from(lag.as_millis()).unwrap_or(u64::MAX));
    let loss = pb::Loss { lag_ms, skipped: target.is_incomplete, in_use: false };
    let is_expected = is_in_sync || group.acks == 0;
    (!is_expected || lag.is_none() || is_large(&loss)).then_some(loss)
}

/// What shows a lag to a leader that has never seen the master: other replicas, or a full sync.
fn lag_at_least(election: &Election<'_>, data: &Observation) -> Option<Duration> {
    let others = election.candidates.iter().filter(|one| one.has_kept_up());
    let known = others.filter_map(Candidate::seen).map(Recency::of);
    let ticks = known.filter_map(|known| known.ticks_after(Recency::of(data))).max();
    let unlinked_s = data.info.replication.link_down_s;
    let seconds = ticks.max(unlinked_s.filter(|_| data.is_copying()))?;
    Some(Duration::from_secs(seconds)).filter(|lag| *lag > ORDINARY_MAX)
}

/// Whether a loss is known to be more than [`ORDINARY_MAX`].
pub(crate) fn is_large(loss: &pb::Loss) -> bool {
    loss.skipped || loss.lag_ms.map(Duration::from_millis) > Some(ORDINARY_MAX)
}

/// Whether a successor may lack more writes than `write_acks` allows.
pub(super) fn lacks_too_much(successor: &Successor) -> bool {
    !successor.is_in_sync || successor.loss.as_ref().is_some_and(is_large)
}

/// Whether the data of a master that refuses connections is certainly gone. A replica with a link
/// shows that the process runs, behind a firewall or a relay.
pub(super) fn is_gone(inputs: Inputs<'_>, candidates: &[Candidate]) -> bool {
    inputs.facts.last_polled(&inputs.group.master.address).is_some_and(|it| !it.may_persist())
        && !candidates.iter().filter_map(Candidate::seen).any(Observation::is_linked)
}
