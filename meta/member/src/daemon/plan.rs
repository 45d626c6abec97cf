//! Everything that a member is run with.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use codis_service::config::Secret;

use crate::config::{HttpCompat, Times};
use crate::coordinator::Coordinator;
use crate::server::{StandbyAccess, Tls};
use codis_client::Dialer;
use codis_raft::node::NodeConfig;
use codis_raft::{Config, Identity};

/// How long a proposal or a read may take before its outcome counts as unknown.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Everything that a member is run with.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The product that the group holds.
    pub product: String,
    /// The product's password: the token of every call, and the password of the Redis servers.
    pub product_auth: Secret,
    /// A password that is accepted in calls too; empty for none.
    pub product_auth_also: Secret,
    /// The password of the page's read-only login; empty for none.
    pub viewer_auth: Secret,
    /// Where the leader publishes its address.
    pub coordinator: Option<Coordinator>,
    /// Where to listen.
    pub listen: String,
    /// Whether to listen on this machine only if there is no password.
    pub protected_mode: bool,
    /// Who may change the product through Codis's HTTP interface.
    pub http_compat: HttpCompat,
    /// Where the member keeps its log.
    pub data_dir: PathBuf,
    /// The member's id and the address that others use, or why they cannot be determined. A member
    /// that has begun does not need them: its data directory has its id.
    pub own: Result<(u64, String), String>,
    /// The founding members. Empty for a group of one member.
    pub founders: BTreeMap<u64, String>,
    /// The member's zone; empty for none.
    pub zone: String,
    /// The name of its machine; empty if its address tells.
    pub machine: String,
    /// The settings of a new product that differ from their defaults.
    pub settings: BTreeMap<String, String>,
    /// The times of the member.
    pub times: Times,
    /// The certificate of the port, if it uses TLS.
    pub tls: Option<Tls>,
    /// How connections to the Redis servers are made.
    pub servers: Dialer,
    /// How a primary and its standby reach each other.
    pub standby: StandbyAccess,
    /// The address for DNS queries and the domain, if this member answers any.
    pub dns: Option<(String, String)>,
}

impl Plan {
    /// Finds the certificates that the member uses, one per setting.
    pub(super) fn certificates(&self) -> crate::server::certificates::OwnCertificates {
        let (tls, servers, other_site) =
            (self.tls.clone(), self.servers.clone(), self.standby.trust.clone());
        std::sync::Arc::new(move || {
            let mut all = Vec::from_iter(tls.iter().flat_map(Tls::certificates));
            all.dedup_by_key(|certificate| certificate.setting);
            all.extend(servers.certificates());
            all.extend(other_site.iter().flat_map(|trust| trust.certificates()));
            all
        })
    }

    /// The settings of the Raft node for `identity`.
    #[must_use]
    pub fn node_config(&self, identity: Identity) -> NodeConfig {
        let Times { tick, heartbeat, election } = self.times;
        let answer_ticks = ANSWER_TIMEOUT.as_nanos().div_ceil(tick.as_nanos().max(1));
        // Random: a repeated number matters only if both starts fall within the lifetime of one
        // proposal.
        let boot = fastrand::u64(1..);
        let raft = Config {
            address: self.own.as_ref().map(|(_, address)| address.clone()).unwrap_or_default(),
            heartbeat_ticks: heartbeat,
            election_ticks: election,
            answer_ticks: u64::try_from(answer_ticks).unwrap_or(u64::MAX),
            ..Config::new(identity.member, identity.group, boot)
        };
        NodeConfig { raft, tick }
    }
}
