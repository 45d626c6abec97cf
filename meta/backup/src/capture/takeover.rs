//! Continues the log of another leader without a new snapshot.
//!
//! The store is seconds behind the masters, and their backlogs may hold less than that. So the two
//! leaders overlap: the new one follows the masters at once, and the old one goes on storing their
//! writes for a moment. The new one continues the log when that has reached its own first byte.

use super::server::{ServerConnection, URGENT_SILENCE_MAX};
use super::stream::Stream;
use super::{Shared, View};
use crate::format::{Head, Segment};
use crate::names::SegmentName;
use crate::{Result, Series, SeriesName, Store};
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How long a former leader goes on following the masters, and how often it ends a segment.
pub(super) const OVERLAP: Duration = Duration::from_secs(2);
pub(super) const SEAL_EVERY: Duration = Duration::from_millis(250);

/// The former leader is gone if its log has not grown for this long.
const QUIET_MAX: Duration = Duration::from_secs(2);

/// How many bytes the new leader keeps meanwhile. The masters keep the rest.
const HELD_BYTES_MAX: usize = 48 << 20;
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Where a log is continued.
pub(super) struct Takeover {
    pub(super) store: Store,
    /// The highest number of the writers so far.
    pub(super) writer: u64,
    pub(super) last: (SegmentName, Head),
    pub(super) streams: BTreeMap<u32, Stream>,
}

/// For each group whose master is followed: its replication id, and the offset that the stored log
/// must reach. From there on, the stream or the newer half of the backlog has the writes.
type Needs = Mutex<BTreeMap<u32, (String, u64)>>;

pub(super) async fn take_over(shared: &Shared, url: &str, name: &SeriesName) -> Result<Takeover> {
    let (view, needs) = (shared.view(), Needs::default());
    let attach = |group| attach(shared, &view, group, &needs);
    let streams = join_all(view.layout.groups.keys().copied().map(attach)).await;
    // The tracks deal with masters that do not answer.
    let mut streams: BTreeMap<u32, Stream> = streams.into_iter().flatten().collect();
    let (is_done, held) = (AtomicBool::new(false), AtomicUsize::new(0));
    let hold = join_all(streams.iter_mut().map(async |(group, stream)| {
        while !is_done.load(Relaxed) {
            match stream.hold(held.load(Relaxed) < HELD_BYTES_MAX, LOOK_EVERY).await {
                Ok(bytes) => _ = held.fetch_add(bytes, Relaxed),
                Err(_) => return Some(*group),
            }
        }
        None
    }));
    let find = async {
        let found = last_segment(shared, url, name, &needs).await;
        is_done.store(true, Relaxed);
        found
    };
    let (lost, found) = tokio::join!(hold, find);
    streams.retain(|group, _| !lost.contains(&Some(*group)));
    Ok(Takeover { streams, ..found? })
}

async fn attach(shared: &Shared, view: &View, group: u32, needs: &Needs) -> Option<(u32, Stream)> {
    let master = ServerConnection::master_within(&*shared.product, view, group, URGENT_SILENCE_MAX);
    let mut master = master.await.ok()?;
    let sockets = master.for_follower(&*shared.product).await.ok()?;
    let (id, offset, replication) = master.stream().await.ok()?;
    // Without a backlog, the master would make a snapshot.
    let backlog = replication.backlog_start().filter(|_| replication.has_backlog == Some(true))?;
    let attached = Stream::attach(&master, sockets, id.clone(), offset);
    let stream = timeout(URGENT_SILENCE_MAX, attached).await.ok()?.ok()?;
    needs.lock().insert(group, (id, backlog.midpoint(offset)));
    Some((group, stream))
}

/// Waits until the log has what is needed, or ends.
async fn last_segment(
    shared: &Shared,
    url: &str,
    name: &SeriesName,
    needs: &Needs,
) -> Result<Takeover> {
    let store = shared.claim(url, name.kind).await?;
    let mut seen = None;
    loop {
        let asked = Instant::now();
        let series = Series::read(&store, name.clone()).await?;
        let last = series.log.last().copied().filter(|_| series.missing.is_none());
        let last = last.ok_or_else(|| store.damaged(&name.to_string(), "lacks its log"))?;
        let head = Segment::read(&store, name, last).await?.head;
        series.check_snapshots(&store, &head)?;
        let is_behind = needs.lock().iter().any(|(group, (id, offset))| {
            head.tracks.get(group).is_some_and(|track| track.id == *id && track.offset < *offset)
        });
        seen.take_if(|(known, _)| *known != last);
        if !is_behind || asked >= seen.get_or_insert((last, Instant::now())).1 + QUIET_MAX {
            let streams = BTreeMap::new();
            return Ok(Takeover { store, writer: series.writer, last: (last, head), streams });
        }
        sleep(SEAL_EVERY).await;
    }
}
