//! Tells features what happens, and in which order.
//!
//! The core cannot call a feature. It queues an [`Event`], which is handled as soon as the request,
//! reply or timer that caused it is done. Changes of the topology and of the settings, the timers
//! of features and the end of a session are wired here too.

use super::commands::acl;
use crate::clients::{CutReason, Port};
use crate::engine::core::event::Lost;
use crate::engine::core::{Event, Flags, Role, Stall};
use crate::engine::features::fanout;
use crate::engine::{Engine, Settings};
use crate::ids::{BackendId, SessionId};
use crate::slots::SlotSet;
use crate::topology::{Access, Topology};
use std::sync::Arc;

impl Engine {
    /// Handles the queued events, and those that they cause.
    #[inline(always)]
    pub(super) fn handle_events(&mut self) {
        if self.core.has_events() {
            self.handle_queued_events();
        }
    }

    #[cold]
    #[inline(never)]
    fn handle_queued_events(&mut self) {
        while let Some(event) = self.core.next_event() {
            self.on_event(event);
        }
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Rejected(session) => _ = self.transactions.abort(&mut self.core, session),
            Event::LaneChanged(session) => self.trackers.on_lane_changed(&mut self.core, session),
            Event::UserChanged(session) => self.quotas.on_user_changed(&mut self.core, session),
            Event::Denied(session, entry) => self.log_denied(session, *entry),
            Event::SlowHit { session, request, elapsed_us } => {
                self.slowlog.log_slow_hit(&self.core, session, &request, elapsed_us);
            }
            Event::Connecting(backend) => self.trackers.connect_tracker(&mut self.core, backend),
            Event::Ready(backend) => self.on_connection_ready(backend),
            Event::Lost(lost) => self.on_connection_lost(&lost),
            Event::Unanswered { backend, entry, error } => {
                self.on_unanswered(backend, &entry, false, &error);
            }
            Event::Ended(backend) => self.core.after_end(backend),
            Event::Retired(backend) => self.on_connection_retired(backend),
            Event::Confirmed { backend, round, error } => {
                self.on_confirmed(backend, round, error.as_deref());
            }
            Event::FencedOut(server) => self.fans.on_fenced_out(&server),
            Event::FencePassed(server) => self.fans.on_fence_passed(&server),
            Event::ServerBack => self.learned.mark_stale(),
            Event::Demoted(server) => self.renew(server, "its server has become a replica"),
            Event::SlotsLeft(slots) => self.trackers.on_slots_left(&mut self.core, &slots),
        }
    }

    fn on_connection_ready(&mut self, backend: BackendId) {
        match self.core.backends[backend].role {
            Role::Subscriber => self.pubsub.on_feed_ready(&mut self.core, backend),
            Role::Tracker => self.trackers.on_tracker_ready(&mut self.core, backend),
            Role::Receiver => self.trackers.on_receiver_ready(&mut self.core, backend),
            _ => {}
        }
        self.blocking.on_wait_sent(&mut self.core, backend);
    }

    fn on_connection_lost(&mut self, lost: &Lost) {
        let backend = lost.backend;
        if !lost.unconfirmed.is_empty() {
            let error =
                fanout::unconfirmed_error(&self.core.backends[backend].address, &lost.reason);
            for held in &lost.unconfirmed {
                self.on_unanswered(backend, &held.entry, false, &error);
            }
        }
        let may_fail_over = self.core.may_fail_over(backend);
        for (place, entry) in lost.requests.iter().enumerate() {
            let may_start_over = may_fail_over && !(lost.begun && place == 0);
            if !may_start_over || !self.start_over(backend, entry, &lost.error) {
                self.on_unanswered(backend, entry, lost.streamed && place == 0, &lost.error);
            }
        }
        let Some(target) = self.core.backends.get(backend) else { return };
        match target.role {
            Role::Tracker => {
                self.transactions.break_watch_on(&mut self.core, backend);
                self.trackers.on_tracker_lost(&mut self.core, backend, lost.was_ready);
            }
            Role::Receiver => self.trackers.on_receiver_lost(&mut self.core, backend, &lost.reason),
            Role::Lookout => {
                self.blocking.on_lookout_lost(&mut self.core);
                self.cache.on_source_lost(&mut self.core, backend);
            }
            Role::Subscriber => self.pubsub.on_feed_lost(&mut self.core, backend),
            Role::Shared | Role::Waiter | Role::Controller | Role::Dedicated => {}
        }
    }

    fn on_connection_retired(&mut self, backend: BackendId) {
        match self.core.backends[backend].role {
            Role::Subscriber => self.pubsub.on_feed_lost(&mut self.core, backend),
            _ => self.cache.on_source_lost(&mut self.core, backend),
        }
        if self.core.backends.contains(backend) {
            self.core.close_if_retired(backend);
        }
    }

    fn on_confirmed(&mut self, backend: BackendId, round: u64, error: Option<&[u8]>) {
        while let Some(source) = self.core.backends.get_mut(backend)
            && let Some(held) = source.unconfirmed.pop_front_if(|held| held.round <= round)
        {
            match error {
                None => self.pass_on(backend, &held.entry, &held.reply),
                Some(error) => self.on_unanswered(backend, &held.entry, false, error),
            }
        }
        if self.core.backends.contains(backend) {
            self.core.after_replies(backend);
        }
    }

    /// The host name of a server has other IP addresses now.
    pub fn on_name_moved(&mut self, address: &str) {
        if let Some(server) = self.core.server_to_follow(address) {
            self.renew(server, "its host name has moved");
        }
    }

    /// Makes all connections to a server again, and keeps the order of its requests.
    fn renew(&mut self, server: u16, reason: &str) {
        let leaves = self.core.drain_server(server);
        self.on_slots_leave(&leaves, None);
        self.core.renew(server, reason);
        self.handle_events();
        self.trackers.on_topology(&mut self.core);
    }

    /// Slots are about to leave their servers. `next` is the topology that moves them, if there is
    /// one.
    fn on_slots_leave(&mut self, leaves: &SlotSet, next: Option<&Topology>) {
        self.handle_events();
        self.blocking.on_slots_leave(&mut self.core, leaves);
        self.transactions.on_slots_leave(&mut self.core, leaves, next);
        self.handle_events();
    }

    /// Installs a topology, if it is newer than the present one. Slots that leave their servers
    /// wait until their requests in flight have been answered. When all of them are done, the
    /// engine emits [`crate::engine::Effect::Settled`]. Connections to servers that the topology no
    /// longer names are closed once everything in flight on them is answered.
    pub fn on_topology(&mut self, topology: &Arc<Topology>) {
        let before = self.core.routes.topology.epoch;
        // A new product has its users, which are none, at epoch 0.
        let is_news = topology.epoch > before || !self.core.central.are_known();
        if is_news && topology.users.are_known() && topology.users != self.core.central {
            self.core.central = topology.users.clone();
            self.on_users();
        }
        if topology.epoch <= before {
            return;
        }
        self.core.note_failovers(topology);
        let outdated = self.core.handshakes_outdated_by(topology);
        for server in self.core.servers_replaced_by(topology) {
            self.renew(server, "its address belongs to another process now");
        }
        self.core.outdate_checks(topology);
        let leaves = self.core.begin_drains(topology);
        self.on_slots_leave(&leaves, Some(topology));
        let leaving = self.pubsub.slots_that_leave(&self.core, topology);
        self.fans.on_topology(&self.core.routes.topology, topology);
        self.core.follow_writes(topology);
        let rules_before = self.core.routes.topology.rules;
        for backend in self.core.unconfirmable_by(topology) {
            self.core.fail_backend(backend, "its server has been replaced or restarted meanwhile");
        }
        let asks_more = self.core.install_topology(topology);
        self.fans.lower_acks(&mut self.core);
        for backend in outdated {
            self.core.fail_backend(backend, "its name is no longer that of its group's master");
        }
        if rules_before.access != topology.rules.access {
            self.core.mark_sessions();
            self.pause.on_access(&mut self.core);
            // The first topology is no change of the role.
            if before > 0 {
                self.close_sessions_of_former_primary();
            }
        }
        if rules_before.appears_as_replica() != topology.rules.appears_as_replica() {
            self.modes.publish_role(&mut self.core);
        }
        self.learned.on_topology();
        self.cache.on_topology(&mut self.core);
        self.trackers.on_topology(&mut self.core);
        self.core.retire_subscribers_of_replicas();
        self.handle_events();
        self.pubsub.on_topology(&mut self.core, before, leaving);
        self.core.connect_masters();
        self.core.connect_fenced();
        if asks_more || topology.groups.iter().any(|group| group.tenure.is_failing_over) {
            self.core.schedule_backends();
        }
        self.core.wake_parked();
        self.core.resume_reading_all();
        self.handle_events();
    }

    /// Makes the clients of a former primary connect again, so that they find the new one.
    fn close_sessions_of_former_primary(&mut self) {
        let core = &mut self.core;
        let rules = core.routes.topology.rules;
        let closes_all = match rules.access {
            Access::ReadWrite | Access::Switching => return,
            Access::Standby if !rules.appears_as_replica() => return,
            // At a deposed one, no job, message or invalidation would arrive any more.
            Access::Standby | Access::ReadOnly => rules.appears_as_replica(),
        };
        let open = core.sessions.iter().filter(|(session, target)| {
            core.is_open(*session) && target.entrance.port != Port::Sentinel
        });
        for session in Vec::from_iter(open.map(|(session, _)| session)) {
            let target = &mut core.sessions[session];
            if target.has_state() || target.stall == Stall::Blocked {
                core.cut(session, CutReason::Deposed);
            } else if closes_all && target.stall == Stall::None && target.is_quiet() {
                core.close_when_drained(session);
            } else if closes_all {
                // Its requests that have waited are answered first.
                target.flags.insert(Flags::LEAVING);
            }
        }
    }

    /// The users of the settings or of the topology may have changed.
    fn on_users(&mut self) {
        if acl::take_users(&mut self.core) {
            let watchers = self.modes.of_removed_users(&self.core);
            for session in self.pubsub.forbidden_subscribers(&self.core).into_iter().chain(watchers)
            {
                self.core.cut(session, CutReason::Killed);
            }
            // Their requests are offered again, and so checked against the new rules.
            for session in self.blocking.sessions() {
                if self.core.sessions.get(*session).is_some_and(|it| it.stall == Stall::Blocked)
                    && self.core.is_restricted(*session)
                {
                    self.core.make_resumable(*session);
                }
            }
            self.quotas.on_users(&mut self.core);
            self.core.schedule_sweep();
            self.handle_events();
        }
    }

    /// Applies changed settings. Settings that are read once per connection (passwords, parallel
    /// connections) apply to new connections only.
    pub fn on_settings(&mut self, settings: Settings) {
        let before = std::mem::replace(&mut self.core.settings, settings);
        self.on_users();
        // The names of server users depend on it.
        let has_new_password = before.product_auth != self.core.settings.product_auth;
        self.core.renew_logins(|_| has_new_password);
        for (_, session) in self.core.sessions.iter_mut() {
            session.window.limit(self.core.settings.session_requests_max);
        }
        self.traffic.on_settings(&self.core);
        self.cache.on_settings(&mut self.core);
        self.core.routes.forget_shortcuts();
        self.core.schedule_sweep();
        self.core.schedule_backends();
        self.core.wake_parked();
        self.handle_events();
    }

    /// Ends everything that features keep for a session, for RESET or the end of the session.
    pub(super) fn end_session(&mut self, session: SessionId) {
        self.pubsub.end_session(&mut self.core, session);
        self.modes.end_session(session);
        self.monitors.end_session(&mut self.core, session);
        self.transactions.end_session(&mut self.core, session);
        self.blocking.stop_waiting(&mut self.core, session);
        self.trackers.end_session(&mut self.core, session);
        self.core.end_loan(session);
        self.handle_events();
    }

    /// Runs the work that became possible during this turn. Call it before taking effects and
    /// output.
    pub fn finish_turn(&mut self) {
        self.fans.ask_for_acks(&mut self.core);
        self.handle_events();
        if !self.core.claims.is_empty() {
            self.core.end_answered_claims();
        }
        if self.core.settling.pending {
            self.core.settle();
            self.handle_events();
        }
        self.resume_sessions();
        if !self.core.throttled.is_empty() {
            self.take_turns();
        }
        if self.pause.is_draining() && !self.fans.are_writing() {
            self.pause.drain(&mut self.core);
        }
        self.monitors.send_monitor_lines(&mut self.core);
        self.traffic.on_turn(&mut self.core, &mut self.cache);
    }

    /// Lets sessions use the room that throttled connections have. A session may go on to another
    /// one, which has had its turns already.
    #[cold]
    fn take_turns(&mut self) {
        let mut is_due = true;
        while std::mem::take(&mut is_due) {
            for backend in self.core.throttled.clone() {
                while let Some(session) = self.core.next_turn(backend) {
                    self.resume(session);
                    is_due = true;
                }
            }
            self.resume_sessions();
        }
        self.core.end_batches();
    }

    #[inline(always)]
    fn resume_sessions(&mut self) {
        loop {
            if self.core.resends.is_due {
                self.core.resend();
                self.fans.resume_suspended(&mut self.core);
                self.handle_events();
                continue;
            }
            let Some(session) = self.core.resumable.pop_front() else { break };
            // It may have had a turn meanwhile, and wait for something else now.
            if self.core.sessions.get(session).is_some_and(|it| it.flags.contains(Flags::RESUMABLE))
            {
                self.resume(session);
            }
        }
    }

    /// When `on_tick` is due next, in microseconds on the engine's clock.
    #[inline]
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        let next = self
            .core
            .due_us()
            .min(self.fans.due_us())
            .min(self.pause.due_us())
            .min(self.blocking.due_us())
            .min(self.cache.due_us())
            .min(self.quotas.due_us())
            .min(self.access.due_us())
            .min(self.pubsub.due_us())
            .min(self.versions.due_us())
            .min(self.drain.due_us());
        (next != u64::MAX).then_some(next)
    }

    /// Runs the timers that are due.
    pub fn on_tick(&mut self) {
        while self.core.run_backend_timer() {
            self.handle_events();
        }
        let now_us = self.core.now_us;
        if self.fans.due_us() <= now_us {
            self.fans.ask_for_acks(&mut self.core);
        }
        if self.pause.due_us() <= now_us {
            self.pause.end_due(&mut self.core);
        }
        self.blocking.wake_due_waiters(&mut self.core);
        if self.cache.due_us() <= now_us {
            self.cache.end_late_waits(&mut self.core);
        }
        if self.quotas.due_us() <= now_us {
            self.resume_limited();
        }
        self.access.log_due_failures(&self.core);
        if self.pubsub.due_us() <= now_us {
            self.pubsub.retry_refused(&mut self.core);
        }
        if self.versions.due_us() <= now_us {
            self.versions.stop_waiting(&mut self.core);
        }
        if self.drain.due_us() <= now_us {
            self.continue_draining();
        }
        self.core.run_timers();
        self.handle_events();
    }
}
