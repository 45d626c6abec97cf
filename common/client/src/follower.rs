//! Follows a server as a replica does, for moves, imports and backups.
//!
//! The server treats the connection as a replica. WAIT never counts it, because it acknowledges no
//! data. But it counts for `min-replicas-to-write`, because it reports that it is alive. It leaves
//! when the server begins to [shut down](crate::shutdown).

use std::io;
use std::pin::pin;
use std::time::Duration;

use codis_replication::link::ACKNOWLEDGEMENT;
use codis_replication::{Link, LinkError, Start};

use crate::net::Connection;
use crate::shutdown::ShutdownWatch;
use crate::socket::Socket;

/// A server drops replicas that are silent for `repl-timeout`, and expects a report every second.
const ALIVE_EVERY: Duration = Duration::from_secs(1);

/// The last writes of a server that shuts down are read until it is quiet, but not for long.
const LAST_QUIET: Duration = Duration::from_millis(50);
const LAST_READ_MAX: Duration = Duration::from_secs(1);

/// How long a follower waits for its server.
#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// For the answer to PSYNC. A server that is saving gives it only afterwards.
    pub start: Duration,
    /// For any byte. A machine that is gone does not close the connection.
    pub silence: Duration,
}

impl Default for Timeouts {
    /// A master sends something every ten seconds (`repl-ping-replica-period`), and every second
    /// while it prepares a snapshot.
    fn default() -> Self {
        Self { start: Duration::MAX, silence: Duration::from_secs(60) }
    }
}

/// Why a server cannot be followed any further.
#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    /// The connection is lost.
    #[error(transparent)]
    Lost(#[from] io::Error),
    /// The server refuses replicas, or sends invalid data.
    #[error(transparent)]
    Link(#[from] LinkError),
    /// See [`Timeouts::start`].
    #[error("it has not begun within {0:?}")]
    Late(Duration),
    /// See [`Timeouts::silence`].
    #[error("it sent nothing for {} s", .0.as_secs())]
    Silent(Duration),
    /// The server's backlog lacks the offset, or it has another history.
    #[error("it offers a snapshot instead of the rest of its replication stream")]
    CannotResume,
    /// The server waits until the follower is dropped.
    #[error("it is shutting down")]
    ShuttingDown,
}

/// A connection on which a server sends a snapshot, its replication stream, or both.
#[derive(Debug)]
pub struct Follower<C> {
    connection: C,
    shutdown: ShutdownWatch<C>,
    /// It has the server's answer to PSYNC. Further bytes come from [`Follower::fill`].
    pub link: Link,
    timeouts: Timeouts,
    /// What has arrived together with that answer.
    unread: Vec<u8>,
    /// How long the server has been waited for since it last sent something.
    silent: Duration,
    /// When to report next. `None` while a report would disturb the server.
    alive_at: Option<Duration>,
}

impl<C: Connection> Follower<C> {
    /// Asks a server for its data, with two connections that have logged in.
    pub async fn start(
        [connection, second]: [C; 2],
        start: Start,
        timeouts: Timeouts,
    ) -> Result<Self, FollowError> {
        let shutdown = ShutdownWatch::start(second, timeouts.start.min(timeouts.silence)).await?;
        if shutdown.noticed_at.is_some() {
            return Err(FollowError::ShuttingDown);
        }
        // A server closes the connection after such a snapshot. Unread reports would make that a
        // reset, which discards the snapshot's end.
        let reports = !matches!(start, Start::SnapshotAlone { .. });
        let until = connection.now().saturating_add(timeouts.start);
        let (link, unread, silent, alive_at) = (Link::new(start), Vec::new(), Duration::ZERO, None);
        let mut follower = Self { connection, shutdown, link, timeouts, unread, silent, alive_at };
        while follower.link.next()?.is_none() {
            let output = follower.link.take_output();
            if !output.is_empty() {
                follower.connection.push(&output, timeouts.start.min(timeouts.silence)).await?;
            }
            let left = until.saturating_sub(follower.connection.now());
            if left.is_zero() {
                return Err(FollowError::Late(timeouts.start));
            }
            // One line at a time, so that the link gets nothing after the answer.
            let mut line = follower.receive(left).await?;
            let end = line.iter().position(|byte| *byte == b'\n').map_or(line.len(), |at| at + 1);
            follower.unread = line.split_off(end);
            follower.link.receive(&line);
        }
        follower.alive_at = reports.then(|| follower.connection.now());
        Ok(follower)
    }

    /// Asks for the stream `id` after `offset`. The link then has the id under which it goes on.
    pub async fn resume(
        connections: [C; 2],
        (id, offset): (String, u64),
        timeouts: Timeouts,
    ) -> Result<Self, FollowError> {
        let follower = Self::start(connections, Start::Behind { id, offset }, timeouts).await?;
        if follower.gets_snapshot() { Err(FollowError::CannotResume) } else { Ok(follower) }
    }

    /// Whether the link has yet to reach the end of a snapshot.
    pub fn gets_snapshot(&self) -> bool {
        self.link.received().is_none()
    }

    /// Waits for bytes, and gives them to the link. Returns how many; 0 after `timeout`.
    pub async fn fill(&mut self, timeout: Duration) -> Result<usize, FollowError> {
        let bytes = self.receive(timeout).await?;
        self.link.receive(&bytes);
        Ok(bytes.len())
    }

    /// The same for a caller that reads the bytes with a copy of the link.
    pub async fn receive(&mut self, timeout: Duration) -> Result<Vec<u8>, FollowError> {
        if !self.unread.is_empty() {
            return Ok(std::mem::take(&mut self.unread));
        }
        let until = self.connection.now().saturating_add(timeout);
        loop {
            let next_duty = self.attend().await?;
            let asked = self.connection.now();
            let wait = match self.shutdown.noticed_at {
                // Only waiting shows that the server is quiet, and some callers never wait.
                Some(_) => next_duty,
                None => until.saturating_sub(asked).min(next_duty),
            };
            let bytes =
                self.connection.receive(wait.min(self.timeouts.silence - self.silent)).await?;
            let now = self.connection.now();
            self.silent =
                if bytes.is_empty() { self.silent + (now - asked) } else { Duration::ZERO };
            if self.silent >= self.timeouts.silence {
                return Err(FollowError::Silent(std::mem::take(&mut self.silent)));
            }
            if self.shutdown.noticed_at.is_some() && self.silent >= LAST_QUIET {
                return Err(FollowError::ShuttingDown);
            }
            if !bytes.is_empty() {
                self.shutdown.hear(&bytes);
            } else if self.shutdown.is_in_doubt() {
                return Err(
                    io::Error::other("it has closed the follower's second connection").into()
                );
            }
            if !bytes.is_empty() || now >= until {
                return Ok(bytes);
            }
        }
    }

    /// Does what the server needs of its follower. Returns the time until that is due again.
    async fn attend(&mut self) -> Result<Duration, FollowError> {
        let pause = self.keep_alive().await.min(self.shutdown.step().await);
        match self.shutdown.noticed_at {
            None => Ok(pause),
            Some(at) if self.connection.now() < at + LAST_READ_MAX => Ok(pause.min(LAST_QUIET)),
            Some(_) => Err(FollowError::ShuttingDown),
        }
    }

    /// Reports if that is due. Returns the time until the next report.
    pub async fn keep_alive(&mut self) -> Duration {
        let Some(alive_at) = self.alive_at else { return Duration::MAX };
        let now = self.connection.now();
        if now < alive_at {
            return alive_at - now;
        }
        let Timeouts { start, silence } = self.timeouts;
        // What a lost connection has brought is still read. The read after that finds the loss.
        let is_sent = self.connection.push(ACKNOWLEDGEMENT, start.min(silence)).await.is_ok();
        self.alive_at = is_sent.then_some(now + ALIVE_EVERY);
        ALIVE_EVERY
    }
}

impl Follower<Socket> {
    /// Goes on reporting while `work` keeps the caller from reading. Fails at a shutdown.
    pub async fn alive_during<T>(
        &mut self,
        work: impl Future<Output = T>,
    ) -> Result<T, FollowError> {
        let mut work = pin!(work);
        loop {
            let pause = self.attend().await?;
            if let Ok(done) = tokio::time::timeout(pause, &mut work).await {
                return Ok(done);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Dialer, Net};
    use codis_testbed::{Redis, eventually};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
    use tokio::time::{sleep, timeout};

    /// A follower whose server has sent these bytes at once, and the server's end.
    async fn follow(
        start: Start,
        sent: &str,
    ) -> (Result<Follower<Socket>, FollowError>, DuplexStream) {
        let (ours, mut server) = duplex(4096);
        server.write_all(sent.as_bytes()).await.expect("it has room");
        let (second, mut info) = duplex(4096);
        info.write_all(b"$0\r\n\r\n").await.expect("it has room");
        let sockets = [ours, second].map(|it| Socket::new(Box::new(it), None));
        (Follower::start(sockets, start, Timeouts::default()).await, server)
    }

    async fn reports(server: &mut DuplexStream) -> usize {
        let mut bytes = Vec::with_capacity(4096);
        let _ = timeout(Duration::ZERO, server.read_buf(&mut bytes)).await;
        bytes.windows(ACKNOWLEDGEMENT.len()).filter(|it| *it == ACKNOWLEDGEMENT).count()
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_reports_every_second_and_only_waiting_counts_as_silence() {
        let behind = Start::Behind { id: "a".into(), offset: 7 };
        let (follower, mut server) = follow(behind, "+OK\r\n+CONTINUE b\r\nrest").await;
        let mut follower = follower.expect("it continues");
        assert_eq!((follower.link.id(), follower.link.received()), ("b", Some(7)));
        assert_eq!(follower.receive(Duration::MAX).await.expect("it has arrived"), b"rest");
        follower.alive_during(sleep(Duration::from_millis(69_500))).await.expect("it runs");
        assert_eq!(reports(&mut server).await, 70);
        let error = follower.fill(Duration::MAX).await.expect_err("it is silent");
        assert_eq!(error.to_string(), "it sent nothing for 60 s");
        assert_eq!(reports(&mut server).await, 60);
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_is_sent_during_a_snapshot_without_a_stream() {
        let alone = Start::SnapshotAlone { settings: Vec::new() };
        let (follower, mut server) = follow(alone, "+OK\r\n+OK\r\n\n+FULLRESYNC a 7\r\n").await;
        let mut follower = follower.expect("it begins");
        assert_eq!(follower.fill(Duration::from_secs(5)).await.expect("it may be slow"), 0);
        assert_eq!((follower.gets_snapshot(), reports(&mut server).await), (true, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn what_a_server_has_sent_is_read_after_it_has_gone() {
        let behind = Start::Behind { id: "a".into(), offset: 7 };
        let (follower, mut server) = follow(behind, "+OK\r\n+CONTINUE\r\n").await;
        let mut follower = follower.expect("it continues");
        server.write_all(b"last").await.expect("it has room");
        drop(server);
        assert_eq!(follower.receive(Duration::MAX).await.expect("it has arrived"), b"last");
        assert!(matches!(follower.fill(Duration::MAX).await, Err(FollowError::Lost(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_that_never_waits_leaves_a_quiet_server_that_shuts_down() {
        let behind = Start::Behind { id: "a".into(), offset: 7 };
        let (follower, _server) = follow(behind, "+OK\r\n+CONTINUE\r\n").await;
        let mut follower = follower.expect("it continues");
        follower.shutdown.noticed_at = Some(follower.connection.now());
        assert!(matches!(follower.fill(Duration::ZERO).await, Err(FollowError::ShuttingDown)));
    }

    async fn dial(server: &Redis) -> [Socket; 2] {
        let dial = async || Dialer::default().dial(&server.address(), Duration::MAX).await;
        [dial().await, dial().await].map(|socket| socket.expect("it is up"))
    }

    #[tokio::test(start_paused = true)]
    async fn without_its_second_connection_a_follower_leaves_when_the_server_may_shut_down() {
        let behind = Start::Behind { id: "a".into(), offset: 7 };
        let (follower, mut server) = follow(behind, "+OK\r\n+CONTINUE\r\n").await;
        let (mut follower, time) = (follower.expect("it continues"), Duration::from_secs(2));
        assert_eq!(follower.fill(time).await.expect("nothing is wrong yet"), 0);
        let getack = b"*3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$1\r\n*\r\n";
        server.write_all(getack).await.expect("it has room");
        assert_eq!(follower.fill(time).await.expect("it is read"), getack.len());
        assert!(matches!(follower.fill(time).await, Err(FollowError::Lost(_))));
    }

    #[tokio::test]
    async fn a_server_that_shuts_down_is_read_to_its_end_left_and_not_followed_again() {
        let server = Redis::start();
        let mut client = server.client();
        if client.run("CONFIG SET shutdown-timeout 600").error().is_some() {
            return codis_testbed::not_applicable("the server does not wait for replicas");
        }
        client.run("CONFIG SET repl-diskless-sync-delay 0");
        let start = async || {
            let start = Start::Snapshot { settings: Vec::new() };
            Follower::start(dial(&server).await, start, Timeouts::default()).await
        };
        let mut follower = start().await.expect("it begins");
        let read = async |follower: &mut Follower<Socket>| {
            follower.fill(Duration::from_millis(10)).await?;
            while follower.link.next()?.is_some() {}
            Ok(())
        };
        client.run("SET last write");
        while follower.link.offset() == 0 {
            read(&mut follower).await.expect("it runs");
        }
        assert_eq!(client.run("WAIT 1 1").integer(), 0);
        let mut stopper = server.client();
        stopper.send(codis_testbed::encode(&["SHUTDOWN", "NOSAVE"]));
        let error = loop {
            if let Err(error) = read(&mut follower).await {
                break error;
            }
        };
        assert!(matches!(error, FollowError::ShuttingDown), "{error}");
        let end = format!("master_repl_offset:{}\r", follower.link.offset());
        assert!(client.run("INFO replication").text().contains(&end));
        assert!(matches!(start().await, Err(FollowError::ShuttingDown)));
        drop(follower);
        eventually("it exits", || std::net::TcpStream::connect(server.address()).is_err());
    }

    #[tokio::test]
    async fn a_server_without_the_offset_cannot_be_resumed() {
        let server = Redis::start();
        server.client().run("CONFIG SET repl-diskless-sync-delay 0");
        let resumed =
            Follower::resume(dial(&server).await, ("a".into(), 7), Timeouts::default()).await;
        assert!(matches!(resumed, Err(FollowError::CannotResume)), "{resumed:?}");
    }
}
