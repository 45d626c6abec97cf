//! The flags of Codis's proxy that have no effect here.

use codis_service::config::Secret;
use codis_service::flags::{self, secret};

/// Flags of Codis that do nothing here. They are accepted with a warning, so that existing scripts
/// work.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Retired {
    #[arg(long, hide = true)]
    max_ncpu: Option<String>,
    #[arg(long, hide = true)]
    dashboard: Option<String>,
    #[arg(long, hide = true)]
    zookeeper: Option<String>,
    #[arg(long, hide = true, value_parser = secret)]
    zookeeper_auth: Option<Secret>,
    #[arg(long, hide = true)]
    etcd: Option<String>,
    #[arg(long, hide = true, value_parser = secret)]
    etcd_auth: Option<Secret>,
    #[arg(long, hide = true)]
    filesystem: Option<String>,
    #[arg(long, hide = true)]
    slots: Option<String>,
}

impl Retired {
    /// One sentence for each of these flags that was given.
    pub(crate) fn warnings(&self) -> Vec<String> {
        const COORDINATOR: &str =
            "the metadata group assigns the slots; name its members with --meta=HOST:PORT[,...]";
        let flags = [
            (
                "--max-ncpu",
                self.max_ncpu.is_some(),
                "the number of shards is fixed at start; see --ncpu",
            ),
            ("--dashboard", self.dashboard.is_some(), COORDINATOR),
            ("--zookeeper", self.zookeeper.is_some(), COORDINATOR),
            ("--zookeeper-auth", self.zookeeper_auth.is_some(), COORDINATOR),
            ("--etcd", self.etcd.is_some(), COORDINATOR),
            ("--etcd-auth", self.etcd_auth.is_some(), COORDINATOR),
            ("--filesystem", self.filesystem.is_some(), COORDINATOR),
            ("--slots", self.slots.is_some(), "give the slots with --fillslots=FILE"),
        ];
        flags::warnings(&flags)
    }
}
