//! Figures that only the servers know and the proxy's INFO shows, combined over all masters.
//! The proxy's own metrics are in [`crate::stats`].

use crate::config::ProxyConfig;
use crate::resp::read;
use codis_conventions::info::{field, fields, keyspace, part};
use std::collections::{BTreeMap, HashMap};

/// The version that is reported while no master has told its own.
pub const REDIS_COMPATIBLE_VERSION: &str = "7.0.15";

/// How the values of several masters become one.
#[derive(Debug, Clone, Copy)]
enum Join {
    Sum,
    /// A sum of bytes, which is also shown for people.
    Bytes,
    /// The same, but 0 if a master has 0, which means no limit.
    Limit,
    Most,
    Least,
    /// The average, weighted by this field: the divisor of a ratio.
    Mean(&'static str),
    /// This value only if all have it.
    Unless(&'static str),
}

/// The fields of the masters' INFO that the proxy shows: their section, and how they are joined.
/// Positions in a replication stream are left out, because each group has its own.
const FIELDS: &[(&str, Join, &str)] = &[
    ("Server", Join::Most, "io_threads_active"),
    ("Clients", Join::Sum, "cluster_connections tracking_clients clients_in_timeout_table"),
    ("Clients", Join::Most, "client_recent_max_input_buffer client_recent_max_output_buffer"),
    (
        "Memory",
        Join::Bytes,
        "used_memory used_memory_rss used_memory_peak used_memory_lua used_memory_scripts",
    ),
    ("Memory", Join::Limit, "maxmemory"),
    ("Memory", Join::Unless("noeviction"), "maxmemory_policy"),
    (
        "Memory",
        Join::Sum,
        "used_memory_overhead used_memory_startup used_memory_dataset used_memory_vm_eval \
         used_memory_scripts_eval used_memory_vm_functions used_memory_vm_total \
         used_memory_functions allocator_allocated allocator_active allocator_resident \
         allocator_frag_bytes allocator_rss_bytes rss_overhead_bytes mem_fragmentation_bytes \
         mem_not_counted_for_evict mem_replication_backlog mem_total_replication_buffers \
         mem_clients_slaves mem_clients_normal mem_aof_buffer lazyfree_pending_objects \
         lazyfreed_objects",
    ),
    ("Memory", Join::Mean("allocator_allocated"), "allocator_frag_ratio"),
    ("Memory", Join::Mean("allocator_active"), "allocator_rss_ratio"),
    ("Memory", Join::Mean("allocator_resident"), "rss_overhead_ratio"),
    ("Memory", Join::Mean("used_memory"), "mem_fragmentation_ratio"),
    ("Memory", Join::Most, "active_defrag_running number_of_functions number_of_libraries"),
    ("Persistence", Join::Least, "rdb_last_save_time aof_enabled"),
    (
        "Persistence",
        Join::Unless("ok"),
        "rdb_last_bgsave_status aof_last_bgrewrite_status aof_last_write_status",
    ),
    (
        "Persistence",
        Join::Most,
        "rdb_bgsave_in_progress rdb_last_bgsave_time_sec rdb_current_bgsave_time_sec \
         aof_rewrite_in_progress aof_rewrite_scheduled aof_last_rewrite_time_sec \
         aof_current_rewrite_time_sec aof_pending_rewrite module_fork_in_progress",
    ),
    (
        "Persistence",
        Join::Sum,
        "rdb_changes_since_last_save rdb_saves rdb_last_cow_size aof_rewrites aof_last_cow_size \
         aof_current_size aof_base_size aof_buffer_length aof_rewrite_buffer_length \
         aof_pending_bio_fsync aof_delayed_fsync module_fork_last_cow_size",
    ),
    (
        "Stats",
        Join::Sum,
        "expired_keys evicted_keys keyspace_hits keyspace_misses number_of_cached_scripts \
         expired_subkeys expired_time_cap_reached_count expire_cycle_cpu_milliseconds sync_full \
         sync_partial_ok sync_partial_err total_net_repl_input_bytes total_net_repl_output_bytes \
         total_forks migrate_cached_sockets slave_expires_tracked_keys active_defrag_hits \
         active_defrag_misses active_defrag_key_hits active_defrag_key_misses tracking_total_keys \
         tracking_total_items tracking_total_prefixes unexpected_error_replies \
         dump_payload_sanitizations total_reads_processed total_writes_processed \
         io_threaded_reads_processed io_threaded_writes_processed",
    ),
    ("Stats", Join::Most, "expired_stale_perc latest_fork_usec"),
    ("Replication", Join::Most, "repl_backlog_active"),
    ("Replication", Join::Sum, "repl_backlog_size repl_backlog_histlen"),
];

/// A version of Redis.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version([u32; 3]);

impl Version {
    /// Parses three numbers with dots between them.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let number = |part: &str| part.parse().ok().filter(|_| part.len() <= 9);
        let numbers: Vec<u32> = text.split('.').map(number).collect::<Option<_>>()?;
        numbers.try_into().ok().map(Self)
    }

    /// The version in a server's INFO. Forks report the one that they are compatible with.
    #[must_use]
    pub fn of(info: &str) -> Option<Self> {
        Self::parse(field(info, "redis_version")?.split('-').next()?)
    }
}

/// The version that HELLO and INFO report.
#[must_use]
pub fn reported_version(config: &ProxyConfig, oldest: Option<Version>) -> String {
    match (config.fixed_redis_version(), oldest) {
        (None, Some(Version([major, minor, patch]))) => format!("{major}.{minor}.{patch}"),
        (fixed, _) => fixed.unwrap_or(REDIS_COMPATIBLE_VERSION).to_owned(),
    }
}

/// What one master has reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    info: String,
    /// How many keys of database 0 do not belong to clients.
    reserved: u64,
}

impl Report {
    /// Reads the replies to [`crate::messages::Survey::Info`]. `None` if INFO has failed.
    #[must_use]
    pub fn read(replies: &[Vec<u8>]) -> Option<Self> {
        let (info, counts) = replies.split_first()?;
        let count = |reply: &Vec<u8>| read::integer(reply).or_else(|| foreign_key_count(reply));
        Some(Self {
            info: String::from_utf8_lossy(read::text(info)?).into_owned(),
            reserved: counts.iter().filter_map(count).map(i64::unsigned_abs).sum(),
        })
    }
}

/// How many keys of a database are in slots that another group serves, from the values in
/// [`COPY_KEY`](codis_conventions::reserved::COPY_KEY). That key itself is included. What a
/// client's script has written there counts as 0.
pub(crate) fn foreign_key_count(reply: &[u8]) -> Option<i64> {
    if reply.starts_with(b"-WRONGTYPE ") {
        return Some(1);
    }
    let counts = read::elements(reply)?;
    let counts: Vec<i64> =
        counts.map(|count| read::text(count).and_then(number).unwrap_or(0)).collect();
    let itself = i64::from(!counts.is_empty());
    Some(counts.iter().map(|count| (*count).max(0)).sum::<i64>() + itself)
}

fn number(text: &[u8]) -> Option<i64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Figures of all masters together.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Figures {
    /// The section, name and value of each field that a master has reported.
    pub fields: Vec<(&'static str, String, String)>,
    /// The databases that have keys.
    pub databases: BTreeMap<u64, Keys>,
    /// The version of the oldest master.
    pub oldest: Option<Version>,
    /// How many masters did not answer. Their last reports are included, if they have made any.
    pub silent: usize,
}

/// The keys of a database.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Keys {
    /// How many there are.
    pub keys: u64,
    /// How many of them expire.
    pub expires: u64,
    /// The sum of their remaining times to live, in milliseconds.
    pub ttl_ms: u128,
}

impl Keys {
    /// The average time to live of the keys that expire, in milliseconds.
    #[must_use]
    pub fn avg_ttl_ms(&self) -> u128 {
        self.ttl_ms / u128::from(self.expires.max(1))
    }

    /// Parses `keys=5,expires=2,avg_ttl=1000`, the format of INFO.
    fn parse(text: &str) -> Self {
        let number = |name| part(text, name).and_then(|value| value.parse().ok()).unwrap_or(0);
        let expires: u64 = number("expires");
        Self {
            keys: number("keys"),
            expires,
            ttl_ms: u128::from(number("avg_ttl")) * u128::from(expires),
        }
    }
}

/// Formats a number of bytes as Redis does for people: `1.02M`.
#[must_use]
pub fn human(bytes: u64) -> String {
    let units = [(1_u64 << 40, "T"), (1 << 30, "G"), (1 << 20, "M"), (1 << 10, "K")];
    match units.iter().find(|(unit, _)| bytes >= *unit) {
        Some((unit, letter)) => format!("{:.2}{letter}", bytes as f64 / *unit as f64),
        None => format!("{bytes}B"),
    }
}

impl Join {
    /// The value of a field; `None` if no master has it.
    fn of(self, name: &str, masters: &[HashMap<&str, &str>]) -> Option<String> {
        let values = || masters.iter().filter_map(|master| master.get(name).copied());
        let real = |text: &str| text.parse::<f64>().unwrap_or(0.0);
        let by_size = |one: &&str, other: &&str| real(one).total_cmp(&real(other));
        let first = values().next()?;
        Some(match self {
            Self::Limit if values().any(|value| value == "0") => "0".to_owned(),
            Self::Sum | Self::Bytes | Self::Limit => {
                let numbers = values().filter_map(|value| value.parse::<i128>().ok());
                numbers.fold(0, i128::saturating_add).to_string()
            }
            Self::Most => values().max_by(by_size)?.to_owned(),
            Self::Least => values().min_by(by_size)?.to_owned(),
            Self::Unless(usual) => values().find(|it| *it != usual).unwrap_or(first).to_owned(),
            Self::Mean(weight) => {
                let pairs = masters.iter().filter_map(|master| {
                    Some((real(master.get(name)?), master.get(weight).map_or(1.0, |it| real(it))))
                });
                format!("{:.2}", weighted_mean(pairs))
            }
        })
    }
}

/// The average of values with their weights; 0 without any weight.
pub(crate) fn weighted_mean(pairs: impl Iterator<Item = (f64, f64)>) -> f64 {
    let (sum, weights) =
        pairs.fold((0.0, 0.0), |(sum, weights), (value, by)| (sum + value * by, weights + by));
    if weights > 0.0 { sum / weights } else { 0.0 }
}

impl Figures {
    /// Combines the reports of all masters.
    #[must_use]
    pub fn of(reports: &[&Report]) -> Self {
        let masters: Vec<HashMap<&str, &str>> =
            reports.iter().map(|report| fields(&report.info).collect()).collect();
        let oldest = reports.iter().filter_map(|report| Version::of(&report.info)).min();
        let mut all = Self { oldest, ..Self::default() };
        for &(section, join, names) in FIELDS {
            for name in names.split(' ') {
                let Some(value) = join.of(name, &masters) else { continue };
                let bytes =
                    value.parse().ok().filter(|_| matches!(join, Join::Bytes | Join::Limit));
                all.fields.push((section, name.to_owned(), value));
                all.fields.extend(bytes.map(|it| (section, format!("{name}_human"), human(it))));
            }
        }
        for report in reports {
            for (number, text) in keyspace(&report.info) {
                let (more, sum) = (Keys::parse(text), all.databases.entry(number).or_default());
                sum.keys += more.keys.saturating_sub(if number == 0 { report.reserved } else { 0 });
                sum.expires += more.expires;
                sum.ttl_ms += more.ttl_ms;
            }
        }
        all.databases.retain(|_, sum| sum.keys > 0);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figures(infos: &[(&str, u64)]) -> Figures {
        let report =
            |&(info, reserved): &(&str, u64)| Report { info: info.replace(' ', "\r\n"), reserved };
        Figures::of(&infos.iter().map(report).collect::<Vec<_>>().iter().collect::<Vec<_>>())
    }

    #[test]
    fn masters_are_added_up_database_by_database() {
        let all = figures(&[
            ("db0:keys=5,expires=1,avg_ttl=100 db3:keys=1,expires=0,avg_ttl=0", 2),
            ("db0:keys=7,expires=3,avg_ttl=300,subexpiry=0", 0),
        ]);
        let counts =
            all.databases.iter().map(|(at, it)| (*at, it.keys, it.expires, it.avg_ttl_ms()));
        assert_eq!(Vec::from_iter(counts), [(0, 10, 4, 250), (3, 1, 0, 0)]);
        assert!(figures(&[("db0:keys=2,expires=0,avg_ttl=0", 2)]).databases.is_empty());
    }

    #[test]
    fn each_field_is_joined_in_its_own_way_and_an_unknown_one_is_left_out() {
        for (name, one, other, expected) in [
            ("expired_keys", "3", "4", "7"),
            ("mem_fragmentation_bytes", "-9", "4", "-5"),
            ("maxmemory", "1024", "2048", "3072"),
            ("maxmemory", "1024", "0", "0"),
            ("maxmemory_policy", "noeviction", "allkeys-lru", "allkeys-lru"),
            ("rdb_last_bgsave_status", "ok", "err", "err"),
            ("aof_enabled", "1", "0", "0"),
            ("rdb_last_bgsave_time_sec", "10", "9", "10"),
            ("mem_fragmentation_ratio", "5.00 used_memory:1", "1.00 used_memory:3", "2.00"),
        ] {
            let all = figures(&[(&format!("{name}:{one}"), 0), (&format!("{name}:{other}"), 0)]);
            let value = |name: &str| all.fields.iter().find(|it| it.1 == name).map(|it| &*it.2);
            assert_eq!((value(name), value("keyspace_hits")), (Some(expected), None), "{name}");
        }
    }

    #[test]
    fn the_oldest_master_decides_the_version_unless_a_setting_does() {
        let all = figures(&[("redis_version:7.10.0", 0), ("redis_version:7.9.12-rc1", 0), ("", 0)]);
        let mut config = ProxyConfig::default();
        assert_eq!(reported_version(&config, all.oldest), "7.9.12");
        assert_eq!(reported_version(&config, None), "7.0.15");
        config.set("session_redis_version", "8.0.1").expect("a version");
        assert_eq!(reported_version(&config, all.oldest), "8.0.1");
    }

    #[test]
    fn bytes_are_written_for_people_as_redis_does() {
        assert_eq!(human(0), "0B");
        assert_eq!(human(1023), "1023B");
        assert_eq!(human(33_792), "33.00K");
        assert_eq!(human(1_065_576), "1.02M");
        assert_eq!(human(25_276_063_744), "23.54G");
    }
}
