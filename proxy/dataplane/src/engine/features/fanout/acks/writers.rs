//! The part of the lines that only [held writes](super::super::writes) need: which line confirms
//! them, and when it begins.

use super::super::outside::Check;
use super::super::{FanOuts, early};
use super::{Acks, Line, Waiting, Who, master_at};
use crate::engine::core::servers::server::WAITERS;
use crate::engine::core::{Backend, Core};
use crate::ids::BackendId;
use crate::topology::Address;
use std::sync::Arc;

/// Rounds that take longer than this overlap, in microseconds.
const QUICK_US: u64 = 1000;

impl Line {
    fn has_writes_for(&self, round: u64) -> bool {
        self.waiting.iter().any(|it| it.who == Who::Writes && it.round == round)
    }

    /// Handles the number of replicas that the master of `waiter` has counted for a round.
    pub(super) fn on_counted(
        &self,
        core: &mut Core,
        waiter: BackendId,
        check: Option<&Check>,
        replicas: i64,
    ) {
        let Backend { server, process, .. } = core.backends[waiter];
        for writer in &self.writers {
            // A connection to a machine that has restarted may seem to work.
            let is_outdated = |it: &Backend| it.process != process && !it.unconfirmed.is_empty();
            if core.backends.get(*writer).is_some_and(is_outdated) {
                core.fail_backend(*writer, "its server has restarted meanwhile");
            }
        }
        // Writes in flight may have run after this proxy has acknowledged another in-sync set.
        let master = core.routes.servers.get_mut(usize::from(server));
        let Some(master) = master.filter(|it| check.is_some_and(|check| check.is_current(it)))
        else {
            return;
        };
        master.health.confirms_quickly = core.now_us - self.since_us <= QUICK_US;
        if let Some(offset) = self.offset {
            early::on_confirmed(core, waiter, replicas - self.outside, offset);
        }
    }
}

impl FanOuts {
    /// Makes the replies of a connection wait until replicas have everything that its master has
    /// written up to now. Returns the round that will confirm it.
    pub(crate) fn expect_acks(&mut self, core: &Core, backend: BackendId) -> u64 {
        let round = self.rounds + 1;
        let source = &core.backends[backend];
        if source.unconfirmed.back().is_some_and(|last| last.round == round) {
            return round;
        }
        // If an early round confirms them, they need no other one. So they wait in its line. Else
        // they take the line that asks next already, or the one that is free first.
        let is_probed = source.probes.in_flight > 0;
        let index = self.best_line(
            core,
            source,
            |line| {
                let is_covered = is_probed && (line.runs_early || line.is_early);
                (
                    !is_covered,
                    !is_covered && !line.has_writes_for(round),
                    line.asked.is_some() != is_covered,
                    line.until_us,
                )
            },
            (true, true, false, 0),
        );
        self.add_writer(core, index, backend, 0);
        round
    }

    /// Asks for a round that may confirm the writes in flight on a connection. Returns false if no
    /// line is free.
    pub(crate) fn expect_early(&mut self, core: &Core, backend: BackendId) -> bool {
        let (source, round) = (&core.backends[backend], self.rounds + 1);
        let rank = |line: &Line| (line.asked.is_some(), !line.has_writes_for(round));
        let index = self.best_line(core, source, rank, (false, true));
        if self.lines[index as usize].asked.is_some() {
            return false;
        }
        self.lines[index as usize].is_early = true;
        // Over a distance, one connection may be a little faster than another.
        let round_trip_us = u64::from(source.round_trip_us);
        let begins_us = if round_trip_us > QUICK_US { core.now_us + round_trip_us / 16 } else { 0 };
        self.add_writer(core, index, backend, begins_us);
        true
    }

    /// The line to a connection's master with the lowest rank. `unused` is that of a new one.
    fn best_line<Rank: Ord + Copy>(
        &mut self,
        core: &Core,
        source: &Backend,
        rank: impl Fn(&Line) -> Rank,
        unused: Rank,
    ) -> u32 {
        let mut ranks = [unused; WAITERS];
        for (_, line) in self.lines.iter().filter(|(_, line)| line.address == source.address) {
            ranks[line.place] = rank(line);
        }
        let master = core.routes.servers.get(usize::from(source.server));
        let places = if master.is_some_and(|it| it.health.confirms_quickly) { 1 } else { WAITERS };
        self.line_at(&source.address, (0..places).min_by_key(|place| ranks[*place]).unwrap_or(0))
    }

    /// Makes the writes of a connection wait for the next round of a line.
    fn add_writer(&mut self, core: &Core, index: u32, backend: BackendId, begins_us: u64) {
        let (line, round) = (&mut self.lines[index as usize], self.rounds + 1);
        if !line.writers.contains(&backend) {
            line.writers.push(backend);
        }
        if !line.has_writes_for(round) {
            let acks = core.backends[backend].write_acks;
            let wants = Acks { local: None, replicas: acks.replicas.into() };
            let due_us = Some(core.now_us + acks.timeout_us);
            line.waiting.push(Waiting { who: Who::Writes, wants, due_us, round });
            self.ask_later(index, begins_us);
        }
    }

    /// Applies a topology in which masters need fewer replicas to the writes that are held back.
    pub(crate) fn lower_acks(&mut self, core: &mut Core) {
        let mut confirmed = Vec::new();
        for (index, line) in self.lines.iter_mut() {
            let Some(master) = master_at(core, &line.address) else { continue };
            let needed = i64::from(master.write_acks.replicas);
            for waiting in line.waiting.iter_mut().filter(|it| it.who == Who::Writes) {
                waiting.wants.replicas = waiting.wants.replicas.min(needed);
                confirmed.extend((needed == 0).then_some(index as u32));
            }
        }
        for index in confirmed {
            self.end_writes(core, index, u64::MAX, &Ok(()));
        }
    }
}

/// The address that the master of a retired connection has now, if it is still the same process.
pub(super) fn new_address(core: &Core, writer: BackendId) -> Option<Address> {
    let source = core.backends.get(writer).filter(|source| source.retired)?;
    let group = core.routes.topology.groups.iter().find(|group| group.id == source.group)?;
    (group.tenure.process == Some(source.process)).then(|| Arc::clone(&group.master))
}
