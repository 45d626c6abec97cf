//! Follows the writes of a server as a replica does, but keeps only the names of the keys.
//!
//! It starts at the current offset, by a partial resynchronization, so that the server makes no
//! snapshot. It sends PSYNC with the offset from INFO. That needs a replication backlog, which a
//! server creates when its first replica connects. If the server never had a replica, a temporary
//! connection requests a full synchronization, which creates the backlog, and disconnects at once.
//! Since Redis 7.0 the snapshot starts some seconds later (`repl-diskless-sync-delay`), when nobody
//! is waiting for it any more.
//!
//! The server treats this connection as a replica. WAIT never counts it, because it acknowledges
//! nothing. But it counts for `min-replicas-to-write`, as it reports that it is alive.

use std::time::Duration;

use codis_conventions::info::Replication;
use codis_conventions::reserved::WAIT_KEY;
use codis_problems::{Reason, reason};
use codis_replication::link::ACKNOWLEDGEMENT;
use codis_replication::{Command, CommandStream};

use super::link::{CALL_MAX, Link};
use super::touched::{Touched, touched};
use super::trouble::{Trouble, unfit};
use super::{Member, Mover, Servers};
use crate::redis::{Connection, Net, Request, Value, request};

/// How often the connection tells the server that it is alive. The server drops replicas that are
/// silent for `repl-timeout`, which assumes that they report every second.
const ALIVE_EVERY: Duration = Duration::from_secs(1);

/// How often to check whether the server has created its backlog, and the pause in between.
const BACKLOG_LOOKS: usize = 100;
const BACKLOG_PAUSE: Duration = Duration::from_millis(10);

/// How often to try a partial resynchronization: the server's replication id may change in between.
const ATTEMPTS: usize = 3;

/// Returns INFO as it was before the write that follows. This is a script because a server that is
/// out of memory refuses MULTI, and accepts SET only from a script that has already written. Before
/// Redis 5.0, a script may write after INFO only if its effects are replicated.
const INFO_AND_WRITE: &str = "\
if redis.replicate_commands then redis.replicate_commands() end
local info = redis.call('INFO', 'replication')
redis.call('DEL', KEYS[1])
redis.call('SET', KEYS[1], '0')
return info";

/// After this many bytes at once, more have probably arrived. They are read too, up to a maximum:
/// a server drops replicas that read more slowly than its clients write.
const MORE_FROM: usize = 8 << 10;
const READ_MAX: usize = 64 << 20;

/// Longer arguments are skipped: they are values, which are read from the server when needed.
const ARGUMENT_BYTES_MAX: u64 = 1 << 20;

/// See the module documentation.
pub(super) struct Follower<C> {
    connection: C,
    address: String,
    stream: CommandStream,
    database: u32,
    /// When the server was last told that the connection is alive.
    told: Duration,
}

async fn replication<C: Connection>(link: &mut Link<C>) -> Result<Replication, Trouble> {
    Ok(link.info(&["replication"]).await?.replication)
}

/// The id and the offset of a server's replication stream. Redis before 4.0 uses the run id.
fn position<C: Connection>(link: &Link<C>, info: Replication) -> Result<(String, u64), Trouble> {
    let offset = info.offset.ok_or_else(|| link.unlike_redis("INFO"))?;
    Ok((info.id.unwrap_or_else(|| link.run_id.clone()), offset))
}

/// The same, followed by a write to database 0. A partial resynchronization does not report the
/// current database, so the write makes it known.
async fn before_a_write<C: Connection>(link: &mut Link<C>) -> Result<(String, u64), Trouble> {
    let ask = vec![request(&["EVAL", INFO_AND_WRITE, "1", WAIT_KEY])];
    let info = link.all_well_in(0, ask, CALL_MAX).await?.pop();
    position(link, Replication::parse(&info.map(Value::into_text).unwrap_or_default()))
}

/// The request for a server's replication offset, and the parser of its answer.
pub(super) fn offset_question() -> Request {
    request(&["INFO", "replication"])
}

pub(super) fn offset_in(answer: &Value) -> Option<u64> {
    Replication::parse(answer.text()?).offset
}

/// The id of a server's replication stream.
pub(super) async fn replication_id<C: Connection>(link: &mut Link<C>) -> Result<String, Trouble> {
    let info = replication(link).await?;
    Ok(position(link, info)?.0)
}

/// The replication offset up to which a master has written. Fails if the server is no longer a
/// master.
pub(super) async fn written<C: Connection>(link: &mut Link<C>) -> Result<u64, Trouble> {
    let info = replication(link).await?;
    match info.is_master() {
        true => Ok(position(link, info)?.1),
        false => Err(unfit!(link, NoLongerMaster {})),
    }
}

impl<M: Member, S: Servers, N: Net> Mover<'_, M, S, N> {
    /// Follows a server from now on.
    pub(super) async fn follow(
        &self,
        link: &mut Link<N::Connection>,
    ) -> Result<Follower<N::Connection>, Trouble> {
        let mut answer = String::new();
        for _ in 0..ATTEMPTS {
            self.have_backlog(link).await?;
            let (id, offset) = before_a_write(link).await?;
            let mut connection = self.replica(link).await?;
            let from = (offset + 1).to_string();
            let ask = vec![request(&["PSYNC", &id, &from])];
            let answers = connection.ask(ask, CALL_MAX).await;
            answer = match answers.map_err(|error| link.away(error.0))?.pop() {
                Some(Value::Bytes(words)) => String::from_utf8_lossy(&words).into_owned(),
                Some(Value::Error(why)) => return Err(link.refused("PSYNC", &why)),
                _ => String::new(),
            };
            if answer.starts_with("CONTINUE") {
                let stream = CommandStream::new(offset);
                return Ok(Follower {
                    connection,
                    address: link.address().to_owned(),
                    stream: stream.with_argument_bytes_max(ARGUMENT_BYTES_MAX),
                    database: 0,
                    told: self.net.now(),
                });
            }
        }
        Err(link.refused(
            "PSYNC",
            &format!("{answer:?}, but a partial resynchronization was requested"),
        ))
    }

    /// Makes the server keep a backlog.
    async fn have_backlog(&self, link: &mut Link<N::Connection>) -> Result<(), Trouble> {
        if replication(link).await?.has_backlog == Some(true) {
            return Ok(());
        }
        // Disconnects when this function returns.
        let mut asker = self.replica(link).await?;
        let ask = b"*3\r\n$5\r\nPSYNC\r\n$1\r\n?\r\n$2\r\n-1\r\n";
        asker.push(ask, CALL_MAX).await.map_err(|error| link.away(error.0))?;
        for _ in 0..BACKLOG_LOOKS {
            if replication(link).await?.has_backlog == Some(true) {
                return Ok(());
            }
            self.net.sleep(BACKLOG_PAUSE).await;
        }
        Err(unfit!(link, NoBacklog {}))
    }

    /// Opens a connection and sends what a replica sends before PSYNC.
    async fn replica(&self, link: &Link<N::Connection>) -> Result<N::Connection, Trouble> {
        let connection = self.net.connect(link.address()).await;
        let mut connection = connection.map_err(|error| link.away(error.0))?;
        let mut hello = Vec::new();
        if !self.password.is_empty() {
            hello.push(request(&["AUTH", self.password]));
        }
        hello.push(request(&["REPLCONF", "capa", "eof", "capa", "psync2"]));
        let answers = connection.ask(hello, CALL_MAX).await;
        for answer in answers.map_err(|error| link.away(error.0))? {
            if let Value::Error(why) = answer {
                return Err(link.refused("REPLCONF", &why));
            }
        }
        Ok(connection)
    }
}

impl<C: Connection> Follower<C> {
    /// The offset up to which the server's writes have been read.
    pub(super) fn offset(&self) -> u64 {
        self.stream.offset()
    }

    /// The offset up to which the server's writes have arrived. The last one may be incomplete.
    pub(super) fn received(&self) -> u64 {
        self.stream.received()
    }

    /// Reads the available writes, or waits for some for at most `patience`, and reports the keys
    /// that they concern.
    pub(super) async fn read(
        &mut self,
        now: Duration,
        patience: Duration,
        mut tell: impl FnMut(&Command<'_>, Touched<'_>),
    ) -> Result<(), Trouble> {
        if now.saturating_sub(self.told) >= ALIVE_EVERY {
            self.told = now;
            let told = self.connection.push(ACKNOWLEDGEMENT, CALL_MAX).await;
            told.map_err(|error| away(&self.address, error.0))?;
        }
        let (mut patience, mut read) = (patience, 0);
        loop {
            let bytes = self.connection.receive(patience).await;
            let bytes = bytes.map_err(|error| away(&self.address, error.0))?;
            self.stream.feed(&bytes);
            while let Some(command) =
                self.stream.next().map_err(|error| away(&self.address, Reason::quote(error)))?
            {
                touched(&command, &mut self.database, |what| tell(&command, what));
            }
            read += bytes.len();
            if bytes.len() < MORE_FROM || read >= READ_MAX {
                return Ok(());
            }
            patience = Duration::ZERO;
        }
    }
}

fn away(address: &str, reason: Reason) -> Trouble {
    let why = reason!(InStream { reason });
    Trouble::Away { address: address.to_owned(), why }
}
