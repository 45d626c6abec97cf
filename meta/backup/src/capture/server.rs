//! Connections to the product's servers: one for questions, and one as a replica.

use super::{Product, View};
use crate::{BackupError, Result};
use codis_client::{Client, Request, Socket, Value, good, request};
use codis_conventions::copies::FenceCopy;
use codis_conventions::fence::{Fence, secret_of};
use codis_conventions::info::field;
use codis_conventions::reserved::FENCE_KEY;
use codis_conventions::text::without_arguments;
use codis_replication::{Link, Login, Start};
use std::fmt::Display;
use std::time::Duration;
use tokio::time::timeout;

/// How long a server may take to connect or to answer.
const CALL_MAX: Duration = Duration::from_secs(5);

/// How long a server may be silent on a replication link. It sends something every few seconds,
/// also while it prepares a snapshot.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// A connection for questions.
pub(super) struct ServerConnection {
    pub(super) address: String,
    client: Client,
}

/// Where the replication of a server is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct History {
    pub(super) id: String,
    pub(super) offset: u64,
    /// The id before the last promotion, and the offset up to which the server has its writes.
    pub(super) former: (String, u64),
    /// The lowest offset from which it can be followed; `None` if it never had a replica.
    pub(super) backlog: Option<u64>,
    pub(super) is_master: bool,
    pub(super) is_linked: bool,
}

async fn in_time<T, E: Display>(
    address: &str,
    work: impl Future<Output = std::result::Result<T, E>>,
) -> Result<T> {
    let failed = |why: &str| BackupError::server(address, without_arguments(why));
    let ended = timeout(CALL_MAX, work).await.map_err(|_| failed("it does not answer"))?;
    ended.map_err(|error| failed(&error.to_string()))
}

impl ServerConnection {
    pub(super) async fn connect(product: &dyn Product, address: &str) -> Result<Self> {
        let client = Client::new(in_time(address, product.dial(address)).await?);
        let mut server = Self { address: address.to_owned(), client };
        if !product.password().is_empty() {
            server.call(&["AUTH", product.password()]).await?;
        }
        Ok(server)
    }

    /// Connects to a group's master. A process that has restarted may have lost the data, so it
    /// counts only after the leader has admitted it.
    pub(super) async fn master(product: &dyn Product, view: &View, group: u32) -> Result<Self> {
        let address = view.layout.master(group).ok_or(format!("group {group} has no server"))?;
        let mut server = Self::connect(product, address).await?;
        if view.guarded.contains(&group) {
            let info = server.call(&["INFO", "server"]).await?.into_text();
            let run = field(&info, "run_id").unwrap_or_default();
            let secret = secret_of(product.password());
            let key = server.call(&["GET", FENCE_KEY]).await?.into_text();
            let users = server.ask(&[request(&["ACL", "USERS"])]).await?.pop();
            let users = users.map(Value::into_texts).unwrap_or_default();
            let copy = FenceCopy::of(users.iter().map(String::as_str), run);
            if copy.with_key(Fence::parse(FENCE_KEY, &key, &secret), run).run != run {
                return Err(server.failed("the leader has not admitted it since it started"));
            }
        }
        Ok(server)
    }

    pub(super) fn failed(&self, why: impl Display) -> BackupError {
        BackupError::server(&self.address, why)
    }

    pub(super) fn is_usable(&self) -> bool {
        self.client.is_usable()
    }

    /// Returns the replies, errors included.
    pub(super) async fn ask(&mut self, requests: &[Request]) -> Result<Vec<Value>> {
        in_time(&self.address, self.client.ask(requests)).await
    }

    pub(super) async fn call(&mut self, words: &[&str]) -> Result<Value> {
        let reply = self.ask(&[request(words)]).await?.pop().unwrap_or(Value::Nil);
        good(reply).map_err(|error| self.failed(without_arguments(&error.to_string())))
    }

    pub(super) async fn history(&mut self) -> Result<History> {
        let info = self.call(&["INFO", "replication"]).await?.into_text();
        let text = |name| field(&info, name).unwrap_or_default();
        let number = |name| text(name).parse::<u64>().ok();
        // These two name the first byte after the offset.
        let before = |name| number(name).unwrap_or(0).saturating_sub(1);
        let offset = number("master_repl_offset").filter(|_| !text("master_replid").is_empty());
        Ok(History {
            id: text("master_replid").to_owned(),
            offset: offset.ok_or_else(|| self.failed("backups need Redis 5 or newer"))?,
            former: (text("master_replid2").to_owned(), before("second_repl_offset")),
            backlog: (text("repl_backlog_active") == "1")
                .then(|| before("repl_backlog_first_byte_offset")),
            is_master: text("role") == "master",
            is_linked: text("master_link_status") == "up",
        })
    }

    /// The same, if the server is still a master.
    pub(super) async fn history_as_master(&mut self) -> Result<History> {
        let history = self.history().await?;
        history.is_master.then_some(history).ok_or_else(|| self.failed("it is not a master"))
    }
}

/// A connection as a replica.
pub(super) struct Replica {
    pub(super) address: String,
    pub(super) socket: Socket,
    pub(super) link: Link,
}

impl Replica {
    pub(super) async fn connect(
        product: &dyn Product,
        address: &str,
        start: Start,
    ) -> Result<Self> {
        let socket = Socket::new(in_time(address, product.dial(address)).await?);
        let password = Some(product.password().to_owned()).filter(|it| !it.is_empty());
        Ok(Self {
            address: address.to_owned(),
            socket: socket.with_silence_max(SILENCE_MAX),
            link: Link::new(Login { user: None, password }, start),
        })
    }

    /// Sends what the link has to send, and gives it the next bytes.
    pub(super) async fn exchange(&mut self) -> Result<()> {
        let failed = |error| BackupError::server(&self.address, error);
        let output = self.link.take_output();
        if !output.is_empty() {
            self.socket.send(&output).await.map_err(failed)?;
        }
        self.link.receive(&self.socket.receive().await.map_err(failed)?);
        Ok(())
    }
}
