//! The reconciler's rules for the servers of a standby.
//!
//! Each of them is a replica of the leader, and has the replication id and the offset of its group
//! at the primary. So the role takes the place of masters in the rules: `codis-standby` provides an
//! [`Upstream`], whose [`Journal`] says what the servers can get.
//!
//! | Module | Job |
//! |---|---|
//! | `fitness` | decides whether a server can have a copy |
//! | `mirror` | has the facts, and chooses the servers for reads |
//! | `promotion` | chooses the masters |
//! | `watch` | observes one server, and makes it follow the leader if the gate agrees |
//! | `act` | records these choices, and changes the servers |
//! | `freeze` | finds the last moment of a primary that has yielded |
//!
//! A promotion writes an order on each master before clients use it. So a former leader cannot make
//! it follow again.

mod act;
mod fitness;
mod freeze;
mod mirror;
mod promotion;
#[cfg(test)]
mod tests;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use codis_conventions::reserved::StandbyLabel;
use codis_proto::meta::v1 as pb;
use codis_raft::node::Node;
use parking_lot::Mutex;
use tokio::sync::watch::Sender;
use tokio::time::sleep;

use crate::Context;
use crate::leader::member::{AttemptError, Lost, Member};
use crate::redis::servers::RedisServers;
pub use fitness::{Misfit, capacity, is_copy, shortfall};
pub use mirror::{Condition, Facts, Journal, Mirror, NO_ID, Release, servers_of};

/// The pause after a failure.
const PAUSE: Duration = Duration::from_millis(200);

/// What the servers of a standby follow.
pub struct Upstream<J: ?Sized> {
    /// The host of the leader's port.
    pub host: String,
    /// Its number.
    pub port: u16,
    /// The cluster id.
    pub cluster: u64,
    /// It is new for each port, so a server follows only the leader that has last checked it.
    pub secret: String,
    /// Signals that servers can get more.
    pub released: Sender<()>,
    /// Signals that a server has answered.
    pub answered: Sender<()>,
    /// What is known.
    pub mirror: Mutex<Mirror<J>>,
}

impl<J: ?Sized> Upstream<J> {
    /// The `masterauth` of a server.
    pub fn password(&self, group: u32, address: &str) -> String {
        format!("{}{}:{address}", StandbyLabel { cluster: self.cluster, group }, self.secret)
    }
}

/// What the reconciler shares with `codis-standby`.
#[derive(Default)]
pub(crate) struct Shared {
    pub(crate) upstream: Sender<Option<Arc<Upstream<dyn Journal>>>>,
    /// Why a switchover or a promotion does not advance.
    pub(crate) trouble: Mutex<Option<String>>,
}

/// What the tasks for one [`Upstream`] share.
struct Keeper {
    context: Arc<Context<Node, RedisServers>>,
    upstream: Arc<Upstream<dyn Journal>>,
    /// A copy of the state, with the index at which it was read.
    state: tokio::sync::Mutex<Option<(u64, Arc<pb::State>)>>,
}

impl Keeper {
    async fn state(&self) -> Result<Arc<pb::State>, Lost> {
        let (member, mut known) = (&self.context.member, self.state.lock().await);
        let applied = member.applied();
        if let Some((_, state)) = known.as_ref().filter(|(at, _)| *at == applied) {
            return Ok(Arc::clone(state));
        }
        let state = Arc::new(Member::read_stale(member, Clone::clone).await?);
        Ok(Arc::clone(&known.insert((applied, state)).1))
    }

    /// Returns when the standby is promoted.
    async fn run(self: &Arc<Self>) -> Result<(), AttemptError> {
        let chosen = tokio::select! {
            Err(lost) = watch::all(self) => return Err(lost.into()),
            Err(lost) = act::serve(self) => return Err(lost.into()),
            chosen = act::choose(self) => chosen?,
        };
        act::promote(self, chosen).await
    }
}

/// Runs while the member leads a standby.
pub(crate) async fn run(context: &Arc<Context<Node, RedisServers>>) {
    let mut upstreams = context.standby.upstream.subscribe();
    *context.standby.trouble.lock() = None;
    loop {
        let upstream = upstreams.borrow_and_update().clone();
        let work = async {
            freeze::if_yielded(context).await?;
            *context.standby.trouble.lock() = None;
            let Some(upstream) = upstream else { return std::future::pending().await };
            Arc::new(Keeper { context: Arc::clone(context), upstream, state: None.into() })
                .run()
                .await
        };
        let result = tokio::select! {
            result = work => result,
            _ = upstreams.changed() => continue,
        };
        if let Err(error) = result.map_err(|error: AttemptError| error.to_string())
            && context.standby.trouble.lock().replace(error.clone()).as_ref() != Some(&error)
        {
            tracing::warn!("the standby is held up: {error}");
        }
        sleep(PAUSE).await;
    }
}
