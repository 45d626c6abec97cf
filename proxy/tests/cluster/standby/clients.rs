//! How clients learn which site takes writes.

use super::{Sites, catch_up, client, has_problem};
use crate::bed::Bed;
use codis_testbed::{Client, Proxy, Value, eventually, free_port, http_get};

/// Gives a site a proxy with a Sentinel port. Returns a client of that port.
fn sentinel_of(site: &mut Bed) -> Client {
    let address = format!("127.0.0.1:{}", free_port());
    let options = site.proxy_options().shards(1).set(&format!("proxy_sentinel_addr = {address:?}"));
    site.proxies[0].process_mut().terminate();
    site.proxies[0] = Proxy::start(&options);
    Client::connect(address)
}

/// Whether each sign of a site says that it takes writes.
fn signs(site: &Bed, sentinel: &mut Client) -> [bool; 7] {
    let mut client = client(site);
    let name = client.run("CONFIG GET product_name").items()[1].text();
    let found = http_get(&site.group.addresses()[0], "/discovery").body;
    [
        site.proxies[0].admin("/writez").status == 200,
        found.contains(r#""takes_writes":true"#),
        client.run("ROLE").items()[0].text() == "master",
        client.run("INFO replication").text().contains("role:master"),
        client.run("HELLO 2").items().contains(&Value::bulk("master")),
        sentinel.call(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", &name]) != Value::NullArray,
        !sentinel.call(&["SENTINEL", "MASTER", &name]).items()[9].text().contains("down"),
    ]
}

#[test]
#[ignore = "runs in make test-full"]
fn every_sign_of_the_role_follows_a_switchover() {
    let mut sites = Sites::following([1, 1]);
    let Sites { west, east, .. } = &mut sites;
    let [mut of_west, mut of_east] = [&mut *west, &mut *east].map(sentinel_of);
    eventually("the west is the primary", || signs(west, &mut of_west) == [true; 7]);
    assert_eq!(signs(east, &mut of_east), [false; 7]);
    catch_up(east);
    for page in ["/healthz", "/readyz"] {
        assert_eq!(east.proxies[0].admin(page).status, 200);
    }

    of_east.run("SUBSCRIBE +switch-master");
    let mut idle = client(west);
    idle.run("PING");
    east.admin.run("standby switchover --confirm");
    assert!(idle.is_closed());
    assert!(of_east.read().items()[2].text().ends_with(&east.proxies[0].port().to_string()));
    of_east.run("UNSUBSCRIBE");
    eventually("the east is the primary", || signs(east, &mut of_east) == [true; 7]);
    eventually("the west is not", || signs(west, &mut of_west) == [false; 7]);
}

#[test]
fn a_deposed_primary_closes_its_sessions() {
    let sites = Sites::following([1, 1]);
    let Sites { west, east, .. } = &sites;
    let mut sessions = [(); 4].map(|()| client(west));
    sessions[0].send("BLPOP jobs 0\r\n");
    sessions[1].run("SUBSCRIBE news");
    sessions[2].pipeline(&["HELLO 3", "CLIENT TRACKING ON", "GET price"]);
    sessions[3].run("GET price");
    sites.cut(true);
    east.admin.run("standby promote --force --confirm");
    sites.cut(false);
    eventually("it hears of that", || has_problem(west, "PrimaryDeposed"));
    assert_eq!(sessions.each_mut().map(Client::is_closed), [true; 4]);
    assert!(client(west).run("BLPOP jobs 0").error().is_some_and(|it| it.starts_with("READONLY")));
    assert_eq!(client(west).run("ROLE").items()[0].text(), "slave");
}
