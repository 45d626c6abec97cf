//! The life of a backend connection: connect, serve, fail, back off, connect again. The handshake
//! after connecting is in [`super::handshake`].
//!
//! When a connection fails, its requests in flight get an error, unless they can be
//! [sent again](crate::engine::core::routing::resend). Requests that arrive while there is no
//! connection wait for the first attempt to connect, or for a [failover](super::failover).
//! Otherwise they fail immediately.

use crate::command::ids;
use crate::engine::core::connections::in_flight::since_us;
use crate::engine::core::event::Lost;
use crate::engine::core::routing::resend::Errors;
use crate::engine::core::{Core, Event, InFlight, Kind, Role, Stall, State};
use crate::engine::effect::Effect;
use crate::ids::BackendId;
use crate::resp::encode;
use codis_conventions::errors::ErrorClass;
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

impl Core {
    /// Asks the driver to connect.
    pub(crate) fn connect(&mut self, backend: BackendId) {
        let target = &mut self.backends[backend];
        debug_assert!(matches!(target.state, State::Idle | State::Down));
        target.state = State::Connecting;
        (target.fenced, target.refuses_user) = (0, false);
        target.times.since_us = self.now_us;
        match target.role {
            Role::Tracker => self.emit(Event::Connecting(backend)),
            _ => self.ask_to_connect(backend),
        }
        self.arm(backend, self.now_us + self.settings.connect_timeout_us);
    }

    pub(crate) fn ask_to_connect(&mut self, backend: BackendId) {
        let target = &mut self.backends[backend];
        target.asked = true;
        let address = Arc::clone(&target.address);
        self.effects.push(Effect::Connect { backend, address });
    }

    /// Gives up a connection after the engine found that it cannot be used any more.
    pub(crate) fn fail_backend(&mut self, backend: BackendId, reason: &str) {
        let Some(target) = self.backends.get(backend) else { return };
        if matches!(target.state, State::Idle | State::Down | State::Closing) {
            return;
        }
        if target.asked {
            self.effects.push(Effect::CloseBackend { backend });
            self.lose(backend, State::Closing, reason);
        } else {
            self.lose(backend, State::Down, reason);
            self.emit(Event::Ended(backend));
        }
    }

    pub(crate) fn on_backend_lost(&mut self, backend: BackendId, reason: &str) {
        let state = self.backends.get(backend).map(|target| target.state);
        if matches!(state, Some(State::Connecting | State::Handshake(_) | State::Ready)) {
            self.lose(backend, State::Closing, reason);
        }
    }

    pub(crate) fn awaits_close(&self, backend: BackendId) -> bool {
        self.backends.get(backend).is_some_and(|target| target.state == State::Closing)
    }

    pub(crate) fn on_backend_closed(&mut self, backend: BackendId, reason: &str) {
        let Some(target) = self.backends.get_mut(backend) else {
            return;
        };
        target.asked = false;
        match target.state {
            State::Idle | State::Down => return,
            State::Closing => target.state = State::Down,
            State::Connecting | State::Handshake(_) | State::Ready => {
                self.lose(backend, State::Down, reason);
            }
        }
        self.emit(Event::Ended(backend));
    }

    /// A backend has lost its connection. Removes it if it is retired, otherwise reconnects.
    pub(crate) fn after_end(&mut self, backend: BackendId) {
        let target = &self.backends[backend];
        if target.retired {
            // After a panic it may still be in the pool.
            self.leave_pool(backend);
            return self.remove_backend(backend);
        }
        if self.has_reached_fence(backend) {
            return self.connect(backend);
        }
        let target = &mut self.backends[backend];
        if target.resp2_only || target.refuses_user {
            // A retry would get the same answer. A later request that needs the connection finds
            // out whether it has changed.
            target.state = State::Idle;
            target.attempts = 0;
            return;
        }
        if target.attempts <= 1 {
            target.backoff.reset();
        }
        let delay = target
            .backoff
            .failed_up_to(Duration::from_micros(self.settings.reconnect_us_max.max(2)));
        let due_us = self.after_jitter(delay);
        self.arm(backend, due_us);
    }

    /// Ends a connection, and leaves the backend in `state`.
    fn lose(&mut self, backend: BackendId, state: State, reason: &str) {
        if self.backends[backend].is_twin {
            self.forget_twin(backend, reason);
        }
        let target = &mut self.backends[backend];
        let was_ready = target.state == State::Ready;
        (target.state, target.runs_on) = (state, false);
        target.attempts += 1;
        target.counters.failures += 1;
        (target.last_error, target.was_fenced) = (reason.to_string(), target.fenced != 0);
        target.refusal = target.handshake.refusal.take();
        target.is_refused = std::mem::take(&mut target.handshake.is_refused);
        target.times.since_us = self.now_us;
        // Log once per lost connection, not per failed attempt to reconnect. Clients that block or
        // use tracking may have thousands of connections. Theirs also end when they leave, and if
        // the server is lost, so are the shared ones. A controller may be lost again and again
        // while its server hangs.
        let known = target.retired
            || target.resp2_only
            || target.refuses_user
            || matches!(
                target.role,
                Role::Dedicated | Role::Tracker | Role::Receiver | Role::Controller
            );
        if target.attempts == 1 && !known {
            tracing::warn!(
                shard = self.shard,
                backend = %target.address,
                group = target.group,
                database = target.database,
                in_flight = target.in_flight.len(),
                reason,
                "{}",
                match target.role {
                    Role::Shared
                    | Role::Waiter
                    | Role::Controller
                    | Role::Dedicated
                    | Role::Tracker
                    | Role::Receiver
                    | Role::Lookout =>
                        "lost the connection to a server: requests for its keys fail until it is \
                         back, unless a replica takes over within failover_wait",
                    Role::Subscriber =>
                        "lost the subscriber connection to a server: its messages are lost until \
                         it is back",
                }
            );
        }
        if target.role == Role::Dedicated {
            self.forget_dedicated(backend);
        }
        self.forget_health(backend);
        self.note_outage(backend);
        self.note_abandoned(backend, was_ready);
        let lost = self.drop_requests(backend, was_ready, reason);
        self.end_throttle(backend);
        self.note_lost_master(backend);
        self.emit(Event::Lost(lost));
        self.wake_waiters(backend);
    }

    /// Takes the requests of a lost connection, except those that are sent again.
    fn drop_requests(&mut self, backend: BackendId, was_ready: bool, reason: &str) -> Lost {
        let unsent = encode::error(&self.down_text(backend));
        let address = &self.backends[backend].address;
        let sent = encode::error(&ErrorClass::ConnectionLost.text(address, reason));
        let error = if was_ready { sent.clone() } else { unsent.clone() };
        let oldest = self.backends[backend].in_flight.front().map(InFlight::offset);
        let requests = self.hold_requests(backend, Errors { sent, unsent });
        let target = &mut self.backends[backend];
        let is_first = requests.front().map(InFlight::offset) == oldest;
        let lost = Lost {
            backend,
            was_ready,
            reason: reason.to_owned(),
            unconfirmed: std::mem::take(&mut target.unconfirmed),
            requests,
            // Otherwise the pieces are those of a reply to the handshake.
            begun: was_ready && is_first && !target.is_between_pieces(),
            streamed: is_first && target.reply.streaming,
            error,
        };
        target.reset(&mut self.pool);
        if target.retired {
            self.leave_pool(backend);
        }
        lost
    }

    /// Retires a backend that no topology names any more.
    pub(crate) fn retire(&mut self, backend: BackendId) {
        if matches!(self.backends[backend].role, Role::Dedicated | Role::Tracker | Role::Receiver) {
            self.forget_dedicated(backend);
        }
        self.end_throttle(backend);
        let target = &mut self.backends[backend];
        target.retired = true;
        match target.role {
            Role::Subscriber | Role::Lookout => self.emit(Event::Retired(backend)),
            _ => self.close_if_retired(backend),
        }
    }

    #[cold]
    pub(crate) fn close_if_retired(&mut self, backend: BackendId) {
        let target = &mut self.backends[backend];
        if !target.retired || target.multi.promised || !target.owes_nothing() {
            return;
        }
        self.leave_pool(backend);
        let target = &mut self.backends[backend];
        match target.state {
            State::Idle | State::Down => {
                self.wake_waiters(backend);
                self.remove_backend(backend);
            }
            State::Closing => self.wake_waiters(backend),
            State::Connecting if !target.asked => {
                self.wake_waiters(backend);
                self.remove_backend(backend);
            }
            State::Connecting | State::Handshake(_) | State::Ready => {
                target.state = State::Closing;
                target.reset(&mut self.pool);
                self.effects.push(Effect::CloseBackend { backend });
                self.wake_waiters(backend);
            }
        }
    }

    pub(crate) fn arm(&mut self, backend: BackendId, at_us: u64) {
        self.backends[backend].times.timer_us = at_us;
        self.timers.push(Reverse((at_us, backend)));
    }

    /// Handles the expired timer of a backend according to its state, and sets the next one.
    pub(super) fn backend_timer(&mut self, backend: BackendId) {
        let target = &self.backends[backend];
        match target.state {
            State::Idle | State::Closing => {}
            State::Down => self.connect(backend),
            State::Connecting | State::Handshake(_) => {
                let due = target.times.since_us + self.settings.connect_timeout_us;
                if self.now_us < due {
                    return self.arm(backend, due);
                }
                let end_us = match self.settings.recv_timeout_us {
                    0 => u64::MAX,
                    limit => target.times.since_us.saturating_add(limit),
                };
                if self.now_us < end_us && self.shares_silence(backend) {
                    return self.arm(backend, end_us.min(self.now_us + self.settings.silent_us));
                }
                let reason = "no connection within backend_connect_timeout";
                self.backends[backend].counters.timeouts += 1;
                self.note_no_answer(backend, reason);
                self.fail_backend(backend, reason);
            }
            State::Ready => self.ready_timer(backend),
        }
    }

    /// Checks the timeouts of each connection again, because they may have changed.
    pub(crate) fn schedule_backends(&mut self) {
        let ready: Vec<BackendId> = self
            .backends
            .iter()
            .filter(|(_, backend)| backend.state == State::Ready)
            .map(|(backend, _)| backend)
            .collect();
        for backend in ready {
            self.ready_timer(backend);
        }
    }

    fn ready_timer(&mut self, backend: BackendId) {
        let now = self.now_us;
        let Some(silence_due) = self.watch_silence(backend) else { return };
        let role_due = self.check_role(backend);
        let target = &self.backends[backend];
        let idle = target.in_flight.is_empty();
        let (answer, send) = target.waits_us(now);
        let patience = target.lease.patience_us;
        let mut due = silence_due.min(role_due);
        for (limit, more, waited, key) in [
            (self.settings.recv_timeout_us, patience, answer, "backend_recv_timeout"),
            (self.settings.send_timeout_us, 0, send, "backend_send_timeout"),
        ] {
            let limit = if limit > 0 { limit.saturating_add(more) } else { 0 };
            // A request that arrives from now on cannot time out earlier than this.
            let waited = waited.unwrap_or(0);
            if limit > 0 && waited >= limit {
                self.backends[backend].counters.timeouts += 1;
                return self.fail_backend(backend, &format!("no answer within {key}"));
            }
            if limit > 0 {
                due = due.min(now.saturating_add(limit - waited));
            }
        }
        let ping = self.settings.ping_us;
        if ping > 0 {
            if now >= self.backends[backend].times.pinged_us + ping {
                // Replies to requests in flight prove the same, so no PING is needed.
                self.backends[backend].times.pinged_us = now;
                if idle && !self.backends[backend].multi.queues {
                    self.ping(backend);
                }
            }
            due = due.min(self.backends[backend].times.pinged_us + ping);
        }
        if due < u64::MAX {
            self.arm(backend, due);
        }
    }

    pub(super) fn ping(&mut self, backend: BackendId) {
        self.ask(backend, ids::PING, Kind::Ping, b"*1\r\n$4\r\nPING\r\n");
    }

    pub(crate) fn on_pong(&mut self, backend: BackendId, entry: &InFlight) {
        let elapsed = since_us(self.now_us).wrapping_sub(entry.since_us);
        self.backends[backend].ping_us = elapsed.max(1);
        self.end_outage(backend, Some(self.now_us.saturating_sub(elapsed.into())));
    }

    /// Does what replies make possible: releases bytes kept for the slow log and resumes waiting
    /// sessions.
    #[inline]
    pub(crate) fn after_replies(&mut self, backend: BackendId) {
        let source = &mut self.backends[backend];
        source.release_sent(&mut self.pool);
        if !source.waiters.is_empty()
            && source.in_flight.len() <= self.settings.config.backend_max_pipeline / 2
        {
            self.wake_waiters(backend);
        }
        let source = &self.backends[backend];
        if source.runs_on {
            self.on_script_over(backend);
        } else if source.retired {
            self.close_if_retired(backend);
        } else if source.lease.apart {
            self.end_apart(backend);
        }
    }

    /// Lets the sessions that are waiting for this backend try again.
    #[cold]
    pub(crate) fn wake_waiters(&mut self, backend: BackendId) {
        let waiters = std::mem::take(&mut self.backends[backend].waiters);
        self.wake(waiters, Stall::Backend);
    }

    /// Runs the next timer of a backend that is due. Returns whether there was one.
    pub(crate) fn run_backend_timer(&mut self) -> bool {
        let due = self.timers.peek().filter(|Reverse((at, _))| *at <= self.now_us);
        let Some(&Reverse((at, backend))) = due else { return false };
        self.timers.pop();
        if self.backends.get(backend).is_some_and(|target| target.times.timer_us == at) {
            self.backend_timer(backend);
        }
        true
    }
}
