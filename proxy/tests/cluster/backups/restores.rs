//! A restore gives what was asked for, and names what it leaves out.

use super::{Folder, caught_up, content, files, fill, from, write};
use crate::authority::{Authority, Identity};
use crate::bed::{Bed, HALVES, PROXY, json, meta, patient};
use codis_testbed::{
    MemberOptions, Proxy, Redis, RedisOptions, eventually, free_port, release_for,
};
use std::fs;
use std::path::Path;

#[test]
fn keys_that_the_moment_did_not_have_are_counted_and_deleted_only_with_exact() {
    let (bed, store) = (Bed::start(1), Folder::new());
    let (url, mut client) = (store.url(), bed.proxies[0].client());
    bed.admin.run("placement add --keys l:* --tag lists");
    fill(&mut client);
    let expected = content(&mut client);
    let made = json(&bed.admin, &format!("backup create --to {url} --wait"));
    bed.admin.run("placement remove --all --confirm --allow-separation");
    write(&mut client, &["FLUSHALL", "SET s:1 later", "SET new:1 v", "SET other v"]);
    write(&mut client, &["SELECT 2", "SET new:2 v", "SELECT 0"]);
    let library = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";
    let libraries = usize::from(client.call(&["FUNCTION", "LOAD", library]).error().is_none());
    let restore = format!("backup restore {}", from(&url));
    let counted =
        |count: usize, fate: &str| format!("expired since: {}; {fate}", count + libraries);

    let said = bed.admin.run(&format!("{restore} --on-conflict replace --confirm"));
    assert!(said.contains(&counted(3, "they remain, and --exact")), "{said}");
    assert!(said.contains("codis-admin placement add --keys 'l:*' --tag 'lists'"), "{said}");
    let plan = bed.admin.try_run(&format!("{restore} --exact")).out;
    assert!(plan.contains(&counted(3, "they are deleted")), "{plan}");
    assert_eq!(content(&mut client).len(), expected.len() + 3);

    bed.admin.run(&format!("{restore} --exact --only-db 0 --filter new:* --filter s:* --confirm"));
    assert_eq!(client.run("EXISTS new:1 other").integer(), 1);
    assert_eq!(content(&mut client).len(), expected.len() + 2);
    client.run("SET s:1 later");
    let said = bed.admin.run(&format!("{restore} --exact --confirm"));
    assert!(said.contains(&format!("deleted {} items", 2 + libraries)), "{said}");
    assert_eq!(content(&mut client), expected);
    assert!(client.run("FCALL one 0").error().is_some());

    // Only a moment that was chosen may be empty.
    client.run("SET new:3 v");
    let only_new = format!("{restore} --exact --filter new:* --confirm");
    assert!(bed.admin.refused(&only_new).contains("nothing to restore"));
    bed.admin.run(&format!("{only_new} --name {}", made["series"]));
    assert_eq!(content(&mut client), expected);
}

#[test]
#[ignore = "runs in make test-full"]
fn exact_keeps_the_keys_of_slots_that_were_offline_in_the_backup() {
    let (bed, store) = (Bed::start(1), Folder::new());
    let (url, mut client) = (store.url(), bed.proxies[0].client());
    let keys = [0, 1023].map(crate::bed::key_of);
    client.call(&["MSET", &keys[0], "a", &keys[1], "b"]);
    bed.admin.run("slots offline --beg 1023 --end 1023 --confirm");
    bed.admin.run(&format!("backup create --to {url} --wait"));
    bed.admin.run("slots assign --beg 1023 --end 1023 --gid 2");
    bed.admin.run(&format!("backup restore {} --exact --confirm", from(&url)));
    assert_eq!(client.call(&["EXISTS", &keys[0], &keys[1]]).integer(), 2);
}

#[test]
fn an_older_moment_is_restored_only_if_the_operator_chooses_it() {
    let (bed, store) = (Bed::start(1), Folder::new());
    let (url, mut client) = (store.url(), bed.proxies[0].client());
    client.run("SET old v");
    bed.admin.run(&format!("backup create --to {url} --wait"));
    client.run("SET new v");
    bed.admin.run(&format!("backup schedule --to {url} --continuous"));
    caught_up(&bed.admin, &url);
    bed.admin.run("backup schedule --off");
    client.run("FLUSHALL");
    let name = json(&bed.admin, "backup status")["stored"]["last_scheduled"]["series"].take();
    let (name, restore) =
        (name.as_str().expect("a name"), format!("backup restore {} --confirm", from(&url)));
    let (newest, aside) = (store.path().join(name), store.0.path().join("aside"));
    let with = |start: &str| {
        let mut all = files(&newest);
        all.retain(|path| {
            path.file_name().is_some_and(|it| it.to_string_lossy().starts_with(start))
        });
        all
    };
    let end = with("last-").pop().expect("the log has an end").display().to_string();
    let number: usize = end.rsplit('-').nth(1).and_then(|it| it.parse().ok()).expect("a number");
    let mut log = with("log-");
    log.drain(number..).for_each(|later| fs::remove_file(later).expect("it exists"));
    let mut advice = String::new();
    // The last file of the log, its first one, and all of the backup.
    for lost in [&log[number - 1], &log[0], &newest] {
        fs::rename(lost, &aside).expect("it exists");
        advice = bed.admin.refused(&restore);
        assert!(advice.contains("a newer backup exists") && advice.contains(name), "{advice}");
        let verified = bed.admin.try_run(&format!("backup verify --from {url}"));
        assert_eq!(verified.code, Some((*lost != newest).into()), "{verified:?}");
        if *lost != newest {
            fs::rename(&aside, lost).expect("it exists");
        }
    }
    assert_eq!(client.run("DBSIZE").integer(), 0);
    let at = advice.split('\'').nth_back(1).expect("it names a time");
    let said = bed.admin.run(&format!("{restore} --at {at:?}"));
    assert!(said.contains(&format!("restored the data as of {at}")), "{said}");
    assert_eq!(content(&mut client).into_keys().collect::<Vec<_>>(), [(0, "old".into())]);
}

#[test]
#[ignore = "runs in make test-full"]
fn a_product_of_newer_releases_gets_all_data() {
    let (bed, store) = (Bed::start(1), Folder::new());
    let (url, mut client) = (store.url(), bed.proxies[0].client());
    fill(&mut client);
    bed.admin.run(&format!("backup schedule --to {url} --continuous"));
    caught_up(&bed.admin, &url);
    write(&mut client, &["RPUSH l:1 d", "XADD x:1 * g 1", "SADD set:1 y", "DEL h:1"]);
    caught_up(&bed.admin, &url);
    for release in ["redis-8.8", "valkey-9.1"] {
        let Some(program) = release_for("a restore", release) else { continue };
        let options = RedisOptions { program: Some(program.clone()), ..RedisOptions::default() };
        let servers = [(); 2].map(|()| Redis::start_with(options.clone()));
        let admin = meta().with_file_name("codis-admin");
        let mut new = patient(MemberOptions::founders(&meta(), 1), &admin, "");
        for ((gid, server), half) in (1..).zip(&servers).zip(HALVES) {
            new.add_group(gid, &[server.address()], half);
        }
        new.add_proxies(1, &new.proxy_options(Path::new(PROXY)).shards(1));
        eventually("the proxy serves", || new.proxies[0].admin("/healthz").status == 200);
        let server = program.display();
        new.admin.run(&format!(
            "backup restore --from {url} --replay-server {server} --verify --confirm"
        ));
        assert_eq!(content(&mut new.proxies[0].client()), content(&mut client), "{release}");
    }
}

#[test]
fn a_restore_and_an_import_write_only_to_their_own_product_also_through_tls() {
    let (bed, other, store) = (Bed::without_proxies(), Bed::start(1), Folder::new());
    let mut stranger = other.proxies[0].client();
    write(&mut stranger, &["SET trial 1"]);
    // Both products have one name, and this proxy announces the address of the other's.
    let (authority, tls_port) = (Authority::new(), free_port());
    let Identity { certificate, key } = authority.sign("proxy");
    let mut options = bed.proxy_options().set(&format!(
        "proxy_tls_addr = '127.0.0.1:{tls_port}'\nproxy_tls_certificate = {certificate:?}\n\
         proxy_tls_key = {key:?}"
    ));
    options.args.push(format!("--host-proxy={}", other.proxies[0].address()));
    let proxy = Proxy::start(&options);
    let mut client = proxy.client();
    eventually("it serves", || client.run("SET order 1").error().is_none());
    bed.admin.run(&format!("backup create --to {} --wait", store.url()));
    write(&mut client, &["DEL order"]);

    let restore = format!("backup restore {} --exact --confirm", from(&store.url()));
    let source = Redis::start();
    for line in [restore.clone(), format!("import --exact --from {}", source.address())] {
        let refusal = bed.admin.refused(&line);
        assert!(refusal.contains("which the metadata group does not list"), "{refusal}");
    }
    let both = format!("--to {} --to {}", proxy.address(), other.proxies[0].address());
    assert!(bed.admin.refused(&format!("{restore} {both}")).contains("and not one of the product"));
    let through_tls = format!("{restore} --cacert {}", authority.ca().display());
    eventually("the leader knows the port", || bed.admin.try_run(&through_tls).code == Some(0));
    assert_eq!(client.run("GET order").text(), "1");
    assert_eq!(stranger.run("KEYS *").items(), [codis_testbed::Value::bulk("trial")]);
}
