//! The part of the migration that needs the servers: it completes the moves that release 0.1 has
//! begun.
//!
//! That release moved a slot key by key, so a slot that is *migrating* has keys on both groups. Its
//! requests wait. The leader moves the remaining keys to the target, and hands the slot over when a
//! whole scan of the source finds none. [`migrate`] has the protocol that makes this safe.

mod migrate;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use codis_conventions::slots;
use codis_problems::{Reason, ToReason as _};
use codis_proto::meta::v1 as pb;
use codis_state::{actions, identity, ranges};
use futures_util::future::join_all;
use pb::SlotStep;

use super::exclusion::Moment;
use super::link::CALL_MAX;
use super::plan::{self, GroupMaster, Rules};
use super::trouble::Trouble;
use super::walk::{Page, Walk};
use super::{Lost, Member, Mover, Servers};
use crate::leader::member::IDLE_MAX;
use crate::redis::marks::FORGET_OLD_MOVES;
use codis_client::{Net, request};
use migrate::Way;

/// The pause after a failure. Clients wait for the next attempt.
const BACKOFF: Duration = Duration::from_millis(200);

/// The beginnings of the keys that release 0.1 has kept for its moves.
const OWN_KEYS: [&[u8]; 3] = [b"__codis_clean__", b"__codis_copies__", b"{__codis_big__}:"];

/// A source and a target.
type Pair = (u32, u32);

/// The slots of a pair that are migrating, and what is needed to move their keys.
struct Migration {
    source: GroupMaster,
    target: GroupMaster,
    rules: Rules,
    /// The epoch at which each slot began to migrate.
    slots: BTreeMap<u32, u64>,
}

/// Every migrating slot, with its pair and the epoch at which it began.
fn migrating(state: &pb::State) -> impl Iterator<Item = (u32, Pair, u64)> {
    (0..).zip(&state.slots).filter_map(|(number, slot)| {
        let pair = (slot.group, slot.action.as_ref()?.target);
        Some((number, pair, actions::migrating_since(slot)?))
    })
}

impl Migration {
    /// `None` if no slot of the pair is migrating.
    fn of(state: &pb::State, pair: Pair) -> Option<Migration> {
        let own = migrating(state).filter(|(_, of, _)| *of == pair);
        let slots: BTreeMap<u32, u64> = own.map(|(slot, _, since)| (slot, since)).collect();
        let twins = identity::twins(state);
        let place = |id| plan::place(state, state.groups.get(&id)?, &twins);
        let (source, target, rules) = (place(pair.0)?, place(pair.1)?, Rules::of(state));
        (!slots.is_empty()).then_some(Migration { source, target, rules, slots })
    }

    fn has(&self, key: &[u8]) -> bool {
        self.slots.contains_key(&u32::from(slots::slot(key)))
            && !OWN_KEYS.iter().any(|own| key.starts_with(own))
    }
}

impl<M: Member, S: Servers, N: Net> Mover<'_, M, S, N> {
    /// Completes the moves of all migrating slots. Runs until it is dropped. `has_old_keys` says
    /// whether a server has been seen with keys of such moves.
    pub async fn finish_split_slots(&self, has_old_keys: impl Fn() -> bool) {
        let mut is_tidy = true;
        loop {
            let applied = self.member.applied();
            let pairs = |state: &pb::State| migrating(state).map(|(_, pair, _)| pair).collect();
            let Ok::<BTreeSet<Pair>, _>(pairs) = self.member.read_stale(pairs).await else {
                return;
            };
            if !pairs.is_empty() {
                join_all(pairs.into_iter().map(|pair| self.finish_pair(pair))).await;
                is_tidy = false;
            } else if !std::mem::replace(&mut is_tidy, true) || has_old_keys() {
                self.forget_old_keys().await;
            }
            self.member.applied_beyond(applied, IDLE_MAX).await;
        }
    }

    /// Works on a pair until none of its slots is migrating.
    async fn finish_pair(&self, pair: Pair) {
        let mut noted = None;
        loop {
            let moment = self.exclusion.moment();
            let migration =
                self.member.read_linearizable(move |state| Migration::of(state, pair)).await;
            let Ok(Some(migration)) = migration else { return };
            let why = match self.empty_source(&migration, &moment).await {
                Ok(()) => continue,
                Err(Trouble::Lost(_) | Trouble::Stale) => None,
                Err(trouble) => Some(trouble.to_reason()),
            };
            if let Some(why) = why.filter(|why| noted.as_ref() != Some(why)) {
                let slots = ranges(migration.slots.keys().copied());
                tracing::warn!("the move of slots {slots} cannot be completed yet: {why}");
                let _ = self.advance_split(&migration.slots, SlotStep::Note, Some(&why)).await;
                noted = Some(why);
            }
            self.net.sleep(BACKOFF).await;
        }
    }

    /// Moves every key of the slots, and hands them over. Moves that are paused go on too if they
    /// can lose no keys, because proxies cannot serve these slots meanwhile.
    async fn empty_source(&self, migration: &Migration, moment: &Moment) -> Result<(), Trouble> {
        let Migration { source, target, slots, .. } = migration;
        let enter = || {
            let inside = self.exclusion.enter(moment, [source.group, target.group]);
            inside.filter(|_| !source.held && !target.held).ok_or(Trouble::Stale)
        };
        let mut way = {
            let _inside = enter()?;
            Way::open(self, migration).await?
        };
        if migration.rules.paused {
            way.refuse_evicting_target().await?;
        }
        loop {
            let (mut walk, mut found) = (Walk::begin(&mut way.source).await?, 0);
            while !walk.is_over() {
                let _inside = enter()?;
                way.clean().await?;
                let page = walk.next(&mut way.source).await?;
                let Page { database, mut keys } = page.unwrap_or_default();
                keys.retain(|key| migration.has(key));
                found += keys.len();
                way.move_keys(database, keys).await?;
            }
            if found == 0 {
                let _inside = enter()?;
                way.clean().await?;
                self.advance_split(slots, SlotStep::Done, None).await?;
                let (slots, to) = (ranges(slots.keys().copied()), target.group);
                tracing::info!("slots {slots} have moved from group {} to {to}", source.group);
                return Ok(());
            }
        }
    }

    /// Proposes a step for slots, each with the epoch of its phase. The caller reads the result
    /// from the state.
    async fn advance_split(
        &self,
        slots: &BTreeMap<u32, u64>,
        step: SlotStep,
        reason: Option<&Reason>,
    ) -> Result<(), Lost> {
        for &phase_epoch in slots.values().collect::<BTreeSet<_>>() {
            let slots = slots.iter().filter(|(_, epoch)| **epoch == phase_epoch);
            self.advance(&slots.map(|(slot, _)| *slot).collect(), step, phase_epoch, reason)
                .await?;
        }
        Ok(())
    }

    /// Removes the keys that are needed only while slots migrate, because proxies do not hide them.
    /// A master that does not answer loses them when it is admitted.
    async fn forget_old_keys(&self) {
        let masters = |state: &pb::State| -> Vec<GroupMaster> {
            state.groups.values().filter_map(|group| plan::place(state, group, &[])).collect()
        };
        let forget = async |place: &GroupMaster| {
            let script = vec![(0, request(&["EVAL", FORGET_OLD_MOVES, "0"]))];
            self.open(place).await?.ask(script, CALL_MAX).await
        };
        let masters = self.member.read_stale(masters).await.unwrap_or_default();
        // A write after the order of a promotion would not reach the new master.
        join_all(masters.iter().filter(|place| !place.held).map(forget)).await;
    }
}
