//! What every key's value was at every time, and what each client has seen of it.

use std::collections::BTreeMap;

/// A value, from `at_us` until the next version. `None` if there was no key.
#[derive(Debug, Clone, Copy)]
struct Version {
    at_us: u64,
    value: Option<u64>,
}

/// All versions of all keys. Values are unique.
#[derive(Debug, Default)]
pub(crate) struct History {
    versions: BTreeMap<String, Vec<Version>>,
    /// By client and key: the newest version that the client has seen.
    seen: BTreeMap<(usize, String), usize>,
}

impl History {
    pub(crate) fn add(&mut self, key: &str, at_us: u64, value: Option<u64>) {
        let first = || vec![Version { at_us: 0, value: None }];
        self.versions.entry(key.into()).or_insert_with(first).push(Version { at_us, value });
    }

    /// Records that a client's write was acknowledged.
    pub(crate) fn wrote(&mut self, client: usize, key: &str, value: u64) {
        let is_it = |version: &Version| version.value == Some(value);
        let place = self.versions.get(key).and_then(|all| all.iter().position(is_it));
        if let Some(place) = place {
            let seen = self.seen.entry((client, key.into())).or_default();
            *seen = place.max(*seen);
        }
    }

    /// Checks a value that a client has read. All versions that were replaced before `since_us` are
    /// too old.
    pub(crate) fn check(
        &mut self,
        client: usize,
        key: &str,
        value: Option<u64>,
        since_us: u64,
    ) -> Result<(), String> {
        let first = [Version { at_us: 0, value: None }];
        let all = self.versions.get(key).map_or(&first[..], Vec::as_slice);
        // Values are unique, but there may have been no key several times.
        let is_it = |place: &usize| all[*place].value == value;
        let Some(newest) = (0..all.len()).rfind(is_it) else {
            return Err(format!("client {client} read {value:?} from {key}, which never had it"));
        };
        let seen = self.seen.entry((client, key.into())).or_default();
        let Some(place) = (*seen..all.len()).find(is_it) else {
            let (old, new) = (all[newest], all[*seen]);
            return Err(format!("client {client} read {old:?} from {key} after {new:?}"));
        };
        *seen = place;
        match all.get(newest + 1) {
            Some(next) if next.at_us < since_us => Err(format!(
                "client {client} read {value:?} from {key}, which was replaced {} us too early",
                since_us - next.at_us
            )),
            _ => Ok(()),
        }
    }
}
