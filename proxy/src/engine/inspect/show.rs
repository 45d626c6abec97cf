//! The engine's state and counters, as shown to operators.

use crate::clients::{ClientInfo, CutReason};
use crate::command::CommandId;
use crate::engine::Engine;
use crate::engine::connections::backend::Role;
use crate::engine::connections::flags::Flags;
use crate::engine::connections::session::Stall;
use crate::ids::SessionId;
use crate::stats::{
    BackendMetrics, BackendStats, CommandStats, PubsubStats, ShardMetrics, ShardStats,
};

impl Engine {
    /// A copy of every counter. Values that only the driver knows (core, turns, CPU time) are zero.
    #[must_use]
    pub fn stats(&self) -> ShardStats {
        let cuts = CutReason::ALL.iter().copied().zip(self.cuts);
        let seen = |stats: &CommandStats| *stats != CommandStats::default();
        ShardStats {
            shard: self.shard,
            epoch: self.routes.topology.epoch,
            metrics: ShardMetrics {
                sessions_alive: self.sessions.len() as u64,
                sessions_blocked: self.blocked_sessions() as u64,
                dedicated_connections: self.leases.connections as u64,
                client_output_bytes: self
                    .sessions
                    .iter()
                    .map(|(_, session)| session.reply_bytes() as u64)
                    .sum(),
                hot_key_hits: self.cache.hits,
                cached_keys: self.cache.len() as u64,
                ..self.counters
            },
            sessions_cut: cuts.filter(|(_, count)| *count > 0).collect(),
            errors: self.errors.clone(),
            pubsub: self.hub.stats(),
            commands: (0..)
                .map(CommandId)
                .zip(&self.commands)
                .filter(|(_, stats)| seen(stats))
                .map(|(id, stats)| (id.command().name, stats.clone()))
                .collect(),
            backends: self
                .backends
                .iter()
                .filter(|(_, backend)| {
                    !matches!(
                        backend.role,
                        Role::Dedicated | Role::Tracker | Role::Receiver | Role::Controller
                    )
                })
                .map(|(_, backend)| self.backend_stats(backend))
                .collect(),
            silences: self.silences(),
            isolated_masters: self.isolated_masters(),
            cross_slots: self.cross_slots.all().to_vec(),
            slow: self.newest_slow(),
            hot_keys: self.hot_keys(),
            big_keys: self.big_keys(),
            busy_clients: self.busy_clients(),
            ..ShardStats::default()
        }
    }

    /// Sets every counter to zero.
    pub fn reset_stats(&mut self) {
        self.commands.fill(CommandStats::default());
        self.counters = ShardMetrics::default();
        self.cuts.fill(0);
        self.errors.clear();
        self.hub.counters = PubsubStats::default();
        self.cache.hits = 0;
        for (_, backend) in self.backends.iter_mut() {
            backend.counters = BackendMetrics::default();
        }
    }

    /// Every open session.
    #[must_use]
    pub fn clients(&self) -> Vec<(SessionId, ClientInfo)> {
        self.sessions
            .iter()
            .filter(|(_, session)| !session.flags.has(Flags::DEAD))
            .map(|(session, _)| (session, self.client_info(session)))
            .collect()
    }

    /// An open session, without the data that only its socket has.
    #[must_use]
    pub fn client_info(&self, session: SessionId) -> ClientInfo {
        let now_s = self.now_s();
        let target = &self.sessions[session];
        let identity = target.identity.as_deref().cloned().unwrap_or_default();
        ClientInfo {
            id: target.client,
            addr: target.peer,
            laddr: None,
            shard: self.shard,
            fd: -1,
            name: identity.name,
            lib_name: identity.lib_name,
            lib_ver: identity.lib_ver,
            age_s: u64::from(now_s - target.opened_s),
            idle_s: u64::from(now_s - target.active_s),
            db: u32::from(target.database),
            protocol: target.protocol,
            bytes_in: target.bytes_in,
            bytes_out: target.bytes_out,
            query_bytes: target.waiting_input().len(),
            output_bytes: target.reply_bytes(),
            in_flight: target.in_flight() as usize,
            command: target.last_command.command().name,
            user: self.settings.users.get(target.user).name().to_owned(),
            subscriptions: target.subscriptions().map_or([0; 3], |held| held.counts()),
            no_evict: target.flags.has(Flags::NO_EVICT),
            no_touch: target.flags.has(Flags::NO_TOUCH),
            monitors: target.flags.has(Flags::MONITOR),
            tracking: self.tracking(session).is_some(),
            redirect: self.tracking(session).and_then(|tracking| tracking.redirect()),
            tracking_bcast: self.tracking(session).is_some_and(|tracking| tracking.is_bcast()),
            blocked: target.stall == Stall::Blocked,
            queued: target.queued(),
        }
    }

    fn backend_stats(
        &self,
        backend: &crate::engine::connections::backend::Backend,
    ) -> BackendStats {
        let is_replica = backend.replica && !backend.retired;
        BackendStats {
            address: backend.address.to_string(),
            group: backend.group,
            replica: backend.replica,
            database: u32::from(backend.database),
            state: backend.shown_state(),
            metrics: BackendMetrics {
                in_flight: backend.in_flight.len() as u64,
                output_bytes: backend.output.unsent() as u64,
                ..backend.counters
            },
            last_error: backend.last_error.clone(),
            ping_us: backend.ping_us,
            lag_us: is_replica.then(|| self.lag_us(backend.server).ok()).flatten(),
            is_read: is_replica && self.is_fit(backend.server),
        }
    }
}
