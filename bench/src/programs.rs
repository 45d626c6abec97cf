use clap::Args;
use codis_testbed::{Cluster, MemberOptions, Process};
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

/// The most resident memory that a process has had, in MB; 0 if it has ended.
#[must_use]
pub fn peak_mb(process: &Process) -> f64 {
    let status =
        std::fs::read_to_string(format!("/proc/{}/status", process.id())).unwrap_or_default();
    let kb = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB"));
    kb.and_then(|kb| kb.trim().parse::<f64>().ok()).unwrap_or(0.0) / 1024.0
}
