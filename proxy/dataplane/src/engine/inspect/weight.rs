//! The memory that clients use, and the closing of the largest one: `maxmemory_clients`.
//!
//! Nothing is counted on the path of a request. The memory is measured when the control thread asks
//! for it. The control thread does so after enough bytes have arrived that the limit may have been
//! reached.

use crate::clients::CutReason;
use crate::engine::Engine;
use crate::engine::core::routing::lending::Loan;
use crate::engine::core::{Backend, Core, Flags, InFlight, Session};
use crate::ids::{OfSession, SessionId, Table};
use crate::messages::ClientsWeight;

impl Backend {
    /// Each request in flight and its size. Its bytes are kept until it has been answered.
    fn requests(&self) -> impl Iterator<Item = (&InFlight, usize)> {
        let ends = self.in_flight.iter().skip(1).map(|next| next.offset()).chain([self.written]);
        let bytes = |(entry, end): (&InFlight, u32)| end.wrapping_sub(entry.offset());
        self.in_flight.iter().zip(ends).map(move |pair| (pair.0, bytes(pair) as usize))
    }
}

impl Engine {
    /// The memory of each session: its own buffers, its requests at servers, and parts of replies
    /// that wait for the rest.
    fn weights(&self) -> Table<OfSession, usize> {
        let mut weights = Table::default();
        for (session, target) in self.core.sessions.iter() {
            let buffers = size_of::<Session>() + target.input.capacity() + target.reply_bytes();
            let lent = self.core.loans.get(&session).map_or(0, Loan::held);
            weights.insert(session, buffers + lent + self.transactions.held_for(session));
        }
        let mut add = |session: Option<SessionId>, bytes: usize| {
            if let Some(weight) = session.and_then(|session| weights.get_mut(session)) {
                *weight += bytes;
            }
        };
        for (_, backend) in self.core.backends.iter() {
            for (entry, bytes) in backend.requests() {
                add(self.core.asker_of(entry), bytes);
            }
            let first = backend.in_flight.front().and_then(|first| self.core.asker_of(first));
            add(first, backend.reply.partial.capacity());
        }
        for (_, gather) in &self.core.gathers {
            add(Some(gather.session), gather.held());
        }
        for (session, held) in self.fans.each_held() {
            add(Some(session), held);
        }
        weights
    }

    /// The memory of all clients, and of the largest one.
    #[must_use]
    pub fn weigh_clients(&self) -> ClientsWeight {
        let weights = self.weights();
        let open = weights.iter().filter(|(session, _)| self.core.is_open(*session));
        ClientsWeight {
            total: open.map(|(_, bytes)| *bytes as u64).sum(),
            largest: largest(&self.core, &weights).map_or(0, |(_, bytes)| bytes as u64),
        }
    }

    /// Closes the client that uses the most memory, if it uses at least `bytes_min`.
    pub fn evict_client(&mut self, bytes_min: u64) {
        let largest = largest(&self.core, &self.weights());
        let Some((session, bytes)) = largest.filter(|(_, bytes)| *bytes as u64 >= bytes_min) else {
            return;
        };
        let client = self.client_info(session);
        tracing::warn!(
            shard = self.core.shard,
            id = client.id,
            addr = ?client.addr,
            user = client.user,
            command = client.command,
            bytes,
            "closing the client that uses the most memory: clients exceed maxmemory_clients"
        );
        self.core.cut(session, CutReason::Evicted);
    }
}

/// The session that uses the most memory, and how much. Sessions with CLIENT NO-EVICT are left
/// out.
fn largest(core: &Core, weights: &Table<OfSession, usize>) -> Option<(SessionId, usize)> {
    let spared = Flags::DEAD | Flags::NO_EVICT;
    let sizes = weights.iter().map(|(session, bytes)| (session, *bytes));
    sizes
        .filter(|(session, _)| !core.sessions[*session].flags.intersects(spared))
        .max_by_key(|(_, bytes)| *bytes)
}
