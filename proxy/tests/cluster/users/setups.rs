//! The users and servers of an existing setup come along.

use super::*;
use crate::bed::{PROXY, expect_failovers, meta, patient};
use codis_testbed::{MemberOptions, Redis, RedisOptions, beside, release_for};

#[test]
fn the_lines_of_acl_list_are_accepted() {
    let bed = Bed::start(1);
    bed.admin.run("user set ops on nopass +acl|setuser");
    let mut ops = logged_in(&bed.proxies[0], "ops any");
    for release in ["valkey-9.1", "redis-8.8"] {
        let Some(program) = release_for("the lines of ACL LIST", release) else { continue };
        let server =
            Redis::start_with(RedisOptions { program: Some(program), ..Default::default() });
        let user = format!("ACL SETUSER {release} on >secret ~a* +@read (~b* +set)");
        let replies = server.client().pipeline(&[&user, "ACL SETUSER default off", "ACL LIST"]);
        for line in replies[2].items().iter().map(Value::text) {
            assert_eq!(ops.run(&line.replacen("user", "ACL SETUSER", 1)), Value::ok(), "{line}");
        }
        let mut app = logged_in(&bed.proxies[1], &format!("{release} secret"));
        assert!(app.run("SET b 1") == Value::ok() && app.run("SET a 1").error().is_some());
        assert!(error(&mut bed.proxies[1].client(), "GET a").starts_with("NOAUTH"));
    }
    assert!(error(&mut ops, "ACL SETUSER one db=1").contains("databases are not supported"));
}

#[test]
fn servers_whose_default_user_is_off_move_slots_and_fail_over() {
    const USER: &str = "backend_user = 'codis'";
    let mut servers = [(); 3].map(|()| Redis::start());
    for server in &servers {
        let users = ["ACL SETUSER codis on >pw ~* &* +@all", "ACL SETUSER default reset"];
        assert_eq!(server.client().pipeline(&users), [Value::ok(), Value::ok()]);
    }
    let founders = MemberOptions::founders(&meta(), 1).into_iter().map(|it| it.set(USER));
    let mut cluster = patient(founders.collect(), &beside(PROXY.as_ref(), "codis-admin"), "pw");
    cluster.add_group(1, &[servers[0].address(), servers[1].address()], 0..=511);
    cluster.add_group(2, &[servers[2].address()], 512..=1023);
    cluster.add_proxies(1, &cluster.proxy_options(PROXY.as_ref()).shards(1).set(USER));
    let admin = &cluster.admin;
    admin.run("user set shop on nopass ~shop:* +@all");
    let (mut shop, key) =
        (logged_in(&cluster.proxies[0], "shop any"), crate::scripts::key_on(2, "shop"));
    assert_eq!(shop.call(&["EVAL", "return redis.call('incr', KEYS[1])", "1", &key]).integer(), 1);
    admin.run("slots migrate --beg 512 --end 1023 --gid 1 --wait");
    admin.run(&format!("group promote --gid 1 --addr {}", servers[1].address()));
    assert_eq!(shop.call(&["INCR", &key]).integer(), 2);
    eventually("the replica has it", || shop.run("WAIT 1 100") == Value::Integer(1));
    expect_failovers(admin);
    servers[1].kill();
    eventually("it has taken over", || shop.call(&["GET", &key]) == Value::bulk("2"));
}
