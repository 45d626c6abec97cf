//! Accepts connections, and limits those of unauthenticated clients.
//!
//! The client of a connection is a stranger until one of its calls has passed the token check
//! ([`Welcome`]). There is a limit on strangers: one too many closes the oldest
//! ([`Unauthenticated`]). Silent strangers are disconnected too. So nobody can lock out operators,
//! proxies and members by holding connections open. Connections of authenticated clients are never
//! closed here.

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

/// Connections of strangers among them, in total and per address. Enough for all proxies that
/// connect to a new leader at the same moment.
pub(super) const UNAUTHENTICATED_MAX: usize = 512;
const UNAUTHENTICATED_BY_ADDRESS_MAX: usize = 256;

/// How long a stranger may take to send its first byte, and how long it may be silent afterwards. A
/// live HTTP/2 client is never silent, because it answers pings.
const FIRST_WORD_TIMEOUT: Duration = Duration::from_secs(10);
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long to wait after a failed accept: the process may be out of file descriptors for the
/// moment.
const REFUSED_PAUSE: Duration = Duration::from_millis(100);

/// An endless stream of the connections to `listener`. The port stays open whatever error the
/// system reports; tonic's own stream ends at the first accept that finds no free file descriptor.
pub(super) fn connections(listener: TcpListener) -> impl Stream<Item = Guest> {
    unfold((listener, House::new(), false), async |(listener, mut house, mut refused)| {
        loop {
            let why = match listener.accept().await {
                Ok((socket, from)) => match house.take_in(socket, from) {
                    Some(guest) => return Some((guest, (listener, house, false))),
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

/// The minimum time between two log lines about strangers that were disconnected to make room.
const CROWD_PAUSE: Duration = Duration::from_secs(60);

/// Ends a connection when it is dropped.
type Ending = oneshot::Sender<()>;

/// All connections of a port.
struct House {
    places: Arc<Semaphore>,
    unauthenticated: Arc<Mutex<Unauthenticated<Ending>>>,
    /// The earliest time at which the log may mention disconnected strangers again.
    crowd_said_again: Instant,
}

impl House {
    fn new() -> Self {
        let unauthenticated =
            Unauthenticated::new(UNAUTHENTICATED_MAX, UNAUTHENTICATED_BY_ADDRESS_MAX);
        Self {
            places: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            unauthenticated: Arc::new(Mutex::new(unauthenticated)),
            crowd_said_again: Instant::now(),
        }
    }

    fn take_in(&mut self, socket: TcpStream, from: SocketAddr) -> Option<Guest> {
        let place = Arc::clone(&self.places).try_acquire_owned().ok()?;
        // Without it, small messages wait for the acknowledgement of earlier ones. On failure the
        // connection still works, so the error is ignored.
        let _ = socket.set_nodelay(true);
        let (ending, ended) = oneshot::channel();
        // Dropping `one_too_many` closes that stranger's connection.
        let (number, one_too_many) = self.unauthenticated.lock().come(from.ip(), ending);
        if one_too_many.is_some() && Instant::now() >= self.crowd_said_again {
            self.crowd_said_again = Instant::now() + CROWD_PAUSE;
            tracing::warn!(
                "too many connections are open from clients that have not authenticated: closing \
                 the oldest; the newest is from {}",
                from.ip()
            );
        }
        let visit = Visit {
            number,
            from: from.ip().to_canonical(),
            known: AtomicBool::new(false),
            unauthenticated: Arc::clone(&self.unauthenticated),
            _place: place,
        };
        let first_word = Instant::now() + FIRST_WORD_TIMEOUT;
        Some(Guest {
            socket,
            visit: Arc::new(visit),
            ended: Some(ended),
            silent_at: first_word,
            patience: Box::pin(sleep_until(first_word)),
        })
    }
}

/// A connection, as its requests see it.
pub(super) struct Visit {
    number: u64,
    /// The client's address.
    pub(super) from: IpAddr,
    known: AtomicBool,
    unauthenticated: Arc<Mutex<Unauthenticated<Ending>>>,
    _place: OwnedSemaphorePermit,
}

impl Visit {
    /// Marks the client as authenticated.
    pub(super) fn welcome(&self) {
        if !self.known.swap(true, Ordering::AcqRel) {
            self.unauthenticated.lock().forget(self.number);
        }
    }
}

/// The connection on which a request with these extensions arrived.
pub(super) fn visit(known: &Extensions) -> Option<&Arc<Visit>> {
    let encrypted = || known.get::<TlsConnectInfo<Arc<Visit>>>().map(TlsConnectInfo::get_ref);
    known.get::<Arc<Visit>>().or_else(encrypted)
}

/// Whether that connection is encrypted.
pub(super) fn is_encrypted(known: &Extensions) -> bool {
    known.get::<TlsConnectInfo<Arc<Visit>>>().is_some()
}

impl Drop for Visit {
    fn drop(&mut self) {
        self.unauthenticated.lock().forget(self.number);
    }
}

/// A connection that fails if its client stays a stranger for too long, or has to make room.
pub(super) struct Guest {
    socket: TcpStream,
    visit: Arc<Visit>,
    /// `None` once the connection has ended.
    ended: Option<oneshot::Receiver<()>>,
    /// When a stranger is disconnected if it stays silent.
    silent_at: Instant,
    patience: Pin<Box<Sleep>>,
}

impl Guest {
    /// Ready when the connection has to end.
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        if self.visit.known.load(Ordering::Acquire) {
            return Poll::Pending;
        }
        let over = match &mut self.ended {
            None => true,
            Some(ended) => Pin::new(ended).poll(cx).is_ready() || self.is_silent(cx),
        };
        // The client may have authenticated at this very moment, which also drops the sender of
        // `ended`.
        if !over || self.visit.known.load(Ordering::Acquire) {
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

impl Connected for Guest {
    type ConnectInfo = Arc<Visit>;

    fn connect_info(&self) -> Self::ConnectInfo {
        Arc::clone(&self.visit)
    }
}

impl AsyncRead for Guest {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Poll::Ready(error) = self.poll_end(cx) {
            return Poll::Ready(Err(error));
        }
        let read = Pin::new(&mut self.socket).poll_read(cx, buffer);
        if read.is_ready() && !self.visit.known.load(Ordering::Relaxed) {
            self.silent_at = Instant::now() + SILENCE_TIMEOUT;
        }
        read
    }
}

impl AsyncWrite for Guest {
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

/// The token check. A client that passes it is no longer a stranger.
#[derive(Clone)]
pub(super) struct Welcome(pub(super) Guard);

impl Interceptor for Welcome {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let request = self.0.call(request)?;
        if let Some(visit) = visit(request.extensions()) {
            visit.welcome();
        }
        Ok(request)
    }
}

/// Marks the client of an authorized HTTP request as authenticated. Returns its address.
pub(crate) fn welcome(known: &Extensions) -> Option<IpAddr> {
    let visit = visit(known)?;
    visit.welcome();
    Some(visit.from)
}
