//! A connection to a server.

use std::net::SocketAddr;
use std::time::Duration;
use std::{fmt, io};

use codis_conventions::server_errors::NoAnswer;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout};

use crate::net::Connection;
use crate::resp::Reader;
use crate::value::Value;

/// The size of a read buffer.
const READ_BYTES: usize = 64 << 10;

/// A larger buffer is released when it is empty.
const IDLE_BYTES_MAX: usize = 16 << 20;

/// How much is written at once, so that a slow server is not taken for a silent one.
const WRITE_BYTES: usize = 1 << 20;

/// A connection over any transport.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for T {}

/// The last words of a server that has closed the connection: an error reply.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Farewell(pub(crate) String);

/// A connection that carries requests and replies. It cannot be used after an error.
pub struct Socket {
    stream: Box<dyn Stream>,
    /// `None` for a unix socket.
    pub(crate) peer: Option<SocketAddr>,
    input: Vec<u8>,
    /// How much of `input` has been parsed.
    at: usize,
    reader: Reader,
    silence_max: Option<Duration>,
    opened: Instant,
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Socket").finish_non_exhaustive()
    }
}

impl Socket {
    /// A socket that waits for as long as its caller does.
    pub(crate) fn new(stream: Box<dyn Stream>, peer: Option<SocketAddr>) -> Self {
        let (reader, opened) = (Reader::default(), Instant::now());
        Self { stream, peer, input: Vec::new(), at: 0, reader, silence_max: None, opened }
    }

    /// Makes a call fail if the server sends or accepts nothing for this long.
    #[must_use]
    pub fn with_silence_max(self, length: Duration) -> Self {
        Self { silence_max: Some(length), ..self }
    }

    /// Refuses later replies that need more memory than this.
    pub fn limit_replies(&mut self, bytes: u64) {
        self.reader.limit(bytes);
    }

    /// Sends encoded requests, and waits for this number of replies.
    ///
    /// # Errors
    /// The connection is lost. If the server has said why, the error has its words.
    pub async fn round_trip(&mut self, requests: &[u8], count: usize) -> io::Result<Vec<Value>> {
        let sent = self.send(requests).await;
        let mut replies = Vec::with_capacity(count);
        while replies.len() < count {
            match (self.reply().await, replies.pop()) {
                (Ok(reply), last) => replies.extend(last.into_iter().chain([reply])),
                (Err(_), Some(Value::Error(why))) => return Err(io::Error::other(Farewell(why))),
                (Err(error), _) => return Err(sent.err().unwrap_or(error)),
            }
        }
        Ok(replies)
    }

    /// Sends bytes.
    ///
    /// # Errors
    /// The connection is lost.
    pub async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        for piece in bytes.chunks(WRITE_BYTES) {
            within(self.silence_max, self.stream.write_all(piece)).await?;
        }
        within(self.silence_max, self.stream.flush()).await
    }

    /// Reads one reply.
    ///
    /// # Errors
    /// The connection is lost, or the reply is invalid or too large.
    pub async fn reply(&mut self) -> io::Result<Value> {
        loop {
            let next = self.reader.next(&self.input, &mut self.at);
            let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
            if let Some(value) = next.map_err(invalid)? {
                return Ok(value);
            }
            self.input.drain(..self.at);
            self.at = 0;
            if self.input.is_empty() && self.input.capacity() > IDLE_BYTES_MAX {
                self.input = Vec::new();
            }
            self.read().await?;
        }
    }

    async fn read(&mut self) -> io::Result<()> {
        self.input.reserve(READ_BYTES);
        match within(self.silence_max, self.stream.read_buf(&mut self.input)).await? {
            0 => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "it closed the connection")),
            _ => Ok(()),
        }
    }

    /// Reads without waiting. A timeout of zero would wait for the timer's next millisecond.
    async fn read_available(&mut self) -> io::Result<()> {
        tokio::select! {
            biased;
            read = self.read() => read,
            // The runtime checks its sockets meanwhile.
            () = tokio::task::yield_now() => Ok(()),
        }
    }
}

impl Connection for Socket {
    fn now(&self) -> Duration {
        self.opened.elapsed()
    }

    async fn exchange(
        &mut self,
        requests: &[u8],
        count: usize,
        limit: Duration,
    ) -> io::Result<Vec<Value>> {
        within(Some(limit), self.round_trip(requests, count)).await
    }

    async fn push(&mut self, bytes: &[u8], limit: Duration) -> io::Result<()> {
        within(Some(limit), self.send(bytes)).await
    }

    /// Cancelling this loses nothing.
    async fn receive(&mut self, limit: Duration) -> io::Result<Vec<u8>> {
        self.input.drain(..self.at);
        self.at = 0;
        if self.input.is_empty() {
            match limit.is_zero() {
                true => self.read_available().await?,
                false => timeout(limit, self.read()).await.unwrap_or(Ok(()))?,
            }
        }
        Ok(std::mem::take(&mut self.input))
    }
}

pub(crate) async fn within<T>(
    limit: Option<Duration>,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let Some(limit) = limit else { return work.await };
    let silent = |_| io::Error::new(io::ErrorKind::TimedOut, NoAnswer(limit));
    timeout(limit, work).await.map_err(silent)?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_receive_with_a_timeout_of_zero_takes_no_time() {
        let (ours, mut server) = tokio::io::duplex(64);
        let mut socket = Socket::new(Box::new(ours), None);
        let between_ticks = Duration::from_micros(100);
        tokio::time::advance(between_ticks).await;
        assert_eq!(socket.receive(Duration::ZERO).await.expect("it is open"), b"");
        assert_eq!(socket.now(), between_ticks);
        server.write_all(b"write").await.expect("it has room");
        drop(server);
        assert_eq!(socket.receive(Duration::ZERO).await.expect("it has arrived"), b"write");
        assert!(socket.receive(Duration::ZERO).await.is_err());
    }
}
