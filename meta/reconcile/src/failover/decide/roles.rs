//! Decides what is wrong with a server that has answered a poll, and which marks a master lacks.
//!
//! A master that lost its marks gets them again, so that it still refuses proxies and leaders that
//! are out of date. There are two exceptions. While a group's master is being changed, an order has
//! another meaning, see `promotion`. After a master was restarted, its data is compared first.

use codis_conventions::shell::word;
use codis_problems::{Problem, problem, role};
use codis_proto::meta::v1 as pb;

use crate::failover::act::Action;
use crate::failover::group::Group;
use crate::failover::observe::{Decided, Facts};
use crate::leader::problems::About;
use crate::server::findings::Finding;
use crate::server::problems;
use crate::server::{Marks, Observation};

/// The actions for one server of a group.
pub(crate) fn decide(group: &Group, server: &pb::Server, facts: &Facts) -> Decided<Vec<Action>> {
    let (address, id) = (&server.address, group.id);
    let is_master = *address == group.master.address;
    let report = |problem| Action::Report(About::Server(address.clone()), problem);
    let seen = match facts.server(address)? {
        Ok(seen) => seen,
        Err(error) => {
            return Ok(vec![report(Some(problems::failure(role(is_master), address, id, error)))]);
        }
    };
    // A higher order is that of a promotion which has begun since the state was read.
    if seen.has(Finding::StreamStopped) && group.promotion.is_none() && seen.order() <= group.epoch
    {
        return Ok(vec![Action::ResumeStream(address.clone())]);
    }
    let is_changing = group.promotion.is_some()
        || server.sync.is_some()
        || server.deposed.as_ref().is_some_and(|deposed| !deposed.kept);
    if is_changing || group.is_of_standby {
        return Ok(vec![report(None)]);
    }
    if !is_master {
        return Ok(vec![report(of_replica(group, address, seen))]);
    }
    let problem = of_master(group, seen);
    let (None, Some(marks)) = (&problem, seen.marks) else { return Ok(vec![report(problem)]) };
    if marks.fence.max(marks.order) > group.epoch {
        // They are of another metadata group, or the state has moved on since the poll began.
        return Ok(vec![report(foreign(address, id, marks, facts.epoch()?))]);
    }
    // Only a missing order is written: a newer one than needed would outrank changes in progress.
    let order = if marks.order == 0 { group.epoch } else { 0 };
    if seen.is_admitted && (marks.fence < group.fence || order > 0) {
        return Ok(vec![Action::Renew(Marks { fence: group.fence, order })]);
    }
    let limits = || problems::limits_replies(address, id, seen);
    Ok(vec![report(seen.without_client(address, id).or_else(limits))])
}

fn of_replica(of: &Group, server: &str, seen: &Observation) -> Option<Problem> {
    // The rules sync one that is a master, or say why they do not.
    seen.without_client(server, of.id).filter(|_| !seen.is_master())
}

fn of_master(group: &Group, seen: &Observation) -> Option<Problem> {
    let (server, restarted, group) = (&group.master.address, group.master.restarted, group.id);
    if seen.is_of_another(group) && restarted {
        return Some(problem!(MasterOfAnotherGroup { server, group, other_group: seen.group }));
    }
    let follows = seen.master().unwrap_or_default();
    (!seen.is_master()).then(|| problem!(MasterDemoted { server, group, follows }))
}

/// The problem of a server whose marks are newer than this state, which is at `epoch`.
pub(crate) fn foreign(server: &str, group: u32, marks: Marks, epoch: u64) -> Option<Problem> {
    let Marks { fence, order } = marks;
    (fence.max(order) > epoch).then(|| {
        problem!(ForeignMarks { server, group, fence, order, epoch, quoted: word(server) })
    })
}
