//! Writes that are acknowledged only when replicas have them (`write_acks`).
//!
//! A master replies to a write before its replicas have it. The proxy holds such a reply back while
//! the connection continues: later requests are answered, and their replies wait only for the order
//! within their session. At the end of each turn, one marker write and one WAIT cover all writes
//! that were answered in the turn ([`super::acks`]). Once enough replicas have the marker,
//! they have all earlier writes, and the replies are passed on. To the rest of the engine this
//! looks like a slower server.
//!
//! If replicas do not confirm in time, clients get an error that the write is on the master only. A
//! master that has lost its replicas gets no more writes. They are refused before they run, until
//! it has enough replicas again.

use crate::clients::CutReason;
use crate::command::{self, ids};
use crate::engine::Engine;
use crate::engine::connections::in_flight::{InFlight, Kind, Unconfirmed};
use crate::ids::BackendId;
use crate::resp::write;

/// Replies of at least this many bytes are counted against their session's limit while they are
/// held back.
const LARGE_BYTES: usize = 16 * 1024;

/// Why it is unknown whether replicas have a write.
#[derive(Debug)]
pub(in crate::engine) enum Unsure {
    /// This many replicas have it. The others did not confirm in time.
    Late(i64),
    /// The master could not be asked. Contains the error.
    Unknown(Vec<u8>),
}

/// Whether a reply acknowledges a write.
fn acknowledges_write(entry: &InFlight, reply: &[u8]) -> bool {
    let is_null = |reply: &[u8]| matches!(reply, b"*-1\r\n" | b"$-1\r\n" | b"_\r\n");
    let is_nothing = || is_null(reply);
    let is_told = match entry.kind {
        Kind::Reply { .. } | Kind::Part { .. } | Kind::Fan { .. } => {
            entry.command != ids::EXEC || !is_nothing()
        }
        // A null reply means that nothing was taken, or that a watched key has changed.
        Kind::Exec { .. } | Kind::ExecPart { .. } | Kind::Whole { .. } | Kind::Blocked { .. } => {
            !is_nothing()
        }
        // It takes an element in a transaction of its own.
        Kind::OfSeveral { .. } => !is_null(reply.strip_prefix(b"*1\r\n").unwrap_or(reply)),
        _ => false,
    };
    is_told && reply[0] != b'-' && command::may_write(entry.command)
}

impl Engine {
    /// Holds a reply back if it acknowledges a write that replicas must have first. Returns whether
    /// it did.
    #[inline]
    pub(in crate::engine) fn await_replicas(
        &mut self,
        backend: BackendId,
        entry: &InFlight,
        reply: &[u8],
    ) -> bool {
        let waits =
            self.backends[backend].write_acks.replicas > 0 && acknowledges_write(entry, reply);
        if waits {
            self.keep_back(backend, entry, reply);
        }
        waits
    }

    #[inline(never)]
    fn keep_back(&mut self, backend: BackendId, entry: &InFlight, reply: &[u8]) {
        self.on_reply_held(backend, entry);
        let round = self.expect_acks(backend);
        let source = &mut self.backends[backend];
        let kept = Unconfirmed { entry: *entry, reply: reply.into(), round };
        source.unconfirmed.push_back(kept);
        if reply.len() >= LARGE_BYTES
            && let Some(session) = self.asker_of(entry)
        {
            let held = self.backends[backend].unconfirmed.iter();
            let own = held.filter(|held| self.asker_of(&held.entry) == Some(session));
            if own.map(|held| held.reply.len()).sum::<usize>() > self.settings.output_bytes_hard {
                self.cut(session, CutReason::Output);
            }
        }
    }

    /// Passes on the replies of a connection that waited for this round or an earlier one, or sends
    /// errors in their place. Returns whether other replies are still waiting.
    pub(in crate::engine) fn release_writes(
        &mut self,
        backend: BackendId,
        round: u64,
        outcome: &Result<(), Unsure>,
    ) -> bool {
        let error = outcome.as_ref().err().map(|why| self.unsure_text(backend, why));
        let is_due = |held: &Unconfirmed| held.round <= round;
        while let Some(source) = self.backends.get_mut(backend)
            && source.unconfirmed.front().is_some_and(is_due)
            && let Some(Unconfirmed { entry, reply, .. }) = source.unconfirmed.pop_front()
        {
            match &error {
                None => self.on_confirmed(backend, &entry, &reply),
                Some(error) => self.on_unanswered(backend, &entry, false, error),
            }
        }
        if !self.backends.contains(backend) {
            return false;
        }
        self.after_replies(backend);
        self.backends.get(backend).is_some_and(|source| !source.unconfirmed.is_empty())
    }

    /// The error reply to a write that may not have reached enough replicas.
    fn unsure_text(&mut self, backend: BackendId, why: &Unsure) -> Vec<u8> {
        let Some(source) = self.backends.get(backend) else { return Vec::new() };
        let (address, wanted) = (source.address.clone(), source.write_acks.replicas);
        let mut error = Vec::new();
        match why {
            Unsure::Late(have) => {
                let mut servers = self.routes.servers.iter_mut();
                if let Some(server) = servers.find(|server| *server.address() == address) {
                    server.health.is_late = true;
                }
                let text = format!(
                    "NOREPLICAS The write is on the master {address} only, or on too few replicas: \
                     {have} of {wanted} confirmed it within write_acks_timeout"
                );
                write::error(&mut error, &text);
            }
            Unsure::Unknown(words) => {
                let words = String::from_utf8_lossy(words);
                let words = words.trim_start_matches('-').trim_end();
                let text = format!(
                    "NOREPLICAS The write is on the master {address}, and its replicas may not \
                     have it: {words}"
                );
                write::error(&mut error, &text);
            }
        }
        error
    }

    /// Fails the held-back replies of a lost connection. Their writes have run.
    pub(in crate::engine) fn give_up_unconfirmed(&mut self, backend: BackendId, reason: &str) {
        let held = std::mem::take(&mut self.backends[backend].unconfirmed);
        if held.is_empty() {
            return;
        }
        let error = self.unsure_text(backend, &Unsure::Unknown(reason.into()));
        for Unconfirmed { entry, .. } in held {
            self.on_unanswered(backend, &entry, false, &error);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::CommandId;
    use crate::ids::SessionId;

    #[test]
    fn a_pop_from_several_servers_that_took_nothing_is_not_a_write() {
        let session = SessionId::from_bits(1 << 32).expect("an id");
        let entry = InFlight::of_several(ids::EXEC, session, 0, 0, 0);
        for (reply, is_write) in [
            ("*1\r\n*-1\r\n", false),
            ("*1\r\n_\r\n", false),
            ("*-1\r\n", false),
            ("*1\r\n*2\r\n$1\r\nk\r\n$1\r\nv\r\n", true),
        ] {
            assert_eq!(acknowledges_write(&entry, reply.as_bytes()), is_write, "{reply:?}");
        }
    }

    #[test]
    fn a_part_of_a_transaction_counts_as_a_write_if_any_of_its_commands_writes() {
        let session = SessionId::from_bits(1 << 32).expect("an id");
        let exec = InFlight::swallow(ids::EXEC, 0);
        let entry = |commands: &[CommandId]| {
            let command = Engine::command_of_exec(commands.iter().copied());
            InFlight::exec_part(command, (session, 0, 0), &exec)
        };
        let writes = entry(&[ids::SORT_RO, ids::SET]);
        assert!(acknowledges_write(&writes, b"*2\r\n*0\r\n+OK\r\n"));
        assert!(!acknowledges_write(&writes, b"*-1\r\n"), "a watched key has changed");
        assert!(!acknowledges_write(&entry(&[ids::GET, ids::GET]), b"*2\r\n$-1\r\n$-1\r\n"));
    }
}
