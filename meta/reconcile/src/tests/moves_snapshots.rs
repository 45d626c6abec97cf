//! Copies whose source drops the replication stream when it makes a snapshot.

use codis_proto::meta::v1 as pb;
use codis_testbed::Redis;
use pb::command::Change;

use super::contents::{contents, difference};
use super::fixture::{Meta, redis, until};
use super::moves_fixture::{at_rest, fill, meta_of, queue, run_all};

#[tokio::test(flavor = "multi_thread")]
async fn a_move_ends_although_the_source_drops_its_stream_during_every_snapshot() {
    let (from, to) = (redis(), redis());
    fill(&from, 0, 1000);
    let (before, mut client) = (contents(&from), from.client());
    client.run("CONFIG SET rdb-key-save-delay 1000");
    let meta = meta_of(&[&from], &[&to]).await;
    meta.set("migration_snapshot", "always").await;
    let _drive = meta.drive("");
    queue(&meta, 0, 1023, 2).await;
    let dropped = std::cell::Cell::new(0);
    until("the slots have moved", async || {
        let (mut client, id) =
            (from.client(), |line: &str| line.split([' ', '=']).nth(1)?.parse().ok());
        let replicas = client.run("CLIENT LIST TYPE replica").text();
        // The stream is followed before the snapshot begins.
        if let [one, other] = Vec::<u64>::from_iter(replicas.lines().filter_map(id))[..] {
            let killed = client.run(&format!("CLIENT KILL ID {}", one.min(other)));
            dropped.set(dropped.get() + killed.integer());
        }
        meta.state().await.slots.iter().all(|slot| slot.group == 2)
    })
    .await;
    assert!(dropped.get() > 0, "no snapshot was made");
    assert_eq!(difference(&before, &contents(&to)), [""; 0]);
}

/// A member whose barriers wait for a proxy, so that no attempt ends before the test lets it.
async fn with_silent_proxy(from: &Redis, to: &Redis) -> Meta {
    fill(from, 0, 100);
    let meta = meta_of(&[from], &[to]).await;
    meta.set("migration_snapshot", "always").await;
    meta.set("barrier_deadline", "60s").await;
    meta.register("silent").await;
    meta
}

fn is_at_barrier(state: &pb::State) -> bool {
    let of_move = state.slots[0].action.as_ref().and_then(|it| it.phase.as_ref());
    let of_rules = state.placement.as_ref().and_then(|it| it.change.as_ref()?.phase.as_ref());
    matches!(of_move, Some(pb::slot_action::Phase::Preparing(_)))
        || matches!(of_rules, Some(pb::placement_change::Phase::Preparing(_)))
}

/// Drops the stream when the snapshot has been read. Checks that all keys then arrive one by one.
async fn drop_stream_after_snapshot(meta: &Meta, from: &Redis, to: &Redis) {
    // Strings from a snapshot need no RESTORE.
    let has_restored = || to.client().run("INFO commandstats").text().contains("cmdstat_restore");
    let _drive = meta.drive("");
    until("the barrier begins", async || is_at_barrier(&meta.state().await)).await;
    assert!(!has_restored(), "no snapshot was made");
    // The attempt cannot end without this write, which its stream does not have.
    run_all(from, &["CLIENT KILL TYPE replica", "SET key:1 new"]);
    let before = contents(from);
    meta.ok(Change::ProxyRemove(pb::ProxyRemove { token: "silent".into(), force: true })).await;
    until("the rules are in force", async || {
        meta.state().await.placement.is_none_or(|it| it.change.is_none())
    })
    .await;
    at_rest(meta).await;
    assert!(has_restored(), "another snapshot was made");
    assert_eq!(difference(&before, &contents(to)), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_makes_no_second_snapshot_if_its_stream_is_lost_after_the_first() {
    let (from, to) = (redis(), redis());
    let meta = with_silent_proxy(&from, &to).await;
    queue(&meta, 0, 1023, 2).await;
    drop_stream_after_snapshot(&meta, &from, &to).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_rules_makes_no_second_snapshot_if_its_stream_is_lost_after_the_first() {
    let (from, to) = (redis(), redis());
    let meta = with_silent_proxy(&from, &to).await;
    // No key has this slot, before the rule gives it to all.
    let slot = crc32fast::hash(b"tag") % 1024;
    let slots = Some(pb::SlotRange { first: slot, last: slot });
    meta.ok(Change::SlotsOffline(pb::SlotsOffline { slots })).await;
    meta.ok(Change::SlotsAssign(pb::SlotsAssign { slots, group: 2 })).await;
    let add =
        vec![pb::PlacementRule { database: Some(0), tag: "tag".into(), ..Default::default() }];
    meta.ok(Change::PlacementEdit(pb::PlacementEdit { add, ..Default::default() })).await;
    drop_stream_after_snapshot(&meta, &from, &to).await;
}
