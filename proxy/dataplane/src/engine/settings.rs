//! The settings that the engine reads.
//!
//! Code reads a setting from [`Settings::config`]. Only a value that has to be converted or
//! combined first has a field of its own, so that this is not done for each request.

use crate::config::ProxyConfig;
use crate::resp::request::Limits;
use std::time::Duration;

/// The configuration, and what the engine derives from it.
#[derive(Debug, Clone)]
pub struct Settings {
    /// A copy, so that reading a setting follows no pointer. Where a field below is derived from a
    /// setting, the engine reads only that field.
    pub config: ProxyConfig,
    /// Identifies this process to its backends; see [`codis_conventions::connection::bearer`].
    pub bearer: String,
    /// Whether topologies come from a metadata group.
    pub follows_group: bool,
    /// The password of the backends; empty if there is none.
    pub product_auth: String,
    /// The users of the configuration. `session_auth` is the default user's password.
    pub users: crate::users::Users,
    /// Limits on one request.
    pub limits: Limits,
    /// See `session_max_pipeline`.
    pub session_requests_max: u32,
    /// See `session_output_soft`.
    pub output_bytes_soft: usize,
    /// See `session_output_hard`.
    pub output_bytes_hard: usize,
    /// See `maxmemory_clients`, in bytes. Used by the driver and the control thread.
    pub clients_bytes_max: Option<u64>,
    /// See `monitor_output_max`.
    pub monitor_output_bytes_max: usize,
    /// See `session_input_max`.
    pub input_bytes_max: usize,
    /// From this size on, a value is large. Only simulations change it.
    pub large_bytes: usize,
    /// See `session_recv_timeout`; in seconds, 0 for no timeout.
    pub session_recv_timeout_s: u32,
    /// See `session_send_timeout`; in seconds, 0 for no timeout.
    pub session_send_timeout_s: u32,
    /// See `hot_keys`; `None` if it is off.
    pub hot_keys: Option<HotKeySettings>,
    /// See `backend_output_max`.
    pub backend_output_bytes_max: usize,
    /// See `backend_recv_timeout`; 0 for no timeout.
    pub recv_timeout_us: u64,
    /// See `backend_send_timeout`; 0 for no timeout.
    pub send_timeout_us: u64,
    /// See `backend_connect_timeout`.
    pub connect_timeout_us: u64,
    /// See `backend_reconnect_max`.
    pub reconnect_us_max: u64,
    /// See `backend_ping_period`; 0 for never.
    pub ping_us: u64,
    /// See `backend_ping_timeout`; 0 for no timeout.
    pub ping_timeout_us: u64,
    /// After this time without a reply, a server counts as silent; 0 for never. Only tests change
    /// it.
    pub silent_us: u64,
    /// A reply is late if it takes this much longer than a round trip; `u32::MAX` for never. Only
    /// tests change it.
    pub late_us: u32,
    /// How many shards share the clients.
    pub shards: usize,
    /// How many sessions of clients that have left do not count for `proxy_max_clients`.
    pub departed_max: usize,
    /// See `failover_wait`; 0 if requests do not wait.
    pub failover_wait_us: u64,
    /// See `replica_lag_max`; 0 for no limit.
    pub replica_lag_us: u64,
    /// See `backend_number_databases`.
    pub databases: u16,
    /// Requests that take at least this long are logged; `u32::MAX` for none.
    pub slow_us: u32,
}

/// See `hot_keys` and the settings after it.
#[derive(Debug, Clone)]
pub struct HotKeySettings {
    /// The maximum age of a cached reply, in microseconds.
    pub stale_us: u64,
    /// Patterns of the keys that may be cached; empty for all keys.
    pub include: Vec<String>,
    /// Patterns of the keys that must not be cached.
    pub exclude: Vec<String>,
    /// The databases whose keys may be cached; empty for all.
    pub databases: Vec<u16>,
}

pub(super) fn us(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX / 4)
}

/// Whole seconds, rounded up, so that a short timeout does not become 0, which means no timeout.
fn whole_seconds(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis().div_ceil(1000)).unwrap_or(u32::MAX)
}

impl Settings {
    /// How many bytes the proxy may hold back by its own choice, without evicting clients for it.
    pub(crate) fn held_bytes_max(&self) -> usize {
        self.clients_bytes_max.map_or(usize::MAX, |max| max as usize / 8)
    }

    /// Extracts the engine's settings from the proxy's configuration.
    #[must_use]
    pub fn new(config: &ProxyConfig, bearer: &str) -> Self {
        let input_bytes_max = config.session_input_max.as_usize().min(u32::MAX as usize);
        Self {
            config: config.clone(),
            bearer: bearer.to_string(),
            follows_group: config.follows_group(),
            product_auth: config.product_auth.expose().to_string(),
            users: config.users.with_default_password(config.session_auth.expose()),
            limits: Limits {
                bulk_bytes_max: config.proto_max_bulk.0,
                args_max: Limits::ARGS_MAX,
                request_bytes_max: input_bytes_max,
                unauthenticated: false,
            },
            session_requests_max: u32::try_from(config.session_max_pipeline)
                .unwrap_or(u32::MAX / 2),
            output_bytes_soft: config.session_output_soft.as_usize(),
            output_bytes_hard: config.session_output_hard.as_usize(),
            clients_bytes_max: config.clients_bytes_max(),
            monitor_output_bytes_max: config.monitor_output_max.as_usize(),
            input_bytes_max,
            large_bytes: 32 << 10,
            session_recv_timeout_s: whole_seconds(config.session_recv_timeout.0),
            session_send_timeout_s: whole_seconds(config.session_send_timeout.0),
            hot_keys: config.hot_keys.is_on().then(|| HotKeySettings {
                stale_us: us(config.hot_keys_stale_max.0),
                include: config.hot_keys_include.clone(),
                exclude: config.hot_keys_exclude.clone(),
                databases: config.hot_keys_databases.clone(),
            }),
            backend_output_bytes_max: config.backend_output_max.as_usize(),
            recv_timeout_us: us(config.backend_recv_timeout.0),
            send_timeout_us: us(config.backend_send_timeout.0),
            connect_timeout_us: us(config.backend_connect_timeout.0),
            reconnect_us_max: us(config.backend_reconnect_max.0),
            ping_us: us(config.backend_ping_period.0),
            ping_timeout_us: us(config.backend_ping_timeout.0),
            silent_us: 500_000,
            late_us: 50_000,
            shards: 1,
            departed_max: 4096,
            failover_wait_us: us(config.failover_wait.0),
            replica_lag_us: us(config.replica_lag_max.0),
            databases: u16::try_from(config.backend_number_databases).unwrap_or(u16::MAX),
            slow_us: config
                .slowlog_log_slower_than
                .0
                .map_or(u32::MAX, |limit| u32::try_from(limit.as_micros()).unwrap_or(u32::MAX)),
        }
    }
}
