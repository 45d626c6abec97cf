//! Writes one series, for as long as this member is the leader and the store works.

use super::log::Log;
use super::{Shared, cut, track};
use crate::format::{Head, Segment};
use crate::names::SegmentName;
use crate::{BackupError, Kind, Result, Series, SeriesName, Store, moment};
use codis_proto::admin::v1::BackupWork;
use codis_proto::meta::v1 as pb;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// Marks are made this long before each full second, which they then stand for, in milliseconds.
const MARK_LEAD_MS: u64 = 100;

/// A segment is completed after this long in any case.
const SEGMENT_AGE_MAX: Duration = Duration::from_millis(2500);

/// How many bytes of writes may wait for the store. The masters then keep further ones, which
/// costs them memory, so only for a while.
const UNSTORED_BYTES_MAX: usize = 48 << 20;
const NO_ROOM_MAX: Duration = Duration::from_secs(5);

/// How long a trouble may last before a new series is given up.
const TROUBLE_MAX: Duration = Duration::from_secs(30);

/// How often a run checks what it is waiting for, and how often it repeats a failed write.
const LOOK_EVERY: Duration = Duration::from_millis(20);
const RETRY_EVERY: Duration = Duration::from_secs(1);

/// How often the files of the series are listed. A long list costs more, so it is made less often.
const CHECK_EVERY: Duration = Duration::from_secs(5);
const CHECK_PAUSE_PER_SEGMENT: Duration = Duration::from_millis(20);

/// The subjects of troubles, besides the numbers of groups.
const OF_STORE: u32 = 0;
const OF_CUT: u32 = u32::MAX;

/// What the tasks of a series share.
pub(super) struct Run {
    pub(super) shared: Arc<Shared>,
    pub(super) store: Store,
    pub(super) series: SeriesName,
    pub(super) log: Mutex<Log>,
    has_segments: Notify,
    /// What holds the series up, and since when.
    troubles: Mutex<BTreeMap<u32, (Instant, String)>>,
    /// The last mark that the store has.
    stored: watch::Sender<Option<pb::BackupResult>>,
}

/// A series that is being written. Dropping this ends it.
pub(super) struct Running {
    pub(super) run: Arc<Run>,
    tasks: JoinSet<Result<Infallible>>,
}

impl Running {
    /// Begins a new series.
    pub(super) async fn begin(
        shared: &Arc<Shared>,
        store: &Store,
        series: SeriesName,
    ) -> Result<Self> {
        store.make_folder(&series.to_string()).await?;
        let log = Log::new(series.clone(), moment::now(), None);
        Ok(Self::start(shared, store, series, log, None))
    }

    /// Continues a series after its last segment.
    pub(super) async fn resume(
        shared: &Arc<Shared>,
        store: &Store,
        name: SeriesName,
    ) -> Result<Self> {
        let series = Series::read(store, name.clone()).await?;
        let last = series.log.last().copied().filter(|_| series.missing.is_none());
        let last = last.ok_or_else(|| store.damaged(&name.to_string(), "lacks its log"))?;
        let head = Segment::read(store, &name, last).await?.head;
        series.check_snapshots(store, &head)?;
        shared.newest_ms.fetch_max(head.marked_ms, Relaxed);
        let stored = result(&name, last, &head);
        let log = Log::new(name.clone(), moment::now().max(series.writer + 1), Some((last, head)));
        Ok(Self::start(shared, store, name, log, Some(stored)))
    }

    fn start(
        shared: &Arc<Shared>,
        store: &Store,
        series: SeriesName,
        log: Log,
        stored: Option<pb::BackupResult>,
    ) -> Self {
        let run = Arc::new(Run {
            shared: Arc::clone(shared),
            store: store.clone(),
            series,
            log: Mutex::new(log),
            has_segments: Notify::new(),
            troubles: Mutex::default(),
            stored: watch::Sender::new(stored),
        });
        shared.runs.lock().push(Arc::downgrade(&run));
        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(&run).keep_tracks());
        tasks.spawn(Arc::clone(&run).make_marks());
        tasks.spawn(Arc::clone(&run).store_segments());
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
fn result(series: &SeriesName, name: SegmentName, head: &Head) -> pb::BackupResult {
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

    /// The trouble that has lasted longest. Those of groups without slots do no harm.
    fn trouble(&self) -> Option<(Duration, String)> {
        let (view, troubles) = (self.shared.view(), self.troubles.lock());
        let matters = |of: u32| [OF_STORE, OF_CUT].contains(&of) || view.layout.has_slots(of);
        let troubles = troubles.iter().filter(|(subject, _)| matters(**subject));
        troubles.map(|(_, (since, text))| (since.elapsed(), text.clone())).max()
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

    /// Waits while too many writes are not stored.
    pub(super) async fn wait_for_room(&self) -> Result<()> {
        let mut waited = Duration::ZERO;
        while self.log.lock().unstored_bytes() > UNSTORED_BYTES_MAX {
            if waited >= NO_ROOM_MAX {
                let trouble = self.troubles.lock().get(&OF_STORE).map(|(_, text)| text.clone());
                let why = trouble.unwrap_or_else(|| "it is slower than the writes".to_owned());
                let url = self.store.url("");
                return Err(BackupError::Store { action: "keep all writes in", url, why });
            }
            sleep(LOOK_EVERY).await;
            waited += LOOK_EVERY;
        }
        Ok(())
    }

    /// Keeps a track for each group. A continuous series also has those without slots, so that it
    /// has no gap when they get some.
    async fn keep_tracks(self: Arc<Self>) -> Result<Infallible> {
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
                    let run = Arc::clone(&self);
                    tracks.spawn(async move { track::keep(&run, group).await.map(|()| group) });
                }
            }
            while let Some(ended) = tracks.try_join_next() {
                kept.remove(&ended.map_err(|error| error.to_string())??);
            }
            self.change_log(|log| {
                if open.0 == log.number() && open.1.elapsed() >= SEGMENT_AGE_MAX {
                    log.seal();
                }
                if open.0 != log.number() {
                    open = (log.number(), Instant::now());
                }
            });
            if let Some((_, text)) = self.trouble().filter(|it| it.0 > TROUBLE_MAX && self.is_new())
            {
                return Err(text.into());
            }
            sleep(LOOK_EVERY * 5).await;
        }
    }

    async fn make_marks(self: Arc<Self>) -> Result<Infallible> {
        loop {
            while self.work().groups_left > 0 {
                sleep(LOOK_EVERY).await;
            }
            let cut = cut::after(&self.shared, moment::now().saturating_sub(self.lead_ms())).await;
            self.troubled(OF_CUT, cut.as_ref().err());
            cut.into_iter().for_each(|cut| self.change_log(|log| log.cut(cut)));
            let now = moment::now() + MARK_LEAD_MS;
            sleep(Duration::from_millis(moment::next_second(now + 1) - now)).await;
        }
    }

    /// How old a cut of another series may be. A first mark must be after the order for it.
    fn lead_ms(&self) -> u64 {
        if self.is_new() { 0 } else { MARK_LEAD_MS }
    }

    /// Fails if somebody deletes files of the series.
    async fn watch_files(self: Arc<Self>) -> Result<Infallible> {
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

    async fn store_segments(self: Arc<Self>) -> Result<Infallible> {
        loop {
            let next = self.log.lock().take();
            let Some((name, segment)) = next else {
                self.has_segments.notified().await;
                continue;
            };
            let bytes = segment.encode().map_err(|error| error.to_string())?;
            let head = segment.head;
            drop(segment.writes);
            while let Err(error) = self.store.put(&head.file, bytes.clone()).await {
                if self.is_new() || !matches!(error, BackupError::Store { .. }) {
                    return Err(error);
                }
                self.troubled(OF_STORE, Some(&error));
                sleep(RETRY_EVERY).await;
            }
            self.troubled(OF_STORE, None);
            if name.has_marks() {
                if self.series.kind == Kind::Continuous {
                    self.shared.newest_ms.fetch_max(name.last_ms, Relaxed);
                    if !self.is_new() {
                        self.shared.failure.lock().clear();
                    }
                }
                self.stored.send_replace(Some(result(&self.series, name, &head)));
            }
        }
    }
}
