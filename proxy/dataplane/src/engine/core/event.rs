//! What the core tells features. [`crate::engine::events`] passes it on.

use super::Core;
use crate::engine::core::connections::in_flight::Unconfirmed;
use crate::engine::core::{InFlight, State};
use crate::ids::{BackendId, SessionId};
use crate::slots::SlotSet;
use crate::topology::Address;
use codis_proto::link::v1::AclLogEntry;
use std::collections::VecDeque;

/// Something that features may have to act on. A backend that a queued event names is not removed.
#[derive(Debug)]
pub(crate) enum Event {
    /// A request between MULTI and EXEC was refused.
    Rejected(SessionId),
    /// A session needs new connections for tracking, because the rules of its user have changed.
    LaneChanged(SessionId),
    /// A session has logged in, or has been reset.
    UserChanged(SessionId),
    /// Something was refused to a session, for ACL LOG.
    Denied(SessionId, Box<AclLogEntry>),
    /// The cache has answered a request that was slow.
    SlowHit {
        session: SessionId,
        request: Vec<u8>,
        elapsed_us: u32,
    },
    /// A tracking connection is to be made. It may have to wait for another one.
    Connecting(BackendId),
    /// A connection has completed its handshake.
    Ready(BackendId),
    Lost(Lost),
    /// A request of a lost connection has waited in vain to be sent again. The backend may be gone.
    Unanswered {
        backend: BackendId,
        entry: InFlight,
        error: Vec<u8>,
    },
    /// A lost connection is closed. [`Core::after_end`] follows once its loss has been handled.
    Ended(BackendId),
    /// A subscriber or lookout connection gets no more requests. It is closed afterwards.
    Retired(BackendId),
    /// The writes of a connection have waited for replicas up to this round. `error` replaces their
    /// replies if replicas have not confirmed them.
    Confirmed {
        backend: BackendId,
        round: u64,
        error: Option<Vec<u8>>,
    },
    /// A server's fence is newer than the topology, so this proxy may not use the server.
    FencedOut(Address),
    /// A server has no fence that is newer than the topology.
    FencePassed(Address),
    /// A server responds again after it was down. It may have other commands now.
    ServerBack,
    /// The master with this index reports that it is a replica.
    Demoted(u16),
    /// What clients have read from these slots may be out of date. They have left their servers,
    /// and everything in flight for them there has been answered.
    SlotsLeft(SlotSet),
}

/// A connection that is lost, and its requests without a reply.
#[derive(Debug)]
pub(crate) struct Lost {
    pub(crate) backend: BackendId,
    pub(crate) was_ready: bool,
    pub(crate) reason: String,
    /// Writes that have run, and that replicas had yet to confirm.
    pub(crate) unconfirmed: VecDeque<Unconfirmed>,
    pub(crate) requests: VecDeque<InFlight>,
    /// A part of the reply to the first request has arrived.
    pub(crate) begun: bool,
    /// That part has been passed on.
    pub(crate) streamed: bool,
    /// The error reply for `requests`.
    pub(crate) error: Vec<u8>,
}

impl Core {
    pub(crate) fn emit(&mut self, event: Event) {
        self.events.push_back(event);
    }

    #[inline(always)]
    pub(crate) fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// The oldest event. After the last one, the backends that had to stay for events are removed.
    pub(crate) fn next_event(&mut self) -> Option<Event> {
        if self.events.is_empty() {
            for backend in self.removed.drain(..) {
                self.backends.remove(backend);
            }
        }
        self.events.pop_front()
    }

    /// Removes a retired backend without a connection, once no event can name it.
    pub(super) fn remove_backend(&mut self, backend: BackendId) {
        if self.has_events() {
            self.backends[backend].state = State::Down;
            self.removed.push(backend);
        } else {
            self.backends.remove(backend);
        }
    }
}
