//! Validates values, alone and in combination, and converts times to Raft's ticks.

use super::MetaConfig;
use super::members::{self, Entry};
use codis_service::address::host_port;
use codis_service::config::{Configuration, Fault, Table};
use codis_state::limits::{ADDRESS_BYTES_MAX, NAME_BYTES_MAX};
use std::time::Duration;

/// Ticks per heartbeat. Two, so that random election timeouts can differ by less than a heartbeat.
const HEARTBEAT_TICKS: u32 = 2;
/// How many heartbeats fit into an election timeout, so that a few lost ones do not start an
/// election.
const HEARTBEATS_IN_ELECTION: u32 = 3;

/// The times of a member, counted in ticks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Times {
    /// How long a tick is.
    pub tick: Duration,
    /// Ticks between heartbeats.
    pub heartbeat: usize,
    /// Ticks without a heartbeat after which a member starts an election; up to twice as many, at
    /// random.
    pub election: usize,
}

impl Default for Times {
    fn default() -> Self {
        Self { tick: Duration::from_millis(100), heartbeat: 2, election: 10 }
    }
}

/// Whether a password can be sent in the header of a call.
#[must_use]
pub fn fits_header(password: &str) -> bool {
    password.bytes().all(|byte| byte == b'\t' || !byte.is_ascii_control())
}

impl MetaConfig {
    /// The times, counted in ticks.
    #[must_use]
    pub fn ticks(&self) -> Times {
        let tick = self.heartbeat_interval.0 / HEARTBEAT_TICKS;
        let election = self.election_timeout.0.as_nanos().div_ceil(tick.as_nanos().max(1));
        Times {
            tick,
            election: usize::try_from(election).unwrap_or(usize::MAX),
            heartbeat: HEARTBEAT_TICKS as usize,
        }
    }
}

impl Configuration for MetaConfig {
    fn check(&self) -> Vec<Fault> {
        let mut found = self.out_of_range();
        names(self, &mut found);
        addresses(self, &mut found);
        founders(self, &mut found);
        times(self, &mut found);
        tls(self, &mut found);
        found
    }

    fn address_keys(&self) -> &'static [&'static str] {
        &["admin_addr", "host_admin", "dns_addr", "members"]
    }
}

/// What is wrong with the name of the user on servers. The leader deletes users with its own names.
#[must_use]
pub fn check_backend_user(name: &str) -> Option<Fault> {
    let is_ours =
        name == "codis-replica" || name.starts_with("codis:") || name.starts_with("__codis");
    (is_ours || !name.bytes().all(|byte| byte.is_ascii_graphic())).then(|| {
        Fault::new(
            "backend_user",
            "is reserved, or is not one word; choose a name such as \"codis\"",
        )
    })
}

fn names(config: &MetaConfig, found: &mut Vec<Fault>) {
    if let Err(refusal) = codis_state::check_name("product's name", &config.product_name) {
        found.push(Fault::new("product_name", refusal.message));
    }
    if !fits_header(config.product_auth.expose()) {
        let what = "has a control character, which no call can carry; choose another password";
        found.push(Fault::new("product_auth", what));
    }
    found.extend(check_backend_user(&config.backend_user));
    let others = [
        ("product_auth_also", &config.product_auth_also),
        ("viewer_auth", &config.viewer_auth),
        ("standby_auth", &config.standby_auth),
    ];
    for (key, _) in others.iter().filter(|(_, password)| !fits_header(password.expose())) {
        found.push(Fault::new(key, "has a control character; choose another password"));
    }
    let places =
        [("zone", &config.zone, NAME_BYTES_MAX), ("machine", &config.machine, ADDRESS_BYTES_MAX)];
    for (key, name, bytes_max) in places {
        if name.len() > bytes_max || name.contains(char::is_control) {
            let what = format!("must have at most {bytes_max} bytes, and no control character");
            found.push(Fault::new(key, what));
        }
    }
    if config.data_dir.is_empty() {
        let what = "is empty; give the directory for this member's log";
        found.push(Fault::new("data_dir", what));
    }
}

fn addresses(config: &MetaConfig, found: &mut Vec<Fault>) {
    match host_port(&config.admin_addr) {
        Err(what) => found.push(Fault::new("admin_addr", what)),
        Ok((_, 0)) => {
            let what = format!(
                "\"{}\" has port 0; others must know the port, so give one",
                config.admin_addr
            );
            found.push(Fault::new("admin_addr", what));
        }
        Ok(_) => {}
    }
    if let (false, Err(what)) = (config.dns_addr.is_empty(), host_port(&config.dns_addr)) {
        found.push(Fault::new("dns_addr", what));
    }
    if !is_domain(&config.dns_domain) {
        let what = format!("{:?} is not a domain, such as codis.example.org", config.dns_domain);
        found.push(Fault::new("dns_domain", what));
    }
    let shown = &config.host_admin;
    if let (false, Err(what)) = (shown.is_empty(), members::reachable(shown)) {
        found.push(Fault::new("host_admin", what));
    }
}

/// Whether a text is a domain name, with or without a dot at the end (RFC 1035, section 2.3.1).
/// Underscores are accepted too, because some networks use them.
fn is_domain(text: &str) -> bool {
    let is_label = |label: &str| {
        let known = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        (1..=63).contains(&label.len()) && label.bytes().all(known)
    };
    text.len() <= 190 && text.strip_suffix('.').unwrap_or(text).split('.').all(is_label)
}

/// Checks the list of members, and whether this member is in it.
fn founders(config: &MetaConfig, found: &mut Vec<Fault>) {
    let mut entries: Vec<Entry> = Vec::new();
    for text in &config.members {
        let entry = match Entry::parse(text) {
            Ok(entry) => entry,
            Err(what) => return found.push(Fault::new("members", what)),
        };
        let twice = entries.iter().find_map(|other| {
            if other.id == entry.id {
                Some(format!("two members have the number {}; give each its own", entry.id))
            } else if other.address == entry.address {
                Some(format!("two members have the address {}; give each its own", entry.address))
            } else {
                None
            }
        });
        if let Some(what) = twice {
            return found.push(Fault::new("members", what));
        }
        entries.push(entry);
    }
    let id = u64::from(config.member_id);
    if id != 0 && !entries.is_empty() && entries.iter().all(|entry| entry.id != id) {
        let what = format!(
            "{id} is not in members; they are {}: add this one, or correct its number",
            config.members.join(", ")
        );
        found.push(Fault { keys: vec!["member_id", "members"], what });
    }
}

fn times(config: &MetaConfig, found: &mut Vec<Fault>) {
    let (election, heartbeat) = (config.election_timeout, config.heartbeat_interval);
    let keys = vec!["heartbeat_interval", "election_timeout"];
    let is_known = found.iter().any(|fault| keys.contains(&fault.keys[0]));
    if !is_known && heartbeat.0 >= election.0 / HEARTBEATS_IN_ELECTION {
        let what = format!(
            "\"{heartbeat}\" is not less than a third of election_timeout \"{election}\": a late \
             heartbeat would start an election"
        );
        found.push(Fault { keys, what });
    }
}

fn tls(config: &MetaConfig, found: &mut Vec<Fault>) {
    if config.backend_tls && config.backend_tls_ca.is_empty() {
        let what = "backend_tls needs backend_tls_ca with it".to_owned();
        found.push(Fault { keys: vec!["backend_tls", "backend_tls_ca"], what });
    }
    let [certificate, key, ca] =
        [&config.tls_certificate, &config.tls_key, &config.tls_ca].map(|path| !path.is_empty());
    let mut missing = |given: &'static str, missing: &'static str| {
        let what = format!("{given} needs {missing} with it: both PEM files, or neither");
        found.push(Fault { keys: vec![given, missing], what });
    };
    match (certificate, key) {
        (true, false) => missing("tls_certificate", "tls_key"),
        (false, true) => missing("tls_key", "tls_certificate"),
        (false, false) if ca => missing("tls_ca", "tls_certificate"),
        _ => {}
    }
}
