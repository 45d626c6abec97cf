//! Which expressions are checked. `tests/cluster/scripts.rs` runs the checks on servers.

use super::stray::{self, Reach, Stray};
use super::*;
use codis_conventions::library::original;
use codis_proto::meta::v1::PlacementRule;
use codis_state::placement::{Placement, whole_database};

fn with_checks(script: &[u8], placement: &Placement) -> Option<Vec<u8>> {
    Some(Analysis::of(script).marked?.script(placement))
}

/// The script as it runs after the checks, with shorter names; `None` if it is left alone.
fn checked(script: &str) -> Option<String> {
    let whole = with_checks(script.as_bytes(), &Placement::default())?;
    assert!(parse::facts_of(&whole).is_some(), "{}", whole.escape_ascii());
    let whole = String::from_utf8(whole).expect("it is text");
    let (checks, rest) = whole.split_once("local result=(function() ").expect("its start");
    assert!(!checks.contains('\n'), "lines keep their numbers");
    Some(rest.rsplit_once("\nend)()").expect("its end").0.replace("__codis_", "@"))
}

#[test]
fn a_script_that_uses_only_its_keys_is_left_alone() {
    for script in [
        "return 1",
        "return redis.call('get', KEYS[1])",
        "return server.pcall('SET', KEYS[#KEYS], tostring(ARGV[1]))",
        "local key, n = KEYS[1], 2 redis.call('incrby', key, n) -- redis.call('del', ARGV[1])",
        "local a, b = unpack(KEYS) return redis.call('rename', a, b)",
        "for _, key in ipairs(KEYS) do redis.call('del', key) end",
        "for i = 1, #KEYS do redis['call']('expire', KEYS[i], ARGV[i]) end",
        "return redis.call('del', unpack(KEYS))",
        "return redis.call('some.module', KEYS[1])",
        "local rcall = redis.call local function f(k, v) rcall('set', k, v) end f(KEYS[1], 'x')",
        "local k = ARGV[1] == '1' and KEYS[1] or KEYS[2] return redis.call('llen', k)",
        "redis.call('zunionstore', KEYS[1], 2, KEYS[2], KEYS[3], 'weights', ARGV[1], 1)",
        "redis.call('xgroup', 'create', KEYS[1], ARGV[1], '$') return redis.call('time')",
        "redis.call('publish', KEYS[1], ARGV[1]) return redis.sha1hex(ARGV[1])",
        "return pcall(redis.call, 'get', table.remove(KEYS, 1))",
        "local k = ARGV[1] do local k = KEYS[1] redis.call('get', k) end",
        "--[==[ redis.call('get', 'a') ]] ]==] return [[redis.call('get', 'a')]], 1e-3, '\\''",
        "local keys = KEYS for _, k in ipairs(keys) do redis.call('get', tostring(k)) end",
        "local function f(keys) redis.call('del', keys[1], unpack(keys)) end f(KEYS)",
        "return redis.call('sort', KEYS[1], 'by', 'nosort', 'desc')",
        // The server reports these errors.
        "return redis.call('get', 'a'",
        "return redis.call('get', 'a', 'b')",
    ] {
        assert_eq!(checked(script), None, "{script}");
    }
}

#[test]
fn every_name_that_may_not_be_declared_is_checked() {
    for expected in [
        "return redis.call('del', @key(ARGV[1]), KEYS[1], @key('b'))",
        "redis.call('set', @key(KEYS[1] .. ':n'), 1)\nreturn server.call('get', @open(f()))",
        "local k = KEYS[1] if ARGV[1] then k = ARGV[1] end return redis.call('get', @key(k))",
        "local k = KEYS[1] for _, k in ipairs(ARGV) do redis.call('get', @key(k)) end",
        "for i in ipairs(KEYS) do redis.call('get', @key(i)) end",
        "local function f(k) redis.call('get', @key(k)) end f(KEYS[1]) f(ARGV[1])",
        "local function f(k) redis.call('get', @key(k)) end f(KEYS[1]) pcall(f, 'a')",
        "local t = {f = function(k) redis.call('get', @key(k)) end}",
        "local function f(KEYS) redis.call('get', @key(KEYS[1])) end f(ARGV)",
        "KEYS[1] = ARGV[1] return redis.call('get', @key(KEYS[1]))",
        "table.insert(KEYS, 'a') return redis.call('get', @key(KEYS[1]))",
        "local k = KEYS k[1] = ARGV[1] return redis.call('get', @key(KEYS[1]))",
        "local function f(k) table.insert(k, 'a') end f(KEYS) redis.call('get', @key(KEYS[1]))",
        "local k, add = KEYS, table.insert add(k, 'a') redis.call(@request('del', unpack(k)))",
        "local k = ARGV[1] and KEYS or ARGV return redis.call('get', @key(k[1]))",
        "return _G.redis.call('get', @open(tostring(ARGV[1])))",
        "@function(redis.call)'dbsize' @function(redis.call)('keys', KEYS[1])",
        "redis.call(@request('sort', KEYS[1], 'get', 'w*')) redis.call(@request('sort', 'a', f))",
        "return redis.call('get', @key(KEYS[1] or ARGV[1]))",
        "local rcall = redis.call return rcall('hget', @open(rcall('get', @key('a'))), 'f')",
        "redis.call(@request('move', KEYS[1], 1)) redis.call(@request('FT.SEARCH', KEYS[1]))",
        "@function(redis.call)(ARGV[1], KEYS[1]) @function(redis.call)(ARGV[1])",
        "redis.call('object', 'encoding', @key(ARGV[1]))",
        "redis.call('publish', @channel('news'), 1)",
        "redis.call(@request('select', 1)) redis.call('get', @key(KEYS[1]))",
        "redis.call(@request('del', unpack(ARGV))) @function(redis.call)(unpack(ARGV))",
        "@function(redis.call)(ARGV[1], ARGV[2]) redis.call(@request('some.module', 'a'))",
        "redis.call(@request('zunion', ARGV[1], KEYS[1], 'b'))",
        "redis.call('get', @open(redis.pcall('get', @key('a'))))",
        "pcall(redis.call, 'del', @key(ARGV[1])) return pcall(redis.call, 'get', @key(ARGV[1]))",
        "local ok = pcall(@handled(redis.call), 'del', ARGV[1])",
        "local call = @function(redis.call) return {call}",
        "local call = ARGV[1] and @function(redis.call) or @function(redis.pcall) call()",
        "local r = @table(redis) return @table(server)[ARGV[1]]('get', 'a')",
    ] {
        assert_eq!(checked(&without_checks(expected)).as_deref(), Some(expected));
    }
}

/// Removes each `@name(` and its `)`.
fn without_checks(script: &str) -> String {
    let (mut out, mut are_ours, mut in_name) = (String::new(), Vec::new(), false);
    for letter in script.chars() {
        in_name |= letter == '@';
        let is_ours = in_name || letter == ')' && are_ours.pop() == Some(true);
        if letter == '(' {
            are_ours.push(std::mem::take(&mut in_name));
        }
        out.extend((!is_ours).then_some(letter));
    }
    out
}

#[test]
fn a_shebang_stays_the_first_line() {
    let script = b"#!lua flags=no-writes\nreturn redis.call('get', 'a')";
    let checked = with_checks(script, &Placement::default()).expect("it has checks");
    assert!(checked.starts_with(b"#!lua flags=no-writes\nlocal "));
}

#[test]
fn a_script_that_cannot_be_checked_has_a_doubt() {
    for (script, doubt, is_marked) in [
        ("#!LUA\nreturn redis.call('get', 'a')", ScriptDoubt::None, true),
        ("return _G.redis.call('get', KEYS[1])", ScriptDoubt::None, false),
        ("local load = f load() return", ScriptDoubt::None, false),
        ("#!js\nreturn 1", ScriptDoubt::NotLua, false),
        ("redis.call('get', 'a') return loadstring(ARGV[1])()", ScriptDoubt::HiddenCode, true),
        ("return _G[ARGV[1]].call('get', 'a')", ScriptDoubt::HiddenCode, false),
        ("return rawget(_G, 'redis').call('get', 'a')", ScriptDoubt::HiddenCode, false),
    ] {
        let found = Analysis::of(script.as_bytes());
        assert_eq!((found.doubt, found.marked.is_some()), (doubt, is_marked), "{script}");
    }
}

#[test]
fn a_call_needs_no_checks_if_its_arguments_show_that_all_keys_are_in_its_slot() {
    let rule = PlacementRule { keys: "q:*".into(), tag: "q".into(), ..PlacementRule::default() };
    let placement = Placement::of(&[rule, whole_database(1)]).expect("they are rules");
    // With a hash tag, with a rule, and in a whole database.
    for (code, expected) in [
        ("get(KEYS[1] .. ':n')", [true, true, true]),
        ("local p = ARGV[1] get(p .. 'a' .. ARGV[2]) redis.pcall('get', p .. #p)", [true; 3]),
        ("get(ARGV[1] .. redis.call('incr', KEYS[1]))", [true, true, true]),
        ("local k = KEYS[1] for i = 1, 3 do k = k .. i get(k) end", [true, true, true]),
        ("get(ARGV[1] .. redis.call('get', KEYS[1]))", [true, false, true]),
        ("get(ARGV[1] .. ARGV[3])", [true, false, true]),
        ("get(KEYS[1] .. '{a}')", [true, false, true]),
        ("get(ARGV[2] .. KEYS[1])", [false, false, true]),
        ("get(ARGV[#ARGV - 1])", [false, false, true]),
        ("get(ARGV[4] or ARGV[1])", [false, false, true]),
        ("get(KEYS[1] .. 'a') get('b')", [false, false, true]),
        ("ARGV[1] = 'a' get(ARGV[1])", [false, false, true]),
        ("table.remove(ARGV, 1) get(ARGV[1])", [false, false, true]),
        ("local all = ARGV all[1] = 'a' get(ARGV[1])", [false, false, true]),
        ("KEYS[1] = 'a' get(KEYS[1] .. 'b')", [false, false, true]),
        ("get(cjson.decode(ARGV[1]))", [false, false, true]),
        ("redis.call('select', 2) get(KEYS[1] .. 'a')", [false; 3]),
        ("redis.call(ARGV[2], KEYS[1] .. 'a')", [false; 3]),
        ("get(KEYS[1] .. 'a') return {redis.call}", [false; 3]),
    ] {
        let script = format!("local function get(key) redis.call('get', key) end {code}");
        let marked = Analysis::of(script.as_bytes()).marked.expect(code);
        let stays = |(database, prefix): (u32, &str)| {
            let key = format!("{prefix}id");
            let neighbours = placement.neighbours(database, key.as_bytes()).expect("it has some");
            let arguments: [&[u8]; 3] = [prefix.as_bytes(), b"plain", b"{tag}"];
            marked.stays_among(neighbours, (&[key.as_bytes()], &arguments))
        };
        assert_eq!([(0, "{t}"), (0, "q:"), (1, "")].map(stays), expected, "{code}");
    }
}

#[test]
fn a_library_with_checks_has_the_code_of_its_client() {
    for end in ["", "-- ]", "-- ]=", "-- ]=] ]===] ]=======]", "--codis:3"] {
        let own = format!("#!LUA name=l\nredis.register_function('f', function() end)\n{end}");
        assert_eq!(original(own.as_bytes()), own.as_bytes());
        let checked = library::with_checks(own.as_bytes()).expect("it can be checked");
        assert!(split_shebang(&checked).and_then(|(_, code)| parse::facts_of(code)).is_some());
        assert_eq!(original(&checked), own.as_bytes());
        assert_eq!(library::with_checks(&checked), Some(checked));
    }
    for code in ["local r = redis", "loadstring('')", "if"] {
        assert_eq!(library::with_checks(format!("#!lua name=l\n{code}").as_bytes()), None);
    }
}

#[test]
fn no_text_makes_the_parser_panic_or_breaks_a_script_that_it_accepts() {
    let words: Vec<&str> =
        "redis .call .pcall server KEYS ARGV _G [1] [ ] ( ) ( ) 'get' , , a a = local \
        function end do if then for in { } .. ... or # : pcall unpack return \" [[ ]] -- \n 1"
            .split(' ')
            .collect();
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..20_000 {
        let script = (0..random.usize(1..12)).filter_map(|_| random.choice(&words).copied());
        let script = script.collect::<Vec<_>>().join(" ");
        if let Some(whole) = with_checks(script.as_bytes(), &Placement::default()) {
            assert!(parse::facts_of(&whole).is_some(), "{script}");
        }
    }
    for deep in ["(", "{", "do ", "function f() ", "-", "a.."] {
        let script = format!("a = {}", deep.repeat(100_000));
        assert_eq!(with_checks(script.as_bytes(), &Placement::default()), None);
    }
}

#[test]
fn a_finding_is_read_from_a_wrapped_result() {
    let text = r#"key "a\x22\x00" in database 3 is on another server than "b""#;
    let reply = [b"*2\r\n+__codis_stray__ ", stray::START, text.as_bytes(), b"\r\n:7\r\n"].concat();
    assert!((1..reply.len()).all(|len| stray::may_be_wrapped(reply[..len].iter())));
    let (line, result) = stray::unwrapped(&reply).expect("it is wrapped");
    let (first, name) = (b"b".to_vec(), b"a\"\0".to_vec());
    let expected = Stray { database: 3, first, name, reach: Reach::Name };
    assert_eq!((Stray::in_line(line), result), (Some(expected), &b":7\r\n"[..]));
    assert!(!stray::may_be_wrapped(b"*2\r\n$".iter()));
}
