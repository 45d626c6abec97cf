//! Masters that may have been replaced without this proxy hearing of it.
//!
//! A proxy that is cut off from the metadata group cannot tell a partition from a group that is
//! down. Its masters can: a failover takes replicas away from the old master. So while the proxy is
//! cut off, a master that loses replicas counts as *isolated*. The control thread then
//! checks what has become of these replicas, and decides whether `/healthz` fails.
//!
//! With `write_acks`, a failover leaves the old master fewer replicas than that, so only such a
//! master is isolated. Its reads are refused too, because they could miss acknowledged writes.

use super::report::{Replicas, id, is_prompt};
use crate::engine::core::{Core, Event, Server};
use crate::slots::SLOT_COUNT;
use crate::stats::{IsolatedMaster, LostReplica};
use codis_conventions::info::{ListedReplica, Replication};

/// How long the loss of a replica is remembered, in microseconds. This is longer than the proxy
/// needs to notice that it is cut off. Otherwise a partition would pass for the usual state.
const REMEMBERED_US: u64 = 30_000_000;

/// How many replicas of a master are remembered by their addresses.
const KNOWN_MAX: usize = 32;

/// The replicas of a master that do not hang.
#[derive(Debug, Default)]
pub(crate) struct Isolation {
    /// How many it usually has, and when it last had them or was first seen as a master.
    usual: (u8, u64),
    /// How many it has now.
    prompt: u8,
    /// Its present and recent replicas as it last listed them, and when that was.
    known: Vec<(ListedReplica, u64)>,
    /// When it last reported them.
    reported_us: u64,
    /// `None` before its first report.
    replication_id: Option<Box<str>>,
    is_isolated: bool,
}

impl Isolation {
    /// Records the replicas in a report. With `forgets`, it drops those that are long gone.
    fn note(&mut self, report: &Replication, now_us: u64, forgets: bool) {
        self.known.retain(|(old, listed_us)| {
            let is_same = |new: &ListedReplica| (&new.host, &new.port) == (&old.host, &old.port);
            !(report.online_replicas().any(is_same)
                || forgets && now_us >= listed_us + REMEMBERED_US)
        });
        self.known.splice(..0, report.online_replicas().map(|replica| (replica.clone(), now_us)));
        self.known.truncate(KNOWN_MAX);
        (self.prompt, self.reported_us) = (Replicas::of(report).prompt, now_us);
        // The replicas of a new master may still be connecting, or the proxy may have been started
        // inside the partition.
        if self.replication_id.as_deref() != Some(id(report)) {
            self.replication_id = Some(id(report).into());
            self.usual = (self.usual.0.max(1), now_us);
        }
    }

    /// The replicas that the master at this address has lost; empty unless all of them are known.
    fn lost(&self, master: &str) -> Vec<LostReplica> {
        let lost = self
            .known
            .iter()
            .filter(|(replica, listed_us)| !is_prompt(replica) || *listed_us < self.reported_us);
        let lost = lost.map(|(replica, _)| LostReplica {
            address: address_of(replica, master),
            has_hung: !is_prompt(replica),
        });
        let lost: Vec<LostReplica> = lost.collect();
        let missing = self.usual.0.saturating_sub(self.prompt);
        if lost.len() < usize::from(missing) { Vec::new() } else { lost }
    }
}

/// Where a replica listens. One that connects from the master's own machine is on that machine.
fn address_of(ListedReplica { host, port, .. }: &ListedReplica, master: &str) -> String {
    match master.rsplit_once(':') {
        Some((machine, _)) if matches!(&**host, "127.0.0.1" | "::1") => format!("{machine}:{port}"),
        _ => codis_service::address::join(host, port),
    }
}

impl Server {
    /// Whether it is a master whose data must not be read.
    pub(crate) fn may_be_stale(&self) -> bool {
        self.write_acks.replicas > 0 && self.health.isolation.is_isolated
    }
}

impl Core {
    pub(crate) fn on_cut_off(&mut self, is_cut_off: bool) {
        self.is_cut_off = is_cut_off;
        for server in &mut self.routes.servers {
            server.health.isolation.is_isolated &= is_cut_off;
            server.health.check_us = 0;
        }
        self.mark_sessions();
        self.schedule_backends();
        self.wake_parked();
    }

    /// Judges a master that has reported its replicas.
    pub(super) fn note_isolation(&mut self, server: u16, report: &Replication) {
        let (now_us, is_cut_off, prompt) =
            (self.now_us, self.is_cut_off, Replicas::of(report).prompt);
        let target = &mut self.routes.servers[usize::from(server)];
        let mut groups = self.routes.topology.groups.iter();
        let has_others = groups.any(|group| group.master == target.address && group.has_replicas);
        let isolation = &mut target.health.isolation;
        // With `write_acks`, a master without replicas is isolated however long ago it lost them.
        isolation.note(report, now_us, !is_cut_off && prompt > 0);
        let (usual, at_us) = isolation.usual;
        if prompt >= usual || !is_cut_off && now_us >= at_us + REMEMBERED_US {
            isolation.usual = (prompt, now_us);
        }
        let usual = isolation.usual.0;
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
        if target.may_be_stale() {
            // What clients have cached from it may be out of date.
            let is_its = |slot: &u16| self.routes.master_of(*slot) == Ok(server);
            self.emit(Event::SlotsLeft((0..SLOT_COUNT as u16).filter(is_its).collect()));
        }
        self.mark_sessions();
    }

    /// The isolated masters.
    pub(crate) fn isolated_masters(&self) -> Vec<IsolatedMaster> {
        let servers = self.routes.servers.iter();
        let isolated = servers.filter(|server| server.health.isolation.is_isolated);
        let describe = |Server { address, health, .. }: &Server| IsolatedMaster {
            address: address.to_string(),
            replication_id: health.isolation.replication_id.as_deref().unwrap_or_default().into(),
            lost: health.isolation.lost(address),
        };
        isolated.map(describe).collect()
    }
}
