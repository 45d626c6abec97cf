//! The content of the files in a store: see docs/internals/backups.md.
//!
//! Fields are only added. A change that an older release must not ignore needs a new [`VERSION`].

use crate::layout::Layout;
use crate::names::{SegmentName, SeriesName};
use crate::{BackupError, Result, Series, Store};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, Write as _};

/// The version of the format.
pub const VERSION: u32 = 1;

/// The file that says whose backups a store has.
pub(crate) const OWNER_FILE: &str = "codis-backup.json";

/// A time can be restored if there is a mark at most this much earlier, in milliseconds.
pub(crate) const MARK_AGE_MS_MAX: u64 = 2000;

/// The fastest of the ordinary levels of zstd.
const LEVEL: i32 = 1;

/// Whose backups a store has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The version of the format.
    pub format: u32,
    /// The name of the product.
    pub product: String,
    /// The id of its metadata group, in hexadecimal digits.
    pub cluster: String,
}

impl Owner {
    pub(crate) fn new(product: &str, cluster: u64) -> Self {
        Self { format: VERSION, product: product.to_owned(), cluster: format!("{cluster:016x}") }
    }

    /// `None` if the store has no backups.
    pub(crate) async fn of(store: &Store) -> Result<Option<Self>> {
        let Some(bytes) = store.get(OWNER_FILE).await? else { return Ok(None) };
        parse(&bytes).map(Some).map_err(|what| store.damaged(OWNER_FILE, what))
    }

    /// Makes a store this product's, unless it is another's.
    pub(crate) async fn claim(&self, store: &Store) -> Result<()> {
        let mut found = Self::of(store).await?;
        if found.is_none() {
            store.make_folder("").await?;
            // They may be of another product, and retention would delete them.
            for name in Series::names(store).await? {
                if !Series::read(store, name).await?.ranges().is_empty() {
                    return Err(BackupError::Other(format!(
                        "{} has backups, but lacks the file {OWNER_FILE} that says whose they are: \
                         put it back, or choose another folder or prefix",
                        store.url("")
                    )));
                }
            }
            let text = serde_json::to_vec(self).map_err(|error| error.to_string())?;
            let created = store.create(OWNER_FILE, text).await;
            // Another product may have been faster.
            found = Self::of(store).await?;
            if found.is_none() {
                created?;
            }
        }
        match found {
            Some(found) if found.cluster == self.cluster => Ok(()),
            Some(Self { product, cluster, .. }) => Err(BackupError::Other(format!(
                "{} has the backups of another product, {product:?} with the id {cluster:?}: choose \
                 another folder or prefix",
                store.url("")
            ))),
            None => Err(store.damaged(OWNER_FILE, "has vanished")),
        }
    }
}

/// What is wrong with a file, as the end of a sentence about it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Damage {
    #[error("is damaged: {0}")]
    Json(#[from] serde_json::Error),
    #[error("is damaged: {0}")]
    Compression(#[from] io::Error),
    #[error("is damaged: it is cut off")]
    CutOff,
    #[error("is damaged: it lacks writes")]
    LacksWrites,
    #[error("has format {0}, which needs a newer release")]
    Newer(u32),
    #[error("has the content of {0:?}")]
    OtherFile(String),
}

/// Parses JSON that has the version of its format.
fn parse<T: serde::de::DeserializeOwned>(json: &[u8]) -> std::result::Result<T, Damage> {
    #[derive(Deserialize)]
    struct Versioned {
        format: u32,
    }
    match serde_json::from_slice::<Versioned>(json)?.format {
        VERSION => Ok(serde_json::from_slice(json)?),
        newer => Err(Damage::Newer(newer)),
    }
}

/// The first line of a segment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) format: u32,
    /// The name of its own file, so that no other can take its place.
    pub(crate) file: String,
    /// By group.
    pub(crate) tracks: BTreeMap<u32, Track>,
    pub(crate) marks: Vec<Mark>,
    /// The time of the last mark of the series so far; 0 if there is none.
    pub(crate) marked_ms: u64,
    /// When this process has made that mark, if it has.
    #[serde(skip)]
    pub(crate) marked_at: Option<tokio::time::Instant>,
}

/// The writes of one group, up to the end of a segment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Track {
    /// The number of the segment in which they begin.
    pub(crate) since: u64,
    /// The replication id, and the offset after the last of them.
    pub(crate) id: String,
    pub(crate) offset: u64,
    /// How many bytes this segment has. If they begin before the end of the previous segment's,
    /// a failover has lost the difference.
    pub(crate) len: u64,
    /// `None` until it is stored.
    pub(crate) snapshot: Option<Snapshot>,
    /// The flushes after the last mark, each with its offset.
    pub(crate) flushes: Vec<(u64, Flush)>,
}

/// An RDB file of one group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    /// Its name in the folder of the series.
    pub(crate) file: String,
    /// The size and the CRC-32 of the compressed file.
    pub(crate) bytes: u64,
    pub(crate) crc32: u32,
    pub(crate) keys: u64,
    /// The offset that it includes, and the database that the next write is for.
    pub(crate) offset: u64,
    pub(crate) database: u64,
    /// The layout by which copies of moves were left out, if there were any.
    pub(crate) sorted_by: Option<Layout>,
}

impl Snapshot {
    /// Whether it has all keys that its group serves in a layout.
    pub(crate) fn suits(&self, group: u32, layout: &Layout) -> bool {
        self.sorted_by.as_ref().is_none_or(|earlier| layout.gives_nothing_new(group, earlier))
    }
}

/// A moment that can be restored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    pub(crate) unix_ms: u64,
    /// The offset of each group that has slots.
    pub(crate) offsets: BTreeMap<u32, u64>,
    pub(crate) layout: Layout,
    /// The flushes since the previous mark.
    pub(crate) flushes: Vec<Flush>,
}

/// A FLUSHALL or FLUSHDB, or another event that may have destroyed data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flush {
    /// When it happened, in milliseconds since 1970.
    pub unix_ms: u64,
    /// Whether it was FLUSHALL.
    pub all: bool,
    /// The database of a FLUSHDB, if it is known.
    pub database: Option<u64>,
    /// If it was neither: the group whose master did not continue its history, as after a restart.
    #[serde(default)]
    pub restart_of: Option<u32>,
    /// The last moment of its series before it; 0 if there is none.
    pub before_ms: u64,
}

impl Flush {
    /// `None` if a master has restarted.
    #[must_use]
    pub fn command(&self) -> Option<&'static str> {
        self.restart_of.is_none().then_some(if self.all { "FLUSHALL" } else { "FLUSHDB" })
    }

    /// Whether both have destroyed the same data.
    #[must_use]
    pub fn is_like(&self, other: &Self) -> bool {
        (self.all, self.database, self.restart_of) == (other.all, other.database, other.restart_of)
    }
}

/// A file of the log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Segment {
    pub(crate) head: Head,
    /// The replication stream of each group of `head`, in the order of their numbers.
    pub(crate) writes: BTreeMap<u32, Vec<u8>>,
}

/// Compresses into memory, with a checksum.
pub(crate) fn compressor() -> io::Result<zstd::Encoder<'static, Vec<u8>>> {
    let mut encoder = zstd::Encoder::new(Vec::new(), LEVEL)?;
    encoder.include_checksum(true)?;
    Ok(encoder)
}

impl Segment {
    pub(crate) fn encode(&self) -> io::Result<Vec<u8>> {
        let mut out = compressor()?;
        out.write_all(&serde_json::to_vec(&self.head)?)?;
        out.write_all(b"\n")?;
        self.writes.values().try_for_each(|writes| out.write_all(writes))?;
        out.finish()
    }

    pub(crate) async fn read(
        store: &Store,
        series: &SeriesName,
        name: SegmentName,
    ) -> Result<Self> {
        let file = series.file(name);
        Self::decode(&Self::fetch(store, &file).await?, &file)
            .map_err(|it| store.damaged(&file, it))
    }

    pub(crate) async fn fetch(store: &Store, file: &str) -> Result<Vec<u8>> {
        store.get(file).await?.ok_or_else(|| store.damaged(file, "is missing"))
    }

    pub(crate) fn decode(compressed: &[u8], file: &str) -> std::result::Result<Self, Damage> {
        let bytes = zstd::decode_all(compressed)?;
        let end = bytes.iter().position(|byte| *byte == b'\n').ok_or(Damage::CutOff)?;
        let (head, mut rest): (Head, _) = (parse(&bytes[..end])?, &bytes[end + 1..]);
        if head.file != file {
            return Err(Damage::OtherFile(head.file));
        }
        let mut writes = BTreeMap::new();
        for (group, track) in &head.tracks {
            let len = usize::try_from(track.len).ok().filter(|_| track.len <= track.offset);
            let own = len.and_then(|len| rest.split_off(..len));
            writes.insert(*group, own.ok_or(Damage::LacksWrites)?.to_vec());
        }
        Ok(Self { head, writes })
    }
}
