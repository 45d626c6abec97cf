//! The checks at the end of a run, and the report of a failure.

use crate::ledger::Checked;
use crate::script::Ending;
use crate::world::{Node, World};
use codis_dataplane::clients::CutReason;

impl World {
    pub(crate) fn why_not_quiet(&self) -> Option<String> {
        let (index, client) =
            self.clients.iter().enumerate().find(|(_, client)| !client.is_quiet())?;
        Some(format!(
            "client {index} hangs: {:?}, {} replies missing, the first {:?}; {} bytes unwritten, \
             {} unread by the proxy, {} requests left; session {:?}: {:?}",
            client.script.ending,
            client.expected.len(),
            client.expected.front(),
            client.outbox.len(),
            client.to_proxy.len(),
            client.script.left,
            client.session,
            self.nodes[client.node]
                .engine
                .clients()
                .iter()
                .find(|(session, _)| Some(*session) == client.session)
                .map(|(_, info)| info),
        ))
    }

    pub(crate) fn check_end(&mut self) -> Checked {
        let mut cuts = 0;
        for node in 0..self.nodes.len() {
            let engine = &self.nodes[node].engine;
            if engine.sessions() > 0 || engine.backends() > 0 {
                return Err(format!(
                    "{} sessions and {} backends are left when all are gone",
                    engine.sessions(),
                    engine.backends()
                ));
            }
            self.audit(node)?;
            let Node { epoch, settled, .. } = self.nodes[node];
            if settled != epoch {
                return Err(format!("topology {epoch} never settled: {settled} has"));
            }
            for (reason, count) in self.nodes[node].engine.stats().sessions_cut {
                // Such a client still gets all replies.
                cuts += if reason == CutReason::GaveUp { 0 } else { count };
                if !self.may_cut(reason) {
                    return Err(format!("{count} sessions were cut: {reason:?}"));
                }
            }
        }
        let faults = self.plan.server_faults
            + self.plan.topology_changes
            + self.plan.failovers
            + self.plan.panics;
        let breaks = self.plan.settings.config.session_break_on_failure
            && (faults > 0 || self.plan.write_acks.replicas > 0);
        if self.abrupt > cuts && !breaks && !self.draining && self.restarts == 0 {
            return Err(format!(
                "{} sessions were closed before their replies came, {cuts} for a reason",
                self.abrupt
            ));
        }
        self.check_runs(cuts > 0)
    }

    /// Whether a session may be closed for this reason in this run.
    pub(crate) fn may_cut(&self, reason: CutReason) -> bool {
        let settings = &self.plan.settings;
        match reason {
            CutReason::Http => {
                self.clients.iter().any(|client| client.script.ending == Ending::Http)
            }
            CutReason::Killed => self.plan.kills > 0,
            CutReason::Fault => self.plan.panics > 0,
            CutReason::Backend => {
                self.plan.server_faults + self.plan.fences + self.plan.failovers + self.plan.panics
                    > 0
            }
            CutReason::GaveUp => !self.ledger.left.is_empty(),
            CutReason::Idle => settings.session_recv_timeout_s > 0,
            CutReason::Unread => settings.session_send_timeout_s > 0 && self.plan.unread,
            CutReason::Output => settings.output_bytes_hard < 1 << 20,
            _ => false,
        }
    }

    /// Checks that every request was executed, if there were no faults. `has_cuts` means that the
    /// proxy has closed sessions for a reason.
    pub(crate) fn check_runs(&self, has_cuts: bool) -> Checked {
        let plan = &self.plan;
        let faults =
            plan.server_faults + plan.topology_changes + plan.failovers + plan.kills + plan.panics;
        self.ledger.check_transactions(faults == 0)?;
        if faults > 0 || plan.drain {
            return Ok(());
        }
        // A client that has switched replies off does not see that error.
        let mut cuts = self.nodes.iter().flat_map(|node| node.engine.stats().sessions_cut);
        let has_refused_reads = cuts.any(|(reason, _)| reason == CutReason::GaveUp);
        for (client, asked) in self.ledger.asked.iter().enumerate() {
            let target = &self.clients[client];
            if target.reset && !has_cuts && plan.write_acks.replicas == 0 {
                self.check_writes_before_reset(client)?;
            }
            if !target.satisfied() || !target.is_owed() {
                continue;
            }
            // A client that has switched replies off misses none when it is closed.
            if has_cuts && target.script.off {
                continue;
            }
            // The proxy has closed the session after that reply.
            if plan.settings.config.session_break_on_failure
                && asked.iter().any(|request| request.unsure)
            {
                continue;
            }
            for (number, request) in asked.iter().enumerate() {
                // A command that no server could describe is unknown.
                let unknown = request.args[0].eq_ignore_ascii_case(b"SIM.GET");
                // A blocking command may have found no element, or its client may have
                // disconnected.
                let exempt = unknown || request.waits || has_refused_reads && !request.write;
                if !exempt && !request.refused && request.runs.iter().any(Option::is_none) {
                    return Err(format!(
                        "request {client}.{number} ({}) never ran",
                        request.args[0].escape_ascii()
                    ));
                }
            }
        }
        Ok(())
    }

    /// Checks that each write has run of which the proxy had read all bytes.
    fn check_writes_before_reset(&self, client: usize) -> Checked {
        let target = &self.clients[client];
        let read = target.steps.iter().rfind(|(bytes, _)| *bytes <= target.bytes_read);
        let asked = &self.ledger.asked[client][..read.map_or(0, |(_, requests)| *requests)];
        let lost = asked.iter().position(|request| {
            let is_exempt = request.refused || request.waits || request.transaction.is_some();
            request.write && !is_exempt && request.runs.iter().any(Option::is_none)
        });
        lost.map_or(Ok(()), |number| Err(format!("write {client}.{number} ended with its client")))
    }

    /// The plan of the seed and the outcome of each request, to analyse a failure.
    pub(crate) fn story(&self) -> String {
        let mut story = format!("at {} us\n{:#?}\n", self.now, self.plan);
        for (index, client) in self.clients.iter().enumerate() {
            let asked = &self.ledger.asked[index];
            let (ending, session) = (client.script.ending, client.session);
            let missing = client.expected.len();
            story +=
                &format!("client {index}: {ending:?}, session {session:?}, {missing} missing\n");
            for (number, request) in asked.iter().enumerate() {
                let runs: Vec<_> =
                    request.runs.iter().map(|run| run.as_ref().map(|run| run.order)).collect();
                let shown = |arg: &Vec<u8>| arg[..arg.len().min(30)].escape_ascii().to_string();
                let args: Vec<String> = request.args.iter().map(shown).collect();
                story += &format!(
                    "  {index}.{number} ran at {runs:?} in {}: {}\n",
                    request.database,
                    args.join(" ")
                );
            }
        }
        story
    }
}
