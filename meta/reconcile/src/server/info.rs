//! Parses what a server reports in INFO.

use codis_conventions::info::{fields, index, part};
use codis_service::address;
use std::collections::BTreeMap;

use codis_proto::admin::v1::ServerFacts;

use crate::server::versions;
use codis_raft::node::unix_ms;

/// Parses the text of INFO. Missing fields stay empty, because older servers report less.
pub(crate) fn parse(text: &str) -> ServerFacts {
    let info: BTreeMap<String, String> =
        fields(text).map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let text = |name: &str| info.get(name).map_or("", String::as_str);
    let number = |name: &str| text(name).parse::<u64>().unwrap_or(0);
    let role = text("role").to_owned();
    let follows = role == "slave";
    // A replica reports 1 if it cannot resume: before Redis 7.0, from the start of a full sync on.
    let has_own = follows && text("slave_repl_offset") != "1";
    let offset = if has_own { "slave_repl_offset" } else { "master_repl_offset" };
    ServerFacts {
        unix_ms: unix_ms(),
        error: String::new(),
        problem: None,
        version: versions::version(&info).to_owned(),
        master_addr: if follows {
            address::join(text("master_host"), text("master_port"))
        } else {
            String::new()
        },
        master_link_up: follows && text("master_link_status") == "up",
        replication_offset: number(offset),
        sync_in_progress: follows && text("master_sync_in_progress") == "1",
        sync_total_bytes: number("master_sync_total_bytes"),
        // -1 until the server knows the size of the snapshot.
        sync_left_bytes: number("master_sync_left_bytes"),
        used_memory_bytes: number("used_memory"),
        max_memory_bytes: number("maxmemory"),
        keys: databases(&info).map(|(_, keys)| keys).sum(),
        role,
        info,
        // The lag and the other fields need the answers of several servers.
        ..ServerFacts::default()
    }
}

/// Whether a server may keep its data on disk. One that does not tell its settings may.
pub(crate) fn may_persist(facts: &ServerFacts) -> bool {
    let is = |name: &str, value: &str| facts.info.get(name).is_some_and(|it| it == value);
    !(is("aof_enabled", "0") && is("save", "\"\""))
}

/// Whether a server has no persistence, and nobody has made its current run save either.
pub(crate) fn never_saves(facts: &ServerFacts) -> bool {
    let number = |name: &str| facts.info.get(name)?.parse::<u64>().ok();
    // Before Redis 7.0 there is no count. The time of the last save begins as that of the start.
    let by_time = || {
        let started =
            (number("server_time_usec")? / 1_000_000).checked_sub(number("uptime_in_seconds")?)?;
        Some(number("rdb_last_save_time")? <= started + 1)
    };
    !may_persist(facts)
        && number("rdb_saves").map(|saves| saves == 0).or_else(by_time) == Some(true)
}

/// Each database with its number of keys, from lines such as `db0:keys=2,expires=0,avg_ttl=0`.
pub(crate) fn databases(info: &BTreeMap<String, String>) -> impl Iterator<Item = (u32, u64)> {
    info.iter().filter_map(|(name, it)| Some((index(name, "db")?, part(it, "keys")?.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn a_syncing_replica_reports_its_master_and_its_progress() {
        let facts = parse(
            "# Server\r\nredis_version:7.0.15\r\n\r\n# Replication\r\nrole:slave\r\nmaster_host:::1\r\n\
             master_port:6379\r\nmaster_link_status:down\r\nmaster_sync_in_progress:1\r\n\
             slave_repl_offset:77\r\nmaster_sync_total_bytes:100\r\nmaster_sync_left_bytes:40\r\n",
        );
        assert_eq!((facts.role.as_str(), facts.version.as_str()), ("slave", "7.0.15"));
        assert_eq!(facts.master_addr, "[::1]:6379");
        assert!(!facts.master_link_up && facts.sync_in_progress);
        let numbers = (facts.sync_total_bytes, facts.sync_left_bytes, facts.replication_offset);
        assert_eq!(numbers, (100, 40, 77));
    }

    #[test]
    fn a_master_reports_its_keys_in_all_databases_and_follows_no_one() {
        let facts = parse(
            "role:master\r\nmaster_repl_offset:9\r\nused_memory:5\r\nmaxmemory:8\r\ndbsize:3\r\n\
             db0:keys=2,expires=0,avg_ttl=0\r\ndb11:keys=40,expires=1,avg_ttl=0\r\n",
        );
        assert_eq!((facts.keys, facts.replication_offset), (42, 9));
        assert_eq!((facts.used_memory_bytes, facts.max_memory_bytes), (5, 8));
        assert_eq!(facts.master_addr, "");
        assert!(!facts.master_link_up);
    }

    #[test]
    fn valkeys_own_version_counts() {
        assert_eq!(parse("redis_version:7.2.4\r\nvalkey_version:8.0.1\r\n").version, "8.0.1");
    }
}
