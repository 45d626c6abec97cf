//! The gate before old copies are deleted: evidence that the keys survive at their owner.
//!
//! 1. The owner's data includes the handover: its master is the process of the slot's receipt, or
//!    continues that history. Otherwise it must have every key that is to be deleted.
//! 2. The data survives the owner's master: a replica confirms a write, if the group has any.
//! 3. It survives a power cut, if the old copies would: the master has saved since.
//!
//! Without evidence the copies stay, and `status` says why. `migration_durability=none` waives it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_state::identity;

use super::link::{CALL_MAX, Link, field};
use super::names::shown;
use super::plan::{self, Durability, Place, Plan};
use super::saves::{Disk, persists};
use super::trouble::Trouble;
use super::walk::{Page, Walk};
use super::{Member, Mover, Servers};
use crate::drive::redis::{Connection, Net, Value};

/// Permission to delete a group's old copies. Only this module creates it.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// The slots that it covers, in ascending order.
    slots: Vec<u32>,
    /// The masters that have the keys, with their run ids.
    witnesses: Vec<(Place, String)>,
}

impl Evidence {
    pub(super) fn slots(&self) -> &[u32] {
        &self.slots
    }
}

/// What is known about the old copies at a group.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) evidence: Evidence,
    /// Some copies are not covered. There may be no obstacle: their owner may still be saving.
    pub(super) is_partial: bool,
    /// Why evidence is missing, and what to do.
    pub(super) obstacle: Option<String>,
}

/// A group that serves keys of which another group has old copies.
struct Owner {
    /// `None` for slots that are offline.
    place: Option<Place>,
    /// Empty for keys that were moved by placement rules.
    slots: Vec<u32>,
    receipts: Vec<pb::Receipt>,
}

/// A search for evidence at one run of an owner, which may take several attempts.
#[derive(Debug, Clone)]
struct Inquiry {
    /// The run id, the order of the newest move, and the slots.
    subject: (String, u64, Vec<u32>),
    began: Duration,
    /// A key that the owner lacks, although its data may be older than the handover.
    missing: Option<String>,
}

/// The open inquiries, by the group with the old copies and their owner.
#[derive(Debug, Default)]
pub(super) struct Inquiries(Mutex<BTreeMap<(u32, u32), Inquiry>>);

impl Inquiries {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<(u32, u32), Inquiry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The old copies at a group are gone, so that later ones need new evidence.
    pub(super) fn close(&self, holder: u32) {
        self.lock().retain(|(of, _), _| *of != holder);
    }
}

/// The receipt of a group's master for everything that it has received so far.
pub(super) async fn receipt<C: Connection>(
    link: &mut Link<C>,
    group: u32,
) -> Result<pb::Receipt, Trouble> {
    let info = link.info(&["replication"]).await?;
    Ok(pb::Receipt {
        group,
        run_id: link.run_id.clone(),
        replication_id: field(&info, "master_replid").to_owned(),
        offset: field(&info, "master_repl_offset").parse().unwrap_or(0),
    })
}

/// Whether the data of a master with this run id and INFO includes the moment of a receipt. A
/// promoted replica reports where it left its former history. So does a master that has loaded a
/// snapshot, since Redis 7.0.
fn includes(receipt: &pb::Receipt, run_id: &str, info: &str) -> bool {
    let left_at = field(info, "second_repl_offset").parse::<u64>();
    receipt.run_id == run_id
        || (field(info, "master_replid2") == receipt.replication_id
            && left_at.is_ok_and(|offset| offset > receipt.offset))
}

fn place(state: &pb::State, group: u32) -> Option<Place> {
    plan::place(state, state.groups.get(&group)?, &identity::twins(state))
}

fn owners_of_slots(state: &pb::State, slots: &[u32]) -> Vec<Owner> {
    let mut owners = BTreeMap::new();
    for number in slots {
        let slot = &state.slots[*number as usize];
        let owner = owners.entry(slot.group).or_insert_with(|| Owner {
            place: place(state, slot.group),
            slots: Vec::new(),
            receipts: Vec::new(),
        });
        owner.slots.push(*number);
        let receipt = slot.receipt.clone();
        owner.receipts.extend(receipt.filter(|receipt| !owner.receipts.contains(receipt)));
    }
    owners.into_values().collect()
}

impl<M: Member, S: Servers, N: Net> Mover<'_, M, S, N> {
    /// Looks for evidence that the keys of `slots` may be deleted at `holder`.
    pub(super) async fn evidence_for_slots(
        &self,
        plan: &Plan,
        holder: &Place,
        slots: Vec<u32>,
    ) -> Result<Findings, Trouble> {
        let owners = self.member.peek(move |state| owners_of_slots(state, &slots)).await?;
        self.gather(plan, holder, owners).await
    }

    /// The same for the keys that earlier rules placed at the plan's group. They may have gone to
    /// any other group, unless an operator has removed its servers since.
    pub(super) async fn evidence_for_rules(
        &self,
        plan: &Plan,
        past: &plan::Change,
    ) -> Result<Findings, Trouble> {
        let mut groups: BTreeSet<u32> = past.groups.iter().copied().collect();
        groups.remove(&plan.source.group);
        let owner = |place| Owner { place: Some(place), slots: Vec::new(), receipts: Vec::new() };
        let owners = move |state: &pb::State| {
            groups.iter().filter_map(|group| place(state, *group)).map(owner).collect()
        };
        self.gather(plan, &plan.source, self.member.peek(owners).await?).await
    }

    async fn gather(
        &self,
        plan: &Plan,
        holder: &Place,
        owners: Vec<Owner>,
    ) -> Result<Findings, Trouble> {
        let mut found = Findings::default();
        for owner in owners {
            if plan.rules.durability == Durability::None {
                found.evidence.slots.extend(owner.slots);
                continue;
            }
            match self.inquire(plan, holder, &owner).await {
                Ok(Some(witness)) => {
                    found.evidence.slots.extend(owner.slots);
                    found.evidence.witnesses.push(witness);
                }
                Ok(None) => found.is_partial = true,
                Err(trouble @ (Trouble::Lost(_) | Trouble::Stale)) => return Err(trouble),
                Err(trouble) => {
                    found.is_partial = true;
                    found.obstacle.get_or_insert(format!(
                        "group {} keeps old copies of moved keys: {trouble}",
                        holder.group
                    ));
                }
            }
        }
        found.evidence.slots.sort_unstable();
        Ok(found)
    }

    /// Returns the owner's master with its run id if the keys are safe there, and `None` if they
    /// will be soon.
    async fn inquire(
        &self,
        plan: &Plan,
        holder: &Place,
        owner: &Owner,
    ) -> Result<Option<(Place, String)>, Trouble> {
        let Some(place) = &owner.place else {
            return Err(Trouble::Unfit("their slots are offline: assign them to a group".into()));
        };
        if place.held {
            return Ok(None);
        }
        let (mut old, mut new) = (self.open(holder).await?, self.open(place).await?);
        old.refuse_same_server(&mut new).await?;
        let pair = (holder.group, place.group);
        let subject = (new.run_id.clone(), plan.order_last, owner.slots.clone());
        let known = self.inquiries.lock().get(&pair).filter(|it| it.subject == subject).cloned();
        let inquiry = match known {
            Some(inquiry) => inquiry,
            None => {
                let info = new.info(&["replication"]).await?;
                let missing = match owner.receipts.iter().all(|it| includes(it, &new.run_id, &info))
                {
                    true => None,
                    false => self.find_missing(plan, &owner.slots, &mut old, &mut new).await?,
                };
                let inquiry = Inquiry { subject, began: self.net.now(), missing };
                self.inquiries.lock().insert(pair, inquiry.clone());
                inquiry
            }
        };
        if let Some(key) = inquiry.missing {
            return Err(new.unfit(&format!(
                "may have lost keys in a restart or failover since the move: it lacks {key}. To \
                 serve the old copies, take the slots offline and assign them to group {}. To \
                 delete them, set migration_durability=none. The slots are {}",
                holder.group,
                codis_state::ranges(owner.slots.clone())
            )));
        }
        if persists(&mut old).await? && self.save(&mut new, inquiry.began).await? != Disk::Saved {
            return Ok(None);
        }
        self.settle_on_replicas(&mut new, &plan.rules, place).await?;
        Ok(Some((place.clone(), new.run_id.clone())))
    }

    /// Names a key of the slots that `old` has and `new` lacks. A client may have deleted it.
    async fn find_missing(
        &self,
        plan: &Plan,
        slots: &[u32],
        old: &mut Link<N::Connection>,
        new: &mut Link<N::Connection>,
    ) -> Result<Option<String>, Trouble> {
        let mut walk = Walk::begin(old).await?;
        while let (_, Some(Page { database, mut keys })) = walk.next(old, Vec::new()).await? {
            keys.retain(|key| {
                slots.binary_search(&u32::from(plan.placement.place(database, key))).is_ok()
            });
            let ask = keys.iter().map(|key| vec![b"EXISTS".to_vec(), key.clone()]).collect();
            let answers = new.all_well_in(database, ask, CALL_MAX).await?;
            if let Some(place) = answers.iter().position(|answer| *answer != Value::Integer(1)) {
                return Ok(Some(format!("{} (db {database})", shown(&keys[place]))));
            }
            self.net.sleep(plan.rules.scan_pause()).await;
        }
        Ok(None)
    }

    /// Fails if a master that has given evidence is gone.
    pub(super) async fn recheck(&self, evidence: &Evidence) -> Result<(), Trouble> {
        for (place, run_id) in &evidence.witnesses {
            if self.open(place).await?.run_id != *run_id {
                return Err(Trouble::Stale);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_process_includes_a_handover_only_if_it_left_that_history_later() {
        let receipt =
            pb::Receipt { group: 2, run_id: "run".into(), replication_id: "a".into(), offset: 70 };
        let info = |id, offset| format!("master_replid2:{id}\r\nsecond_repl_offset:{offset}\r\n");
        assert!(includes(&receipt, "run", ""));
        assert!(includes(&receipt, "other", &info("a", 71)));
        for (id, offset) in [("a", 70), ("a", -1), ("b", 71)] {
            assert!(!includes(&receipt, "other", &info(id, offset)), "{id} {offset}");
        }
        assert!(!includes(&receipt, "other", ""));
    }
}
