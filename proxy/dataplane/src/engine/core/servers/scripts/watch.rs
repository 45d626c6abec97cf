//! Finds the scripts that a second group would break, while one group has all slots.
//!
//! Some calls get checks that treat all other slots as foreign, and that only report. The plan that
//! first spreads the slots shows what they have found.

use super::ScriptCall;
use crate::engine::core::Core;
use crate::engine::core::routing::forward::FIRST_ARGUMENT;

/// How many calls of a script with the same kind of first key are watched per second.
const CALLS_MAX: u8 = 32;

/// How many counters there are for that. Each second, they are shared in another way.
const COUNTERS: usize = 64;

/// How many bytes of a first key decide its kind.
const KIND_BYTES_MAX: usize = 32;

/// The calls that were watched in this second.
#[derive(Debug, Default)]
pub(super) struct Watch {
    second: u32,
    calls: Vec<u8>,
}

impl Core {
    /// Whether scripts are watched now.
    pub(crate) fn watches_scripts(&self) -> bool {
        self.routes.has_one_owner && self.settings.follows_group
    }

    /// Whether this call is one of those that are watched. `script` is a digest or a name.
    pub(super) fn watches(&mut self, call: ScriptCall<'_>, script: &[u8]) -> bool {
        if !self.watches_scripts() {
            return false;
        }
        let (now, watch) = (self.now_s(), &mut self.scripts.watch);
        if std::mem::replace(&mut watch.second, now) != now || watch.calls.is_empty() {
            watch.calls = vec![0; COUNTERS];
        }
        let request = call.request;
        let key = if request.len() > FIRST_ARGUMENT { request.arg(FIRST_ARGUMENT) } else { b"" };
        let mut fields = key[..key.len().min(KIND_BYTES_MAX)]
            .split(|byte| *byte == b':' || byte.is_ascii_digit());
        let hasher = ahash::RandomState::with_seeds(now.into(), 1, 2, 3);
        let hash = hasher.hash_one((script, call.database, fields.next()));
        let calls = &mut watch.calls[hash as usize % COUNTERS];
        *calls = calls.saturating_add(1);
        *calls <= CALLS_MAX
    }
}
