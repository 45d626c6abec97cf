//! Reads whose replies can be cached.

use crate::command::{CommandId, ids};
use crate::resp::reply::take_bulk;
use crate::resp::{Request, write};

/// The most bytes that the arguments after the key may have.
const REST_BYTES_MAX: usize = 1024;

/// Hashes are cached only if a read has at most this many fields.
const FIELDS_MAX: usize = 256;

/// A request that reads one key.
#[derive(Debug, Clone, Copy)]
pub(super) struct Read<'a> {
    pub(super) command: CommandId,
    pub(super) key: &'a [u8],
    /// The number of arguments after the key.
    pub(super) more: usize,
    /// These arguments, as sent.
    pub(super) rest: &'a [u8],
}

impl<'a> Read<'a> {
    /// The read that a request makes; `None` if its reply cannot be cached.
    pub(super) fn new(command: CommandId, request: &Request<'a>) -> Option<Self> {
        let more = request.len().checked_sub(2)?;
        let read = Self { command, key: request.arg(1), more, rest: request.raw(2, more) };
        (is_cached(command, more) && read.rest.len() <= REST_BYTES_MAX).then_some(read)
    }

    /// A read without further arguments.
    pub(super) fn of_key(command: CommandId, key: &'a [u8]) -> Self {
        Self { command, key, more: 0, rest: b"" }
    }

    /// The request in wire format.
    pub(super) fn request(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        write::array(&mut bytes, 2 + self.more);
        write::bulk(&mut bytes, self.command.command().name.as_bytes());
        write::bulk(&mut bytes, self.key);
        bytes.extend_from_slice(self.rest);
        bytes
    }
}

/// Whether replies to this command are cached. They depend on nothing but the key's value, and have
/// the same structure in both protocols. `more` is the number of arguments after the key.
fn is_cached(command: CommandId, more: usize) -> bool {
    match command {
        ids::BITCOUNT
        | ids::GET
        | ids::GETBIT
        | ids::GETRANGE
        | ids::HEXISTS
        | ids::HGET
        | ids::HGETALL
        | ids::HMGET
        | ids::HSTRLEN
        | ids::LINDEX
        | ids::LLEN
        | ids::LRANGE
        | ids::PTTL
        | ids::SCARD
        | ids::SISMEMBER
        | ids::SMEMBERS
        | ids::SMISMEMBER
        | ids::STRLEN
        | ids::TTL
        | ids::TYPE
        | ids::ZCARD
        | ids::ZCOUNT
        | ids::ZMSCORE
        | ids::ZRANGE
        | ids::ZRANGEBYSCORE
        | ids::ZREVRANGE
        | ids::ZREVRANGEBYSCORE
        | ids::ZSCORE => true,
        // With WITHSCORE, a missing member has another kind of null.
        ids::ZRANK | ids::ZREVRANK => more == 1,
        _ => false,
    }
}

/// Whether the reply depends on the time left to live. It can be cached only for a key that does
/// not expire.
pub(super) fn is_about_time(command: CommandId) -> bool {
    matches!(command, ids::TTL | ids::PTTL)
}

/// Whether the command reads fields of a hash, which may expire one by one.
pub(super) fn reads_fields(command: CommandId) -> bool {
    matches!(command, ids::HEXISTS | ids::HGET | ids::HGETALL | ids::HMGET | ids::HSTRLEN)
}

/// The fields of a hash that a read has read, from its arguments after the key or from its reply.
/// `None` if they are too many to check, or if the reply is an error.
pub(super) fn fields<'a>(
    command: CommandId,
    rest: &'a [u8],
    reply: &'a [u8],
) -> Option<Vec<&'a [u8]>> {
    let from_reply = command == ids::HGETALL;
    let mut left = if from_reply { &reply[memchr::memchr(b'\n', reply)? + 1..] } else { rest };
    if reply.first() == Some(&b'-') {
        return None;
    }
    let mut fields = Vec::new();
    while !left.is_empty() {
        fields.push(take_bulk(&mut left)?);
        if from_reply {
            take_bulk(&mut left)?;
        }
        if fields.len() > FIELDS_MAX {
            return None;
        }
    }
    Some(fields)
}

/// Whether the command may return members with their scores. RESP3 nests each pair.
pub(super) fn may_return_pairs(command: CommandId) -> bool {
    matches!(command, ids::ZRANGE | ids::ZRANGEBYSCORE | ids::ZREVRANGE | ids::ZREVRANGEBYSCORE)
}
