//! Servers that are overloaded.
//!
//! What a server has received, it runs, even if the client has left. So requests for a slow server
//! wait in the proxy, where they get a fair order, and where useless reads can be refused.
//!
//! A shared connection is *throttled* when a reply is late, or its server is silent. Its sessions
//! then take [`turns`], as far as the [`limit`] on the work in flight allows. That ends a second
//! after the last late reply. A connection that is not throttled only compares one time per read.
//!
//! - [`meter`] measures the work, and [`costs`] predicts it.
//! - [`load`] records which commands and clients cause it.
//! - [`watched`] has the turns of transactions on dedicated connections.

mod costs;
mod limit;
mod load;
mod meter;
mod queue;
mod turns;
mod watched;

pub(crate) use turns::Turn;

use crate::clients::CutReason;
use crate::command::{self, ids};
use crate::engine::core::connections::in_flight::since_us;
use crate::engine::core::servers::health::may_take_long;
use crate::engine::core::{Backend, Core, Flags, InFlight, Lane, Role, Stall, State};
use crate::ids::{BackendId, SessionId};
use codis_proto::link::v1::Overload;
use costs::Costs;
use limit::{Limit, Sample};
use load::{Load, Source};
use meter::Meter;
use queue::Queue;
use watched::Watched;

/// The part of a shard's share of `proxy_max_clients` that is kept free of waiting sessions.
const FREE_DIVISOR: usize = 16;

/// A server that has been late for this long is overloaded. One that has been on time for this long
/// is no longer throttled. In microseconds.
const LASTING_US: u64 = 1_000_000;

/// The state of a throttled connection.
#[derive(Debug)]
pub(crate) struct Throttle {
    limit: Limit,
    queue: Queue,
    meter: Meter,
    costs: Costs,
    watched: Vec<Watched>,
    load: Load,
    /// When its server last counted as silent.
    silent_us: Option<u64>,
    /// The first and the last reply that was late, or that sessions had to wait for.
    late_replies_us: Option<(u64, u64)>,
}

impl Throttle {
    fn note_late_reply(&mut self, now_us: u64) {
        self.late_replies_us.get_or_insert((now_us, now_us)).1 = now_us;
    }

    /// The work in flight that counts toward the limit, in microseconds.
    fn work_us(&self) -> u64 {
        let watched_ns: u64 = self.watched.iter().map(|watched| watched.counted_ns).sum();
        (self.meter.counted_ns + watched_ns) / 1000
    }

    fn has_room(&self) -> bool {
        self.work_us() < self.limit.work_us
    }

    /// What is known about a request that is sent now.
    fn start_sample(&self) -> Sample {
        Sample { limit_us: self.limit.work_us, own_us: self.work_us(), latency_us: 0 }
    }

    fn on_measured(&mut self, source: Option<Source>, work_us: u64, sample: Sample, now_us: u64) {
        self.load.add(source, work_us, now_us);
        // A server replies after all that it has read, so later requests may have been ahead too.
        let own_us = sample.own_us.max(work_us + self.work_us());
        self.limit.adapt(Sample { own_us, ..sample }, self.queue.timeout_us(now_us));
        if self.waiting_count() > 0 {
            self.note_late_reply(now_us);
        }
    }

    /// The sessions that wait for their turn.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = SessionId> {
        self.queue.sessions()
    }

    pub(crate) fn waiting_count(&self) -> usize {
        self.queue.sessions().len()
    }

    /// Whether it waits for replies on dedicated connections.
    pub(crate) fn has_transactions(&self) -> bool {
        !self.watched.is_empty()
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
        // Until it is measured, the latency counts as the work of the requests that may take long.
        let is_first = target.throttle.as_ref().is_none_or(|it| it.late_replies_us.is_none());
        let sent = target.in_flight.iter().take_while(|_| is_first);
        let slow =
            Vec::from_iter(sent.filter(|it| may_take_long(it.command)).map(InFlight::counted));
        let work_ns = u64::from(latency_us.saturating_sub(target.round_trip_us)) * 1000;
        if let Some(throttle) = self.throttle(backend) {
            throttle.note_late_reply(now_us);
            for command in &slow {
                throttle.costs.assume(*command, work_ns / slow.len() as u64);
            }
        }
    }

    /// Sends nothing more to a silent server until it replies.
    pub(crate) fn throttle_silent(&mut self, server: usize) {
        let target = &self.routes.servers[server];
        let (is_replica, now_us) = (target.replica, self.now_us);
        let throttled_before = self.throttled.len();
        for backend in target.shared().collect::<Vec<_>>() {
            if is_replica {
                // Other servers can answer these reads.
                self.end_throttle(backend);
            } else if let Some(throttle) = self.throttle(backend) {
                throttle.silent_us = Some(now_us);
                if self.backends[backend].in_flight.is_empty() {
                    self.ping(backend);
                }
            }
        }
        if self.throttled.len() > throttled_before {
            self.resume_reading_all();
        }
    }

    /// The throttle of a connection, if it can have one.
    fn throttle(&mut self, backend: BackendId) -> Option<&mut Throttle> {
        let target = &mut self.backends[backend];
        if (target.role, target.state, target.retired) != (Role::Shared, State::Ready, false) {
            return None;
        }
        if target.throttle.is_none() {
            self.throttled.push(backend);
            target.throttle = Some(Box::new(Throttle {
                limit: Limit::new(&self.settings, target.round_trip_us),
                queue: Queue::default(),
                meter: Meter::new(target),
                costs: Costs::default(),
                watched: Vec::new(),
                load: Load::new(self.now_us),
                silent_us: None,
                late_replies_us: None,
            }));
        }
        target.throttle.as_deref_mut()
    }

    /// Ends the throttle of a connection whose server has been on time for a while.
    fn relax(&mut self, backend: BackendId) {
        let target = &self.backends[backend];
        let Some(throttle) = &target.throttle else { return };
        let late_us = u64::from(target.round_trip_us) + u64::from(self.settings.late_us);
        if throttle.waiting_count() == 0
            && !throttle.has_transactions()
            && throttle.meter.is_idle()
            && throttle
                .late_replies_us
                .is_none_or(|(_, last_us)| self.now_us >= last_us + LASTING_US)
            && target.waits_us(self.now_us).0.is_none_or(|waited_us| waited_us < late_us)
        {
            self.end_throttle(backend);
        }
    }

    /// Lets the sessions that wait for their turn on a connection try again.
    pub(crate) fn end_throttle(&mut self, backend: BackendId) {
        let Some(throttle) = self.backends[backend].throttle.take() else { return };
        self.throttled.retain(|other| *other != backend);
        self.wake(throttle.waiting().collect(), Stall::Turn);
    }

    /// Closes a session that has long waited to read from a slow server, if such sessions take the
    /// last room of the shard.
    #[cold]
    pub(crate) fn make_room_for_session(&mut self) {
        let share = self.settings.config.proxy_max_clients / self.settings.shards;
        let throttles = self.throttled.iter().filter_map(|it| self.backends[*it].throttle.as_ref());
        let waiting: usize = throttles.clone().map(|it| it.waiting_count()).sum();
        if self.sessions.len() - self.departed() <= share - share / FREE_DIVISOR
            || waiting <= share / FREE_DIVISOR
            // The only group takes nothing from others.
            || self.routes.masters().nth(1).is_none()
        {
            return;
        }
        let only_reads = |session: &SessionId| {
            self.sessions.get(*session).is_some_and(|target| {
                !target.flags.intersects(Flags::EOF | Flags::PAUSED | Flags::DEAD)
                    && command::is_read_only(target.last_command)
            }) && !self.has_writes_left(*session)
        };
        let before_us = self.now_us.saturating_sub(self.settings.late_us.into());
        let found = throttles.flat_map(|it| it.queue.since(before_us)).find(only_reads);
        if let Some(session) = found {
            self.leave_queue(session);
            self.cut(session, CutReason::Crowded);
        }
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
