//! HELLO 3 with servers that do not support RESP3.

use super::*;

const ON_B: SlotState = SlotState::Stable(GroupIndex(1));

#[test]
fn resp3_is_refused_as_long_as_one_master_speaks_resp2_only() {
    let mut rig = Rig::new(settings());
    rig.old = vec!["b:1"];
    rig.change(2, &[("l", ON_B)]);
    for _ in 0..2 {
        rig.run("HELLO 3");
        let refusal = "-ERR unknown command `HELLO`, with args beginning with: `3`, \r\n";
        assert_eq!(rig.replies(), refusal);
    }
    rig.run("GET k");
    rig.answer();
    assert_eq!(rig.replies(), "$-1\r\n", "the session goes on in RESP2");
    rig.old.clear();
    rig.to(11_000_000);
    rig.run("HELLO 3");
    assert!(rig.replies().starts_with("%7\r\n"), "the server was upgraded");
}

#[test]
fn keys_are_not_tracked_if_a_master_cannot() {
    let mut rig = Rig::new(settings());
    rig.old = vec!["a:1"];
    rig.install("a:1", &[]);
    rig.run("CLIENT TRACKING ON REDIRECT 1");
    let refusal = "-ERR CLIENT TRACKING needs Redis 6 or later, and the server a:1 is older\r\n";
    assert_eq!(rig.replies(), refusal);
}

#[test]
fn a_resp3_client_that_needs_a_master_without_resp3_gets_an_error_and_is_closed() {
    let mut rig = Rig::new(settings());
    rig.run("HELLO 3");
    assert!(rig.replies().starts_with("%7\r\n"));
    rig.old = vec!["b:1"];
    rig.install("b:1", &[]);
    rig.engine.on_client_bytes(rig.session, b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n");
    rig.serve();
    let reply = rig.replies();
    assert!(
        reply.starts_with("-ERR backend b:1 is down: the server does not speak RESP3"),
        "{reply}"
    );
    // The client connects again, and its library selects the protocol that all servers support.
    assert_eq!(rig.serve(), [Effect::CloseClient { session: rig.session }]);
}

#[test]
fn hello_waits_for_the_versions_of_the_masters_but_not_for_one_that_hangs() {
    let mut settings = settings_with(|config| config.session_redis_version = "auto".into());
    // Only the wait of HELLO may run out.
    (settings.recv_timeout_us, settings.send_timeout_us) = (0, 0);
    let mut rig = Rig::new(settings);
    rig.change(2, &[("l", ON_B)]);
    let tell = |rig: &mut Rig, master: &str, version: &str| {
        let backend = rig.backend(master, 0);
        rig.engine.on_backend_bytes(backend, bulk(&format!("redis_version:{version}")).as_bytes());
        rig.serve();
    };
    rig.run("HELLO");
    for master in ["a:1", "b:1"] {
        assert_eq!(requests(&rig.sent(rig.backend(master, 0))), [["INFO", "server"]], "{master}");
    }
    tell(&mut rig, "a:1", "8.10.0");
    assert_eq!(rig.replies(), "");
    rig.to(1_000_000);
    rig.serve();
    assert!(rig.replies().contains("\r\n8.10.0\r\n"));
    tell(&mut rig, "b:1", "8.8.1");
    rig.run("HELLO");
    assert!(rig.replies().contains("\r\n8.8.1\r\n"));
    rig.engine.audit().expect("healthy");
}
