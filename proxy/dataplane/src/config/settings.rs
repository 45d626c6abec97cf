//! The table of settings: every key of the file with its meaning, its default, its limits, and
//! whether it can change at run time. The struct, its defaults, `--default-config`, CONFIG GET and
//! SET, the JSON page and the tables of `docs/reference/proxy-settings.md` (`make settings`) are
//! all generated from this list. So the comments are plain text for operators. `check` has the
//! rules that the type and the limits cannot express.

use super::JodisName;
use super::embedded::Embedded;
use super::io::Io;
use super::listen::ProtoType;
use super::switch::Switch;
use super::transactions::Transactions;
use crate::users::Users;
use codis_service::config::{ByteSize, MemoryLimit, Period, Secret, SlowThreshold, ZeroOr};
use codis_service::settings;
use std::ops::RangeInclusive;
use std::time::Duration;

const KB: u64 = 1 << 10;
const MB: u64 = 1 << 20;
const GB: u64 = 1 << 30;

/// The longest time. A longer one probably has the wrong unit.
const YEAR: Period = Period::from_secs(365 * 24 * 3600);
const ANY_TIME: RangeInclusive<Period> = Period(Duration::ZERO)..=YEAR;
/// The engine's times of requests in flight wrap after 71 minutes.
const WAIT_MAX: Period = Period::from_secs(3600);
/// The upper limit is that of Linux (`MAX_TCP_KEEPIDLE`).
const KEEPALIVE: ZeroOr<Period> = ZeroOr(Period::from_secs(1)..=Period::from_secs(32_767));
/// The largest size. The proxy would run out of memory long before.
const SIZE_MAX: ByteSize = ByteSize(1 << 40);

/// Why the keys for the Go runtime's memory are ignored.
const GO_MEMORY: &str = "it tuned the memory of the Go runtime, and there is none here";
/// Why the buffer sizes are ignored.
const BUFFERS: &str = "buffers grow and shrink with what is in them, and an idle connection has \
                       none; see session_output_soft and backend_output_max for the limits";

settings! {
    /// Every setting of the proxy.
    #[derive(Debug, Clone, PartialEq)]
    pub struct ProxyConfig / KEYS {
        /// The product that the proxy belongs to. The name consists of letters, digits, "_", "-"
        /// and ".".
        (Restart, Guard) product_name: String = "codis-demo".into();
        /// The password of the product's Redis servers. Empty for none. A reload replaces it,
        /// unless the proxy embeds a member, or one of the two passwords is empty.
        (Restart, Secret) product_auth: Secret = Secret::default();
        /// The user on the Redis servers whose password is product_auth. Empty for the default
        /// user. See docs/operating/security.md#servers-without-a-default-user.
        (Restart, Guard) backend_user: String = String::new();
        /// The password that clients must give with AUTH before any other command. If it is empty,
        /// protected_mode refuses clients on other machines. A new password applies to the next
        /// AUTH; sessions that are logged in stay so.
        (Live, Secret) session_auth: Secret = Secret::default();
        /// Users and their permissions, in one [[users]] section each: name, passwords (a list of
        /// their SHA-256 in hex) or no_password, commands (rules such as "+@read -keys
        /// +client|id"), keys (patterns such as "app:*" or "%R~app:*"), channels (patterns) and
        /// enabled. Without a section, the default user may do everything, and its password is
        /// session_auth. Users of the metadata group replace those of the same name. See
        /// docs/reference/users.md.
        (Live, Secret) users: Users = Users::default();
        /// Whether ports without a password serve only this machine: the ports for clients while
        /// the default user has no password, and admin_addr (also that of [meta]) while
        /// product_auth is empty. See docs/operating/security.md.
        (Restart, Guard) protected_mode: bool = true;
        /// The address of the admin HTTP pages: host:port, TCP only.
        (Restart, Location) admin_addr: String = "0.0.0.0:11080".into();
        /// How clients connect: "tcp" (IPv4 or IPv6), "tcp4", "tcp6" or "unix".
        (Restart, Location) proto_type: ProtoType = ProtoType::Tcp4;
        /// The address for clients: host:port (an empty host means every address), or the path of a
        /// unix socket.
        (Restart, Location) proxy_addr: String = "0.0.0.0:19000".into();
        /// An additional address for clients that use TLS: host:port. Empty for none. To allow
        /// other machines only TLS, set proxy_addr to "127.0.0.1:19000". DNS then gives clients the
        /// address for TLS; see docs/using/discovery.md#dns.
        (Restart, Location) proxy_tls_addr: String = String::new();
        /// The certificate for those clients, a PEM file, followed by any intermediate
        /// certificates. All certificates and keys are read again when their files change.
        (Live, Location) proxy_tls_certificate: String = String::new();
        /// The private key of that certificate, a PEM file.
        (Live, Location) proxy_tls_key: String = String::new();
        /// The CA that must have signed the certificates of clients, a PEM file. If empty, clients
        /// need no certificate.
        (Live, Location) proxy_tls_client_ca: String = String::new();
        /// Whether the common name (CN) in a client's certificate names its user, who then needs no
        /// password. If [[users]] has no such user, the client logs in as usual.
        (Live, Guard) proxy_tls_users: bool = false;
        /// An additional address for clients that are configured for Redis Cluster: host:port.
        /// Empty for none. See docs/using/client-modes.md.
        (Restart, Location) proxy_cluster_addr: String = String::new();
        /// The address at which clients reach that port, behind NAT or in a container: host:port.
        /// Empty for the same port, at the host of --host-proxy if that is given.
        (Restart, Location) proxy_cluster_announce: String = String::new();
        /// Whether that port uses TLS, with proxy_tls_certificate.
        (Restart, Guard) proxy_cluster_tls: bool = false;
        /// An additional address for clients that are configured for Sentinel: host:port. Empty for
        /// none. The name of the master is product_name. See docs/using/client-modes.md.
        (Restart, Location) proxy_sentinel_addr: String = String::new();
        /// Like proxy_cluster_announce, for that port.
        (Restart, Location) proxy_sentinel_announce: String = String::new();
        /// Whether that port uses TLS, and names the proxy_tls_addr of a proxy as the master.
        (Restart, Guard) proxy_sentinel_tls: bool = false;
        /// The password of that port, which shows only addresses. Empty for none. The passwords of
        /// users are accepted too.
        (Live, Secret) proxy_sentinel_auth: Secret = Secret::default();
        /// The addresses or networks of load balancers that send the PROXY protocol, version 1 or
        /// 2, such as ["10.0.0.5", "10.1.0.0/16"]. They must send it, and nobody else can.
        (Live, Guard) proxy_protocol_from: Vec<String> = Vec::new();
        /// How the proxy does network I/O: "io_uring", "epoll", or "auto" for io_uring if the
        /// system allows it.
        (Restart, Tuning) io: Io = Io::Auto;

        /// The members of the metadata group, which decides which server has which slot:
        /// "host:port" each. One is enough to find the others, but it may be down when the proxy
        /// starts. Empty for no group.
        (Restart, Location) meta_addr: Vec<String> = Vec::new();
        /// The CA to check the members' certificates against, a PEM file. Empty for no TLS.
        (Restart, Location) meta_tls_ca: String = String::new();
        /// The directory for the proxy's token (its id in the group) and its last topology, with
        /// which it can start while the group is down. Used only with a metadata group.
        (Restart, Location) data_dir: String = "codis-proxy-data".into();

        /// The service that the proxy registers in, for Jodis and other clients that look for
        /// proxies there: "zookeeper" or "etcd".
        (Restart, Location) jodis_name: JodisName = JodisName::Zookeeper;
        /// The addresses of that service: "host:port,host:port". If empty, the proxy does not
        /// register.
        (Restart, Location) jodis_addr: String = String::new();
        /// The login for that service: "user:password". Empty for none.
        (Restart, Secret) jodis_auth: Secret = Secret::default();
        /// How long the entry of a dead proxy stays there.
        (Restart, Tuning) jodis_timeout: Period =
            Period::from_secs(20), in Period::from_secs(1)..=YEAR;
        /// Whether to use the path of Codis 2 for the entry: /zk/codis/db_PRODUCT/proxy/TOKEN.
        (Restart, Location) jodis_compatible: bool = false;

        /// The data center of the proxy. Reads prefer replicas in the same one.
        (Restart, Tuning) proxy_datacenter: String = String::new();
        /// The name of the proxy's machine, if it runs in a container with an address of its own.
        /// `codis-admin status` needs it to tell what the product survives.
        (Restart, Tuning) proxy_machine: String = String::new();
        /// The most sessions (client connections) at a time, on all shards together. Any more are
        /// answered with an error and closed.
        (Live, Tuning) proxy_max_clients: usize = 10_000, in 1..=1_000_000;
        /// The most memory that all clients together may use for unanswered requests and unsent
        /// replies: a size, or a percentage of the memory available to the proxy (the machine's, or
        /// its control group's). Above it, the client that uses the most is closed, then the next,
        /// as with maxmemory-clients in Redis. CLIENT NO-EVICT on exempts a client. 0 for no limit.
        (Live, Tuning) maxmemory_clients: MemoryLimit = MemoryLimit::Percent(50);
        /// Formerly a limit on memory outside the Go heap.
        (Ignored(GO_MEMORY), Tuning) proxy_max_offheap_size: ByteSize = ByteSize(GB);
        /// Formerly memory that was held so that the Go collector ran less often.
        (Ignored(GO_MEMORY), Tuning) proxy_heap_placeholder: ByteSize = ByteSize(256 * MB);

        /// Whether connections to the Redis servers use TLS, also those of an embedded member.
        (Restart, Guard) backend_tls: bool = false;
        /// The CA that must have signed the certificates of the servers, a PEM file.
        (Live, Location) backend_tls_ca: String = String::new();
        /// The certificate to present to servers, a PEM file. Empty for none (tls-auth-clients no).
        (Live, Location) backend_tls_certificate: String = String::new();
        /// The private key of that certificate, a PEM file.
        (Live, Location) backend_tls_key: String = String::new();
        /// Whether a server's certificate must match the host in its address, or backend_tls_name.
        (Live, Guard) backend_tls_check_name: bool = true;
        /// The name that the certificates of all servers must match. Empty for the host in each
        /// address.
        (Live, Guard) backend_tls_name: String = String::new();
        /// How often an idle server connection is checked with PING. 0 for never.
        (Live, Tuning) backend_ping_period: Period = Period::from_secs(5), in ANY_TIME;
        /// How long a server may send no reply at all, not even to PING, before the requests that
        /// wait for it fail. 0 for no limit. A server that may be busy with a request of this proxy
        /// gets more time. See docs/operating/proxies.md#server-failures.
        (Live, Tuning) backend_ping_timeout: Period = Period::from_secs(0), in ANY_TIME;
        /// How long requests wait for a replica to take the place of a master that is down. 0 fails
        /// them at once, and sends no read to a master twice. See
        /// docs/operating/failover.md#what-clients-notice.
        (Live, Tuning) failover_wait: Period =
            Period::from_secs(5), in Period(Duration::ZERO)..=WAIT_MAX;
        /// Formerly the size of the buffer to read from a server.
        (Ignored(BUFFERS), Tuning) backend_recv_bufsize: ByteSize = ByteSize(128 * KB);
        /// How long a server may take to answer a request before its connection is closed and the
        /// requests on it fail. 0 for no limit.
        (Live, Tuning) backend_recv_timeout: Period = Period::from_secs(30), in ANY_TIME;
        /// Formerly the size of the buffer to write to a server.
        (Ignored(BUFFERS), Tuning) backend_send_bufsize: ByteSize = ByteSize(128 * KB);
        /// How long a server may accept no data before its connection is closed. 0 for no limit.
        (Live, Tuning) backend_send_timeout: Period = Period::from_secs(30), in ANY_TIME;
        /// The most unanswered requests on one server connection. Sessions with more requests wait.
        (Live, Tuning) backend_max_pipeline: usize = 20_480, in 1..=10_000_000;
        /// Whether reads go to masters only.
        (Live, Tuning) backend_primary_only: bool = false;
        /// How far a replica's data may lag for reads to use it. 0 for no limit, as long as it has
        /// data of its master. See
        /// docs/operating/proxies.md#server-failures.
        (Live, Tuning) replica_lag_max: Period = Period::from_secs(10), in ANY_TIME;
        /// The number of connections to each master, per shard and per database in use.
        (Restart, Tuning) backend_primary_parallel: usize = 1, in 1..=256;
        /// The number of connections to each replica, per shard and per database in use.
        (Restart, Tuning) backend_replica_parallel: usize = 1, in 1..=256;
        /// The most dedicated server connections per shard. A session needs one for commands that
        /// block, for WATCH, for tracking keys, and for requests of 1 MB or more. Clients with the
        /// same address may use three quarters of them, and fewer when others use some too. If none
        /// is free, the session gets an error.
        (Live, Tuning) backend_dedicated_max: usize = 4096, in 1..=1_000_000;
        /// Whether clients may run commands that administer single servers or show their secrets:
        /// DEBUG, and CODIS.SERVER with CONFIG, SLOWLOG, CLIENT, BGSAVE and similar commands. See
        /// docs/reference/commands.md.
        (Live, Guard) backend_admin_commands: bool = false;
        /// How long a server connection is idle before the kernel probes it (TCP keepalive). The
        /// kernel probes after 10 s at the latest. 0 for never. A new value applies to new
        /// connections.
        (Live, Tuning) backend_keepalive_period: Period = Period::from_secs(75), in KEEPALIVE;
        /// The number of databases on the servers. SELECT accepts numbers below it.
        (Restart, Tuning) backend_number_databases: u32 = 16, in 1..=16_384;
        /// How long connecting to a server may take, including the handshake, and how long its
        /// machine may leave a request unacknowledged.
        (Live, Tuning) backend_connect_timeout: Period =
            Period::from_secs(3), in Period::from_millis(1)..=YEAR;
        /// The longest pause between attempts to reconnect to a server. Pauses start short and grow
        /// up to this.
        (Live, Tuning) backend_reconnect_max: Period =
            Period::from_millis(500), in Period::from_millis(1)..=YEAR;
        /// The most bytes that wait to be sent to one server. Sessions with more data for it wait.
        (Live, Tuning) backend_output_max: ByteSize =
            ByteSize(64 * MB), in ByteSize(16 * KB)..=SIZE_MAX;

        /// Formerly the size of the buffer to read from a client.
        (Ignored(BUFFERS), Tuning) session_recv_bufsize: ByteSize = ByteSize(128 * KB);
        /// How long a client may send nothing after its last reply before its session is closed. 0
        /// for no limit. A client that has not sent its password yet has a minute at most.
        (Live, Tuning) session_recv_timeout: Period = Period::from_secs(30 * 60), in ANY_TIME;
        /// Formerly the size of the buffer to write to a client.
        (Ignored(BUFFERS), Tuning) session_send_bufsize: ByteSize = ByteSize(64 * KB);
        /// How long a client may accept none of its replies before its session is closed. Writes
        /// that have arrived still run. 0 for no limit.
        (Live, Tuning) session_send_timeout: Period = Period::from_secs(30), in ANY_TIME;
        /// The most unanswered requests of one session. Further ones are read when earlier ones
        /// have been answered. A session starts with 8, and gets more as long as its replies are
        /// short.
        (Live, Tuning) session_max_pipeline: usize = 10_000, in 1..=10_000_000;
        /// How long a session is idle before the kernel probes it (TCP keepalive). 0 for never. A
        /// new value applies to new sessions.
        (Live, Tuning) session_keepalive_period: Period = Period::from_secs(75), in KEEPALIVE;
        /// Whether a session is closed when the proxy fails to handle one of its requests.
        /// Otherwise it gets an error.
        (Live, Tuning) session_break_on_failure: bool = false;
        /// What happens to a transaction (MULTI) with keys on several servers. With "auto", each
        /// server runs its part if the transaction only reads, or only sets, expires and deletes
        /// whole keys; others are refused at EXEC. "split" allows all, and "strict" none. See
        /// docs/using/compatibility.md#transactions.
        (Live, Tuning) transactions: Transactions = Transactions::Auto;
        /// Whether the proxy answers reads of hot keys itself: "on" or "off". Hot keys are read
        /// very often and change seldom. Clients see their own writes at once. See
        /// docs/using/hot-keys.md.
        (Live, Tuning) hot_keys: Switch = Switch::Off;
        /// The maximum age of an answer from the cache for hot keys. Other clients may see a change
        /// that much later.
        (Live, Tuning) hot_keys_stale_max: Period =
            Period::from_millis(20), in Period::from_millis(2)..=YEAR;
        /// Patterns of the keys that may be cached, such as ["item:*"]. Empty for all keys.
        (Live, Tuning) hot_keys_include: Vec<String> = Vec::new();
        /// Patterns of the keys that must not be cached.
        (Live, Tuning) hot_keys_exclude: Vec<String> = Vec::new();
        /// The databases whose keys may be cached, such as [0, 3]. Empty for all databases.
        (Live, Tuning) hot_keys_databases: Vec<u16> = Vec::new();
        /// The Redis version that HELLO and INFO report, by which libraries choose features. "auto"
        /// is that of the oldest master; otherwise give three numbers.
        (Live, Tuning) session_redis_version: String = "auto".into();
        /// While a session has more bytes of unsent replies than this, no requests are read from
        /// it.
        (Live, Tuning) session_output_soft: ByteSize =
            ByteSize(16 * MB), in ByteSize(16 * KB)..=SIZE_MAX;
        /// A session with more bytes of unsent replies than this is closed. It must be at least
        /// session_output_soft.
        (Live, Tuning) session_output_hard: ByteSize =
            ByteSize(GB), in ByteSize(16 * KB)..=SIZE_MAX;
        /// A session with more bytes of waiting requests than this is closed (Redis's
        /// client-query-buffer-limit).
        (Live, Tuning) session_input_max: ByteSize = ByteSize(GB), in ByteSize(MB)..=SIZE_MAX;
        /// The largest single argument of a request (Redis's proto-max-bulk-len).
        (Live, Tuning) proto_max_bulk: ByteSize = ByteSize(512 * MB), in ByteSize(MB)..=SIZE_MAX;

        /// Requests that take at least this long are added to the slow log. "0" logs all requests,
        /// "off" or a negative number none. A number without a unit is in microseconds, as in
        /// Redis.
        (Live, Tuning) slowlog_log_slower_than: SlowThreshold =
            SlowThreshold(Some(Duration::from_millis(10)));
        /// How many requests the slow log keeps per shard.
        (Live, Tuning) slowlog_max_len: usize = 128, in 0..=1_000_000;
        /// How many clients may run MONITOR at a time, on all shards together. 0 for none.
        (Live, Guard) monitor_max_clients: usize = 10, in 0..=10_000;
        /// A client that runs MONITOR is closed when it has more bytes of unsent output than this.
        (Live, Tuning) monitor_output_max: ByteSize = ByteSize(64 * MB);
        /// How long the proxy continues to serve clients after it is told to stop. During this time
        /// /healthz fails, so that load balancers and discovery send clients to other proxies. See
        /// docs/operating/proxies.md#stopping.
        (Live, Tuning) drain_time: Period = Period::from_secs(0), in ANY_TIME;
        /// After drain_time, how long requests in flight may take to be answered.
        (Live, Tuning) shutdown_timeout: Period = Period::from_secs(10), in ANY_TIME;

        /// The URL to send the proxy's stats to as JSON, by HTTP POST, such as
        /// "http://localhost:28000". Empty for none.
        (Restart, Location) metrics_report_server: String = String::new();
        /// How often to send them. Values below one second count as one second.
        (Restart, Tuning) metrics_report_period: Period = Period::from_secs(1), in ANY_TIME;
        /// The HTTP URL of an InfluxDB server to send stats to, such as "http://localhost:8086".
        /// Empty for none.
        (Restart, Location) metrics_report_influxdb_server: String = String::new();
        /// How often to send them. Values below one second count as one second.
        (Restart, Tuning) metrics_report_influxdb_period: Period =
            Period::from_secs(1), in ANY_TIME;
        /// The InfluxDB user.
        (Restart, Guard) metrics_report_influxdb_username: String = String::new();
        /// The password of that user.
        (Restart, Secret) metrics_report_influxdb_password: Secret = Secret::default();
        /// The InfluxDB database. It is required if the server is set.
        (Restart, Tuning) metrics_report_influxdb_database: String = String::new();
        /// The address of a statsd server to send stats to over UDP, such as "localhost:8125".
        /// Empty for none.
        (Restart, Location) metrics_report_statsd_server: String = String::new();
        /// How often to send them. Values below one second count as one second.
        (Restart, Tuning) metrics_report_statsd_period: Period = Period::from_secs(1), in ANY_TIME;
        /// The prefix of the names of stats in statsd.
        (Restart, Tuning) metrics_report_statsd_prefix: String = String::new();
    }
    sections {
        /// A member of the metadata group that runs in the proxy's process, so that no separate
        /// codis-meta is needed. The keys are those of meta.toml; product_name, product_auth and
        /// protected_mode are taken from the proxy.
        meta: Embedded;
    }
}
