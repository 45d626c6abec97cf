//! Accepts connections, and limits those of unauthenticated clients.
//!
//! A connection is unauthenticated until one of its calls has passed the token check
//! ([`Authenticate`]). There is a limit on such connections: one too many closes the oldest
//! ([`Unauthenticated`]). Silent ones are closed too. So nobody can lock out operators, proxies and
//! members by holding connections open. Authenticated connections are never closed here.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use codis_service::unauthenticated::Unauthenticated;
use futures_util::stream::unfold;
use http::Extensions;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, Sleep, sleep, sleep_until};
use tokio_stream::Stream;
use tonic::service::Interceptor;
use tonic::transport::server::{Connected, TlsConnectInfo};
use tonic::{Request, Status};

use crate::auth::Guard;

/// Concurrent connections: enough for all proxies that a product can have, with a reserve.
const CONNECTIONS_MAX: usize = 16 << 10;

/// Unauthenticated connections among them, in total and per address. Enough for all proxies that
/// connect to a new leader at the same moment.
pub(super) const UNAUTHENTICATED_MAX: usize = 512;
const UNAUTHENTICATED_BY_ADDRESS_MAX: usize = 256;

/// How long an unauthenticated client may take for its first byte, and be silent afterwards.
/// A live HTTP/2 client is never silent, because it answers pings.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(10);
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long to wait after a failed accept: the process may be out of file descriptors for the
/// moment.
const REFUSED_PAUSE: Duration = Duration::from_millis(100);

/// An endless stream of the connections to `listener`. The port stays open whatever error the
/// system reports; tonic's own stream ends at the first accept that finds no free file descriptor.
pub(super) fn connections(listener: TcpListener) -> impl Stream<Item = Accepted> {
    unfold((listener, Connections::new(), false), async |(listener, mut open, mut refused)| {
        loop {
            let why = match listener.accept().await {
                Ok((socket, from)) => match open.admit(socket, from) {
                    Some(accepted) => return Some((accepted, (listener, open, false))),
                    None => format!("{CONNECTIONS_MAX} are open"),
                },
                Err(error) => {
                    sleep(REFUSED_PAUSE).await;
                    error.to_string()
                }
            };
            if !refused {
                tracing::warn!("a connection could not be accepted: {why}");
            }
            refused = true;
        }
    })
}

/// The minimum time between two log lines about connections that were closed to make room.
const WARNING_PAUSE: Duration = Duration::from_secs(60);

/// Ends a connection when it is dropped.
type Ending = oneshot::Sender<()>;

/// All connections of a port.
struct Connections {
    permits: Arc<Semaphore>,
    unauthenticated: Arc<Mutex<Unauthenticated<Ending>>>,
    /// The earliest time at which the log may mention closed connections again.
    next_warning: Instant,
}

impl Connections {
    fn new() -> Self {
        let unauthenticated =
            Unauthenticated::new(UNAUTHENTICATED_MAX, UNAUTHENTICATED_BY_ADDRESS_MAX);
        Self {
            permits: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            unauthenticated: Arc::new(Mutex::new(unauthenticated)),
            next_warning: Instant::now(),
        }
    }

    fn admit(&mut self, socket: TcpStream, from: SocketAddr) -> Option<Accepted> {
        let permit = Arc::clone(&self.permits).try_acquire_owned().ok()?;
        // Without it, small messages wait for the acknowledgement of earlier ones. On failure the
        // connection still works, so the error is ignored.
        let _ = socket.set_nodelay(true);
        let (ending, ended) = oneshot::channel();
        // Dropping `one_too_many` closes that connection.
        let (number, one_too_many) = self.unauthenticated.lock().come(from.ip(), ending);
        if one_too_many.is_some() && Instant::now() >= self.next_warning {
            self.next_warning = Instant::now() + WARNING_PAUSE;
            tracing::warn!(
                "too many connections are open from clients that have not authenticated: closing \
                 the oldest; the newest is from {}",
                from.ip()
            );
        }
        let peer = Peer {
            number,
            from: from.ip().to_canonical(),
            known: AtomicBool::new(false),
            unauthenticated: Arc::clone(&self.unauthenticated),
            _permit: permit,
        };
        let first_byte = Instant::now() + FIRST_BYTE_TIMEOUT;
        Some(Accepted {
            socket,
            peer: Arc::new(peer),
            ended: Some(ended),
            silent_at: first_byte,
            patience: Box::pin(sleep_until(first_byte)),
        })
    }
}

/// A connection, as its requests see it.
pub(super) struct Peer {
    number: u64,
    /// The client's address.
    pub(super) from: IpAddr,
    known: AtomicBool,
    unauthenticated: Arc<Mutex<Unauthenticated<Ending>>>,
    _permit: OwnedSemaphorePermit,
}

impl Peer {
    /// Marks the client as authenticated.
    pub(super) fn mark_authenticated(&self) {
        if !self.known.swap(true, Ordering::AcqRel) {
            self.unauthenticated.lock().forget(self.number);
        }
    }
}

/// The connection on which a request with these extensions arrived.
pub(super) fn peer(known: &Extensions) -> Option<&Arc<Peer>> {
    let encrypted = || known.get::<TlsConnectInfo<Arc<Peer>>>().map(TlsConnectInfo::get_ref);
    known.get::<Arc<Peer>>().or_else(encrypted)
}

/// Whether that connection is encrypted.
pub(super) fn is_encrypted(known: &Extensions) -> bool {
    known.get::<TlsConnectInfo<Arc<Peer>>>().is_some()
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.unauthenticated.lock().forget(self.number);
    }
}

/// A connection that fails if its client stays unauthenticated for too long, or has to make room.
pub(super) struct Accepted {
    socket: TcpStream,
    peer: Arc<Peer>,
    /// `None` once the connection has ended.
    ended: Option<oneshot::Receiver<()>>,
    /// When an unauthenticated client is disconnected if it stays silent.
    silent_at: Instant,
    patience: Pin<Box<Sleep>>,
}

impl Accepted {
    /// Ready when the connection has to end.
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        if self.peer.known.load(Ordering::Acquire) {
            return Poll::Pending;
        }
        let over = match &mut self.ended {
            None => true,
            Some(ended) => Pin::new(ended).poll(cx).is_ready() || self.is_silent(cx),
        };
        // The client may have authenticated at this very moment, which also drops the sender of
        // `ended`.
        if !over || self.peer.known.load(Ordering::Acquire) {
            return Poll::Pending;
        }
        self.ended = None;
        Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, "the client has not authenticated"))
    }

    fn is_silent(&mut self, cx: &mut Context<'_>) -> bool {
        while self.patience.as_mut().poll(cx).is_ready() {
            if Instant::now() >= self.silent_at {
                return true;
            }
            self.patience.as_mut().reset(self.silent_at);
        }
        false
    }
}

impl Connected for Accepted {
    type ConnectInfo = Arc<Peer>;

    fn connect_info(&self) -> Self::ConnectInfo {
        Arc::clone(&self.peer)
    }
}

impl AsyncRead for Accepted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Poll::Ready(error) = self.poll_end(cx) {
            return Poll::Ready(Err(error));
        }
        let read = Pin::new(&mut self.socket).poll_read(cx, buffer);
        if read.is_ready() && !self.peer.known.load(Ordering::Relaxed) {
            self.silent_at = Instant::now() + SILENCE_TIMEOUT;
        }
        read
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if let Poll::Ready(error) = self.poll_end(cx) {
            return Poll::Ready(Err(error));
        }
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let Poll::Ready(error) = self.poll_end(cx) {
            return Poll::Ready(Err(error));
        }
        Pin::new(&mut self.socket).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

/// The token check. A client that passes it is authenticated.
#[derive(Clone)]
pub(super) struct Authenticate(pub(super) Guard);

impl Interceptor for Authenticate {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let request = self.0.call(request)?;
        if let Some(peer) = peer(request.extensions()) {
            peer.mark_authenticated();
        }
        Ok(request)
    }
}

/// The check of the other site's calls. It may have a password of its own, and members pass its
/// calls on with theirs.
#[derive(Clone)]
pub(super) struct AuthenticateSite(pub(super) Option<Guard>, pub(super) Authenticate);

impl Interceptor for AuthenticateSite {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        match self.0.clone().filter(|guard| guard.check(request.metadata()).is_ok()) {
            Some(guard) => Authenticate(guard).call(request),
            None => self.1.call(request),
        }
    }
}

/// Marks the client of an authorized HTTP request as authenticated. Returns its address.
pub(crate) fn mark_authenticated(known: &Extensions) -> Option<IpAddr> {
    let peer = peer(known)?;
    peer.mark_authenticated();
    Some(peer.from)
}
