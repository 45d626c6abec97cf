//! Decides what to do about replicas without a link to their master's process.
//!
//! A replica resolves its master's name only when it connects. So it may stay linked to a server
//! that the name has left, or wait a minute for a machine that is gone.

use codis_problems::problem;
use codis_proto::meta::v1 as pb;

use super::Inputs;
use crate::failover::act::Action;
use crate::failover::gate::{self, Admission};
use crate::failover::group::Group;
use crate::failover::memory::Note;
use crate::failover::observe::Decided;
use crate::leader::problems::About;
use crate::server::Observation;

/// The actions for the replicas of a healthy master. Only reports, unless another attempt `is_due`.
pub(super) fn decide(inputs: Inputs<'_>, is_due: bool) -> Decided<Vec<Action>> {
    let Inputs { group, memory, facts } = inputs;
    let (mut actions, mut unlinked) = (Vec::new(), Vec::new());
    let polled_master = facts.polled(&group.master.address).filter(|it| it.is_admitted);
    for server in &group.replicas {
        let polled = facts.polled(&server.address).filter(|it| it.info.replication.is_replica());
        let both = polled.zip(polled_master);
        let strays = both.is_some_and(|(it, master)| is_linked_elsewhere(group, it, master));
        let (address, master) = (&server.address, &group.master.address);
        let problem =
            || problem!(ReplicaLinkedElsewhere { server: address, group: group.id, master });
        actions.push(Action::Report(About::Link(address.clone()), strays.then(problem)));
        if strays || polled.is_some_and(|it| !it.is_linked()) {
            unlinked.push(server);
        }
    }
    if !is_due || unlinked.is_empty() {
        return Ok(actions);
    }
    actions.push(Action::Remember(Note::Readmitted));
    let Ok(master) = facts.server(&group.master.address)? else { return Ok(actions) };
    // `ACL LOAD` removes the user that replicas follow as.
    actions.extend(Admission::of_same_run(&memory.master, master).map(Action::Readmit));
    let is_kept = |server: &&pb::Server| server.deposed.as_ref().is_some_and(|it| it.kept);
    for server in unlinked.into_iter().filter(|server| !is_kept(server)) {
        let Ok(seen) = facts.server(&server.address)? else { continue };
        if is_linked_elsewhere(group, seen, master) || waits_in_vain(group, seen, master) {
            actions.extend(gate::superseded(group, server, seen, master).map(Action::Reconnect));
        }
    }
    Ok(actions)
}

fn is_told(group: &Group, replica: &Observation) -> bool {
    replica.master().is_some_and(|it| it.eq_ignore_ascii_case(&group.master.address))
}

fn is_linked_elsewhere(group: &Group, replica: &Observation, master: &Observation) -> bool {
    // Servers before Redis 4.0 do not show whose data they get.
    let has_ids = replica.info.replication.id.is_some() && master.info.replication.id.is_some();
    has_ids && is_told(group, replica) && replica.is_linked() && !replica.is_linked_to(master)
}

/// Whether a replica waits for a machine that does not answer. A power cut closes no connection, so
/// it would wait for its `repl-timeout`.
fn waits_in_vain(group: &Group, replica: &Observation, master: &Observation) -> bool {
    if !is_told(group, replica) || replica.is_linked() {
        return false;
    }
    if !replica.is_copying() {
        // A master lists a replica from its request on.
        return group.has_names && master.info.replication.replicas.iter().all(|it| it.is_online);
    }
    // It has received nothing of its snapshot since its master started. A master sends a line per
    // second even while it prepares the snapshot.
    let silent = replica.info.replication.sync_idle_s.filter(|silent| *silent > 2);
    silent.zip(master.info.process.uptime_s).is_some_and(|(silent, uptime)| silent + 2 >= uptime)
}
