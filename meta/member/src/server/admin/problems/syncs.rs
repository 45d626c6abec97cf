//! Keeps `status` from asking for a sync that the leader does by itself.

use codis_problems::{Code, Problem, problem};
use codis_proto::admin::v1 as api;
use codis_reconcile::is_misdirected;

use super::server_of;

/// What shows whether the leader syncs a server by itself.
pub(in crate::server::admin) struct Syncs<'a> {
    /// The leader's problems. They name the servers whose sync it has declined.
    pub(in crate::server::admin) troubles: &'a [Problem],
    /// All servers follow the leader, whose problems say if one does not.
    pub(in crate::server::admin) is_standby: bool,
}

impl Syncs<'_> {
    /// The problem that was `found` with a server, without advice if the leader takes care of it.
    pub(super) fn unless_automatic(
        &self,
        of: &api::Group,
        it: &api::Server,
        found: Problem,
    ) -> Problem {
        let (server, group, master) = (&it.addr, of.gid, &of.servers[0].addr);
        let declines = |one: &Problem| Code::ReplicaIsMaster.is_of(one) && server_of(one) == server;
        let is_queued = it.sync.is_some() || of.promotion.is_some();
        let may_sync = !self.troubles.iter().any(declines);
        if Code::ReplicaIsMaster.is_of(&found) && (is_queued || may_sync) {
            return problem!(ReplicaAwaitsSync { server, group, master });
        }
        let Some(facts) = it.facts.as_ref().filter(|_| Code::ReplicaStrays.is_of(&found)) else {
            return found;
        };
        // A failover has cut it off, or it waits for a former master.
        let follows = &facts.master_addr;
        let is_own = of.servers.iter().any(|other| other.addr.eq_ignore_ascii_case(follows));
        let is_stuck = !facts.master_link_up && (is_own || follows.ends_with(":0"));
        let is_corrected = is_stuck || is_misdirected(facts);
        match is_queued || may_sync && is_corrected && it.sync_failure.is_empty() {
            true => problem!(ReplicaAwaitsMaster { server, group, follows, master }),
            false => found,
        }
    }
}
