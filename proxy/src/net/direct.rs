//! Sockets on which large values arrive. They are read directly, not through a driver's buffers.
//!
//! The driver only reports that such a socket is readable. Its owner then chooses where the next
//! bytes go (see [`Source`]): into a buffer of its own, or through a pipe to another socket. Any
//! other bytes go into one scratch buffer, which stays in the processor's cache.
//!
//! The sockets take turns, and each turn reads a limited number of bytes. So a large value delays
//! other connections only for as long as one piece of it takes.

use super::Token;
use super::uring::receive_into;
use rustix::io::Errno;
use rustix::net::SendFlags;
use rustix::pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice};
use std::fmt::Debug;
use std::io;
use std::os::fd::OwnedFd;

/// How many bytes are sent to a socket in one turn. A turn also stops reading directly once it has
/// read this many. Larger pieces save a little CPU time, and delay small requests.
pub(super) const PIECE_BYTES_MAX: usize = 256 << 10;

/// How many bytes are read at a time if the owner does not choose where they go.
const RECEIVED_BYTES_MAX: usize = 128 << 10;

/// A socket is read directly once this many bytes arrive at a time...
pub(super) const BUSY_BYTES: usize = 16 << 10;

/// ...and until fewer have arrived this many times in a row.
const CALM_READS: u8 = 16;

/// A socket that has bytes. Its owner calls at most one of these methods. Unless the owner takes
/// bytes, they are reported as received.
pub trait Source: Debug {
    /// Reports at most `max` bytes as received, so that the owner can choose again after them.
    fn limit(&mut self, max: usize);

    /// Appends at most `max` bytes to `buffer`, within its capacity. Returns their number.
    fn read(&mut self, buffer: &mut Vec<u8>, max: usize) -> usize;

    /// Sends `head` and then at most `max` of the socket's bytes to another socket, without
    /// waiting. Returns how many bytes of both were sent. Bytes that were read and could not be
    /// sent are reported as received.
    fn pass(&mut self, to: Token, head: &[u8], max: usize) -> usize;
}

/// How a driver reads a socket.
#[derive(Debug, Default)]
pub(super) struct Mode {
    /// How many more calm reads are direct ones.
    credit: u8,
    /// It waits for a direct read, and the driver leaves it alone.
    pub(super) is_held: bool,
    is_nonblocking: bool,
}

impl Mode {
    #[inline]
    pub(super) fn is_direct(&self) -> bool {
        self.credit > 0
    }

    pub(super) fn begin_direct(&mut self) {
        self.credit = CALM_READS;
    }

    /// Records how the direct reads of a turn have ended.
    pub(super) fn after(&mut self, end: End, bytes: usize) {
        self.is_held = false;
        self.credit = match end {
            End::Over => 0,
            _ if bytes >= BUSY_BYTES => CALM_READS,
            _ => self.credit.saturating_sub(1),
        };
    }

    /// `splice` has no flag that keeps it from waiting for a socket. Returns whether it will not.
    pub(super) fn allow_splice(&mut self, socket: &OwnedFd) -> bool {
        self.is_nonblocking =
            self.is_nonblocking || rustix::io::ioctl_fionbio(socket, true).is_ok();
        self.is_nonblocking
    }
}

/// What a direct read has left in the socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// There may be more bytes.
    More,
    Drained,
    /// The driver takes the socket back. It finds the end of the stream, if there is one.
    Over,
}

/// The sockets of a driver, as direct reads need them.
pub(super) trait Descriptors: Debug {
    fn socket(&self, token: Token) -> Option<&OwnedFd>;

    /// Prepares to splice from one socket to another. Returns whether that is possible now.
    fn allow_splice(&mut self, from: Token, to: Token) -> bool;
}

/// The memory of a shard for direct reads.
#[derive(Debug)]
pub(super) struct Reader {
    scratch: Vec<u8>,
    /// Its ends for reading and writing. It is empty between two reads. `None` if the system
    /// refuses a pipe of this size, or `splice`.
    pipe: Option<(OwnedFd, OwnedFd)>,
}

/// The result of one direct read.
#[derive(Debug)]
pub(super) struct Piece<'a> {
    /// How many bytes were taken from the socket.
    pub(super) count: usize,
    /// Those of them that the owner does not have yet.
    pub(super) rest: &'a [u8],
    pub(super) end: End,
}

impl Reader {
    pub(super) fn new() -> Self {
        // A pipe's size counts pages, and a packet of 1500 bytes may take one of them.
        let pipe = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK).ok();
        let pipe = pipe.filter(|(end, _)| {
            [4, 1].iter().any(|times| fcntl_setpipe_size(end, times * PIECE_BYTES_MAX).is_ok())
        });
        Self { scratch: Vec::with_capacity(PIECE_BYTES_MAX), pipe }
    }

    /// Reads at most one piece from a socket. `choose` may say where they go.
    ///
    /// # Errors
    /// The connection has failed.
    pub(super) fn read(
        &mut self,
        (sockets, token): (&mut impl Descriptors, Token),
        choose: impl FnOnce(&mut dyn Source),
    ) -> io::Result<Piece<'_>> {
        let pipe = &mut self.pipe;
        let mut read = Read { sockets, token, pipe, max: PIECE_BYTES_MAX, taken: None, in_pipe: 0 };
        choose(&mut read);
        self.scratch.clear();
        if read.taken.is_none() {
            read.read(&mut self.scratch, RECEIVED_BYTES_MAX);
        }
        let Read { taken, in_pipe, .. } = read;
        if in_pipe > 0 {
            self.empty_pipe(in_pipe)?;
        }
        let (count, end) = match taken {
            None | Some(Ok((0, _))) => (0, End::Over),
            Some(Ok(taken)) => taken,
            Some(Err(Errno::AGAIN | Errno::INTR)) => (0, End::Drained),
            Some(Err(error)) => return Err(error.into()),
        };
        Ok(Piece { count, rest: &self.scratch, end })
    }

    /// Moves the bytes that could not be sent to the scratch buffer. A pipe with bytes of one
    /// connection is never used for another.
    fn empty_pipe(&mut self, count: usize) -> io::Result<()> {
        let pipe = self.pipe.take().ok_or(Errno::BADF)?;
        let spare = rustix::buffer::spare_capacity(&mut self.scratch);
        if rustix::io::read(&pipe.0, spare)? != count {
            return Err(io::Error::other("a pipe has lost bytes"));
        }
        self.pipe = Some(pipe);
        Ok(())
    }
}

/// One direct read.
#[derive(Debug)]
struct Read<'a, D> {
    sockets: &'a mut D,
    token: Token,
    pipe: &'a mut Option<(OwnedFd, OwnedFd)>,
    max: usize,
    /// How many bytes were taken from the socket; `None` before it is read.
    taken: Option<Result<(usize, End), Errno>>,
    in_pipe: usize,
}

impl<D: Descriptors> Source for Read<'_, D> {
    fn limit(&mut self, max: usize) {
        self.max = self.max.min(max.max(1));
    }

    fn read(&mut self, buffer: &mut Vec<u8>, max: usize) -> usize {
        let max = max.min(self.max).min(buffer.capacity() - buffer.len());
        let Some(socket) = self.sockets.socket(self.token).filter(|_| max > 0) else { return 0 };
        let count = receive_into(socket, buffer, max);
        let end = |count| if count < max { End::Drained } else { End::More };
        self.taken = Some(count.map(|count| (count, end(count))));
        count.unwrap_or(0)
    }

    fn pass(&mut self, to: Token, head: &[u8], max: usize) -> usize {
        if self.pipe.is_none() || !self.sockets.allow_splice(self.token, to) {
            return 0;
        }
        let (Some(from), Some(to), Some((outlet, inlet))) =
            (self.sockets.socket(self.token), self.sockets.socket(to), &*self.pipe)
        else {
            return 0;
        };
        let taken = splice(from, None, inlet, None, max.min(self.max), SpliceFlags::NONBLOCK);
        if let Err(error @ (Errno::NOSYS | Errno::PERM | Errno::INVAL)) = taken {
            tracing::warn!("large replies are copied, because the system refuses splice: {error}");
            *self.pipe = None;
            return 0;
        }
        // A full pipe also ends a splice early, so the socket may have more.
        self.taken = Some(taken.map(|count| (count, End::More)));
        let Ok(count @ 1..) = taken else { return 0 };
        // If a send fails, the driver sends the same bytes again, and reports the error.
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL | SendFlags::MORE;
        let of_head = match head {
            [] => 0,
            head => rustix::net::send(to, head, flags).unwrap_or(0),
        };
        let of_socket = match of_head == head.len() {
            true => splice(outlet, None, to, None, count, SpliceFlags::NONBLOCK).unwrap_or(0),
            false => 0,
        };
        self.in_pipe = count - of_socket;
        of_head + of_socket
    }
}
