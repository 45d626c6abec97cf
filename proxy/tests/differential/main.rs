//! Compares the proxy with two servers to a single Redis: for random commands, the replies must be
//! equal byte for byte.
//!
//! The commands cover all families and all forms of arguments ([`families`]), valid and invalid, in
//! pipelines of random depth, with RESP2 and RESP3. In every other sequence, the keys have no
//! common hash tag, so they are on both servers. Commands that `docs/reference/commands.md` names
//! as refused in this case are left out. Results that depend on chance, time or a server's internal
//! order are compared as far as possible ([`compare`]).
//!
//! `SEED=<seed>` repeats a run. With `CODIS_DIFFERENTIAL_COMMANDS=1`, it repeats
//! only the sequence that found a difference; this variable sets the number of commands.
#![allow(clippy::print_stdout, reason = "the seed has to be seen")]
#![allow(
    unreachable_pub,
    reason = "a test program exports nothing; pub marks what its modules share"
)]

mod arguments;
mod compare;
mod families;
mod generate;
mod grammar;
mod world;

use codis_testbed::{env_number, first_seed, sized};
use world::{Rules, World};

/// The test stops after this many differences.
const DIFFERENCES_MAX: usize = 10;

#[test]
fn the_proxy_answers_as_one_redis_does() {
    compare(World::start(Rules::None), sized(10_000, 50_000));
}

#[test]
fn rules_that_allow_all_these_requests_change_no_reply() {
    compare(World::start(Rules::Restricted), sized(5_000, 50_000));
}

fn compare(mut world: World, commands: usize) {
    let first = first_seed();
    let commands = env_number("CODIS_DIFFERENTIAL_COMMANDS").map_or(commands, |n| n as usize);
    println!("{commands} commands with SEED={first}");

    let generator = generate::Generator::new(&world.commands());
    let mut differences = Vec::new();
    let mut done = 0;
    for seed in first.. {
        if done >= commands || differences.len() >= DIFFERENCES_MAX {
            break;
        }
        match world.run_sequence(&generator, seed) {
            Ok(count) => done += count,
            Err(difference) => {
                differences.push(difference);
                world.clean();
            }
        }
    }
    assert!(
        differences.is_empty(),
        "{done} commands were the same, but:\n{}",
        differences.join("\n")
    );
}
