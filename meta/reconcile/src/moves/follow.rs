//! Follows the writes of a server as a replica does, but keeps only the names of the keys.
//!
//! It starts at the current offset, by a partial resynchronization, so that the server makes no
//! snapshot. It sends PSYNC with the offset from INFO. That needs a replication backlog, which a
//! server creates when its first replica connects. If the server never had a replica, a temporary
//! connection requests a full synchronization, which creates the backlog, and disconnects at once.
//! Since Redis 7.0 the snapshot starts some seconds later (`repl-diskless-sync-delay`), when nobody
//! is waiting for it any more.

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use codis_conventions::info::Replication;
use codis_conventions::reserved::{WAIT_KEY, is_reserved};
use codis_problems::{Reason, reason};
use codis_replication::{Command, LinkError, LinkEvent};
use futures_util::future::{Either, join_all, select};
use futures_util::lock::Mutex as AsyncMutex;
use parking_lot::Mutex;

use super::link::{CALL_MAX, Link, log_in};
use super::touched::{Touched, touched};
use super::trouble::{Trouble, unfit};
use super::{Member, Mover, Servers};
use crate::server::versions;
use codis_client::{Connection, FollowError, Follower, Net, Request, Timeouts, Value, request};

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

/// The shortest wait. Timers round it up to their next millisecond.
pub(super) const WAIT_MIN: Duration = Duration::from_micros(1);

/// Longer arguments are skipped: they are values, which are read from the server when needed.
const ARGUMENT_BYTES_MAX: u64 = 1 << 20;

/// How often to check whether a follower must report to its server.
const REPORT_PAUSE: Duration = Duration::from_millis(250);

/// See the module documentation.
pub(super) struct KeyFollower<C> {
    /// [`Followers`] uses it between two reads.
    follower: Arc<AsyncMutex<Follower<C>>>,
    address: String,
    database: u32,
    offset: u64,
    received: u64,
    /// The stream has the texts of scripts, which do not show the keys that they compute.
    has_scripts: bool,
}

/// The followers of one attempt. A server drops a replica that is silent for `repl-timeout`, and a
/// copy may read nothing for many round trips.
pub(super) struct Followers<C>(Mutex<Vec<Weak<AsyncMutex<Follower<C>>>>>);

impl<C: Connection> Followers<C> {
    pub(super) fn new() -> Self {
        Self(Mutex::default())
    }

    /// Includes a follower until that is dropped.
    pub(super) fn add(&self, one: &KeyFollower<C>) {
        self.0.lock().push(Arc::downgrade(&one.follower));
    }

    /// Lets the followers report to their servers for as long as `work` takes.
    pub(super) async fn alive_during<T>(
        &self,
        net: &impl Net,
        work: impl Future<Output = T> + Unpin,
    ) -> T {
        match select(work, pin!(self.report(net))).await {
            Either::Left((done, _)) => done,
        }
    }

    async fn report(&self, net: &impl Net) -> ! {
        loop {
            net.sleep(REPORT_PAUSE).await;
            // One that is being read reports by itself.
            let idle = Vec::from_iter(
                self.0.lock().iter().filter_map(|it| it.upgrade()?.try_lock_owned()),
            );
            join_all(idle.into_iter().map(|mut it| async move { it.keep_alive().await })).await;
        }
    }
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
    ) -> Result<KeyFollower<N::Connection>, Trouble> {
        // The link's own calls notice a server that is gone.
        let timeouts = Timeouts { start: 2 * CALL_MAX, silence: Duration::MAX };
        let address = link.address().to_owned();
        let has_scripts = !replicate_effects(link).await?;
        for _ in 0..ATTEMPTS {
            self.have_backlog(link).await?;
            let connect = || log_in(self.net, &address, self.password);
            let connections = [connect().await?, connect().await?];
            let position = before_a_write(link).await?;
            match Follower::resume(connections, position, timeouts).await {
                Ok(mut follower) => {
                    follower.link.skip_arguments_above(ARGUMENT_BYTES_MAX);
                    let (offset, received) = offsets(&follower);
                    let follower = Arc::new(AsyncMutex::new(follower));
                    return Ok(KeyFollower {
                        follower,
                        address,
                        database: 0,
                        offset,
                        received,
                        has_scripts,
                    });
                }
                Err(FollowError::CannotResume) => {}
                Err(FollowError::Link(LinkError::Refused { command, answer })) => {
                    return Err(link.refused(command, answer.trim_start_matches('-')));
                }
                Err(error) => return Err(link.away(reason_of(error))),
            }
        }
        Err(link.refused("PSYNC", &FollowError::CannotResume.to_string()))
    }

    /// Makes the server keep a backlog.
    async fn have_backlog(&self, link: &mut Link<N::Connection>) -> Result<(), Trouble> {
        if replication(link).await?.has_backlog == Some(true) {
            return Ok(());
        }
        // Disconnects when this function returns.
        let mut asker = log_in(self.net, link.address(), self.password).await?;
        // Without this capability, the server would write the snapshot to its disk at once.
        let away = |error| link.away(Reason::from(&error));
        let capable = asker.ask(vec![request(&["REPLCONF", "capa", "eof"])], CALL_MAX).await;
        if let Some(Value::Error(why)) = capable.map_err(away)?.pop() {
            return Err(link.refused("REPLCONF", &why));
        }
        let ask = b"*3\r\n$5\r\nPSYNC\r\n$1\r\n?\r\n$2\r\n-1\r\n";
        asker.push(ask, CALL_MAX).await.map_err(away)?;
        for _ in 0..BACKLOG_LOOKS {
            if replication(link).await?.has_backlog == Some(true) {
                return Ok(());
            }
            self.net.sleep(BACKLOG_PAUSE).await;
        }
        Err(unfit!(link, NoBacklog {}))
    }
}

/// See [`KeyFollower::offset`] and [`KeyFollower::received`].
fn offsets<C>(Follower { link, .. }: &Follower<C>) -> (u64, u64) {
    (link.offset(), link.received().expect("it has resumed, so it gets no snapshot"))
}

impl<C: Connection> KeyFollower<C> {
    /// The offset up to which the server's writes have been read.
    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    /// The offset up to which the server's writes have arrived. The last one may be incomplete.
    pub(super) fn received(&self) -> u64 {
        self.received
    }

    /// Reads the available writes, or waits for some for at most `timeout`, and reports the keys
    /// that they concern.
    pub(super) async fn read(
        &mut self,
        mut timeout: Duration,
        mut tell: impl FnMut(&Command<'_>, Touched<'_>),
    ) -> Result<(), Trouble> {
        let away = |error: FollowError| Trouble::Away {
            address: self.address.clone(),
            why: reason!(InStream { reason: reason_of(error) }),
        };
        let (mut follower, mut read) = (self.follower.lock().await, 0);
        loop {
            let count = follower.fill(timeout).await.map_err(away)?;
            while let Some(event) = follower.link.next().map_err(|it| away(it.into()))? {
                if let LinkEvent::Command(command) = event {
                    if self.has_scripts && is_script_of_client(&command) {
                        let server = &self.address;
                        return Err(Trouble::Unfit(reason!(CommandMissing {
                            server,
                            command: Reason::quote("DEBUG")
                        })));
                    }
                    touched(&command, &mut self.database, |what| tell(&command, what));
                }
            }
            (self.offset, self.received) = offsets(&follower);
            read += count;
            if count < MORE_FROM || read >= READ_MAX {
                return Ok(());
            }
            timeout = WAIT_MIN;
        }
    }
}

/// Makes a server replicate the commands of scripts in place of their texts, as Redis does by
/// itself since 5.0. Returns whether it does.
async fn replicate_effects<C: Connection>(link: &mut Link<C>) -> Result<bool, Trouble> {
    let release = link.release.as_ref().and_then(|(_, version)| versions::release(version));
    if release.is_none_or(|release| release >= (5, 0)) {
        return Ok(true);
    }
    let debug = request(&["DEBUG", "lua-always-replicate-commands", "1"]);
    Ok(!matches!(link.ask(vec![(0, debug)], CALL_MAX).await?.pop(), Some(Value::Error(_))))
}

fn is_script_of_client(command: &Command<'_>) -> bool {
    (command.is("EVAL") || command.is("EVALSHA"))
        && !(command.len() > 3 && is_reserved(command.arg(3)))
}

fn reason_of(error: FollowError) -> Reason {
    match error {
        FollowError::Lost(error) => Reason::from(&error),
        error => Reason::quote(error),
    }
}
