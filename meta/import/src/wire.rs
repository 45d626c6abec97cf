//! Connects to a Redis server or a proxy, and logs in.

use crate::server::Server;
use codis_client::{Socket, Stream, Value, resp};
use std::io::{self, ErrorKind};
use std::time::Duration;
use tokio::time::timeout;

/// How long a server may be silent.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The time limit for connecting.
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

/// Connects to a server, without sending it anything.
pub(crate) async fn dial(server: &Server) -> io::Result<Box<dyn Stream>> {
    let tls = server.dialing.as_ref().filter(|_| server.is_encrypted);
    let why = match (server.is_encrypted, tls) {
        (false, _) => "it accepts no connection",
        (true, None) => return Err(io::Error::other("there are no certificates for TLS")),
        (true, Some(_)) => {
            "it accepts no connection, or does not complete the TLS handshake; if this port does \
             not use TLS, write redis://"
        }
    };
    let dialed = timeout(CONNECT_MAX, codis_client::dial(&server.address, tls)).await;
    dialed.map_err(|_| io::Error::new(ErrorKind::TimedOut, why))?
}

/// Makes an authenticated connection.
pub(crate) async fn connect(server: &Server) -> io::Result<Socket> {
    let mut socket = Socket::new(dial(server).await?).with_silence_max(SILENCE_MAX);
    socket.limit_replies(REPLY_BYTES_MAX);
    if let Some(password) = &server.login.password {
        let user = server.login.user.as_deref().map(str::as_bytes);
        let auth = [Some(&b"AUTH"[..]), user, Some(password.as_bytes())];
        good(call(&mut socket, &auth.into_iter().flatten().collect::<Vec<_>>()).await?)?;
    }
    Ok(socket)
}

pub(crate) async fn call(socket: &mut Socket, request: &[&[u8]]) -> io::Result<Value> {
    socket.send(&Pipeline::of(request).bytes).await?;
    socket.reply().await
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
