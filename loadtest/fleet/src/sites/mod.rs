//! A primary and its standby, over a link of 50 ms that is cut at random. Both sites have faults
//! while clients write. Then the roles are switched, and at last the standby is promoted by force.
//!
//! A [`Standby`] follows the ordinary history of a seed instead.

mod leases;
mod site;
mod standby;

use crate::cluster::{must, say};
use crate::rules::{Checked, Rule};
use crate::transfers::{Pair, Transfers, unix_ms};
use codis_testbed::Relay;
use fastrand::Rng;
use leases::Leases;
use site::{Site, wait};
pub(crate) use standby::Standby;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::sleep;
use std::time::Duration;

/// How many faults there are in each of the two roles.
const FAULTS: usize = 4;

/// How far a healthy replica may be behind, in milliseconds.
const LAG_MS: u64 = 1500;

/// The clients of a primary, and the times in which Redis itself may have lost their writes.
struct Writers {
    transfers: Transfers,
    leases: Leases,
    losses: Vec<(u64, u64)>,
}

/// Runs one history. Returns its summary.
pub(crate) fn run(seed: u64, (programs, server): (&Path, &Path), folder: &Path) -> Checked<String> {
    let mut rng = Rng::with_seed(seed);
    let persists = rng.bool();
    let start = |name: &str| Site::start(name, (programs, server), persists, folder);
    let (mut west, mut east) = (start("west")?, start("east")?);
    must(&east.admin, &east.follow(&west))?;
    east.catch_up(&west)?;

    let writers = strike(&mut west, &mut east, &mut rng)?;
    say("switchover");
    wait("a switchover succeeds", || match east.phase()?.as_str() {
        "PHASE_PRIMARY" => Ok(()),
        _ => east.admin.operate("standby switchover --confirm").map(drop).map_err(|it| it.0),
    })?;
    let switched = writers.check(&east, None)?;
    east.heal()?;
    west.catch_up(&east)?;
    // The next clients use the same keys.
    wait("the keys are flushed", || east.session().call(&["FLUSHALL"]).map(drop))?;

    let writers = strike(&mut east, &mut west, &mut rng)?;
    sleep(Duration::from_millis(rng.u64(..1000)));
    say("the link is cut for a forced promotion");
    set_link([&east, &west], Link::Lost);
    if rng.bool() {
        west.restart_leader()?;
    }
    let moment_ms = west.promote()?;
    let promoted = writers.check(&west, Some(moment_ms))?;
    set_link([&east, &west], Link::Up);
    wait("the former primary refuses writes", || {
        match east.session().call(&["SET", "late", "1"]) {
            Err(error) if error.contains("READONLY") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })?;
    must(&east.admin, &east.follow_anew(&west))?;
    west.heal()?;
    east.catch_up(&west)?;
    match [&east, &west].map(|site| site.session().call(&["DBSIZE"])) {
        [Ok(own), Ok(primary)] if own == primary => {}
        sizes => return Err(Rule::Standby.broken(format!("the sites have {sizes:?} keys"))),
    }
    Ok(format!("{switched} pairs were right after a switchover, {promoted} after a promotion"))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Link {
    Up,
    /// Connections are closed, and new ones too.
    Lost,
    /// Nothing arrives, and nothing says so.
    Silent,
}

fn set_link(sites: [&Site; 2], link: Link) {
    sites.into_iter().flat_map(|site| site.relays.iter()).for_each(|relay| set_relay(relay, link));
}

fn set_relay(relay: &Relay, link: Link) {
    relay.set_blackhole(link == Link::Silent);
    relay.set_refuse(link == Link::Lost);
    if link == Link::Lost {
        relay.cut_all();
    }
}

/// Starts clients at the primary, and causes faults at both sites. Returns when all is well again.
fn strike(primary: &mut Site, standby: &mut Site, rng: &mut Rng) -> Checked<Writers> {
    let transfers = Transfers::start(primary.proxies.clone());
    let mut writers =
        Writers { transfers, leases: Leases::start(&primary.proxies[0]), losses: Vec::new() };
    let relays = [primary.relays.clone(), standby.relays.clone()];
    let (is_over, mut cuts) = (AtomicBool::new(false), rng.fork());
    let cut = || {
        while !is_over.load(Relaxed) {
            let link = [Link::Lost, Link::Silent][cuts.usize(..2)];
            for (link, ms) in [(link, cuts.u64(50..5000)), (Link::Up, cuts.u64(500..5000))] {
                say(&format!("the link is {link:?}"));
                relays.iter().flat_map(|it| it.iter()).for_each(|relay| set_relay(relay, link));
                sleep(Duration::from_millis(ms));
            }
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(cut);
        let struck = (0..FAULTS).try_for_each(|_| {
            sleep(Duration::from_millis(rng.u64(..2000)));
            let began_ms = unix_ms();
            match rng.u8(..6) {
                0 => {
                    primary.restart_server(rng).and_then(|()| primary.heal())?;
                    writers.losses.push((began_ms - LAG_MS, unix_ms()));
                    Ok(())
                }
                1 => primary.restart_leader(),
                2 => primary.move_slots(rng),
                3 => standby.restart_leader(),
                _ => standby.restart_server(rng),
            }
        });
        is_over.store(true, Relaxed);
        struck
    })?;
    primary.heal()?;
    standby.catch_up(primary).map(|()| writers)
}

impl Writers {
    /// Stops the clients, and compares a site with their record at a moment, or else at its end.
    fn check(self, site: &Site, moment_ms: Option<u64>) -> Checked<usize> {
        let (pairs, leases) = (self.transfers.stop(), self.leases.stop());
        let at_ms = moment_ms.unwrap_or(u64::MAX);
        let mut session = site.session();
        let mut get = |key: &str| {
            let mut found = None;
            wait("the new primary serves", || {
                session.call(&["GET", key]).map(|it| found = Some(it))
            })?;
            Ok(found.filter(|value| !value.is_null()).map(|value| value.text()))
        };
        let may_have_lost = |pair: &Pair| self.losses.iter().any(|it| pair.is_during(*it));
        for pair in &pairs {
            let [taken, given] = [get(&pair.keys[0])?, get(&pair.keys[1])?];
            let amounts =
                [taken, given].map(|it| it.map_or(0, |it| it.parse().unwrap_or(i64::MAX)));
            pair.check(amounts, [at_ms; 2], may_have_lost(pair))
                .map_err(|it| Rule::Standby.broken(it))?;
        }
        sleep(leases::LIFE);
        for lease in &leases {
            let checked = lease.check(get(&lease.key)?.is_some(), at_ms, &self.losses);
            checked.map_err(|why| Rule::Standby.broken(why))?;
        }
        Ok(pairs.len())
    }
}
