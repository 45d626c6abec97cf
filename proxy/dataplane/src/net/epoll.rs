//! Sockets driven by epoll, for machines where the proxy cannot use io_uring.
//!
//! It behaves as [`super::uring::Ring`] does: [`Poll::wait`] performs the pending operations, and
//! the next [`Poll::reap`] reports their results. Each socket is registered once, edge-triggered. A
//! turn therefore costs one `epoll_wait`, and one system call per socket that receives or sends.

use super::direct::{BUSY_BYTES, End, Mode, PIECE_BYTES_MAX};
use super::{ACCEPTS_MAX, Event, Token};
use rustix::event::Timespec;
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, Shutdown, SocketFlags};
use slab::Slab;
use socket2::{SockAddr, SockRef};
use std::collections::VecDeque;
use std::io;
use std::ops::Deref;
use std::os::fd::OwnedFd;
use std::time::Duration;

/// The largest number of events from one `epoll_wait`.
const EVENTS_MAX: usize = 1024;

/// The kind of descriptor, in the upper half of the event data. The lower half is its index.
const SOCKET: u64 = 0;
const LISTENER: u64 = 1;
const WAKE: u64 = 2;

#[derive(Debug)]
struct Socket<B> {
    fd: OwnedFd,
    user: u64,
    /// The buffer being sent, and how much of it has been sent.
    sending: Option<(B, usize)>,
    /// The connection is closed after these bytes.
    last: bool,
    /// The connection is being made.
    connecting: bool,
    /// The kernel has, or may have, something to receive.
    readable: bool,
    /// It is in `to_receive`.
    listed: bool,
    mode: Mode,
    /// The peer has closed its side or there is an error, possibly after bytes still to be
    /// received.
    hung_up: bool,
    /// The owner has asked to receive.
    wanted: bool,
    /// The peer has sent its last byte.
    ended: bool,
    /// Nothing more is sent, and received bytes are dropped. The value is the owner's deadline.
    lingering: Option<u64>,
    closing: bool,
}

#[derive(Debug)]
struct Listener {
    fd: OwnedFd,
    user: u64,
    accepting: bool,
}

/// The result of a system call.
#[derive(Debug)]
enum Outcome<B> {
    Connected,
    Sent(usize, Option<B>),
    NotSent(io::Error),
    Failed(io::Error),
}

/// The sockets of a shard. See the module's documentation.
pub struct Poll<B> {
    epoll: OwnedFd,
    sockets: Slab<Socket<B>>,
    listeners: Vec<Listener>,
    wake: Option<OwnedFd>,
    events: Vec<epoll::Event>,
    /// Sockets that have something to send in the next wait.
    to_send: Vec<Token>,
    /// Sockets to receive from in the next reap.
    to_receive: Vec<Token>,
    /// Sockets that wait for a direct read.
    to_read: VecDeque<Token>,
    /// Results that the next reap reports.
    outcomes: Vec<(Token, Outcome<B>)>,
    /// Sockets to be freed at the end of the turn.
    closed: Vec<Token>,
    /// The last wait did not poll the kernel for events.
    passed: bool,
    buffer: Box<[u8]>,
}

impl<B> std::fmt::Debug for Poll<B> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Poll").field("sockets", &self.sockets.len()).finish_non_exhaustive()
    }
}

impl<B: Deref<Target = [u8]>> Poll<B> {
    /// Creates an instance without sockets.
    ///
    /// # Errors
    /// The process has no file descriptors left.
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            epoll: epoll::create(epoll::CreateFlags::CLOEXEC)?,
            sockets: Slab::new(),
            listeners: Vec::new(),
            wake: None,
            events: Vec::with_capacity(EVENTS_MAX),
            to_send: Vec::new(),
            to_receive: Vec::new(),
            to_read: VecDeque::new(),
            outcomes: Vec::new(),
            closed: Vec::new(),
            passed: false,
            buffer: vec![0; BUSY_BYTES].into_boxed_slice(),
        })
    }

    fn register(&self, fd: &OwnedFd, kind: u64, place: usize, flags: EventFlags) -> io::Result<()> {
        let data = EventData::new_u64(kind << 32 | place as u64);
        Ok(epoll::add(&self.epoll, fd, data, flags)?)
    }

    /// Accepts connections from this listening socket.
    pub fn listen(&mut self, listener: OwnedFd, user: u64) {
        // A client that disconnects before it is accepted must not block the shard.
        if let Err(error) = rustix::io::ioctl_fionbio(&listener, true) {
            tracing::warn!(%error, "a listening socket cannot be made non-blocking");
        }
        self.listeners.push(Listener { fd: listener, user, accepting: false });
        self.listen_again();
    }

    /// Makes the listeners accept connections again after [`Event::AcceptFailed`].
    pub fn listen_again(&mut self) {
        for place in 0..self.listeners.len() {
            let listener = &self.listeners[place];
            if !listener.accepting {
                let added = self.register(&listener.fd, LISTENER, place, EventFlags::IN);
                self.listeners[place].accepting = added.is_ok();
            }
        }
    }

    /// Stops accepting connections.
    pub fn stop_listening(&mut self) {
        for listener in self.listeners.drain(..).filter(|listener| listener.accepting) {
            // A successor has the same listeners, so closing them here does not end the events.
            let _ = epoll::delete(&self.epoll, &listener.fd);
        }
    }

    /// Whether an [`Event::Accepted`] may still follow.
    #[must_use]
    pub fn may_accept(&self) -> bool {
        !self.listeners.is_empty()
    }

    /// Watches an eventfd. Each write to it causes one [`Event::Woken`] or more.
    pub fn watch(&mut self, eventfd: OwnedFd) {
        let added = self.register(&eventfd, WAKE, 0, EventFlags::IN);
        debug_assert!(added.is_ok(), "a new epoll takes an eventfd");
        self.wake = Some(eventfd);
    }

    /// Adds a connected socket, and receives from it.
    pub fn add(&mut self, socket: OwnedFd, user: u64) -> Token {
        let token = self.insert(socket, user);
        self.sockets[token as usize].wanted = true;
        self.begin(token);
        token
    }

    /// Adds a socket and connects it; [`Event::Connected`] or [`Event::Failed`] follows. It
    /// receives once connected.
    pub fn connect(&mut self, socket: OwnedFd, address: SockAddr, user: u64) -> Token {
        let asked = rustix::io::ioctl_fionbio(&socket, true)
            .map_err(io::Error::from)
            .and_then(|()| SockRef::from(&socket).connect(&address));
        let token = self.insert(socket, user);
        match asked {
            Ok(()) => {
                self.outcomes.push((token, Outcome::Connected));
                self.begin(token);
            }
            Err(error) if error.raw_os_error() == Some(Errno::INPROGRESS.raw_os_error()) => {
                self.sockets[token as usize].connecting = true;
                self.begin(token);
            }
            Err(error) => self.outcomes.push((token, Outcome::Failed(error))),
        }
        token
    }

    fn insert(&mut self, fd: OwnedFd, user: u64) -> Token {
        let socket = Socket {
            fd,
            user,
            sending: None,
            last: false,
            connecting: false,
            readable: false,
            listed: false,
            mode: Mode::default(),
            hung_up: false,
            wanted: false,
            ended: false,
            lingering: None,
            closing: false,
        };
        self.sockets.insert(socket) as Token
    }

    fn begin(&mut self, token: Token) {
        let flags = EventFlags::IN | EventFlags::OUT | EventFlags::RDHUP | EventFlags::ET;
        let fd = &self.sockets[token as usize].fd;
        if let Err(error) = self.register(fd, SOCKET, token as usize, flags) {
            self.outcomes.push((token, Outcome::Failed(error)));
        }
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
        self.to_send.push(token);
    }

    /// Like [`Self::send`], for the last bytes of a connection that is closed as soon as they are
    /// sent. The kernel holds them back for a moment, to send the FIN in the same packet.
    pub fn send_last(&mut self, token: Token, bytes: B) {
        self.sockets[token as usize].last = true;
        self.send(token, bytes);
    }

    /// Stops receiving.
    pub fn pause(&mut self, token: Token) {
        self.sockets[token as usize].wanted = false;
    }

    /// Starts receiving again.
    pub fn resume(&mut self, token: Token) {
        self.sockets[token as usize].wanted = true;
        self.receive_next(token);
    }

    /// Schedules a receive in the next reap, if the socket is readable and the owner wants bytes.
    #[inline]
    fn receive_next(&mut self, token: Token) {
        let socket = &mut self.sockets[token as usize];
        let due = socket.readable && socket.wanted && !socket.ended && !socket.closing;
        if due && !std::mem::replace(&mut socket.listed, true) {
            self.to_receive.push(token);
        }
    }

    /// The next socket to read directly, and its user number. [`Self::after_read`] must follow.
    #[inline]
    pub(super) fn next_readable(&mut self) -> Option<(Token, u64)> {
        while let Some(token) = self.to_read.pop_front() {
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
    pub(super) fn after_read(&mut self, token: Token, end: End, bytes: usize) {
        let socket = &mut self.sockets[token as usize];
        socket.mode.after(&socket.fd, end, bytes);
        socket.readable = matches!(end, End::More | End::Over) || socket.hung_up;
        self.receive_next(token);
    }

    /// How a socket is read.
    pub(super) fn mode(&self, token: Token) -> &Mode {
        &self.sockets[token as usize].mode
    }

    /// See [`Mode::allow_splice`].
    pub(super) fn allow_splice(&mut self, token: Token) -> bool {
        let socket = &mut self.sockets[token as usize];
        socket.mode.allow_splice(&socket.fd)
    }

    /// Closes a socket so that the peer can still read everything that was sent to it; see
    /// [`super::uring::Ring::finish`].
    pub fn finish(&mut self, token: Token, until: u64) -> bool {
        let socket = &mut self.sockets[token as usize];
        let lingers = !socket.closing
            && !socket.ended
            && socket.sending.is_none()
            && rustix::net::shutdown(&socket.fd, Shutdown::Write).is_ok();
        if !lingers {
            self.close(token);
            return false;
        }
        socket.lingering = Some(until);
        self.resume(token);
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

    /// Closes a socket and drops unsent bytes. [`Event::Closed`] follows in a later turn. Until
    /// then its token stays taken, because the owner could otherwise confuse it with a new socket's
    /// token.
    pub fn close(&mut self, token: Token) {
        if !std::mem::replace(&mut self.sockets[token as usize].closing, true) {
            self.closed.push(token);
        }
    }

    /// Performs the pending operations, then waits for an event for at most `timeout` (`None`: no
    /// limit).
    ///
    /// # Errors
    /// The kernel's error, except for a signal.
    pub fn wait(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        self.drain(|poll| &mut poll.to_send, Self::send_rest);
        // Return at once: the results may let the engine send more, and it needs no kernel events
        // for that. Do so only once in a row, or one busy sender would starve all other sockets.
        if !self.outcomes.is_empty() && !std::mem::replace(&mut self.passed, true) {
            return Ok(());
        }
        self.passed = false;
        let has_input = !self.to_receive.is_empty() || !self.to_read.is_empty();
        let idle = self.outcomes.is_empty() && !has_input && self.closed.is_empty();
        let timeout = if idle { timeout.map(whole_ms) } else { Some(Timespec::default()) };
        self.events.clear();
        let spare = rustix::buffer::spare_capacity(&mut self.events);
        match epoll::wait(&self.epoll, spare, timeout.as_ref()) {
            Ok(_) | Err(Errno::INTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Handles the present entries of a list, and leaves those that are added meanwhile. The list
    /// keeps its memory, unless a burst has made it large.
    fn drain<T>(
        &mut self,
        list: fn(&mut Self) -> &mut Vec<T>,
        mut handle: impl FnMut(&mut Self, T),
    ) {
        let mut entries = std::mem::take(list(self));
        entries.drain(..).for_each(|entry| handle(self, entry));
        if entries.capacity() <= EVENTS_MAX {
            entries.append(list(self));
            *list(self) = entries;
        }
    }

    /// Sends as much of a socket's buffer as the kernel takes.
    fn send_rest(&mut self, token: Token) {
        let Some(socket) = self.sockets.get_mut(token as usize) else { return };
        let Some((buffer, sent)) = &mut socket.sending else { return };
        let end = buffer.len().min(*sent + PIECE_BYTES_MAX);
        let is_last = end == buffer.len() && std::mem::take(&mut socket.last);
        let more = if is_last { SendFlags::MORE } else { SendFlags::empty() };
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL | more;
        let outcome = loop {
            match rustix::net::send(&socket.fd, &buffer[*sent..end], flags) {
                Ok(bytes) => {
                    *sent += bytes;
                    let whole = *sent == buffer.len();
                    let done = socket.sending.take_if(|_| whole).map(|(buffer, _)| buffer);
                    break Outcome::Sent(bytes, done);
                }
                Err(Errno::INTR) => {}
                // An event follows when the kernel can take more.
                Err(Errno::AGAIN) => return,
                Err(error) => break Outcome::NotSent(error.into()),
            }
        };
        // A closing socket gets only this one attempt; its owner is not told the result.
        if !socket.closing {
            self.outcomes.push((token, outcome));
        }
    }

    /// Passes all events since the last call to `on_event`.
    pub fn reap(&mut self, mut on_event: impl FnMut(Event<'_, B>)) {
        let tell = |poll: &mut Self, (token, outcome)| poll.tell(token, outcome, &mut on_event);
        self.drain(|poll| &mut poll.outcomes, tell);
        let events = std::mem::take(&mut self.events);
        for event in &events {
            let (data, flags) = (event.data.u64(), event.flags);
            let place = data as u32;
            match data >> 32 {
                LISTENER => self.accept(place as usize, &mut on_event),
                WAKE => self.woken(&mut on_event),
                _ => self.ready(place, flags, &mut on_event),
            }
        }
        self.events = events;
        self.events.clear();
        self.drain(|poll| &mut poll.to_receive, |poll, token| poll.receive(token, &mut on_event));
        for token in std::mem::take(&mut self.closed) {
            let socket = self.sockets.remove(token as usize);
            // A process that is being started has copies of all descriptors for a moment. They
            // would keep the registration.
            let _ = epoll::delete(&self.epoll, &socket.fd);
            on_event(Event::Closed { user: socket.user });
        }
    }

    fn tell(&mut self, token: Token, outcome: Outcome<B>, on_event: &mut impl FnMut(Event<'_, B>)) {
        let socket = &mut self.sockets[token as usize];
        if socket.closing {
            return;
        }
        let user = socket.user;
        match outcome {
            Outcome::Connected => {
                socket.wanted = true;
                on_event(Event::Connected { user, peer: None });
                self.receive_next(token);
            }
            Outcome::Sent(bytes, done) => {
                // The kernel took only a part. Try again; if it takes no more now, an event says
                // when it can.
                if done.is_none() {
                    self.to_send.push(token);
                }
                on_event(Event::Sent { user, bytes, done });
            }
            Outcome::NotSent(error) => on_event(Event::of_failed_send(user, error)),
            Outcome::Failed(error) => on_event(Event::Failed { user, error }),
        }
    }

    fn woken(&mut self, on_event: &mut impl FnMut(Event<'_, B>)) {
        let Some(eventfd) = &self.wake else { return };
        // Reading resets the counter to zero. If that fails, there is one more event, which is
        // harmless.
        let _ = rustix::io::read(eventfd, &mut [0_u8; 8]);
        on_event(Event::Woken);
    }

    fn accept(&mut self, place: usize, on_event: &mut impl FnMut(Event<'_, B>)) {
        for _ in 0..ACCEPTS_MAX {
            let Some(listener) = self.listeners.get_mut(place) else { return };
            match rustix::net::accept_with(&listener.fd, SocketFlags::CLOEXEC) {
                Ok(socket) => on_event(Event::Accepted { user: listener.user, socket }),
                // The client disconnected before it was accepted. Go on with the next one.
                Err(Errno::CONNABORTED | Errno::INTR) => {}
                Err(Errno::AGAIN) => return,
                Err(error) => {
                    // Stop watching the listener, or epoll would report the same failure again and
                    // again.
                    listener.accepting = epoll::delete(&self.epoll, &listener.fd).is_err();
                    return on_event(Event::AcceptFailed(error.into()));
                }
            }
        }
    }

    /// Handles an epoll event of a socket.
    fn ready(&mut self, token: Token, flags: EventFlags, on_event: &mut impl FnMut(Event<'_, B>)) {
        let Some(socket) = self.sockets.get_mut(token as usize) else { return };
        let over = flags.intersects(EventFlags::ERR | EventFlags::HUP);
        if socket.connecting && (over || flags.contains(EventFlags::OUT)) {
            socket.connecting = false;
            let outcome = match SockRef::from(&socket.fd).take_error() {
                Ok(None) => Outcome::Connected,
                Ok(Some(error)) | Err(error) => Outcome::Failed(error),
            };
            self.tell(token, outcome, on_event);
        }
        let socket = &mut self.sockets[token as usize];
        if socket.connecting {
            return;
        }
        if (over || flags.contains(EventFlags::OUT)) && socket.sending.is_some() {
            self.to_send.push(token);
        }
        let socket = &mut self.sockets[token as usize];
        socket.hung_up |= over || flags.contains(EventFlags::RDHUP);
        if socket.hung_up || flags.contains(EventFlags::IN) {
            socket.readable = true;
            self.receive_next(token);
        }
    }

    /// Receives once, and schedules another receive for the next turn if there may be more.
    fn receive(&mut self, token: Token, on_event: &mut impl FnMut(Event<'_, B>)) {
        let socket = &mut self.sockets[token as usize];
        socket.listed = false;
        if !socket.wanted || socket.closing || socket.mode.is_held {
            return;
        }
        if socket.mode.is_direct() {
            socket.mode.is_held = true;
            return self.to_read.push_back(token);
        }
        let user = socket.user;
        match rustix::net::recv(&socket.fd, &mut self.buffer[..], RecvFlags::DONTWAIT) {
            Ok((0, _)) if socket.lingering.is_some() => self.close(token),
            Ok((0, _)) => {
                socket.ended = true;
                on_event(Event::Ended { user });
            }
            Ok((bytes, _)) => {
                // A receive that does not fill the buffer has emptied the socket, and new bytes
                // cause a new event. The end of the stream does not if it has already been
                // reported: then keep reading.
                socket.readable = bytes == self.buffer.len() || socket.hung_up;
                if socket.lingering.is_none() {
                    if bytes == self.buffer.len() {
                        socket.mode.begin_direct();
                    }
                    on_event(Event::Received { user, bytes: &self.buffer[..bytes] });
                }
                self.receive_next(token);
            }
            Err(Errno::AGAIN) => socket.readable = false,
            Err(Errno::INTR) => self.receive_next(token),
            Err(_) if socket.lingering.is_some() => self.close(token),
            Err(error) => {
                socket.readable = false;
                on_event(Event::Failed { user, error: error.into() });
            }
        }
    }
}

/// A timeout in whole milliseconds, which kernels before 5.11 need. It is rounded up.
fn whole_ms(time: Duration) -> Timespec {
    let ms = time.as_nanos().div_ceil(1_000_000).min(u128::from(u32::MAX)) as i64;
    Timespec { tv_sec: ms / 1000, tv_nsec: ms % 1000 * 1_000_000 }
}
