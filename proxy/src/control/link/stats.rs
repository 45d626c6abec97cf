//! The counters that are sent to the group every second.

use super::Shared;
use super::usage::{self, UsageMeter};
use crate::compat::api::Stats;
use crate::control::http;
use crate::control::state::State;
use crate::control::totals::{Totals, shard_ops};
use codis_dataplane::clients::SlowEntry;
use codis_dataplane::stats::{CommandStats, Histogram, MasterSilence, ShardStats};
use codis_member::load;
use codis_proto::link::v1 as wire;
use codis_state::placement;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use wire::CrossSlot;

/// How often counters are sent, normally and while a master is silent. The group uses the silence
/// to decide whether the master is down.
const PERIOD: Duration = Duration::from_secs(1);
const PERIOD_SILENT: Duration = Duration::from_millis(200);

/// A master is reported if nothing was heard from it for this long, or all connections are lost.
const UNHEARD_MIN: Duration = Duration::from_millis(500);

/// How many kinds of cross-slot requests that work are reported, and as many that fail.
const CROSS_SLOTS_MAX: usize = 32;

/// How many slow requests are reported.
const SLOW_MAX: usize = 32;

/// How many hot keys, big keys and busy clients are reported.
const BUSIEST_MAX: usize = 16;

/// How many host names that cannot be resolved are reported.
const UNRESOLVED_MAX: usize = 64;

/// Collects counters every second while the stream is open. While it is closed, nobody would see
/// them.
pub(super) async fn report(state: Arc<State>, shared: Arc<Shared>) {
    let mut status = shared.status.subscribe();
    let mut meter = UsageMeter::default();
    while status.wait_for(|status| status.connected).await.is_ok() {
        let stats = count(&state, &mut meter).await;
        let is_silent = stats.silences.iter().any(|silence| silence.ms > 0);
        if !stats.reaches_no_master {
            shared.status.send_if_modified(|status| std::mem::take(&mut status.failing));
        }
        shared.stats.send_replace(Some(stats));
        let mut draining = state.draining();
        draining.mark_unchanged();
        tokio::select! {
            () = tokio::time::sleep(if is_silent { PERIOD_SILENT } else { PERIOD }) => {}
            // While a master is silent, the next report comes soon enough.
            () = state.master_lost.notified(), if !is_silent => {}
            // Report a drain at once, so that clients are soon sent to other proxies.
            Ok(()) = draining.changed() => {}
        }
    }
}

async fn count(state: &State, meter: &mut UsageMeter) -> wire::Stats {
    let snapshot = state.sample().await;
    let is_healthy = http::is_healthy_in(state, &snapshot).await;
    let stats = Stats::of(state, &snapshot, true);
    let users = snapshot.missing.is_empty().then_some(&snapshot.totals.users);
    wire::Stats {
        ops_total: stats.ops.total,
        ops_fails: stats.ops.fails,
        redis_errors: stats.ops.redis.errors,
        ops_per_second: stats.ops.qps,
        sessions_total: stats.sessions.total,
        sessions_alive: stats.sessions.alive,
        resident_bytes: stats.rusage.mem,
        // This cannot fail: all map keys are text, and all numbers are valid in JSON.
        page: serde_json::to_vec(&stats).unwrap_or_default(),
        silences: silences(snapshot.shards.iter().flat_map(|shard| &shard.silences)),
        cross_slots: cross_slots(snapshot.shards.iter().flat_map(|shard| &shard.cross_slots)),
        latencies: latencies(&snapshot.totals),
        shards: snapshot.shards.iter().map(shard).collect(),
        slow: slow(snapshot.shards.iter().flat_map(|shard| &shard.slow)),
        hot_keys: load::hot_keys(
            snapshot.shards.iter().flat_map(|shard| &shard.hot_keys),
            BUSIEST_MAX,
        ),
        big_keys: load::big_keys(
            snapshot.shards.iter().flat_map(|shard| &shard.big_keys),
            BUSIEST_MAX,
        ),
        busy_clients: busy_clients(&snapshot.shards),
        draining: state.is_draining(),
        proxy_tls_addr: state.facts.proxy_tls_addr.clone(),
        peer: Some(state.facts.peer.clone()),
        // A successor serves the same addresses, and may not have reported yet.
        serves: (is_healthy && !state.is_draining()) || state.successor().is_some(),
        place: state.place(),
        machine: snapshot.config.proxy_machine.clone(),
        knows_short_cursors: true,
        reaches_no_master: http::unreached_masters(&snapshot) > 0,
        failing: false,
        overloads: load::overloads(snapshot.shards.iter().flat_map(|shard| &shard.overloads)),
        refused_connections: refused_connections(&snapshot.shards),
        unresolved_names: state.names.failures().into_iter().take(UNRESOLVED_MAX).collect(),
        unreached_admin_addrs: state.unreached_admin_addrs(),
        kept_authentication: state.source.kept(),
        users: meter.read(users, tokio::time::Instant::now()),
        configured_users: usage::configured(&snapshot.config),
        certificates: codis_member::server::certificates::reported(&state.certificates()),
        clock_unix_ms: codis_service::clock::own_unix_ms(),
        slot_loads: slot_loads(&snapshot.shards),
        server_rates: Some(server_rates(&snapshot.shards)),
        commands: snapshot.totals.commands.iter().map(command).collect(),
    }
}

fn command((name, stats): (&&str, &CommandStats)) -> wire::CommandCount {
    wire::CommandCount {
        name: (*name).to_owned(),
        calls: stats.calls,
        errors: stats.fails + stats.errors,
        duration_us: stats.latency.sum_us,
    }
}

fn refused_connections(shards: &[ShardStats]) -> Vec<wire::RefusedConnection> {
    let mut all: Vec<_> = shards.iter().flat_map(|shard| &shard.refused_connections).collect();
    // The last one for a master counts.
    all.sort_by_key(|refused| refused.locked_out);
    let by_master: BTreeMap<_, _> =
        all.into_iter().map(|refused| (&refused.address, refused)).collect();
    by_master.into_values().cloned().collect()
}

fn server_rates(shards: &[ShardStats]) -> wire::ServerRates {
    let mut all = wire::ServerRates::default();
    for (server, rate) in shards.iter().flat_map(|shard| &shard.server_rates) {
        *all.requests_per_second.entry(server.clone()).or_default() += rate;
    }
    all
}

fn slot_loads(shards: &[ShardStats]) -> Vec<u64> {
    let mut all = Vec::new();
    for loads in shards.iter().map(|shard| &shard.slot_loads) {
        all.resize(all.len().max(loads.len()), 0);
        all.iter_mut().zip(loads).for_each(|(sum, load)| *sum += load);
    }
    all
}

/// The number of requests by duration, for all commands together.
fn latencies(totals: &Totals) -> Vec<u64> {
    let mut all = Histogram::default();
    totals.commands.values().for_each(|command| all.merge(&command.latency));
    all.counts.to_vec()
}

fn shard(stats: &ShardStats) -> wire::Shard {
    wire::Shard {
        ops_total: shard_ops(stats),
        cpu_us: stats.metrics.cpu_user_us + stats.metrics.cpu_system_us,
        sessions_alive: stats.metrics.sessions_alive,
    }
}

/// The newest slow requests of all shards, newest first.
fn slow<'a>(of_shards: impl Iterator<Item = &'a SlowEntry>) -> Vec<wire::SlowRequest> {
    let mut newest: Vec<&SlowEntry> = of_shards.collect();
    newest.sort_by_key(|entry| Reverse((entry.unix_time_s, entry.id)));
    newest.truncate(SLOW_MAX);
    let one = |entry: &SlowEntry| wire::SlowRequest {
        unix_time_s: entry.unix_time_s,
        duration_us: entry.duration_us,
        request: load::shown_request(&entry.args),
        client: entry.addr.clone(),
        name: entry.name.clone(),
        server: entry.backend.clone(),
        user: entry.user.clone(),
        others: entry.others,
    };
    newest.into_iter().map(one).collect()
}

/// The clients of all shards with the most traffic, busiest first.
fn busy_clients(shards: &[ShardStats]) -> Vec<wire::BusyClient> {
    let all = shards.iter().flat_map(|shard| &shard.busy_clients).map(|client| (client, ()));
    load::busy_clients(all, BUSIEST_MAX).into_iter().map(|(client, ())| client.clone()).collect()
}

/// The kinds of cross-slot requests of all shards, the latest first.
fn cross_slots<'a>(of_shards: impl Iterator<Item = &'a CrossSlot>) -> Vec<CrossSlot> {
    let mut kinds = placement::merged(of_shards);
    kinds.sort_by_key(|kind| Reverse(kind.unix_ms));
    let (failing, working): (Vec<_>, Vec<_>) = kinds.into_iter().partition(placement::fails);
    [failing, working].into_iter().flat_map(|all| all.into_iter().take(CROSS_SLOTS_MAX)).collect()
}

/// The masters that no shard has heard from lately, with how long the shards have waited for each.
fn silences<'a>(of_shards: impl Iterator<Item = &'a MasterSilence>) -> Vec<wire::Silence> {
    let mut masters = BTreeMap::<&str, MasterSilence>::new();
    for silence in of_shards {
        let all = masters.entry(&silence.address).or_insert_with(|| silence.clone());
        all.waited_us = all.waited_us.max(silence.waited_us);
        all.unheard_us = all.unheard_us.min(silence.unheard_us);
        all.work_us = all.work_us.max(silence.work_us);
        all.is_connected |= silence.is_connected;
    }
    let mut silent: Vec<MasterSilence> = masters.into_values().collect();
    silent.retain(|silence| {
        let is_lost = !silence.is_connected && silence.silent_us() >= 1000;
        is_lost || Duration::from_micros(silence.unheard_us) >= UNHEARD_MIN
    });
    let silence = |silence: MasterSilence| wire::Silence {
        ms: silence.silent_us() / 1000,
        unheard_ms: silence.unheard_us / 1000,
        work_ms: silence.work_us.unwrap_or(0) / 1000,
        busy: silence.is_explained(),
        address: silence.address,
    };
    silent.into_iter().map(silence).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_slow_requests_are_shown_as_they_were_sent() {
        let entry = |unix_time_s, args: &[&[u8]]| SlowEntry {
            id: 0,
            unix_time_s,
            duration_us: 9,
            args: args.iter().map(|arg| arg.to_vec()).collect(),
            addr: "a:1".into(),
            name: String::new(),
            user: String::new(),
            others: 0,
            backend: "b:1".into(),
        };
        let long = [b'x'; 300];
        let entries = [entry(1, &[b"SET", "键".as_bytes(), b"a b\n"]), entry(2, &[b"GET", &long])];
        let found = slow(entries.iter());
        assert_eq!(found[0].request.len(), 256 + 3, "it is cut");
        assert_eq!(found[1].request, "SET 键 \"a b\\n\"");
        assert_eq!((found[1].client.as_str(), found[1].server.as_str()), ("a:1", "b:1"));
    }

    #[test]
    fn a_masters_silence_is_measured_by_the_shard_that_heard_from_it_last() {
        let of = |address: &str, waited_ms: u64, unheard_ms: u64| MasterSilence {
            address: address.to_owned(),
            waited_us: waited_ms * 1000,
            unheard_us: unheard_ms * 1000,
            work_us: (address == "busy:1" && waited_ms > 0).then_some(waited_ms * 1000),
            is_connected: !address.starts_with("lost") && waited_ms != 30,
        };
        let shards = [
            of("dead:1", 1500, 2000),
            of("dead:1", 0, 1800),
            of("idle:1", 0, 4000),
            of("busy:1", 0, 1700),
            of("busy:1", 1600, 1700),
            of("well:1", 900, 900),
            of("well:1", 0, 10),
            of("well:1", 30, 30),
            of("lost:1", 20, 20),
            of("lost:1", 25, 25),
        ];
        let found = silences(shards.iter());
        let found: Vec<(&str, u64, bool)> =
            found.iter().map(|one| (&*one.address, one.ms, one.busy)).collect();
        assert_eq!(
            found,
            [
                ("busy:1", 1600, true),
                ("dead:1", 1500, false),
                ("idle:1", 0, false),
                ("lost:1", 20, false)
            ]
        );
    }
}
