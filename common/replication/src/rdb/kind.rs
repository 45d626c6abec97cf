//! The types of values and the versions of RDB.
//!
//! A new type needs one row in `Kind::facts`. Its keys are then moved and imported whole, between
//! servers that know the type. `crate::value` reads the elements of some types, and
//! `crate::rewrite` converts some for older servers; both leave all others alone.

use super::walk::Step::{self, Bytes, Each, EachBehind, Element, Module, Number, Score, Text};

/// The variant of the format. Redis and Valkey differ after type 21.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Flavour {
    /// `REDIS0006` to `REDIS0017`: Redis, and Valkey up to 8.1.
    Redis,
    /// `VALKEY080` and newer: Valkey from 9.0 on.
    Valkey,
}

/// The type of a value in an RDB file or in a payload of `DUMP`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Kind {
    /// The byte before the value (`RDB_TYPE_*`).
    pub code: u8,
    /// The variant that the type belongs to.
    pub flavour: Flavour,
}

/// Redis's name for a module's type: nine letters, encoded in 54 bits of a number
/// (`moduleTypeNameByID`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ModuleName([u8; 9]);

impl ModuleName {
    pub(crate) fn from_id(id: u64) -> Self {
        const LETTERS: &[u8; 64] =
            b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
        // The ten other bits are the version of the type's encoding.
        Self(std::array::from_fn(|i| LETTERS[(id >> (10 + 6 * (8 - i)) & 63) as usize]))
    }
}

impl std::fmt::Display for ModuleName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0.escape_ascii())
    }
}

/// The id of a stream entry, as 16 bytes.
const ID: Step = Bytes(16);
/// A time in milliseconds.
const TIME: Step = Bytes(8);

/// The parts of streams since 5.0: entries in listpacks, their number, and the last id.
macro_rules! stream {
    (
        [$($stream:expr),*], [$($group:expr),*], [$($consumer:expr),*],
        [$($behind_consumers:expr),*], [$($end:expr),*]
    ) => {
        &[
            Each(&[Text, Text]),
            Number,
            Number,
            Number,
            $($stream,)*
            Each(&[
                Text,
                Number,
                Number,
                $($group,)*
                Each(&[ID, TIME, Number]),
                Each(&[Text, TIME, $($consumer,)* Each(&[ID])]),
                $($behind_consumers,)*
            ]),
            $($end,)*
        ]
    };
}

const STREAM_1: &[Step] = stream!([], [], [], [], []);
/// Adds the first id, the highest deleted id, the number of entries ever added, and how many of
/// those a group has read.
const STREAM_2: &[Step] = stream!([Number, Number, Number, Number, Number], [Number], [], [], []);
/// Adds the time when a consumer last received an entry.
const STREAM_3: &[Step] =
    stream!([Number, Number, Number, Number, Number], [Number], [TIME], [], []);
/// Adds the ids by which XADD detects duplicates, for each producer.
const STREAM_4: &[Step] = stream!(
    [Number, Number, Number, Number, Number],
    [Number],
    [TIME],
    [],
    [Number, Number, Each(&[Text, Each(&[Text, Number, Number])]), Number, Number]
);
/// Adds the entries that were returned with XNACK.
const STREAM_5: &[Step] = stream!(
    [Number, Number, Number, Number, Number],
    [Number],
    [TIME],
    [Each(&[ID])],
    [Number, Number, Each(&[Text, Each(&[Text, Number, Number])]), Number, Number]
);

/// The lowest version of Valkey's own. No server confuses its types with those of Redis.
pub const VALKEY_VERSION_MIN: u16 = 80;

/// The last version that Valkey shares with Redis.
pub const SHARED_VERSION_MAX: u16 = 11;

/// Whether a server that writes the version `own` reads `other`.
#[must_use]
pub fn reads(own: u16, other: u16) -> bool {
    let is_only_of_redis = other > SHARED_VERSION_MAX && other < VALKEY_VERSION_MIN;
    other <= own && !(own >= VALKEY_VERSION_MIN && is_only_of_redis)
}

/// The first two numbers of a server's version: major and minor.
pub type Release = (u32, u32);

/// A line of servers with its own release numbers.
#[derive(Debug, PartialEq, Eq)]
pub struct Vendor {
    /// Its name in messages.
    pub name: &'static str,
    /// The field of INFO that has its release.
    pub release_field: &'static str,
    /// The first release that writes each version: `RDB_VERSION` in its `src/rdb.h`. A newer
    /// release needs no row, because it shows its version in what DUMP returns.
    pub versions: &'static [(Release, u16)],
    /// The newest release whose values can be rebuilt exactly from their elements. Before you raise
    /// it, check what that release's `rdbSaveObject` writes.
    pub newest_checked: Release,
}

impl Vendor {
    /// Forks also report a release of Redis, for old clients. So Redis comes last.
    pub const ALL: [&Self; 2] = [&Self::VALKEY, &Self::REDIS];

    /// Valkey started as Redis 7.2. It does not read the versions between its two.
    pub const VALKEY: Self = Self {
        name: "Valkey",
        release_field: "valkey_version",
        versions: &[((7, 2), SHARED_VERSION_MAX), ((9, 0), VALKEY_VERSION_MIN)],
        newest_checked: (9, 1),
    };

    const REDIS: Self = Self {
        name: "Redis",
        release_field: "redis_version",
        versions: &[
            ((2, 6), 6),
            ((3, 2), 7),
            ((4, 0), 8),
            ((5, 0), 9),
            ((7, 0), 10),
            ((7, 2), 11),
            ((7, 4), 12),
            ((8, 6), 13),
        ],
        newest_checked: (8, 8),
    };
}

/// What is known about a type.
struct Facts {
    name: &'static str,
    version: u16,
    /// Empty if the value cannot be read by steps.
    steps: &'static [Step],
    has_field_times: bool,
}

impl Kind {
    /// The table of types: the name, the version of RDB that introduced it, and its structure.
    fn facts(self) -> Facts {
        use Flavour::{Redis, Valkey};
        let plain = |name, version, steps| Facts { name, version, steps, has_field_times: false };
        let expiring = |name, version, steps| Facts { name, version, steps, has_field_times: true };
        match (self.code, self.flavour) {
            // `RESTORE` exists since Redis 2.6, so no version below 6 is needed.
            (0, _) => plain("string", 6, &[Text]),
            (1, _) => plain("list", 6, &[Each(&[Text])]),
            (2, _) => plain("set", 6, &[Each(&[Text])]),
            (3, _) => plain("zset", 6, &[Each(&[Text, Score])]),
            (4, _) => plain("hash", 6, &[Each(&[Text, Text])]),
            (5, _) => plain("zset", 8, &[Each(&[Text, Bytes(8)])]),
            (6, _) => plain("module", 6, &[]),
            (7, _) => plain("module", 8, &[Number, Module]),
            // A zipmap, a ziplist, an intset or a listpack is one string.
            (9 | 13, _) => plain("hash", 6, &[Text]),
            (10, _) => plain("list", 6, &[Text]),
            (11, _) => plain("set", 6, &[Text]),
            (12, _) => plain("zset", 6, &[Text]),
            (14, _) => plain("list", 7, &[Each(&[Text])]),
            (15, _) => plain("stream", 9, STREAM_1),
            (16, _) => plain("hash", 10, &[Text]),
            (17, _) => plain("zset", 10, &[Text]),
            (18, _) => plain("list", 10, &[Each(&[Number, Text])]),
            (19, _) => plain("stream", 10, STREAM_2),
            (20, _) => plain("set", 11, &[Text]),
            (21, _) => plain("stream", 11, STREAM_3),
            (22, Redis) => expiring("hash", 12, &[Each(&[Number, Text, Text])]),
            (23, Redis) => expiring("hash", 12, &[Text]),
            (24, Redis) => expiring("hash", 12, &[TIME, Each(&[Number, Text, Text])]),
            (25, Redis) => expiring("hash", 12, &[TIME, Text]),
            (26, Redis) => plain("stream", 13, STREAM_4),
            (27, Redis) => plain("stream", 14, STREAM_5),
            (28, Redis) => {
                plain("array", 14, &[EachBehind { first: &[Each(&[Number])], each: &[Element] }])
            }
            _ if self.has_template() => plain("hash", 15, &[]),
            (33, Redis) => plain("bitmap", 17, &[Number, Text]),
            (34, Redis) => expiring("set", 17, &[TIME, Text]),
            (35, Redis) => expiring("set", 17, &[TIME, Each(&[Number, Text])]),
            (36, Redis) => plain("rate limiter", 17, &[Number]),
            (_, Redis) => plain("unknown", 17, &[]),
            (22, Valkey) => expiring("hash", 80, &[Each(&[Text, Text, TIME])]),
            (23, Valkey) => plain("path hash", 81, &[Each(&[Text, Each(&[Text, Text])])]),
            (_, Valkey) => plain("unknown", 81, &[]),
        }
    }

    /// The structure of the value; `None` for an unknown type.
    pub(super) fn steps(self) -> Option<&'static [Step]> {
        Some(self.facts().steps).filter(|steps| !steps.is_empty())
    }

    /// Whether it is a hash whose field names stand in a template.
    pub(super) fn has_template(self) -> bool {
        matches!((self.code, self.flavour), (29..=32, Flavour::Redis))
    }

    /// Whether this release knows the type.
    #[must_use]
    pub fn is_known(self) -> bool {
        self.steps().is_some() || self.has_template()
    }

    /// Whether elements of the value have a time to live of their own.
    #[must_use]
    pub fn has_field_times(self) -> bool {
        self.facts().has_field_times
    }

    /// The version of RDB that introduced the type. Payloads for `RESTORE` contain it, because a
    /// server refuses any version above its own, whatever the value is.
    #[must_use]
    pub fn payload_version(self) -> u16 {
        self.facts().version
    }

    /// The name of the type, as `TYPE` returns it for the common ones.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.facts().name
    }
}
