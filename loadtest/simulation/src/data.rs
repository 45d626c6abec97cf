//! The keys and values of a model server.

use codis_replication::{Kind, payload};
use std::collections::{BTreeMap, BTreeSet};

/// The types of values in snapshots: a string, and a list. The model stores all other values as a
/// list with one element, their DUMP.
const TEXT: u8 = 0;
const LIST: u8 = 1;

/// A value of one of the types that the clients use.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Value {
    /// A string.
    Text(Vec<u8>),
    /// A list.
    List(Vec<Vec<u8>>),
    /// A set.
    Set(BTreeSet<Vec<u8>>),
    /// A hash.
    Hash(BTreeMap<Vec<u8>, Vec<u8>>),
    /// A stream.
    Stream(Stream),
}

/// The id of a stream entry: milliseconds, and a sequence number.
pub type EntryId = (u64, u64);

/// A stream without consumer groups. Its entries have one field.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stream {
    /// Each id with the field's value.
    pub entries: Vec<(EntryId, Vec<u8>)>,
    /// The last id that was used.
    pub last: EntryId,
}

/// Formats an id as servers do.
pub fn id_text((ms, number): EntryId) -> String {
    format!("{ms}-{number}")
}

/// Parses the output of [`id_text`].
pub fn read_id(text: &[u8]) -> Option<EntryId> {
    let (ms, number) = std::str::from_utf8(text).ok()?.split_once('-')?;
    Some((ms.parse().ok()?, number.parse().ok()?))
}

impl Stream {
    /// Adds an entry at the current time.
    pub fn add(&mut self, now_ms: u64, value: Vec<u8>) -> EntryId {
        let (ms, number) = self.last;
        self.last = if now_ms > ms { (now_ms, 0) } else { (ms, number + 1) };
        self.entries.push((self.last, value));
        self.last
    }

    /// The entries after this id.
    pub fn after(&self, id: EntryId) -> &[(EntryId, Vec<u8>)] {
        &self.entries[self.entries.partition_point(|(known, _)| *known <= id)..]
    }
}

impl Value {
    /// The type as returned by TYPE.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Text(_) => "string",
            Self::List(_) => "list",
            Self::Set(_) => "set",
            Self::Hash(_) => "hash",
            Self::Stream(_) => "stream",
        }
    }

    /// The approximate result of MEMORY USAGE.
    pub fn bytes(&self) -> usize {
        56 + match self {
            Self::Text(text) => text.len(),
            Self::List(items) => items.iter().map(|item| item.len() + 11).sum(),
            Self::Set(items) => items.iter().map(|item| item.len() + 11).sum(),
            Self::Hash(fields) => fields.iter().map(|(f, v)| f.len() + v.len() + 22).sum(),
            // Streams are never big. The migration of big ones in pieces is tested with real
            // servers.
            Self::Stream(_) => 100,
        }
    }

    /// The result of DUMP.
    pub fn dump(&self) -> Vec<u8> {
        let mut parts: Vec<&[u8]> = vec![self.kind().as_bytes()];
        let ids: Vec<String> = match self {
            Self::Stream(stream) => {
                let entries = stream.entries.iter().map(|(id, _)| *id);
                entries.chain([stream.last]).map(id_text).collect()
            }
            _ => Vec::new(),
        };
        match self {
            Self::Text(text) => parts.push(text),
            Self::List(items) => parts.extend(items.iter().map(Vec::as_slice)),
            Self::Set(items) => parts.extend(items.iter().map(Vec::as_slice)),
            Self::Hash(fields) => fields.iter().for_each(|(f, v)| parts.extend([&f[..], v])),
            Self::Stream(stream) => {
                let values = stream.entries.iter().map(|(_, value)| &value[..]).chain([&b""[..]]);
                ids.iter().zip(values).for_each(|(id, value)| parts.extend([id.as_bytes(), value]));
            }
        }
        super::reply::encode(&parts)
    }

    /// The value that RESTORE creates from it, or from a value of a snapshot.
    pub fn load(bytes: &[u8]) -> Option<Self> {
        if !bytes.starts_with(b"*") {
            let (kind, value) = payload::open(bytes)?;
            let mut text = Vec::new();
            if payload::text(kind, value, &mut text) {
                return Some(Self::Text(text));
            }
            let (_, value) = value.split_first()?;
            let is_text = payload::text(Kind { code: TEXT, ..kind }, value, &mut text);
            return Self::load(&text).filter(|_| is_text);
        }
        let (parts, _) = super::reply::parse_request(bytes).ok()??;
        let mut parts = parts.into_iter();
        Some(match parts.next()?.as_slice() {
            b"string" => Self::Text(parts.next()?),
            b"list" => Self::List(parts.collect()),
            b"set" => Self::Set(parts.collect()),
            b"stream" => {
                let parts: Vec<Vec<u8>> = parts.collect();
                let entry = |pair: &[Vec<u8>]| Some((read_id(&pair[0])?, pair[1].clone()));
                let mut entries = parts.chunks(2).map(entry).collect::<Option<Vec<_>>>()?;
                let (last, _) = entries.pop()?;
                Self::Stream(Stream { entries, last })
            }
            _ => {
                let parts: Vec<Vec<u8>> = parts.collect();
                Self::Hash(parts.chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect())
            }
        })
    }
}

/// A value with its expiry time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The value.
    pub value: Value,
    /// In milliseconds of virtual time.
    pub expires: Option<u64>,
}

/// A database's number and a key.
pub type DbKey = (u32, Vec<u8>);

/// All keys of all databases.
#[derive(Debug, Clone, Default)]
pub struct Data {
    keys: BTreeMap<DbKey, Entry>,
    /// The earliest expiry time, or an earlier time.
    next_end: u64,
    /// How often each key was changed, for WATCH.
    changes: BTreeMap<DbKey, u64>,
    /// The keys changed since the last call, for client-side caching.
    touched: Vec<DbKey>,
    /// The keys changed since the last call, for replicas.
    written: Vec<DbKey>,
    /// For a snapshot or a replica: the replication id and the offset that it has reached.
    pub history: Option<(String, usize)>,
}

/// Appends a string as in an RDB file.
fn put_text(text: &[u8], out: &mut Vec<u8>) {
    out.push(0x80);
    out.extend_from_slice(&(text.len() as u32).to_be_bytes());
    out.extend_from_slice(text);
}

impl Data {
    /// All keys as an RDB file without a checksum.
    pub fn snapshot(&self) -> Vec<u8> {
        let mut out = b"REDIS0011".to_vec();
        let mut current = None;
        for ((database, key), entry) in &self.keys {
            if current != Some(*database) {
                current = Some(*database);
                out.extend([0xfe, *database as u8]);
            }
            if let Some(at) = entry.expires {
                out.push(0xfc);
                out.extend(at.to_le_bytes());
            }
            match &entry.value {
                Value::Text(text) => {
                    out.push(TEXT);
                    put_text(key, &mut out);
                    put_text(text, &mut out);
                }
                value => {
                    out.push(LIST);
                    put_text(key, &mut out);
                    out.push(1);
                    put_text(&value.dump(), &mut out);
                }
            }
        }
        out.push(0xff);
        out.extend([0; 8]);
        out
    }

    /// The entry of a key.
    pub fn get(&self, place: &DbKey) -> Option<&Entry> {
        self.keys.get(place)
    }

    /// Creates or replaces a key.
    pub fn put(&mut self, place: DbKey, value: Value, expires: Option<u64>) {
        if let Some(at) = expires {
            self.next_end = if self.next_end == 0 { at } else { self.next_end.min(at) };
        }
        self.touch(&place);
        self.keys.insert(place, Entry { value, expires });
    }

    /// Removes a key, and returns its entry.
    pub fn remove(&mut self, place: &DbKey) -> Option<Entry> {
        let gone = self.keys.remove(place)?;
        self.touch(place);
        Some(gone)
    }

    fn touch(&mut self, place: &DbKey) {
        *self.changes.entry(place.clone()).or_default() += 1;
        self.touched.push(place.clone());
        self.written.push(place.clone());
    }

    /// Returns the keys changed since the last call, in order, for client-side caching.
    pub fn take_touched(&mut self) -> Vec<DbKey> {
        std::mem::take(&mut self.touched)
    }

    /// Returns the keys changed since the last call, for replicas.
    pub fn take_written(&mut self) -> Vec<DbKey> {
        std::mem::take(&mut self.written)
    }

    /// Sets or removes a key's expiry time.
    pub fn end_at(&mut self, place: &DbKey, expires: Option<u64>) -> bool {
        let Some(entry) = self.remove(place) else { return false };
        self.put(place.clone(), entry.value, expires);
        true
    }

    /// Removes expired keys.
    pub fn expire(&mut self, now_ms: u64) {
        if self.next_end == 0 || now_ms < self.next_end {
            return;
        }
        let ended = |entry: &Entry| entry.expires.is_some_and(|at| at <= now_ms);
        let gone: Vec<DbKey> =
            self.keys.iter().filter(|(_, e)| ended(e)).map(|(place, _)| place.clone()).collect();
        gone.iter().for_each(|place| drop(self.remove(place)));
        self.next_end = self.keys.values().filter_map(|entry| entry.expires).min().unwrap_or(0);
    }

    /// A number that changes whenever the key does.
    pub fn changes(&self, place: &DbKey) -> u64 {
        self.changes.get(place).copied().unwrap_or(0)
    }

    /// All keys.
    pub fn iter(&self) -> impl Iterator<Item = (&DbKey, &Entry)> {
        self.keys.iter()
    }

    /// The keys of one database.
    pub fn of_database(&self, database: u32) -> impl Iterator<Item = (&Vec<u8>, &Entry)> {
        let of = self.keys.range((database, Vec::new())..(database + 1, Vec::new()));
        of.map(|((_, key), entry)| (key, entry))
    }
}
