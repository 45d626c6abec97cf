//! Handles masters that report being a replica.
//!
//! After a failover that the proxy was not told about, an address can lead to the new master while
//! the old one continues as a replica. The proxy's connections still go to the old one. So all
//! connections to such a server are made again, which also resolves its name again. If the address
//! still leads to a replica, the topology is wrong or late. The next attempt then comes after a
//! growing pause.

use crate::engine::core::{Core, Event, Role};
use crate::ids::BackendId;
use codis_service::backoff::Backoff;
use memchr::memmem::find;
use std::time::Duration;

/// The longest pause between two attempts.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// When a server was last reconnected for this reason.
#[derive(Debug)]
pub(super) struct Renewal {
    /// The earliest time of the next attempt.
    next_us: u64,
    backoff: Backoff,
}

impl Default for Renewal {
    fn default() -> Self {
        Self { next_us: 0, backoff: Backoff::new(Duration::from_millis(100), PAUSE_MAX) }
    }
}

impl Renewal {
    /// Whether an attempt is due. If so, it counts as made.
    fn is_due(&mut self, now_us: u64) -> bool {
        let Some(late_us) = now_us.checked_sub(self.next_us) else { return false };
        if Duration::from_micros(late_us) >= 2 * PAUSE_MAX {
            self.backoff.reset();
        }
        self.next_us = now_us + self.backoff.failed().as_micros() as u64;
        true
    }
}

/// Whether an error shows that the server is a replica. It may be the reply to a write, to a script
/// that writes, to a transaction with a write, or to a command that was blocked when the server
/// became a replica.
pub(crate) fn is_read_only_error(error: &[u8]) -> bool {
    let contains = |words: &[u8]| find(error, words).is_some();
    match error {
        [b'-', b'R', b'E', b'A', b'D', b'O', b'N', b'L', b'Y', ..] => true,
        _ if error.starts_with(b"-EXECABORT ") => contains(b": READONLY "),
        _ if error.starts_with(b"-ERR Error running script") => contains(b"-READONLY "),
        _ if error.starts_with(b"-ERR Transaction contains write commands") => true,
        _ if error.starts_with(b"-UNBLOCKED ") => contains(b"(master -> replica?)"),
        _ => false,
    }
}

impl Core {
    /// Handles a report from a supposed master that it is a replica.
    #[cold]
    pub(crate) fn on_read_only(&mut self, backend: BackendId) {
        let target = &self.backends[backend];
        let is_expected = target.replica || self.routes.topology.rules.has_replicas_as_masters();
        if target.retired || is_expected || target.role == Role::Subscriber {
            return;
        }
        let server = target.server;
        if !self.routes.servers[usize::from(server)].health.renewal.is_due(self.now_us) {
            return;
        }
        tracing::warn!(
            shard = self.shard,
            backend = %target.address,
            group = target.group,
            "a master reports that it is a replica: resolving its address again and reconnecting"
        );
        self.emit(Event::Demoted(server));
    }

    /// Makes all connections to a server again. Everything in flight is answered first.
    pub(crate) fn renew(&mut self, server: u16, reason: &str) {
        let target = &mut self.routes.servers[usize::from(server)];
        let shared = target.take_shared();
        let own: Vec<BackendId> = target.dedicated.all.iter().copied().collect();
        let subscriber = target.subscriber;
        for backend in shared {
            self.retire(backend);
        }
        for backend in own {
            if self.backends.contains(backend) {
                self.retire(backend);
            }
        }
        if let Some(subscriber) = subscriber {
            self.fail_backend(subscriber, reason);
        }
        self.connect_masters();
    }

    /// Extends an error for the client if the server's own text says too little.
    #[cold]
    pub(crate) fn explained(&mut self, backend: BackendId, error: &[u8]) -> Option<Vec<u8>> {
        let target = &mut self.backends[backend];
        let mut text = error.strip_suffix(b"\r\n")?.to_vec();
        // The client got QUEUED, so it has not seen the server's error for its request.
        if let Some(refused) = target.multi.refused.take()
            && text.starts_with(b"-EXECABORT ")
            && let Some(start) = find(&text, b" previous errors.")
        {
            text.truncate(start);
            text.extend_from_slice(b": ");
            text.extend_from_slice(&refused);
        }
        let is_expected = target.replica || self.routes.topology.rules.has_replicas_as_masters();
        if is_read_only_error(&text) && !is_expected {
            let more = format!(
                " The proxy expects a master at {}: it reconnects until the address leads to one.",
                target.address
            );
            text.extend_from_slice(more.as_bytes());
        }
        text.extend_from_slice(b"\r\n");
        (text != error).then_some(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_is_recognized_by_any_form_of_its_refusal_to_write() {
        for (error, expected) in [
            ("-READONLY You can't write against a read only replica.", true),
            ("-EXECABORT Transaction discarded because of: READONLY You can't write", true),
            ("-EXECABORT Transaction discarded because of previous errors.", false),
            ("-ERR Error running script (call to f_1): @user_script:1: -READONLY You can't", true),
            (
                "-ERR Transaction contains write commands but instance is now a read-only slave.",
                true,
            ),
            (
                "-UNBLOCKED force unblock from blocking operation, instance state changed (master \
                 -> replica?)",
                true,
            ),
            ("-ERR unknown command 'READONLY '", false),
            ("-OOM command not allowed when used memory > 'maxmemory'.", false),
        ] {
            assert_eq!(is_read_only_error(error.as_bytes()), expected, "{error}");
        }
    }

    #[test]
    fn attempts_at_a_server_that_stays_a_replica_become_rare() {
        let mut renewal = Renewal::default();
        let attempts = |renewal: &mut Renewal, from_s: u64| {
            let moments = (from_s * 1000..(from_s + 60) * 1000).map(|ms| ms * 1000);
            moments.filter(|now| renewal.is_due(*now)).count()
        };
        let first = attempts(&mut renewal, 100);
        assert!((10..=20).contains(&first), "{first}");
        assert!(renewal.is_due(1_000_000_000) && !renewal.is_due(1_000_050_000));
        assert!(renewal.is_due(1_000_100_000), "after a quiet while it is quick again");
    }
}
