//! Users in the configuration, compared with a Redis server with the same users.

use crate::cluster::{Cluster, Pair};
use codis_testbed::{Redis, RedisOptions, Value};

/// SHA-256 of `secret`.
const HASH: &str = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";

const COMMANDS: &str = "+@read +@write -del +select +publish +client|id +acl|whoami +subscribe \
                        +spublish +ssubscribe";

fn users() -> String {
    format!(
        "users = [{{ name = \"app\", passwords = [\"{HASH}\"], commands = \"{COMMANDS}\", \
         keys = [\"app:*\", \"%R~shared:*\"], channels = [\"news:*\"] }}, \
         {{ name = \"off\", enabled = false, passwords = [\"{HASH}\"], commands = \"+@all\" }}, \
         {{ name = \"root\", no_password = true, commands = \"+@all\", keys = [\"*\"], \
         channels = [\"*\"] }}]"
    )
}

fn pair() -> Pair {
    let cluster = Cluster::with(|options| options.set(&users()));
    let mut args = vec!["--user".to_owned(), "app".into(), "on".into(), format!("#{HASH}")];
    args.extend(["~app:*", "%R~shared:*", "&news:*"].map(str::to_owned));
    args.extend(COMMANDS.split(' ').map(str::to_owned));
    args.extend(["--user", "off", "off", "+@all"].map(str::to_owned));
    args.push(format!("#{HASH}"));
    args.extend(["--user", "root", "on", "nopass", "~*", "&*", "+@all"].map(str::to_owned));
    Pair::of(cluster, Redis::start_with(RedisOptions { args, ..RedisOptions::default() }))
}

#[test]
fn users_may_do_what_a_redis_server_would_let_them_do() {
    let mut pair = pair();
    for line in [
        "ACL WHOAMI",
        "AUTH x",
        "AUTH nobody x",
        "AUTH app wrong",
        "AUTH off secret",
        "ACL WHOAMI",
        "SET shared:1 x",
        "AUTH app secret",
        "ACL WHOAMI",
        "SET app:1 1",
        "GET app:1",
        "GET other",
        "SET shared:1 y",
        "GET shared:1",
        "DEL app:1",
        "MGET app:1 shared:1",
        "MGET app:1 other",
        "COPY app:1 other",
        "SORT app:1 STORE other",
        "XADD other * f v",
        "SPUBLISH news:1 x",
        "SPUBLISH app:1 x",
        "SSUBSCRIBE app:1",
        "SORT app:1 BY nosort GET #",
        "SORT app:1 BY {app:1}*",
        "SORT app:1 GET {app:1}*",
        "CLIENT LIST",
        "CONFIG GET *",
        "BGSAVE",
        "ACL LIST",
        "MULTI",
        "EXEC",
        "SELECT 1",
        "AUTH root anything",
        "ACL WHOAMI",
        "SELECT 0",
        "GET shared:1",
        "MULTI",
        "SET {app:}1 1",
        "EXEC",
        "?ACL CAT bitmap",
        "ACL CAT nosuch",
        "ACL CAT a b",
        "?ACL USERS",
        "ACL GETUSER root",
        "ACL GETUSER nobody",
        "ACL DRYRUN app GET app:1",
        "ACL DRYRUN app GET other",
        "ACL DRYRUN app DEL app:1",
        "ACL DRYRUN app CLIENT LIST",
        "ACL DRYRUN app GET",
        "ACL DRYRUN app NOSUCH",
        "ACL DRYRUN nobody GET a",
        "ACL GENPASS x",
        "ACL GENPASS 0",
        "CLIENT KILL USER nobody",
        "RESET",
        "ACL WHOAMI",
        "HELLO 2 AUTH app wrong",
    ] {
        pair.same(line);
    }
    assert_eq!(pair.tested.run("ACL GENPASS 5").text().len(), 2);
    assert_eq!(pair.tested.run("ACL GENPASS").text().len(), 64);
}

#[test]
fn a_refused_command_ends_the_transaction_it_is_in() {
    let cluster = Cluster::with(|options| {
        options.set(&users().replace("+select", "+select +multi +exec +discard"))
    });
    let mut client = cluster.client();
    client.run("AUTH app secret");
    let replies = client.pipeline(&["MULTI", "SET app:1 1", "SET other 1", "EXEC", "GET app:1"]);
    assert!(replies[2].error().is_some_and(|text| text.starts_with("NOPERM")), "{replies:?}");
    assert!(replies[3].error().is_some_and(|text| text.starts_with("EXECABORT")), "{replies:?}");
    assert_eq!(replies[4], Value::NullBulk);
}

#[test]
fn clients_can_be_closed_by_user_and_are_listed_with_it() {
    let cluster = Cluster::with(|options| options.set(&users()).shards(2));
    let (mut app, mut operator) = (cluster.client(), cluster.client());
    app.run("AUTH app secret");
    let list = operator.run("CLIENT LIST").text();
    assert!(list.contains(" user=app ") && list.contains(" user=default "), "{list}");
    assert_eq!(operator.run("CLIENT KILL USER app"), Value::Integer(1));
    assert!(app.is_closed());
    assert_eq!(operator.run("PING"), Value::Simple(b"PONG".to_vec()));
}

#[test]
fn the_default_user_can_be_restricted_and_has_session_auth_for_a_password() {
    let lines = "session_auth = \"pw\"\nusers = [{ name = \"default\", no_password = true, \
                 commands = \"+@read +@connection\", keys = [\"*\"] }]";
    let cluster = Cluster::with(|options| options.set(lines));
    let mut client = cluster.client();
    let noauth = client.run("GET a");
    assert!(noauth.error().is_some_and(|text| text.starts_with("NOAUTH")), "{noauth:?}");
    assert_eq!(client.run("AUTH pw"), Value::ok());
    assert_eq!(client.run("GET a"), Value::NullBulk);
    let refused = client.run("SET a 1");
    assert!(refused.error().is_some_and(|text| text.starts_with("NOPERM")), "{refused:?}");
}

/// The setting for [`set_as_operator`].
pub const OPERATOR: &str = "users = [{ name = 'ops', passwords = \
    ['2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b'], commands = '+@all \
    +acl|setuser' }]";

pub fn set_as_operator(client: &mut codis_testbed::Client, name: &str, value: &str) {
    assert_eq!(client.run("AUTH ops secret"), Value::ok());
    assert_eq!(client.call(&["CONFIG", "SET", name, value]), Value::ok());
}

/// A cluster with a password and two users whose scripts are restricted: `app` by its keys, `calm`
/// only by its commands.
fn scripting() -> Cluster {
    let servers = vec![Redis::start_with_password("sesame"), Redis::start_with_password("sesame")];
    let users = format!(
        "product_auth = \"sesame\"\nusers = [{{ name = \"app\", passwords = [\"{HASH}\"], commands \
         = \"+@all -time\", keys = [\"app:*\", \"%R~shared:*\"], channels = [\"news\"] }}, {{ name \
         = \"calm\", passwords = [\"{HASH}\"], commands = \"+@all -@dangerous -xgroup|destroy \
         -delex +sort\", keys = [\"*\"], channels = [\"*\"] }}]"
    );
    Cluster::over(servers, |options| options.set(&users))
}

/// Runs a script that declares the key `app:{x}` and accesses another one in its code.
fn eval(client: &mut codis_testbed::Client, body: &str) -> Value {
    client.call(&["EVAL", body, "1", "app:{x}"])
}

fn is_refused(reply: &Value, word: &str) -> bool {
    reply.error().is_some_and(|text| text.contains(word))
}

#[test]
fn scripts_and_functions_have_the_restrictions_of_the_sessions_user() {
    let cluster = scripting();
    let (mut app, mut operator) = (cluster.client(), cluster.client());
    let library = "#!lua name=l\nredis.register_function('f', function(k, a) return \
                   redis.call('get', a[1]) end)";
    assert_eq!(operator.call(&["FUNCTION", "LOAD", library]).text(), "l");
    operator.run("MSET other:{x} secret shared:{x} 1 app:{x} 2");
    app.run("AUTH app secret");
    // Requests before and after the first script are executed in order.
    let sum = "return redis.call('incrby', KEYS[1], redis.call('get', 'shared:{x}'))";
    app.send(codis_testbed::encode(&["INCR", "app:{x}"]));
    app.send(codis_testbed::encode(&["EVAL", sum, "1", "app:{x}"]));
    app.send(codis_testbed::encode(&["GET", "app:{x}"]));
    let replies = [app.read(), app.read(), app.read()];
    assert_eq!(replies[..2], [Value::Integer(3), Value::Integer(4)]);
    assert_eq!(replies[2].text(), "4");
    let other = "return redis.call('get', 'other:{x}')";
    for (body, word) in [
        (other, "key"),
        ("return redis.call('set', 'shared:{x}', '1')", "key"),
        ("return redis.call('publish', 'olds', '1')", "channel"),
        ("return redis.call('flushall')", "run this command"),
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
    let cluster = scripting();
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
    // After a script, servers run the session's requests with the user's permissions.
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
    for server in &cluster.backends {
        let mut server = server.client();
        server.run("AUTH sesame");
        let Value::Array(users) = server.run("ACL USERS") else { panic!("a list") };
        let ours = users.iter().map(Value::text).filter(|name| name.starts_with("codis:app:"));
        ours.for_each(|name| {
            assert_eq!(server.run(&format!("ACL DELUSER {name}")), Value::Integer(1))
        });
    }
    codis_testbed::eventually("the script runs", || eval(&mut app, get) == Value::NullBulk);
}

#[test]
fn the_proxy_measures_a_slow_server_on_the_connection_of_a_restricted_user() {
    let cluster = scripting();
    let mut app = cluster.client();
    app.run("AUTH app secret");
    let slow = "for _ = 1, 3e7 do end return 1";
    let calls_time = |server: &Redis| {
        let mut server = server.client();
        server.run("AUTH sesame");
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
