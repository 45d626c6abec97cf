//! Starts the reconciler of a member, and runs the member's calls on it.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use codis_client::{Dialer, Net};
use codis_problems::{Problem, Reason};
use codis_proto::admin::v1::{self as api, ServerFacts};
use codis_proto::link::v1::Silence;
use codis_proto::meta::v1 as pb;
use codis_raft::node::Node;
use codis_service::names::Names;
use codis_state::placement::Placement;
use futures_util::future::join_all;
use tokio::task::JoinSet;

use super::error::{OperationError, OperationResult as Result};
use super::member::{Lost, Member};
use super::operations::Operations;
use crate::Context;
use crate::failover::inquiry;
use crate::failover::observe::poll;
use crate::fence::barriers;
use crate::membership::join::{self, Fit};
use crate::membership::spares::{self, Reset};
use crate::membership::{release, take_over};
use crate::moves::{self, KeySample, SlotWeight};
use crate::redis::replaced_data;
use crate::redis::servers::RedisServers;
use crate::sentinels::{self, SentinelSeen};
use crate::server::{Observation, Polled, Servers};
use crate::server_settings::ServerSettings;
use crate::standby::{Journal, Upstream};

/// A running reconciler. It stops when this is dropped.
pub struct Reconciler {
    context: Arc<Context<Node, RedisServers>>,
    settings: Arc<ServerSettings>,
    _tasks: JoinSet<()>,
}

/// Starts the reconciler of a member. It is idle while the member is not the leader.
///
/// `product_auth` is the password of the Redis servers, empty if they have none. `dialer` makes the
/// connections to them. Must be called within a tokio runtime.
#[must_use]
pub fn start(node: Node, product_auth: String, dialer: Dialer, data_dir: &Path) -> Reconciler {
    let servers =
        || RedisServers::new(product_auth.clone()).through(dialer.clone()).of_member(node.clone());
    let replaced = data_dir.join(replaced_data::FOLDER);
    // Messages name it.
    let replaced = std::path::absolute(&replaced).unwrap_or(replaced);
    let (servers, settings) =
        (servers().saving_in(replaced.clone()), Arc::new(ServerSettings::new(servers())));
    let context = Arc::new(Context::new(node, servers, dialer));
    let (own, mut tasks) = (Arc::clone(&context), JoinSet::new());
    tasks.spawn(context.member.clone().drive(super::Reconcile {
        context: Arc::clone(&context),
        settings: Arc::clone(&settings),
        password: product_auth,
        term: 0,
    }));
    tasks.spawn(replaced_data::expire(replaced));
    // Also on a follower, which may have to lead while the name server is down.
    tasks.spawn(async move { own.dialer.names().follow(|| addresses(&own.member)).await });
    Reconciler { context, settings, _tasks: tasks }
}

/// The addresses of all servers, also of those in the pool.
pub(crate) async fn addresses(member: &impl Member) -> Vec<String> {
    let all = |state: &pb::State| {
        let servers = state.groups.values().flat_map(|group| &group.servers);
        servers.map(|server| &server.address).chain(state.spares.keys()).cloned().collect()
    };
    member.read_stale(all).await.unwrap_or_default()
}

#[async_trait::async_trait]
impl Operations for Reconciler {
    async fn check_new_server(&self, gid: u32, addr: &str) -> Result<Fit> {
        join::new_server(&self.context, gid, addr).await
    }

    async fn poll(&self, addr: &str) -> Result<Observation> {
        Ok(inquiry::poll(&self.context.servers, addr).await?)
    }

    async fn databases(&self, addr: &str) -> Option<u32> {
        self.context.servers.databases(addr).await.ok().flatten()
    }

    async fn examine(&self, addr: &str) -> Result<Observation> {
        spares::examine(&self.context, addr).await
    }

    async fn reset(&self, addr: &str, run_id: &str, how: Reset) -> Result<()> {
        spares::reset(&self.context, (addr, run_id), how).await
    }

    async fn answer(
        &self,
        addr: &str,
        run_id: &str,
        answer: crate::Answer,
        is_expendable: bool,
    ) -> Result<()> {
        Ok(self
            .context
            .servers
            .only(run_id)
            .answer(crate::server::ProcessAt { address: addr, run_id }, answer, is_expendable)
            .await?)
    }

    async fn ask_all(&self) -> std::result::Result<(), Lost> {
        poll::now(&self.context).await
    }

    async fn take_over(&self, addr: &str, confirm: bool) -> Result<api::TakenOver> {
        take_over::take_over(&self.context, addr, confirm).await
    }

    async fn release(&self, asked: api::ReleaseServersRequest) -> Result<api::Released> {
        release::release(&self.context, asked).await
    }

    async fn prepare_master(&self, addr: &str) -> Result<()> {
        join::prepare_master(&self.context, addr).await
    }

    async fn pass_barrier(&self, epoch: u64) -> Result<()> {
        let failure = barriers::pass(
            &self.context.member,
            &self.context.servers,
            epoch,
            codis_state::placement_rules::groups_with_slots,
        )
        .await?;
        failure.map_or(Ok(()), |reason| Err(reason.into()))
    }

    fn set_upstream(&self, upstream: Option<Arc<Upstream<dyn Journal>>>) {
        self.context.standby.upstream.send_replace(upstream);
    }

    fn standby_trouble(&self) -> Option<String> {
        self.context.standby.trouble.lock().clone()
    }

    async fn try_settings(
        &self,
        values: &BTreeMap<String, String>,
        others: &[String],
    ) -> Result<()> {
        self.settings.try_out(&self.context, values, others).await
    }

    async fn setting(&self, addr: &str, name: &str) -> Option<String> {
        self.settings.read(addr, name).await
    }

    async fn knows(&self, addr: &str, name: &str) -> Option<bool> {
        self.settings.knows(addr, name).await
    }

    async fn remove_script_users(&self, names: &[String]) {
        let polls = self.context.polled();
        let answering = polls.iter().filter(|(_, polled)| polled.answer().is_some());
        join_all(answering.map(|(address, _)| self.settings.remove_users(address, names))).await;
    }

    async fn enforce_settings(&self) -> Result<()> {
        self.settings.enforce(&self.context, |_| true).await
    }

    fn polled(&self) -> Arc<BTreeMap<String, Polled>> {
        self.context.polled()
    }

    fn facts(&self) -> Arc<BTreeMap<String, ServerFacts>> {
        Arc::clone(&self.context.facts.lock())
    }

    fn names(&self) -> Arc<Names> {
        Arc::clone(self.context.dialer.names())
    }

    fn moves(&self) -> api::Moves {
        self.context.board.show(self.context.dialer.now())
    }

    fn verdicts(&self) -> moves::Verdicts {
        self.context.board.verdicts()
    }

    fn heard(&self, proxy: &str, silences: Vec<Silence>) {
        self.context.reports.note(proxy, silences);
    }

    fn heard_late(&self, addresses: Vec<String>) {
        self.context.reports.note_overloaded(addresses);
    }

    async fn weigh(&self, addr: &str, keys_max: u64) -> Result<Vec<SlotWeight>> {
        let rules =
            Member::read_stale(&self.context.member, |state| state.placement.clone()).await?;
        self.weigh_by(addr, &rules.unwrap_or_default().rules, keys_max).await
    }

    async fn weigh_by(
        &self,
        addr: &str,
        rules: &[pb::PlacementRule],
        keys_max: u64,
    ) -> Result<Vec<SlotWeight>> {
        let Context { dialer, servers, .. } = &*self.context;
        let placement = Placement::of(rules).map_err(Reason::quote)?;
        let weighed = moves::weigh(dialer, &placement, (addr, &servers.password), keys_max).await;
        weighed.map_err(|why| OperationError::NotScanned("measure the slots", addr.into(), why))
    }

    async fn memory(&self, addr: &str) -> Result<moves::Memory> {
        Ok(moves::memory(&self.context.dialer, addr, &self.context.servers.password).await?)
    }

    async fn index_of(&self, addr: &str, database: u32) -> Result<Option<Reason>> {
        let Context { dialer, servers, .. } = &*self.context;
        let found = moves::indexes::obstacle(dialer, (addr, &servers.password), database).await;
        found.map_err(|why| OperationError::NotScanned("list the indexes", addr.into(), why))
    }

    async fn lacking_type(&self, source: &str, target: &str) -> Result<Option<String>> {
        let Context { dialer, servers, .. } = &*self.context;
        Ok(moves::formats::lacking_type(dialer, [source, target], &servers.password).await?)
    }

    async fn sample(&self, addr: &str) -> Result<Vec<KeySample>> {
        let sampled =
            moves::sample(&self.context.dialer, addr, &self.context.servers.password).await;
        sampled.map_err(|why| OperationError::NotScanned("read the keys", addr.into(), why))
    }

    async fn key_usage(&self, addr: &str, choice: moves::KeyChoice<'_>) -> Result<moves::KeyUsage> {
        let Context { dialer, servers, .. } = &*self.context;
        Ok(moves::key_usage(dialer, (addr, &servers.password), choice).await?)
    }

    async fn read(
        &self,
        addr: &str,
        requests: Vec<codis_client::Request>,
    ) -> Result<Vec<codis_client::Value>> {
        let Context { dialer, servers, .. } = &*self.context;
        Ok(moves::read(dialer, (addr, &servers.password), requests).await?)
    }

    fn sentinels(&self) -> Arc<BTreeMap<String, api::Sentinel>> {
        Arc::clone(&self.context.sentinels.lock())
    }

    async fn observe_sentinel(&self, sentinel: &str) -> Result<SentinelSeen> {
        Ok(sentinels::observe(&self.context, sentinel).await?)
    }

    async fn forget_masters(&self, sentinel: &str) -> Result<()> {
        Ok(sentinels::forget(&self.context, sentinel).await?)
    }

    fn problems(&self) -> Vec<Problem> {
        self.context.problems.all()
    }

    fn news(&self) -> Vec<Problem> {
        self.context.problems.news()
    }
}
