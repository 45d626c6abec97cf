//! A topology that is restored from a file which is older than the servers.

use super::*;
use codis_testbed::Proxy;

/// Backs up the topology of two groups, makes changes, and loses the metadata group. The proxy is
/// stopped. Returns what the restore has printed.
fn restored(changes: impl FnOnce(&Cluster, &mut Vec<Redis>)) -> (Cluster, Vec<Redis>, String) {
    let (mut cluster, mut servers) = (start(1), servers(2));
    cluster.admin.run(&format!("create {} --replicas 0 --confirm", listed(&servers)));
    eventually("the proxy serves", || cluster.proxies[0].client().run("DBSIZE").error().is_none());
    fill(&cluster);
    let file = cluster.proxies[0].folder().join("backup").display().to_string();
    cluster.admin.run(&format!("meta backup {file}"));
    changes(&cluster, &mut servers);
    let epoch = json(&cluster.admin, "slots list")["epoch"].clone();
    eventually("the proxy has saved the topology", || {
        json(&cluster.admin, "proxy list")["proxies"][0]["model"]["acked_epoch"] == epoch
    });
    cluster.proxies[0].process_mut().kill();
    let member = &mut cluster.group.members[0];
    member.kill();
    std::fs::remove_dir_all(member.data_dir()).expect("it has data");
    member.restart();
    eventually("the new group has a product", || {
        cluster.admin.try_run("slots list").code == Some(0)
    });
    let mut said = String::new();
    eventually("it is restored", || {
        let ran = cluster.admin.try_run(&format!("meta restore {file} --confirm"));
        said = ran.out;
        ran.code == Some(0)
    });
    (cluster, servers, said)
}

fn assert_served(cluster: &mut Cluster) {
    cluster.proxies[0].restart();
    assert_filled(cluster);
    await_health(&cluster.admin);
}

#[test]
fn a_proxy_brings_back_the_groups_rules_and_moves_that_the_file_lacks() {
    let (mut cluster, _servers, said) = restored(|cluster, servers| {
        servers.push(Redis::start());
        let admin = &cluster.admin;
        admin.run("group create --gid 3");
        admin.run(&format!("group add --gid 3 --addr {}", servers[2].address()));
        admin.run("placement add --keys stock:1* --tag one");
        admin.run("slots migrate --beg 0 --end 255 --gid 3 --wait --confirm");
    });
    assert!(said.contains("1024 slots are offline"), "{said}");
    problem(&cluster.admin, "TopologyOutdated");
    assert!(cluster.admin.refused("slots rebalance --confirm").contains("in doubt"));
    assert_served(&mut cluster);
    assert_eq!(slots(&cluster.admin), [256, 256, 512]);
}

#[test]
fn without_a_proxys_topology_slots_go_to_the_groups_that_have_their_keys() {
    let (mut cluster, _servers, _) = restored(|cluster, servers| {
        cluster.admin.run("slots migrate --beg 0 --end 255 --gid 2 --wait --confirm");
        let count = |server: &Redis| server.client().run("KEYS stock:*").items().len();
        eventually("no copies are left", || servers.iter().map(count).sum::<usize>() == stock());
    });
    cluster.proxies.clear();
    let new = Proxy::launch(&cluster.proxy_options(Path::new(PROXY)).shards(1));
    eventually("it listens", || std::net::TcpStream::connect(new.address()).is_ok());
    assert!(new.client().run("GET stock:1").error().is_some(), "it must not read as missing");
    cluster.proxies.push(new);
    let said = cluster.admin.refused("slots recover --confirm");
    assert!(said.contains("stay in doubt"), "some slots have no keys: {said}");
    assert_filled(&cluster);
    cluster.admin.run("slots recover --empty --confirm");
    assert_eq!(slots(&cluster.admin).iter().sum::<u64>(), 1024);
}

#[test]
fn a_file_that_is_up_to_date_serves_each_group_when_its_master_has_answered() {
    let (mut cluster, servers, said) = restored(|_, servers| servers[1].process().freeze());
    assert!(said.contains("512 slots are offline until the master"), "{said}");
    servers[1].process().thaw();
    eventually("all slots are assigned", || slots(&cluster.admin) == [512, 512]);
    assert_served(&mut cluster);
}
