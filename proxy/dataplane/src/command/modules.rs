//! Corrections for module commands whose keys are not described correctly by servers.
//!
//! A module tells the server where a command's keys are. Some modules declare fewer keys than the
//! command uses, or declare the name of an index as a key. This is harmless with a single server. A
//! proxy that relied on it would return wrong results without an error. So the rules here override
//! the servers' descriptions. They are valid for RedisJSON 2.8, RedisBloom 2.8, RedisTimeSeries
//! 1.12 and RediSearch 2.10 (as in Redis Stack 7.4 and Redis 8), for FalkorDB 4, and for the
//! commands with the same names in valkey-json, valkey-bloom and valkey-search.

use super::{Begin, Find, KeyFlags, KeySpec};

/// How to treat a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule {
    /// Its keys are found by these specs.
    Keys(&'static [KeySpec]),
    /// The server's description is correct.
    AsDeclared,
    /// It uses all data of one server, so its result is correct only if there is one group.
    OneGroup,
    /// It is of no use to clients of a proxy.
    Refused(&'static str),
}

/// The error for a command with [`Rule::OneGroup`] if there are several groups.
pub(super) const NEEDS_ONE_GROUP: &str =
    "it sees only the data of one server, and the keys are on the servers of several groups";

const ADMINISTERS: &str = "it administers one server: connect to that server";

/// The flags for keys whose use is not described. They allow any use.
pub(super) const ANY_USE: KeyFlags =
    KeyFlags::of(&[KeyFlags::RW, KeyFlags::ACCESS, KeyFlags::UPDATE]);

/// Keys from argument `first` to `last`. A negative `last` counts from the end.
const fn keys(first: u8, last: i8) -> KeySpec {
    let last = if last > 0 { last - first as i8 } else { last };
    let find = Find::Range { last, step: 1, limit: 0 };
    KeySpec { begin: Begin::Index(first), find, flags: ANY_USE }
}

/// Argument `at` has the number of keys, which follow it.
const fn counted(at: u8) -> KeySpec {
    let find = Find::Numkeys { at: 0, first: 1, step: 1 };
    KeySpec { begin: Begin::Index(at), find, flags: ANY_USE }
}

/// `destination numkeys source ...`
static MERGE: [KeySpec; 2] = [keys(1, 1), counted(2)];
/// `source destination ...`
static PAIR: [KeySpec; 1] = [keys(1, 2)];
/// `key ... path`
static ALL_BUT_LAST: [KeySpec; 1] = [keys(1, -2)];

/// The first matching entry applies. A `*` at the end matches any rest of the name.
static COMMANDS: &[(&str, Rule)] = &[
    ("json.mget", Rule::Keys(&ALL_BUT_LAST)),
    ("tdigest.merge", Rule::Keys(&MERGE)),
    ("cms.merge", Rule::Keys(&MERGE)),
    ("ts.createrule", Rule::Keys(&PAIR)),
    ("ts.deleterule", Rule::Keys(&PAIR)),
    // These find their series by labels.
    ("ts.mget", Rule::OneGroup),
    ("ts.mrange", Rule::OneGroup),
    ("ts.mrevrange", Rule::OneGroup),
    ("ts.queryindex", Rule::OneGroup),
    // Used between the servers of a Redis Cluster.
    ("timeseries.*", Rule::Refused(ADMINISTERS)),
    // A dictionary of suggestions is a key. All other commands use an index, which covers only the
    // keys of its own server.
    ("ft.sug*", Rule::AsDeclared),
    ("ft.config", Rule::Refused(ADMINISTERS)),
    ("ft.debug", Rule::Refused(ADMINISTERS)),
    ("_ft.*", Rule::Refused(ADMINISTERS)),
    ("ft.*", Rule::OneGroup),
    ("graph.list", Rule::OneGroup),
];

/// The rule for the command with this name, which is in lower case.
pub(super) fn rule(name: &[u8]) -> Rule {
    let fits = |known: &str| match known.strip_suffix('*') {
        Some(start) => name.starts_with(start.as_bytes()),
        None => name == known.as_bytes(),
    };
    COMMANDS.iter().find(|(known, _)| fits(known)).map_or(Rule::AsDeclared, |(_, rule)| *rule)
}
