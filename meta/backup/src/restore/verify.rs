//! Reads all files of a series, and checks that they fit together.

use super::{snapshot, spool};
use crate::format::{Snapshot, Track};
use crate::{Result, Series, Store};
use futures_util::StreamExt as _;
use serde::Serialize;
use std::collections::BTreeMap;
use std::pin::pin;

/// What was found intact.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Verified {
    /// The number of snapshots.
    pub snapshots: usize,
    /// The number of keys in them.
    pub keys: u64,
    /// The number of moments that can be restored.
    pub moments: usize,
}

/// Checks a series.
///
/// # Errors
/// The first file that is missing, damaged or unreadable.
pub async fn verify(store: &Store, series: &Series) -> Result<Verified> {
    series.check(store).await?;
    if let Some(end) = series.end {
        // A series that is being written may have a later one by now.
        let content = store.get(&series.name.file(end)).await?;
        if content.is_some_and(|content| content != end.to_string().as_bytes()) {
            return Err(store.damaged(&series.name.file(end), "is damaged: it lacks its name"));
        }
    }
    let mut snapshots: BTreeMap<String, Snapshot> = BTreeMap::new();
    let (mut before, mut moments) = (BTreeMap::<u32, Track>::new(), 0);
    let mut segments = pin!(spool::segments(store, series, &series.log));
    while let Some(segment) = segments.next().await {
        let head = segment?.head;
        let lacking = |group| store.damaged(&head.file, format!("lacks writes of group {group}"));
        for (group, track) in &head.tracks {
            let earlier = before.get(group).filter(|earlier| earlier.since == track.since);
            if earlier.is_some_and(|earlier| earlier.offset < track.offset - track.len) {
                return Err(lacking(group));
            }
        }
        for (group, offset) in head.marks.iter().flat_map(|mark| &mark.offsets) {
            let track = head.tracks.get(group).filter(|track| track.offset >= *offset);
            let snapshot =
                track.and_then(|it| it.snapshot.clone()).ok_or_else(|| lacking(group))?;
            snapshots.insert(snapshot.file.clone(), snapshot);
        }
        moments += head.marks.len();
        before = head.tracks;
    }
    for one in snapshots.values() {
        snapshot::read(store, &series.name, one, |_| Ok(())).await?;
    }
    let keys = snapshots.values().map(|snapshot| snapshot.keys).sum();
    Ok(Verified { snapshots: snapshots.len(), keys, moments })
}
