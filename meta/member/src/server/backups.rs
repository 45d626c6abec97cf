//! Runs [`codis_backup`] while this member is the leader and the state asks for backups.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use codis_backup::BackupError;
use codis_backup::capture::{Cuts, Keeper, Product, View};
use codis_client::Dialer;
use codis_proto::admin::v1 as api;
use codis_proto::link::v1::order::What;
use codis_proto::meta::v1 as pb;
use codis_raft::node::{Node, unix_ms};
use codis_state::State;
use codis_state::pairing::is_standby;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use pb::command::Change;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::admin::backup_list::Lists;
use super::link::Links;

/// The least time between two looks at the state.
const LOOK_PAUSE: Duration = Duration::from_millis(50);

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
    /// With the term in which it was started.
    keeper: Mutex<Option<(u64, Keeper)>>,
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
}

/// The product's servers and proxies, for backups and for a standby. It must be called on the
/// member's runtime.
pub(super) fn product(node: &Node, links: &Arc<Links>, access: ServerAccess) -> Arc<dyn Product> {
    let cuts = Cuts::new(tokio::runtime::Handle::current());
    Arc::new(Leader { node: node.clone(), links: Arc::clone(links), access, cuts })
}

impl Backups {
    /// Starts the task that follows the state. It runs until `tasks` is dropped.
    pub(super) fn start(
        node: &Node,
        product: &Arc<dyn Product>,
        tasks: &mut JoinSet<()>,
    ) -> Arc<Self> {
        let backups = Arc::<Self>::default();
        tasks.spawn(Arc::clone(&backups).follow(node.clone(), Arc::clone(product)));
        backups
    }

    async fn follow(self: Arc<Self>, node: Node, product: Arc<dyn Product>) {
        let mut standing = node.standing();
        loop {
            let (leads, term) = {
                let standing = standing.borrow_and_update();
                (standing.leads, standing.term)
            };
            let former = self.keeper.lock().take_if(|(since, _)| !leads || *since != term);
            former.into_iter().for_each(|(_, keeper)| self.retire(keeper, true));
            // A standby has no masters.
            let view = |state: &State| {
                let backups = state.data().backups.as_ref().filter(|_| !is_standby(state.data()));
                backups.map(|_| View::of(state.data()))
            };
            let view = if leads { node.read_stale(view).await.ok() } else { None };
            let unwanted = self.keeper.lock().take_if(|_| matches!(view, Some(None)));
            unwanted.into_iter().for_each(|(_, keeper)| self.retire(keeper, false));
            if let Some(view) = view.flatten() {
                match &mut *self.keeper.lock() {
                    Some((_, keeper)) => keeper.follow(view),
                    None if self.has_left.load(Relaxed) => {}
                    none => match Keeper::start(Arc::clone(&product), view) {
                        Ok(keeper) => *none = Some((term, keeper)),
                        Err(error) => tracing::error!("cannot start threads for backups: {error}"),
                    },
                }
            }
            sleep(LOOK_PAUSE).await;
            if standing.changed().await.is_err() {
                return drop(self.keeper.lock().take());
            }
        }
    }

    fn retire(&self, keeper: Keeper, has_successor: bool) {
        let mut retiring = self.retiring.lock();
        while retiring.try_join_next().is_some() {}
        retiring.spawn(keeper.retire(has_successor));
    }

    /// Ends the backups before the member stops, so that the next leader can continue them.
    pub(super) async fn leave(&self, has_successor: bool) {
        self.has_left.store(true, Relaxed);
        let keeper = self.keeper.lock().take();
        keeper.into_iter().for_each(|(_, keeper)| self.retire(keeper, has_successor));
        let retiring = std::mem::take(&mut *self.retiring.lock());
        retiring.join_all().await;
    }

    /// What the state says, and what this leader knows besides.
    pub(super) fn status(&self, stored: pb::Backups) -> api::BackupStatus {
        let keeper = self.keeper.lock();
        let keeper = keeper.as_ref().map(|(_, keeper)| keeper);
        let age = |time: u64| unix_ms().saturating_sub(time);
        let continuous = stored.schedule.as_ref().filter(|schedule| schedule.continuous);
        let newest = |schedule: &pb::BackupSchedule| {
            let base = stored.last_scheduled.as_ref().map(|last| last.unix_ms);
            keeper.and_then(Keeper::newest_ms).max(base).unwrap_or(schedule.since_unix_ms)
        };
        let work = |is_ordered| keeper.map(|keeper| keeper.work(is_ordered));
        api::BackupStatus {
            age_ms: stored.last_good.as_ref().map(|last| age(last.unix_ms)),
            lag_ms: continuous.map(newest).map(age),
            newest_unix_ms: keeper.and_then(Keeper::newest_ms),
            ordered: work(true).filter(|_| stored.ordered.is_some()),
            scheduled: work(false).filter(|_| stored.schedule.is_some()),
            stored: Some(stored),
        }
    }
}

/// When a scheduled backup that is missing was due.
pub(super) fn overdue_since(status: &api::BackupStatus) -> Option<u64> {
    let stored = status.stored.as_ref()?;
    let (schedule, last) = (stored.schedule.as_ref()?, stored.last_scheduled.as_ref());
    let every_ms = schedule.every_s * 1000;
    let due_ms = last.map_or(0, |last| last.unix_ms + every_ms).max(schedule.since_unix_ms);
    let has_trouble = status.scheduled.as_ref().is_some_and(|work| !work.trouble.is_empty());
    let grace_ms = if has_trouble { 0 } else { every_ms };
    (unix_ms() > due_ms + grace_ms.max(GRACE_MS_MIN)).then_some(due_ms)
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
