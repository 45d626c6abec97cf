//! Runs a fixed load on the engine alone, to count its instructions: `engine_load
//! <get|set|mget|placed|limited|restricted> <turns>`. `placed` is GET with 50 placement rules, and
//! `limited` GET by a user with limits. `restricted` has both, and rules for keys and commands.
//!
//! The load has 16 sessions, 2 backends, 16 requests per session and turn, and values of 64 bytes.
//! Buffers are passed in and out as by the real driver. `bench/instructions.sh` runs it under
//! callgrind with two different numbers of turns. The difference is the cost of the additional
//! turns.

#![allow(clippy::print_stdout, reason = "its output is its answer")]

mod driver;

use driver::{Driver, Load, SESSIONS, TURN_US};

fn main() {
    let mut args = std::env::args().skip(1);
    let name = args.next().unwrap_or_default();
    let load = Load::named(&name);
    let turns: Option<u64> = args.next().and_then(|turns| turns.parse().ok());
    let (Some(load), Some(turns)) = (load, turns) else {
        println!("usage: engine_load <get|set|mget|placed|limited|restricted> <turns>");
        std::process::exit(2);
    };
    let mut driver = match &name[..] {
        "placed" => Driver::new(50, None),
        "limited" => Driver::new(0, Some("~* &* +@all")),
        "restricted" => Driver::new(50, Some("~key:* +@all -@dangerous")),
        _ => Driver::new(0, None),
    };
    let mut replies = 0;
    for turn in 1..=turns {
        replies += driver.turn_at(turn * TURN_US, &load);
    }
    println!("{}", turns * u64::from(SESSIONS) * load.requests_a_session as u64);
    assert!(replies > 0, "no reply came");
}
