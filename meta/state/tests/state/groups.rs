use crate::changes::*;
use crate::cluster::{Cluster, address};
use codis_proto::meta::v1 as pb;
use codis_proto::meta::v1::{RefusalCode as Code, SlotStep};
use pb::command::Change;

#[test]
fn nothing_changes_before_there_is_a_product() {
    let mut cluster = Cluster::bare();
    cluster.refused(Code::NoProduct, group(1));
    cluster.refused(Code::InvalidValue, product("no spaces"));
    assert_eq!(cluster.ok(product("demo")), 0);
    cluster.ok(group(1));
}

#[test]
fn a_product_is_created_once() {
    let mut cluster = Cluster::with_groups(0);
    cluster.ok(product("demo"));
    let sentence = cluster.refused(Code::ProductMismatch, product("other"));
    assert!(sentence.contains("\"demo\"") && sentence.contains("\"other\""), "{sentence}");
}

#[test]
fn a_group_has_a_unique_id_in_range() {
    let mut cluster = Cluster::with_groups(1);
    for id in [0, 10_000] {
        cluster.refused(Code::InvalidValue, group(id));
    }
    let sentence = cluster.refused(Code::GroupExists, group(1));
    assert_eq!(sentence, "group 1 exists already: take another id");
    cluster.ok(group(9999));
}

#[test]
fn a_group_can_be_removed_when_it_is_empty_and_no_slot_needs_it() {
    let mut cluster = Cluster::with_groups(2);
    cluster.refused(Code::GroupUnknown, group_remove(3));
    cluster.refused(Code::GroupNotEmpty, group_remove(2));
    cluster.ok(assign(0, 9, 1));
    let sentence = cluster.refused(Code::GroupInUse, group_remove(1));
    assert!(sentence.contains("holds 10 slots"), "{sentence}");
    cluster.ok(action(0, 0, 2));
    cluster.refused(Code::GroupInUse, group_remove(2));
    cluster.ok(cancel(0, 0));
    for server in [2, 3, 1] {
        cluster.ok(server_remove(2, &address(2, server)));
    }
    cluster.ok(group_remove(2));
    cluster.refused(Code::GroupUnknown, assign(0, 0, 2));
}

#[test]
fn a_server_is_in_one_group_whatever_its_spelling() {
    let mut cluster = Cluster::with_groups(2);
    cluster.refused(Code::AddressTaken, server(2, &address(1, 2)));
    cluster.ok(server(1, "Redis.Example:6379"));
    let sentence = cluster.refused(Code::AddressTaken, server(2, "redis.example:6379"));
    assert!(sentence.contains("already a server of group 1"), "{sentence}");
    cluster.ok(sentinel("10.8.0.1:26379"));
    cluster.refused(Code::AddressTaken, server(1, "10.8.0.1:26379"));
    cluster.refused(Code::InvalidValue, server(1, "10.8.0.1"));
    cluster.refused(Code::GroupUnknown, server(3, "10.8.0.2:6379"));
}

#[test]
fn one_server_is_in_one_group_whatever_names_lead_to_it() {
    let mut cluster = Cluster::with_groups(2);
    cluster.ok(server_in_run(1, "10.8.0.1:7001", "a"));
    let sentence = cluster.refused(Code::ServerTwice, server_in_run(2, "localhost:7001", "a"));
    assert!(sentence.contains("the same server as 10.8.0.1:7001 of group 1"), "{sentence}");
    cluster.refused(Code::ServerTwice, server_in_run(1, "localhost:7001", "a"));
    cluster.ok(server_in_run(2, "localhost:7001", "b"));
    cluster.refused(Code::InvalidValue, server_in_run(2, "10.8.0.2:7001", &"a".repeat(200)));
}

fn found(address: &str, run_id: &str, known_as: &str, keeps_place: bool) -> Change {
    let (address, run_id, known_as) = (address.into(), run_id.into(), known_as.into());
    Change::ServerFound(pb::ServerFound { address, run_id, known_as, keeps_place })
}

#[test]
fn a_record_follows_its_process_to_the_address_of_another_server() {
    let mut cluster = Cluster::with_groups(2);
    let (master, other) = (address(1, 1), address(2, 2));
    cluster.ok(seen(&[(&master, "a"), (&other, "b")]));
    cluster.refused(Code::ServerUnknown, found(&other, "b", &master, true));
    cluster.refused(Code::ServerUnknown, found(&master, "a", &master, true));
    cluster.ok(found(&other, "a", &master, true));
    let servers = [&cluster.group(1).servers[0], &cluster.group(2).servers[1]];
    let shown = servers.map(|it| (&it.address, it.run_id.as_str(), it.restarted));
    assert_eq!(shown, [(&other, "a", false), (&master, "b", false)]);
    cluster.ok(promote(2, &address(2, 3)));
    cluster.refused(Code::PromotionUnderWay, found(&master, "a", &other, true));
}

#[test]
fn a_server_forgets_a_process_that_was_another_ones_even_after_it_has_a_new_one() {
    let mut cluster = Cluster::with_groups(2);
    let (own, other) = (address(1, 2), address(2, 2));
    cluster.ok(seen(&[(&own, "a")]));
    cluster.ok(seen(&[(&own, "b")]));
    cluster.refused(Code::ServerUnknown, found(&other, "a", &own, true));
    for (run_id, left) in [("a", "b"), ("b", "")] {
        cluster.ok(found(&other, run_id, &own, false));
        let server = &cluster.group(1).servers[1];
        assert_eq!((&server.address, &*server.run_id, &*server.former_run_id), (&own, left, ""));
    }
}

#[test]
fn proxies_use_only_an_admitted_process_for_a_master_that_has_lost_its_own() {
    let mut cluster = Cluster::with_groups(1);
    cluster.ok(group(2));
    cluster.ok(server_in_run(2, "alone:6379", "a"));
    let check = |cluster: &Cluster| {
        let group = &cluster.state.topology().groups[1];
        (group.run_id.clone(), group.guarded)
    };
    assert_eq!(check(&cluster), ("a".to_owned(), false));
    cluster.ok(found(&address(1, 1), "a", "alone:6379", false));
    assert_eq!(check(&cluster), (String::new(), true));
    cluster.ok(seen(&[("alone:6379", "b")]));
    assert_eq!(check(&cluster), ("b".to_owned(), false));
}

#[test]
fn nothing_that_could_delete_keys_begins_where_two_addresses_lead_to_one_server() {
    let mut cluster = Cluster::with_groups(3);
    cluster.ok(assign(0, 9, 1));
    cluster.ok(assign(10, 19, 3));
    cluster.ok(action(9, 9, 2));
    cluster.ok(seen(&[(&address(1, 1), "a"), (&address(2, 1), "b")]));
    cluster.ok(sync(&address(2, 3)));
    // A host name now resolves to another server.
    cluster.ok(seen(&[(&address(2, 1), "a"), ("10.8.0.9:1", "a")]));
    for change in [
        promote(1, &address(1, 2)),
        promote(2, &address(2, 2)),
        sync(&address(2, 2)),
        sync_run(&address(2, 3), cluster.group(2).servers[2].sync.expect("it waits").order),
        assign(20, 29, 2),
        action(0, 0, 2),
        action(0, 0, 3),
        planned(&[(10, 3, 1)]),
        step(&[9], SlotStep::Copy, 0, ""),
    ] {
        let sentence = cluster.refused(Code::ServerTwice, change);
        assert!(sentence.contains(&address(1, 1)) && sentence.contains(&address(2, 1)));
    }
    // Other groups are not affected, and these continue once the name is correct again.
    cluster.ok(promote(3, &address(3, 2)));
    cluster.ok(seen(&[(&address(2, 1), "c")]));
    cluster.prepare(&[9]);
}

#[test]
fn the_first_server_is_the_master_and_the_order_is_kept() {
    let mut cluster = Cluster::with_groups(1);
    cluster.ok(server_remove(1, &address(1, 2)));
    cluster.ok(server(1, &address(1, 2)));
    let order: Vec<_> = cluster.group(1).servers.iter().map(|one| one.address.clone()).collect();
    assert_eq!(order, [address(1, 1), address(1, 3), address(1, 2)]);
}

#[test]
fn a_master_leaves_last_and_only_when_no_slot_needs_it() {
    let mut cluster = Cluster::with_groups(1);
    cluster.refused(Code::ServerUnknown, server_remove(1, "10.8.0.1:6379"));
    cluster.refused(Code::ServerIsMaster, server_remove(1, &address(1, 1)));
    cluster.ok(assign(0, 0, 1));
    cluster.ok(server_remove(1, &address(1, 2)));
    cluster.ok(server_remove(1, &address(1, 3)));
    cluster.refused(Code::GroupInUse, server_remove(1, &address(1, 1)));
    cluster.ok(offline(0, 0));
    cluster.ok(server_remove(1, &address(1, 1)));
}

#[test]
fn a_group_has_a_maximum_number_of_servers() {
    let mut cluster = Cluster::with_groups(1);
    for number in 4..=64 {
        cluster.ok(server(1, &address(1, number)));
    }
    cluster.refused(Code::LimitReached, server(1, &address(1, 65)));
}

#[test]
fn sentinels_come_and_go() {
    let mut cluster = Cluster::with_groups(1);
    cluster.ok(sentinel("10.8.0.1:26379"));
    cluster.refused(Code::AddressTaken, sentinel("10.8.0.1:26379"));
    cluster.refused(Code::AddressTaken, sentinel(&address(1, 1)));
    cluster.refused(Code::SentinelUnknown, sentinel_remove("10.8.0.2:26379"));
    cluster.ok(sentinel_remove("10.8.0.1:26379"));
    assert!(cluster.state.data().sentinels.is_empty());
    for number in 0..64 {
        cluster.ok(sentinel(&format!("10.8.1.{number}:26379")));
    }
    cluster.refused(Code::LimitReached, sentinel("10.8.0.1:26379"));
}

#[test]
fn settings_are_set_together_or_not_at_all() {
    let mut cluster = Cluster::with_groups(0);
    cluster.refused(
        Code::SettingInvalid,
        set(&[("barrier_deadline", "1s"), ("migration_parallel_slots", "0")]),
    );
    cluster.refused(Code::SettingUnknown, set(&[("barrier_deadline", "1s"), ("colour", "red")]));
    assert!(cluster.state.data().settings.is_empty());
    cluster.ok(set(&[("barrier_deadline", "1000ms"), ("sentinel_quorum", "3")]));
    assert_eq!(cluster.state.data().settings["barrier_deadline"], "1s");
    cluster.ok(set(&[("barrier_deadline", ""), ("sentinel_quorum", "2")]));
    assert!(cluster.state.data().settings.is_empty(), "defaults are not kept");
}
