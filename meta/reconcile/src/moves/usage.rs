//! How recently or how often a key was used. A server that evicts keys chooses them by that.

use codis_replication::Key;

use super::memory::Ranks;
use codis_client::{Request, Value, request};

/// Restores a key over itself, because only RESTORE can set its usage. The value stays the same, so
/// replicas need not receive it. A server that is out of memory refuses, and changes nothing.
const SET: &str = "\
if redis.replicate_commands then redis.replicate_commands() end
local value = redis.call('DUMP', KEYS[1])
if not value then return end
redis.set_repl(redis.REPL_NONE)
redis.pcall('RESTORE', KEYS[1], 0, value, 'REPLACE', ARGV[1], ARGV[2])";

/// See the module documentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Usage {
    IdleSeconds(u64),
    Frequency(u64),
}

impl Usage {
    /// Asks a server for the usage of a key. This must come before the key is read, which counts as
    /// a use before Redis 7.2.
    pub(super) fn question(ranks: Ranks, key: &[u8]) -> Request {
        let what = if ranks == Ranks::ByFrequency { "FREQ" } else { "IDLETIME" };
        vec![b"OBJECT".to_vec(), what.into(), key.to_vec()]
    }

    /// `None` if the server does not tell.
    pub(super) fn read(ranks: Ranks, answer: &Value) -> Option<Self> {
        let number = u64::try_from(answer.integer()?).ok()?;
        Some(match ranks {
            Ranks::ByFrequency => Self::Frequency(number),
            Ranks::Not | Ranks::ByIdleTime => Self::IdleSeconds(number),
        })
    }

    /// The usage of a key in a snapshot that is `age_s` old.
    pub(super) fn in_snapshot(key: &Key<'_>, age_s: u64) -> Option<Self> {
        let idle = key.idle_s.map(|idle_s| Self::IdleSeconds(idle_s.saturating_add(age_s)));
        key.frequency.map(|number| Self::Frequency(number.into())).or(idle)
    }

    /// The arguments for RESTORE. A server ignores the kind that its policy does not record.
    pub(super) fn option(self) -> Request {
        let (name, number) = self.parts();
        request(&[name, &number.to_string()])
    }

    /// The same, without an allocation.
    pub(super) fn parts(self) -> (&'static str, u64) {
        match self {
            Self::IdleSeconds(seconds) => ("IDLETIME", seconds),
            Self::Frequency(number) => ("FREQ", number),
        }
    }

    /// Gives the usage to a key without a time to live. It blocks the server like a whole copy.
    pub(super) fn set(self, key: &[u8]) -> Request {
        [request(&["EVAL", SET, "1"]), vec![key.to_vec()], self.option()].concat()
    }

    /// Whether a request is from [`Self::set`]. It creates no key, and must not be in a
    /// transaction: Redis 6.2 would replicate only the EXEC, which replicas count as an error.
    pub(super) fn is_set_by(write: &Request) -> bool {
        write[0] == b"EVAL" && write[1] == SET.as_bytes()
    }
}
