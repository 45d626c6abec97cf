//! What members, proxies and `codis-admin` share about users, beyond the rules of the state.
//!
//! [`names`] knows which commands a rule can name, and [`shares`] divides the limits.

pub(crate) mod names;
pub mod shares;

use std::collections::BTreeMap;

use codis_conventions::text::count;
use codis_proto::link::v1::{Stats, UserUsage};
use codis_proto::meta::v1::UserLimits;
use codis_service::hex::hex;
use sha2::{Digest, Sha256};

/// A rule with the hash of its password, if it has one: `>secret` becomes `#2bb8...`. So no
/// password is sent or stored. `None` if any other rule is not UTF-8.
#[must_use]
pub fn hashed(rule: &[u8]) -> Option<String> {
    match rule.split_first() {
        Some((b'>', password)) => Some(format!("#{}", hex(&Sha256::digest(password)))),
        Some((b'<', password)) => Some(format!("!{}", hex(&Sha256::digest(password)))),
        _ => str::from_utf8(rule).ok().map(without_all_databases),
    }
}

/// Drops Valkey's `alldbs`, also in a selector. Every user has all databases.
fn without_all_databases(rule: &str) -> String {
    let kept = |word: &str| match word.trim_matches(['(', ')']) {
        inner if inner.eq_ignore_ascii_case("alldbs") => word.replace(inner, ""),
        _ => word.to_owned(),
    };
    Vec::from_iter(rule.split(' ').map(kept)).join(" ")
}

/// Applies [`hashed`] to rules that are text.
pub fn hash_passwords(rules: &mut [String]) {
    for rule in rules {
        *rule = hashed(rule.as_bytes()).unwrap_or_default();
    }
}

/// The usage of each user at these proxies together.
#[must_use]
pub fn usage<'a>(proxies: impl IntoIterator<Item = &'a Stats>) -> BTreeMap<&'a str, UserUsage> {
    let mut all = BTreeMap::<&str, UserUsage>::new();
    for (name, one) in proxies.into_iter().flat_map(|stats| &stats.users) {
        let sum = all.entry(name).or_default();
        *sum = UserUsage {
            requests: sum.requests + one.requests,
            bytes: sum.bytes + one.bytes,
            connections: sum.connections + one.connections,
            held_us: sum.held_us + one.held_us,
            refusals: sum.refusals + one.refusals,
            requests_per_second: sum.requests_per_second + one.requests_per_second,
            bytes_per_second: sum.bytes_per_second + one.bytes_per_second,
            held_us_per_second: sum.held_us_per_second + one.held_us_per_second,
        };
    }
    all
}

/// Limits for people, such as `1000 requests/s, 20 connections`.
#[must_use]
pub fn limits_text(limits: Option<UserLimits>) -> String {
    let Some(UserLimits { requests_per_second, bytes_per_second, connections }) = limits else {
        return "none".to_owned();
    };
    let each = [
        (requests_per_second > 0).then(|| format!("{requests_per_second} requests/s")),
        (bytes_per_second > 0).then(|| format!("{} MB/s", megabytes(bytes_per_second))),
        (connections > 0).then(|| count(connections, "connection")),
    ];
    Vec::from_iter(each.into_iter().flatten()).join(", ")
}

/// The bytes of a megabyte in limits.
pub const MEGABYTE: f64 = (1 << 20) as f64;

/// Bytes as megabytes, to the thousandth that operators can give.
#[must_use]
pub fn megabytes(bytes: u64) -> f64 {
    (bytes as f64 / MEGABYTE * 1e3).round() / 1e3
}
