//! Counts the keys on a server that belong to slots of another group: copies in progress, and
//! leftovers of moves.
//!
//! The count is stored in the reserved key [`COPY_KEY`] of each database, so that proxies can
//! exclude these keys from DBSIZE. It expires unless it is renewed, so that a wrong count does not
//! outlive the leader that should have corrected it.
//!
//! Before the first copy arrives, a mark is added under [`MARK_KEY`]. A flush removes it, which
//! shows the migrator that copies are gone. Nothing writes the mark again: a count would come back
//! with the next copies. The key has no time to live, because a full server may evict keys that
//! have one. The mark names the slots, so that a restored state can [find](super::interrupted) the
//! copies.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use codis_conventions::reserved::{COPY_KEY, MARK_KEY};

use codis_client::{Request, request};

/// The field for keys that moves have left behind. Copies are counted under the number of their
/// source group.
const LEFT: &str = "left";

/// The field for [`MARK_KEY`], which is not a key of clients either: 1 while it exists.
const MARKS: &str = "marks";

/// How long a count stays without being renewed, and how often it is renewed.
const STAYS_MS: &str = "60000";
pub(super) const KEEP_EVERY: Duration = Duration::from_secs(15);

/// What a mark has before its slots. Marks without slots are 0.
pub(super) const SLOTS: &str = "slots ";

/// Removes what a client's script has written under the keys, unless they are hashes in which the
/// count is a number or is missing.
const CLEAR: &str = "\
for at, key in ipairs(KEYS) do
  local count = redis.pcall('HGET', key, ARGV[1])
  if type(count) == 'table'
    or at == 1 and count and not (#count < 16 and string.match(count, '^-?%d+$')) then
    redis.call('DEL', key)
  end
end";

/// Removes the count and the mark of a group.
const END: &str = "\
redis.call('HDEL', KEYS[1], ARGV[1])
redis.call('HDEL', KEYS[2], ARGV[1])
if redis.call('EXISTS', KEYS[2]) == 0 then redis.call('HDEL', KEYS[1], ARGV[2]) end";

/// Removes the counts and the marks of all groups that are not among the arguments.
const UNMARK: &str = "\
local stays = {}
for at = 2, #ARGV do stays[ARGV[at]] = true end
local marks = redis.call('HGETALL', KEYS[2])
for at = 1, #marks, 2 do
  if not stays[marks[at]] then
    redis.call('HDEL', KEYS[1], marks[at])
    redis.call('HDEL', KEYS[2], marks[at])
  end
end
if redis.call('EXISTS', KEYS[2]) == 0 then redis.call('HDEL', KEYS[1], ARGV[1]) end";

/// The changes of one field.
#[derive(Debug)]
pub(super) struct ForeignCounts {
    field: String,
    /// Set if the keys are copies, which need it.
    mark: Option<String>,
    databases: BTreeMap<u32, Count>,
}

#[derive(Debug, Default)]
struct Count {
    total: i64,
    /// The change that the server does not know yet.
    change: i64,
    told: Option<Duration>,
}

impl ForeignCounts {
    /// Counts the keys that moves have left behind.
    pub(super) fn left() -> Self {
        Self { field: LEFT.to_owned(), mark: None, databases: BTreeMap::new() }
    }

    /// Counts copies of keys of a group. There are no `slots` if placement rules change.
    pub(super) fn of_group(source: u32, slots: impl IntoIterator<Item = u32>) -> Self {
        let slots = codis_state::ranges(slots);
        let mark = if slots.is_empty() { "0".to_owned() } else { format!("{SLOTS}{slots}") };
        Self { field: source.to_string(), mark: Some(mark), databases: BTreeMap::new() }
    }

    /// Adds `keys` to the count of a database. With 0, the count exists from then on.
    pub(super) fn add(&mut self, database: u32, keys: i64) {
        let count = self.databases.entry(database).or_default();
        count.total += keys;
        count.change += keys;
    }

    /// Whether the server has the mark of a database, unless it was flushed.
    pub(super) fn has_marked(&self, database: u32) -> bool {
        self.databases.get(&database).is_some_and(|count| count.told.is_some())
    }

    /// These UNLINK requests, followed by the updates that subtract their keys. So the server's
    /// count falls together with its keys. A key that has expired meanwhile is gone too.
    pub(super) fn with_removals(
        &mut self,
        mut removals: Vec<(u32, Request)>,
        now: Duration,
    ) -> Vec<(u32, Request)> {
        for (database, unlink) in &removals {
            self.add(*database, 1 - unlink.len() as i64);
        }
        removals.extend(self.tell(now));
        removals
    }

    /// The databases that have a count, with the number of keys.
    pub(super) fn counts(&self) -> impl Iterator<Item = (u32, i64)> {
        self.databases.iter().map(|(database, count)| (*database, count.total))
    }

    /// The updates that the server needs now.
    pub(super) fn tell(&mut self, now: Duration) -> Vec<(u32, Request)> {
        let databases: Vec<u32> = self.databases.keys().copied().collect();
        let tell =
            |database| self.tell_of(database, now).into_iter().map(move |one| (database, one));
        databases.into_iter().flat_map(tell).collect()
    }

    /// The updates for one database.
    pub(super) fn tell_of(&mut self, database: u32, now: Duration) -> Vec<Request> {
        let mut requests = Vec::new();
        let Some(count) = self.databases.get_mut(&database) else { return requests };
        if let (Some(mark), None) = (&self.mark, count.told) {
            requests.push(request(&["EVAL", CLEAR, "2", COPY_KEY, MARK_KEY, &self.field]));
            requests.push(request(&["HSET", MARK_KEY, &self.field, mark]));
            requests.push(request(&["HSET", COPY_KEY, MARKS, "1"]));
        }
        let is_old = count.told.is_none_or(|told| now.saturating_sub(told) >= KEEP_EVERY);
        if count.change != 0 || is_old {
            let change = std::mem::take(&mut count.change).to_string();
            count.told = Some(now);
            requests.push(request(&["HINCRBY", COPY_KEY, &self.field, &change]));
            requests.push(request(&["PEXPIRE", COPY_KEY, STAYS_MS]));
        }
        requests
    }

    /// Requests the marks. The answer for a database that was flushed is nil.
    pub(super) fn ask_marks(&self) -> Vec<(u32, Request)> {
        let ask = request(&["HGET", MARK_KEY, &self.field]);
        let databases = self.databases.keys().filter(|_| self.mark.is_some());
        databases.map(|database| (*database, ask.clone())).collect()
    }

    /// Removes the counts and the marks.
    pub(super) fn end(&mut self) -> Vec<(u32, Request)> {
        let databases = Vec::from_iter(self.databases.keys().copied());
        databases.into_iter().map(|database| self.end_of(database)).collect()
    }

    /// The same in one database.
    pub(super) fn end_of(&mut self, database: u32) -> (u32, Request) {
        self.databases.remove(&database);
        let end = match self.mark {
            Some(_) => request(&["EVAL", END, "2", COPY_KEY, MARK_KEY, &self.field, MARKS]),
            None => request(&["HDEL", COPY_KEY, &self.field]),
        };
        (database, end)
    }
}

/// Removes the counts and the marks of abandoned copies: those from all groups but `sources`.
pub(super) fn unmark(databases: &[u32], sources: &BTreeSet<u32>) -> Vec<(u32, Request)> {
    let mut unmark = request(&["EVAL", UNMARK, "2", COPY_KEY, MARK_KEY, MARKS]);
    unmark.extend(sources.iter().map(|source| source.to_string().into_bytes()));
    databases.iter().map(|database| (*database, unmark.clone())).collect()
}

#[cfg(test)]
mod tests {
    use codis_testbed::{Redis, Value as Reply};

    use super::*;

    #[test]
    fn a_count_falls_in_the_batch_that_removes_its_keys() {
        let unlink = (3, request(&["UNLINK", "a", "b"]));
        let batch = ForeignCounts::left().with_removals(vec![unlink.clone()], Duration::ZERO);
        assert_eq!(batch[..2], [unlink, (3, request(&["HINCRBY", COPY_KEY, LEFT, "-2"]))]);
    }

    #[test]
    fn a_count_is_written_when_it_changes_and_kept_while_it_does_not() {
        let mut foreign_counts = ForeignCounts::left();
        foreign_counts.add(0, 0);
        let told = |foreign_counts: &mut ForeignCounts, seconds| {
            foreign_counts.tell(Duration::from_secs(seconds)).len()
        };
        assert_eq!(
            [
                told(&mut foreign_counts, 0),
                told(&mut foreign_counts, 1),
                told(&mut foreign_counts, 15)
            ],
            [2, 0, 2]
        );
        foreign_counts.add(0, 3);
        foreign_counts.add(0, -1);
        foreign_counts.add(5, 1);
        let requests = foreign_counts.tell(Duration::from_secs(16));
        assert_eq!(requests[0], (0, request(&["HINCRBY", COPY_KEY, "left", "2"])));
        assert_eq!(requests.len(), 4);
        assert_eq!(foreign_counts.counts().collect::<Vec<_>>(), [(0, 2), (5, 1)]);
        assert_eq!(foreign_counts.end().len(), 2);
        assert!(foreign_counts.ask_marks().is_empty());
    }

    #[test]
    fn a_mark_is_written_once_so_that_a_flush_is_noticed() {
        let mut foreign_counts = ForeignCounts::of_group(7, [1, 2, 3]);
        foreign_counts.add(3, 1);
        assert!(!foreign_counts.has_marked(3));
        let mark = (3, request(&["HSET", MARK_KEY, "7", "slots 1-3"]));
        assert_eq!(foreign_counts.tell(Duration::ZERO)[1], mark);
        assert!(foreign_counts.has_marked(3));
        foreign_counts.add(3, 1);
        for seconds in [1, 100] {
            assert!(!foreign_counts.tell(Duration::from_secs(seconds)).contains(&mark));
        }
        assert_eq!(foreign_counts.ask_marks(), [(3, request(&["HGET", MARK_KEY, "7"]))]);
        let end = request(&["EVAL", END, "2", COPY_KEY, MARK_KEY, "7", MARKS]);
        assert_eq!(foreign_counts.end(), [(3, end)]);
    }

    #[test]
    fn marks_of_abandoned_copies_are_removed_while_another_group_copies() {
        let server = Redis::start();
        let mut client = server.client();
        let mut run = |requests: Vec<(u32, Request)>| {
            for (_, request) in requests {
                let answer = client.call(&request);
                assert!(answer.error().is_none(), "{answer:?}");
            }
        };
        for source in [1, 2] {
            let mut foreign_counts = ForeignCounts::of_group(source, []);
            foreign_counts.add(0, 5);
            run(foreign_counts.tell(Duration::ZERO));
        }
        let fields = |key: &str| server.client().call(&["HKEYS", key]).sorted().items().to_vec();
        run(unmark(&[0], &[2].into()));
        assert_eq!(fields(MARK_KEY), [Reply::bulk("2")]);
        assert_eq!(fields(COPY_KEY), [Reply::bulk("2"), Reply::bulk(MARKS)]);
        run(unmark(&[0], &BTreeSet::new()));
        assert!(fields(MARK_KEY).is_empty() && fields(COPY_KEY).is_empty());
    }

    #[test]
    fn a_mark_has_no_time_to_live_so_that_a_full_server_does_not_evict_it() {
        let mut foreign_counts = ForeignCounts::of_group(7, [1, 2, 3]);
        foreign_counts.add(0, 1);
        let requests =
            [foreign_counts.tell(Duration::ZERO), foreign_counts.tell(Duration::from_secs(15))]
                .concat();
        let expire = requests.iter().filter(|(_, request)| request[0] == b"PEXPIRE");
        let keys: Vec<&[u8]> = expire.map(|(_, request)| &request[1][..]).collect();
        assert_eq!(keys, [COPY_KEY.as_bytes(); 2]);
        assert_ne!(foreign_counts.ask_marks()[0].1[1], COPY_KEY.as_bytes());
    }
}
