//! What a shard knows about a server beyond its connections: its role, and whether it responds at
//! all.
//!
//! A working connection proves little. The server may have become a replica, may have lost its
//! master or its data, or may hang. So the proxy sends INFO replication to every server in addition
//! to PING, and checks how long each one has been silent.
//!
//! - [`renew`]: reconnects to a master that reports being a replica, in case its address leads
//!   elsewhere now.
//! - [`lag`]: allows reads from a replica only while it follows its group's master closely enough.
//! - [`silence`]: decides how long requests wait for a server that does not respond. [`work`] says
//!   which of them can be the cause, and [`script`] passes on the server's BUSY.
//! - [`replicas`]: refuses writes while a master has fewer replicas than `write_acks` needs.
//! - [`isolation`]: finds masters that may have been replaced while the proxy was cut off.
//!
//! None of this is on the path of a request, except one comparison for reads that go to replicas.

mod isolation;
mod lag;
mod refused;
mod renew;
mod replicas;
mod report;
mod script;
mod silence;
mod work;
pub(crate) use renew::is_read_only_error;
pub(crate) use work::{command_of_exec, may_take_long};

use crate::command::ids;
use crate::engine::core::connections::in_flight::since_us;
use crate::engine::core::servers::abandoned::Abandoned;
use crate::engine::core::servers::failover::Outage;
use crate::engine::core::servers::table::Route;
use crate::engine::core::{Backend, Core, InFlight, Kind, Role, Server};
use crate::ids::BackendId;
use crate::slots::SlotSet;
use codis_conventions::server_errors::Condition;
use codis_service::lag::Offsets;
use codis_state::own_replicas;
use isolation::Isolation;
use lag::Freshness;
use renew::Renewal;

/// Replicas that are read from, and their masters, are checked at least this often, in
/// microseconds.
const CHECK_US_MAX: u64 = 1_000_000;
/// The shortest time between two checks, in microseconds.
const CHECK_US_MIN: u64 = 50_000;

/// The health of one server.
#[derive(Debug, Default)]
pub(crate) struct Health {
    /// When its role is checked next.
    check_us: u64,
    /// The replication offsets that it reported, if it is a master.
    offsets: Offsets,
    /// Whether it can be read from, if it is a replica.
    freshness: Freshness,
    renewal: Renewal,
    /// The run id with which it was last accepted, if it is a master that had to be admitted.
    pub(crate) run: Box<str>,
    /// Why it counts as not responding, until it responds.
    pub(crate) silence: Option<String>,
    /// When it last refused a connection, and why.
    refused: Option<(u64, Condition)>,
    /// If it is a master: how many replicas are connected, also from outside its group.
    pub(crate) online_replicas: u8,
    /// It has refused ROLE, so INFO must list its replicas.
    pub(crate) lacks_role: bool,
    /// Its replicas have confirmed the last writes so quickly that rounds need not overlap.
    pub(crate) confirms_quickly: bool,
    /// If it is a master: since when it has had fewer replicas than `write_acks` requires.
    pub(crate) lacking_since_us: Option<u64>,
    /// From when on it may get new connections for [heavy](super::heavy) sessions.
    pub(crate) twins_from_us: u64,
    /// It has lacked replicas for too long, so it gets no writes.
    pub(crate) lacks_replicas: bool,
    /// Its replicas have not confirmed a write in time.
    pub(crate) is_late: bool,
    /// If it is a master: whether it may have been replaced.
    pub(crate) isolation: Isolation,
    /// If it is a master: the lost connections that writes wait for.
    pub(crate) abandoned: Abandoned,
    /// If it is a master: whether it may be dead.
    pub(crate) outage: Outage,
    /// Until this time, a command of another shard explains its silence.
    busy_until_us: u64,
    /// When other shards were last told that a command of this shard explains its silence.
    told_busy_us: u64,
}

impl Core {
    /// The error for a write to these slots that could not be confirmed, or for a read that could
    /// be stale.
    pub(crate) fn why_unsafe(&self, slots: &SlotSet, writes: bool) -> Option<String> {
        if writes && let Some(master) = self.master_that(slots, Server::lacks_replicas) {
            let master = &self.routes.servers[usize::from(master)];
            return Some(format!(
                "NOREPLICAS Not enough good replicas to write: {} has fewer than the {} that \
                 write_acks requires",
                master.address(),
                master.write_acks.replicas
            ));
        }
        let master = self.master_that(slots, Server::may_be_stale)?;
        Some(format!(
            "MASTERDOWN {} may have been replaced: it has lost its replicas, and this proxy \
             cannot reach the metadata group; use another proxy",
            self.routes.address(master)
        ))
    }

    /// The first master of these slots that meets a condition. No slots stand for all servers.
    pub(crate) fn master_that(&self, slots: &SlotSet, meets: fn(&Server) -> bool) -> Option<u16> {
        let servers = &self.routes.servers;
        if *slots == SlotSet::default() {
            return servers.iter().position(meets).map(|index| index as u16);
        }
        let master = |slot: u16| match self.routes.slots[usize::from(slot)] {
            Route::Server { master, .. } => Some(master),
            _ => None,
        };
        slots.iter().filter_map(master).find(|master| meets(&servers[usize::from(*master)]))
    }

    /// Checks a server's role if that is due. Returns when the next check is due.
    pub(super) fn check_role(&mut self, backend: BackendId) -> u64 {
        let target = &self.backends[backend];
        // A server user with few permissions may not run INFO.
        if target.role != Role::Shared || target.retired || target.user != 0 {
            return u64::MAX;
        }
        let now_us = self.now_us;
        let server = &mut self.routes.servers[usize::from(target.server)];
        let lag_us = self.settings.replica_lag_us;
        let period_us = match server.replica || server.has_replicas {
            true if lag_us > 0 => (lag_us / 8).clamp(CHECK_US_MIN, CHECK_US_MAX),
            _ if server.write_acks.replicas > 0 || self.is_cut_off => CHECK_US_MAX,
            _ => self.settings.ping_us,
        };
        if period_us == 0 {
            return u64::MAX;
        }
        if now_us < server.health.check_us {
            return server.health.check_us;
        }
        server.health.check_us = now_us + period_us;
        self.ask_role(backend);
        now_us + period_us
    }

    pub(super) fn ask_role(&mut self, backend: BackendId) {
        self.ask(backend, ids::INFO, Kind::Role, b"*2\r\n$4\r\nINFO\r\n$11\r\nreplication\r\n");
    }

    /// Handles a server's report of its role.
    #[cold]
    pub(crate) fn on_role(&mut self, backend: BackendId, entry: &InFlight, reply: &[u8]) {
        self.on_pong(backend, entry);
        let Backend { server, retired, replica, .. } = self.backends[backend];
        if retired {
            return;
        }
        let waited_us = since_us(self.now_us).wrapping_sub(entry.since_us);
        let asked_us = self.now_us - u64::from(waited_us);
        let report = report::read(reply);
        if replica {
            return self.judge(server, Some(report));
        }
        match report {
            Ok(mut report) if report.is_master() => {
                self.note_master(server, asked_us, &report);
                let master = &mut self.routes.servers[usize::from(server)];
                master.health.online_replicas = report::Replicas::of(&report).online;
                if let Some(own) = &master.own_replicas {
                    report.replicas.retain(|it| it.is_online);
                    report.replicas.sort_by_key(|it| it.offset);
                    let names: Vec<String> = report.replicas.iter().map(|it| it.name()).collect();
                    let mut is_own = own_replicas::counted(own, &names).into_iter();
                    report.replicas.retain(|_| is_own.next() == Some(true));
                }
                self.note_replicas(server, report::Replicas::of(&report));
                self.note_isolation(server, &report);
            }
            Ok(_) => self.on_read_only(backend),
            // It is not an error if a master does not report its role.
            Err(_) => {}
        }
    }

    /// Forgets a server's state after a connection was lost, because the server may have been
    /// restarted.
    pub(super) fn forget_health(&mut self, backend: BackendId) {
        let target = &self.backends[backend];
        if target.retired || target.role != Role::Shared {
            return;
        }
        // After a panic during a change of topology, the server may be missing.
        if let Some(server) = self.routes.servers.get_mut(usize::from(target.server)) {
            server.health.check_us = 0;
            server.health.freshness.forget();
        }
    }
}
