//! Scripts of restricted users: servers apply the rules, and nothing else changes.

use crate::cluster::{Cluster, Pair};
use crate::users::HASH;
use codis_testbed::{Client, Redis, Value, encode};

/// A cluster with a password and two users whose scripts are restricted: `app` by its keys, `calm`
/// only by its commands.
fn scripting() -> Cluster {
    scripting_over(2)
}

/// The same with this many servers. With one, no script is refused for its keys.
fn scripting_over(count: usize) -> Cluster {
    let servers = (0..count).map(|_| Redis::start_with_password("sesame")).collect();
    let users = format!(
        "product_auth = \"sesame\"\nusers = [{{ name = \"app\", passwords = [\"{HASH}\"], commands \
         = \"+@all -time\", keys = [\"app:*\", \"%R~shared:*\"], channels = [\"news\"] }}, {{ name \
         = \"calm\", passwords = [\"{HASH}\"], commands = \"+@all -@dangerous -xgroup|destroy \
         -delex +sort\", keys = [\"*\"], channels = [\"*\"] }}]"
    );
    Cluster::over(servers, |options| options.set(&users).set("transactions = 'split'"))
}

/// Runs a script that declares the key `app:{x}` and accesses another one in its code.
fn eval(client: &mut Client, body: &str) -> Value {
    client.call(&["EVAL", body, "1", "app:{x}"])
}

fn direct(server: &Redis) -> Client {
    let mut client = server.client();
    assert_eq!(client.run("AUTH sesame"), Value::ok());
    client
}

/// Returns how many the servers had for `app`.
fn delete_server_users(cluster: &Cluster) -> usize {
    let delete = |mut server: Client| {
        let users = server.run("ACL USERS");
        let ours = users.items().iter().map(Value::text).filter(|it| it.starts_with("codis:app:"));
        ours.filter(|name| server.call(&["ACL", "DELUSER", name]) == Value::Integer(1)).count()
    };
    cluster.backends.iter().map(direct).map(delete).sum()
}

fn is_refused(reply: &Value, word: &str) -> bool {
    reply.error().is_some_and(|text| text.contains(word))
}

#[test]
fn scripts_and_functions_have_the_restrictions_of_the_sessions_user() {
    let cluster = scripting_over(1);
    let (mut app, mut operator) = (cluster.client(), cluster.client());
    let library = "#!lua name=l\nredis.register_function('f', function(k, a) return \
                   redis.call('get', a[1]) end)";
    assert_eq!(operator.call(&["FUNCTION", "LOAD", library]).text(), "l");
    operator.run("MSET other:{x} secret shared:{x} 1 app:{x} 2");
    app.run("AUTH app secret");
    // Requests before and after the first script are executed in order.
    let sum = "return redis.call('incrby', KEYS[1], redis.call('get', 'shared:{x}'))";
    app.send(encode(&["INCR", "app:{x}"]));
    app.send(encode(&["EVAL", sum, "1", "app:{x}"]));
    app.send(encode(&["GET", "app:{x}"]));
    let replies = [app.read(), app.read(), app.read()];
    assert_eq!(replies[..2], [Value::Integer(3), Value::Integer(4)]);
    assert_eq!(replies[2].text(), "4");
    let other = "return redis.call('get', 'other:{x}')";
    for (body, word) in [
        (other, "key"),
        ("return redis.call('set', 'shared:{x}', '1')", "key"),
        ("return redis.call('publish', 'olds', '1')", "channel"),
        ("return redis.call('flushall')", "run th"),
    ] {
        let reply = eval(&mut app, body);
        assert!(is_refused(&reply, word), "{body}: {reply:?}");
    }
    assert!(is_refused(&app.run("FCALL f 1 app:{x} other:{x}"), "key"));
    assert_eq!(app.run("FCALL f 1 app:{x} shared:{x}").text(), "1");
    app.run("WATCH app:{x}");
    app.run("MULTI");
    assert_eq!(eval(&mut app, other).text(), "QUEUED");
    let Value::Array(replies) = app.run("EXEC") else { panic!("the transaction runs") };
    assert!(is_refused(&replies[0], "key"), "{replies:?}");
    // These restrictions do not apply to the proxy's own user.
    assert_eq!(eval(&mut operator, other).text(), "secret");
    assert_eq!(app.run("AUTH calm secret"), Value::ok());
    assert_eq!(eval(&mut app, other).text(), "secret");
}

#[test]
fn scripts_of_a_restricted_user_cannot_write_the_reserved_keys() {
    let cluster = scripting_over(1);
    let mut calm = cluster.client();
    calm.run("AUTH calm secret");
    for key in ["__codis_fence__", "__codis_order__", "__codis_copy__"] {
        let reply = eval(&mut calm, &format!("return redis.call('set', '{key}', '99')"));
        assert!(is_refused(&reply, "key"), "{key}: {reply:?}");
    }
    for key in ["", "_", "__codis", "{__x", "x"] {
        assert_eq!(
            eval(&mut calm, &format!("return redis.call('set', '{key}', '99')")),
            Value::ok()
        );
    }
    // Permission to read all keys includes those that SORT finds by a pattern.
    let sort =
        "redis.call('rpush', 'l', 1, 2) return redis.call('sort', 'l', 'by', 'w_*', 'get', '#')";
    assert!(matches!(eval(&mut calm, sort), Value::Array(found) if found.len() == 2));
}

#[test]
fn sort_reads_other_servers_only_for_a_user_who_may_read_all_keys() {
    let cluster = scripting();
    let (mut app, mut calm) = (cluster.client(), cluster.client());
    app.run("AUTH app secret");
    calm.run("AUTH calm secret");
    let keys = [cluster.key_on(0, "secret"), cluster.key_on(1, "secret")];
    for key in &keys {
        calm.call(&["SET", key, "value"]);
        calm.call(&["RPUSH", "app:ids", key]);
    }
    eval(&mut calm, "return 1");
    let sort = "SORT app:ids BY nosort GET *";
    assert_eq!(calm.run(sort), Value::Array(vec![Value::bulk("value"); 2]));
    assert!(is_refused(&app.run(sort), "GET option of SORT denied"));
}

#[test]
fn keys_are_checked_however_the_option_before_them_is_spelled() {
    let cluster = scripting();
    let mut app = cluster.client();
    app.run("AUTH app secret");
    for (before, option) in [
        ("SORT app:ids ALPHA", "get"),
        ("SORT app:ids ALPHA", "Store"),
        ("GEORADIUS app:places 0 0 1 km", "storeDist"),
    ] {
        for option in [option.to_owned(), format!("{option}\0")] {
            let request: Vec<&str> = before.split(' ').chain([&option[..], "other:*"]).collect();
            let error = app.call(&request).error().unwrap_or_default();
            assert!(error.starts_with("NOPERM") || error.contains("denied"), "{option:?}: {error}");
        }
    }
}

#[test]
fn scripts_of_a_user_run_again_after_its_server_has_lost_the_user() {
    let cluster = scripting();
    let mut app = cluster.client();
    app.run("AUTH app secret");
    let get = "return redis.call('get', KEYS[1])";
    assert_eq!(eval(&mut app, get), Value::NullBulk);
    assert_eq!(delete_server_users(&cluster), 1);
    codis_testbed::eventually("the script runs", || eval(&mut app, get) == Value::NullBulk);
}

#[test]
fn the_proxy_measures_a_slow_server_on_the_connection_of_a_restricted_user() {
    let cluster = scripting();
    let mut app = cluster.client();
    app.run("AUTH app secret");
    let slow = "for _ = 1, 3e7 do end return 1";
    let calls_time = |server: &Redis| {
        let mut server = direct(server);
        let stats = server.run("INFO commandstats").text();
        assert_eq!(server.run("ACL LOG"), Value::Array(Vec::new()));
        stats.contains("cmdstat_time:") && !stats.contains("cmdstat_time:calls=0")
    };
    codis_testbed::eventually("it measures the work", || {
        assert_eq!(eval(&mut app, "return 1"), Value::Integer(1));
        assert_eq!(eval(&mut app, slow), Value::Integer(1));
        assert_eq!(eval(&mut app, "return 1"), Value::Integer(1));
        cluster.backends.iter().any(calls_time)
    });
}

/// Transactions in which `S` stands for a script. The keys `A` and `B` are on different servers.
const TRANSACTIONS: [&str; 7] = [
    "MULTI;S;INCR A;EXEC",
    "MULTI;INCR B;S;S;PING;EXEC",
    "MULTI;SUNION A:set B:set;S;SUNIONSTORE B:all A:set B:set;EXEC",
    "WATCH A;MULTI;S;INCR A;EXEC",
    "WATCH B;S;MULTI;S;EXEC",
    "MULTI;SELECT 1;S;SELECT 0;GET A;EXEC",
    "MULTI;FLUSHDB;S;INCR B;EXEC",
];

/// The requests of one of [`TRANSACTIONS`], after those that give it data.
fn requests(transaction: &str, [a, b]: &[String; 2], script: &str) -> Vec<Vec<String>> {
    let word = |word: &str| match word.split_at(1) {
        ("A", rest @ ("" | ":set")) => format!("app:{{{a}}}{rest}"),
        ("B", rest @ ("" | ":set" | ":all")) => format!("app:{{{b}}}{rest}"),
        _ => word.to_owned(),
    };
    let request = |line: &str| match line {
        "S" => vec!["EVAL".to_owned(), script.to_owned(), "1".to_owned(), word("A")],
        _ => line.split(' ').map(word).collect(),
    };
    format!("SADD A:set 1;SADD B:set 1;{transaction}").split(';').map(request).collect()
}

#[test]
fn transactions_with_scripts_get_the_replies_of_one_redis() {
    let mut pair = Pair::of(scripting(), Redis::start());
    let tags = [0, 1].map(|server| pair.key_on(server, "tag"));
    assert_eq!(pair.tested.run("AUTH app secret"), Value::ok());
    for transaction in TRANSACTIONS {
        let all = requests(transaction, &tags, "return redis.call('incr', KEYS[1])");
        pair.same_bytes(&Vec::from_iter(all.iter().flat_map(|it| encode(it))), all.len());
    }
}

#[test]
fn a_script_is_restricted_in_every_transaction_while_its_server_user_comes_and_goes() {
    let cluster = scripting();
    let tags = [0, 1].map(|server| cluster.key_on(server, "tag"));
    let (mut app, mut operator) = (cluster.client(), cluster.client());
    app.run("AUTH app secret");
    let script = "return redis.pcall('publish', 'secrets' .. KEYS[1], '1')";
    let refusals = |client: &mut Client, transaction: &str| {
        let replies = requests(transaction, &tags, script).into_iter().map(|it| client.call(&it));
        let last = replies.last().expect("a reply to EXEC");
        let Value::Array(elements) = last else { return None };
        Some(elements.iter().filter(|element| element.error().is_some()).count())
    };
    for transaction in TRANSACTIONS {
        let queued = transaction.split(';').skip_while(|line| *line != "MULTI");
        let scripts = queued.filter(|line| *line == "S").count();
        // A connection that has just ended may fail a transaction as a whole.
        codis_testbed::eventually("it runs", || {
            refusals(&mut app, transaction).inspect(|it| assert_eq!(*it, scripts)).is_some()
        });
        assert_eq!(refusals(&mut operator, transaction), Some(0), "on the same connections");
        assert_eq!(delete_server_users(&cluster), 1);
    }
}

#[test]
fn a_transaction_runs_nothing_if_its_connection_could_not_log_in_again() {
    let cluster = scripting();
    let mut app = cluster.client();
    app.run("AUTH app secret");
    let lines = ["MULTI", "EVAL return(1) 1 app:{x}", "INCR app:{x}", "PING", "EXEC"];
    assert_eq!(app.pipeline(&lines)[4].items()[1], Value::Integer(1));
    for server in &cluster.backends {
        assert_eq!(direct(server).run("CONFIG SET requirepass other"), Value::ok());
    }
    let replies = app.pipeline(&lines);
    assert!(is_refused(&replies[4], "see product_auth"), "{replies:?}");
    assert_eq!(app.run("GET app:{x}").text(), "1");
}

#[test]
fn a_script_keeps_the_tracking_of_its_session_and_adds_its_own_keys() {
    let cluster = scripting();
    let (mut app, mut writer) = (cluster.client(), cluster.client());
    app.run("HELLO 3 AUTH app secret");
    assert_eq!(app.run("CLIENT TRACKING ON"), Value::ok());
    assert_eq!(app.run("GET app:{x}1"), Value::Null);
    assert_eq!(eval(&mut app, "return redis.call('get', KEYS[1])"), Value::Null);
    for key in ["app:{x}1", "app:{x}"] {
        writer.call(&["SET", key, "1"]);
        let keys = Value::Array(vec![Value::bulk(key)]);
        assert_eq!(app.read(), Value::Push(vec![Value::bulk("invalidate"), keys]));
    }
}

#[test]
fn a_full_server_runs_the_first_script_of_a_restricted_user() {
    let cluster = scripting();
    let mut app = cluster.client();
    app.pipeline(&["AUTH app secret", "SET app:{x} 1"]);
    for server in &cluster.backends {
        assert_eq!(direct(server).run("CONFIG SET maxmemory 1"), Value::ok());
    }
    assert_eq!(eval(&mut app, "return redis.call('del', KEYS[1])"), Value::Integer(1));
}

#[test]
fn a_flush_saves_with_the_permissions_of_the_proxy_also_behind_a_script() {
    let users = "users = [{ name = 'default', no_password = true, commands = '+@all -config', \
                 keys = ['*'] }]";
    let cluster = Cluster::with(|options| options.set(users));
    let replies = cluster.client().pipeline(&["MULTI", "EVAL return(1) 5 a", "FLUSHALL", "EXEC"]);
    assert_eq!(replies[3].items()[1], Value::ok());
    for server in &cluster.backends {
        assert_eq!(server.client().run("ACL LOG"), Value::Array(Vec::new()));
    }
}
