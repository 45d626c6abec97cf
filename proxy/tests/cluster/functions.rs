//! Functions that use keys of other servers.

use crate::bed::Bed;
use crate::scripts::{is_refused, is_unchecked, key_on, problems};
use codis_testbed::{Client, Redis, Value, encode, eventually, not_tested};

const LIBRARY: &str = "#!lua name=shop
local calls = 0
redis.register_function('put', function(keys, args)
  calls = calls + 1
  redis.call('set', args[1], 'v')
  return {calls, #keys, #args}
end)
redis.register_function{function_name = 'read', flags = {'no-writes'}, description = 'about',
  callback = function(keys, args) return redis.call('hget', args[1], 'f') end}";

/// A cluster whose servers have functions.
fn start() -> Option<Bed> {
    let bed = Bed::start(1);
    if bed.servers[0][0].client().run("FUNCTION LIST").error().is_some() {
        not_tested("functions, which need Redis 7.0");
        return None;
    }
    Some(bed)
}

fn put(client: &mut Client, gid: u16) -> Value {
    client.call(&["FCALL", "put", "1", &key_on(1, "shop:a"), &key_on(gid, "shop:b")])
}

#[test]
fn a_function_is_checked_as_a_script_is_and_clients_see_their_own_library() {
    let Some(bed) = start() else { return };
    let (mut client, mut single) = (bed.proxies[0].client(), bed.servers[0][1].client());
    let (own, near) = (key_on(1, "shop:a"), key_on(1, "shop:b"));
    for protocol in ["2", "3"] {
        for request in [
            &["HELLO", protocol][..],
            &["FCALL", "missing", "1", &own],
            &["FUNCTION", "LOAD", "REPLACE", LIBRARY],
            &["FUNCTION", "LOAD", LIBRARY],
            &[
                "FUNCTION",
                "LOAD",
                "#!lua name=other\nredis.register_function('a b', function() end)",
            ],
            &["FUNCTION", "LOAD", "#!lua name=other\n\nreturn 1 return 2"],
            &[
                "FUNCTION",
                "LOAD",
                "#!lua name=other\nredis.register_function('put', function() end)",
            ],
            &["FUNCTION", "STATS"],
            &["FCALL", "PUT", "1", &own, &near, "more"],
            &["FCALL_RO", "put", "1", &own, &near],
            &["FCALL_RO", "read", "1", &own, &near],
        ] {
            let (found, expected) = (client.call(request), single.call(request));
            assert!(request[0] == "HELLO" || found == expected, "{found:?}, not {expected:?}");
        }
        // Functions are listed in any order.
        let [found, expected] = [&mut client, &mut single].map(|it| {
            let mut letters = format!("{:?}", it.run("FUNCTION LIST WITHCODE")).into_bytes();
            letters.sort_unstable();
            letters
        });
        assert!(found == expected, "{:?}", client.run("FUNCTION LIST WITHCODE"));
    }

    let mut other = bed.servers[1][0].client();
    other.run("CONFIG RESETSTAT");
    for wrong in ["'put', 5", "'put', function() end, 3", "'put'", "5", "{}", "{}, function() end"]
    {
        let library = format!("#!lua name=shop\nredis.register_function({wrong})");
        let load = ["FUNCTION", "LOAD", "REPLACE", &library];
        assert_eq!(client.call(&load), single.call(&load), "{wrong}");
    }
    assert!(!other.run("INFO commandstats").text().contains("function|load"));

    let Value::Bulk(dump) = client.run("FUNCTION DUMP") else { panic!("no dump") };
    let restore = [&b"FUNCTION"[..], b"RESTORE", &dump, b"FLUSH"];
    let plain = single.run("FUNCTION DUMP");
    assert_eq!((single.call(&restore), single.run("FUNCTION DUMP")), (Value::ok(), plain));
    assert_eq!(client.call(&restore), Value::ok());
    for client in &mut bed.clients() {
        let error = put(client, 2).error().unwrap_or_default();
        // Valkey does not name the function.
        let has_line = error.contains("on @user_function:5; give them");
        assert!(has_line && !error.contains("__codis_"), "{error}");
        client.run("MULTI");
        put(client, 2);
        assert!(is_refused(&client.run("EXEC").items()[0]));
    }
    assert_eq!(put(&mut bed.servers[0][0].client(), 2).error(), None, "it works without a proxy");
    bed.servers[0][0].client().call(&["DEL", &key_on(2, "shop:b")]);

    bed.admin.run("placement add --keys lock:* --tag shop:a:0");
    bed.admin.run("placement add --db 1 --whole");
    let reply = client.call(&["FCALL", "put", "1", "shop:a:0", &key_on(2, "lock")]);
    assert_eq!(reply.error(), None);
    client.run("SELECT 1");
    assert_eq!((put(&mut client, 1).error(), put(&mut client, 2).error()), (None, None));
}

#[test]
fn the_leader_adds_checks_to_a_library_and_status_names_one_that_cannot_have_any() {
    let Some(bed) = start() else { return };
    let hidden = "#!lua name=hidden
redis.register_function('Run', function(keys, args) return loadstring and 1 end)";
    for [master, _] in &bed.servers {
        for library in [LIBRARY, hidden] {
            assert_eq!(master.client().call(&["FUNCTION", "LOAD", library]).error(), None);
        }
    }
    let mut client = bed.proxies[0].client();
    eventually("the function is checked", || {
        let reply = put(&mut client, 2);
        assert!(is_refused(&reply) || is_unchecked(&reply), "{reply:?}");
        is_refused(&reply)
    });
    let listed = client.run("FUNCTION LIST LIBRARYNAME shop WITHCODE");
    assert_eq!(listed.items()[0].items().last(), Some(&Value::bulk(LIBRARY)));
    assert!(is_unchecked(&client.run("FCALL RUN 1 key")));
}

#[test]
fn status_names_a_library_that_differs_between_masters_until_its_advice_is_followed() {
    let Some(mut bed) = start() else { return };
    let (mut client, mut master) = (bed.proxies[0].client(), bed.servers[1][0].client());
    let load = ["FUNCTION", "LOAD", "REPLACE", LIBRARY];
    let is_named = |bed: &Bed| problems(bed, "LibraryDiffers").contains("library shop");
    assert_eq!(client.call(&load).error(), None);
    let Value::Bulk(older) = master.run("FUNCTION DUMP") else { panic!("no dump") };
    assert_eq!(master.run("FUNCTION FLUSH"), Value::ok());
    eventually("a missing one is named", || is_named(&bed));
    let newer = LIBRARY.replace("calls + 1", "calls + 2");
    assert_eq!(client.call(&["FUNCTION", "LOAD", "REPLACE", &newer]).error(), None);
    eventually("they are equal", || !is_named(&bed));

    // A leader that dies within a swap leaves this.
    bed.group.members[0].kill();
    assert_eq!(master.call(&[&b"FUNCTION"[..], b"RESTORE", &older, b"FLUSH"]), Value::ok());
    bed.group.members[0].restart();
    eventually("the next leader names the older code", || is_named(&bed));
    bed.admin.run("slots migrate --beg 0 --end 0 --gid 2");
    eventually("a move waits", || bed.admin.run("slots status").contains("has other code"));
    assert_eq!(client.run("FUNCTION DELETE shop"), Value::ok());
    eventually("no master has it", || !is_named(&bed));
    eventually("the move ends", || bed.state().slots[0].group == 2);
}

#[test]
fn function_stats_shows_a_running_function_as_its_client_has_called_it() {
    let Some(bed) = start() else { return };
    let (mut caller, mut client) = (bed.proxies[0].client(), bed.proxies[1].client());
    bed.servers[0][0].client().run("CONFIG SET busy-reply-threshold 10");
    let endless = "#!lua name=slow\nredis.register_function('spin', function() while 1 do end end)";
    assert_eq!(client.call(&["FUNCTION", "LOAD", endless]).error(), None);
    let (idle, key) = (client.run("FUNCTION STATS"), key_on(1, "a"));
    let call = ["FCALL", "spin", "1", &key, "last"];
    caller.send(encode(&call));
    eventually("it runs", || client.run("FUNCTION STATS") != idle);
    let stats = client.run("FUNCTION STATS");
    assert_eq!(client.run("FUNCTION KILL"), Value::ok());
    assert_eq!(stats.items()[1].items()[1], Value::bulk("spin"));
    assert_eq!(stats.items()[1].items()[3].items(), call.map(Value::bulk));
    assert_eq!(stats.items()[3], idle.items()[3]);
}

#[test]
fn an_export_and_a_released_server_have_the_clients_own_code() {
    let Some(bed) = start() else { return };
    let folder = tempfile::tempdir().expect("a directory");
    let (store, file) =
        (format!("file://{}/store", folder.path().display()), folder.path().join("a.rdb"));
    assert_eq!(bed.proxies[0].client().call(&["FUNCTION", "LOAD", LIBRARY]).error(), None);
    bed.admin.run(&format!("backup create --wait --to {store}"));
    bed.admin.run(&format!("backup export --from {store} --rdb {}", file.display()));
    let mut exported = Redis::start();
    exported.restart_with(Some(&std::fs::read(file).expect("it is written")));
    bed.admin.run("group release --gid 2 --confirm");
    for server in [&exported, &bed.servers[1][0]] {
        let listed = server.client().run("FUNCTION LIST WITHCODE");
        assert_eq!(listed.items()[0].items().last(), Some(&Value::bulk(LIBRARY)));
    }
}

#[test]
fn a_user_who_may_call_one_function_or_only_eval_gets_the_checks_too() {
    let Some(bed) = start() else { return };
    let mut client = bed.proxies[0].client();
    assert_eq!(client.call(&["FUNCTION", "LOAD", LIBRARY]).text(), "shop");
    bed.admin.run("user set app on nopass ~shop:* +fcall|put +eval +set");
    assert_eq!(client.run("AUTH app any"), Value::ok());
    assert_eq!(put(&mut client, 1).error(), None);
    assert!(is_refused(&put(&mut client, 2)));
    for line in ["FCALL read 0", "FCALL __codis_put 0", "FCALL_RO put 0", "EVALSHA 0 0"] {
        assert!(client.run(line).error().is_some_and(|it| it.starts_with("NOPERM")), "{line}");
    }
    // The second call is sent with its digest.
    let script = "return redis.call('set', ARGV[1] .. ARGV[2]:lower(), 'v')";
    for _ in 0..2 {
        let request = ["EVAL", script, "1", &key_on(1, "shop:a"), &key_on(1, "shop:b"), ""];
        assert_eq!(client.call(&request), Value::ok());
    }
}

#[test]
fn the_checks_of_an_earlier_release_are_renewed() {
    let Some(mut bed) = start() else { return };
    let mut master = bed.servers[0][0].client();
    let code = |master: &mut Client| {
        let list = master.run("FUNCTION LIST WITHCODE");
        list.items()[0].items().last().expect("the code").text()
    };
    assert_eq!(bed.proxies[0].client().call(&["FUNCTION", "LOAD", LIBRARY]).text(), "shop");
    let newest = code(&mut master);
    let older = newest.replace("--[[edition 2]]", "");
    assert_ne!(older, newest);
    bed.group.members[0].kill();
    assert_eq!(master.call(&["FUNCTION", "LOAD", "REPLACE", &older]).text(), "shop");
    bed.group.members[0].restart();
    eventually("it has the newest checks", || code(&mut master) == newest);
}

#[test]
fn a_function_with_as_many_upvalues_as_lua_allows_gets_checks() {
    let Some(bed) = start() else { return };
    let (mut client, (locals, sum)) = (bed.proxies[0].client(), crate::scripts::upvalues());
    let library = format!(
        "#!lua name=wide\n{locals} redis.register_function('sum', function(_, args) \
         redis.call('get', args[1]) return {sum} end)"
    );
    assert_eq!(client.call(&["FUNCTION", "LOAD", &library]).text(), "wide");
    let mut call = |gid| client.call(&["FCALL", "sum", "1", &key_on(1, "a"), &key_on(gid, "b")]);
    assert_eq!(call(1).integer(), 1830);
    assert!(is_refused(&call(2)));
}
