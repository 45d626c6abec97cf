//! Passes a master's replication stream to the log.

use super::run::Run;
use super::server::ServerConnection;
use super::shared::Subscription;
use super::track::continuation;
use crate::format::Flush;
use crate::{BackupError, Result, moment};
use codis_client::{FollowError, Follower, Socket, Timeouts};
use codis_conventions::info::Position;
use codis_conventions::reserved::{WAIT_KEY, is_reserved};
use codis_replication::{Command, CommandStream, Writes};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// For how long a master may have to keep writes for a store that is behind. That costs it memory.
const DELAY_MAX: Duration = Duration::from_secs(8);

/// With this delay, a master that closes the connection has probably reached its buffer limit.
const DELAY_HARMFUL: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(20);

pub(super) struct Stream {
    pub(super) address: String,
    id: String,
    /// `None` while the subscription has the bytes.
    replica: Option<Follower<Socket>>,
    subscription: Option<Subscription>,
    /// The offset after the last byte that has arrived.
    received: u64,
    commands: CommandStream,
    /// What has arrived before the log could take it.
    held: VecDeque<Vec<u8>>,
    /// The offset of its next byte for the log.
    pub(super) offset: u64,
    /// `None` before the first SELECT.
    database: Option<u64>,
}

/// Whether a command belongs to the product's data. Messages and the leader's marks do not.
fn is_data(command: &Command<'_>) -> bool {
    let (mut keys, mut reserved) = (0, 0);
    let count = |at: usize, _| {
        keys += 1;
        reserved += usize::from(is_reserved(command.arg(at)));
    };
    match Writes::of(command.name()) {
        Writes::Nothing => ["SELECT", "MULTI", "EXEC", "SCRIPT"].iter().any(|it| command.is(it)),
        writes => {
            writes.visit(command.len(), |at| command.arg(at), count);
            keys == 0 || reserved < keys
        }
    }
}

/// Proxies flush each database on its own, and then leave this trace.
fn is_flushall(command: &Command<'_>) -> bool {
    command.is("FLUSHALL") || command.args().eq(["SET", WAIT_KEY, "FLUSHALL"].map(str::as_bytes))
}

impl Stream {
    /// Follows a master from an offset.
    pub(super) async fn attach(
        master: &ServerConnection,
        sockets: [Socket; 2],
        id: String,
        offset: u64,
    ) -> Result<Self> {
        let resumed = Follower::resume(sockets, (id, offset), Timeouts::default()).await;
        let replica = resumed.map_err(|error| match error {
            FollowError::CannotResume => master.failed("its repl-backlog-size is too small"),
            error => master.failed(error),
        })?;
        Ok(Self {
            address: master.address.clone(),
            id: replica.link.id().to_owned(),
            replica: Some(replica),
            subscription: None,
            received: offset,
            commands: CommandStream::new(offset),
            held: VecDeque::new(),
            offset,
            database: None,
        })
    }

    /// The replication id under which it goes on.
    pub(super) fn id(&self) -> String {
        self.id.clone()
    }

    /// Stays connected for at most this time. With `has_room`, it keeps what arrives, and returns
    /// its size.
    pub(super) async fn hold(&mut self, has_room: bool, time: Duration) -> Result<usize> {
        let received = self.receive(has_room, time).await;
        let mut bytes = received.map_err(|error| BackupError::server(&self.address, error))?;
        bytes.shrink_to_fit();
        let size = bytes.len();
        self.held.extend((size > 0).then_some(bytes));
        Ok(size)
    }

    /// Waits for bytes, or without room only for the time. It may return none.
    async fn receive(
        &mut self,
        has_room: bool,
        time: Duration,
    ) -> std::result::Result<Vec<u8>, FollowError> {
        let bytes = match (&mut self.replica, &mut self.subscription) {
            (Some(replica), _) if has_room => replica.receive(time).await?,
            (Some(replica), _) => replica.alive_during(sleep(time)).await.map(|()| Vec::new())?,
            (None, Some(subscription)) => {
                let bytes = subscription.next(self.received).await;
                self.subscription.take_if(|_| bytes.is_none());
                bytes.unwrap_or_default()
            }
            (None, None) => Vec::new(),
        };
        self.received += bytes.len() as u64;
        Ok(bytes)
    }

    /// Uses the standby's stream in place of its own while there is one, and the store keeps up.
    async fn choose_source(&mut self, run: &Run, group: u32) -> Result<()> {
        let product = &*run.shared.product;
        if self.replica.is_some() {
            let may_share = self.held.is_empty() && run.is_caught_up();
            let subscribe = || product.streams().subscribe(&self.address, &self.id, self.received);
            self.subscription =
                may_share.then(|| self.subscription.take().or_else(subscribe)).flatten();
            self.replica.take_if(|_| self.subscription.iter().any(|it| it.offset <= self.received));
        } else if self.subscription.is_none() || !run.has_room() {
            let mut master = ServerConnection::master(product, &run.shared.view(), group).await?;
            let sockets = master.for_follower(product).await?;
            let (id, _, replication) = master.stream().await?;
            while self.subscription.as_ref().is_some_and(Subscription::has_bytes) {
                self.hold(true, Duration::ZERO).await?;
            }
            // The bytes that are held may be newer than the answer.
            let end = Position { id: &self.id, offset: self.received };
            if id != self.id || continuation(end, 0, &replication).is_none() {
                return Err(master.failed("it does not continue its stream"));
            }
            self.replica = Self::attach(&master, sockets, id, self.received).await?.replica;
            self.subscription = None;
        }
        Ok(())
    }

    pub(super) async fn pump(mut self, run: &Run, group: u32) -> Result<!> {
        // The time spent waiting for room, less the time since then that had room.
        let mut delay = Duration::ZERO;
        let behind = || BackupError::Behind { url: run.store.url("") };
        loop {
            self.choose_source(run, group).await?;
            let (began, has_room) = (Instant::now(), self.replica.is_none() || run.has_room());
            let received = match self.held.pop_front_if(|_| has_room) {
                Some(bytes) => Ok(bytes),
                None if has_room => self.receive(true, Duration::MAX).await,
                None => self.receive(false, LOOK_EVERY).await,
            };
            let bytes = match received {
                Err(FollowError::Lost(_)) if delay > DELAY_HARMFUL => return Err(behind()),
                received => received.map_err(|error| BackupError::server(&self.address, error))?,
            };
            if !has_room {
                delay += began.elapsed();
                if delay > DELAY_MAX {
                    return Err(behind());
                }
                continue;
            }
            delay = delay.saturating_sub(began.elapsed());
            self.commands.feed(&bytes);
            self.pass_on(run, group)?;
        }
    }

    /// Commands that are no data become empty lines, so that the offsets stay the master's.
    fn pass_on(&mut self, run: &Run, group: u32) -> Result<()> {
        let (mut bytes, mut flushes) = (Vec::new(), Vec::new());
        let failed = |why: &dyn std::fmt::Display| BackupError::server(&self.address, why);
        while let Some(command) = self.commands.next().map_err(|error| failed(&error))? {
            if !command.is_whole() {
                // Only a new snapshot has its effect.
                run.log.lock().end(group);
                return Err(failed(&"a write has an argument of more than 512 MB"));
            }
            let kept = if is_data(&command) { command.as_resp() } else { &[] };
            bytes.resize((command.offset - self.offset) as usize - kept.len(), b'\n');
            bytes.extend_from_slice(kept);
            let all = is_flushall(&command);
            if all || command.is("FLUSHDB") {
                let (unix_ms, database) = (moment::now(), self.database.filter(|_| !all));
                flushes
                    .push((command.offset, Flush { unix_ms, all, database, ..Flush::default() }));
            } else if command.is("SELECT") && command.len() == 2 {
                self.database = String::from_utf8_lossy(command.arg(1)).parse().ok();
            }
        }
        self.offset += bytes.len() as u64;
        run.change_log(|log| log.write(group, &bytes, flushes));
        Ok(())
    }
}
