//! The replication stream of a model server.
//!
//! For each changed key, it only contains a RESTORE without a value. A follower therefore copies
//! the whole key again after each write. Copying a part of a big key is tested with real servers.

use crate::plan::Bug;
use crate::world::{Event, World};
use codis_simulation::data::Data;
use codis_simulation::reply::{Reply, Request, encode};

/// The age of the offset or snapshot that an injected bug returns, in microseconds.
const OLD_US: u64 = 20_000;

/// The maximum delay of followers in some runs, in microseconds. Replies on other connections can
/// then overtake the stream.
const LAG_US: u64 = 5_000;

/// How many bytes of a snapshot are sent at a time, and the longest pause between them.
const SNAPSHOT_BYTES_MAX: usize = 200;
const SNAPSHOT_US_MAX: u64 = 10_000;

/// The replication stream of a process.
#[derive(Default)]
pub(crate) struct Stream {
    bytes: Vec<u8>,
    database: Option<u32>,
    /// The connections that receive the stream.
    followers: Vec<usize>,
    /// The length of the stream at earlier times.
    offsets: Vec<(u64, usize)>,
    /// The data at earlier times, for an injected bug.
    past: Vec<(u64, Data)>,
}

impl Stream {
    pub(crate) fn offset(&self) -> usize {
        self.bytes.len()
    }
}

impl World {
    /// Sends the changed keys to followers.
    pub(crate) fn feed_followers(&mut self, server: usize) {
        let written = self.servers[server].data.take_written();
        if written.is_empty() {
            return;
        }
        let (now, bug) = (self.now, self.plan.bug);
        if bug == Bug::SnapshotOld {
            let data = self.servers[server].data.clone();
            self.servers[server].run.stream.past.push((now, data));
        }
        let untold = bug == Bug::WritesUntold
            || bug == Bug::RulesBeforeWrites && self.rules_change().is_some();
        let stream = &mut self.servers[server].run.stream;
        let before = stream.bytes.len();
        for (database, key) in written {
            if stream.database != Some(database) {
                stream.database = Some(database);
                stream.bytes.extend(encode(&["SELECT", &database.to_string()]));
            }
            let name: &[u8] = if untold { b"PING" } else { b"RESTORE" };
            stream.bytes.extend(encode(&[name, &key]));
        }
        stream.offsets.push((now, stream.bytes.len()));
        let new = stream.bytes[before..].to_vec();
        for wire in stream.followers.clone() {
            self.send_back(wire, &new);
        }
    }

    /// Handles PSYNC. The stream is available from the start of the process.
    pub(super) fn begin_to_follow(&mut self, server: usize, wire: usize, args: &Request) -> Reply {
        if args[1] == b"?" {
            return self.begin_snapshot(server, wire);
        }
        let known = args[1] == self.servers[server].run_id().into_bytes();
        let from = std::str::from_utf8(&args[2]).ok().and_then(|from| from.parse::<usize>().ok());
        let stream = &mut self.servers[server].run.stream;
        let from = from.filter(|from| known && (1..=stream.bytes.len() + 1).contains(from));
        let Some(from) = from else { return Reply::Status("FULLRESYNC x 0".into()) };
        stream.followers.push(wire);
        let missed = stream.bytes[from - 1..].to_vec();
        self.wires[wire].client.follows = Some(missed);
        Reply::Status("CONTINUE".into())
    }

    /// Sends a snapshot without the commands that follow.
    fn begin_snapshot(&mut self, server: usize, wire: usize) -> Reply {
        let target = &self.servers[server];
        let old = |(at, _): &&(u64, Data)| at + OLD_US <= self.now;
        let past = target.run.stream.past.iter().rev().find(old);
        let data = past.map_or(&target.data, |(_, data)| data);
        let mark = "0123456789".repeat(4);
        let mut bytes = format!("$EOF:{mark}\r\n").into_bytes();
        bytes.extend(data.snapshot());
        bytes.extend(mark.into_bytes());
        let words = format!("FULLRESYNC {} {}", target.run_id(), self.reported_offset(server));
        self.wires[wire].client.snapshot = bytes;
        self.soon(SNAPSHOT_US_MAX, Event::SendSnapshot(wire));
        Reply::Status(words)
    }

    /// Sends the next part of a snapshot. Clients write meanwhile.
    pub(crate) fn send_snapshot(&mut self, wire: usize) {
        let rest = &mut self.wires[wire].client.snapshot;
        let count = self.rng.usize(1..=SNAPSHOT_BYTES_MAX).min(rest.len());
        let part: Vec<u8> = rest.drain(..count).collect();
        if !rest.is_empty() {
            self.soon(SNAPSHOT_US_MAX, Event::SendSnapshot(wire));
        }
        self.send_back(wire, &part);
    }

    /// The offset that INFO reports.
    pub(super) fn reported_offset(&self, server: usize) -> usize {
        let stream = &self.servers[server].run.stream;
        if self.plan.bug != Bug::OffsetOld {
            return stream.bytes.len();
        }
        let old = |(at, _): &&(u64, usize)| at + OLD_US <= self.now;
        stream.offsets.iter().rev().find(old).map_or(0, |(_, length)| *length)
    }

    fn send_back(&mut self, wire: usize, bytes: &[u8]) {
        if self.plan.lags {
            let lag_us = if self.plan.bug == Bug::OffsetOld { OLD_US } else { LAG_US };
            let until = self.now + self.rng.u64(..lag_us);
            self.wires[wire].stalled_us = self.wires[wire].stalled_us.max(until);
        }
        let target = &mut self.wires[wire];
        if !target.killed && !target.over {
            target.back.extend_from_slice(bytes);
            self.wake_returning(wire);
        }
    }

    /// Sends the part of the stream that a follower has missed, after the reply to PSYNC.
    pub(crate) fn send_missed(&mut self, wire: usize) {
        if let Some(missed) = self.wires[wire].client.follows.take() {
            self.send_back(wire, &missed);
        }
    }
}
