//! Simulates the engine with a model of the driver in virtual time, with thousands of runs. Each
//! run is determined by a seed.
//!
//! A run has one or two engines, model servers that execute requests, clients with scripts, and
//! faults. Connections are lost, refused, or hang. Servers freeze or send invalid data, and
//! topologies change. Clients disconnect at any byte, with or without a reset, or do not read.
//! Engines panic. Clients use both protocols, and their scripts include WATCH, MULTI and EXEC,
//! BLPOP, and CLIENT TRACKING.
//!
//! The run checks the replies: each request gets one, in order, which is its server's reply or an
//! error with a known cause. It checks the executions: no write runs twice, nothing runs on the
//! wrong server, in the wrong database or with the wrong protocol, and no refused write runs.
//! No write of a lost connection undoes a later one of its session. Transactions are executed
//! completely or not at all, and each list element goes to one client. It also checks the engine's
//! invariants between turns, its limits, and that nothing hangs or is left over.
//!
//! A failure prints its seed. To run only this seed:
//! `make test SEED=<seed> T=<test>`
//! More seeds: `SEEDS=1000000`, starting with `SEED`.

#![allow(clippy::print_stdout, reason = "tests print what they did")]

mod changes;
mod client;
mod connections;
mod driver;
mod executions;
mod failovers;
mod faults;
mod ledger;
mod operator;
mod outcome;
mod pipe;
mod plan;
mod script;
mod server;
mod transactions;
mod waits;
mod world;

use codis_testbed::{Seeds, caught, sized};
use plan::{Bug, Mode};
use world::{Outcome, run};

const SEEDS: Seeds = Seeds { few: 16, all: 2500 };

/// Runs a seed, and treats a panic of the engine as a failure.
fn checked(seed: u64, mode: Mode, bug: Bug) -> Result<Outcome, String> {
    caught(|| run(seed, mode, bug))
}

fn run_all(default: u64, one: impl Fn(u64) -> Result<usize, String> + Sync) {
    let (count, [replies]) = SEEDS.run(default, |seed| Ok([one(seed)? as u64]));
    println!("{count} seeds, {replies} replies checked");
}

#[test]
fn every_request_has_exactly_one_answer_whatever_fails() {
    let (count, [replies, spliced, relayed]) = SEEDS.run(SEEDS.all, |seed| {
        let outcome = checked(seed, Mode::Chaos, Bug::None)?;
        Ok([outcome.replies as u64, outcome.spliced, outcome.relayed])
    });
    println!("{count} seeds, {replies} replies checked, {spliced} and {relayed} bytes spliced");
    assert!(count < 100 || spliced > 0, "no reply was passed on unread");
    assert!(count < 1000 || relayed > 0, "no request was passed on unread");
}

#[test]
fn a_failover_fails_only_writes_in_flight() {
    let (count, [replies, resent]) = SEEDS.run(SEEDS.all / 4, |seed| {
        let outcome = checked(seed, Mode::Failovers, Bug::None)?;
        Ok([outcome.replies as u64, outcome.resent])
    });
    println!("{count} seeds, {replies} replies checked, {resent} requests sent again");
    assert!(count < 100 || resent > 0, "no master died with requests in flight");
}

#[test]
fn any_cut_of_the_streams_gives_the_same_bytes_as_no_cut() {
    run_all(SEEDS.all / 4, |seed| {
        let whole = checked(seed, Mode::Calm { cut: false }, Bug::None)?;
        let cut = checked(seed, Mode::Calm { cut: true }, Bug::None)?;
        for (client, (whole, cut)) in whole.received.iter().zip(&cut.received).enumerate() {
            if whole != cut {
                let same = whole.iter().zip(cut).take_while(|(a, b)| a == b).count();
                let shown = |bytes: &[u8]| {
                    let end = bytes.len().min(same + 60);
                    bytes[same.min(end)..end].escape_ascii().to_string()
                };
                return Err(format!(
                    "client {client} received other bytes from byte {same} on: uncut {}, cut {}",
                    shown(whole),
                    shown(cut)
                ));
            }
        }
        Ok(whole.replies + cut.replies)
    });
}

#[test]
fn a_seed_runs_the_same_way_each_time() {
    run_all(SEEDS.all / 100, |seed| {
        let [first, second] =
            [checked(seed, Mode::Chaos, Bug::None)?, checked(seed, Mode::Chaos, Bug::None)?];
        if first.trace == second.trace { Ok(first.replies) } else { Err("two runs differ".into()) }
    });
}

#[test]
fn every_injected_bug_is_found() {
    std::panic::set_hook(Box::new(|_| {}));
    let found = |bug: Bug| {
        let why = |seed| Some((seed, checked(seed, Mode::Chaos, bug).err()?));
        (0..2_000).find_map(why)
    };
    let mut missed = Vec::new();
    for bug in Bug::ALL.into_iter().take(sized(3, usize::MAX)) {
        match found(bug) {
            None => missed.push(bug),
            Some((seed, why)) => println!("{bug:?}: seed {seed} shows it: {why}"),
        }
    }
    drop(std::panic::take_hook());
    assert!(missed.is_empty(), "not found: {missed:?}");
}
