//! Messages to a shard: a queue, and an eventfd that wakes the shard.

use crate::messages::{ShardGone, ShardMailbox, ShardMessage};
use rustix::event::{EventfdFlags, eventfd};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

/// The receiving end, for the shard.
#[derive(Debug)]
pub struct Mailbox {
    queue: Receiver<ShardMessage>,
    wake: Arc<OwnedFd>,
}

/// The sending end, for all other threads.
#[derive(Debug, Clone)]
pub struct ShardSender {
    queue: Sender<ShardMessage>,
    wake: Arc<OwnedFd>,
}

/// Both ends of a new mailbox.
///
/// # Errors
/// The process has no file descriptors left.
pub fn mailbox() -> io::Result<(ShardSender, Mailbox)> {
    let (sender, receiver) = channel();
    let wake = Arc::new(eventfd(0, EventfdFlags::CLOEXEC)?);
    let shard = Mailbox { queue: receiver, wake: Arc::clone(&wake) };
    Ok((ShardSender { queue: sender, wake }, shard))
}

impl Mailbox {
    /// The next message, if there is one.
    pub fn take(&self) -> Option<ShardMessage> {
        self.queue.try_recv().ok()
    }

    /// The eventfd for the shard's sockets to watch.
    ///
    /// # Errors
    /// The process has no file descriptors left.
    pub fn wake(&self) -> io::Result<OwnedFd> {
        self.wake.try_clone()
    }
}

impl ShardSender {
    /// Adds a message to the queue. The shard may not see it before [`Self::wake`].
    pub(super) fn enqueue(&self, message: ShardMessage) -> Result<(), ShardGone> {
        self.queue.send(message).map_err(|_| ShardGone)
    }

    /// Makes the shard take its messages.
    pub(super) fn wake(&self) -> Result<(), ShardGone> {
        // The counter would have to reach 2^64 for this write to fail or block.
        rustix::io::write(&*self.wake, &1_u64.to_ne_bytes()).map(drop).map_err(|_| ShardGone)
    }
}

impl ShardMailbox for ShardSender {
    fn send(&self, message: ShardMessage) -> Result<(), ShardGone> {
        self.enqueue(message)?;
        self.wake()
    }
}
