//! The setting `compatibility`: the release whose defaults and meanings apply to a product.
//!
//! The [cluster version](crate::version) says what the programs can do, and rises by itself. This
//! says what applications and scripts expect, so only an operator changes it.
//!
//! A behaviour gets a row in [`ROWS`] only if programs for two releases need opposite things. A row
//! is a value that the code reads, and `make compatibility` puts its texts into the manual.

use std::time::Duration;

use codis_problems::{Problem, problem};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;

use crate::version::{V4, V5, V6, VERSION};

/// The name of the setting.
pub const SETTING: &str = "compatibility";

/// Its values, by cluster version from 4 on.
pub const RELEASES: [&str; (VERSION - V4 + 1) as usize] = ["0.4", "0.5", "0.6"];

/// A release, as its cluster version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Compatibility(u32);

/// A behaviour that a release has changed, in words.
#[derive(Debug)]
pub struct Row {
    /// The cluster version of that release.
    since: u32,
    /// What it is about.
    pub subject: &'static str,
    /// What happens before that release.
    pub old: &'static str,
    /// What happens from that release on.
    pub new: &'static str,
}

/// Declares [`ROWS`], and a method of [`Compatibility`] with the value of each row.
macro_rules! rows {
    ($(#[$doc:meta] $name:ident: $type:ty = $before:expr, since $since:ident $after:expr,
        $subject:literal $old:literal $new:literal;)*) => {
        /// All that depends on the setting.
        pub const ROWS: &[Row] =
            &[$(Row { since: $since, subject: $subject, old: $old, new: $new },)*];

        impl Compatibility {
            $(#[$doc]
            #[must_use]
            pub const fn $name(self) -> $type {
                if self.0 < $since { $before } else { $after }
            })*
        }
    };
}

rows! {
    /// Whether the first node of the cluster port answers for the whole product.
    first_node_answers: bool = true, since V5 false,
        "the cluster port of several proxies"
        "the first node lists and counts all keys, each node serves, flushes and announces all, \
         and `FUNCTION LOAD` always replaces"
        "each node lists, counts, flushes and announces only its keys, and sends `MOVED` for \
         others";
    /// The default of a proxy's `backend_ping_timeout`.
    ping_timeout: Duration = Duration::from_secs(1), since V5 Duration::ZERO,
        "a hung server"
        "its requests fail after 1 s, unless `backend_ping_timeout` is set"
        "its requests wait for a failover or for `backend_recv_timeout`, unless \
         `backend_ping_timeout` is set";
    /// Whether a silent server may be busy with any command that Redis does not flag as `fast`.
    any_slow_command_explains_silence: bool = false, since V5 true,
        "commands that can keep a server busy"
        "only scripts, large requests and a few commands such as `KEYS`"
        "all commands that Redis does not flag as `fast`";
    /// The default of the setting `failover_busy_wait`.
    busy_wait: &'static str = "30s", since V5 "10s",
        "the default of `failover_busy_wait`"
        "30 s"
        "10 s";
    /// Whether requests for a slow server wait in the proxy.
    throttles_overload: bool = false, since V5 true,
        "an overloaded server"
        "it gets all requests at once, and `status` does not report it"
        "its requests wait in the proxy, and reads are refused if their client gives up";
    /// Whether replicas outside a group count for `write_acks`.
    counts_outside_replicas: bool = true, since V5 false,
        "replicas outside a group"
        "they confirm writes, so `write_acks` must be one higher for each"
        "they confirm no writes, so `write_acks` must not include them";
    /// Whether `script_keys=refuse` also refuses functions, and scripts that list or flush keys.
    refuses_lists_and_functions: bool = false, since V5 true,
        "functions, and scripts that list or flush keys"
        "`script_keys=refuse` only reports their keys of other servers"
        "`script_keys=refuse` refuses their keys of other servers";
    /// Whether a new rule for a database has its keys with hash tags by default.
    places_whole_databases: bool = false, since V5 true,
        "a new rule of `placement add --db N --tag TAG`"
        "it leaves out keys with a hash tag, as with `--untagged`"
        "it has all keys of the database, as with `--whole`";
    /// Whether the problems that release 0.5 has added for a working product can be warnings.
    warns_of_risks: bool = false, since V5 true,
        "risks of the setup, refused requests, unchecked scripts and unresolved names"
        "they are notes in `status`"
        "they can fail `status --check`";
    /// Whether a certain loss is a warning until an operator acknowledges it.
    warns_of_losses_until_acknowledged: bool = false, since V5 true,
        "lost data"
        "`status --check` fails while an old master has the writes, and for an hour or two \
         after a total loss"
        "`status --check` fails after a certain loss until `loss acknowledge`";
    /// Whether a script needs `--confirm` to expire backups, or to make a server evict keys.
    needs_consent_to_delete: bool = false, since V5 true,
        "a schedule that deletes backups, or a placement rule that evicts keys"
        "without a terminal, it only prints a warning"
        "without a terminal, it needs `--confirm`";
    /// The default of `--give-up-after`; zero for never.
    give_up_after: Duration = Duration::ZERO, since V5 Duration::from_secs(30),
        "an obstacle to `create`, `scale` or `apply`"
        "the command waits, unless it has `--give-up-after`"
        "the command exits with 1 after 30 s, unless it has `--give-up-after`";
    /// Whether plans move and promote replicas to spread groups and masters over machines.
    rearranges_groups: bool = false, since V5 true,
        "servers that stay during `scale` or `apply`"
        "they keep their groups and roles"
        "they may change groups or roles, to spread over the machines";
    /// Whether the `maxmemory` of a group's smallest server decides its share, and limits moves.
    plans_by_maxmemory: bool = false, since V5 true,
        "servers with unequal `maxmemory`"
        "groups get equal shares, and moved keys must fit into the master"
        "groups get shares by their memory, and moved keys must fit into the replicas too";
    /// Whether a zone is refused that is another spelling of a known one.
    refuses_similar_zones: bool = false, since V5 true,
        "a zone that differs from a known one only in letter case"
        "it is accepted"
        "it is refused";
    /// Whether checks that the leader has added to a library can fail a function.
    added_checks_refuse: bool = false, since V6 true,
        "a function library whose checks the leader has added"
        "`script_keys=refuse` only reports its keys of other servers, until it is loaded again"
        "`script_keys=refuse` refuses its keys of other servers";
    /// Whether `script_keys=refuse` refuses code in which it cannot see the keys.
    refuses_unchecked_code: bool = false, since V6 true,
        "a script or function that cannot be checked"
        "`script_keys=refuse` runs it, and `status` warns"
        "`script_keys=refuse` refuses it, or confines it to its database if one server has all of that";
    /// Whether a node of the cluster port ends subscriptions to shard channels that it has lost.
    ends_shard_subscriptions: bool = false, since V6 true,
        "a shard channel whose slot gets another node of the cluster port"
        "its subscriptions last, so a client that subscribes again gets messages twice"
        "those of ioredis, valkey-glide and unnamed clients end, as in Redis Cluster";
    /// Whether the built-in rule for BullMQ keeps all queues in one slot.
    joins_queues_of_bullmq: bool = false, since V6 true,
        "a new rule of `placement add --program bullmq`"
        "each queue has its own slot, so flows over several queues lose jobs"
        "all queues have one slot";
    /// Whether a product with one group does all that prepares for a second one.
    prepares_first_split: bool = false, since V6 true,
        "a product with one group"
        "functions are not watched, and `placement suggest` shows only failed requests"
        "functions get checks, and `placement suggest` shows what a second group would break";
    /// Whether a drained master with keys stays, even if no script is known to have written them.
    keeps_drained_keys: bool = false, since V6 true,
        "a drained master that still has keys"
        "`scale` and `apply` release it, unless scripts are known to use keys of other servers"
        "`scale` and `apply` wait until it is empty";
    /// Whether a certificate near its end can be a warning.
    warns_of_certificates: bool = false, since V6 true,
        "a certificate that expires soon"
        "it is a note in `status`"
        "it fails `status --check`";
    /// Whether a move needs consent to evict keys, and a target that can read them.
    checks_moves_strictly: bool = false, since V6 true,
        "a move whose target has to evict keys unexpectedly, or cannot read them"
        "the target evicts keys; a move of a type that it lacks is accepted, and waits"
        "the move waits for `operation allow-eviction`; one of a type that it lacks is refused";
    /// Whether a replica beyond its `maxmemory` is a warning, and is promoted only with consent.
    guards_small_replicas: bool = false, since V6 true,
        "a replica with more data than its `maxmemory`, if its master has a higher limit"
        "it is a note in `status`, and can be promoted"
        "it fails `status --check`, and its planned promotion is refused, until `risk acknowledge`";
    /// Whether a planned promotion must leave the group as many replicas as its writes need.
    guards_needed_replicas: bool = false, since V6 true,
        "a replica whose release is too new for the replicas that writes need"
        "it can be promoted, and writes fail until these are upgraded"
        "its planned promotion is refused, unless the master is about to stop";
    /// Whether a listing makes its transaction need all groups, in order to run in its place.
    places_listings: bool = false, since V6 true,
        "`KEYS`, `DBSIZE` and `RANDOMKEY` in a transaction, if their database is on several servers"
        "they run after it, and see its later writes"
        "they run in their places, so nothing runs while a group is down";
    /// Whether a clock that is off is a warning, and refuses what would lose keys by it.
    guards_clocks: bool = false, since V6 true,
        "a machine whose clock is off by over 2 s"
        "it is a note in `status`, and its servers can be promoted"
        "it fails `status --check`, a replica that is ahead gets no planned promotion, and a master \
         no import or restore";
    /// Whether a site without writes appears as a replica, and closes all sessions then.
    shows_role_of_site: bool = false, since V6 true,
        "a standby, or a primary that was replaced"
        "it appears as a master, also on the Sentinel port and in ZooKeeper or etcd"
        "it appears as a replica, is not offered as a master, and closes all sessions when it is \
         replaced";
    /// Whether a standby has the settings of its primary that applications notice.
    standby_takes_settings: bool = false, since V6 true,
        "`write_acks`, `script_keys`, and notifications of keys and maintenance, at a standby"
        "they are its own, and `status` names differences"
        "they follow the primary, and cannot be changed at the standby";
    /// Whether a standby's lack of servers is a warning, and its last copy is protected.
    guards_copies_of_standby: bool = false, since V6 true,
        "a group of a standby with too few servers"
        "too few for `write_acks` are a note in `status`, and `group del` removes its last copy"
        "too few for `write_acks` fail `status --check`, and removing its last copy needs `--force` \
         while the link is down";
    /// Whether the Helm chart refuses downtime, prunes, and waits for the product.
    is_chart_strict: bool = false, since V5 true,
        "the Helm chart"
        "it restarts servers without replicas, keeps removed settings, and waits only for pods"
        "such a restart needs `server.allowDowntime`, removed settings are reset, removed \
         replicas are emptied, and `--wait` includes slots";
}

/// That of a new product.
impl Default for Compatibility {
    fn default() -> Self {
        Self(VERSION)
    }
}

impl Compatibility {
    /// That of a product which was created under this cluster version. No row is older than 0.4.
    #[must_use]
    pub fn of_version(version: u32) -> Self {
        Self(version.clamp(V4, VERSION))
    }

    /// That of a product.
    #[must_use]
    pub fn of(data: &pb::State) -> Self {
        Self::named(data.settings.get(SETTING).map_or("", String::as_str), data.version)
    }

    /// The same as a proxy learns it, from members of any release.
    #[must_use]
    pub fn of_topology(topology: &pb::Topology) -> Self {
        let rules = topology.rules.unwrap_or_default();
        match rules.compatibility {
            // Only a topology with groups has rules.
            _ if topology.groups.is_empty() => Self::default(),
            0 if rules.checks_functions => Self(V5),
            version => Self::of_version(version),
        }
    }

    /// The same as an operator learns it, from members of any release.
    #[must_use]
    pub fn of_status(status: &api::Status) -> Self {
        let upgrade = status.upgrade.as_ref();
        upgrade.map_or(Self(V4), |found| Self::named(&found.compatibility, found.cluster_version))
    }

    /// The release with this name, or else that of a cluster version.
    #[must_use]
    pub fn named(release: &str, version: u32) -> Self {
        let found = (V4..).zip(RELEASES).find(|(_, name)| *name == release);
        Self::of_version(found.map_or(version, |(version, _)| version))
    }

    /// The cluster version of its release.
    #[must_use]
    pub fn version(self) -> u32 {
        self.0
    }

    /// The name of its release, such as `0.4`.
    #[must_use]
    pub fn release(self) -> &'static str {
        RELEASES[(self.0 - V4) as usize]
    }

    /// The plan for a change of the setting: a note for each row that differs.
    pub fn changes_to(self, wanted: Self) -> impl Iterator<Item = Problem> {
        ROWS.iter().filter_map(move |row| {
            let text = |release: Self| if release.0 < row.since { row.old } else { row.new };
            let (old, new) = (text(self), text(wanted));
            (old != new).then(|| problem!(BehaviourChanges { subject: row.subject, old, new }))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_has_the_rows_between_two_releases_in_its_direction() {
        let plan = |from, to| Vec::from_iter(Compatibility(from).changes_to(Compatibility(to)));
        assert_eq!(plan(V4, VERSION).len(), ROWS.len());
        assert_eq!(plan(V4, V5)[0].arguments["new"], ROWS[0].new);
        assert_eq!(plan(V5, V4)[0].arguments["new"], ROWS[0].old);
        assert_eq!(plan(V5, V6).len(), ROWS.len() - plan(V4, V5).len());
        assert_eq!(plan(V4, V4), []);
    }

    #[test]
    fn the_page_of_compatibility_has_every_row() {
        const HEADING: &str = "\n## What changes with ";
        let path =
            concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/release-compatibility.md");
        let page = std::fs::read_to_string(path).expect("the page exists");
        let mut wanted = page.split(HEADING).next().unwrap_or_default().to_owned();
        let mut sorted = Vec::from_iter(ROWS);
        sorted.sort_by_key(|row| row.since);
        for rows in sorted.chunk_by(|one, other| one.since == other.since) {
            let release = Compatibility(rows[0].since).release();
            wanted += &format!("{HEADING}{release}\n\n| Subject | Before | From {release} on |\n");
            wanted += "|---|---|---|\n";
            for Row { subject, old, new, .. } in rows {
                wanted += &format!("| {subject} | {old} | {new} |\n");
            }
        }
        if std::env::var_os("CODIS_WRITE_COMPATIBILITY").is_some() {
            return std::fs::write(path, wanted).expect("the page can be written");
        }
        assert_eq!(page, wanted, "run `make compatibility`");
    }
}
