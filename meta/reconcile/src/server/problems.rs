//! Problems of one server: it is silent, loads its data, refuses writes, lags, or is set up badly.

use codis_conventions::info::Info;
use codis_conventions::server_errors::Condition;
use codis_conventions::shell::word;
use codis_problems::reasons::Code as Why;
use codis_problems::{Problem, Reason, problem};
use codis_proto::admin::v1::ServerFacts;

use super::findings::{Finding, Findings};
use super::settings::{CLIENTS_MAX, REPLIES_MAX, SUBSCRIBERS_MAX};
use super::{Lag, Mismatch, Observation, Polled, ServerError};

/// A replica with a higher lag than this is reported, in milliseconds. The proxies'
/// `replica_lag_max` has the same default.
const LAG_MS_MAX: u64 = 10_000;

/// The bytes in [`SUBSCRIBERS_MAX`].
const SUBSCRIBERS_BYTES: u64 = 1 << 30;

/// Whether a group's master answers and is admitted. Until then, another server of the group may
/// have the only copy of the data, and nobody should be advised to sync it.
#[must_use]
pub fn is_serving(master: &ServerFacts) -> bool {
    master.error.is_empty() && !Finding::all_in(master).contains(&Finding::NotAdmitted)
}

/// Whether the leader is about to give a replica the right address of its master.
#[must_use]
pub fn is_misdirected(replica: &ServerFacts) -> bool {
    Finding::all_in(replica).contains(&Finding::Misdirected)
}

/// What the status says about the setup of a server.
#[must_use]
pub fn remarks(server: &str, group: u32, facts: &ServerFacts) -> Vec<Problem> {
    remarks_on(server, group, &Finding::all_in(facts))
}

pub(crate) fn remarks_on(server: &str, group: u32, findings: &Findings) -> Vec<Problem> {
    let has = |finding: Finding| findings.contains(&finding);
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
        has(Finding::UserStaysSaved)
            .then(|| problem!(ProtectionSaved { server, group, quoted: word(server) })),
        has(Finding::FileOutdated).then(|| problem!(FileOutdated { server, group })),
        has(Finding::FileRewritten).then(|| problem!(FileRewritten { server, group })),
    ];
    all.into_iter().flatten().collect()
}

/// The problem of a server that closes a proxy's connection because of one client's large reply, or
/// because of large messages. All other clients lose their requests or their messages on that
/// connection too.
pub(crate) fn limits_replies(server: &str, group: u32, seen: &Observation) -> Option<Problem> {
    let settings = &seen.settings;
    let is_limited = |class: &str, enough: u64| {
        let words = settings.replies_max.iter().flat_map(|limits| limits.split(' '));
        let words = words.skip_while(|word| *word != class);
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
    } else if settings.clients_max.as_ref().is_some_and(|limit| limit != "0") {
        Some(problem!(RepliesLimited { server, group, setting: CLIENTS_MAX, value: 0 }))
    } else if is_limited("pubsub", SUBSCRIBERS_BYTES) && !settings.has_default_subscriber_limit() {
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
            let may_run = waits.contains(&true);
            let details = Vec::from_iter(may_run.then(|| problem!(MasterMayRun { server })));
            Problem { details, ..problem!(ServerSilent { role, server, group, reason: why }) }
        }
        ServerError::Wrong { mismatch, .. } => match mismatch {
            Mismatch::Other(other, other_group) => {
                problem!(ServerIsAnother { role, server, group, other, other_group })
            }
            Mismatch::Group(other_group) if role == codis_problems::role(true) => {
                problem!(MasterOfAnotherGroup { server, group, other_group })
            }
            Mismatch::Group(other_group) => {
                problem!(ReplicaOfAnotherGroup { server, group, other_group })
            }
            Mismatch::Foreign => problem!(ServerIsForeign { role, server, group }),
        },
        ServerError::Refused { why, .. } if Condition::Busy.is_in(why) => {
            problem!(ServerBusy { role, server, group })
        }
        ServerError::Refused { why, .. } if Condition::TooManyClients.is_in(why) => {
            problem!(ServerAtMaxclients { role, server, group })
        }
        ServerError::Refused { what, why, .. } => {
            problem!(ServerRefuses {
                role,
                server,
                group,
                command: Reason::quote(what),
                reason: super::with_advice(why)
            })
        }
        ServerError::Outranked { .. } => {
            problem!(ServerRefuses {
                role,
                server,
                group,
                command: Reason::quote("a poll"),
                reason: error
            })
        }
    }
}

/// The problem of a server that answers. Whether it has the right role is checked elsewhere.
pub(crate) fn condition(role: &str, server: &str, group: u32, polled: &Polled) -> Option<Problem> {
    let seen = &polled.last;
    let Info { replication, persistence, memory, .. } = &seen.info;
    if seen.is_loading() {
        let percent = persistence.loaded_percent.as_ref().and_then(|it| it.split('.').next());
        return Some(problem!(ServerLoading {
            role,
            server,
            group,
            percent: percent.unwrap_or("0")
        }));
    }
    if !seen.is_master() {
        let Lag { ms, bytes } = polled.lag.filter(|lag| lag.ms > LAG_MS_MAX)?;
        return Some(problem!(ReplicaLags { role, server, group, seconds: ms / 1000, bytes }));
    }
    let has_expiring = seen.info.keyspace.values().any(|database| database.expiring > 0);
    if let Some((used, max)) = memory.counted_bytes().zip(memory.limit_bytes())
        && used > max
        && let Some(policy) = memory.policy.as_deref()
        && match policy.split('-').next() {
            Some("allkeys") => seen.keys_of_clients() == 0,
            Some("volatile") => !has_expiring,
            _ => true,
        }
    {
        return Some(problem!(ServerOutOfMemory { role, server, group, used, max, policy }));
    }
    if let Some((count, wanted)) = replication.good_replicas.zip(seen.settings.min_replicas)
        && count < wanted
    {
        return Some(problem!(ServerLacksReplicas { role, server, group, count, wanted }));
    }
    if seen.has_failing_aof() {
        return Some(problem!(ServerAofFailed { role, server, group }));
    }
    seen.has_failing_disk().then(|| problem!(ServerSnapshotFailed { role, server, group }))
}

#[cfg(test)]
mod tests {
    use super::*;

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
            let mut seen = Observation::default();
            seen.settings.add(name, value);
            let said = limits_replies("a:1", 1, &seen);
            assert_eq!(said.is_some_and(|said| said.text.contains(name)), is_said, "{value}");
        }
    }

    #[test]
    fn a_degraded_server_is_distinguished_from_a_healthy_one() {
        let trouble = |polled: &Polled| {
            let problem = condition("master", "a:1", 1, polled);
            problem.as_ref().map(codis_problems::predicate).unwrap_or_default()
        };
        let full = "role:master used_memory:120 maxmemory:100 maxmemory_policy:noeviction";
        for (info, words) in [
            ("role:master loading:1 loading_loaded_perc:41.75", "is loading its data (41 %)"),
            ("role:slave loading:1", "is loading its data (0 %)"),
            (full, "(OOM): it uses 120 bytes, its maxmemory is 100"),
            (&format!("{full} mem_not_counted_for_evict:30"), ""),
            (&full.replace("noeviction", "allkeys-lru db0:keys=9,expires=0"), ""),
            (&full.replace("noeviction", "allkeys-lru"), "allkeys-lru finds no key to evict"),
            (&full.replace("noeviction", "volatile-ttl db0:keys=9,expires=0"), "volatile-ttl"),
            (&full.replace("noeviction", "volatile-ttl db0:keys=9,expires=1"), ""),
            ("role:master rdb_last_bgsave_status:err", "(MISCONF): its last snapshot"),
            ("role:master rdb_last_bgsave_status:err stop-writes-on-bgsave-error:no", ""),
            ("role:master rdb_last_bgsave_status:err save:\"\"", ""),
            ("role:master aof_enabled:1 aof_last_write_status:err", "append-only file"),
            ("role:master min_slaves_good_slaves:0 min-replicas-to-write:1", "(NOREPLICAS): 0"),
            ("role:master min_slaves_good_slaves:1 min-replicas-to-write:1", ""),
            ("role:slave rdb_last_bgsave_status:err", ""),
            ("role:master", ""),
        ] {
            let said = trouble(&Observation::with_fields(info).into());
            assert!(
                said.contains(words) && said.is_empty() == words.is_empty(),
                "{info}: {said:?}"
            );
        }
        let replica = || Polled::from(Observation::with_fields("role:slave"));
        let late = |ms| Polled { lag: Some(Lag { ms, bytes: 7 }), ..replica() };
        assert_eq!(trouble(&late(13_000)), "is 13 s and 7 bytes behind its master");
        assert_eq!(trouble(&late(9_000)), "");
    }
}
