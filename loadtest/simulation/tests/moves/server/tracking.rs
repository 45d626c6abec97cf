//! CLIENT TRACKING: which clients a model server notifies about changed keys, and when.
//!
//! This follows Redis's rules. The server remembers a key for each client that reads it, without
//! its database, and forgets it after the notification. With BCAST, clients are notified about
//! every key, once per turn. Changes by a client's own command are reported to it after the reply
//! to that command. A transaction counts as one command.

use crate::plan::Bug;
use crate::world::World;
use codis_simulation::reply::{Reply, Request, invalidation};
use std::collections::{BTreeMap, BTreeSet};

/// The tracking mode of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tracks {
    /// Only keys that it has read.
    Reads,
    /// BCAST: all keys.
    All,
}

/// The tracking state of a server's process.
#[derive(Default)]
pub(crate) struct Tracked {
    /// By key, the numbers of the clients that have read it.
    readers: BTreeMap<Vec<u8>, BTreeSet<i64>>,
    /// Changed keys that have not been sent to BCAST clients yet.
    pub(crate) changed: BTreeSet<Vec<u8>>,
}

/// The keys that a command reads, if it does not write.
fn read_keys(args: &Request) -> &[Vec<u8>] {
    match args[0].to_ascii_uppercase().as_slice() {
        b"GET" | b"LRANGE" | b"SMEMBERS" => &args[1..2],
        b"MGET" | b"EXISTS" => &args[1..],
        _ => &[],
    }
}

impl World {
    /// CLIENT TRACKING ON.
    pub(crate) fn begin_to_track(&mut self, wire: usize, args: &Request) -> Reply {
        let bcast = args.iter().any(|arg| arg.eq_ignore_ascii_case(b"BCAST"));
        self.wires[wire].client.tracks = Some(if bcast { Tracks::All } else { Tracks::Reads });
        Reply::ok()
    }

    /// Remembers the keys that a connection has just read.
    pub(crate) fn remember_reads(&mut self, server: usize, wire: usize, args: &Request) {
        let client = &self.wires[wire].client;
        if client.tracks != Some(Tracks::Reads) {
            return;
        }
        let readers = &mut self.servers[server].run.tracked.readers;
        for key in read_keys(args) {
            readers.entry(key.clone()).or_default().insert(client.id);
        }
    }

    /// Notifies clients about changed keys. `current` is the connection whose command is running.
    pub(crate) fn invalidate(&mut self, server: usize, current: Option<usize>) {
        self.feed_followers(server);
        let touched = self.servers[server].data.take_touched();
        // Without caches, proxies only track the lists that their clients wait for.
        if touched.is_empty() || self.plan.bug == Bug::WaiterUntold && !self.plan.has_caches() {
            return;
        }
        let mut wires = self.servers[server].run.accepted.values();
        let bcast = wires.any(|wire| self.wires[*wire].client.tracks == Some(Tracks::All));
        for (_, key) in touched {
            let run = &mut self.servers[server].run;
            if bcast {
                run.tracked.changed.insert(key.clone());
            }
            let readers = run.tracked.readers.remove(&key).unwrap_or_default();
            let wires: Vec<usize> =
                readers.iter().filter_map(|id| run.accepted.get(id).copied()).collect();
            for wire in wires {
                let bytes = invalidation([key.clone()]);
                let waits = current == Some(wire) && self.plan.bug != Bug::ToldTooEarly;
                match waits {
                    true => self.wires[wire].client.pushes.push(bytes),
                    false => self.push(wire, &bytes),
                }
            }
        }
    }

    /// Notifies BCAST clients at the end of a server's turn.
    pub(crate) fn tell_all(&mut self, server: usize) {
        let run = &mut self.servers[server].run;
        let changed = std::mem::take(&mut run.tracked.changed);
        if changed.is_empty() {
            return;
        }
        let bytes = invalidation(changed);
        let wires: Vec<usize> = run.accepted.values().copied().collect();
        for wire in wires {
            if self.wires[wire].client.tracks == Some(Tracks::All) {
                self.push(wire, &bytes);
            }
        }
    }

    /// Sends the push messages that follow a reply.
    pub(crate) fn push_behind_answer(&mut self, wire: usize) {
        self.send_missed(wire);
        for bytes in std::mem::take(&mut self.wires[wire].client.pushes) {
            self.push(wire, &bytes);
        }
    }

    fn push(&mut self, wire: usize, bytes: &[u8]) {
        let target = &mut self.wires[wire];
        if !target.killed {
            target.back.extend_from_slice(bytes);
            self.wake_returning(wire);
            self.tell(|| format!("  pushed on {wire}: {}", bytes.escape_ascii()));
        }
    }
}
