//! Stores the segments of a log, several at a time, and notes in the store how far it has come.

use super::Newest;
use super::run::{OF_STORE, Run, result};
use crate::names::EndName;
use crate::{BackupError, Kind, Result};
use bytes::Bytes;
use codis_proto::meta::v1 as pb;
use futures_util::stream::{self, StreamExt as _};
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// How often a write is repeated that the store has refused.
const RETRY_EVERY: Duration = Duration::from_secs(1);

/// What a waiting segment needs besides its bytes, roughly.
const OVERHEAD_BYTES: usize = 1 << 10;

/// How far a log goes with a segment.
#[derive(Clone)]
struct Reach {
    end: EndName,
    /// Set if the segment has marks.
    result: Option<pb::BackupResult>,
    marked_at: Option<Instant>,
}

/// A segment that waits for the store.
struct Packed {
    file: String,
    bytes: Bytes,
    reach: Reach,
}

pub(super) fn start(run: &Arc<Run>, tasks: &mut JoinSet<Result<!>>) {
    let (packed, unstored) = mpsc::unbounded_channel();
    tasks.spawn(pack(Arc::clone(run), packed));
    tasks.spawn(store(Arc::clone(run), unstored));
}

/// Compresses each segment at once, so that more of them can wait.
async fn pack(run: Arc<Run>, packed: mpsc::UnboundedSender<Packed>) -> Result<!> {
    loop {
        let next = run.log.lock().take();
        let Some((name, segment)) = next else {
            run.has_segments.notified().await;
            continue;
        };
        let bytes = segment.encode().map_err(|error| error.to_string())?.into_boxed_slice();
        run.packed_bytes.fetch_add(bytes.len() + OVERHEAD_BYTES, Relaxed);
        let head = segment.head;
        let end = EndName { writer: name.writer, number: name.number, marked_ms: head.marked_ms };
        let result = name.has_marks().then(|| result(&run.series, name, &head));
        // If the receiver has failed, the run ends.
        let _ = packed.send(Packed {
            file: head.file,
            bytes: bytes.into(),
            reach: Reach { end, result, marked_at: head.marked_at },
        });
        tokio::task::yield_now().await;
    }
}

/// Writes a file. A series that has a mark never gives up a store that is full or unreachable.
async fn put(run: &Run, file: &str, bytes: Bytes) -> Result<()> {
    while let Err(error) = run.store.put(file, bytes.clone()).await {
        if run.is_new() || !matches!(error, BackupError::Store { .. }) {
            return Err(error);
        }
        run.troubled(OF_STORE, Some(&error));
        sleep(RETRY_EVERY).await;
    }
    Ok(())
}

async fn put_segment(run: &Run, Packed { file, bytes, reach }: Packed) -> Result<Reach> {
    let size = bytes.len() + OVERHEAD_BYTES;
    put(run, &file, bytes).await?;
    run.packed_bytes.fetch_sub(size, Relaxed);
    Ok(reach)
}

async fn store(run: Arc<Run>, mut unstored: mpsc::UnboundedReceiver<Packed>) -> Result<!> {
    let run = &*run;
    // Readers accept a hole in a log only after an end, so the first end precedes all the rest.
    let Some(first) = unstored.recv().await else { return pending().await };
    let first = put_segment(run, first).await?;
    note_end(run, &first, None).await?;
    run.stored_number.store(first.end.number, Relaxed);
    let (stored, mut reached) = watch::channel(first.clone());
    let segments = async {
        let unstored = stream::poll_fn(|context| unstored.poll_recv(context));
        let mut written = unstored.map(|it| put_segment(run, it)).buffered(run.store.writes_max());
        while let Some(reach) = written.next().await.transpose()? {
            run.troubled(OF_STORE, None);
            run.stored_number.store(reach.end.number, Relaxed);
            if reach.result.is_some() {
                stored.send_replace(reach);
            }
        }
        pending().await
    };
    let ends = async {
        let mut former = first.end;
        while reached.changed().await.is_ok() {
            let reach = reached.borrow_and_update().clone();
            note_end(run, &reach, Some(std::mem::replace(&mut former, reach.end))).await?;
        }
        pending().await
    };
    tokio::select! {
        failed = segments => failed,
        failed = ends => failed,
    }
}

/// Notes in the store how far the log has come. Only then do its marks count.
async fn note_end(run: &Run, reach: &Reach, former: Option<EndName>) -> Result<()> {
    put(run, &run.series.file(reach.end), reach.end.to_string().into()).await?;
    run.troubled(OF_STORE, None);
    if let Some(former) = former {
        run.store.discard(&run.series.to_string(), former.to_string()).await;
    }
    let Some(result) = &reach.result else { return Ok(()) };
    if run.series.kind == Kind::Continuous {
        let mut newest = run.shared.newest.lock();
        *newest = Some(Newest { at: reach.marked_at, unix_ms: result.unix_ms }).max(*newest);
        if !run.is_new() {
            run.shared.failure.lock().clear();
        }
    }
    run.stored.send_replace(Some(result.clone()));
    Ok(())
}
