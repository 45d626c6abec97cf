//! What the leader does on Redis servers: promotions, syncs, fences, slot moves and health checks.
//!
//! Every action follows from the replicated state alone. A step is committed to the log before the
//! next one begins, and every step can be repeated. So a new leader continues where the last one
//! stopped. These rules hold:
//!
//! - **Check before acting.** Before each command that changes which master a server follows, the
//!   leader reads the state again (linearizable), or commits a step. The state must still be in the
//!   phase that calls for the command.
//! - **Servers refuse former leaders.** A leader may freeze between that read and the command,
//!   while another one is elected. So each server holds an *order* (an epoch) under a reserved key.
//!   Every change runs in a transaction that the server itself aborts if its order is newer.
//! - **Nothing is destroyed on a guess.** Each action that can destroy data needs evidence from the
//!   gate (`failover/gate`) that the data survives elsewhere, or an operator's command.
//!
//! | Module | Subject |
//! |---|---|
//! | [`server`] | what is known about a server, and the traits by which it is asked and changed |
//! | [`failover`] | watches servers, replaces masters that are down, takes back those that return |
//! | [`promotion`], [`sync`], [`fence`], [`moves`] | the operations that take several steps |
//! | [`standby`] | the rules for servers that follow the leader of a standby |
//! | [`membership`] | servers that join or leave the product |
//! | [`server_settings`] | the settings that all servers must have |
//! | [`risks`] | setups in which a guarantee does not hold |
//! | [`sentinels`] | sentinels that watch the masters |
//! | [`timeouts`] | how long the leader waits for an answer |
//! | [`leader`] | starts all of this while the member leads, and is the handle for its calls |
//! | [`redis`] | the commands that are sent to real servers |

mod failover;
mod fence;
mod leader;
mod machines;
mod membership;
pub mod moves;
mod promotion;
mod redis;
pub mod risks;
mod sentinels;
mod server;
mod server_settings;
pub mod standby;
mod sync;
#[cfg(test)]
mod tests;
mod timeouts;

use std::collections::BTreeMap;
use std::sync::Arc;

use codis_client::Dialer;
use codis_proto::admin::v1::{self as api, ServerFacts};
use parking_lot::Mutex;
use tokio::time::Instant;

use failover::observe::{Reports, poll};
use leader::problems::ProblemList;
use moves::{Board, Exclusion};

pub use leader::error::{OperationError, OperationResult, Unfit};
pub use leader::handle::{Reconciler, start};
pub use leader::member::{Lost, Member};
pub use leader::operations::Operations;
pub use machines::Machines;
pub use membership::join::Fit;
pub use membership::spares::{Reset, only_copy};
pub use moves::{KeySample, SlotWeight};
pub use sentinels::{SentinelSeen, masters_named_by};
pub use server::announced::Answer;
pub use server::findings::FINDINGS;
pub use server::problems::{is_misdirected, is_serving, remarks};
pub use server::versions::{can_follow, can_restore};
pub use server::{
    Backlog, Guard, HealthCheck, Lag, Marks, Masters, Mismatch, NotSaved, Observation, Offset,
    Polled, ProcessAt, Processes, Repair, Reply, ServerError, Servers, info_of,
};
pub use timeouts::Timeouts;

/// State that all parts of the reconciler share.
struct Context<M, S> {
    member: M,
    servers: S,
    /// The results of the latest round of polls, by address.
    polled: Mutex<Arc<BTreeMap<String, Polled>>>,
    /// The same for operators.
    facts: Mutex<Arc<BTreeMap<String, ServerFacts>>>,
    /// Locked while every server is polled, so that newer results are never replaced by older ones.
    rounds: tokio::sync::Mutex<poll::Rounds>,
    problems: ProblemList,
    /// What each sentinel watches, and its problems, by address.
    sentinels: Mutex<Arc<BTreeMap<String, api::Sentinel>>>,
    /// The proxies' reports on masters that do not answer.
    reports: Reports,
    /// When this member last stepped down because it alone could not reach a master.
    stepped_down: Mutex<Option<Instant>>,
    dialer: Dialer,
    /// Keeps promotions and moves of a group apart.
    exclusion: Exclusion,
    board: Board,
    standby: standby::Shared,
}

impl<M: Member, S: Servers> Context<M, S> {
    fn new(member: M, servers: S, dialer: Dialer) -> Self {
        Self {
            member,
            servers,
            polled: Mutex::default(),
            facts: Mutex::default(),
            rounds: tokio::sync::Mutex::default(),
            problems: ProblemList::default(),
            sentinels: Mutex::default(),
            reports: Reports::default(),
            stepped_down: Mutex::default(),
            dialer,
            exclusion: Exclusion::default(),
            board: Board::default(),
            standby: standby::Shared::default(),
        }
    }

    fn polled(&self) -> Arc<BTreeMap<String, Polled>> {
        Arc::clone(&self.polled.lock())
    }

    fn publish(&self, polled: BTreeMap<String, Polled>) {
        let of_groups = polled.iter().filter(|(_, it)| !it.is_spare);
        let facts = of_groups.map(|(address, it)| (address.clone(), it.facts())).collect();
        *self.polled.lock() = Arc::new(polled);
        *self.facts.lock() = Arc::new(facts);
    }
}
