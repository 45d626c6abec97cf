//! Writes and reads large keys in pieces, so that no server is blocked for long.

use crate::Result;
use crate::lane::Lane;
use crate::wire::{Pipeline, scanned};
use crate::write::Item;
use codis_client::Value;
use codis_replication::rewrite::SplitStream;
use codis_replication::value::{
    Collection, Decoder, Digest, Element, PIECE_BYTES, PIECE_ELEMENTS, expire_field,
};
use codis_replication::{Kind, payload};

/// Larger values are not written with one RESTORE. Servers load lists and streams much faster.
const WHOLE_BYTES_MAX: usize = 4 << 20;
const WHOLE_NODES_BYTES_MAX: usize = 32 << 20;
/// How many pieces are sent together.
const WINDOW_PIECES: usize = 16;

/// Whether a value of this size is too large for one command.
pub(crate) fn is_large(kind: Kind, bytes: usize) -> bool {
    bytes > WHOLE_BYTES_MAX
        && match kind.name() {
            "list" | "stream" => bytes > WHOLE_NODES_BYTES_MAX,
            _ => Decoder::new(kind).is_some(),
        }
}

/// Why a key cannot be written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyError {
    #[error(transparent)]
    Refused(#[from] codis_client::CallError),
    #[error(transparent)]
    Unreadable(#[from] codis_replication::value::ValueError),
    #[error("its value is damaged")]
    Damaged,
    #[error("it has {0} of its {1} elements there: a server has evicted or lost some")]
    Incomplete(u64, u64),
}

/// The result of a write. The inner error concerns only this key.
pub(crate) type Written = Result<Result<(), KeyError>>;

/// Writes one key while its value arrives. Whatever the target has under its name is replaced.
#[derive(Debug)]
pub(crate) struct Large {
    pub(crate) database: u64,
    pub(crate) item: Item,
    pub(crate) kind: Kind,
    /// The size of the value so far.
    pub(crate) bytes: u64,
    /// Changes the times of fields.
    field_time: fn(u64) -> u64,
    decoder: Decoder,
    /// How many elements have been written, and how many of them expire.
    written: u64,
    expiring: u64,
}

impl Large {
    /// `None` if values of this type cannot be written in pieces.
    pub(crate) fn new(
        database: u64,
        item: &Item,
        kind: Kind,
        field_time: fn(u64) -> u64,
    ) -> Option<Self> {
        let (decoder, item) = (Decoder::new(kind)?, item.with_payload(None));
        Some(Self { database, item, kind, bytes: 0, field_time, decoder, written: 0, expiring: 0 })
    }

    /// Adds the next bytes of the value.
    pub(crate) fn feed(&mut self, bytes: &[u8]) {
        self.bytes += bytes.len() as u64;
        self.decoder.feed(bytes);
    }

    /// Writes the elements that have arrived.
    pub(crate) async fn write(&mut self, lane: &mut Lane) -> Written {
        let (database, mut next) = (self.database, self.window());
        while let Ok(Some(window)) = next {
            // The next window is made while the server works.
            let replies;
            (replies, next) =
                tokio::join!(biased; lane.ask(database, &window), async { self.window() });
            if let Some(error) = first_error(replies?) {
                return Ok(Err(error));
            }
        }
        Ok(next.map(drop))
    }

    /// The next requests, which may run twice. `None` if no element is left.
    fn window(&mut self) -> Result<Option<Pipeline>, KeyError> {
        let (key, collection) = (&self.item.name, self.decoder.collection());
        let (mut window, before) = (Pipeline::default(), self.written);
        if before == 0 {
            window.add(&[b"UNLINK", key]);
        } else if collection == Collection::List {
            window.add(&[b"LTRIM", key, b"0", (before - 1).to_string().as_bytes()]);
        }
        for _ in 0..WINDOW_PIECES {
            let (mut piece, mut bytes) = (Vec::<Element>::new(), 0);
            while piece.len() < PIECE_ELEMENTS && bytes < PIECE_BYTES {
                let from = piece.len();
                if !self.decoder.read(&mut piece)? {
                    break;
                }
                bytes +=
                    piece[from..].iter().map(|it| it.name.len() + it.value.len()).sum::<usize>();
            }
            if piece.is_empty() {
                break;
            }
            self.written += piece.len() as u64;
            let expire = |it: &Element| {
                Some(expire_field(key, &it.name, (self.field_time)(it.expires_at_ms?)))
            };
            let times: Vec<_> = piece.iter().filter_map(expire).collect();
            self.expiring += times.len() as u64;
            let items = piece
                .into_iter()
                .flat_map(|it| [it.name, it.value].into_iter().take(collection.width()));
            window.add_request(&collection.add(key, items.collect()));
            times.iter().for_each(|time| window.add_request(time));
        }
        Ok((self.written > before).then_some(window))
    }

    /// Checks that the target has all elements, and gives the key its time to live.
    pub(crate) async fn finish(&mut self, lane: &mut Lane) -> Written {
        if !self.decoder.is_at_end() {
            return Ok(Err(KeyError::Damaged));
        }
        let count = self.decoder.collection().length_command().as_bytes();
        let length = lane.call(self.database, &[count, &self.item.name]).await?.integer();
        let length = length.unwrap_or(0).unsigned_abs();
        if !(self.written - self.expiring..=self.written).contains(&length) {
            return Ok(Err(KeyError::Incomplete(length, self.written)));
        }
        expire(lane, self.database, &self.item).await
    }
}

/// Writes a stream entry by entry. `None` if the target cannot rebuild it in this way.
pub(crate) async fn write_stream(
    lane: &mut Lane,
    database: u64,
    item: &Item,
) -> Result<Option<Result<(), KeyError>>> {
    let Some((frame, mut rest)) = item.payload.as_deref().and_then(SplitStream::of) else {
        return Ok(None);
    };
    let mut window = Pipeline::of(&[b"UNLINK", &item.name]);
    window.add(&[b"RESTORE", &item.name, b"0", &frame]);
    let mut entries = 0;
    while window.count > 0 {
        let mut replies = lane.ask(database, &window).await?;
        // A window that runs twice finds its entries.
        replies
            .retain(|it| !matches!(it, Value::Error(error) if error.contains("equal or smaller")));
        if first_error(replies).is_some() {
            return Ok(None);
        }
        window = Pipeline::default();
        while !rest.is_over() && window.bytes.len() < PIECE_BYTES {
            let Some(commands) = rest.next_commands(&item.name) else { return Ok(None) };
            entries += commands.iter().filter(|command| command[0] == b"XADD").count();
            commands.iter().for_each(|command| window.add_request(command));
        }
    }
    if lane.call(database, &[b"XLEN", &item.name]).await?.integer() != Some(entries as i64) {
        return Ok(None);
    }
    expire(lane, database, item).await.map(Some)
}

async fn expire(lane: &mut Lane, database: u64, item: &Item) -> Written {
    let Some(time) = item.expires_at_ms.map(|time| time.to_string()) else { return Ok(Ok(())) };
    let reply = lane.call(database, &[b"PEXPIREAT", &item.name, time.as_bytes()]).await?;
    Ok(first_error(vec![reply]).map_or(Ok(()), Err))
}

fn first_error(replies: Vec<Value>) -> Option<KeyError> {
    replies.into_iter().find_map(|reply| codis_client::good(reply).err()).map(KeyError::from)
}

/// Writes a value that is in memory. `None` if it is to be restored as a whole.
pub(crate) async fn write_item(
    lane: &mut Lane,
    database: u64,
    item: &Item,
) -> Result<Option<Result<(), KeyError>>> {
    let Some((kind, value)) = item.payload.as_deref().and_then(payload::open) else {
        return Ok(None);
    };
    let Some(mut large) = Large::new(database, item, kind, |time| time) else {
        return write_stream(lane, database, item).await;
    };
    for bytes in value.chunks(WHOLE_BYTES_MAX) {
        large.feed(bytes);
        if let Err(why) = large.write(lane).await? {
            return Ok(Some(Err(why)));
        }
    }
    large.finish(lane).await.map(Some)
}

/// Reads the elements of a key of the target, and passes each piece to `visit`. Returns `false` if
/// the key has another type.
pub(crate) async fn read(
    lane: &mut Lane,
    (database, key): (u64, &[u8]),
    collection: Collection,
    mut visit: impl FnMut(Vec<Element>),
) -> Result<bool> {
    let (command, count) = (collection.read_command().as_bytes(), PIECE_ELEMENTS.to_string());
    let (mut cursor, mut from, mut has_times) =
        (Some(b"0".to_vec()), 0, collection == Collection::Hash);
    while let Some(at) = cursor.take() {
        let reply = if collection == Collection::List {
            let [first, last] = [from, from + PIECE_ELEMENTS - 1].map(|it| it.to_string());
            lane.call(database, &[command, key, first.as_bytes(), last.as_bytes()]).await?
        } else {
            lane.call(database, &[command, key, &at, b"COUNT", count.as_bytes()]).await?
        };
        let items: Vec<Vec<u8>>;
        (cursor, items) = match reply {
            Value::Error(_) => return Ok(false),
            reply if collection == Collection::List => {
                let items: Vec<_> =
                    reply.into_list().into_iter().filter_map(Value::into_bytes).collect();
                ((!items.is_empty()).then_some(at), items)
            }
            reply => scanned(reply),
        };
        from += items.len();
        let mut items = items.into_iter();
        let element = || {
            let name = items.next()?;
            let value = if collection.width() == 2 { items.next()? } else { Vec::new() };
            Some(Element { name, value, expires_at_ms: None })
        };
        let mut piece: Vec<Element> = std::iter::from_fn(element).collect();
        if has_times && !piece.is_empty() {
            let count = piece.len().to_string();
            let mut ask: Vec<&[u8]> = vec![b"HPEXPIRETIME", key, b"FIELDS", count.as_bytes()];
            ask.extend(piece.iter().map(|element| &element.name[..]));
            let times = lane.call(database, &ask).await?.into_list();
            // Older servers do not know the command.
            has_times = !times.is_empty();
            for (element, time) in piece.iter_mut().zip(times) {
                // -2 is a field that has expired since the scan.
                let time = time.integer().filter(|time| *time != -1);
                element.expires_at_ms = time.map(|time| time.max(0).unsigned_abs());
            }
        }
        visit(piece);
    }
    Ok(true)
}

/// The digest of a key of the target. `None` if it has another type.
pub(crate) async fn digest(
    lane: &mut Lane,
    place: (u64, &[u8]),
    collection: Collection,
    horizon_ms: u64,
) -> Result<Option<Digest>> {
    let mut digest = Digest::of_empty(collection);
    let add = |piece: Vec<Element>| piece.iter().for_each(|it| digest.add(it, horizon_ms));
    Ok(read(lane, place, collection, add).await?.then_some(digest))
}
