//! RESP: parses requests and replies, and writes replies. Pure: bytes in, positions out.
//!
//! It knows nothing about sessions, commands or sockets. [`request`] parses what clients send,
//! [`reply`] finds the end of a server's reply, `read` parses whole replies, and [`write`] builds
//! replies and requests. [`encode`] does the same in buffers of their own.

pub mod encode;
pub mod inline;
pub mod read;
pub mod reply;
pub mod request;
pub mod write;

pub use request::{Request, Span};

/// The protocol of a connection, which determines the types of its replies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum Protocol {
    /// The protocol of every new connection.
    #[default]
    Resp2,
    /// After `HELLO 3`.
    Resp3,
}

impl Protocol {
    /// The version number in HELLO.
    #[must_use]
    pub fn version(self) -> u8 {
        match self {
            Self::Resp2 => 2,
            Self::Resp3 => 3,
        }
    }
}

/// The longest line that is not a bulk string: inline requests, and the counts of arrays and bulk
/// strings (Redis's `PROTO_INLINE_MAX_SIZE`).
pub const LINE_BYTES_MAX: usize = 64 * 1024;
