//! A connection to the product, which switches to another proxy when it is lost. For a Redis
//! Cluster, it is one to each master.

use crate::cluster::{Cluster, is_redirect};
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
    wire: Option<Wire>,
    used: Instant,
    /// Its reads only serve a comparison.
    is_comparing: bool,
}

/// An open lane.
#[derive(Debug)]
struct Wire {
    /// One, or one for each master of the cluster.
    sockets: Vec<Socket>,
    cluster: Option<Cluster>,
    selected: u64,
}

impl Wire {
    async fn open(server: &Server) -> io::Result<Self> {
        let mut socket = wire::connect(server).await?;
        if !server.is_node {
            return Ok(Self { sockets: vec![socket], cluster: None, selected: 0 });
        }
        let slots = wire::good(wire::call(&mut socket, &[b"CLUSTER", b"SLOTS"]).await?)?;
        let (cluster, mut sockets) = (Cluster::new(slots, server)?, Vec::new());
        for master in &cluster.masters {
            sockets.push(wire::connect(master).await?);
        }
        Ok(Self { sockets, cluster: Some(cluster), selected: 0 })
    }

    async fn run(&mut self, requests: &Pipeline, replies: &mut Vec<Value>) -> io::Result<()> {
        self.sockets.iter_mut().for_each(|socket| socket.limit_replies(VALUES_BYTES_MAX));
        if let Some(cluster) = &self.cluster {
            return cluster.run(&mut self.sockets, requests, replies).await;
        }
        self.sockets[0].send(&requests.bytes).await?;
        while replies.len() < requests.count {
            replies.push(self.sockets[0].reply().await?);
        }
        Ok(())
    }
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
        Self { proxies, next: first, wire: None, used: Instant::now(), is_comparing: false }
    }

    /// Creates a lane for a comparison.
    pub(crate) fn comparing(proxies: Arc<[Server]>) -> Self {
        Self { is_comparing: true, ..Self::new(proxies, 0) }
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
        let (wire, mut answered) =
            (self.ready(database).await?, Vec::with_capacity(requests.count));
        let ended = wire.run(requests, &mut answered).await;
        if wire.cluster.is_some() {
            for reply in &mut answered {
                if let Value::Error(error) = reply
                    && is_redirect(error)
                {
                    // The next connection learns where the slot is.
                    (*error, self.wire) = (format!("TRYAGAIN after {error}"), None);
                }
            }
        }
        Ok(match ended {
            Ok(()) => Ok(answered),
            Err(error) => {
                self.wire = None;
                Err(Lost { answered, why: error.to_string() })
            }
        })
    }

    /// A lane to each master of a Redis Cluster, for commands without a key. `None` for other
    /// targets.
    pub(crate) async fn masters(&mut self) -> Result<Option<Vec<Self>>> {
        if self.proxies.iter().all(|it| !it.is_node) {
            return Ok(None);
        }
        self.wire = None;
        let masters = self.ready(0).await?.cluster.iter().flat_map(|it| &it.masters);
        let alone =
            |master: &Server| Self::new([Server { is_node: false, ..master.clone() }].into(), 0);
        Ok(Some(masters.map(alone).collect()))
    }

    /// Lanes whose keys add up to those of the target.
    pub(crate) async fn parts(&mut self) -> Result<Vec<Self>> {
        let masters = self.masters().await?;
        Ok(masters.unwrap_or_else(|| vec![Self::new(self.proxies.clone(), self.next)]))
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
    async fn ready(&mut self, database: u64) -> Result<&mut Wire> {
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
        self.wire.as_mut().ok_or_else(|| ImportError::Target("no connection".into()))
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
            let wire = self.wire.insert(Wire::open(proxy).await?);
            for socket in wire.sockets.iter_mut().filter(|_| self.is_comparing) {
                wire::spare_idle_times(socket).await?;
            }
        }
        let Some(wire) = self.wire.as_mut().filter(|wire| wire.selected != database) else {
            return Ok(None);
        };
        for socket in &mut wire.sockets {
            let reply = [wire::call(socket, &[b"SELECT", database.to_string().as_bytes()]).await?];
            if let Some(error) = passing(&reply) {
                return Err(io::Error::other(error.to_owned()));
            }
            if let [Value::Error(refused)] = reply {
                // Other masters may have selected it.
                self.wire = None;
                return Ok(Some(refused));
            }
        }
        wire.selected = database;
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
