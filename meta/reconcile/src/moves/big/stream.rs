//! Streams: read as a whole, because no command lists all of a stream's metadata. Then the source's
//! commands are repeated on the target.
//!
//! The stream commands that a master sends to its replicas contain every id and time, so they have
//! the same effect everywhere. They are repeated from the offset of the copy on. Some releases do
//! not include how many entries a group has read, so that is read from the source.
//!
//! A target with replicas gets the value in parts, if its encoding is known: see [`SplitStream`].

use std::collections::VecDeque;

use codis_replication::Command;
use codis_replication::replay::Replayed;
use codis_replication::rewrite::SplitStream;
use codis_replication::value::PIECE_BYTES;

use super::{Noted, word};
use codis_client::{Request, Value, request};

/// The maximum size of the commands that wait for a copy.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// See the module documentation.
#[derive(Debug, Default)]
pub(super) struct Stream {
    in_parts: bool,
    is_converted: bool,
    is_read: bool,
    /// The entries that the target does not have yet.
    rest: Option<SplitStream>,
    commands: VecDeque<(u64, Request)>,
    bytes: usize,
}

fn size(command: &Request) -> usize {
    command.iter().map(Vec::len).sum()
}

/// Whether every server knows a command and its options.
fn is_common(command: &Request) -> bool {
    const NAMES: [&str; 7] = ["XADD", "XDEL", "XTRIM", "XACK", "XCLAIM", "XGROUP", "XSETID"];
    const NEWER: [&str; 5] = ["KEEPREF", "DELREF", "ACKED", "IDMP", "IDMPAUTO"];
    let is_any = |word: &Vec<u8>, all: &[&str]| {
        all.iter().any(|it| word.eq_ignore_ascii_case(it.as_bytes()))
    };
    // Options stand between the key and the id of an entry. MINID has an id too.
    let is_entry = |[before, word]: &[Vec<u8>; 2]| {
        word.contains(&b'-') && !is_any(before, &["MINID", "~", "="])
    };
    let pairs = command.windows(2).skip(1).filter_map(|pair| pair.first_chunk());
    let mut options = pairs.take_while(|pair| !is_entry(pair)).map(|[_, word]| word);
    let has_options = is_any(&command[0], &["XADD", "XTRIM"]);
    is_any(&command[0], &NAMES) && !(has_options && options.any(|word| is_any(word, &NEWER)))
}

impl Stream {
    pub(super) fn new(in_parts: bool, is_converted: bool) -> Self {
        Self { in_parts, is_converted, ..Self::default() }
    }

    pub(super) fn is_equal(&self) -> bool {
        self.is_nearly_equal() && self.commands.is_empty()
    }

    pub(super) fn is_nearly_equal(&self) -> bool {
        self.is_read && self.rest.is_none()
    }

    pub(super) fn note(&mut self, command: &Command<'_>) -> Noted {
        let name = word(command);
        if !name.starts_with('X') || name == "XREADGROUP" || !command.is_whole() {
            return Noted::Lost;
        }
        for words in Replayed::of(command.args().collect()).commands() {
            let request: Request = words.into_iter().map(<[u8]>::to_vec).collect();
            if self.is_converted && !is_common(&request) {
                return Noted::Lost;
            }
            self.bytes += size(&request);
            self.commands.push_back((command.offset, request));
        }
        if self.bytes > WAITING_BYTES_MAX { Noted::Lost } else { Noted::Kept }
    }

    pub(super) fn ask(&self, key: &[u8]) -> Vec<Request> {
        match (self.is_read, &self.rest) {
            (false, _) => vec![vec![b"DUMP".to_vec(), key.to_vec()]],
            (true, Some(_)) => Vec::new(),
            (true, None) => vec![vec![b"XINFO".to_vec(), b"GROUPS".to_vec(), key.to_vec()]],
        }
    }

    /// The writes for the target. `None` if the key has been replaced.
    pub(super) fn answer(
        &mut self,
        key: &[u8],
        offset: u64,
        mut answers: Vec<Value>,
    ) -> Option<Vec<Request>> {
        if self.rest.is_some() {
            return self.next_entries(key);
        }
        let mut writes = Vec::new();
        while let Some((_, command)) = self.commands.pop_front_if(|(at, _)| *at <= offset) {
            self.bytes -= size(&command);
            writes.push(command);
        }
        if std::mem::replace(&mut self.is_read, true) {
            if writes.iter().any(|write| !write[0].eq_ignore_ascii_case(b"XADD")) {
                let groups = answers.pop()?.into_items()?;
                writes.extend(groups.into_iter().filter_map(|group| set_counter(key, group)));
            }
            return Some(writes);
        }
        // The value includes these commands.
        let mut value = answers.pop()?.into_bytes()?;
        if let Some((frame, rest)) = self.in_parts.then(|| SplitStream::of(&value)).flatten() {
            (value, self.rest) = (frame, Some(rest));
        }
        let restore = vec![b"RESTORE".to_vec(), key.to_vec(), b"0".to_vec(), value];
        Some(vec![vec![b"UNLINK".to_vec(), key.to_vec()], restore])
    }

    fn next_entries(&mut self, key: &[u8]) -> Option<Vec<Request>> {
        let (mut writes, mut bytes) = (Vec::new(), 0);
        while let Some(rest) = self.rest.as_mut().filter(|_| bytes < PIECE_BYTES) {
            let commands = rest.next_commands(key)?;
            self.rest.take_if(|rest| rest.is_over());
            bytes += commands.iter().map(size).sum::<usize>();
            writes.extend(commands);
        }
        Some(writes)
    }
}

/// Sets how many entries a group has read, from its item in XINFO GROUPS. `None` before Redis 7.0,
/// which does not count them.
fn set_counter(key: &[u8], group: Value) -> Option<Request> {
    let facts = group.into_items()?;
    let fact = |name| {
        facts.as_chunks::<2>().0.iter().find(|pair| pair[0].text() == Some(name)).map(|it| &it[1])
    };
    let read = fact("entries-read")?.integer().unwrap_or(-1).to_string();
    let (name, id) = (fact("name")?.bytes()?, fact("last-delivered-id")?.bytes()?);
    let group = vec![key.to_vec(), name.to_vec(), id.to_vec()];
    Some([request(&["XGROUP", "SETID"]), group, request(&["ENTRIESREAD", &read])].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_options_of_a_command_can_be_too_new() {
        for (line, expected) in [
            ("XADD acked MAXLEN = 5 1-1 status acked", true),
            ("XADD s MINID = 1-0 ACKED 2-1 f v", false),
            ("XTRIM s MAXLEN 5 DELREF", false),
            ("XACK s acked 1-1", true),
            ("XDELEX s IDS 1 1-1", false),
        ] {
            assert_eq!(is_common(&request(&Vec::from_iter(line.split(' ')))), expected, "{line}");
        }
    }
}
