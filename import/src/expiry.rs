//! Keeps the keys of an append-only file until its end, even if they have expired meanwhile. A
//! server that loads such a file does the same, because a later command may renew a key.
//!
//! Until then, the target gets a later time for each key, so that it still tracks which commands
//! change or remove the time. The real times are kept in memory. Keys that expire only after the
//! import has ended need none of this.

use crate::lane::Lane;
use crate::wire::request;
use crate::{ImportError, Shared};
use codis_replication::Command;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// When all keys expire until the end: in the year 3237, in milliseconds since 1970.
const LATE_MS: u64 = 40_000_000_000_000;
/// A key with more time left than this still has that time.
const LONG_MS: i64 = 20_000_000_000_000;
/// No import of a file takes longer than this.
const IMPORT_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// Commands that delete or replace a whole hash.
const REPLACING: [&str; 5] = ["DEL", "UNLINK", "RENAME", "RENAMENX", "RESTORE"];
/// How many keys are sent in one pipeline.
const BATCH_KEYS: usize = 1000;

/// The real expiry times of keys that may expire during the import.
#[derive(Debug)]
pub(crate) struct Expiries {
    /// The keys of each database of the source.
    held: BTreeMap<u64, HashMap<Vec<u8>, u64>>,
    /// When the import has certainly ended.
    end_ms: u64,
    /// The fields of hashes that the target has deleted because their times are past. Fields have
    /// no later time until the end.
    deleted: HashMap<(u64, Vec<u8>), HashSet<Vec<u8>>>,
}

impl Default for Expiries {
    fn default() -> Self {
        let end = SystemTime::now() + IMPORT_MAX;
        let end = end.duration_since(UNIX_EPOCH).unwrap_or_default();
        let end_ms = end.as_millis() as u64;
        Self { held: BTreeMap::new(), end_ms, deleted: HashMap::new() }
    }
}

impl Expiries {
    /// Records when a key expires, and returns the time for the target.
    pub(crate) fn hold(&mut self, database: u64, key: &[u8], expires_at_ms: u64) -> u64 {
        let held = self.held.entry(database).or_default();
        // The target may refuse to change the later time, so a key that is held stays so.
        if expires_at_ms > self.end_ms && !held.contains_key(key) {
            return expires_at_ms;
        }
        held.insert(key.to_vec(), expires_at_ms);
        LATE_MS
    }

    /// Whether a command only changes fields that the target has deleted already, because their
    /// times are past.
    pub(crate) fn lacks_field(&mut self, database: u64, command: &Command<'_>) -> bool {
        let sets_times = command.is("HPEXPIREAT") && command.len() > 5;
        if self.deleted.is_empty() && !sets_times {
            return false;
        }
        let key = (database, command.arg(1).to_vec());
        if sets_times {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
            let time = std::str::from_utf8(command.arg(2)).ok().and_then(|time| time.parse().ok());
            if time.is_some_and(|time: u128| time <= now) {
                // A condition, such as NX, may come before FIELDS.
                let first = if command.arg(3).eq_ignore_ascii_case(b"FIELDS") { 5 } else { 6 };
                let fields: Vec<Vec<u8>> = command.args().skip(first).map(<[u8]>::to_vec).collect();
                let known = self.deleted.entry(key).or_default();
                let is_repeated = fields.iter().all(|field| known.contains(field));
                known.extend(fields);
                return is_repeated;
            }
        } else if REPLACING.iter().any(|name| command.is(name)) {
            command.args().skip(1).for_each(|key| _ = self.deleted.remove(&(database, key.into())));
        } else if let Some(fields) = self.deleted.get_mut(&key) {
            if command.is("HINCRBY") && command.len() == 4 {
                return fields.contains(command.arg(2));
            }
            // HSET and HDEL. A value that is removed by mistake lets a counter go on from 0.
            command.args().skip(2).for_each(|field| _ = fields.remove(field));
        }
        false
    }

    /// The command with the time for the target, if it sets one.
    pub(crate) fn hold_command(&mut self, database: u64, command: &Command<'_>) -> Option<Vec<u8>> {
        if command.len() == 3 && (command.is("RENAME") || command.is("RENAMENX")) {
            let held = self.held.entry(database).or_default();
            if let Some(time) = held.remove(command.arg(1)) {
                held.insert(command.arg(2).to_vec(), time);
            }
            return None;
        }
        let at = position(command).filter(|at| *at < command.len())?;
        let time: u64 = std::str::from_utf8(command.arg(at)).ok()?.parse().ok()?;
        if time == 0 {
            return None;
        }
        let time = self.hold(database, command.arg(1), time).to_string();
        let mut args: Vec<&[u8]> = command.args().collect();
        args[at] = time.as_bytes();
        if command.is("PEXPIREAT") {
            // A condition, such as GT, was met on the server. Here it would compare other times.
            args.truncate(3);
        }
        let mut bytes = Vec::new();
        request(&mut bytes, &args);
        Some(bytes)
    }

    /// Gives the keys their real expiry times. Those that have expired are deleted by that.
    pub(crate) async fn release(self, lane: &mut Lane, shared: &Shared) -> Result<(), ImportError> {
        for (database, held) in self.held {
            let database = shared.scope.database(database);
            let mut held = held.into_iter();
            while held.len() > 0 {
                let keys: Vec<(Vec<u8>, u64)> = held.by_ref().take(BATCH_KEYS).collect();
                let mut bytes = Vec::new();
                keys.iter().for_each(|(key, _)| request(&mut bytes, &[b"PTTL", key]));
                let left = lane.ask(database, &bytes, keys.len()).await?;
                bytes.clear();
                let mut count = 0;
                for ((key, time), left) in keys.iter().zip(left) {
                    if left.integer().is_some_and(|left| left > LONG_MS) {
                        request(&mut bytes, &[b"PEXPIREAT", key, time.to_string().as_bytes()]);
                        count += 1;
                    }
                }
                for reply in lane.ask(database, &bytes, count).await? {
                    reply.good().map_err(|error| ImportError::Target(error.to_string()))?;
                }
            }
        }
        Ok(())
    }
}

/// The position of the argument that says when a key expires. Servers write a point in time to
/// their files, whatever the client has sent.
fn position(command: &Command<'_>) -> Option<usize> {
    let find =
        |word: &[u8]| (3..command.len()).find(|i| command.arg(*i).eq_ignore_ascii_case(word));
    if command.is("PEXPIREAT") {
        Some(2)
    } else if command.is("SET") {
        find(b"PXAT").map(|i| i + 1)
    } else if command.is("RESTORE") {
        find(b"ABSTTL").map(|_| 2)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_replication::CommandStream;

    #[test]
    fn keys_of_a_file_expire_only_after_its_end() {
        let mut expiries = Expiries::default();
        let mut hold = |line: &str| {
            let mut bytes = Vec::new();
            request(&mut bytes, &line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
            let mut stream = CommandStream::new(0);
            stream.feed(&bytes);
            let command = stream.next().expect("sound").expect("whole");
            expiries.hold_command(3, &command).map(|bytes| {
                let text = String::from_utf8(bytes).expect("text");
                let words = text.split("\r\n").filter(|word| !word.starts_with(['*', '$']));
                words.collect::<Vec<_>>().join(" ").trim_end().to_owned()
            })
        };
        let late = LATE_MS.to_string();
        assert_eq!(hold("PEXPIREAT a 5 GT"), Some(format!("PEXPIREAT a {late}")));
        assert_eq!(hold("PEXPIREAT a 7"), Some(format!("PEXPIREAT a {late}")));
        assert_eq!(hold("SET b v PXAT 8"), Some(format!("SET b v PXAT {late}")));
        assert_eq!(hold("RESTORE c 9 v ABSTTL"), Some(format!("RESTORE c {late} v ABSTTL")));
        for line in ["SET d v", "RESTORE d 0 v ABSTTL", "PEXPIREAT d -1", "RENAME b e"] {
            assert_eq!(hold(line), None, "{line}");
        }
        let held = [("a", 7), ("c", 9), ("e", 8)].map(|(key, time)| (key.into(), time));
        assert_eq!(expiries.held[&3], HashMap::<Vec<u8>, u64>::from(held));
    }

    #[test]
    fn an_increment_of_a_field_that_the_target_has_deleted_is_noticed() {
        let mut expiries = Expiries::default();
        let mut lacks = |line: &str| {
            let mut bytes = Vec::new();
            request(&mut bytes, &line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
            let mut stream = CommandStream::new(0);
            stream.feed(&bytes);
            let command = stream.next().expect("sound").expect("whole");
            expiries.lacks_field(3, &command)
        };
        for (line, expected) in [
            ("HINCRBY h f 5", false),
            ("HPEXPIREAT h 5 FIELDS 1 f", false),
            ("HINCRBY h g 1", false),
            ("HINCRBY h f 1", true),
            ("HSET h f 7", false),
            ("HINCRBY h f 1", false),
            ("HPEXPIREAT h 5 FIELDS 1 f", false),
            ("DEL h", false),
            ("HINCRBY h f 1", false),
            ("HPEXPIREAT h 5 NX FIELDS 1 f", false),
            ("HINCRBY h 1 1", false),
            ("HINCRBY h f 1", true),
        ] {
            assert_eq!(lacks(line), expected, "{line}");
        }
    }

    #[test]
    fn a_key_that_expires_long_after_the_import_is_not_held() {
        let mut expiries = Expiries::default();
        let far = expiries.end_ms + 1;
        assert_eq!(expiries.hold(0, b"a", far), far);
        assert!(expiries.held[&0].is_empty());
        // A later command gives it less time, and another one more.
        for time in [far - 1, far] {
            assert_eq!(expiries.hold(0, b"a", time), LATE_MS);
            assert_eq!(expiries.held[&0][&b"a"[..]], time);
        }
    }
}
