//! The sockets of one `io_uring`, and the operations that their owner submits.

mod completions;
mod listeners;

use super::StableBytes;
use super::buffers::{Buffers, GROUP};
#[cfg(doc)]
use crate::net::Event;
use crate::net::Token;
use crate::net::direct::{End, Mode, PIECE_BYTES_MAX};
use io_uring::types::{CancelBuilder, Fd};
use io_uring::{IoUring, opcode, squeue};
use listeners::Listener;
use rustix::event::PollFlags;
use rustix::net::SendFlags;
use slab::Slab;
use socket2::SockAddr;
use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

/// The size of a ring.
#[derive(Debug, Clone)]
pub struct RingConfig {
    /// Submission entries. If a turn uses more, it submits more than once.
    pub submissions: u32,
    /// Completion entries.
    pub completions: u32,
    /// Receive buffers, a power of two.
    pub buffers: u16,
    /// The size of each buffer, in bytes.
    pub buffer_bytes: usize,
}

impl Default for RingConfig {
    fn default() -> Self {
        Self { submissions: 1024, completions: 8192, buffers: 256, buffer_bytes: 16 * 1024 }
    }
}

/// The kind of an operation, in the upper half of its user data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u64)]
enum Op {
    /// Also the wait until a socket can be read directly.
    Receive = 1,
    Send = 2,
    Connect = 3,
    Accept = 4,
    Wake = 5,
    /// Also other operations whose completion only ends a wait.
    Cancel = 6,
}

impl Op {
    fn of(user_data: u64) -> Option<Self> {
        [Self::Receive, Self::Send, Self::Connect, Self::Accept, Self::Wake, Self::Cancel]
            .into_iter()
            .find(|op| *op as u64 == user_data >> 32)
    }

    #[inline]
    fn data(self, token: Token) -> u64 {
        (self as u64) << 32 | u64::from(token)
    }
}

#[derive(Debug)]
struct Socket<B> {
    fd: OwnedFd,
    user: u64,
    /// The buffer that the kernel reads from, and how much of it has been sent.
    sending: Option<(B, usize)>,
    /// The connection is closed after these bytes.
    last: bool,
    /// The address of the connection being made.
    address: Option<Box<SockAddr>>,
    /// Operations that the kernel has not completed yet.
    operations: u8,
    /// One of these operations is a receive.
    receiving: bool,
    /// That receive only waits for bytes.
    polling: bool,
    mode: Mode,
    /// The owner has asked to receive.
    wanted: bool,
    /// The peer has sent its last byte.
    ended: bool,
    /// Nothing more is sent, and received bytes are dropped. The value is the owner's deadline.
    lingering: Option<u64>,
    closing: bool,
}

/// The sockets of a shard. See the module's documentation.
pub struct Ring<B: StableBytes> {
    // Dropped first: after that, the kernel does not touch the fields below.
    ring: IoUring,
    buffers: Buffers,
    sockets: Slab<Socket<B>>,
    listeners: Vec<Listener>,
    wake: Option<(OwnedFd, Box<u64>)>,
    /// Sockets whose receive found no buffer or was ended by the kernel. They receive again after
    /// the turn.
    rearm: Vec<Token>,
    /// Sockets that wait for a direct read.
    readable: VecDeque<Token>,
    /// Sockets to be freed at the end of the turn.
    closed: Vec<Token>,
    batch: Vec<(u64, i32, u32)>,
    /// How many completions of the next submission do not end its wait.
    quiet: usize,
}

impl<B: StableBytes> std::fmt::Debug for Ring<B> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Ring").field("sockets", &self.sockets.len()).finish_non_exhaustive()
    }
}

impl<B: StableBytes> Drop for Ring<B> {
    fn drop(&mut self) {
        // Closing a ring cancels its operations only some time later, and their memory must outlive
        // them. If the kernel cannot cancel them now, the memory is never freed.
        let all = CancelBuilder::any();
        let idle = self.wake.is_none() && self.sockets.is_empty();
        if idle || self.ring.submitter().register_sync_cancel(None, all).is_ok() {
            return;
        }
        for socket in std::mem::take(&mut self.sockets) {
            std::mem::forget(socket);
        }
        std::mem::forget(self.wake.take());
        self.buffers.leak();
    }
}

impl<B: StableBytes> Ring<B> {
    /// Creates a ring for the calling thread. No other thread may use it.
    ///
    /// # Errors
    /// The kernel's error; [`super::probe`] explains it.
    pub fn new(config: &RingConfig) -> io::Result<Self> {
        let ring = IoUring::builder()
            .setup_single_issuer()
            .setup_coop_taskrun()
            .setup_defer_taskrun()
            .setup_taskrun_flag()
            .setup_submit_all()
            .setup_cqsize(config.completions)
            .build(config.submissions)?;
        let buffers = Buffers::register(&ring.submitter(), config.buffers, config.buffer_bytes)?;
        Ok(Self {
            ring,
            buffers,
            sockets: Slab::new(),
            listeners: Vec::new(),
            wake: None,
            rearm: Vec::new(),
            readable: VecDeque::new(),
            closed: Vec::new(),
            batch: Vec::with_capacity(config.completions as usize),
            quiet: 0,
        })
    }

    /// Watches an eventfd. Each write to it causes one [`Event::Woken`] or more.
    pub fn watch(&mut self, eventfd: OwnedFd) {
        self.wake = Some((eventfd, Box::new(0)));
        self.watch_again();
    }

    fn watch_again(&mut self) {
        let Some((fd, value)) = &mut self.wake else { return };
        let entry = opcode::Read::new(Fd(fd.as_raw_fd()), (&raw mut **value).cast(), 8)
            .build()
            .user_data(Op::Wake.data(0));
        self.push(entry);
    }

    /// Adds a connected socket, and receives from it.
    pub fn add(&mut self, socket: OwnedFd, user: u64) -> Token {
        let token = self.insert(socket, user);
        self.sockets[token as usize].wanted = true;
        self.receive(token);
        token
    }

    /// Adds a socket and connects it; [`Event::Connected`] or [`Event::Failed`] follows. It
    /// receives once connected.
    pub fn connect(&mut self, socket: OwnedFd, address: SockAddr, user: u64) -> Token {
        let token = self.insert(socket, user);
        let target = &mut self.sockets[token as usize];
        let fd = Fd(target.fd.as_raw_fd());
        let address = target.address.insert(Box::new(address));
        let entry = opcode::Connect::new(fd, address.as_ptr().cast(), address.len())
            .build()
            .user_data(Op::Connect.data(token));
        target.operations += 1;
        self.push(entry);
        token
    }

    fn insert(&mut self, fd: OwnedFd, user: u64) -> Token {
        let socket = Socket {
            fd,
            user,
            sending: None,
            last: false,
            address: None,
            operations: 0,
            receiving: false,
            polling: false,
            mode: Mode::default(),
            wanted: false,
            ended: false,
            lingering: None,
            closing: false,
        };
        self.sockets.insert(socket) as Token
    }

    /// The socket's descriptor, to look up its addresses.
    #[must_use]
    pub fn descriptor(&self, token: Token) -> Option<&OwnedFd> {
        self.sockets.get(token as usize).map(|socket| &socket.fd)
    }

    /// Whether a buffer may be sent now. A socket sends one buffer at a time.
    #[inline]
    #[must_use]
    pub fn can_send(&self, token: Token) -> bool {
        let socket = &self.sockets[token as usize];
        socket.sending.is_none() && socket.lingering.is_none() && !socket.closing
    }

    /// Sends a buffer. [`Event::Sent`] returns it.
    #[inline]
    pub fn send(&mut self, token: Token, bytes: B) {
        debug_assert!(self.can_send(token) && !bytes.is_empty(), "one buffer at a time");
        self.sockets[token as usize].sending = Some((bytes, 0));
        self.send_rest(token);
    }

    /// Like [`Self::send`], for the last bytes of a connection that is closed as soon as they are
    /// sent. The kernel holds them back for a moment, to send the FIN in the same packet.
    pub fn send_last(&mut self, token: Token, bytes: B) {
        self.sockets[token as usize].last = true;
        self.send(token, bytes);
    }

    /// Like [`Self::send`], if nothing follows from a send that succeeds. Its completion does not
    /// end the next wait, which saves a turn: the event comes with the next other one.
    pub fn send_quietly(&mut self, token: Token, bytes: B) {
        // With other operations, the wait is likely to end at once anyway.
        if !self.ring.submission().is_empty() || bytes.len() > PIECE_BYTES_MAX {
            return self.send(token, bytes);
        }
        let socket = &mut self.sockets[token as usize];
        let (bytes, _) = socket.sending.insert((bytes, 0));
        // It completes during the submission, and fails unless the socket takes all bytes.
        let flags = libc::MSG_NOSIGNAL | libc::MSG_DONTWAIT | libc::MSG_WAITALL;
        let fd = Fd(socket.fd.as_raw_fd());
        let send = opcode::Send::new(fd, bytes.as_ptr(), bytes.len() as u32).flags(flags).build();
        socket.operations += 1;
        self.push(send.flags(squeue::Flags::IO_LINK).user_data(Op::Send.data(token)));
        // This has a completion only if the send fails, and ends the wait then.
        let alarm = opcode::Nop::new().build().flags(squeue::Flags::SKIP_SUCCESS);
        self.push(alarm.user_data(Op::Cancel.data(0)));
        self.quiet += 1;
    }

    #[inline]
    fn send_rest(&mut self, token: Token) {
        let socket = &mut self.sockets[token as usize];
        let Some((bytes, sent)) = &socket.sending else { return };
        let rest = &bytes[*sent..];
        let len = rest.len().min(PIECE_BYTES_MAX) as u32;
        let is_last = len as usize == rest.len() && std::mem::take(&mut socket.last);
        let more = if is_last { SendFlags::MORE } else { SendFlags::empty() };
        let flags = SendFlags::NOSIGNAL | more;
        let entry = opcode::Send::new(Fd(socket.fd.as_raw_fd()), rest.as_ptr(), len)
            .flags(flags.bits() as i32)
            .build()
            .user_data(Op::Send.data(token));
        socket.operations += 1;
        self.push(entry);
    }

    /// Stops receiving. Events for bytes that the kernel has already received still follow.
    pub fn pause(&mut self, token: Token) {
        let socket = &mut self.sockets[token as usize];
        socket.wanted = false;
        if socket.receiving {
            self.cancel(Op::Receive.data(token));
        }
    }

    /// Starts receiving again.
    pub fn resume(&mut self, token: Token) {
        self.sockets[token as usize].wanted = true;
        self.receive(token);
    }

    #[inline]
    fn receive(&mut self, token: Token) {
        let socket = &mut self.sockets[token as usize];
        let is_busy = socket.receiving || socket.mode.is_held;
        if is_busy || !socket.wanted || socket.ended || socket.closing {
            return;
        }
        let fd = Fd(socket.fd.as_raw_fd());
        socket.polling = socket.mode.is_direct();
        let entry = match socket.polling {
            true => opcode::PollAdd::new(fd, PollFlags::IN.bits().into()).build(),
            false => opcode::RecvMulti::new(fd, GROUP).build(),
        };
        socket.receiving = true;
        socket.operations += 1;
        self.push(entry.user_data(Op::Receive.data(token)));
    }

    /// The next socket to read directly, and its user number. [`Self::after_read`] must follow.
    #[inline]
    pub(in crate::net) fn next_readable(&mut self) -> Option<(Token, u64)> {
        while let Some(token) = self.readable.pop_front() {
            match self.sockets.get(token as usize).filter(|socket| socket.mode.is_held) {
                Some(socket) if socket.wanted && socket.lingering.is_none() && !socket.closing => {
                    return Some((token, socket.user));
                }
                Some(_) => self.after_read(token, End::Over, 0),
                None => {}
            }
        }
        None
    }

    /// Takes a socket back from which `bytes` were read directly.
    pub(in crate::net) fn after_read(&mut self, token: Token, end: End, bytes: usize) {
        let socket = &mut self.sockets[token as usize];
        socket.mode.after(&socket.fd, end, bytes);
        self.receive(token);
    }

    /// How a socket is read.
    pub(in crate::net) fn mode(&self, token: Token) -> &Mode {
        &self.sockets[token as usize].mode
    }

    /// See [`Mode::allow_splice`].
    pub(in crate::net) fn allow_splice(&mut self, token: Token) -> bool {
        let socket = &mut self.sockets[token as usize];
        socket.mode.allow_splice(&socket.fd)
    }

    /// Closes a socket so that the peer can still read everything that was sent to it.
    ///
    /// The write side is shut down first. Bytes that the peer still sends are read and dropped
    /// until it closes its end too. (Closing a socket with unread bytes resets the connection, and
    /// the peer may lose what it has not read.)
    ///
    /// `until` is the owner's deadline for the peer. When it has passed, the owner calls
    /// [`Self::close_lingering`] with the same value. Returns whether the socket lingers. It is
    /// closed at once if nothing can be lost, or if it cannot be shut down.
    pub fn finish(&mut self, token: Token, until: u64) -> bool {
        let socket = &mut self.sockets[token as usize];
        let lingers = !socket.closing
            && !socket.ended
            && socket.sending.is_none()
            && rustix::net::shutdown(&socket.fd, rustix::net::Shutdown::Write).is_ok();
        if !lingers {
            self.close(token);
            return false;
        }
        socket.lingering = Some(until);
        socket.wanted = true;
        self.receive(token);
        true
    }

    /// Closes a socket that lingers since [`Self::finish`] with the same `until`, if it is still
    /// open.
    pub fn close_lingering(&mut self, token: Token, until: u64) {
        let socket = self.sockets.get(token as usize);
        if socket.is_some_and(|socket| socket.lingering == Some(until)) {
            self.close(token);
        }
    }

    /// Closes a socket and drops unsent bytes. [`Event::Closed`] follows in a later turn.
    pub fn close(&mut self, token: Token) {
        let socket = &mut self.sockets[token as usize];
        if std::mem::replace(&mut socket.closing, true) {
            return;
        }
        let receiving = socket.receiving;
        let sending = socket.sending.is_some();
        let connecting = socket.address.is_some();
        if socket.operations == 0 {
            return self.free(token);
        }
        for (op, there) in
            [(Op::Receive, receiving), (Op::Send, sending), (Op::Connect, connecting)]
        {
            if there {
                self.cancel(op.data(token));
            }
        }
    }

    /// Schedules a socket for release once the kernel has no operation on it. Its token stays taken
    /// until the owner has been told, because the owner could otherwise confuse it with a new
    /// socket's token.
    fn free(&mut self, token: Token) {
        debug_assert!(
            self.sockets[token as usize].operations == 0,
            "the kernel may use its memory"
        );
        self.closed.push(token);
    }

    fn cancel(&mut self, user_data: u64) {
        let entry = opcode::AsyncCancel::new(user_data).build().user_data(Op::Cancel.data(0));
        self.push(entry);
    }

    #[inline]
    fn push(&mut self, entry: squeue::Entry) {
        // SAFETY: every operation's memory (buffers, addresses, the wake value) is owned by `self`
        // and neither moved nor freed before its completion; `Drop` ends the kernel's ring first.
        while unsafe { self.ring.submission().push(&entry) }.is_err() {
            // The queue is full: submit what is in it. If this fails, the entries stay queued, and
            // the next turn's submission reports the error.
            if self.ring.submit().is_err() {
                std::thread::yield_now();
            }
        }
    }
}

/// Whether an error only means that the operation must be submitted again.
fn is_passing(result: i32) -> bool {
    use rustix::io::Errno;
    let errno = Errno::from_raw_os_error(-result);
    matches!(errno, Errno::NOBUFS | Errno::CANCELED | Errno::INTR | Errno::AGAIN)
}

fn os_error(result: i32) -> io::Error {
    io::Error::from_raw_os_error(-result)
}
