//! Writes that are acknowledged only when replicas have them (`write_acks`).
//!
//! A master replies to a write before its replicas have it. The proxy holds such a reply back while
//! the connection continues: later requests are answered, and their replies wait only for the order
//! within their session. One marker write and one WAIT cover all writes that were answered before
//! ([`super::acks`]), and usually those that were only sent ([`super::early`]). Once enough
//! replicas have the marker, they have all earlier writes, and the replies are passed on. To the
//! rest of the engine this looks like a slower server.
//!
//! A topology that needs fewer replicas also applies to the replies that are held back. So they go
//! on when a dead replica has left its group's in-sync set.
//!
//! If replicas do not confirm in time, clients get an error that the write is on the master only. A
//! master that has lost its replicas gets no more writes. They are refused before they run, until
//! it has enough replicas again.

use super::FanOuts;
use crate::clients::CutReason;
use crate::command::{self, ids};
use crate::engine::core::connections::in_flight::Unconfirmed;
use crate::engine::core::{Backend, Core, Event, InFlight, Kind};
use crate::ids::BackendId;
use crate::resp::encode;
use codis_conventions::errors::ErrorClass;

/// Replies of at least this many bytes are counted against their session's limit while they are
/// held back.
const LARGE_BYTES: usize = 16 * 1024;

/// Why it is unknown whether replicas have a write.
#[derive(Debug)]
pub(super) enum Unsure {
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

/// Whether a reply acknowledges a write that replicas must have first.
#[inline]
pub(crate) fn must_confirm(source: &Backend, entry: &InFlight, reply: &[u8]) -> bool {
    source.write_acks.replicas > 0 && acknowledges_write(entry, reply)
}

/// The error reply to a write that has run, if its master cannot be asked about its replicas.
pub(crate) fn unconfirmed_error(master: &str, reason: &str) -> Vec<u8> {
    encode::error(&ErrorClass::AcksUnknown.text(master, reason.trim_start_matches('-').trim_end()))
}

impl FanOuts {
    /// Holds a reply back until replicas have its write.
    #[inline(never)]
    pub(crate) fn keep_back(
        &mut self,
        core: &mut Core,
        backend: BackendId,
        entry: &InFlight,
        reply: &[u8],
    ) {
        let round = self.expect_acks(core, backend);
        let source = &mut core.backends[backend];
        let kept = Unconfirmed { entry: *entry, reply: reply.into(), round, offset: None };
        source.unconfirmed.push_back(kept);
        if reply.len() >= LARGE_BYTES
            && let Some(session) = core.asker_of(entry)
        {
            let held = core.backends[backend].unconfirmed.iter();
            let own = held.filter(|held| core.asker_of(&held.entry) == Some(session));
            if own.map(|held| held.reply.len()).sum::<usize>() > core.settings.output_bytes_hard {
                core.cut(session, CutReason::Output);
            }
        }
    }
}

/// Passes on the replies of a connection that waited for this round or an earlier one, or sends
/// errors in their place. Returns whether other replies are still waiting.
pub(super) fn release_writes(
    core: &mut Core,
    backend: BackendId,
    round: u64,
    outcome: &Result<(), Unsure>,
) -> bool {
    let Some(source) = core.backends.get(backend) else { return false };
    let others_wait = source.unconfirmed.back().is_some_and(|last| last.round > round);
    let error = outcome.as_ref().err().map(|why| unsure_text(core, backend, why));
    core.emit(Event::Confirmed { backend, round, error });
    others_wait
}

/// The error reply to a write that may not have reached enough replicas.
fn unsure_text(core: &mut Core, backend: BackendId, why: &Unsure) -> Vec<u8> {
    let source = &core.backends[backend];
    let (address, wanted) = (source.address.clone(), source.write_acks.replicas);
    match why {
        Unsure::Late(have) => {
            let mut servers = core.routes.servers.iter_mut();
            if let Some(server) = servers.find(|server| *server.address() == address) {
                server.health.is_late = true;
            }
            let detail = format!("{have} of {wanted} confirmed it within write_acks_timeout");
            encode::error(&ErrorClass::TooFewAcks.text(address, detail))
        }
        Unsure::Unknown(words) => unconfirmed_error(&address, &String::from_utf8_lossy(words)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::CommandId;
    use crate::engine::core::servers::health::command_of_exec;
    use crate::ids::SessionId;

    #[test]
    fn a_pop_from_several_servers_that_took_nothing_is_not_a_write() {
        let session = SessionId::from_bits(1 << 32).expect("an id");
        let entry = InFlight::new(ids::EXEC, Kind::OfSeveral { session, round: 0, key: 0 }, 0);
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
        let exec = InFlight::new(ids::EXEC, Kind::Swallow, 0);
        let entry = |commands: &[CommandId]| {
            let command = command_of_exec(commands.iter().copied());
            InFlight::exec_part(command, (session, 0, 0), &exec)
        };
        let writes = entry(&[ids::SORT_RO, ids::SET]);
        assert!(acknowledges_write(&writes, b"*2\r\n*0\r\n+OK\r\n"));
        assert!(!acknowledges_write(&writes, b"*-1\r\n"), "a watched key has changed");
        assert!(!acknowledges_write(&entry(&[ids::GET, ids::GET]), b"*2\r\n$-1\r\n$-1\r\n"));
    }
}
