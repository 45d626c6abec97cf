//! Tests the link against a member played by the test.

use super::super::testing::*;
use super::super::*;
use super::nobody;
use codis_proto::{REMOVED_KEY, TOKEN_TAKEN_KEY};
use tonic::Status as Rpc;
use wire::proxy_message::Body as ProxyBody;

#[tokio::test]
async fn a_proxy_registers_and_takes_the_topology_and_every_change() {
    let mut member = Member::start().await;
    let proxy = Proxy::start(&[&member.address], None);
    let (register, stream) = member.welcome(&topology(3, 1)).await;
    assert_eq!(register.token, proxy.dir.token());
    assert_eq!((register.product.as_str(), register.shards), ("codis-demo", 2));
    assert_eq!((register.epoch, register.cluster), (0, 0), "it has no topology yet");
    assert_eq!(
        proxy.receives(3).await.slots[1].state,
        codis_dataplane::topology::SlotState::Offline
    );
    stream.change(&topology(3, 1), &topology(4, 2)).await;
    assert_ne!(
        proxy.receives(4).await.slots[1].state,
        codis_dataplane::topology::SlotState::Offline
    );
    let status = proxy.status(|status| status.epoch == 4).await;
    assert!(status.connected && status.leader == member.address, "{status:?}");
}

#[tokio::test]
async fn the_password_of_the_product_is_the_bearer_token() {
    let mut member = Member::start().await;
    let config = ProxyConfig { product_auth: "secret".into(), ..Default::default() };
    let _proxy = Proxy::start_with(link_to(&[&member.address]), None, config);
    let call = member.call().await;
    assert_eq!(call.metadata.get("authorization").expect("a token"), "Bearer secret");
}

#[tokio::test]
async fn an_epoch_is_acknowledged_when_every_shard_has_settled_and_it_is_on_disk() {
    let mut member = Member::start().await;
    let proxy = Proxy::start(&[&member.address], None);
    let (_, mut stream) = member.welcome(&topology(3, 1)).await;
    proxy.receives(3).await;
    proxy.settle(3);
    assert_eq!(stream.ack().await, 3);
    let on_disk = proxy.dir.load().expect("it is whole").expect("it is there");
    assert_eq!((on_disk.topology, on_disk.cluster), (topology(3, 1), CLUSTER));

    stream.change(&topology(3, 1), &topology(4, 2)).await;
    stream.change(&topology(4, 2), &topology(5, 3)).await;
    proxy.receives(5).await;
    proxy.link.settled(0, 5);
    proxy.link.settled(1, 4);
    assert_eq!(stream.ack().await, 4, "one shard is not as far as the other");
    proxy.link.settled(1, 5);
    assert_eq!(stream.ack().await, 5);
    assert_eq!(proxy.status(|status| status.acked_epoch == 5).await.epoch, 5);
}

#[tokio::test]
async fn a_topology_that_cannot_be_persisted_is_applied_and_is_acknowledged_once_it_is_on_disk() {
    let mut member = Member::start().await;
    let proxy = Proxy::start(&[&member.address], None);
    // A directory in place of the temporary file makes every write fail.
    let obstacle = proxy.path.path().join("topology.new");
    std::fs::create_dir_all(obstacle.join("full")).expect("a directory");
    let (_, mut stream) = member.welcome(&topology(3, 1)).await;
    proxy.receives(3).await;
    proxy.settle(3);
    // Send counters twice, with no acknowledgement in between.
    for ops_total in 0..2 {
        let stats = wire::Stats { ops_total, ..Default::default() };
        proxy.link.shared.stats.send_replace(Some(stats.clone()));
        assert_eq!(stream.next().await, Some(ProxyBody::Stats(stats)));
    }
    std::fs::remove_dir_all(obstacle).expect("it goes");
    assert_eq!(stream.ack().await, 3);
    assert!(proxy.dir.load().expect("it is whole").is_some());
}

#[tokio::test]
async fn a_proxy_registers_again_with_the_epoch_that_it_acknowledged() {
    let mut member = Member::start().await;
    let proxy = Proxy::start(&[&member.address], None);
    let (_, mut stream) = member.welcome(&topology(3, 1)).await;
    proxy.receives(3).await;
    proxy.settle(3);
    assert_eq!(stream.ack().await, 3);
    stream.change(&topology(3, 1), &topology(4, 2)).await;
    proxy.receives(4).await;
    proxy.link.settled(0, 4);
    stream.end(Rpc::unavailable("another member leads now")).await;
    let (register, _stream) = member.call().await.accept().await;
    assert_eq!((register.epoch, register.cluster), (3, CLUSTER));
}

#[tokio::test]
async fn a_proxy_whose_token_another_process_uses_continues_with_a_new_one() {
    let mut member = Member::start().await;
    let proxy = Proxy::start(&[&member.address], None);
    let (before, stream) = member.welcome(&topology(3, 1)).await;
    let mut taken = Rpc::failed_precondition("another process has registered");
    taken.metadata_mut().insert(TOKEN_TAKEN_KEY, "1".parse().expect("a value"));
    stream.end(taken).await;
    let (after, _stream) = member.welcome(&topology(3, 1)).await;
    assert_ne!(after.token, before.token);
    assert_eq!(after.process, before.process);
    assert_eq!(proxy.facts.token.get(), after.token);
    let Proxy { link, dir, path, .. } = proxy;
    drop((link, dir));
    let kept = std::fs::read_to_string(path.path().join("token")).expect("a file");
    assert!(kept.starts_with(&after.token), "{kept}");
}

#[tokio::test]
async fn a_proxy_that_an_operator_has_removed_does_not_come_back_by_itself() {
    let mut member = Member::start().await;
    let proxy = Proxy::start(&[&member.address], None);
    let (_, stream) = member.welcome(&topology(3, 1)).await;
    let mut removed = Rpc::failed_precondition("removed");
    removed.metadata_mut().insert(REMOVED_KEY, "1".parse().expect("a value"));
    stream.end(removed).await;
    proxy.status(|status| status.last_refusal.contains("so it stops")).await;
    proxy.link.removed().await;
    let again = tokio::time::timeout(Duration::from_millis(500), member.call()).await;
    assert!(again.is_err(), "it has registered again");
}

#[tokio::test]
async fn the_persisted_topology_is_what_a_restarted_proxy_registers_with() {
    let mut member = Member::start().await;
    let _proxy = Proxy::start(&[&member.address], Some(persisted(topology(9, 1))));
    let (register, _stream) = member.call().await.accept().await;
    assert_eq!((register.epoch, register.cluster), (9, CLUSTER));
}

#[tokio::test]
async fn a_proxy_follows_a_members_redirect_to_the_leader() {
    let (mut follower, mut leader) = (Member::start().await, Member::start().await);
    let proxy = Proxy::start(&[&follower.address], None);
    follower.call().await.redirect(&leader.address);
    let (_, _stream) = leader.welcome(&topology(3, 1)).await;
    let status = proxy.status(|status| status.connected).await;
    assert_eq!(status.leader, leader.address);
}

#[tokio::test]
async fn a_proxy_that_is_sent_to_a_dead_leader_comes_back_to_the_list() {
    let mut member = Member::start().await;
    let proxy = Proxy::start(&[&nobody(), &member.address], None);
    member.call().await.redirect(&nobody());
    let (_, _stream) = member.welcome(&topology(3, 1)).await;
    proxy.receives(3).await;
}

#[tokio::test]
async fn members_that_the_leader_names_are_found_when_it_is_gone() {
    let (mut first, mut second) = (Member::start().await, Member::start().await);
    let proxy = Proxy::start(&[&first.address], None);
    let (_, stream) = first.call().await.accept().await;
    stream.welcome(CLUSTER, &[&first.address, &second.address]).await;
    stream.topology(&topology(3, 1)).await;
    proxy.receives(3).await;
    drop((first, stream));
    let (_, _stream) = second.welcome(&topology(4, 1)).await;
    proxy.receives(4).await;
}

#[tokio::test]
async fn a_change_based_on_another_topology_makes_the_proxy_register_again() {
    let mut member = Member::start().await;
    let proxy = Proxy::start(&[&member.address], None);
    let (_, stream) = member.welcome(&topology(3, 1)).await;
    proxy.receives(3).await;
    stream.change(&topology(4, 1), &topology(5, 2)).await;
    let (_, _stream) = member.welcome(&topology(5, 2)).await;
    proxy.receives(5).await;
}

#[tokio::test]
async fn a_proxy_registers_again_when_a_backup_with_another_id_is_restored_into_its_group() {
    let mut member = Member::start().await;
    let proxy = Proxy::start(&[&member.address], None);
    let empty = pb::Topology { groups: Vec::new(), ..topology(3, 0) };
    let (_, stream) = member.welcome(&empty).await;
    proxy.receives(3).await;
    let restored = topology(3 + codis_state::restore::EPOCHS_SKIPPED, 1);
    stream.change(&empty, &restored).await;
    let (register, stream) = member.call().await.accept().await;
    assert_eq!(register.cluster, 0, "the group has another id than before");
    stream.welcome(CLUSTER + 1, &[]).await;
    stream.topology(&restored).await;
    proxy.receives(restored.epoch).await;
    let received = proxy.link.shared.received.borrow().clone().expect("a topology");
    assert_eq!(received.cluster, CLUSTER + 1);
}

#[tokio::test]
async fn an_invalid_topology_is_never_applied() {
    let mut member = Member::start().await;
    let proxy = Proxy::start(&[&member.address], None);
    let (_, stream) = member.welcome(&topology(3, 1)).await;
    proxy.receives(3).await;
    let mut nonsense = topology(4, 1);
    nonsense.groups.clear();
    stream.topology(&nonsense).await;
    let (_, older) = member.welcome(&topology(2, 1)).await;
    let (_, other_group) = member.call().await.accept().await;
    drop((stream, older));
    other_group.welcome(CLUSTER + 1, &[]).await;
    other_group.topology(&topology(7, 1)).await;
    let (_, _stream) = member.call().await.accept().await;
    let received = proxy.link.shared.received.borrow().clone().expect("a topology");
    assert_eq!((received.topology.epoch, received.cluster), (3, CLUSTER));
    let status = proxy.status(|status| !status.connected).await;
    assert!(status.last_refusal.contains("it belongs to the metadata group"), "{status:?}");
}

#[tokio::test]
async fn only_the_newest_of_several_waiting_changes_is_passed_on() {
    let mut member = Member::start().await;
    let proxy = Proxy::start(&[&member.address], None);
    let (_, stream) = member.welcome(&topology(1, 1)).await;
    proxy.receives(1).await;
    let mut received = proxy.link.shared.received.subscribe();
    received.mark_unchanged();
    for epoch in 1..50 {
        let slots = epoch as usize;
        stream.change(&topology(epoch, slots), &topology(epoch + 1, slots + 1)).await;
    }
    let mut installed = 0;
    while proxy.link.shared.received.borrow().as_ref().is_some_and(|r| r.topology.epoch < 50) {
        received.changed().await.expect("the link is there");
        received.mark_unchanged();
        installed += 1;
    }
    assert!(installed < 49, "each of {installed} changes was handed on by itself");
    assert_eq!(proxy.receives(50).await.slots[49], proxy.receives(50).await.slots[0]);
}

#[tokio::test]
async fn a_proxy_that_serves_nobody_ends_when_it_is_refused_for_good() {
    let mut member = Member::start().await;
    let proxy = Proxy::start(&[&member.address], None);
    member.call().await.refuse(Rpc::failed_precondition("it is of another product"));
    let reason = proxy.link.refused().await;
    let sentence = "the metadata group refuses this proxy: it is of another product";
    assert!(reason.starts_with(sentence), "{reason}");
}

#[tokio::test]
async fn a_group_without_a_product_is_asked_again_for_a_while() {
    let mut member = Member::start().await;
    let proxy = Proxy::start(&[&member.address], None);
    member.call().await.refuse(Rpc::not_found("no product has been created"));
    let (_, _stream) = member.welcome(&topology(1, 1)).await;
    proxy.receives(1).await;
}

#[tokio::test]
async fn a_serving_proxy_keeps_trying_when_it_is_refused() {
    let mut member = Member::start().await;
    let proxy = Proxy::start(&[&member.address], None);
    let (_, stream) = member.welcome(&topology(3, 1)).await;
    proxy.receives(3).await;
    stream.end(Rpc::unavailable("no leader")).await;
    member.call().await.refuse(Rpc::unauthenticated("the token is wrong"));
    member.call().await.refuse(Rpc::unauthenticated("the token is wrong"));
    let status = proxy.status(|status| status.last_refusal.contains("token is wrong")).await;
    assert!(!status.connected && status.epoch == 3, "{status:?}");
    let (_, _stream) = member.welcome(&topology(4, 1)).await;
    proxy.receives(4).await;
    assert_eq!(proxy.status(|status| status.connected).await.last_refusal, "");
}

#[tokio::test]
async fn a_member_that_never_answers_is_left_for_the_next() {
    let (mut silent, mut leader) = (Member::start().await, Member::start().await);
    let proxy = Proxy::start(&[&silent.address, &leader.address], None);
    let _never_answered = silent.call().await;
    let (_, _stream) = leader.welcome(&topology(3, 1)).await;
    proxy.receives(3).await;
}

#[tokio::test]
async fn counters_are_sent_as_they_are_made() {
    let mut member = Member::start().await;
    let proxy = Proxy::start(&[&member.address], None);
    let (_, mut stream) = member.welcome(&topology(3, 1)).await;
    proxy.status(|status| status.connected).await;
    let stats = wire::Stats { ops_total: 5, page: b"{}".to_vec(), ..Default::default() };
    proxy.link.shared.stats.send_replace(Some(stats.clone()));
    assert_eq!(stream.next().await, Some(ProxyBody::Stats(stats)));
}

#[tokio::test]
async fn the_stop_notice_is_the_last_message() {
    let mut member = Member::start().await;
    let proxy = Proxy::start(&[&member.address], None);
    let (_, mut stream) = member.welcome(&topology(3, 1)).await;
    proxy.status(|status| status.connected).await;
    let stopped = tokio::spawn(proxy.link.stop(false));
    assert_eq!(stream.next().await, Some(ProxyBody::Stopping(wire::Stopping::default())));
    assert_eq!(stream.next().await, None);
    drop(stream);
    stopped.await.expect("no panic");
}

#[tokio::test]
async fn a_proxy_that_stops_during_a_change_of_leader_tells_the_next_one() {
    let mut member = Member::start().await;
    let proxy = Proxy::start(&[&member.address], None);
    let (_, stream) = member.welcome(&topology(3, 1)).await;
    proxy.status(|status| status.connected).await;
    drop(stream);
    proxy.status(|status| !status.connected).await;
    // Without the time limit of `stop`.
    proxy.link.shared.stopping.send_replace(Some(wire::Stopping::default()));
    let (_, mut stream) = member.welcome(&topology(3, 1)).await;
    while !matches!(stream.next().await.expect("it says so first"), ProxyBody::Stopping(_)) {}
}

#[tokio::test]
async fn a_proxy_whose_group_is_down_exits_without_waiting() {
    let proxy = Proxy::start(&[&nobody()], None);
    proxy.status(|status| !status.last_refusal.is_empty()).await;
    proxy.link.stop(false).await;
}
