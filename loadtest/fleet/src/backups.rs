//! A continuous backup during a move, a failover and the death of the leader. With half of the
//! seeds, it also runs through all episodes before. Then random moments are restored, and compared
//! with the record of the [`transfers`].

use crate::clients::{Clients, Session};
use crate::clocks;
use crate::cluster::{Cluster, last_lines, say};
use crate::distance;
use crate::faults::Strike;
use crate::ledger::Exposure;
use crate::operator;
use crate::plan::{Disk, Fault, Victim};
use crate::rules::{Checked, PATIENCE, Rule};
use crate::transfers::{self, Pair, Transfers, unix_ms};
use fastrand::Rng;
use serde_json::Value;
use std::ops::RangeInclusive;
use std::thread::sleep;
use std::time::{Duration, Instant};

const MOMENTS: usize = 20;

/// How far a healthy replica may be behind, in milliseconds.
const LAG_MS: u64 = 1000;

/// How long the leader waits for the offset of a master, besides round trips, in milliseconds.
const OFFSET_WAIT_MS: u64 = 500;

/// The database that moments are restored to.
const DATABASE: &str = "9";

/// Writes that Redis itself may have lost. All times are in milliseconds since 1970.
struct Lost {
    /// Earlier moments have them.
    after_ms: u64,
    /// Later moments have them again.
    until_ms: u64,
    written: (u64, u64),
}

/// What a restore says that it has got.
#[derive(Clone, Copy)]
struct Moment {
    unix_ms: u64,
    /// One group had all slots, so no writes were held.
    has_one_group: bool,
}

/// A backup that is running.
pub(crate) struct Backup {
    url: String,
    /// Its schedule makes snapshots during the episodes.
    pub(crate) is_frequent: bool,
    transfers: Transfers,
    began_ms: u64,
    losses: Vec<Lost>,
    rng: Rng,
}

/// Whether the backup with these choices begins before the episodes.
pub(crate) fn begins_early(choices: u64) -> bool {
    choices.is_multiple_of(2)
}

fn unix_ms_of(moment: Instant) -> u64 {
    unix_ms() - moment.elapsed().as_millis() as u64
}

impl Backup {
    pub(crate) fn begin(cluster: &Cluster, choices: u64) -> Checked<Self> {
        let mut rng = Rng::with_seed(choices);
        let url = format!("\"file://{}\"", cluster.folder.join("backups").display());
        let transfers =
            Transfers::start(cluster.proxies.iter().map(|it| it.address.clone()).collect());
        let is_frequent = !rng.bool();
        let every = if is_frequent { "10s" } else { "1h" };
        cluster.must(&format!("backup schedule --to {url} --every {every} --continuous"))?;
        Ok(Self {
            url,
            is_frequent,
            transfers,
            began_ms: catch_up(cluster)?,
            losses: Vec::new(),
            rng,
        })
    }

    /// Notes what an episode that began after `healed` may have lost.
    pub(crate) fn expose(&mut self, healed: Instant, exposures: &[Exposure]) {
        self.losses.extend(exposures.iter().map(|exposure| Lost {
            after_ms: unix_ms_of(healed),
            until_ms: u64::MAX,
            // Unlike other clients, the transfers go on while the product heals.
            written: (exposure.from.map_or(0, |from| unix_ms_of(from) - LAG_MS), unix_ms()),
        }));
    }

    /// Notes that all keys were flushed after `healed`, and are back by now.
    pub(crate) fn note_flush(&mut self, healed: Instant) {
        let now = unix_ms();
        self.losses.push(Lost { after_ms: unix_ms_of(healed), until_ms: now, written: (0, now) });
    }

    /// Causes its own faults, and restores. Returns a summary.
    pub(crate) fn finish(mut self, cluster: &mut Cluster, clients: &Clients) -> Checked<String> {
        self.strike(cluster, clients)?;
        let Self { url, transfers, began_ms, losses, mut rng, .. } = self;
        let (ended_ms, pairs) = (unix_ms(), transfers.stop());
        cluster.must("backup schedule --off")?;
        cluster.must(&format!("backup verify --from {url}"))?;
        let (mut restored, mut gaps) = (0, 0);
        while restored < MOMENTS {
            match restore(cluster, &url, rng.u64(began_ms..ended_ms))? {
                Some(moment) => {
                    compare(cluster, &pairs, moment, &losses)?;
                    restored += 1;
                }
                None if gaps < 10 * MOMENTS => gaps += 1,
                None => return Err(Rule::Backups.broken("hardly any time can be restored")),
            }
        }
        let (pairs, seconds) = (pairs.len(), (ended_ms - began_ms) / 1000);
        Ok(format!(
            "{restored} moments in {seconds} s of {pairs} pairs restored, {gaps} others are in gaps"
        ))
    }

    fn strike(&mut self, cluster: &mut Cluster, clients: &Clients) -> Checked {
        // The two keys of a pair are in different halves.
        migrate(cluster, 0..=511, 1)?;
        migrate(cluster, 512..=1023, 2)?;
        let rng = &mut self.rng;
        let mut victims = [None, Some(Victim::Master), Some(Victim::Leader)];
        rng.shuffle(&mut victims);
        for victim in victims {
            let (from_ms, before) = (unix_ms(), operator::heal(cluster, clients)?);
            clients.resume();
            clocks::step(cluster, rng);
            sleep(Duration::from_millis(rng.u64(1000..2000)));
            let (gid, status) = (rng.u64(1..=2), &before.status);
            let is_alone = status.group(gid).servers.len() == 1 || cluster.setup.config_renamed;
            match victim.filter(|victim| *victim == Victim::Leader || !is_alone) {
                Some(victim) => {
                    let fault = Fault::Kill(victim, Disk::Kept);
                    Strike { cluster, status, gid, is_alone: true, rng }.run(fault)?;
                }
                None => migrate(cluster, 400..=623, gid)?,
            }
            let after = operator::heal(cluster, clients)?;
            if after.replication_ids != before.replication_ids && !cluster.setup.write_acks {
                self.losses.push(Lost {
                    after_ms: from_ms,
                    until_ms: u64::MAX,
                    written: (from_ms, unix_ms()),
                });
            }
            catch_up(cluster)?;
        }
        Ok(())
    }
}

/// Moves the slots that the group does not have yet.
fn migrate(cluster: &Cluster, slots: RangeInclusive<usize>, gid: u64) -> Checked {
    let (beg, end) = (*slots.start(), *slots.end());
    match cluster.status()?.slots[slots].iter().all(|slot| slot.gid == gid) {
        true => Ok(()),
        false => cluster.must(&format!(
            "slots migrate --beg {beg} --end {end} --gid {gid} {} --wait",
            cluster.consent()
        )),
    }
}

/// Waits until the backup has a moment after now, and returns it.
pub(crate) fn catch_up(cluster: &Cluster) -> Checked<u64> {
    let (began, wanted_ms) = (Instant::now(), unix_ms());
    loop {
        let (asked_ms, ran) = (unix_ms(), cluster.admin.try_run("--json backup status"));
        let status: Value = serde_json::from_str(&ran.out).unwrap_or_default();
        let lag_ms =
            status["lag_ms"].as_u64().filter(|_| !status["stored"]["last_scheduled"].is_null());
        if let Some(lag_ms) = lag_ms.filter(|lag_ms| asked_ms - lag_ms > wanted_ms) {
            return Ok(unix_ms() - lag_ms);
        }
        if began.elapsed() > PATIENCE {
            return Err(Rule::Backups.broken(format!("the backup lags: {status}{}", ran.err)));
        }
        sleep(operator::POLL_INTERVAL);
    }
}

/// Restores a time, and returns the moment that it has got. `None` if the time is in a gap.
fn restore(cluster: &Cluster, url: &str, at_ms: u64) -> Checked<Option<Moment>> {
    let at = time::OffsetDateTime::from_unix_timestamp_nanos(i128::from(at_ms) * 1_000_000);
    let at = at.ok().and_then(|at| at.format(&time::format_description::well_known::Rfc3339).ok());
    let server = cluster.installed.program(cluster.setup.groups[0][0]).display();
    let ran = cluster.run(&format!(
        "--json backup restore --from {url} --at {} --filter {} --db 0={DATABASE} --exact --confirm \
         --replay-server \"{server}\"",
        at.expect("it is a time of today"),
        transfers::PATTERN
    ));
    let plan = ran.out.lines().next().and_then(|line| serde_json::from_str::<Value>(line).ok());
    let moment = plan.and_then(|plan| {
        Some(Moment { unix_ms: plan["unix_ms"].as_u64()?, has_one_group: plan["groups"] == 1 })
    });
    match (ran.code, moment) {
        (Some(0), Some(moment)) if moment.unix_ms <= at_ms => Ok(Some(moment)),
        (Some(1), None) if ran.err.contains("The nearest it can") => Ok(None),
        _ => Err(Rule::Backups
            .broken(format!("a restore of {at_ms}: {}", last_lines(&(ran.out + &ran.err))))),
    }
}

fn compare(cluster: &Cluster, pairs: &[Pair], moment: Moment, losses: &[Lost]) -> Checked {
    let mut session = Session::to(&cluster.proxies[0].address);
    session.call(&["SELECT", DATABASE]).map_err(|error| Rule::Heals.broken(error))?;
    let keys = pairs.iter().flat_map(|pair| &pair.keys).map(String::as_str);
    let read = session.call(&["MGET"].into_iter().chain(keys).collect::<Vec<_>>());
    let read = read.map_err(|error| Rule::Heals.broken(error))?;
    let (moment_ms, error_ms) = (moment.unix_ms, clocks::label_error_ms(&cluster.setup));
    // With one group, writes go on while its offset is on the way to the leader.
    let reply_ms = OFFSET_WAIT_MS + distance::delay(&cluster.setup).as_millis() as u64;
    let from_ms = moment_ms - error_ms - if moment.has_one_group { reply_ms } else { 0 };
    for (pair, values) in pairs.iter().zip(read.items().chunks(2)) {
        let amount = |at: usize| match values[at].is_null() {
            true => 0,
            false => values[at].text().parse().unwrap_or(i64::MAX),
        };
        let may_have_lost = losses.iter().any(|lost| {
            lost.after_ms <= moment_ms + error_ms
                && from_ms <= lost.until_ms
                && pair.is_during(lost.written)
        });
        let checked =
            pair.check([amount(0), amount(1)], [from_ms, moment_ms + error_ms], may_have_lost);
        checked.map_err(|how| Rule::Backups.broken(format!("at {moment_ms}, {how}")))?;
    }
    say(&format!("the restore of {moment_ms} is right"));
    Ok(())
}
