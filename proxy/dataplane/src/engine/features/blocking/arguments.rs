//! The timeout of a request that may block, and the streams that it reads from their end.

use crate::command::{CommandId, Streams, ids, is_option};
use crate::resp::{Request, write};

/// The shortest remaining timeout, in microseconds. A timeout of 0 would mean no timeout.
const LEFT_US_MIN: u64 = 1_000;

/// The unit of a timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unit {
    Seconds,
    Milliseconds,
}

/// The arguments that change when a blocking request is sent again.
#[derive(Debug, PartialEq)]
pub(super) struct Arguments {
    /// The index of the timeout.
    timeout: usize,
    unit: Unit,
    /// How long it may wait, in microseconds. `None` if there is no timeout, or if the server will
    /// refuse it.
    pub(super) timeout_us: Option<u64>,
    /// Whether a server accepts the arguments, as far as this is known without asking it.
    pub(super) are_sound: bool,
    /// The keys of streams that are read from their end, each with the index of its `$`; in order.
    pub(super) from_end: Vec<(u32, u32)>,
}

impl Arguments {
    /// Parses the arguments. Returns `None` if the request does not block.
    pub(super) fn of(id: CommandId, request: &Request<'_>) -> Option<Self> {
        let mut from_end = Vec::new();
        let (timeout, unit) = match id {
            ids::BLMPOP | ids::BZMPOP => (1, Unit::Seconds),
            ids::XREAD | ids::XREADGROUP => {
                let streams = Streams::parse(id, request).ok()?;
                let timeout = streams.block?;
                if id == ids::XREAD {
                    let keys = streams.first..streams.first + streams.count;
                    let from = keys.map(|key| (key, key + streams.count));
                    from_end.extend(from.filter(|(_, from)| request.arg(*from as usize) == b"$"));
                }
                (timeout as usize, Unit::Milliseconds)
            }
            _ => (request.len() - 1, Unit::Seconds),
        };
        let text = request.arg(timeout);
        let timeout_us = timeout_us(text, unit);
        let are_sound = (timeout_us.is_some() || text == b"0") && takes_well(id, request);
        Some(Self { timeout, unit, timeout_us, are_sound, from_end })
    }

    /// The request with `left_us` as its timeout and with the ends of streams filled in. Returns
    /// `None` if nothing changes.
    pub(super) fn rewrite(
        &self,
        request: &Request<'_>,
        left_us: Option<u64>,
        ends: &[Vec<u8>],
    ) -> Option<Vec<u8>> {
        if left_us.is_none() && ends.is_empty() {
            return None;
        }
        let left = left_us.map(|left| time_left(request.arg(self.timeout), self.unit, left));
        let mut bytes = Vec::with_capacity(request.bytes.len() + 32);
        write::array(&mut bytes, request.len());
        let mut ends = self.from_end.iter().zip(ends).peekable();
        for i in 0..request.len() {
            match (&left, ends.next_if(|((_, from), _)| *from as usize == i)) {
                (Some(left), _) if i == self.timeout => write::bulk(&mut bytes, left.as_bytes()),
                (_, Some((_, end))) => write::bulk(&mut bytes, end),
                _ => write::bulk(&mut bytes, request.arg(i)),
            }
        }
        Some(bytes)
    }
}

/// Whether BLMPOP and BZMPOP say from which end they take, and nothing else.
fn takes_well(id: CommandId, request: &Request<'_>) -> bool {
    let ends: [&[u8]; 2] = match id {
        ids::BLMPOP => [b"LEFT", b"RIGHT"],
        ids::BZMPOP => [b"MIN", b"MAX"],
        _ => return true,
    };
    let keys = std::str::from_utf8(request.arg(2)).ok().and_then(|count| count.parse().ok());
    let end = keys.unwrap_or(0usize).saturating_add(3);
    request.len() == end.saturating_add(1)
        && ends.iter().any(|word| is_option(request.arg(end), word))
}

fn timeout_us(text: &[u8], unit: Unit) -> Option<u64> {
    let number: f64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    let us = number * if unit == Unit::Seconds { 1e6 } else { 1e3 };
    // More than a century counts as no timeout.
    (us > 0.0 && us < 4e15).then_some(us as u64)
}

/// The remaining timeout, in the format that the client used. Redis 5 accepts only whole seconds.
fn time_left(text: &[u8], unit: Unit, left_us: u64) -> String {
    let left_us = left_us.max(LEFT_US_MIN);
    match unit {
        Unit::Milliseconds => left_us.div_ceil(1_000).to_string(),
        Unit::Seconds if text.iter().all(u8::is_ascii_digit) => {
            left_us.div_ceil(1_000_000).to_string()
        }
        Unit::Seconds => {
            let ms = left_us.div_ceil(1_000);
            format!("{}.{:03}", ms / 1_000, ms % 1_000)
        }
    }
}

/// The last id of a stream, from the reply to XINFO STREAM. A missing stream has the id `0-0`.
pub(super) fn stream_end(reply: &[u8]) -> Vec<u8> {
    const FIELD: &[u8] = b"$17\r\nlast-generated-id\r\n$";
    // Only numbers come before it, so the match is the field.
    let id = memchr::memmem::find(reply, FIELD).and_then(|field| {
        let rest = &reply[field + FIELD.len()..];
        let start = memchr::memchr(b'\n', rest)? + 1;
        let end = memchr::memchr(b'\r', &rest[start..])?;
        Some(rest[start..start + end].to_vec())
    });
    match id {
        Some(id) => id,
        None if reply.starts_with(b"-ERR no such key") => b"0-0".to_vec(),
        // The server reports the error when the stream is read.
        None => b"$".to_vec(),
    }
}
