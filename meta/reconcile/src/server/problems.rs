//! Problems of one server: it is silent, loads its data, refuses writes, lags, or is set up badly.

use codis_conventions::server_errors::Condition;
use codis_conventions::shell::word;
use codis_problems::reasons::Code as Why;
use codis_problems::{Problem, problem};
use codis_proto::admin::v1::ServerFacts;

use crate::redis::settings::{READ_ONLY, SYNC_FILES};
use crate::server::ServerError;

/// A replica with a higher lag than this is reported, in milliseconds. The proxies'
/// `replica_lag_max` has the same default.
const LAG_MS_MAX: u64 = 10_000;

/// The settings that matter to the leader. Each comes with the INFO field that gives
/// a reason to query it. They may stay unknown, because an operator may have renamed CONFIG.
pub(crate) const SETTINGS: [(&str, &str, &str); 8] = [
    ("stop-writes-on-bgsave-error", "rdb_last_bgsave_status", "err"),
    ("save", "run_id", ""),
    (SYNC_FILES.name, "aof_enabled", "0"),
    (DISKLESS, "aof_enabled", "0"),
    (READ_ONLY.name, "role", "master"),
    ("min-replicas-to-write", "min_slaves_good_slaves", ""),
    (REPLIES_MAX, "run_id", ""),
    (CLIENTS_MAX, "run_id", ""),
];

/// Without this setting, a master writes the snapshot for a sync to its disk.
pub(crate) const DISKLESS: &str = "repl-diskless-sync";

/// The settings with which a server closes connections that owe it a lot of memory.
pub(crate) const REPLIES_MAX: &str = "client-output-buffer-limit";
const CLIENTS_MAX: &str = "maxmemory-clients";

/// The limit for subscribers that every server has by default. The leader removes it by itself, so
/// it is not reported.
pub(crate) const SUBSCRIBERS_DEFAULT: &str = "pubsub 33554432 8388608 60";

/// The limit that replaces it: twice the largest message (`proto-max-bulk-len`).
pub(crate) const SUBSCRIBERS_MAX: &str = "pubsub 1073741824 0 0";
const SUBSCRIBERS_BYTES: u64 = 1 << 30;

/// The field among a server's facts with the words of its [`Finding`]s, separated by commas.
pub const FINDINGS: &str = "codis_findings";

/// Something about a server's setup that its operator should know.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Finding {
    /// It is a master in a run that no leader has admitted.
    NotAdmitted,
    /// It keeps no ACL users, and so no copies of its marks.
    NoUsers,
    /// It does not answer CONFIG.
    NoConfig,
    /// Its `requirepass` has no effect.
    PasswordOverridden,
    /// It is a master whose file could not be rewritten.
    FileOutdated,
    /// A leader has rewritten its file lately.
    FileRewritten,
    /// Its arguments or its files have made it a replica in this run.
    StartedAsReplica,
    /// It was started without a configuration file. Only set together with the previous one.
    NoFile,
}

impl Finding {
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::NotAdmitted => "not-admitted",
            Self::NoUsers => "no-users",
            Self::NoConfig => "no-config",
            Self::PasswordOverridden => "password-overridden",
            Self::FileOutdated => "file-outdated",
            Self::FileRewritten => "file-rewritten",
            Self::StartedAsReplica => "started-as-replica",
            Self::NoFile => "no-file",
        }
    }

    pub(crate) fn holds(self, facts: &ServerFacts) -> bool {
        facts.info.get(FINDINGS).is_some_and(|words| words.split(',').any(|it| it == self.word()))
    }
}

/// Whether a group's master answers and is admitted. Until then, another server of the group may
/// have the only copy of the data, and nobody should be advised to sync it.
#[must_use]
pub fn is_serving(master: &ServerFacts) -> bool {
    master.error.is_empty() && !Finding::NotAdmitted.holds(master)
}

/// What the status says about the setup of a server.
#[must_use]
pub fn remarks(server: &str, group: u32, facts: &ServerFacts) -> Vec<Problem> {
    let has = |finding: Finding| finding.holds(facts);
    let is_fixed = [Finding::NoFile, Finding::NoConfig, Finding::FileOutdated].into_iter().any(has);
    let all = [
        has(Finding::StartedAsReplica).then(|| match is_fixed {
            true => problem!(StartsAsReplica { server, group, quoted: word(server) }),
            false => problem!(MayStartAsReplica { server, group, quoted: word(server) }),
        }),
        has(Finding::PasswordOverridden).then(|| problem!(PasswordOverridden { server, group })),
        match (has(Finding::NoUsers), has(Finding::NoConfig)) {
            (false, false) => None,
            (true, false) => Some(problem!(AclMissing { server, group })),
            (false, true) => Some(problem!(ConfigMissing { server, group })),
            (true, true) => Some(problem!(AclAndConfigMissing { server, group })),
        },
        has(Finding::FileOutdated).then(|| problem!(FileOutdated { server, group })),
        has(Finding::FileRewritten).then(|| problem!(FileRewritten { server, group })),
    ];
    all.into_iter().flatten().collect()
}

/// The problem of a server that closes a proxy's connection because of one client's large reply, or
/// because of large messages. All other clients lose their requests or their messages on that
/// connection too.
pub(crate) fn limits_replies(server: &str, group: u32, facts: &ServerFacts) -> Option<Problem> {
    let setting = |name: &str| facts.info.get(name).map_or("", String::as_str);
    let is_limited = |class: &str, enough: u64| {
        let words = setting(REPLIES_MAX).split(' ').skip_while(|word| *word != class);
        let mut limits = words.skip(1).take(2).filter_map(|bytes| bytes.parse::<u64>().ok());
        limits.any(|bytes| bytes != 0 && bytes < enough)
    };
    if is_limited("normal", u64::MAX) {
        Some(problem!(RepliesLimited {
            server,
            group,
            setting: REPLIES_MAX,
            value: "normal 0 0 0"
        }))
    } else if !["", "0"].contains(&setting(CLIENTS_MAX)) {
        Some(problem!(RepliesLimited { server, group, setting: CLIENTS_MAX, value: 0 }))
    } else if is_limited("pubsub", SUBSCRIBERS_BYTES)
        && !setting(REPLIES_MAX).contains(SUBSCRIBERS_DEFAULT)
    {
        let (setting, value) = (REPLIES_MAX, SUBSCRIBERS_MAX);
        Some(problem!(MessagesLimited { server, group, setting, value }))
    } else {
        None
    }
}

/// The problem of a server whose poll has failed.
pub(crate) fn failure(role: &str, server: &str, group: u32, error: &ServerError) -> Problem {
    match error {
        ServerError::Silent { why, .. } => {
            let waits = [Why::Timeout, Why::ConnectTimeout, Why::NoRoute].map(|it| why.is(it));
            let may_run = role == codis_problems::role(true) && waits.contains(&true);
            let details = Vec::from_iter(may_run.then(|| problem!(MasterMayRun { server })));
            Problem { details, ..problem!(ServerSilent { role, server, group, reason: why }) }
        }
        ServerError::Refused { why, .. } if Condition::Busy.is_in(why) => {
            problem!(ServerBusy { role, server, group })
        }
        ServerError::Refused { why, .. } if Condition::TooManyClients.is_in(why) => {
            problem!(ServerAtMaxclients { role, server, group })
        }
        ServerError::Refused { what, why, .. } => {
            problem!(ServerRefuses { role, server, group, command: what, reason: why })
        }
        ServerError::Outranked { .. } => {
            problem!(ServerRefuses { role, server, group, command: "a poll", reason: error })
        }
    }
}

/// The problem of a server that answers. Whether it has the right role is checked elsewhere.
pub(crate) fn trouble(
    role: &str,
    server: &str,
    group: u32,
    facts: &ServerFacts,
) -> Option<Problem> {
    let info = |name: &str| facts.info.get(name).map_or("", String::as_str);
    let number = |name: &str| info(name).parse::<u64>().unwrap_or(0);
    if info("loading") == "1" {
        let percent = info("loading_loaded_perc").split('.').next().unwrap_or_default();
        let percent = if percent.is_empty() { "0" } else { percent };
        return Some(problem!(ServerLoading { role, server, group, percent }));
    }
    if facts.role != "master" {
        let (seconds, bytes) = (facts.lag_ms / 1000, facts.lag_bytes);
        let lags = || problem!(ReplicaLags { role, server, group, seconds, bytes });
        return (facts.lag_ms > LAG_MS_MAX).then(lags);
    }
    let (used, max) = (facts.used_memory_bytes, facts.max_memory_bytes);
    // Like Redis, do not count the buffers for replicas and the AOF.
    let counted = used.saturating_sub(number("mem_not_counted_for_evict"));
    if max > 0 && counted > max && info("maxmemory_policy") == "noeviction" {
        return Some(problem!(ServerOutOfMemory { role, server, group, used: counted, max }));
    }
    let (count, wanted) = (number("min_slaves_good_slaves"), number("min-replicas-to-write"));
    if count < wanted {
        return Some(problem!(ServerLacksReplicas { role, server, group, count, wanted }));
    }
    if info("aof_enabled") == "1" && info("aof_last_write_status") == "err" {
        return Some(problem!(ServerAofFailed { role, server, group }));
    }
    let stops = info("stop-writes-on-bgsave-error") != "no" && info("save") != "\"\"";
    (info("rdb_last_bgsave_status") == "err" && stops)
        .then(|| problem!(ServerSnapshotFailed { role, server, group }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::info::parse;

    #[test]
    fn a_server_that_closes_connections_with_large_replies_is_reported() {
        for (name, value, is_said) in [
            (
                REPLIES_MAX,
                "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60",
                false,
            ),
            (REPLIES_MAX, "slave 1 1 60 normal 0 1048576 60", true),
            (REPLIES_MAX, "normal 1048576 0 0", true),
            (REPLIES_MAX, "normal 0 0 0 slave 1 1 60 pubsub 0 0 0", false),
            (REPLIES_MAX, "normal 0 0 0 slave 1 1 60 pubsub 1073741824 0 0", false),
            (REPLIES_MAX, "normal 0 0 0 slave 1 1 60 pubsub 67108864 0 0", true),
            (REPLIES_MAX, "normal 0 0 0 slave 1 1 60 pubsub 0 8388608 60", true),
            (CLIENTS_MAX, "0", false),
            (CLIENTS_MAX, "5%", true),
        ] {
            let mut facts = ServerFacts::default();
            facts.info.insert(name.to_owned(), value.to_owned());
            let said = limits_replies("a:1", 1, &facts);
            assert_eq!(said.is_some_and(|said| said.text.contains(name)), is_said, "{value}");
        }
    }

    #[test]
    fn a_degraded_server_is_distinguished_from_a_healthy_one() {
        let trouble = |facts: &ServerFacts| {
            let problem = trouble("master", "a:1", 1, facts);
            problem.as_ref().map(codis_problems::predicate).unwrap_or_default()
        };
        let full = "role:master used_memory:120 maxmemory:100 maxmemory_policy:noeviction";
        for (info, words) in [
            ("role:master loading:1 loading_loaded_perc:41.75", "is loading its data (41 %)"),
            ("role:slave loading:1", "is loading its data (0 %)"),
            (full, "(OOM): it uses 120 bytes, its maxmemory is 100"),
            (&format!("{full} mem_not_counted_for_evict:30"), ""),
            (&full.replace("noeviction", "allkeys-lru"), ""),
            ("role:master rdb_last_bgsave_status:err", "(MISCONF): its last snapshot"),
            ("role:master rdb_last_bgsave_status:err stop-writes-on-bgsave-error:no", ""),
            ("role:master rdb_last_bgsave_status:err save:\"\"", ""),
            ("role:master aof_enabled:1 aof_last_write_status:err", "append-only file"),
            ("role:master min_slaves_good_slaves:0 min-replicas-to-write:1", "(NOREPLICAS): 0"),
            ("role:master min_slaves_good_slaves:1 min-replicas-to-write:1", ""),
            ("role:slave rdb_last_bgsave_status:err", ""),
            ("role:master", ""),
        ] {
            let said = trouble(&parse(&info.replace(' ', "\r\n")));
            assert!(
                said.contains(words) && said.is_empty() == words.is_empty(),
                "{info}: {said:?}"
            );
        }
        let late = ServerFacts { lag_ms: 13_000, lag_bytes: 7, ..parse("role:slave") };
        assert_eq!(trouble(&late), "is 13 s and 7 bytes behind its master");
        assert_eq!(trouble(&ServerFacts { lag_ms: 9_000, ..late }), "");
    }
}
