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
use crate::server::{Mismatch, Observation, Polled, ServerError};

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
    if let Some(other) = admitted.and_then(|seen| holder_of_its_data(inputs, seen)) {
        let server = &group.master.address;
        let waits = problem!(MasterDataElsewhere { server, group: group.id, other });
        return Ok(vec![Action::Report(About::Master(group.id), Some(waits))]);
    }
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

/// A name outside the group that leads to a new process with the data which its master lacks.
fn holder_of_its_data<'a>(inputs: Inputs<'a>, master: &Observation) -> Option<&'a String> {
    let Inputs { group, facts, .. } = inputs;
    let has_it = |(address, it): &(&String, &Polled)| {
        let is_of_group = match &it.error {
            None => it.last.group == group.id && it.last.keys_of_clients() > 0,
            Some(ServerError::Wrong { mismatch, .. }) => *mismatch == Mismatch::Group(group.id),
            Some(_) => false,
        };
        let is_new = it.answer().is_none_or(|seen| have_started_together(seen, master));
        is_of_group && is_new && is_name(address) && !group.has_server(address)
    };
    let lacks_it = master.group != group.id && master.tick == 0 && group.has_restarted(master);
    let is_anonymous = master.announces(&group.master.address) != Some(true);
    // Whatever a server of a cache has loaded is from an old file.
    let is_volatile = inputs.is_volatile(master);
    facts
        .poll()
        .iter()
        .find(has_it)
        .filter(|_| lacks_it && is_anonymous && !is_volatile)
        .map(|(address, _)| address)
}

fn have_started_together(one: &Observation, other: &Observation) -> bool {
    let uptimes = one.info.process.uptime_s.zip(other.info.process.uptime_s);
    uptimes.is_none_or(|(one, other)| one.abs_diff(other) <= TOGETHER_MS / 1000)
}

/// Whether an empty master may be a spare, or a server of another group, that has restarted at the
/// same time.
fn may_be_another(Inputs { group, facts, .. }: Inputs<'_>, master: &Observation) -> bool {
    let own = &group.master.address;
    let port = |address: &str| host_port(address).ok().map(|(_, port)| port);
    let is_missing = |(address, it): (&String, &Polled)| {
        let is_recent = it.last.unix_ms == 0 || it.last.unix_ms + TOGETHER_MS > facts.unix_ms;
        !group.has_server(address)
            && is_name(address)
            && port(address) == port(own)
            && it
                .answer()
                .map_or(is_recent, |it| it.is_blank() && have_started_together(it, master))
    };
    let is_anonymous = master.is_blank() && master.announces(own) != Some(true);
    is_anonymous && group.has_restarted(master) && facts.poll().iter().any(is_missing)
}
