//! Clients whose sessions are demanding: they use client tracking, blocking commands and WATCH, and
//! disconnect at any moment.
//!
//! Their results are not checked, and they write nothing that others read. They share connections,
//! waits and transactions with the checked clients, though, and a proxy that one of them crashes
//! has failed the check. A client that leaves with unread replies resets its connection.

use super::client::{CREW, Shared};
use super::history::{Kind, Object};
use codis_testbed::{Client, encode, split_words};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::sleep;
use std::time::Duration;

/// The longest time that one stays connected.
const STAY_MS_MAX: u64 = 400;
/// The pause between two sessions.
const PAUSE: Duration = Duration::from_millis(10);
/// Commands that need a dedicated connection, or delay the commands after them.
const REQUESTS: [&str; 10] = [
    "BLPOP {own} 0.05",
    "BLPOP {own} 0",
    "XREAD BLOCK 100 STREAMS {own}s $",
    "RPUSH {own} 1",
    "WATCH {own}w",
    "MULTI",
    "INCR {own}w",
    "EXEC",
    "CLIENT TRACKING ON",
    "CLIENT TRACKING OFF",
];

/// Runs sessions until the check ends.
pub(super) fn run(shared: &Arc<Shared>, mut rng: fastrand::Rng) {
    while !shared.stopped.load(Relaxed) {
        // Errors do not matter: the proxy may be down, which other clients record.
        drop(visit(shared, &mut rng));
        sleep(PAUSE);
    }
}

fn visit(shared: &Shared, rng: &mut fastrand::Rng) -> io::Result<()> {
    let mut client =
        Client::try_connect(shared.targets[rng.usize(..shared.targets.len())].as_str())?;
    let own = format!("{{check:{}}}:churn", shared.run);
    let mut bytes = Vec::new();
    if rng.bool() {
        bytes.extend(encode(&["HELLO", "3"]));
        bytes.extend(encode(&["CLIENT", "TRACKING", "ON"]));
    }
    // A transaction keeps to one slot. Otherwise it is refused, or makes plans need consent.
    let mut is_queuing = false;
    for _ in 0..rng.usize(1..12) {
        let line = match is_queuing || rng.bool() {
            true => REQUESTS[rng.usize(..REQUESTS.len())].replace("{own}", &own),
            false => format!("GET {}", read(shared, rng)),
        };
        is_queuing = line == "MULTI" || is_queuing && line != "EXEC";
        bytes.extend(encode(&split_words(&line)));
    }
    client.try_send(&bytes)?;
    client.set_patience(Duration::from_millis(rng.u64(1..STAY_MS_MAX)));
    for _ in 0..rng.usize(..12) {
        client.try_read()?;
    }
    Ok(())
}

/// A key that others write, so that invalidation messages arrive.
fn read(shared: &Shared, rng: &mut fastrand::Rng) -> String {
    let crew = rng.usize(..shared.crews.len().max(1)) as u16;
    let number = rng.u16(..CREW as u16);
    Object { kind: Kind::Register, crew, number, generation: rng.u32(..4) }.key(&shared.run)
}
