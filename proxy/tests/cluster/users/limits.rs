//! A limit holds for all proxies together. `make bench-users` measures how exactly.

use super::*;
use std::time::Instant;

/// Sends this many requests through each proxy at the same time. Returns how many seconds it took.
fn flood(proxies: &[Proxy], requests: usize) -> f64 {
    let mut clients: Vec<Client> = proxies.iter().map(|it| logged_in(it, "shop any")).collect();
    let began = Instant::now();
    clients.iter_mut().for_each(|client| client.send("GET k\r\n".repeat(requests)));
    for client in &mut clients {
        (0..requests).for_each(|_| assert!(client.read().is_null()));
    }
    began.elapsed().as_secs_f64()
}

#[test]
fn a_flood_is_slowed_without_errors_also_when_there_is_no_leader() {
    let mut bed = Bed::start(1);
    assert!(bed.admin.refused("user limit shop --connections 1").contains("no user 'shop'"));
    bed.admin.run("user set shop on nopass ~* +@all");
    bed.admin.run("user limit shop --requests-per-second 200");
    // A slow machine only makes it longer. A limit per proxy would need one second.
    let seconds = flood(&bed.proxies, 400);
    assert!(seconds > 2.0, "{seconds}");
    eventually("the wait is listed", || listed(&bed, "shop")["usage"]["held_us"] != 0);
    bed.group.members[0].kill();
    let seconds = flood(&bed.proxies, 200);
    assert!(seconds > 0.5, "{seconds}");
}

#[test]
fn one_proxy_can_have_all_connections_of_a_user_and_gives_them_up() {
    let bed = Bed::start(1);
    bed.admin.run("user set shop on nopass +ping");
    bed.admin.run("user limit shop --connections 5");
    for (full, other) in [(0, 1), (1, 0)] {
        let mut open = Vec::new();
        eventually("it has all", || {
            let mut client = bed.proxies[full].client();
            open.extend((client.run("AUTH shop any") == Value::ok()).then_some(client));
            open.len() == 5
        });
        let said = error(&mut bed.proxies[other].client(), "AUTH shop any");
        assert!(said.starts_with("ERR max number of clients reached"), "{said}");
    }
}

#[test]
fn without_a_leader_an_idle_proxy_gets_an_equal_share() {
    let mut bed = Bed::start(1);
    bed.admin.run("user set shop on nopass +ping");
    bed.admin.run("user limit shop --connections 4");
    let log_in = |proxy: &Proxy, count: usize| {
        let mut open = Vec::new();
        eventually("they are admitted", || {
            let mut client = proxy.client();
            open.extend((client.run("AUTH shop any") == Value::ok()).then_some(client));
            open.len() == count
        });
        open
    };
    let _busy = log_in(&bed.proxies[0], 4);
    bed.group.members[0].kill();
    let _moved = log_in(&bed.proxies[1], 2);
    assert!(error(&mut bed.proxies[1].client(), "AUTH shop any").contains("max number"));
}
