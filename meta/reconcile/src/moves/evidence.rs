//! The gate before old copies are deleted: evidence that the keys survive at their owner.
//!
//! 1. The owner's data includes the handover: its master is the process of the receipt, or
//!    continues that history. Otherwise it must have every key that is to be deleted, and not from
//!    a snapshot that may be older.
//! 2. The data survives the owner's master: a replica of its group has it, if there are any.
//! 3. It survives a power cut, if the old copies would: the master has saved since. So have its
//!    replicas, if it may follow one of them after a restart.
//!
//! Without evidence the copies stay, and `status` says why. `migration_durability=none` waives it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use codis_conventions::info::Replication;
use codis_problems::{Problem, Reason, problem, reason};
use codis_proto::meta::v1 as pb;
use codis_state::identity;
use futures_util::future::join_all;
use parking_lot::Mutex;

use super::link::{CALL_MAX, Link};
use super::names::shown;
use super::plan::{self, Durability, GroupMaster, Plan};
use super::trouble::Trouble;
use super::verdicts::{CopyVerdict, Safety};
use super::walk::{Page, Walk};
use super::{Member, Mover, Servers};
use codis_client::{Connection, Net, Request, Value};

/// Each takes a socket, and after a change of placement rules all groups ask each other at once.
const WITNESSES_AT_A_TIME: usize = 8;

/// Permission to delete a group's old copies. Only this module creates it.
#[derive(Debug)]
pub(super) struct Evidence {
    /// The slots that it covers, in ascending order.
    slots: Vec<u32>,
    /// The masters that have the keys, with their run ids.
    witnesses: Vec<(GroupMaster, String)>,
}

impl Evidence {
    pub(super) fn slots(&self) -> &[u32] {
        &self.slots
    }

    /// The request that deletes these keys, if there are any. Scans delete keys in no other way.
    #[allow(clippy::unused_self, reason = "the caller must have evidence")]
    pub(super) fn removal(&self, Page { database, keys }: Page) -> Option<(u32, Request)> {
        let unlink = std::iter::once(b"UNLINK".to_vec());
        (!keys.is_empty()).then(|| (database, unlink.chain(keys).collect()))
    }
}

/// What is known about the old copies at a group.
#[derive(Debug)]
pub(super) struct Findings {
    pub(super) evidence: Evidence,
    /// Some copies are not covered. There may be no obstacle: their owner may still be saving.
    pub(super) is_partial: bool,
    /// Why evidence is missing, and what to do.
    pub(super) obstacle: Option<Problem>,
    /// One for each owner.
    pub(super) verdicts: Vec<CopyVerdict>,
    /// Why the group with the old copies could not be asked.
    pub(super) silence: Option<Reason>,
}

/// What an inquiry at one owner has found.
enum Answer {
    /// The keys are safe at this master, which has this run id.
    Safe(GroupMaster, String),
    /// They will be safe soon. The reason says what is awaited.
    Soon(Reason),
    /// They may be lost. The reason says why, and what to do.
    Lost(Reason),
}

/// A group that serves keys of which another group has old copies.
struct Owner {
    group: u32,
    /// `None` for slots that are offline, and for a group without servers.
    place: Option<GroupMaster>,
    /// Empty for keys that were moved by placement rules.
    slots: Vec<u32>,
    receipts: Vec<pb::Receipt>,
}

impl Owner {
    /// Whether an old copy is of a key that the group serves.
    fn has(&self, plan: &Plan, database: u32, key: &[u8]) -> bool {
        match plan.past.as_ref().filter(|_| self.slots.is_empty()) {
            Some(past) => {
                past.has_left(plan.source.group, database, key)
                    && past.group_after(database, key) == self.group
            }
            None => self.slots.binary_search(&plan.placement.place(database, key).into()).is_ok(),
        }
    }

    /// What an operator can do if the old copies may be the only ones.
    fn remedy(&self, holder: &GroupMaster) -> Reason {
        if self.slots.is_empty() {
            return reason!(CopyByHand { server: holder.address });
        }
        let slots = codis_state::ranges(self.slots.clone());
        reason!(ServeOldCopies { group: holder.group, slots })
    }
}

/// A search for evidence at one run of an owner, which may take several attempts.
#[derive(Debug, Clone)]
struct Inquiry {
    /// The run ids of both masters and the owner's replication id, the order of the newest move,
    /// the slots and their receipts.
    subject: ([String; 3], u64, Vec<u32>, Vec<pb::Receipt>),
    began: Duration,
    /// The position of the owner then.
    position: pb::Receipt,
    /// The keys have been on the owner's disk, in this run or an earlier one.
    was_saved: bool,
    /// What the owner lacks, if its data may be older than the handover.
    missing: Option<Reason>,
}

/// The open inquiries, by the group with the old copies and their owner.
#[derive(Debug, Default)]
pub(super) struct Inquiries(Mutex<BTreeMap<(u32, u32), Inquiry>>);

impl Inquiries {
    /// The old copies at a group are gone, so that later ones need new evidence.
    pub(super) fn close(&self, holder: u32) {
        self.0.lock().retain(|(of, _), _| *of != holder);
    }
}

/// The receipt of a group's master for everything that it has received so far.
pub(super) async fn receipt<C: Connection>(
    link: &mut Link<C>,
    group: u32,
) -> Result<pb::Receipt, Trouble> {
    let info = link.info(&["replication"]).await?.replication;
    Ok(pb::Receipt {
        group,
        run_id: link.run_id.clone(),
        replication_id: info.id.unwrap_or_default(),
        offset: info.offset.ok_or_else(|| link.unlike_redis("INFO"))?,
    })
}

/// Whether the data of a master with this run id and INFO includes the moment of a receipt. A
/// promoted replica reports where it left its former history. So does a master that has loaded a
/// snapshot, since Redis 7.0.
fn includes(receipt: &pb::Receipt, run_id: &str, info: &Replication) -> bool {
    let is_id = |id: &Option<String>| id.as_ref() == Some(&receipt.replication_id);
    // The same process may have been a replica meanwhile. A new backlog also changes the id, but
    // leaves no former history.
    let is_unbroken = is_id(&info.id) || info.former_end.is_none();
    receipt.run_id == run_id && is_unbroken
        || is_id(&info.former_id) && info.former_end > Some(receipt.offset)
}

fn place(state: &pb::State, group: u32) -> Option<GroupMaster> {
    plan::place(state, state.groups.get(&group)?, &identity::twins(state))
}

fn owners_of_slots(state: &pb::State, slots: &[u32]) -> Vec<Owner> {
    let mut owners = BTreeMap::new();
    for number in slots {
        let slot = &state.slots[*number as usize];
        let owner = owners.entry(slot.group).or_insert_with(|| Owner {
            group: slot.group,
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

/// The groups that received keys when the rules changed. Without receipts, that may be any group
/// that had slots and still has servers.
fn owners_by_rules(state: &pb::State, holder: u32) -> Vec<Owner> {
    let Some(all) = &state.placement else { return Vec::new() };
    let owner =
        |group, receipts| Owner { group, place: place(state, group), slots: Vec::new(), receipts };
    let mut owners: Vec<Owner> =
        all.receipts.iter().map(|receipt| owner(receipt.group, vec![receipt.clone()])).collect();
    if owners.is_empty() {
        let groups: BTreeSet<u32> = all.groups.iter().copied().collect();
        let any = groups.into_iter().map(|group| owner(group, Vec::new()));
        owners.extend(any.filter(|owner| owner.place.is_some()));
    }
    owners.retain(|owner| owner.group != holder);
    owners
}

impl<M: Member, S: Servers, N: Net> Mover<'_, M, S, N> {
    /// Looks for evidence that the keys of `slots` may be deleted at `holder`.
    pub(super) async fn evidence_for_slots(
        &self,
        plan: &Plan,
        holder: &GroupMaster,
        slots: Vec<u32>,
    ) -> Result<Findings, Trouble> {
        let owners = self.member.read_stale(move |state| owners_of_slots(state, &slots)).await?;
        self.gather(plan, holder, owners).await
    }

    /// The same for the keys that earlier rules placed at the plan's group.
    pub(super) async fn evidence_for_rules(&self, plan: &Plan) -> Result<Findings, Trouble> {
        let holder = plan.source.group;
        let owners = self.member.read_stale(move |state| owners_by_rules(state, holder)).await?;
        self.gather(plan, &plan.source, owners).await
    }

    /// The evidence for keys of `holder` that their owner has got up to a time and a position.
    /// `None` while it is on its way.
    pub(super) async fn evidence_for_writes(
        &self,
        plan: &Plan,
        (old, holder): (&mut Link<N::Connection>, &GroupMaster),
        (new, owner): (&mut Link<N::Connection>, &GroupMaster),
        (since, position): (Duration, &pb::Receipt),
    ) -> Result<Option<Evidence>, Trouble> {
        if plan.rules.durability != Durability::None {
            self.settle_on_replicas(new, &plan.rules, owner).await?;
            let is_saved = !self.group_persists(old, holder.group).await?
                || self.is_saved_by_group(new, (since, position)).await?;
            if !is_saved || !self.is_on_own_replicas(new, owner, position).await? {
                return Ok(None);
            }
        }
        let witnesses = vec![(owner.clone(), new.run_id.clone())];
        Ok(Some(Evidence { slots: Vec::new(), witnesses }))
    }

    async fn gather(
        &self,
        plan: &Plan,
        holder: &GroupMaster,
        owners: Vec<Owner>,
    ) -> Result<Findings, Trouble> {
        let evidence = Evidence { slots: Vec::new(), witnesses: Vec::new() };
        let (obstacle, verdicts, silence) = (None, Vec::new(), None);
        let mut found = Findings { evidence, is_partial: false, obstacle, verdicts, silence };
        for owner in owners {
            let answer = match plan.rules.durability {
                Durability::None => None,
                _ => Some(self.inquire(plan, holder, &owner).await),
            };
            let (safety, obstacle) = match answer {
                None => (Some(Safety::Safe), None),
                Some(Ok(Answer::Safe(place, run_id))) => {
                    found.evidence.witnesses.push((place, run_id));
                    (Some(Safety::Safe), None)
                }
                Some(Ok(Answer::Soon(what))) => (Some(Safety::Pending(what)), None),
                Some(Ok(Answer::Lost(why))) => (Some(Safety::Lost(why.clone())), Some(why)),
                Some(Err(trouble @ (Trouble::Lost(_) | Trouble::Stale))) => return Err(trouble),
                Some(Err(trouble)) if trouble.server() == Some(&holder.address) => {
                    found.silence = Some(Reason::from(&trouble));
                    (None, Some(Reason::from(&trouble)))
                }
                Some(Err(trouble)) => {
                    (Some(Safety::Pending(Reason::from(&trouble))), Some(Reason::from(&trouble)))
                }
            };
            match safety {
                Some(Safety::Safe) => found.evidence.slots.extend(&owner.slots),
                _ => found.is_partial = true,
            }
            let keeps = |reason: Reason| problem!(OldCopiesKept { group: holder.group, reason });
            found.obstacle = found.obstacle.or(obstacle.map(keeps));
            let Owner { group: owner, slots, receipts, .. } = owner;
            found.verdicts.push(CopyVerdict { owner, slots, receipts, safety });
        }
        found.evidence.slots.sort_unstable();
        Ok(found)
    }

    /// Finds out whether the keys are safe at their owner.
    async fn inquire(
        &self,
        plan: &Plan,
        holder: &GroupMaster,
        owner: &Owner,
    ) -> Result<Answer, Trouble> {
        let Some(place) = &owner.place else {
            return Ok(Answer::Lost(match owner.group {
                0 => reason!(OwnerOffline {}),
                group => reason!(OwnerWithoutServers { group, remedy: owner.remedy(holder) }),
            }));
        };
        if place.held {
            return Ok(Answer::Soon(reason!(OwnerChanges { group: place.group })));
        }
        let (mut old, mut new) = (self.open(holder).await?, self.open(place).await?);
        old.refuse_same_server(&mut new).await?;
        let pair = (holder.group, place.group);
        let position = receipt(&mut new, place.group).await?;
        let runs = [old.run_id.clone(), new.run_id.clone(), position.replication_id.clone()];
        let subject = (runs, plan.order_last, owner.slots.clone(), owner.receipts.clone());
        let known = self.inquiries.0.lock().get(&pair).cloned();
        let inquiry = match known {
            Some(inquiry) if inquiry.subject == subject => inquiry,
            earlier => {
                let was_saved = earlier.is_some_and(|it| it.was_saved && it.subject.3 == subject.3);
                let info = new.info(&["replication", "persistence"]).await?;
                let may_be_stale = !was_saved && info.persistence.has_aof != Some(true);
                let missing = match owner
                    .receipts
                    .iter()
                    .all(|it| includes(it, &new.run_id, &info.replication))
                {
                    true => None,
                    false => {
                        self.find_missing(plan, owner, (&mut old, &mut new), may_be_stale).await?
                    }
                };
                let inquiry =
                    Inquiry { subject, began: self.net.now(), position, was_saved, missing };
                self.inquiries.0.lock().insert(pair, inquiry.clone());
                inquiry
            }
        };
        if let Some(reason) = inquiry.missing {
            let (server, remedy) = (&place.address, owner.remedy(holder));
            return Ok(Answer::Lost(reason!(OwnerLost { server, reason, remedy })));
        }
        if self.group_persists(&mut old, holder.group).await? {
            if !self.is_saved_by_group(&mut new, (inquiry.began, &inquiry.position)).await? {
                return Ok(Answer::Soon(reason!(OwnerSaves { server: place.address })));
            }
            self.inquiries.0.lock().entry(pair).and_modify(|inquiry| inquiry.was_saved = true);
        }
        self.settle_on_replicas(&mut new, &plan.rules, place).await?;
        if !self.is_on_own_replicas(&new, place, &inquiry.position).await? {
            return Ok(Answer::Soon(reason!(OwnerReplicates { group: place.group })));
        }
        Ok(Answer::Safe(place.clone(), new.run_id.clone()))
    }

    /// Names a key of the owner that `old` has and `new` lacks. A client may have deleted it. If
    /// `new` may have a snapshot from before the handover, a key that it has proves nothing.
    async fn find_missing(
        &self,
        plan: &Plan,
        owner: &Owner,
        (old, new): (&mut Link<N::Connection>, &mut Link<N::Connection>),
        may_be_stale: bool,
    ) -> Result<Option<Reason>, Trouble> {
        let (mut walk, mut has_keys) = (Walk::begin(old).await?, false);
        while let Some(Page { database, mut keys }) = walk.next(old).await? {
            keys.retain(|key| owner.has(plan, database, key));
            has_keys |= !keys.is_empty();
            let ask = keys.iter().map(|key| vec![b"EXISTS".to_vec(), key.clone()]).collect();
            let answers = new.all_well_in(database, ask, CALL_MAX).await?;
            if let Some(place) = answers.iter().position(|answer| *answer != Value::Integer(1)) {
                return Ok(Some(reason!(LacksKey { key: shown(&keys[place]), database })));
            }
            self.net.sleep(plan.rules.scan_pause()).await;
        }
        Ok((has_keys && may_be_stale).then(|| reason!(OlderValues {})))
    }

    /// Fails if a master that has given evidence is gone.
    pub(super) async fn recheck(&self, evidence: &Evidence) -> Result<(), Trouble> {
        let is_there = async |(place, run_id): &(GroupMaster, String)| {
            (self.open(place).await?.run_id == *run_id).then_some(()).ok_or(Trouble::Stale)
        };
        for some in evidence.witnesses.chunks(WITNESSES_AT_A_TIME) {
            join_all(some.iter().map(is_there)).await.into_iter().collect::<Result<(), _>>()?;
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
        let info = |id, offset| {
            Replication::parse(&format!("master_replid2:{id}\r\nsecond_repl_offset:{offset}\r\n"))
        };
        assert!(includes(&receipt, "run", &Replication::default()));
        assert!(!includes(&receipt, "run", &info("b", 900)), "it has copied another server since");
        assert!(includes(&receipt, "other", &info("a", 71)));
        for (id, offset) in [("a", 70), ("a", -1), ("b", 71)] {
            assert!(!includes(&receipt, "other", &info(id, offset)), "{id} {offset}");
        }
        assert!(!includes(&receipt, "other", &Replication::default()));
    }
}
