//! Version 2 of the Redis protocol (RESP2), for a client of servers.

use codis_conventions::text::without_arguments;

use crate::value::{Request, Value};
use ReplyError::{Garbled, TooLarge};

/// The maximum nesting of a reply, and the maximum length of a line.
const DEPTH_MAX: usize = 16;
const LINE_BYTES_MAX: usize = 1 << 20;

/// The memory that a reply may need, unless [`Reader::limit`] says otherwise.
const REPLY_BYTES_MAX: u64 = 1 << 32;

/// The memory of one item, without its text.
const ITEM_BYTES: u64 = size_of::<Value>() as u64;

/// Appends a request.
pub fn encode<T: AsRef<[u8]>>(request: &[T], out: &mut Vec<u8>) {
    head(request.len(), out);
    request.iter().for_each(|part| bulk(part.as_ref(), out));
}

/// Appends a request without its last argument, which has `length` bytes.
pub fn encode_head(request: &Request, length: u64, out: &mut Vec<u8>) {
    head(request.len() + 1, out);
    request.iter().for_each(|part| bulk(part, out));
    out.extend_from_slice(format!("${length}\r\n").as_bytes());
}

/// Appends the start of a request with `count` parts.
pub fn head(count: usize, out: &mut Vec<u8>) {
    length(b'*', count, out);
}

/// Appends a part.
pub fn bulk(part: &[u8], out: &mut Vec<u8>) {
    length(b'$', part.len(), out);
    out.extend_from_slice(part);
    out.extend_from_slice(b"\r\n");
}

fn length(kind: u8, length: usize, out: &mut Vec<u8>) {
    out.push(kind);
    out.extend_from_slice(itoa::Buffer::new().format(length).as_bytes());
    out.extend_from_slice(b"\r\n");
}

/// Why a reply cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReplyError {
    /// The server does not speak the Redis protocol.
    #[error("it sent something that is not a Redis reply")]
    Garbled,
    /// The reply needs more memory than this number of bytes.
    #[error("it sent a reply of more than {} MB", .0 >> 20)]
    TooLarge(u64),
}

/// Reads replies from bytes that arrive in pieces.
///
/// Incomplete arrays are kept open, so that no byte is parsed twice.
#[derive(Debug)]
pub struct Reader {
    open: Vec<(usize, Vec<Value>)>,
    /// The memory of the reply so far, and its limit.
    used: u64,
    limit: u64,
}

impl Default for Reader {
    fn default() -> Self {
        Self { open: Vec::new(), used: 0, limit: REPLY_BYTES_MAX }
    }
}

impl Reader {
    /// Refuses replies that need more memory than this, as soon as they announce their size.
    pub fn limit(&mut self, bytes: u64) {
        self.limit = bytes;
    }

    /// The memory of the reply with `more` bytes.
    fn with(&self, more: u64) -> Result<u64, ReplyError> {
        Some(self.used.saturating_add(more))
            .filter(|all| *all <= self.limit)
            .ok_or(TooLarge(self.limit))
    }

    /// Reads the next reply at `*at`, and sets `*at` to its end. `None` until the reply is
    /// complete.
    pub fn next(&mut self, bytes: &[u8], at: &mut usize) -> Result<Option<Value>, ReplyError> {
        while let Some(item) = self.item(bytes, at)? {
            if let Some(whole) = self.close(item) {
                self.used = 0;
                return Ok(Some(whole));
            }
        }
        Ok(None)
    }

    /// Adds an item to the innermost open array. Returns the outermost value when it is complete.
    fn close(&mut self, item: Item) -> Option<Value> {
        let mut value = match item {
            Item::Opened => return None,
            Item::Value(value) => value,
        };
        while let Some((count, mut items)) = self.open.pop() {
            items.push(value);
            if items.len() < count {
                self.open.push((count, items));
                return None;
            }
            value = Value::Array(items);
        }
        Some(value)
    }

    fn item(&mut self, bytes: &[u8], at: &mut usize) -> Result<Option<Item>, ReplyError> {
        let Some(rest) = bytes.get(*at..) else { return Ok(None) };
        let Some(end) = rest.iter().take(LINE_BYTES_MAX).position(|byte| *byte == b'\n') else {
            return if rest.len() < LINE_BYTES_MAX { Ok(None) } else { Err(Garbled) };
        };
        let line = rest[..end].strip_suffix(b"\r").ok_or(Garbled)?;
        let (kind, line) = line.split_first().ok_or(Garbled)?;
        let after = *at + end + 1;
        if matches!(kind, b'+' | b'-') {
            self.used = self.with(line.len() as u64)?;
        }
        let value = match kind {
            b'+' => Value::Bytes(line.to_vec()),
            b'-' => Value::Error(without_arguments(&String::from_utf8_lossy(line)).to_owned()),
            b':' => Value::Integer(number(line)?),
            b'$' => match read_length(line)? {
                None => Value::Nil,
                Some(length) => {
                    let used = self.with(length as u64)?;
                    let Some(body) = bytes.get(after..after + length + 2) else { return Ok(None) };
                    let body = body.strip_suffix(b"\r\n").ok_or(Garbled)?.to_vec();
                    (*at, self.used) = (after + length + 2, used);
                    return Ok(Some(Item::Value(Value::Bytes(body))));
                }
            },
            b'_' => Value::Nil,
            // Of RESP3, client tracking needs push messages, and the map that HELLO returns.
            b'*' | b'>' | b'%' => match read_length(line)? {
                None => Value::Nil,
                Some(0) => Value::Array(Vec::new()),
                Some(_) if self.open.len() >= DEPTH_MAX => return Err(Garbled),
                Some(count) => {
                    let count = if *kind == b'%' { count.saturating_mul(2) } else { count };
                    self.used = self.with((count as u64).saturating_mul(ITEM_BYTES))?;
                    *at = after;
                    self.open.push((count, Vec::new()));
                    return Ok(Some(Item::Opened));
                }
            },
            _ => return Err(Garbled),
        };
        *at = after;
        Ok(Some(Item::Value(value)))
    }
}

enum Item {
    Opened,
    Value(Value),
}

fn number(line: &[u8]) -> Result<i64, ReplyError> {
    std::str::from_utf8(line).ok().and_then(|text| text.parse().ok()).ok_or(Garbled)
}

/// Parses a length; `None` for -1, which means no value.
fn read_length(line: &[u8]) -> Result<Option<usize>, ReplyError> {
    let number = number(line)?;
    if number == -1 {
        return Ok(None);
    }
    usize::try_from(number).map(Some).map_err(|_| Garbled)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request;

    fn bytes(text: &str) -> Value {
        Value::Bytes(text.into())
    }

    #[test]
    fn a_reply_is_read_however_it_is_split() {
        let wire = b"*4\r\n$2\r\na\n\r\n*2\r\n:-7\r\n*0\r\n$-1\r\n*-1\r\n-OOM no\r\n+OK\r\n";
        let first = Value::Array(vec![
            bytes("a\n"),
            Value::Array(vec![Value::Integer(-7), Value::Array(Vec::new())]),
            Value::Nil,
            Value::Nil,
        ]);
        let wanted = [first, Value::Error("OOM no".into()), bytes("OK")];
        for step in 1..=wire.len() {
            let (mut reader, mut at, mut read) = (Reader::default(), 0, Vec::new());
            for end in (0..wire.len()).step_by(step).chain([wire.len()]) {
                while let Some(value) = reader.next(&wire[..end], &mut at).expect("it is good") {
                    read.push(value);
                }
            }
            assert_eq!(read, wanted, "in pieces of {step}");
            assert_eq!(at, wire.len());
        }
    }

    #[test]
    fn an_invalid_reply_is_refused() {
        let deep = b"*1\r\n".repeat(DEPTH_MAX + 1);
        for wire in [&b"HTTP/1.1 400\r\n"[..], b":x\r\n", b"$-2\r\n", b"\n", b"$1\r\nabc", &deep] {
            assert_eq!(Reader::default().next(wire, &mut 0), Err(Garbled), "{wire:?}");
        }
    }

    #[test]
    fn a_reply_without_an_end_is_refused_before_it_fills_the_memory() {
        let read = |wire: &[u8]| {
            let mut reader = Reader::default();
            reader.limit(1000);
            reader.next(wire, &mut 0)
        };
        assert_eq!(read(&[b'+'; LINE_BYTES_MAX]), Err(Garbled));
        let items = |item: &str| format!("*20\r\n{}", item.repeat(10));
        let text = "x".repeat(50);
        for wire in [
            "$1001\r\n".to_owned(),
            "*9223372036854775807\r\n".to_owned(),
            items(&format!("$50\r\n{text}\r\n")),
            items(&format!("+{text}\r\n")),
        ] {
            assert_eq!(read(wire.as_bytes()), Err(TooLarge(1000)), "{wire}");
        }
    }

    #[test]
    fn a_request_is_written_with_the_lengths_of_its_parts() {
        let mut out = Vec::new();
        encode(&request(&["SET", "k", ""]), &mut out);
        assert_eq!(out, b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$0\r\n\r\n");
        out.clear();
        encode_head(&request(&["SET", "k"]), 500, &mut out);
        assert_eq!(out, b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$500\r\n");
    }
}
