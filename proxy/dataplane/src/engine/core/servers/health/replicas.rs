//! Masters that have fewer replicas than `write_acks` requires. They get no writes.

use super::report::Replicas;
use crate::engine::core::{Core, Flags};
use crate::topology::{Access, Slot, Topology, WriteAcks};

/// Whether a group has slots, and all of them are locked.
fn is_held(topology: &Topology, group: u32) -> bool {
    let is_own = |slot: &&Slot| slot.state.group().is_some_and(|it| topology.group(it).id == group);
    let mut own = topology.slots.iter().filter(is_own).peekable();
    own.peek().is_some() && own.all(|slot| slot.locked)
}

impl Core {
    /// Updates a master's health after it has reported its replicas.
    pub(super) fn note_replicas(&mut self, server: u16, replicas: Replicas) {
        let (topology, target) =
            (&self.routes.topology, &mut self.routes.servers[usize::from(server)]);
        let WriteAcks { replicas: wanted, timeout_us } = target.write_acks;
        let health = &mut target.health;
        // A replica that hangs stays on the master's list for a minute.
        let has_few = replicas.online < wanted || health.is_late && replicas.prompt < wanted;
        // A promotion holds the clients until the new master has its replicas.
        let has_few = has_few && !is_held(topology, target.group);
        health.is_late &= has_few;
        // A new master has no replicas for a moment.
        let since = health.lacking_since_us.unwrap_or(self.now_us);
        health.lacking_since_us = has_few.then_some(since);
        let lacks = has_few && self.now_us >= since + timeout_us;
        if health.lacks_replicas == lacks {
            return;
        }
        health.lacks_replicas = lacks;
        let (shard, master, has) = (self.shard, &target.address, replicas.prompt);
        match lacks {
            true => tracing::warn!(
                shard, %master, has, wanted,
                "a master has fewer replicas than write_acks requires: it gets no writes until it \
                 has enough"
            ),
            false => {
                tracing::info!(shard, %master, "a master has as many replicas as write_acks \
                                                requires again")
            }
        }
        self.mark_sessions();
    }

    /// Makes requests be checked before they are routed, while a master needs that.
    pub(crate) fn mark_sessions(&mut self) {
        let needs_checks = self.needs_checks();
        for (_, session) in self.sessions.iter_mut() {
            match needs_checks {
                true => session.flags.insert(Flags::NEEDS_CHECKS),
                false => session.flags.remove(Flags::NEEDS_CHECKS),
            }
        }
    }

    /// Whether requests for any master have to be checked before they are routed.
    pub(crate) fn needs_checks(&self) -> bool {
        self.routes.topology.rules.access != Access::ReadWrite
            || self.routes.servers.iter().any(|server| server.needs_checks())
    }
}
