//! Simulates the cache for hot keys: engines, model servers and clients in virtual time. Each run
//! is determined by a seed.
//!
//! The clients of two engines read and write the same few keys. Keys expire and are deleted, slots
//! move, and connections hang, are slow or are lost. The run checks each reply against the history
//! of its key:
//! - A client never gets an older value than before, and always gets its own writes.
//! - No value is older than `hot_keys_stale_max`.
//!
//! The last test breaks the promises that the cache relies on, one at a time, to show that the
//! checks find it.
//!
//! To run one seed:
//! `make test SEED=<seed> T=<test>`

#![allow(clippy::print_stdout, reason = "tests print what they did")]

mod history;
mod server;
mod world;

use codis_testbed::{Seeds, caught, sized};
use world::{Bug, run};

const SEEDS: Seeds = Seeds { few: 3, all: 400 };

#[test]
fn clients_do_not_notice_that_hot_keys_are_cached() {
    let (count, [reads, hits]) = SEEDS.run(SEEDS.all, |seed| caught(|| run(seed, Bug::None)));
    println!("{count} seeds, {reads} reads checked, {hits} requests answered from the cache");
    assert!(hits > reads / 4, "the cache is hardly used");
}

#[test]
fn every_broken_promise_is_found() {
    std::panic::set_hook(Box::new(|_| {}));
    let mut missed = Vec::new();
    for bug in Bug::ALL.into_iter().take(sized(1, usize::MAX)) {
        match (0..200).find_map(|seed| Some((seed, caught(|| run(seed, bug)).err()?))) {
            None => missed.push(bug),
            Some((seed, why)) => println!("{bug:?}: seed {seed} shows it: {why}"),
        }
    }
    drop(std::panic::take_hook());
    assert!(missed.is_empty(), "not found: {missed:?}");
}
