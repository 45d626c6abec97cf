//! What a node does beyond Redis Cluster: for clients with an old view, and on shared servers.

use super::{
    LONG_DRAIN, Node, await_masters, connect, join, join_with, leave, masters, owner, scan, start,
};
use crate::bed::{Bed, PROXY};
use crate::members::leader;
use codis_testbed::{
    Client, ProxyOptions, Relay, Value, converges, encode, eventually, free_port, sized,
};
use std::collections::BTreeSet;
use std::path::Path;
use std::thread;
use std::time::Duration;

fn clients(nodes: &[Node]) -> Vec<Client> {
    nodes.iter().map(|node| connect(node.cluster)).collect()
}

/// Stores this many keys through the ordinary port, and returns them.
fn fill(client: &mut Client, count: usize) -> Vec<String> {
    let keys: Vec<String> = (0..count).map(|number| format!("key:{number}")).collect();
    for some in keys.chunks(1000) {
        let pairs = some.iter().flat_map(|key| [key.as_str(), "v"]);
        assert_eq!(client.call(&Vec::from_iter(["MSET"].into_iter().chain(pairs))), Value::ok());
    }
    keys
}

/// A hash tag that the node at `place` has among `count` nodes, for each pair.
fn tag_at(places: &[(usize, usize)]) -> String {
    let fits = |tag: &String| places.iter().all(|(place, count)| owner(tag, *count) == *place);
    (0..).map(|number| format!("{{{number}}}")).find(fits).expect("there is one")
}

fn await_persisted(node: &Node, address: &str) {
    eventually("it has persisted the list", || {
        let bytes = std::fs::read(node.proxy.folder().join("data/proxies")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).contains(address)
    });
}

fn fails_with(reply: &Value, start: &str) -> bool {
    reply.error().is_some_and(|text| text.starts_with(start))
}

#[test]
fn only_a_request_that_comes_alone_begins_the_redirects_for_its_slot() {
    let (_bed, nodes) = start(2);
    let moved = Some(format!("MOVED 12182 127.0.0.1:{}", nodes[1].cluster));
    eventually("it redirects", || connect(nodes[0].cluster).run("GET foo").error() == moved);
    let mut client = connect(nodes[0].cluster);
    assert_eq!(client.pipeline(&["SET foo 1", "GET foo"]), [Value::ok(), Value::bulk("1")]);
    for line in ["MULTI", "INCR foo"] {
        assert_eq!(client.run(line).error(), None, "a transaction is served");
    }
    assert_eq!(client.run("EXEC").items(), [Value::Integer(2)]);
    eventually("its shard redirects", || client.run("GET foo").error() == moved);
    let other = format!("GET {}", tag_at(&[(1, 2)]));
    let replies = client.pipeline(&["INCR foo", &other]);
    assert_eq!((replies[0].error(), replies[1].is_null()), (moved, true));
    assert_eq!(nodes[0].proxy.client().run("GET foo").text(), "2");
}

#[test]
fn a_client_with_an_old_view_is_told_before_it_gets_a_part_of_the_keys() {
    let (bed, mut nodes) = start(2);
    let keys = fill(&mut nodes[0].proxy.client(), 300);
    let lost = tag_at(&[(0, 2), (1, 3)]);
    let first = nodes[0].cluster;
    let [mut lister, mut flusher, mut by_tag, mut busy, mut informed, mut scanner] =
        [first; 6].map(connect);
    let cursor = scanner.run("SCAN 0").items()[0].text();
    assert!(cursor.parse::<u64>().is_ok_and(|number| number < 1 << 53));
    for client in [&mut lister, &mut flusher, &mut by_tag, &mut busy, &mut informed] {
        client.run("PING");
    }
    join(&bed, &mut nodes, LONG_DRAIN);

    assert!(fails_with(&flusher.run("FLUSHDB"), "CLUSTERDOWN the nodes have changed"));
    assert!(fails_with(&lister.run("KEYS *"), "CLUSTERDOWN the nodes have changed"));
    let own = keys.iter().filter(|key| owner(key, 3) == 0).count();
    assert_eq!(lister.run("KEYS *").items().len(), own, "it is told once");
    let redirect = by_tag.run(&format!("SCAN 0 MATCH {lost}*"));
    assert!(redirect.error().is_some_and(|it| it.ends_with(&format!(":{}", nodes[1].cluster))));
    assert!(fails_with(
        &scanner.run(&format!("SCAN {cursor}")),
        "CLUSTERDOWN the nodes have changed"
    ));

    informed.run("CLUSTER SLOTS");
    eventually("it redirects", || fails_with(&busy.run(&format!("GET {lost}")), "MOVED"));
    keys.iter().filter(|key| owner(key, 3) == 0).for_each(|key| drop(busy.call(&["GET", key])));
    for client in [&mut informed, &mut busy] {
        assert_eq!(client.run("DBSIZE").integer(), own as i64, "it knows");
    }

    // Whoever knows the nodes that are left needs no error.
    let mut all = clients(&nodes);
    all.iter_mut().for_each(|client| drop(client.run("PING")));
    let _old = leave(&mut nodes, 0);
    assert_eq!(all.iter_mut().map(|it| scan(it, "").items().len()).sum::<usize>(), keys.len());
}

#[test]
fn a_client_that_cannot_follow_a_redirect_to_a_new_node_gets_one_to_its_own() {
    let (bed, mut nodes) = start(1);
    let named = |library: &str, port: u16| {
        let mut client = connect(port);
        client.call(&["CLIENT", "SETINFO", "LIB-NAME", library]);
        client
    };
    let first = nodes[0].cluster;
    let [mut php, mut python] = ["", "redis-py"].map(|library| named(library, first));
    join(&bed, &mut nodes, LONG_DRAIN);
    let [own, new] = [0, 1].map(|it| format!("MOVED 12182 127.0.0.1:{}", nodes[it].cluster));
    let first_redirect = |client: &mut Client| {
        let mut error = None;
        eventually("it redirects", || {
            error = client.run("GET foo").error();
            error.is_some()
        });
        error.expect("there is one")
    };
    assert_eq!(first_redirect(&mut python), new);
    assert_eq!(first_redirect(&mut connect(first)), new);
    assert!(fails_with(&python.run("KEYS {foo}*"), "CLUSTERDOWN"));
    for client in [&mut php, &mut named("Lettuce(spring)", first)] {
        assert_eq!(first_redirect(client), own);
        // On a slow machine, the next hint may be due.
        eventually("it is served", || client.run("GET foo").is_null());
    }
    for _ in 0..2 {
        eventually("it is served", || php.run("GET foo").is_null());
        assert!(fails_with(&php.run("DBSIZE"), "CLUSTERDOWN"), "it still lacks a node");
    }
}

#[test]
fn the_oldest_node_stands_in_for_new_ones_to_a_library_that_would_not_learn_from_an_error() {
    let (bed, mut nodes) = start(2);
    let keys = fill(&mut nodes[0].proxy.client(), 300);
    let [mut idle, mut busy] = ["ioredis", "GlidePy"].map(|library| {
        let mut clients = clients(&nodes);
        clients
            .iter_mut()
            .for_each(|it| drop(it.call(&["CLIENT", "SETINFO", "LIB-NAME", library])));
        clients
    });
    join(&bed, &mut nodes, LONG_DRAIN);
    let mut sum = |count: &dyn Fn(&mut Client) -> usize| idle.iter_mut().map(count).sum::<usize>();
    assert_eq!(sum(&|it| it.run("DBSIZE").integer() as usize), 300);
    assert_eq!(sum(&|it| it.run("KEYS *").items().len()), 300);
    assert_eq!(sum(&|it| scan(it, "").items().len()), 300);

    let own: Vec<&String> = keys.iter().filter(|key| owner(key, 3) == 0).collect();
    eventually("a client that uses keys knows the new node", || {
        own.iter().for_each(|key| drop(busy[0].call(&["GET", key])));
        busy[0].run("DBSIZE").integer() == own.len() as i64
    });

    // The client has dropped a node that restarts, and does not know that it is back.
    let mut restarted = nodes.remove(0);
    restarted.proxy.process_mut().kill();
    await_masters(&nodes);
    restarted.proxy.restart();
    nodes.push(restarted);
    await_masters(&nodes);
    assert!(fails_with(&idle[1].run("FLUSHALL"), "CLUSTERDOWN a node has failed"));
    assert_eq!(idle[1].run("FLUSHALL"), Value::ok());
    assert_eq!(nodes[0].proxy.client().run("DBSIZE").integer(), 0);
}

#[test]
fn a_proxy_that_starts_without_a_leader_has_its_former_slots() {
    let (mut bed, mut nodes) = start(3);
    fill(&mut nodes[0].proxy.client(), 300);
    await_persisted(&nodes[1], &format!(":{}", nodes[2].cluster));
    bed.group.members[0].kill();
    nodes[1].proxy.process_mut().kill();
    eventually("it is missed", || masters(nodes[0].cluster).len() == 2);
    let mut old = connect(nodes[0].cluster);
    old.run("PING");
    nodes[1].proxy.restart();
    await_masters(&nodes);
    assert_eq!(clients(&nodes).iter_mut().map(|it| it.run("DBSIZE").integer()).sum::<i64>(), 300);
    assert!(fails_with(&old.run("DBSIZE"), "CLUSTERDOWN"));
    eventually("it redirects", || fails_with(&old.run("GET foo"), "MOVED"));
}

#[test]
fn a_flush_fails_if_its_node_gets_other_slots_meanwhile() {
    let (bed, mut nodes) = start(2);
    fill(&mut nodes[0].proxy.client(), 100);
    let mut server = bed.servers[0][0].client();
    if server.run("CLIENT PAUSE 60000 WRITE").error().is_some() {
        return codis_testbed::not_applicable("the server cannot pause writes");
    }
    let mut client = connect(nodes[0].cluster);
    client.send("FLUSHDB\r\n");
    eventually("it deletes", || server.run("CLIENT LIST").text().contains(" cmd=del "));
    let _old = leave(&mut nodes, 1);
    server.run("CLIENT UNPAUSE");
    assert!(fails_with(&client.read(), "CLUSTERDOWN the nodes have changed during this flush"));
}

#[test]
fn a_node_that_has_got_the_keys_of_a_failed_one_tells_a_client_before_it_flushes_them() {
    let (_bed, mut nodes) = start(4);
    let (first, mut data) = (nodes[0].cluster, nodes[0].proxy.client());
    let [mut old, mut knowing, mut in_multi] = [first; 3].map(connect);
    for client in [&mut old, &mut knowing, &mut in_multi] {
        client.run("PING");
    }
    let _old = leave(&mut nodes, 3);
    assert_eq!(old.run("FLUSHALL"), Value::ok(), "a stop is planned");

    let keys = fill(&mut data, 300);
    let is_told = |client: &mut Client| fails_with(&client.run("FLUSHALL"), "CLUSTERDOWN a node");
    nodes[2].proxy.process_mut().kill();
    await_masters(&nodes[..2]);
    let foreign = format!("GET {}", tag_at(&[(1, 2)]));
    eventually("it redirects", || fails_with(&knowing.run(&foreign), "MOVED"));
    for key in keys.iter().filter(|key| owner(key, 3) == 0) {
        assert_eq!(old.run(&format!("GET {key}")).text(), "v");
    }
    assert!(is_told(&mut old), "keys that the node had before prove nothing");
    assert_eq!(data.run("DBSIZE").integer(), 300);
    for client in [&mut old, &mut knowing, &mut connect(first)] {
        assert_eq!(client.run("FLUSHALL"), Value::ok());
    }
    let others = keys.iter().filter(|key| owner(key, 2) == 1).count() as i64;
    assert_eq!(data.run("DBSIZE").integer(), others);

    nodes[1].proxy.process().freeze();
    await_masters(&nodes[..1]);
    let replies = in_multi.pipeline(&["MULTI", "FLUSHDB", "EXEC"]);
    assert!(fails_with(&replies[1], "CLUSTERDOWN") && fails_with(&replies[2], "EXECABORT"));
    assert!(is_told(&mut old));
    assert_eq!(data.run("DBSIZE").integer(), others);

    // It comes back at another place.
    nodes[1].proxy.process().thaw();
    await_masters(&nodes[..2]);
    nodes[0].proxy.process().freeze();
    await_masters(&nodes[1..2]);
    nodes[0].proxy.process().thaw();
    nodes.swap(0, 1);
    await_masters(&nodes[..2]);
    assert!(is_told(&mut old));
    assert_eq!(knowing.pipeline(&["CLUSTER SLOTS", "FLUSHALL"])[1], Value::ok());
    assert_eq!(data.run("DBSIZE").integer(), 0);
}

#[test]
fn a_proxy_that_is_cut_off_from_the_leader_shows_the_same_nodes_as_the_others() {
    let (bed, mut nodes) = (Bed::without_proxies(), Vec::new());
    let relay = Relay::to(bed.group.members[0].address());
    join_with(ProxyOptions::following(Path::new(PROXY), &[relay.address()]), &mut nodes);
    join(&bed, &mut nodes, LONG_DRAIN);
    fill(&mut nodes[1].proxy.client(), 300);
    let mut cut = nodes.remove(0);
    await_persisted(&cut, nodes[0].proxy.admin_address());
    relay.set_refuse(true);
    // A new process knows no other address of the group.
    cut.proxy.process_mut().kill();
    await_masters(&nodes);
    cut.proxy.restart();
    eventually("it has no slots", || masters(cut.cluster) == [nodes[0].cluster]);
    join(&bed, &mut nodes, LONG_DRAIN);
    eventually("it shows the new node", || masters(cut.cluster) == masters(nodes[0].cluster));
    let mut client = connect(cut.cluster);
    assert_eq!(client.run("FLUSHALL"), Value::ok());
    assert_eq!(client.run("DBSIZE").integer(), 0);
    assert_eq!(client.run("GET key:1").text(), "v");
    assert_eq!(nodes[0].proxy.client().run("DBSIZE").integer(), 300);
    assert_eq!(nodes[0].proxy.admin("/api/proxy/peers/another").status, 403);

    relay.set_refuse(false);
    nodes.push(cut);
    await_masters(&nodes);
}

#[test]
fn status_names_a_proxy_that_the_others_could_not_ask_for_the_nodes() {
    let (bed, mut nodes) = start(1);
    let (port, admin) = (free_port(), free_port());
    let firewall = Relay::to(&format!("127.0.0.1:{admin}"));
    firewall.set_refuse(true);
    let mut options = bed.proxy_options();
    options.ports = Some((port, admin));
    options.args.push(format!("--host-admin={}", firewall.address()));
    join_with(options, &mut nodes);
    let problem = format!(
        "{} cannot reach the admin ports of other proxies at {}.",
        nodes[0].proxy.address(),
        firewall.address()
    );
    eventually("it is named", || bed.admin.run("--json status").contains(&problem));
    bed.admin.run("risk acknowledge --code AdminPortsUnreached");
    assert!(!bed.admin.run("--json status").contains(&problem));
    bed.admin.run("risk acknowledge --code AdminPortsUnreached --undo");
    assert!(bed.admin.run("--json status").contains(&problem));
    firewall.set_refuse(false);
    eventually("it is over", || !bed.admin.run("--json status").contains("AdminPortsUnreached"));
}

#[test]
fn a_subscriber_that_would_miss_keyspace_notifications_is_disconnected() {
    let (bed, mut nodes) = start(2);
    let (kept, lost) = (tag_at(&[(0, 3)]), tag_at(&[(0, 2), (1, 3)]));
    let listen = |port: u16, line: &str| {
        let mut client = connect(port);
        client.run(line);
        client
    };
    let (first, events) = (nodes[0].cluster, "SUBSCRIBE __keyevent@0__:expired");
    let deprived =
        [listen(first, events), listen(first, &format!("PSUBSCRIBE __keyspace@*__:{lost}*"))];
    let mut others = vec![
        listen(first, &format!("SUBSCRIBE __keyspace@0__:{kept}")),
        listen(first, &format!("PSUBSCRIBE __keyspace@0__:{kept}*")),
        listen(first, &format!("SUBSCRIBE {lost}")),
        listen(nodes[0].proxy.port(), events),
    ];
    let mut everything = listen(first, "PSUBSCRIBE *");
    join(&bed, &mut nodes, LONG_DRAIN);
    assert!(deprived.into_iter().all(|mut client| client.is_closed()));
    assert_eq!(everything.run("PING").items()[0].text(), "pong", "it has missed nothing yet");
    let set = format!("SET {lost} 1");
    nodes[0].proxy.client().pipeline(&["CONFIG SET notify-keyspace-events E$", &set]);
    assert!(everything.is_closed());
    others.push(listen(nodes[2].cluster, events));
    let _old = leave(&mut nodes, 1);
    for client in &mut others {
        assert_eq!(client.run("PING").items()[0].text(), "pong");
    }
}

#[test]
fn a_flush_removes_the_keys_of_its_node_and_no_others_while_slots_move() {
    let (bed, nodes) = start(2);
    let mut data = nodes[0].proxy.client();
    for round in 0..sized(1, 6) {
        let keys = fill(&mut data, sized(10_500, 200_000));
        // That is too many to count. The total is exact once the old copies of a move are gone.
        converges("each node has half of the keys", || {
            let is_half = |it: &mut Client| it.run("DBSIZE").integer() == keys.len() as i64 / 2;
            clients(&nodes).iter_mut().all(is_half)
        });
        // A proxy that a busy machine has starved for seconds returns at the end of the list.
        let port = nodes[round % 2].cluster;
        let place = masters(port).iter().position(|it| *it == port).expect("it is listed");
        println!("round {round}: the node is at place {place}");
        let mut flushed = connect(port);
        let line =
            format!("slots migrate --beg 0 --end 300 --gid {} --confirm --wait", 2 - round % 2);
        thread::scope(|scope| {
            scope.spawn(|| bed.admin.run(&line));
            thread::sleep(Duration::from_millis(100 * round as u64));
            assert_eq!(flushed.run(["FLUSHALL", "FLUSHDB ASYNC"][round % 2]), Value::ok());
        });
        let left: BTreeSet<String> = data.run("KEYS *").items().iter().map(Value::text).collect();
        let (own, others): (Vec<_>, Vec<_>) = keys.iter().partition(|key| owner(key, 2) == place);
        let kept =
            [&own, &others].map(|keys| keys.iter().filter(|key| left.contains(**key)).count());
        assert_eq!(kept, [0, others.len()], "in round {round}, of {} keys", own.len());
    }
    assert_eq!(bed.servers[0][0].client().run("EXISTS __codis_tick__").integer(), 1);
}

#[test]
#[ignore = "runs in make test-full"]
fn a_leader_that_was_paused_and_its_successor_keep_the_nodes_and_their_order() {
    for members in [1, 3] {
        let (bed, mut nodes) = (Bed::of_members(members), Vec::new());
        (0..3).for_each(|_| join(&bed, &mut nodes, ""));
        let changes = || {
            let of =
                |node: &Node| node.proxy.process().printed().matches("port have changed").count();
            Vec::from_iter(nodes.iter().map(of))
        };
        let (before, leader) = (changes(), bed.group.members[leader(&bed.admin) - 1].process());
        leader.freeze();
        thread::sleep(Duration::from_secs(9));
        leader.thaw();
        // By then there is a list again.
        thread::sleep(Duration::from_secs(5));
        await_masters(&nodes);
        assert_eq!(changes(), before, "with {members} members");
    }
}

#[test]
fn a_change_of_functions_may_come_to_all_nodes_at_once_and_many_times() {
    let (_bed, nodes) = start(3);
    let mut clients = clients(&nodes);
    if clients[0].run("FUNCTION LIST").error().is_some() {
        return codis_testbed::not_applicable("the server has no functions");
    }
    let library = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";
    for _ in 0..sized(3, 60) {
        for (request, reply) in [
            (["FUNCTION", "LOAD", library], Value::bulk("lib")),
            (["FUNCTION", "DELETE", "lib"], Value::ok()),
        ] {
            clients.iter_mut().for_each(|client| client.send(encode(&request)));
            assert_eq!(Vec::from_iter(clients.iter_mut().map(Client::read)), vec![reply; 3]);
        }
    }
}

#[test]
fn a_shard_subscription_ends_with_its_slot_if_the_library_subscribes_again() {
    let (bed, mut nodes) = start(1);
    let mut names = (0..).map(|number| format!("c{number}"));
    let [kept, moved] = [0, 1].map(|node| names.find(|it| owner(it, 2) == node).expect("a name"));
    let [mut following, mut closed, mut staying] =
        ["GlidePy", "ioredis", "redis-py"].map(|library| {
            let mut client = connect(nodes[0].cluster);
            assert_eq!(client.run(&format!("CLIENT SETINFO LIB-NAME {library}")), Value::ok());
            client.pipeline(&[&format!("SSUBSCRIBE {kept}"), &format!("SSUBSCRIBE {moved}")]);
            client
        });
    join(&bed, &mut nodes, LONG_DRAIN);
    let next =
        |client: &mut Client| Vec::from_iter(client.read().items()[..2].iter().map(Value::text));
    assert_eq!(next(&mut following), ["sunsubscribe", &moved]);
    assert!(closed.is_closed());
    for channel in [&moved, &kept] {
        nodes[1].proxy.client().run(&format!("SPUBLISH {channel} m"));
        assert_eq!(next(&mut staying), ["smessage", channel]);
    }
    assert_eq!(next(&mut following), ["smessage", &kept]);
}
