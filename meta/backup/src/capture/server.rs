//! Connections to the product's servers.

use super::{Product, View};
use crate::{BackupError, Result};
use codis_client::{Client, Contact, Login, Request, Socket, Value, good, request};
use codis_conventions::copies::FenceCopy;
use codis_conventions::fence::{Fence, secret_of};
use codis_conventions::info::{Info, Position, Replication};
use codis_conventions::reserved::{FENCE_KEY, TICK_KEY};
use codis_conventions::text::without_arguments;
use std::fmt::Display;
use std::time::Duration;
use tokio::time::timeout;

/// How long a server may be silent.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// The same while the other groups wait for it.
pub(super) const URGENT_SILENCE_MAX: Duration =
    Contact::timeout_anywhere(Duration::from_millis(500));

/// A connection for questions.
pub struct ServerConnection {
    /// The server's address.
    pub address: String,
    client: Client,
    silence_max: Duration,
}

async fn in_time<T, E: Display>(
    (address, limit): (&str, Duration),
    work: impl Future<Output = std::result::Result<T, E>>,
) -> Result<T> {
    let failed = |why: &str| BackupError::server(address, without_arguments(why));
    let ended = timeout(limit, work).await.map_err(|_| failed("it does not answer"))?;
    ended.map_err(|error| failed(&error.to_string()))
}

async fn log_in(product: &dyn Product, address: &str, silence_max: Duration) -> Result<Socket> {
    let login = Login::with_password(product.password());
    let connected = codis_client::connect(product.dialer(), address, &login, silence_max).await;
    connected.map_err(|error| BackupError::server(address, error))
}

impl ServerConnection {
    /// Connects to any server, and logs in.
    pub async fn connect(product: &dyn Product, address: &str) -> Result<Self> {
        Ok(Self::new(address, log_in(product, address, SILENCE_MAX).await?))
    }

    /// Uses a socket that has logged in.
    #[must_use]
    pub fn new(address: &str, socket: Socket) -> Self {
        Self { address: address.to_owned(), client: Client::new(socket), silence_max: SILENCE_MAX }
    }

    /// Connects to a group's master. A process that has restarted may have lost the data, so it
    /// counts only after the leader has admitted it.
    pub async fn master(product: &dyn Product, view: &View, group: u32) -> Result<Self> {
        Self::master_within(product, view, group, SILENCE_MAX).await
    }

    /// The same for a connection on which each reply must come within `silence_max`.
    pub(super) async fn master_within(
        product: &dyn Product,
        view: &View,
        group: u32,
        silence_max: Duration,
    ) -> Result<Self> {
        let address = view.layout.master(group).ok_or(format!("group {group} has no server"))?;
        let socket = log_in(product, address, silence_max).await?;
        let mut server = Self { silence_max, ..Self::new(address, socket) };
        let questions = [["INFO", "server"], ["GET", FENCE_KEY], ["ACL", "USERS"]];
        let replies = server.ask(&questions.map(|words| request(&words))).await?.try_into();
        let [info, key, users]: [Value; 3] =
            replies.map_err(|_| server.failed("a reply is missing"))?;
        let info = server.good(info)?.into_text();
        let run = &Info::parse(&info).process.run_id.unwrap_or_default();
        if view.runs.get(&group).is_some_and(|known| known != run) {
            return Err(server.failed("it was restarted, or its address leads to another server"));
        }
        if view.guarded.contains(&group) {
            let secret = secret_of(product.password());
            let (key, users) = (server.good(key)?.into_text(), users.into_texts());
            let copy = FenceCopy::of(users.iter().map(String::as_str), run);
            if copy.with_key(Fence::parse(FENCE_KEY, &key, &secret), run).run != run {
                return Err(server.failed("the leader has not admitted it since it started"));
            }
        }
        Ok(server)
    }

    /// The connections for a follower of the same server.
    pub async fn for_follower(&self, product: &dyn Product) -> Result<[Socket; 2]> {
        let connect = || log_in(product, &self.address, self.silence_max);
        Ok(tokio::try_join!(connect(), connect())?.into())
    }

    /// An error that names the server.
    pub fn failed(&self, why: impl Display) -> BackupError {
        BackupError::server(&self.address, why)
    }

    pub(super) fn is_usable(&self) -> bool {
        self.client.is_usable()
    }

    /// Returns the replies, errors included.
    pub async fn ask(&mut self, requests: &[Request]) -> Result<Vec<Value>> {
        in_time((&self.address, self.silence_max), self.client.ask(requests)).await
    }

    /// Returns the reply, or fails with its error.
    pub async fn call(&mut self, words: &[&str]) -> Result<Value> {
        let reply = self.ask(&[request(words)]).await?.pop().unwrap_or(Value::Nil);
        self.good(reply)
    }

    fn good(&self, reply: Value) -> Result<Value> {
        good(reply).map_err(|error| self.failed(without_arguments(&error.to_string())))
    }

    /// Runs requests as a transaction. Returns `None` if a watched key has changed.
    pub async fn transact(&mut self, requests: Vec<Request>) -> Result<Option<Vec<Value>>> {
        in_time((&self.address, self.silence_max), self.client.transact(requests)).await
    }

    /// What the server says about its replication.
    pub async fn replication(&mut self) -> Result<Replication> {
        Ok(Replication::parse(&self.call(&["INFO", "replication"]).await?.into_text()))
    }

    /// The id and the offset of a master's replication stream, and all else that it says about it.
    pub async fn stream(&mut self) -> Result<(String, u64, Replication)> {
        let info = self.replication().await?;
        self.stream_in(info)
    }

    /// The tick of a master, if it has one. It fails as [`Self::stream`] does.
    pub(super) async fn tick(&mut self) -> Result<Option<u64>> {
        let questions = [["INFO", "replication"], ["GET", TICK_KEY]];
        let replies = self.ask(&questions.map(|words| request(&words))).await?.try_into();
        let [info, tick]: [Value; 2] = replies.map_err(|_| self.failed("a reply is missing"))?;
        self.stream_in(Info::parse(&self.good(info)?.into_text()).replication)?;
        Ok(tick.into_text().split(':').next().and_then(|number| number.parse().ok()))
    }

    fn stream_in(&self, info: Replication) -> Result<(String, u64, Replication)> {
        let Some(Position { id, offset }) = info.position() else {
            return Err(self.failed("backups and standbys need Redis 5 or newer"));
        };
        if !info.is_master() {
            return Err(self.failed("it is not a master"));
        }
        Ok((id.to_owned(), offset, info))
    }
}
