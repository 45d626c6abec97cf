//! Syncs with real servers.

use codis_conventions::reserved::ORDER_KEY;
use codis_proto::meta::v1 as pb;
use codis_state::identity;
use codis_testbed::{CodisServer, Value};
use pb::command::Change;

use super::fixture::{Meta, is_linked, is_master, mark, number_at, redis, until};
use crate::Operations;
use crate::server::Marks;

pub(super) async fn sync(meta: &Meta, address: &str) {
    let change = pb::GroupSyncBegin { address: address.to_owned(), ..Default::default() };
    meta.ok(Change::GroupSyncBegin(change)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sync_replaces_a_servers_data_with_its_masters_and_shows_its_progress() {
    let (master, fresh) = (redis(), redis());
    // Slow enough to observe the copy in progress.
    for line in ["CONFIG SET rdb-key-save-delay 100", "CONFIG SET rdbcompression no"] {
        assert!(master.client().run(line).error().is_none());
    }
    let fill = "for i = 1, 20000 do redis.call('SET', 'key:' .. i, 'value') end";
    assert!(master.client().call(&["EVAL", fill, "0"]).error().is_none());
    assert!(fresh.client().run("SET own data").error().is_none());
    let meta = Meta::with_group(&[&master.address(), &fresh.address()]).await;
    let drive = meta.drive("");
    sync(&meta, &fresh.address()).await;
    let address = fresh.address();
    let copying = async || {
        drive.facts().get(&address).is_some_and(|facts| facts.sync_in_progress)
            || meta.group_1().await.servers[1].sync.is_none()
    };
    until("the copy is seen on its way", copying).await;
    assert!(drive.facts()[&address].sync_in_progress, "it ended before it was seen");
    let group = meta.settled().await;
    assert_eq!(group.servers[1].sync_failure, "");
    assert!(is_linked(&fresh, &master));
    assert_eq!(fresh.client().run("EXISTS own"), Value::Integer(0));
    assert!(number_at(&fresh, ORDER_KEY) > 0, "leaders of the past are kept off");
}

#[tokio::test(flavor = "multi_thread")]
async fn syncs_of_a_group_run_one_after_the_other_and_end() {
    let servers = [redis(), redis(), redis()];
    let addresses = servers.each_ref().map(codis_testbed::Redis::address);
    let meta = Meta::with_group(&addresses.each_ref().map(String::as_str)).await;
    for address in &addresses[1..] {
        sync(&meta, address).await;
    }
    let _drive = meta.drive("");
    meta.settled().await;
    assert!(servers[1..].iter().all(|server| is_linked(server, &servers[0])));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sync_that_the_leader_has_begun_for_one_process_leaves_another_alone() {
    let (master, other) = (redis(), redis());
    other.client().run("SET own data");
    let meta = Meta::with_group(&[&master.address(), &other.address()]).await;
    let change = pb::GroupSyncBegin {
        address: other.address(),
        run_id: "earlier".to_owned(),
        saves_data: false,
    };
    meta.ok(Change::GroupSyncBegin(change)).await;
    let _drive = meta.drive("");
    let failure = meta.settled().await.servers[1].sync_failure.clone();
    assert!(failure.contains("restarted since its sync began"), "{failure}");
    assert_eq!(other.client().run("GET own"), Value::bulk("data"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_failure_of_a_sync_ends_when_the_replica_follows_after_all() {
    let (master, replica) = (redis(), redis());
    let meta = Meta::with_group(&[&master.address(), &replica.address()]).await;
    sync(&meta, &replica.address()).await;
    let (address, failure) = (replica.address(), "no progress".to_owned());
    meta.ok(Change::GroupSyncFinish(pb::GroupSyncFinish {
        address,
        order: 1,
        failure,
        failure_code: None,
    }))
    .await;
    super::fixture::replicate(&replica, &master);
    let _drive = meta.drive("");
    let is_over = async || meta.group_1().await.servers[1].sync_failure.is_empty();
    meta.until("the failure has ended", is_over).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_leader_continues_a_sync() {
    let (master, fresh) = (redis(), redis());
    let meta = Meta::with_group(&[&master.address(), &fresh.address()]).await;
    sync(&meta, &fresh.address()).await;
    let order = meta.group_1().await.servers[1].sync.expect("it waits").order;
    let change = pb::GroupSyncAdvance { address: fresh.address(), order };
    meta.ok(Change::GroupSyncAdvance(change)).await;
    let _drive = meta.drive("");
    meta.settled().await;
    assert!(is_linked(&fresh, &master));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_by_the_server_ends_its_sync_with_the_servers_error() {
    let (master, fresh) = (redis(), redis());
    let meta = Meta::with_group(&[&master.address(), &fresh.address()]).await;
    let _drive = meta.drive("");
    assert!(fresh.client().run("CONFIG SET requirepass other").error().is_none());
    sync(&meta, &fresh.address()).await;
    let group = meta.settled().await;
    let failure = &group.servers[1].sync_failure;
    assert!(failure.contains(&fresh.address()) && failure.contains("NOAUTH"), "{failure}");
}

#[tokio::test(flavor = "multi_thread")]
async fn marks_of_another_metadata_group_stop_a_sync_and_are_explained() {
    let (master, fresh) = (redis(), redis());
    let meta = Meta::with_group(&[&master.address(), &fresh.address()]).await;
    mark(&fresh, Marks { fence: 0, order: 1_000_000 }).await;
    assert!(fresh.client().run("SET own data").error().is_none());
    let drive = meta.drive("");
    sync(&meta, &fresh.address()).await;
    let group = meta.settled().await;
    let failure = &group.servers[1].sync_failure;
    assert!(failure.contains("order of 1000000") && failure.contains("take-over"), "{failure}");
    assert!(!is_linked(&fresh, &master));
    // The marks are reported before they are replaced.
    let shown = drive.take_over(&fresh.address(), false).await.expect("it answers");
    assert_eq!(shown.marks, [(ORDER_KEY.to_owned(), 1_000_000)].into());
    assert_eq!((shown.keys, shown.gid, shown.done), (1, 1, false));
    assert_eq!(number_at(&fresh, ORDER_KEY), 1_000_000);
    let taken = drive.take_over(&fresh.address(), true).await.expect("it answers");
    assert!(taken.done);
    sync(&meta, &fresh.address()).await;
    assert_eq!(meta.settled().await.servers[1].sync_failure, "");
    assert!(is_linked(&fresh, &master));
    let own = drive.take_over(&master.address(), true).await.expect("it answers");
    assert!(own.marks.is_empty() && !own.done, "its own marks stay: {own:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_serves_another_group_under_another_name_keeps_its_data() {
    let (master, busy) = (redis(), redis());
    assert!(busy.client().run("SET live data").error().is_none());
    let meta = Meta::with_group(&[&master.address(), &busy.address()]).await;
    meta.group(2, &[&format!("localhost:{}", busy.port())]).await;
    // Before any leader has polled the servers.
    sync(&meta, &busy.address()).await;
    let _drive = meta.drive("");
    until("it is found out", async || {
        // The sync may have been refused before it began.
        let server = meta.group_1().await.servers[1].clone();
        server.sync_failure.contains("one server")
            || !identity::twins(&meta.state().await).is_empty()
    })
    .await;
    let change = pb::GroupSyncBegin { address: busy.address(), ..Default::default() };
    let again = meta.node.step(Change::GroupSyncBegin(change)).await;
    assert!(again.is_err(), "it is refused: {again:?}");
    assert!(is_master(&busy));
    assert_eq!(busy.client().run("GET live").text(), "data");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_cannot_read_its_masters_snapshots_keeps_its_data() {
    let (master, old) = (redis(), CodisServer::start());
    assert!(old.client().run("SET own data").error().is_none());
    let meta = Meta::with_group(&[&master.address(), &old.address()]).await;
    let _drive = meta.drive("");
    sync(&meta, &old.address()).await;
    let failure = meta.settled().await.servers[1].sync_failure.clone();
    assert!(failure.contains("Redis 3.2") && failure.contains("Upgrade it"), "{failure}");
    assert_eq!(old.client().run("GET own").text(), "data");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sync_begins_while_barriers_write_fences() {
    let (master, fresh, slow) = (redis(), redis(), redis());
    let meta = Meta::with_group(&[&master.address(), &fresh.address()]).await;
    meta.group(2, &[&slow.address()]).await;
    slow.process().freeze();
    let _drive = meta.drive("");
    sync(&meta, &fresh.address()).await;
    let slots = Some(pb::SlotRange { first: 0, last: 0 });
    while meta.group_1().await.servers[1].sync.is_some() {
        meta.ok(Change::SlotsOffline(pb::SlotsOffline { slots })).await;
        let epoch = meta.ok(Change::SlotsAssign(pb::SlotsAssign { slots, group: 1 })).await;
        mark(&master, Marks { fence: epoch, order: 0 }).await;
    }
    assert_eq!(meta.group_1().await.servers[1].sync_failure, "");
    assert!(is_linked(&fresh, &master));
}
