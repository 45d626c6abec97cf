//! Simulates live migration in virtual time, with thousands of runs. Each run is determined by a
//! seed.
//!
//! A run uses real engines (several proxies with one or two shards), the real replicated state, the
//! real migrator for each leader's term, and the real scripts, executed by Lua. The servers are
//! models that behave like Redis in detail, including a RESTORE that is still in the socket of a
//! frozen server. The network, the group's log and the clients are models too.
//!
//! An operator migrates slots back and forth. Proxies, leaders, servers and connections fail and
//! freeze. Servers run out of memory, evict keys, and restart from old snapshots. Then all faults
//! end, and everything must complete without further help.
//!
//! The run checks the histories of all keys ([`history`]), the final place of each key, and that
//! readers of streams miss nothing. No client may wait while one of its lists has an element. It
//! also checks that clients with caches are notified about every change, that no client waits
//! longer than a barrier allows, that no old copy is deleted too early ([`old_copies`]), and the
//! engine's own invariants. To show that the checks work, the protocol's rules are broken one by
//! one ([`plan::Bug`]).
//!
//! Read the modules in this order: [`world`], then [`server`], [`proxies`], [`leader`], [`group`],
//! [`clients`] with their requests ([`asks`], [`transactions`], [`pops`], [`readers`], [`walks`])
//! and caches ([`caches`]). [`faults`], [`losses`] and [`operator`] cause the events, and
//! [`outcome`] runs a seed from start to end.
//!
//! A failure prints its seed. To run only this seed:
//! `make test SEED=<seed> T=<test>`
//! More seeds: `SEEDS=1000000`, starting with `SEED`.

#![allow(clippy::print_stdout, reason = "tests print what they did")]

mod answers;
mod asks;
mod caches;
mod clients;
mod faults;
mod group;
mod history;
mod leader;
mod losses;
mod old_copies;
mod operator;
mod outcome;
mod plan;
mod pops;
mod proxies;
mod readers;
mod server;
mod transactions;
mod walks;
mod world;

use codis_testbed::{Seeds, caught, for_each};
use outcome::{Outcome, run};
use parking_lot::Mutex;
use plan::Bug;

const SEEDS: Seeds = Seeds { few: 8, all: 2500 };

/// How many seeds are tried for each injected bug.
const BUG_SEEDS: u64 = 40_000;

/// Runs a seed, and treats a panic as a failure.
fn checked(seed: u64, bug: Bug) -> Result<Outcome, String> {
    caught(|| run(seed, bug))
}

fn run_all(default: u64, one: impl Fn(u64) -> Result<Outcome, String> + Sync) {
    let counted = |seed| {
        let Outcome { replies, moved, placed, spread, events, .. } = one(seed)?;
        Ok([replies as u64, moved, placed, spread, events as u64])
    };
    let (count, [replies, moved, placed, spread, events]) = SEEDS.run(default, counted);
    println!(
        "{count} seeds, {moved} slots moved, rules changed {placed} times, {spread} elements \
         popped over several servers, {replies} replies checked, {events} events"
    );
}

#[test]
fn nothing_is_lost_and_every_move_ends_whatever_fails() {
    run_all(SEEDS.all, |seed| checked(seed, Bug::None));
}

#[test]
fn a_seed_runs_the_same_way_each_time() {
    run_all(SEEDS.all / 100, |seed| {
        let [first, second] = [checked(seed, Bug::None)?, checked(seed, Bug::None)?];
        if first.trace == second.trace { Ok(first) } else { Err("two runs differ".into()) }
    });
}

#[test]
#[ignore = "runs in make test-full"]
fn every_broken_rule_is_found() {
    let first = SEEDS.range(1).start;
    let found = |bug: Bug| {
        (first..).take(BUG_SEEDS as usize).find_map(|seed| {
            let why = checked(seed, bug).err()?;
            // The failure must be due to the broken rule.
            checked(seed, Bug::None).is_ok().then_some((seed, why))
        })
    };
    let missed = Mutex::new(Vec::new());
    for_each(&Bug::ALL, |bug| match found(bug) {
        None => missed.lock().push(bug),
        Some((seed, why)) => {
            let why = why.lines().next().unwrap_or_default();
            println!("{bug:?}: seed {seed} shows it: {why}");
        }
    });
    let missed = missed.into_inner();
    assert!(missed.is_empty(), "not found within {BUG_SEEDS} seeds: {missed:?}");
}
