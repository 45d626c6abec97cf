//! Reads a stored snapshot, and checks it.

use crate::format::Snapshot;
use crate::{Result, SeriesName, Store};
use codis_replication::{Event, RdbReader};
use futures_util::StreamExt as _;
use zstd::stream::raw::{Decoder, Operation as _};

/// How much is decompressed at once.
const PIECE_BYTES: usize = 1 << 20;

struct Unpacker {
    zstd: Decoder<'static>,
    input: Vec<u8>,
    /// How much of the input is used up.
    at: usize,
    plain: Vec<u8>,
}

impl Unpacker {
    /// Decompresses until `plain` is full or the input ends. Returns how much it has.
    fn step(&mut self) -> std::io::Result<usize> {
        let step = self.zstd.run_on_buffers(&self.input[self.at..], &mut self.plain)?;
        self.at += step.bytes_read;
        Ok(step.bytes_written)
    }
}

/// Passes on the events for more bytes of an RDB file. Returns why it is invalid, if it is.
pub(super) fn feed(
    reader: &mut RdbReader,
    bytes: &[u8],
    visit: &mut impl FnMut(Event<'_>) -> Result<()>,
) -> Result<Option<String>> {
    reader.feed(bytes);
    loop {
        match reader.next() {
            Ok(None | Some(Event::End)) => return Ok(None),
            Ok(Some(event)) => visit(event)?,
            Err(error) => return Ok(Some(error.to_string())),
        }
    }
}

/// Visits the content of a snapshot. It is valid only if this succeeds.
pub(super) async fn read(
    store: &Store,
    series: &SeriesName,
    snapshot: &Snapshot,
    mut visit: impl FnMut(Event<'_>) -> Result<()>,
) -> Result<()> {
    let file = series.file(&snapshot.file);
    let damaged = |why: &dyn std::fmt::Display| store.damaged(&file, format!("is damaged: {why}"));
    let mut pieces = store.read(&file).await?.ok_or_else(|| store.damaged(&file, "is missing"))?;
    let zstd = Decoder::new().map_err(|error| error.to_string())?;
    let plain = vec![0; PIECE_BYTES];
    let mut unpacker = Unpacker { zstd, input: Vec::new(), at: 0, plain };
    let (mut reader, mut plain, mut len) = (RdbReader::new(), vec![0; PIECE_BYTES], 0);
    let (mut crc, mut bytes, mut has_more) = (crc32fast::Hasher::new(), 0, true);
    while has_more {
        if unpacker.at == unpacker.input.len() && len < PIECE_BYTES {
            let piece = pieces.next().await.transpose()?;
            has_more = piece.is_some();
            (unpacker.input, unpacker.at) = (piece.unwrap_or_default(), 0);
            crc.update(&unpacker.input);
            bytes += unpacker.input.len() as u64;
        }
        // The next piece is decompressed while this one is read.
        let next = tokio::task::spawn_blocking(move || (unpacker.step(), unpacker));
        if let Some(why) = feed(&mut reader, &plain[..len], &mut visit)? {
            return Err(damaged(&why));
        }
        let unpacked;
        (unpacked, unpacker) = next.await.map_err(|error| error.to_string())?;
        len = unpacked.map_err(|error| damaged(&error))?;
        std::mem::swap(&mut plain, &mut unpacker.plain);
    }
    match (bytes, crc.finalize()) == (snapshot.bytes, snapshot.crc32) && reader.is_at_end() {
        true => Ok(()),
        false => Err(damaged(&"its size or its checksum has changed")),
    }
}
