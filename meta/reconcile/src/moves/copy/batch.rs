//! Values from a snapshot, encoded as requests to a target as they arrive.

use super::super::usage::Usage;
use crate::redis::resp::{self, Reader};
use codis_client::{Request, Value};
use codis_replication::payload::is_unreadable;

/// How many strings one MSETNX creates. Valkey prefetches the memory for this many keys at once
/// (`prefetch-batch-max-size`), and further ones cost it a cache miss each.
const TEXTS_MAX: usize = 16;

/// Encoded requests, and where each begins.
#[derive(Debug, Default)]
struct Requests {
    bytes: Vec<u8>,
    starts: Vec<usize>,
}

impl Requests {
    fn begin(&mut self, name: &[u8], arguments: usize) {
        self.starts.push(self.bytes.len());
        resp::head(arguments + 1, &mut self.bytes);
        resp::bulk(name, &mut self.bytes);
    }

    fn append(&mut self, other: Requests) {
        if self.starts.is_empty() {
            *self = other;
            return;
        }
        let length = self.bytes.len();
        self.bytes.extend_from_slice(&other.bytes);
        self.starts.extend(other.starts.into_iter().map(|start| length + start));
    }
}

/// Requests that create keys in one database.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) database: u32,
    /// The number of keys.
    pub(super) keys: i64,
    /// One RESTORE for each value.
    requests: Requests,
    /// MSETNX requests, and the number of keys in the last one, if it is not full.
    texts: Requests,
    texts_in_last: usize,
    /// The number of further requests.
    others: usize,
}

impl Batch {
    /// Adds a string that does not expire. For such keys, MSETNX costs a server about half as much
    /// as RESTORE.
    pub(super) fn text(&mut self, key: &[u8], text: &[u8]) {
        if self.texts_in_last == 0 {
            self.texts.begin(b"MSETNX", 2 * TEXTS_MAX);
        }
        resp::bulk(key, &mut self.texts.bytes);
        resp::bulk(text, &mut self.texts.bytes);
        self.keys += 1;
        self.texts_in_last = (self.texts_in_last + 1) % TEXTS_MAX;
    }

    /// Adds a value with its time to live in ms, where 0 means none.
    pub(super) fn value(&mut self, key: &[u8], left_ms: u64, payload: &[u8], usage: Option<Usage>) {
        let mut digits = itoa::Buffer::new();
        self.requests.begin(b"RESTORE", if usage.is_some() { 5 } else { 3 });
        for part in [key, digits.format(left_ms).as_bytes(), payload] {
            resp::bulk(part, &mut self.requests.bytes);
        }
        if let Some((name, number)) = usage.map(Usage::parts) {
            resp::bulk(name.as_bytes(), &mut self.requests.bytes);
            resp::bulk(digits.format(number).as_bytes(), &mut self.requests.bytes);
        }
        self.keys += 1;
    }

    /// Completes the batch with requests that create no keys.
    pub(super) fn end(&mut self, more: &[Request]) {
        let mut texts = std::mem::take(&mut self.texts);
        if let Some(start) = texts.starts.last().filter(|_| self.texts_in_last > 0) {
            // It is shorter than announced.
            let mut head = Requests::default();
            head.begin(b"MSETNX", 2 * TEXTS_MAX);
            let announced = *start..*start + head.bytes.len();
            head = Requests::default();
            head.begin(b"MSETNX", 2 * self.texts_in_last);
            texts.bytes.splice(announced, head.bytes);
        }
        self.requests.append(texts);
        more.iter().for_each(|request| resp::encode(request, &mut self.requests.bytes));
        self.others = more.len();
    }

    /// All requests, encoded, and their number.
    pub(super) fn requests(&self) -> (&[u8], usize) {
        (&self.requests.bytes, self.requests.starts.len() + self.others)
    }

    /// Reads the answers. Returns the keys that already existed or must be converted, or the first
    /// error with the key that it concerns.
    pub(super) fn read(&self, answers: &[Value]) -> Result<Vec<Vec<u8>>, (Vec<u8>, String)> {
        let mut there = Vec::new();
        for (start, answer) in self.requests.starts.iter().zip(answers) {
            match answer {
                // MSETNX creates all keys or none.
                Value::Integer(0) => there.extend(self.keys_of(*start)),
                Value::Error(why) if why.starts_with("BUSYKEY") || is_unreadable(why) => {
                    there.extend(self.keys_of(*start));
                }
                Value::Error(why) => {
                    let key = self.keys_of(*start).next().unwrap_or_default();
                    return Err((key, why.clone()));
                }
                _ => {}
            }
        }
        Ok(there)
    }

    /// The keys of the request at this position.
    fn keys_of(&self, start: usize) -> impl Iterator<Item = Vec<u8>> {
        let request = Reader::default().next(&self.requests.bytes, &mut start.clone());
        let parts = request.ok().flatten().and_then(Value::into_items).unwrap_or_default();
        let mut parts = parts.into_iter().filter_map(Value::into_bytes);
        let step = if parts.next().is_some_and(|name| name == b"MSETNX") { 2 } else { usize::MAX };
        parts.step_by(step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_already_existed_are_named() {
        let mut batch = Batch::default();
        for number in 0..TEXTS_MAX + 1 {
            batch.text(format!("t{number}").as_bytes(), b"x");
        }
        batch.value(b"v\r\n", 7, b"payload", Some(Usage::Frequency(9)));
        batch.end(&[vec![b"PING".to_vec()]]);
        let (requests, count) = batch.requests();
        let last =
            format!("*3\r\n$6\r\nMSETNX\r\n$3\r\nt{TEXTS_MAX}\r\n$1\r\nx\r\n*1\r\n$4\r\nPING\r\n");
        assert!(requests.ends_with(last.as_bytes()));
        assert_eq!((count, batch.keys), (4, TEXTS_MAX as i64 + 2));
        let busy = Value::Error("BUSYKEY Target key name already exists.".into());
        let answers = [busy, Value::Integer(1), Value::Integer(0), Value::Bytes(b"PONG".into())];
        assert_eq!(
            batch.read(&answers),
            Ok(vec![b"v\r\n".to_vec(), format!("t{TEXTS_MAX}").into()])
        );
        let full = Value::Error("OOM no".into());
        assert_eq!(
            batch.read(std::slice::from_ref(&full)),
            Err((b"v\r\n".to_vec(), "OOM no".into()))
        );
        assert_eq!(batch.read(&[Value::Integer(1), full]), Err((b"t0".to_vec(), "OOM no".into())));
    }
}
