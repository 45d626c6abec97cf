//! Passes a master's replication stream to the log.

use super::run::Run;
use super::server::ServerConnection;
use crate::format::Flush;
use crate::{BackupError, Result, moment};
use codis_client::{FollowError, Follower, Socket, Timeouts};
use codis_conventions::reserved::{WAIT_KEY, is_reserved};
use codis_replication::{Command, LinkEvent, Writes};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// For how long a master may have to keep writes for a store that is behind. That costs it memory.
const DELAY_MAX: Duration = Duration::from_secs(8);

/// With this delay, a master that closes the connection has probably reached its buffer limit.
const DELAY_HARMFUL: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(20);

pub(super) struct Stream {
    pub(super) address: String,
    replica: Follower<Socket>,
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
        let (address, held) = (master.address.clone(), VecDeque::new());
        Ok(Self { address, replica, held, offset, database: None })
    }

    /// The replication id under which it goes on.
    pub(super) fn id(&self) -> String {
        self.replica.link.id().to_owned()
    }

    /// Stays connected for at most this time. With `has_room`, it keeps what arrives, and returns
    /// its size.
    pub(super) async fn hold(&mut self, has_room: bool, time: Duration) -> Result<usize> {
        let received = match has_room {
            true => self.replica.receive(time).await,
            false => self.replica.alive_during(sleep(time)).await.map(|()| Vec::new()),
        };
        let mut bytes = received.map_err(|error| BackupError::server(&self.address, error))?;
        bytes.shrink_to_fit();
        let size = bytes.len();
        self.held.extend((size > 0).then_some(bytes));
        Ok(size)
    }

    pub(super) async fn pump(mut self, run: &Run, group: u32) -> Result<Infallible> {
        // The time spent waiting for room, less the time since then that had room.
        let mut delay = Duration::ZERO;
        let behind = || BackupError::Behind { url: run.store.url("") };
        loop {
            let (began, has_room) = (Instant::now(), run.has_room());
            let received = match self.held.pop_front_if(|_| has_room) {
                Some(bytes) => Ok(bytes),
                None if has_room => self.replica.receive(Duration::MAX).await,
                None => self.replica.alive_during(sleep(LOOK_EVERY)).await.map(|()| Vec::new()),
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
            self.replica.link.receive(&bytes);
            self.pass_on(run, group)?;
        }
    }

    /// Commands that are no data become empty lines, so that the offsets stay the master's.
    fn pass_on(&mut self, run: &Run, group: u32) -> Result<()> {
        let (mut bytes, mut flushes) = (Vec::new(), Vec::new());
        let failed = |why: &dyn std::fmt::Display| BackupError::server(&self.address, why);
        while let Some(event) = self.replica.link.next().map_err(|error| failed(&error))? {
            let LinkEvent::Command(command) = event else { continue };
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
