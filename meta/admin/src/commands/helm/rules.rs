//! Decides whether the servers can take new values, before any of them restarts.

use super::values::Values;
use codis_conventions::info::Info;
use codis_proto::admin::v1 as api;
use std::collections::BTreeMap;

/// The commands that replicas or the leader need, besides those that write.
const NEEDED: &str = "acl auth bgsave client dump eval exec exists get info multi ping psync pttl \
                      replconf replicaof role scan select type wait watch";

/// The settings that name a server's files.
const FILES: [&str; 4] = ["dir", "dbfilename", "appenddirname", "appendfilename"];

/// What a server has said.
#[derive(Debug, Clone, Default)]
pub(super) struct ServerFacts {
    pub(super) info: Info,
    pub(super) settings: BTreeMap<String, String>,
    pub(super) modules: Vec<String>,
    /// The hashes of the passwords that it accepts.
    pub(super) passwords: Vec<String>,
    /// Its commands that the new values rename, and whether they write.
    pub(super) loses_commands: BTreeMap<String, bool>,
    /// Whether the trial server reads its values, if it has one to try.
    pub(super) is_readable: Option<bool>,
}

#[derive(Debug, Clone)]
pub(super) struct Pod {
    pub(super) address: String,
    /// The error says why it does not answer.
    pub(super) facts: Result<ServerFacts, String>,
}

/// A group of the product, as it runs.
#[derive(Debug, Clone)]
pub(super) struct Group {
    pub(super) id: u32,
    pub(super) write_acks: usize,
    pub(super) pods: Vec<Pod>,
}

/// Why an upgrade is refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum Harm {
    #[error(
        "the server with the new values, {server}, cannot be asked: {why}. Check that a quota allows \
         its pod, and that no network policy keeps this Job from port 6379"
    )]
    TrialSilent { server: String, why: String },
    #[error("the chart needs CONFIG: do not rename or forbid it")]
    NoConfig,
    #[error("remove {0} from server.config")]
    Line(&'static str),
    #[error("no replica could take over with replica-priority 0: remove it from server.config")]
    NoCandidate,
    #[error("{server} refuses the password: change it in the documented steps")]
    WrongPassword { server: String },
    #[error(
        "{server} does not accept the password of that revision: change the password back first"
    )]
    OtherPassword { server: String },
    #[error(
        "no server of group {group} answers, so the values cannot be checked: wait for one. If only \
         other values can mend it, change just those, with --no-hooks"
    )]
    GroupSilent { group: u32 },
    #[error("{server} does not show its configuration and its memory: try again when it does")]
    Unknown { server: String },
    #[error("{server} would not find its files with another {name}: keep '{value}'")]
    OtherFiles { server: String, name: &'static str, value: String },
    #[error("{server} could lose keys with fewer databases: keep {count}")]
    FewerDatabases { server: String, count: u64 },
    #[error("{server} may have data of the module {module}: keep it in server.config")]
    NoModule { server: String, module: String },
    #[error("server.image cannot read the files of {server}: choose the same or a newer release")]
    OlderRelease { server: String },
    #[error("replicas or the leader need the command {0}: do not rename it")]
    Renamed(String),
    #[error(
        "{server} needs {bytes} bytes: raise server.resources.limits.memory, or add groups first"
    )]
    AboveLimit { server: String, bytes: u64 },
    #[error(
        "{server} needs {bytes} bytes, and would refuse writes: raise server.maxmemory, or add \
         groups first"
    )]
    Full { server: String, bytes: u64 },
    #[error(
        "{server} needs {bytes} bytes, and would evict keys: raise server.maxmemory, or add groups \
         first, or set server.allowEviction=true"
    )]
    Evicts { server: String, bytes: u64 },
    #[error(
        "the keys do not fit, so servers would evict some: raise server.maxmemory first, or set \
         server.allowEviction=true"
    )]
    KeysDoNotFit,
    #[error(
        "keys that are used together would be separated, and their requests refused: add the rules \
         of `codis-admin placement suggest` first, or set server.allowSeparation=true"
    )]
    Separates,
    #[error("data of modules that is in no key would stay behind: set server.allowModuleLoss=true")]
    LeavesModuleData,
    #[error(
        "a restart of a server would fail requests: set replicas={}, or server.allowDowntime=true",
        .acks + 1
    )]
    TooFewReplicas { acks: usize },
    #[error(
        "with write_acks={acks}, a restart of a server would fail requests: lower it first, or set \
         replicas={}, or server.allowDowntime=true",
        .acks + 1
    )]
    TooManyAcks { acks: usize },
    #[error(
        "{server} would restart while other servers of its group are not ready: mend these first, \
         or set server.allowDowntime=true"
    )]
    Indispensable { server: String },
    #[error(
        "the pod of member {id} would get another id: correct meta.ids, or run `codis-admin meta \
         remove --id {id}` first"
    )]
    OtherId { id: u64 },
    #[error("backup.keep would delete backups: raise it, or set backup.allowExpiry=true")]
    BackupsExpire,
}

impl Harm {
    /// Whether it ends when a server has restarted.
    pub(super) fn may_pass(&self) -> bool {
        matches!(self, Self::GroupSilent { .. } | Self::Unknown { .. } | Self::Indispensable { .. })
    }
}

impl ServerFacts {
    fn setting(&self, name: &str) -> Option<&str> {
        self.settings.get(name).map(String::as_str)
    }

    fn number(&self, name: &str) -> Option<u64> {
        self.setting(name)?.parse().ok()
    }

    fn has_word(&self, wanted: &str) -> bool {
        let title = self.setting("proc-title-template").unwrap_or_default();
        title.split(' ').any(|word| word == wanted)
    }

    /// Whether its pod has the values already.
    pub(super) fn has_template(&self, values: &Values) -> bool {
        self.has_word(&format!("pod-template={}", values.pod_template))
    }

    /// The leader's answer. The pods of an earlier chart do not ask for one.
    fn is_ready(&self) -> bool {
        let role = &self.info.replication;
        match self.has_word("codis-asks") {
            true => self
                .info
                .process
                .run_id
                .iter()
                .any(|it| self.has_word(&format!("codis-ready={it}"))),
            false => role.is_master() || role.is_linked(),
        }
    }
}

impl Pod {
    /// Its number in its StatefulSet.
    fn ordinal(&self) -> Option<usize> {
        self.address.split('.').next()?.rsplit('-').next()?.parse().ok()
    }
}

/// The ids of the members that the values do not have.
pub(super) fn leaving_members(values: &Values, present: &[api::Member]) -> Result<Vec<u64>, Harm> {
    let leaving = present.iter().filter(|it| !values.members.iter().any(|wanted| wanted.is(it)));
    let id = |it: &api::Member| match values.members.iter().any(|wanted| wanted.addr == it.addr) {
        true => Err(Harm::OtherId { id: it.id }),
        false => Ok(it.id),
    };
    leaving.map(id).collect()
}

/// Refuses a server that could not be part of a group.
pub(super) fn check_trial(trial: &ServerFacts) -> Result<(), Harm> {
    if trial.setting("dir").is_none() {
        Err(Harm::NoConfig)
    } else if !trial.info.replication.is_master() {
        Err(Harm::Line("replicaof"))
    } else if trial.info.process.is_cluster == Some(true) {
        Err(Harm::Line("cluster-enabled"))
    } else if trial.number("replica-priority") == Some(0) {
        Err(Harm::NoCandidate)
    } else {
        Ok(())
    }
}

/// A restarted server must find its data, and be able to replay it.
fn check_data(server: &str, old: &ServerFacts, new: &ServerFacts) -> Result<(), Harm> {
    let server = server.to_owned();
    let Some(count) = old.number("databases") else { return Err(Harm::Unknown { server }) };
    let differs = |name| {
        let value = old.setting(name).filter(|it| Some(*it) != new.setting(name))?;
        Some((name, value.to_owned()))
    };
    // Valkey lists its scripting engine too.
    let is_missing = |it: &&String| *it != "lua" && !new.modules.contains(it);
    // Only a log can have flushes from before.
    let is_needed = |(name, writes): &(&String, &bool)| match name.as_str() {
        "flushall" | "flushdb" => old.setting("appendonly") != Some("no"),
        _ => **writes || NEEDED.split(' ').any(|needed| needed == *name),
    };
    if let Some((name, value)) = FILES.into_iter().find_map(differs) {
        Err(Harm::OtherFiles { server, name, value })
    } else if new.number("databases") < Some(count) {
        // A log may name a database that is empty now. Its commands would then run in another one.
        Err(Harm::FewerDatabases { server, count })
    } else if let Some(module) = old.modules.iter().find(is_missing) {
        Err(Harm::NoModule { server, module: module.clone() })
    } else if old.is_readable == Some(false) {
        Err(Harm::OlderRelease { server })
    } else if let Some((name, _)) = old.loses_commands.iter().find(is_needed) {
        Err(Harm::Renamed(name.clone()))
    } else {
        Ok(())
    }
}

/// A server needs room for its keys, and for its `share` of those of the groups that go away.
fn check_memory(
    values: &Values,
    (server, old, share): (&str, &ServerFacts, u64),
    new: &ServerFacts,
) -> Result<(), Harm> {
    let server = server.to_owned();
    let Some(bytes) = old.info.memory.counted_bytes().map(|own| own.max(share)) else {
        return Err(Harm::Unknown { server });
    };
    let [old_max, new_max] = [old, new].map(|it| it.info.memory.limit_bytes().unwrap_or(u64::MAX));
    if values.memory_limit != 0 && bytes >= values.memory_limit {
        Err(Harm::AboveLimit { server, bytes })
    } else if new_max >= old_max || bytes <= new_max {
        Ok(())
    } else if new.setting("maxmemory-policy") == Some("noeviction") {
        Err(Harm::Full { server, bytes })
    } else if values.allow_eviction {
        Ok(())
    } else {
        Err(Harm::Evicts { server, bytes })
    }
}

/// The memory that each group needs if groups go away, and else 0. Every group must answer.
fn share_after_drain(values: &Values, groups: &[Group]) -> Result<u64, Harm> {
    let mut total = 0;
    for group in groups {
        let is_refused = |it: &&Pod| it.facts.as_ref().is_err_and(|it| it.contains("WRONGPASS"));
        if let Some(pod) = group.pods.iter().find(is_refused) {
            return Err(Harm::WrongPassword { server: pod.address.clone() });
        }
        // One stands for the others, so that an upgrade can mend those.
        let first = group.pods.iter().find_map(|it| Some((it, it.facts.as_ref().ok()?)));
        let (pod, facts) = first.ok_or(Harm::GroupSilent { group: group.id })?;
        let used = facts.info.memory.counted_bytes();
        total += used.ok_or_else(|| Harm::Unknown { server: pod.address.clone() })?;
    }
    let shrinks = groups.iter().any(|group| group.id > values.groups);
    Ok(if shrinks { total / u64::from(values.groups.max(1)) } else { 0 })
}

/// The server that a rollout would stop now, if its group cannot do without it. A rollout begins
/// with the last pod, and waits for each one that is not ready.
fn indispensable<'a>(values: &Values, group: &'a Group, acks: usize) -> Option<&'a str> {
    let ready = |ordinal| {
        let pod = group.pods.iter().find(|pod| pod.ordinal() == Some(ordinal))?;
        Some((pod.address.as_str(), pod.facts.as_ref().ok().filter(|it| it.is_ready())?))
    };
    let pods = (0..=values.replicas).rev().map(ready);
    let (first, _) = pods.clone().map_while(|it| it).find(|(_, it)| !it.has_template(values))?;
    (pods.flatten().count() <= 1 + acks).then_some(first)
}

/// Checks the servers that stay. Returns those that must save a snapshot when they stop.
pub(super) fn check(
    values: &Values,
    trial: &ServerFacts,
    groups: &[Group],
) -> Result<Vec<String>, Harm> {
    let (share, mut must_save) = (share_after_drain(values, groups)?, Vec::new());
    let acks = values.write_acks.max(trial.number("min-replicas-to-write").unwrap_or(0) as usize);
    for group in groups.iter().filter(|group| group.id <= values.groups) {
        let staying = group.pods.iter().filter(|it| it.ordinal() <= Some(values.replicas));
        let mut restarts = false;
        for (server, old) in staying.filter_map(|it| Some((&it.address, it.facts.as_ref().ok()?))) {
            // A rollback restores the Secret without the steps of a change.
            let checksum = &values.password_checksum;
            if old.settings.is_empty() {
                return Err(Harm::Unknown { server: server.clone() });
            } else if !checksum.is_empty()
                && !old.passwords.iter().any(|it| it.starts_with(checksum))
            {
                return Err(Harm::OtherPassword { server: server.clone() });
            } else if !old.has_template(values) {
                check_data(server, old, trial)?;
                check_memory(values, (server, old, share), trial)?;
                restarts = true;
                let changes_files = old.setting("appendonly") != trial.setting("appendonly");
                must_save.extend(changes_files.then(|| server.clone()));
            }
        }
        let needed = indispensable(values, group, acks).map(str::to_owned);
        let may_fail = values.allow_downtime;
        if restarts && !may_fail && acks >= values.replicas {
            return Err(Harm::TooFewReplicas { acks });
        } else if restarts && !may_fail && group.write_acks >= values.replicas {
            return Err(Harm::TooManyAcks { acks: group.write_acks });
        } else if let Some(server) = needed.clone()
            && acks < values.replicas
            && !may_fail
        {
            return Err(Harm::Indispensable { server });
        }
        must_save.extend(needed);
    }
    Ok(must_save)
}
