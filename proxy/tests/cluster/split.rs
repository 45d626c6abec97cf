//! A Redis with data and scripts gets a second group, and placement rules cure what has gone wrong.

use crate::bed::{Bed, json};
use crate::scripts::{is_refused, key_on, problems};
use codis_testbed::{Client, Proxy, Value, eventually, sized};

const DEPOSIT: &str = "return redis.call('incr', ARGV[1] .. ':' .. ARGV[2])";

fn deposit(client: &mut Client, kind: &str, number: usize) -> Value {
    client.call(&["EVAL", DEPOSIT, "0", kind, &number.to_string()])
}

#[test]
fn the_first_plan_offers_the_rules_that_scripts_need_also_after_restarts() {
    let mut bed = Bed::without_groups();
    let [[first, _], [second, _]] = &bed.servers;
    assert_eq!(first.client().run("SET old 1"), Value::ok());
    let loaded = first.client().call(&["SCRIPT", "LOAD", "return 7"]).text();
    bed.admin.run(&format!("create {} --replicas 0 --confirm", first.address()));
    let mut proxy = Proxy::start(&bed.proxy_options());
    eventually("it serves", || proxy.client().run("GET old") == Value::bulk("1"));
    let programs = |mut client: Client, round: i64| {
        for number in 0..40 {
            assert_eq!(deposit(&mut client, "Account", number), Value::Integer(round));
        }
        client.run("SELECT 2");
        let script = "for i = 1, 9 do redis.call('incr', 'a:' .. i) end \
                      for i = 1, 9 do redis.call('incr', 'b:' .. i) end return redis.call('get', 'b:1')";
        assert_eq!(client.call(&["EVAL", script, "1", "a:0"]).text(), round.to_string());
    };
    programs(proxy.client(), 1);
    assert_eq!(proxy.client().call(&["EVALSHA", &loaded, "0"]).integer(), 7);
    eventually("an unknown script is named", || {
        bed.admin.run("placement suggest").contains(&loaded)
    });
    proxy.client().call(&["SCRIPT", "LOAD", "return 7"]);
    eventually("both programs are stored", || {
        let stored = Vec::from_iter(codis_state::requests_seen::recorded(&bed.state()));
        stored.len() == 2 && stored.iter().all(|(kind, _)| kind.script.is_empty())
    });
    proxy.restart();
    bed.group.members[0].restart();

    bed.admin.run("group create --gid 2");
    bed.admin.run(&format!("group add --gid 2 --addr {}", second.address()));
    let plan = bed.admin.run("slots rebalance");
    let offered = plan.lines().filter_map(|line| Some(line.split_once(": codis-admin ")?.1));
    let expected =
        ["placement add --keys 'Account:*' --tag 'Account'", "placement add --db 2 --whole"];
    assert!(offered.eq(expected) && plan.contains("have watched for"), "{plan}");
    expected.iter().for_each(|command| _ = bed.admin.run(&command.replace('\'', "")));
    bed.admin.run("slots rebalance --confirm --wait");
    programs(proxy.client(), 2);
    assert!((0..40).any(|number| is_refused(&deposit(&mut proxy.client(), "Unseen", number))));
}

#[test]
fn a_rule_keeps_the_keys_that_scripts_have_written_on_the_wrong_server() {
    no_acknowledged_write_is_lost_by("placement add --db 2 --whole --confirm");
}

#[test]
fn a_drain_keeps_the_keys_that_scripts_have_written_on_the_wrong_server() {
    no_acknowledged_write_is_lost_by("group drain --gid 2 --confirm --wait");
}

/// A product of two adopted servers, with a script that has used the wrong one.
fn adopted() -> Bed {
    let mut bed = Bed::without_groups();
    for (gid, [master, _]) in (1..).zip(&bed.servers) {
        assert_eq!(master.client().call(&["SET", &key_on(gid, "old"), "1"]), Value::ok());
        bed.admin.run(&format!("group create --gid {gid}"));
        bed.admin.run(&format!("group add --gid {gid} --addr {}", master.address()));
    }
    bed.admin.run("slots assign --beg 0 --end 511 --gid 1");
    bed.admin.run("slots assign --beg 512 --end 1023 --gid 2");
    let proxy = Proxy::start(&bed.proxy_options());
    let script =
        ["EVAL", "return redis.call('get', ARGV[1])", "1", &key_on(1, "a"), &key_on(2, "b")];
    eventually("the script is refused", || is_refused(&proxy.client().call(&script)));
    eventually("the leader knows", || codis_state::requests_seen::may_have_misplaced(&bed.state()));
    bed.proxies.push(proxy);
    bed
}

fn no_acknowledged_write_is_lost_by(command: &str) {
    let bed = adopted();
    // The scripts for these two have run on different groups.
    let kinds = [key_on(1, "a"), key_on(2, "b")];
    let keys = Vec::from_iter((0..sized(60, 600)).map(|number| (&kinds[number % 2], number)));
    let mut servers = bed.servers.each_ref().map(|[master, _]| master.client());
    for (kind, number) in &keys {
        servers[number % 2].run("SELECT 2");
        assert_eq!(deposit(&mut servers[number % 2], kind, *number), Value::Integer(1));
    }
    let (mut client, mut counts) = (bed.proxies[0].client(), vec![1; keys.len()]);
    client.run("SELECT 2");
    std::thread::scope(|scope| {
        let cure = scope.spawn(|| bed.admin.run(command));
        while !cure.is_finished() {
            for ((kind, number), count) in keys.iter().zip(&mut counts) {
                let reply = deposit(&mut client, kind, *number);
                *count += i64::from(!is_refused(&reply));
                assert!(is_refused(&reply) || reply == Value::Integer(*count), "{reply:?}");
            }
        }
    });
    for ((kind, number), count) in keys.iter().zip(counts) {
        assert_eq!(client.run(&format!("GET {kind}:{number}")), Value::bulk(count.to_string()));
    }
}

#[test]
fn a_drained_master_is_released_only_without_keys() {
    let bed = Bed::start(1);
    let (key, mut server) = (key_on(1, "unreported"), bed.servers[1][0].client());
    assert_eq!(server.call(&["SET", &key, "only"]), Value::ok());
    std::thread::scope(|scope| {
        let scale = scope.spawn(|| bed.admin.run("scale --groups 1 --confirm --give-up-after 0"));
        eventually("it is named", || bed.admin.run("status").contains("but 1 keys that no move"));
        assert!(bed.state().groups.contains_key(&2));
        assert_eq!(server.call(&["DEL", &key]).integer(), 1);
        assert!(scale.join().expect("it ends").contains(&key), "the plan has named it");
    });
    assert!(!bed.state().groups.contains_key(&2));
}

#[test]
fn a_rule_waits_while_a_misplaced_key_exists_on_its_owner_too() {
    let bed = adopted();
    let (key, mut client) = (key_on(2, "shop"), bed.proxies[0].client());
    let mut other = bed.servers[0][0].client();
    for server in [&mut client, &mut other] {
        assert_eq!(server.call(&["INCR", &key]).integer(), 1);
    }
    bed.admin.run("placement add --keys shop:* --tag shop --detach");
    eventually("it is named", || bed.admin.run("placement list").contains(&format!("\"{key}\"")));
    assert_eq!(
        (other.call(&["INCR", &key]).integer(), client.call(&["DEL", &key]).integer()),
        (2, 1)
    );
    eventually("it goes on", || json(&bed.admin, "placement list")["change"].is_null());
    assert_eq!(client.call(&["GET", &key]), Value::bulk("2"));
}

#[test]
fn a_stored_rule_per_queue_stays_until_the_advice_replaces_it() {
    let bed = Bed::start(1);
    let mut client = bed.proxies[0].client();
    let queues = [1, 2].map(|gid| key_on(gid, "bull") + ":wait");
    let flow = ["EVAL", "return redis.call('incr', ARGV[1])", "1", &queues[0], &queues[1]];
    assert_eq!(client.call(&flow).integer(), 1);
    bed.admin
        .run("placement add --keys bull:<queue>:* --tag bull:<queue> --replace --allow-separation");
    // That has not removed the wider rule.
    bed.admin.run("placement remove --keys bull:* --allow-separation");
    bed.admin.run("placement add --program bullmq");
    assert!(is_refused(&client.call(&flow)));
    let said = bed.admin.run("placement add --keys bull:* --tag bull");
    assert!(said.contains("only where no earlier rule matches"), "{said}");
    assert!(
        bed.admin.run("placement list").contains("earlier rules match: keys \"bull:<queue>:*\"")
    );
    let cure = "placement add --keys 'bull:*' --tag 'bull' --replace";
    eventually("status has the cure", || problems(&bed, "RequestsRefused").ends_with(cure));
    bed.admin.run(&cure.replace('\'', ""));
    assert_eq!(client.call(&flow).integer(), 2);
}

/// The commands that delete and that keep the foreign keys of a master with older data.
fn await_doubt(bed: &Bed) -> [String; 2] {
    eventually("it is reported", || problems(bed, "OldCopiesKept").contains("may be old copies"));
    let text = problems(bed, "OldCopiesKept");
    [1, 3].map(|place| text.split('`').nth(place).expect("it has a command").to_owned())
}

fn await_rule_in_doubt(bed: &Bed) {
    eventually("it waits", || bed.admin.run("placement list").contains("may be old copies"));
}

/// Moves a key from group 1 to group 2, and restarts group 1 with the data from before.
fn with_returned_copy(key: &str, command: &str) -> Bed {
    let mut bed = adopted();
    let mut client = bed.proxies[0].client();
    assert_eq!(client.call(&["SET", key, "old"]), Value::ok());
    let older = bed.servers[0][0].snapshot();
    bed.admin.run(command);
    eventually("it is swept", || !bed.state().groups[&1].sweeps.is_empty());
    assert_eq!(client.call(&["DEL", key]).integer(), 1);
    bed.servers[0][0].restart_with(Some(&older));
    bed
}

fn move_of(key: &str) -> String {
    let slot = codis_conventions::slots::slot(key.as_bytes());
    format!("slots migrate --beg {slot} --end {slot} --gid 2 --wait")
}

#[test]
fn a_write_among_returned_copies_stays_until_an_operator_keeps_it() {
    let key = key_on(1, "shop");
    let bed = with_returned_copy(&key, &move_of(&key));
    let (mut server, mut client) = (bed.servers[0][0].client(), bed.proxies[0].client());
    assert_eq!(server.call(&["SET", &key, "live"]), Value::ok());
    let [_, keep] = await_doubt(&bed);
    assert_eq!(server.run("DEL __codis_swept__").integer(), 1, "as an eviction does");
    bed.admin.run(&format!("placement add --keys shop:* --tag {} --detach", key_on(2, "tag")));
    await_rule_in_doubt(&bed);
    assert_eq!(server.run(&keep), Value::ok());
    eventually("it is collected", || client.call(&["GET", &key]) == Value::bulk("live"));
    eventually("nothing is reported", || problems(&bed, "OldCopiesKept").is_empty());
}

#[test]
fn returned_copies_among_misplaced_keys_are_deleted_when_an_operator_says_so() {
    let key = key_on(1, "shop");
    let bed = with_returned_copy(&key, &move_of(&key));
    let (mut server, misplaced) = (bed.servers[0][0].client(), key_on(2, "other"));
    assert_eq!(server.call(&["SET", &misplaced, "live"]), Value::ok());
    let [delete, _] = await_doubt(&bed);
    assert_eq!(server.call(&["EXISTS", &key]).integer(), 1);
    assert_eq!(server.run(&delete), Value::ok());
    eventually("it is deleted", || server.call(&["EXISTS", &key]).integer() == 0);
    let [_, keep] = await_doubt(&bed);
    assert_eq!(server.run(&keep), Value::ok());
    eventually("nothing is reported", || problems(&bed, "OldCopiesKept").is_empty());
    assert_eq!(server.call(&["GET", &misplaced]), Value::bulk("live"));
}

#[test]
fn old_copies_of_a_rule_that_return_are_not_taken_for_misplaced_keys() {
    let key = key_on(1, "shop");
    let rule = format!("placement add --keys shop:* --tag {}", key_on(2, "tag"));
    let bed = with_returned_copy(&key, &rule);
    bed.admin.run("placement remove --keys shop:* --detach --allow-separation");
    await_rule_in_doubt(&bed);
    assert_eq!(bed.servers[0][0].client().call(&["DEL", &key]).integer(), 1);
    eventually("it goes on", || json(&bed.admin, "placement list")["change"].is_null());
    let mut client = bed.proxies[0].client();
    eventually("it stays deleted", || client.call(&["GET", &key]) == Value::NullBulk);
}

#[test]
fn the_first_plan_names_a_function_that_cannot_be_checked_also_after_a_restart() {
    let bed = Bed::without_groups();
    let [[first, _], [second, _]] = &bed.servers;
    let library = "#!lua name=alias
redis.register_function('get', function(keys) local r = redis return r.call('get', keys[1]) end)";
    if first.client().call(&["FUNCTION", "LOAD", library]).error().is_some() {
        return codis_testbed::not_tested("functions, which need Redis 7.0");
    }
    assert_eq!(first.client().run("SET old 1"), Value::ok());
    bed.admin.run(&format!("create {} --replicas 0 --confirm", first.address()));
    let mut proxy = Proxy::start(&bed.proxy_options());
    let runs = |proxy: &Proxy| proxy.client().run("FCALL get 1 old") == Value::bulk("1");
    eventually("it is stored", || {
        runs(&proxy) && codis_state::requests_seen::recorded(&bed.state()).count() == 1
    });
    proxy.restart();
    bed.admin.run("group create --gid 2");
    bed.admin.run(&format!("group add --gid 2 --addr {}", second.address()));
    let cure = "placement add --db 0 --whole";
    eventually("it is named", || bed.admin.run("slots rebalance").contains(cure));
    bed.admin.run(cure);
    bed.admin.run("slots rebalance --confirm --wait");
    assert!(runs(&proxy));
}

#[test]
fn a_function_that_waits_for_memory_needs_no_rule() {
    let bed = Bed::without_groups();
    let [[first, _], [second, _]] = &bed.servers;
    let library = "#!lua name=plain
redis.register_function{function_name = 'get', flags = {'no-writes'},
  callback = function(keys) return redis.call('get', keys[1]) end}";
    let mut server = first.client();
    if server.call(&["FUNCTION", "LOAD", library]).error().is_some() {
        return codis_testbed::not_tested("functions, which need Redis 7.0");
    }
    assert_eq!(server.run("SET old 1"), Value::ok());
    bed.admin.run(&format!("create {} --replicas 0 --confirm", first.address()));
    bed.admin.run("group create --gid 2");
    bed.admin.run(&format!("group add --gid 2 --addr {}", second.address()));
    assert_eq!(server.run("CONFIG SET maxmemory 1"), Value::ok());
    let proxy = Proxy::start(&bed.proxy_options());
    let runs = || proxy.client().run("FCALL_RO get 1 old") == Value::bulk("1");
    eventually("it is reported", || {
        runs() && codis_state::requests_seen::recorded(&bed.state()).count() == 1
    });
    eventually("status says why", || problems(&bed, "FunctionsAwaitChecks").contains("OOM"));
    let plan = bed.admin.run("slots rebalance");
    assert!(plan.contains("have not got the checks") && !plan.contains("--whole"), "{plan}");
    assert_eq!(server.run("CONFIG SET maxmemory 0"), Value::ok());
    eventually("it has them", || problems(&bed, "FunctionsAwaitChecks").is_empty());
    bed.admin.run("slots rebalance --confirm --wait");
    eventually("it runs", runs);
}

#[test]
fn no_assignment_hides_keys_and_its_advice_works() {
    let bed = Bed::without_groups();
    let masters = bed.servers.each_ref().map(|[master, _]| master);
    for (gid, master) in (1..).zip(masters) {
        bed.admin.run(&format!("group create --gid {gid}"));
        bed.admin.run(&format!("group add --gid {gid} --addr {}", master.address()));
    }
    let keys = [key_on(1, "a"), key_on(2, "a"), key_on(1, "a") + "b"];
    assert_eq!(masters[0].client().call(&["MSET", &keys[0], "1", &keys[1], "1"]), Value::ok());
    let advice = "slots assign --beg 0 --end 1023 --gid 1";
    for command in ["slots rebalance --confirm", "scale --groups 2 --confirm"] {
        assert!(bed.admin.refused(command).contains(advice), "{command}");
    }
    assert!(bed.admin.refused("slots assign --beg 512 --end 1023 --gid 2").contains(advice));

    // Now both servers have keys of one slot.
    let twin = format!("{{{}}}", keys[0]);
    assert_eq!(masters[1].client().call(&["MSET", &twin, "1", &keys[2], "1"]), Value::ok());
    let import = format!("import --from {}", masters[1].address());
    assert!(bed.admin.refused("slots rebalance --confirm").contains(&import));
    assert!(bed.state().slots.iter().all(|slot| slot.group == 0));
    bed.admin.run(&format!("group del --gid 2 --addr {} --confirm", masters[1].address()));
    bed.admin.run("slots rebalance --confirm --wait");
    let proxy = Proxy::start(&bed.proxy_options());
    let found = || proxy.client().call(&["EXISTS", &keys[0], &keys[1], &keys[2], &twin]);
    eventually("it serves", || found() == Value::Integer(2));
    masters[1].client().run("CONFIG SET repl-diskless-sync-delay 0");
    let folder = tempfile::tempdir().expect("a directory");
    let import = format!("{import} --state {}", folder.path().join("state").display());
    let mut import = bed.admin.spawn(&import, &folder.path().join("log"));
    eventually("the keys are copied", || found() == Value::Integer(4));
    import.terminate();
    assert!(import.wait().success(), "{}", import.printed());
}

#[test]
fn a_change_that_separates_keys_needs_consent_that_names_it() {
    let bed = Bed::start(1);
    bed.admin.run("placement add --db 1 --whole");
    let (mut client, one, other) = (bed.proxies[0].client(), key_on(1, "a"), key_on(2, "b"));
    client.run("SELECT 1");
    let requests = [
        format!("RPOPLPUSH {one} {other}"),
        format!("WATCH {one} {other};UNWATCH"),
        format!("MULTI;INCR {one}:n;LLEN {other};EXEC"),
        format!(
            "EVALSHA {} 1 {one} {other}",
            client.call(&["SCRIPT", "LOAD", "return redis.call('ttl', ARGV[1])"]).text()
        ),
    ];
    let lines = Vec::from_iter(requests.iter().flat_map(|it| it.split(';')));
    assert!(client.pipeline(&lines).iter().all(|reply| reply.error().is_none()));
    eventually("the plan names them", || {
        bed.admin.run("--json proxy list").matches("\"database\": 1").count() >= 4
    });
    let ran = bed.admin.try_run("placement remove --db 1 --confirm");
    assert!(ran.code == Some(1) && ran.err.contains("--allow-separation"), "{}", ran.err);
    let said = ran.out + &ran.err;
    assert!(["RPOPLPUSH", "WATCH", "LLEN", "EVALSHA"].iter().all(|it| said.contains(it)), "{said}");
    assert!(client.pipeline(&lines).iter().all(|reply| reply.error().is_none()));
    bed.admin.run("placement remove --db 1 --allow-separation");
    assert!(client.run(&requests[0]).error().is_some_and(|it| it.starts_with("CROSSSLOT")));
}

#[test]
fn a_rule_is_needed_by_a_script_whose_key_is_the_name_of_its_namespace() {
    let bed = Bed::start(1);
    bed.admin.run("placement add --keys Account:* --tag Account");
    assert_eq!(deposit(&mut bed.proxies[0].client(), "Account", 7), Value::Integer(1));
    eventually("it is reported", || bed.admin.run("--json proxy list").contains("\"eval\""));
    assert!(bed.admin.refused("placement remove --keys Account:*").contains("EVAL \"Account\""));
}
