//! The link to a source, which is read continuously and remade when it is lost.
//!
//! A task reads it into a [`Spool`], from which [`Feed::more`] takes data. If the link is lost, the
//! task asks the source at once to continue after the last byte received. So it does not matter how
//! far behind the target is.

use crate::lane::{PATIENCE, PAUSE};
use crate::server::Server;
use crate::source::Source;
use crate::spool::Spool;
use crate::wire::dial;
use codis_client::Stream;
use codis_replication::link::{ACKNOWLEDGEMENT, Link, LinkError, LinkEvent, Start};
use parking_lot::Mutex;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, WriteHalf, split};
use tokio::sync::watch::Receiver;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, interval, sleep, timeout};

/// The size of a read buffer.
const READ_BYTES: usize = 256 << 10;
/// A master sends something at least every ten seconds (`repl-ping-replica-period`), even while it
/// makes a snapshot.
const SILENCE_MAX: Duration = Duration::from_secs(60);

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
    ) -> Result<(Self, bool), String> {
        let (stream, link, is_snapshot) = connect(&source.server(), start.clone()).await?;
        // A snapshot that nobody has asked for is of another history.
        if !is_snapshot || matches!(start, Start::Snapshot { .. }) {
            source.set_history(link.id());
        }
        let spool = Arc::new(Spool::new(folder.to_owned()));
        let place = Arc::new(Mutex::new(link.received()));
        let ahead = is_snapshot.then(|| link.clone());
        let (of, into) = (source.clone(), spool.clone());
        let reader = Reader { source: of, spool: into, place: place.clone(), read: 0, ahead };
        let task = tokio::spawn(reader.run(stream));
        Ok((Self { link, taken: 0, spool, place, task }, is_snapshot))
    }

    /// Waits for more data of the stream, and passes it to the link. Cancelling this loses nothing.
    ///
    /// # Errors
    /// The reason why no more data will come.
    pub(crate) async fn more(&mut self) -> Result<(), String> {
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

/// Connects, up to the answer to PSYNC. Returns whether a snapshot follows.
async fn connect(server: &Server, start: Start) -> Result<(Box<dyn Stream>, Link, bool), String> {
    let mut stream = dial(server).await.map_err(|error| error.to_string())?;
    let mut link = Link::new(server.login.clone(), start);
    // Read single bytes: anything after the answer belongs to the stream, and must be left for its
    // reader.
    let mut byte = [0];
    loop {
        if let Some(event) = link.next().map_err(|error| refusal(&error))? {
            let is_snapshot = matches!(event, LinkEvent::Resync { .. });
            return Ok((stream, link, is_snapshot));
        }
        // An answer may lead to the next request.
        stream.write_all(&link.take_output()).await.map_err(|error| error.to_string())?;
        stream.flush().await.map_err(|error| error.to_string())?;
        let len = read(timeout(SILENCE_MAX, stream.read(&mut byte)).await)?;
        link.receive(&byte[..len]);
    }
}

fn refusal(error: &LinkError) -> String {
    match error {
        LinkError::Refused { command: "PSYNC", .. } => {
            format!(
                "{error}. An import needs a server that accepts replicas; some hosted servers do \
                 not"
            )
        }
        _ => error.to_string(),
    }
}

fn read<E>(result: Result<std::io::Result<usize>, E>) -> Result<usize, String> {
    match result {
        Ok(Ok(0)) => Err("it closed the connection".into()),
        Ok(Ok(len)) => Ok(len),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("it sent nothing for {} s", SILENCE_MAX.as_secs())),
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
    async fn run(mut self, mut stream: Box<dyn Stream>) {
        let mut changes = self.source.changes();
        loop {
            let why = self.fill(stream, &mut changes).await;
            let why = self.spool.explained(why);
            match self.resume(&mut changes).await {
                Some(resumed) => stream = resumed,
                None => return self.spool.close(why),
            }
        }
    }

    /// Reads until the link is lost, and returns the reason.
    async fn fill(&mut self, stream: Box<dyn Stream>, changes: &mut Receiver<Server>) -> String {
        let (mut reader, writer) = split(stream);
        let mut acknowledging = JoinSet::new();
        acknowledging.spawn(acknowledge(writer));
        let mut buffer = vec![0; READ_BYTES];
        loop {
            let received = tokio::select! {
                received = timeout(SILENCE_MAX, reader.read(&mut buffer)) => read(received),
                _ = changes.changed() => Err("a replica has replaced it".to_owned()),
            };
            match received {
                Ok(len) => {
                    self.read += len as u64;
                    self.look_ahead(&buffer[..len]);
                    self.spool.push(buffer[..len].to_vec()).await;
                }
                Err(why) => return why,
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
    async fn resume(&mut self, changes: &mut Receiver<Server>) -> Option<Box<dyn Stream>> {
        let offset = (*self.place.lock())?.wrapping_add(self.read);
        let give_up = Instant::now() + PATIENCE;
        while Instant::now() < give_up {
            let server = changes.borrow_and_update().clone();
            let start = Start::Behind { id: self.source.history(), offset };
            let is_refused = match connect(&server, start).await {
                Ok((stream, link, false)) => {
                    self.source.set_history(link.id());
                    return Some(stream);
                }
                other => other.is_ok(),
            };
            if !self.source.fail_over(&server.address).await {
                (!is_refused).then_some(())?;
                sleep(PAUSE).await;
            }
        }
        None
    }
}

async fn acknowledge(mut writer: WriteHalf<Box<dyn Stream>>) {
    let mut second = interval(Duration::from_secs(1));
    loop {
        second.tick().await;
        // The reader will notice that the link is lost.
        if writer.write_all(ACKNOWLEDGEMENT).await.is_err() || writer.flush().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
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
