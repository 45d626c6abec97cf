//! MEMORY STATS: the figures of all masters, in the form that one server gives them.

use super::{FanOuts, Part, Work, check};
use crate::engine::core::{Call, Core, Flow, Lane};
use crate::figures::{foreign_key_count, weighted_mean};
use crate::resp::{Protocol, encode, read, write};
use codis_conventions::reserved::{COPY_KEY, KEPT_KEYS};

/// The figures that are quotients, each with its divisor. All others are added up.
const QUOTIENTS: [(&str, &str); 7] = [
    ("keys.bytes-per-key", "keys.count"),
    ("dataset.percentage", "total.allocated"),
    ("peak.percentage", "peak.allocated"),
    ("allocator-fragmentation.ratio", "allocator.allocated"),
    ("allocator-rss.ratio", "allocator.active"),
    ("rss-overhead.ratio", "allocator.resident"),
    ("fragmentation", "total.allocated"),
];

/// The names and the encoded values of one master's map.
type Map<'a> = Vec<(&'a [u8], &'a [u8])>;

impl FanOuts {
    /// Asks each master for its figures, and for the two counts of keys that are not clients'.
    pub(super) fn memory_stats(&mut self, core: &mut Core, call: Call<'_>) -> Flow {
        let Call { session, id, request } = call;
        let lane = Lane { database: 0, ..core.sessions[session].lane() };
        let masters = core.masters();
        if masters.is_empty() {
            return core.refuse_nowhere(session, id);
        }
        let backends: Vec<_> = masters.iter().map(|it| core.lane_to(it.server, lane)).collect();
        if let Err(flow) = check(core, session, id, &backends) {
            return flow;
        }
        let exists = ["EXISTS"].into_iter().chain(KEPT_KEYS).map(str::as_bytes);
        let exists = encode::request(&exists.collect::<Vec<_>>());
        let copies = encode::request(&[b"HVALS", COPY_KEY.as_bytes()]);
        let fan = self.begin(core, session, id, Work::Memory);
        for (master, backend) in masters.iter().zip(backends) {
            for request in [request.bytes, &exists, &copies] {
                self.put(core, fan, master.number, backend, request);
            }
        }
        Flow::Next
    }
}

/// The reply to MEMORY STATS, or the first one of a master that is not a map.
pub(super) fn merge(parts: &[Part], protocol: Protocol) -> Vec<u8> {
    let (mut maps, mut hidden) = (Vec::new(), 0);
    for [stats, reserved, copies] in parts.as_chunks().0 {
        let Some(map) = map(&stats.reply) else { return stats.reply.clone() };
        maps.push(map);
        hidden += read::integer(&reserved.reply).unwrap_or(0);
        hidden += foreign_key_count(&copies.reply).unwrap_or(0);
    }
    let mut out = Vec::new();
    join(&maps, hidden, protocol, &mut out);
    out
}

fn map(reply: &[u8]) -> Option<Map<'_>> {
    let all: Vec<&[u8]> = read::map(reply)?.collect();
    all.as_chunks::<2>().0.iter().map(|pair| Some((read::word(pair[0])?, pair[1]))).collect()
}

fn value<'a>(map: &Map<'a>, name: &[u8]) -> Option<&'a [u8]> {
    map.iter().find(|(known, _)| *known == name).map(|(_, value)| *value)
}

/// An integer, or a double of either protocol.
fn real(reply: &[u8]) -> Option<f64> {
    let text = read::text(reply).or_else(|| reply.get(1..))?;
    str::from_utf8(text).ok()?.trim_end().parse().ok().filter(|real: &f64| real.is_finite())
}

/// Writes one map with the names of all. `hidden` keys are not counted.
fn join(maps: &[Map<'_>], hidden: i64, protocol: Protocol, out: &mut Vec<u8>) {
    let mut names: Vec<&[u8]> = Vec::new();
    for (name, _) in maps.iter().flatten() {
        if !names.contains(name) {
            names.push(name);
        }
    }
    write::map(out, protocol, names.len());
    for name in names {
        write::bulk(out, name);
        let values = || maps.iter().filter_map(|map| value(map, name));
        let divisor = QUOTIENTS.iter().find(|it| it.0.as_bytes() == name).map(|it| it.1);
        let weight = |map| divisor.and_then(|it| real(value(map, it.as_bytes())?)).unwrap_or(1.0);
        let mean = || {
            weighted_mean(
                maps.iter().filter_map(|map| Some((real(value(map, name)?)?, weight(map)))),
            )
        };
        let integers: Option<Vec<i64>> = values().map(read::integer).collect();
        let inner: Option<Vec<Map<'_>>> = values().map(map).collect();
        match (integers.map(|all| all.into_iter().fold(0, i64::saturating_add)), inner) {
            (Some(_), _) if divisor.is_some() => write::integer(out, mean() as i64),
            (Some(sum), _) if name == b"keys.count" => write::integer(out, (sum - hidden).max(0)),
            (Some(sum), _) => write::integer(out, sum),
            (None, Some(inner)) => join(&inner, 0, protocol, out),
            (None, None) if protocol == Protocol::Resp2 => {
                write::bulk(out, mean().to_string().as_bytes());
            }
            (None, None) => out.extend_from_slice(format!(",{}\r\n", mean()).as_bytes()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged(protocol: Protocol, stats: [&str; 2]) -> String {
        let replies = stats.into_iter().flat_map(|stats| [stats, ":1 ", "*0 "]);
        let part = |reply: &str| Part { group: 1, reply: reply.replace(' ', "\r\n").into() };
        let reply = merge(&replies.map(part).collect::<Vec<_>>(), protocol);
        String::from_utf8(reply).expect("text").replace("\r\n", " ")
    }

    #[test]
    fn numbers_are_added_also_within_databases_and_quotients_are_weighted() {
        let stats = [
            "%4 +total.allocated :1 +fragmentation ,5 +keys.count :3 +db.0 %1 +main :7 ",
            "%5 +total.allocated :3 +fragmentation ,1 +keys.count :4 +db.0 %1 +main :2 +db.2 %0 ",
        ];
        let sums = "%5 $15 total.allocated :4 $13 fragmentation ,2 $10 keys.count :5 \
                    $4 db.0 %1 $4 main :9 $4 db.2 %0 ";
        assert_eq!(merged(Protocol::Resp3, stats), sums);
        let stats = ["*2 +fragmentation $1 1 ", "*2 +fragmentation $1 2 "];
        assert_eq!(merged(Protocol::Resp2, stats), "*2 $13 fragmentation $3 1.5 ");
        assert_eq!(merged(Protocol::Resp2, [stats[0], "-ERR "]), "-ERR ");
    }
}
