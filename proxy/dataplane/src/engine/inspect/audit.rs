//! Checks the invariants that must hold between turns, independently of the code that maintains
//! them.
//!
//! In normal operation this is only called after a panic. The simulation and the fuzz targets call
//! it after any turn. Each error names the rule that was broken.

use crate::command::ids;
use crate::engine::Engine;
use crate::engine::core::connections::in_flight::{Repeat, since_us};
use crate::engine::core::{Backend, Flags, InFlight, Kind, Session, Stall, State};
use crate::ids::{BackendId, SessionId};
use std::collections::{BTreeMap, BTreeSet};

/// Numbers about a healthy engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Audit {
    /// Questions to the control thread without a reply.
    pub questions: usize,
    /// Requests, and parts of split ones, that wait for a backend's reply.
    pub in_flight: usize,
    /// Sessions that wait for a slot or a backend.
    pub waiting: usize,
}

/// Turns a broken rule into an error.
macro_rules! rule {
    ($holds:expr, $($text:tt)+) => {
        if !$holds {
            return Err(format!($($text)+));
        }
    };
}

impl Engine {
    /// Checks every invariant. Call it after `finish_turn`.
    ///
    /// # Errors
    /// A description of the first rule that is broken.
    pub fn audit(&self) -> Result<Audit, String> {
        rule!(self.core.resumable.is_empty(), "some sessions were not resumed");
        rule!(!self.core.has_events(), "some events were not handled");
        rule!(!self.core.resends.is_due, "held requests were not checked");
        let named = self.answered_later()?;
        let mut audit = Audit {
            questions: 0,
            in_flight: self.core.backends.iter().map(|(_, backend)| backend.owed().count()).sum(),
            waiting: 0,
        };
        for (id, session) in self.core.sessions.iter() {
            audit.questions +=
                usize::from(session.flags.contains(Flags::ASKS) || self.trackers.seeks(id));
            let owed = self.owed_to(id, session, &named);
            rule!(
                owed == session.in_flight() as usize || session.flags.contains(Flags::DEAD),
                "session {id} has {} requests in flight, {owed} will be answered",
                session.in_flight()
            );
            audit.waiting += usize::from(matches!(
                session.stall,
                Stall::Backend
                    | Stall::Turn
                    | Stall::Parked
                    | Stall::Learning
                    | Stall::Quiet
                    | Stall::Acks
            ));
            self.audit_session(id, session)?;
        }
        for (id, backend) in self.core.backends.iter() {
            self.audit_backend(id, backend)?;
        }
        let known = self.transactions.sessions().chain(self.blocking.sessions());
        let known = known.chain(self.trackers.sessions()).chain(self.pubsub.sessions());
        for id in known.chain(self.core.loans.keys()) {
            rule!(
                self.core.sessions.contains(*id),
                "session {id} is gone and has left state behind"
            );
        }
        self.audit_questions()?;
        self.core.audit_settling()?;
        self.trackers.audit(&self.core)?;
        self.cache.audit()?;
        rule!(
            self.core.sessions.is_empty() || self.core.sweep_us > self.core.now_us,
            "the sweep of sessions is late"
        );
        Ok(audit)
    }

    /// Checks that the replies that several sessions wait for together are on their way.
    fn audit_questions(&self) -> Result<(), String> {
        let mut facts = vec![0; self.learned.len()];
        let mut lines = BTreeSet::new();
        for entry in self.core.backends.iter().flat_map(|(_, backend)| backend.owed()) {
            match entry.kind {
                Kind::Learn { place } => facts[place as usize] += 1,
                Kind::Acks { line, part: 1 } => _ = lines.insert(line),
                _ => {}
            }
        }
        for (place, in_flight) in facts.into_iter().enumerate() {
            let missing = self.learned.missing(place);
            rule!(
                missing <= in_flight,
                "{missing} replies about a command are missing, {in_flight} are in flight"
            );
        }
        rule!(
            self.fans.asked_lines().all(|line| lines.contains(&line)),
            "sessions wait for replicas, but no master is being asked"
        );
        Ok(())
    }

    /// How many backend connections exist, whatever their state.
    #[must_use]
    pub fn backends(&self) -> usize {
        self.core.backends.len()
    }

    /// How long the oldest request on this backend has waited for its reply, in microseconds.
    /// `None` if there is none, or if it blocks, so that the server may be silent.
    #[must_use]
    pub fn backend_waits_us(&self, backend: BackendId) -> Option<u32> {
        let oldest = self.core.backends.get(backend)?.in_flight.front()?;
        if matches!(oldest.kind, Kind::Blocked { .. }) {
            return None;
        }
        Some(since_us(self.core.now_us).wrapping_sub(oldest.since_us))
    }

    /// For each session, how many of its requests will be answered by servers.
    pub(in crate::engine) fn answered_later(&self) -> Result<BTreeMap<SessionId, usize>, String> {
        let mut sessions = BTreeMap::new();
        let mut several = BTreeSet::new();
        let mut parts = vec![0_u16; self.core.gathers.capacity()];
        let mut fans = vec![0_u16; self.fans.capacity()];
        let owed = self.core.backends.iter().flat_map(|(_, backend)| backend.owed());
        for entry in owed.chain(self.core.resends.entries()) {
            match entry.kind {
                Kind::Ping
                | Kind::Time
                | Kind::Role
                | Kind::Learn { .. }
                | Kind::Survey { .. }
                | Kind::Version
                | Kind::Functions
                | Kind::Twins { .. }
                | Kind::Weight
                | Kind::Cache
                | Kind::Swallow
                | Kind::Unblock { .. }
                | Kind::Topic { .. }
                | Kind::Flush { .. }
                | Kind::Probe
                | Kind::Acks { .. } => {}
                Kind::Fan { fan, .. } => {
                    let fan = fan as usize;
                    rule!(fan < fans.len(), "a backend has a part of no fan");
                    fans[fan] += 1;
                }
                // These end with their session.
                Kind::Blocked { .. }
                | Kind::StreamEnd { .. }
                | Kind::OfSeveral { .. }
                | Kind::Queued { .. } => {}
                // The last of them completes the reply.
                Kind::ExecPart { session, .. } => _ = several.insert(session),
                Kind::Part { gather, .. } => {
                    let gather = gather as usize;
                    rule!(
                        self.core.gathers.contains(gather),
                        "a backend has a part of no split request"
                    );
                    parts[gather] += 1;
                }
                Kind::Reply { session, .. }
                | Kind::Walk { session, .. }
                | Kind::Silent { session, .. }
                | Kind::Whole { session, .. }
                | Kind::Exec { session, .. } => {
                    *sessions.entry(session).or_default() += 1;
                }
            }
        }
        for session in several {
            *sessions.entry(session).or_default() += 1;
        }
        for (index, gather) in &self.core.gathers {
            rule!(
                gather.replies.missing() == parts[index],
                "a split request misses {} parts, {} are in flight",
                gather.replies.missing(),
                parts[index]
            );
            *sessions.entry(gather.session).or_default() += 1;
        }
        for (index, session, missing) in self.fans.each() {
            let in_flight = std::mem::take(&mut fans[index]);
            rule!(missing == in_flight, "a fan misses {missing} parts, {in_flight} are in flight");
            *sessions.entry(session).or_default() += 1;
        }
        rule!(fans.iter().all(|left| *left == 0), "a backend has a part of no fan");
        Ok(sessions)
    }

    /// How many of a session's requests have a reply in the reorder buffer, or will get one.
    /// `named` is the result of [`Engine::answered_later`].
    pub(in crate::engine) fn owed_to(
        &self,
        id: SessionId,
        session: &Session,
        named: &BTreeMap<SessionId, usize>,
    ) -> usize {
        named.get(&id).copied().unwrap_or(0)
            + session.held_replies()
            + usize::from(session.flags.contains(Flags::ASKS))
            + self.pubsub.subscriptions(id).map_or(0, |held| held.requests())
    }

    fn audit_session(&self, id: SessionId, session: &Session) -> Result<(), String> {
        let limits = &self.core.settings;
        if session.flags.contains(Flags::DEAD) {
            rule!(
                session.input.is_empty() && session.reply_bytes() == 0,
                "session {id} is being closed and still holds bytes"
            );
            return Ok(());
        }
        rule!(
            session.in_flight() <= limits.session_requests_max,
            "session {id} has {} requests in flight",
            session.in_flight()
        );
        rule!(
            session.waiting_input().len() <= limits.input_bytes_max,
            "session {id} holds {} bytes of requests",
            session.waiting_input().len()
        );
        rule!(
            session.reply_bytes() <= limits.output_bytes_hard,
            "session {id} holds {} bytes of replies",
            session.reply_bytes()
        );
        let wakes = match session.stall {
            Stall::None => true,
            Stall::Pipeline => session.in_flight() > session.window.requests / 2,
            Stall::Output => session.reply_bytes() > limits.output_bytes_soft / 2,
            Stall::Backend => {
                self.core.backends.iter().any(|(_, backend)| backend.waiters.contains(&id))
            }
            Stall::Turn => {
                self.core.throttled.iter().map(|it| &self.core.backends[*it]).any(|it| {
                    let mut waiting = it.throttle.iter().flat_map(|throttle| throttle.waiting());
                    let is_busy = it.throttle.as_ref().is_some_and(|it| it.has_transactions());
                    (is_busy || !it.in_flight.is_empty()) && waiting.any(|session| session == id)
                })
            }
            Stall::Parked => self.core.parked.contains(&id),
            Stall::Learning => self.learned.is_waiting(id) || self.versions.is_waiting(id),
            Stall::Answer => session.flags.contains(Flags::ASKS) || self.trackers.seeks(id),
            Stall::Quiet | Stall::Acks | Stall::Exec => session.in_flight() > 0,
            Stall::Queuing => self.transactions.is_queuing(id) || self.core.is_borrowing(id),
            Stall::Held => self.pause.is_held(id),
            Stall::Tracking => self.trackers.is_opening(&self.core, id),
            Stall::Cache => self.cache.is_waiting(id),
            Stall::Limit => self.quotas.is_waiting(id),
            Stall::Order => self.core.claims.is_waiting(id),
            Stall::Blocked => self.blocking.has_request(id),
        };
        rule!(wakes, "session {id} waits ({:?}) for nothing", session.stall);
        rule!(
            !session.is_read_from()
                || !session.flags.contains(Flags::PAUSED)
                || session.flags.intersects(Flags::CLOSING | Flags::EOF),
            "session {id} is not read from and should be"
        );
        Ok(())
    }

    fn audit_backend(&self, id: BackendId, backend: &Backend) -> Result<(), String> {
        let limits = &self.core.settings;
        // A split request checks for room once, and a PING not at all, so the limit may be exceeded
        // by one. Subscriptions do not check either, and a fan-out checks once for all its parts.
        // Requests that are sent again were within the limit of their first connection.
        let is_unbounded = |entry: &&InFlight| {
            entry.repeat != Repeat::No
                || matches!(
                    entry.kind,
                    Kind::Role
                        | Kind::Time
                        | Kind::Cache
                        | Kind::Swallow
                        | Kind::Unblock { .. }
                        | Kind::Topic { .. }
                        | Kind::Flush { .. }
                        | Kind::Fan { .. }
                        | Kind::Probe
                        | Kind::Acks { .. }
                )
        };
        let calls = backend.in_flight.iter().filter(is_unbounded).count();
        rule!(
            backend.in_flight.len() - calls <= limits.config.backend_max_pipeline + 1,
            "backend {id} has {} requests in flight",
            backend.in_flight.len()
        );
        // Writes wait for the first attempt to reconnect, if a lost connection has to be killed.
        let is_awaited = backend.attempts == 1 && !backend.retired;
        if matches!(backend.state, State::Idle | State::Down | State::Closing) {
            rule!(
                backend.owes_nothing()
                    && backend.output.unsent() == 0
                    && (backend.waiters.is_empty() || is_awaited)
                    && backend.reply.partial.is_empty(),
                "backend {id} has no connection and still holds requests"
            );
        }
        rule!(
            backend.waiters.is_empty()
                // They wait for the connection.
                || is_awaited
                || matches!(backend.state, State::Connecting | State::Handshake(_))
                // Their writes wait until a lost connection is dead.
                || backend.in_flight.iter().any(|entry| entry.command == ids::CLIENT_KILL)
                || backend.in_flight.len() > limits.config.backend_max_pipeline / 2
                || backend.output.unsent() > limits.backend_output_bytes_max / 2,
            "backend {id} has room and lets sessions wait"
        );
        let rounds = backend.unconfirmed.iter().map(|held| held.round);
        rule!(
            rounds.max().is_none_or(|round| self.fans.asks_for(&backend.address, round)),
            "backend {id} holds replies back, but its replicas are not being asked"
        );
        let armed = !matches!(backend.state, State::Idle | State::Closing | State::Ready);
        rule!(
            !armed || backend.times.timer_us >= self.core.now_us,
            "backend {id} is {:?} and its timer is late",
            backend.state
        );
        Ok(())
    }
}
