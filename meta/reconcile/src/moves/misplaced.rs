//! Keys that are on another group than their owner, and that are not known to be copies.
//!
//! Scripts have written such keys under Codis 3.2 and under releases up to 0.6. They are data. So
//! before other keys are copied to their place, they go to their owner, and then move like its own.
//! If the owner has such a key too, only an operator can choose, and the move waits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use codis_client::{Connection, Net, Value};
use codis_problems::{Reason, reason};
use codis_proto::meta::v1 as pb;
use codis_state::placement_rules::{groups_of_slots, groups_with_slots};
use codis_state::requests_seen::may_have_misplaced;
use codis_state::{identity, sweeps};
use pb::slot_action::Phase;

use super::copy::time_to_live;
use super::evidence::receipt;
use super::exclusion::Moment;
use super::formats::Converter;
use super::keys::Named;
use super::link::Link;
use super::names::shown;
use super::plan::{GroupMaster, Plan, are_in_force, place};
use super::returned::{OldCopies, doubt};
use super::trouble::Trouble;
use super::walk::Page;
use super::{Member, Mover, PENDING_MAX, Servers};

/// How many names a scan keeps. The next one finds the others.
const KEPT_MAX: usize = 100_000;

/// How many keys a message names.
const NAMED_MAX: usize = 3;

/// How many keys are sent at once, and how long a server may take for them.
const STEP_KEYS: usize = 64;
const STEP_MAX: Duration = Duration::from_secs(10);

/// The CRC-64 at the end of a reply to DUMP. Equal hashes or sets may have different ones.
type Checksum = [u8; 8];

/// What a leader remembers about misplaced keys, by the group that holds them.
#[derive(Debug, Default)]
pub(super) struct Records {
    /// The keys that its log has named, each with the reason.
    logged: BTreeSet<(u32, Named, String)>,
    /// The keys that it has copied and not deleted yet, with the run of the owner that has got
    /// them. Equal values would prove nothing: two counters may have got one increment each.
    copied: BTreeMap<(u32, Named), (String, Checksum)>,
}

impl Records {
    /// Says once why a key needs an operator.
    fn log(&mut self, holder: &GroupMaster, key: &Named, why: &str) {
        let named = (holder.group, key.clone(), why.to_owned());
        if self.logged.len() < KEPT_MAX && self.logged.insert(named) {
            let (database, name, server) = (key.0, key.1.escape_ascii(), &holder.address);
            tracing::warn!("the key \"{name}\" of database {database} on {server} {why}");
        }
    }

    fn is_copied(&self, key: &(u32, Named), run_id: &str) -> bool {
        self.copied.get(key).is_some_and(|(run, _)| run == run_id)
    }
}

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

/// The slots of other groups whose keys on a group count as written by scripts: the group has swept
/// them, or it has run scripts that use keys of other servers.
pub(super) fn slots_of_scripts(state: &pb::State, group: u32) -> BTreeSet<u32> {
    if !may_have_misplaced(state) || !groups_with_slots(state).contains(&group) {
        return sweeps::undone(state, group, 0).map(|(slot, _)| slot).collect();
    }
    let is_foreign =
        |slot: &pb::Slot| ![0, group].contains(&slot.group) && !slot.leftovers_at.contains(&group);
    (0..).zip(&state.slots).filter(|(_, slot)| is_foreign(slot)).map(|(number, _)| number).collect()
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

/// `None` if the key is missing.
fn checksum(dump: &Value) -> Option<Checksum> {
    dump.bytes()?.last_chunk().copied()
}

impl<M: Member, S: Servers, N: Net> Mover<'_, M, S, N> {
    /// Collects the misplaced keys of a group that gives up its last slots. They would leave the
    /// product with its servers.
    pub(super) async fn collect_from_source(
        &self,
        plan: &Plan,
        moment: &Moment,
    ) -> Result<(), Trouble> {
        let group = plan.source.group;
        if plan.moves.len() < plan.slots || !self.member.read_stale(may_have_misplaced).await? {
            return Ok(());
        }
        let known = self.member.read_stale(move |state| slots_of_scripts(state, group)).await?;
        let judge = |database, key: &[u8]| {
            let slot = plan.placement.place(database, key).into();
            known.contains(&slot).then_some((slot, false))
        };
        let evidence = self.evidence_for_room(plan, &plan.source, &[]).await?;
        let means = (judge, |_: &pb::State| true);
        let mut found = self.clear(plan, moment, (&plan.source, &evidence), means).await?;
        let read = |state: &pb::State| {
            let twins = identity::twins(state);
            let masters = state.groups.values().filter_map(|group| place(state, group, &twins));
            (groups_of_slots(state), Vec::from_iter(masters))
        };
        let (owners, masters) = self.member.read_stale(read).await?;
        let (slots, placement) = (BTreeSet::from_iter(found.slots()), Arc::clone(&plan.placement));
        let mut due = Vec::new();
        for owner in &masters {
            let own = found.take(|slot| owners[slot as usize] == owner.group);
            due.extend((!own.is_empty()).then_some((plan, [&plan.source, owner], own)));
        }
        let still = move |state: &pb::State| {
            // A handover that has begun may have missed the copies.
            let stays = |number: &u32| {
                let slot = &state.slots[*number as usize];
                let phase = slot.action.as_ref().and_then(|action| action.phase.as_ref());
                slot.group == owners[*number as usize]
                    && !matches!(phase, Some(Phase::Preparing(_)))
            };
            are_in_force(&placement, state)
                && slots.iter().all(stays)
                && slots.is_subset(&slots_of_scripts(state, group))
        };
        self.collect(moment, &due, still).await
    }

    /// Brings keys from their holders to their owners, unless one exists twice. It succeeds only
    /// without keys, because a scan keeps only some names. `still` is that of
    /// [`Self::bring_to_owner`].
    pub(super) async fn collect(
        &self,
        moment: &Moment,
        due: &[(&Plan, [&GroupMaster; 2], Misplaced)],
        still: impl Fn(&pb::State) -> bool + Clone + Send + 'static,
    ) -> Result<(), Trouble> {
        if due.is_empty() {
            return Ok(());
        }
        for (plan, groups, keys) in due {
            let conflicts = self.conflicts(plan, *groups, keys).await?;
            if !conflicts.is_empty() {
                return Err(Trouble::Unfit(conflicts.in_conflict(*groups)));
            }
        }
        for (plan, groups, keys) in due {
            self.bring_to_owner((plan, moment), *groups, keys, still.clone()).await?;
        }
        Err(Trouble::Stale)
    }

    /// Those of the keys that their owner has too, and not from this leader.
    pub(super) async fn conflicts(
        &self,
        plan: &Plan,
        [holder, owner]: [&GroupMaster; 2],
        found: &Misplaced,
    ) -> Result<Misplaced, Trouble> {
        // They may be old copies that have returned.
        match self.check_sweeps(holder.group).await? {
            OldCopies::None => {}
            OldCopies::Returned => return Err(Trouble::Stale),
            OldCopies::Unknown { number, last } => {
                for key in found.slots.values().flat_map(|(_, keys)| keys) {
                    self.misplaced.lock().log(holder, key, "may be an old copy");
                }
                return Err(Trouble::Unfit(doubt(&holder.address, number, last)));
            }
        }
        let (mut link, mut conflicts) = (self.open(owner).await?, Misplaced::default());
        for page in found.pages() {
            let exists = for_each(&mut link, "EXISTS", &page).await?;
            let (database, mut records) = (page.database, self.misplaced.lock());
            for (key, exists) in page.keys.into_iter().zip(exists) {
                let held = (holder.group, (database, key.clone()));
                if exists == Value::Integer(0) || records.is_copied(&held, &link.run_id) {
                    continue;
                }
                records.log(holder, &held.1, &format!("exists on its owner {} too", owner.address));
                conflicts.add(plan.placement.place(database, &key).into(), (database, key));
            }
        }
        if conflicts.is_empty() {
            // Better to wait now than when the keys exist twice.
            self.settle_on_replicas(&mut link, &plan.rules, owner).await?;
        }
        Ok(conflicts)
    }

    /// Copies keys that their owner lacks. Each is copied once, because clients may delete it.
    async fn copy_misplaced(
        &self,
        (old, holder): (&mut Link<N::Connection>, u32),
        new: &mut Link<N::Connection>,
        page: &Page,
    ) -> Result<(), Trouble> {
        let times = for_each(old, "PTTL", page).await?;
        let dumps = for_each(old, "DUMP", page).await?;
        let (mut sent, mut restores) = (Vec::new(), Vec::new());
        for (key, (time, dump)) in page.keys.iter().zip(times.iter().zip(dumps)) {
            let held = (holder, (page.database, key.clone()));
            if let (Some(time), Some(checksum), Some(dump)) =
                (time.integer(), checksum(&dump), dump.into_bytes())
                && !self.misplaced.lock().is_copied(&held, &new.run_id)
            {
                let time = time_to_live(time).to_string().into();
                restores.push((page.database, vec!["RESTORE".into(), key.clone(), time, dump]));
                sent.push((held, checksum));
            }
        }
        Converter::between(old, new).await?.apply(new, &mut restores)?;
        let (replies, mut result) = (new.ask(restores, STEP_MAX).await?, Ok(()));
        for ((held, checksum), reply) in sent.into_iter().zip(replies) {
            match reply {
                // The next scan names the key.
                Value::Error(why) if why.starts_with("BUSYKEY") => {}
                Value::Error(why) => result = Err(new.refused("RESTORE", &why)),
                _ => _ = self.misplaced.lock().copied.insert(held, (new.run_id.clone(), checksum)),
            }
        }
        result
    }

    /// Moves keys to their owner, as long as `still` is true for the state. A key stays if the
    /// owner has one already, or if it changes meanwhile.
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
        let pages = found.pages();
        for page in &pages {
            let _inside = self.enter_while(moment, groups, still.clone()).await?;
            self.copy_misplaced((&mut old, holder.group), &mut new, page).await?;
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
        for mut page in pages {
            let _inside = self.enter_while(moment, groups, still.clone()).await?;
            // The same run of the owner is still there.
            new.text(&["PING"]).await?;
            let mut dumps = for_each(&mut old, "DUMP", &page).await?.into_iter();
            page.keys.retain(|key| {
                let now = dumps.next().as_ref().and_then(checksum);
                let held = (holder.group, (page.database, key.clone()));
                let copied = self.misplaced.lock().copied.remove(&held);
                copied.is_some_and(|(run, then)| run == new.run_id && Some(then) == now)
            });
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
