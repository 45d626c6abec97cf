//! A standby on real machines: unequal servers, small disks, and TLS.

use super::{Sites, catch_up, client, contents, has_problem, status};
use crate::authority::{Authority, Identity};
use crate::bed::{PROXY, key_of, meta, operator, patient};
use codis_testbed::{
    Admin, Client, Cluster, MemberGroup, MemberOptions, Redis, RedisOptions, Sandbox, SmallDisk,
    Value, eventually, free_port, release_for, split_words,
};
use std::path::Path;

fn four_databases() -> RedisOptions {
    RedisOptions { args: split_words("--databases 4"), ..Default::default() }
}

/// A product without proxies, whose only server is at `address`.
fn product_of(member: MemberOptions, address: String) -> Cluster {
    let cluster = patient(vec![member], &meta().with_file_name("codis-admin"), "");
    cluster.add_group(1, &[address], 0..=1023);
    cluster
}

fn follow_command(primary: &Cluster) -> String {
    format!("standby follow --primary {} --confirm", primary.group.addresses()[0])
}

fn await_text(admin: &Admin, text: &str) {
    eventually("status says so", || admin.try_run("status").out.contains(text));
}

#[test]
#[ignore = "runs in make test-full"]
fn servers_that_cannot_hold_the_primarys_data_are_refused() {
    let sites = Sites::start([1, 1]);
    let (east, follow) = (&sites.east, sites.follow_command(1));
    let few = Redis::start_with(four_databases());
    east.admin.run("group create --gid 9");
    east.admin.run(&format!("group add --gid 9 --addr {}", few.address()));
    assert!(east.admin.refused(&follow).contains("set `databases 16`"));
    east.admin.run(&format!("group del --gid 9 --addr {} --confirm", few.address()));
    east.admin.run(&follow);
    catch_up(east);
    assert!(east.admin.refused("standby promote --force --partial --confirm").contains("answers"));
    east.servers[0][0].client().run("CONFIG SET maxmemory 1");
    eventually("it is reported", || has_problem(east, "StandbyServerSmall"));
    assert!(east.admin.refused("standby switchover --confirm").contains("would evict"));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_standby_evicts_no_keys_whatever_its_servers_were_told() {
    let sites = Sites::start([1, 1]);
    let Sites { west, east, .. } = &sites;
    for server in east.servers.iter().flatten() {
        server.client().pipeline(&[
            "CONFIG SET replica-ignore-maxmemory no",
            "CONFIG SET maxmemory-policy allkeys-lru",
        ]);
    }
    east.admin.run(&sites.follow_command(1));
    catch_up(east);
    east.servers[0][0].client().run("CONFIG SET maxmemory 1");
    client(west).run("MSET a 1 b 2 c 3 d 4 e 5 f 6");
    catch_up(east);
    eventually("it is reported", || has_problem(east, "StandbyServerSmall"));
    assert_eq!(crate::bed::info(&east.servers[0][0], "evicted_keys"), "0");
}

#[test]
#[ignore = "runs in make test-full"]
fn the_link_has_tls_and_a_password_of_its_own() {
    let authorities = [Authority::new(), Authority::new()];
    let site = |own: usize, password: &str, link: &str| {
        let Identity { certificate, key } = authorities[own].sign("member");
        let member = MemberOptions::alone(&meta())
            .set(&format!("tls_certificate = {certificate:?}\ntls_key = {key:?}"))
            .set(&format!("standby_tls_ca = {:?}", authorities[1 - own].ca()))
            .set(&format!("product_auth = {password:?}\nstandby_auth = {link:?}"));
        let group = MemberGroup::start(vec![member]);
        let admin =
            operator(&group.addresses()).with_ca(&authorities[own].ca()).with_auth(password);
        // A member serves a moment before it has created its product.
        eventually("it has a product", || admin.try_run("--json status").out.contains("\"test\""));
        (group, admin)
    };
    let ((primary, west), (_group, east)) = (site(0, "west", "link"), site(1, "east", "link"));
    let servers = ["west", "east"].map(Redis::start_with_password);
    for (admin, server) in [&west, &east].into_iter().zip(&servers) {
        admin.run(&format!("create {} --replicas 0 --confirm", server.address()));
    }
    servers[0].client().run("SET a 1");
    let follow = format!("standby follow --primary {} --confirm", primary.addresses()[0]);
    let (_stranger, stranger) = site(1, "other", "wrong");
    assert!(stranger.refused(&follow).contains("standby_auth"));
    east.run(&follow);
    eventually("it follows", || servers[1].client().run("GET a") == Value::bulk("1"));
    let (_second, second) = site(1, "other", "link");
    assert!(second.refused(&follow).contains("standby remove"));
    assert!(west.refused(&follow).contains("certificate"));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_server_that_restarts_with_too_few_databases_is_named_before_it_skips_a_command() {
    let mut sites = Sites::following([1, 1]);
    let east = &mut sites.east;
    east.servers[0][1].kill();
    let _few = Redis::start_on(east.servers[0][1].port(), four_databases());
    await_text(&east.admin, "set `databases 16`");
    assert_ne!(east.admin.try_run("status --check").code, Some(0));
}

#[test]
#[ignore = "runs in make test-full"]
fn an_older_release_cannot_become_a_standby_and_is_named_after_a_switchover() {
    let releases = ["redis-7.0", "redis-8.8"].map(|it| release_for("a standby", it));
    let [Some(_), Some(_)] = releases else { return };
    let [old, new] =
        releases.map(|program| Redis::start_with(RedisOptions { program, ..Default::default() }));
    let [west, east] =
        [&old, &new].map(|it| product_of(MemberOptions::alone(&meta()), it.address()));
    let advice = "upgrade it to the primary's release";
    assert!(west.admin.refused(&follow_command(&east)).contains(advice));
    old.client().run("SET a 1");
    east.admin.run(&follow_command(&west));
    eventually("it follows", || new.client().run("GET a") == Value::bulk("1"));
    assert!(!east.admin.run("status").contains(advice));
    east.admin.run("standby switchover --confirm");
    await_text(&west.admin, advice);
    assert!(west.admin.refused("standby switchover --confirm").contains(advice));
}

#[test]
#[ignore = "runs in make test-full"]
fn servers_that_replicate_only_over_tls_follow_their_leader_by_its_name() {
    let authority = Authority::new();
    let (Identity { certificate, key }, ca) = (authority.sign("site"), authority.ca());
    let site = || {
        let (port, files) = (free_port(), [&certificate, &key, &ca].map(|it| it.display()));
        let [own, secret, trusted] = &files;
        let args = split_words(&format!(
            "--tls-port {port} --tls-replication yes --tls-cert-file {own} --tls-key-file {secret} \
             --tls-ca-cert-file {trusted} --repl-diskless-sync-delay 0"
        ));
        let server = Redis::start_with(RedisOptions { args, ..Default::default() });
        let mut member = MemberOptions::alone(&meta())
            .set(&format!("backend_tls = true\nbackend_tls_ca = {ca:?}"))
            .set(&format!("backend_tls_certificate = {certificate:?}\nbackend_tls_key = {key:?}"));
        member.address = member.address.replace("127.0.0.1", "localhost");
        (product_of(member, format!("127.0.0.1:{port}")), server)
    };
    let ((west, first), (east, second)) = (site(), site());
    first.client().run("SET a 1");
    east.admin.run(&follow_command(&west));
    eventually("it follows", || second.client().run("GET a") == Value::bulk("1"));
    east.admin.run("standby switchover --confirm");
    assert_eq!(second.client().run("SET a 2"), Value::ok());
    eventually("the other one follows", || first.client().run("GET a") == Value::bulk("2"));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_server_that_cannot_connect_to_its_leader_is_named_and_not_promoted() {
    let authority = Authority::new();
    let (Identity { certificate, key }, ca) = (authority.sign("server"), authority.ca());
    let [own, secret, trusted] = [&certificate, &key, &ca].map(|it| it.display());
    // The members have no certificate.
    let args = split_words(&format!(
        "--tls-replication yes --tls-cert-file {own} --tls-key-file {secret} \
         --tls-ca-cert-file {trusted}"
    ));
    let servers = [Redis::start(), Redis::start_with(RedisOptions { args, ..Default::default() })];
    let [west, east] =
        servers.each_ref().map(|it| product_of(MemberOptions::alone(&meta()), it.address()));
    east.admin.run(&follow_command(&west));
    await_text(&east.admin, "does not connect to the leader at 127.0.0.1:");
    assert!(east.admin.refused("standby promote --force --confirm").contains("--partial"));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_lone_master_that_restarts_empty_does_not_empty_its_standby() {
    let mut servers = [Redis::start(), Redis::start()];
    let [west, east] =
        servers.each_ref().map(|it| product_of(MemberOptions::alone(&meta()), it.address()));
    for n in 0..100 {
        servers[0].client().run(&format!("SET key:{n} {n}"));
    }
    east.admin.run(&follow_command(&west));
    let has_keys = |server: &Redis| server.client().run("GET key:7") == Value::bulk("7");
    eventually("it follows", || has_keys(&servers[1]));
    servers[0].restart();
    await_text(&east.admin, "loss acknowledge --gid 1");
    east.admin.run("standby promote --force --confirm");
    assert!(has_keys(&servers[1]));
}

#[test]
#[ignore = "runs in make test-full"]
fn the_server_for_reads_can_leave_its_group_also_without_the_primary() {
    let [first, reader, other] = [(); 3].map(|()| Redis::start());
    let [mut west, mut east] =
        [&first, &reader].map(|it| product_of(MemberOptions::alone(&meta()), it.address()));
    east.add_proxies(1, &east.proxy_options(Path::new(PROXY)).shards(1));
    first.client().run("SET a 1");
    east.admin.run(&follow_command(&west));
    let is_served = |mut client: Client| client.run("GET a") == Value::bulk("1");
    eventually("it serves", || is_served(east.proxies[0].client()));
    east.admin.run(&format!("group add --gid 1 --addr {}", other.address()));
    eventually("both have the data", || is_served(other.client()));
    west.group.members[0].kill();
    assert!(east.admin.refused("group release --gid 1 --confirm").contains("promote it first"));
    east.admin.run(&format!("group del --gid 1 --addr {} --confirm", reader.address()));
    drop(reader);
    eventually("the other one serves", || is_served(east.proxies[0].client()));
}

#[test]
#[ignore = "runs in make test-full"]
fn a_full_disk_holds_a_standby_at_its_moment_until_there_is_room() {
    let test = "standby::machines::a_full_disk_holds_a_standby_at_its_moment_until_there_is_room";
    let Sandbox::Entered = Sandbox::enter(test) else { return };
    let (disk, mut members) =
        (SmallDisk::new(200), [(); 2].map(|()| MemberOptions::founders(&meta(), 1)));
    members[1][0].data_dir = Some(disk.path().join("data"));
    let mut sites = Sites::of(members);
    sites.east.admin.run(&sites.follow_command(1));
    catch_up(&sites.east);
    let Sites { west, east, .. } = &mut sites;
    let write = |megabytes: u8| {
        for n in 0..megabytes {
            let reply = client(west).call(&[b"SET", key_of(1).as_bytes(), &vec![n; 1 << 20]]);
            assert_eq!(reply, Value::ok());
        }
    };

    // The rest of the disk is for the Raft log. The journal is too small to free any room.
    let (kept, other) = (contents(east), disk.path().join("other"));
    let room = rustix::fs::statvfs(disk.path()).expect("it is mounted");
    let bytes = room.f_bavail * room.f_frsize - (4 << 20);
    std::fs::write(&other, vec![0; bytes as usize]).expect("it has room");
    eventually("it is reported", || status(east).to_string().contains("is nearly full"));
    write(2);
    assert_eq!(contents(east), kept);
    std::fs::remove_file(other).expect("it is there");
    catch_up(east);
    assert_eq!(contents(east), contents(west));

    // The stream for a server that is away would fill the disk. It gives way.
    east.servers[0][1].kill();
    for _ in 0..12 {
        write(20);
        catch_up(east);
    }
    east.servers[0][1].restart();
    assert_eq!(contents(east), contents(west));
}
