//! Copies a file while it is read, byte by byte, except for keys that are left out. So the copy
//! also has the records that the reader skips.

use super::parts::write_text;
use super::{Attributes, Found, RdbReader, State};
use crc_fast::{CrcAlgorithm, Digest};

/// The part of the copy that has not been taken yet.
#[derive(Debug, Clone)]
pub(super) struct Copied {
    bytes: Vec<u8>,
    /// Where the records of a key begin, while it can still be left out.
    key_at: Option<usize>,
    is_left_out: bool,
    /// The checksum of what was taken.
    checksum: Digest,
    /// The checksum is all that follows.
    is_complete: bool,
    /// Records that go before the end of the file.
    added: Vec<u8>,
}

impl RdbReader {
    /// Makes a copy of the file. Call this before the first event.
    pub fn begin_copy(&mut self) {
        self.copy = Some(Box::new(Copied {
            bytes: Vec::new(),
            key_at: None,
            is_left_out: false,
            checksum: Digest::new(CrcAlgorithm::Crc64Redis),
            is_complete: false,
            added: Vec::new(),
        }));
    }

    /// Leaves the key of the last event out of the copy.
    pub fn leave_key_out(&mut self) {
        if let Some(copy) = &mut self.copy
            && let Some(at) = copy.key_at.take()
        {
            copy.bytes.truncate(at);
            copy.is_left_out = true;
        }
    }

    /// Adds a string to database 0 of the copy, which must have no key of that name.
    pub fn add_to_copy(&mut self, name: &[u8], value: &[u8]) {
        if let Some(copy) = &mut self.copy {
            // SELECTDB 0, and the type of a string.
            copy.added.extend([254, 0, 0]);
            write_text(&mut copy.added, name);
            write_text(&mut copy.added, value);
        }
    }

    /// Takes the next bytes of the copy.
    pub fn take_copy(&mut self) -> Vec<u8> {
        let Some(copy) = &mut self.copy else { return Vec::new() };
        let undecided = copy.key_at.as_mut().map(|at| copy.bytes.split_off(std::mem::take(at)));
        let mut taken = std::mem::replace(&mut copy.bytes, undecided.unwrap_or_default());
        copy.checksum.update(&taken);
        if std::mem::take(&mut copy.is_complete) {
            taken.extend_from_slice(&copy.checksum.finalize().to_le_bytes());
        }
        taken
    }

    /// Copies what a step has read. It began at `from`, in `state`.
    pub(super) fn copy_step(&mut self, from: usize, state: State, found: Option<&Found>) {
        let Some(copy) = &mut self.copy else { return };
        let is_of_key =
            matches!(found, Some(Found::Key(..))) || self.attributes != Attributes::default();
        match state {
            State::Checksum => return copy.is_complete = found.is_some(),
            State::Record if matches!(self.state, State::Checksum | State::End) => {
                copy.bytes.append(&mut copy.added);
            }
            State::Record if is_of_key => _ = copy.key_at.get_or_insert(copy.bytes.len()),
            State::Value | State::Converted => copy.key_at = None,
            _ => {}
        }
        if !copy.is_left_out {
            copy.bytes.extend_from_slice(&self.buffer[from..self.at]);
        }
        copy.is_left_out &= !matches!(found, Some(Found::Value(_, true) | Found::Converted));
    }
}

#[cfg(test)]
mod tests {
    use crate::rdb::{Event, Flavour, Key, Kind, RdbReader, RdbWriter};
    use std::io::Cursor;

    /// A file with these keys. Each has an expiry time and a value of 100 bytes.
    fn file(names: &[&str]) -> Vec<u8> {
        let mut writer = RdbWriter::new(Cursor::new(Vec::new())).expect("it is memory");
        for name in names {
            let key = Key {
                database: 3,
                name: name.as_bytes(),
                kind: Kind { code: 0, flavour: Flavour::Redis },
                module: None,
                expires_at_ms: Some(7),
                idle_s: Some(300),
                frequency: None,
                has_metadata: false,
                is_pinned: false,
            };
            writer.key(&key).expect("it is memory");
            writer.value(&[&[0x40, 100][..], &[b'v'; 100]].concat()).expect("it is memory");
        }
        writer.function(b"code").expect("it is memory");
        writer.finish().expect("it is memory").into_inner()
    }

    #[test]
    fn a_copy_is_the_file_without_the_keys_that_are_left_out_however_it_arrives() {
        let whole = file(&["out", "a", "out", "out", "b", "out"]);
        for size in [1, 2, 7, 64, whole.len()] {
            let (mut reader, mut copy) = (RdbReader::new(), Vec::new());
            reader.begin_copy();
            for piece in whole.chunks(size) {
                reader.feed(piece);
                while let Some(event) = reader.next().expect("it is valid") {
                    match event {
                        Event::Key(key) if key.name == b"out" => reader.leave_key_out(),
                        Event::End => break,
                        _ => {}
                    }
                }
                copy.extend(reader.take_copy());
            }
            assert_eq!(copy, file(&["a", "b"]), "{size}");
        }
    }

    #[test]
    fn an_added_key_is_the_last_one_of_a_valid_file() {
        let mut reader = RdbReader::new();
        reader.begin_copy();
        reader.add_to_copy(b"label", b"text");
        let keys_of = |reader: &mut RdbReader, file: &[u8]| {
            let mut keys = Vec::new();
            reader.feed(file);
            loop {
                match reader.next().expect("it is valid").expect("it is whole") {
                    Event::Key(key) => keys.push((key.database, key.name.to_vec())),
                    Event::End => return keys,
                    _ => {}
                }
            }
        };
        keys_of(&mut reader, &file(&["a"]));
        let keys = keys_of(&mut RdbReader::new(), &reader.take_copy());
        assert_eq!(keys, [(3, b"a".to_vec()), (0, b"label".to_vec())]);
    }
}
