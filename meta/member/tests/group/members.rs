use codis_raft::Change;
use codis_raft::node::{Node, Standing};
use codis_testbed::http_request;
use tokio::time::{Duration, sleep};

use crate::running::{Group, address, begin, create, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_killed_is_replaced_and_comes_back_with_everything() {
    let mut group = Group::running(3).await;
    group.create(1, 1).await;
    let killed = group.leader().await;
    group.kill(killed).await;
    let through = *group.members.keys().next().unwrap();
    group.create(through, 2).await;
    group.start(killed).await;
    group.create(killed, 3).await;
    group.all_have(&[1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_stops_hands_over_first() {
    let mut group = Group::running(3).await;
    let leader = group.leader().await;
    let term = group.node(leader).standing().borrow().term;
    group.stop(leader).await;
    // The new leader took over in the next term, by request, and not after a missed heartbeat: it
    // leads already. The third member may hear of it later.
    let standings = group.members.values().map(|member| member.node.standing().borrow().clone());
    let leaders: Vec<u64> = standings.filter(|one| one.leads).map(|one| one.term).collect();
    assert_eq!(leaders, [term + 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn all_members_come_back_from_their_disks() {
    let mut group = Group::running(3).await;
    group.create(2, 1).await;
    for id in [1, 2, 3] {
        group.kill(id).await;
    }
    group.start_all().await;
    group.create(3, 2).await;
    group.all_have(&[1, 2]).await;
}

/// Makes a membership change at the leader, and retries until it is accepted.
async fn change_members(group: &Group, change: Change) {
    let changes = vec![change];
    eventually("the change of members", async || {
        let leader = group.leader().await;
        group.node(leader).change_members(changes.clone()).await.is_ok()
    })
    .await;
}

async fn votes(node: &Node, ids: &[u64]) {
    let what = format!("member {} knows that {ids:?} vote", node.id());
    eventually(&what, async || node.members().borrow().voters == ids).await;
}

async fn stands(node: &Node, what: &str, holds: impl Fn(&Standing) -> bool) {
    eventually(what, async || holds(&node.standing().borrow())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fourth_member_joins_gets_a_vote_and_is_removed_again() {
    let mut group = Group::running(3).await;
    group.create(1, 1).await;
    group.founders.insert(4, address());
    let fourth = begin(group.plan(4)).running().await.unwrap();
    group.members.insert(4, fourth);
    let place = group.founders[&4].clone();
    change_members(&group, Change::AddLearner { id: 4, address: place }).await;
    group.all_have(&[1]).await;
    // The leader gives the vote by itself.
    for id in 1..=4 {
        votes(group.node(id), &[1, 2, 3, 4]).await;
    }
    group.create(4, 2).await;
    group.all_are_remembered(&[1, 2, 3, 4]).await;
    if group.leader().await == 4 {
        group.node(4).transfer_leadership(1).await.unwrap();
        stands(group.node(4), "it leads no more", |standing| !standing.leads).await;
    }
    change_members(&group, Change::Remove { id: 4 }).await;
    for id in 1..=3 {
        votes(group.node(id), &[1, 2, 3]).await;
    }
    stands(group.node(4), "it knows that it was removed", |standing| standing.removed).await;
    // The removed member does no harm while it keeps running, but its id must not be used again.
    group.create(2, 3).await;
    let removed = group.members.remove(&4).unwrap();
    removed.stop().await;
    std::fs::remove_dir_all(group.data_dir(4)).unwrap();
    let refusal = begin(group.plan(4)).running().await.err().unwrap();
    assert!(refusal.contains("member 4 has lost its log"), "{refusal}");
    group.all_have(&[1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_joins_finds_members_that_its_list_does_not_name() {
    let mut group = Group::running(3).await;
    group.create(1, 1).await;
    // Its list has only one reachable member, which is not the leader.
    let known = group.follower().await;
    group.founders.insert(4, address());
    let mut plan = group.plan(4);
    plan.founders.retain(|id, _| [known, 4].contains(id));
    let fourth = begin(plan).running().await.unwrap();
    group.members.insert(4, fourth);
    let place = group.founders[&4].clone();
    change_members(&group, Change::AddLearner { id: 4, address: place }).await;
    group.all_have(&[1]).await;
    create(group.node(4), 2).await.unwrap();
}

/// A group of three, and a follower that is down and has lost its data.
async fn with_a_lost_disk() -> (Group, u64) {
    let mut group = Group::running(3).await;
    group.all_are_remembered(&[1, 2, 3]).await;
    let wiped = group.follower().await;
    group.kill(wiped).await;
    std::fs::remove_dir_all(group.data_dir(wiped)).unwrap();
    (group, wiped)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_lost_its_disk_is_refused_whoever_answers_it() {
    let (mut group, wiped) = with_a_lost_disk().await;
    let refusal = begin(group.plan(wiped)).running().await.err().unwrap();
    assert!(refusal.contains("has lost its log"), "{refusal}");
    assert!(refusal.contains(&format!("codis-admin meta remove --id {wiped}")), "{refusal}");
    assert!(!group.data_dir(wiped).exists(), "nothing was written");
    // Without an authoritative answer, it waits.
    let leader = group.leader().await;
    group.kill(leader).await;
    let mut waiting = begin(group.plan(wiped));
    sleep(Duration::from_millis(300)).await;
    assert!(!waiting.has_begun());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_shut_down_through_its_port_exits_and_the_others_continue() {
    let mut group = Group::running(3).await;
    let told = group.leader().await;
    let address = group.founders[&told].clone();
    // printf 'Codis-XAuth-[demo]' | sha256sum | cut -c1-32; printf 'me:secret' | base64
    let path = "/api/topom/shutdown/c32db19baf104a834a2d07a99c55a19a";
    let headers = &[("Authorization", "Basic bWU6c2VjcmV0")];
    let answer = move || http_request(&address, "PUT", path, headers, "");
    let answer = tokio::task::spawn_blocking(answer).await.unwrap();
    assert_eq!((answer.status, answer.body.as_str()), (200, "\"OK\"\n"));
    group.members.remove(&told).unwrap().ended().await;
    let leader = group.leader().await;
    group.create(leader, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_a_list_that_lost_its_disk_founds_no_second_group() {
    let (group, wiped) = with_a_lost_disk().await;
    let mut plan = group.plan(wiped);
    plan.founders.clear();
    // On loopback alone, a member does not wait for calls.
    plan.listen = format!("0.0.0.0:{}", plan.listen.rsplit_once(':').unwrap().1);
    let refusal = begin(plan).running().await.err().unwrap();
    assert!(refusal.contains("has lost its log"), "{refusal}");
}
