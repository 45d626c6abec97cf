use clap::Args;
use codis_testbed::{Cluster, MemberOptions};
use std::path::PathBuf;

/// The programs of the measured cluster, as command line options.
#[derive(Debug, Args)]
pub struct Programs {
    /// Path of codis-meta
    #[arg(long, default_value = "target/release/codis-meta")]
    pub meta: PathBuf,
    /// Path of codis-proxy
    #[arg(long, default_value = "target/release/codis-proxy")]
    pub proxy: PathBuf,
    /// Path of codis-admin
    #[arg(long, default_value = "target/release/codis-admin")]
    pub admin: PathBuf,
}

impl Programs {
    /// Starts a metadata group with this number of members.
    #[must_use]
    pub fn cluster(&self, members: usize) -> Cluster {
        Cluster::start(MemberOptions::founders(&self.meta, members), &self.admin, "")
    }
}
