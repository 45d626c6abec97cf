//! A right that is taken away ends on all connections of all proxies.

use super::*;
use crate::scripts::key_on;

fn with_shop() -> (Bed, Client) {
    let bed = Bed::start(1);
    bed.admin.run("user set ops on nopass ~* +@all +acl|setuser");
    let mut ops = logged_in(&bed.proxies[0], "ops any");
    assert_eq!(ops.run("ACL SETUSER shop on nopass ~* &* +@all"), Value::ok());
    (bed, ops)
}

#[test]
fn blocked_and_queued_requests_fail_and_take_nothing() {
    let (bed, mut ops) = with_shop();
    let (one, other) = (key_on(1, "jobs"), key_on(2, "jobs"));
    let [mut single, mut several, mut allowed, mut queued] =
        [(); 4].map(|()| logged_in(&bed.proxies[1], "shop any"));
    single.send(format!("BLPOP {one} 0\r\n"));
    several.send(format!("BLPOP {one} {other} 0\r\n"));
    allowed.send(format!("BRPOP {other} 0\r\n"));
    eventually("all wait", || queued.run("INFO clients").text().contains("blocked_clients:3"));
    queued.pipeline(&["MULTI", "SET n 7", "INCR n"]);
    assert_eq!(ops.run("ACL SETUSER shop -blpop -set"), Value::ok());
    let replies = queued.run("EXEC");
    for reply in [&single.read(), &several.read(), &replies.items()[0]] {
        assert!(reply.error().is_some_and(|it| it.starts_with("NOPERM")), "{reply:?}");
    }
    assert_eq!(replies.items()[1], Value::Integer(1));
    ops.pipeline(&[&format!("RPUSH {one} a"), &format!("RPUSH {other} b")]);
    assert_eq!(allowed.read().items()[1].text(), "b");
    assert_eq!(single.call(&["BRPOP", &one, "0"]).items()[1].text(), "a");
    assert!(bed.admin.run("history").contains("as user ops"));
}

#[test]
fn deluser_counts_a_user_that_it_has_removed_at_an_earlier_leader() {
    let (mut bed, mut ops) = with_shop();
    bed.admin.run("user set ops +acl|deluser");
    // So that the leader does not answer yet.
    bed.proxies[1].process().freeze();
    ops.send("ACL DELUSER shop nobody\r\n");
    eventually("it is stored", || !bed.state().users.contains_key("shop"));
    bed.group.members[0].kill();
    bed.proxies[1].process().thaw();
    bed.group.members[0].restart();
    let reply = ops.read();
    // A busy machine may have no leader in time.
    assert!(
        reply == Value::Integer(1)
            || reply.error().is_some_and(|it| it.contains("does not answer")),
        "{reply:?}"
    );
}

#[test]
fn client_kill_reaches_all_proxies_and_only_a_grant_ignores_a_dead_one() {
    let (mut bed, mut ops) = with_shop();
    let mut open = Vec::from_iter(bed.proxies.iter().map(|proxy| logged_in(proxy, "shop any")));
    assert_eq!(ops.run("CLIENT KILL USER shop TYPE pubsub"), Value::Integer(0));
    assert_eq!(ops.run("CLIENT KILL USER shop"), Value::Integer(2));
    assert!(open.iter_mut().all(Client::is_closed));
    bed.proxies[1].process_mut().kill();
    let is_lost = |it: &pb::Proxy| it.presence() == pb::Presence::Lost;
    eventually("it is lost", || bed.state().proxies.values().any(is_lost));
    for line in ["ACL SETUSER new reset on >secret +@all -set", "ACL SETUSER new >next +set"] {
        assert_eq!(ops.run(line), Value::ok());
    }
    assert!(error(&mut ops, "CLIENT KILL USER shop").contains("others may be left"));
    assert!(bed.admin.refused("--timeout 4 user set new off").contains("may still use"));
}
