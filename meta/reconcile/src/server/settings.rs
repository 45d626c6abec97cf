//! The settings of a server that matter to the leader.

use codis_conventions::info::Info;
use codis_conventions::section;

/// The settings with which a server closes connections that owe it a lot of memory.
pub(crate) const REPLIES_MAX: &str = "client-output-buffer-limit";
pub(crate) const CLIENTS_MAX: &str = "maxmemory-clients";

/// The old name of `replica-announce-ip`, which all releases know.
pub(crate) const ANNOUNCED: &str = "slave-announce-ip";

/// The limit for subscribers that every server has by default. The leader removes it by itself, so
/// it is not reported.
pub(crate) const SUBSCRIBERS_DEFAULT: &str = "pubsub 33554432 8388608 60";

/// The limit that replaces it: twice the largest message (`proto-max-bulk-len`).
pub(crate) const SUBSCRIBERS_MAX: &str = "pubsub 1073741824 0 0";

/// How operators see an empty value.
const EMPTY: &str = "\"\"";

section! {
    /// A setting is `None` if it does not matter for this server, or if CONFIG is renamed.
    Settings {
        databases: u64 = "databases",
        save_points: String = "save",
        stops_on_failed_save: bool = "stop-writes-on-bgsave-error",
        deletes_sync_files: bool = "rdb-del-sync-files",
        /// Otherwise a master writes the snapshot for a sync to its disk.
        syncs_diskless: bool = "repl-diskless-sync",
        is_read_only_as_replica: bool = "slave-read-only",
        /// INFO has it only while the server follows a master.
        priority: u64 = "slave-priority",
        announced: String = "slave-announce-ip",
        announced_port: u16 = "slave-announce-port",
        /// Otherwise it evicts keys on its own as a replica.
        ignores_maxmemory: bool = "slave-ignore-maxmemory",
        min_replicas: u64 = "min-replicas-to-write",
        /// See [`super::announced`].
        title: String = "proc-title-template",
        replies_max: String = "client-output-buffer-limit",
        clients_max: String = "maxmemory-clients";
        /// The names and values, only for operators.
        shown: Vec<(String, String)>,
    }
}

impl Settings {
    /// The settings to ask a server for.
    pub(crate) fn names() -> impl Iterator<Item = &'static str> {
        Self::table(&Info::default()).into_iter().map(|(name, _)| name)
    }

    /// Those that matter for a server with this INFO.
    pub(crate) fn wanted(info: &Info) -> Vec<&'static str> {
        let all = Self::table(info).into_iter();
        all.filter_map(|(name, is_wanted)| is_wanted.then_some(name)).collect()
    }

    fn table(Info { replication, persistence, memory, .. }: &Info) -> [(&'static str, bool); 14] {
        let lacks_aof = persistence.has_aof == Some(false);
        [
            ("databases", true),
            ("save", true),
            ("stop-writes-on-bgsave-error", persistence.is_last_save_ok == Some(false)),
            ("rdb-del-sync-files", lacks_aof),
            ("repl-diskless-sync", lacks_aof),
            ("slave-read-only", replication.is_master()),
            ("slave-priority", replication.priority.is_none()),
            ("min-replicas-to-write", replication.good_replicas.is_some()),
            (ANNOUNCED, true),
            ("slave-announce-port", true),
            ("slave-ignore-maxmemory", memory.limit_bytes().is_some()),
            ("proc-title-template", true),
            (REPLIES_MAX, true),
            (CLIENTS_MAX, true),
        ]
    }

    /// Records a reply to CONFIG GET.
    pub(crate) fn add(&mut self, name: &str, value: &str) {
        let value = if value.is_empty() { EMPTY } else { value };
        self.take(name, value);
        self.shown.push((name.to_owned(), value.to_owned()));
    }

    /// Whether it saves snapshots by itself.
    pub(crate) fn saves(&self) -> Option<bool> {
        self.save_points.as_ref().map(|points| points != EMPTY)
    }

    /// After how many seconds it begins a snapshot at the latest, if each second has a write.
    pub(crate) fn save_interval_s(&self) -> Option<u64> {
        let words = self.save_points.as_ref()?.split_whitespace();
        let numbers: Vec<u64> = words.map(str::parse).collect::<Result<_, _>>().ok()?;
        numbers.as_chunks().0.iter().map(|[seconds, changes]| *seconds.max(changes)).min()
    }

    pub(crate) fn announced_host(&self) -> Option<&str> {
        self.announced.as_deref().filter(|host| *host != EMPTY)
    }

    pub(crate) fn has_default_subscriber_limit(&self) -> bool {
        self.replies_max.as_ref().is_some_and(|limits| limits.contains(SUBSCRIBERS_DEFAULT))
    }
}
