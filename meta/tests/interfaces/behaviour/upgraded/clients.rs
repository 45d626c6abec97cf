//! Replies to clients. With two groups, `apple` and `red` are on different servers.

use codis_testbed::{Client, Value, eventually, free_port, not_applicable};

use super::{Promise, check, server, without_wording};

fn library(body: &str) -> String {
    format!("#!lua name=shop\nredis.register_function('run', function(keys, args) {body} end)")
}

fn lacks_functions() -> bool {
    let lacks = server("").client().run("FUNCTION LIST").error().is_some();
    if lacks {
        not_applicable("functions, which need Redis 7.0");
    }
    lacks
}

#[test]
fn the_nodes_of_the_cluster_port_answer_as_before() {
    if lacks_functions() {
        return;
    }
    check("cluster-port", Promise::OwnRelease, |trial| {
        let servers = [server("")];
        trial.add_groups(&servers);
        let mut ports = [free_port(), free_port()];
        let [mut client, _] =
            ports.map(|port| trial.add_proxy(&format!("proxy_cluster_addr = '127.0.0.1:{port}'")));
        let connect = |port| Client::connect(("127.0.0.1", port));
        let slots = |port| connect(port).run("CLUSTER SLOTS");
        eventually("both show both", || ports.iter().all(|port| slots(*port).items().len() == 2));
        let first = slots(ports[0]).items()[0].items()[2].items()[1].integer();
        ports.sort_by_key(|port| i64::from(*port) != first);
        let keys = Vec::from_iter((0..20).map(|number| format!("key:{number}")));
        let mut subscriber = connect(ports[0]);
        subscriber.run("SSUBSCRIBE news");
        for (name, port) in ["first", "second"].into_iter().zip(ports) {
            keys.iter().for_each(|key| assert_eq!(client.call(&["SET", key, "v"]), Value::ok()));
            let mut node = connect(port);
            trial.note_settled(&format!("{name} node: keys counted, listed and served"), |_| {
                let served = keys.iter().filter(|key| node.call(&["GET", key]).error().is_none());
                let served = served.count();
                (node.run("DBSIZE").integer(), node.run("KEYS key:*").items().len(), served)
            });
            trial.note(&format!("{name} node: SHARDNUMSUB"), node.run("PUBSUB SHARDNUMSUB news"));
            let flushed = [node.run("FLUSHALL"), client.run("DBSIZE")];
            trial.note(&format!("{name} node: FLUSHALL, and the keys left"), flushed);
            let loaded = node.call(&["FUNCTION", "LOAD", &library(&format!("return '{name}'"))]);
            let replies = [without_wording(loaded), client.run("FCALL run 1 key")];
            trial.note(&format!("{name} node: FUNCTION LOAD, and FCALL"), replies);
        }
    });
}

#[test]
fn a_request_for_a_hung_server_ends_as_before() {
    check("hung-server", Promise::OwnRelease, |trial| {
        let servers = [server("")];
        trial.add_groups(&servers);
        let mut client = trial.add_proxy_with("backend_recv_timeout = '8s'");
        trial.note("CONFIG GET", client.run("CONFIG GET backend_ping_timeout"));
        servers[0].process().freeze();
        let error = client.run("HGETALL key").error().unwrap_or_default();
        trial.note("HGETALL fails by backend_ping_timeout", error.contains("backend_ping_timeout"));
    });
}

#[test]
#[ignore = "runs in make test-full"]
fn a_replica_outside_its_group_counts_for_write_acks_as_before() {
    check("outside-replica", Promise::OwnRelease, |trial| {
        let mut servers = [""; 3].map(server);
        trial.cluster.add_group(1, &servers.each_ref().map(|one| one.address()), 0..=1023);
        let _outside = server(&format!("--replicaof 127.0.0.1 {}", servers[0].port()));
        let mut client = trial.add_proxy("");
        trial.cluster.admin.run("config set write_acks=2");
        trial.note_settled("SET", |_| without_wording(client.run("SET key 1")));
        trial.note_check("with all replicas");
        servers[2].kill();
        trial.note_settled("SET without a replica", |_| without_wording(client.run("SET key 2")));
    });
}

#[test]
fn scripts_and_functions_are_refused_and_reported_as_before() {
    if lacks_functions() {
        return;
    }
    check("scripts", Promise::OwnRelease, |trial| {
        let servers = [""; 2].map(server);
        trial.add_groups(&servers);
        let mut client = trial.add_proxy("");
        client.call(&["FUNCTION", "LOAD", &library("return redis.call('exists', args[1])")]);
        let called = without_wording(client.run("FCALL run 1 apple red"));
        trial.note("a function with a key of another server", called);
        let mut eval =
            |script| without_wording(client.call(&["EVAL", script, "1", "apple", "red"]));
        for script in ["return redis.call('exists', ARGV[1])", "return loadstring('return 1')()"] {
            (0..10).for_each(|_| trial.note(script, eval(script)));
        }
        trial.note_check("after refused and unchecked scripts");
        for script in ["return redis.call('keys', 'cart:*')", "return redis.call('dbsize') >= 0"] {
            trial.note(script, eval(script));
        }
        trial.note_check("after a script has listed keys");
    });
}

#[test]
fn right_scripts_and_functions_work_in_every_product() {
    if lacks_functions() {
        return;
    }
    check("right-scripts", Promise::Oldest, |trial| {
        let servers = [""; 2].map(server);
        trial.add_groups(&servers);
        // This is what a proxy of 0.4 sends.
        let code = library("return redis.call('incr', keys[1])");
        servers.iter().for_each(|one| drop(one.client().call(&["FUNCTION", "LOAD", &code])));
        let mut client = trial.add_proxy("");
        trial.note("FCALL", client.run("FCALL run 1 apple"));
        trial.note_check("after a call of a function without checks");
        client.run("MSET cart:{u1} 1 seen:{u1} 1");
        let script = "return redis.call('del', unpack(redis.call('keys', '*:' .. KEYS[1])))";
        trial.note(script, without_wording(client.call(&["EVAL", script, "1", "{u1}"])));
    });
}
