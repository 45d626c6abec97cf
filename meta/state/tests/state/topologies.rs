use crate::changes::*;
use crate::cluster::{Cluster, address};
use codis_proto::meta::v1 as pb;

fn replicas(cluster: &Cluster) -> Vec<String> {
    let groups = &cluster.state.topology().groups;
    groups[0].replicas.iter().map(|replica| replica.address.clone()).collect()
}

#[test]
fn the_topology_has_each_group_with_a_server_and_every_slot() {
    let mut cluster = Cluster::with_groups(1);
    let before = cluster.state.epoch();
    assert_eq!(cluster.ok(group(2)), before, "no slot can be on a group without a server");
    cluster.ok(pb::command::Change::ServerAdd(pb::ServerAdd {
        group: 2,
        address: "10.0.2.1:6379".into(),
        ..Default::default()
    }));
    cluster.ok(pb::command::Change::ServerAdd(pb::ServerAdd {
        group: 2,
        address: "10.0.2.2:6379".into(),
        datacenter: "east".into(),
        replica_reads: true,
        ..Default::default()
    }));
    let topology = cluster.state.topology();
    let expected = pb::TopologyGroup {
        id: 2,
        master: "10.0.2.1:6379".into(),
        replicas: vec![pb::TopologyReplica {
            address: "10.0.2.2:6379".into(),
            datacenter: "east".into(),
        }],
        promoting: false,
        has_replicas: true,
        run_id: String::new(),
        failover_epoch: 0,
        stranded: false,
        own_replicas: None,
        failing_over: false,
        copies: Vec::new(),
        has_auto_acks: Some(true),
        checks_run: true,
        guarded: false,
        write_acks: 0,
        write_acks_timeout_us: 0,
    };
    assert_eq!(topology.groups[1], expected);
    assert_eq!(topology.slots.len(), 1024);
    assert_eq!(topology.epoch, before + 2);
}

#[test]
fn proxies_are_told_how_many_replicas_must_have_a_write() {
    let mut cluster = Cluster::with_groups(2);
    let acks = |cluster: &Cluster| {
        let groups = &cluster.state.topology().groups;
        [0, 1].map(|place: usize| (groups[place].write_acks, groups[place].write_acks_timeout_us))
    };
    cluster.ok(set(&[("write_acks", "2"), ("write_acks_timeout", "300ms")]));
    assert_eq!(acks(&cluster), [(2, 300_000); 2]);
    cluster.ok(write_acks(2, Some(0)));
    assert_eq!(acks(&cluster), [(2, 300_000), (0, 0)]);
    cluster.ok(write_acks(2, None));
    assert_eq!(acks(&cluster), [(2, 300_000); 2]);
}

#[test]
fn proxies_check_the_process_of_a_master_also_in_an_asynchronous_group() {
    let mut cluster = Cluster::with_groups(3);
    cluster.ok(write_acks(2, Some(0)));
    let caches = [(3, true)].into();
    cluster.ok(pb::command::Change::ServersSeen(pb::ServersSeen { caches, ..Default::default() }));
    let checks = cluster.state.topology().groups.iter().map(|group| group.checks_run);
    assert_eq!(Vec::from_iter(checks), [true; 3]);
}

#[test]
fn replicas_serve_reads_if_allowed_and_fully_synced() {
    let mut cluster = Cluster::with_groups(1);
    let replica = address(1, 2);
    assert!(replicas(&cluster).is_empty());
    cluster.ok(reads(1, &address(1, 1), true));
    assert!(replicas(&cluster).is_empty(), "a master is no replica");
    cluster.ok(reads(1, &replica, true));
    assert_eq!(replicas(&cluster), [replica.as_str()]);
    cluster.ok(sync(&replica));
    assert_eq!(replicas(&cluster), [replica.as_str()], "it has what it had while it waits");
    cluster.ok(sync_run(&replica, 1));
    assert!(replicas(&cluster).is_empty());
    cluster.ok(sync_end(&replica, 1, "no route"));
    assert!(replicas(&cluster).is_empty());
    cluster.ok(sync(&replica));
    cluster.ok(sync_run(&replica, 2));
    cluster.ok(sync_end(&replica, 2, ""));
    assert_eq!(replicas(&cluster), [replica.as_str()]);
    cluster.ok(reads(1, &replica, false));
    assert!(replicas(&cluster).is_empty());
}

#[test]
fn no_replica_serves_reads_while_a_master_changes() {
    let mut cluster = Cluster::with_groups(1);
    cluster.ok(reads(1, &address(1, 2), true));
    cluster.ok(reads(1, &address(1, 1), true));
    let begun = cluster.ok(promote(1, &address(1, 3)));
    assert!(replicas(&cluster).is_empty());
    cluster.fence();
    cluster.ok(promote_step(1, begun, pb::PromoteStep::Prepared));
    cluster.ok(promote_step(1, begun, pb::PromoteStep::Finished));
    assert!(replicas(&cluster).is_empty(), "they are told to follow");
    cluster.ok(promote_finish(1, begun, &[]));
    assert_eq!(replicas(&cluster), [address(1, 1), address(1, 2)]);
}

#[test]
fn slots_can_stay_locked_until_the_replicas_follow_the_new_master() {
    let mut cluster = Cluster::with_groups(1);
    cluster.ok(assign(0, 1023, 1));
    let epoch = cluster.ok(promote(1, &address(1, 3)));
    cluster.fence();
    cluster.ok(promote_step(1, epoch, pb::PromoteStep::Prepared));
    let step = pb::PromoteStep::Finished.into();
    let last = pb::GroupPromoteAdvance {
        group: 1,
        epoch,
        step,
        holds_clients: true,
        ..Default::default()
    };
    cluster.ok(pb::command::Change::GroupPromoteAdvance(last));
    assert_eq!(cluster.state.topology().groups[0].master, address(1, 3));
    assert!(cluster.state.topology().slots[0].locked);
    cluster.ok(promote_step(1, epoch, pb::PromoteStep::Released));
    assert!(!cluster.state.topology().slots[0].locked);
}

#[test]
fn a_lost_proxy_may_use_a_master_until_a_later_barrier_or_failover_of_its_group() {
    let proxy =
        pb::Proxy { presence: pb::Presence::Lost.into(), lost_epoch: 7, ..Default::default() };
    let may_use = |proxy: &pb::Proxy, fence_epoch, failover_epoch| {
        let group = pb::Group { fence_epoch, failover_epoch, ..Default::default() };
        codis_state::barrier::may_use(proxy, &group)
    };
    assert_eq!(
        [(7, 7), (8, 0), (0, 8)].map(|it| may_use(&proxy, it.0, it.1)),
        [true, false, false]
    );
    assert!(may_use(&pb::Proxy { lost_epoch: 0, ..proxy }, 8, 8), "its topology is unknown");
}

#[test]
fn proxies_are_told_whether_a_dead_master_is_replaced() {
    let mut cluster = Cluster::with_groups(1);
    let mut rules_after = |change| {
        let mut followed = cluster.state.topology().clone();
        cluster.ok(change);
        let change = codis_state::delta::diff(&followed, cluster.state.topology());
        codis_state::delta::apply(&mut followed, &change).expect("the change fits");
        followed.rules.map(|rules| (rules.script_keys(), rules.manual_failover))
    };
    let refuse = pb::ScriptKeys::Refuse;
    assert_eq!(rules_after(group(2)), Some((refuse, false)));
    assert_eq!(rules_after(set(&[("failover_after", "0")])), Some((refuse, true)));
    let sentinel = pb::SentinelAdd { address: "10.0.9.1:26379".into() };
    assert_eq!(rules_after(pb::command::Change::SentinelAdd(sentinel)), Some((refuse, false)));
}

#[test]
fn a_proxy_follows_the_users_by_their_changes() {
    let mut cluster = Cluster::with_groups(1);
    let edit = |name: &str, rule: &str, connections| {
        let (name, rules) = (name.to_owned(), vec![rule.to_owned()]);
        pb::UserEdit { name, rules, connections, ..Default::default() }
    };
    for (edits, remove, count) in [
        (vec![edit("a", "on", None), edit("b", "+get", None)], vec![], 2),
        (vec![edit("a", "nopass", Some(3))], vec![], 2),
        (vec![], vec!["a".to_owned()], 1),
    ] {
        let mut followed = cluster.state.topology().clone();
        cluster.ok(pb::command::Change::UsersChange(pb::UsersChange { edits, remove }));
        let change = codis_state::delta::diff(&followed, cluster.state.topology());
        codis_state::delta::apply(&mut followed, &change).expect("the change fits");
        assert_eq!((&followed, followed.users.len()), (cluster.state.topology(), count));
    }
}
