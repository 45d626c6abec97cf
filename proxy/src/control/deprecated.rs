//! Keeps the fields of earlier releases in INFO, `/metrics` and `/proxy`, for programs that read
//! them.

use codis_dataplane::config::ProxyConfig;
use codis_dataplane::stats::{Kind, Metric, ShardMetrics};
use serde_json::Value;

const fn retired(family: &'static str, info: &'static str) -> Metric<ShardMetrics> {
    let help = "Deprecated, always 0: proxies no longer move keys.";
    Metric { family, kind: Kind::Counter, help, info: Some(info), value: |_| 0.0 }
}

/// Counters of events that no longer happen.
pub(super) static RETIRED: &[Metric<ShardMetrics>] = &[
    retired("codis_moves_requests_waited_total", "moves_requests_waited"),
    retired("codis_moves_keys_asked_total", "moves_keys_asked"),
    retired("codis_moves_keys_moved_total", "moves_keys_moved"),
    retired("codis_moves_failures_total", "moves_failures"),
];

/// The `config` object of `/proxy`. `jodis_auth` is a secret, so its field is always empty.
pub(crate) fn shown_config(config: &ProxyConfig) -> Value {
    let mut shown = config.to_json();
    shown["jodis_auth"] = "".into();
    shown
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_service::config::Secret;

    #[test]
    fn the_password_for_jodis_is_shown_as_empty() {
        let config = ProxyConfig { jodis_auth: Secret::new("hunter2"), ..ProxyConfig::default() };
        let shown = shown_config(&config);
        assert_eq!(shown["jodis_auth"], "");
        assert!(!shown.to_string().contains("hunter2"));
    }
}
