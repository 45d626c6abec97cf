//! Estimates how many keys of a server are old copies of keys that have moved to other groups.
//!
//! A server that starts from a snapshot older than a move has these copies again.

use codis_conventions::info::Database;
use codis_conventions::reserved::is_reserved;
use codis_proto::meta::v1 as pb;
use codis_state::placement::Placement;
use codis_state::slots::has_leftovers_at;

use crate::Context;
use crate::leader::member::{Lost, Member};
use crate::server::Masters;

/// The size of the sample of all databases together. The standard error is then at most 1.1 % of
/// the keys.
const SAMPLE_KEYS: u64 = 2000;

/// The estimate for a server of `group`. Keys that cannot be sampled count as not moved.
pub(super) async fn estimate<M: Member, S: Masters>(
    context: &Context<M, S>,
    (group, address): (u32, &str),
) -> Result<u64, Lost> {
    let read = move |state: &pb::State| {
        let has_left =
            |slot: &pb::Slot| ![0, group].contains(&slot.group) && has_leftovers_at(slot, group);
        let rules = state.placement.as_ref().map(|placement| placement.rules.clone());
        (state.slots.iter().map(has_left).collect::<Vec<bool>>(), rules.unwrap_or_default())
    };
    let (has_left, rules) = context.member.read_stale(read).await?;
    if !has_left.contains(&true) {
        return Ok(0);
    }
    let (Ok(placement), Ok(seen)) = (Placement::of(&rules), context.servers.observe(address).await)
    else {
        return Ok(0);
    };
    let mut moved = 0;
    for (&database, &Database { keys, .. }) in
        seen.info.keyspace.iter().filter(|(_, it)| it.keys > 0)
    {
        let count = (SAMPLE_KEYS * keys).div_ceil(seen.info.keys());
        let sample = context.servers.random_keys(address, database, count as usize).await;
        let has_moved = |key: &Vec<u8>| {
            !is_reserved(key) && has_left[usize::from(placement.place(database, key))]
        };
        moved += keys * sample.into_iter().flatten().filter(has_moved).count() as u64 / count;
    }
    Ok(moved)
}
