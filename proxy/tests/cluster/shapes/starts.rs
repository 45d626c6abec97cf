//! The command lines of Codis 3.2's scripts, as they are typed.

use super::*;
use crate::bed::operator;
use codis_testbed::{Client, Process, free_port, http_get, http_request, split_words};
use std::net::TcpStream;
use tempfile::TempDir;

/// A `codis-dashboard` with one group. It publishes itself in a folder.
struct Dashboard {
    _process: Process,
    _server: Redis,
    folder: TempDir,
    address: String,
    admin: Admin,
}

fn local() -> String {
    format!("127.0.0.1:{}", free_port())
}

/// Starts a command line, in which `~` is the folder.
fn run(folder: &TempDir, line: &str) -> Process {
    let words = split_words(&line.replace('~', &folder.path().display().to_string()));
    let log = folder.path().join(format!("{}.out", free_port()));
    Process::start(&program(&words[0]), &words[1..], &log)
}

impl Dashboard {
    fn start() -> Self {
        let (folder, address) = (TempDir::new().expect("a folder"), local());
        let path = folder.path().display();
        let config = format!(
            "coordinator_name = 'filesystem'\ncoordinator_addr = '{path}/root'\n\
             product_name = 'shop'\nproduct_auth = 'secret'\nviewer_auth = 'look'\n\
             admin_addr = '{address}'\ndata_dir = '{path}/meta'\n"
        );
        std::fs::write(folder.path().join("dashboard.toml"), config).expect("it can be written");
        let line = "codis-dashboard --ncpu=1 -c ~/dashboard.toml -l ~/log --log-level=WARN";
        let (process, server) = (run(&folder, line), Redis::start_with_password("secret"));
        let admin = operator(std::slice::from_ref(&address)).with_auth("secret");
        admin.run(&format!("create {} --replicas 0 --confirm", server.address()));
        Self { _process: process, _server: server, folder, address, admin }
    }

    /// Writes the file of a proxy. Returns its command line, and its two addresses.
    fn proxy(&self, password: &str) -> (String, String, String) {
        let (clients, admin, name) = (local(), local(), free_port());
        let file = self.folder.path().join(format!("{name}.toml"));
        let config = format!(
            "product_name = 'shop'\nproduct_auth = '{password}'\nproxy_addr = '{clients}'\n\
             admin_addr = '{admin}'\ndata_dir = '{}'\n",
            file.with_extension("").display()
        );
        std::fs::write(&file, config).expect("it can be written");
        (format!("codis-proxy --ncpu=1 -c ~/{name}.toml"), clients, admin)
    }
}

fn await_service(proxy: &str) {
    eventually("the proxy serves", || {
        Client::try_connect(proxy).is_ok_and(|mut client| {
            let reply = client.try_send("SET a b\r\n").and_then(|()| client.try_read());
            reply.is_ok_and(|reply| reply == Value::ok())
        })
    });
}

fn await_listener(address: &str) {
    eventually("it listens", || TcpStream::connect(address).is_ok());
}

#[test]
fn a_proxy_finds_the_dashboard_by_its_address_or_through_the_coordinator() {
    let dashboard = Dashboard::start();
    for flag in [format!("--dashboard={}", dashboard.address), "--filesystem=~/root".to_owned()] {
        let (line, clients, _) = dashboard.proxy("secret");
        let _proxy = run(&dashboard.folder, &format!("{line} {flag}"));
        await_service(&clients);
    }
}

#[test]
fn a_proxy_without_a_dashboard_is_added_with_the_password_and_stays_after_a_restart() {
    let dashboard = Dashboard::start();
    let (line, _, admin) = dashboard.proxy("other");
    let _stranger = run(&dashboard.folder, &line);
    await_listener(&admin);
    let said = dashboard.admin.refused(&format!("proxy add --addr {admin}"));
    assert!(said.contains("product_auth"), "{said}");

    let (line, clients, admin) = dashboard.proxy("secret");
    let mut proxy = run(&dashboard.folder, &line);
    await_listener(&admin);
    for _ in 0..2 {
        dashboard.admin.run(&format!("proxy add --addr {admin}"));
        await_service(&clients);
    }
    proxy.terminate();
    assert!(proxy.wait().success(), "{}", proxy.printed());
    let _proxy = run(&dashboard.folder, &line);
    await_service(&clients);
}

#[test]
fn codis_fe_finds_the_product_and_a_viewer_changes_nothing() {
    let (dashboard, fe) = (Dashboard::start(), local());
    let _fe = run(&dashboard.folder, &format!("codis-fe --filesystem=~/root --listen={fe}"));
    await_listener(&fe);
    eventually("it lists the product", || http_get(&fe, "/list").body == "[\"shop\"]");
    let list = format!("[{{\"name\": \"shop\", \"dashboard\": {:?}}}]", dashboard.address);
    std::fs::write(dashboard.folder.path().join("codis.json"), list).expect("it can be written");
    let listed = local();
    let _listed = run(
        &dashboard.folder,
        &format!("codis-fe --dashboard-list=~/codis.json --listen={listed}"),
    );
    await_listener(&listed);
    eventually("it reads the list", || http_get(&listed, "/list").body == "[\"shop\"]");
    let page = http_request(&fe, "GET", "/shop/", &[("Accept", "text/html")], "");
    assert!(page.body.contains("<html"), "{page:?}");
    assert_eq!(http_get(&fe, "/other/").status, 404);
    let post = |path: &str, cookie: &str, body: &str| {
        let headers = [("Cookie", cookie), ("Content-Type", "application/json")];
        http_request(&fe, "POST", &format!("/shop/api/{path}"), &headers, body)
    };
    let [operator, viewer] = ["secret", "look"].map(|password| {
        let head = post("session", "", &format!("{{\"password\": {password:?}}}")).head;
        let cookie = head.split_once("set-cookie: ").and_then(|(_, rest)| rest.split(';').next());
        cookie.unwrap_or_else(|| panic!("no cookie in {head}")).to_owned()
    });
    let create = r#"{"command": {"group_create": {"group": 5}}}"#;
    assert_eq!(post("admin/ListGroups", "", "{}").status, 401);
    assert_eq!(post("admin/ListGroups", &viewer, "{}").status, 200);
    assert_eq!(post("admin/Change", &viewer, create).status, 403);
    dashboard.admin.clone().with_auth("look").refused("group create --gid 5");
    assert_eq!(groups(&dashboard.admin).len(), 1);
    assert_eq!(post("admin/Change", &operator, create).status, 200);
    assert_eq!(groups(&dashboard.admin).len(), 2);
}
