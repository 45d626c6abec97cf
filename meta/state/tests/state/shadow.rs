//! Determines which old proxy processes could still reach the keys of a slot.
//!
//! This model checks the central rule of slot moves and promotions independently: it looks only at
//! the servers, and uses neither the state's own bookkeeping nor its list of proxies. A process may
//! be using any topology that ever existed, and can use a server unless there is a newer fence on
//! it. When a barrier is passed, no such process may be able to reach a server that is about to
//! lose the slot's keys, receive them, or stop accepting requests for them.

use codis_proto::meta::v1 as pb;
use pb::command::Change;
use pb::{PlacementStep, PromoteStep, SlotKind, SlotStep};
use std::collections::BTreeMap;

/// By slot and server: the last topology in which proxies use the server for the slot.
type Uses = BTreeMap<(usize, String), u64>;

#[derive(Debug, Default)]
pub(crate) struct Shadow {
    /// By server: proxies with an older topology cannot use it.
    fences: BTreeMap<String, u64>,
    /// Where clients' commands are sent.
    commands: Uses,
}

impl Shadow {
    /// Records an accepted change that led to `topology`.
    pub(crate) fn accepted(&mut self, change: &Change, topology: &pb::Topology) {
        if let Change::FenceAdvance(fence) = change {
            for master in fence.masters.values() {
                let held = self.fences.entry(master.clone()).or_default();
                *held = fence.epoch.max(*held);
            }
        }
        if let Change::ServerSetAddress(pb::ServerSetAddress { address, new_address, .. }) = change
        {
            // It is the same server, with the same fence.
            let fence = self.fences.remove(address).unwrap_or(0);
            self.fences.insert(new_address.clone(), fence);
            let uses = std::mem::take(&mut self.commands).into_iter();
            let name =
                |server: String| if server == *address { new_address.clone() } else { server };
            let others = uses.filter(|((_, server), _)| server != new_address || server == address);
            self.commands =
                others.map(|((slot, server), epoch)| ((slot, name(server)), epoch)).collect();
        }
        if let Change::GroupFailover(failover) = change {
            // The old master has failed. When it is back, it refuses writes, and its data is
            // replaced.
            let group = topology.groups.iter().find(|group| group.id == failover.group);
            let old = group.map_or("", |group| &group.master);
            self.commands.retain(|(_, server), _| server != old);
        }
        let master = |id: u32| {
            let group = topology.groups.iter().find(|group| group.id == id);
            group.expect("slots are on groups that are there").master.clone()
        };
        for (number, slot) in topology.slots.iter().enumerate().take(super::random::SLOTS as usize)
        {
            match slot.kind() {
                _ if slot.locked => {}
                SlotKind::Preparing | SlotKind::Placing | SlotKind::Migrating => {}
                SlotKind::Stable => {
                    self.commands.insert((number, master(slot.to)), topology.epoch);
                }
                // The operator has accepted the loss of later writes to an offline slot.
                SlotKind::Offline => {
                    self.commands.retain(|(one, _), _| *one != number);
                }
            }
        }
    }

    /// Whether an old process could still use the server for the slot.
    fn is_open(&self, uses: &Uses, slot: usize, server: &str) -> bool {
        let fence = self.fences.get(server).copied().unwrap_or(0);
        uses.get(&(slot, server.to_owned())).is_some_and(|last| fence <= *last)
    }

    /// What an old process could still do after this change, if the change passed a barrier.
    pub(crate) fn danger(&self, change: &Change, data: &pb::State) -> Option<String> {
        let master = |id: &u32| data.groups[id].servers[0].address.clone();
        match change {
            Change::SlotActionAdvance(advance) if advance.step() == SlotStep::Done => {
                advance.slots.iter().find_map(|slot| {
                    let slot = *slot as usize;
                    let all = self.commands.keys().filter(|(one, _)| *one == slot);
                    let mut written = all.map(|(_, server)| server);
                    let open = written.find(|server| self.is_open(&self.commands, slot, server));
                    open.map(|server| format!("slot {slot} at {server}"))
                })
            }
            Change::GroupPromoteAdvance(advance) if advance.step() == PromoteStep::Prepared => {
                let old = master(&advance.group);
                let mut slots = 0..super::random::SLOTS as usize;
                let found = slots.find(|slot| self.is_open(&self.commands, *slot, &old));
                found.map(|slot| format!("slot {slot} while {old} is replaced"))
            }
            // The new rules may place any key elsewhere.
            Change::PlacementAdvance(advance) if advance.step() == PlacementStep::Done => {
                let mut written = self.commands.keys();
                let open =
                    written.find(|(slot, server)| self.is_open(&self.commands, *slot, server));
                open.map(|(slot, server)| format!("slot {slot} at {server} while rules change"))
            }
            _ => None,
        }
    }
}
