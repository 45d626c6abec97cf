//! `LATENCY HISTOGRAM`.

use super::super::state::State;
use super::{Refusal, is};
use codis_dataplane::resp::{Protocol, write};
use codis_dataplane::stats::{CommandStats, Histogram};
use std::collections::BTreeMap;

/// `LATENCY HISTOGRAM [command ...]`
pub(super) async fn histogram(
    state: &State,
    names: &[Vec<u8>],
    protocol: Protocol,
) -> Result<Vec<u8>, Refusal> {
    let snapshot = state.sample().await;
    if let Some(&missing) = snapshot.missing.first() {
        return Err(missing.into());
    }
    Ok(written(&snapshot.totals.commands, names, protocol))
}

/// The reply: for each command, the number of calls, and how many were faster than each power of
/// two in microseconds.
fn written(
    commands: &BTreeMap<&'static str, CommandStats>,
    names: &[Vec<u8>],
    protocol: Protocol,
) -> Vec<u8> {
    // The name of a container selects all its subcommands.
    let named = |name: &str| {
        let container = name.split('|').next().unwrap_or(name);
        names.is_empty() || names.iter().any(|asked| is(asked, name) || is(asked, container))
    };
    let seen = |(name, stats): &(&&str, &CommandStats)| named(name) && stats.latency.count() > 0;
    let shown: Vec<(&&str, &CommandStats)> = commands.iter().filter(seen).collect();
    let mut out = Vec::new();
    write::map(&mut out, protocol, shown.len());
    for (name, stats) in shown {
        write::bulk(&mut out, name.as_bytes());
        write::map(&mut out, protocol, 2);
        write::bulk(&mut out, b"calls");
        write::integer(&mut out, stats.latency.count() as i64);
        write::bulk(&mut out, b"histogram_usec");
        let buckets = buckets(&stats.latency);
        write::map(&mut out, protocol, buckets.len());
        for (bound_us, count) in buckets {
            write::integer(&mut out, bound_us);
            write::integer(&mut out, count as i64);
        }
    }
    out
}

/// The bound of each non-empty bucket, with the number of calls up to it.
fn buckets(histogram: &Histogram) -> Vec<(i64, u64)> {
    let mut below = 0;
    let mut buckets = Vec::new();
    for (i, count) in histogram.counts.iter().enumerate().filter(|(_, count)| **count > 0) {
        below += count;
        buckets.push((1 << i, below));
    }
    buckets
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_bucket_counts_all_faster_requests() {
        let mut get = CommandStats::default();
        [3, 3, 5, 900].into_iter().for_each(|us| get.latency.record(us));
        let mut config = CommandStats::default();
        config.latency.record(0);
        let commands = BTreeMap::from([
            ("config|get", config),
            ("get", get),
            ("set", CommandStats::default()),
        ]);
        let shown = |names: &[&[u8]]| {
            let names: Vec<Vec<u8>> = names.iter().map(|name| name.to_vec()).collect();
            let reply = written(&commands, &names, Protocol::Resp2);
            String::from_utf8(reply).expect("text").replace("\r\n", " ")
        };
        let of_get = "$3 get *4 $5 calls :4 $14 histogram_usec *6 :4 :2 :8 :3 :1024 :4 ";
        assert_eq!(shown(&[b"GET", b"set", b"nosuch"]), format!("*2 {of_get}"));
        let of_config = "$10 config|get *4 $5 calls :1 $14 histogram_usec *2 :1 :1 ";
        assert_eq!(shown(&[b"config"]), format!("*2 {of_config}"));
        assert_eq!(shown(&[]), format!("*4 {of_config}{of_get}"));
    }
}
