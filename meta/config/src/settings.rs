//! The table of settings: every key of the file, with its description and default. The struct, its
//! defaults, `--default-config` and the JSON page all come from this one list.

use super::HttpCompat;
use super::initial::Initial;
use codis_service::config::{ByteSize, Period, Secret};
use codis_service::settings;
use codis_state::settings::Setting;
use std::ops::RangeInclusive;

/// An election takes a round trip and a disk write. With a shorter timeout, members would replace
/// their leader whenever a disk is slow once. With a longer one, a group that loses its leader
/// would be unavailable for minutes.
const ELECTION: RangeInclusive<Period> = Period::from_millis(100)..=Period::from_secs(60);

/// `check` also compares the interval with the election timeout.
const HEARTBEAT: RangeInclusive<Period> = Period::from_millis(10)..=Period::from_secs(20);

settings! {
    /// Every setting of a member.
    #[derive(Debug, Clone, PartialEq)]
    pub struct MetaConfig / KEYS {
        /// Where the leader publishes its address for codis-fe and codis-proxy --zookeeper:
        /// "zookeeper", "etcd" or "filesystem". Empty for nowhere. The topology is in data_dir.
        (Restart, Location) coordinator_name: String = String::new();
        /// The servers of that coordinator, separated by commas, or its folder.
        (Restart, Location) coordinator_addr: String = String::new();
        /// The login for that coordinator: "user:password". Empty for none.
        (Restart, Secret) coordinator_auth: Secret = Secret::default();

        /// The product whose topology the group holds.
        (Restart, Guard) product_name: String = "codis-demo".into();
        /// The password of the product. Its Redis servers require it, and the group requires it
        /// from its own members, from proxies and from operators. Empty for none.
        (Restart, Secret) product_auth: Secret = Secret::default();
        /// The user on the Redis servers whose password is product_auth. Empty for the default
        /// user. See docs/operating/security.md#servers-without-a-default-user.
        (Restart, Guard) backend_user: String = String::new();
        /// A password that the member accepts besides product_auth, while that is being changed.
        /// Empty for none.
        (Restart, Secret) product_auth_also: Secret = Secret::default();
        /// A password for the web page and codis-admin, with which nothing can be changed. Empty
        /// for none.
        (Restart, Secret) viewer_auth: Secret = Secret::default();
        /// Whether to accept connections to admin_addr from this machine only while product_auth is
        /// empty, like Redis's protected-mode. With neither of the two, anyone who can reach the
        /// port may change everything.
        (Restart, Guard) protected_mode: bool = true;
        /// The address that this member listens on, for gRPC and for the HTTP pages: host:port.
        (Restart, Location) admin_addr: String = "0.0.0.0:18080".into();
        /// The address that others use to reach this member, if it is not admin_addr: host:port. If
        /// empty, it is admin_addr. If admin_addr means every address of the machine, it is the
        /// address in "members", or the machine's first one.
        (Restart, Location) host_admin: String = String::new();
        /// Who may change the product through the HTTP interface of Codis's dashboard: "open" for
        /// anyone who can reach the port, "password" for anyone who knows product_auth, "off" for
        /// nobody. If empty, "password" if there is a product_auth, else "open".
        (Restart, Guard) http_compat: HttpCompat = HttpCompat::Auto;
        /// The address at which this member answers DNS queries from clients that look for proxies:
        /// host:port, UDP and TCP. If empty, it answers none.
        (Restart, Location) dns_addr: String = String::new();
        /// The domain in which clients look up the product: PRODUCT.codis for addresses, and
        /// _redis._tcp.PRODUCT.codis for SRV records.
        (Restart, Location) dns_domain: String = "codis".into();
        /// The directory for this member's log and snapshots. Members must not share it.
        (Restart, Location) data_dir: String = "codis-meta-data".into();
        /// The number of this member. If 0, the number that "members" has for this member's
        /// address.
        (Restart, Guard) member_id: u32 = 0;
        /// The founding members of the group, including this one, as "id@host:port". The list must
        /// be the same on each of them. Empty for a group of one member.
        (Restart, Location) members: Vec<String> = Vec::new();
        /// The zone of this member, from which status tells whether the product survives the loss
        /// of a zone. If empty, it is the zone of the servers and proxies on its machine.
        (Restart, Tuning) zone: String = String::new();
        /// The name of this member's machine, if it runs in a container with an address of its own.
        (Restart, Tuning) machine: String = String::new();

        /// How long members wait for a silent leader before they elect another one. Each adds a
        /// random part, up to the same time again, so that they do not all start an election at
        /// once.
        (Restart, Tuning) election_timeout: Period = Period::from_secs(1), in ELECTION;
        /// How often the leader sends heartbeats. Must be less than a third of election_timeout.
        (Restart, Tuning) heartbeat_interval: Period = Period::from_millis(200), in HEARTBEAT;

        /// The certificate of this member, a PEM file. Empty for no TLS.
        (Restart, Location) tls_certificate: String = String::new();
        /// The private key of that certificate, a PEM file.
        (Restart, Location) tls_key: String = String::new();
        /// The CA that signed the certificates of the members, a PEM file. If empty, all members
        /// must use the certificate above.
        (Restart, Location) tls_ca: String = String::new();

        /// The password of the link between a primary and its standby, the same at both. If empty,
        /// it is product_auth.
        (Restart, Secret) standby_auth: Secret = Secret::default();
        /// The CA that signed the certificates of the other site's members, a PEM file. If empty,
        /// they are verified as this group's members are.
        (Restart, Location) standby_tls_ca: String = String::new();
        /// The port on which the leader of a standby is the master of its servers, at the host of
        /// admin_addr. 0 for any free one.
        (Restart, Location) standby_port: u32 = 0, in 0..=65535;
        /// How much the leader of a primary keeps in data_dir for a standby that is behind. It
        /// never takes more than half of the free disk.
        (Restart, Tuning) standby_spool_size: ByteSize = ByteSize(8 << 30);

        /// Whether to use TLS for connections to the Redis servers and the sentinels. A member
        /// inside a proxy takes this key and the ones below from the proxy's configuration.
        (Restart, Guard) backend_tls: bool = false;
        /// The CA that must have signed the certificates of the servers, a PEM file.
        (Restart, Location) backend_tls_ca: String = String::new();
        /// The client certificate for connections to the servers, a PEM file. Empty for none
        /// (tls-auth-clients no).
        (Restart, Location) backend_tls_certificate: String = String::new();
        /// The private key of that certificate, a PEM file.
        (Restart, Location) backend_tls_key: String = String::new();
        /// Whether the name in a server's certificate must match: backend_tls_name, or else the
        /// host in its address.
        (Restart, Guard) backend_tls_check_name: bool = true;
        /// The name in the certificates of all servers. If empty, the host in each server's
        /// address.
        (Restart, Guard) backend_tls_name: String = String::new();

        /// No effect: "semi-async" or "sync", accepted for compatibility with Codis. This and all
        /// keys below are the first settings of a new product; change them later with "codis-admin
        /// config set".
        (Restart, Tuning) migration_method: Initial = Initial::of(Setting::MigrationMethod);
        /// How many slots may move at the same time.
        (Restart, Tuning) migration_parallel_slots: Initial =
            Initial::of(Setting::MigrationParallelSlots);
        /// No effect, accepted for compatibility with Codis.
        (Restart, Tuning) migration_async_maxbulks: Initial =
            Initial::of(Setting::MigrationAsyncMaxbulks);
        /// The maximum number of bytes to copy in one step.
        (Restart, Tuning) migration_async_maxbytes: Initial =
            Initial::of(Setting::MigrationAsyncMaxbytes);
        /// The maximum number of keys to copy in one step.
        (Restart, Tuning) migration_async_numkeys: Initial =
            Initial::of(Setting::MigrationAsyncNumkeys);
        /// How long a target may be unreachable before the moves to it are abandoned.
        (Restart, Tuning) migration_timeout: Initial = Initial::of(Setting::MigrationTimeout);

        /// How long a sentinel may take to answer.
        (Restart, Tuning) sentinel_client_timeout: Initial =
            Initial::of(Setting::SentinelClientTimeout);
        /// How many sentinels must agree that a master is down.
        (Restart, Tuning) sentinel_quorum: Initial = Initial::of(Setting::SentinelQuorum);
        /// How many replicas sync with a new master at the same time.
        (Restart, Tuning) sentinel_parallel_syncs: Initial =
            Initial::of(Setting::SentinelParallelSyncs);
        /// How long a server must be silent before a sentinel considers it down.
        (Restart, Tuning) sentinel_down_after: Initial = Initial::of(Setting::SentinelDownAfter);
        /// How long a failover may take.
        (Restart, Tuning) sentinel_failover_timeout: Initial =
            Initial::of(Setting::SentinelFailoverTimeout);
        /// Passed on to the sentinels as notification-script.
        (Restart, Location) sentinel_notification_script: Initial =
            Initial::of(Setting::SentinelNotificationScript);
        /// Passed on to the sentinels as client-reconfig-script.
        (Restart, Location) sentinel_client_reconfig_script: Initial =
            Initial::of(Setting::SentinelClientReconfigScript);
    }
    sections {}
}
