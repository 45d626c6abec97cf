//! Accepts connections for all shards. A new connection goes to the shard with the fewest sessions,
//! so that they are spread evenly. (`SO_REUSEPORT` distributes by hash, which is uneven when there
//! are few connections.)

use super::mailbox::ShardSender;
use crate::control::ShardGone;
use crate::messages::{Accepted, ShardMessage};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::{AtomicUsize, Ordering};

/// Redis's reply to a client over the limit.
const TOO_MANY: &[u8] = b"-ERR max number of clients reached\r\n";

/// The sockets that clients connect to.
#[derive(Debug)]
pub struct Listeners {
    /// Without TLS.
    pub plain: OwnedFd,
    /// With TLS.
    pub tls: Option<OwnedFd>,
}

/// The state of the shard that accepts connections.
#[derive(Debug)]
pub struct Acceptor {
    listeners: Option<Listeners>,
    shards: Vec<ShardSender>,
    /// The shards that have not been woken for their new connections yet.
    to_wake: Vec<usize>,
    next_client: u64,
    /// See `proxy_max_clients`.
    pub clients_max: usize,
    refused: u64,
}

impl Acceptor {
    /// Accepts from `listeners` for `shards`, which are ordered by number.
    #[must_use]
    pub fn new(listeners: Listeners, shards: Vec<ShardSender>, clients_max: usize) -> Self {
        let (listeners, to_wake) = (Some(listeners), Vec::new());
        Self { listeners, shards, to_wake, next_client: 1, clients_max, refused: 0 }
    }

    pub(super) fn take_listeners(&mut self) -> Option<Listeners> {
        self.listeners.take()
    }

    /// How many connections were refused because of `proxy_max_clients`.
    #[must_use]
    pub fn refused(&self) -> u64 {
        self.refused
    }

    /// Chooses the shard for a new connection. Over the limit, sends the client an error and
    /// returns `None`.
    pub(super) fn place(
        &mut self,
        (socket, encrypted): (OwnedFd, bool),
        loads: &[AtomicUsize],
    ) -> Option<(usize, Accepted)> {
        let (mut total, mut shard, mut least) = (0, 0, usize::MAX);
        for (i, load) in loads.iter().enumerate() {
            let load = load.load(Ordering::Relaxed);
            total += load;
            if load < least {
                (shard, least) = (i, load);
            }
        }
        if total >= self.clients_max {
            self.refused += 1;
            let flags = rustix::net::SendFlags::DONTWAIT | rustix::net::SendFlags::NOSIGNAL;
            // A TLS client could not read the text.
            let text = if encrypted { &[][..] } else { TOO_MANY };
            if let Err(error) = rustix::net::send(socket.as_fd(), text, flags) {
                tracing::debug!(%error, "cannot send the error to a client over the limit");
            }
            return None;
        }
        // Increasing, and the remainder is the shard: see `clients::shard_of`.
        let client = self.next_client * loads.len() as u64 + shard as u64;
        self.next_client += 1;
        Some((shard, Accepted { socket, client, encrypted }))
    }

    /// Gives a connection to another shard. [`Self::wake_shards`] has to follow.
    pub(super) fn hand_over(&mut self, shard: usize, accepted: Accepted) -> Result<(), ShardGone> {
        if !self.to_wake.contains(&shard) {
            self.to_wake.push(shard);
        }
        self.shards[shard].enqueue(ShardMessage::Accepted(accepted))
    }

    /// Wakes each shard that has new connections, once for all of them.
    pub(super) fn wake_shards(&mut self) {
        for shard in self.to_wake.drain(..) {
            if self.shards[shard].wake().is_err() {
                tracing::debug!(shard, "cannot wake a shard for its new connections");
            }
        }
    }
}
