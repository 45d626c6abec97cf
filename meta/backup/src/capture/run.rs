//! Writes one series, for as long as this member is the leader and the store works.

use super::log::Log;
use super::stream::Stream;
use super::takeover::{SEAL_EVERY, Takeover};
use super::{CLOCKS_MAX, Newest, Shared, cut, snapshots_max, track, uploads};
use crate::format::Head;
use crate::names::{SegmentName, Timeline};
use crate::{BackupError, Kind, Result, Series, SeriesName, Store, moment};
use codis_proto::admin::v1::BackupWork;
use codis_proto::meta::v1 as pb;
use codis_service::clock;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// A segment is completed after this long in any case.
const SEGMENT_AGE_MAX: Duration = Duration::from_millis(2500);

/// How many bytes of writes may wait for the store. The masters then keep further ones.
const UNSTORED_BYTES_MAX: usize = 96 << 20;

/// For how long a probe shows that the store can be written.
const PROBE_LASTS: Duration = Duration::from_secs(10);

/// How long a trouble may last before a new series is given up.
const TROUBLE_MAX: Duration = Duration::from_secs(30);

/// How often a run checks what it is waiting for.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// How often the files of the series are listed. A long list costs more, so it is made less often.
const CHECK_EVERY: Duration = Duration::from_secs(5);
const CHECK_PAUSE_PER_SEGMENT: Duration = Duration::from_millis(20);

/// The subjects of troubles, besides the numbers of groups.
pub(super) const OF_STORE: u32 = 0;
const OF_CUT: u32 = u32::MAX;

/// What the tasks of a series share.
pub(super) struct Run {
    pub(super) shared: Arc<Shared>,
    pub(super) store: Store,
    pub(super) series: SeriesName,
    timeline: Timeline,
    pub(super) log: Mutex<Log>,
    pub(super) has_segments: Notify,
    /// The size of the segments that have left the log, but are not stored yet.
    pub(super) packed_bytes: AtomicUsize,
    /// The store has all segments up to this one.
    pub(super) stored_number: AtomicU64,
    /// Whether a server has been asked for a snapshot.
    pub(super) has_forked: AtomicBool,
    /// Limits its own snapshots, also while they do not count among those of all series.
    snapshots: Semaphore,
    probed: Mutex<Option<Instant>>,
    /// What holds the series up, and since when.
    troubles: Mutex<BTreeMap<u32, (Instant, String)>>,
    /// The last mark that the store has.
    pub(super) stored: watch::Sender<Option<pb::BackupResult>>,
}

/// A series that is being written. Dropping this ends it.
pub(super) struct Running {
    pub(super) run: Arc<Run>,
    tasks: JoinSet<Result<!>>,
}

impl Running {
    /// Begins a new series.
    pub(super) async fn begin(
        shared: &Arc<Shared>,
        store: &Store,
        series: SeriesName,
    ) -> Result<Self> {
        store.make_folder(&series.to_string()).await?;
        Ok(Self::start(shared, store, series, (0, None), BTreeMap::new()))
    }

    /// Continues a series after its last segment.
    pub(super) fn resume(shared: &Arc<Shared>, name: SeriesName, takeover: Takeover) -> Self {
        let Takeover { store, writer, last, streams } = takeover;
        let (unix_ms, at) = (last.1.marked_ms, None);
        shared.newest.lock().get_or_insert(Newest { at, unix_ms });
        Self::start(shared, &store, name, (writer, Some(last)), streams)
    }

    /// `before` is the highest number of the writers so far.
    fn start(
        shared: &Arc<Shared>,
        store: &Store,
        series: SeriesName,
        (before, last): (u64, Option<(SegmentName, Head)>),
        streams: BTreeMap<u32, Stream>,
    ) -> Self {
        let stored = last.as_ref().map(|(name, head)| result(&series, *name, head));
        let view = shared.view();
        shared.timelines.pass(&view, before);
        let timeline = shared.timelines.now(&view);
        let first = timeline.first_writer();
        let writer = first.max(before.saturating_add(1));
        let log = Log::new(series.clone(), writer, last);
        let run = Arc::new(Run {
            shared: Arc::clone(shared),
            store: store.clone(),
            series,
            timeline,
            stored_number: AtomicU64::new(log.number() - 1),
            log: Mutex::new(log),
            has_segments: Notify::new(),
            packed_bytes: AtomicUsize::new(0),
            has_forked: AtomicBool::new(false),
            snapshots: Semaphore::new(snapshots_max()),
            probed: Mutex::default(),
            troubles: Mutex::default(),
            stored: watch::Sender::new(stored),
        });
        shared.runs.lock().push(Arc::downgrade(&run));
        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(&run).keep_tracks(streams));
        tasks.spawn(Arc::clone(&run).make_marks());
        uploads::start(&run, &mut tasks);
        tasks.spawn(Arc::clone(&run).watch_files());
        Self { run, tasks }
    }

    /// Waits until the series cannot be continued.
    pub(super) async fn failure(&mut self) -> BackupError {
        match self.tasks.join_next().await {
            Some(Ok(Err(error))) => error,
            Some(Err(error)) => error.to_string().into(),
            None => std::future::pending().await,
        }
    }

    /// Waits until the store has a moment that can be restored.
    pub(super) async fn first_mark(&mut self) -> Result<pb::BackupResult> {
        let mut stored = self.run.stored.subscribe();
        let first = async { stored.wait_for(Option::is_some).await.ok()?.clone() };
        tokio::select! {
            biased;
            Some(result) = first => Ok(result),
            error = self.failure() => Err(error),
        }
    }

    /// Ends the tasks, and waits until they no longer use the store.
    pub(super) async fn end(mut self) {
        self.tasks.shutdown().await;
    }
}

/// The backup that ends with a segment.
pub(super) fn result(series: &SeriesName, name: SegmentName, head: &Head) -> pb::BackupResult {
    let snapshots = || head.tracks.values().filter_map(|track| track.snapshot.as_ref());
    pb::BackupResult {
        unix_ms: head.marked_ms,
        series: series.to_string(),
        segment: name.number,
        keys: snapshots().map(|snapshot| snapshot.keys).sum(),
        bytes: snapshots().map(|snapshot| snapshot.bytes).sum(),
        ..pb::BackupResult::default()
    }
}

impl Run {
    /// Whether the store has no mark of the series yet.
    pub(super) fn is_new(&self) -> bool {
        self.stored.borrow().is_none()
    }

    pub(super) fn change_log(&self, change: impl FnOnce(&mut Log)) {
        let mut log = self.log.lock();
        change(&mut log);
        if log.unstored_bytes() > 0 {
            self.has_segments.notify_one();
        }
    }

    /// Notes what holds up a group or another subject, or that nothing does.
    pub(super) fn troubled(&self, subject: u32, error: Option<&BackupError>) {
        let mut troubles = self.troubles.lock();
        let Some(text) = error.map(ToString::to_string) else {
            return drop(troubles.remove(&subject));
        };
        let trouble = troubles.entry(subject).or_insert_with(|| {
            tracing::info!("the backup {} is held up: {text}", self.series);
            (Instant::now(), String::new())
        });
        trouble.1 = text;
    }

    /// The trouble of the store, or else the oldest. Those of groups without slots do no harm.
    fn trouble(&self) -> Option<(Duration, String)> {
        let (view, troubles) = (self.shared.view(), self.troubles.lock());
        let matters = |of: u32| [OF_STORE, OF_CUT].contains(&of) || view.layout.has_slots(of);
        let troubles = troubles.iter().filter(|(subject, _)| matters(**subject));
        let (_, (since, text)) =
            troubles.min_by_key(|(of, (since, _))| (**of != OF_STORE, *since))?;
        Some((since.elapsed(), text.clone()))
    }

    pub(super) fn work(&self) -> BackupWork {
        let trouble = self.trouble().map(|(_, text)| text).unwrap_or_default();
        let (view, log) = (self.shared.view(), self.log.lock());
        let left = view.layout.owners().filter(|group| log.complete(*group).is_none()).count();
        BackupWork {
            groups: view.layout.owners().count() as u32,
            groups_left: left as u32,
            trouble,
        }
    }

    /// The size of the complete segments that the store lacks.
    pub(super) fn unstored_bytes(&self) -> usize {
        self.log.lock().unstored_bytes() + self.packed_bytes.load(Relaxed)
    }

    /// Waits until the store has the log up to now.
    pub(super) async fn drain(&self) {
        let mut open = 0;
        self.change_log(|log| {
            log.seal();
            open = log.number();
        });
        while self.stored_number.load(Relaxed) + 1 < open {
            sleep(LOOK_EVERY).await;
        }
    }

    /// Whether the store fails, and is not only slow.
    pub(super) fn is_refused(&self) -> bool {
        self.troubles.lock().contains_key(&OF_STORE)
            || self.shared.retried(self.series.kind).is_some()
    }

    /// Whether more writes may wait for the store.
    pub(super) fn has_room(&self) -> bool {
        self.unstored_bytes() <= UNSTORED_BYTES_MAX
    }

    /// Whether there is plenty of room for writes.
    pub(super) fn is_caught_up(&self) -> bool {
        self.unstored_bytes() <= UNSTORED_BYTES_MAX / 2
    }

    pub(super) async fn until_caught_up(&self) {
        while !self.is_caught_up() {
            sleep(LOOK_EVERY).await;
        }
    }

    /// Waits until another snapshot may begin. The result holds that turn until `ended`. If the
    /// store fails meanwhile, series in other stores need not wait.
    pub(super) async fn take_turn(
        &self,
        mut ended: oneshot::Receiver<()>,
    ) -> impl Future<Output = ()> {
        let own = self.snapshots.acquire().await;
        let of_all = self.shared.snapshots.acquire().await;
        async move {
            while !self.is_refused() {
                if timeout(LOOK_EVERY * 5, &mut ended).await.is_ok() {
                    return;
                }
            }
            drop(of_all);
            let _ = ended.await;
            drop(own);
        }
    }

    /// Waits until the store works. Fails if it is not likely to take a snapshot.
    pub(super) async fn admit_snapshot(&self) -> Result<()> {
        while self.is_refused() {
            sleep(LOOK_EVERY).await;
        }
        if self.series.kind != Kind::Manual {
            self.shared.setback.check(&self.store).await?;
        }
        if self.probed.lock().is_none_or(|at| at.elapsed() > PROBE_LASTS) {
            self.store.probe().await?;
            *self.probed.lock() = Some(Instant::now());
        }
        self.shared.unless_retired().await;
        Ok(())
    }

    /// Keeps a track for each group. A continuous series also has those without slots, so that it
    /// has no gap when they get some.
    async fn keep_tracks(self: Arc<Self>, mut streams: BTreeMap<u32, Stream>) -> Result<!> {
        let (mut tracks, mut kept) = (JoinSet::new(), BTreeSet::new());
        let mut open = (0, Instant::now());
        loop {
            let layout = &self.shared.view().layout;
            let is_wanted = |group: &u32| match self.series.kind {
                Kind::Continuous => layout.master(*group).is_some(),
                _ => layout.has_slots(*group),
            };
            for group in layout.groups.keys().copied().filter(is_wanted) {
                if kept.insert(group) {
                    let (run, early) = (Arc::clone(&self), streams.remove(&group));
                    tracks.spawn(
                        async move { track::keep(&run, group, early).await.map(|()| group) },
                    );
                }
            }
            streams.clear();
            while let Some(ended) = tracks.try_join_next() {
                kept.remove(&ended.map_err(|error| error.to_string())??);
            }
            let age_max = if self.shared.is_retired() { SEAL_EVERY } else { SEGMENT_AGE_MAX };
            self.change_log(|log| {
                if open.0 == log.number() && open.1.elapsed() >= age_max {
                    log.seal();
                }
                if open.0 != log.number() {
                    open = (log.number(), Instant::now());
                }
            });
            let is_hopeless = |(age, _): &(Duration, String)| {
                let is_retried = self.shared.retried(self.series.kind).is_some();
                *age > TROUBLE_MAX && self.is_new() && !is_retried
            };
            if let Some((_, text)) = self.trouble().filter(is_hopeless) {
                return Err(text.into());
            }
            sleep(LOOK_EVERY * 5).await;
        }
    }

    async fn make_marks(self: Arc<Self>) -> Result<!> {
        let mut unagreed_since = None;
        loop {
            while self.work().groups_left > 0 {
                sleep(LOOK_EVERY).await;
            }
            self.shared.unless_retired().await;
            cut::on_schedule(self.make_mark(&mut unagreed_since)).await;
            if self.needs_timeline() {
                self.drain().await;
                return Err(BackupError::ClockSetBack);
            }
        }
    }

    /// Returns whether the log has got a cut.
    async fn make_mark(&self, unagreed_since: &mut Option<Instant>) -> bool {
        let due_ms = moment::now().saturating_sub(self.lead_ms());
        let cut = cut::cut_after(&self.shared.product, due_ms).await;
        self.troubled(OF_CUT, cut.as_ref().err());
        // Servers that have just become reachable will soon show whether this clock is off.
        unagreed_since.take_if(|_| clock::agreed().is_some());
        let mut has_time = || {
            clock::agreed().is_some()
                || unagreed_since.get_or_insert_with(Instant::now).elapsed() >= CLOCKS_MAX
        };
        let cut = cut.ok().filter(|_| has_time() && !self.needs_timeline());
        cut.map(|cut| self.change_log(|log| log.cut(cut))).is_some()
    }

    /// Whether its next mark would seem older than it is. Another writer then continues the log, as
    /// after a change of leader. A single backup must be made again.
    fn needs_timeline(&self) -> bool {
        let now = self.shared.timelines.now(&self.shared.view());
        let matters = match self.series.kind {
            Kind::Continuous => !self.is_new(),
            _ => !self.log.lock().has_cut() && now.term() == self.timeline.term(),
        };
        matters && now != self.timeline
    }

    /// How old a cut of another series may be. A first mark must be after the order for it.
    fn lead_ms(&self) -> u64 {
        if self.is_new() { 0 } else { cut::CUT_LEAD_MS }
    }

    /// Fails if somebody deletes files of the series.
    async fn watch_files(self: Arc<Self>) -> Result<!> {
        loop {
            let segments = u32::try_from(self.log.lock().number()).unwrap_or(u32::MAX);
            sleep(CHECK_EVERY + CHECK_PAUSE_PER_SEGMENT * segments).await;
            let checked = async {
                Series::read(&self.store, self.series.clone()).await?.check(&self.store).await
            };
            // A store that does not answer is noticed when segments are written.
            if let Err(error @ BackupError::Damaged { .. }) = checked.await {
                return Err(error);
            }
        }
    }
}
