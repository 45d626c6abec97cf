//! Codis's coordinators: ZooKeeper, etcd, or a folder. No topology is kept there. Proxies register
//! there for Jodis, and the leader publishes where it is, for programs that are started with
//! `--zookeeper`, `--etcd` or `--filesystem`.

mod etcd;
mod folder;
#[cfg_attr(not(feature = "zookeeper"), path = "no_zookeeper.rs")]
mod zookeeper;

use std::fmt;
use std::time::Duration;

use codis_service::config::Secret;
use codis_service::flags::secret;
use serde::Deserialize;

/// The parent of all products' entries.
const ROOT: &str = "/codis3";

/// How long reading the entries may take.
const READ_MAX: Duration = Duration::from_secs(3);

/// A kind of coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// ZooKeeper.
    Zookeeper,
    /// etcd, through its v3 API.
    Etcd,
    /// A folder of this machine.
    Folder,
}

impl Kind {
    /// The kind with one of Codis's names.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "zookeeper" | "zk" => Some(Self::Zookeeper),
            "etcd" => Some(Self::Etcd),
            "filesystem" | "fs" => Some(Self::Folder),
            _ => None,
        }
    }
}

/// How to reach a coordinator.
#[derive(Debug, Clone)]
pub struct Coordinator {
    /// Its kind.
    pub kind: Kind,
    /// Its servers, separated by commas, or the folder.
    pub addr: String,
    /// `USER:PASSWORD`; empty for none.
    pub auth: Secret,
    /// The setting or flag with that password, for errors.
    pub auth_name: &'static str,
}

impl fmt::Display for Coordinator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            Kind::Zookeeper => write!(f, "ZooKeeper at {}", self.addr),
            Kind::Etcd => write!(f, "etcd at {}", self.addr),
            Kind::Folder => write!(f, "the folder {}", self.addr),
        }
    }
}

/// The flags with which Codis's programs name a coordinator.
#[derive(Debug, Clone, Default, clap::Args)]
#[group(skip)]
#[command(next_help_heading = "The coordinator of Codis 3.2")]
pub struct Flags {
    /// The ZooKeeper servers in which the leader publishes its address
    #[arg(long, value_name = "ADDRS")]
    zookeeper: Option<String>,
    /// The login for ZooKeeper
    #[arg(long, value_name = "USER:PASSWORD", value_parser = secret)]
    zookeeper_auth: Option<Secret>,
    /// The same for etcd, through its v3 API
    #[arg(long, value_name = "ADDRS")]
    etcd: Option<String>,
    /// The login for etcd
    #[arg(long, value_name = "USER:PASSWORD", value_parser = secret)]
    etcd_auth: Option<Secret>,
    /// The same for a folder of this machine
    #[arg(long, value_name = "ROOT")]
    filesystem: Option<String>,
}

impl Flags {
    /// The coordinator's name as in `coordinator_name`, and the coordinator, if one is given.
    #[must_use]
    pub fn given(&self) -> Option<(&'static str, Coordinator)> {
        [
            ("zookeeper", &self.zookeeper, &self.zookeeper_auth, "--zookeeper-auth"),
            ("etcd", &self.etcd, &self.etcd_auth, "--etcd-auth"),
            ("filesystem", &self.filesystem, &None, ""),
        ]
        .into_iter()
        .find_map(|(name, addr, auth, auth_name)| {
            let (kind, auth) = (Kind::named(name)?, auth.clone().unwrap_or_default());
            Some((name, Coordinator { kind, addr: addr.clone()?, auth, auth_name }))
        })
    }
}

/// An entry to keep in a coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Its absolute path.
    pub path: String,
    /// Its content.
    pub json: String,
}

/// The entry of a product's dashboard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Dashboard {
    /// The product.
    pub product_name: String,
    /// The address of the leader, or of a dashboard of Codis.
    pub admin_addr: String,
    /// The addresses of all members, the leader first. Empty for a dashboard of Codis.
    pub members: Vec<String>,
}

/// The path of a product's entry.
pub(super) fn path_of(product: &str) -> String {
    format!("{ROOT}/{product}/topom")
}

/// An entry that has been created.
pub struct Held(Holder);

enum Holder {
    Zookeeper(zookeeper::Held),
    Etcd(Box<etcd::Held>),
    Folder(folder::Held),
}

impl Coordinator {
    /// Creates or replaces an entry. Except in a folder, it disappears within `life` if this
    /// process dies.
    ///
    /// # Errors
    /// Why it was not created.
    pub async fn hold(&self, entry: &Entry, life: Duration) -> Result<Held, String> {
        Ok(Held(match self.kind {
            Kind::Zookeeper => Holder::Zookeeper(zookeeper::Held::make(self, entry, life).await?),
            Kind::Etcd => Holder::Etcd(etcd::Held::make(self, entry, life).await?.into()),
            Kind::Folder => Holder::Folder(folder::Held::make(self, entry)?),
        }))
    }

    /// The dashboard of a product, or else those of all products.
    ///
    /// # Errors
    /// Why the entries cannot be read.
    pub async fn dashboards(&self, product: Option<&str>) -> Result<Vec<Dashboard>, String> {
        let read = async {
            match self.kind {
                Kind::Zookeeper => zookeeper::read(self, product).await,
                Kind::Etcd => etcd::read(self, product).await,
                Kind::Folder => folder::read(self, product),
            }
        };
        let late = |_| format!("no answer within {READ_MAX:?}");
        let entries = tokio::time::timeout(READ_MAX, read).await.map_err(late).flatten();
        let entries = entries.map_err(|why| format!("cannot read {self}: {why}"))?;
        // An entry that is no JSON is still somebody else's.
        Ok(entries.iter().map(|json| serde_json::from_slice(json).unwrap_or_default()).collect())
    }
}

impl Held {
    /// Waits until the entry is lost, and returns the reason.
    pub async fn lost(&mut self) -> String {
        match &mut self.0 {
            Holder::Zookeeper(held) => held.lost().await,
            Holder::Etcd(held) => held.lost().await,
            Holder::Folder(held) => held.lost().await,
        }
    }

    /// Removes the entry.
    pub async fn remove(self) {
        match self.0 {
            Holder::Zookeeper(held) => held.remove().await,
            Holder::Etcd(held) => held.remove().await,
            Holder::Folder(held) => drop(held),
        }
    }
}
