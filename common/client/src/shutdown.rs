//! Notices when a followed server begins to shut down.
//!
//! From Redis 7.0 on, it then refuses writes until all replicas have acknowledged its offset, for
//! up to `shutdown-timeout`, and saves only after that. A follower acknowledges nothing, so it has
//! to leave. Only INFO tells of the shutdown, and a replica's own connection gets no replies.

use std::io;
use std::time::Duration;

use crate::net::Connection;

const QUESTION: &[u8] = b"*2\r\n$4\r\nINFO\r\n$6\r\nserver\r\n";
const SIGN: &[u8] = b"\nshutdown_in_milliseconds:";

/// A master sends this when it begins to shut down, but also for WAIT.
const GETACK: &[u8] = b"$6\r\nGETACK\r\n$1\r\n*\r\n";

/// The time between two questions, and the same after a GETACK.
const ASK_EVERY: Duration = Duration::from_secs(1);
const ASK_SOON: Duration = Duration::from_millis(200);

/// How often a reply is looked for. To wait for it would hold up the stream.
const LOOK_EVERY: Duration = Duration::from_millis(50);

fn has_sign(reply: &[u8]) -> bool {
    reply.windows(SIGN.len()).any(|part| part == SIGN)
}

/// A second connection to the server.
#[derive(Debug)]
pub(crate) struct ShutdownWatch<C> {
    /// `None` after an error.
    connection: Option<C>,
    asked_at: Duration,
    due_at: Duration,
    is_asking: bool,
    /// The end of the last replies.
    tail: Vec<u8>,
    ends_with_getack: bool,
    /// When the shutdown was noticed.
    pub(crate) noticed_at: Option<Duration>,
}

impl<C: Connection> ShutdownWatch<C> {
    /// Asks for the first time.
    pub(crate) async fn start(mut connection: C, timeout: Duration) -> io::Result<Self> {
        let replies = connection.exchange(QUESTION, 1, timeout).await?;
        let now = connection.now();
        Ok(Self {
            connection: Some(connection),
            asked_at: now,
            due_at: now + ASK_EVERY,
            is_asking: false,
            tail: Vec::new(),
            ends_with_getack: false,
            noticed_at: replies.iter().filter_map(|it| it.bytes()).any(has_sign).then_some(now),
        })
    }

    /// Takes note of the latest bytes of the replication stream.
    pub(crate) fn hear(&mut self, bytes: &[u8]) {
        self.ends_with_getack = bytes.ends_with(GETACK);
        if self.ends_with_getack {
            self.due_at = self.due_at.min(self.asked_at + ASK_SOON);
        }
    }

    /// Whether the server may be shutting down, but cannot be asked any more.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.connection.is_none() && self.ends_with_getack
    }

    /// Does what is due. Returns the time until the next step.
    pub(crate) async fn step(&mut self) -> Duration {
        let Some(connection) = &mut self.connection else { return Duration::MAX };
        let now = connection.now();
        if now < self.due_at {
            return self.due_at - now;
        }
        let heard = match self.is_asking {
            true => connection.receive(Duration::ZERO).await,
            false => {
                self.asked_at = now;
                connection.push(QUESTION, ASK_EVERY).await.map(|()| Vec::new())
            }
        };
        let Ok(bytes) = heard else {
            self.connection = None;
            return Duration::MAX;
        };
        self.is_asking = bytes.is_empty();
        self.due_at = if self.is_asking { now + LOOK_EVERY } else { self.asked_at + ASK_EVERY };
        self.tail.extend(bytes);
        if has_sign(&self.tail) {
            self.noticed_at.get_or_insert(now);
        }
        self.tail.drain(..self.tail.len().saturating_sub(SIGN.len()));
        self.due_at.saturating_sub(now)
    }
}
