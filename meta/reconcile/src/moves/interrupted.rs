//! Finds the copies of a move that a lost metadata group had begun.
//!
//! A restored state knows of no copies. But the mark of a copy names its source and its slots, and
//! stays until the handover. This module deletes nothing: it makes the copies leftovers.

use std::collections::BTreeMap;

use codis_client::{Net, Value, request};
use codis_conventions::reserved::MARK_KEY;
use codis_proto::meta::v1 as pb;
use codis_state::limits::SLOT_COUNT;
use codis_state::{identity, recovery};
use pb::command::Change;

use super::foreign_counts::SLOTS;
use super::link::CALL_MAX;
use super::plan::{self, GroupMaster};
use super::trouble::Trouble;
use super::walk::Walk;
use super::{Member, Mover, Servers};
use crate::leader::member::{IDLE_MAX, Lost};

/// The slots of a mark, each with its source. A mark that does not name them has none.
fn slots_of(source: &str, mark: &str) -> Option<Vec<(u32, u32)>> {
    let (source, mut slots) = (source.parse().ok()?, BTreeMap::new());
    for range in mark.strip_prefix(SLOTS)?.split(',').take(SLOT_COUNT) {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let last = last.parse().ok().filter(|last| (*last as usize) < SLOT_COUNT)?;
        slots.extend((first.parse::<u32>().ok()?..=last).map(|slot| (slot, source)));
    }
    Some(slots.into_iter().collect())
}

impl<M: Member, S: Servers, N: Net> Mover<'_, M, S, N> {
    /// The masters that this leader has yet to ask, once no slot is in doubt.
    pub(super) async fn unasked(&self) -> Result<Vec<GroupMaster>, Lost> {
        let masters = |state: &pb::State| {
            state.restored.as_ref().filter(|restored| restored.in_doubt.is_empty())?;
            let twins = identity::twins(state);
            let places = state.groups.values().filter_map(|it| plan::place(state, it, &twins));
            Some(Vec::from_iter(places))
        };
        let mut masters = self.member.read_stale(masters).await?.unwrap_or_default();
        masters.retain(|it| !it.held && self.asked.lock().get(&it.group) != Some(&it.address));
        Ok(masters)
    }

    /// Asks each of them, and pauses if one has to be asked again.
    pub(super) async fn find_interrupted(&self) -> Result<(), Lost> {
        let mut has_failed = false;
        for place in self.unasked().await? {
            match self.ask_for_copies(&place).await {
                Ok(()) => drop(self.asked.lock().insert(place.group, place.address)),
                Err(Trouble::Lost(lost)) => return Err(lost),
                Err(trouble) => {
                    tracing::debug!("cannot ask group {} for copies yet: {trouble}", place.group);
                    has_failed = true;
                }
            }
        }
        if has_failed {
            self.net.sleep(IDLE_MAX).await;
        }
        Ok(())
    }

    async fn ask_for_copies(&self, place: &GroupMaster) -> Result<(), Trouble> {
        let order_last = self.member.read_stale(|state| state.order_last).await?;
        let (group, mut link) = (place.group, self.open(place).await?);
        let databases = Walk::begin(&mut link).await?.left().into_iter();
        let questions = databases.map(|database| (database, request(&["HGETALL", MARK_KEY])));
        let mut marked = Vec::new();
        for marks in
            link.ask(questions.collect(), CALL_MAX).await?.into_iter().map(Value::into_texts)
        {
            let named =
                marks.as_chunks::<2>().0.iter().filter_map(|mark| slots_of(&mark[0], &mark[1]));
            marked.extend(named.flatten());
        }
        let unknown = move |state: &pb::State| {
            let is_unknown = |slot: &(u32, u32)| recovery::has_unknown_copies(state, group, *slot);
            BTreeMap::from_iter(marked.into_iter().filter(is_unknown))
        };
        let slots = self.member.read_stale(unknown).await?;
        if !slots.is_empty() {
            let change = Change::CopiesFound(pb::CopiesFound { group, slots, order_last });
            self.member.step(change, 0).await?.map_err(|_| Trouble::Stale)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mark_that_names_valid_slots_counts() {
        assert_eq!(slots_of("7", "slots 1-2,9"), Some(vec![(1, 7), (2, 7), (9, 7)]));
        for (source, mark) in [("7", "0"), ("x", "slots 1"), ("7", "slots 0-1024"), ("7", "slots ")]
        {
            assert_eq!(slots_of(source, mark), None, "{source} {mark}");
        }
    }
}
