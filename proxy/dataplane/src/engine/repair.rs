//! Recovery after a panic.
//!
//! The driver catches a panic at the end of the event in which it happened. Whatever the event had
//! begun is then half done. Only the state that may be half done is given up:
//! - The session whose request was running.
//! - The connections to servers. A request may be half written, or a reply taken and not delivered.
//!   Every later reply on that connection would then go to the wrong client.
//! - Sessions that wait for a reply that will not come.
//!
//! Clients see the same errors as when servers are lost, and stay connected. Then the engine runs
//! its [audit](crate::engine::inspect::audit). If a rule is broken, the engine starts over without
//! sessions ([`Engine::restart`]).

use super::inspect::traffic::Traffic;
use crate::clients::CutReason;
use crate::engine::Engine;
use crate::engine::core::{Flags, InFlight};
use crate::engine::effect::Effect;
use crate::engine::features::tracking;
use crate::ids::{BackendId, SessionId};
use crate::resp::request::Progress;
use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;

impl Engine {
    /// Repairs the engine after a panic. `session` is the client's session if a client's event
    /// caused it. Returns whether the request or reply that caused it is known.
    ///
    /// # Errors
    /// The rule that is still broken. The engine's state cannot be trusted then.
    pub fn recover(&mut self, session: Option<SessionId>) -> Result<bool, String> {
        self.core.stats.shard.faults += 1;
        self.core.count_dedicated();
        let cut = self.core.stats.cuts[CutReason::Fault as usize];
        for session in [session, self.running.take()].into_iter().flatten() {
            self.core.cut(session, CutReason::Fault);
        }
        self.progress = Progress::default();
        self.core.forget_scratch();
        self.transactions.forget_guards();
        // A panic during a change of topology leaves the routes half changed, and may lose the list
        // of servers.
        let topology = Arc::clone(&self.core.routes.topology);
        self.core.install_topology(&topology);
        self.handle_events();
        self.core.fail_all_held();
        self.handle_events();
        // Before the connections, whose questions to replicas are then for nobody.
        self.fans.give_up_lines(&mut self.core);
        self.handle_events();
        let backends: Vec<BackendId> =
            self.core.backends.iter().map(|(backend, _)| backend).collect();
        for backend in backends {
            self.core.give_up_connection(backend);
            self.handle_events();
        }
        self.cut_forgotten();
        tracking::retire_lost_trackers(&mut self.core);
        self.versions.stop_waiting(&mut self.core);
        self.traffic = Traffic::new(&self.core.settings);
        self.cache.remove_all(&mut self.core);
        self.learned.give_up_questions();
        self.blocking.on_lookout_lost(&mut self.core);
        self.core.rebuild_lists();
        self.finish_turn();
        self.cut_unanswered()?;
        self.finish_turn();
        self.audit()?;
        Ok(self.core.stats.cuts[CutReason::Fault as usize] > cut)
    }

    /// Closes the sessions that wait for a reply that has arrived but was not delivered.
    fn cut_forgotten(&mut self) {
        let in_flight = self.core.backends.iter().flat_map(|(_, backend)| backend.owed());
        let awaited: BTreeSet<SessionId> = in_flight.filter_map(InFlight::session).collect();
        let waits = |id: SessionId| {
            self.blocking.awaits_reply(id)
                || self.transactions.is_queuing(id)
                || self.core.is_borrowing(id)
        };
        let forgotten =
            self.core.sessions.iter().filter(|(id, _)| waits(*id) && !awaited.contains(id));
        let forgotten: Vec<SessionId> = forgotten.map(|(id, _)| id).collect();
        forgotten.into_iter().for_each(|session| self.core.cut(session, CutReason::Fault));
    }

    /// Closes the sessions whose requests will no longer all be answered.
    fn cut_unanswered(&mut self) -> Result<(), String> {
        let owed = self.answered_later()?;
        let unanswered: Vec<SessionId> = self
            .core
            .sessions
            .iter()
            .filter(|(id, session)| {
                self.owed_to(*id, session, &owed) != session.in_flight() as usize
            })
            .map(|(id, _)| id)
            .collect();
        unanswered.into_iter().for_each(|session| self.core.cut(session, CutReason::Fault));
        Ok(())
    }

    /// Starts over without sessions and connections. The settings, the topology and the counters
    /// are kept. Ids of sessions and backends are not reused, so the driver may still refer to the
    /// old ones. It has to close their sockets.
    pub fn restart(&mut self) {
        let mut fresh = Self {
            drain: self.drain.emptied(),
            slowlog: mem::take(&mut self.slowlog),
            pubsub: self.pubsub.emptied(),
            monitors: self.monitors.elsewhere_alone(),
            pause: self.pause.without_sessions(),
            ..Self::around(self.core.restarted())
        };
        for (_, session) in
            self.core.sessions.iter().filter(|(_, held)| held.flags.contains(Flags::MONITOR))
        {
            fresh.core.effects.push(Effect::MonitorEnded { client: session.client });
        }
        let topology = Arc::clone(&self.core.routes.topology);
        fresh.on_view(self.modes.view());
        *self = fresh;
        self.quotas.on_users(&mut self.core);
        self.on_topology(&topology);
    }
}
