//! Injects faults into servers, and ends them.

use crate::ledger::Checked;
use crate::server::Stage;
use crate::world::{Event, World};

/// How long a master may be dead before it is replaced, in microseconds.
pub(crate) const FAILOVER_US_MAX: u64 = 2_000_000;

impl World {
    /// Kills or freezes the first master of a dataset, and plans its replacement.
    pub(crate) fn kill_master(&mut self, dataset: usize) {
        let server = self.servers.iter().position(|it| it.dataset == dataset).expect("a master");
        self.servers[server].faulty = true;
        if self.rng.u8(..3) == 0 {
            // It never continues with these connections, because it is fenced.
            (self.servers[server].frozen, self.servers[server].kills) = (true, true);
        } else {
            self.servers[server].down = true;
            for conn in 0..self.conns.len() {
                if self.conns[conn].server == server && self.conns[conn].stage == Stage::Open {
                    self.lose(conn);
                }
            }
        }
        let longest_us = [1_000, 100_000, FAILOVER_US_MAX][self.rng.usize(..3)];
        let takes_us = self.rng.u64(1..longest_us);
        if self.rng.bool() {
            let locked_us = self.rng.u64(..takes_us);
            self.at(self.now + locked_us, Event::Lock(dataset));
        }
        self.at(self.now + takes_us, Event::Promote(dataset));
    }

    pub(crate) fn fault(&mut self) {
        let server = self.rng.usize(..self.servers.len());
        let long = [5_000, 60_000, 600_000][self.rng.usize(..3)];
        let until = self.now + self.rng.u64(..long);
        let open: Vec<usize> = (0..self.conns.len())
            .filter(|conn| {
                self.conns[*conn].server == server && self.conns[*conn].stage == Stage::Open
            })
            .collect();
        self.servers[server].faulty = true;
        match self.rng.u8(..10) {
            _ if self.plan.fills => self.servers[server].full = true,
            0..3 => {
                if !open.is_empty() {
                    let conn = open[self.rng.usize(..open.len())];
                    self.lose(conn);
                }
            }
            3 | 4 => {
                self.servers[server].down = true;
                open.into_iter().for_each(|conn| self.lose(conn));
            }
            5 | 6 => {
                self.servers[server].frozen = true;
                self.servers[server].kills = self.rng.bool();
            }
            7 => self.servers[server].hangs = true,
            8 => {
                if self.rng.bool() {
                    self.servers[server].refuses = true;
                } else {
                    self.servers[server].full = true;
                }
            }
            _ => {
                // The server sends invalid data.
                if !open.is_empty() {
                    let conn = open[self.rng.usize(..open.len())];
                    self.conns[conn].output.push(b"?what\r\n");
                    self.wake_server_answering(conn);
                }
            }
        }
        self.at(until, Event::Recover(server));
    }

    /// Sometimes lets a relay reset the proxy's end of a connection with requests in transit. It
    /// delivers them later.
    pub(crate) fn fail_relay(&mut self, conn: usize) {
        let target = &mut self.conns[conn];
        let is_busy = target.stage == Stage::Open && !target.closing && target.to_server.len() > 0;
        if self.plan.relays && !self.healed && is_busy && self.rng.u8(..40) == 0 {
            target.held_until = self.now + self.rng.u64(..300_000);
            self.servers[target.server].faulty = true;
            self.server_lost(conn, "Connection reset by a relay");
        }
    }

    /// Closes a server's end of a connection. A part of its last data may have been sent.
    fn lose(&mut self, conn: usize) {
        let count = self.chunk(self.conns[conn].output.len());
        let words = self.conns[conn].output.pop(count);
        let target = &mut self.conns[conn];
        if self.rng.bool() {
            target.to_proxy.push(&words);
        } else {
            target.to_proxy.clear();
        }
        target.output.clear();
        target.replies.clear();
        target.to_server.clear();
        target.lost = true;
        self.waits.forget(conn);
        self.wake_server_reading(conn);
    }

    /// Acts like the group's leader if proxies do not acknowledge the newest topology: it writes a
    /// fence to the servers of a dataset, then kills those proxies' connections there.
    pub(crate) fn raise_fence(&mut self) {
        let dataset = self.rng.usize(..self.fences.len());
        let epoch = self.ledger.topologies.len() as u64 - 1;
        self.fences[dataset] = epoch;
        for server in self.servers.iter_mut().filter(|server| server.dataset == dataset) {
            server.faulty = true;
        }
        for conn in 0..self.conns.len() {
            let target = &self.conns[conn];
            if self.servers[target.server].dataset == dataset
                && self.nodes[target.node].settled < epoch
                && target.stage != Stage::Connecting
                && !target.lost
            {
                self.lose(conn);
            }
        }
    }

    pub(crate) fn recover(&mut self, server: usize) {
        let target = &mut self.servers[server];
        target.down = false;
        target.hangs = false;
        target.frozen = false;
        target.refuses = false;
        target.full = false;
        let kills = std::mem::take(&mut target.kills);
        for conn in 0..self.conns.len() {
            if self.conns[conn].server == server && !self.conns[conn].lost {
                if kills && self.conns[conn].stage == Stage::Open {
                    self.lose(conn);
                    continue;
                }
                self.wake_server(conn);
                self.wake_server_answering(conn);
            }
        }
    }

    /// Checks that a server that is silent while requests are waiting is abandoned in time.
    pub(crate) fn audit_silence(&mut self, node: usize) -> Checked {
        let settings = &self.plan.settings;
        let limit = settings.recv_timeout_us;
        if limit == 0 {
            return Ok(());
        }
        for conn in 0..self.conns.len() {
            let target = &self.conns[conn];
            if target.node != node || target.stage != Stage::Open || target.closing {
                continue;
            }
            let Some(waits) = self.nodes[node].engine.backend_waits_us(target.backend) else {
                continue;
            };
            let silent = u64::from(waits).min(self.now - target.quiet_since);
            if silent > limit + settings.connect_timeout_us + 10 * self.plan.delay_us {
                return Err(format!(
                    "backend {} has been silent for {silent} us, and a request waits",
                    target.backend
                ));
            }
        }
        Ok(())
    }
}
