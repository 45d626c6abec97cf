//! An earlier file for `apply` brings back the earlier product.

use super::*;
use crate::bed::info;
use codis_testbed::Ran;

/// Runs `apply` with a file that has groups of `size` servers, and the lines `more`.
fn apply(admin: &Admin, (servers, size): (&[Redis], usize), more: &str, flags: &str) -> Ran {
    let entry = |(at, it): (usize, &Redis)| {
        format!("{{ addr = {:?}, group = {} }}", it.address(), at / size + 1)
    };
    let listed = Vec::from_iter(servers.iter().enumerate().map(entry)).join(", ");
    let (groups, replicas) = (servers.len() / size, size - 1);
    let file = tempfile::NamedTempFile::new().expect("a file");
    let text = format!("groups = {groups}\nreplicas = {replicas}\nservers = [{listed}]\n{more}\n");
    std::fs::write(&file, text).expect("written");
    admin.try_run(&format!("apply -f {} {flags}", file.path().display()))
}

fn succeeds(ran: &Ran) {
    assert_eq!(ran.code, Some(0), "{ran:?}");
}

#[test]
fn a_group_that_stays_after_all_keeps_its_slots() {
    let (cluster, servers) = (start(1), servers(2));
    let (admin, both, one) = (&cluster.admin, (&servers[..], 1), (&servers[..1], 1));
    succeeds(&apply(admin, both, "", "--confirm"));
    admin.run("slots migrate --from-gid 2 --to-gid 1 --count 100 --wait");
    admin.run("slots pause");
    succeeds(&apply(admin, one, "", "--confirm --shrink-only --detach"));
    eventually("moves are queued", || items(&json(admin, "slots status")["moves"]).len() == 412);
    assert_eq!(apply(admin, both, "", "--check").code, Some(1));
    succeeds(&apply(admin, both, "", "--confirm --shrink-only --detach"));
    eventually("only the way back is queued", || {
        items(&json(admin, "slots status")["moves"]).len() == 100
    });
    admin.run("slots resume");
    eventually("the product is as before", || apply(admin, both, "", "--check").code == Some(0));
    assert_eq!(slots(admin), [512, 512]);
}

#[test]
fn prune_undoes_only_the_settings_of_earlier_files() {
    let (cluster, servers) = (start(1), servers(1));
    let (admin, shape) = (&cluster.admin, (&servers[..], 1));
    let more = "[settings]\nfailover_after = '9s'\n[server_settings]\nactive-expire-effort = '7'";
    let effort = || servers[0].client().run("CONFIG GET active-expire-effort");
    let before = effort();
    succeeds(&apply(admin, shape, "", "--confirm --prune"));
    admin.run("config set failover_after=7s replace_after=1h");
    succeeds(&apply(admin, shape, more, "--confirm --prune"));
    assert_ne!(effort(), before);
    assert_eq!(apply(admin, shape, "", "--check --prune").code, Some(1));
    succeeds(&apply(admin, shape, "", "--confirm --prune"));
    assert_eq!(effort(), before);
    admin.run("config set failover_busy_wait=40s");
    succeeds(&apply(admin, shape, "", "--check --prune"));
    let manual = "[settings]\nfailover_after = '7s'\nreplace_after = '1h'";
    succeeds(&apply(admin, shape, manual, "--check"));
    for wrong in ["[settings]\nwrite_ack = '1'", "[server_settings]\ndir = '/'"] {
        assert_eq!(apply(admin, shape, wrong, "--confirm --shrink-only").code, Some(1), "{wrong}");
    }
}

#[test]
fn a_pruned_server_can_return_even_if_it_was_the_master() {
    let (cluster, mut servers) = created_with(1, servers_on(&[0, 0]));
    servers.sort_by_key(|server| info(server, "role") == "master");
    fill(&cluster);
    succeeds(&apply(&cluster.admin, (&servers[..1], 1), "", "--confirm --prune --shrink-only"));
    assert_eq!(servers[1].client().run("DBSIZE"), Value::Integer(0));
    succeeds(&apply(&cluster.admin, (&servers, 2), "", "--confirm --prune"));
    assert_filled(&cluster);
}

#[test]
fn a_pruned_server_that_forbids_a_flush_leaves_with_its_keys() {
    let (cluster, mut servers) = created_with(1, servers_on(&[0, 0]));
    servers.sort_by_key(|server| info(server, "role"));
    fill(&cluster);
    assert_eq!(servers[1].client().run("ACL SETUSER default -flushall -flushdb"), Value::ok());
    succeeds(&apply(&cluster.admin, (&servers[..1], 1), "", "--confirm --prune"));
    assert_ne!(servers[1].client().run("DBSIZE"), Value::Integer(0));
}
