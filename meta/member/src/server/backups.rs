//! Runs [`codis_backup`] while this member is the leader and the state asks for backups.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use codis_backup::BackupError;
use codis_backup::capture::{Cuts, Keeper, Product, Streams, View};
use codis_client::Dialer;
use codis_proto::admin::v1 as api;
use codis_proto::link::v1::order::What;
use codis_proto::meta::v1 as pb;
use codis_raft::node::{Job, JobError, Node, Wake, unix_ms};
use codis_state::State;
use codis_state::pairing::is_standby;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use pb::command::Change;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::admin::backup_list::Lists;
use super::link::Links;

/// The least time between two reads of the state.
const READ_PAUSE: Duration = Duration::from_millis(50);

/// How long the group may take to record a result.
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

/// A scheduled backup may take as long as its interval, and at least this long.
const GRACE_MS_MIN: u64 = 60_000;

/// How the product's servers are reached.
#[derive(Clone, Default)]
pub struct ServerAccess {
    /// Makes connections.
    pub dialer: Dialer,
    /// Their password; empty if they have none.
    pub password: String,
}

/// The backups of the data, at this member.
#[derive(Default)]
pub(super) struct Backups {
    keeper: Mutex<Option<Keeper>>,
    /// Those of earlier terms, while they store their last writes.
    retiring: Mutex<JoinSet<()>>,
    has_left: AtomicBool,
    pub(super) lists: Lists,
}

struct Leader {
    node: Node,
    links: Arc<Links>,
    access: ServerAccess,
    cuts: Cuts,
    streams: Streams,
}

/// The product's servers and proxies, for backups and for a standby. It must be called on the
/// member's runtime.
pub(super) fn product(node: &Node, links: &Arc<Links>, access: ServerAccess) -> Arc<dyn Product> {
    let (cuts, streams) = (Cuts::new(tokio::runtime::Handle::current()), Streams::default());
    Arc::new(Leader { node: node.clone(), links: Arc::clone(links), access, cuts, streams })
}

impl Backups {
    /// Starts the task that follows the state. It runs until `tasks` is dropped.
    pub(super) fn start(
        node: &Node,
        product: &Arc<dyn Product>,
        tasks: &mut JoinSet<()>,
    ) -> Arc<Self> {
        let backups = Arc::<Self>::default();
        let (own, product) = (Arc::clone(&backups), Arc::clone(product));
        tasks.spawn(node.clone().drive(MakeBackups { backups: own, node: node.clone(), product }));
        backups
    }

    fn retire(&self, has_successor: bool) {
        let Some(keeper) = self.keeper.lock().take() else { return };
        let mut retiring = self.retiring.lock();
        while retiring.try_join_next().is_some() {}
        retiring.spawn(keeper.retire(has_successor));
    }

    /// Ends the backups before the member stops, so that the next leader can continue them.
    pub(super) async fn leave(&self, has_successor: bool) {
        self.has_left.store(true, Relaxed);
        self.retire(has_successor);
        let retiring = std::mem::take(&mut *self.retiring.lock());
        retiring.join_all().await;
    }

    /// What the state says, and what this leader knows besides.
    pub(super) fn status(&self, data: &pb::State) -> api::BackupStatus {
        let stored = data.backups.clone().unwrap_or_default();
        let keeper = self.keeper.lock();
        let keeper = keeper.as_ref();
        // A time in the future must not look like the present.
        let age = |time: u64| unix_ms().abs_diff(time);
        let continuous = stored.schedule.as_ref().filter(|it| it.continuous && !is_standby(data));
        let newest = |schedule: &pb::BackupSchedule| {
            let base = stored.last_scheduled.as_ref().map(|last| last.unix_ms);
            keeper.and_then(Keeper::newest_ms).max(base).unwrap_or(schedule.since_unix_ms)
        };
        let lag = keeper.and_then(Keeper::lag);
        let work = |is_ordered| keeper.map(|keeper| keeper.work(is_ordered));
        api::BackupStatus {
            age_ms: stored.last_good.as_ref().map(|last| age(last.unix_ms)),
            lag_ms: continuous
                .map(|it| lag.map_or_else(|| age(newest(it)), |it| it.as_millis() as u64)),
            newest_unix_ms: keeper.and_then(Keeper::newest_ms),
            ordered: work(true).filter(|_| stored.ordered.is_some()),
            scheduled: work(false).filter(|_| stored.schedule.is_some()),
            stored: Some(stored),
        }
    }
}

/// Passes the state on to the threads that make backups.
struct MakeBackups {
    backups: Arc<Backups>,
    node: Node,
    product: Arc<dyn Product>,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot start threads for backups: {0}")]
struct NoThreads(std::io::Error);

impl Job for MakeBackups {
    const NAME: &'static str = "backups";

    async fn run(&mut self, term: u64) -> Result<Wake, JobError> {
        // A standby has no masters.
        let view = |state: &State| {
            let backups = state.data().backups.as_ref().filter(|_| !is_standby(state.data()));
            backups.map(|_| View::of(state.data()))
        };
        match self.node.read_stale(view).await {
            Ok(Some(view)) => match &mut *self.backups.keeper.lock() {
                Some(keeper) => keeper.follow(view),
                None if self.backups.has_left.load(Relaxed) => {}
                none => {
                    let keeper = Keeper::start(Arc::clone(&self.product), view, term);
                    *none = Some(keeper.map_err(NoThreads)?);
                }
            },
            Ok(None) => self.backups.retire(false),
            Err(_gone) => drop(self.backups.keeper.lock().take()),
        }
        Ok(Wake { min: READ_PAUSE, ..Wake::ON_CHANGE })
    }

    async fn end_term(&mut self) {
        self.backups.retire(true);
    }
}

/// When a scheduled backup that is missing was due.
pub(super) fn overdue_since(status: &api::BackupStatus) -> Option<u64> {
    let stored = status.stored.as_ref()?;
    let (schedule, last) = (stored.schedule.as_ref()?, stored.last_scheduled.as_ref());
    let every_ms = schedule.every_s * 1000;
    let due_ms = last.map_or(0, |last| last.unix_ms + every_ms).max(schedule.since_unix_ms);
    let has_trouble = status.scheduled.as_ref().is_some_and(|work| !work.trouble.is_empty());
    let (grace_ms, now_ms) = (if has_trouble { 0 } else { every_ms }, unix_ms());
    // A backup with a time in the future must not hide that later ones fail.
    if has_trouble && due_ms > now_ms + every_ms + GRACE_MS_MIN {
        return Some(now_ms);
    }
    (now_ms > due_ms + grace_ms.max(GRACE_MS_MIN)).then_some(due_ms)
}

impl Product for Leader {
    fn view(&self, is_current: bool) -> BoxFuture<'_, codis_backup::Result<View>> {
        let view = |state: &State| View::of(state.data());
        Box::pin(async move {
            Ok(match is_current {
                true => self.node.read(view).await.map_err(|error| error.to_string())?,
                false => self.node.read_stale(view).await.map_err(|error| error.to_string())?,
            })
        })
    }

    fn proxies(&self) -> BTreeMap<String, u64> {
        self.links.processes()
    }

    fn order<'a>(
        &'a self,
        token: &'a str,
        what: What,
        limit: Duration,
    ) -> BoxFuture<'a, codis_backup::Result<()>> {
        Box::pin(async move {
            let done = self.links.order(token, what, limit).await;
            done.map(drop).map_err(|status| BackupError::Other(status.message().to_owned()))
        })
    }

    fn cuts(&self) -> &Cuts {
        &self.cuts
    }

    fn streams(&self) -> &Streams {
        &self.streams
    }

    fn dialer(&self) -> &Dialer {
        &self.access.dialer
    }

    fn password(&self) -> &str {
        &self.access.password
    }

    fn record(&self, result: pb::BackupResult) -> BoxFuture<'_, codis_backup::Result<()>> {
        let deadline = Instant::now() + RECORD_TIMEOUT;
        Box::pin(async move {
            let recorded = self.node.change(None, 0, Change::BackupResult(result), deadline).await;
            Ok(recorded.map(drop).map_err(|error| error.to_string())?)
        })
    }
}
