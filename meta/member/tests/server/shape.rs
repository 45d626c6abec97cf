//! The leader's steps on servers, while a later plan is stored.

use codis_member::server::Reshape;
use codis_proto::meta::v1 as pb;
use codis_raft::node::Job as _;
use codis_reconcile::{Marks, Observation};
use codis_testbed::PATIENCE;
use pb::command::Change;
use tokio::time::Instant;

use crate::member::Member;

const SERVER: &str = "a:1";

fn spare() -> pb::SpareAdd {
    pb::SpareAdd { address: SERVER.into(), ..Default::default() }
}

/// A plan that makes the server the master of a new group.
fn plan(group: u32) -> Change {
    let joins = vec![pb::goal::Join { address: SERVER.into(), group }];
    let goal = Some(pb::Goal { joins, ..Default::default() });
    Change::GoalSet(pb::GoalSet { goal, added: vec![spare()], ..Default::default() })
}

/// Makes `before`, and `meanwhile` during the step that follows from it. Returns the group that has
/// the server after the next pass.
async fn group_after(before: Change, meanwhile: Change) -> Option<u32> {
    let member = Member::alone().await;
    let mut seen = Observation::of_info("role:master\nrun_id:r");
    seen.marks = Some(Marks::default());
    member.servers.pool.lock().insert(SERVER.into(), seen);
    member.make(Change::SpareAdd(spare())).await;
    member.make(before).await;
    let node = member.node.clone();
    *member.servers.meanwhile.lock() = Some(Box::pin(async move {
        node.change(None, 0, meanwhile, Instant::now() + PATIENCE).await.expect("a good change");
    }));

    let mut job = Reshape::new(member.services.clone());
    job.run(0).await.expect("it leads");
    assert!(member.servers.meanwhile.lock().is_none(), "the step has begun");
    assert_eq!(*member.servers.prepared.lock(), [""; 0], "a spare is not fenced for a group");
    job.run(0).await.expect("it leads");
    let data = member.node.read(|state| state.data().clone()).await.expect("it leads");
    data.groups.values().find(|group| !group.servers.is_empty()).map(|group| group.id)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_joins_the_group_of_the_later_plan_without_a_backoff() {
    assert_eq!(group_after(plan(1), plan(2)).await, Some(2));
    assert_eq!(group_after(plan(1), plan(1)).await, Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_server_joins_after_its_plan_was_cancelled() {
    assert_eq!(group_after(plan(1), Change::GoalCancel(pb::GoalCancel {})).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_keeps_a_spare_that_was_leaving() {
    let remove = pb::SpareRemove { address: SERVER.into(), at_once: false };
    assert_eq!(group_after(Change::SpareRemove(remove), plan(1)).await, Some(1));
}
