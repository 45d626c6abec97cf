//! The engine's state and counters, as shown to operators.

use crate::clients::{ClientInfo, CutReason};
use crate::command::CommandId;
use crate::engine::Engine;
use crate::engine::core::{Core, Flags, Role, Stall, Stats};
use crate::ids::SessionId;
use crate::stats::{BackendMetrics, BackendStats, CommandStats, ShardMetrics, ShardStats};

impl Engine {
    /// A copy of every counter. Values that only the driver knows (core, turns, CPU time) are zero.
    #[must_use]
    pub fn stats(&self) -> ShardStats {
        let cuts = CutReason::ALL.iter().copied().zip(self.core.stats.cuts);
        let seen = |stats: &CommandStats| *stats != CommandStats::default();
        ShardStats {
            shard: self.core.shard,
            epoch: self.core.routes.topology.epoch,
            metrics: ShardMetrics {
                sessions_alive: self.core.sessions.len() as u64,
                sessions_blocked: self
                    .core
                    .sessions
                    .iter()
                    .filter(|(_, it)| is_blocked(it.stall))
                    .count() as u64,
                dedicated_connections: self.core.leases.connections as u64,
                client_output_bytes: self
                    .core
                    .sessions
                    .iter()
                    .map(|(_, session)| session.reply_bytes() as u64)
                    .sum(),
                hot_key_hits: self.cache.hits(),
                cached_keys: self.cache.len() as u64,
                ..self.core.stats.shard
            },
            sessions_cut: cuts.filter(|(_, count)| *count > 0).collect(),
            errors: self.core.stats.errors.clone(),
            users: self.core.usage(),
            pubsub: self.pubsub.stats(),
            commands: (0..)
                .map(CommandId)
                .zip(&self.core.stats.commands)
                .filter(|(_, stats)| seen(stats))
                .map(|(id, stats)| (id.command().name, stats.clone()))
                .collect(),
            backends: self
                .core
                .backends
                .iter()
                .filter(|(_, backend)| {
                    !matches!(
                        backend.role,
                        Role::Dedicated | Role::Tracker | Role::Receiver | Role::Controller
                    )
                })
                .map(|(_, backend)| backend_stats(&self.core, backend))
                .collect(),
            silences: self.core.silences(),
            overloads: self
                .core
                .backends
                .iter()
                .filter_map(|(_, it)| self.core.overload(it))
                .collect(),
            refused_connections: self.core.refused_connections(),
            isolated_masters: self.core.isolated_masters(),
            cross_slots: self.core.cross_slots.all().to_vec(),
            slow: self.slowlog.newest(),
            hot_keys: self.traffic.hot_keys(&self.core, &self.cache),
            big_keys: self.traffic.big_keys(),
            slot_loads: self.traffic.slot_loads(&self.core),
            server_rates: self.traffic.server_rates(&self.core),
            busy_clients: self.traffic.busy_clients(&self.core),
            ..ShardStats::default()
        }
    }

    /// Sets every counter to zero.
    pub fn reset_stats(&mut self) {
        self.core.stats = Stats::new(self.core.stats.commands.len());
        self.core.session_ids().into_iter().for_each(|session| self.core.begin_usage(session));
        self.pubsub.reset_stats();
        self.cache.reset_stats();
        for (_, backend) in self.core.backends.iter_mut() {
            backend.counters = BackendMetrics::default();
        }
    }

    /// Every open session.
    #[must_use]
    pub fn clients(&self) -> Vec<(SessionId, ClientInfo)> {
        self.core
            .sessions
            .iter()
            .filter(|(_, session)| !session.flags.contains(Flags::DEAD))
            .map(|(session, _)| (session, self.client_info(session)))
            .collect()
    }

    /// An open session, without the data that only its socket has.
    #[must_use]
    pub fn client_info(&self, session: SessionId) -> ClientInfo {
        let now_s = self.core.now_s();
        let target = &self.core.sessions[session];
        let identity = target.identity.as_deref().cloned().unwrap_or_default();
        ClientInfo {
            id: target.client,
            addr: target.peer,
            laddr: None,
            shard: self.core.shard,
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
            user: self.core.users.get(target.user).name().to_owned(),
            subscriptions: self
                .pubsub
                .subscriptions(session)
                .map_or_else(|| self.modes.subscriptions(session), |held| held.counts()),
            no_evict: target.flags.contains(Flags::NO_EVICT),
            no_touch: target.flags.contains(Flags::NO_TOUCH),
            monitors: target.flags.contains(Flags::MONITOR),
            tracking: self.trackers.tracking(session).is_some(),
            redirect: self.trackers.tracking(session).and_then(|tracking| tracking.redirect()),
            tracking_bcast: self
                .trackers
                .tracking(session)
                .is_some_and(|tracking| tracking.is_bcast()),
            blocked: is_blocked(target.stall),
            queued: target
                .flags
                .contains(Flags::MULTI)
                .then(|| self.transactions.queue_len(session)),
        }
    }
}

/// Whether Redis would count a client that waits for this reason as blocked.
fn is_blocked(stall: Stall) -> bool {
    matches!(stall, Stall::Blocked | Stall::Held | Stall::Acks)
}

fn backend_stats(
    core: &Core,
    backend: &crate::engine::core::connections::backend::Backend,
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
            waiting: backend.throttle.as_ref().map_or(0, |it| it.waiting_count() as u64),
            output_bytes: backend.output.unsent() as u64,
            ..backend.counters
        },
        last_error: backend.last_error.clone(),
        is_fenced: backend.was_fenced,
        ping_us: backend.ping_us,
        lag_us: is_replica.then(|| core.lag_us(backend.server).ok()).flatten(),
        is_read: is_replica && core.is_fit(backend.server),
    }
}
