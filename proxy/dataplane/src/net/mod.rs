//! The sockets of a shard: bytes out, events in. Nothing here knows about Redis.
//!
//! [`Sockets`] is the only interface for shards. Below it are two drivers with the same behaviour:
//! [`uring`], and [`epoll`] for machines where io_uring is missing or forbidden. Between them,
//! [`tls`] encrypts the connections that use TLS, and [`direct`] reads those with large values.
//! [`peek`] tries whether the system can show the end of such a value, and [`pipe`] sizes the pipe
//! that it passes.

mod certificate;
mod direct;
pub mod epoll;
pub mod greeting;
mod peek;
mod pipe;
mod sockets;
mod tls;
pub mod uring;

pub use direct::{Behind, Source};
pub use sockets::{Driver, Sockets, choose, warn_of_epoll};

use std::io;
use std::os::fd::OwnedFd;

/// How many connections a listener accepts per turn, so that a flood of them does not delay
/// clients.
const ACCEPTS_MAX: usize = 16;

/// Identifies a socket of a driver. It can be reused after the socket's [`Event::Closed`].
pub type Token = u32;

/// Something that happened to a socket. `user` is the number that the socket was added with.
#[derive(Debug)]
pub enum Event<'a, B> {
    /// A listener has a new connection.
    Accepted {
        /// The listener's user number.
        user: u64,
        /// The connection.
        socket: OwnedFd,
    },
    /// A listener could not accept a connection. It accepts again after `listen_again`.
    AcceptFailed(io::Error),
    /// An outgoing connection is established, or the TLS handshake of an encrypted one is complete.
    Connected {
        /// The socket's user number.
        user: u64,
        /// The name in the peer's certificate, if certificates name users.
        peer: Option<String>,
    },
    /// Bytes have arrived.
    Received {
        /// The socket's user number.
        user: u64,
        /// The bytes, valid only while the event is being handled.
        bytes: &'a [u8],
    },
    /// Many bytes are arriving on an unencrypted socket, and the owner may choose where they go.
    Readable {
        /// The socket's user number.
        user: u64,
        /// The socket.
        source: &'a mut dyn Source,
    },
    /// The peer sends no more.
    Ended {
        /// The socket's user number.
        user: u64,
    },
    /// The socket cannot be used any more and must be closed.
    Failed {
        /// The socket's user number.
        user: u64,
        /// Why.
        error: io::Error,
    },
    /// The peer has reset the connection, so nothing more can be sent. Bytes that had arrived are
    /// still received, up to [`Event::Ended`] or [`Event::Failed`].
    Reset {
        /// The socket's user number.
        user: u64,
        /// The error of the send.
        error: io::Error,
    },
    /// Some bytes were sent.
    Sent {
        /// The socket's user number.
        user: u64,
        /// How many.
        bytes: usize,
        /// The buffer, if all of it was sent. Nothing is being sent now.
        done: Option<B>,
    },
    /// The socket is closed.
    Closed {
        /// The socket's user number.
        user: u64,
    },
    /// The eventfd was written to.
    Woken,
}

impl<B> Event<'_, B> {
    fn of_failed_send(user: u64, error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset => {
                Self::Reset { user, error }
            }
            _ => Self::Failed { user, error },
        }
    }
}

#[cfg(test)]
mod tests;
