//! The sockets of a shard, for both drivers, encrypted or not.
//!
//! Unencrypted connections pass through: they cost one comparison per event.

use super::direct::{Descriptors, End, PIECE_BYTES_MAX, Reader, Source};
use super::epoll::Poll;
use super::greeting::Serving;
use super::tls::Encrypted;
use super::uring::{self, Ring, RingConfig};
use super::{Event, Token};
use crate::config::Io;
use crate::engine::Segment;
use rustix::net::SendFlags;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use slab::Slab;
use socket2::SockAddr;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

/// Marks tokens that are indexes of encrypted connections.
const ENCRYPTED: Token = 1 << 31;

/// The largest buffer for encrypted bytes that is kept for reuse, and how many are kept.
const SPARE_BYTES_MAX: usize = 72 << 10;
const SPARES_MAX: usize = 64;

/// The system interface that drives sockets.
#[derive(Debug, Clone)]
pub enum Driver {
    /// By io_uring.
    Uring(RingConfig),
    /// By io_uring, but by epoll in shards for which the locked memory does not suffice.
    UringOrEpoll(RingConfig),
    /// By epoll.
    Epoll,
}

impl Driver {
    /// The name, as INFO shows it.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Uring(_) | Self::UringOrEpoll(_) => "io_uring",
            Self::Epoll => "epoll",
        }
    }
}

/// The driver that the configuration asks for and the machine allows.
///
/// # Errors
/// The configuration requires io_uring and something forbids it: one sentence, with what to set.
pub fn choose(io: Io) -> Result<Driver, String> {
    let config = RingConfig::default();
    match io {
        Io::Epoll => Ok(Driver::Epoll),
        Io::Uring => uring::probe(&config).map(|()| Driver::Uring(config)),
        Io::Auto => Ok(match uring::probe(&config) {
            Ok(()) => Driver::UringOrEpoll(config),
            Err(reason) => {
                tracing::warn!(
                    "falling back to epoll, which uses more CPU than io_uring: {reason}"
                );
                Driver::Epoll
            }
        }),
    }
}

/// Logs that one shard cannot use io_uring.
pub fn warn_of_epoll(error: &dyn std::fmt::Display) {
    tracing::warn!(
        "a shard is falling back to epoll, which uses more CPU than io_uring: {error}; raise the \
         memlock limit (ulimit -l unlimited, or LimitMEMLOCK=infinity in the systemd unit)"
    );
}

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "there is one per shard")]
enum Driven {
    Uring(Ring<Segment>),
    Epoll(Poll<Segment>),
}

/// Runs the same expression with either driver.
macro_rules! driven {
    ($driven:expr, $driver:ident => $what:expr) => {
        match &mut $driven {
            Driven::Uring($driver) => $what,
            Driven::Epoll($driver) => $what,
        }
    };
}

impl Descriptors for Driven {
    fn socket(&self, token: Token) -> Option<&OwnedFd> {
        match self {
            Self::Uring(ring) => ring.descriptor(token),
            Self::Epoll(poll) => poll.descriptor(token),
        }
    }

    fn allow_splice(&mut self, from: Token, to: Token) -> bool {
        to & ENCRYPTED == 0
            && driven!(*self, it => it.can_send(to) && it.allow_splice(to) && it.allow_splice(from))
    }

    fn has_awaited(&self, token: Token) -> bool {
        match self {
            Self::Uring(ring) => ring.mode(token).awaits_many(),
            Self::Epoll(poll) => poll.mode(token).awaits_many(),
        }
    }
}

/// See the module's documentation. The user numbers of its sockets must not be below 2^32.
#[derive(Debug)]
pub struct Sockets {
    driver: Driven,
    /// The encrypted connections. The driver's user number of each is its index here, which is
    /// below 2^32.
    encrypted: Slab<Box<Encrypted>>,
    /// Encrypted connections that may have something to send after a reap.
    due: Vec<u32>,
    /// Idle buffers for encrypted bytes.
    spare: Vec<Vec<u8>>,
    reader: Reader,
}

impl Sockets {
    /// Creates the sockets of the calling thread, which is one of `shards` shards. No other thread
    /// may use them.
    ///
    /// # Errors
    /// The kernel's error.
    pub fn new(driver: &Driver, shards: usize) -> io::Result<Self> {
        let driver = match driver {
            Driver::Uring(config) => Driven::Uring(Ring::new(config)?),
            Driver::UringOrEpoll(config) => match Ring::new(config) {
                Ok(ring) => Driven::Uring(ring),
                Err(error) => {
                    warn_of_epoll(&error);
                    Driven::Epoll(Poll::new()?)
                }
            },
            Driver::Epoll => Driven::Epoll(Poll::new()?),
        };
        let (encrypted, due, spare) = Default::default();
        Ok(Self { driver, encrypted, due, spare, reader: Reader::new(shards) })
    }

    /// Whether large values can be spliced. If not, they are copied.
    #[must_use]
    pub fn can_splice(&self) -> bool {
        self.reader.can_splice()
    }

    /// Accepts connections from this listening socket.
    pub fn listen(&mut self, listener: OwnedFd, user: u64) {
        driven!(self.driver, driver => driver.listen(listener, user));
    }

    /// Makes the listeners accept connections again after [`Event::AcceptFailed`].
    pub fn listen_again(&mut self) {
        driven!(self.driver, driver => driver.listen_again());
    }

    /// Stops accepting connections.
    pub fn stop_listening(&mut self) {
        driven!(self.driver, driver => driver.stop_listening());
    }

    /// Whether an [`Event::Accepted`] may still follow. One can after [`Self::stop_listening`].
    #[must_use]
    pub fn may_accept(&mut self) -> bool {
        driven!(self.driver, driver => driver.may_accept())
    }

    /// Watches an eventfd. Each write to it causes one [`Event::Woken`] or more.
    pub fn watch(&mut self, eventfd: OwnedFd) {
        driven!(self.driver, driver => driver.watch(eventfd));
    }

    /// Adds a connected socket, and receives from it.
    pub fn add(&mut self, socket: OwnedFd, user: u64) -> Token {
        driven!(self.driver, driver => driver.add(socket, user))
    }

    /// Adds a connected socket whose peer uses TLS. [`Event::Connected`] follows after the
    /// handshake.
    pub fn add_encrypted(&mut self, socket: OwnedFd, user: u64, serving: &Serving) -> Token {
        let place = self.encrypted.insert(Box::new(Encrypted::accept(user, serving)));
        self.encrypted[place].token =
            driven!(self.driver, driver => driver.add(socket, place as u64));
        place as Token | ENCRYPTED
    }

    /// Adds a socket and connects it; [`Event::Connected`] or [`Event::Failed`] follows. It
    /// receives once connected.
    pub fn connect(&mut self, socket: OwnedFd, address: SockAddr, user: u64) -> Token {
        driven!(self.driver, driver => driver.connect(socket, address, user))
    }

    /// Like [`Self::connect`] with TLS. The server's certificate must be valid for `name`.
    ///
    /// # Errors
    /// The TLS library's error about the configuration.
    pub fn connect_encrypted(
        &mut self,
        (socket, address): (OwnedFd, SockAddr),
        user: u64,
        config: &Arc<ClientConfig>,
        name: ServerName<'static>,
    ) -> Result<Token, rustls::Error> {
        let place = self.encrypted.insert(Box::new(Encrypted::connect(user, config, name)?));
        let token = driven!(self.driver, driver => driver.connect(socket, address, place as u64));
        self.encrypted[place].token = token;
        Ok(place as Token | ENCRYPTED)
    }

    /// The encrypted connection of this token, if it is one.
    #[inline]
    fn encrypted(&mut self, token: Token) -> Option<(u32, &mut Encrypted)> {
        if token & ENCRYPTED == 0 {
            return None;
        }
        let place = token & !ENCRYPTED;
        Some((place, &mut self.encrypted[place as usize]))
    }

    /// The driver's token for this socket.
    #[inline]
    fn raw(&self, token: Token) -> Option<Token> {
        if token & ENCRYPTED == 0 {
            return Some(token);
        }
        self.encrypted.get((token & !ENCRYPTED) as usize).map(|encrypted| encrypted.token)
    }

    /// The socket's descriptor, to look up its addresses.
    #[must_use]
    pub fn descriptor(&self, token: Token) -> Option<&OwnedFd> {
        self.driver.socket(self.raw(token)?)
    }

    /// Whether a buffer may be sent now. A socket sends one buffer at a time.
    #[inline]
    #[must_use]
    pub fn can_send(&mut self, token: Token) -> bool {
        let raw = match self.encrypted(token) {
            Some((_, encrypted)) if !encrypted.can_send() => return false,
            Some((_, encrypted)) => encrypted.token,
            None => token,
        };
        driven!(self.driver, driver => driver.can_send(raw))
    }

    /// Sends a buffer. [`Event::Sent`] returns it.
    #[inline]
    pub fn send(&mut self, token: Token, bytes: Segment) {
        if let Some((place, encrypted)) = self.encrypted(token) {
            encrypted.send(bytes);
            return self.send_encrypted(place);
        }
        driven!(self.driver, driver => driver.send(token, bytes));
    }

    /// Like [`Self::send`], for the last bytes of a connection that is closed as soon as they are
    /// sent. The kernel then sends the FIN in the same packet.
    pub fn send_last(&mut self, token: Token, bytes: Segment) {
        if self.encrypted(token).is_some() {
            return self.send(token, bytes);
        }
        driven!(self.driver, driver => driver.send_last(token, bytes));
    }

    /// Like [`Self::send`]. If the socket takes all bytes, [`Event::Sent`] may wait for the next
    /// other event or timeout.
    pub fn send_quietly(&mut self, token: Token, bytes: Segment) {
        match &mut self.driver {
            Driven::Uring(ring) if token & ENCRYPTED == 0 => ring.send_quietly(token, bytes),
            _ => self.send(token, bytes),
        }
    }

    /// Stops receiving. Events for bytes that have already arrived may still follow.
    pub fn pause(&mut self, token: Token) {
        if let Some(raw) = self.raw(token) {
            driven!(self.driver, driver => driver.pause(raw));
        }
    }

    /// Starts receiving again after [`Self::pause`].
    pub fn resume(&mut self, token: Token) {
        if let Some(raw) = self.raw(token) {
            driven!(self.driver, driver => driver.resume(raw));
        }
    }

    /// Closes a socket so that the peer can still read everything that was sent to it; see
    /// [`Ring::finish`].
    pub fn finish(&mut self, token: Token, until: u64) -> bool {
        if let Some((place, encrypted)) = self.encrypted(token) {
            encrypted.finishing = Some(until);
            self.send_encrypted(place);
            return true;
        }
        driven!(self.driver, driver => driver.finish(token, until))
    }

    /// Closes a socket that lingers since [`Self::finish`] with the same `until`, if it is still
    /// open.
    pub fn close_lingering(&mut self, token: Token, until: u64) {
        if token & ENCRYPTED == 0 {
            return driven!(self.driver, driver => driver.close_lingering(token, until));
        }
        let encrypted = self.encrypted.get((token & !ENCRYPTED) as usize);
        if let Some(encrypted) = encrypted.filter(|encrypted| encrypted.finishing == Some(until)) {
            let raw = encrypted.token;
            driven!(self.driver, driver => driver.close(raw));
        }
    }

    /// Closes a socket and drops unsent bytes. [`Event::Closed`] follows in a later turn.
    pub fn close(&mut self, token: Token) {
        let Some(raw) = self.raw(token) else { return };
        if token & ENCRYPTED != 0 {
            self.notify_of_close((token & !ENCRYPTED) as usize);
        }
        driven!(self.driver, driver => driver.close(raw));
    }

    /// Sends close_notify if that is possible without waiting. Without it, a TLS library reports
    /// the end of the connection as an error.
    fn notify_of_close(&mut self, place: usize) {
        let token = self.encrypted[place].token;
        // Otherwise it would land in the middle of a record.
        if !driven!(self.driver, driver => driver.can_send(token)) {
            return;
        }
        let last = self.encrypted[place].last_words();
        if let Some(socket) = self.descriptor(token).filter(|_| !last.is_empty()) {
            // The connection is closed whether or not the kernel takes the bytes.
            let _ = rustix::net::send(socket, &last, SendFlags::DONTWAIT | SendFlags::NOSIGNAL);
        }
    }

    /// Submits the pending operations, then waits for an event for at most `timeout` (`None`: no
    /// limit).
    ///
    /// # Errors
    /// The kernel's error, except for a timeout or a signal.
    #[inline]
    pub fn wait(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        driven!(self.driver, driver => driver.wait(timeout))
    }

    /// Passes all events since the last call to `on_event`, in order.
    #[inline]
    pub fn reap(&mut self, mut on_event: impl FnMut(Event<'_, Segment>)) {
        let Self { driver, encrypted, due, spare, reader } = self;
        let mut pass = |event: Event<'_, Segment>| match user_of(&event) {
            Some(user) if user >> 32 == 0 => {
                let place = user as u32;
                if !decrypt(&mut encrypted[place as usize], spare, event, &mut on_event) {
                    encrypted.remove(place as usize);
                    return;
                }
                due.push(place);
            }
            _ => on_event(event),
        };
        driven!(*driver, driver => driver.reap(&mut pass));
        let mut bytes = 0;
        while bytes < PIECE_BYTES_MAX
            && let Some(readable) = driven!(*driver, driver => driver.next_readable())
        {
            bytes += read_directly(driver, reader, readable, &mut pass);
        }
        while let Some(place) = self.due.pop() {
            self.send_encrypted(place);
        }
    }

    /// Passes the pending output of an encrypted connection to the driver.
    fn send_encrypted(&mut self, place: u32) {
        let Some(encrypted) = self.encrypted.get_mut(place as usize) else { return };
        let token = encrypted.token;
        if !driven!(self.driver, driver => driver.can_send(token)) {
            return;
        }
        if encrypted.has_output() {
            let mut out = self.spare.pop().unwrap_or_default();
            if let Err(error) = encrypted.output(&mut out) {
                tracing::warn!("an encrypted connection is closed: {error}");
                return driven!(self.driver, driver => driver.close(token));
            }
            if !out.is_empty() {
                return driven!(self.driver, driver => driver.send(token, Segment::Owned(out)));
            }
        }
        if let Some(until) = encrypted.finishing {
            driven!(self.driver, driver => driver.finish(token, until));
        }
    }
}

impl Drop for Sockets {
    fn drop(&mut self) {
        let places: Vec<usize> = self.encrypted.iter().map(|(place, _)| place).collect();
        places.into_iter().for_each(|place| self.notify_of_close(place));
    }
}

/// Reads about one piece from a socket, and returns the number of bytes.
#[inline(never)]
fn read_directly(
    driver: &mut Driven,
    reader: &mut Reader,
    (token, user): (Token, u64),
    on_event: &mut dyn FnMut(Event<'_, Segment>),
) -> usize {
    let (mut bytes, mut end) = (0, End::More);
    while end == End::More && bytes < PIECE_BYTES_MAX {
        let choose = |source: &mut dyn Source| on_event(Event::Readable { user, source });
        match reader.read((driver, token), choose) {
            Ok(piece) => {
                (bytes, end) = (bytes + piece.count, piece.end);
                if !piece.rest.is_empty() {
                    on_event(Event::Received { user, bytes: piece.rest });
                }
            }
            Err(error) => {
                end = End::Over;
                on_event(Event::Failed { user, error });
            }
        }
    }
    driven!(*driver, driver => driver.after_read(token, end, bytes));
    bytes
}

/// The user number of the socket that an event is about.
#[inline]
fn user_of(event: &Event<'_, Segment>) -> Option<u64> {
    match event {
        Event::Connected { user, .. }
        | Event::Received { user, .. }
        | Event::Readable { user, .. }
        | Event::Ended { user }
        | Event::Failed { user, .. }
        | Event::Reset { user, .. }
        | Event::Sent { user, .. }
        | Event::Closed { user } => Some(*user),
        Event::Accepted { .. } | Event::AcceptFailed(_) | Event::Woken => None,
    }
}

/// Translates a driver's event for an encrypted connection. Returns whether the connection still
/// exists.
fn decrypt(
    encrypted: &mut Encrypted,
    spare: &mut Vec<Vec<u8>>,
    event: Event<'_, Segment>,
    on_event: &mut impl FnMut(Event<'_, Segment>),
) -> bool {
    let user = encrypted.user();
    match event {
        Event::Received { bytes, .. } => encrypted.receive(bytes, on_event),
        Event::Ended { .. } => encrypted.end(on_event),
        Event::Sent { done: Some(sent), .. } => {
            if let Segment::Owned(mut sent) = sent
                && sent.capacity() <= SPARE_BYTES_MAX
                && spare.len() < SPARES_MAX
            {
                sent.clear();
                spare.push(sent);
            }
            encrypted.sent(on_event);
        }
        // Only a part was sent, but this shows that the peer is still reading.
        Event::Sent { .. } => on_event(Event::Sent { user, bytes: 0, done: None }),
        Event::Failed { error, .. } => on_event(Event::Failed { user, error }),
        Event::Reset { error, .. } => on_event(Event::Reset { user, error }),
        Event::Closed { .. } => {
            on_event(Event::Closed { user });
            return false;
        }
        // The TLS handshake comes first, and the owner has no use for encrypted bytes.
        _ => {}
    }
    true
}
