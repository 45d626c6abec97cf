//! Lists: the target has a window of the source's list.
//!
//! Positions shift with every push and pop. So this counts how many elements there are before the
//! window, in it and after it, at a known offset of the replication stream. Pieces are read
//! together with their offset, and added to the adjacent side of the window. So a list that is
//! constantly written to is no harder to copy than any other.

use std::collections::VecDeque;

use codis_replication::Command;

use super::chunk::Chunk;
use super::{Noted, count, strings, word};
use codis_client::{Request, Value, request};

/// A change that the source has made.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Change {
    Push {
        left: bool,
        count: u64,
    },
    Pop {
        left: bool,
        count: u64,
    },
    /// Only this range is left, with indexes as in LTRIM.
    Trim {
        first: i64,
        last: i64,
    },
    /// An element was replaced, by its index.
    Set {
        index: i64,
        element: Vec<u8>,
    },
}

/// The number of elements in the source's list, in parts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Window {
    before: u64,
    /// The elements that the target has.
    there: u64,
    behind: u64,
    /// Elements on each side that the target still has, but the source has removed.
    stale_left: u64,
    stale_right: u64,
}

impl Window {
    fn len(&self) -> u64 {
        self.before + self.there + self.behind
    }

    fn pop(&mut self, left: bool, count: u64) {
        let mut count = count.min(self.len());
        let (near, far, stale) = match left {
            true => (&mut self.before, &mut self.behind, &mut self.stale_left),
            false => (&mut self.behind, &mut self.before, &mut self.stale_right),
        };
        let take = |from: &mut u64, count: &mut u64| {
            let taken = (*from).min(*count);
            *from -= taken;
            *count -= taken;
            taken
        };
        take(near, &mut count);
        *stale += take(&mut self.there, &mut count);
        take(far, &mut count);
    }

    /// The target's index of the element that the source has at `index`.
    fn place(&self, index: i64) -> Option<u64> {
        let from_end = || self.len().checked_sub(index.unsigned_abs());
        let index = if index < 0 { from_end()? } else { index.unsigned_abs() };
        let place = index.checked_sub(self.before).filter(|place| *place < self.there)?;
        Some(self.stale_left + place)
    }

    fn change(&mut self, change: Change) {
        match change {
            Change::Set { .. } => {}
            Change::Push { left: true, count } => self.before += count,
            Change::Push { left: false, count } => self.behind += count,
            Change::Pop { left, count } => self.pop(left, count),
            Change::Trim { first, last } => {
                let len = i64::try_from(self.len()).unwrap_or(i64::MAX);
                let place =
                    |index: i64| if index < 0 { (len + index).max(0) } else { index.min(len) };
                let (first, last) = (place(first), if last < -len { -1 } else { place(last) });
                let kept = (last.min(len - 1) - first + 1).max(0);
                let first = if kept == 0 { len } else { first };
                self.pop(true, first.unsigned_abs());
                self.pop(false, (len - first - kept).unsigned_abs());
            }
        }
    }
}

/// See the module documentation.
#[derive(Debug)]
pub(super) struct List {
    /// `None` before the first answer.
    window: Option<Window>,
    /// The source's later changes, with the offsets after them.
    changes: VecDeque<(u64, Change)>,
    chunk: Chunk,
    /// The first indexes of the requested pieces: before the window, and after it.
    asked: (u64, u64),
}

impl List {
    pub(super) fn new() -> Self {
        let chunk = Chunk::new(super::ELEMENTS_MAX);
        Self { window: None, changes: VecDeque::new(), chunk, asked: (0, 0) }
    }

    pub(super) fn is_equal(&self) -> bool {
        let equal = |window: Window| window == Window { there: window.there, ..Window::default() };
        self.changes.is_empty() && self.window.is_some_and(equal)
    }

    pub(super) fn is_nearly_equal(&self) -> bool {
        let left = |window: Window| window.before + window.behind;
        self.window.is_some_and(|window| left(window) <= super::ELEMENTS_MAX)
    }

    pub(super) fn note(&mut self, key: &[u8], command: &Command<'_>) -> Noted {
        let popped = || if command.len() > 2 { count(command.arg(2)) } else { Some(1) };
        let pushed = (command.len() as u64).saturating_sub(2);
        let push = |left| Some(Change::Push { left, count: pushed });
        let pop = |left| Some(Change::Pop { left, count: popped()? });
        let change = match &*word(command) {
            "LPUSH" | "LPUSHX" => push(true),
            "RPUSH" | "RPUSHX" => push(false),
            "LPOP" => pop(true),
            "RPOP" => pop(false),
            "LTRIM" if command.len() == 4 => {
                let index = |place| std::str::from_utf8(command.arg(place)).ok()?.parse().ok();
                index(2).zip(index(3)).map(|(first, last)| Change::Trim { first, last })
            }
            "LSET" if command.len() == 4 && command.is_kept(3) => {
                let index =
                    std::str::from_utf8(command.arg(2)).ok().and_then(|text| text.parse().ok());
                index.map(|index| Change::Set { index, element: command.arg(3).to_vec() })
            }
            "RPOPLPUSH" | "LMOVE" if command.len() >= 3 && command.arg(1) != command.arg(2) => {
                let from = command.arg(1) == key;
                let side = |place: usize, default: bool| match command.len() > place {
                    true => command.arg(place).eq_ignore_ascii_case(b"LEFT"),
                    false => default,
                };
                match from {
                    true => Some(Change::Pop { left: side(3, false), count: 1 }),
                    false => Some(Change::Push { left: side(4, true), count: 1 }),
                }
            }
            _ => None,
        };
        let Some(change) = change else { return Noted::Lost };
        self.changes.push_back((command.offset, change));
        Noted::Kept
    }

    /// The requests for the next pieces.
    pub(super) fn ask(&mut self, key: &[u8]) -> Vec<Request> {
        let window = self.window.unwrap_or_default();
        let elements = self.chunk.elements();
        let from = window.before.saturating_sub(elements);
        let behind = window.before + window.there;
        self.asked = (from, behind);
        let range = |first: u64, last: u64| {
            let mut range = vec![b"LRANGE".to_vec(), key.to_vec()];
            range.extend(request(&[first.to_string(), last.to_string()]));
            range
        };
        // An empty range if there is nothing before the window.
        let before = if window.before == 0 { range(1, 0) } else { range(from, window.before - 1) };
        vec![vec![b"LLEN".to_vec(), key.to_vec()], before, range(behind, behind + elements - 1)]
    }

    /// Takes the answers as of `offset`. `None` if the list is not what it should be.
    pub(super) fn answer(
        &mut self,
        key: &[u8],
        offset: u64,
        answers: Vec<Value>,
    ) -> Option<Vec<Request>> {
        let [len, before, behind] = <[Value; 3]>::try_from(answers).ok()?;
        let len = u64::try_from(len.integer()?).ok()?;
        let (mut before, mut behind) = (strings(before)?, strings(behind)?);
        let first = self.window.is_none();
        let window = self.window.get_or_insert(Window { behind: len, ..Window::default() });
        let mut writes = Vec::new();
        while let Some((_, change)) = self.changes.pop_front_if(|(at, _)| *at <= offset) {
            match change {
                // The first read already includes earlier changes.
                _ if first => {}
                Change::Set { index, element } => {
                    if let Some(place) = window.place(index) {
                        let place = place.to_string().into_bytes();
                        writes.push(vec![b"LSET".to_vec(), key.to_vec(), place, element]);
                    }
                }
                change => window.change(change),
            }
        }
        if window.len() != len {
            return None;
        }
        self.chunk.learn(before.iter().chain(&behind).map(Vec::len).sum());
        if window.stale_left + window.stale_right > 0 {
            writes.push(match window.there {
                0 => vec![b"UNLINK".to_vec(), key.to_vec()],
                _ => {
                    let last = format!("-{}", window.stale_right + 1);
                    let mut trim = vec![b"LTRIM".to_vec(), key.to_vec()];
                    trim.extend(request(&[window.stale_left.to_string(), last]));
                    trim
                }
            });
            (window.stale_left, window.stale_right) = (0, 0);
        }
        // Keep only the part of the pieces that is adjacent to the window now.
        let next = window.before + window.there;
        let skip = usize::try_from(next.checked_sub(self.asked.1).unwrap_or(u64::MAX));
        match skip {
            Ok(skip) if skip < behind.len() => drop(behind.drain(..skip)),
            _ => behind.clear(),
        }
        behind.truncate(usize::try_from(window.behind).unwrap_or(usize::MAX));
        let keep = usize::try_from(window.before.checked_sub(self.asked.0).unwrap_or(u64::MAX));
        match keep {
            Ok(keep) if keep <= before.len() => before.truncate(keep),
            _ => before.clear(),
        }
        for (command, piece) in [("LPUSH", &mut before), ("RPUSH", &mut behind)] {
            if piece.is_empty() {
                continue;
            }
            let count = piece.len() as u64;
            window.there += count;
            match command {
                "LPUSH" => {
                    window.before -= count;
                    piece.reverse();
                }
                _ => window.behind -= count,
            }
            let mut push = vec![command.into(), key.to_vec()];
            push.append(piece);
            writes.push(push);
        }
        Some(writes)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use codis_replication::CommandStream;

    use super::*;
    use crate::redis::resp;

    /// A list on a server, with numbers as elements.
    #[derive(Default)]
    struct Model(VecDeque<Vec<u8>>);

    impl Model {
        fn run(&mut self, command: &Request) {
            let name = String::from_utf8_lossy(&command[0]).into_owned();
            let index = |place: usize| -> usize {
                let text = String::from_utf8_lossy(&command[place]).into_owned();
                let number: i64 = text.parse().expect("an index");
                let len = self.0.len() as i64;
                (if number < 0 { (len + number).max(-1) } else { number }).clamp(-1, len) as usize
            };
            match name.as_str() {
                "LPUSH" => command[2..].iter().for_each(|one| self.0.push_front(one.clone())),
                "RPUSH" => self.0.extend(command[2..].iter().cloned()),
                "LPOP" => drop(self.0.pop_front()),
                "RPOP" => drop(self.0.pop_back()),
                "LSET" => {
                    let index = index(2);
                    self.0[index] = command[3].clone();
                }
                "UNLINK" => self.0.clear(),
                "LTRIM" => {
                    let (first, last) = (index(2), index(3));
                    self.0.truncate(last.wrapping_add(1));
                    self.0.drain(..first.min(self.0.len()));
                }
                other => panic!("{other}"),
            }
        }

        fn answer(&self, command: &Request) -> Value {
            let number = |place: usize| -> usize {
                String::from_utf8_lossy(&command[place]).parse().expect("an index")
            };
            if command[0] == b"LLEN" {
                return Value::Integer(self.0.len() as i64);
            }
            let (first, last) = (number(2), number(3));
            let some = self.0.iter().enumerate().filter(|(at, _)| (first..=last).contains(at));
            Value::Array(some.map(|(_, one)| Value::Bytes(one.clone())).collect())
        }
    }

    #[test]
    fn the_target_becomes_equal_while_the_source_is_written_to_at_both_ends() {
        for seed in 0..codis_testbed::sized(40, 300) {
            let mut random = fastrand::Rng::with_seed(seed);
            let (mut source, mut target) = (Model::default(), Model::default());
            source.0.extend((0..random.usize(1..400)).map(|n| n.to_string().into_bytes()));
            let (mut list, mut stream) = (List::new(), CommandStream::new(0));
            let mut late = VecDeque::new();
            let mut written = 0;
            for turn in 0.. {
                assert!(turn < 5_000, "seed {seed} does not end");
                for _ in 0..if turn < 200 { random.usize(0..4) } else { 0 } {
                    let one = random.u32(..).to_string();
                    let place = random.i32(-5..5).to_string();
                    let command = match random.u8(0..11) {
                        9.. => request(&["LSET", "k", &place, &one]),
                        0..=2 => request(&["LPUSH", "k", &one, "x"]),
                        3..=4 => request(&["RPUSH", "k", &one]),
                        5 => request(&["LPOP", "k"]),
                        6..=7 => request(&["RPOP", "k"]),
                        _ => request(&["LTRIM", "k", "1", "-3"]),
                    };
                    if source.0.len() < 6 {
                        continue;
                    }
                    source.run(&command);
                    let mut bytes = Vec::new();
                    resp::encode(&command, &mut bytes);
                    written += bytes.len() as u64;
                    late.push_back(bytes);
                }
                let questions = list.ask(b"k");
                let answers = questions.iter().map(|ask| source.answer(ask)).collect();
                late.drain(..).for_each(|bytes| stream.feed(&bytes));
                while let Some(command) = stream.next().expect("it is sound") {
                    assert_eq!(list.note(b"k", &command), Noted::Kept);
                }
                let writes = list.answer(b"k", written, answers).expect("it is as it should be");
                writes.iter().for_each(|write| target.run(write));
                if turn >= 200 && list.is_equal() {
                    break;
                }
            }
            assert_eq!(target.0, source.0, "seed {seed}");
        }
    }
}
