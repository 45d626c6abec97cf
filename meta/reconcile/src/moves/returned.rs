//! Finds old copies that have returned with older data, and makes them leftovers again.
//!
//! Each new master of a group that was swept is asked for the number of its last sweep, see
//! [`codis_state::sweeps`]. This module deletes nothing: [`super::sweep`] does, through the gate.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use codis_conventions::reserved::SWEPT_KEY;
use codis_proto::meta::v1 as pb;
use codis_state::version::V4;
use codis_state::{identity, sweeps};
use pb::command::Change;

use super::backoff::Backoffs;
use super::link::{CALL_MAX, Link};
use super::plan::{self, Plan, Rules};
use super::trouble::Trouble;
use super::walk::{Page, Walk};
use super::{Member, Mover, SWEEP_BACKOFF, Servers};
use crate::leader::member::Lost;
use codis_client::{Connection, Net, request};

/// Sets the number to ARGV[2] if it is at least ARGV[1], and returns it. A lower number stays,
/// because it shows that an earlier sweep was undone. After the DEL, a server that is out of memory
/// accepts SET.
const MARK: &str = "\
local last = redis.pcall('GET', KEYS[1])
last = type(last) == 'string' and #last < 16 and string.match(last, '^%d+$') or '0'
if tonumber(last) < tonumber(ARGV[1]) then return tonumber(last) end
redis.call('DEL', KEYS[1])
redis.call('SET', KEYS[1], ARGV[2])
return tonumber(ARGV[2])";

/// How often a master is checked again. It may lose its number by eviction or a flush, and then so
/// do its replicas. After a failover, that would look like older data.
const RENEW_EVERY: Duration = Duration::from_secs(60);

/// Which masters have been checked.
#[derive(Debug)]
pub(super) struct Checks {
    /// The run id and the time of the last check, by group.
    runs: BTreeMap<u32, (String, Duration)>,
    retries: Backoffs<u32>,
}

impl Default for Checks {
    fn default() -> Self {
        Self { runs: BTreeMap::new(), retries: Backoffs::new(SWEEP_BACKOFF) }
    }
}

/// The number of a group's last sweep; 0 if there was none.
fn last_sweep(state: &pb::State, group: u32) -> u64 {
    let sweeps = state.groups.get(&group).into_iter().flat_map(|group| &group.sweeps);
    sweeps.map(|sweep| sweep.number).max().unwrap_or(0)
}

/// Gives the server's data the sweep `number`, unless it lacks the sweep `least`. Returns the
/// number that it has then.
async fn mark<C: Connection>(link: &mut Link<C>, least: u64, number: u64) -> Result<u64, Trouble> {
    let mark = request(&["EVAL", MARK, "1", SWEPT_KEY, &least.to_string(), &number.to_string()]);
    let answer = link.all_well_in(0, vec![mark], CALL_MAX).await?.pop();
    let held = answer.and_then(|answer| u64::try_from(answer.integer()?).ok());
    held.ok_or_else(|| link.refused("EVAL", "the reply is not one of Redis"))
}

impl<M: Member, S: Servers, N: Net> Mover<'_, M, S, N> {
    /// Writes the number of a sweep that has just ended to its server, and returns it. 0 if it gets
    /// none, because older proxies would show the key, or because it has not swept slots.
    pub(super) async fn number_sweep(
        &self,
        plan: &Plan,
        link: &mut Link<N::Connection>,
    ) -> Result<u64, Trouble> {
        let group = plan.source.group;
        let last = move |state: &pb::State| (state.version >= V4).then(|| last_sweep(state, group));
        let last = self.member.read_stale(last).await?;
        let Some(last) = last.filter(|_| plan.past.is_none()) else { return Ok(0) };
        // The index also exceeds the numbers of sweeps that the state has forgotten.
        let number = self.member.applied().max(last + 1);
        mark(link, last, number).await.map(|_| number)
    }

    /// The groups whose master is to be checked now, with its run id.
    pub(super) async fn unchecked(&self) -> Result<Vec<(u32, String)>, Lost> {
        let runs = |state: &pb::State| {
            let swept = state.groups.values().filter(|group| !group.sweeps.is_empty());
            let run = |group: &pb::Group| Some((group.id, group.servers.first()?.run_id.clone()));
            swept.filter_map(run).collect::<Vec<_>>()
        };
        let mut runs = self.member.read_stale(runs).await?;
        let (checks, now) = (self.checks.lock(), self.net.now());
        runs.retain(|(group, run)| {
            let is_fresh =
                |(known, at): &(String, Duration)| known == run && now < *at + RENEW_EVERY;
            !checks.runs.get(group).is_some_and(is_fresh) && !checks.retries.is_waiting(group, now)
        });
        Ok(runs)
    }

    /// Checks the masters that are new, or due again.
    pub(super) async fn find_returned(&self) -> Result<(), Lost> {
        for (group, run) in self.unchecked().await? {
            let checked = self.check_sweeps(group).await;
            let mut checks = self.checks.lock();
            match checked {
                Ok(_) => {
                    checks.retries.reset(&group);
                    checks.runs.insert(group, (run, self.net.now()));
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

    /// Returns whether old copies have returned.
    pub(super) async fn check_sweeps(&self, group: u32) -> Result<bool, Trouble> {
        let moment = self.exclusion.moment();
        let read = move |state: &pb::State| {
            let place = plan::place(state, state.groups.get(&group)?, &identity::twins(state))?;
            (!place.held).then(|| (place, last_sweep(state, group)))
        };
        let (place, last) = self.member.read_stale(read).await?.ok_or(Trouble::Stale)?;
        let mut link = self.open(&place).await?;
        // No number is high enough, so this only reads.
        let number = mark(&mut link, u64::MAX, 0).await?;
        if number >= last {
            return Ok(false);
        }
        let run_id = link.run_id.clone();
        // In either case it has lost only the number, by eviction or a flush.
        let was_checked =
            self.checks.lock().runs.get(&group).is_some_and(|(run, _)| *run == run_id);
        let has_swept_itself = move |state: &pb::State| {
            let mut sweeps = state.groups.get(&group).into_iter().flat_map(|it| &it.sweeps);
            sweeps.all(|sweep| sweep.number <= number || sweep.run_id == run_id)
        };
        if was_checked
            || self.member.read_stale(has_swept_itself).await?
            || !self.has_old_copies(&mut link, group, number).await?
        {
            let _inside = self.exclusion.enter(&moment, [group, group]).ok_or(Trouble::Stale)?;
            return mark(&mut link, 0, last).await.map(|_| false);
        }
        tracing::warn!("{} has older data, with copies of keys that have moved", place.address);
        let change = Change::SweepsUndone(pb::SweepsUndone { group, number });
        self.member.step(change, 0).await?.map(|_| true).map_err(|_| Trouble::Stale)
    }

    /// Whether a server has any key that a sweep after `number` has removed. A server that was
    /// restarted empty has none, and must not make anybody wait for the gate.
    async fn has_old_copies(
        &self,
        link: &mut Link<N::Connection>,
        group: u32,
        number: u64,
    ) -> Result<bool, Trouble> {
        let read = move |state: &pb::State| {
            let slots = sweeps::undone(state, group, number).map(|(slot, _)| slot);
            let rules = state.placement.as_ref().map_or(&[][..], |all| &all.rules);
            (slots.collect::<BTreeSet<u32>>(), plan::placement(rules), Rules::of(state))
        };
        let (slots, placement, rules) = self.member.read_stale(read).await?;
        if slots.is_empty() {
            return Ok(false);
        }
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
