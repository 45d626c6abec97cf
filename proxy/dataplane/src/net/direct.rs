//! Sockets on which large values arrive. They are read directly, not through a driver's buffers.
//!
//! The driver only reports that such a socket is readable. Its owner then chooses where the next
//! bytes go (see [`Source`]): into a buffer of its own, or through a pipe to another socket. Any
//! other bytes go into one scratch buffer, which stays in the processor's cache.
//!
//! The sockets take turns, and each turn reads a limited number of bytes. So a large value delays
//! other connections only for as long as one piece of it takes.

use super::Token;
use super::peek::{Peeks, is_tcp};
use super::pipe::{self, Pipe};
use super::uring::{receive_into, set_low_water};
use crate::engine::Parcel;
use rustix::io::Errno;
use rustix::net::SendFlags;
use rustix::pipe::{SpliceFlags, splice};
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

/// How many bytes [`Source::look_behind`] returns at most.
const BEHIND_BYTES_MAX: usize = 2048;

/// A socket that has bytes. Its owner may look at them, and then calls at most one of the other
/// methods. Unless the owner takes or awaits bytes, they are reported as received.
pub trait Source: Debug {
    /// Reports at most `max` bytes as received, so that the owner can choose again after them.
    fn limit(&mut self, max: usize);

    /// Appends at most `max` bytes to `buffer`, within its capacity. Returns their number.
    fn read(&mut self, buffer: &mut Vec<u8>, max: usize) -> usize;

    /// Sends `head` and then at most `max` of the socket's bytes to another socket, without
    /// waiting. Returns how many bytes of both were sent. Bytes that were read and could not be
    /// sent are reported as received.
    fn pass(&mut self, to: Token, head: &[u8], max: usize) -> usize;

    /// Looks at the bytes that follow the next `count`, and takes none.
    fn look_behind(&mut self, count: usize, may_wait: bool) -> Behind;

    /// Takes the rest of a request that has arrived whole. Sends its head and its value to another
    /// socket, as far as that is possible without waiting, and returns how many bytes of both were
    /// sent. If that is 0, nothing was taken.
    fn relay(&mut self, to: Token, parcel: Parcel<'_>) -> usize;
}

/// The result of [`Source::look_behind`].
#[derive(Debug, PartialEq, Eq)]
pub enum Behind {
    /// Some of the bytes.
    Bytes(Vec<u8>),
    /// They have not arrived. The socket is readable again when they have, or cannot.
    Awaited,
    /// They have not arrived, or the system cannot show them.
    Unknown,
}

/// How a driver reads a socket.
#[derive(Debug, Default)]
pub(super) struct Mode {
    /// How many more calm reads are direct ones.
    credit: u8,
    /// It waits for a direct read, and the driver leaves it alone.
    pub(super) is_held: bool,
    is_nonblocking: bool,
    /// It only counts as readable once many bytes have arrived.
    awaits_many: bool,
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
    pub(super) fn after(&mut self, socket: &OwnedFd, end: End, bytes: usize) {
        self.is_held = false;
        self.awaits_many = match end {
            End::Awaits(count) => set_low_water(socket, count).is_ok() || self.awaits_many,
            _ => self.awaits_many && set_low_water(socket, 1).is_err(),
        };
        self.credit = match end {
            End::Over => 0,
            End::Awaits(_) => CALM_READS,
            _ if bytes >= BUSY_BYTES => CALM_READS,
            _ => self.credit.saturating_sub(1),
        };
    }

    pub(super) fn awaits_many(&self) -> bool {
        self.awaits_many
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
    /// Its owner takes nothing until the socket has this many bytes.
    Awaits(usize),
    /// The driver takes the socket back. It finds the end of the stream, if there is one.
    Over,
}

/// The sockets of a driver, as direct reads need them.
pub(super) trait Descriptors: Debug {
    fn socket(&self, token: Token) -> Option<&OwnedFd>;

    /// Prepares to splice from one socket to another. Returns whether that is possible now.
    fn allow_splice(&mut self, from: Token, to: Token) -> bool;

    /// Whether the last reads of a socket have ended with [`End::Awaits`].
    fn has_awaited(&self, token: Token) -> bool;
}

/// The memory of a shard for direct reads.
#[derive(Debug)]
pub(super) struct Reader {
    scratch: Vec<u8>,
    /// It is empty between two reads. `None` if the system refuses the pipe or `splice`.
    pipe: Option<Pipe>,
    peeks: Peeks,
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
    /// The reader of one of `shards` shards.
    pub(super) fn new(shards: usize) -> Self {
        let pipe = pipe::open(shards).inspect_err(|error| {
            tracing::warn!(
                "a shard copies large values, which uses more CPU, because it gets no pipe for \
                 splice: {error}; check the limits fs.pipe-user-pages-soft and -hard and that of \
                 open files, and restart the proxy"
            );
        });
        Self {
            scratch: Vec::with_capacity(PIECE_BYTES_MAX),
            pipe: pipe.ok(),
            peeks: Peeks::probe(),
        }
    }

    pub(super) fn can_splice(&self) -> bool {
        self.pipe.is_some()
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
        let (pipe, peeks, max) = (&mut self.pipe, self.peeks, PIECE_BYTES_MAX);
        let mut read = Read { sockets, token, pipe, peeks, max, taken: None, in_pipe: 0 };
        choose(&mut read);
        self.scratch.clear();
        if read.taken.is_none() {
            read.read(&mut self.scratch, RECEIVED_BYTES_MAX);
        }
        let Read { taken, in_pipe, .. } = read;
        empty_pipe(&mut self.pipe, &mut self.scratch, in_pipe)?;
        let (count, end) = match taken {
            Some(Ok((_, end @ End::Awaits(_)))) => (0, end),
            None | Some(Ok((0, _))) => (0, End::Over),
            Some(Ok(taken)) => taken,
            Some(Err(Errno::AGAIN | Errno::INTR)) => (0, End::Drained),
            Some(Err(error)) => return Err(error.into()),
        };
        Ok(Piece { count, rest: &self.scratch, end })
    }
}

/// Moves the `count` bytes that could not be sent to a buffer with room for them. A pipe with bytes
/// of one connection is never used for another.
fn empty_pipe(pipe: &mut Option<Pipe>, buffer: &mut Vec<u8>, count: usize) -> Result<(), Errno> {
    if count > 0 {
        let ends = pipe.take().ok_or(Errno::BADF)?;
        if rustix::io::read(&ends.0, rustix::buffer::spare_capacity(buffer))? != count {
            return Err(Errno::IO);
        }
        *pipe = Some(ends);
    }
    Ok(())
}

/// One direct read.
#[derive(Debug)]
struct Read<'a, D> {
    sockets: &'a mut D,
    token: Token,
    pipe: &'a mut Option<Pipe>,
    peeks: Peeks,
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
            tracing::warn!("large values are copied, because the system refuses splice: {error}");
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

    fn look_behind(&mut self, count: usize, may_wait: bool) -> Behind {
        let socket = self.sockets.socket(self.token).filter(|_| self.pipe.is_some());
        let mut bytes = vec![0; BEHIND_BYTES_MAX];
        match socket.map(|socket| self.peeks.at(socket, count, &mut bytes)) {
            Some(Ok(found @ 1..)) => {
                bytes.truncate(found);
                Behind::Bytes(bytes)
            }
            // A wait also ends when the socket's buffer is full, or its peer has left. Only TCP
            // grows its buffer for bytes that are awaited, and reports when it is full.
            Some(Err(Errno::AGAIN))
                if may_wait
                    && !self.sockets.has_awaited(self.token)
                    && socket.is_some_and(is_tcp) =>
            {
                self.taken = Some(Ok((0, End::Awaits(count + 1))));
                Behind::Awaited
            }
            _ => Behind::Unknown,
        }
    }

    fn relay(&mut self, to: Token, Parcel { head, value, tail, unsent }: Parcel<'_>) -> usize {
        if self.pipe.is_none() || !self.sockets.allow_splice(self.token, to) {
            return 0;
        }
        let (Some(from), Some(to), Some((outlet, inlet))) =
            (self.sockets.socket(self.token), self.sockets.socket(to), &*self.pipe)
        else {
            return 0;
        };
        // If a send fails, the driver reports the error with the next one.
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL | SendFlags::MORE;
        let Ok(of_head @ 1..) = rustix::net::send(to, head, flags) else { return 0 };
        let flags = SpliceFlags::NONBLOCK | SpliceFlags::MORE;
        let (mut taken, mut spliced) = (0, 0);
        while of_head == head.len()
            && taken == spliced
            && taken < value
            && let Ok(count @ 1..) = splice(from, None, inlet, None, value - taken, flags)
        {
            taken += count;
            spliced += splice(outlet, None, to, None, count, flags).unwrap_or(0);
        }
        let read = empty_pipe(self.pipe, unsent, taken - spliced)
            .and_then(|()| receive_all(from, unsent, value + tail - taken));
        unsent.truncate(value - spliced);
        self.taken = Some(read.map(|()| (value + tail, End::More)));
        of_head + spliced
    }
}

/// Appends `count` bytes that have already arrived to a buffer with room for them.
fn receive_all(socket: &OwnedFd, buffer: &mut Vec<u8>, mut count: usize) -> Result<(), Errno> {
    while count > 0 {
        match receive_into(socket, buffer, count) {
            Ok(0) | Err(Errno::AGAIN) => return Err(Errno::NODATA),
            Err(Errno::INTR) => {}
            received => count -= received?,
        }
    }
    Ok(())
}
