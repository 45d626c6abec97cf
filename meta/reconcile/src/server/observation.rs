//! What is known about a server at one moment.

use std::net::SocketAddr;
use std::sync::Arc;

use codis_conventions::info::{Info, Replication, field, fields};
use codis_conventions::reserved::StandbyLabel;
use codis_problems::{Problem, Reason, problem};
use codis_proto::admin::v1::ServerFacts;
use codis_proto::meta::v1 as pb;
use codis_raft::node::unix_ms;
use codis_service::address;
use codis_service::clock::{Reading, TOLERANCE_MS};
use codis_state::identity::is_new_error;

use super::findings::{FINDINGS, Finding, Findings};
use super::settings::Settings;
use super::{Backlog, Marks};
use super::{proof, versions};

/// The name of [`Observation::dump_format`] in `ServerFacts.info`.
const DUMP_FORMAT: &str = "dump_rdb_version";

/// The state of a server at one moment. What the server did not report is `None`.
#[derive(Debug, Clone, Default)]
pub struct Observation {
    /// When it answered.
    pub unix_ms: u64,
    /// Its clock. Unknown before Redis 6.2, and if the answer was late.
    pub clock: Option<Reading>,
    /// The IP address and port at which it answered.
    pub(crate) peer: Option<SocketAddr>,
    /// Its role, process, replication, persistence and memory.
    pub info: Info,
    /// The text of its INFO. It is only shown to operators.
    pub(crate) text: Arc<str>,
    pub(crate) settings: Settings,
    pub(crate) findings: Findings,
    /// The RDB version of the values that DUMP returns.
    pub(crate) dump_format: Option<u16>,
    /// `None` if it answers nothing but INFO: it is loading its data, or is a sentinel.
    pub marks: Option<Marks>,
    /// The number that the leader raises every second on a master. A replica's copy shows how
    /// recent its data is. 0 if there is none.
    pub tick: u64,
    /// Its tick cannot be read, because a leader with another password has written it.
    pub has_foreign_tick: bool,
    /// The number that proxies increment on a master to have writes confirmed. Of two servers with
    /// the same tick, the one with the higher number has more data. 0 if there is none.
    pub acks: u64,
    /// The leader has admitted the current run of the process, see [`super::Masters::admit`].
    pub is_admitted: bool,
    /// The group that its data belongs to; 0 if it is unknown.
    pub group: u32,
    /// How many reserved keys of any cluster version its first database has, whatever their values.
    pub reserved_keys: u64,
    /// The label in its data, and that in its login.
    pub(crate) labels: [Option<StandbyLabel>; 2],
    /// Set if a leader has changed the size of its backlog.
    pub(crate) backlog: Option<Backlog>,
    /// How many sentinels watch it, counted once for each name under which they do.
    pub(crate) sentinels: usize,
    /// It has the commands with which Codis's own servers move keys.
    pub codis: bool,
    /// The error with which it answers CLIENT, if any: the command is renamed or forbidden.
    pub no_client: Option<String>,
}

/// The INFO among the facts that a leader has published.
#[must_use]
pub fn info_of(facts: &ServerFacts) -> Info {
    facts.info.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
}

/// The address of a replica's master.
pub(crate) fn master_address(replication: &Replication) -> Option<String> {
    replication.master().map(|(host, port)| address::join(host, port))
}

/// Whether a server is a replica that has skipped commands. `record` is what the state has on it.
pub(crate) fn is_incomplete(info: &Info, record: &pb::Server) -> bool {
    let has_skipped = info.stats.skipped_commands.is_some_and(|count| is_new_error(record, count));
    record.incomplete || !info.replication.is_master() && has_skipped
}

impl Observation {
    /// A server that has just answered INFO, and of which nothing else is known.
    #[must_use]
    pub fn of_info(text: &str) -> Self {
        let info = Info::parse(text);
        let clock = info.process.unix_us.and_then(|us| Reading::of(us / 1000));
        Self { unix_ms: unix_ms(), clock, info, text: text.into(), ..Self::default() }
    }

    /// The names of the server's modules.
    pub fn modules(&self) -> impl Iterator<Item = &str> {
        self.text.lines().filter_map(|line| line.strip_prefix("module:name=")?.split(',').next())
    }

    /// A server with these fields of INFO and settings, which spaces separate.
    #[cfg(test)]
    pub(crate) fn with_fields(both: &str) -> Self {
        let mut seen = Self::of_info(&both.replace(' ', "\r\n"));
        fields(&seen.text).for_each(|(name, value)| seen.settings.add(name, value));
        seen
    }

    /// Whether its `replica-priority` and its disk allow a failover to it.
    #[must_use]
    pub fn may_be_master(&self) -> bool {
        self.info.replication.priority.or(self.settings.priority) != Some(0)
            && !self.has_failing_aof()
    }

    /// Its `min-replicas-to-write`, if that is in force.
    #[must_use]
    pub fn min_replicas(&self) -> Option<u64> {
        self.settings.min_replicas
    }

    /// The form for operators and their programs, which has 0 and empty texts for unknown facts.
    #[must_use]
    pub fn facts(&self) -> ServerFacts {
        let Info { replication, memory, .. } = &self.info;
        let reported = fields(&self.text).map(|(name, value)| (name.to_owned(), value.to_owned()));
        let found = [
            self.dump_format.map(|format| (DUMP_FORMAT.to_owned(), format.to_string())),
            Finding::words(&self.findings).map(|words| (FINDINGS.to_owned(), words)),
        ];
        let all = reported.chain(self.settings.shown.clone()).chain(found.into_iter().flatten());
        ServerFacts {
            unix_ms: self.unix_ms,
            version: self.version().unwrap_or_default().to_owned(),
            role: field(&self.text, "role").unwrap_or_default().to_owned(),
            master_addr: self.master().unwrap_or_default(),
            master_link_up: self.is_linked(),
            replication_offset: replication.data_offset().unwrap_or(0),
            sync_in_progress: self.is_copying(),
            sync_total_bytes: replication.sync_total_bytes.unwrap_or(0),
            sync_left_bytes: replication.sync_left_bytes.unwrap_or(0),
            used_memory_bytes: memory.used_bytes.unwrap_or(0),
            max_memory_bytes: memory.max_bytes.unwrap_or(0),
            keys: self.keys_of_clients(),
            info: all.collect(),
            ..ServerFacts::default()
        }
    }

    /// The version of its own vendor.
    #[must_use]
    pub fn version(&self) -> Option<&str> {
        versions::reported(&self.info).map(|(_, version)| version)
    }

    /// Whether its process is known to have this run id.
    #[must_use]
    pub fn is_run(&self, run_id: &str) -> bool {
        self.info.process.run_id.as_deref() == Some(run_id)
    }

    /// Its run id as the state stores it: empty if it is unknown.
    #[must_use]
    pub fn stored_run_id(&self) -> &str {
        self.info.process.run_id.as_deref().unwrap_or_default()
    }

    /// Whether it accepts writes from clients.
    #[must_use]
    pub fn is_master(&self) -> bool {
        self.info.replication.is_master()
    }

    /// The address that it is told to follow.
    #[must_use]
    pub fn master(&self) -> Option<String> {
        master_address(&self.info.replication)
    }

    /// Whether it has a link to its master.
    #[must_use]
    pub fn is_linked(&self) -> bool {
        self.info.replication.is_linked()
    }

    /// Whether it is a replica that has reached any master since it became one. One that has not
    /// reports -1 as the time without a link, or in older releases the time since 1970.
    pub(crate) fn has_been_linked(&self) -> bool {
        let times = self.info.replication.link_down_s.zip(self.info.process.uptime_s);
        self.is_linked() || times.is_some_and(|(down_s, uptime_s)| down_s <= uptime_s)
    }

    /// The number of client keys, in all databases. This includes copies of big keys in progress.
    #[must_use]
    pub fn keys_of_clients(&self) -> u64 {
        self.info.keys().saturating_sub(self.reserved_keys)
    }

    /// Whether both have the same replication id. It is random, and a replica adopts its master's.
    #[must_use]
    pub fn shares_stream_with(&self, other: &Self) -> bool {
        self.info.replication.id.is_some() && self.info.replication.id == other.info.replication.id
    }

    pub(crate) fn has(&self, finding: Finding) -> bool {
        self.findings.contains(&finding)
    }

    /// The problem of a server on which proxies cannot name their connections and the leader cannot
    /// kill them.
    pub(crate) fn without_client(&self, server: &str, group: u32) -> Option<Problem> {
        Some(problem!(ClientCommandMissing {
            server,
            group,
            reason: Reason::quote(self.no_client.as_ref()?)
        }))
    }

    /// Whether its data belongs to another group than `group`. Then it was moved there, or the
    /// address now leads to another server.
    pub(crate) fn is_of_another(&self, group: u32) -> bool {
        ![0, group].contains(&self.group)
    }

    /// Whether it announces the host name in `address`; `None` if it does not tell.
    pub(crate) fn announces(&self, address: &str) -> Option<bool> {
        self.settings.announced.as_ref().map(|name| proof::is_announced(address, name))
    }

    /// Whether it is a master that is as it would be after a start without data.
    #[must_use]
    pub fn is_blank(&self) -> bool {
        let has_data = self.keys_of_clients() > 0 || self.group != 0 || self.is_admitted;
        self.is_master() && self.marks.is_some() && !has_data
    }

    /// Whether it waits for its replicas before it exits. Until then, it runs no write and no
    /// script that may write.
    pub(crate) fn shuts_down(&self) -> bool {
        self.info.process.shutdown_in_ms.is_some()
    }

    /// Whether it reports that it loads its data.
    pub(crate) fn is_loading(&self) -> bool {
        self.info.persistence.is_loading == Some(true)
    }

    /// Whether it receives a snapshot of its master. It keeps its old data until that has arrived.
    pub(crate) fn is_copying(&self) -> bool {
        self.info.replication.is_syncing == Some(true)
    }

    /// Whether it lists a replica with the port of `other` that gets a snapshot, or waits for one.
    pub(crate) fn is_filling(&self, other: &Self) -> bool {
        let mut listed = self.info.replication.replicas.iter();
        listed.any(|replica| !replica.is_online && Some(replica.port) == other.info.process.port)
    }

    /// Whether it is known to keep an append-only file.
    pub(crate) fn has_aof(&self) -> bool {
        self.info.persistence.has_aof == Some(true)
    }

    /// Whether its last write to its append-only file has failed.
    pub(crate) fn has_failing_aof(&self) -> bool {
        self.has_aof() && self.info.persistence.is_last_append_ok == Some(false)
    }

    /// Whether it is known to refuse all writes because of its disk.
    pub(crate) fn cannot_persist(&self) -> bool {
        self.has_failing_aof() || self.has(Finding::RefusesWrites)
    }

    /// Whether it may do so as a master. Its settings may be unknown.
    pub(crate) fn has_failing_disk(&self) -> bool {
        let settings = &self.settings;
        let stops = settings.stops_on_failed_save != Some(false) && settings.saves() != Some(false);
        self.has_failing_aof() || stops && self.info.persistence.is_last_save_ok == Some(false)
    }

    /// Its policy, if it evicts keys when it is full.
    pub(crate) fn eviction(&self) -> Option<&str> {
        let memory = &self.info.memory;
        memory.limit_bytes().and(memory.policy.as_deref()).filter(|policy| *policy != "noeviction")
    }

    /// By how many milliseconds its clock is ahead of that of `other`, if the two do not agree.
    pub(crate) fn clock_ahead_of(&self, other: &Self) -> Option<i64> {
        Some(self.clock?.ahead_of(other.clock?)).filter(|ms| *ms > TOLERANCE_MS)
    }

    /// Whether it has more than its `maxmemory` allows a master, and `other` has a higher limit or
    /// none. Replicas ignore the limit, and those of a full cache are always close to it.
    #[must_use]
    pub fn is_too_small_beside(&self, other: &Self) -> bool {
        let (own, others) = (&self.info.memory, &other.info.memory);
        // One that loads a snapshot may hold its old data too.
        let Some(limit) = own.limit_bytes().filter(|_| !self.is_copying()) else { return false };
        own.counted_bytes() > Some(limit) && others.limit_bytes().is_none_or(|it| it > limit)
    }

    /// Whether it may keep its data on disk. One that does not tell its settings may.
    pub(crate) fn may_persist(&self) -> bool {
        self.info.persistence.has_aof != Some(false) || self.settings.saves() != Some(false)
    }

    /// Whether it has no persistence, and nobody has made its current run save either.
    pub(crate) fn never_saves(&self) -> bool {
        let Info { process, persistence, .. } = &self.info;
        let by_time = || {
            let started = (process.unix_us? / 1_000_000).checked_sub(process.uptime_s?)?;
            Some(persistence.last_save_unix_s? <= started + 1)
        };
        // Before Redis 7.0 there is no count, and CONFIG RESETSTAT clears it.
        let signs = [persistence.saves.map(|it| it == 0), by_time()];
        !self.may_persist() && signs.contains(&Some(true)) && !signs.contains(&Some(false))
    }

    /// Whether it is a replica with every write that `master` had when it answered.
    pub(crate) fn has_all_of(&self, master: &Self) -> bool {
        let offsets = self.info.replication.data_offset().zip(master.info.replication.offset);
        self.shares_stream_with(master)
            && master.is_master()
            && !self.is_master()
            && !self.is_copying()
            && offsets.is_some_and(|(own, of_master)| own >= of_master)
    }

    /// Whether it follows `master`, or would if it had not been cut off by the port 0.
    pub(crate) fn is_told_to_follow(&self, master: &str) -> bool {
        let Some(told) = self.master() else { return false };
        match (told.strip_suffix(":0"), master.rsplit_once(':')) {
            (Some(host), Some((of_master, _))) => host.eq_ignore_ascii_case(of_master),
            _ => told.eq_ignore_ascii_case(master),
        }
    }

    /// Whether it followed `previous` until it became a master itself.
    pub(crate) fn succeeds(&self, previous: &Self) -> bool {
        let id = &previous.info.replication.id;
        id.is_some() && self.info.replication.former_id == *id
    }

    /// Whether it has a link to `master`, directly or through another replica. Addresses are not
    /// compared, because one server may have several.
    pub(crate) fn is_linked_to(&self, master: &Self) -> bool {
        if self.is_master() || !self.is_linked() {
            return false;
        }
        let Info { process, replication, .. } = &master.info;
        match &self.info.replication.id {
            // Before Redis 4.0 there is no replication id, and the run id takes its place.
            Some(id) => replication.id.as_ref().or(process.run_id.as_ref()) == Some(id),
            // Such a replica and its master report only each other's ports.
            None => {
                process.port.is_some()
                    && self.info.replication.master_port == process.port
                    && replication
                        .online_replicas()
                        .any(|it| Some(it.port) == self.info.process.port)
            }
        }
    }

    /// Whether it has keys of clients, but no tick. A full cache evicts the tick like any other
    /// key, and a script may delete it. The age of the data is then unknown, not zero.
    pub(crate) fn has_lost_tick(&self) -> bool {
        self.tick == 0 && self.marks.is_some() && self.keys_of_clients() > 0
    }

    /// The order under its reserved key; 0 if it is unknown.
    pub(crate) fn order(&self) -> u64 {
        self.marks.unwrap_or_default().order
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> ServerFacts {
        Observation::of_info(text).facts()
    }

    #[test]
    fn the_public_facts_have_every_field_the_settings_and_the_findings() {
        let mut seen = Observation::of_info("# Server\r\nrole:master\r\nof_a_fork:a,b\r\n");
        seen.settings.add("save", "");
        seen.dump_format = Some(11);
        seen.findings = [Finding::NoConfig, Finding::NotAdmitted, Finding::CopiesOutdated].into();
        let all = [
            ("codis_findings", "not-admitted,no-config"),
            ("dump_rdb_version", "11"),
            ("of_a_fork", "a,b"),
            ("role", "master"),
            ("save", "\"\""),
        ];
        assert_eq!(seen.facts().info, all.map(|(name, it)| (name.into(), it.into())).into());
    }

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
    fn a_save_counts_after_its_count_was_reset() {
        let never_saves = |saved_s: u64| {
            let info = format!(
                "aof_enabled:0 save:\"\" rdb_saves:0 server_time_usec:1000000000 \
                 uptime_in_seconds:100 rdb_last_save_time:{saved_s}"
            );
            Observation::with_fields(&info).never_saves()
        };
        assert_eq!([900, 990].map(never_saves), [true, false]);
    }

    #[test]
    fn valkeys_own_version_counts() {
        assert_eq!(parse("redis_version:7.2.4\r\nvalkey_version:8.0.1\r\n").version, "8.0.1");
    }

    #[test]
    fn a_link_is_recognized_by_the_replication_id_or_else_by_what_both_servers_report() {
        let seen = Observation::with_fields;
        let new = seen("role:master tcp_port:1 run_id:a master_replid:b");
        let old = seen(
            "role:master tcp_port:1 run_id:a slave0:ip=10.0.0.2,port=2,state=online,offset=1,lag=0",
        );
        let replica = |ids: &str, port: &str| {
            seen(&format!("role:slave tcp_port:{port} master_port:1 master_link_status:up {ids}"))
        };
        for (of, ids, port, linked) in [
            (&new, "master_replid:b", "2", true),
            (&new, "master_replid:a", "2", false),
            (&old, "master_replid:a", "2", true),
            (&old, "master_replid:b", "2", false),
            (&old, "", "2", true),
            (&old, "", "3", false),
            (&new, "", "2", false),
        ] {
            assert_eq!(replica(ids, port).is_linked_to(of), linked, "{ids:?} {port}");
        }
        let down = seen("role:slave tcp_port:2 master_port:1 master_link_status:down");
        assert!(!down.is_linked_to(&old) && !old.is_linked_to(&old));
    }
}
