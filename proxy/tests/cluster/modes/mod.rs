//! Clients in cluster mode and in Sentinel mode, while proxies come and go.

mod maintenance;
mod nodes;
mod original_cluster;
mod original_sentinel;

use crate::bed::{Bed, SHARDS};
use codis_dataplane::clients::shard_of;
use codis_dataplane::cluster_slots::Share;
use codis_testbed::{Client, Orphan, Proxy, ProxyOptions, Value, eventually, free_port};

/// A proxy that is told to stop then serves until the test ends.
const LONG_DRAIN: &str = "drain_time = \"10m\"";

/// The page with the table of differences from the originals.
const MANUAL: &str = include_str!("../../../../docs/using/client-modes.md");

/// A proxy with its further ports.
struct Node {
    proxy: Proxy,
    cluster: u16,
    sentinel: u16,
}

fn connect(port: u16) -> Client {
    Client::connect(("127.0.0.1", port))
}

/// At least one connection to each shard of a proxy. A new one goes to the shard that has the
/// fewest, so several in a row may go to the same.
fn connect_to_all_shards(port: u16) -> Vec<Client> {
    let (mut clients, mut reached) = (Vec::new(), [false; SHARDS]);
    while reached.contains(&false) {
        let mut client = connect(port);
        reached[shard_of(client.run("CLIENT ID").integer() as u64, SHARDS)] = true;
        clients.push(client);
    }
    clients
}

/// The ports in CLUSTER SLOTS, once all shards show the same. Each takes a new view by itself.
fn masters(port: u16) -> Vec<u16> {
    let mut lists = Vec::new();
    eventually("its shards show the same nodes", || {
        lists = connect_to_all_shards(port).into_iter().map(listed).collect();
        lists.dedup();
        lists.len() == 1
    });
    lists.remove(0)
}

fn listed(mut client: Client) -> Vec<u16> {
    let slots = client.run("CLUSTER SLOTS");
    slots.items().iter().map(|range| range.items()[2].items()[1].integer() as u16).collect()
}

fn await_masters(nodes: &[Node]) {
    let ports: Vec<u16> = nodes.iter().map(|node| node.cluster).collect();
    eventually("all show the same nodes", || ports.iter().all(|port| masters(*port) == ports));
}

/// Whether the table of differences has a row about this.
fn is_in_table(subject: &str) -> bool {
    let table = MANUAL.split_once("## Differences from the originals").expect("a section").1;
    let mut subjects = table.lines().filter_map(|row| row.strip_prefix("| ")?.split(" | ").next());
    subjects.any(|cell| cell.contains(subject))
}

/// The name and the port of the master that a Sentinel names.
fn master(sentinel: u16) -> (String, u16) {
    let masters = connect(sentinel).run("SENTINEL MASTERS");
    let fields = masters.items()[0].items();
    (fields[1].text(), fields[5].text().parse().expect("a port"))
}

/// Starts another proxy with further ports, and waits until all know it.
fn join(bed: &Bed, nodes: &mut Vec<Node>, settings: &str) {
    join_with(bed.proxy_options().set(settings), nodes);
}

fn join_with(options: ProxyOptions, nodes: &mut Vec<Node>) {
    let (cluster, sentinel) = (free_port(), free_port());
    let options = options
        .set(&format!("proxy_cluster_addr = \"127.0.0.1:{cluster}\""))
        .set(&format!("proxy_sentinel_addr = \"127.0.0.1:{sentinel}\""));
    nodes.push(Node { proxy: Proxy::start(&options), cluster, sentinel });
    await_masters(nodes);
}

/// Lets a proxy stop, and waits until it has left the list. It goes on serving.
fn leave(nodes: &mut Vec<Node>, place: usize) -> Node {
    let node = nodes.remove(place);
    node.proxy.process().terminate();
    await_masters(nodes);
    eventually("it knows that it has left", || !masters(node.cluster).contains(&node.cluster));
    node
}

/// A product whose proxies all have further ports, the oldest first.
fn start(count: usize) -> (Bed, Vec<Node>) {
    start_with(count, LONG_DRAIN)
}

fn start_with(count: usize, settings: &str) -> (Bed, Vec<Node>) {
    let (bed, mut nodes) = (Bed::without_proxies(), Vec::new());
    (0..count).for_each(|_| join(&bed, &mut nodes, settings));
    let named = |node: &Node| master(node.sentinel).1;
    eventually("the oldest is named", || {
        nodes.iter().all(|node| named(node) == nodes[0].proxy.port())
    });
    (bed, nodes)
}

/// The place of the node that owns a key, among `count` nodes.
fn owner(key: &str, count: usize) -> usize {
    (0..count).find(|place| Share::of(*place, count).has_key(key.as_bytes())).expect("an owner")
}

/// All pages of a SCAN with these options, sorted.
fn scan(client: &mut Client, options: &str) -> Value {
    let (mut cursor, mut keys) = ("0".to_owned(), Vec::new());
    loop {
        let page = client.run(&format!("SCAN {cursor} {options}"));
        keys.extend_from_slice(page.items()[1].items());
        cursor = page.items()[0].text();
        if cursor == "0" {
            return Value::Array(keys).sorted();
        }
    }
}

#[test]
fn a_dead_proxy_leaves_the_view_even_while_the_metadata_group_is_down() {
    let (mut bed, mut nodes) = start(4);
    nodes[0].proxy.process_mut().kill();
    await_masters(&nodes[1..]);
    bed.group.members[0].kill();
    nodes[1].proxy.process_mut().kill();
    await_masters(&nodes[2..]);
    assert_eq!(master(nodes[3].sentinel).1, nodes[2].proxy.port());
    bed.group.members[0].restart();
    nodes[0].proxy.restart();
    let returned = nodes.remove(0);
    nodes.push(returned);
    await_masters(&nodes[1..]);
}

#[test]
fn a_restart_hands_over_the_further_ports_and_changes_no_view() {
    let (_bed, mut nodes) = start(2);
    nodes[0].proxy.process().replace();
    assert!(nodes[0].proxy.process_mut().wait().success());
    let _successor = Orphan::new(nodes[0].proxy.process_id().expect("the new process answers"));
    await_masters(&nodes);
    for node in &nodes {
        assert_eq!(master(node.sentinel).1, nodes[0].proxy.port());
    }
}
