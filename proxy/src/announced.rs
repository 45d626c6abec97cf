//! The addresses that a proxy announces to the others, and through them to clients.

use crate::address::{host_port, join};
use crate::listening::Listening;
use codis_dataplane::config::ProxyConfig;
use codis_proto::link::v1::Peer;
use std::net::SocketAddr;

/// The addresses that this proxy announces. `host_proxy` is the value of `--host-proxy`.
#[must_use]
pub fn announced(
    config: &ProxyConfig,
    listening: &Listening,
    hostname: &str,
    host_proxy: Option<&str>,
) -> Peer {
    let chosen_host = host_proxy.and_then(|address| Some(host_port(address).ok()?.0));
    let bound = |key: &str| listening.bound(key).parse::<SocketAddr>().ok();
    let is_open = |key: &str| bound(key).is_some_and(|bound| bound.ip().is_unspecified());
    let shown = |key: &str, chosen: &str| match (bound(key), chosen_host) {
        _ if !chosen.is_empty() => chosen.to_owned(),
        (None, _) => String::new(),
        (Some(bound), Some(host)) => join(host, bound.port()),
        (Some(bound), None) if is_open(key) => join(hostname, bound.port()),
        (Some(bound), None) => bound.to_string(),
    };
    Peer {
        addr: shown("proxy_addr", host_proxy.unwrap_or_default()),
        tls_addr: shown("proxy_tls_addr", ""),
        cluster_addr: shown("proxy_cluster_addr", &config.proxy_cluster_announce),
        cluster_tls: config.proxy_cluster_tls,
        sentinel_addr: shown("proxy_sentinel_addr", &config.proxy_sentinel_announce),
        sentinel_tls: config.proxy_sentinel_tls,
        hostname: hostname.to_owned(),
        is_host_guessed: host_proxy.is_none()
            && (is_open("proxy_addr") || is_open("proxy_tls_addr")),
        datacenter: config.proxy_datacenter.clone(),
    }
}
