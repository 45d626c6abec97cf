//! The rules: pure functions from the state, the facts and the leader's memory to actions.
//!
//! A rule does no I/O and reads no clock. If it needs a fact that has not been observed, it returns
//! the question, and runs again with the answer.
//!
//! | Module | Decides |
//! |---|---|
//! | [`master`] | what to do about a group's master, by its health |
//! | [`judge`] | whether a master is down: the leader *and* most proxies must get no answer |
//! | [`choice`] | which [`candidate`] replaces it |
//! | [`flaw`] | nothing: it has the reasons why a candidate does not |
//! | [`in_sync`] | which replicas join or leave the in-sync set |
//! | [`lineage`] | which of two servers has more data |
//! | [`links`] | which replicas have a connection that does not lead to their master |
//! | [`loss`] | what a failover would lose, and whether it waits for a server with more |
//! | [`names`] | whether a decision about a restarted master waits for outdated host names |
//! | [`backlog`] | how large a server's replication backlog is |
//! | [`repairs`] | which settings and users of a server are to be corrected |
//! | [`replicas`] | what to do about the other servers while the master is healthy |
//! | [`restart`] | what a restarted master has lost |
//! | [`roles`] | what is wrong with a polled server, and which marks a master lacks |
//! | [`sync`] | the next step of a sync |

pub(crate) mod backlog;
pub(crate) mod candidate;
pub(crate) mod choice;
pub(crate) mod flaw;
pub(crate) mod in_sync;
mod judge;
pub(crate) mod lineage;
mod links;
pub(crate) mod loss;
pub(crate) mod master;
mod names;
pub(crate) mod repairs;
mod replicas;
mod restart;
pub(crate) mod roles;
pub(crate) mod sync;
#[cfg(test)]
pub(crate) mod tests;

use super::group::Group;
use super::memory::Memory;
use super::observe::Facts;
use crate::server::Observation;

/// Everything that a rule about a group may read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Inputs<'a> {
    pub(crate) group: &'a Group,
    pub(crate) memory: &'a Memory,
    pub(crate) facts: &'a Facts,
}

impl Inputs<'_> {
    /// Whether the group of this restarted master is volatile. A server may have lost its
    /// configuration together with its data, so its former process counts too.
    fn is_volatile(self, master: &Observation) -> bool {
        let may_persist = self.memory.master.last.may_persist || master.may_persist();
        !may_persist && self.group.is_volatile(self.facts.poll())
    }
}
