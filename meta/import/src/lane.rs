//! A connection to the product, which switches to another proxy when it is lost.

use crate::server::Server;
use crate::wire::{self, Pipeline, VALUES_BYTES_MAX};
use crate::write::passing;
use crate::{ImportError, Result};
use codis_client::{Socket, Value};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the target may refuse everything before the import gives up.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
/// The pause before a retry.
pub(crate) const PAUSE: Duration = Duration::from_millis(200);

/// A connection that was idle for longer is replaced, because the proxy may have closed it
/// (`session_recv_timeout`). Requests on it would get no answer.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// The replies to several requests, in their order.
pub(crate) type Replies = Result<Vec<Value>>;

/// One connection at a time, to one of the proxies.
#[derive(Debug)]
pub(crate) struct Lane {
    proxies: Arc<[Server]>,
    next: usize,
    wire: Option<(Socket, u64)>,
    used: Instant,
}

/// The connection was lost. Requests without an answer may or may not have run.
#[derive(Debug)]
pub(crate) struct Lost {
    pub(crate) answered: Vec<Value>,
    pub(crate) why: String,
}

impl Lane {
    /// Creates a lane that starts with the proxy `first`, so that lanes are spread over all
    /// proxies.
    pub(crate) fn new(proxies: Arc<[Server]>, first: usize) -> Self {
        Self { proxies, next: first, wire: None, used: Instant::now() }
    }

    /// Sends requests to a database, and reads their replies.
    ///
    /// # Errors
    /// No proxy accepts the connection, or the database does not exist there.
    pub(crate) async fn run(
        &mut self,
        database: u64,
        requests: &Pipeline,
    ) -> Result<Result<Vec<Value>, Lost>> {
        let (wire, count) = (self.ready(database).await?, requests.count);
        wire.limit_replies(VALUES_BYTES_MAX);
        let mut answered = Vec::with_capacity(count);
        let ended: io::Result<()> = async {
            wire.send(&requests.bytes).await?;
            while answered.len() < count {
                answered.push(wire.reply().await?);
            }
            Ok(())
        }
        .await;
        Ok(match ended {
            Ok(()) => Ok(answered),
            Err(error) => {
                self.wire = None;
                Err(Lost { answered, why: error.to_string() })
            }
        })
    }

    /// Sends one request that may run twice.
    pub(crate) async fn call(&mut self, database: u64, args: &[&[u8]]) -> Result<Value> {
        Ok(self.ask(database, &Pipeline::of(args)).await?.pop().unwrap_or(Value::Nil))
    }

    /// Like [`Self::run`], but resends the requests if the connection was lost, and while the
    /// servers cannot answer, for example during a failover. Only for requests that may run twice.
    pub(crate) async fn ask(&mut self, database: u64, requests: &Pipeline) -> Replies {
        let give_up = Instant::now() + PATIENCE;
        loop {
            let why = match self.run(database, requests).await? {
                Err(lost) => lost.why,
                Ok(replies) => match passing(&replies) {
                    None => return Ok(replies),
                    Some(error) => error.to_owned(),
                },
            };
            if Instant::now() > give_up {
                return Err(ImportError::Target(why));
            }
            sleep(PAUSE).await;
        }
    }

    /// The connection, with this database selected. A refused SELECT is always an error, because
    /// the following requests would go to another database.
    async fn ready(&mut self, database: u64) -> Result<&mut Socket> {
        let give_up = Instant::now() + PATIENCE;
        loop {
            let why = match self.try_ready(database).await {
                Ok(Some(refused)) => return Err(ImportError::Database { database, refused }),
                Ok(None) => break,
                Err(error) => error,
            };
            let proxy = &self.proxies[self.next % self.proxies.len()].address;
            if Instant::now() > give_up {
                return Err(ImportError::Target(format!("{proxy}: {why}")));
            }
            self.wire = None;
            self.next += 1;
            sleep(PAUSE).await;
        }
        // `try_ready` has made a connection.
        self.wire
            .as_mut()
            .map(|(wire, _)| wire)
            .ok_or_else(|| ImportError::Target("no connection".into()))
    }

    /// Connects and selects the database, if needed. Returns the proxy's error if it has no such
    /// database.
    async fn try_ready(&mut self, database: u64) -> io::Result<Option<String>> {
        if self.used.elapsed() > IDLE_MAX {
            self.wire = None;
        }
        self.used = Instant::now();
        if self.wire.is_none() {
            let proxy = &self.proxies[self.next % self.proxies.len()];
            self.wire = Some((wire::connect(proxy).await?, 0));
        }
        if let Some((wire, selected)) =
            self.wire.as_mut().filter(|(_, selected)| *selected != database)
        {
            let reply = [wire::call(wire, &[b"SELECT", database.to_string().as_bytes()]).await?];
            if let Some(error) = passing(&reply) {
                return Err(io::Error::other(error.to_owned()));
            }
            if let [Value::Error(refused)] = reply {
                return Ok(Some(refused));
            }
            *selected = database;
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_testbed::Redis;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_connection_that_was_idle_for_long_is_replaced() {
        let server = Redis::start();
        let mut lane = Lane::new([Server::at(server.address())].into(), 0);
        lane.call(0, &[b"PING"]).await.expect("it answers");
        server.client().run("CLIENT KILL TYPE normal");
        lane.used -= 2 * IDLE_MAX;
        assert!(lane.run(0, &Pipeline::of(&[b"PING"])).await.expect("it answers").is_ok());
    }

    #[tokio::test]
    async fn too_many_clients_is_not_mistaken_for_a_missing_database() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound").to_string();
        tokio::spawn(async move {
            for answer in ["-ERR max number of clients reached\r\n", "+OK\r\n:1\r\n"] {
                let (mut stream, _) = listener.accept().await.expect("a connection");
                let _ = stream.read(&mut [0; 100]).await.expect("a request");
                stream.write_all(answer.as_bytes()).await.expect("it is open");
            }
        });
        let mut lane = Lane::new([Server::at(address)].into(), 0);
        let reply = lane.call(3, &[b"EXISTS", b"k"]).await.expect("there is room again");
        assert_eq!(reply, Value::Integer(1));
    }
}
