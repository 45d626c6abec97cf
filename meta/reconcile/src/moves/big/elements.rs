//! Hashes, sets and sorted sets, whose elements have names.
//!
//! They are copied like the keys of a server: a scan reads them piece by piece, and elements that
//! are written to are read again.

use std::collections::BTreeSet;

use codis_replication::Command;
use codis_replication::value::{Collection, expire_field};

use super::chunk::Chunk;
use super::{Noted, strings, word};
use codis_client::{Request, Value, request};

/// How many elements are read again at a time.
const AGAIN: usize = 200;

/// Removes all elements before a given one, or after it.
const CUT: &str = "\
redis.call('ZADD', KEYS[1], ARGV[2], ARGV[3])
if ARGV[1] == 'first' then
  local rank = redis.call('ZRANK', KEYS[1], ARGV[3])
  if rank > 0 then redis.call('ZREMRANGEBYRANK', KEYS[1], 0, rank - 1) end
else
  local rank = redis.call('ZREVRANK', KEYS[1], ARGV[3])
  if rank > 0 then redis.call('ZREMRANGEBYRANK', KEYS[1], -rank, -1) end
end
return 1";

/// The type of the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Hash,
    Set,
    Zset,
}

impl Kind {
    fn collection(self) -> Collection {
        match self {
            Self::Hash => Collection::Hash,
            Self::Set => Collection::Set,
            Self::Zset => Collection::Zset,
        }
    }
}

/// The last request.
#[derive(Debug, Default)]
enum Asked {
    #[default]
    Nothing,
    Piece,
    /// The ends that may have been popped, and elements that were written to.
    Again {
        popped: [bool; 2],
        again: Vec<Vec<u8>>,
    },
}

/// See the module documentation.
#[derive(Debug)]
pub(super) struct Elements {
    kind: Kind,
    /// The cursor of the scan; `None` when it is over.
    cursor: Option<Vec<u8>>,
    written: BTreeSet<Vec<u8>>,
    /// See [`super::Mirror::put_aside`].
    expired: BTreeSet<Vec<u8>>,
    /// The previous request was for the scan.
    walked: bool,
    /// The lowest or the highest elements may have been removed.
    popped: [bool; 2],
    /// Commands that are repeated on the target, each with its offset. An element that was read
    /// before a command ran must not be written after it.
    repeated: Vec<(u64, Request)>,
    chunk: Chunk,
    asked: Asked,
    /// Fields of the hash can have a time to live.
    field_ttl: bool,
}

impl Elements {
    pub(super) fn new(kind: Kind, field_ttl: bool) -> Self {
        Self {
            kind,
            cursor: Some(b"0".to_vec()),
            written: BTreeSet::new(),
            expired: BTreeSet::new(),
            walked: false,
            popped: [false; 2],
            repeated: Vec::new(),
            chunk: Chunk::new(super::ELEMENTS_MAX),
            asked: Asked::Nothing,
            field_ttl: field_ttl && kind == Kind::Hash,
        }
    }

    pub(super) fn is_equal(&self) -> bool {
        self.cursor.is_none()
            && self.written.is_empty()
            && self.popped == [false; 2]
            && self.repeated.is_empty()
    }

    pub(super) fn is_nearly_equal(&self) -> bool {
        self.cursor.is_none() && self.written.len() <= AGAIN
    }

    pub(super) fn note(&mut self, command: &Command<'_>) -> Noted {
        let Some(places) = self.places(command) else { return Noted::Lost };
        // An element whose name was skipped cannot be read again.
        if !places.iter().all(|place| command.is_kept(*place)) {
            return Noted::Lost;
        }
        self.written.extend(places.into_iter().map(|place| command.arg(place).to_vec()));
        Noted::Kept
    }

    pub(super) fn put_aside(&mut self, command: &Command<'_>) -> bool {
        let is_expiry = command.is("HDEL") && command.is_whole();
        self.expired.extend(command.args().skip(2).filter(|_| is_expiry).map(<[u8]>::to_vec));
        is_expiry
    }

    pub(super) fn follow_expiry(&mut self) {
        self.written.append(&mut self.expired);
    }

    /// The positions of a command's elements. `None` for a command that cannot be followed.
    fn places(&mut self, command: &Command<'_>) -> Option<Vec<usize>> {
        let len = command.len();
        let every = |first: usize, step: usize| Some((first..len).step_by(step).collect());
        match (self.kind, &*word(command)) {
            (Kind::Hash, "HSET" | "HMSET" | "HSETNX") => every(2, 2),
            (Kind::Hash, "HDEL") => every(2, 1),
            (Kind::Hash, "HINCRBY" | "HINCRBYFLOAT") => Some(vec![2]),
            // The fields come after FIELDS and their count. HSETEX has values between them.
            (Kind::Hash, name) if name.starts_with('H') => {
                let fields =
                    (2..len).find(|at| command.arg(*at).eq_ignore_ascii_case(b"FIELDS"))?;
                every(fields + 2, if name == "HSETEX" { 2 } else { 1 })
            }
            (Kind::Set, "SADD" | "SREM") => every(2, 1),
            (Kind::Set, "SMOVE") if len == 4 => Some(vec![3]),
            (Kind::Zset, "ZREM") => every(2, 1),
            (Kind::Zset, "ZINCRBY") if len == 4 => Some(vec![3]),
            (Kind::Zset, "ZADD") => {
                let is_option = |at: &usize| {
                    ["NX", "XX", "GT", "LT", "CH", "INCR"]
                        .iter()
                        .any(|option| command.arg(*at).eq_ignore_ascii_case(option.as_bytes()))
                };
                let scores = 2 + (2..len).take_while(is_option).count();
                every(scores + 1, 2)
            }
            (Kind::Zset, name @ ("ZPOPMIN" | "ZPOPMAX")) => {
                self.popped[usize::from(name == "ZPOPMAX")] = true;
                Some(Vec::new())
            }
            (Kind::Zset, "ZREMRANGEBYSCORE" | "ZREMRANGEBYLEX") if command.is_whole() => {
                let repeated = command.args().map(<[u8]>::to_vec).collect();
                self.repeated.push((command.offset, repeated));
                Some(Vec::new())
            }
            _ => None,
        }
    }

    /// The requests for the next piece.
    pub(super) fn ask(&mut self, key: &[u8]) -> Vec<Request> {
        let name = |name: &str| vec![name.as_bytes().to_vec(), key.to_vec()];
        // However often clients write, the scan goes on every other time, so that it ends.
        let is_turn = !self.walked && self.written.len() <= AGAIN;
        let is_calm = self.written.is_empty() && self.popped == [false; 2];
        self.walked = self.cursor.is_some() && (is_turn || is_calm);
        if self.walked
            && let Some(cursor) = &self.cursor
        {
            self.asked = Asked::Piece;
            let mut scan = name(self.kind.collection().read_command());
            scan.extend([cursor.clone(), b"COUNT".to_vec(), self.chunk.text().into_bytes()]);
            return vec![scan];
        }
        // One of these has not been written to lately, unless there are no others.
        let more = self.written.len() + AGAIN;
        let popped = std::mem::take(&mut self.popped);
        let ends =
            [("0".to_owned(), more.to_string()), (format!("-{}", more + 1), "-1".to_owned())];
        let mut asks = Vec::new();
        for ((from, to), _) in ends.iter().zip(popped).filter(|(_, popped)| *popped) {
            let mut range = name("ZRANGE");
            range.extend(request(&[from.as_str(), to.as_str(), "WITHSCORES"]));
            asks.push(range);
        }
        let mut again = Vec::new();
        while again.len() < AGAIN
            && let Some(element) = self.written.pop_first()
        {
            again.push(element);
        }
        let of = |element: &Vec<u8>| {
            let mut ask = name(match self.kind {
                Kind::Hash => "HGET",
                Kind::Set => "SISMEMBER",
                Kind::Zset => "ZSCORE",
            });
            ask.push(element.clone());
            ask
        };
        asks.extend(again.iter().map(of));
        if self.field_ttl && !again.is_empty() {
            asks.push(field_times(key, &again));
        }
        self.asked = Asked::Again { popped, again };
        asks
    }

    /// The writes for the target that follow from the answers, as of `offset`. `None` if the key
    /// has been replaced.
    pub(super) fn answer(
        &mut self,
        key: &[u8],
        offset: u64,
        answers: Vec<Value>,
    ) -> Option<Vec<Request>> {
        let ran = self.repeated.extract_if(.., |(at, _)| *at <= offset);
        let mut writes: Vec<Request> = ran.map(|(_, command)| command).collect();
        match std::mem::take(&mut self.asked) {
            Asked::Nothing => {}
            Asked::Again { popped, again } => {
                let mut answers = answers.into_iter();
                let ends = ["first", "last"].into_iter().zip(popped);
                for (end, _) in ends.filter(|(_, popped)| *popped) {
                    writes.push(self.cut(key, end, &again, answers.next()?)?);
                }
                writes.extend(self.written_again(key, again, answers.collect())?);
            }
            Asked::Piece => {
                let page = answers.into_iter().next()?.into_items()?;
                let [cursor, items] = <[Value; 2]>::try_from(page).ok()?;
                self.cursor = cursor.into_bytes().filter(|cursor| cursor != b"0");
                let items = strings(items)?;
                self.chunk.learn(items.iter().map(Vec::len).sum());
                // Their times to live need a second request.
                if self.field_ttl {
                    self.written.extend(items.into_iter().step_by(2));
                } else {
                    writes.extend(self.writes(key, items));
                }
            }
        }
        Some(writes)
    }

    /// Removes popped members at one end of a sorted set, given the members that are there now.
    fn cut(&self, key: &[u8], end: &str, again: &[Vec<u8>], found: Value) -> Option<Request> {
        let found = strings(found)?;
        let mut pairs = Vec::from_iter(found.as_chunks().0);
        if end == "last" {
            pairs.reverse();
        }
        // Elements that were written to since may be new. They are read again, so removing them
        // does no harm. What lies between them may have been popped.
        let is_old = |member: &Vec<u8>| !self.written.contains(member) && !again.contains(member);
        let [member, score] = pairs.into_iter().find(|[member, _]| is_old(member))?;
        let mut cut = request(&["EVAL", CUT, "1"]);
        cut.extend([key.to_vec(), end.into(), score.clone(), member.clone()]);
        Some(cut)
    }

    fn written_again(
        &self,
        key: &[u8],
        again: Vec<Vec<u8>>,
        answers: Vec<Value>,
    ) -> Option<Vec<Request>> {
        let mut answers = answers.into_iter();
        let (mut there, mut gone) = (Vec::new(), Vec::new());
        for element in again.iter().cloned() {
            match (self.kind, answers.next()?) {
                (_, Value::Error(_)) => return None,
                (_, Value::Nil) | (Kind::Set, Value::Integer(0)) => gone.push(element),
                (Kind::Set, _) => there.push(element),
                (_, value) => there.extend([element, value.into_bytes()?]),
            }
        }
        let mut writes = Vec::new();
        let is_gone = |element: &&Vec<u8>| gone.contains(element);
        let times = if self.field_ttl { answers.next()?.into_items()? } else { Vec::new() };
        let times = again.iter().zip(times).filter(|(element, _)| !is_gone(element));
        let times = times.filter_map(|(field, at)| Some((field, at.integer()?)));
        let expiring = times.filter(|(_, at)| *at > 0);
        let expiring: Vec<Request> =
            expiring.map(|(field, at)| expire_field(key, field, at.unsigned_abs())).collect();
        if !gone.is_empty() {
            let command = match self.kind {
                Kind::Hash => "HDEL",
                Kind::Set => "SREM",
                Kind::Zset => "ZREM",
            };
            let mut remove = vec![command.into(), key.to_vec()];
            remove.extend(gone);
            writes.push(remove);
        }
        writes.extend(self.writes(key, there));
        writes.extend(expiring);
        Some(writes)
    }

    /// The command that writes elements, with their values if they have any.
    fn writes(&self, key: &[u8], items: Vec<Vec<u8>>) -> Option<Request> {
        (!items.is_empty()).then(|| self.kind.collection().add(key, items))
    }
}

/// Requests the times at which fields expire. They are deadlines, as in DUMP.
fn field_times(key: &[u8], fields: &[Vec<u8>]) -> Request {
    let mut ask = vec![b"HPEXPIRETIME".to_vec(), key.to_vec(), b"FIELDS".to_vec()];
    ask.push(fields.len().to_string().into_bytes());
    ask.extend(fields.iter().cloned());
    ask
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::resp;
    use codis_replication::CommandStream;

    #[test]
    fn the_scan_continues_however_often_elements_are_written_to() {
        let mut set = Elements::new(Kind::Set, false);
        let mut asked = Vec::new();
        for _ in 0..4 {
            set.written.insert(b"member".to_vec());
            asked.push(String::from_utf8_lossy(&set.ask(b"s")[0][0]).into_owned());
        }
        assert_eq!(asked, ["SSCAN", "SISMEMBER", "SSCAN", "SISMEMBER"]);
    }

    #[test]
    fn the_scan_continues_however_often_elements_are_popped() {
        let mut set = Elements::new(Kind::Zset, false);
        let mut asked = Vec::new();
        for _ in 0..4 {
            set.popped = [true; 2];
            set.written.insert(b"member".to_vec());
            asked.push(String::from_utf8_lossy(&set.ask(b"z")[0][0]).into_owned());
        }
        assert_eq!(asked, ["ZSCAN", "ZRANGE", "ZSCAN", "ZRANGE"]);
        assert!(set.written.is_empty());
    }

    #[test]
    fn a_copy_starts_over_after_a_write_to_an_element_whose_name_was_skipped() {
        let long = "longer than the limit";
        for (kind, command, noted) in [
            (Kind::Set, &["SADD", "k", "short", long][..], Noted::Lost),
            (Kind::Set, &["SREM", "k", long], Noted::Lost),
            (Kind::Zset, &["ZADD", "k", "1", long], Noted::Lost),
            (Kind::Zset, &["ZREMRANGEBYLEX", "k", "-", long], Noted::Lost),
            (Kind::Hash, &["HSET", "k", long, "value"], Noted::Lost),
            (Kind::Hash, &["HDEL", "k", long], Noted::Lost),
            (Kind::Hash, &["HSET", "k", "field", long], Noted::Kept),
            (Kind::Hash, &["HSETEX", "k", "FIELDS", "1", "field", long], Noted::Kept),
        ] {
            let mut bytes = Vec::new();
            resp::encode(&request(command), &mut bytes);
            let mut stream = CommandStream::new(0).with_argument_bytes_max(16);
            stream.feed(&bytes);
            let read = stream.next().expect("sound").expect("whole");
            assert_eq!(Elements::new(kind, false).note(&read), noted, "{command:?}");
        }
    }

    #[test]
    fn members_that_were_read_before_a_range_was_removed_are_removed_after_them() {
        let bytes = |text: &str| Value::Bytes(text.as_bytes().to_vec());
        let mut set = Elements::new(Kind::Zset, false);
        assert_eq!(set.ask(b"z").len(), 1);
        let mut stream = CommandStream::new(1000);
        stream.feed(b"*4\r\n$16\r\nZREMRANGEBYSCORE\r\n$1\r\nz\r\n$4\r\n-inf\r\n$1\r\n5\r\n");
        let command = stream.next().expect("sound").expect("whole");
        assert_eq!(set.note(&command), Noted::Kept);
        let after = command.offset;
        // The page was read before that command ran.
        let page = Value::Array(vec![bytes("0"), Value::Array(vec![bytes("member"), bytes("1")])]);
        let writes = set.answer(b"z", after - 1, vec![page]).expect("it is still there");
        assert_eq!(writes, [request(&["ZADD", "z", "1", "member"])]);
        assert!(!set.is_equal());
        assert!(set.ask(b"z").is_empty());
        let writes = set.answer(b"z", after, Vec::new()).expect("it is still there");
        assert_eq!(writes, [request(&["ZREMRANGEBYSCORE", "z", "-inf", "5"])]);
        assert!(set.is_equal());
    }

    #[test]
    fn a_popped_member_is_removed_also_if_another_takes_its_place_at_once() {
        let mut set = Elements::new(Kind::Zset, false);
        set.cursor = None;
        let mut stream = CommandStream::new(0);
        stream.feed(b"*2\r\n$7\r\nZPOPMAX\r\n$1\r\nz\r\n");
        stream.feed(b"*4\r\n$4\r\nZADD\r\n$1\r\nz\r\n$1\r\n9\r\n$3\r\nnew\r\n");
        while let Some(command) = stream.next().expect("sound") {
            assert_eq!(set.note(&command), Noted::Kept);
        }
        assert_eq!(set.ask(b"z").len(), 2);
        let found = ["a", "1", "b", "7", "new", "9"];
        let found = found.map(|text| Value::Bytes(text.as_bytes().to_vec()));
        let answers = vec![Value::Array(found.into()), Value::Bytes(b"9".to_vec())];
        let writes = set.answer(b"z", 1_000, answers).expect("there");
        assert_eq!(writes[0][3..], request(&["z", "last", "7", "b"]));
        assert_eq!(writes[1], request(&["ZADD", "z", "9", "new"]));
        assert!(set.is_equal());
    }
}
