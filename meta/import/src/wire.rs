//! Connects to a Redis server or a proxy, and logs in.

use crate::server::Server;
use codis_client::{CallError, ConnectError, Dialer, Socket, Value, resp};
use std::io::{self, ErrorKind};
use std::time::Duration;

/// How long a server may be silent.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The time limit for connecting, and for logging in.
const CONNECT_MAX: Duration = Duration::from_secs(10);
/// The memory for a reply, unless it has values of keys.
pub(crate) const REPLY_BYTES_MAX: u64 = 64 << 20;
/// The memory for a reply with values of keys.
pub(crate) const VALUES_BYTES_MAX: u64 = 4 << 30;

/// Requests that are sent together.
#[derive(Debug, Default)]
pub(crate) struct Pipeline {
    pub(crate) bytes: Vec<u8>,
    pub(crate) count: usize,
}

impl Pipeline {
    pub(crate) fn of(request: &[&[u8]]) -> Self {
        let mut pipeline = Self::default();
        pipeline.add(request);
        pipeline
    }

    pub(crate) fn add(&mut self, request: &[&[u8]]) {
        self.add_request(request);
    }

    pub(crate) fn add_request<T: AsRef<[u8]>>(&mut self, request: &[T]) {
        resp::encode(request, &mut self.bytes);
        self.count += 1;
    }

    /// Adds a request that is encoded already.
    pub(crate) fn add_encoded(&mut self, request: &[u8]) {
        self.bytes.extend_from_slice(request);
        self.count += 1;
    }
}

/// Connects to a server, and logs in.
pub(crate) async fn log_in(server: &Server) -> io::Result<Socket> {
    let tls = server.dialing.clone().filter(|_| server.is_encrypted);
    let late = match (server.is_encrypted, &tls) {
        (false, _) => "it accepts no connection",
        (true, None) => return Err(io::Error::other("there are no certificates for TLS")),
        (true, Some(_)) => {
            "it accepts no connection, or does not complete the TLS handshake; if this port does \
             not use TLS, write redis://"
        }
    };
    let dialer = Dialer::new(tls);
    let connected = codis_client::connect(&dialer, &server.address, &server.login, CONNECT_MAX);
    connected.await.map_err(|error| match error {
        ConnectError::Timeout => io::Error::new(ErrorKind::TimedOut, late),
        ConnectError::Lost(error) => error,
        ConnectError::Refused(why) => io::Error::other(CallError::Refused(why)),
    })
}

/// The same, for requests. Fails if the address leads to another product than before.
pub(crate) async fn connect(server: &Server) -> io::Result<Socket> {
    let mut socket = log_in(server).await?.with_silence_max(SILENCE_MAX);
    socket.limit_replies(REPLY_BYTES_MAX);
    if let Some(product) = &server.product {
        product.prove(&mut socket).await?;
    }
    Ok(socket)
}

pub(crate) async fn call(socket: &mut Socket, request: &[&[u8]]) -> io::Result<Value> {
    socket.send(&Pipeline::of(request).bytes).await?;
    socket.reply().await
}

/// Keeps the reads of a connection from making keys look used, where the server supports that.
pub(crate) async fn spare_idle_times(socket: &mut Socket) -> io::Result<()> {
    call(socket, &[b"CLIENT", b"NO-TOUCH", b"ON"]).await.map(drop)
}

/// Returns a reply, or its error as an error.
pub(crate) fn good(reply: Value) -> io::Result<Value> {
    codis_client::good(reply).map_err(io::Error::other)
}

/// The cursor and the items in a reply to SCAN or a relative. The cursor is `None` at the end.
pub(crate) fn scanned(reply: Value) -> (Option<Vec<u8>>, Vec<Vec<u8>>) {
    let mut parts = reply.into_list().into_iter();
    let cursor = parts.next().and_then(Value::into_bytes).filter(|cursor| cursor != b"0");
    let items = parts.next().map(Value::into_list).unwrap_or_default();
    (cursor, items.into_iter().filter_map(Value::into_bytes).collect())
}

/// The number in an argument.
pub(crate) fn number(text: &[u8]) -> Option<u64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Whether an argument is this word, in any case.
pub(crate) fn is(argument: &[u8], word: &str) -> bool {
    argument.eq_ignore_ascii_case(word.as_bytes())
}

/// Whether an argument is one of these words.
pub(crate) fn is_any(argument: &[u8], words: &[&str]) -> bool {
    words.iter().any(|word| is(argument, word))
}
