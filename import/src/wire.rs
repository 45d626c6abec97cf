//! A connection to a Redis server or a proxy. Requests are sent as raw bytes, so that commands of a
//! replication stream can be passed on without encoding them again.

use crate::server::Server;
use std::fmt;
use std::future::Future;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// How long a server may be silent.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The time limit for connecting.
const CONNECT_MAX: Duration = Duration::from_secs(10);
/// How much is written at once, so that progress is visible.
const WRITE_BYTES: usize = 1 << 20;
/// Memory for a large reply is allocated in steps of this size, as it arrives.
const READ_BYTES: usize = 1 << 20;

/// The reply of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reply {
    Status(String),
    Error(String),
    Integer(i64),
    /// A string, or nil.
    Bulk(Option<Vec<u8>>),
    /// An array; empty for a nil array.
    Array(Vec<Reply>),
}

impl Reply {
    /// Returns the reply, or its error as an error.
    pub(crate) fn good(self) -> io::Result<Self> {
        match self {
            Self::Error(error) => Err(io::Error::other(error)),
            reply => Ok(reply),
        }
    }

    pub(crate) fn bytes(self) -> Option<Vec<u8>> {
        match self {
            Self::Bulk(bytes) => bytes,
            Self::Status(text) => Some(text.into_bytes()),
            _ => None,
        }
    }

    /// A string as text; empty for everything else.
    pub(crate) fn text(self) -> String {
        String::from_utf8_lossy(&self.bytes().unwrap_or_default()).into_owned()
    }

    pub(crate) fn items(self) -> Vec<Reply> {
        if let Self::Array(items) = self { items } else { Vec::new() }
    }

    pub(crate) fn integer(&self) -> Option<i64> {
        match self {
            Self::Integer(number) => Some(*number),
            Self::Bulk(Some(text)) => std::str::from_utf8(text).ok()?.parse().ok(),
            _ => None,
        }
    }
}

/// Appends a request.
pub(crate) fn request(into: &mut Vec<u8>, args: &[&[u8]]) {
    into.extend_from_slice(format!("*{}\r\n", args.len()).as_bytes());
    for arg in args {
        into.extend_from_slice(format!("${}\r\n", arg.len()).as_bytes());
        into.extend_from_slice(arg);
        into.extend_from_slice(b"\r\n");
    }
}

/// A connection, with or without TLS.
pub(crate) trait Stream: AsyncRead + AsyncWrite + fmt::Debug + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + fmt::Debug + Send + Sync + Unpin> Stream for T {}

/// Connects to a server, without sending it anything.
pub(crate) async fn dial(server: &Server) -> io::Result<Box<dyn Stream>> {
    let late = |why| move |_| io::Error::new(ErrorKind::TimedOut, why);
    let stream = timeout(CONNECT_MAX, TcpStream::connect(&server.address)).await;
    let stream = stream.map_err(late("it accepts no connection"))??;
    stream.set_nodelay(true)?;
    if !server.is_encrypted {
        return Ok(Box::new(stream));
    }
    let dialing = server.dialing.as_ref();
    let dialing = dialing.ok_or_else(|| io::Error::other("there are no certificates for TLS"))?;
    let name = dialing.name_of(&server.address).map_err(io::Error::other)?;
    let connector = TlsConnector::from(Arc::clone(&dialing.config));
    let stream = timeout(CONNECT_MAX, connector.connect(name, stream)).await;
    let why =
        "it does not complete the TLS handshake; if this port does not use TLS, write redis://";
    Ok(Box::new(stream.map_err(late(why))??))
}

/// An authenticated connection.
#[derive(Debug)]
pub(crate) struct Wire {
    stream: BufReader<Box<dyn Stream>>,
}

impl Wire {
    pub(crate) async fn connect(server: &Server) -> io::Result<Self> {
        let stream = dial(server).await?;
        let mut wire = Self { stream: BufReader::with_capacity(64 << 10, stream) };
        if let Some(password) = &server.login.password {
            let reply = match &server.login.user {
                Some(user) => wire.call(&[b"AUTH", user.as_bytes(), password.as_bytes()]).await?,
                None => wire.call(&[b"AUTH", password.as_bytes()]).await?,
            };
            reply.good()?;
        }
        Ok(wire)
    }

    pub(crate) async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        for piece in bytes.chunks(WRITE_BYTES) {
            within(self.stream.get_mut().write_all(piece)).await?;
        }
        within(self.stream.get_mut().flush()).await
    }

    pub(crate) async fn call(&mut self, args: &[&[u8]]) -> io::Result<Reply> {
        let mut bytes = Vec::new();
        request(&mut bytes, args);
        self.send(&bytes).await?;
        self.reply().await
    }

    /// Reads one reply.
    pub(crate) async fn reply(&mut self) -> io::Result<Reply> {
        let mut line = Vec::new();
        within(self.stream.read_until(b'\n', &mut line)).await?;
        let Some((&kind, text)) = line.strip_suffix(b"\r\n").and_then(<[u8]>::split_first) else {
            return Err(ErrorKind::UnexpectedEof.into());
        };
        let text = String::from_utf8_lossy(text);
        let number = || text.parse::<i64>().map_err(|_| invalid());
        match kind {
            b'+' => Ok(Reply::Status(text.into_owned())),
            b'-' => Ok(Reply::Error(codis_conventions::text::without_arguments(&text).to_owned())),
            b':' => Ok(Reply::Integer(number()?)),
            b'$' => match usize::try_from(number()?) {
                Ok(len) => Ok(Reply::Bulk(Some(self.bulk(len).await?))),
                Err(_) => Ok(Reply::Bulk(None)),
            },
            b'*' => {
                let mut items = Vec::new();
                for _ in 0..number()? {
                    items.push(self.nested().await?);
                }
                Ok(Reply::Array(items))
            }
            _ => Err(invalid()),
        }
    }

    fn nested(&mut self) -> Pin<Box<dyn Future<Output = io::Result<Reply>> + Send + '_>> {
        Box::pin(self.reply())
    }

    async fn bulk(&mut self, len: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(len.min(READ_BYTES));
        let whole = len + 2;
        while bytes.len() < whole {
            let from = bytes.len();
            bytes.resize(whole.min(from + READ_BYTES), 0);
            within(self.stream.read_exact(&mut bytes[from..])).await?;
        }
        bytes.truncate(len);
        Ok(bytes)
    }
}

fn invalid() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "its reply is not RESP")
}

async fn within<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let silent = |_| {
        io::Error::new(ErrorKind::TimedOut, format!("no answer for {} s", SILENCE_MAX.as_secs()))
    };
    timeout(SILENCE_MAX, work).await.map_err(silent)?
}
