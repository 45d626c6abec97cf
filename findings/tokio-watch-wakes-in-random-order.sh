#!/usr/bin/env bash
# tokio 1.54.1: tasks that wait for the same `watch` channel continue in another order each time,
# even on a runtime with one thread and a paused clock.
#
# A simulation on such a runtime looks deterministic: virtual time, one thread, a seeded generator
# of its own. One `watch` channel in it is enough that no seed repeats its history, and a failure
# cannot be looked at again. `watch` spreads its waiting tasks over several lists, which it chooses
# at random. `Notify::notify_waiters` wakes tasks in the order in which they began to wait.
#
# Seen: ten tasks, woken 20 times by each. The order differed from the first one every time with
# `watch`, and never with `Notify`.
set -euo pipefail

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
mkdir "$folder/src"

cat >"$folder/Cargo.toml" <<'TOML'
[package]
name = "order"
version = "0.0.0"
edition = "2024"

[dependencies]
tokio = { version = "=1.54.1", features = ["macros", "rt", "sync", "test-util", "time"] }
TOML

cat >"$folder/src/main.rs" <<'RUST'
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// The order in which ten tasks continue that wait for the same thing.
fn order(by_watch: bool) -> Vec<u32> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let (channel, notify) = (watch::Sender::new(0), Arc::new(Notify::new()));
        let woken = Arc::new(Mutex::new(Vec::new()));
        for task in 0..10 {
            let (mut seen, notify, woken) = (channel.subscribe(), notify.clone(), woken.clone());
            tokio::spawn(async move {
                if by_watch { seen.changed().await.unwrap() } else { notify.notified().await }
                woken.lock().unwrap().push(task);
            });
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
        if by_watch { channel.send(1).unwrap() } else { notify.notify_waiters() }
        tokio::time::sleep(Duration::from_millis(1)).await;
        woken.lock().unwrap().clone()
    })
}

fn main() {
    let others = |by_watch| {
        let first = order(by_watch);
        (0..20).filter(|_| order(by_watch) != first).count()
    };
    let (watch, notify) = (others(true), others(false));
    println!("another order than the first time: watch {watch}, Notify {notify} of 20 times");
    assert!(watch > 0 && notify == 0, "it has changed");
}
RUST

CARGO_TARGET_DIR="$folder/target" cargo run --quiet --manifest-path "$folder/Cargo.toml"
