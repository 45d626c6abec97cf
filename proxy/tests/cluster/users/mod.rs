//! The users of the metadata group hold on every proxy.

mod limits;
mod revocation;
mod rules;
mod secrets;
mod setups;

use crate::bed::{Bed, json};
use codis_proto::meta::v1 as pb;
use codis_testbed::{Client, Proxy, Relay, Value, eventually};
use serde_json::Value as Json;
use std::fs;

/// The SHA-256 of `secret`.
const HASH: &str = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";

fn error(client: &mut Client, line: &str) -> String {
    client.run(line).error().unwrap_or_default()
}

fn lets_in(proxy: &Proxy, login: &str) -> bool {
    proxy.client().run(&format!("AUTH {login}")) == Value::ok()
}

fn logged_in(proxy: &Proxy, login: &str) -> Client {
    let mut client = proxy.client();
    assert_eq!(client.run(&format!("AUTH {login}")), Value::ok());
    client
}

/// The entry of `user list`.
fn listed(bed: &Bed, name: &str) -> Json {
    let list = json(&bed.admin, "user list");
    let mut all = list["users"].as_array().into_iter().flatten();
    all.find(|user| user["name"] == name).cloned().unwrap_or_default()
}

/// The path of a new file with this text.
fn file(bed: &Bed, name: &str, text: &str) -> String {
    let path = bed.proxies[0].folder().join(name);
    fs::write(&path, text).expect("it can be written");
    path.display().to_string()
}

#[test]
fn a_user_holds_everywhere_when_the_command_returns_and_without_a_leader() {
    let mut bed = Bed::start(1);
    let (old, new) = (file(&bed, "old", "secret\n"), file(&bed, "new", "next\n"));
    bed.admin.run(&format!("user set shop on ~shop:* +@all -@dangerous --password-file {old}"));
    let mut open: Vec<Client> = bed.proxies.iter().map(|it| logged_in(it, "shop secret")).collect();
    bed.admin.run(&format!("user set shop -get --password-file {new}"));
    for (proxy, client) in bed.proxies.iter().zip(&mut open) {
        assert_eq!(client.run("SET shop:1 a"), Value::ok());
        for line in ["GET shop:1", "SET other a", "FLUSHALL"] {
            assert!(error(client, line).starts_with("NOPERM"), "{line}");
        }
        assert!(lets_in(proxy, "shop secret") && lets_in(proxy, "shop next"));
    }
    bed.admin.run(&format!("user set shop --remove-password-file {old}"));
    assert!(bed.proxies.iter().all(|proxy| !lets_in(proxy, "shop secret")));
    eventually("the usage is listed", || {
        let usage = &listed(&bed, "shop")["usage"];
        usage["connections"] == 2 && usage["refusals"] == 8
    });
    let metrics = bed.proxies[0].admin("/metrics").body;
    assert!(metrics.contains("codis_user_refusals_total{user=\"shop\"} 4"), "{metrics}");

    let late = Proxy::start(&bed.proxy_options());
    eventually("a later proxy has it", || lets_in(&late, "shop next"));
    bed.proxies.push(late);
    bed.admin.run("user set default reset");
    bed.group.members[0].kill();
    bed.proxies[2].restart();
    assert!(error(&mut bed.proxies[2].client(), "GET shop:1").starts_with("NOAUTH"));
    assert!(lets_in(&bed.proxies[2], "shop next"));

    bed.group.members[0].restart();
    assert!(bed.admin.refused("user remove shop").contains("--confirm"));
    eventually("it is removed", || bed.admin.try_run("user remove shop --confirm").code == Some(0));
    assert!(bed.proxies.iter().all(|proxy| !lets_in(proxy, "shop next")));
    assert!(open.iter_mut().all(Client::is_closed));
}

#[test]
fn a_change_names_a_proxy_that_lacks_it_and_a_new_one_admits_nobody() {
    let mut bed = Bed::without_proxies();
    let relay = Relay::to(bed.group.members[0].address());
    relay.set_refuse(true);
    let mut options = bed.proxy_options().shards(1);
    options.members = vec![relay.address()];
    bed.proxies.push(Proxy::launch(&options));
    let proxy = &bed.proxies[0];
    eventually("it listens", || proxy.try_client().is_ok());
    assert!(error(&mut proxy.client(), "PING").starts_with("LOADING"));
    bed.admin.run("user set shop on >secret +ping");
    relay.set_refuse(false);
    eventually("it has the user", || lets_in(proxy, "shop secret"));

    proxy.process().terminate();
    let is_stopped = |it: &pb::Proxy| it.presence() == pb::Presence::Stopped;
    eventually("it has stopped", || bed.state().proxies.values().all(is_stopped));
    let ran = bed.admin.try_run("user set jobs on >secret +ping --new");
    assert!(ran.code == Some(0) && (ran.out + &ran.err).contains(&proxy.address()));
    assert!(bed.admin.refused("user set jobs reset --new").contains("exists"));
    bed.proxies[0].restart();
    let proxy = &bed.proxies[0];
    eventually("it has that user", || lets_in(proxy, "jobs secret"));

    proxy.process().freeze();
    let said = bed.admin.refused("--timeout 8 user remove shop --confirm");
    assert!(said.contains(&proxy.address()), "{said}");
    proxy.process().thaw();
    eventually("it has the change", || !lets_in(proxy, "shop secret"));
}

#[test]
fn redis_commands_manage_users_through_any_proxy_after_an_explicit_grant() {
    let bed = Bed::start(1);
    let [one, other] = &bed.proxies[..] else { panic!("there are two") };
    bed.admin.run("user set all on nopass ~* +@all +@admin +acl");
    for mut client in [one.client(), logged_in(one, "all any")] {
        for line in ["ACL SETUSER x on", "ACL DELUSER all", "ACL LOG"] {
            assert!(error(&mut client, line).starts_with("NOPERM"), "{line}");
        }
    }
    bed.admin.run("user set ops on nopass +acl +acl|setuser +acl|deluser +acl|log");
    let mut ops = logged_in(one, "ops any");
    assert_eq!(ops.run("ACL LOG RESET"), Value::ok());
    assert_eq!(ops.run("ACL SETUSER shop on >secret ~shop:* +get"), Value::ok());
    assert_eq!(
        error(&mut ops, "ACL SETUSER shop +set -flushal"),
        "ERR Error in ACL SETUSER modifier '-flushal': Unknown command or category name in ACL"
    );
    for proxy in [one, other] {
        assert!(error(&mut logged_in(proxy, "shop secret"), "SET shop:1 a").starts_with("NOPERM"));
    }
    let log = ops.run("ACL LOG");
    let [entry] = log.items() else { panic!("not one entry: {log:?}") };
    let field = |name| entry.field(name).expect("it has the field");
    assert_eq!((field("count").integer(), field("object").as_str()), (2, "set"));
    assert!(format!("{:?}", ops.run("ACL GETUSER shop")).contains(HASH));
    assert_eq!(ops.run("ACL DELUSER shop nobody"), Value::Integer(1));
    assert!(!lets_in(other, "shop secret"));
    assert_eq!(error(&mut ops, "ACL DELUSER default"), "ERR The 'default' user cannot be removed");
}

#[test]
fn a_user_in_a_proxys_file_works_until_it_is_replaced_on_purpose() {
    let mut bed = Bed::without_proxies();
    let mut options = bed.proxy_options().shards(1);
    options.tables = format!("[[users]]\nname = \"app\"\npasswords = [\"{HASH}\"]\n");
    bed.proxies.push(Proxy::start(&options));
    let (proxy, admin) = (&bed.proxies[0], &bed.admin);
    eventually("it is listed", || listed(&bed, "app")["configured_at"][0] == proxy.address());
    admin.run("user set shop on nopass");
    for line in ["user set app +get", "user limit app --connections 1", "user set default -keys"] {
        assert!(admin.refused(line).contains("beginning with `reset`"), "{line}");
    }
    let declared = admin.run("export").replace("\"shop\"", "\"app\"").replace(" nopass", "");
    let said = admin.refused(&format!("apply -f {} --confirm", file(&bed, "it", &declared)));
    assert!(said.contains("beginning with `reset`"), "{said}");
    assert!(lets_in(proxy, "app secret") && lets_in(proxy, "shop any"));
    admin.run("user set app reset on >other");
    assert!(!lets_in(proxy, "app secret") && lets_in(proxy, "app other"));
    assert!(admin.try_run("status").out.contains("replace those in the configuration"));
    assert!(admin.refused("user remove app --confirm").contains("could still log in"));
}

#[test]
fn a_declaration_has_users_and_keeps_their_passwords() {
    let bed = Bed::start(1);
    bed.admin.run("user set shop on >secret ~shop:* +get");
    bed.admin.run("user set gone on nopass");
    let exported = bed.admin.run("export");
    let apply =
        |text: &str| bed.admin.run(&format!("apply -f {} --confirm", file(&bed, "it", text)));
    assert!(apply(&exported).contains("nothing to do"));
    let changed =
        exported.replace("\"gone\"", "\"new\"").replace("+get\"", "+set\", connections = 9");
    assert!(apply(&changed).contains("remove the user gone"));
    let proxy = &bed.proxies[1];
    assert!(lets_in(proxy, "new any") && !lets_in(proxy, "gone any"));
    let mut shop = logged_in(proxy, "shop secret");
    assert!(shop.run("SET shop:1 a") == Value::ok() && shop.run("GET shop:1").error().is_some());
    assert_eq!(bed.admin.run("export"), changed);
}

#[test]
fn nothing_shows_a_password_and_a_restore_names_the_users_that_need_one() {
    let mut bed = Bed::start(1);
    bed.admin.run("user set shop on >secret +ping");
    bed.admin.run("user set guest on nopass +ping");
    let backup = file(&bed, "backup", "") + ".new";
    bed.admin.run(&format!("meta backup {backup}"));
    let (member, proxy) = (&bed.group.members[0], &bed.proxies[0]);
    let commands = ["history", "history --json", "user list --json", "status --json", "export"];
    let mut shown = Vec::from_iter(commands.map(|line| bed.admin.run(line)));
    shown.push(bed.admin.refused("user set shop (>secret)"));
    shown.push(bed.admin.refused("user set >secret on"));
    let mistyped =
        file(&bed, "it", "users = [{ name = 'a', rules = '>secret', conections = 1 }]\n");
    shown.push(bed.admin.refused(&format!("apply -f {mistyped}")));
    shown.push(String::from_utf8_lossy(&fs::read(&backup).expect("it is written")).into_owned());
    shown
        .extend(["ACL LIST", "ACL GETUSER shop"].map(|it| format!("{:?}", proxy.client().run(it))));
    shown.extend(["/proxy", "/proxy/slots", "/metrics"].map(|path| proxy.admin(path).body));
    let page = |path| codis_testbed::http_get(member.address(), path).body;
    shown.extend(["/topom", "/topom/stats", "/metrics"].map(page));
    shown.extend([member.process().printed(), proxy.process().printed()]);
    for text in shown {
        assert!(!text.contains("secret") && !text.contains(&HASH[..16]), "{text}");
    }

    bed.admin.run("user remove guest --confirm");
    bed.proxies.iter_mut().for_each(|proxy| proxy.process_mut().kill());
    let member = &mut bed.group.members[0];
    member.kill();
    fs::remove_dir_all(member.data_dir()).expect("it has data");
    member.restart();
    let restore = format!("meta restore {backup} --confirm");
    eventually("it is restored", || {
        let ran = bed.admin.try_run(&restore);
        ran.code == Some(0) && (ran.out + &ran.err).contains("session_auth lets clients in")
    });
    let is_named = || bed.admin.try_run("status").out.contains("revocations: guest, shop");
    assert!(is_named() && !bed.state().users["guest"].no_password);
    bed.proxies[0].restart();
    eventually("a proxy brings the password back", || !is_named());
    eventually("it works", || lets_in(&bed.proxies[0], "shop secret"));
    assert!(!lets_in(&bed.proxies[0], "guest any"));
}
