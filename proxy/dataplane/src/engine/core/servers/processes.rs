//! Which process answers at an address, and whether a group has lost its master's process.
//!
//! A client of one Redis learns of a new process because its connection closes. A client of the
//! proxy keeps its connection, so whatever depends on the process has to be checked here:
//!
//! | What | Depends on | Sign of a change |
//! |---|---|---|
//! | a cursor of HSCAN, SSCAN or ZSCAN | its hash seed | [`Backend::process`] |
//! | a cursor of SCAN | the same | the topology, once it names the process |
//! | WAIT, WAITAOF | its writes | [`Written`] |
//!
//! Every handshake asks for the run id. A master's writes count as lost if its address has another
//! process, or if a failover has replaced it. A promotion or a move takes the writes along.
//!
//! [`Backend::process`]: crate::engine::core::Backend::process
//! [`Written`]: crate::engine::core::connections::written::Written

use crate::engine::core::connections::written::Groups;
use crate::engine::core::{Core, State};
use crate::ids::BackendId;
use crate::topology::{Address, Group, Process, Slot, Topology};
use ahash::AHashMap;
use std::collections::BTreeMap;

/// How long the topology may take to name a restarted master, in microseconds. The leader polls
/// each server every second.
const NAMED_WITHIN_US: u64 = 3_000_000;

/// The process of each master, and since when it is known.
#[derive(Debug, Default)]
pub(crate) struct Processes(AHashMap<Address, (Process, u64)>);

/// Whether a group may lack writes that it had in an earlier topology. Without a metadata group,
/// nothing says why a master has changed.
fn has_failed_over(old: &Group, new: &Group) -> bool {
    match (old.tenure.failover_epoch, new.tenure.failover_epoch) {
        (Some(old), Some(new)) => old != new,
        _ => old.master != new.master,
    }
}

/// The group that has a slot's keys.
fn owner<'a>(topology: &'a Topology, slot: &Slot) -> Option<&'a Group> {
    Some(topology.group(slot.state.group()?))
}

impl Core {
    /// Records the run id that a connection's handshake has found.
    pub(super) fn note_process(&mut self, backend: BackendId) {
        let target = &mut self.backends[backend];
        let found = Process::of(&target.handshake.greeted_run);
        target.process = found.or_else(|| Process::of(&target.address)).unwrap_or_default();
        self.tags.note(target.process);
        self.prune_tags();
        let target = &self.backends[backend];
        if target.replica || target.retired {
            return;
        }
        let (address, group) = (Address::clone(&target.address), target.group);
        let is_other = match found {
            Some(process) => self.replace_process(address, process),
            // A server that hides its run id may have restarted whenever a connection was lost.
            None => target.attempts > 0,
        };
        if is_other {
            self.lose_writes(Groups::from_iter([group]));
        }
    }

    fn prune_tags(&mut self) {
        let masters = self.processes.0.values().map(|(process, _)| *process);
        self.tags.prune(masters.chain(self.backends.iter().map(|(_, backend)| backend.process)));
    }

    /// Returns whether the master had another process.
    fn replace_process(&mut self, master: Address, process: Process) -> bool {
        self.tags.note(process);
        let known = self.processes.0.entry(master).or_insert((process, self.now_us));
        let is_other = known.0 != process;
        if is_other {
            *known = (process, self.now_us);
        }
        is_other
    }

    /// The process of a replica that becomes the master, if it has a connection.
    fn connected_to(&self, address: &Address) -> Option<Process> {
        let server = self.routes.servers.iter().find(|server| server.address == *address)?;
        let mut connections = server.shared().filter_map(|backend| self.backends.get(backend));
        Process::of(&connections.find(|it| it.state == State::Ready)?.handshake.greeted_run)
    }

    fn lose_writes(&mut self, groups: Groups) {
        if !groups.is_empty() {
            self.sessions.iter_mut().for_each(|(_, session)| session.written.lose(groups));
        }
    }

    /// Records what becomes of the sessions' writes in the next topology.
    pub(crate) fn follow_writes(&mut self, next: &Topology) {
        let old = std::sync::Arc::clone(&self.routes.topology);
        let mut lost = Groups::default();
        let mut moves: BTreeMap<u32, Groups> = BTreeMap::new();
        let is_placed_anew = old.placement != next.placement;
        for (before, after) in old.slots.iter().zip(&next.slots) {
            match (owner(&old, before), owner(next, after)) {
                (Some(from), _) if is_placed_anew => {
                    moves.insert(from.id, Groups::ALL);
                }
                (Some(from), Some(to)) if from.id != to.id => {
                    moves.entry(from.id).or_default().insert(to.id);
                }
                // Groups of a slots file may have no number.
                (Some(from), Some(to)) if from.id == 0 && from.master != to.master => {
                    lost.insert(from.id);
                }
                (Some(from), None) => lost.insert(from.id),
                _ => {}
            }
        }
        for (from, to) in moves {
            let from = Groups::from_iter([from]);
            self.sessions.iter_mut().for_each(|(_, session)| session.written.follow(from, to));
        }
        let known: AHashMap<u32, &Group> = old.groups.iter().map(|it| (it.id, it)).collect();
        let mut processes = std::mem::take(&mut self.processes.0);
        for group in &next.groups {
            let before = known.get(&group.id).filter(|_| group.id != 0);
            let process = processes.remove(&group.master);
            let process =
                process.or_else(|| Some((self.connected_to(&group.master)?, self.now_us)));
            self.processes.0.extend(process.map(|it| (Address::clone(&group.master), it)));
            // A handshake may have found a later process than the leader has.
            let is_news = before.is_none_or(|it| it.tenure.process != group.tenure.process);
            let named = group.tenure.process.filter(|_| is_news);
            if named.is_some_and(|it| self.replace_process(Address::clone(&group.master), it))
                || before.is_some_and(|before| has_failed_over(before, group))
            {
                lost.insert(group.id);
            }
        }
        self.lose_writes(lost);
        self.prune_tags();
    }

    /// Until when to wait for a topology that names the present process of every master. `None` if
    /// this one does, or if no such topology is to be expected.
    pub(crate) fn restart_unnamed_until(&self) -> Option<u64> {
        let until_us = |group: &Group| {
            let (process, since_us) = self.processes.0.get(&group.master)?;
            (*process != group.tenure.process?).then_some(since_us + NAMED_WITHIN_US)
        };
        let latest = self.routes.topology.groups.iter().filter_map(until_us).max();
        latest.filter(|until_us| self.now_us < *until_us)
    }
}
