//! Sessions whose clients have sent their last byte, and that still have work.
//!
//! [`flow::departures`](crate::engine::flow) decides what becomes of their requests. This is the
//! record that it decides by: which masters have failed since a client has left, and whether
//! its retries may have run elsewhere.
//!
//! Such sessions do not count for `proxy_max_clients`, but each has a descriptor and its input.
//! Nothing can slow down clients that wait for no reply. So when a shard has too many, the older
//! ones of the user with the most no longer wait for limits or turns. Only those that remain beyond
//! the bound count as clients again.

use super::read_ahead::AHEAD_BYTES_TOTAL;
use crate::clients::CutReason;
use crate::engine::core::{Backend, Core, Flags, Stall, State};
use crate::ids::{BackendId, SessionId};
use crate::slots::{SLOT_COUNT, SlotSet};
use crate::topology::{Address, Group, GroupIndex, Topology};
use std::collections::BTreeMap;
use std::rc::Rc;

/// A master that has failed, and the slots that it had.
type Failure = Rc<(Address, SlotSet)>;

#[derive(Debug, Default)]
struct Departure {
    at_us: u64,
    /// The size of its input at that time.
    bytes: usize,
    failures: Vec<Failure>,
    /// Retries at other proxies may have run before its held writes.
    is_overtaken: bool,
    /// It has been counted in the metrics.
    has_lost_request: bool,
}

/// See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Departures {
    sessions: BTreeMap<SessionId, Departure>,
    bytes: usize,
}

impl Departures {
    pub(super) fn end_session(&mut self, session: SessionId) {
        self.bytes -= self.sessions.remove(&session).map_or(0, |departure| departure.bytes);
    }

    /// A master of these slots that has failed since a session's client has left, or was down
    /// then. An empty set stands for all slots.
    pub(crate) fn failed_master(&self, session: SessionId, slots: &SlotSet) -> Option<&Address> {
        let mut failures = self.sessions.get(&session)?.failures.iter();
        let concerns = |of: &SlotSet| slots.is_empty() || slots.iter().any(|it| of.contains(it));
        failures.find(|failure| concerns(&failure.1)).map(|failure| &failure.0)
    }

    pub(crate) fn has_failures(&self, session: SessionId) -> bool {
        self.sessions.get(&session).is_some_and(|it| it.is_overtaken || !it.failures.is_empty())
    }

    pub(crate) fn is_overtaken(&self, session: SessionId) -> bool {
        self.sessions.get(&session).is_some_and(|departure| departure.is_overtaken)
    }

    /// Records that a request of a session does not run. Returns whether it is the first.
    pub(crate) fn note_lost_request(&mut self, session: SessionId) -> bool {
        let departure = self.sessions.get_mut(&session);
        departure.is_some_and(|it| !std::mem::replace(&mut it.has_lost_request, true))
    }
}

impl Core {
    /// Whether a session's client has sent its last byte.
    pub(crate) fn has_left(&self, session: SessionId) -> bool {
        self.sessions.get(session).is_some_and(|target| target.flags.contains(Flags::EOF))
    }

    /// How many sessions do not count for `proxy_max_clients`.
    #[inline]
    pub(crate) fn departed(&self) -> usize {
        match self.departures.bytes > 2 * AHEAD_BYTES_TOTAL {
            true => 0,
            false => self.departures.sessions.len().min(self.settings.departed_max),
        }
    }

    pub(crate) fn note_departure(&mut self, session: SessionId) {
        let bytes = self.sessions[session].waiting_input().len();
        let failures = self.failures(|index, group| self.is_down(index, group));
        let departure = Departure { at_us: self.now_us, bytes, failures, ..Departure::default() };
        self.departures.sessions.insert(session, departure);
        self.departures.bytes += bytes;
        self.resends.is_due |= self.resends.has_requests_of(session);
        if self.departures.sessions.len() > self.settings.departed_max
            || self.departures.bytes > AHEAD_BYTES_TOTAL
        {
            self.hurry_older_departures();
        }
    }

    #[cold]
    fn hurry_older_departures(&mut self) {
        let user = |session: &SessionId| self.sessions[*session].user;
        let mut weights: BTreeMap<u16, usize> = BTreeMap::new();
        for (session, departure) in &self.departures.sessions {
            let place_bytes = AHEAD_BYTES_TOTAL / self.settings.departed_max.max(1);
            *weights.entry(user(session)).or_default() += departure.bytes.max(place_bytes);
        }
        let heaviest = weights.into_iter().max_by_key(|(_, weight)| *weight).map(|(user, _)| user);
        let all = self.departures.sessions.iter().filter(|it| Some(user(it.0)) == heaviest);
        let mut all = Vec::from_iter(all.map(|(session, departure)| (departure.at_us, *session)));
        all.sort_unstable();
        for &(_, session) in &all[..all.len() / 2] {
            match self.sessions[session].stall {
                // Servers have all its requests, so only replies are lost.
                Stall::None if !self.resends.has_requests_of(session) => {
                    self.cut(session, CutReason::Crowded);
                }
                _ => self.make_urgent(session),
            }
        }
    }

    /// Exempts a session from limits and turns, because it cannot be kept for long.
    pub(crate) fn make_urgent(&mut self, session: SessionId) {
        if self.is_open(session) && self.sessions[session].flags.raise(Flags::URGENT) {
            self.sessions[session].flags.remove(Flags::LIMITED | Flags::PACED);
            self.offer_again(session);
            self.after_output(session);
        }
    }

    /// Offers a session's next request again, if it only waits for permission to be sent.
    pub(crate) fn offer_again(&mut self, session: SessionId) {
        match self.sessions[session].stall {
            Stall::Turn => self.leave_queue(session),
            Stall::Parked | Stall::Held | Stall::Limit | Stall::Pipeline | Stall::Order => {}
            _ => return,
        }
        self.make_resumable(session);
    }

    /// Whether a master is being replaced, or has refused a new connection. A lost connection
    /// alone proves nothing, and neither does a fence. In a planned promotion, the server may
    /// already have become a replica.
    fn is_down(&self, index: GroupIndex, group: &Group) -> bool {
        let servers = self.routes.master(index).map(|it| &self.routes.servers[usize::from(it)]);
        let shared = || servers.iter().flat_map(|it| it.shared()).map(|it| &self.backends[it]);
        let has_failed = |target: &Backend| target.attempts > 1 && !target.was_fenced;
        group.tenure.is_failing_over
            || !group.tenure.is_promoting
                && shared().any(has_failed)
                && shared().all(|target| target.state != State::Ready)
    }

    /// The present masters that meet a condition.
    fn failures(&self, has_failed: impl Fn(GroupIndex, &Group) -> bool) -> Vec<Failure> {
        let Topology { groups, slots, .. } = &*self.routes.topology;
        let failed = (0..).map(GroupIndex).zip(groups).filter(|it| has_failed(it.0, it.1));
        let failure = |(index, group): (GroupIndex, &Group)| {
            let own = (0..SLOT_COUNT).filter(|slot| slots[*slot].state.group() == Some(index));
            Rc::new((Address::clone(&group.master), own.map(|slot| slot as u16).collect()))
        };
        failed.map(failure).collect()
    }

    /// Records the failures that a topology shows, before it is installed.
    pub(crate) fn note_failovers(&mut self, next: &Topology) {
        if self.departures.sessions.is_empty() {
            return;
        }
        let failures = self.failures(|index, group| {
            let Some(new) = next.groups.iter().find(|new| new.id == group.id) else { return false };
            let is_replaced = match (group.tenure.failover_epoch, new.tenure.failover_epoch) {
                (Some(before), Some(after)) => before != after,
                // Such a topology does not say whether the change is planned.
                _ => new.master != group.master && self.has_outage(index),
            };
            new.tenure.is_failing_over || is_replaced
        });
        self.add_failures(&failures);
    }

    /// Records the failures that the loss of a connection shows.
    pub(crate) fn note_lost_master(&mut self, backend: BackendId) {
        if self.departures.sessions.is_empty() {
            return;
        }
        let address = &self.backends[backend].address;
        let failures = match self.is_replaced(backend) {
            true => vec![Rc::new((Address::clone(address), self.slots_in_flight_at(backend)))],
            false => self.failures(|index, it| it.master == *address && self.is_down(index, it)),
        };
        self.add_failures(&failures);
    }

    /// Records that the sessions which wait at a barrier, or behind those, must not write any more.
    pub(crate) fn note_overtaken(&mut self) {
        let mut concerned = Vec::new();
        for (session, departure) in &mut self.departures.sessions {
            if matches!(self.sessions[*session].stall, Stall::Parked | Stall::Held | Stall::Order)
                || self.resends.has_requests_of(*session)
            {
                departure.is_overtaken = true;
                concerned.push(*session);
            }
        }
        concerned.into_iter().for_each(|session| self.offer_again(session));
    }

    fn add_failures(&mut self, failures: &[Failure]) {
        let mut concerned = Vec::new();
        for failure in failures {
            for (session, departure) in &mut self.departures.sessions {
                if !departure.failures.contains(failure) {
                    departure.failures.push(Rc::clone(failure));
                    concerned.push(*session);
                }
            }
        }
        self.resends.is_due |= !concerned.is_empty();
        concerned.into_iter().for_each(|session| self.offer_again(session));
    }
}
