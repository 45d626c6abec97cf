//! The calls that a member makes on its reconciler.

use std::collections::BTreeMap;
use std::sync::Arc;

use codis_client::{Dialer, Net};
use codis_problems::{Problem, Reason};
use codis_proto::admin::v1::{self as api, ServerFacts};
use codis_proto::link::v1::Silence;
use codis_raft::node::Node;
use codis_state::placement::Placement;
use tokio::task::JoinHandle;

use super::member::Lost;
use crate::Context;
use crate::failover::observe::poll;
use crate::membership::join::{self, Fit, Unfit};
use crate::membership::spares::{self, Reset};
use crate::membership::{release, take_over};
use crate::moves::{self, KeySample, SlotWeight};
use crate::redis::servers::RedisServers;
use crate::sentinels::{self, SentinelSeen};
use crate::server::{Observation, Polled, Servers, identity};
use crate::server_settings::ServerSettings;

/// The handle of a running driver. The driver stops when the last clone is dropped.
#[derive(Clone)]
pub struct Reconciler {
    running: Arc<ReconcilerTask>,
}

struct ReconcilerTask {
    context: Arc<Context<Node, RedisServers>>,
    settings: Arc<ServerSettings>,
    product_auth: String,
    task: JoinHandle<()>,
}

impl Drop for ReconcilerTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Starts the driver of a member. It is idle while the member is not the leader.
///
/// `product_auth` is the password of the Redis servers, empty if they have none. `dialer` makes the
/// connections to them. Must be called within a tokio runtime.
#[must_use]
pub fn start(node: Node, product_auth: String, dialer: Dialer) -> Reconciler {
    let servers = || {
        RedisServers::new(product_auth.clone()).through(dialer.clone()).of_member(node.standing())
    };
    let (servers, settings) = (servers(), Arc::new(ServerSettings::new(servers())));
    let context = Arc::new(Context::new(node, servers, dialer));
    let work = super::run(Arc::clone(&context), Arc::clone(&settings), product_auth.clone());
    let task = tokio::spawn(work);
    Reconciler { running: Arc::new(ReconcilerTask { context, settings, product_auth, task }) }
}

impl Reconciler {
    /// Checks a server that is to be added to a group, in any position.
    ///
    /// # Errors
    /// The server cannot be added. The message says why and what to do.
    pub async fn check_new_server(&self, gid: u32, addr: &str) -> Result<Fit, Unfit> {
        join::new_server(&self.running.context, gid, addr).await
    }

    /// Reads a server that need not be in a group.
    ///
    /// # Errors
    /// It did not answer. The message says why.
    pub async fn observe(&self, addr: &str) -> Result<Observation, String> {
        let seen = self.running.context.servers.observe(addr).await;
        seen.map_err(|error| error.to_string())
    }

    /// The number of databases on a server; `None` if it does not say.
    pub async fn databases(&self, addr: &str) -> Option<u32> {
        self.running.context.servers.databases(addr).await.ok().flatten()
    }

    /// Checks a server before it enters the pool. The inner error says why it cannot.
    ///
    /// # Errors
    /// It did not answer. The message says why.
    pub async fn examine(&self, addr: &str) -> Result<Result<Observation, Unfit>, String> {
        spares::examine(&self.running.context, addr).await
    }

    /// Resets one run of a server in the pool.
    ///
    /// # Errors
    /// Why that is not complete.
    pub async fn reset(&self, addr: &str, run_id: &str, how: Reset) -> Result<(), String> {
        spares::reset(&self.running.context, (addr, run_id), how).await
    }

    /// Ends the link of a replica, so that its next sync connects to the master's address anew.
    ///
    /// # Errors
    /// It did not answer. The message says why.
    pub async fn cut_off(&self, group: u32, addr: &str) -> Result<(), String> {
        identity::cut_off(&self.running.context, group, addr).await.map_err(|it| it.to_string())
    }

    /// Polls every server now instead of at the next round, and records in the state what it needs.
    ///
    /// # Errors
    /// This member is no longer the leader.
    pub async fn ask_all(&self) -> Result<(), Lost> {
        poll::now(&self.running.context).await
    }

    /// Writes the marks on a server that became the first of its group, so that it refuses proxies
    /// and leaders that are out of date.
    ///
    /// # Errors
    /// The marks could not be written. The driver retries by itself.
    pub async fn prepare_master(&self, addr: &str) -> Result<(), String> {
        join::prepare_master(&self.running.context, addr).await
    }

    /// Finds out whether the servers accept these settings, without changing them.
    ///
    /// # Errors
    /// A server's error, or a master with slots does not answer.
    pub async fn try_settings(&self, values: &BTreeMap<String, String>) -> Result<(), String> {
        self.running.settings.try_out(&self.running.context, values).await
    }

    /// Gives every server the stored settings now.
    ///
    /// # Errors
    /// As [`Self::try_settings`]. The driver retries by itself.
    pub async fn enforce_settings(&self) -> Result<(), String> {
        self.running.settings.enforce_all(&self.running.context).await
    }

    /// Reports what another metadata group has left on a server. With `confirm`, this group takes
    /// the server over.
    ///
    /// # Errors
    /// The server could not be read or taken over. The message says why.
    pub async fn take_over(&self, addr: &str, confirm: bool) -> Result<api::TakenOver, String> {
        take_over::take_over(&self.running.context, addr, confirm).await
    }

    /// Undoes what Codis has done to servers that are in no group, or only shows why it would not.
    ///
    /// # Errors
    /// A server is in a group, or this member is no longer the leader.
    pub async fn release(
        &self,
        asked: api::ReleaseServersRequest,
    ) -> Result<api::Released, String> {
        release::release(&self.running.context, asked).await
    }

    /// The last answer of every server, by address. Empty while the member is not the leader. A
    /// server that did not answer keeps its previous facts, with `error` set.
    #[must_use]
    pub fn facts(&self) -> Arc<BTreeMap<String, ServerFacts>> {
        Arc::clone(&self.running.context.facts.lock())
    }

    /// The same for rules.
    #[must_use]
    pub fn polled(&self) -> Arc<BTreeMap<String, Polled>> {
        self.running.context.polled()
    }

    /// The progress of slot moves, by the counters of this leader. `moves` is empty here, because
    /// the queue itself is in the state.
    #[must_use]
    pub fn moves(&self) -> api::Moves {
        let context = &self.running.context;
        context.board.show(context.dialer.now())
    }

    /// What this leader knows about the old copies of moved keys.
    #[must_use]
    pub fn verdicts(&self) -> moves::Verdicts {
        self.running.context.board.verdicts()
    }

    /// Records which masters do not answer a proxy. Proxies report this every second.
    pub fn heard(&self, proxy: &str, silences: Vec<Silence>) {
        self.running.context.reports.note(proxy, silences);
    }

    /// Counts the keys and bytes of each slot on a master, from at most `keys_max` keys per
    /// database.
    ///
    /// # Errors
    /// The server could not be scanned. The message says why.
    pub async fn weigh(&self, addr: &str, keys_max: u64) -> Result<Vec<SlotWeight>, String> {
        let ReconcilerTask { context, product_auth, .. } = &*self.running;
        let placement = context.member.read_stale(|state| state.data().placement.clone()).await;
        let placement = placement.map_err(|lost| lost.to_string())?.unwrap_or_default();
        let placement = Placement::of(&placement.rules)?;
        moves::weigh(&context.dialer, &placement, (addr, product_auth), keys_max).await
    }

    /// Asks a master about its memory.
    ///
    /// # Errors
    /// It did not answer. The message says why.
    pub async fn memory(&self, addr: &str) -> Result<moves::Memory, String> {
        let ReconcilerTask { context, product_auth, .. } = &*self.running;
        moves::memory(&context.dialer, addr, product_auth).await
    }

    /// Returns some keys of each database of a master.
    ///
    /// # Errors
    /// They could not be read. The message says why.
    pub async fn sample(&self, addr: &str) -> Result<Vec<KeySample>, String> {
        let ReconcilerTask { context, product_auth, .. } = &*self.running;
        moves::sample(&context.dialer, addr, product_auth).await
    }

    /// What each sentinel watches, and its problems, by address.
    #[must_use]
    pub fn sentinels(&self) -> Arc<BTreeMap<String, api::Sentinel>> {
        let sentinels = &self.running.context.sentinels;
        Arc::clone(&sentinels.lock())
    }

    /// Asks a sentinel now about itself and the masters of the product.
    ///
    /// # Errors
    /// It did not answer. The message says why.
    pub async fn look_at_sentinel(&self, sentinel: &str) -> Result<SentinelSeen, Reason> {
        sentinels::look(&self.running.context, sentinel).await
    }

    /// Makes a sentinel forget the masters of the product. If the sentinel is still in the state,
    /// it is configured again at once.
    ///
    /// # Errors
    /// The sentinel did not do so. The message says why.
    pub async fn forget_masters(&self, sentinel: &str) -> Result<(), Reason> {
        sentinels::forget(&self.running.context, sentinel).await
    }

    /// What the driver cannot do or finds wrong.
    #[must_use]
    pub fn problems(&self) -> Vec<Problem> {
        self.running.context.problems.all()
    }

    /// What has happened to the servers within the last hour.
    #[must_use]
    pub fn news(&self) -> Vec<Problem> {
        self.running.context.problems.news()
    }
}
