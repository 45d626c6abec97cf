//! Changes the product's password under load, by the steps of docs/operating/security.md.

use crate::clients::Session;
use crate::cluster::{Cluster, kill, relaunch, say};
use crate::rules::{Checked, Rule};
use crate::server::{NEW_PASSWORD, PASSWORD, Server};
use crate::status::Status;
use codis_testbed::Node;
use std::fs;

/// Runs all steps. After each, the proxies must be able to make new connections.
pub(crate) fn change(cluster: &mut Cluster, status: &Status) -> Checked {
    let mut watchers = Vec::new();
    on_servers(cluster, &["ACL", "SETUSER", "default", &format!(">{NEW_PASSWORD}")])?;
    restart_members(cluster, PASSWORD, NEW_PASSWORD)?;
    for proxy in &cluster.proxies {
        configure(proxy, "proxy.toml", &format!("product_auth = {NEW_PASSWORD:?}"));
    }
    codis_testbed::eventually("the proxies reload", || {
        cluster.status().is_ok_and(|status| status.proxies_connected == cluster.proxies.len())
            && cluster.run("proxy reload --all").code == Some(0)
    });
    watch(cluster, status, &mut watchers)?;
    restart_members(cluster, NEW_PASSWORD, PASSWORD)?;
    watch(cluster, status, &mut watchers)?;
    on_servers(cluster, &["CONFIG", "SET", "requirepass", NEW_PASSWORD])?;
    cluster.servers_in_use().for_each(Server::keep_new_password);
    cluster.admin = cluster.admin.clone().with_auth(NEW_PASSWORD);
    restart_members(cluster, NEW_PASSWORD, "")?;
    watch(cluster, status, &mut watchers)
}

fn on_servers(cluster: &mut Cluster, command: &[&str]) -> Checked {
    let mut answers = cluster.servers_in_use().map(|server| server.call(command));
    answers.try_for_each(|answer| answer.map(drop).map_err(|why| Rule::Passwords.broken(why)))
}

/// Replaces the passwords in a program's file. They must come before its sections.
fn configure(program: &Node, file: &str, lines: &str) {
    let file = program.folder().join(file);
    let text = fs::read_to_string(&file).expect("the program has started from it");
    let others = text.lines().filter(|line| !line.starts_with("product_auth"));
    let text = [lines].into_iter().chain(others).collect::<Vec<_>>().join("\n");
    let new = file.with_extension("new");
    fs::write(&new, text).and_then(|()| fs::rename(new, file)).expect("it can be written");
}

/// Restarts one member at a time.
fn restart_members(cluster: &mut Cluster, own: &str, also: &str) -> Checked {
    say("the members get other passwords");
    for place in 0..cluster.members.len() {
        let member = &mut cluster.members[place];
        let lines = format!("product_auth = {own:?}\nproduct_auth_also = {also:?}");
        configure(member, "meta.toml", &lines);
        kill(member);
        relaunch(member);
        cluster.status()?;
    }
    Ok(())
}

/// Watches a key of each group through each proxy. The earlier watchers keep their dedicated
/// connections, so that these need new ones.
fn watch(cluster: &Cluster, status: &Status, watchers: &mut Vec<Session>) -> Checked {
    let keys = status.groups.iter().filter_map(|group| status.key_in(group.gid));
    for key in keys {
        for proxy in &cluster.proxies {
            let mut session = Session::to(&proxy.address);
            let failed = |why| Rule::Passwords.broken(format!("{} answers {why}", proxy.address));
            session.call(&["WATCH", &key]).map_err(failed)?;
            watchers.push(session);
        }
    }
    Ok(())
}
