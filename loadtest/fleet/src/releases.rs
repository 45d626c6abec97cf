//! The releases of Redis and Valkey, and where they are installed.

use codis_testbed::installed_release;
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Release {
    Redis62,
    Redis70,
    Redis88,
    Valkey91,
}

impl Release {
    pub(crate) const ALL: [Self; 4] = [Self::Redis62, Self::Redis70, Self::Redis88, Self::Valkey91];

    /// Whether it loads the snapshots and the results of DUMP that `writer` makes.
    pub(crate) fn reads(self, writer: Self) -> bool {
        self == writer || (writer < self && writer <= Self::Redis70)
    }
}

/// The name that `scripts/servers.sh` uses.
impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Redis62 => "redis-6.2",
            Self::Redis70 => "redis-7.0",
            Self::Redis88 => "redis-8.8",
            Self::Valkey91 => "valkey-9.1",
        })
    }
}

/// The program of each installed release.
#[derive(Debug, Clone)]
pub(crate) struct Installed(BTreeMap<Release, PathBuf>);

impl Installed {
    /// Finds those of `scripts/servers.sh`, or else in `PATH`.
    pub(crate) fn find() -> Self {
        let find = |release: Release| Some((release, installed_release(&release.to_string())?));
        Self(Release::ALL.into_iter().filter_map(find).collect())
    }

    pub(crate) fn releases(&self) -> Vec<Release> {
        self.0.keys().copied().collect()
    }

    pub(crate) fn missing(&self) -> Vec<Release> {
        Release::ALL.into_iter().filter(|release| !self.0.contains_key(release)).collect()
    }

    pub(crate) fn program(&self, release: Release) -> &Path {
        &self.0[&release]
    }
}
