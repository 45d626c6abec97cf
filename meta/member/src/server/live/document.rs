//! The content of open pages: one JSON document, built from the product's status.
//!
//! Empty fields (0, false, empty text) are omitted. Values that fluctuate all the time are rounded,
//! because pages receive every change. `assets/live.js` describes the fields.

use std::collections::BTreeMap;

use codis_problems::{Phrase, english};
use codis_proto::admin::v1 as api;
use codis_proto::link::v1::{BigKey, BusyClient, HotKey};
use codis_proto::meta::v1 as pb;
use pb::promotion;
use serde_json::{Map, Value, json};

use super::hour;
use crate::load::{self, Meter, Rates};
use crate::states::{self, Tone};

/// The fields of a server's INFO that the brief status includes.
pub(in crate::server) const INFO_FIELDS: [&str; 5] = [
    "uptime_in_seconds",
    "connected_clients",
    "keyspace_hits",
    "keyspace_misses",
    codis_reconcile::FINDINGS,
];

/// About how many of its own keys Codis looks up per second on a server. The server counts them
/// among its hits and misses.
const OWN_LOOKUPS_PER_S: u64 = 30;

/// A hit rate with a larger error than this, in percentage points, is not shown.
const HIT_ERROR_MAX: u64 = 10;

/// How many hot keys, big keys and busy clients are shown, of all proxies together.
const BUSIEST_MAX: usize = 20;

/// How many obstacles of an operation are shown.
const OBSTACLES_MAX: usize = 3;

/// How many characters of a key are shown.
const KEY_CHARS_MAX: usize = 120;

/// Builds the document. `meter` must have read the counters of the proxies.
pub(super) fn of(status: &api::Status, meter: &Meter) -> Value {
    let groups = status.groups.as_ref().map_or(&[][..], |groups| &groups.groups);
    let proxies = status.proxies.as_ref().map_or(&[][..], |proxies| &proxies.proxies);
    let slots = status.slots.as_ref().map_or(&[][..], |slots| &slots.slots);
    let masters = groups.iter().filter_map(|group| group.servers.first()?.facts.as_ref());
    let clients = proxies.iter().filter(|proxy| proxy.connected);
    let clients = clients.filter_map(|proxy| Some(proxy.stats.as_ref()?.sessions_alive)).sum();
    let leaving = status.proxies.as_ref().map_or(&[][..], |proxies| &proxies.leaving);
    let (severe, rates) = (status.severe_warnings as usize, load::server_rates(proxies));
    object([
        ("product", json!(status.product)),
        ("cluster", json!(format!("{:016x}", status.cluster))),
        ("version", json!(env!("CARGO_PKG_VERSION"))),
        ("epoch", json!(status.epoch)),
        ("problems", status.problems.iter().map(crate::json::of_problem).collect()),
        // Their texts, which say how many of them are severe.
        ("severe", json!(status.warnings[..severe.min(status.warnings.len())])),
        ("notes", json!(status.warnings[severe.min(status.warnings.len())..])),
        ("load", json!(hour::sample(&meter.all(), clients, masters))),
        ("slots", runs(slots)),
        ("phases", states::phases_of_moves().iter().map(phrase).collect()),
        ("moves", status.moves.as_ref().map_or(Value::Null, moves)),
        (
            "operations",
            status.operations.iter().flat_map(|it| &it.operations).map(operation).collect(),
        ),
        ("groups", by(groups, |group| group.gid.to_string(), |one| group(one, rates.as_ref()))),
        ("proxy_count", json!(proxies.len())),
        ("proxies", by(proxies, token, |one| proxy(one, status.epoch, meter.of(&token(one))))),
        ("leaving", json!(leaving)),
        ("sentinels", json!(status.sentinels)),
        ("members", status.members.as_ref().map_or(Value::Null, members)),
        ("backups", status.backups.as_ref().map_or(Value::Null, backups)),
        ("standby", status.standby.as_ref().map_or(Value::Null, standby)),
        ("spares", status.spares.iter().map(spare).collect()),
        ("survival", status.survival.as_ref().map_or(Value::Null, survival)),
        ("commands", commands(&meter.all())),
        ("hot_keys", hot_keys(proxies)),
        ("big_keys", big_keys(proxies)),
        ("busy_clients", busy_clients(proxies)),
    ])
}

/// An object with the non-empty fields.
fn object<const N: usize>(fields: [(&str, Value); N]) -> Value {
    let is_nothing = |value: &Value| match value {
        Value::Null | Value::Bool(false) => true,
        Value::Bool(true) => false,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    };
    let fields = fields.into_iter().filter(|(_, value)| !is_nothing(value));
    Value::Object(fields.map(|(name, value)| (name.to_owned(), value)).collect())
}

fn by<T>(list: &[T], key: impl Fn(&T) -> String, value: impl Fn(&T) -> Value) -> Value {
    Value::Object(list.iter().map(|one| (key(one), value(one))).collect::<Map<_, _>>())
}

/// Runs of slots with the same state: first, last, group. Moving slots also have the target group
/// and the place of their phase in `phases`, from 1.
fn runs(slots: &[pb::Slot]) -> Value {
    let state = |slot: &pb::Slot| {
        let action = slot.action.as_ref();
        let phase = action.map_or(0, |action| states::phase_of_move(action) + 1);
        (slot.group, action.map_or(0, |action| action.target), phase)
    };
    let mut runs: Vec<(usize, usize, (u32, u32, usize))> = Vec::new();
    for (id, slot) in slots.iter().enumerate() {
        let state = state(slot);
        match runs.last_mut() {
            Some((_, last, alike)) if *alike == state => *last = id,
            _ => runs.push((id, id, state)),
        }
    }
    let run = |(first, last, (group, target, phase)): (usize, usize, (u32, u32, usize))| match phase
    {
        0 => json!([first, last, group]),
        _ => json!([first, last, group, target, phase]),
    };
    runs.into_iter().map(run).collect()
}

fn backups(status: &api::BackupStatus) -> Value {
    let last = status.stored.as_ref().and_then(|stored| stored.last_good.as_ref());
    object([
        ("last_ms", json!(last.map(|last| last.unix_ms))),
        ("url", json!(last.map(|last| &last.url))),
        ("lag_s", json!(status.lag_ms.map(|ms| ms.div_ceil(1000).max(1)))),
    ])
}

fn standby(status: &api::StandbyStatus) -> Value {
    use pb::pairing::Phase::{Promoting, Standby};
    object([
        ("is_standby", json!(matches!(status.phase(), Standby | Promoting))),
        ("peer", json!(status.peer.as_ref().map(|peer| peer.addresses.join(", ")))),
        ("lag_s", json!(status.lag_ms.map(|ms| ms.div_ceil(1000).max(1)))),
    ])
}

fn survival(survival: &api::Survival) -> Value {
    survival.phrases.iter().map(phrase).collect()
}

fn phrase(shown: &Phrase) -> Value {
    let reasons = shown.reasons.iter().map(|(name, reason)| (name.clone(), phrase(reason)));
    object([
        ("code", json!(shown.code)),
        ("arguments", json!(shown.arguments)),
        ("reasons", reasons.collect()),
        ("text", json!(english(shown))),
    ])
}

/// A reason; an empty text if there is none.
fn reason(code: Option<&Phrase>) -> Value {
    code.map_or_else(|| object([("text", json!(""))]), phrase)
}

fn state((tone, shown): (Tone, Phrase)) -> Value {
    json!([tone, phrase(&shown)])
}

fn operation(operation: &api::Operation) -> Value {
    object([
        ("name", operation.phrase.as_ref().map_or(Value::Null, phrase)),
        ("kind", json!(operation.kind)),
        ("phase", phrase(&states::phase_of_operation(operation))),
        ("progress", operation.progress.as_ref().map_or(Value::Null, phrase)),
        ("awaits", operation.awaits.iter().map(phrase).collect()),
        (
            "obstacles",
            operation.obstacles.iter().take(OBSTACLES_MAX).map(crate::json::of_problem).collect(),
        ),
    ])
}

fn spare(spare: &api::Spare) -> Value {
    object([
        ("addr", json!(spare.addr)),
        ("datacenter", json!(spare.datacenter)),
        ("ready", json!(spare.ready)),
        ("state", phrase(&spare.state.clone().unwrap_or_default())),
        ("version", json!(spare.version)),
        ("memory", json!(spare.memory_bytes)),
    ])
}

/// The busiest commands: name, requests and errors per second, and the mean latency in
/// microseconds.
fn commands(rates: &Rates) -> Value {
    let mut all: Vec<_> = rates.commands.iter().collect();
    all.sort_by(|(_, one), (_, other)| other[0].total_cmp(&one[0]));
    let whole = |number: f64| rounded(number.ceil() as u64);
    let one = |(name, [calls, errors, us]): (&String, &[f64; 3])| {
        json!([name.to_uppercase(), whole(*calls), whole(*errors), whole(us / calls)])
    };
    all.into_iter().take(BUSIEST_MAX).map(one).collect()
}

fn moves(moves: &api::Moves) -> Value {
    let source = |source: &api::MoveSource| {
        object([
            ("addr", json!(source.addr)),
            ("doing", reason(source.doing_code.as_ref())),
            ("keys_total", json!(source.keys_total)),
            ("keys_moved", json!(source.keys_moved)),
            ("bytes_total", json!(source.bytes_total)),
            ("bytes_moved", json!(source.bytes_moved)),
            ("keys_per_s", json!(source.keys_a_second)),
            ("bytes_per_s", json!(source.bytes_a_second)),
            ("trouble", reason(source.trouble_code.as_ref())),
        ])
    };
    object([
        ("paused", json!(moves.paused)),
        ("slots_done", json!(moves.slots_done)),
        ("keys_moved", json!(moves.keys_moved)),
        ("bytes_moved", json!(moves.bytes_moved)),
        ("slowest_barrier_us", json!(moves.slowest_barrier_us)),
        ("sources", by(&moves.sources, |source| source.gid.to_string(), source)),
    ])
}

fn group(group: &api::Group, rates: Option<&BTreeMap<&str, u64>>) -> Value {
    let promotion = group.promotion.as_ref().map(|promotion| {
        let phase = match promotion.phase {
            Some(promotion::Phase::Prepared(_)) => 2,
            Some(promotion::Phase::Finished(_)) => 3,
            _ => 1,
        };
        json!({ "target": promotion.target, "phase": phase })
    });
    let order: Vec<&str> = group.servers.iter().map(|server| server.addr.as_str()).collect();
    let one = |(place, one): (usize, &api::Server)| {
        let ops = rates.map(|rates| rates.get(&*one.addr).copied().unwrap_or(0));
        (one.addr.clone(), server(one, states::of_server(group, place), ops))
    };
    object([
        ("slots", json!(group.slots)),
        ("write_acks", if group.has_auto_acks { Value::Null } else { json!(group.write_acks) }),
        ("is_protected", json!(group.is_protected)),
        ("out_of_sync", json!(group.out_of_sync)),
        ("promotion", json!(promotion)),
        ("promotion_failure", reason(group.promotion_failure_code.as_ref())),
        ("order", json!(order)),
        ("servers", group.servers.iter().enumerate().map(one).collect()),
    ])
}

/// The share of hits in percent, and its error; null if that is too large.
fn hit_rate(hits: u64, misses: u64, uptime_s: u64) -> Value {
    let (all, own) = (hits + misses, uptime_s.saturating_mul(OWN_LOOKUPS_PER_S));
    match (100 * own).checked_div(all.saturating_sub(own)) {
        Some(error @ ..HIT_ERROR_MAX) => json!([(hits * 1000 / all) as f64 / 10.0, error]),
        _ => Value::Null,
    }
}

fn server(server: &api::Server, judged: (Tone, Phrase), ops: Option<u64>) -> Value {
    let unknown = api::ServerFacts::default();
    let facts = server.facts.as_ref().unwrap_or(&unknown);
    let info = |name: &str| facts.info.get(name).and_then(|text| text.parse::<u64>().ok());
    let counts = info("keyspace_hits").zip(info("keyspace_misses")).zip(info("uptime_in_seconds"));
    let hits = counts.map(|((hits, misses), uptime_s)| hit_rate(hits, misses, uptime_s));
    let sync = server.sync.map(|sync| if sync.running { "running" } else { "waiting" });
    object([
        ("datacenter", json!(server.datacenter)),
        ("replica_reads", json!(server.replica_reads)),
        ("sync", json!(sync)),
        ("sync_failure", reason(server.sync_failure_code.as_ref())),
        (
            "deposed",
            json!(server.deposed.as_ref().map(|deposed| reason(deposed.reason_code.as_ref()))),
        ),
        ("asked", json!(server.facts.is_some())),
        ("state", state(judged)),
        ("error", reason(facts.error_code.as_ref())),
        ("problem", json!(facts.problem.as_ref().map(crate::json::of_problem))),
        ("version", json!(facts.version)),
        ("role", json!(facts.role)),
        ("master", json!(facts.master_addr)),
        ("link_up", json!(facts.master_link_up)),
        ("lag_ms", json!(facts.lag_ms / 100 * 100)),
        ("lag_bytes", json!(rounded(facts.lag_bytes))),
        ("sync_total", json!(facts.sync_total_bytes)),
        ("sync_left", json!(if facts.sync_in_progress { facts.sync_left_bytes } else { 0 })),
        ("memory", json!(rounded(facts.used_memory_bytes))),
        ("memory_max", json!(facts.max_memory_bytes)),
        ("keys", json!(facts.keys)),
        ("ops", json!(ops.map(rounded))),
        ("lacks_ops", json!(ops.is_none())),
        ("clients", json!(info("connected_clients"))),
        ("hits", json!(hits)),
    ])
}

/// Rounds a number to three significant digits or more.
fn rounded(number: u64) -> u64 {
    let below = (u64::BITS - number.leading_zeros()).saturating_sub(10);
    number >> below << below
}

fn token(proxy: &api::Proxy) -> String {
    proxy.model.as_ref().map_or_else(String::new, |model| model.token.clone())
}

fn proxy(proxy: &api::Proxy, epoch: u64, rates: Option<&Rates>) -> Value {
    let (no_model, no_stats) = Default::default();
    let model: &pb::Proxy = proxy.model.as_ref().unwrap_or(&no_model);
    let stats = proxy.stats.as_ref().unwrap_or(&no_stats);
    let no_rates = Rates::default();
    // The load from before a proxy was lost is outdated.
    let rates = rates.filter(|_| proxy.connected).unwrap_or(&no_rates);
    let sample = hour::sample(rates, stats.sessions_alive, std::iter::empty());
    let shard = |(ops, core): &(f64, f64)| json!([ops.round(), (core * 100.0).round()]);
    object([
        ("id", json!(model.id)),
        ("addr", json!(model.proxy_addr)),
        ("admin", json!(model.admin_addr)),
        ("datacenter", json!(model.datacenter)),
        ("hostname", json!(model.hostname)),
        ("pid", json!(model.pid)),
        ("version", json!(model.version)),
        ("started", json!(model.start_unix_ms / 1000)),
        ("presence", json!(["online", "lost", "stopped"][model.presence as usize % 3])),
        ("connected", json!(proxy.connected)),
        ("state", state(states::of_proxy(proxy, Some(epoch)))),
        ("acked", json!(model.acked_epoch)),
        ("load", json!(sample[..5])),
        ("memory", json!(rounded(stats.resident_bytes))),
        ("shards", rates.shards.iter().map(shard).collect()),
    ])
}

fn members(members: &api::Members) -> Value {
    let one = |member: &api::Member| {
        object([
            ("addr", json!(member.addr)),
            ("role", json!(member.role)),
            ("active", json!(member.active)),
            ("matched", json!(member.matched)),
            ("version", json!(member.version)),
            ("fault", json!(member.fault)),
        ])
    };
    object([
        ("leader", json!(members.leader)),
        ("term", json!(members.term)),
        ("commit", json!(members.commit_index)),
        ("list", by(&members.members, |member| member.id.to_string(), one)),
    ])
}

fn hot_keys(proxies: &[api::Proxy]) -> Value {
    let all = load::present(proxies).flat_map(|(stats, _)| &stats.hot_keys);
    let one = |hot: HotKey| {
        json!([
            hot.database,
            load::shown(&hot.key, KEY_CHARS_MAX),
            rounded(hot.ops_per_s),
            hot.server,
            hot.ops_per_s_error.map_or(-1, |error| rounded(error) as i64)
        ])
    };
    load::hot_keys(all, BUSIEST_MAX).into_iter().map(one).collect()
}

fn big_keys(proxies: &[api::Proxy]) -> Value {
    let all = load::present(proxies).flat_map(|(stats, _)| &stats.big_keys);
    let one = |big: BigKey| {
        json!([big.database, load::shown(&big.key, KEY_CHARS_MAX), rounded(big.bytes), big.server])
    };
    load::big_keys(all, BUSIEST_MAX).into_iter().map(one).collect()
}

fn busy_clients(proxies: &[api::Proxy]) -> Value {
    let all = load::present(proxies)
        .flat_map(|(stats, proxy)| stats.busy_clients.iter().map(move |client| (client, proxy)));
    let one = |(client, proxy): (&BusyClient, &str)| {
        let BusyClient { addr, name, user, ops_per_s, bytes_per_s } = client;
        json!([addr, name, user, rounded(*ops_per_s), rounded(*bytes_per_s), proxy])
    };
    load::busy_clients(all, BUSIEST_MAX).into_iter().map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_slots_in_the_same_state_form_one_range() {
        let on = |group| pb::Slot { group, ..pb::Slot::default() };
        let phase = Some(pb::slot_action::Phase::Copying(pb::slot_action::Copying {}));
        let action = pb::SlotAction { target: 2, phase, ..pb::SlotAction::default() };
        let moving = pb::Slot { action: Some(action), ..on(1) };
        let slots = [on(1), on(1), moving.clone(), moving, on(2)];
        assert_eq!(runs(&slots), json!([[0, 1, 1], [2, 3, 1, 2, 2], [4, 4, 2]]));
    }

    #[test]
    fn the_document_omits_empty_fields_and_contains_no_null() {
        let server = api::Server { addr: "a:1".into(), ..api::Server::default() };
        let group = api::Group { gid: 3, servers: vec![server], ..api::Group::default() };
        let status = api::Status {
            groups: Some(api::Groups { groups: vec![group] }),
            warnings: vec!["bad".into(), "so so".into()],
            severe_warnings: 1,
            problems: vec![codis_problems::problem!(NoProxy {})],
            ..api::Status::default()
        };
        let document = of(&status, &Meter::default());
        let state = json!(["warn", {"code": "StateUnchecked", "text": "not checked yet"}]);
        let expected = json!({"order": ["a:1"], "servers": {"a:1": {"state": state}}});
        assert_eq!(document["groups"]["3"], expected);
        assert_eq!((&document["severe"], &document["notes"]), (&json!(["bad"]), &json!(["so so"])));
        assert_eq!(document["problems"][0]["remedy"], "REMEDY_LIST_PROXIES");
        assert!(!document.to_string().contains("null"));
    }

    #[test]
    fn a_hit_rate_is_shown_only_if_it_is_mostly_that_of_clients() {
        assert_eq!(hit_rate(1_000, 1_200, 100), Value::Null);
        assert_eq!(hit_rate(90_000, 10_000, 100), json!([90.0, 3]));
    }

    #[test]
    fn rounding_leaves_three_digits() {
        assert_eq!(rounded(1023), 1023);
        for number in [1_234_567, u64::MAX] {
            let lost = number - rounded(number);
            assert!(lost > 0 && lost * 500 < number, "{number}");
        }
    }
}
