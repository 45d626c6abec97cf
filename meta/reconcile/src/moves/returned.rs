//! Finds old copies that have returned with older data, and makes them leftovers again.
//!
//! Each new master of a group that was swept is asked for the number of its last sweep, see
//! [`codis_state::sweeps`]. This module deletes nothing: [`super::sweep`] does, through the gate.
//!
//! Some old copies cannot be told from a script's only values. Scripts that write misplaced keys
//! use such a master at once, and nobody remembers where former placement rules had their keys. The
//! number then gets a question mark, and all foreign keys stay until an operator decides.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use codis_conventions::reserved::SWEPT_KEY;
use codis_problems::{Reason, problem, reason};
use codis_proto::meta::v1 as pb;
use codis_state::requests_seen::tolerates_misplaced;
use codis_state::{actions, identity, sweeps};
use pb::command::Change;

use super::backoff::Backoffs;
use super::exclusion::Moment;
use super::link::{CALL_MAX, Link};
use super::plan::{self, GroupMaster, Plan, Rules};
use super::trouble::Trouble;
use super::walk::{Page, Walk};
use super::{Member, Mover, SWEEP_BACKOFF, Servers};
use crate::leader::member::Lost;
use codis_client::{Connection, Net, request};

/// Sets the number to ARGV[2] if it is at least ARGV[1], and returns the mark. A lower number
/// stays, because it shows that an earlier sweep was undone. Its sign stays too, unless ARGV[3] has
/// another. After the DEL, a server that is out of memory accepts SET.
const MARK: &str = "\
local held = redis.pcall('GET', KEYS[1])
held = type(held) == 'string' and #held < 16 and string.match(held, '^%d+[?!]?$') or '0'
local last, sign = string.match(held, '(%d+)(.*)')
if tonumber(last) < tonumber(ARGV[1]) then return held end
held = ARGV[2] .. (ARGV[3] or sign)
redis.call('DEL', KEYS[1])
redis.call('SET', KEYS[1], held)
return held";

/// How often a master is checked again. It may lose its number by eviction or a flush, and then so
/// do its replicas. After a failover, the age of their data would be unknown.
const RENEW_EVERY: Duration = Duration::from_secs(60);

/// Whether a master has old copies that were swept before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OldCopies {
    None,
    /// They are leftovers again.
    Returned,
    /// Any of its foreign keys may be one. Its data may end with the sweep `number`, of `last`.
    Unknown {
        number: u64,
        last: u64,
    },
}

/// Why a server keeps its foreign keys, with the commands by which an operator decides.
pub(super) fn doubt(server: &str, number: u64, last: u64) -> Reason {
    let delete = format!("SET {SWEPT_KEY} {number}{}", Sign::SweepAgain.text());
    reason!(KeysMayBeOldCopies { server, delete, keep: format!("SET {SWEPT_KEY} {last}") })
}

/// What follows the number under [`SWEPT_KEY`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sign {
    None,
    Doubt,
    /// An operator has decided that all keys in the slots of later sweeps are old copies.
    SweepAgain,
}

impl Sign {
    fn text(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Doubt => "?",
            Self::SweepAgain => "!",
        }
    }
}

/// The last check of a group's master.
#[derive(Debug)]
struct Checked {
    run_id: String,
    at: Duration,
    found: OldCopies,
}

/// Which masters have been checked.
#[derive(Debug)]
pub(super) struct Checks {
    /// By group.
    runs: BTreeMap<u32, Checked>,
    retries: Backoffs<u32>,
}

impl Default for Checks {
    fn default() -> Self {
        Self { runs: BTreeMap::new(), retries: Backoffs::new(SWEEP_BACKOFF) }
    }
}

impl Checks {
    /// Forgets all other groups.
    pub(super) fn retain(&mut self, exists: impl Fn(&u32) -> bool) {
        self.runs.retain(|group, _| exists(group));
        self.retries.retain(exists);
    }
}

/// The number of a group's last sweep; 0 if there was none.
fn last_sweep(state: &pb::State, group: u32) -> u64 {
    let sweeps = state.groups.get(&group).into_iter().flat_map(|group| &group.sweeps);
    sweeps.map(|sweep| sweep.number).max().unwrap_or(0)
}

/// Gives the server's data the sweep `number`, and perhaps another sign, unless it lacks the sweep
/// `least`. Returns what it has then; 0 for no number.
async fn mark<C: Connection>(
    link: &mut Link<C>,
    least: u64,
    (number, sign): (u64, Option<Sign>),
) -> Result<(u64, Sign), Trouble> {
    let mut mark =
        request(&["EVAL", MARK, "1", SWEPT_KEY, &least.to_string(), &number.to_string()]);
    mark.extend(sign.map(|sign| sign.text().into()));
    let answer = link.all_well_in(0, vec![mark], CALL_MAX).await?.pop();
    let held = answer.and_then(|answer| {
        let text = str::from_utf8(answer.bytes()?).ok()?;
        let with = |sign: Sign| Some((text.strip_suffix(sign.text())?.parse().ok()?, sign));
        [Sign::None, Sign::Doubt, Sign::SweepAgain].into_iter().find_map(with)
    });
    held.ok_or_else(|| link.refused("EVAL", "the reply is not one of Redis"))
}

/// The slots in which a master may have old copies again, if its data ends with the sweep `number`:
/// those that can be swept again, and those whose keys could also be misplaced ones.
fn slots_of_old_copies(
    state: &pb::State,
    (group, run_id): (u32, &str),
    (number, sign): (u64, Sign),
) -> [BTreeSet<u32>; 2] {
    let all = state.groups.get(&group).into_iter().flat_map(|group| &group.sweeps);
    let later = Vec::from_iter(all.filter(|sweep| sweep.number > number));
    let is_decided = sign == Sign::SweepAgain;
    // Then it has lost only its mark, by eviction or a flush. But a missing one may have been a
    // doubt.
    let has_swept_itself = !is_decided && later.iter().all(|sweep| sweep.run_id == run_id);
    if has_swept_itself && number > 0 {
        return Default::default();
    }
    let is_ambiguous = tolerates_misplaced(state);
    let is_repeated = is_decided || !has_swept_itself && !is_ambiguous;
    let undone = sweeps::undone(state, group, number).map(|(slot, _)| slot);
    let undone = BTreeSet::from_iter(undone.filter(|_| is_repeated));
    if !is_ambiguous && !later.iter().any(|sweep| sweep.of_rules) {
        return [undone, BTreeSet::new()];
    }
    let is_unknown = |(number, slot): &(u32, &pb::Slot)| {
        slot.group != group && !actions::has_copies_at(slot, group) && !undone.contains(number)
    };
    let unknown = (0..).zip(&state.slots).filter(is_unknown).map(|(slot, _)| slot).collect();
    [undone, unknown]
}

impl<M: Member, S: Servers, N: Net> Mover<'_, M, S, N> {
    /// Writes the number of a sweep that has just ended to its server, and returns it. 0 if it gets
    /// none, because the cluster version is too low.
    pub(super) async fn number_sweep(
        &self,
        plan: &Plan,
        link: &mut Link<N::Connection>,
    ) -> Result<u64, Trouble> {
        let group = plan.source.group;
        let last = self.member.read_stale(move |state| last_sweep(state, group)).await?;
        // The index also exceeds the numbers of sweeps that the state has forgotten.
        let number = self.member.applied().max(last + 1);
        mark(link, last, (number, None)).await.map(|_| number)
    }

    /// The groups whose master is to be checked now, with its run id.
    pub(super) async fn unchecked(&self) -> Result<Vec<(u32, String)>, Lost> {
        let runs = |state: &pb::State| {
            let swept = state.groups.values().filter(|group| !group.sweeps.is_empty());
            let run = |group: &pb::Group| Some((group.id, group.servers.first()?.run_id.clone()));
            swept.filter_map(run).collect::<Vec<_>>()
        };
        let mut runs = self.member.read_stale(runs).await?;
        self.board.keep_doubts_of(|group| runs.iter().any(|(swept, _)| *swept == group));
        let (checks, now) = (self.checks.lock(), self.net.now());
        runs.retain(|(group, run)| {
            let is_fresh = |last: &Checked| {
                last.run_id == *run && now < last.at + RENEW_EVERY && last.found == OldCopies::None
            };
            !checks.runs.get(group).is_some_and(is_fresh) && !checks.retries.is_waiting(group, now)
        });
        Ok(runs)
    }

    /// Checks the masters that are new, or due again.
    pub(super) async fn find_returned(&self) -> Result<(), Lost> {
        for (group, run_id) in self.unchecked().await? {
            let checked = self.check_sweeps(group).await;
            let mut checks = self.checks.lock();
            match checked {
                Ok(found) => {
                    let at = self.net.now();
                    match found {
                        OldCopies::None => checks.retries.reset(&group),
                        _ => checks.retries.failed(group, at),
                    }
                    checks.runs.insert(group, Checked { run_id, at, found });
                }
                Err(Trouble::Lost(lost)) => return Err(lost),
                Err(trouble) => {
                    tracing::debug!("cannot check group {group} for old copies yet: {trouble}");
                    checks.retries.failed(group, self.net.now());
                }
            }
        }
        Ok(())
    }

    /// Compares a master's number with the sweeps of its group, and reports a doubt.
    pub(super) async fn check_sweeps(&self, group: u32) -> Result<OldCopies, Trouble> {
        let moment = self.exclusion.moment();
        let read = move |state: &pb::State| {
            let place = plan::place(state, state.groups.get(&group)?, &identity::twins(state))?;
            (!place.held).then(|| (place, last_sweep(state, group)))
        };
        let (place, last) = self.member.read_stale(read).await?.ok_or(Trouble::Stale)?;
        let found = self.compare_mark(&place, last, &moment).await?;
        let reason = match found {
            OldCopies::Unknown { number, last } => Some(doubt(&place.address, number, last)),
            OldCopies::None | OldCopies::Returned => None,
        };
        self.board.doubts(group, reason.map(|reason| problem!(OldCopiesKept { group, reason })));
        Ok(found)
    }

    /// Corrects a master's mark, or undoes the sweeps that it lacks. `last` is the newest sweep.
    async fn compare_mark(
        &self,
        place: &GroupMaster,
        last: u64,
        moment: &Moment,
    ) -> Result<OldCopies, Trouble> {
        let (group, mut link) = (place.group, self.open(place).await?);
        let enter = || self.exclusion.enter(moment, [group, group]).ok_or(Trouble::Stale);
        // No number is high enough, so this only reads.
        let (number, sign) = mark(&mut link, u64::MAX, (0, None)).await?;
        let run_id = link.run_id.clone();
        let known =
            self.checks.lock().runs.get(&group).filter(|it| it.run_id == run_id).map(|it| it.found);
        let (has_returned, doubted) = match (sign, known) {
            (Sign::Doubt, _) => return Ok(OldCopies::Unknown { number, last: last.max(number) }),
            (Sign::None, _) if number >= last => return Ok(OldCopies::None),
            // The doubt is not about these sweeps.
            (Sign::SweepAgain, _) if number >= last => (false, Some(number)),
            // This process has lost only its mark, by eviction or a flush.
            (Sign::None, Some(OldCopies::Unknown { number: earlier, .. })) if number == 0 => {
                (false, Some(earlier))
            }
            (Sign::None, Some(_)) => (false, None),
            (Sign::None, None) | (Sign::SweepAgain, _) => {
                let read = move |state: &pb::State| {
                    slots_of_old_copies(state, (group, &run_id), (number, sign))
                };
                let [undone, unknown] = self.member.read_stale(read).await?;
                let is_in_doubt = self.has_keys_in(&mut link, &unknown).await?;
                (self.has_keys_in(&mut link, &undone).await?, is_in_doubt.then_some(number))
            }
        };
        if let Some(number) = doubted {
            let _inside = enter()?;
            mark(&mut link, 0, (number, Some(Sign::Doubt))).await?;
        }
        if has_returned {
            tracing::warn!("{} has older data, with copies of keys that have moved", place.address);
            let change = Change::SweepsUndone(pb::SweepsUndone { group, number });
            self.member.step(change, 0).await?.map_err(|_| Trouble::Stale)?;
        }
        if doubted.is_none() && (!has_returned || sign == Sign::SweepAgain) {
            let _inside = enter()?;
            let number = if has_returned { number } else { last };
            mark(&mut link, 0, (number, Some(Sign::None))).await?;
        }
        Ok(match doubted {
            _ if has_returned => OldCopies::Returned,
            Some(number) => OldCopies::Unknown { number, last: last.max(number) },
            None => OldCopies::None,
        })
    }

    /// Whether a server has any key in these slots. A server that was restarted empty has none, and
    /// must not make anybody wait for the gate.
    async fn has_keys_in(
        &self,
        link: &mut Link<N::Connection>,
        slots: &BTreeSet<u32>,
    ) -> Result<bool, Trouble> {
        if slots.is_empty() {
            return Ok(false);
        }
        let read = |state: &pb::State| {
            let rules = state.placement.as_ref().map_or(&[][..], |all| &all.rules);
            (plan::placement(rules), Rules::of(state))
        };
        let (placement, rules) = self.member.read_stale(read).await?;
        let mut walk = Walk::begin(link).await?;
        while let Some(Page { database, keys }) = walk.next(link).await? {
            if keys.iter().any(|key| slots.contains(&placement.place(database, key).into())) {
                return Ok(true);
            }
            self.net.sleep(rules.scan_pause()).await;
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use codis_testbed::{Redis, Value};

    use super::super::tests::{Parts, state_of};
    use super::*;

    #[tokio::test]
    async fn a_master_that_loses_its_number_gets_it_again_whoever_has_swept() {
        let server = Redis::start();
        let mut client = server.client();
        let mut state = state_of([server.address(), server.address()]);
        state.groups.remove(&2);
        let slot = codis_conventions::slots::slot(b"undeclared");
        state.slots[usize::from(slot)].swept_at.push(1);
        let group = state.groups.get_mut(&1).expect("it is there");
        let info = client.run("INFO server").text();
        group.servers[0].run_id =
            codis_conventions::info::Info::parse(&info).process.run_id.expect("it has one");
        group.sweeps.push(pb::Sweep { number: 7, slots: vec![slot.into()], ..Default::default() });
        let parts = Parts::new(&state);
        let mover = parts.mover();
        client.call(&["SET", SWEPT_KEY, "7"]);
        mover.find_returned().await.expect("it leads");
        client.pipeline(&["FLUSHALL", "SET undeclared live"]);
        assert_eq!(mover.unchecked().await, Ok(Vec::new()));
        tokio::time::pause();
        tokio::time::advance(RENEW_EVERY).await;
        tokio::time::resume();
        mover.find_returned().await.expect("it leads");
        assert_eq!(client.call(&["GET", SWEPT_KEY]), Value::bulk("7"));
    }
}
