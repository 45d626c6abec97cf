//! What the observer finds out about a server's setup, besides its INFO and its settings.

use std::collections::BTreeSet;

use codis_proto::admin::v1::ServerFacts;

/// The field of `ServerFacts.info` with the words of a server's findings, separated by commas.
pub const FINDINGS: &str = "codis_findings";

/// The findings that hold for a server.
pub(crate) type Findings = BTreeSet<Finding>;

/// See the module documentation. Operators see those in [`WORDS`]. The others call for a repair,
/// or are [risks](crate::risks).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Finding {
    /// It is a master in a run that no leader has admitted.
    NotAdmitted,
    /// It keeps no ACL users, and so no copies of its marks.
    NoUsers,
    /// It answers MISCONF because of its disk.
    RefusesWrites,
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
    /// Its file has the user for replicas, and the leader cannot change that.
    UserStaysSaved,
    /// It is told to follow an address that the leader corrects by itself.
    Misdirected,

    /// Replicas outside its group follow a server of the group.
    OutsideReplicas,
    /// It cannot be told from one of those in its master's list.
    Indistinct,
    /// Its master lists it under another address than its own.
    Translated,
    /// It is a master with a file, and CONFIG RESETSTAT has erased the count of its saves.
    SavesForgotten,
    /// It is a master with keys that the moves of release 0.1 have left.
    OldMoveKeys,
    /// It is a replica without a link, and refuses to show its marks.
    RefusesStaleReads,
    /// The copies of its marks differ from their keys, or are sealed with a former password.
    CopiesOutdated,
    /// It is a replica, and no leader has recorded whether it was started as one.
    StartUnknown,
    /// A leader has turned `rdb-del-sync-files` on.
    SyncFilesReplaced,
    /// A promotion has stopped its replication stream.
    StreamStopped,
    /// It serves anybody, although its `requirepass` could safely be put in force.
    PasswordUnused,
    /// It follows, or would follow, as the user that the leader gives to replicas.
    LeadersLogin,
    /// It is a master whose file may have the user for replicas.
    UserSaved,
    /// It is told to follow a host name whose lookups fail.
    MasterUnresolved,
}

const WORDS: [(Finding, &str); 10] = [
    (Finding::StartedAsReplica, "started-as-replica"),
    (Finding::NoFile, "no-file"),
    (Finding::NotAdmitted, "not-admitted"),
    (Finding::NoUsers, "no-users"),
    (Finding::NoConfig, "no-config"),
    (Finding::PasswordOverridden, "password-overridden"),
    (Finding::FileOutdated, "file-outdated"),
    (Finding::FileRewritten, "file-rewritten"),
    (Finding::Misdirected, "misdirected"),
    (Finding::UserStaysSaved, "user-saved"),
];

impl Finding {
    /// The value of [`FINDINGS`]; `None` if there is nothing to show.
    pub(super) fn words(findings: &Findings) -> Option<String> {
        let shown = WORDS.iter().filter(|(finding, _)| findings.contains(finding));
        Some(Vec::from_iter(shown.map(|(_, word)| *word)).join(",")).filter(|it| !it.is_empty())
    }

    /// The findings in the facts that a leader has published.
    pub(super) fn all_in(facts: &ServerFacts) -> Findings {
        let words = facts.info.get(FINDINGS).into_iter().flat_map(|words| words.split(','));
        words.filter_map(|word| Some(WORDS.iter().find(|(_, it)| *it == word)?.0)).collect()
    }
}
