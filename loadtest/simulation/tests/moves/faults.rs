//! Injects faults, and ends them.

use crate::plan::{Bug, Trouble};
use crate::server::{Run, Server};
use crate::world::{Event, World};
use codis_conventions::fence::{Fence, secret_of};
use codis_conventions::reserved::FENCE_KEY;
use codis_proto::meta::v1 as pb;
use codis_simulation::data::Value;
use pb::command::Change;

/// The durations of freezes and outages, in microseconds: one shorter than all timeouts, one in
/// between, and one longer.
const PAUSES_US: [u64; 3] = [10_000, 300_000, 1_500_000];

/// In this many of 16 elections, the old leader is frozen for a while.
const FROZEN_LEADERS: u8 = 6;

/// The value of a fence on servers with this password.
pub(crate) fn fence_value(epoch: u64, password: &str) -> String {
    Fence { epoch, run: "", group: 0 }.sealed(FENCE_KEY, &secret_of(password))
}

impl World {
    pub(crate) fn faults_may_happen(&self) -> bool {
        self.plan.trouble != Trouble::None && !self.healed
    }

    /// Whether servers may currently behave abnormally.
    pub(crate) fn servers_may_fail(&self) -> bool {
        self.faults_may_happen() && self.plan.trouble != Trouble::Proxies
    }

    pub(crate) fn fault(&mut self) {
        if self.healed {
            return;
        }
        let server = self.rng.usize(..self.servers.len());
        let pause = PAUSES_US[self.rng.usize(..3)];
        let pause = self.rng.u64(..pause);
        match (self.plan.trouble, self.rng.u8(..16)) {
            (Trouble::None, _) => {}
            (Trouble::Network, _) => self.stall_some(server, pause),
            (Trouble::Losses, 0..5) => self.lose_data(server, pause),
            (Trouble::Proxies, 0..7) | (_, 0..2) => {
                let proxy = self.rng.usize(..self.proxies.len());
                self.freeze_proxy(proxy, pause);
            }
            (Trouble::Proxies, _) | (_, 2) => {
                let proxy = self.rng.usize(..self.proxies.len());
                self.tell(|| format!("proxy {proxy} is killed"));
                self.kill_proxy(proxy);
                self.at(self.now + pause, Event::StartProxy(proxy));
            }
            (_, 3..6) => {
                let run = self.servers[server].runs;
                self.tell(|| format!("server {server} freezes for {pause}"));
                self.servers[server].frozen = true;
                self.at(self.now + pause, Event::ThawServer { server, run });
            }
            (_, 6) => self.crash_or_fail_over(server, pause),
            (_, 7) if self.plan.replicas && self.rng.bool() => {
                self.tell(|| format!("the replica of server {server} is offline for {pause}"));
                self.servers[server].replica_back_us = self.now + pause;
            }
            (_, 7) => {
                self.tell(|| format!("server {server} is full"));
                self.servers[server].full = true;
                self.at(self.now + pause, Event::Relieve(server));
            }
            (_, 8..11) => self.cut_some(server),
            (_, 11 | 12) => self.stall_some(server, pause),
            _ => self.depose(pause),
        }
    }

    fn freeze_proxy(&mut self, proxy: usize, pause: u64) {
        self.tell(|| format!("proxy {proxy} freezes for {pause}"));
        if self.proxies[proxy].alive {
            self.proxies[proxy].frozen = true;
            let life = self.proxies[proxy].life;
            self.at(self.now + pause, Event::ThawProxy { proxy, life });
        }
    }

    pub(crate) fn thaw_proxy(&mut self, proxy: usize, life: u64) {
        let target = &mut self.proxies[proxy];
        if target.life == life && target.frozen {
            target.frozen = false;
            target.thawed_us = self.now;
        }
    }

    pub(crate) fn thaw_server(&mut self, server: usize, run: u64) {
        if self.servers[server].runs != run || !self.servers[server].frozen {
            return;
        }
        self.tell(|| format!("server {server} goes on"));
        self.servers[server].frozen = false;
        self.wake_server(server);
    }

    /// Crashes a server's process. The next one has all its data.
    pub(crate) fn crash(&mut self, server: usize, pause: u64) {
        self.tell(|| format!("server {server} crashes for {pause}"));
        for wire in 0..self.wires.len() {
            if self.wires[wire].server == server && !self.wires[wire].killed {
                self.kill(wire);
            }
        }
        let target = &mut self.servers[server];
        target.run = Run::default();
        target.runs += 1;
        target.frozen = false;
        target.down = true;
        self.at(self.now + pause, Event::StartServer(server));
    }

    /// The same, but sometimes the replica has all its data and replaces it.
    pub(crate) fn crash_or_fail_over(&mut self, server: usize, pause: u64) {
        if !self.plan.replicas || self.rng.bool() {
            return self.crash(server, pause);
        }
        let Server { group, spare: target, .. } = &self.servers[server];
        let failover =
            pb::GroupFailover { group: *group, target: target.clone(), ..Default::default() };
        let outcome = self.apply(Change::GroupFailover(failover), 0);
        if !matches!(outcome.result, Some(pb::outcome::Result::Accepted(_))) {
            // The previous failover of this group is not over.
            return self.crash(server, pause);
        }
        let history = self.servers[server].history();
        self.crash(server, 0);
        let target = &mut self.servers[server];
        target.run.former = Some(history);
        std::mem::swap(&mut target.address, &mut target.spare);
        if self.plan.bug == Bug::OlderReplica
            && let Some(older) = &target.replica
        {
            target.data = older.clone();
        }
        let epoch = self.group.lock().state.epoch();
        self.at(self.now + pause, Event::Promote { server, epoch });
    }

    /// Ends a failover. The steps in between are simulated in `codis-meta`.
    pub(crate) fn promote(&mut self, server: usize, epoch: u64) {
        let group = self.servers[server].group;
        let advance = |step: pb::PromoteStep| {
            let step = step.into();
            Change::GroupPromoteAdvance(pb::GroupPromoteAdvance {
                group,
                epoch,
                step,
                ..Default::default()
            })
        };
        self.must_apply(advance(pb::PromoteStep::Prepared));
        let fence = (0, FENCE_KEY.as_bytes().to_vec());
        let newest = fence_value(self.group.lock().state.epoch(), &self.plan.settings.product_auth);
        self.servers[server].data.put(fence, Value::Text(newest.into_bytes()), None);
        self.must_apply(advance(pb::PromoteStep::Finished));
        let finish = pb::GroupPromoteFinish { group, epoch, ..Default::default() };
        self.must_apply(Change::GroupPromoteFinish(finish));
    }

    pub(crate) fn start_server(&mut self, server: usize) {
        if self.servers[server].down {
            self.tell(|| format!("server {server} is back"));
            self.servers[server].down = false;
            self.wake_server(server);
        }
    }

    /// Cuts some connections to a server.
    fn cut_some(&mut self, server: usize) {
        let share = self.rng.u8(1..=4);
        for wire in 0..self.wires.len() {
            let target = &self.wires[wire];
            let open = target.server == server && !target.over && !target.killed;
            if open && !self.near_is_frozen(wire) && self.rng.u8(..4) < share {
                self.tell(|| format!("connection {wire} to server {server} is cut"));
                self.close(wire);
                self.near_lost(wire);
            }
        }
    }

    /// Delays packets on some connections to a server.
    fn stall_some(&mut self, server: usize, pause: u64) {
        self.tell(|| format!("connections to server {server} stall for {pause}"));
        for wire in 0..self.wires.len() {
            let target = &mut self.wires[wire];
            if target.server == server && target.connected && self.rng.bool() {
                target.stalled_us = self.now + pause;
            }
        }
    }

    /// Elects a new leader. The old one may be dead, continue for a while, or be frozen first.
    fn depose(&mut self, pause: u64) {
        let old = self.group.lock().leader();
        self.tell(|| format!("leader {old} is deposed"));
        if self.rng.u8(..16) < FROZEN_LEADERS {
            self.leaders[old].frozen = true;
            self.at(self.now + pause, Event::ThawLeader(old));
        }
        let late = self.now + pause + self.rng.u64(..20_000);
        self.at(late, Event::DropLeader(old));
        self.elect();
    }

    /// Ends all faults.
    pub(crate) fn heal(&mut self) {
        self.healed = true;
        self.tell(|| "nothing fails any more".into());
        for server in 0..self.servers.len() {
            let run = self.servers[server].runs;
            self.start_server(server);
            self.thaw_server(server, run);
            self.servers[server].full = false;
            self.servers[server].replica_back_us = 0;
        }
        for proxy in 0..self.proxies.len() {
            let life = self.proxies[proxy].life;
            self.thaw_proxy(proxy, life);
            match self.is_copy(proxy) {
                true => self.kill_proxy(proxy),
                false => self.start_proxy(proxy),
            }
        }
    }
}
