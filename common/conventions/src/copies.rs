//! Copies of the leader's marks that a server cannot evict or flush, and that scripts cannot touch.
//!
//! A copy is an ACL user that is disabled and has no rights. Its name is all that matters:
//! `name:number:run:seal`. Of several users with one `name`, the highest number counts. A writer
//! adds the new user, and then deletes only lower ones that it has read. So a former leader cannot
//! lower a number.
//!
//! A copy counts only in the run of the server that it names. `CONFIG REWRITE` and `ACL SAVE` write
//! users to files, from which a later run, or another server, may load them.
//!
//! The seal is not checked, because no client can make a user. So a copy counts for programs with
//! another password too, while that is being changed.

use crate::fence::{Fence, seal};
use crate::reserved::FENCE_KEY;

/// The name of the copy that admits a run of a master. Its number is the master's group.
pub const ADMITTED: &str = "__codis_admitted__";

/// A copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MarkCopy<'a> {
    /// The reserved key that it is a copy of, or another name with the same prefix.
    pub name: &'a str,
    /// Its value.
    pub number: u64,
    /// The run id of the process that it was written to.
    pub run: &'a str,
}

impl<'a> MarkCopy<'a> {
    /// Parses the name of a user. `None` if it is no copy.
    #[must_use]
    pub fn parse(user: &'a str) -> Option<Self> {
        let (name, value) = user.rsplit_once(':')?.0.split_once(':')?;
        let (number, run) = value.split_once(':')?;
        Some(Self { name, number: number.parse().ok()?, run })
    }

    /// The name of its user.
    #[must_use]
    pub fn user(&self, secret: &str) -> String {
        let sealed = format!("{}:{}:{}", self.name, self.number, self.run);
        format!("{sealed}:{}", seal(&sealed, "", "", secret))
    }
}

/// What the copies on a server say about its fence.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FenceCopy {
    /// The fence's epoch; 0 if there is no copy.
    pub epoch: u64,
    /// The group for which the run is admitted, if it is.
    pub admitted: Option<u32>,
}

impl FenceCopy {
    /// Reads it from the users of a server in the run `run`. If that is unknown, and so empty, the
    /// copies of all runs count. They can only keep a proxy out, until the leader removes them.
    pub fn of<'a>(users: impl Iterator<Item = &'a str>, run: &str) -> Self {
        let copies = users.filter_map(MarkCopy::parse);
        let mut found = Self::default();
        for copy in copies.filter(|copy| run.is_empty() || copy.run == run) {
            match copy.name {
                FENCE_KEY => found.epoch = found.epoch.max(copy.number),
                ADMITTED => found.admitted = u32::try_from(copy.number).ok(),
                _ => {}
            }
        }
        found
    }

    /// The fence of a server in the run `run`, whose reserved key holds `key`.
    ///
    /// If the key names another run, the server has loaded other data since it was admitted. The
    /// copy then no longer admits it.
    #[must_use]
    pub fn with_key<'a>(self, key: Option<Fence<'a>>, run: &'a str) -> Fence<'a> {
        let key = key.unwrap_or(Fence { epoch: 0, run: "", group: 0 });
        let epoch = key.epoch.max(self.epoch);
        match self.admitted {
            Some(group) if key.run.is_empty() => Fence { epoch, run, group },
            _ => Fence { epoch, ..key },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(name: &str, number: u64, run: &str) -> String {
        MarkCopy { name, number, run }.user("secret")
    }

    #[test]
    fn a_copy_has_the_seal_of_earlier_releases_and_counts_under_any_password() {
        let named = user(FENCE_KEY, 7, "a1");
        assert_eq!(named, "__codis_fence__:7:a1:5c7d507aecaa078cf46ebe7cb8bae57e7b312a7c");
        let copy = MarkCopy { name: FENCE_KEY, number: 7, run: "a1" };
        assert_eq!(MarkCopy::parse(&named), Some(copy));
        assert_eq!(MarkCopy::parse(&copy.user("other")), Some(copy));
        for other in ["codis:app:1f", "default", ""] {
            assert_eq!(MarkCopy::parse(other), None, "{other}");
        }
    }

    #[test]
    fn the_highest_copy_of_the_present_run_counts() {
        let users = [(FENCE_KEY, 10, "a"), (FENCE_KEY, 9, "a"), (FENCE_KEY, 30, "b")];
        let users = users.into_iter().chain([(ADMITTED, 2, "b")]);
        let users: Vec<String> = users.map(|(name, number, run)| user(name, number, run)).collect();
        let of = |run| FenceCopy::of(users.iter().map(String::as_str), run);
        assert_eq!(of("a"), FenceCopy { epoch: 10, admitted: None });
        assert_eq!(of("b"), FenceCopy { epoch: 30, admitted: Some(2) });
        assert_eq!(of("c"), FenceCopy::default());
    }

    #[test]
    fn a_copy_fills_in_what_the_key_lacks() {
        let fence = |epoch, run, group| Fence { epoch, run, group };
        let copy = FenceCopy { epoch: 5, admitted: Some(2) };
        for (key, wanted) in [
            (None, fence(5, "a", 2)),
            (Some(fence(7, "", 0)), fence(7, "a", 2)),
            (Some(fence(3, "b", 1)), fence(5, "b", 1)),
        ] {
            assert_eq!(copy.with_key(key, "a"), wanted);
        }
    }
}
