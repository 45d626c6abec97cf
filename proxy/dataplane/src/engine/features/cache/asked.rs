//! What the cache asks servers, and what their replies say about expiry.

use super::read::{self, Read};
use crate::command::{CommandId, ids};
use crate::resp::request::strict_integer;

/// A request of the cache, in the order of the replies.
#[derive(Debug)]
pub(super) enum Asked {
    /// The time to live of the key that is read next.
    Expiry,
    /// A read.
    Reply(Fetch),
    /// The time to live of the fields that were read.
    Fields(Fetch),
    /// A PING, which shows that the connection works.
    Ping,
}

/// A reply that is being fetched.
#[derive(Debug)]
pub(super) struct Fetch {
    pub(super) database: u16,
    pub(super) key: Box<[u8]>,
    pub(super) command: CommandId,
    pub(super) rest: Box<[u8]>,
    /// When the key expires at the earliest; `None` if that is not known.
    pub(super) expires_us: Option<u64>,
    /// The number of changes of its key when the time to live arrived.
    pub(super) changes: u64,
    /// The reply, while the expiry of a hash's fields is being checked.
    pub(super) reply: Box<[u8]>,
}

impl Fetch {
    /// A read that is about to be sent.
    pub(super) fn new(database: u16, read: &Read<'_>) -> Self {
        Self {
            database,
            key: read.key.into(),
            command: read.command,
            rest: read.rest.into(),
            expires_us: None,
            changes: 0,
            reply: Box::default(),
        }
    }

    pub(super) fn is_of(&self, database: u16, read: &Read<'_>) -> bool {
        (self.database, self.command) == (database, read.command)
            && *self.key == *read.key
            && *self.rest == *read.rest
    }

    /// The fields of a hash that were read. `None` if they cannot be checked.
    pub(super) fn fields(&self) -> Option<Vec<&[u8]>> {
        read::fields(self.command, &self.rest, &self.reply)
    }

    /// How many of these fields were missing.
    pub(super) fn missing(&self) -> usize {
        match self.command {
            ids::HGETALL => 0,
            ids::HMGET => crate::resp::read::elements(&self.reply)
                .map_or(0, |all| all.filter(|one| matches!(*one, b"_\r\n" | b"$-1\r\n")).count()),
            _ => usize::from(matches!(&*self.reply, b"_\r\n" | b"$-1\r\n" | b":0\r\n")),
        }
    }
}

/// When a key expires, according to the reply to a PTTL that was sent at `asked_us`. `u64::MAX` for
/// never, `None` if the reply is an error.
pub(super) fn expires_us(reply: &[u8], asked_us: u64) -> Option<u64> {
    let left_ms = strict_integer(reply.strip_prefix(b":")?.strip_suffix(b"\r\n")?)?;
    // Negative for a key that does not exist or does not expire.
    Some(
        u64::try_from(left_ms)
            .map_or(u64::MAX, |left_ms| asked_us.saturating_add(left_ms.saturating_mul(1000))),
    )
}

/// Whether a reply to HPTTL means that no field expires. `missing` fields had no value before. If
/// more are missing now, they have just expired, and the server may not report that soon.
pub(super) fn no_field_expires(reply: &[u8], missing: usize) -> bool {
    let mut lines = reply.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    let has_head = lines.next().is_some_and(|first| first.starts_with(b"*"));
    let lines: Vec<&[u8]> = lines.collect();
    has_head
        && lines.iter().all(|line| line.starts_with(b":-"))
        && lines.iter().filter(|line| **line == b":-2\r").count() <= missing
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_that_has_just_expired_is_noticed() {
        assert!(no_field_expires(b"*2\r\n:-1\r\n:-2\r\n", 1));
        assert!(!no_field_expires(b"*2\r\n:-1\r\n:-2\r\n", 0));
        assert!(!no_field_expires(b"*1\r\n:7\r\n", 1));
    }
}
