//! Reads bytes in the middle of a socket's queue, if the system really can.
//!
//! Linux before 6.9 refuses `SO_PEEK_OFF` for TCP. gVisor accepts the option and ignores it, so a
//! peek returns the first bytes instead. Only a trial with known bytes tells the two from a system
//! on which it works.

use super::uring::peek_at;
use rustix::io::Errno;
use rustix::net::sockopt::{self, Timeout};
use rustix::net::{RecvFlags, SendFlags, ipproto};
use std::io;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::LazyLock;
use std::time::Duration;

/// How long a step of the trial may take. A firewall may drop packets even on the loopback device.
const TRIAL_TIMEOUT: Duration = Duration::from_millis(500);

/// The kinds of sockets on which a peek obeys its offset.
#[derive(Debug, Clone, Copy)]
pub(super) struct Peeks {
    tcp: bool,
    unix: bool,
}

impl Peeks {
    /// Tries both kinds, once per process.
    pub(super) fn probe() -> Self {
        static FOUND: LazyLock<Peeks> = LazyLock::new(|| {
            let unix = UnixStream::pair().map(|(one, other)| (one.into(), other.into()));
            let [tcp, unix] = [tcp_pair(), unix].map(|pair| pair.and_then(trial).unwrap_or(false));
            if !tcp {
                tracing::info!(
                    "large writes are copied, because SO_PEEK_OFF does not work for TCP"
                );
            }
            Peeks { tcp, unix }
        });
        *FOUND
    }

    /// Copies the bytes that follow the next `offset`, without taking any and without waiting.
    /// Returns their number.
    ///
    /// # Errors
    /// `AGAIN` if they have not arrived, and another error if the system cannot show them.
    pub(super) fn at(self, socket: &OwnedFd, offset: usize, to: &mut [u8]) -> Result<usize, Errno> {
        let works = if self.tcp == self.unix || is_tcp(socket) { self.tcp } else { self.unix };
        if works { peek_at(socket, offset, to) } else { Err(Errno::OPNOTSUPP) }
    }
}

pub(super) fn is_tcp(socket: &OwnedFd) -> bool {
    sockopt::socket_protocol(socket).is_ok_and(|protocol| protocol == Some(ipproto::TCP))
}

fn tcp_pair() -> io::Result<(OwnedFd, OwnedFd)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    sockopt::set_socket_timeout(&listener, Timeout::Recv, Some(TRIAL_TIMEOUT))?;
    let sender = TcpStream::connect_timeout(&listener.local_addr()?, TRIAL_TIMEOUT)?;
    Ok((sender.into(), listener.accept()?.0.into()))
}

/// Whether a peek finds the bytes at its offset, and none behind the last one.
fn trial((sender, receiver): (OwnedFd, OwnedFd)) -> io::Result<bool> {
    const SENT: &[u8] = b"abcd";
    let mut bytes = [0; SENT.len()];
    rustix::net::send(&sender, SENT, SendFlags::NOSIGNAL)?;
    sockopt::set_socket_timeout(&receiver, Timeout::Recv, Some(TRIAL_TIMEOUT))?;
    // This waits until they have arrived.
    rustix::net::recv(&receiver, &mut bytes, RecvFlags::PEEK)?;
    let found = peek_at(&receiver, 1, &mut bytes)?;
    let is_right = bytes[..found] == SENT[1..];
    Ok(is_right && peek_at(&receiver, SENT.len(), &mut bytes) == Err(Errno::AGAIN))
}
