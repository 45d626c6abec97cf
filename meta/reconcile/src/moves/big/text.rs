//! Long strings: copied in one command whose argument is sent in pieces. Appending the pieces would
//! make the target reallocate the string as it grows. Ranges that are written to, meanwhile or
//! later, are copied again.
//!
//! A target with replicas would pass that command on at once. There the string is created at its
//! full length, and filled range by range.

use std::ops::Range;

use codis_replication::Command;

use super::{Noted, count, word};
use codis_client::{Request, Value, request};

/// How many bytes are read at a time.
pub(in crate::moves) const PIECE: u64 = 256 << 10;

/// The maximum number of separate ranges that were written to. Beyond that they are merged into
/// one.
const PLACES_MAX: usize = 4096;

/// How many ranges are read at a time.
const RANGES_MAX: usize = 200;

/// See the module documentation.
#[derive(Debug, Default)]
pub(super) struct Text {
    /// The length of the target's copy; `None` until it has been sent.
    there: Option<u64>,
    written: Vec<Range<u64>>,
    /// Something may have been appended.
    grown: bool,
    asked: Vec<Range<u64>>,
    in_ranges: bool,
}

impl Text {
    pub(super) fn new(in_ranges: bool) -> Self {
        Self { in_ranges, ..Self::default() }
    }

    pub(super) fn is_equal(&self) -> bool {
        self.there.is_some() && self.written.is_empty() && !self.grown
    }

    pub(super) fn is_nearly_equal(&self) -> bool {
        let left: u64 = self.written.iter().map(|place| place.end - place.start).sum();
        self.there.is_some() && left <= PIECE
    }

    /// Whether the whole string has to be sent.
    pub(super) fn is_missing(&self) -> bool {
        self.there.is_none() && !self.in_ranges
    }

    /// The whole string has been sent, with this length.
    pub(super) fn sent(&mut self, length: u64) {
        self.there = Some(length);
        self.grown = true;
    }

    pub(super) fn note(&mut self, command: &Command<'_>) -> Noted {
        let number = |place: usize| (command.len() > place).then(|| count(command.arg(place)))?;
        let name = word(command);
        let place = match &*name {
            "SETRANGE" => number(2).map(|from| from..from + command.arg_len(3)),
            "SETBIT" => number(2).map(|bit| bit / 8..bit / 8 + 1),
            "BITFIELD" => bits(command),
            _ => None,
        };
        if place.is_none() && name != "APPEND" {
            return Noted::Lost;
        }
        self.grown = true;
        self.written.extend(place);
        if self.written.len() > PLACES_MAX {
            let first = self.written.iter().map(|place| place.start).min().unwrap_or(0);
            let last = self.written.iter().map(|place| place.end).max().unwrap_or(0);
            self.written.clear();
            self.written.push(first..last);
        }
        Noted::Kept
    }

    /// The requests for the next piece.
    pub(super) fn ask(&mut self, key: &[u8]) -> Vec<Request> {
        let Some(there) = self.there else { return vec![vec![b"STRLEN".to_vec(), key.to_vec()]] };
        let mut room = PIECE;
        while room > 0
            && self.asked.len() < RANGES_MAX
            && let Some(place) = self.written.pop()
        {
            let end = place.end.min(place.start + room);
            if end < place.end {
                self.written.push(end..place.end);
            }
            room -= end - place.start;
            self.asked.extend((end > place.start).then_some(place.start..end));
        }
        if self.asked.is_empty() {
            self.grown = false;
            self.asked.push(there..there + PIECE);
        }
        let range = |piece: &Range<u64>| {
            let ends = request(&[piece.start.to_string(), (piece.end - 1).to_string()]);
            [vec![b"GETRANGE".to_vec(), key.to_vec()], ends].concat()
        };
        self.asked.iter().map(range).collect()
    }

    /// The writes for the target. `None` if the key has been replaced.
    pub(super) fn answer(&mut self, key: &[u8], answers: Vec<Value>) -> Option<Vec<Request>> {
        let write = |at: u64, bytes: Vec<u8>| {
            vec![b"SETRANGE".to_vec(), key.to_vec(), at.to_string().into_bytes(), bytes]
        };
        let Some(there) = &mut self.there else {
            let length = u64::try_from(answers.first()?.integer()?).ok()?;
            let last = length.checked_sub(1)?;
            self.sent(length);
            self.written.push(0..length);
            return Some(vec![write(last, vec![0])]);
        };
        let mut writes = Vec::new();
        for (piece, answer) in std::mem::take(&mut self.asked).into_iter().zip(answers) {
            let bytes = answer.into_bytes()?;
            if bytes.is_empty() {
                continue;
            }
            let end = piece.start + bytes.len() as u64;
            if end > *there {
                if piece.start > *there {
                    // Appended before this piece was written, and not read yet.
                    self.written.push(*there..piece.start);
                }
                *there = end;
                // There may be more data after it.
                self.grown |= end == piece.end;
            }
            writes.push(write(piece.start, bytes));
        }
        Some(writes)
    }
}

/// The range of bytes that a BITFIELD may have changed.
fn bits(command: &Command<'_>) -> Option<Range<u64>> {
    let mut touched: Option<Range<u64>> = None;
    let mut at = 2;
    while at < command.len() {
        let name = command.arg(at).to_ascii_uppercase();
        let (width, step) = match name.as_slice() {
            b"OVERFLOW" => (None, 2),
            b"GET" => (None, 3),
            b"SET" | b"INCRBY" if at + 3 < command.len() => {
                (count(command.arg(at + 1).get(1..)?), 4)
            }
            _ => return None,
        };
        if let Some(width) = width {
            let offset = command.arg(at + 2);
            let bit = match offset.strip_prefix(b"#") {
                Some(number) => count(number)?.checked_mul(width)?,
                None => count(offset)?,
            };
            let place = bit / 8..(bit + width).div_ceil(8);
            touched = Some(match touched {
                Some(other) => other.start.min(place.start)..other.end.max(place.end),
                None => place,
            });
        }
        at += step;
    }
    touched.or(Some(0..1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_replication::CommandStream;

    #[test]
    fn what_is_appended_before_a_later_write_is_copied_too() {
        let mut source = b"0123456789".to_vec();
        let mut target = source.clone();
        let mut text = Text::default();
        text.sent(10);
        let mut stream = CommandStream::new(0);
        stream.feed(b"*3\r\n$6\r\nAPPEND\r\n$1\r\nk\r\n$5\r\nabcde\r\n");
        stream.feed(b"*4\r\n$8\r\nSETRANGE\r\n$1\r\nk\r\n$2\r\n15\r\n$1\r\nf\r\n");
        while let Some(command) = stream.next().expect("sound") {
            assert_eq!(text.note(&command), Noted::Kept);
        }
        source.extend(b"abcdef");
        let number = |text: &[u8]| count(text).expect("a number") as usize;
        while !text.is_equal() {
            let [range] = <[Request; 1]>::try_from(text.ask(b"k")).expect("one question");
            let (first, last) = (number(&range[2]), number(&range[3]).min(source.len() - 1));
            let piece = source.get(first..=last).unwrap_or_default().to_vec();
            for write in text.answer(b"k", vec![Value::Bytes(piece)]).expect("it is there") {
                let (at, bytes) = (number(&write[2]), &write[3]);
                target.resize(target.len().max(at + bytes.len()), 0);
                target[at..at + bytes.len()].copy_from_slice(bytes);
            }
        }
        assert_eq!(target, source);
    }
}
