//! The load on a product, from what its proxies report every second.
//!
//! [`Meter`] computes rates from counters. The functions here merge the hot keys, big keys, busy
//! clients and overloads of several shards or proxies.

mod meter;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use codis_proto::admin::v1 as api;
use codis_proto::link::v1::{BigKey, BusyClient, HotKey, KeyWriter, LoadShare, Overload, Stats};

pub use meter::{Meter, Rates};

/// How many clients that write a hot key are named.
const WRITERS_MAX: usize = 3;

const REQUEST_CHARS_MAX: usize = 256;

/// How many commands and clients of an overloaded server are named, and from which share on.
const SHARES_MAX: usize = 5;
const SHARE_PER_MILLE_MIN: u32 = 1;

/// The keys with the most requests, at most `max`, the most frequent first. If several lists have
/// the same key, its rates are added up.
#[must_use]
pub fn hot_keys<'a>(lists: impl IntoIterator<Item = &'a HotKey>, max: usize) -> Vec<HotKey> {
    let mut keys: BTreeMap<(u32, &[u8]), HotKey> = BTreeMap::new();
    for hot in lists {
        let exact = || HotKey { ops_per_s_error: Some(0), ..HotKey::default() };
        let known = keys.entry((hot.database, &hot.key)).or_insert_with(exact);
        // The samples of shards are independent.
        let errors = known.ops_per_s_error.zip(hot.ops_per_s_error);
        let ops_per_s_error = errors.map(|(one, other)| (one as f64).hypot(other as f64) as u64);
        let ops_per_s = known.ops_per_s + hot.ops_per_s;
        let cached = known.cached || hot.cached;
        let writers = merged(std::mem::take(&mut known.writers), &hot.writers);
        *known = HotKey { ops_per_s, ops_per_s_error, cached, writers, ..hot.clone() };
    }
    let mut keys: Vec<HotKey> = keys.into_values().collect();
    keys.sort_by_key(|hot| Reverse(hot.ops_per_s));
    keys.truncate(max);
    for hot in &mut keys {
        hot.writers.sort_by_key(|writer| Reverse(writer.ops_per_s));
        hot.writers.truncate(WRITERS_MAX);
    }
    keys
}

/// The reports of several shards or proxies, added up for each server.
#[must_use]
pub fn overloads<'a>(reports: impl IntoIterator<Item = &'a Overload>) -> Vec<Overload> {
    let mut servers: BTreeMap<&str, Vec<&Overload>> = BTreeMap::new();
    for report in reports {
        servers.entry(&report.address).or_default().push(report);
    }
    let sum = |(address, all): (&str, Vec<&Overload>)| Overload {
        address: address.to_owned(),
        waiting: all.iter().map(|it| it.waiting).sum(),
        commands: largest_shares(all.iter().flat_map(|it| &it.commands)),
        clients: largest_shares(all.iter().flat_map(|it| &it.clients)),
    };
    servers.into_iter().map(sum).collect()
}

fn largest_shares<'a>(shares: impl Iterator<Item = &'a LoadShare>) -> Vec<LoadShare> {
    let mut sums: BTreeMap<&str, u32> = BTreeMap::new();
    for share in shares {
        let sum = sums.entry(&share.name).or_default();
        *sum = sum.saturating_add(share.per_mille).min(1000);
    }
    let share = |(name, per_mille): (&str, u32)| LoadShare { name: name.to_owned(), per_mille };
    let mut shares: Vec<LoadShare> = sums.into_iter().map(share).collect();
    shares.retain(|share| share.per_mille >= SHARE_PER_MILLE_MIN);
    shares.sort_by_key(|share| Reverse(share.per_mille));
    shares.truncate(SHARES_MAX);
    shares
}

/// The clients of both lists that write a key. The rates of a client that is in both are added up.
fn merged(mut writers: Vec<KeyWriter>, others: &[KeyWriter]) -> Vec<KeyWriter> {
    for other in others {
        let is_other =
            |known: &&mut KeyWriter| known.host == other.host && known.name == other.name;
        match writers.iter_mut().find(is_other) {
            Some(known) => known.ops_per_s += other.ops_per_s,
            None => writers.push(other.clone()),
        }
    }
    writers
}

/// The keys that use the most memory, at most `max`, largest first.
#[must_use]
pub fn big_keys<'a>(lists: impl IntoIterator<Item = &'a BigKey>, max: usize) -> Vec<BigKey> {
    let mut keys: BTreeMap<(u32, &[u8]), &BigKey> = BTreeMap::new();
    for big in lists {
        let known = keys.entry((big.database, &big.key)).or_insert(big);
        if big.bytes > known.bytes {
            *known = big;
        }
    }
    let mut keys: Vec<&BigKey> = keys.into_values().collect();
    keys.sort_by_key(|big| Reverse(big.bytes));
    keys.into_iter().take(max).cloned().collect()
}

/// The clients with the most traffic, at most `max`, busiest first.
#[must_use]
pub fn busy_clients<'a, T: 'a>(
    lists: impl IntoIterator<Item = (&'a BusyClient, T)>,
    max: usize,
) -> Vec<(&'a BusyClient, T)> {
    let mut clients: Vec<_> = lists.into_iter().collect();
    clients.sort_by_key(|(client, _)| Reverse((client.bytes_per_s, client.ops_per_s)));
    clients.truncate(max);
    clients
}

/// A key as text of at most `max` characters. A key that is not plain text is quoted and escaped.
#[must_use]
pub fn shown(key: &[u8], max: usize) -> String {
    let text = match std::str::from_utf8(key) {
        Ok(text) if !text.is_empty() && !text.contains(|c: char| c.is_control() || c == ' ') => {
            text.to_owned()
        }
        _ => format!("\"{}\"", key.escape_ascii()),
    };
    cut(text, max)
}

/// A text of at most `max` characters, and three dots if it was longer.
#[must_use]
pub fn cut(text: String, max: usize) -> String {
    match text.char_indices().nth(max) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

/// A request in readable form, cut after 256 characters.
#[must_use]
pub fn shown_request(args: &[Vec<u8>]) -> String {
    let words = Vec::from_iter(args.iter().map(|arg| shown(arg, usize::MAX)));
    cut(words.join(" "), REQUEST_CHARS_MAX)
}

/// The arguments in the text of [`shown_request`], with their quotes.
pub fn arguments(request: &str) -> impl Iterator<Item = &str> {
    let (mut is_quoted, mut is_escaped, mut is_first) = (false, false, true);
    request.split(move |letter| {
        let ends = letter == ' ' && !is_quoted;
        is_quoted ^= letter == '"' && !is_escaped && (is_first || is_quoted);
        (is_escaped, is_first) = (is_quoted && letter == '\\' && !is_escaped, ends);
        ends
    })
}

/// The requests of clients per second that each server gets, by its address. Its own figure would
/// include those of Codis. `None` if a proxy has not reported them.
#[must_use]
pub fn server_rates(proxies: &[api::Proxy]) -> Option<BTreeMap<&str, u64>> {
    let mut all = BTreeMap::new();
    for (stats, _) in present(proxies) {
        for (server, rate) in &stats.server_rates.as_ref()?.requests_per_second {
            *all.entry(server.as_str()).or_default() += rate;
        }
    }
    Some(all)
}

/// The counters of the connected proxies, with their addresses.
pub fn present(proxies: &[api::Proxy]) -> impl Iterator<Item = (&Stats, &str)> {
    let connected = proxies.iter().filter(|proxy| proxy.connected);
    connected.filter_map(|proxy| Some((proxy.stats.as_ref()?, &*proxy.model.as_ref()?.proxy_addr)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_several_proxies_report_is_listed_once() {
        let hot = |key: &str, ops_per_s| HotKey {
            key: key.into(),
            ops_per_s,
            server: "a:1".into(),
            ..HotKey::default()
        };
        let lists = [hot("a", 5), hot("b", 7), hot("a", 4), hot("c", 1)];
        assert_eq!(hot_keys(&lists, 2), [hot("a", 9), hot("b", 7)]);

        let big = |key: &str, bytes| BigKey { key: key.into(), bytes, ..BigKey::default() };
        let lists = [big("a", 5), big("b", 7), big("a", 9), big("c", 1)];
        assert_eq!(big_keys(&lists, 2), [big("a", 9), big("b", 7)]);
    }

    #[test]
    fn the_clients_that_write_a_key_most_through_all_proxies_are_named() {
        let hot = |writers: &[(&str, u64)]| {
            let one = |&(name, ops_per_s): &(&str, u64)| KeyWriter {
                host: "10.0.0.1".into(),
                name: name.into(),
                ops_per_s,
            };
            HotKey { writers: writers.iter().map(one).collect(), ..HotKey::default() }
        };
        let lists = [hot(&[("a", 9), ("b", 5), ("c", 4)]), hot(&[("d", 8), ("c", 6)]), hot(&[])];
        assert_eq!(hot_keys(&lists, 1), [hot(&[("c", 10), ("a", 9), ("d", 8)])]);
    }

    #[test]
    fn the_busiest_clients_of_several_proxies_come_first() {
        let client = |bytes_per_s| BusyClient { bytes_per_s, ..BusyClient::default() };
        let (first, second) = ([client(5), client(1)], [client(3)]);
        let lists = first.iter().map(|one| (one, "a")).chain(second.iter().map(|one| (one, "b")));
        assert_eq!(busy_clients(lists, 2), [(&client(5), "a"), (&client(3), "b")]);
    }
}
