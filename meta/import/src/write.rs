//! Writes whole values with `RESTORE`, or large ones in pieces, through the proxies.

use crate::compare::{Wanted, compare, exist};
use crate::expiry::Subject;
use crate::lane::{Lane, PATIENCE, PAUSE};
use crate::large;
use crate::wire::Pipeline;
use crate::{ImportError, OnConflict, Result, Shared};
use codis_client::Value;
use codis_conventions::errors::ErrorClass;
use codis_conventions::server_errors::Condition;
use codis_replication::payload;
use codis_replication::rdb::{Flavour, Kind};
use std::sync::atomic::Ordering::Relaxed;
use tokio::time::{Instant, sleep};

/// The maximum size of a value that servers accept with `RESTORE` (`proto-max-bulk-len`).
pub(crate) const VALUE_BYTES_MAX: usize = 512 << 20;

/// A key with its value.
#[derive(Debug, Clone)]
pub(crate) struct Item {
    pub(crate) name: Vec<u8>,
    /// The payload for `RESTORE`; `None` for a key that was deleted.
    pub(crate) payload: Option<Vec<u8>>,
    /// The kind of server that it is from.
    pub(crate) from: Flavour,
    pub(crate) expires_at_ms: Option<u64>,
    /// `IDLETIME` or `FREQ`, with its number.
    pub(crate) usage: Option<(&'static [u8], u64)>,
}

/// What a key that the target has already may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Existing {
    /// The target's own.
    Conflict,
    /// An earlier copy.
    Outdated,
}

impl Item {
    /// From a reply to DUMP.
    pub(crate) fn dumped(name: Vec<u8>, dump: Option<Vec<u8>>, expires_at_ms: Option<u64>) -> Self {
        let opened = dump.as_deref().and_then(payload::open);
        let from = opened.map_or(Flavour::Redis, |(kind, _)| kind.flavour);
        // Use the version that the type needs, instead of the source's.
        let sealed = opened
            .filter(|(kind, _)| kind.is_known())
            .map(|(kind, value)| payload::seal(kind, value));
        Self { name, payload: sealed.or(dump), from, expires_at_ms, usage: None }
    }

    pub(crate) fn with_payload(&self, payload: Option<Vec<u8>>) -> Self {
        Self { name: self.name.clone(), payload, ..*self }
    }

    fn kind(&self) -> Option<Kind> {
        self.payload.as_deref().and_then(payload::open).map(|(kind, _)| kind)
    }

    /// Records that it is written, and when it expires. The times of its fields are unknown.
    pub(crate) fn note(&self, shared: &Shared, database: u64, kind: Option<Kind>) {
        shared.own.note_written(database, &self.name);
        if let Some(time) = self.expires_at_ms {
            shared.expiring.note(Subject::Key, &self.name, time);
        }
        if kind.is_some_and(|kind| kind.has_field_times() || !kind.is_known()) {
            shared.expiring.note(Subject::Fields, &self.name, 0);
        }
    }

    fn request(&self, into: &mut Pipeline, replace: bool) {
        let Some(payload) = &self.payload else {
            return into.add(&[b"UNLINK", &self.name]);
        };
        let expires = self.expires_at_ms.unwrap_or(0).to_string();
        let usage = self.usage.map(|(word, number)| (word, number.to_string()));
        let mut args: Vec<&[u8]> = vec![b"RESTORE", &self.name, expires.as_bytes(), payload];
        if replace {
            args.push(b"REPLACE");
        }
        if self.expires_at_ms.is_some() {
            args.push(b"ABSTTL");
        }
        if let Some((word, number)) = &usage {
            args.extend([word, number.as_bytes()]);
        }
        into.add(&args);
    }
}

/// How to react to an error.
#[derive(Debug, PartialEq, Eq)]
enum Fate {
    /// The key already exists.
    Conflict,
    /// The servers do not support this encoding of the value.
    Encoding,
    /// A retry may succeed later.
    Later,
    /// It will never succeed.
    Refused,
}

fn fate(error: &str) -> Fate {
    if error.starts_with("BUSYKEY") {
        Fate::Conflict
    } else if payload::is_unreadable(error) {
        Fate::Encoding
    } else if ErrorClass::of(error).is_some()
        || Condition::of(error).is_some_and(Condition::is_temporary)
    {
        Fate::Later
    } else {
        Fate::Refused
    }
}

/// The first of these replies that is an error which a retry may not get.
pub(crate) fn passing(replies: &[Value]) -> Option<&str> {
    replies.iter().find_map(|reply| match reply {
        Value::Error(error) if fate(error) == Fate::Later => Some(error.as_str()),
        _ => None,
    })
}

/// Writes items to a database of the target. Items that are refused for good are reported as
/// problems.
pub(crate) async fn write(
    lane: &mut Lane,
    shared: &Shared,
    database: u64,
    mut items: Vec<Item>,
    existing: Existing,
) -> Result<()> {
    items.iter().for_each(|item| item.note(shared, database, item.kind()));
    let is_large =
        |item: &mut Item| item.kind().is_some_and(|kind| large::is_large(kind, size(item)));
    for item in items.extract_if(.., is_large).collect::<Vec<_>>() {
        if !may_write(lane, shared, (database, &item.name), existing).await? {
            continue;
        }
        match large::write_item(lane, database, &item).await? {
            Some(written) => {
                let about = (kind_name(&item), size(&item) as u64);
                wrote_large(lane, shared, (database, &item.name), about, written).await?;
            }
            None => restore(lane, shared, database, vec![item], Existing::Outdated).await?,
        }
    }
    restore(lane, shared, database, items, existing).await
}

/// Writes keys that were read from a source, in place of their earlier copies.
pub(crate) async fn write_copies(
    lane: &mut Lane,
    shared: &Shared,
    database: u64,
    mut items: Vec<Item>,
) -> Result<()> {
    let is_own = |item: &mut Item| {
        shared.on_conflict != OnConflict::Replace && shared.own.has(database, &item.name)
    };
    // If the source has deleted its key already, the target keeps its own.
    let own = items.extract_if(.., is_own).filter(|item| item.payload.is_some()).collect();
    write(lane, shared, database, own, Existing::Conflict).await?;
    write(lane, shared, database, items, Existing::Outdated).await
}

/// Whether a key that is written in pieces may replace what the target has under its name.
pub(crate) async fn may_write(
    lane: &mut Lane,
    shared: &Shared,
    (database, key): (u64, &[u8]),
    existing: Existing,
) -> Result<bool> {
    let replaces = existing == Existing::Outdated || shared.on_conflict == OnConflict::Replace;
    if replaces || exist(lane, database, &[key]).await? == [false] {
        return Ok(true);
    }
    conflict(shared, database, key).map(|()| false)
}

/// Counts a key that was written in pieces, given its type and size. A part of one is removed.
pub(crate) async fn wrote_large(
    lane: &mut Lane,
    shared: &Shared,
    (database, key): (u64, &[u8]),
    (kind, bytes): (&str, u64),
    written: Result<(), large::KeyError>,
) -> Result<()> {
    let Err(why) = written else {
        shared.progress.keys.fetch_add(1, Relaxed);
        shared.progress.bytes.fetch_add(bytes, Relaxed);
        return Ok(());
    };
    let name = key.escape_ascii();
    shared.progress.trouble(format!(
        "{kind} '{name}' of database {database} was refused by the target: {why}"
    ));
    lane.call(database, &[b"UNLINK", key]).await.map(drop)
}

/// Writes each item with one command.
async fn restore(
    lane: &mut Lane,
    shared: &Shared,
    database: u64,
    mut items: Vec<Item>,
    existing: Existing,
) -> Result<()> {
    items.retain(|item| {
        let fits = size(item) <= VALUE_BYTES_MAX;
        if !fits {
            too_large(shared, database, kind_name(item), &item.name);
        }
        fits
    });
    let replaces = existing == Existing::Outdated || shared.on_conflict == OnConflict::Replace;
    let give_up = Instant::now() + PATIENCE;
    // Whether some of the items may have been written by an attempt whose answers were lost.
    let mut is_repeated = false;
    while !items.is_empty() {
        let capacity = items.iter().map(|item| item.name.len() + 100 + size(item)).sum();
        let mut requests = Pipeline { bytes: Vec::with_capacity(capacity), count: 0 };
        items.iter().for_each(|item| item.request(&mut requests, replaces));
        let (replies, mut why) = match lane.run(database, &requests).await? {
            Ok(replies) => (replies, String::new()),
            Err(lost) => (lost.answered, lost.why),
        };
        drop(requests);
        let mut is_lost = replies.len() < items.len();
        let mut again = items.split_off(replies.len());
        for (mut item, reply) in items.into_iter().zip(replies) {
            let Value::Error(error) = reply else {
                shared.progress.keys.fetch_add(1, Relaxed);
                shared.progress.bytes.fetch_add(size(&item) as u64, Relaxed);
                continue;
            };
            match fate(&error) {
                Fate::Later => {
                    is_lost |= ErrorClass::of(&error).is_some_and(ErrorClass::may_have_run);
                    why = error;
                    again.push(item);
                }
                Fate::Conflict if is_repeated && is_there(lane, database, &item).await? => {}
                Fate::Conflict => conflict(shared, database, &item.name)?,
                Fate::Encoding => match older(&item) {
                    Some(payload) => {
                        item.payload = Some(payload);
                        again.push(item);
                    }
                    None => refused(shared, database, &item, &error),
                },
                Fate::Refused => refused(shared, database, &item, &error),
            }
        }
        items = again;
        is_repeated |= is_lost;
        if !why.is_empty() && !items.is_empty() {
            if Instant::now() > give_up {
                return Err(ImportError::Target(why));
            } else if Instant::now() + PATIENCE > give_up + 10 * PAUSE {
                shared.progress.note(format!("waiting for the target: {why}"));
            }
            sleep(PAUSE).await;
        }
    }
    Ok(())
}

fn size(item: &Item) -> usize {
    item.payload.as_ref().map_or(0, Vec::len)
}

/// The same value in an encoding for older servers, or for the other kind of server.
fn older(item: &Item) -> Option<Vec<u8>> {
    let (kind, value) = payload::open(item.payload.as_ref()?)?;
    let (kind, value) = codis_replication::rewrite::older(item.from, kind, value)?;
    Some(payload::seal(kind, &value))
}

/// Whether the target has exactly this key.
async fn is_there(lane: &mut Lane, database: u64, item: &Item) -> Result<bool> {
    let wanted = Wanted::of(item);
    Ok(compare(lane, database, vec![wanted]).await?.is_empty())
}

/// Handles a key that the target has already, unless it is to be replaced.
pub(crate) fn conflict(shared: &Shared, database: u64, name: &[u8]) -> Result<()> {
    if shared.on_conflict == OnConflict::Stop {
        return Err(ImportError::Conflict { key: name.escape_ascii().to_string(), database });
    }
    shared.skip(database, name);
    Ok(())
}

fn kind_name(item: &Item) -> &'static str {
    item.kind().map_or("key", Kind::name)
}

/// Reports a value that servers do not accept.
pub(crate) fn too_large(shared: &Shared, database: u64, kind: &str, name: &[u8]) {
    shared.progress.trouble(format!(
        "{kind} '{}' of database {database} is larger than 512 MB, which servers do not accept",
        name.escape_ascii()
    ));
}

fn refused(shared: &Shared, database: u64, item: &Item, error: &str) {
    let kind = kind_name(item);
    let name = item.name.escape_ascii();
    let hint = match fate(error) {
        Fate::Encoding if kind == "module" => {
            ": its servers lack the module, or have an older version"
        }
        Fate::Encoding => ": its servers are older than the source, and do not support such values",
        _ => "",
    };
    shared.progress.trouble(format!(
        "{kind} '{name}' of database {database} was refused by the target{hint}: {error}"
    ));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::Server;
    use codis_testbed::Redis;

    #[tokio::test]
    async fn a_value_is_recognized_in_the_encoding_of_another_server() {
        let members: Vec<String> = (0..500).map(|i| format!("member:{i}")).collect();
        let servers = [Redis::start(), Redis::start()];
        let [mut source, mut target] = servers.each_ref().map(|server| {
            server.client().run(&format!("SADD set {}", members.join(" ")));
            Lane::new([Server::at(server.address())].into(), 0)
        });
        let dumped = source.call(0, &[b"DUMP", b"set"]).await.expect("it answers");
        let item = Item {
            name: b"set".to_vec(),
            payload: dumped.into_bytes(),
            from: Flavour::Redis,
            expires_at_ms: None,
            usage: None,
        };
        assert!(is_there(&mut target, 0, &item).await.expect("it answers"));
        target.call(0, &[b"SADD", b"set", b"other"]).await.expect("it answers");
        assert!(!is_there(&mut target, 0, &item).await.expect("it answers"));
        assert_eq!(target.call(0, &[b"DBSIZE"]).await.expect("it answers"), Value::Integer(1));
    }

    #[test]
    fn temporary_errors_are_distinguished_from_permanent_ones() {
        for (error, expected) in [
            ("BUSYKEY Target key name already exists.", Fate::Conflict),
            ("ERR DUMP payload version or checksum are wrong", Fate::Encoding),
            ("ERR Bad data format", Fate::Encoding),
            ("OOM command not allowed when used memory > 'maxmemory'.", Fate::Later),
            ("ERR backend 10.0.0.1:6379: connection lost", Fate::Later),
            ("NOPERM this user has no permissions", Fate::Refused),
        ] {
            assert_eq!(fate(error), expected, "{error}");
        }
    }

    #[test]
    fn a_restore_carries_the_metadata_that_the_source_reported_for_the_key() {
        let mut item = Item {
            name: b"k".to_vec(),
            payload: Some(b"v".to_vec()),
            from: Flavour::Redis,
            expires_at_ms: Some(99),
            usage: Some((b"FREQ", 5)),
        };
        let text = |item: &Item, replace| {
            let mut request = Pipeline::default();
            item.request(&mut request, replace);
            let words = String::from_utf8(request.bytes).expect("text");
            words
                .split("\r\n")
                .filter(|word| !word.starts_with(['*', '$']))
                .collect::<Vec<_>>()
                .join(" ")
        };
        assert_eq!(text(&item, true), "RESTORE k 99 v REPLACE ABSTTL FREQ 5 ");
        (item.expires_at_ms, item.usage) = (None, None);
        assert_eq!(text(&item, false), "RESTORE k 0 v ");
        item.payload = None;
        assert_eq!(text(&item, true), "UNLINK k ");
    }
}
