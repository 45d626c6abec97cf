//! The flags of Codis's dashboard that have no effect here.

use codis_service::config::Secret;
use codis_service::flags::{self, secret};

/// Flags of Codis's dashboard that have no meaning here. They are accepted with a warning, so that
/// existing scripts still work.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Retired {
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
    remove_lock: bool,
}

impl Retired {
    /// One sentence for each flag that was given.
    pub(crate) fn warnings(&self) -> Vec<String> {
        const COORDINATOR: &str = "ZooKeeper, etcd and the file system are no longer needed: the \
                                   group's members keep the topology themselves, in data_dir";
        const LOCK: &str = "members leave no lock behind when they die";
        flags::warnings(&[
            ("--zookeeper", self.zookeeper.is_some(), COORDINATOR),
            ("--zookeeper-auth", self.zookeeper_auth.is_some(), COORDINATOR),
            ("--etcd", self.etcd.is_some(), COORDINATOR),
            ("--etcd-auth", self.etcd_auth.is_some(), COORDINATOR),
            ("--filesystem", self.filesystem.is_some(), COORDINATOR),
            ("--remove-lock", self.remove_lock, LOCK),
        ])
    }
}
