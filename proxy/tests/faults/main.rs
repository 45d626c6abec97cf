//! Fault injection: members of a metadata group are killed, frozen, disconnected or given full
//! disks. In the meantime, operators change groups, slots, settings and masters, and clients send
//! commands through two proxies. Afterwards, these conditions must hold:
//!
//! - Every acknowledged change is there, at the acknowledged index, and none was executed twice
//!   ([`journal`]).
//! - Settings and slots are linearizable registers, according to the checker of `todc_utils`
//!   ([`registers`]).
//! - No two members ever have different topologies at one epoch, or different commands at one index
//!   ([`journal`]).
//! - No client of a proxy saw an error or lost a write ([`codis_testbed::Traffic`]), and both
//!   proxies get the last topology.
//!
//! In every second round, masters are changed as well ([`promoter`]). If a leader has just failed,
//! a proxy may not answer in time. It is then fenced off from the servers, and requests in flight
//! fail. In these rounds, clients may get errors, but acknowledged writes must not be lost.
//!
//! A run has several rounds. After each one, the faults end, the operators finish their changes,
//! and everything is checked. `CODIS_FAULT_SECONDS` sets the total duration of the faults.
//! `SEED` repeats the random decisions of a run, but not the machine's scheduling.
//! `make soak` runs the test for a long time.
#![allow(
    unreachable_pub,
    reason = "a test program exports nothing; pub marks what its modules share"
)]
#![allow(clippy::print_stdout, reason = "the seed and what was done are printed")]

mod calls;
mod journal;
mod nemesis;
mod operators;
mod promoter;
mod registers;
mod round;
mod world;

use codis_testbed::{Sandbox, env_number, first_seed, sized};
use std::time::Duration;
use world::World;

#[test]
fn acknowledged_changes_survive_kills_freezes_cuts_and_full_disks_and_clients_notice_nothing() {
    let sandbox = Sandbox::enter(
        "acknowledged_changes_survive_kills_freezes_cuts_and_full_disks_and_clients_notice_nothing",
    );
    if sandbox == Sandbox::Ran {
        return;
    }
    let seed = first_seed();
    // The maximum duration of the faults in one round. Histories are checked by round, and the
    // checker's time is quadratic in their length.
    let round = Duration::from_secs(sized(6, 12));
    let mut left = Duration::from_secs(
        env_number("CODIS_FAULT_SECONDS").unwrap_or(sized(1, 2) * round.as_secs()),
    );
    println!("fault run with SEED={seed}, {} s of faults", left.as_secs());
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut world = World::start(sandbox == Sandbox::Entered);
    // Rounds with an even number also have promotions.
    let mut number = sized(1, 0);
    while !left.is_zero() {
        number += 1;
        let length = left.min(round);
        left -= length;
        let report = round::run(&mut world, &mut rng, number, length);
        println!("round {number}: {report}");
    }
}
