//! Servers that are silent because they work on a large request.

use super::*;

/// Sends requests that are never answered. Returns for how many whole seconds the proxy reports
/// their server as busy, to the metadata group. Their client must wait for as long.
fn busy_s(requests: &[&str]) -> u64 {
    let mut settings = settings();
    settings.ping_timeout_us = 1_000_000;
    settings.recv_timeout_us = 30_000_000;
    let mut rig = Rig::new(settings);
    rig.runs(requests);
    rig.replies();
    let backends: Vec<BackendId> = rig.engine.core.backends.iter().map(|(id, _)| id).collect();
    for backend in backends {
        rig.sent(backend);
    }
    let is_busy = |second: &u64| {
        rig.to(second * 1_000_000);
        let is_busy = rig.engine.core.silences().iter().any(|master| master.is_busy);
        assert!(!is_busy || rig.replies().is_empty(), "given up after {second} s");
        is_busy
    };
    (1..30).take_while(is_busy).count() as u64
}

#[test]
fn a_large_request_explains_a_silence_in_proportion_to_its_size() {
    let value = |bytes: usize| "v".repeat(bytes);
    assert_eq!(busy_s(&["SET k v"]), 0);
    assert_eq!(busy_s(&["RESTORE k 0 v REPLACE"]), 6);
    assert_eq!(busy_s(&[&format!("RESTORE k 0 {}", value(9_500_000))]), 9);
    assert_eq!(busy_s(&[&format!("SADD k {}", value(3_500_000))]), 3);
    let write = format!("HSET k f {}", value(900_000));
    assert_eq!(busy_s(&["MULTI", &write, &write, &write, "EXEC"]), 2);
}
