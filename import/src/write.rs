//! Writes whole values with `RESTORE` through the proxies.

use crate::lane::{Lane, PATIENCE, PAUSE};
use crate::verify::{canonical, reads};
use crate::wire::{Reply, request};
use crate::{ImportError, OnConflict, Shared};
use codis_replication::payload;
use codis_replication::rdb::Flavour;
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

impl Item {
    fn request(&self, into: &mut Vec<u8>, replace: bool) {
        let Some(payload) = &self.payload else {
            return request(into, &[b"DEL", &self.name]);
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
        request(into, &args);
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
    const LATER: [&str; 12] = [
        "OOM ",
        "LOADING ",
        "MASTERDOWN ",
        "CLUSTERDOWN ",
        "TRYAGAIN ",
        "READONLY ",
        "MISCONF ",
        "NOREPLICAS ",
        "BUSY ",
        // The proxy's own errors: a server that is down, or a slot that is locked or offline.
        "ERR backend ",
        "ERR slot ",
        "ERR max number of clients",
    ];
    if error.starts_with("BUSYKEY") {
        Fate::Conflict
    } else if error.contains("DUMP payload version") || error.contains("Bad data format") {
        Fate::Encoding
    } else if LATER.iter().any(|beginning| error.starts_with(beginning)) {
        Fate::Later
    } else {
        Fate::Refused
    }
}

/// Whether a proxy cannot say if a refused write has run: it was not confirmed by replicas, or the
/// connection to its server was lost.
fn may_have_run(error: &str) -> bool {
    error.starts_with("NOREPLICAS The write is on the master") || error.contains("may have run")
}

/// The first of these replies that is an error which a retry may not get.
pub(crate) fn passing(replies: &[Reply]) -> Option<&str> {
    replies.iter().find_map(|reply| match reply {
        Reply::Error(error) if fate(error) == Fate::Later => Some(error.as_str()),
        _ => None,
    })
}

/// Writes items to a database of the target. Items that are refused for good are reported as
/// problems. `replace` means that the keys may exist from earlier writes of this import.
pub(crate) async fn write(
    lane: &mut Lane,
    shared: &Shared,
    database: u64,
    mut items: Vec<Item>,
    replace: bool,
) -> Result<(), ImportError> {
    items.retain(|item| {
        let fits = size(item) <= VALUE_BYTES_MAX;
        if !fits {
            too_large(shared, database, kind_name(item), &item.name);
        }
        fits
    });
    let replaces = replace || shared.on_conflict == OnConflict::Replace;
    let give_up = Instant::now() + PATIENCE;
    // Whether some of the items may have been written by an attempt whose answers were lost.
    let mut is_repeated = false;
    loop {
        let mut bytes =
            Vec::with_capacity(items.iter().map(|item| item.name.len() + 100 + size(item)).sum());
        items.iter().for_each(|item| item.request(&mut bytes, replaces));
        let (replies, mut why) = match lane.run(database, &bytes, items.len()).await? {
            Ok(replies) => (replies, String::new()),
            Err(lost) => (lost.answered, lost.why),
        };
        drop(bytes);
        let mut is_lost = replies.len() < items.len();
        let mut again = items.split_off(replies.len());
        for (mut item, reply) in items.into_iter().zip(replies) {
            let Reply::Error(error) = reply else {
                shared.progress.keys.fetch_add(1, Relaxed);
                shared.progress.bytes.fetch_add(size(&item) as u64, Relaxed);
                continue;
            };
            match fate(&error) {
                Fate::Later => {
                    is_lost |= may_have_run(&error);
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
        if again.is_empty() {
            return Ok(());
        }
        items = again;
        is_repeated |= is_lost;
        if !why.is_empty() {
            if Instant::now() > give_up {
                return Err(ImportError::Target(why));
            }
            sleep(PAUSE).await;
        }
    }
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

/// Whether the target has exactly this value. Its `DUMP` may still differ: servers encode values in
/// different ways, and each has its own order for the members of a large set.
async fn is_there(lane: &mut Lane, database: u64, item: &Item) -> Result<bool, ImportError> {
    let Some(ours) = &item.payload else { return Ok(false) };
    let dumped = lane.call(database, &[b"DUMP", &item.name]).await?.bytes();
    let theirs = dumped.as_deref().and_then(payload::open);
    if theirs.is_some() && theirs == payload::open(ours) {
        return Ok(true);
    }
    // The source may have changed its value since, so a copy in the target is compared. It expires
    // by itself if it cannot be deleted.
    let copy = [&b"codis-import:"[..], &item.name].concat();
    let mut bytes = Vec::new();
    request(&mut bytes, &[b"RESTORE", &copy, b"600000", ours, b"REPLACE"]);
    request(&mut bytes, &[b"TYPE", &copy]);
    let kind = lane.ask(database, &bytes, 2).await?.pop().and_then(Reply::bytes);
    let kind = kind.unwrap_or_default();
    bytes.clear();
    let mut count = 0;
    for read in [&item.name, &copy].into_iter().flat_map(|key| reads(&kind, key)) {
        request(&mut bytes, &read);
        count += 1;
    }
    let mut theirs = lane.ask(database, &bytes, count).await?;
    lane.call(database, &[b"DEL", &copy]).await?;
    let ours = theirs.split_off(count / 2);
    let mut both = theirs.into_iter().zip(ours);
    Ok(count > 0 && both.all(|(theirs, ours)| canonical(&kind, theirs) == canonical(&kind, ours)))
}

/// Handles a key that the target has already, unless it is to be replaced.
pub(crate) fn conflict(shared: &Shared, database: u64, name: &[u8]) -> Result<(), ImportError> {
    if shared.on_conflict == OnConflict::Stop {
        return Err(ImportError::Conflict { key: name.escape_ascii().to_string(), database });
    }
    shared.progress.skipped.fetch_add(1, Relaxed);
    shared.skip(database, name);
    Ok(())
}

fn kind_name(item: &Item) -> &'static str {
    item.payload.as_deref().and_then(payload::open).map_or("key", |(kind, _)| kind.name())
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
            payload: dumped.bytes(),
            from: Flavour::Redis,
            expires_at_ms: None,
            usage: None,
        };
        assert!(is_there(&mut target, 0, &item).await.expect("it answers"));
        target.call(0, &[b"SADD", b"set", b"other"]).await.expect("it answers");
        assert!(!is_there(&mut target, 0, &item).await.expect("it answers"));
        assert_eq!(target.call(0, &[b"DBSIZE"]).await.expect("it answers"), Reply::Integer(1));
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
            let mut bytes = Vec::new();
            item.request(&mut bytes, replace);
            let words = String::from_utf8(bytes).expect("text");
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
        assert_eq!(text(&item, true), "DEL k ");
    }
}
