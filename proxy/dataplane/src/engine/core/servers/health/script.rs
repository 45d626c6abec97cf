//! Scripts that run for so long that their server replies BUSY to other clients.
//!
//! The connection with the script stays silent, and other clients share it. So the proxy asks on
//! another connection, and passes that reply on.

use crate::command;
use crate::engine::core::connections::backend::Refusal;
use crate::engine::core::servers::handshake;
use crate::engine::core::{Backend, Core, InFlight, Kind, Role, State, runs_script};
use crate::ids::BackendId;

impl Core {
    /// A server that runs a script for a long time replies BUSY on all other connections. Sends a
    /// PING on one of them, to find out. Returns whether it did.
    pub(super) fn ask_beside_script(&mut self, server: u16, connections: &[BackendId]) -> bool {
        let mut in_flight = connections.iter().flat_map(|other| &self.backends[*other].in_flight);
        if !in_flight.any(|entry| runs_script(entry.command)) {
            return false;
        }
        let controller = self.controller(server);
        let target = &self.backends[controller];
        if !target.in_flight.is_empty() || target.multi.queues || target.retired {
            return false;
        }
        match target.state {
            State::Idle => self.connect(controller),
            State::Connecting | State::Handshake(_) | State::Ready => {}
            State::Closing | State::Down => return false,
        }
        self.ping(controller);
        true
    }

    /// A server has replied BUSY. If that was to the proxy's question beside a long script, the
    /// clients of the connection with the script get the same reply, as each would from the server.
    /// Requests that were sent behind the script still run after it. So only reads among them are
    /// answered now.
    #[cold]
    pub(crate) fn on_script_seen(&mut self, beside: BackendId, reply: &[u8]) {
        self.busy_us = Some(self.now_us);
        // The index of a retired connection's server is out of date.
        let Backend { role: Role::Controller, retired: false, server, .. } = self.backends[beside]
        else {
            return;
        };
        let connections: Vec<BackendId> =
            self.routes.servers[usize::from(server)].connections().collect();
        let step_us = self.silence_step_us();
        for backend in connections {
            // An answer below may have closed its client, and the connections of that.
            let Some(target) = self.backends.get_mut(backend) else { continue };
            let silent_us = self.now_us - target.times.heard_us.min(self.now_us);
            let first = target.in_flight.front();
            let may_be_script = |entry: &&InFlight| {
                matches!(entry.kind, Kind::Whole { .. }) || runs_script(entry.command)
            };
            let script = first.filter(may_be_script);
            let (Some(script), State::Ready) = (script.copied(), target.state) else { continue };
            if target.runs_on || silent_us < step_us {
                continue;
            }
            target.runs_on = true;
            (target.last_error, target.refusal) = (handshake::refusal(reply), Refusal::of(reply));
            let mut answered = Vec::new();
            for entry in target.in_flight.iter_mut().skip(1) {
                if let Kind::Reply { session, sequence } | Kind::Walk { session, sequence, .. } =
                    entry.kind
                    && script.session() != Some(session)
                    && command::is_read_only(entry.command)
                    && !runs_script(entry.command)
                {
                    answered.push((session, sequence, entry.command));
                    entry.kind = Kind::Swallow;
                }
            }
            for (session, sequence, command) in answered {
                self.fail_request(session, sequence, command, reply);
            }
        }
    }

    /// The script of a connection has ended.
    #[cold]
    pub(crate) fn on_script_over(&mut self, backend: BackendId) {
        let target = &mut self.backends[backend];
        target.runs_on = false;
        target.last_error.clear();
        target.refusal = None;
        self.after_replies(backend);
    }
}
