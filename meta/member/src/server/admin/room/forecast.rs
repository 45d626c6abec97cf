//! Compares the bytes that a change would bring with the room on servers and on machines. The code
//! is pure.

use std::collections::BTreeMap;

use api::memory_plan::{Fill, Transfer};
use codis_conventions::text::bytes;
use codis_problems::{Code, Notes as _, Problem, Reason, problem};
use codis_proto::admin::v1 as api;
use codis_reconcile::moves::{Evicts, Memory};

use super::{Answers, Holder, Moves, Target};

/// The most that a server without keys uses.
const EMPTY_BYTES: u64 = 2 << 20;

/// What the moves mean for a target, with a note for the operator.
#[derive(Debug)]
pub(in crate::server) enum Capacity {
    Fits(Problem),
    /// It will evict keys, or too little is known.
    Warning(Problem),
    NoRoom(Problem),
}

/// What a change does to the memory of servers.
#[derive(Debug, Default)]
pub(in crate::server) struct Forecast {
    pub(in crate::server) verdicts: Vec<Capacity>,
    pub(in crate::server) memory: api::MemoryPlan,
    /// The groups for which no eviction is foreseen.
    pub(in crate::server) must_fit: Vec<u32>,
}

impl Capacity {
    /// The group that is foreseen to evict keys, if that is the verdict.
    fn evicting_group(&self) -> Option<u32> {
        let Self::Warning(problem) = self else { return None };
        let evicts =
            Code::RoomByEviction.is_of(problem) || Code::RoomByEvictionOfExpiring.is_of(problem);
        problem.subject.as_ref().filter(|_| evicts).map(|subject| subject.gid)
    }
}

impl Forecast {
    /// Whether the change needs consent to evictions.
    pub(in crate::server) fn evicts(&self) -> bool {
        self.verdicts.iter().any(|verdict| verdict.evicting_group().is_some())
    }

    /// Completes the reply to a check.
    pub(in crate::server) fn added_to(self, mut checked: api::MovesChecked) -> api::MovesChecked {
        checked.needs.extend(self.evicts().then_some(i32::from(api::Harm::Eviction)));
        for verdict in self.verdicts {
            match verdict {
                Capacity::Warning(problem) => checked.note(problem),
                Capacity::Fits(problem) => {
                    checked.room.push(problem.text.clone());
                    checked.capacity.push(problem);
                }
                Capacity::NoRoom(problem) => {
                    checked.no_room.push(problem.text.clone());
                    checked.capacity.push(problem);
                }
            }
        }
        api::MovesChecked { memory: Some(self.memory), ..checked }
    }
}

/// The bytes that a group gets, and whether its sources have keys with a time to live.
type Need = Result<(u64, bool), String>;

impl Answers {
    fn memory(&self, address: &str) -> Result<Memory, String> {
        self.memories.get(address).cloned().unwrap_or_else(|| Err("it has not answered".to_owned()))
    }

    /// The bytes of a group's keys in these slots.
    fn bytes(&self, group: u32, slots: &[usize]) -> Result<u64, String> {
        let weights = self.weights.get(&group).ok_or("its keys were not measured")?.as_ref()?;
        Ok(slots.iter().filter_map(|slot| weights.get(*slot)).map(|weight| weight.bytes).sum())
    }
}

impl Moves {
    fn of_master(&self, answers: &Answers, group: u32) -> Result<Memory, String> {
        let master = self.masters.get(&group).ok_or(format!("group {group} has no server"))?;
        let memory = answers.memory(master)?;
        let used_bytes = memory.used_bytes.map(|used| used.min(EMPTY_BYTES));
        let emptied = Memory { used_bytes, has_expiring: false, ..memory };
        Ok(if self.empty.contains(&group) { emptied } else { memory })
    }

    /// A server's memory when it has the present keys of its group. A server that joins uses as
    /// much as the master.
    fn of_holder(&self, answers: &Answers, group: u32, holder: &Holder) -> Result<Memory, String> {
        let own = answers.memory(&holder.address)?;
        if !holder.joins {
            return Ok(own);
        }
        let master = self.of_master(answers, group)?;
        Ok(Memory { used_bytes: master.used_bytes, has_expiring: master.has_expiring, ..own })
    }

    fn holders(&self, group: u32) -> &[Holder] {
        self.holders.get(&group).map_or(&[], Vec::as_slice)
    }

    /// Whether a server could take all data of the sources of its group.
    fn is_ample(&self, answers: &Answers, target: &Target, memory: &Memory) -> bool {
        let used = |source: &u32| self.of_master(answers, *source).ok()?.used_bytes;
        let needed: Option<u64> = target.coming.keys().map(used).sum();
        needed.zip(room_of(memory)).is_some_and(|(needed, room)| needed <= room)
    }

    /// The groups for which no verdict foresees an eviction. Others than the targets count too,
    /// because an amended plan may send them slots. Consent to any eviction covers full caches.
    pub(super) fn must_fit(&self, answers: &Answers, verdicts: &[Capacity]) -> Vec<u32> {
        let evicting = Vec::from_iter(verdicts.iter().filter_map(Capacity::evicting_group));
        let is_full = |it: Memory| it.can_evict() && it.without_eviction().room_bytes() == Some(0);
        let is_foreseen = |group: u32| {
            evicting.contains(&group)
                || !evicting.is_empty() && self.of_master(answers, group).is_ok_and(is_full)
        };
        self.holders.keys().copied().filter(|id| !is_foreseen(*id)).collect()
    }

    /// Whether no size of the keys could lead to [`Capacity::NoRoom`], or change a consent.
    pub(super) fn cannot_fail(&self, answers: &Answers) -> bool {
        self.targets.iter().all(|(id, target)| {
            let all =
                self.holders(*id).iter().filter_map(|it| self.of_holder(answers, *id, it).ok());
            all.into_iter().all(|it| self.is_ample(answers, target, &it))
        })
    }

    fn transferred(&self, answers: &Answers, source: u32, slots: &[usize]) -> Result<u64, String> {
        // A rare large key in the sample stands for many.
        let all = self.of_master(answers, source)?.used_bytes.unwrap_or(u64::MAX);
        Ok(answers.bytes(source, slots)?.min(all))
    }

    fn need(&self, answers: &Answers, group: u32) -> Need {
        let Some(target) = self.targets.get(&group) else { return Ok((0, false)) };
        let (mut needed, mut expiring) = (0, false);
        for (source, slots) in &target.coming {
            needed += self.transferred(answers, *source, slots)?;
            expiring |= self.of_master(answers, *source)?.has_expiring;
        }
        Ok((needed.saturating_sub(answers.bytes(group, &target.copies).unwrap_or(0)), expiring))
    }

    /// The verdict on the server of a target that is worst off. One without `maxmemory` that could
    /// take all data of its sources gets none, and neither does a replica that has never answered.
    fn verdict(
        &self,
        answers: &Answers,
        (group, target): (u32, &Target),
        need: &Need,
    ) -> Option<Capacity> {
        let verdicts = self.holders(group).iter().enumerate().filter_map(|(at, holder)| {
            let (server, memory) = (&holder.address, self.of_holder(answers, group, holder));
            let is_irrelevant = memory.as_ref().map_or(at > 0, |memory| {
                memory.max_bytes.is_none() && self.is_ample(answers, target, memory)
            });
            let judged = need.clone().and_then(|(needed, expiring)| {
                verdict((group, server), &memory?, (needed, expiring))
            });
            let unknown = |reason: String| {
                Capacity::Warning(problem!(RoomUnknown {
                    group,
                    server,
                    reason: Reason::quote(reason)
                }))
            };
            (!is_irrelevant).then(|| judged.unwrap_or_else(unknown))
        });
        verdicts.min_by_key(|verdict| match verdict {
            Capacity::NoRoom(_) => 0,
            Capacity::Warning(_) => 1,
            Capacity::Fits(_) => 2,
        })
    }

    pub(in crate::server) fn judge(&self, answers: &Answers) -> Forecast {
        let mut forecast = Forecast::default();
        let mut given = BTreeMap::<u32, Option<u64>>::new();
        for (to_gid, target) in &self.targets {
            for (from_gid, slots) in &target.coming {
                let bytes = self.transferred(answers, *from_gid, slots).ok();
                let sum = given.entry(*from_gid).or_insert(Some(0));
                *sum = sum.zip(bytes).map(|(sum, bytes)| sum + bytes);
                // Under new rules, every group may give to every other.
                if bytes > Some(0) || self.rules.is_none() {
                    let (from_gid, to_gid) = (*from_gid, *to_gid);
                    forecast.memory.transfers.push(Transfer { from_gid, to_gid, bytes });
                }
            }
        }
        let mut growth = BTreeMap::new();
        for gid in self.concerned() {
            let (need, given) =
                (self.need(answers, gid), given.get(&gid).copied().unwrap_or(Some(0)));
            let needed = need.as_ref().ok().map(|(needed, _)| *needed);
            if self.rules.is_some() && (needed, given) == (Some(0), Some(0)) {
                continue;
            }
            let target =
                self.targets.get(&gid).filter(|_| self.rules.is_none() || needed != Some(0));
            forecast.verdicts.extend(target.and_then(|it| self.verdict(answers, (gid, it), &need)));
            for holder @ Holder { address, zone, .. } in self.holders(gid) {
                let own = answers.memory(address).unwrap_or_default();
                let base = self.of_holder(answers, gid, holder).ok().and_then(|it| it.used_bytes);
                let peak = base.zip(needed).map(|(base, needed)| base + needed);
                let held = peak.map(|peak| peak.min(own.max_bytes.unwrap_or(u64::MAX)));
                growth.insert(
                    address.as_str(),
                    held.unwrap_or(0).saturating_sub(own.used_bytes.unwrap_or(0)),
                );
                forecast.memory.servers.push(Fill {
                    addr: address.clone(),
                    gid,
                    zone: zone.clone(),
                    limit_bytes: own.max_bytes.or(own.machine_bytes),
                    before_bytes: own.used_bytes,
                    after_bytes: peak.zip(given).map(|(peak, given)| peak.saturating_sub(given)),
                });
            }
        }
        forecast.must_fit = self.must_fit(answers, &forecast.verdicts);
        if !forecast.verdicts.iter().any(|it| matches!(it, Capacity::NoRoom(_))) {
            forecast.verdicts.extend(overfilled_machines(answers, &growth).map(Capacity::Warning));
        }
        forecast
    }
}

/// The machines whose servers, which grow by these bytes, need more together than there is. That is
/// only a warning, because several machines may be behind one address.
fn overfilled_machines<'a>(
    answers: &'a Answers,
    growth: &BTreeMap<&str, u64>,
) -> impl Iterator<Item = Problem> + use<'a> {
    let mut machines = BTreeMap::<&str, (Memory, u64)>::new();
    for (address, memory) in &answers.memories {
        let Ok(Memory { machine_bytes, used_bytes, .. }) = *memory else { continue };
        let (all, needed) = machines.entry(answers.machines.of(address)).or_default();
        all.machine_bytes = all.machine_bytes.max(machine_bytes);
        all.used_bytes = Some(all.used_bytes.unwrap_or(0) + used_bytes.unwrap_or(0));
        *needed += growth.get(address.as_str()).unwrap_or(&0);
    }
    machines.into_iter().filter_map(|(machine, (all, needed))| {
        let room = all.room_bytes().filter(|room| needed > *room)?;
        Some(problem!(MachineOverfilled { machine, needed: bytes(needed), room: bytes(room) }))
    })
}

/// The room of a server. A move stops before a cache is full, unless evictions are foreseen.
fn room_of(memory: &Memory) -> Option<u64> {
    memory.without_eviction().room_bytes()
}

fn verdict(
    (group, server): (u32, &str),
    memory: &Memory,
    (needed, expiring): (u64, bool),
) -> Result<Capacity, String> {
    let memory = Memory { has_expiring: memory.has_expiring || expiring, ..*memory };
    let room = room_of(&memory).ok_or("it does not report its memory in INFO")?;
    let (fits, needed, room) = (needed <= room, bytes(needed), bytes(room));
    Ok(if fits {
        Capacity::Fits(problem!(RoomEnough { group, server, needed, room }))
    } else if memory.can_evict() && memory.evicts == Evicts::Any {
        Capacity::Warning(problem!(RoomByEviction { group, server, needed, room }))
    } else if memory.can_evict() {
        Capacity::Warning(problem!(RoomByEvictionOfExpiring { group, server, needed, room }))
    } else if memory.max_bytes.is_some() {
        Capacity::NoRoom(problem!(NoRoomInMaxmemory { group, server, needed, room }))
    } else {
        Capacity::NoRoom(problem!(NoRoomInMachine { group, server, needed, room }))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_fits_is_what_the_copy_lets_a_cache_take() {
        let (max_bytes, used_bytes) = (Some(1000), Some(250));
        let memory = Memory { max_bytes, used_bytes, evicts: Evicts::Any, ..Memory::default() };
        let fits =
            |needed| matches!(verdict((2, "b:1"), &memory, (needed, false)), Ok(Capacity::Fits(_)));
        assert_eq!((fits(500), fits(501)), (true, false));
    }

    #[test]
    fn only_a_target_that_cannot_evict_enough_is_refused() {
        let of = |evicts, needed, expiring| {
            let (max_bytes, used_bytes) = (Some(1000), Some(250));
            let memory = Memory { max_bytes, used_bytes, evicts, ..Memory::default() };
            verdict((2, "b:1"), &memory, (needed, expiring)).expect("its memory is known")
        };
        let fits = "group 2 (b:1) gets about 500 B, and has room for 500 B";
        assert!(matches!(of(Evicts::Nothing, 500, true), Capacity::Fits(it) if it.text == fits));
        assert!(matches!(of(Evicts::Nothing, 501, true), Capacity::NoRoom(_)));
        assert!(matches!(of(Evicts::Expiring, 800, false), Capacity::NoRoom(_)));
        assert!(matches!(of(Evicts::Expiring, 800, true), Capacity::Warning(_)));
        assert!(matches!(of(Evicts::Any, 800, false), Capacity::Warning(_)));
        assert!(
            verdict((2, "b:1"), &Memory::default(), (0, false)).is_err(),
            "unknown is not enough"
        );
    }
}
