//! Scripts that use keys of other servers, and scripts that were loaded through another proxy.

use crate::bed::{Bed, json, key_of};
use codis_proxy::slots::slot;
use codis_testbed::{Client, Value, encode, eventually, http_get, sized};

const STRAY: &str = "Script attempted to access a non local key in a cluster node";
const OWN_DATABASE: &str = "placement add --db 0 --whole";

/// A key with this prefix, on group 1 or 2.
pub fn key_on(gid: u16, prefix: &str) -> String {
    let mut keys = (0..).map(|number| format!("{prefix}:{number}"));
    keys.find(|key| slot(key.as_bytes()) / 512 + 1 == gid).expect("there is one")
}

pub fn is_refused(reply: &Value) -> bool {
    reply.error().is_some_and(|text| text.contains(STRAY))
}

/// Whether code was refused because it cannot be checked.
pub fn is_unchecked(reply: &Value) -> bool {
    reply.error().is_some_and(|text| text.contains("cannot check its keys"))
}

/// The texts of the problems with this code in `status`.
pub fn problems(bed: &Bed, code: &str) -> String {
    let status = json(&bed.admin, "status");
    let all = status["problems"].as_array().into_iter().flatten();
    all.filter(|it| it["code"] == code).filter_map(|it| it["text"].as_str()).collect()
}

/// The declarations of 60 locals, and their sum.
pub fn upvalues() -> (String, String) {
    let names = || (1..=60).map(|number| format!("v{number}"));
    let locals = names().zip(1..).map(|(name, value)| format!("local {name} = {value}"));
    (Vec::from_iter(locals).join(" "), Vec::from_iter(names()).join(" + "))
}

#[test]
fn scripts_at_the_limits_of_lua_run_with_checks() {
    let bed = Bed::start(1);
    let (mut client, mut server) = (bed.proxies[0].client(), bed.servers[0][0].client());
    let (own, near, far) = (key_on(1, "a"), key_on(1, "b"), key_on(2, "b"));
    client.call(&["SET", &near, &near]);
    let (locals, sum) = upvalues();
    let wide =
        format!("local function f() redis.call('get', ARGV[1]) v1 = v1 + 1 return {sum} end");
    let many = Vec::from_iter((0..199).map(|it| format!("local l{it} = ARGV[1]"))).join(" ");
    for script in [
        format!("{locals} {wide} return {{f(), f(), v1}}"),
        format!(
            "local all = {{}} for i = 1, 2 do {locals}; {wide} all[i] = f end \
                 return {{all[1](), all[1](), all[2]()}}"
        ),
        format!("return {}ARGV[1]{}", "redis.call('get', ".repeat(90), ")".repeat(90)),
        format!("{many} return redis.call('exists', {}l1)", "l0, ".repeat(45)),
    ] {
        let expected = server.call(&["EVAL", &script, "1", &own, &near]);
        assert_eq!(expected.error(), None);
        // The first calls run in a loader.
        for _ in 0..10 {
            assert_eq!(client.call(&["EVAL", &script, "1", &own, &near]), expected, "{script}");
            assert!(is_refused(&client.call(&["EVAL", &script, "1", &own, &far])), "{script}");
        }
    }
}

#[test]
fn a_new_product_refuses_keys_of_other_servers_however_a_script_names_them() {
    let bed = Bed::start(1);
    let mut client = bed.proxies[0].client();
    let (own, near, far) = (key_on(1, "shop:a"), key_on(1, "shop:b"), key_on(2, "shop:b"));
    for script in [
        "return redis.call('del', ARGV[1])",
        "return redis.pcall('del', ARGV[1])",
        "return redis.call('del', unpack(ARGV))",
        "return redis.call('DE' .. 'L', ARGV[1])",
        "local call = {redis.call} return call[1]('unlink', ARGV[#ARGV])",
        "local r = redis return r['call']('del', ARGV[1])",
        "local ok, n = pcall(redis.call, 'del', ARGV[1]) return ok and n or {err = n}",
        "KEYS[1] = ARGV[1] return redis.call('del', KEYS[1])",
    ] {
        let digest = client.call(&["SCRIPT", "LOAD", script]).text();
        for [command, name] in [["EVAL", script], ["EVALSHA", &digest]] {
            client.call(&["MSET", &near, "1", &far, "1"]);
            assert_eq!(client.call(&[command, name, "1", &own, &near]).integer(), 1, "{script}");
            let error = client.call(&[command, name, "1", &own, &far]).error().unwrap_or_default();
            assert!(error.contains(STRAY) && error.contains(&far), "{script}: {error}");
            assert!(error.ends_with("placement add --keys 'shop:*' --tag 'shop'"), "{error}");
            client.run("MULTI");
            client.call(&[command, name, "1", &own, &far]);
            assert!(is_refused(&client.run("EXEC").items()[0]), "{script}");
        }
    }
    let publish = "return redis.call('publish', ARGV[1], 'm')";
    assert!(is_refused(&client.call(&["EVAL", publish, "1", &own, &far])));
    let suggested = || bed.admin.run("placement suggest");
    eventually("the rule is suggested", || suggested().contains("--keys 'shop:*' --tag 'shop'"));

    bed.admin.run("placement add --keys shop:* --tag shop");
    let mut subscriber = bed.proxies[1].client();
    subscriber.call(&["SUBSCRIBE", &far]);
    assert_eq!(client.call(&["EVAL", publish, "1", &own, &far]).integer(), 1);
    assert_eq!(subscriber.read().items()[2].text(), "m");
    let reply = client.call(&["EVAL", "return redis.call('del', ARGV[1])", "1", &own, &far]);
    assert_eq!((reply.integer(), client.call(&["EXISTS", &far]).integer()), (1, 0));
}

#[test]
fn sort_in_a_script_sees_all_keys_of_its_pattern_or_is_refused() {
    let bed = Bed::start(1);
    let mut client = bed.proxies[0].client();
    for options in ["'by', ARGV[1]", "'get', '#', 'GET', ARGV[1]"] {
        let script = format!("return redis.call('sort', KEYS[1], {options})");
        let mut run = |prefix: &str| {
            client.call(&["EVAL", &script, "1", &format!("{prefix}list"), &format!("{prefix}*")])
        };
        let error = run("shop:").error().unwrap_or_default();
        assert!(error.contains(STRAY) && error.contains("key of \"shop:*\""), "{error}");
        assert!(error.ends_with(OWN_DATABASE), "{error}");
        for (prefix, is_together) in [("{a[1]}", true), ("bq:mail:", false), ("bq:", false)] {
            assert_eq!(is_refused(&run(prefix)), !is_together, "{options} {prefix}");
        }
    }
}

#[test]
fn a_script_lists_all_keys_of_its_pattern_or_is_refused() {
    let bed = Bed::start(1);
    let mut client = bed.proxies[0].client();
    let mut run = |call: &str, pattern: &str| {
        client.call(&["EVAL", &format!("return redis.call({call})"), "1", pattern]).error()
    };
    for pattern in ["{together}*", "cart:{u1}:*", "\\*\\{u1}", "dramatiq:__acks__.1*"] {
        assert_eq!(run("'keys', KEYS[1]", pattern), None, "{pattern}");
        assert_eq!(run("'scan', 0, 'MATCH', KEYS[1]", pattern), None, "{pattern}");
    }
    for pattern in [
        "*:{u1}",
        "c?rt:{u1}:*",
        "*:{u*}",
        "*:{u[12]}",
        "*[{u1}]",
        "[\\]{u1}]",
        "*{u1",
        "[A-]k{u1}]",
    ] {
        assert!(run("'keys', KEYS[1]", pattern).is_some_and(|it| it.contains(STRAY)), "{pattern}");
    }
    let other_tag = run("'keys', '*:{red}'", "{apple}");
    assert!(other_tag.is_some_and(|error| error.contains(STRAY)));
    for (call, advice) in [
        ("'keys', KEYS[1]", OWN_DATABASE),
        ("'scan', 0, 'MATCH', KEYS[1]", OWN_DATABASE),
        ("'KE' .. 'YS', KEYS[1]", OWN_DATABASE),
        ("'db' .. 'size'", OWN_DATABASE),
        ("'flushdb'", OWN_DATABASE),
        ("'flushall'", "send this request outside of it"),
    ] {
        let error = run(call, "shop:*").unwrap_or_default();
        assert!(error.contains(STRAY) && error.ends_with(advice), "{call}: {error}");
    }
    let mut list_acks = || run("'keys', KEYS[1] .. ':__acks__.1*'", "tasks");
    let (error, cure) = (list_acks().unwrap_or_default(), "--keys 'tasks:*' --tag 'tasks'");
    assert!(error.ends_with(cure), "Dramatiq with another namespace: {error}");
    bed.admin.run("placement add --keys tasks:* --tag tasks");
    assert_eq!(list_acks(), None);
    bed.admin.run("placement add --keys shop:* --tag shop");
    let error = run("'keys', KEYS[1]", "shop:*").unwrap_or_default();
    assert!(error.ends_with(OWN_DATABASE), "a key with a hash tag may be elsewhere: {error}");
    bed.admin.run(OWN_DATABASE);
    assert_eq!(run("'keys', KEYS[1]", "shop:*"), None);
}

#[test]
fn status_and_metrics_show_hidden_refusals_until_their_advice_is_followed() {
    let bed = Bed::start(1);
    let mut client = bed.proxies[0].client();
    client.run("CLIENT SETNAME worker");
    let lease = |number: u32| format!("work:lease:{number:08x}-5e0c-4a6b-9d7f-0123456789ab");
    let mut refused = 0;
    for number in 0..100 {
        let reply = client.call(&["EVAL", "return 1", "2", &lease(number), "work:total"]);
        refused += u32::from(reply.error().is_some());
    }
    let cure = "placement add --keys 'work:*' --tag 'work'";
    let expected = format!("{refused} EVAL requests of worker for work:* in database 0");
    eventually("status counts them", || problems(&bed, "RequestsRefused").starts_with(&expected));
    assert!(problems(&bed, "RequestsRefused").ends_with(cure));
    let metrics = http_get(bed.group.members[0].address(), "/metrics").body;
    let sample = format!("client=\"worker\",cure=\"codis-admin {cure}\"}} {refused}\n");
    assert!(metrics.contains(&sample), "{metrics}");

    assert!(bed.admin.run("placement suggest --confirm").contains(cure));
    assert_eq!(problems(&bed, "RequestsRefused"), "");
}

#[test]
fn a_script_that_cannot_be_checked_is_refused_until_its_advice_is_followed() {
    let bed = Bed::start(1);
    let mut client = bed.proxies[0].client();
    let (own, far) = (key_on(1, "a"), key_on(2, "b"));
    let write = "return redis.call('incr', ARGV[1])";
    let (hidden, large) = (
        format!("return loadstring([[{write} ]])()"),
        format!("{write} --{}", "x".repeat(1 << 20)),
    );
    let mut requests = Vec::new();
    for script in [hidden, large] {
        let digest = client.call(&["SCRIPT", "LOAD", &script]).text();
        requests.extend([("EVAL", script), ("EVALSHA", digest)]);
    }
    for (command, script) in &requests {
        let call = [command, script.as_str(), "1", &own, &far];
        assert!(client.call(&call).error().is_some_and(|text| text.ends_with(OWN_DATABASE)));
        client.pipeline(&["MULTI", &format!("INCR {own}")]);
        client.call(&call);
        assert!(is_unchecked(&client.run("EXEC")), "{command}");
    }
    assert_eq!(client.run("DBSIZE").integer(), 0);
    eventually("status has the cure", || problems(&bed, "RequestsRefused").ends_with(OWN_DATABASE));
    assert!(!codis_state::requests_seen::may_have_misplaced(&bed.state()));
    bed.admin.run(&format!("{OWN_DATABASE} --confirm"));
    for (count, (command, script)) in (1..).zip(&requests) {
        assert_eq!(client.call(&[command, script.as_str(), "1", &own, &far]).integer(), count);
    }
    assert_eq!(client.call(&["GET", &far]), Value::bulk("4"));
    assert_eq!(problems(&bed, "RequestsRefused"), "");
}

#[test]
fn code_that_cannot_be_checked_stays_in_its_whole_database() {
    let bed = Bed::start(1);
    bed.admin.run("placement add --db 1 --whole --confirm");
    bed.admin.run("user set shop on nopass ~* +@all -keys");
    let hidden = "return loadstring('return redis.call(unpack(ARGV))')()";
    let library = "#!lua name=plain\nredis.register_function('run', \
                   function(_, args) local api = redis return api.call(unpack(args)) end)";
    let mut calls = vec![["EVAL", hidden, "0"]];
    if bed.proxies[0].client().call(&["FUNCTION", "LOAD", library]).error().is_none() {
        calls.push(["FCALL", "run", "0"]);
    }
    for (user, start) in
        ["default", "shop"].iter().flat_map(|it| calls.iter().map(move |c| (it, c)))
    {
        let mut client = bed.proxies[0].client();
        eventually("it logs in", || client.call(&["AUTH", user, "any"]).error().is_none());
        client.pipeline(&["SELECT 1", "SET k 0"]);
        let call =
            |words: &'static str| Vec::from_iter(start.iter().copied().chain(words.split(' ')));
        for words in ["SELECT 0", "MOVE k 0", "COPY k k DB 0", "SWAPDB 0 1", "FLUSHALL"] {
            let error = client.call(&call(words)).error().unwrap_or_default();
            assert!(error.contains("cannot check this code"), "{user}: {words}: {error}");
            client.run("MULTI");
            client.call(&call(words));
            assert!(client.run("EXEC").items()[0].error().is_some(), "{user}: {words}");
        }
        // Other requests keep their order and their permissions, and so do scripts with checks.
        let checked =
            ["EVAL", "return redis.call('copy', KEYS[1], KEYS[2], 'replace')", "2", "k", "l"];
        let incr = call("INCR k");
        let pipeline = [&incr[..], &["INCR", "k"], &["COPY", "k", "l", "REPLACE"], &incr, &checked];
        pipeline.iter().for_each(|words| client.send(encode(words)));
        assert_eq!([(); 5].map(|()| client.read().integer()), [1, 2, 1, 3, 1], "{user}");
        client.pipeline(&["MULTI", "COPY k l REPLACE"]);
        client.call(&incr);
        assert_eq!(client.run("EXEC").items(), [Value::Integer(1), Value::Integer(4)], "{user}");
    }
    assert_eq!(bed.proxies[0].client().run("DBSIZE").integer(), 0);
}

#[test]
fn checks_cost_a_server_few_bytes_and_no_eval_fails_after_a_flush() {
    let bed = Bed::start(1);
    let (mut client, mut server) = (bed.proxies[0].client(), bed.servers[0][0].client());
    let (own, near) = (key_on(1, "a"), key_on(1, "b"));
    let figure = |name: &str| -> usize {
        let info = bed.servers[0][0].client().run("INFO everything").text();
        let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        value.and_then(|value| value.parse().ok()).expect("the server reports it")
    };
    let request = |end: usize| {
        encode(&["EVAL", &format!("return redis.call('incr', ARGV[1]) --{end}"), "1", &own, &near])
    };
    let mut count = 0;
    let mut run = |requests: &[Vec<u8>]| {
        client.send(requests.concat());
        for _ in requests {
            count += 1;
            assert_eq!(client.read(), Value::Integer(count));
        }
    };
    let before = figure("number_of_cached_scripts");
    run(&(1..=100).map(request).collect::<Vec<_>>());
    // The leader has some scripts too.
    assert!(figure("number_of_cached_scripts") < before + 10, "new texts share a loader");

    run(&vec![request(0); 20]);
    for (rounds, depth) in [(50, 1), (2, 50)] {
        let before = figure("total_net_input_bytes");
        (0..rounds).for_each(|_| run(&vec![request(0); depth]));
        let each = (figure("total_net_input_bytes") - before) / (rounds * depth);
        assert!(each < request(0).len() + 500, "{each} bytes in pipelines of {depth}");
    }
    for depth in [1, 50, 1] {
        assert_eq!(server.run("SCRIPT FLUSH"), Value::ok());
        run(&vec![request(0); depth]);
    }
}

#[test]
fn a_script_that_one_redis_would_have_is_found() {
    let bed = Bed::start(1);
    let mut client = bed.proxies[0].client();
    let script = "return redis.call('incr', ARGV[1])";
    let digest = bed.servers[0][1].client().call(&["SCRIPT", "LOAD", script]).text();
    let call = format!("EVALSHA {digest} 1 k k");
    let replies = client.pipeline(&["MULTI", &format!("SCRIPT LOAD \"{script}\""), &call, "EXEC"]);
    assert_eq!(replies[3].items(), [Value::bulk(&digest), Value::Integer(1)]);

    assert_eq!(client.run("SCRIPT FLUSH"), Value::ok());
    client.call(&["EVAL", script, "1", "k", "k"]);
    for round in 0..sized(5, 20) {
        assert_eq!(client.run(&call), Value::Integer(round + 3));
        let others: Vec<_> =
            (0..1000).map(|it| format!("EVAL \"return {round}.{it}\" 0")).collect();
        client.pipeline(&others.iter().map(String::as_str).collect::<Vec<_>>());
    }
    assert!(bed.clients().iter_mut().all(|client| client.run(&call).error().is_none()));
}

#[test]
fn a_call_fails_even_if_its_script_catches_the_refusal() {
    let bed = Bed::start(1);
    let (own, far) = (key_on(1, "shop:a"), key_on(2, "shop:b"));
    for script in [
        "redis.pcall('set', ARGV[1], 1) return redis.call('incr', KEYS[1])",
        "pcall(redis.call, 'set', ARGV[1], 1) return redis.call('incr', KEYS[1])",
        "pcall(function() redis.call('set', ARGV[1], 1) end) return 7",
    ] {
        let error = bed.proxies[0].client().call(&["EVAL", script, "1", &own, &far]).error();
        assert!(
            error.is_some_and(|it| it.contains(STRAY) && it.ends_with("--tag 'shop'")),
            "{script}"
        );
    }
    let leaves_it = "local ok = pcall(redis.call, 'del', ARGV[1]) return ok or ARGV[1]";
    assert_eq!(bed.proxies[0].client().call(&["EVAL", leaves_it, "1", &own, &far]).text(), far);
    assert_eq!(bed.proxies[0].client().run("DBSIZE").integer(), 0);
    assert_eq!(bed.servers[0][0].client().call(&["EXISTS", &far]).integer(), 0);
    eventually("the rule is suggested", || bed.admin.run("placement suggest").contains("shop:*"));
}

#[test]
fn the_checks_find_the_slot_that_the_proxy_does_with_tags_and_rules() {
    let bed = Bed::start(1);
    bed.admin.run("placement add --keys a.b-<x>/* --tag t%<x>");
    bed.admin.run("placement add --keys é<x>é* --tag <x>");
    let mut client = bed.proxies[0].client();
    let tags = ["N", "é\0N", "{N}x", "x{}N", "x{N", "}{N}{b}", "{1N}", "{1}{N}"];
    let rules = ["bq:N:id", "bq:1:{N}", "bq:1N:id", "a.b-N/1", "aXb-N/1", "éNé"];
    let firsts = [key_of(0), "{1}a".into(), "bq:1:wait".into()];
    let cases = firsts.iter().flat_map(|own| tags.iter().chain(&rules).map(move |key| (own, key)));
    for (own, pattern) in cases {
        for key in (0..12).map(|number| pattern.replace('N', &number.to_string())) {
            let declared = client.call(&["EVAL", "return 1", "2", own, &key]);
            let used = client.call(&["EVAL", "return redis.call('ttl', ARGV[1])", "1", own, &key]);
            assert_eq!(is_refused(&used), declared.error().is_some(), "{key}: {used:?}");
        }
    }
    // Each release has its own way to turn a number into a name.
    for number in (1..20).flat_map(|it| [format!("{it}.1"), format!("{it}e9"), format!("-{it}")]) {
        let own = key_of(0);
        let mut run = |command: &str| {
            client.call(&["EVAL", &format!("return redis.call('{command}', {number})"), "1", &own])
        };
        let (name, used) = (run("echo").text(), run("ttl"));
        assert_eq!(is_refused(&used), slot(name.as_bytes()) >= 512, "{name}");
    }
}

#[test]
fn a_script_with_checks_replies_as_it_does_without() {
    let bed = Bed::start(1);
    let (mut client, mut server) = (bed.proxies[0].client(), bed.servers[0][0].client());
    let (own, near) = (key_on(1, "a"), key_on(1, "b"));
    for end in [
        "return {#ARGV, #KEYS, ARGV[#ARGV]}",
        "-- nothing",
        "return false",
        "return {1, {2, {ok = 'x'}}}",
        "return redis.error_reply('MY own')",
        "return string.rep('x', 300000)",
        "\nreturn redis.call('hget', ARGV[1], 'f')",
        "\n\nerror('mine')",
        "return redis.pcall('hget', ARGV[1], 'f')",
        "return redis.call('get', ARGV[9])",
        "return 1 return 2",
    ] {
        for start in ["", "#!lua flags=allow-oom\n", "#!LUA\n"] {
            let script = format!("{start}redis.call('set', ARGV[1], 'v')\n{end}");
            let request = ["EVAL", &script, "1", &own, &near, "last"];
            let expected = server.call(&request);
            // The first calls run in a loader.
            for call in 0..10 {
                assert_eq!(client.call(&request), expected, "{script}: call {call}");
            }
        }
    }
}

#[test]
fn a_loaded_script_runs_through_every_proxy_on_masters_that_have_never_had_it() {
    let mut bed = Bed::start(1);
    for mode in ["first", "second"] {
        let script = format!("return '{mode}'");
        let digest = bed.proxies[0].client().call(&["SCRIPT", "LOAD", &script]).text();
        let runs = |client: &mut Client| {
            [0, 1000].iter().all(|slot| {
                client.call(&["EVALSHA", &digest, "1", &key_of(*slot)]) == Value::bulk(mode)
            })
        };
        for [master, _] in &bed.servers {
            assert_eq!(master.client().run("SCRIPT FLUSH"), Value::ok());
        }
        eventually("every shard has it", || bed.clients().iter_mut().all(runs));
        // The leader keeps scripts in memory only.
        bed.group.members[0].restart();
        bed.proxies[1].restart();
        for [master, _] in &bed.servers {
            assert_eq!(master.client().run("SCRIPT FLUSH"), Value::ok());
        }
        eventually("a new process has it", || runs(&mut bed.proxies[1].client()));
        assert_eq!(bed.proxies[1].client().run("SCRIPT FLUSH"), Value::ok());
        let exists = |client: &mut Client| {
            client.call(&["SCRIPT", "EXISTS", &digest]).items() == [Value::Integer(1)]
        };
        eventually("every shard forgets it", || !bed.clients().iter_mut().any(exists));
    }
}

#[test]
fn a_script_whose_own_error_is_noscript_runs_once() {
    let bed = Bed::start(1);
    let mut client = bed.proxies[0].client();
    for (key, end) in [("{a}returned", "return"), ("{a}raised", "error")] {
        let script = format!(
            "local n = redis.call('incr', KEYS[1]) redis.call('get', cjson.decode(ARGV[1])) \
             if n % 4 == 0 then {end}({{err = 'NOSCRIPT No matching script.'}}) end return n"
        );
        for count in 1..=13 {
            let reply = client.call(&["EVAL", &script, "1", key, "\"{a}\""]);
            let is_right = match count % 4 {
                0 => reply.error().is_some(),
                _ => reply == Value::Integer(count),
            };
            assert!(is_right, "{end} {count}: {reply:?}");
        }
    }
}

#[test]
fn a_foreign_key_is_found_among_many_with_one_hash_tag() {
    let bed = Bed::start(1);
    let (mut client, own) = (bed.proxies[0].client(), key_on(1, "a.%"));
    let near = Vec::from_iter((0..5).map(|number| format!("page:{{{own}}}:{number}")));
    let far = format!("{{{}}}{{{own}}}", key_on(2, "b"));
    for calls in [
        "for _, key in ipairs(ARGV) do r = redis.call('del', key) end",
        "for _, key in ipairs(ARGV) do r = redis.pcall('expire', key, 0) end",
        "for _, key in ipairs(ARGV) do r = redis.pcall('del', ARGV[1], key) end",
        "for _, key in ipairs(ARGV) do r = redis.pcall('mset', ARGV[1], 1, key, 2) end",
        "for _, key in ipairs(ARGV) do r = redis.pcall('smove', ARGV[1] .. 's', key .. 's', 1) end",
        "r = redis.call('del', unpack(ARGV))",
    ] {
        let script = format!("local r {calls} return r");
        let mut request = vec!["EVAL", &script, "1", &own];
        request.extend(near.iter().map(String::as_str));
        assert_eq!(client.call(&request).error(), None, "{calls}");
        request.push(&far);
        assert!(is_refused(&client.call(&request)), "{calls}");
    }
}

#[test]
fn a_script_for_the_debugger_does_not_run() {
    let bed = Bed::start(1);
    let (mut client, eval) =
        (bed.proxies[0].client(), "EVAL \"return redis.call('incr', KEYS[1])\" 1 k");
    let replies = client.pipeline(&[
        "SCRIPT DEBUG YES",
        eval,
        "MULTI",
        eval,
        "EXEC",
        "SCRIPT DEBUG NO",
        eval,
    ]);
    assert!(replies[1].error().is_some_and(|error| error.contains("has not run")), "{replies:?}");
    assert_eq!(replies[6], Value::Integer(1));
}
