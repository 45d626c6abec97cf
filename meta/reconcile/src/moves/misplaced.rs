//! Keys that are on another group than their owner, and that are not known to be copies.
//!
//! Scripts write such keys unless `script_keys` refuses that. They are data. So before other keys
//! are copied to their place, they go to their owner, and then move like its own. If the owner has
//! such a key too, only an operator can choose, and the move waits.

use std::collections::BTreeMap;
use std::time::Duration;

use codis_client::{Connection, Net, Request, Value};
use codis_problems::{Reason, reason};
use codis_proto::meta::v1 as pb;
use codis_state::placement_rules::groups_with_slots;
use codis_state::script_keys;
use pb::command::Change;

use super::copy::time_to_live;
use super::evidence::receipt;
use super::exclusion::Moment;
use super::keys::Named;
use super::link::Link;
use super::names::shown;
use super::plan::{GroupMaster, Plan};
use super::trouble::Trouble;
use super::walk::Page;
use super::{Member, Mover, PENDING_MAX, Servers};
use crate::fence::barriers::Barrier;

/// How many names a scan keeps. The next one finds the others.
const KEPT_MAX: usize = 100_000;

/// How many keys a message names.
const NAMED_MAX: usize = 3;

/// How many keys are sent at once, and how long a server may take for them.
const STEP_KEYS: usize = 64;
const STEP_MAX: Duration = Duration::from_secs(10);

/// The misplaced keys of one server, by slot.
#[derive(Debug, Default)]
pub(super) struct Misplaced {
    /// How many keys each slot has, and the names of some or all.
    slots: BTreeMap<u32, (usize, Vec<Named>)>,
    count: usize,
}

impl Misplaced {
    pub(super) fn add(&mut self, slot: u32, key: Named) {
        let (count, keys) = self.slots.entry(slot).or_default();
        if self.count < KEPT_MAX || *count < NAMED_MAX {
            keys.push(key);
        }
        (*count, self.count) = (*count + 1, self.count + 1);
    }

    pub(super) fn slots(&self) -> impl Iterator<Item = u32> {
        self.slots.keys().copied()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Removes the keys of some slots, and returns them.
    pub(super) fn take(&mut self, is_chosen: impl Fn(u32) -> bool) -> Self {
        let slots;
        (slots, self.slots) =
            std::mem::take(&mut self.slots).into_iter().partition(|(slot, _)| is_chosen(*slot));
        let count = slots.values().map(|(count, _)| count).sum();
        self.count -= count;
        Self { slots, count }
    }

    /// The keys in steps of one database each.
    fn pages(&self) -> Vec<Page> {
        let mut all = Vec::from_iter(self.slots.values().flat_map(|(_, keys)| keys));
        all.sort_unstable();
        all.dedup();
        let steps = all.chunk_by(|one, next| one.0 == next.0).flat_map(|it| it.chunks(STEP_KEYS));
        let page = |step: &[&Named]| Page {
            database: step[0].0,
            keys: step.iter().map(|(_, key)| key.clone()).collect(),
        };
        steps.map(page).collect()
    }

    fn names(&self) -> String {
        let keys = self.slots.values().flat_map(|(_, keys)| keys).take(NAMED_MAX);
        let names = keys.map(|(database, key)| format!("{} (db {database})", shown(key)));
        Vec::from_iter(names).join(", ") + if self.count > NAMED_MAX { ", ..." } else { "" }
    }

    /// Why a move waits, if nothing shows that the keys are the product's.
    pub(super) fn of_unknown_origin(&self, holder: &GroupMaster) -> Reason {
        reason!(KeysInTheWay { server: holder.address, count: self.count, keys: self.names() })
    }

    /// Why a move waits, if the owner has the keys too.
    pub(super) fn in_conflict(&self, [holder, owner]: [&GroupMaster; 2]) -> Reason {
        let (server, owner) = (&holder.address, &owner.address);
        reason!(KeysExistTwice { server, owner, count: self.count, keys: self.names() })
    }
}

/// Sends a command for each key of a page.
async fn for_each<C: Connection>(
    link: &mut Link<C>,
    command: &str,
    page: &Page,
) -> Result<Vec<Value>, Trouble> {
    let requests = page.keys.iter().map(|key| vec![command.into(), key.clone()]).collect();
    link.all_well_in(page.database, requests, STEP_MAX).await
}

/// The CRC-64 at the end of a reply to DUMP; `None` if the key is missing.
fn checksum(dump: &Value) -> Option<[u8; 8]> {
    dump.bytes()?.last_chunk().copied()
}

/// Copies the keys that the owner lacks. Returns a checksum for each value that it has now.
async fn copy<C: Connection>(
    (holder, owner): (&mut Link<C>, &mut Link<C>),
    page: &Page,
) -> Result<Vec<Option<[u8; 8]>>, Trouble> {
    let times = for_each(holder, "PTTL", page).await?;
    let dumps = for_each(holder, "DUMP", page).await?;
    let known = for_each(owner, "DUMP", page).await?;
    let mut checksums = Vec::from_iter(known.iter().map(checksum));
    let (mut places, mut restores): (Vec<_>, Vec<(u32, Request)>) = Default::default();
    for (place, (time, dump)) in times.iter().zip(dumps).enumerate() {
        if let (None, Some(time), Some(own)) = (checksums[place], time.integer(), checksum(&dump)) {
            let (key, time) = (page.keys[place].clone(), time_to_live(time).to_string().into());
            let restore = vec!["RESTORE".into(), key, time, dump.into_bytes().unwrap_or_default()];
            restores.push((page.database, restore));
            places.push((place, own));
        }
    }
    for ((place, own), reply) in places.into_iter().zip(owner.ask(restores, STEP_MAX).await?) {
        match reply {
            // A client has just created it. The next scan names the key.
            Value::Error(why) if why.starts_with("BUSYKEY") => {}
            Value::Error(why) => return Err(owner.refused("RESTORE", &why)),
            _ => checksums[place] = Some(own),
        }
    }
    Ok(checksums)
}

impl<M: Member, S: Servers, N: Net> Mover<'_, M, S, N> {
    /// Those of the keys that their owner has too. An equal value is a copy only after an
    /// interrupted attempt: two counters may have got one increment each.
    pub(super) async fn conflicts(
        &self,
        plan: &Plan,
        [holder, owner]: [&GroupMaster; 2],
        found: &Misplaced,
    ) -> Result<Misplaced, Trouble> {
        // They may be old copies that have returned.
        if self.check_sweeps(holder.group).await? {
            return Err(Trouble::Stale);
        }
        let (mut old, mut new) = (self.open(holder).await?, self.open(owner).await?);
        let begun = self.member.read_stale(script_keys::forced_slots).await?;
        let mut conflicts = Misplaced::default();
        for page in found.pages() {
            let there = for_each(&mut new, "DUMP", &page).await?;
            let here = for_each(&mut old, "DUMP", &page).await?;
            for (key, (here, there)) in page.keys.into_iter().zip(here.iter().zip(&there)) {
                let slot = plan.placement.place(page.database, &key).into();
                let is_copy = here == there && begun.contains(&slot);
                if !is_copy && ![here, there].contains(&&Value::Nil) {
                    let named = (page.database, key);
                    if self.is_new_conflict(holder.group, &named) {
                        tracing::warn!(
                            "the key \"{}\" of database {} exists both on {} and on its owner {}",
                            named.1.escape_ascii(),
                            named.0,
                            holder.address,
                            owner.address
                        );
                    }
                    conflicts.add(slot, named);
                }
            }
        }
        Ok(conflicts)
    }

    fn is_new_conflict(&self, holder: u32, key: &Named) -> bool {
        let mut logged = self.logged_conflicts.lock();
        logged.len() < KEPT_MAX && logged.insert((holder, key.clone()))
    }

    /// Makes all proxies refuse scripts that use keys of other servers, until these slots have
    /// moved; without slots, until the rules have changed. A script would miss the keys that leave
    /// its server, and write them again.
    pub(super) async fn refuse_script_keys(&self, slots: Vec<u32>) -> Result<(), Trouble> {
        let (began, change) = (self.net.now(), pb::ScriptKeysRefuse { slots });
        let outcome = self.member.step(Change::ScriptKeysRefuse(change), 0).await?;
        let epoch = outcome.map_err(|_| Trouble::Stale)?.epoch;
        let barrier =
            move |state: &pb::State| Some(Barrier::of(state, epoch, &groups_with_slots(state)));
        self.close(began, barrier).await
    }

    /// Moves keys to their owner, as long as `still` is true for the state. A key stays if the
    /// owner has another value, or if it changes meanwhile.
    pub(super) async fn bring_to_owner(
        &self,
        (plan, moment): (&Plan, &Moment),
        [holder, owner]: [&GroupMaster; 2],
        found: &Misplaced,
        still: impl Fn(&pb::State) -> bool + Clone + Send + 'static,
    ) -> Result<(), Trouble> {
        let (mut old, mut new) = (self.open(holder).await?, self.open(owner).await?);
        old.refuse_same_server(&mut new).await?;
        let groups = [holder.group, owner.group];
        let mut copied = Vec::new();
        for page in found.pages() {
            let _inside = self.enter_while(moment, groups, still.clone()).await?;
            copied.push((copy((&mut old, &mut new), &page).await?, page));
        }
        let (since, position) = (self.net.now(), receipt(&mut new, owner.group).await?);
        let evidence = loop {
            let inside = self.enter_while(moment, groups, still.clone()).await?;
            let (from, to) = ((&mut old, holder), (&mut new, owner));
            match self.evidence_for_writes(plan, from, to, (since, &position)).await? {
                Some(evidence) => break evidence,
                None => drop(inside),
            }
            self.net.sleep(PENDING_MAX).await;
        };
        let mut moved = 0;
        for (checksums, mut page) in copied {
            let _inside = self.enter_while(moment, groups, still.clone()).await?;
            // A full owner may have evicted a key.
            let there = for_each(&mut new, "EXISTS", &page).await?;
            let here = for_each(&mut old, "DUMP", &page).await?;
            let mut are_copies = (0..checksums.len()).map(|place| {
                there[place] == Value::Integer(1) && checksum(&here[place]) == checksums[place]
            });
            page.keys.retain(|_| are_copies.next() == Some(true));
            moved += page.keys.len();
            if let Some((database, removal)) = evidence.removal(page) {
                old.all_well_in(database, vec![removal], STEP_MAX).await?;
            }
        }
        let (from, to) = (&holder.address, &owner.address);
        tracing::warn!("moved {moved} misplaced keys from {from} to their owner {to}");
        Ok(())
    }
}
