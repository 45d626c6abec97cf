//! Logs clients that could not log in or set up TLS, or that protected mode has refused: the first
//! one immediately, later ones combined into one line per interval.

use super::acl::Access;
use crate::clients::CutReason;
use crate::engine::core::Core;
use crate::ids::SessionId;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The shortest time between two lines, in microseconds.
const PAUSE_US: u64 = 10_000_000;

/// How many addresses a line names. Further ones are counted as others.
const ADDRESSES_MAX: usize = 8;

/// Failures that have yet to be logged.
#[derive(Debug, Default)]
pub(super) struct Failures {
    /// When the next line may be written; 0 if there was none recently.
    next_us: u64,
    /// By address; `None` for a unix socket.
    by_address: BTreeMap<Option<IpAddr>, u64>,
    others: u64,
    /// The reason for the last failure; empty for failed logins.
    last: String,
}

impl Failures {
    fn add(&mut self, address: Option<IpAddr>) {
        if self.by_address.len() < ADDRESSES_MAX || self.by_address.contains_key(&address) {
            *self.by_address.entry(address).or_default() += 1;
        } else {
            self.others += 1;
        }
    }

    /// When a line is due.
    fn due_us(&self) -> u64 {
        if self.by_address.is_empty() { u64::MAX } else { self.next_us }
    }

    /// Returns what to log: the number of failures, and where they came from.
    fn take(&mut self, now_us: u64) -> (u64, String) {
        self.next_us = now_us + PAUSE_US;
        let by_address = std::mem::take(&mut self.by_address);
        let others = std::mem::take(&mut self.others);
        let count = by_address.values().sum::<u64>() + others;
        let named = by_address.into_iter().map(|(address, count)| {
            let address = address.map_or("a unix socket".to_owned(), |address| address.to_string());
            format!("{address} ({count})")
        });
        let others = (others > 0).then(|| format!("others ({others})"));
        (count, named.chain(others).collect::<Vec<_>>().join(", "))
    }
}

impl Access {
    /// Counts a login with a wrong name or password.
    #[cold]
    pub(super) fn note_failed_login(&mut self, core: &mut Core, session: SessionId) {
        core.stats.shard.failed_logins += 1;
        let peer = core.sessions[session].peer;
        self.failed_logins.add(peer.map(|peer| peer.ip()));
        self.log_due_failures(core);
    }

    /// Counts a request that protected mode has refused.
    #[cold]
    pub(super) fn note_protected(&mut self, core: &Core, session: SessionId) {
        self.protected.add(core.sessions[session].peer.map(|peer| peer.ip()));
        self.log_due_failures(core);
    }

    pub(crate) fn on_client_tls_failed(
        &mut self,
        core: &mut Core,
        session: SessionId,
        reason: &str,
    ) {
        let Some(target) = core.sessions.get(session) else { return };
        core.stats.cuts[CutReason::Tls as usize] += 1;
        self.failed_tls.add(target.peer.map(|peer| peer.ip()));
        reason.clone_into(&mut self.failed_tls.last);
        self.log_due_failures(core);
    }

    /// Writes the line that is due.
    fn log_failed_tls(&mut self, core: &Core) {
        let (count, from) = self.failed_tls.take(core.now_us);
        let reason = std::mem::take(&mut self.failed_tls.last);
        tracing::warn!(shard = core.shard, count, from, reason, "TLS failed with clients");
    }

    /// Writes the line that is due.
    fn log_failed_logins(&mut self, core: &Core) {
        let (count, from) = self.failed_logins.take(core.now_us);
        tracing::warn!(
            shard = core.shard,
            count,
            from,
            "clients gave a wrong user name or password"
        );
    }

    /// When [`Access::log_due_failures`] is due; `u64::MAX` for never.
    pub(crate) fn due_us(&self) -> u64 {
        self.failed_logins.due_us().min(self.failed_tls.due_us()).min(self.protected.due_us())
    }

    /// Writes the lines that are due.
    pub(crate) fn log_due_failures(&mut self, core: &Core) {
        if self.failed_logins.due_us() <= core.now_us {
            self.log_failed_logins(core);
        }
        if self.failed_tls.due_us() <= core.now_us {
            self.log_failed_tls(core);
        }
        if self.protected.due_us() <= core.now_us {
            let (count, from) = self.protected.take(core.now_us);
            tracing::warn!(
                shard = core.shard,
                count,
                from,
                "refused requests from other machines, because clients need no password: set \
                 session_auth, or protected_mode = false if no one else can reach the proxy"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_wrong_passwords_is_one_line_that_names_some_addresses_and_counts_all() {
        let mut failed = Failures::default();
        assert_eq!(failed.due_us(), u64::MAX);
        failed.add(None);
        assert_eq!(failed.due_us(), 0, "the first one is logged at once");
        assert_eq!(failed.take(5), (1, "a unix socket (1)".to_owned()));
        for number in 0..1_000_u32 {
            failed.add(Some(IpAddr::from([10, 0, 0, (number % 10) as u8])));
        }
        assert_eq!(failed.due_us(), 5 + PAUSE_US);
        let (count, from) = failed.take(PAUSE_US);
        assert_eq!(count, 1_000);
        assert!(from.starts_with("10.0.0.0 (100), 10.0.0.1 (100), "), "{from}");
        assert!(from.ends_with("10.0.0.7 (100), others (200)"), "{from}");
        assert_eq!(failed.due_us(), u64::MAX);
    }
}
