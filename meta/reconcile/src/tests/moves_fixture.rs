//! Sets up moves between real servers, and waits for them.

use codis_proto::meta::v1 as pb;
use codis_testbed::{Redis, Value};
use pb::command::Change;
use pb::slot_action::Phase;

use super::fixture::Meta;

/// Queues the slots from `first` to `last` for group `target`.
pub(super) async fn queue(meta: &Meta, first: u32, last: u32, target: u32) {
    let slots = Some(pb::SlotRange { first, last });
    let change = pb::SlotActionCreate { slots, target, ..Default::default() };
    meta.ok(Change::SlotActionCreate(change)).await;
}

/// A member with group 1, which has all slots, on the servers `from`, and group 2 on the servers
/// `to`.
pub(super) async fn meta_of(from: &[&Redis], to: &[&Redis]) -> Meta {
    let addresses = |servers: &[&Redis]| -> Vec<String> {
        servers.iter().map(|server| server.address()).collect()
    };
    let (from, to) = (addresses(from), addresses(to));
    let meta = Meta::with_group(&from.iter().map(String::as_str).collect::<Vec<_>>()).await;
    meta.group(2, &to.iter().map(String::as_str).collect::<Vec<_>>()).await;
    // So that few batches are needed.
    meta.set("migration_parallel_slots", "1024").await;
    meta
}

/// Waits until no slot is moving and all leftovers have been removed.
pub(super) async fn at_rest(meta: &Meta) {
    let is_idle = |slot: &pb::Slot| slot.action.is_none() && slot.leftovers_at.is_empty();
    meta.until("no slot moves", async || meta.state().await.slots.iter().all(is_idle)).await;
}

/// Advances all slots. Returns the epoch.
pub(super) async fn advance(meta: &Meta, step: pb::SlotStep, phase_epoch: u64) -> u64 {
    let (slots, step) = ((0..1024).collect(), step.into());
    let change = pb::SlotActionAdvance { slots, step, phase_epoch, ..Default::default() };
    meta.ok(Change::SlotActionAdvance(change)).await
}

pub(super) async fn failure(meta: &Meta, slot: usize) -> String {
    let action = meta.state().await.slots[slot].action.clone();
    action.map(|action| action.failure).unwrap_or_default()
}

pub(super) async fn is_copying(meta: &Meta, slot: usize) -> bool {
    let phase = meta.state().await.slots[slot].action.clone().and_then(|action| action.phase);
    matches!(phase, Some(Phase::Copying(_)))
}

pub(super) fn run_all(server: &Redis, lines: &[&str]) {
    let mut client = server.client();
    for line in lines {
        let answer = client.run(line);
        assert!(answer.error().is_none(), "{line}: {answer:?}");
    }
}

/// Writes `count` keys with one script.
pub(super) fn fill(server: &Redis, database: u32, count: u32) {
    let mut client = server.client();
    assert_eq!(client.call(&["SELECT", &database.to_string()]), Value::ok());
    let script = "for i = 1, ARGV[1] do redis.call('SET', 'key:' .. i, string.rep('v', 100)) end";
    let filled = client.call(&["EVAL", script, "0", &count.to_string()]);
    assert!(filled.error().is_none(), "{filled:?}");
}
