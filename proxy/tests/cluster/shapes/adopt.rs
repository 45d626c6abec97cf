//! `adopt`, against the page `/topom` of a dashboard of Codis 3.2.

use super::*;
use crate::bed::{info, key_of};
use codis_testbed::converges;
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

/// Serves this page until the process ends, and returns the address.
fn dashboard(page: &Json) -> String {
    let (listener, page) = (TcpListener::bind("127.0.0.1:0").expect("a port"), page.to_string());
    let address = listener.local_addr().expect("it is bound").to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.take_while(|line| !line.is_empty()).for_each(drop);
            let _ =
                write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{page}", page.len());
        }
    });
    address
}

#[test]
fn a_running_codis_is_taken_over_unless_it_moves_slots() {
    let (cluster, servers) = (start(1), servers(3));
    let admin = &cluster.admin;
    assert_eq!(servers[2].client().call(&["SET", &key_of(1000), "kept"]), Value::ok());
    servers[1].client().call(&["REPLICAOF", "127.0.0.1", &servers[0].port().to_string()]);
    eventually("it follows", || info(&servers[1], "master_link_status") == "up");
    let server = |place: usize| json!({"server": servers[place].address(), "datacenter": "east"});
    let slot = |id: u32| json!({"id": id, "group_id": if id < 100 { 1 } else { 7 }, "action": {}});
    let mut page = json!({
        "model": {"product_name": "test"},
        "stats": {
            "slots": (0..1024).map(slot).collect::<Vec<_>>(),
            "group": {"models": [
                {"id": 1, "servers": [server(0), server(1)], "promoting": {}},
                {"id": 7, "servers": [server(2)], "promoting": {}},
            ]},
            "sentinels": {"model": {"servers": null}},
        },
    });
    let adopt = |page: &Json| format!("adopt --dashboard {} --confirm", dashboard(page));
    let still = adopt(&page);
    page["stats"]["slots"][5]["action"] = json!({"index": 1, "state": "migrating", "target_id": 7});
    assert!(admin.refused(&adopt(&page)).contains("Codis is moving slots 5"));
    page["stats"]["slots"][5] = json!({"id": 5, "group_id": 3, "action": {}});
    assert!(admin.refused(&adopt(&page)).contains("group 3 has slots, but no server"));
    page["stats"]["slots"][5] = slot(5);
    let dead = format!("127.0.0.1:{}", codis_testbed::free_port());
    page["stats"]["group"]["models"][1]["servers"] = json!([server(2), {"server": dead}]);
    let said = admin.refused(&adopt(&page));
    assert!(said.contains("nothing was adopted") && said.contains(&dead), "{said}");
    assert_eq!(groups(admin), []);

    for _ in 0..2 {
        admin.run(&still);
        let addresses: Vec<String> = servers.iter().map(Redis::address).collect();
        assert_eq!(groups(admin), [(100, addresses[..2].to_vec()), (924, addresses[2..].to_vec())]);
    }
    let mut client = cluster.proxies[0].client();
    converges("the proxy serves", || client.call(&["GET", &key_of(1000)]) == Value::bulk("kept"));
    assert_eq!(info(&servers[1], "master_link_status"), "up");
    assert!(admin.run("export").contains("failover_after = \"0"));
}
