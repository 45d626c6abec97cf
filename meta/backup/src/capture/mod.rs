//! Makes backups, on the leader.
//!
//! - `duties` starts what the replicated state asks for, and `retention` deletes old series.
//! - A `run` writes one series. It has a `track` for each group, which reads the master's `stream`
//!   and takes a `snapshot`. Their writes go to the `log`, and `uploads` stores that.
//! - `takeover` continues the run of another leader. `setback` spaces out snapshots that fail.
//! - `timelines` orders the marks, whatever the clock does.
//! - `cut` finds the offsets for a mark, while the proxies `hold` their writes.
//! - `server` is a connection to a server.
//!
//! A standby is fed from the same cuts and connections, and its streams are `shared`.

mod cut;
mod duties;
mod hold;
mod log;
mod retention;
mod run;
mod server;
mod setback;
mod shared;
mod snapshot;
mod stream;
mod takeover;
mod timelines;
mod track;
mod uploads;

use crate::format::Owner;
use crate::{Kind, Layout, Result, Retries, Store};
use codis_client::Dialer;
use codis_proto::admin::v1::BackupWork;
use codis_proto::link::v1::order::What;
use codis_proto::meta::v1 as pb;
use codis_state::operations::{self, Kind as OperationKind, Wanted};
pub use cut::{CUT_LEAD_MS, Cut, Cuts, cut_after, until_next_cut};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
pub use retention::{Shortening, shortened_retention};
use run::Run;
pub use server::ServerConnection;
pub use shared::{Publisher, Streams};
pub use snapshot::Begun;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};
pub use track::continuation;

/// How many servers make a snapshot at a time. Each keeps a core of the leader busy, and half of
/// its cores stay free.
const SNAPSHOTS_MAX: usize = 2;

/// The threads of backups yield to those of Raft and failovers.
const NICENESS: i32 = 5;

/// How long a leader that retires waits for the store to take its last segments.
const DRAIN_MAX: Duration = Duration::from_secs(5);

/// How long a new leader waits for the clocks of other machines.
const CLOCKS_MAX: Duration = Duration::from_secs(2);

/// What backups need of the leader.
pub trait Product: Send + Sync + 'static {
    /// The replicated state. With `is_current`, it includes every change that was made so far.
    fn view(&self, is_current: bool) -> BoxFuture<'_, Result<View>>;
    /// The process of each connected proxy, by its token.
    fn proxies(&self) -> BTreeMap<String, u64>;
    /// Gives a proxy an order, and waits until it is done.
    fn order<'a>(
        &'a self,
        token: &'a str,
        what: What,
        limit: Duration,
    ) -> BoxFuture<'a, Result<()>>;
    /// Makes the cuts of this member.
    fn cuts(&self) -> &Cuts;
    /// The replication streams that this member shares.
    fn streams(&self) -> &Streams;
    /// Makes connections to servers.
    fn dialer(&self) -> &Dialer;
    /// The password of the servers; empty if they have none.
    fn password(&self) -> &str;
    /// Stores a result in the replicated state.
    fn record(&self, result: pb::BackupResult) -> BoxFuture<'_, Result<()>>;
}

/// What backups need of the replicated state.
#[derive(Debug, Clone, PartialEq)]
pub struct View {
    owner: Owner,
    layout: Layout,
    /// The groups whose masters count only after the leader has admitted their process.
    guarded: BTreeSet<u32>,
    /// The run id of each group's master, if the leader knows it.
    runs: BTreeMap<u32, String>,
    /// A move of release 0.1 is being completed, whose keys are on either group.
    is_migrating: bool,
    backups: pb::Backups,
    /// The restore that keeps a new series from beginning, and the id of the last one.
    restore: Option<String>,
    restore_id_last: u64,
    /// See `State.terms_before`.
    terms_before: u64,
    /// The moment at which it has taken over from its primary; 0 if it never has.
    promoted_ms: u64,
}

/// Why a backup would have a half-restored product.
fn restore_in_the_way(state: &pb::State) -> Option<String> {
    operations::obstacle(state, Wanted::Backup, OperationKind::Restore).map(|it| it.message)
}

impl View {
    /// Takes it from the state.
    #[must_use]
    pub fn of(state: &pb::State) -> Self {
        let mut phases = state.slots.iter().filter_map(|slot| slot.action.as_ref()?.phase.as_ref());
        let run = |group: &pb::Group| {
            let master = group.servers.first().filter(|it| !it.run_id.is_empty())?;
            Some((group.id, master.run_id.clone()))
        };
        Self {
            owner: Owner::new(&state.product, state.cluster),
            layout: Layout::of(state),
            guarded: state.groups.values().filter(|it| it.guarded).map(|it| it.id).collect(),
            runs: state.groups.values().filter_map(run).collect(),
            is_migrating: phases.any(|phase| matches!(phase, pb::slot_action::Phase::Migrating(_))),
            backups: state.backups.clone().unwrap_or_default(),
            restore: restore_in_the_way(state),
            restore_id_last: state.restore_id_last,
            terms_before: state.terms_before,
            promoted_ms: state.pairing.iter().flat_map(|it| &it.moment).map(|it| it.unix_ms).sum(),
        }
    }

    /// Lets a group's master count only once the leader has admitted its process.
    pub fn guard(&mut self, group: u32) {
        self.guarded.insert(group);
    }

    /// Makes a store this product's.
    ///
    /// # Errors
    /// It cannot be written, or has the backups of another product.
    pub async fn claim(&self, url: &str, retries: &Retries) -> Result<Store> {
        let store = Store::open(url, retries)?;
        self.owner.claim(&store).await?;
        Ok(store)
    }
}

/// What all tasks of the backups share.
struct Shared {
    product: Arc<dyn Product>,
    view: watch::Sender<Arc<View>>,
    snapshots: Semaphore,
    runs: Mutex<Vec<Weak<Run>>>,
    /// Why the last attempt of the schedule has failed, if it has.
    failure: Mutex<String>,
    /// The newest moment that the store of a continuous schedule has, if it is known.
    newest: Mutex<Option<Newest>>,
    timelines: timelines::Timelines,
    began: Instant,
    setback: setback::Setback,
    /// Those of the schedule, and those of single backups.
    retries: [Retries; 2],
    /// Another member leads, or this one stops.
    is_retired: AtomicBool,
}

/// A stored moment. Later ones are greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Newest {
    /// `None` if another leader has made it.
    at: Option<Instant>,
    unix_ms: u64,
}

impl Shared {
    /// Gives a new leader time to find out whether its clock is off.
    async fn after_clocks(&self, is_known: impl Fn() -> bool) {
        while !is_known() && self.began.elapsed() < CLOCKS_MAX {
            sleep(CLOCKS_MAX / 100).await;
        }
    }

    async fn claim(&self, url: &str, kind: Kind) -> Result<Store> {
        self.unless_retired().await;
        let retries = &self.retries[usize::from(kind == Kind::Manual)];
        self.product.view(true).await?.claim(url, retries).await
    }

    /// The error of a request to the store that is being repeated.
    fn retried(&self, kind: Kind) -> Option<String> {
        self.retries[usize::from(kind == Kind::Manual)].error.borrow().clone()
    }

    fn is_retired(&self) -> bool {
        self.is_retired.load(Relaxed)
    }

    /// Never returns after [`Keeper::retire`].
    async fn unless_retired(&self) {
        if self.is_retired() {
            std::future::pending::<()>().await;
        }
    }

    fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.borrow())
    }

    /// Waits until the state is as wanted.
    async fn until(&self, mut is_so: impl FnMut(&View) -> bool) -> Arc<View> {
        let mut views = self.view.subscribe();
        // This holds the sender, so it does not fail.
        let view = views.wait_for(|view| is_so(view)).await.map(|view| Arc::clone(&view));
        view.unwrap_or_else(|_| self.view())
    }

    fn runs(&self) -> Vec<Arc<Run>> {
        let mut runs = self.runs.lock();
        runs.retain(|run| run.strong_count() > 0);
        runs.iter().filter_map(Weak::upgrade).collect()
    }
}

/// Threads for snapshots and replication streams, with a lower priority than the member's.
///
/// # Errors
/// Threads cannot be started.
pub fn background_runtime(name: &str) -> std::io::Result<Runtime> {
    let lower_priority = || {
        let thread = Some(rustix::thread::gettid());
        // It fails if the priority is lower already.
        let _ = rustix::process::setpriority_process(thread, NICENESS);
    };
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(SNAPSHOTS_MAX).thread_name(name).on_thread_start(lower_priority);
    builder.enable_all().build()
}

/// How many snapshots this machine reads at a time.
#[must_use]
pub fn snapshots_max() -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    (cores / 2).clamp(1, SNAPSHOTS_MAX)
}

/// Makes the backups that the state asks for, on threads of its own, until it is dropped.
pub struct Keeper {
    shared: Arc<Shared>,
    runtime: Option<Runtime>,
}

impl Keeper {
    /// Begins, for a term of this member.
    ///
    /// # Errors
    /// Threads cannot be started.
    pub fn start(product: Arc<dyn Product>, view: View, term: u64) -> std::io::Result<Self> {
        let runtime = background_runtime("backup")?;
        let shared = Arc::new(Shared {
            product,
            view: watch::Sender::new(Arc::new(view)),
            snapshots: Semaphore::new(snapshots_max()),
            runs: Mutex::default(),
            failure: Mutex::default(),
            newest: Mutex::default(),
            timelines: timelines::Timelines::new(term),
            began: Instant::now(),
            setback: Default::default(),
            retries: Default::default(),
            is_retired: AtomicBool::new(false),
        });
        runtime.spawn(duties::make_ordered(Arc::clone(&shared)));
        runtime.spawn(duties::follow_schedules(Arc::clone(&shared)));
        Ok(Self { shared, runtime: Some(runtime) })
    }

    /// Passes on the state, which may have changed.
    pub fn follow(&self, view: View) {
        if *self.shared.view() != view {
            self.shared.view.send_replace(Arc::new(view));
        }
    }

    /// Stores what a continuous backup has so far, and ends. With `has_successor`, it first goes on
    /// until that follows the masters too.
    pub async fn retire(self, has_successor: bool) {
        self.shared.is_retired.store(true, Relaxed);
        let mut runs = self.shared.runs();
        runs.retain(|run| run.series.kind == Kind::Continuous && !run.is_new());
        if has_successor && !runs.is_empty() {
            sleep(takeover::OVERLAP).await;
        }
        let drained = async {
            for run in runs {
                run.drain().await;
            }
        };
        let _ = timeout(DRAIN_MAX, drained).await;
    }

    /// The work on the single backup if `is_ordered`, or else that for the schedule.
    #[must_use]
    pub fn work(&self, is_ordered: bool) -> BackupWork {
        let mut runs = self.shared.runs();
        runs.retain(|run| (run.series.kind == Kind::Manual) == is_ordered);
        let mut work = runs.last().map(|run| run.work()).unwrap_or_default();
        let failure = (!is_ordered).then(|| self.shared.failure.lock().clone());
        let retried = self.shared.retried(if is_ordered { Kind::Manual } else { Kind::Scheduled });
        let retried = retried.map(|error| format!("requests to the store are repeated: {error}"));
        let of_runs = runs.iter().map(|run| run.work().trouble);
        let mut troubles = retried.into_iter().chain(of_runs).chain(failure);
        work.trouble = troubles.find(|trouble| !trouble.is_empty()).unwrap_or_default();
        work
    }

    /// The newest moment that the store of a continuous schedule has, if it is known.
    #[must_use]
    pub fn newest_ms(&self) -> Option<u64> {
        self.shared.newest.lock().map(|newest| newest.unix_ms).filter(|time| *time != 0)
    }

    /// The age of that moment, if this leader has made it.
    #[must_use]
    pub fn lag(&self) -> Option<Duration> {
        Some(self.shared.newest.lock().as_ref()?.at?.elapsed())
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}
