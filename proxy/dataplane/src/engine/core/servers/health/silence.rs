//! Servers that do not respond.
//!
//! Redis runs one command at a time, so a busy server is as silent as one that hangs. Silence alone
//! therefore fails no request. A request in flight waits until one of these happens:
//!
//! - The metadata group replaces its master.
//! - Its connection breaks. The kernel of a busy server still acknowledges what it receives, so a
//!   connection is broken if nothing is acknowledged for `backend_connect_timeout`.
//! - `backend_recv_timeout` ends, or `backend_ping_timeout` if that is set.
//!
//! New requests [wait in the proxy](crate::engine::core::servers::overload) meanwhile. Reads of a
//! silent replica go to another server, if they can.
//!
//! A silence is *explained* if a request that [may take long](may_take_long) was sent before
//! it began. A later request cannot be its cause. The metadata group waits longer for such a
//! master, and `backend_ping_timeout` does not apply to it. Shards tell each other about that.

use super::work::may_take_long;
use crate::engine::core::connections::in_flight::since_us;
use crate::engine::core::{Backend, Core, InFlight, Kind, Role, Server, State};
use crate::engine::effect::Effect;
use crate::ids::BackendId;
use crate::stats::MasterSilence;
use crate::topology::Address;

/// After this many failures of a connection, the metadata group knows that its master is lost. A
/// process that is ending may still accept the first attempt.
const NEWS_ATTEMPTS_MAX: u32 = 3;

impl Backend {
    /// Whether its requests wait for the server itself, and not for other clients or replicas.
    fn awaits_server(&self) -> bool {
        self.state == State::Ready && self.lease.patience_us == 0
    }
}

impl Core {
    /// How often a request without a reply is checked, in microseconds; 0 for never.
    pub(super) fn silence_step_us(&self) -> u64 {
        let steps = [self.settings.silent_us, self.settings.ping_timeout_us.div_ceil(2)];
        steps.into_iter().filter(|step| *step > 0).min().unwrap_or(0)
    }

    /// Acts if the server of a ready connection is silent. Returns when to check again, or `None`
    /// if the connection is lost.
    pub(crate) fn watch_silence(&mut self, backend: BackendId) -> Option<u64> {
        let (step, now) = (self.silence_step_us(), self.now_us);
        let target = &self.backends[backend];
        let is_spare = target.role == Role::Dedicated && target.lease.lessee.is_none();
        // SCRIPT KILL waits until a server accepts it.
        let waits = matches!(target.role, Role::Subscriber | Role::Controller);
        if step == 0 || !target.awaits_server() || (waits || is_spare) && !target.retired {
            return Some(u64::MAX);
        }
        let Some(waited) = target.waits_us(now).0 else {
            // An idle shard wakes less often.
            return Some(now + if self.routes.is_steady { 2 * step } else { step });
        };
        if waited < step {
            return Some(now + step - waited);
        }
        let server = match target.retired {
            true => self.master_of(backend),
            false => Some(usize::from(target.server)),
        };
        self.check_machine(backend, waited);
        let Some(server) = server else {
            if waited < 2 * step {
                return Some(now + 2 * step - waited);
            }
            let reason = format!("no response for {} ms from a replaced server", 2 * step / 1000);
            self.fail_backend(backend, &reason);
            return None;
        };
        let mut connections: Vec<BackendId> = self.routes.servers[server].connections().collect();
        if !connections.contains(&backend) {
            connections.push(backend);
        }
        let silence = self.silence_of(server, &connections);
        let silent = waited.min(silence.unheard_us);
        if silent < step {
            return Some(now + step - silent);
        }
        if self.settings.silent_us > 0 {
            self.throttle_silent(server);
        }
        let is_asked = self.ask_beside_script(server as u16, &connections);
        let is_explained = silence.is_explained() || is_asked;
        let Some(reason) = self.why_give_up(backend, server, silent, is_explained) else {
            return Some(now + step);
        };
        self.give_up_server(server, &connections, &reason);
        None
    }

    /// Has the driver find out whether the machine behind a silent connection is still there.
    fn check_machine(&mut self, backend: BackendId, waited_us: u64) {
        if self.settings.silent_us == 0 {
            return;
        }
        if waited_us >= self.settings.connect_timeout_us {
            self.effects.push(Effect::CheckAcks { backend });
        }
        // The machine may have acknowledged everything before it failed.
        let target = &self.backends[backend];
        let is_pinged = target.in_flight.back().is_some_and(|last| last.kind == Kind::Ping);
        if target.role == Role::Shared && !is_pinged && !self.is_full(backend) {
            self.ping(backend);
        }
    }

    /// Why the requests of a connection cannot wait any longer for its silent server.
    fn why_give_up(
        &mut self,
        backend: BackendId,
        server: usize,
        silent_us: u64,
        is_explained: bool,
    ) -> Option<String> {
        let (limit_us, silent_ms) = (self.settings.ping_timeout_us, silent_us / 1000);
        if self.is_replaced(backend) {
            return Some(format!("no response for {silent_ms} ms from a replaced server"));
        }
        if is_explained {
            self.report_busy(server);
            return None;
        }
        let Server { replica, health, .. } = &self.routes.servers[server];
        if self.now_us < health.busy_until_us {
            return None;
        }
        if limit_us > 0 && silent_us >= limit_us {
            return Some(format!("no response for {} ms (backend_ping_timeout)", limit_us / 1000));
        }
        if *replica && limit_us == 0 && silent_us >= 2 * self.silence_step_us() {
            if self.can_all_go_elsewhere(server) {
                return Some(format!("no response for {silent_ms} ms"));
            }
            self.move_reads_to_master(backend);
        }
        None
    }

    /// Whether a connection has requests for a master that a failover replaces, or has replaced.
    pub(crate) fn is_replaced(&self, backend: BackendId) -> bool {
        let target = &self.backends[backend];
        let mut groups = self.routes.topology.groups.iter();
        match groups.find(|group| group.master == target.address) {
            Some(group) => group.tenure.is_failing_over,
            None => !self.slots_in_flight_at(backend).is_empty(),
        }
    }

    /// Whether all reads in flight on a replica would be sent again if its connections were lost.
    fn can_all_go_elsewhere(&self, replica: usize) -> bool {
        let connections = self.routes.servers[replica].connections();
        let in_flight = connections.flat_map(|backend| &self.backends[backend].in_flight);
        let mut sessions = in_flight.filter_map(|entry| self.sessions.get(self.session_of(entry)?));
        sessions.all(|session| session.in_flight() == 1)
    }

    /// What these connections show about the silence of their server.
    fn silence_of(&self, server: usize, connections: &[BackendId]) -> MasterSilence {
        let now_us = self.now_us;
        let all = || connections.iter().filter_map(|backend| self.backends.get(*backend));
        let ready = all().filter(|target| target.awaits_server());
        let waited_us = ready.filter_map(|target| target.waits_us(now_us).0).max();
        // A connection attempt also waits for the server.
        let attempts = all().filter_map(|target| match target.state {
            State::Idle | State::Ready => None,
            _ if target.attempts == 0 => Some(now_us - target.times.since_us),
            _ => Some(now_us - target.times.heard_us.min(now_us)),
        });
        let heard_us = all().map(|target| target.times.heard_us).max().unwrap_or(0);
        MasterSilence {
            address: self.routes.servers[server].address().to_string(),
            waited_us: waited_us.or(attempts.max()).unwrap_or(0),
            unheard_us: now_us - heard_us.min(now_us),
            work_us: all().filter_map(|target| self.work_us(target)).max(),
            is_connected: all().any(|target| target.state == State::Ready),
        }
    }

    /// The age of a connection's oldest request that may take long, in microseconds.
    fn work_us(&self, target: &Backend) -> Option<u64> {
        let age_us = |entry: &InFlight| since_us(self.now_us).wrapping_sub(entry.since_us);
        let is_work = |entry: &&InFlight| {
            let is_long = may_take_long(entry.command) || target.large_us == Some(entry.since_us);
            is_long && self.session_of(entry).is_some()
        };
        let is_working = target.awaits_server() && target.role != Role::Waiter;
        let oldest = target.in_flight.iter().find(is_work).filter(|_| is_working)?;
        Some(age_us(oldest).into())
    }

    /// How silent each master is, for the metadata group. The group considers a master down only if
    /// most proxies agree.
    pub(crate) fn silences(&self) -> Vec<MasterSilence> {
        let masters = self.routes.servers.iter().enumerate().filter(|(_, server)| !server.replica);
        let silence = |(index, server): (usize, &Server)| {
            let connections: Vec<BackendId> = server.connections().collect();
            (!connections.is_empty()).then(|| self.silence_of(index, &connections))
        };
        masters.filter_map(silence).collect()
    }

    /// Whether a backend has only just lost its master, so that a refused connection is news.
    pub(crate) fn has_just_lost_master(&self, backend: BackendId) -> bool {
        self.backends.get(backend).is_some_and(|target| {
            target.role == Role::Shared
                && !target.retired
                && target.attempts <= NEWS_ATTEMPTS_MAX
                && !self.routes.servers[usize::from(target.server)].replica
        })
    }

    /// Tells the other shards from time to time that a server's silence is explained.
    fn report_busy(&mut self, server: usize) {
        let (limit_us, target) = (self.settings.ping_timeout_us, &mut self.routes.servers[server]);
        if limit_us > 0 && self.now_us >= target.health.told_busy_us + limit_us / 4 {
            target.health.told_busy_us = self.now_us;
            self.effects.push(Effect::Busy { address: Address::clone(target.address()) });
        }
    }

    pub(crate) fn on_busy(&mut self, address: &Address) {
        let until_us = self.now_us + self.settings.ping_timeout_us;
        let mut servers = self.routes.servers.iter_mut();
        if let Some(server) = servers.find(|server| server.address() == address) {
            server.health.busy_until_us = until_us;
        }
    }

    /// Fails all requests that wait for a server, and all new ones until it responds again.
    fn give_up_server(&mut self, server: usize, connections: &[BackendId], reason: &str) {
        self.routes.servers[server].health.silence = Some(reason.to_owned());
        for backend in connections {
            let Some(target) = self.backends.get_mut(*backend) else { continue };
            if target.role == Role::Controller && !target.retired {
                continue;
            }
            target.counters.timeouts += u64::from(target.state == State::Ready);
            self.fail_backend(*backend, reason);
        }
    }

    /// Whether a connection attempt is late only because its server is silent or slow on the
    /// established connections too. It then waits up to `backend_recv_timeout`, as they do.
    pub(crate) fn shares_silence(&mut self, backend: BackendId) -> bool {
        let Backend { server, retired, ref times, .. } = self.backends[backend];
        if retired || self.settings.silent_us == 0 {
            return false;
        }
        let server = &self.routes.servers[usize::from(server)];
        let is_witness = |other: &BackendId| {
            let other = &self.backends[*other];
            other.role == Role::Shared && other.state == State::Ready
        };
        let since_us = times.since_us + self.settings.silent_us;
        let was_heard = |other: BackendId| self.backends[other].times.heard_us > since_us;
        let Some(witness) = server.shared().find(is_witness) else { return false };
        // A throttle stays until the next requests, so it says nothing about an idle server.
        let is_idle = self.backends[witness].in_flight.is_empty();
        let is_slow = self.backends[witness].throttle.is_some() && !is_idle;
        if server.connections().any(was_heard) && !is_slow {
            return false;
        }
        if is_idle {
            self.ping(witness);
        }
        true
    }

    /// Handles a connection attempt that timed out. If no other connection to the server works,
    /// requests do not wait for one.
    pub(crate) fn note_no_answer(&mut self, backend: BackendId, reason: &str) {
        let target = &self.backends[backend];
        if target.retired {
            return;
        }
        let server = &mut self.routes.servers[usize::from(target.server)];
        // A controller can be ready although its server has never answered.
        let works = |other: BackendId| {
            let other = &self.backends[other];
            other.state == State::Ready && other.role != Role::Controller
        };
        if !server.connections().any(works) {
            server.health.silence = Some(reason.into());
        }
    }

    /// Records that a server has answered a handshake.
    pub(crate) fn note_answer(&mut self, backend: BackendId) {
        let target = &self.backends[backend];
        if !target.retired {
            self.routes.servers[usize::from(target.server)].health.silence = None;
        }
    }
}
