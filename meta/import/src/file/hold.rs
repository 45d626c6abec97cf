//! Keeps the keys and fields of an append-only file until its end, even if they have expired
//! meanwhile. A server that loads such a file does the same, because a later command may renew
//! them.
//!
//! Until then, the target gets each time plus [`SHIFT_MS`]. So it still tracks which commands
//! change, remove or move a time, and the import needs no memory for that.

use crate::expiry::{Subject, Time, now_ms};
use crate::key_log::KeyLog;
use crate::lane::Lane;
use crate::wire::{Pipeline, is};
use crate::{ImportError, Result, large};
use codis_client::Value;
use codis_replication::rewrite::with_field_times;
use codis_replication::value::{Collection, Element, expire_field};
use codis_replication::{Key, payload};
use std::path::Path;

/// About 1,270 years. Redis accepts times of fields until the year 4199.
const SHIFT_MS: u64 = 40_000_000_000_000;
/// Later times are not shifted.
const SHIFTED_MAX_MS: u64 = SHIFT_MS / 2;
/// No import of a file takes longer than a week.
const IMPORT_MAX_MS: u64 = 7 * 24 * 3_600_000;

/// The time of a field for the target. All are shifted, because commands compare them.
pub(super) fn shifted(time_ms: u64) -> u64 {
    if time_ms < SHIFTED_MAX_MS { time_ms + SHIFT_MS } else { time_ms }
}

/// The real time, if this is a shifted one.
fn real(time_ms: u64) -> Option<u64> {
    time_ms.checked_sub(SHIFT_MS).filter(|time| *time < SHIFTED_MAX_MS)
}

/// The keys of the target that may have a shifted time, and those whose fields may.
#[derive(Debug)]
pub(super) struct Hold {
    keys: KeyLog,
    hashes: KeyLog,
    /// When the import has certainly ended.
    end_ms: u64,
}

impl Hold {
    pub(super) fn new(folder: &Path) -> Self {
        Self {
            keys: KeyLog::new(folder),
            hashes: KeyLog::new(folder),
            end_ms: now_ms() + IMPORT_MAX_MS,
        }
    }

    /// Gives a key of a snapshot its time for the target.
    pub(super) fn snapshot_key(&mut self, database: u64, key: &mut Key<'_>) -> Result<()> {
        let held = key.expires_at_ms.map(|time| self.key(database, key.name, time));
        key.expires_at_ms = held.transpose()?;
        if key.kind.has_field_times() { self.hash(database, key.name) } else { Ok(()) }
    }

    /// The time of a key for the target.
    fn key(&mut self, database: u64, key: &[u8], time_ms: u64) -> Result<u64> {
        if time_ms > self.end_ms {
            return Ok(time_ms);
        }
        self.keys.add(database, key).map(|()| shifted(time_ms))
    }

    /// The fields of a hash get [`shifted`] times.
    fn hash(&mut self, database: u64, key: &[u8]) -> Result<()> {
        self.hashes.add(database, key)
    }

    /// A key gets the value and the times of another one.
    pub(super) fn inherit(&mut self, database: u64, key: &[u8]) -> Result<()> {
        let logs = [&mut self.keys, &mut self.hashes].into_iter();
        logs.filter(|log| !log.is_empty()).try_for_each(|log| log.add(database, key))
    }

    /// The position of a command's time, and its value for the target. Servers write a point in
    /// time to their files, whatever the client has sent.
    pub(super) fn command(
        &mut self,
        database: u64,
        words: &[&[u8]],
    ) -> Result<Option<(usize, u64)>> {
        let is_held = |time: &Time| !time.is_relative && !is(words[0], "SPEXPIREAT");
        let Some(time) = Time::of(words.iter().copied()).filter(is_held) else { return Ok(None) };
        let held = match time.subject {
            Subject::Key => self.key(database, words[1], time.ms)?,
            Subject::Fields => self.hash(database, words[1]).map(|()| shifted(time.ms))?,
        };
        Ok(Some((time.at, if time.is_in_seconds { held / 1000 } else { held })))
    }

    /// The payload of a RESTORE for the target, if it has fields that expire.
    pub(super) fn restore(&mut self, database: u64, words: &[&[u8]]) -> Result<Option<Vec<u8>>> {
        let opened =
            words.get(3).filter(|_| is(words[0], "RESTORE")).and_then(|it| payload::open(it));
        let Some((kind, value)) =
            opened.and_then(|(kind, value)| with_field_times(kind, value, shifted))
        else {
            return Ok(None);
        };
        self.hash(database, words[1]).map(|()| Some(payload::seal(kind, &value)))
    }

    /// Gives keys and fields their real times. Those that have expired are deleted by that.
    pub(super) async fn release(self, lane: &mut Lane) -> Result<()> {
        let mut hashes = self.hashes.into_keys()?;
        while let Some((database, keys)) = hashes.batch()? {
            release_fields(lane, database, &keys).await?;
        }
        let mut held = self.keys.into_keys()?;
        while let Some((database, keys)) = held.batch()? {
            let mut writes = Pipeline::default();
            for (key, time) in keys.iter().zip(expiry_times(lane, database, &keys).await?) {
                if let Some(time) = time.and_then(real) {
                    writes.add(&[b"PEXPIREAT", key, time.to_string().as_bytes()]);
                }
            }
            write(lane, database, &writes).await?;
        }
        Ok(())
    }
}

/// When keys of the target expire.
pub(super) async fn expiry_times<T: AsRef<[u8]>>(
    lane: &mut Lane,
    database: u64,
    keys: &[T],
) -> Result<Vec<Option<u64>>> {
    let mut questions = Pipeline::default();
    for key in keys {
        questions.add(&[b"PEXPIRETIME", key.as_ref()]);
        questions.add(&[b"PTTL", key.as_ref()]);
    }
    let (replies, now_ms) = (lane.ask(database, &questions).await?, now_ms());
    let time = |[at, left]: &[Value; 2]| {
        let left =
            u64::try_from(ImportError::of_target(left.clone())?.integer().unwrap_or(-1)).ok();
        // Servers before Redis 7.0 tell only how much is left.
        Ok(left.map(|left| at.integer().map_or(now_ms.saturating_add(left), i64::unsigned_abs)))
    };
    replies.as_chunks().0.iter().map(time).collect()
}

async fn release_fields(lane: &mut Lane, database: u64, keys: &[Vec<u8>]) -> Result<()> {
    let mut writes = Pipeline::default();
    for key in keys {
        large::read(lane, (database, key), Collection::Hash, |piece| {
            for Element { name, expires_at_ms, .. } in piece {
                if let Some(time) = expires_at_ms.and_then(real) {
                    writes.add_request(&expire_field(key, &name, time));
                }
            }
        })
        .await?;
    }
    write(lane, database, &writes).await
}

async fn write(lane: &mut Lane, database: u64, writes: &Pipeline) -> Result<()> {
    let mut replies = lane.ask(database, writes).await?.into_iter();
    replies.try_for_each(|reply| ImportError::of_target(reply).map(drop))
}
