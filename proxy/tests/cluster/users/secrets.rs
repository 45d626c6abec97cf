//! Neither an application nor a viewer can become an operator.

use super::*;
use crate::bed::{PROXY, meta, operator};
use codis_dataplane::command::COMMANDS;
use codis_dataplane::config::ProxyConfig;
use codis_service::config::{Class, Table as _};
use codis_testbed::{MemberOptions, beside, sized};

/// Every secret begins with this.
const SECRET: &str = "hush";

fn start(members: usize) -> Bed {
    let founders = MemberOptions::founders(&meta(), members);
    let founders = founders.into_iter().map(|it| it.set("viewer_auth = 'hush-viewer'")).collect();
    Bed::start_with(founders, &beside(PROXY.as_ref(), "codis-admin"), SECRET)
}

#[test]
fn no_setting_and_no_command_shows_an_application_a_secret() {
    let bed = start(1);
    let (defaults, mut options) = (ProxyConfig::default(), bed.proxy_options().shards(1));
    for (key, setting) in defaults.rows() {
        assert_eq!(key.class == Class::Secret, setting.is_secret(), "{}", key.name);
        if setting.is_secret() && !["users", "session_auth"].contains(&key.name) {
            let rest = if key.name == "product_auth" { "" } else { ":x" };
            options = options.set(&format!("{} = '{SECRET}{rest}'", key.name));
        }
    }
    let proxy = Proxy::start(&options.set("slowlog_log_slower_than = 0"));
    eventually("it serves", || proxy.client().run("SET k v") == Value::ok());
    bed.admin.run("user set ops on >hush-ops ~k +@all +acl|setuser");
    let (mut monitor, mut ops) = (proxy.client(), logged_in(&proxy, "ops hush-ops"));
    assert_eq!(monitor.run("MONITOR"), Value::ok());
    let lines = ["CONFIG SET proxy_sentinel_auth hush-2", "ACL SETUSER x >hush-x", "EVAL return 0"];
    assert!(ops.pipeline(&lines).iter().all(|reply| reply.error().is_none()));
    ops.run("ECHO last");
    let lines = std::iter::repeat_with(|| monitor.read());
    let mut replies = Vec::from_iter(lines.take_while(|line| !line.text().contains("last")));
    let mut app = proxy.client();
    replies.push(app.run("SLOWLOG GET -1"));
    for (key, setting) in defaults.rows() {
        replies.push(app.call(&["CONFIG", "GET", key.name]));
        let same = app.call(&["CONFIG", "SET", key.name, &setting.written().plain()]);
        assert!(key.class == Class::Tuning || same.error().is_some(), "{}", key.name);
        // Any switch that it can reach is on from here.
        replies.extend([same, app.call(&["CONFIG", "SET", key.name, "yes"])]);
    }
    let on_server = format!("CODIS.SERVER {}", bed.servers[0][0].address());
    for name in COMMANDS.iter().map(|command| command.name.replace('|', " ")) {
        let mut app = proxy.client();
        for start in ["EVAL return(redis.pcall(unpack(ARGV))) 0", &on_server, ""] {
            for argument in ["*", "requirepass", "default", ""] {
                if !start.is_empty() || !["quit", "post", "host:"].contains(&name.as_str()) {
                    replies.push(app.run(format!("{start} {name} {argument}").trim()));
                }
            }
        }
    }
    replies.push(app.run("ECHO hush"));
    let found = replies.iter().map(|it| format!("{it:?}")).filter(|it| it.contains(SECRET));
    assert_eq!(Vec::from_iter(found), [format!("{:?}", Value::bulk(SECRET))]);
}

#[test]
fn a_viewer_reads_through_any_member_and_changes_nothing() {
    let bed = start(sized(1, 3));
    for member in bed.group.addresses() {
        let viewer = operator(&[member]).with_auth("hush-viewer");
        for line in ["status", "history", "group list", "slots status", "user list", "export"] {
            assert!(!viewer.run(line).contains(SECRET), "{line}");
        }
        let backup = format!("meta backup {}.new", file(&bed, "backup", ""));
        for line in ["group create --gid 9", "user set x on", "config set write_acks=0", &backup] {
            assert!(viewer.refused(line).contains("use product_auth"), "{line}");
        }
    }
}
