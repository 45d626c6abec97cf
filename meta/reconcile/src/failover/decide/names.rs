//! Holds back a decision about a restarted master while the names of servers may be outdated.
//!
//! What looks like a restart may be a name that has moved: the master's process still runs, under
//! another name. And an empty process may be the server of another group, whose address it has got.

use std::time::Duration;

use codis_problems::problem;
use codis_service::address::host_port;
use codis_service::names::is_name;

use super::Inputs;
use crate::failover::act::Action;
use crate::failover::memory::elapsed;
use crate::failover::observe::Decided;
use crate::leader::problems::About;
use crate::server::{Observation, Polled};

/// How long an empty master waits for names to follow their servers. The DNS of Kubernetes keeps
/// answers for 5 s by default.
const SETTLE_MAX: Duration = Duration::from_secs(6);

/// A server that has been silent for longer, in milliseconds, has not restarted with the master.
const TOGETHER_MS: u64 = 60_000;

/// The `actions` for a master that has changed, or what to do instead for now.
pub(super) fn once_settled(inputs: Inputs<'_>, actions: Vec<Action>) -> Decided<Vec<Action>> {
    let Inputs { group, memory, facts } = inputs;
    let commits = |action: &Action| match action {
        Action::Admit(admission) => !admission.seen().is_run(&memory.master.run_id),
        Action::FailOver { .. } | Action::CutOff | Action::Detach { .. } => true,
        _ => false,
    };
    if !group.has_names || !actions.iter().any(commits) {
        return Ok(actions);
    }
    let admitted = actions.iter().find_map(|action| match action {
        Action::Admit(admission) => Some(admission.seen()),
        _ => None,
    });
    let left = SETTLE_MAX.saturating_sub(elapsed(memory.master.changed, facts.now));
    if admitted.is_some_and(|seen| !left.is_zero() && may_be_another(inputs, seen)) {
        let (server, seconds) = (&group.master.address, left.as_secs() + 1);
        let waits = problem!(MasterUnidentified { server, group: group.id, seconds });
        return Ok(vec![Action::Report(About::Master(group.id), Some(waits))]);
    }
    // The record is about to follow its process, see `membership/misplaced.rs`.
    let is_elsewhere = |it: &Polled| it.wrong_process() == Some(&group.master.run_id);
    let is_here =
        facts.polled(&group.master.address).is_some_and(|it| it.is_run(&group.master.run_id));
    let has_moved = facts.poll().values().any(is_elsewhere) && !is_here;
    // The new poll becomes the last one, and this rule runs again.
    if has_moved { Ok(Vec::new()) } else { facts.newest_poll().map(|_| actions) }
}

/// Whether an empty master may be a server of another group that has restarted at the same time.
fn may_be_another(Inputs { group, facts, .. }: Inputs<'_>, master: &Observation) -> bool {
    let own = &group.master.address;
    let port = |address: &str| host_port(address).ok().map(|(_, port)| port);
    let is_missing = |(address, it): (&String, &Polled)| {
        let is_recent = it.last.unix_ms == 0 || it.last.unix_ms + TOGETHER_MS > facts.unix_ms;
        let is_outside = address != own && group.replica(address).is_none();
        is_outside
            && is_name(address)
            && port(address) == port(own)
            && it.answer().map_or(is_recent, Observation::is_blank)
    };
    let is_anonymous = master.is_blank() && master.announces(own) != Some(true);
    is_anonymous && group.has_restarted(master) && facts.poll().iter().any(is_missing)
}
