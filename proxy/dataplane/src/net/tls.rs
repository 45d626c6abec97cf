//! TLS between a driver and the owner of a socket.
//!
//! An [`Encrypted`] connection decrypts the bytes received from the peer, and encrypts the bytes to
//! be sent. It has no socket: [`super::Sockets`] moves its bytes. Everything happens on the shard's
//! thread.

use super::greeting::{Greeting, Serving};
use super::{Event, Token};
use crate::engine::Segment;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, Connection};
use std::io::{self, BufRead, Write};
use std::sync::Arc;

/// How many bytes are encrypted at a time: four records of the largest size. The rest waits
/// unencrypted.
const CHUNK_BYTES: usize = 4 * 16 * 1024;

/// The state of the TLS library.
#[derive(Debug)]
enum Session {
    /// An incoming connection before its first message, which determines the settings.
    Greeting(Greeting),
    /// Any other connection.
    Agreed(Connection),
    /// The client was refused because of its first message. It still has to be told so.
    Refused(Vec<u8>),
}

/// A buffer that is being sent to the peer.
#[derive(Debug)]
struct Sending {
    segment: Segment,
    /// How many of its bytes have been encrypted.
    taken: usize,
    /// How many of those bytes the driver is sending now.
    chunk: usize,
}

/// One connection. See the module's documentation.
#[derive(Debug)]
pub(super) struct Encrypted {
    /// The socket.
    pub(super) token: Token,
    user: u64,
    session: Session,
    names_users: bool,
    /// The handshake is over.
    is_open: bool,
    /// The peer sends no more, or the connection has failed. Nothing more is received.
    is_over: bool,
    has_failed: bool,
    sending: Option<Sending>,
    /// The driver is sending encrypted bytes of this connection.
    is_sending: bool,
    /// Set once the owner has asked for an orderly close. The value is the owner's deadline for the
    /// peer.
    pub(super) finishing: Option<u64>,
    said_goodbye: bool,
}

impl Encrypted {
    /// A connection that a client has opened.
    pub(super) fn accept(user: u64, serving: &Serving) -> Self {
        Self::new(user, Session::Greeting(Greeting::new(serving)), serving.names_users)
    }

    /// A connection to a server, whose certificate must be valid for `name`.
    ///
    /// # Errors
    /// The TLS library's error about the configuration.
    pub(super) fn connect(
        user: u64,
        config: &Arc<ClientConfig>,
        name: ServerName<'static>,
    ) -> Result<Self, rustls::Error> {
        let connection = ClientConnection::new(Arc::clone(config), name)?;
        Ok(Self::new(user, Session::agreed(connection), false))
    }

    fn new(user: u64, session: Session, names_users: bool) -> Self {
        Self {
            token: 0,
            user,
            session,
            names_users,
            is_open: false,
            is_over: false,
            has_failed: false,
            sending: None,
            is_sending: false,
            finishing: None,
            said_goodbye: false,
        }
    }

    pub(super) fn user(&self) -> u64 {
        self.user
    }

    /// Whether the owner may send a buffer, as far as TLS is concerned. The driver may still be
    /// busy.
    pub(super) fn can_send(&self) -> bool {
        self.is_open && !self.has_failed && self.sending.is_none() && self.finishing.is_none()
    }

    /// Accepts a buffer to be sent. [`Self::output`] encrypts it in chunks.
    pub(super) fn send(&mut self, segment: Segment) {
        self.sending = Some(Sending { segment, taken: 0, chunk: 0 });
    }

    /// Decrypts bytes from the peer, and reports what they contain.
    pub(super) fn receive(
        &mut self,
        mut bytes: &[u8],
        on_event: &mut impl FnMut(Event<'_, Segment>),
    ) {
        while !bytes.is_empty() && !self.is_over {
            if let Err(error) = self.read_some(&mut bytes, on_event) {
                self.is_over = true;
                self.has_failed = true;
                on_event(Event::Failed { user: self.user, error });
            }
        }
    }

    fn read_some(
        &mut self,
        bytes: &mut &[u8],
        on_event: &mut impl FnMut(Event<'_, Segment>),
    ) -> io::Result<()> {
        let user = self.user;
        if let Session::Greeting(greeting) = &mut self.session {
            match greeting.read(bytes) {
                Ok(None) => return Ok(()),
                // It may have received more than the first message.
                Ok(Some(connection)) => self.session = Session::agreed(connection),
                Err((error, alert)) => {
                    self.session = Session::Refused(alert);
                    return Err(in_words(error));
                }
            }
        } else if let Session::Agreed(connection) = &mut self.session {
            connection.read_tls(bytes)?;
        }
        let Session::Agreed(connection) = &mut self.session else { return Ok(()) };
        let state = connection.process_new_packets().map_err(in_words)?;
        self.open(on_event);
        let Session::Agreed(connection) = &mut self.session else { return Ok(()) };
        let mut reader = connection.reader();
        loop {
            let length = match reader.fill_buf() {
                Ok([]) => break,
                Ok(plain) => {
                    on_event(Event::Received { user, bytes: plain });
                    plain.len()
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            };
            reader.consume(length);
        }
        if state.peer_has_closed() {
            self.end(on_event);
        }
        Ok(())
    }

    /// Reports once that the handshake is complete.
    ///
    /// On an outgoing connection it waits until the last handshake bytes are sent: the owner sends
    /// at once, and the driver takes one buffer at a time. On an incoming connection it does not
    /// wait: requests may have arrived with the last handshake bytes, and they need the name of
    /// their user.
    fn open(&mut self, on_event: &mut impl FnMut(Event<'_, Segment>)) {
        let Session::Agreed(connection) = &self.session else { return };
        let is_client = matches!(connection, Connection::Client(_));
        let sends = self.is_sending || connection.wants_write();
        if self.is_open || connection.is_handshaking() || is_client && sends {
            return;
        }
        self.is_open = true;
        let user = self.user;
        on_event(Event::Connected { user, peer: self.peer_name() });
        // The owner can now send what it held back.
        on_event(Event::Sent { user, bytes: 0, done: None });
    }

    /// The peer sends no more.
    pub(super) fn end(&mut self, on_event: &mut impl FnMut(Event<'_, Segment>)) {
        if !std::mem::replace(&mut self.is_over, true) {
            let user = self.user;
            on_event(match self.is_open {
                true => Event::Ended { user },
                false => {
                    let error = "the peer closed the connection during the TLS handshake";
                    Event::Failed { user, error: io::Error::other(error) }
                }
            });
        }
    }

    /// The common name in the peer's certificate, if certificates name users.
    fn peer_name(&self) -> Option<String> {
        let Session::Agreed(connection) = &self.session else { return None };
        let certificate = connection.peer_certificates()?.first()?;
        self.names_users.then(|| super::certificate::common_name(certificate)).flatten()
    }

    /// The driver has sent all the bytes that it was given.
    pub(super) fn sent(&mut self, on_event: &mut impl FnMut(Event<'_, Segment>)) {
        self.is_sending = false;
        self.open(on_event);
        let chunk = self.sending.as_mut().map_or(0, |sending| std::mem::take(&mut sending.chunk));
        let whole = |sending: &mut Sending| sending.taken == sending.segment.len();
        let done = self.sending.take_if(whole).map(|sending| sending.segment);
        on_event(Event::Sent { user: self.user, bytes: chunk, done });
    }

    /// Whether there is something for the driver to send.
    pub(super) fn has_output(&self) -> bool {
        let rest = |sending: &Sending| sending.taken < sending.segment.len();
        let wants_write = match &self.session {
            Session::Greeting(_) => return false,
            Session::Agreed(connection) => connection.wants_write(),
            Session::Refused(alert) => return !alert.is_empty(),
        };
        wants_write
            || self.finishing.is_some() && !self.said_goodbye
            || self.sending.as_ref().is_some_and(rest)
    }

    /// The bytes that announce the end of an open connection. Unsent data is dropped.
    pub(super) fn last_words(&mut self) -> Vec<u8> {
        let mut out = Vec::new();
        if let Session::Agreed(connection) = &mut self.session
            && self.is_open
            && !self.has_failed
            && !std::mem::replace(&mut self.said_goodbye, true)
        {
            connection.send_close_notify();
            while connection.wants_write() && connection.write_tls(&mut out).is_ok() {}
        }
        out
    }

    /// Appends the next bytes for the driver to `out`.
    ///
    /// # Errors
    /// The connection can no longer be used.
    pub(super) fn output(&mut self, out: &mut Vec<u8>) -> io::Result<()> {
        let connection = match &mut self.session {
            Session::Greeting(_) => return Ok(()),
            Session::Agreed(connection) => connection,
            Session::Refused(alert) => {
                out.append(alert);
                self.is_sending = !out.is_empty();
                return Ok(());
            }
        };
        if let Some(sending) = &mut self.sending {
            let rest = &sending.segment[sending.taken..];
            let chunk = &rest[..rest.len().min(CHUNK_BYTES)];
            // Each record has a header and a tag.
            out.reserve_exact(chunk.len() + 1024);
            connection.writer().write_all(chunk)?;
            sending.taken += chunk.len();
            sending.chunk += chunk.len();
        } else if self.finishing.is_some() && !std::mem::replace(&mut self.said_goodbye, true) {
            connection.send_close_notify();
        }
        while connection.wants_write() {
            connection.write_tls(out)?;
        }
        self.is_sending = !out.is_empty();
        Ok(())
    }
}

impl Session {
    fn agreed(connection: impl Into<Connection>) -> Self {
        let mut connection = connection.into();
        // Encrypted bytes are taken at once, and never exceed one chunk, so no limit is needed.
        connection.set_buffer_limit(None);
        Self::Agreed(connection)
    }
}

/// Turns an error of the TLS library into text for the log, and for clients that need this server.
fn in_words(error: rustls::Error) -> io::Error {
    let text = codis_service::tls::in_words(&error);
    io::Error::new(io::ErrorKind::InvalidData, format!("TLS: {text}"))
}
