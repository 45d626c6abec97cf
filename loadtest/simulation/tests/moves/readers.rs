//! Streams: clients that add entries, and one reader per stream, which waits for new entries using
//! XREAD with BLOCK.
//!
//! A reader starts at the stream's end, and continues after the last entry that it got. At the end
//! of the run, it must have received all entries since its start, each once and in order, wherever
//! the stream has moved. The proxy asks the server for the position of the end. The reader's start
//! is therefore the position in the request to the first server.

use crate::clients::{Asked, Question, Wait};
use crate::server::Near;
use crate::world::World;
use codis_simulation::data::{DbKey, EntryId, Stream, Value, id_text, read_id};
use codis_simulation::reply::{Reply, request};
use std::collections::BTreeMap;

/// The longest timeout of a read, in milliseconds.
const WAIT_MS_MAX: u64 = 400;

/// A client that reads one stream.
pub(crate) struct Reader {
    place: DbKey,
    /// The entry after which it started, once that is known.
    start: Option<EntryId>,
    given: Vec<(EntryId, Vec<u8>)>,
    /// The first server that has received its current request.
    seen_at: Option<usize>,
    /// Its current request was sent after the last entry had been added.
    last_look: bool,
    pub(crate) over: bool,
}

/// The outcome of an attempt to add an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It may have been added.
    Unknown,
    Refused,
    Is(EntryId),
}

/// All entries that clients tried to add, by stream and value.
pub(crate) type Added = BTreeMap<(DbKey, Vec<u8>), Fate>;

impl Reader {
    pub(crate) fn new(place: DbKey) -> Self {
        Self { place, start: None, given: Vec::new(), seen_at: None, last_look: false, over: false }
    }

    /// The entry after which it continues.
    fn from(&self) -> Option<EntryId> {
        self.given.last().map(|(id, _)| *id).or(self.start)
    }
}

/// The entries in a reply to XREAD for one stream, in either protocol.
fn entries(reply: &Reply) -> Option<Vec<(EntryId, Vec<u8>)>> {
    let of_stream = match reply {
        Reply::Map(of_stream) => of_stream,
        Reply::Array(streams) => match &streams[..] {
            [Reply::Array(of_stream)] => of_stream,
            _ => return None,
        },
        _ => return None,
    };
    let [Reply::Bulk(_), Reply::Array(entries)] = &of_stream[..] else { return None };
    let entry = |entry: &Reply| {
        let Reply::Array(parts) = entry else { return None };
        let [Reply::Bulk(id), Reply::Array(fields)] = &parts[..] else { return None };
        let [Reply::Bulk(_), Reply::Bulk(value)] = &fields[..] else { return None };
        Some((read_id(id)?, value.clone()))
    };
    entries.iter().map(entry).collect()
}

impl World {
    /// XADD.
    pub(crate) fn ask_add(&mut self, client: usize, place: DbKey) {
        let value = self.next_value(client);
        self.added.insert((place.clone(), value.clone()), Fate::Unknown);
        let words: [&[u8]; 5] = [b"XADD", &place.1, b"*", b"f", &value];
        self.ask(client, &request(&words), Question::Added(place, value), Vec::new());
    }

    pub(crate) fn take_added(&mut self, client: usize, place: DbKey, value: Vec<u8>, reply: Reply) {
        let fate = match &reply {
            Reply::Error(words) if words.contains("may have run") => Some(Fate::Unknown),
            Reply::Error(_) => Some(Fate::Refused),
            Reply::Bulk(id) => read_id(id).map(Fate::Is),
            _ => None,
        };
        match fate {
            Some(fate) => drop(self.added.insert((place, value), fate)),
            None => self.fail(format!("client {client} was answered {reply:?} to XADD")),
        }
    }

    /// Sends the next XREAD of a reader.
    pub(crate) fn read_on(&mut self, client: usize) {
        let adds = |client: &crate::clients::Client| client.reader.is_none() && !client.is_done();
        let last_look = self.healed && !self.clients.iter().any(adds);
        let timeout_ms = match self.rng.u8(..3) {
            0 => 0,
            _ => self.rng.u64(1..WAIT_MS_MAX),
        };
        let Some(reader) = &mut self.clients[client].reader else { return };
        reader.seen_at = None;
        reader.last_look = last_look;
        let from = reader.from().map_or("$".into(), id_text);
        let (timeout, key) = (timeout_ms.to_string(), reader.place.1.clone());
        let words: [&[u8]; 6] =
            [b"XREAD", b"BLOCK", timeout.as_bytes(), b"STREAMS", &key, from.as_bytes()];
        let wait = Wait { timeout_us: 1_000 * timeout_ms, released: false };
        self.ask(client, &request(&words), Question::Read(wait), Vec::new());
    }

    /// Records an XREAD that a server received. Returns whether another server had already received
    /// the same request of a client.
    pub(crate) fn note_read(
        &mut self,
        server: usize,
        wire: usize,
        place: &DbKey,
        id: EntryId,
    ) -> bool {
        let wire = &self.wires[wire];
        if wire.over || !matches!(wire.near, Near::Backend { .. }) {
            // The request is from a session that has ended.
            return false;
        }
        let mut clients = self.clients.iter_mut();
        let reader = clients.find_map(|client| {
            let waits = client.asks().any(|what| matches!(what, Question::Read(_)));
            client.reader.as_mut().filter(|reader| waits && reader.place == *place)
        });
        let Some(reader) = reader else { return false };
        reader.start.get_or_insert(id);
        *reader.seen_at.get_or_insert(server) != server
    }

    pub(crate) fn take_read(&mut self, client: usize, wait: Wait, asked: &Asked, reply: Reply) {
        self.check_patience(client, wait, asked, &reply);
        let Some(reader) = &mut self.clients[client].reader else { return };
        match &reply {
            Reply::Error(_) => {}
            Reply::Nil => reader.over = reader.last_look,
            reply => {
                let Some(entries) = entries(reply) else {
                    return self.fail(format!("client {client} was sent {reply:?} for XREAD"));
                };
                reader.given.extend(entries);
            }
        }
    }

    /// Checks that each reader has received the right entries, and that all acknowledged entries
    /// exist.
    pub(crate) fn check_streams(&self) -> Result<(), String> {
        for client in &self.clients {
            if let Some(reader) = &client.reader {
                self.check_reader(reader)?;
            }
        }
        for ((place, value), fate) in &self.added {
            let entries = self.stream(place).entries;
            let there: Vec<EntryId> =
                entries.iter().filter(|(_, is)| is == value).map(|(id, _)| *id).collect();
            let fits = match fate {
                Fate::Unknown => there.len() <= 1,
                Fate::Refused => there.is_empty(),
                Fate::Is(id) => there == [*id],
            };
            if !fits {
                let (key, value) = (place.1.escape_ascii(), value.escape_ascii());
                return Err(format!("{value} of {key} should be {fate:?} and is {there:?}"));
            }
        }
        Ok(())
    }

    fn stream(&self, place: &DbKey) -> Stream {
        let owner = self.owner(place);
        match self.servers[owner as usize - 1].data.get(place).map(|entry| &entry.value) {
            Some(Value::Stream(stream)) => stream.clone(),
            _ => Stream::default(),
        }
    }

    fn check_reader(&self, reader: &Reader) -> Result<(), String> {
        let Reader { place, start, given, .. } = reader;
        let stream = self.stream(place);
        let since = stream.after(start.unwrap_or(stream.last));
        // An entry whose request was abandoned may still be added after the last read.
        let is_late = |(_, value): &(EntryId, Vec<u8>)| {
            self.added.get(&(place.clone(), value.clone())) == Some(&Fate::Unknown)
        };
        match since.strip_prefix(&given[..]) {
            Some(rest) if rest.iter().all(is_late) => Ok(()),
            _ => {
                let ids = |entries: &[(EntryId, Vec<u8>)]| {
                    entries.iter().map(|(id, _)| id_text(*id)).collect::<Vec<_>>().join(" ")
                };
                Err(format!(
                    "the reader of {} was given {}, and not {}",
                    place.1.escape_ascii(),
                    ids(given),
                    ids(since)
                ))
            }
        }
    }
}
