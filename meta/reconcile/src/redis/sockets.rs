//! Servers over sockets, and the real clock.

use std::io;
use std::time::Duration;

use codis_problems::Reason;
use tokio::time::{Instant, sleep, timeout};

use super::dial::ServerDialer;
use super::net::{Connection, Net, NetError};
use super::{Request, Socket, Value, resp};

/// How long a server may take to accept a connection.
const CONNECT_MAX: Duration = Duration::from_secs(1);

/// See the module documentation.
#[derive(Debug)]
pub struct Sockets {
    began: Instant,
    dialer: ServerDialer,
}

impl Default for Sockets {
    fn default() -> Self {
        Self::new(ServerDialer::default())
    }
}

impl Sockets {
    /// Uses `dialer` to make connections.
    pub(crate) fn new(dialer: ServerDialer) -> Self {
        Self { began: Instant::now(), dialer }
    }
}

impl Net for Sockets {
    type Connection = Socket;

    async fn connect(&self, address: &str) -> Result<Socket, NetError> {
        let stream = in_time(CONNECT_MAX, self.dialer.dial(address)).await?;
        Ok(Socket::new(stream))
    }

    async fn sleep(&self, length: Duration) {
        sleep(length).await;
    }

    fn now(&self) -> Duration {
        self.began.elapsed()
    }
}

impl Connection for Socket {
    async fn exchange(
        &mut self,
        requests: &[u8],
        count: usize,
        patience: Duration,
    ) -> Result<Vec<Value>, NetError> {
        in_time(patience, Socket::ask(self, requests, count)).await
    }

    async fn begin(&mut self, head: Request, length: u64) -> Result<(), NetError> {
        let mut out = Vec::new();
        resp::encode_head(&head, length, &mut out);
        in_time(CONNECT_MAX, self.send(&out)).await
    }

    async fn push(&mut self, bytes: &[u8], patience: Duration) -> Result<(), NetError> {
        in_time(patience, self.send(bytes)).await
    }

    async fn finish(&mut self, patience: Duration) -> Result<Value, NetError> {
        let asking = async {
            self.send(b"\r\n").await?;
            self.reply().await
        };
        in_time(patience, asking).await
    }

    async fn receive(&mut self, patience: Duration) -> Result<Vec<u8>, NetError> {
        let received = timeout(patience, Socket::receive(self)).await;
        received.unwrap_or(Ok(Vec::new())).map_err(|error| NetError(Reason::from(&error)))
    }
}

async fn in_time<T>(
    patience: Duration,
    doing: impl Future<Output = io::Result<T>>,
) -> Result<T, NetError> {
    match timeout(patience, doing).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => Err(NetError(Reason::from(&error))),
        Err(_) => Err(NetError(Reason::timeout(patience))),
    }
}
