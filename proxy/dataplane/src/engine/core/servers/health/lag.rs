//! Decides which replicas can be read from.
//!
//! The age of a replica's data is measured from the last time at which it had everything that its
//! master had ([`Offsets`]). If a replica has lost its master or hangs, this time no longer
//! advances, and its data ages. The same happens when the master is dead. The replicas can then
//! answer reads for `replica_lag_max` while a new master is elected.

use super::report::id;
use crate::engine::core::Core;
use codis_conventions::info::Replication;
use codis_service::lag::Offsets;
use std::time::Duration;

/// The state of a replica's data.
#[derive(Debug, Default, Clone)]
pub(super) struct Freshness {
    /// The replica's last report.
    report: Option<Replication>,
    /// The last time, on the engine's clock, at which it had everything that its master had.
    fresh_us: Option<u64>,
    /// It has data of its master, however old.
    has_data: bool,
    /// Why it cannot be read from, if there is a reason other than old data.
    wrong: Option<String>,
    /// Whether it could be read from when this was last logged; `None` if it was never logged.
    was_fit: Option<bool>,
}

impl Freshness {
    /// Forgets the replica's state.
    pub(super) fn forget(&mut self) {
        *self = Self { was_fit: self.was_fit, ..Self::default() };
    }

    fn compare_with(&mut self, master: &Offsets) {
        let Some(report) = &self.report else { return };
        let wrong = if report.is_master() {
            "it is a master itself"
        } else if master.is_of_another(id(report)) {
            "it follows another master"
        } else if !report.is_linked() {
            "its link to its master is down"
        } else {
            (self.wrong, self.has_data) = (None, true);
            let reached = report.replica_offset.and_then(|offset| master.reached(offset));
            let reached = reached.map(|at| at.as_micros() as u64);
            self.fresh_us = self.fresh_us.max(reached);
            return;
        };
        self.wrong = Some(wrong.into());
        // A replica without a link to its master keeps the data that it had.
        if report.is_master() || report.is_linked() {
            (self.fresh_us, self.has_data) = (None, false);
        }
    }
}

impl Core {
    /// Whether a replica can be read from.
    #[inline]
    pub(crate) fn is_fit(&self, server: u16) -> bool {
        let lag_us = self.settings.replica_lag_us;
        let freshness = &self.routes.servers[usize::from(server)].health.freshness;
        match lag_us {
            0 => freshness.has_data || freshness.wrong.is_none(),
            _ => freshness.fresh_us.is_some_and(|fresh| self.now_us < fresh + lag_us),
        }
    }

    /// The greatest possible age of a replica's data, in microseconds, or the reason why it is
    /// unknown.
    pub(crate) fn lag_us(&self, server: u16) -> Result<u64, &str> {
        let freshness = &self.routes.servers[usize::from(server)].health.freshness;
        match (freshness.fresh_us, &freshness.wrong) {
            (Some(fresh), _) => Ok(self.now_us - fresh),
            (None, Some(wrong)) => Err(wrong),
            (None, None) => Err("it has not been seen following its master yet"),
        }
    }

    /// Records a master's replication offset. `asked_us` is when the request was sent.
    pub(super) fn note_master(&mut self, master: u16, asked_us: u64, report: &Replication) {
        let keep = Duration::from_micros(self.settings.replica_lag_us);
        let health = &mut self.routes.servers[usize::from(master)].health;
        let asked = Duration::from_micros(asked_us);
        if let Some(offset) = report.offset {
            health.offsets.note(asked, id(report), offset, keep);
        }
        for replica in 0..self.routes.servers.len() as u16 {
            let other = &self.routes.servers[usize::from(replica)];
            if other.replica && other.master == master {
                self.judge(replica, None);
            }
        }
    }

    /// Evaluates a replica after a report from the replica or its master.
    pub(super) fn judge(&mut self, replica: u16, word: Option<Result<Replication, String>>) {
        let servers = &mut self.routes.servers;
        let master = usize::from(servers[usize::from(replica)].master);
        let mut freshness = std::mem::take(&mut servers[usize::from(replica)].health.freshness);
        match word {
            Some(Ok(report)) => freshness.report = Some(report),
            Some(Err(wrong)) => {
                freshness.forget();
                freshness.wrong = Some(wrong);
            }
            None => {}
        }
        let offsets = &servers[master].health.offsets;
        freshness.compare_with(offsets);
        // A new replica may be slightly behind the only offset that is known.
        let is_known =
            freshness.fresh_us.is_some() || freshness.wrong.is_some() || offsets.len() > 2;
        servers[usize::from(replica)].health.freshness = freshness;
        if is_known {
            self.note_fitness(replica);
        }
    }

    /// Logs a change in whether a replica is read from.
    fn note_fitness(&mut self, replica: u16) {
        let is_fit = self.is_fit(replica);
        let freshness = &mut self.routes.servers[usize::from(replica)].health.freshness;
        let was_fit = freshness.was_fit.replace(is_fit);
        if is_fit == was_fit.unwrap_or(true) {
            return;
        }
        let server = &self.routes.servers[usize::from(replica)];
        let master = self.routes.servers[usize::from(server.master)].address();
        let (shard, address) = (self.shard, server.address());
        if is_fit {
            return tracing::info!(shard, replica = %address, %master, "a replica is read from \
                again");
        }
        let reason = match (self.lag_us(replica), &server.health.freshness.wrong) {
            (Err(reason), _) => reason.to_owned(),
            (Ok(lag_us), Some(wrong)) => format!("{wrong}, for {} ms", lag_us / 1000),
            (Ok(lag_us), None) => format!("it is {} ms behind", lag_us / 1000),
        };
        tracing::warn!(shard, replica = %address, %master, reason, "a replica is not read from: \
            see replica_lag_max");
    }
}
