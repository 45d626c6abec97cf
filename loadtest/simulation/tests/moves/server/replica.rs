//! WAIT: a model server's replica, which lags.

use crate::plan::Bug;
use crate::world::{Event, World};
use codis_simulation::commands::number;
use codis_simulation::reply::{Reply, Request};

/// The maximum lag of a replica, in microseconds.
const LAG_US_MAX: u64 = 30_000;

impl World {
    /// WAIT: the replica catches up after a while, or the timeout expires first.
    pub(super) fn wait_for_replica(
        &mut self,
        server: usize,
        wire: usize,
        args: &Request,
    ) -> Option<Reply> {
        let patience_us = 1000 * number(&args[2]).unwrap_or(0) as u64;
        // Occasionally longer than any timeout.
        let slow = self.servers_may_fail() && self.rng.u8(..8) == 0;
        let lag = self.rng.u64(..LAG_US_MAX) * if slow { 20 } else { 1 };
        let has_replica = self.servers[server].replica.is_some();
        let lag = lag + self.servers[server].replica_back_us.saturating_sub(self.now);
        let follows = has_replica && lag < patience_us;
        let run = self.servers[server].runs;
        self.wires[wire].client.waits = true;
        let due = self.now + if follows { lag } else { patience_us };
        self.at(due, Event::Waited { server, run, wire, follows });
        None
    }

    pub(crate) fn waited(&mut self, server: usize, run: u64, wire: usize, follows: bool) {
        let target = &mut self.servers[server];
        if target.runs != run || !self.wires[wire].client.waits {
            return;
        }
        if target.frozen {
            let later = self.now + 1_000;
            return self.at(later, Event::Waited { server, run, wire, follows });
        }
        self.wires[wire].client.waits = false;
        let follows = follows && target.replica.is_some();
        if follows && self.plan.bug != Bug::ReplicaFaked {
            target.replica = Some(target.image());
        }
        self.answer(wire, &Reply::Int(i64::from(follows)));
        self.wake_server(server);
    }
}
