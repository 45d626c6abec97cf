//! `create`, `scale`, `apply` and `export`.

use super::*;
use crate::bed::info;
use codis_testbed::RedisOptions;
use tempfile::TempDir;

#[test]
fn one_command_makes_a_product_that_grows_and_shrinks_and_no_client_notices() {
    let (cluster, mut servers) = (start(1), servers(6));
    let admin = &cluster.admin;
    let zones = ["east", "east", "west", "west"].into_iter().zip(&servers);
    let zoned: Vec<_> = zones.map(|(zone, it)| format!("{}={zone}", it.address())).collect();
    let create = format!("create {} --replicas 1", zoned.join(" "));
    let plan = admin.run(&format!("{create} --dry-run"));
    assert!(plan.contains("share a host") && !plan.contains("share a zone"), "{plan}");
    assert!(admin.refused(&create).contains("--confirm"));
    assert_eq!(groups(admin), []);
    admin.run(&format!("{create} --confirm"));
    assert_eq!(slots(admin), [512, 512]);
    for (_, group) in groups(admin) {
        let places = group.iter().filter_map(|it| servers.iter().position(|s| s.address() == *it));
        let places: Vec<usize> = places.collect();
        assert_ne!(places[0] / 2, places[1] / 2, "a group has both zones");
        assert_eq!(info(&servers[places[1]], "master_link_status"), "up");
    }
    await_health(admin);
    assert!(admin.run(&format!("{create} --confirm")).contains("nothing to do"));

    fill(&cluster);
    let traffic = traffic(&cluster);
    let add = format!("scale --add {} --confirm --wait", listed(&servers[4..]));
    assert!(admin.run(&add).contains("done: 3 groups with 1 replica each"));
    assert_eq!(slots(admin), [341, 341, 342]);
    for repeated in [add, format!("{create} --confirm")] {
        assert!(admin.run(&repeated).contains("nothing to do"), "{repeated}");
    }
    admin.run("scale --groups 2 --confirm");
    assert_eq!(slots(admin), [512, 512]);
    for freed in &mut servers[4..] {
        assert_eq!(info(freed, "role"), "master");
        assert_eq!(freed.client().run("DBSIZE"), Value::Integer(0));
        freed.kill();
    }
    traffic.stop();
    assert_filled(&cluster);
    await_health(admin);
}

#[test]
fn the_leader_finishes_the_work_of_a_dead_command_and_a_dead_leader() {
    let (mut cluster, _servers) = created(3, 2);
    fill(&cluster);
    let (admin, more) = (cluster.admin.clone(), servers(2));
    admin.run("slots pause");
    admin.run(&format!("scale --add {} --confirm --detach", listed(&more)));
    problem(&admin, "ShapeUnfinished");
    for member in &mut cluster.group.members {
        member.kill();
        admin.run("status");
        member.restart();
    }
    admin.run("slots resume");
    eventually("the slots are balanced", || slots(&admin) == [512, 512]);
    assert_filled(&cluster);
    eventually("the work ends", || {
        problems(&admin).iter().all(|it| it["code"] != "ShapeUnfinished")
    });
}

#[test]
fn a_proxy_that_starts_with_an_old_topology_cannot_write_to_a_freed_server() {
    write_with_an_old_topology(false);
}

#[test]
#[ignore = "runs in make test-full"]
fn neither_can_a_proxy_that_was_removed_from_the_list() {
    write_with_an_old_topology(true);
}

fn write_with_an_old_topology(is_removed: bool) {
    let (mut cluster, _servers) = created(1, 4);
    let admin = cluster.admin.clone();
    cluster.proxies[0].process().terminate();
    cluster.proxies[0].process_mut().wait();
    if is_removed {
        let token = json(&admin, "proxy list")["proxies"][0]["model"]["token"].clone();
        let remove = format!("proxy remove --token {token} --confirm");
        eventually("it is removed", || admin.try_run(&remove).code == Some(0));
    }
    admin.run("scale --groups 1 --confirm");
    cluster.group.members[0].kill();
    cluster.proxies[0].restart();
    let mut client = cluster.proxies[0].client();
    let reply = client.call(&["SET", &crate::bed::key_of(1023), "lost"]);
    assert!(reply.error().is_some_and(|error| error.contains("fence")), "{reply:?}");
}

#[test]
fn of_two_commands_at_once_none_loses_its_servers() {
    let (cluster, _servers) = created(1, 2);
    let (admin, more) = (&cluster.admin, servers(4));
    let add = |pair: &str| admin.try_run(&format!("scale --add {pair} --confirm"));
    let ran = std::thread::scope(|scope| {
        let threads = [&more[..2], &more[2..]].map(listed);
        let threads = threads.map(|pair| scope.spawn(move || add(&pair)));
        threads.map(|thread| thread.join().expect("it does not panic"))
    });
    assert!(ran.iter().any(|ran| ran.code == Some(0)), "{ran:?}");
    assert_eq!(slots(admin), [341, 341, 342], "{ran:?}");
}

#[test]
#[ignore = "runs in make test-full"]
fn a_group_whose_server_dies_before_it_has_slots_loses_nothing_and_can_be_removed() {
    let (cluster, old, mut new) = (start(1), Redis::start(), Redis::start());
    let admin = &cluster.admin;
    admin.run(&format!("create {} --replicas 0 --confirm", old.address()));
    await_health(admin);
    fill(&cluster);
    admin
        .run("config set migration_snapshot=never migration_async_numkeys=1 migration_interval=1s");
    admin.run(&format!("scale --add {} --confirm --detach", new.address()));
    eventually("keys are copied", || {
        items(&json(admin, "slots list")["slots"]).iter().any(|it| it["leftovers_at"][0] == 2)
    });
    new.restart();
    eventually("it is admitted", || new.client().run("DBSIZE") != Value::Integer(0));
    assert!(problems(admin).iter().all(|problem| problem["code"] != "RestartLostAll"));
    new.kill();
    admin.run("scale --groups 1 --confirm");
    assert_eq!(groups(admin), [(1024, vec![old.address()])]);
    assert_filled(&cluster);
}

#[test]
fn a_server_with_fewer_databases_is_refused() {
    let (cluster, usual) = (start(1), Redis::start());
    let args = vec!["--databases".into(), "2".into()];
    let few = Redis::start_with(RedisOptions { args, ..RedisOptions::default() });
    let (admin, usual, few) = (&cluster.admin, usual.address(), few.address());
    let is_refused = |line: String| admin.refused(&line).contains("has 2 databases, but needs 16");
    assert!(is_refused(format!("create {usual} {few} --confirm")));
    admin.run(&format!("create {usual} --replicas 0 --confirm"));
    assert!(is_refused(format!("scale --add {few} --confirm")));
    assert!(is_refused(format!("spare add --addr {few}")));
}

#[test]
fn keys_are_deleted_only_on_a_server_that_is_named_for_it() {
    let (cluster, _servers) = created(1, 2);
    let (admin, more) = (&cluster.admin, servers(2));
    assert_eq!(more[1].client().run("SET precious 1"), Value::ok());
    let add = format!("scale --add {} --confirm", listed(&more));
    let said = admin.refused(&add);
    assert!(said.contains(&format!("{} has 1 key", more[1].address())), "{said}");
    admin.refused(&format!("{add} --wipe {}", more[0].address()));
    admin.refused(&format!("spare add --addr {}", more[1].address()));
    assert_eq!(more[1].client().run("GET precious"), Value::bulk("1"));
    assert_eq!(groups(admin).len(), 1);
    admin.run(&format!("{add} --wipe {}", more[1].address()));
    assert_eq!(slots(admin), [512, 512]);
    assert!(more[1].client().run("GET precious").is_null());
}

#[test]
fn a_new_product_keeps_the_keys_of_its_only_server_with_keys() {
    let (cluster, servers) = (start(1), servers(4));
    let mut client = servers[2].client();
    for number in 0..stock() {
        assert_eq!(client.run(&format!("SET stock:{number} {number}")), Value::ok());
    }
    let create = format!("create {} --confirm", listed(&servers));
    assert_eq!(servers[0].client().run("SET other 1"), Value::ok());
    assert!(cluster.admin.refused(&create).contains("--wipe"));
    servers[0].client().run("DEL other");
    cluster.admin.run(&create);
    assert_eq!(slots(&cluster.admin), [512, 512]);
    assert_filled(&cluster);
}

#[test]
fn an_exported_file_is_edited_and_applied() {
    let (cluster, mut servers) = created(1, 2);
    let (admin, folder) = (&cluster.admin, TempDir::new().expect("a folder"));
    fill(&cluster);
    let apply = |text: &str| {
        let file = folder.path().join("product.toml");
        std::fs::write(&file, text).expect("it can be written");
        format!("apply -f {} --confirm", file.display())
    };
    let exported = admin.run("export");
    assert!(admin.run(&apply(&exported)).contains("nothing to do"), "{exported}");

    // The master is exchanged for another server.
    let (traffic, new) = (traffic(&cluster), Redis::start());
    let [master, replica] = [0, 1].map(|place| groups(admin)[0].1[place].clone());
    let edited = exported
        .replace(&format!("\"{master}\""), &format!("\"{}\"", new.address()))
        .replace("placement = [", "placement = [\n    { keys = \"stock:*\", tag = \"stock\" },")
        .replace("[settings]", "[settings]\nreplace_after = \"0\"");
    let said = admin.run(&apply(&edited));
    assert!(said.contains("replace_after = 0") && said.contains("stock:*"), "{said}");
    assert_eq!(groups(admin), [(1024, vec![replica, new.address()])]);
    servers.retain(|server| server.address() != master);
    traffic.stop();
    assert_filled(&cluster);
    assert!(admin.run(&apply(&edited)).contains("nothing to do"));
    assert!(admin.run("export").contains("{ keys = \"stock:*\", tag = \"stock\" }"));

    let said = admin.refused(&apply(&edited.replace("groups = 1", "groups = 2")));
    assert!(said.contains("2 servers more"), "{said}");
    let said = admin.refused(&apply(&edited.replace("product = \"", "product = \"other-")));
    assert!(said.contains("check --meta"), "{said}");
}

#[test]
fn a_rebalance_assigns_offline_slots_and_can_go_by_load() {
    let (cluster, servers) = (start(1), servers(2));
    let admin = &cluster.admin;
    for (gid, server) in (1..).zip(&servers) {
        cluster.add_group(gid, &[server.address()], None);
    }
    admin.run("slots rebalance --confirm");
    assert_eq!(slots(admin), [512, 512]);

    let busy: Vec<String> = (0..8).map(crate::bed::key_of).collect();
    let gid = |key: &String| json(admin, &format!("keys locate {key}"))["gid"].clone();
    assert!(busy.iter().all(|key| gid(key) == 1));
    let traffic = Traffic::start(vec![(cluster.proxies[0].client(), busy.clone())]);
    eventually("both groups have busy slots", || {
        let _ = admin.try_run("slots rebalance --by load --confirm --wait");
        (2..=6).contains(&busy.iter().filter(|key| gid(key) == 2).count())
    });
    traffic.stop();
}
