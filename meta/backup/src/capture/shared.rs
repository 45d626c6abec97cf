//! Lets backups use a replication stream that the leader reads anyway, for a standby.
//!
//! The reader never waits for a backup. A backup that cannot keep up follows the master itself.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tokio::sync::mpsc::{Receiver, Sender, channel};

/// A reader that is further behind than this would hold a backup up.
const BEHIND_BYTES_MAX: u64 = 1 << 20;

/// The subscription of a backup ends when this many pieces wait for it.
const QUEUED_MAX: usize = 256;

/// The streams that a member shares, by the master's address and its replication id.
#[derive(Default)]
pub struct Streams(Mutex<BTreeMap<(String, String), Shared>>);

type Shared = Weak<Mutex<Subscribers>>;

struct Subscribers {
    /// The offset before the next byte.
    offset: u64,
    queues: Vec<Sender<Vec<u8>>>,
}

/// The reader's end of a shared stream. Dropping it ends the stream.
pub struct Publisher(Arc<Mutex<Subscribers>>);

/// A backup's end.
pub(super) struct Subscription {
    /// The offset before the next byte of the queue.
    pub(super) offset: u64,
    queue: Receiver<Vec<u8>>,
}

impl Streams {
    /// Shares the bytes after an offset.
    pub fn publish(&self, address: &str, id: &str, offset: u64) -> Publisher {
        let (subscribers, mut all) = (Subscribers { offset, queues: Vec::new() }, self.0.lock());
        let subscribers = Arc::new(Mutex::new(subscribers));
        all.retain(|_, known| known.strong_count() > 0);
        all.insert((address.to_owned(), id.to_owned()), Arc::downgrade(&subscribers));
        Publisher(subscribers)
    }

    /// The next bytes of a stream, for a backup that has it up to `offset`.
    pub(super) fn subscribe(&self, address: &str, id: &str, offset: u64) -> Option<Subscription> {
        let shared = self.0.lock().get(&(address.to_owned(), id.to_owned()))?.upgrade()?;
        let mut subscribers = shared.lock();
        (subscribers.offset + BEHIND_BYTES_MAX >= offset).then(|| {
            let (sender, queue) = channel(QUEUED_MAX);
            subscribers.queues.push(sender);
            Subscription { offset: subscribers.offset, queue }
        })
    }
}

impl Publisher {
    /// Passes the next bytes on.
    pub fn send(&self, bytes: &[u8]) {
        let mut subscribers = self.0.lock();
        subscribers.offset += bytes.len() as u64;
        subscribers.queues.retain(|queue| queue.try_send(bytes.to_vec()).is_ok());
    }
}

impl Subscription {
    /// Whether bytes wait in it.
    pub(super) fn has_bytes(&self) -> bool {
        !self.queue.is_empty()
    }

    /// The next bytes, without those up to `after`. `None` when the stream has ended.
    pub(super) async fn next(&mut self, after: u64) -> Option<Vec<u8>> {
        let mut bytes = self.queue.recv().await?;
        let known = after.saturating_sub(self.offset).min(bytes.len() as u64);
        self.offset += bytes.len() as u64;
        bytes.drain(..known as usize);
        Some(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_subscriber_gets_each_byte_once_and_hears_of_the_end() {
        let streams = Streams::default();
        let publisher = streams.publish("a:1", "id", 10);
        publisher.send(b"01");
        assert!(streams.subscribe("a:1", "other", 15).is_none());
        assert!(streams.subscribe("a:1", "id", 13 + BEHIND_BYTES_MAX).is_none());
        let mut subscription = streams.subscribe("a:1", "id", 15).expect("it is shared");
        [&b"23"[..], b"456", b"7"].into_iter().for_each(|bytes| publisher.send(bytes));
        drop(publisher);
        let mut received = Vec::new();
        while let Some(bytes) = subscription.next(15 + received.len() as u64).await {
            received.extend(bytes);
        }
        assert_eq!(received, b"567");
        assert!(streams.subscribe("a:1", "id", 18).is_none());
    }
}
