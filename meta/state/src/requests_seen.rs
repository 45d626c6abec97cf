//! What the state knows about requests that need keys of several slots, and about keys that scripts
//! have written on the wrong server before they were checked.

use codis_proto::link::v1::CrossSlot;
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;
use prost::Message as _;

use crate::migration::scripts;
use crate::refusal::Refusal;

/// How many kinds of requests are stored.
pub const KINDS_MAX: usize = 96;

/// The largest size of one, in bytes.
pub const KIND_BYTES_MAX: usize = 1024;

pub(crate) fn record(data: &mut pb::State, seen: &pb::RequestsSeen) -> Result<(), Refusal> {
    let fits = seen.kinds.len() <= KINDS_MAX
        && seen.kinds.iter().all(|kind| kind.cross_slot.len() <= KIND_BYTES_MAX);
    Refusal::unless(fits, Code::LimitReached, || {
        "the record of requests is too large: report it".into()
    })?;
    let ran_unchecked = seen.ran_unchecked || ran_unchecked(data);
    data.requests_seen = Some(pb::RequestsSeen { ran_unchecked, ..seen.clone() });
    Ok(())
}

/// The stored kinds of requests, each with the hour in which it was last seen.
pub fn recorded(data: &pb::State) -> impl Iterator<Item = (CrossSlot, u64)> {
    let kinds = data.requests_seen.iter().flat_map(|seen| &seen.kinds);
    kinds.filter_map(|kind| Some((CrossSlot::decode(&kind.cross_slot[..]).ok()?, kind.hour)))
}

/// Whether several of the servers had keys at a time when scripts were not checked.
#[must_use]
pub fn ran_unchecked(data: &pb::State) -> bool {
    data.requests_seen.as_ref().is_some_and(|seen| seen.ran_unchecked)
}

/// Whether scripts have used keys on other servers than their owners, or could do so unseen.
#[must_use]
pub fn may_have_misplaced(data: &pb::State) -> bool {
    scripts::is_unseen(data) || data.requests_seen.as_ref().is_some_and(|it| it.may_have_misplaced)
}

/// Whether a foreign key may be a script's only value.
#[must_use]
pub fn tolerates_misplaced(data: &pb::State) -> bool {
    scripts::guards_copies(data) || may_have_misplaced(data)
}
