//! Servers that are overloaded.
//!
//! What a server has received, it runs, even if the client has left. So requests for a slow server
//! wait in the proxy, where they can be dropped and put in a fair order.
//!
//! A shared connection is *throttled* when a reply is late, or its server is silent. Its sessions
//! then take [`turns`], as far as the [`limit`] on requests in flight allows. That ends a second
//! after the last late reply. A connection that is not throttled only compares one time per read.
//!
//! - [`departures`]: closes sessions whose clients have given up.
//! - [`load`]: records which commands and clients cause the load.
//! - [`watched`]: the turns of transactions on dedicated connections.

mod departures;
mod limit;
mod load;
mod queue;
mod turns;
mod watched;

pub(crate) use turns::Turn;

use crate::command::ids;
use crate::engine::core::connections::in_flight::since_us;
use crate::engine::core::{Backend, Core, InFlight, Lane, Role, Stall, State};
use crate::ids::{BackendId, SessionId};
use codis_proto::link::v1::Overload;
use limit::Limit;
use load::Load;
use queue::Queue;
use turns::Measurement;
use watched::Watched;

/// A server that has been late for this long is overloaded. One that has been on time for this long
/// is no longer throttled. In microseconds.
const LASTING_US: u64 = 1_000_000;

/// The state of a throttled connection.
#[derive(Debug)]
pub(crate) struct Throttle {
    limit: Limit,
    queue: Queue,
    measurement: Measurement,
    watched: Watched,
    load: Load,
    /// The first and the last reply that was late, or that sessions had to wait for.
    late_replies_us: Option<(u64, u64)>,
}

impl Throttle {
    fn note_late_reply(&mut self, now_us: u64) {
        self.late_replies_us.get_or_insert((now_us, now_us)).1 = now_us;
    }

    fn queues(&self) -> [&Queue; 2] {
        [&self.queue, &self.watched.queue]
    }

    fn queues_mut(&mut self) -> [&mut Queue; 2] {
        [&mut self.queue, &mut self.watched.queue]
    }

    /// The sessions that wait for their turn.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = SessionId> {
        self.queues().into_iter().flat_map(Queue::sessions)
    }

    pub(crate) fn waiting_count(&self) -> usize {
        self.queues().iter().map(|queue| queue.sessions().len()).sum()
    }

    /// Whether it waits for replies on dedicated connections.
    pub(crate) fn has_transactions(&self) -> bool {
        self.watched.is_running()
    }
}

impl Backend {
    /// How long its oldest request has waited, if that is more than a round trip and `late_us`.
    /// The shortest wait for a reply counts as the round trip.
    #[inline(always)]
    pub(crate) fn lateness(&mut self, now_us: u64, late_us: u32) -> Option<u32> {
        let latency_us = since_us(now_us).wrapping_sub(self.in_flight.front()?.since_us);
        self.round_trip_us = self.round_trip_us.min(latency_us);
        (latency_us - self.round_trip_us > late_us).then_some(latency_us)
    }
}

impl Core {
    /// Bytes of a late reply have arrived.
    #[cold]
    pub(crate) fn on_late_reply(&mut self, backend: BackendId, latency_us: u32) {
        let (now_us, target) = (self.now_us, &self.backends[backend]);
        // The request may have waited for the connection.
        if now_us - target.times.since_us < latency_us.into()
            || now_us < target.times.unthrottled_until_us
            || !self.compatibility().throttles_overload()
        {
            return;
        }
        if target.role == Role::Dedicated {
            // Other requests on such a connection may block, or be large.
            let is_of_transaction =
                |it: &InFlight| [ids::WATCH, ids::MULTI, ids::TIME].contains(&it.command);
            if target.in_flight.front().is_some_and(is_of_transaction) && !target.retired {
                let shared = self.backend_at(target.server, Lane::own(0), 0);
                self.on_late_reply(shared, latency_us);
            }
            return;
        }
        let path = target.path(&self.settings);
        let limit = Limit::by_latency(target.in_flight.len(), latency_us, path);
        if let Some(throttle) = self.throttle(backend, limit) {
            throttle.note_late_reply(now_us);
        }
    }

    /// Sends nothing more to a silent server until it replies.
    pub(crate) fn throttle_silent(&mut self, server: usize) {
        let target = &self.routes.servers[server];
        let is_replica = target.replica;
        for backend in target.shared().collect::<Vec<_>>() {
            if is_replica {
                // Other servers can answer these reads.
                self.end_throttle(backend);
            } else if let Some(throttle) = self.throttle(backend, Limit::default()) {
                throttle.limit.close();
                throttle.watched.limit.close();
                if self.backends[backend].in_flight.is_empty() {
                    self.ping(backend);
                }
            }
        }
        self.end_departed(server);
    }

    /// The throttle of a connection, if it can have one. A new one begins with `limit`.
    fn throttle(&mut self, backend: BackendId, limit: Limit) -> Option<&mut Throttle> {
        let target = &mut self.backends[backend];
        if (target.role, target.state, target.retired) != (Role::Shared, State::Ready, false) {
            return None;
        }
        Some(target.throttle.get_or_insert_with(|| {
            self.throttled.push(backend);
            let (queue, measurement, watched) = Default::default();
            let load = Load::new(self.now_us);
            Box::new(Throttle { limit, queue, measurement, watched, load, late_replies_us: None })
        }))
    }

    /// Ends the throttle of a connection whose server has been on time for a while.
    fn relax(&mut self, backend: BackendId) {
        let target = &self.backends[backend];
        let Some(throttle) = &target.throttle else { return };
        let late_us = u64::from(target.round_trip_us) + u64::from(self.settings.late_us);
        if throttle.waiting_count() == 0
            && !throttle.has_transactions()
            && throttle.measurement.pending() == 0
            && throttle
                .late_replies_us
                .is_none_or(|(_, last_us)| self.now_us >= last_us + LASTING_US)
            && target.waits_us(self.now_us).0.is_none_or(|waited_us| waited_us < late_us)
        {
            self.end_throttle(backend);
        }
    }

    /// Lets the sessions that wait for their turn on a connection try again. Returns them.
    pub(crate) fn end_throttle(&mut self, backend: BackendId) -> Vec<SessionId> {
        let Some(throttle) = self.backends[backend].throttle.take() else { return Vec::new() };
        self.throttled.retain(|other| *other != backend);
        let waiting: Vec<SessionId> = throttle.waiting().collect();
        self.wake(waiting.clone(), Stall::Turn);
        waiting
    }

    /// What a connection knows about its server's overload, if there is one.
    pub(crate) fn overload(&self, target: &Backend) -> Option<Overload> {
        let throttle = target.throttle.as_ref()?;
        let (first_us, last_us) = throttle.late_replies_us?;
        let lasts = last_us >= first_us + LASTING_US && self.now_us < last_us + 2 * LASTING_US;
        lasts.then(|| {
            let (commands, clients) = throttle.load.shares(self.now_us);
            let (address, waiting) = (target.address.to_string(), throttle.waiting_count() as u64);
            Overload { address, waiting, commands, clients }
        })
    }
}
