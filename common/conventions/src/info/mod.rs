//! Reads a server's INFO and CLIENT LIST.
//!
//! Programs decide by the fields of [`Info`]. A field that a server did not report is `None`. The
//! functions on the text are for fields that are only shown or added up.

mod replication;
mod section;

use crate::section;
use std::collections::BTreeMap;

pub use replication::{ListedReplica, Position, Replication, Role};
pub use section::Field;

section! {
    /// The process of a server.
    Process {
        run_id: String = "run_id",
        mode: String = "redis_mode" | "server_mode",
        is_cluster: bool = "cluster_enabled",
        codis_version: String = "codis_version",
        pika_version: String = "pika_version",
        /// It is 0 if the server has only a unix socket.
        port: u16 = "tcp_port",
        config_file: String = "config_file",
        uptime_s: u64 = "uptime_in_seconds",
        unix_us: u64 = "server_time_usec",
        /// Only while it waits for its replicas before it exits, from Redis 7.0 on.
        shutdown_in_ms: u64 = "shutdown_in_milliseconds";
        /// Every field whose name ends in `_version`, for the table of vendors.
        versions: BTreeMap<String, String>,
    }
}

section! {
    /// What a server has on disk.
    Persistence {
        is_loading: bool = "loading",
        loaded_percent: String = "loading_loaded_perc",
        /// From Redis 7.0 on.
        keys_loaded: u64 = "rdb_last_load_keys_loaded",
        /// How many snapshots it has begun, from Redis 7.0 on.
        saves: u64 = "rdb_saves",
        changes_since_save: u64 = "rdb_changes_since_last_save",
        is_saving: bool = "rdb_bgsave_in_progress",
        /// For how long the child process of a snapshot or a rewrite has run, if there is one.
        saving_s: u64 = "rdb_current_bgsave_time_sec",
        rewriting_s: u64 = "aof_current_rewrite_time_sec",
        /// How many keys that process has written, from Redis 6.2 on. It reports in steps of 1,024.
        keys_saved: u64 = "current_save_keys_processed",
        /// A snapshot that is cancelled does not change it.
        is_last_save_ok: bool = "rdb_last_bgsave_status",
        /// When its last snapshot was complete. It begins as the time of the start.
        last_save_unix_s: u64 = "rdb_last_save_time",
        last_save_took_s: u64 = "rdb_last_bgsave_time_sec",
        has_aof: bool = "aof_enabled",
        is_last_append_ok: bool = "aof_last_write_status",
        is_rewriting: bool = "aof_rewrite_in_progress",
        is_rewrite_due: bool = "aof_rewrite_scheduled",
        pending_fsyncs: u64 = "aof_pending_bio_fsync",
    }
}

section! {
    /// The memory of a server.
    Memory {
        used_bytes: u64 = "used_memory",
        /// The buffers for replicas and the AOF.
        uncounted_bytes: u64 = "mem_not_counted_for_evict",
        /// 0 for no limit.
        max_bytes: u64 = "maxmemory",
        policy: String = "maxmemory_policy",
        machine_bytes: u64 = "total_system_memory",
        libraries: u64 = "number_of_libraries",
        functions: u64 = "number_of_functions",
    }
}

section! {
    /// The counters of a server. CONFIG RESETSTAT lowers them.
    Stats {
        commands: u64 = "total_commands_processed",
        evicted_keys: u64 = "evicted_keys",
        expired_keys: u64 = "expired_keys",
        /// How many full syncs it has begun as a master.
        full_syncs: u64 = "sync_full",
        /// How many connections it has closed for `client-output-buffer-limit`, from Redis 7.4 on.
        buffer_overflows: u64 = "client_output_buffer_limit_disconnections",
        /// How many channels have subscribers.
        channels: u64 = "pubsub_channels",
        /// Commands of a master or of the AOF that have failed. Redis skips them, and confirms them
        /// all the same. It counts them from 6.0 on.
        skipped_commands: u64 = "unexpected_error_replies";
        /// How often each command has run. Empty without the section `commandstats`.
        calls: BTreeMap<String, u64>,
        /// How many of these calls have failed, from Redis 6.2 on.
        failed_calls: BTreeMap<String, u64>,
    }
}

/// The keys of one database.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Database {
    /// All of them.
    pub keys: u64,
    /// Those with a time to live.
    pub expiring: u64,
}

/// What a server reports in INFO, or in some of its sections.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Info {
    /// The sections `server` and `cluster`.
    pub process: Process,
    /// The section `replication`.
    pub replication: Replication,
    /// The section `persistence`.
    pub persistence: Persistence,
    /// The section `memory`.
    pub memory: Memory,
    /// The sections `stats` and `commandstats`.
    pub stats: Stats,
    /// The databases that have keys, by number.
    pub keyspace: BTreeMap<u32, Database>,
}

impl Info {
    /// Parses the text of INFO.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        fields(text).collect()
    }

    fn add(&mut self, name: &str, value: &str) {
        let count = |name| part(value, name).and_then(u64::parse);
        if let Some((number, keys)) = index(name, "db").zip(count("keys")) {
            let expiring = count("expires").unwrap_or(0);
            self.keyspace.insert(number, Database { keys, expiring });
        } else if let Some(command) = name.strip_prefix("cmdstat_") {
            let entry = |name| Some((command.to_owned(), count(name)?));
            self.stats.calls.extend(entry("calls"));
            self.stats.failed_calls.extend(entry("failed_calls").filter(|(_, count)| *count > 0));
        } else if name.ends_with("_version") {
            self.process.versions.insert(name.to_owned(), value.to_owned());
        }
        self.process.take(name, value);
        self.replication.add(name, value);
        self.persistence.take(name, value);
        self.memory.take(name, value);
        self.stats.take(name, value);
    }

    /// The number of keys in all databases.
    #[must_use]
    pub fn keys(&self) -> u64 {
        self.keyspace.values().map(|database| database.keys).sum()
    }
}

impl<'a> FromIterator<(&'a str, &'a str)> for Info {
    fn from_iter<Fields: IntoIterator<Item = (&'a str, &'a str)>>(fields: Fields) -> Self {
        let mut info = Self::default();
        fields.into_iter().for_each(|(name, value)| info.add(name, value));
        info
    }
}

impl Memory {
    /// The bytes that count for `maxmemory`.
    #[must_use]
    pub fn counted_bytes(&self) -> Option<u64> {
        Some(self.used_bytes?.saturating_sub(self.uncounted_bytes.unwrap_or(0)))
    }

    /// `maxmemory`, if it is known and set.
    #[must_use]
    pub fn limit_bytes(&self) -> Option<u64> {
        self.max_bytes.filter(|bytes| *bytes > 0)
    }
}

/// The name and the value of each field of INFO.
pub fn fields(info: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = info.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| line.trim_end().split_once(':'))
}

/// A field of INFO.
#[must_use]
pub fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    let begins_line = |at: &usize| *at == 0 || info.as_bytes()[at - 1] == b'\n';
    let mut starts = memchr::memmem::find_iter(info.as_bytes(), name).filter(begins_line);
    let rest = starts.find_map(|at| info[at + name.len()..].strip_prefix(':'))?;
    Some(rest.lines().next().unwrap_or_default().trim())
}

/// A part of a field's value, such as `port` in `ip=10.0.0.1,port=6379`.
#[must_use]
pub fn part<'a>(value: &'a str, name: &str) -> Option<&'a str> {
    value.split(',').find_map(|part| part.strip_prefix(name)?.strip_prefix('='))
}

/// The number in the name of a field such as `db3` or `slave0`.
fn index<N: std::str::FromStr>(name: &str, prefix: &str) -> Option<N> {
    name.strip_prefix(prefix)?.parse().ok()
}

/// The databases that have keys, each with its counts: `keys=2,expires=0,avg_ttl=0`.
pub fn keyspace(info: &str) -> impl Iterator<Item = (u64, &str)> {
    fields(info).filter_map(|(name, counts)| Some((index(name, "db")?, counts)))
}

/// A field of a line of CLIENT LIST.
#[must_use]
pub fn client_field<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split(' ').find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_and_parts_are_found_by_their_whole_names() {
        let info = "# Server: x\r\nmaster_run_id:b\r\nrun_id:a\r\nmaster_host:::1\r\n";
        assert_eq!([field(info, "run_id"), field(info, "run")], [Some("a"), None]);
        assert_eq!(fields(info).nth(2), Some(("master_host", "::1")));
        assert_eq!(part("subexpiry=1,expires=2,expire=3", "expire"), Some("3"));
        assert_eq!(client_field("id=7 laddr=a:1 addr=b:2", "addr"), Some("b:2"));
    }

    #[test]
    fn only_numbered_fields_are_databases() {
        let info = "dbsize:3\r\ndb11:keys=1\r\ndb2:keys=5,expires=4\r\n";
        assert_eq!(Vec::from_iter(keyspace(info)), [(11, "keys=1"), (2, "keys=5,expires=4")]);
        let counts =
            [(2, Database { keys: 5, expiring: 4 }), (11, Database { keys: 1, expiring: 0 })];
        assert_eq!(Vec::from_iter(Info::parse(info).keyspace), counts);
    }

    #[test]
    fn what_a_server_does_not_report_is_unknown() {
        let Info { persistence, .. } =
            Info::parse("loading:0\r\nrdb_last_bgsave_time_sec:-1\r\nrdb_saves:0\r\n");
        assert_eq!((persistence.is_loading, persistence.has_aof), (Some(false), None));
        assert_eq!((persistence.saves, persistence.last_save_took_s), (Some(0), None));
    }
}
