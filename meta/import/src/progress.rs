//! The progress of an import, for display.

use crate::verify::Compared;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// How many problems are listed. The others are only counted.
const NAMED_MAX: usize = 100;

/// The phase of a source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// It was asked for a snapshot, and is preparing it.
    #[default]
    Waiting,
    /// The snapshot is being copied.
    Snapshot,
    /// Like [`Self::Live`], but not all keys have been compared yet.
    Comparing,
    /// Its clients' writes are copied as they arrive.
    Live,
    /// It is finished.
    Ended,
}

/// The progress of one source.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize)]
pub struct SourceProgress {
    /// Its address.
    pub source: String,
    /// Its phase.
    pub phase: Phase,
    /// How many bytes of the snapshot have been read.
    pub snapshot_bytes: u64,
    /// The size of the snapshot, or 0 if the source did not report it.
    pub snapshot_size: u64,
    /// How many bytes of its commands have not been written to the target yet.
    pub behind_bytes: u64,
    /// How many bytes are waiting in memory and on disk, because the target is slower than the
    /// source.
    pub waiting_bytes: u64,
}

/// The progress of an import.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize)]
pub struct Seen {
    /// The number of keys written, including those that were copied again.
    pub keys: u64,
    /// The size of their values, in the source's encoding.
    pub bytes: u64,
    /// The number of commands passed on.
    pub commands: u64,
    /// The number of keys that already existed and were not changed.
    pub skipped: u64,
    /// The number of keys that were deleted at the end, because no source has them.
    pub deleted: u64,
    /// How many problems there were in which data was not copied.
    pub troubles: u64,
    /// A message for each problem, or only for the first ones if there are many.
    pub not_copied: Vec<String>,
    /// Why the folder for waiting data accepts no more of it, if so. A source then has to wait, and
    /// may close the connection.
    pub refused: Option<String>,
    /// The number of keys that were compared with the source, including repetitions.
    pub compared: u64,
    /// How many of them were compared by value.
    pub compared_values: u64,
    /// `values`, once the comparison for the verdict has begun.
    pub comparison: Option<&'static str>,
    /// What the operator should know, although it is no problem.
    pub notes: Vec<String>,
    /// The progress of each source.
    pub sources: Vec<SourceProgress>,
}

/// Counts the progress. Shared by all tasks.
#[derive(Debug, Default)]
pub struct Progress {
    pub(crate) keys: AtomicU64,
    pub(crate) bytes: AtomicU64,
    pub(crate) commands: AtomicU64,
    pub(crate) skipped: AtomicU64,
    pub(crate) compared: Compared,
    /// The comparison in the background has not passed all keys.
    pub(crate) is_comparing: AtomicBool,
    /// The comparison for the verdict has begun.
    pub(crate) is_judging: AtomicBool,
    notes: Mutex<Vec<String>>,
    troubles: Mutex<(u64, Vec<String>)>,
    /// Why data of a source cannot wait, by the source's number.
    refused: Mutex<BTreeMap<usize, String>>,
    sources: Mutex<Vec<SourceProgress>>,
}

/// A message with the text of a server, without the characters that control a terminal.
#[must_use]
pub fn printable(message: &str) -> String {
    let escaped =
        |it: char| if it.is_control() { it.escape_default().collect() } else { String::from(it) };
    message.chars().map(escaped).collect()
}

impl Progress {
    /// The overall progress.
    #[must_use]
    pub fn seen(&self) -> Seen {
        let (troubles, not_copied) = self.troubles.lock().clone();
        let mut sources = self.sources.lock().clone();
        for source in &mut sources {
            if source.phase == Phase::Live && self.is_comparing.load(Relaxed) {
                source.phase = Phase::Comparing;
            }
        }
        Seen {
            keys: self.keys.load(Relaxed),
            bytes: self.bytes.load(Relaxed),
            commands: self.commands.load(Relaxed),
            skipped: self.skipped.load(Relaxed),
            deleted: self.compared.deleted.load(Relaxed),
            troubles,
            not_copied,
            refused: self.refused.lock().values().next().cloned(),
            compared: self.compared.keys.load(Relaxed),
            compared_values: self.compared.values.load(Relaxed),
            comparison: self.is_judging.load(Relaxed).then_some("values"),
            notes: self.notes.lock().clone(),
            sources,
        }
    }

    pub(crate) fn note(&self, what: String) {
        let (what, mut notes) = (printable(&what), self.notes.lock());
        if notes.len() < NAMED_MAX && !notes.contains(&what) {
            notes.push(what);
        }
    }

    pub(crate) fn has_phase(&self, phase: Phase) -> bool {
        self.sources.lock().iter().any(|source| source.phase == phase)
    }

    pub(crate) fn has_troubles(&self) -> bool {
        self.troubles.lock().0 > 0
    }

    pub(crate) fn trouble(&self, what: String) {
        let what = printable(&what);
        let mut troubles = self.troubles.lock();
        troubles.0 += 1;
        // A repeated problem, such as a command that clients send often, is listed once.
        if troubles.1.len() < NAMED_MAX && !troubles.1.contains(&what) {
            troubles.1.push(what);
        }
    }

    /// Begins with the problems of the import that is continued.
    pub(crate) fn recall(&self, troubles: u64, not_copied: Vec<String>) {
        *self.troubles.lock() = (troubles, not_copied);
    }

    pub(crate) fn set_refused(&self, source: usize, why: Option<String>) {
        let mut refused = self.refused.lock();
        match why {
            Some(why) => refused.insert(source, why),
            None => refused.remove(&source),
        };
    }

    pub(crate) fn add_source(&self, source: &str) -> usize {
        let mut sources = self.sources.lock();
        sources.push(SourceProgress { source: printable(source), ..Default::default() });
        sources.len() - 1
    }

    pub(crate) fn source(&self, number: usize, change: impl FnOnce(&mut SourceProgress)) {
        change(&mut self.sources.lock()[number]);
    }
}
