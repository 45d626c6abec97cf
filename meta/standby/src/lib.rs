//! Keeps a product in a second data centre up to date, and promotes it.
//!
//! ```text
//!             primary                                 standby
//! masters ──streams──> spool ──> feed ═══gRPC═══> link ──> journal ──> port ──> all servers
//! proxies <──cuts────────────────┘                 └─moments─> release ┘ (up to a moment)
//! ```
//!
//! `docs/internals/standby.md` has the design, and [`codis_state::pairing`] the phases.
//!
//! - `role` starts one of two parts: `primary` runs on the leader of the primary, and `follower`
//!   on that of the standby.
//! - `peer` calls the other product, and `operator` has the operators' calls.
//! - `capture` is what both sides leave out of snapshots and streams, and `track` how they store
//!   them.
//! - `report` turns what the leader knows into a status.
//!
//! Nothing here knows proxies' streams or the member's port: [`Host`] stands for them.

mod capture;
mod context;
mod error;
mod follower;
mod operator;
mod peer;
mod primary;
mod report;
mod role;
mod track;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use codis_backup::capture::Product;
use codis_proto::link::v1::Scripts;
use codis_raft::node::{Job, Node};
use codis_reconcile::Operations;
use codis_service::tls::{Identity, Reloaded};
use codis_state::scripts;
use futures_util::future::BoxFuture;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;

use context::Context;
pub use error::{Result, StandbyError};
pub use primary::Supplies;

/// What the standby's work needs of the member that it runs on.
pub trait Host: Send + Sync + 'static {
    /// Connects to a member of the other product.
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<Channel>>;
    /// Adds the link's password to a call.
    fn authorize(&self, metadata: &mut MetadataMap);
    /// The addresses of this product's members.
    fn members(&self) -> Vec<String>;
    /// Waits until all proxies that may run have an epoch. Returns the tokens of the others.
    fn await_proxies(&self, epoch: u64, limit: Duration) -> BoxFuture<'_, Result<Vec<String>>>;
    /// The next scripts of the proxies that `peer` lacks.
    fn scripts_for(&self, peer: &mut scripts::Peer) -> Option<Scripts>;
    /// Passes scripts of the primary on to the proxies.
    fn add_scripts(&self, scripts: Scripts);
}

/// The port on which the leader of a standby is the master of its servers.
#[derive(Debug, Clone, Default)]
pub struct PortSettings {
    /// Where it listens: `host:port`, with 0 for any free port.
    pub listen: String,
    /// The host that the servers connect to.
    pub host: String,
    /// The certificate for servers with `tls-replication yes`.
    pub identity: Option<Reloaded<Identity>>,
}

/// Where the leader of a primary keeps what its standby has yet to receive.
#[derive(Debug, Clone)]
pub struct SpoolSettings {
    /// Its contents are deleted at the start.
    pub folder: PathBuf,
    /// The most that it holds, besides one file for each group.
    pub bytes_max: u64,
}

/// What the pool and the plans of a standby must know.
#[derive(Debug, Clone, Default)]
pub struct Mirrored {
    /// How many servers each group of the primary has. Empty until that is known.
    pub groups: BTreeMap<u32, u32>,
    /// Those of them that have slots.
    pub owners: Vec<u32>,
    /// The servers that have all that their group should have, each with its run id.
    pub in_step: BTreeMap<String, String>,
}

/// What a member brings to [`Standby::new`].
pub struct Parts {
    /// The member.
    pub node: Node,
    /// The product's servers and proxies.
    pub product: Arc<dyn Product>,
    /// Its reconciler.
    pub servers: Arc<dyn Operations>,
    /// The rest of the member.
    pub host: Arc<dyn Host>,
    /// The folder of the journal.
    pub folder: PathBuf,
    /// The spool.
    pub spool: SpoolSettings,
    /// The port for the servers.
    pub port: PortSettings,
}

/// A member's part in a pair of a primary and its standby. Only the leader answers its calls.
#[derive(Clone)]
pub struct Standby {
    context: Arc<Context>,
}

impl Standby {
    /// It is idle until its [`Standby::job`] is driven.
    #[must_use]
    pub fn new(parts: Parts) -> Self {
        Self { context: Arc::new(Context::new(parts)) }
    }

    /// The leader's job, which does the work of the product's role.
    #[must_use]
    pub fn job(&self) -> impl Job + use<> {
        role::Role::new(Arc::clone(&self.context))
    }
}
