//! Masters that may have been replaced without this proxy hearing of it.
//!
//! A proxy that is cut off from the metadata group cannot tell a partition from a group that is
//! down. Its masters can: a failover takes replicas away from the old master. So while the proxy is
//! cut off, a master that loses replicas counts as *isolated*, and `/healthz` fails.
//!
//! With `write_acks`, a failover leaves the old master fewer replicas than that, so only such a
//! master is isolated. Its reads are refused too, because they could miss acknowledged writes.

use crate::engine::Engine;
use crate::engine::servers::server::Server;

/// How long the loss of a replica is remembered, in microseconds. This is longer than the proxy
/// needs to notice that it is cut off. Otherwise a partition would pass for the usual state.
const REMEMBERED_US: u64 = 30_000_000;

/// The replicas of a master that do not hang.
#[derive(Debug, Default)]
pub(in crate::engine) struct Isolation {
    /// How many it usually has, and when it last had them; `None` until that is known.
    usual: Option<(u8, u64)>,
    is_isolated: bool,
}

impl Server {
    /// Whether it is a master whose data must not be read.
    pub(in crate::engine) fn may_be_stale(&self) -> bool {
        self.write_acks.replicas > 0 && self.health.isolation.is_isolated
    }
}

impl Engine {
    /// The proxy has been without its metadata group for longer than an election takes, or has it
    /// again.
    pub fn on_cut_off(&mut self, is_cut_off: bool) {
        self.is_cut_off = is_cut_off;
        for server in &mut self.routes.servers {
            server.health.isolation.is_isolated &= is_cut_off;
            server.health.look_us = 0;
        }
        self.mark_sessions();
        self.schedule_backends();
    }

    /// Judges a master that has reported `prompt` replicas that do not hang.
    pub(super) fn note_isolation(&mut self, server: u16, prompt: u8) {
        let (now_us, is_cut_off) = (self.now_us, self.is_cut_off);
        let target = &mut self.routes.servers[usize::from(server)];
        let mut groups = self.routes.topology.groups.iter();
        let has_others = groups.any(|group| group.master == target.address && group.has_replicas);
        let isolation = &mut target.health.isolation;
        let is_usual = match isolation.usual {
            Some((usual, at_us)) => {
                prompt >= usual || !is_cut_off && now_us >= at_us + REMEMBERED_US
            }
            // The proxy may have been started inside the partition.
            None => prompt > 0 || !is_cut_off && now_us >= REMEMBERED_US,
        };
        if is_usual {
            isolation.usual = Some((prompt, now_us));
        }
        let usual = isolation.usual.map_or(1, |(usual, _)| usual);
        let needed = match target.write_acks.replicas {
            0 => usual,
            acks => acks.min(usual.max(1)),
        };
        let is_isolated = is_cut_off && has_others && prompt < needed;
        if std::mem::replace(&mut isolation.is_isolated, is_isolated) == is_isolated {
            return;
        }
        let (shard, master) = (self.shard, &target.address);
        match is_isolated {
            true => tracing::warn!(
                shard, %master, has = prompt, needed,
                "a master has lost replicas while the metadata group is unreachable: it may have \
                 been replaced"
            ),
            false => tracing::info!(shard, %master, "a master has its replicas again"),
        }
        self.mark_sessions();
    }

    /// The addresses of the isolated masters.
    pub(in crate::engine) fn isolated_masters(&self) -> Vec<String> {
        let servers = self.routes.servers.iter();
        let isolated = servers.filter(|server| server.health.isolation.is_isolated);
        isolated.map(|server| server.address.to_string()).collect()
    }
}
