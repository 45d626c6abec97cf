//! Checks the log's files before the log engine opens them.
//!
//! In its mode `TolerateTailCorruption`, the engine (`raft-engine` 0.4) truncates the newest file
//! at the first batch that it cannot read, wherever that is. It also checks only the entries of the
//! last batch. That is correct for a write that a crash left incomplete: it was not acknowledged,
//! and nothing follows it. It is wrong for damage in the middle: the following entries were
//! acknowledged, and would be lost silently. The engine also skips every file before a missing one.
//! So all batches are checked here first, and a batch may be cut off only if no complete one
//! follows.
//!
//! A file consists of a header and batches. The header is the magic below, the format's version
//! and, from version 2 on, the alignment, both as big-endian u64. A batch starts with two
//! big-endian u64: its length << 8 | the type of compression, and the offset of its footer. Then
//! follows the block of entries, with its CRC-32 in the last four bytes, unless it is empty. Last
//! comes the footer, with its CRC-32 in the last four bytes, XORed with the file's number in
//! version 2. CRCs are little-endian. The two numbers at the start have no checksum of their own,
//! but if they were wrong, the CRCs would not be in the right place. That does not protect the type
//! of compression, so batches are never compressed here.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::OpenError;

const MAGIC: &[u8] = b"RAFT-LOG-FILE-HEADER-9986AB3E47F320B394C8E84916EB0ED5";
const HEADER_LEN: usize = MAGIC.len() + 16;
const BATCH_HEADER_LEN: usize = 16;
const CRC_LEN: usize = 4;
const VERSION: u64 = 2;
const UNCOMPRESSED: u8 = 0;

/// The position of an incomplete write at the end of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TornTail {
    /// The file.
    pub(super) path: PathBuf,
    /// The end of the last complete batch.
    pub(super) offset: u64,
    /// The number of bytes after it that are not zero. Files are preallocated with zeros.
    pub(super) bytes: u64,
}

/// The result of checking the log's files.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Found {
    /// At most one for each of the engine's two queues.
    pub(super) torn: Vec<TornTail>,
    /// Files after others that never got a complete header. They are empty, because the header is
    /// written and synced before anything else. A full disk leaves such files: the engine tries to
    /// continue in a new file, and returns to the old one when that fails too. They must be removed
    /// before the engine opens the log, because it accepts an incomplete write only in the newest
    /// file.
    pub(super) hollow: Vec<PathBuf>,
}

/// Checks every file of the log in `dir`.
///
/// # Errors
///
/// The log is damaged before its end, or one of its files is missing.
pub(super) fn check(dir: &Path) -> Result<Found, OpenError> {
    let mut found = Found::default();
    for suffix in [".raftlog", ".rewrite"] {
        let mut files = files_of(dir, suffix)?;
        let numbers: Vec<u64> = files.keys().copied().collect();
        if let Some(pair) = numbers.windows(2).find(|pair| pair[0] + 1 != pair[1]) {
            let path = dir.join(format!("{:016}{suffix}", pair[0] + 1));
            let what = "the file is missing, but there are files before and after it";
            return Err(OpenError::damaged(path, what));
        }
        while files.len() > 1
            && let Some(newest) = files.last_entry()
            && is_hollow(&read(newest.get())?)
        {
            found.hollow.push(newest.remove());
        }
        let newest = files.keys().next_back().copied();
        for (number, path) in files {
            found.torn.extend(check_file(&path, number, Some(number) == newest)?);
        }
    }
    Ok(found)
}

fn read(path: &Path) -> Result<Vec<u8>, OpenError> {
    fs::read(path).map_err(|error| OpenError::io("read", path, error))
}

/// Whether a file ends before its header is complete.
fn is_hollow(content: &[u8]) -> bool {
    header(content).is_err()
        && (content.len() <= HEADER_LEN || content.iter().all(|byte| *byte == 0))
}

fn files_of(dir: &Path, suffix: &str) -> Result<BTreeMap<u64, PathBuf>, OpenError> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(dir).map_err(|error| OpenError::io("read", dir, error))? {
        let path = entry.map_err(|error| OpenError::io("read", dir, error))?.path();
        let number =
            path.file_name().and_then(|name| name.to_str()?.strip_suffix(suffix)?.parse().ok());
        if let Some(number) = number {
            files.insert(number, path);
        }
    }
    Ok(files)
}

fn check_file(path: &Path, number: u64, newest: bool) -> Result<Option<TornTail>, OpenError> {
    let content = read(path)?;
    let mut at = match header(&content) {
        Ok(()) => HEADER_LEN,
        // The header is written and synced before anything else.
        Err(_) if newest && is_hollow(&content) => 0,
        Err(what) => return Err(OpenError::damaged(path, what)),
    };
    while at > 0
        && let Some(len) = whole_batch(&content[at..], number)
    {
        at += len;
    }
    let rest = &content[at..];
    if rest.is_empty() {
        return Ok(None);
    }
    if !newest {
        let what = format!("there is no complete record at byte {at}, but there are newer files");
        return Err(OpenError::damaged(path, what));
    }
    if let Some(next) = next_whole_batch(rest, number) {
        let what = format!(
            "there is no complete record at byte {at}, but one follows at byte {}",
            at + next
        );
        return Err(OpenError::damaged(path, what));
    }
    let bytes = rest.iter().filter(|byte| **byte != 0).count() as u64;
    Ok(Some(TornTail { path: path.to_owned(), offset: at as u64, bytes }))
}

fn header(content: &[u8]) -> Result<(), String> {
    let Some(rest) = content.strip_prefix(MAGIC) else {
        return Err("it does not start like a log file".to_owned());
    };
    match (be_u64(rest), rest.get(8..).and_then(be_u64)) {
        (Some(VERSION), Some(0)) => Ok(()),
        (Some(version), alignment) => {
            Err(format!("it has version {version} and alignment {alignment:?}"))
        }
        (None, _) => Err("its header is incomplete".to_owned()),
    }
}

/// The length of the batch at the start of `bytes`, if it is complete and all its checksums match.
fn whole_batch(bytes: &[u8], file_number: u64) -> Option<usize> {
    let len_and_type = be_u64(bytes)?;
    let footer = usize::try_from(be_u64(bytes.get(8..)?)?).ok()?;
    let len = usize::try_from(len_and_type >> 8).ok()?;
    if len_and_type as u8 != UNCOMPRESSED || footer < BATCH_HEADER_LEN || footer >= len {
        return None;
    }
    let batch = bytes.get(..len)?;
    let entries = &batch[BATCH_HEADER_LEN..footer];
    let entries_fit = entries.is_empty() || crc_fits(entries, 0);
    (entries_fit && crc_fits(&batch[footer..], file_number as u32)).then_some(len)
}

fn crc_fits(bytes: &[u8], signature: u32) -> bool {
    match bytes.split_last_chunk::<CRC_LEN>() {
        Some((content, crc)) if !content.is_empty() => {
            crc32fast::hash(content) == u32::from_le_bytes(*crc) ^ signature
        }
        _ => false,
    }
}

/// The offset of the next complete batch after the start of `bytes`.
fn next_whole_batch(bytes: &[u8], file_number: u64) -> Option<usize> {
    // The upper bytes of a length are zero, and the lowest of the eight is the type of compression.
    // So most offsets are ruled out by checking one or two bytes.
    // Most of a file is the zeros at its end, and a header is never all zeros.
    const ZEROS: [u8; 4096] = [0; 4096];
    let empty = bytes.rchunks_exact(ZEROS.len()).take_while(|block| **block == ZEROS).count();
    (1..bytes.len().saturating_sub(BATCH_HEADER_LEN.max(empty * ZEROS.len())))
        .find(|at| bytes[*at] == 0 && whole_batch(&bytes[*at..], file_number).is_some())
}

fn be_u64(bytes: &[u8]) -> Option<u64> {
    bytes.first_chunk::<8>().map(|bytes| u64::from_be_bytes(*bytes))
}
