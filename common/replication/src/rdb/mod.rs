//! Reads RDB files: a server's snapshots on disk, and what a master sends to a replica first.
//!
//! [`RdbReader`] takes bytes in pieces of any size and returns [`Event`]s. It does not decode
//! values. It passes on their bytes as they arrive, so that memory is limited whatever their size.
//! [`crate::payload`] converts them for `RESTORE`.
//!
//! - `text` reads numbers and strings.
//! - `kind` describes the structure of each type of value.
//! - `walk` uses that to find the end of a value.
//! - `templates` turns hashes that refer to a template into ordinary ones.
//! - `copy` makes a copy of a file without some of its keys, and `writer` makes a new file.

mod copy;
mod error;
mod kind;
pub(crate) mod parts;
pub(crate) mod templates;
pub(crate) mod text;
mod walk;
mod writer;

#[cfg(test)]
mod tests;

pub use error::RdbError;
pub use kind::{
    Flavour, Kind, ModuleName, Release, SHARED_VERSION_MAX, VALKEY_VERSION_MIN, Vendor, reads,
};
pub use writer::RdbWriter;

use copy::Copied;
use crc_fast::{CrcAlgorithm, Digest};
use parts::{Parts, SHORT};
use std::ops::Range;
use templates::Templates;
use walk::Step::{Bytes, Each, Module, Number, Text};
use walk::{Step, Walk};

/// `REDIS0011` or `VALKEY080`.
const HEADER_BYTES: usize = 9;
/// Files have a checksum at the end from this version on.
const CHECKSUM_VERSION: u16 = 5;
/// A buffer larger than this is released once it is empty.
const IDLE_BUFFER_BYTES_MAX: usize = 1 << 20;

/// What was expected at a position with other data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Damage(pub(crate) &'static str);

/// A key, without its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key<'a> {
    /// The database.
    pub database: u64,
    /// The key itself.
    pub name: &'a [u8],
    /// The type of its value.
    pub kind: Kind,
    /// The module that the type belongs to.
    pub module: Option<ModuleName>,
    /// When it expires, in milliseconds since 1970; at least 1.
    pub expires_at_ms: Option<u64>,
    /// How long it has not been used, in seconds, if the server evicts by that.
    pub idle_s: Option<u64>,
    /// How often it is used, if the server evicts by that (`OBJECT FREQ`).
    pub frequency: Option<u8>,
    /// Whether modules have extra data for this key, which is not returned.
    pub has_metadata: bool,
    /// Whether the key is exempt from eviction (Redis 8.12).
    pub is_pinned: bool,
}

/// The events of a file, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event<'a> {
    /// A fact about the file or its server, such as `redis-ver`.
    Aux {
        /// Its name.
        name: &'a [u8],
        /// Its value.
        value: &'a [u8],
    },
    /// The number of keys in the next database, and how many of them expire.
    Size {
        /// All keys.
        keys: u64,
        /// Keys with a time to live.
        expiring: u64,
    },
    /// The code of a function library, as `FUNCTION LOAD` accepts it.
    Function(&'a [u8]),
    /// A module's data that belongs to no key. It is skipped.
    ModuleData(ModuleName),
    /// A key. Its value follows in one or more [`Event::Value`].
    Key(Key<'a>),
    /// The next bytes of a value.
    Value {
        /// The bytes. They are never empty, except possibly in the last part.
        bytes: &'a [u8],
        /// Whether the value ends here.
        last: bool,
    },
    /// The end of the file. Any data after it is not part of it: see [`RdbReader::take_rest`].
    End,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Header,
    Record,
    Value,
    /// A value that was converted, and is in `text`.
    Converted,
    /// A record that is ignored.
    Skip,
    Checksum,
    End,
}

/// An event whose bytes have not been borrowed yet.
enum Found {
    Nothing,
    Aux,
    Size(u64, u64),
    Function,
    ModuleData(ModuleName),
    Key(Kind, Option<ModuleName>),
    Value(Range<usize>, bool),
    Converted,
    End,
}

/// The attributes of a key, which come before it.
#[derive(Debug, Default, Clone, Copy, PartialEq)]
struct Attributes {
    expires_at_ms: Option<u64>,
    idle_s: Option<u64>,
    frequency: Option<u8>,
    has_metadata: bool,
    is_pinned: bool,
}

impl Attributes {
    fn expire_at(&mut self, at_ms: i64) {
        // 0 in a payload would mean that it never expires.
        self.expires_at_ms = Some(u64::try_from(at_ms).unwrap_or(0).max(1));
    }
}

/// Parses an RDB file. Feed it data, then take events until there are none.
#[derive(Debug, Clone)]
pub struct RdbReader {
    buffer: Vec<u8>,
    /// How much of the buffer has been read.
    at: usize,
    /// How much of it the checksum covers.
    summed: usize,
    /// The position of the buffer's start in the file.
    position: u64,
    checksum: Digest,
    state: State,
    flavour: Flavour,
    version: u16,
    walk: Walk,
    database: u64,
    attributes: Attributes,
    name: Vec<u8>,
    text: Vec<u8>,
    templates: Templates,
    /// The release that wrote the file, if it says so.
    release: Option<String>,
    /// Whether `name` is that of a key.
    has_key: bool,
    copy: Option<Box<Copied>>,
}

impl Default for RdbReader {
    fn default() -> Self {
        Self::new()
    }
}

impl RdbReader {
    /// Creates a reader for the start of a file.
    #[must_use]
    pub fn new() -> Self {
        Self {
            buffer: Vec::new(),
            at: 0,
            summed: 0,
            position: 0,
            checksum: Digest::new(CrcAlgorithm::Crc64Redis),
            state: State::Header,
            flavour: Flavour::Redis,
            version: 0,
            walk: Walk::default(),
            database: 0,
            attributes: Attributes::default(),
            name: Vec::new(),
            text: Vec::new(),
            templates: Templates::default(),
            release: None,
            has_key: false,
            copy: None,
        }
    }

    /// The file's version; 0 before its first nine bytes have been read.
    #[must_use]
    pub fn version(&self) -> u16 {
        self.version
    }

    /// The variant of its format.
    #[must_use]
    pub fn flavour(&self) -> Flavour {
        self.flavour
    }

    /// How many bytes of the file have been read.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.position + self.at as u64
    }

    /// Whether the end of the file was reached.
    #[must_use]
    pub fn is_at_end(&self) -> bool {
        self.state == State::End
    }

    /// Adds more data of the file. Take all events before you add more, or the buffer grows.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.sum();
        self.buffer.drain(..self.at);
        self.position += self.at as u64;
        self.at = 0;
        self.summed = 0;
        if self.buffer.is_empty()
            && self.buffer.capacity() > IDLE_BUFFER_BYTES_MAX.max(2 * bytes.len())
        {
            self.buffer = Vec::new();
        }
        self.buffer.extend_from_slice(bytes);
    }

    /// Takes the data after the end of the file. For a replica, these are the end mark and the
    /// first commands.
    #[must_use]
    pub fn take_rest(&mut self) -> Vec<u8> {
        let rest = self.buffer.split_off(self.at);
        self.summed = self.summed.min(self.at);
        rest
    }

    /// The next event, or `None` if more data is needed. At the end, every call returns
    /// [`Event::End`].
    ///
    /// # Errors
    ///
    /// The file is damaged, or newer than this crate. Every further call returns the same error.
    #[expect(
        clippy::should_implement_trait,
        reason = "an event borrows from the reader, as no iterator's item may"
    )]
    pub fn next(&mut self) -> Result<Option<Event<'_>>, RdbError> {
        let found = loop {
            let (from, state) = (self.at, self.state);
            let found = self.find()?;
            if self.copy.is_some() {
                self.copy_step(from, state, found.as_ref());
            }
            match found {
                Some(Found::Nothing) => {}
                Some(found) => break found,
                None => return Ok(None),
            }
        };
        Ok(Some(match found {
            Found::Nothing | Found::End => Event::End,
            Found::Aux => Event::Aux { name: &self.name, value: &self.text },
            Found::Size(keys, expiring) => Event::Size { keys, expiring },
            Found::Function => Event::Function(&self.text),
            Found::ModuleData(module) => Event::ModuleData(module),
            Found::Value(range, last) => Event::Value { bytes: &self.buffer[range], last },
            Found::Converted => Event::Value { bytes: &self.text, last: true },
            Found::Key(kind, module) => {
                let Attributes { expires_at_ms, idle_s, frequency, has_metadata, is_pinned } =
                    std::mem::take(&mut self.attributes);
                let (database, name) = (self.database, &self.name[..]);
                Event::Key(Key {
                    database,
                    name,
                    kind,
                    module,
                    expires_at_ms,
                    idle_s,
                    frequency,
                    has_metadata,
                    is_pinned,
                })
            }
        }))
    }

    /// Advances by one record, or one piece of a value. `None` means that more data is needed.
    fn find(&mut self) -> Result<Option<Found>, RdbError> {
        match self.state {
            State::Value | State::Skip => {
                let from = self.at;
                let walked = self.walk.walk(&self.buffer, &mut self.at);
                let last = walked.map_err(|damage| self.damaged(damage))?;
                let in_value = self.state == State::Value;
                if last {
                    self.state = State::Record;
                }
                Ok(match in_value {
                    true if self.at > from || last => Some(Found::Value(from..self.at, last)),
                    false if last => Some(Found::Nothing),
                    _ => None,
                })
            }
            State::Record => {
                let Some(&code) = self.buffer.get(self.at) else {
                    return Ok(None);
                };
                match self.record(code) {
                    Ok(found) => found.map(Some),
                    Err(SHORT) => Ok(None),
                    Err(damage) => Err(self.damaged(damage)),
                }
            }
            State::Converted => {
                self.state = State::Record;
                Ok(Some(Found::Converted))
            }
            State::Header => self.header(),
            State::Checksum => self.verify(),
            State::End => Ok(Some(Found::End)),
        }
    }

    fn header(&mut self) -> Result<Option<Found>, RdbError> {
        let Some(header) = self.buffer.get(..HEADER_BYTES) else {
            return Ok(None);
        };
        let wrong = || RdbError::Header(header.escape_ascii().to_string());
        let (flavour, digits) = match header {
            [b'R', b'E', b'D', b'I', b'S', digits @ ..] => (Flavour::Redis, digits),
            [b'V', b'A', b'L', b'K', b'E', b'Y', digits @ ..] => (Flavour::Valkey, digits),
            _ => return Err(wrong()),
        };
        let version = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok());
        self.version = version.ok_or_else(wrong)?;
        self.flavour = flavour;
        self.at = HEADER_BYTES;
        self.state = State::Record;
        Ok(Some(Found::Nothing))
    }

    /// Parses a record with this code. The outer error means that it is incomplete or damaged, the
    /// inner one that it is unknown.
    fn record(&mut self, code: u8) -> Result<Result<Found, RdbError>, Damage> {
        let mut parts = Parts::new(&self.buffer[self.at + 1..]);
        let mut found = Found::Nothing;
        // What follows the parts that are read here.
        let mut skipped: &'static [Step] = &[];
        match code {
            255 if self.version >= CHECKSUM_VERSION => self.state = State::Checksum,
            255 => self.state = State::End,
            254 => self.database = parts.number()?,
            253 => self.attributes.expire_at(i64::from(i32::from_le_bytes(parts.word()?)) * 1000),
            252 => self.attributes.expire_at(i64::from_le_bytes(parts.word()?)),
            251 => found = Found::Size(parts.number()?, parts.number()?),
            250 => {
                parts.text_into(&mut self.name)?;
                parts.text_into(&mut self.text)?;
                self.has_key = false;
                let version = self.text.escape_ascii();
                match &self.name[..] {
                    b"valkey-ver" => self.release = Some(format!("Valkey {version}")),
                    b"redis-ver" => _ = self.release.get_or_insert(format!("Redis {version}")),
                    _ => {}
                }
                found = Found::Aux;
            }
            249 => self.attributes.frequency = Some(parts.take(1)?[0]),
            248 => self.attributes.idle_s = Some(parts.number()?),
            247 => {
                found = Found::ModuleData(ModuleName::from_id(parts.number()?));
                skipped = &[Number, Number, Module];
            }
            245 => {
                parts.text_into(&mut self.text)?;
                found = Found::Function;
            }
            244 => skipped = &[Number, Number, Number],
            // The slots that a cluster node was importing when the file was made.
            243 if self.flavour == Flavour::Valkey => skipped = &[Text, Each(&[Number, Number])],
            243 => {
                self.attributes.has_metadata = true;
                skipped = &[Each(&[Bytes(4), Module])];
            }
            242 if self.flavour == Flavour::Redis => self.templates.add(&mut parts)?,
            241 if self.flavour == Flavour::Redis => self.attributes.is_pinned = true,
            // Types count upwards, and other records downwards.
            128..=246 => {
                let place = match self.has_key {
                    true => format!("after key '{}'", self.name.escape_ascii()),
                    false => "before the first key".to_owned(),
                };
                return Ok(Err(RdbError::Record { place, code, release: self.release() }));
            }
            _ => return self.key(code),
        }
        self.at += 1 + parts.at;
        if !skipped.is_empty() {
            self.walk.begin(skipped);
            self.state = State::Skip;
        }
        Ok(Ok(found))
    }

    fn release(&self) -> String {
        let version = format!("RDB version {}", self.version);
        self.release.as_ref().map_or(version.clone(), |release| format!("{release} ({version})"))
    }

    fn key(&mut self, code: u8) -> Result<Result<Found, RdbError>, Damage> {
        let body = &self.buffer[self.at + 1..];
        let len = text::text(body, &mut self.name)?;
        let kind = Kind { code, flavour: self.flavour };
        self.has_key = true;
        if kind.has_template() {
            let mut parts = Parts::new(&body[len..]);
            self.text = self.templates.expand(code, &mut parts)?;
            self.at += 1 + len + parts.at;
            self.state = State::Converted;
            return Ok(Ok(Found::Key(Kind { code: 4, ..kind }, None)));
        }
        // Before version 17, type 33 was another one in some builds.
        let Some(steps) = kind.steps().filter(|_| code < 33 || self.version >= 17) else {
            let key = self.name.escape_ascii().to_string();
            return Ok(Err(RdbError::Kind { key, code, release: self.release() }));
        };
        let module = match code {
            7 => Some(ModuleName::from_id(text::number(&body[len..])?.0)),
            _ => None,
        };
        self.at += 1 + len;
        self.walk.begin(steps);
        self.state = State::Value;
        Ok(Ok(Found::Key(kind, module)))
    }

    fn verify(&mut self) -> Result<Option<Found>, RdbError> {
        let Some(expected) = self.buffer[self.at..].first_chunk() else {
            return Ok(None);
        };
        let expected = u64::from_le_bytes(*expected);
        self.sum();
        let got = self.checksum.finalize();
        // A server writes 0 if checksums are disabled.
        if expected != 0 && expected != got {
            return Err(RdbError::Checksum { expected, got });
        }
        self.at += 8;
        self.summed = self.at;
        self.state = State::End;
        Ok(Some(Found::End))
    }

    /// Updates the checksum with the data that was read. This is fast only for large pieces.
    fn sum(&mut self) {
        if self.state != State::End && self.summed < self.at {
            self.checksum.update(&self.buffer[self.summed..self.at]);
        }
        self.summed = self.at;
    }

    #[cold]
    fn damaged(&self, Damage(expected): Damage) -> RdbError {
        RdbError::Damaged { at: self.position(), expected }
    }
}
