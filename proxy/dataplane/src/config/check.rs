//! Finds invalid texts and combinations. The table has the limits of single numbers.

use super::JodisName;
use super::ProxyConfig;
use super::listen::{Listen, ProtoType};
use crate::address::{check_tcp, host_port};
use crate::balancers::Network;
use crate::figures::Version;
use crate::users::User;
use codis_config::fits_header;
use codis_service::config::{Configuration, Fault, Table};
use codis_state::migration::settings::{is_removed, skip_note};

impl Configuration for ProxyConfig {
    fn skip_note(&self, key: &str, value: &str) -> Option<String> {
        // The settings of the product were never keys of this file.
        skip_note(key, value).filter(|_| !is_removed(key))
    }

    fn check(&self) -> Vec<Fault> {
        let mut found = self.out_of_range();
        names(self, &mut found);
        users(self, &mut found);
        group(self, &mut found);
        tls(self, &mut found);
        modes(self, &mut found);
        sizes(self, &mut found);
        jodis(self, &mut found);
        found.extend(codis_config::check_backend_user(&self.backend_user));
        found
    }

    fn address_keys(&self) -> &'static [&'static str] {
        &[
            "admin_addr",
            "proxy_addr",
            "proxy_tls_addr",
            "proxy_cluster_addr",
            "proxy_cluster_announce",
            "proxy_sentinel_addr",
            "proxy_sentinel_announce",
            "meta_addr",
            "jodis_addr",
            "metrics_report_statsd_server",
        ]
    }
}

fn fault(found: &mut Vec<Fault>, key: &'static str, what: impl Into<String>) {
    found.push(Fault::new(key, what));
}

fn names(config: &ProxyConfig, found: &mut Vec<Fault>) {
    let name = &config.product_name;
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
    if name.is_empty() {
        fault(found, "product_name", "is empty; a proxy belongs to a product");
    } else if !name.chars().all(allowed) {
        let what =
            format!("\"{name}\" has characters other than letters, digits, '_', '-' and '.'");
        fault(found, "product_name", what);
    }
    if let Some(version) = config.fixed_redis_version().filter(|it| Version::parse(it).is_none()) {
        let what = format!(
            "\"{version}\" is not a version: give three numbers, such as \"7.0.15\", or \"auto\""
        );
        fault(found, "session_redis_version", what);
    }
    if let Err(what) = host_port(&config.admin_addr) {
        fault(found, "admin_addr", what);
    }
    if let Err(what) = Listen::parse(config.proto_type, &config.proxy_addr) {
        found.push(Fault { keys: vec!["proxy_addr", "proto_type"], what });
    }
}

/// Finds users that nobody can log in as.
fn users(config: &ProxyConfig, found: &mut Vec<Fault>) {
    let is_shut = |user: &&User| user.is_enabled() && !user.has_password();
    for user in config.users.iter().filter(is_shut).filter(|_| !config.proxy_tls_users) {
        let what = format!(
            "user \"{}\": nobody can log in as it: set passwords, no_password = true or enabled = \
             false, or let certificates name users (proxy_tls_users)",
            user.name()
        );
        fault(found, "users", what);
    }
}

/// Checks the settings that a proxy with a metadata group needs.
fn group(config: &ProxyConfig, found: &mut Vec<Fault>) {
    for member in &config.meta_addr {
        if let Err(what) = check_tcp(member) {
            fault(found, "meta_addr", what);
        }
    }
    if !config.follows_group() {
        return;
    }
    if !fits_header(config.product_auth.expose()) {
        let what =
            "has a control character, which cannot be sent to the metadata group; choose another";
        fault(found, "product_auth", what);
    }
    if config.data_dir.is_empty() {
        let what = "is empty; set it to the directory where the proxy saves its last topology";
        fault(found, "data_dir", what);
    } else if config.meta.embedded && config.data_dir == config.meta.member.data_dir {
        let what = "is also the member's; the proxy and the embedded member need separate ones";
        fault(found, "data_dir", what);
    }
}

/// Checks that TLS settings are complete.
fn tls(config: &ProxyConfig, found: &mut Vec<Fault>) {
    let mut needs = |key: &'static str, other: &'static str, lacks: bool| {
        if lacks {
            let what = format!("{key} needs {other}");
            found.push(Fault { keys: vec![key, other], what });
        }
    };
    let serves = !config.proxy_tls_addr.is_empty();
    let unset = |text: &str| text.is_empty();
    needs(
        "proxy_tls_addr",
        "proxy_tls_certificate",
        serves && unset(&config.proxy_tls_certificate),
    );
    needs("proxy_tls_addr", "proxy_tls_key", serves && unset(&config.proxy_tls_key));
    let cluster = config.proxy_cluster_tls;
    let has_certificate = !unset(&config.proxy_tls_certificate);
    needs("proxy_cluster_tls", "proxy_tls_certificate", cluster && !has_certificate);
    needs("proxy_cluster_tls", "proxy_tls_key", cluster && unset(&config.proxy_tls_key));
    needs("proxy_sentinel_tls", "proxy_tls_addr", config.proxy_sentinel_tls && !serves);
    let names = config.proxy_tls_users && unset(&config.proxy_tls_client_ca);
    needs("proxy_tls_users", "proxy_tls_client_ca", names);
    needs("backend_tls", "backend_tls_ca", config.backend_tls && unset(&config.backend_tls_ca));
    let (certificate, key) = (&config.backend_tls_certificate, &config.backend_tls_key);
    needs("backend_tls_certificate", "backend_tls_key", !unset(certificate) && unset(key));
    needs("backend_tls_key", "backend_tls_certificate", !unset(key) && unset(certificate));
    if serves && let Err(what) = Listen::parse(ProtoType::Tcp, &config.proxy_tls_addr) {
        fault(found, "proxy_tls_addr", what);
    }
}

/// Checks the ports for clients in cluster mode and in Sentinel mode, and the load balancers.
fn modes(config: &ProxyConfig, found: &mut Vec<Fault>) {
    let ports = [
        (
            ("proxy_cluster_addr", &config.proxy_cluster_addr),
            ("proxy_cluster_announce", &config.proxy_cluster_announce),
        ),
        (
            ("proxy_sentinel_addr", &config.proxy_sentinel_addr),
            ("proxy_sentinel_announce", &config.proxy_sentinel_announce),
        ),
    ];
    for ((key, address), (other, announced)) in ports {
        if !address.is_empty()
            && let Err(what) = Listen::parse(ProtoType::Tcp, address)
        {
            fault(found, key, what);
        }
        if announced.is_empty() {
            continue;
        }
        if address.is_empty() {
            found.push(Fault { keys: vec![other, key], what: format!("{other} needs {key}") });
        } else if let Err(what) = check_tcp(announced) {
            fault(found, other, what);
        }
    }
    let names_path = !config.proxy_sentinel_tls && host_port(&config.proxy_addr).is_err();
    if !config.proxy_sentinel_addr.is_empty() && names_path {
        let what = "a Sentinel cannot name a unix socket: give proxy_addr as host:port".to_owned();
        found.push(Fault { keys: vec!["proxy_sentinel_addr", "proxy_addr"], what });
    }
    for what in config.proxy_protocol_from.iter().filter_map(|text| Network::parse(text).err()) {
        fault(found, "proxy_protocol_from", what);
    }
}

fn sizes(config: &ProxyConfig, found: &mut Vec<Fault>) {
    if config.session_output_soft > config.session_output_hard {
        found.push(Fault {
            keys: vec!["session_output_soft", "session_output_hard"],
            what: format!(
                "session_output_soft \"{}\" is more than session_output_hard \"{}\"",
                config.session_output_soft, config.session_output_hard
            ),
        });
    }
}

/// Checks the addresses of ZooKeeper or etcd.
fn jodis(config: &ProxyConfig, found: &mut Vec<Fault>) {
    let addresses = config.jodis_addr.split(',').map(str::trim);
    for address in addresses.filter(|_| !config.jodis_addr.is_empty()) {
        if config.jodis_name == JodisName::Zookeeper
            && !address.is_empty()
            && !address.contains(':')
        {
            // Port 2181 is meant.
            continue;
        }
        if let Err(what) = host_port(address.strip_prefix("http://").unwrap_or(address)) {
            fault(found, "jodis_addr", what);
        }
    }
}
