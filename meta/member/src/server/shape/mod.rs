//! Takes a product to a declared shape, and heals its groups with spares.
//!
//! ```text
//! declaration ──> wanted ──> layout ──> plan ──operator──> goal (replicated)
//!                                                            │
//! state, facts of servers ──> world ──> steps, heal ──> drive ──> Raft log, servers
//! ```
//!
//! [`wanted`] and [`plan`] answer an operator, and change nothing. The leader then works towards
//! the goal: [`steps`] and [`heal`] are pure rules over a [`world`], and [`drive`] carries out what
//! they return. Every pass starts from the state, so the next leader continues.
//!
//! [`handover`] is such a rule too: it replaces a master that is about to be stopped, and
//! [`stops`] says when that may happen.
//! [`staffing`] gives a standby the groups of its primary.
//!
//! Every server enters and leaves a group through the pool of spares. Only an empty server is made
//! a replica. Data is deleted only for a run of a server that an operator has named, or if it is
//! the copy of a replica that is in step with its master.

pub(super) mod capacity;
mod drive;
mod handover;
mod heal;
mod layout;
pub(super) mod plan;
mod spares;
mod staffing;
mod steps;
pub(super) mod stops;
#[cfg(test)]
mod tests;
pub(super) mod wanted;
pub(super) mod world;
pub(super) mod zones;

use codis_problems::Problem;
use codis_proto::admin::v1 as api;

pub use drive::Reshape;

/// What the leader's last pass has found.
#[derive(Debug, Clone, Default)]
pub(super) struct Findings {
    /// The state of each spare.
    pub(super) spares: Vec<api::Spare>,
    /// For `status`.
    pub(super) problems: Vec<Problem>,
    /// What the goal waits for.
    pub(super) waits: Vec<Problem>,
}
