//! Deliberate faults, to show that `codis-loadtest check` finds them.
//!
//! This is compiled only with the feature `fault-injection`, which is off by default.
//! `CODIS_INJECT_FAULT` selects a fault: `drop-writes`, `swap-replies` or `stale-after-move`.
//! Never use such a proxy for anything else.

use super::Core;
use crate::command::CommandId;
use crate::engine::core::servers::table::Route;
use crate::engine::core::{Flow, Kind};
use crate::ids::{BackendId, SessionId};
use crate::resp::Request;
use crate::topology::Address;
use ahash::AHashMap;

/// One in this many writes is acknowledged but not sent to its server.
const DROPPED_EVERY: u64 = 100_000;
/// One in this many replies is swapped with the one before it.
const SWAPPED_EVERY: u64 = 100_000;
/// How many old values are remembered.
const STALE_MAX: usize = 1_000_000;

/// The kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    DropWrites,
    SwapReplies,
    StaleAfterMove,
}

/// The fault of a shard, and its state.
#[derive(Debug, Default)]
pub(crate) struct InjectedFault {
    fault: Option<Fault>,
    count: u64,
    /// The first reply to GET for each key, and its server.
    stale: AHashMap<Vec<u8>, (Address, Vec<u8>)>,
}

impl InjectedFault {
    pub(super) fn from_environment() -> Self {
        let fault = match std::env::var("CODIS_INJECT_FAULT").as_deref() {
            Ok("drop-writes") => Some(Fault::DropWrites),
            Ok("swap-replies") => Some(Fault::SwapReplies),
            Ok("stale-after-move") => Some(Fault::StaleAfterMove),
            _ => None,
        };
        Self { fault, ..Self::default() }
    }

    fn is_due(&mut self, fault: Fault, every: u64) -> bool {
        if self.fault != Some(fault) {
            return false;
        }
        self.count += 1;
        self.count.is_multiple_of(every)
    }

    /// Records a server's reply. `request` has the bytes of its request.
    pub(crate) fn saw(&mut self, server: &Address, request: Option<&[u8]>, reply: &[u8]) {
        const GET: &[u8] = b"*2\r\n$3\r\nGET\r\n$";
        if self.fault != Some(Fault::StaleAfterMove) || self.stale.len() >= STALE_MAX {
            return;
        }
        let key = request.and_then(|request| {
            let rest = request.strip_prefix(GET)?;
            let end = memchr::memchr(b'\n', rest)?;
            let len: usize = std::str::from_utf8(&rest[..end - 1]).ok()?.parse().ok()?;
            rest.get(end + 1..end + 1 + len)
        });
        if let Some(key) = key.filter(|_| reply.starts_with(b"$")) {
            let first = || (server.clone(), reply.to_vec());
            self.stale.entry(key.to_vec()).or_insert_with(first);
        }
    }
}

impl Core {
    /// Sends a wrong reply to a request if one is due.
    pub(crate) fn inject_fault(
        &mut self,
        session: SessionId,
        id: CommandId,
        request: &Request<'_>,
    ) -> Option<Flow> {
        let reply: Vec<u8> = match (id.command().name, request.args.len()) {
            ("set", 3) if self.injected.is_due(Fault::DropWrites, DROPPED_EVERY) => {
                b"+OK\r\n".to_vec()
            }
            ("hset", 4) | ("sadd", 3) if self.injected.is_due(Fault::DropWrites, DROPPED_EVERY) => {
                b":1\r\n".to_vec()
            }
            ("get", 2) => self.stale_copy(request.arg(1))?,
            _ => return None,
        };
        self.reply(session, &reply);
        Some(Flow::Next)
    }

    fn stale_copy(&mut self, key: &[u8]) -> Option<Vec<u8>> {
        let (server, _) = self.injected.stale.get(key)?;
        let Route::Server { master, .. } = self.routes.slots[usize::from(self.routes.slot(0, key))]
        else {
            return None;
        };
        if *server == self.routes.address(master) {
            return None;
        }
        self.injected.stale.remove(key).map(|(_, reply)| reply)
    }

    /// Swaps the replies to the last two requests on a backend if that is due.
    pub(super) fn inject_swap(&mut self, backend: BackendId) {
        let entries = &mut self.backends[backend].in_flight;
        let [.., one, other] = entries.make_contiguous() else { return };
        if matches!((one.kind, other.kind), (Kind::Reply { .. }, Kind::Reply { .. }))
            && self.injected.is_due(Fault::SwapReplies, SWAPPED_EVERY)
        {
            std::mem::swap(&mut one.kind, &mut other.kind);
        }
    }
}
