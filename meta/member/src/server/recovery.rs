//! Gathers the evidence by which [`codis_state::recovery`] checks a restored topology.

use std::sync::Arc;
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_raft::node::{Job, JobError, Node, Wake};
use codis_reconcile::{Observation, Operations};
use codis_state::{State, recovery};
use futures_util::{StreamExt as _, stream};
use pb::command::Change;
use pb::restore_check::Marks;
use tokio::time::sleep;

/// How long servers may take while a caller waits. The leader's polls find the others later.
const ANSWER_MAX: Duration = Duration::from_millis(1500);
const SERVERS_AT_A_TIME: usize = 256;

/// How often the leader's polls are compared with a restored topology.
const CHECK_EVERY: Duration = Duration::from_millis(500);

fn marks((address, seen): (&String, &Observation)) -> Option<(String, Marks)> {
    let (fence, order) = seen.marks.map(|marks| (marks.fence, marks.order))?;
    let (is_master, is_blank) = (seen.is_master(), seen.is_blank());
    let admitted_for = if seen.is_admitted { seen.group } else { 0 };
    Some((address.clone(), Marks { fence, order, is_master, is_blank, admitted_for }))
}

/// Asks these servers now.
pub(super) async fn survey(servers: &dyn Operations, addresses: Vec<String>) -> pb::RestoreCheck {
    let ask =
        |address: String| async move { marks((&address, &servers.poll(&address).await.ok()?)) };
    let answers = stream::iter(addresses).map(ask).buffer_unordered(SERVERS_AT_A_TIME);
    let answers: Vec<_> = answers.take_until(sleep(ANSWER_MAX)).collect().await;
    pb::RestoreCheck { servers: answers.into_iter().flatten().collect(), topology: None }
}

/// Uses the last topology of a proxy that is about to register, unless it is older than the backup.
/// Returns false if that must be tried again, because the proxy would overwrite its topology.
pub(super) async fn offer(
    node: &Node,
    servers: &dyn Operations,
    cluster: u64,
    topology: pb::Topology,
) -> bool {
    let epoch = topology.epoch;
    let is_wanted = move |state: &State| {
        let restored = state.data().restored.as_ref().filter(|_| state.data().cluster == cluster);
        restored.is_some_and(|restored| recovery::wants(restored, epoch))
    };
    match node.read(is_wanted).await {
        Ok(true) => {}
        other => return other.is_ok(),
    }
    let masters = topology.groups.iter().map(|group| group.master.clone()).collect();
    let check = pb::RestoreCheck { topology: Some(topology), ..survey(servers, masters).await };
    match node.step(Change::RestoreCheck(check)).await {
        Ok(_) => true,
        Err(codis_raft::node::ChangeError::Refused(refusal)) => {
            tracing::warn!("a topology of epoch {epoch} is not restored: {}", refusal.message);
            true
        }
        Err(_) => false,
    }
}

/// Reports the marks of servers that answer only later.
pub(super) struct CheckRestored(pub(super) Node, pub(super) Arc<dyn Operations>);

impl Job for CheckRestored {
    const NAME: &'static str = "restored topology";

    async fn run(&mut self, _: u64) -> Result<Wake, JobError> {
        let (node, polled) = (&self.0, self.1.polled());
        let news = move |state: &State| {
            state.data().restored.as_ref()?;
            let answers = polled.iter().filter_map(|(address, it)| marks((address, it.answer()?)));
            let check = pb::RestoreCheck { servers: answers.collect(), topology: None };
            recovery::is_news(state.data(), &check).then_some(check)
        };
        if let Ok(Some(check)) = node.read_stale(news).await {
            node.step(Change::RestoreCheck(check)).await?;
        }
        Ok(Wake::after(CHECK_EVERY))
    }
}
