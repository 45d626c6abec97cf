//! The link to a source, which is read continuously and remade when it is lost.
//!
//! A task reads it into a [`Spool`], from which [`Feed::more`] takes data. If the link is lost, the
//! task asks the source at once to continue after the last byte received. So it does not matter how
//! far behind the target is.

use crate::lane::{PATIENCE, PAUSE};
use crate::server::Server;
use crate::source::Source;
use crate::spool::Spool;
use crate::wire::log_in;
use codis_client::{FollowError, Follower, Socket, Timeouts};
use codis_replication::link::{Link, LinkError, Start};
use parking_lot::Mutex;
use std::io;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch::Receiver;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

/// Why a link brings no more data.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FeedError {
    #[error(transparent)]
    Follow(FollowError),
    #[error("{0}. If it accepts no replicas, as some hosted servers, add --scan")]
    NoReplicas(LinkError),
    #[error("a replica has replaced it")]
    Replaced,
    #[error("cannot read the buffered data: {0}")]
    Spool(io::Error),
    /// A source closes the connection if nobody reads its data.
    #[error("{ended}, after its data could not wait in {refused}")]
    AfterFullDisk { ended: Box<Self>, refused: String },
}

impl From<FollowError> for FeedError {
    fn from(error: FollowError) -> Self {
        match error {
            FollowError::Link(refusal @ LinkError::Refused { command: "PSYNC", .. }) => {
                Self::NoReplicas(refusal)
            }
            error => Self::Follow(error),
        }
    }
}

async fn connect(server: &Server) -> Result<[Socket; 2], FollowError> {
    Ok([log_in(server).await?, log_in(server).await?])
}

/// A link that a separate task reads.
#[derive(Debug)]
pub(crate) struct Feed {
    pub(crate) link: Link,
    /// The number of bytes that the link has received from the spool.
    taken: u64,
    spool: Arc<Spool>,
    place: Arc<Mutex<SpoolStart>>,
    task: JoinHandle<()>,
}

/// The offset that corresponds to the spool's first byte. It is known once the whole snapshot has
/// been read.
type SpoolStart = Option<u64>;

impl Drop for Feed {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Feed {
    /// Connects to a source. Returns whether a snapshot comes first. Data that the target cannot
    /// accept yet is kept in `folder`.
    ///
    /// # Errors
    /// The reason why there is no link.
    pub(crate) async fn open(
        source: &Arc<Source>,
        start: Start,
        folder: &Path,
    ) -> Result<(Self, bool), FeedError> {
        let sockets = connect(&source.server()).await?;
        let follower = Follower::start(sockets, start.clone(), Timeouts::default()).await?;
        let (link, is_snapshot) = (follower.link.clone(), follower.gets_snapshot());
        // A snapshot that nobody has asked for is of another history.
        if !is_snapshot || matches!(start, Start::Snapshot { .. }) {
            source.set_history(link.id());
        }
        let spool = Arc::new(Spool::new(folder.to_owned()));
        let place = Arc::new(Mutex::new(link.received()));
        let ahead = is_snapshot.then(|| link.clone());
        let (of, into) = (source.clone(), spool.clone());
        let reader = Reader { source: of, spool: into, place: place.clone(), read: 0, ahead };
        let task = tokio::spawn(reader.run(follower));
        Ok((Self { link, taken: 0, spool, place, task }, is_snapshot))
    }

    /// Waits for more data of the stream, and passes it to the link. Cancelling this loses nothing.
    ///
    /// # Errors
    /// The reason why no more data will come.
    pub(crate) async fn more(&mut self) -> Result<(), FeedError> {
        let bytes = self.spool.pop().await?;
        self.taken += bytes.len() as u64;
        self.link.receive(&bytes);
        Ok(())
    }

    /// Records the position in the stream, if it is known. Must be called after the link has been
    /// read.
    pub(crate) fn note(&self) {
        let mut place = self.place.lock();
        if place.is_none() {
            // The snapshot also goes through the spool, but is not part of the stream's offset. So
            // this can be below zero, and wraps.
            *place = self.link.received().map(|received| received.wrapping_sub(self.taken));
        }
    }

    /// How much data is waiting in the spool, and why the disk accepts no more of it.
    pub(crate) fn waiting(&self) -> (u64, Option<String>) {
        self.spool.waiting()
    }
}

/// Reads a link into the spool.
struct Reader {
    source: Arc<Source>,
    spool: Arc<Spool>,
    place: Arc<Mutex<SpoolStart>>,
    /// The number of bytes added to the spool.
    read: u64,
    /// Reads the snapshot ahead of the target, to find out where it ends.
    ahead: Option<Link>,
}

impl Reader {
    async fn run(mut self, mut follower: Follower<Socket>) {
        let mut changes = self.source.changes();
        loop {
            let why = self.fill(follower, &mut changes).await;
            let why = self.spool.explained(why);
            match self.resume(&mut changes).await {
                Some(resumed) => follower = resumed,
                None => return self.spool.close(why),
            }
        }
    }

    /// Reads until the link is lost, and returns the reason.
    async fn fill(
        &mut self,
        mut follower: Follower<Socket>,
        changes: &mut Receiver<Server>,
    ) -> FeedError {
        loop {
            let mut bytes = tokio::select! {
                received = follower.receive(Duration::MAX) => match received {
                    Ok(bytes) => bytes,
                    Err(error) => return error.into(),
                },
                _ = changes.changed() => return FeedError::Replaced,
            };
            self.read += bytes.len() as u64;
            self.look_ahead(&bytes);
            // The spool's limit counts only the length.
            bytes.shrink_to_fit();
            let mut push = pin!(self.spool.push(bytes));
            if let Err(error) = follower.alive_during(&mut push).await {
                drop(follower);
                push.await;
                return error.into();
            }
        }
    }

    /// Finds the offset behind the snapshot. From then on, a lost link can be continued.
    fn look_ahead(&mut self, bytes: &[u8]) {
        let Some(link) = &mut self.ahead else { return };
        link.receive(bytes);
        let is_damaged = loop {
            match link.next().map(|event| event.is_some()) {
                Ok(true) if link.received().is_none() => {}
                Err(LinkError::Snapshot(error)) if error.is_too_new() => link.skip_snapshot(),
                ended => break ended.is_err(),
            }
        };
        let received = link.received();
        if let Some(received) = received {
            *self.place.lock() = Some(received.wrapping_sub(self.read));
        }
        if received.is_some() || is_damaged {
            // The feed's own link reports the damage.
            self.ahead = None;
        }
    }

    /// Continues after the last byte received, at the source or its successor. `None` if neither
    /// can do that, or if the offset is not known yet.
    async fn resume(&mut self, changes: &mut Receiver<Server>) -> Option<Follower<Socket>> {
        let offset = (*self.place.lock())?.wrapping_add(self.read);
        let give_up = Instant::now() + PATIENCE;
        while Instant::now() < give_up {
            let server = changes.borrow_and_update().clone();
            let resumed = async {
                let position = (self.source.history(), offset);
                Follower::resume(connect(&server).await?, position, Timeouts::default()).await
            };
            let is_refused = match resumed.await {
                Ok(follower) => {
                    self.source.set_history(follower.link.id());
                    return Some(follower);
                }
                Err(error) => matches!(error, FollowError::CannotResume),
            };
            if !self.source.fail_over(&server.address).await {
                (!is_refused).then_some(())?;
                sleep(PAUSE).await;
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_replication::LinkEvent;
    use codis_testbed::{Redis, Relay};

    #[tokio::test]
    async fn a_lost_link_resumes_even_if_the_snapshot_has_not_been_read() {
        let source = Redis::start();
        source.client().run("CONFIG SET repl-diskless-sync-delay 0");
        source.client().run("SET a 1");
        let relay = Relay::to(&source.address());
        let start = Start::Snapshot { settings: Vec::new() };
        let through = Arc::new(Source::new(Server::at(relay.address())));
        let opened = Feed::open(&through, start, &std::env::temp_dir()).await;
        let (mut feed, _) = opened.expect("it accepts replicas");
        for _ in 0..100 {
            if feed.place.lock().is_some() {
                break;
            }
            sleep(PAUSE).await;
        }
        relay.cut_all();
        source.client().run("SET b 2");
        loop {
            match feed.link.next().expect("sound") {
                Some(LinkEvent::Command(command)) if command.is("SET") => break,
                Some(_) => {}
                None => feed.more().await.expect("the link goes on"),
            }
        }
    }
}
