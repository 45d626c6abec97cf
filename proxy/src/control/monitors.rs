//! Keeps track of the clients in MONITOR mode. They are counted here, because the limit applies to
//! the whole process, and lines go from any shard to any other.

use super::shards::{Answers, Shards};
use codis_dataplane::messages::{MonitorLines, ShardMessage};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The clients in MONITOR mode, with their shards.
#[derive(Debug, Default)]
pub(super) struct Monitors(Mutex<BTreeMap<u64, usize>>);

impl Monitors {
    /// Adds a client, if there are fewer than `max`. The returned future completes once every shard
    /// reports its requests. Call this in the order in which clients come and go: the messages to
    /// the shards are sent before it returns.
    pub(super) fn begin(
        &self,
        shards: &Shards,
        client: u64,
        shard: usize,
        max: usize,
    ) -> Result<impl Future<Output = Answers<()>> + use<>, String> {
        let mut clients = self.0.lock();
        if clients.len() >= max {
            return Err(format!(
                "no more than {max} clients may monitor this proxy at a time: see \
                 monitor_max_clients"
            ));
        }
        clients.insert(client, shard);
        Ok(announce(shards, &clients))
    }

    /// Removes a client. It may be one that was refused.
    pub(super) fn end(&self, shards: &Shards, client: u64) {
        let mut clients = self.0.lock();
        if clients.remove(&client).is_some() {
            drop(announce(shards, &clients));
        }
    }

    /// Passes a shard's lines on to the monitors on other shards.
    pub(super) fn spread(&self, shards: &Shards, from: usize, lines: MonitorLines) {
        let clients = self.0.lock();
        let lines = Arc::new(lines);
        let others: BTreeSet<usize> = clients.values().copied().filter(|to| *to != from).collect();
        for shard in others {
            // A shard that has ended has no monitors.
            let _ = shards.tell(shard, ShardMessage::MonitorLines(Arc::clone(&lines)));
        }
    }
}

/// Tells every shard which shards have monitors.
fn announce(
    shards: &Shards,
    clients: &BTreeMap<u64, usize>,
) -> impl Future<Output = Answers<()>> + use<> {
    let at: Arc<BTreeSet<usize>> = Arc::new(clients.values().copied().collect());
    shards.ask_all(move |done| ShardMessage::Monitoring { shards: Arc::clone(&at), done })
}
