//! A model of a server. Its data is the history of its writes, and a replica's data is a prefix of
//! its master's.

use codis_conventions::info::{
    Database, Info, ListedReplica, Memory, Persistence, Process, Replication, Role,
};
use tokio::time::Instant;

use super::model_history::{History, Reserved};
use crate::redis::commands::host_and_port;
use crate::server::{Observation, Offset};

pub(super) const YEAR_2027_MS: u64 = 1_798_761_600_000;

/// What is left on a server's disk when it restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kept {
    Nothing,
    /// A prefix of its history, in percent.
    Snapshot(usize),
    All,
}

#[derive(Debug, Default)]
pub(super) struct ModelServer {
    pub(super) history: History,
    /// The master that it follows, and whether the link is up.
    pub(super) follows: Option<String>,
    pub(super) linked: bool,
    /// Its replicas, with the offsets that they have acknowledged.
    pub(super) listed: Vec<(String, u64)>,
    pub(super) replication_id: u64,
    /// Its previous history, and how much of that it has.
    pub(super) left: Option<(u64, usize)>,
    pub(super) frozen: bool,
    /// The group cannot reach it, but its replicas and some proxies can.
    pub(super) hidden: bool,
    /// It is cut off from its master.
    pub(super) cut_off: bool,
    /// It is about to exit, and has paused writes.
    pub(super) shuts_down: bool,
    /// It evicts nothing until then.
    pub(super) paused_until: Option<Instant>,
    /// The copy of its fence, if that is ahead of the key.
    pub(super) fence_copy: u64,
    /// A firewall refuses the connections of the group and of proxies, but not those of replicas.
    pub(super) rejects: bool,
    /// Its process is gone.
    pub(super) dead: bool,
    /// Since when it has been unreachable.
    pub(super) down_since: Option<Instant>,
    /// It restarted with all its data, from an append-only file.
    pub(super) keeps_all: bool,
    /// How many writes it has loaded at its start.
    pub(super) loaded: u64,
    /// Identifies its process, and when that started.
    pub(super) run: u64,
    pub(super) started: Option<Instant>,
    /// It has the user that replicas follow as, which is lost in a restart.
    pub(super) has_user: bool,
    /// It follows as that user.
    pub(super) follows_as_user: bool,
    /// The run of its master to which its link was made.
    pub(super) link_run: u64,
    /// Connections of proxies: process, epoch, and a unique number.
    pub(super) connections: Vec<(u64, u64, u64)>,
    /// Connections of migrators: term, and a unique number.
    pub(super) movers: Vec<(u64, u64)>,
    /// The highest term of a migrator that was here.
    pub(super) mover_term: u64,
    /// It is a full cache, which evicts the tick and `acks` like other keys.
    pub(super) evicts: bool,
    /// It runs a release whose snapshots the others cannot read.
    pub(super) is_newer: bool,
    /// The start of the world, for its wall clock.
    pub(super) began: Option<Instant>,
}

impl ModelServer {
    pub(super) fn is_admitted(&self) -> bool {
        self.history.reserved().run == self.run
    }

    /// Ends its process and restarts it with what it has kept. `number` must be unique.
    pub(super) fn restart(&mut self, number: u64, kept: Kept) {
        let len = match kept {
            Kept::Nothing => 0,
            Kept::Snapshot(percent) => self.history.len() * percent / 100,
            Kept::All => self.history.len(),
        };
        self.history.truncate(len);
        self.loaded = len as u64;
        // A snapshot records which history it is from.
        self.keeps_all = kept == Kept::All;
        self.left = matches!(kept, Kept::Snapshot(_)).then_some((self.replication_id, len));
        (self.run, self.replication_id) = (number, number);
        (self.has_user, self.linked, self.link_run) = (false, false, 0);
        (self.shuts_down, self.fence_copy) = (false, 0);
        self.connections.clear();
        self.listed.clear();
        self.movers.clear();
        (self.dead, self.frozen, self.hidden, self.down_since) = (false, false, false, None);
        self.started = Some(Instant::now());
        // It was told to follow at run time only, so it has forgotten that. Only a snapshot records
        // a position in the master's history, from which it can continue.
        if !matches!(kept, Kept::Snapshot(_)) {
            (self.follows, self.follows_as_user, self.cut_off) = (None, false, false);
        }
    }

    /// The ones of `writes` that it lacks.
    pub(super) fn lacks(&self, writes: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let clients = self.history.clients();
        writes.into_iter().filter(|write| !clients.contains(write)).collect()
    }

    /// Raises the mark of migrators, and kills older ones. Fails if a higher mark is there.
    pub(super) fn keep_movers_off(&mut self, term: u64) -> bool {
        if self.mover_term > term {
            return false;
        }
        self.mover_term = term;
        self.movers.retain(|(of, _)| *of >= term);
        true
    }

    /// Whether it has the data of `master`, directly or through another replica.
    pub(super) fn is_linked_to(&self, master: &ModelServer) -> bool {
        self.follows.is_some() && self.linked && self.replication_id == master.replication_id
    }

    pub(super) fn offset(&self) -> Option<Offset> {
        let (replication_id, bytes) = (self.replication_id.to_string(), self.history.len() as u64);
        self.follows.is_none().then_some(Offset { replication_id, bytes })
    }

    pub(super) fn seen(&self) -> Observation {
        let Reserved { marks, tick, acks, keys, .. } = self.history.reserved();
        let reserved_keys = u64::from(marks.fence > 0) + u64::from(marks.order > 0);
        let master = self.follows.as_deref().and_then(host_and_port);
        let version = if self.is_newer { "8.8.0" } else { "7.0.0" };
        let listed = |(name, offset): &(String, u64)| {
            let (host, port) = host_and_port(name)?;
            let (host, offset) = (host.to_owned(), Some(*offset));
            Some(ListedReplica { host, port, is_online: true, lag_s: Some(0), offset })
        };
        let info = Info {
            process: Process {
                run_id: Some(self.run.to_string()),
                versions: [("redis_version".into(), version.into())].into(),
                uptime_s: Some(self.started.map_or(9999, |at| at.elapsed().as_secs())),
                shutdown_in_ms: self.shuts_down.then_some(9000),
                ..Process::default()
            },
            replication: Replication {
                role: Some(if self.follows.is_some() { Role::Replica } else { Role::Master }),
                id: Some(self.replication_id.to_string()),
                offset: Some(self.history.len() as u64),
                former_id: self.left.map(|(id, _)| id.to_string()),
                former_end: self.left.map(|(_, len)| len as u64 + 1),
                backlog_first_byte: Some(1),
                master_host: master.map(|(host, _)| host.to_owned()),
                master_port: master.map(|(_, port)| port),
                is_link_up: Some(self.linked),
                replicas: self.listed.iter().filter_map(listed).collect(),
                ..Replication::default()
            },
            persistence: Persistence {
                has_aof: Some(self.keeps_all),
                keys_loaded: Some(self.loaded),
                ..Persistence::default()
            },
            memory: Memory {
                used_bytes: Some(1),
                max_bytes: Some(self.evicts.into()),
                policy: Some(if self.evicts { "allkeys-lfu" } else { "noeviction" }.into()),
                ..Memory::default()
            },
            keyspace: [(0, Database { keys: keys + reserved_keys, expiring: 0 })].into(),
            ..Info::default()
        };
        let mut seen = Observation {
            unix_ms: YEAR_2027_MS + self.began.map_or(0, |at| at.elapsed().as_millis() as u64),
            info,
            marks: Some(marks),
            tick,
            acks,
            is_admitted: self.is_admitted(),
            reserved_keys,
            ..Observation::default()
        };
        seen.settings.add("save", "3600 1");
        seen
    }
}

impl ModelServer {
    pub(super) fn stop_following(&mut self, number: u64) {
        self.linked = false;
        if self.follows.take().is_some() {
            self.left = Some((self.replication_id, self.history.len()));
            self.replication_id = number;
        }
    }
}
