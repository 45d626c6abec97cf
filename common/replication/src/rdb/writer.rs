//! Writes an RDB file from the keys and values that readers have found in others.

use super::parts::{write_number, write_text};
use super::{Flavour, HEADER_BYTES, Key, SHARED_VERSION_MAX, VALKEY_VERSION_MIN};
use crc_fast::{CrcAlgorithm, Digest};
use std::io::{self, Seek, SeekFrom, Write};

/// The first version with idle times, which is that of Redis 5.0, and the first with functions.
const VERSION_MIN: u16 = 9;
const FUNCTIONS_VERSION: u16 = 10;

/// How much is written at once.
const BUFFER_BYTES: usize = 256 << 10;

/// Writes a file with the lowest version that has all of its types, so that old servers load it.
#[derive(Debug)]
pub struct RdbWriter<W> {
    file: W,
    buffer: Vec<u8>,
    /// The checksum and the length of what follows the header.
    checksum: Digest,
    len: u64,
    database: Option<u64>,
    /// The version that the file needs, for each flavour.
    versions: [u16; 2],
}

impl<W: Write + Seek> RdbWriter<W> {
    /// Begins an empty file.
    ///
    /// # Errors
    /// Those of the file, here and in all other methods.
    pub fn new(mut file: W) -> io::Result<Self> {
        file.write_all(&[0; HEADER_BYTES])?;
        let checksum = Digest::new(CrcAlgorithm::Crc64Redis);
        let versions = [VERSION_MIN; 2];
        Ok(Self { file, buffer: Vec::new(), checksum, len: 0, database: None, versions })
    }

    /// The size of the file so far, in bytes.
    pub fn size(&self) -> u64 {
        self.len + self.buffer.len() as u64
    }

    /// Begins a key. All of its value must follow.
    pub fn key(&mut self, key: &Key<'_>) -> io::Result<()> {
        let out = &mut self.buffer;
        if self.database.replace(key.database) != Some(key.database) {
            out.push(254);
            write_number(out, key.database);
        }
        if let Some(time) = key.expires_at_ms {
            out.push(252);
            out.extend_from_slice(&time.to_le_bytes());
        }
        if let Some(idle) = key.idle_s {
            out.push(248);
            write_number(out, idle);
        }
        out.extend(key.frequency.iter().flat_map(|frequency| [249, *frequency]));
        out.push(key.kind.code);
        write_text(out, key.name);
        let version = &mut self.versions[usize::from(key.kind.flavour == Flavour::Valkey)];
        *version = key.kind.payload_version().max(*version);
        match self.versions.iter().all(|version| *version > SHARED_VERSION_MAX) {
            true => Err(io::Error::other("no server loads the types of both Redis and Valkey")),
            false => Ok(()),
        }
    }

    /// Adds the next bytes of a value.
    pub fn value(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= BUFFER_BYTES { self.flush() } else { Ok(()) }
    }

    /// Adds a function library.
    pub fn function(&mut self, code: &[u8]) -> io::Result<()> {
        self.versions[0] = self.versions[0].max(FUNCTIONS_VERSION);
        self.buffer.push(245);
        write_text(&mut self.buffer, code);
        self.flush()
    }

    fn flush(&mut self) -> io::Result<()> {
        self.checksum.update(&self.buffer);
        self.len += self.buffer.len() as u64;
        self.file.write_all(&self.buffer)?;
        self.buffer.clear();
        Ok(())
    }

    /// Completes the file, and returns it, positioned at its end.
    pub fn finish(mut self) -> io::Result<W> {
        self.buffer.push(255);
        self.flush()?;
        let header = match self.versions[0].max(self.versions[1]) {
            version if version >= VALKEY_VERSION_MIN => format!("VALKEY{version:03}"),
            version => format!("REDIS{version:04}"),
        };
        let algorithm = CrcAlgorithm::Crc64Redis;
        let start = crc_fast::checksum(algorithm, header.as_bytes());
        let all = crc_fast::checksum_combine(algorithm, start, self.checksum.finalize(), self.len);
        self.file.write_all(&all.to_le_bytes())?;
        self.file.rewind()?;
        self.file.write_all(header.as_bytes())?;
        self.file.seek(SeekFrom::End(0))?;
        Ok(self.file)
    }
}
