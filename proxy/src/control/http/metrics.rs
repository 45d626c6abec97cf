//! `/metrics`: all counters for Prometheus.
//!
//! The number of series is bounded by the shards, the commands that the proxy knows, the users,
//! the servers of the topology, the reasons in the code, and five clients per overloaded server. No
//! label contains anything that a client sends.
//!
//! Most metrics are rows of [`codis_dataplane::stats`]. Those here are not plain sums over
//! connections.

use super::super::state::{Snapshot, State};
use super::super::totals::{STATES, shard_ops};
use super::super::{CODIS_VERSION, REDIS_COMPATIBLE_VERSION};
use axum::extract;
use axum::response::{IntoResponse, Response};
use codis_dataplane::stats::{
    BackendMetrics, CommandStats, Histogram, Kind, Metric, PubsubStats, ShardMetrics, ShardStats,
    UserMetrics,
};
use codis_dataplane::topology::SlotState;
use codis_member::load;
use codis_proto::link::v1::Overload;
use codis_service::exposition::{Labels, Page};
use std::sync::Arc;

const fn of_shard(
    kind: Kind,
    family: &'static str,
    help: &'static str,
    value: fn(&ShardStats) -> f64,
) -> Metric<ShardStats> {
    Metric { family, kind, help, info: None, value }
}

static OF_SHARDS: &[Metric<ShardStats>] = &[
    of_shard(Kind::Gauge, "codis_shard_core", "The core that the shard runs on.", |shard| {
        shard.core as f64
    }),
    of_shard(Kind::Gauge, "codis_shard_epoch", "The epoch of the shard's topology.", |shard| {
        shard.epoch as f64
    }),
    of_shard(Kind::Counter, "codis_shard_commands_total", "Requests answered.", |shard| {
        shard_ops(shard) as f64
    }),
];

/// `GET /metrics`
pub(super) async fn metrics(extract::State(state): extract::State<Arc<State>>) -> Response {
    let snapshot = state.snapshot().await;
    let page = page(&state, &snapshot);
    ([("content-type", "text/plain; version=0.0.4; charset=utf-8")], page).into_response()
}

fn page(state: &State, snapshot: &Snapshot) -> String {
    let mut page = Page::default();
    process(&mut page, state, snapshot);
    codis_service::tls::Validity::write(&state.certificates(), &mut page);
    slots(&mut page, snapshot);
    link(&mut page, snapshot);
    shards(&mut page, snapshot);
    commands(&mut page, snapshot);
    users(&mut page, snapshot);
    servers(&mut page, snapshot);
    page.finish()
}

/// Writes one family per metric, with one sample per item of `all`.
fn families<'a, T: 'a, I>(page: &mut Page, metrics: &[Metric<T>], all: impl Fn() -> I)
where
    I: Iterator<Item = (Labels<'a>, &'a T)>,
{
    for metric in metrics {
        page.begin(metric.kind, metric.family, metric.help);
        all().for_each(|(labels, of)| page.sample(metric.family, labels, (metric.value)(of)));
    }
}

fn process(page: &mut Page, state: &State, snapshot: &Snapshot) {
    let (facts, process) = (&state.facts, &snapshot.process);
    let token = facts.token.get();
    page.begin(Kind::Gauge, "codis_info", "Always 1; the labels identify the proxy.");
    let labels = [
        ("version", CODIS_VERSION),
        ("redis_version", REDIS_COMPATIBLE_VERSION),
        ("product", &snapshot.config.product_name),
        ("token", &token),
    ];
    page.sample("codis_info", &labels, 1);
    let started = facts.started.unix_timestamp();
    let name = "codis_start_time_seconds";
    page.single(Kind::Gauge, name, "When the process started, since 1970.", started);
    let name = "codis_draining";
    let draining = u8::from(state.is_draining());
    page.single(Kind::Gauge, name, "1 while the proxy is shutting down.", draining);
    let name = "codis_process_cpu_user_seconds_total";
    let seconds = process.cpu_user.as_secs_f64();
    page.single(Kind::Counter, name, "CPU time of the process in user space.", seconds);
    let name = "codis_process_cpu_system_seconds_total";
    let seconds = process.cpu_system.as_secs_f64();
    page.single(Kind::Counter, name, "CPU time of the process in the kernel.", seconds);
    let name = "codis_process_resident_memory_bytes";
    page.single(Kind::Gauge, name, "Memory held by the process.", process.resident_bytes);
    let name = "codis_log_lines_lost_total";
    let lost = state.log.lost_lines();
    page.single(Kind::Counter, name, "Log lines that could not be written.", lost);
    let name = "codis_sessions_max";
    let most = snapshot.config.proxy_max_clients;
    page.single(Kind::Gauge, name, "The limit on client connections.", most);
}

fn slots(page: &mut Page, snapshot: &Snapshot) {
    let topology = &snapshot.topology;
    page.single(
        Kind::Gauge,
        "codis_topology_epoch",
        "The epoch of the current topology.",
        topology.epoch,
    );
    let name_of = |state: &SlotState| match state {
        SlotState::Offline => "offline",
        SlotState::Stable(_) => "stable",
        SlotState::Preparing { .. } => "preparing",
        SlotState::Migrating { .. } => "migrating",
    };
    page.begin(Kind::Gauge, "codis_slots", "Slots in each state.");
    for name in ["offline", "stable", "preparing", "migrating"] {
        let count = topology.slots.iter().filter(|slot| name_of(&slot.state) == name).count();
        page.sample("codis_slots", &[("state", name)], count);
    }
    let locked = topology.slots.iter().filter(|slot| slot.locked).count();
    page.single(Kind::Gauge, "codis_slots_locked", "Slots whose requests wait.", locked);
}

/// Only for a proxy that follows a metadata group; otherwise there is nothing to alert on.
fn link(page: &mut Page, snapshot: &Snapshot) {
    let Some(link) = &snapshot.link else { return };
    let connected = u8::from(link.connected);
    let help = "Whether the stream to the metadata group is open.";
    page.single(Kind::Gauge, "codis_meta_connected", help, connected);
    let help = "The newest epoch that the metadata group sent.";
    page.single(Kind::Gauge, "codis_meta_epoch", help, link.epoch);
    let help = "The newest epoch that was acknowledged to the metadata group.";
    page.single(Kind::Gauge, "codis_meta_acked_epoch", help, link.acked_epoch);
}

fn shards(page: &mut Page, snapshot: &Snapshot) {
    page.begin(Kind::Gauge, "codis_shard_up", "Whether the shard answered in time.");
    let up = snapshot.shards.iter().map(|shard| (shard.shard, 1));
    for (shard, up) in up.chain(snapshot.missing.iter().map(|missing| (missing.shard(), 0))) {
        page.sample("codis_shard_up", &[("shard", &shard.to_string())], up);
    }
    let numbers: Vec<String> = snapshot.shards.iter().map(|of| of.shard.to_string()).collect();
    let labels: Vec<_> = numbers.iter().map(|number| [("shard", number.as_str())]).collect();
    let shards = || labels.iter().map(<[_; 1]>::as_slice).zip(&snapshot.shards);
    families(page, OF_SHARDS, shards);
    families(page, ShardMetrics::METRICS, || shards().map(|(of, shard)| (of, &shard.metrics)));
    families(page, PubsubStats::METRICS, || shards().map(|(of, shard)| (of, &shard.pubsub)));
    let name = "codis_sessions_cut_total";
    page.begin(Kind::Counter, name, "Sessions closed by a limit or a timeout.");
    for (labels, shard) in shards() {
        for (reason, count) in &shard.sessions_cut {
            page.sample(name, &[labels[0], ("reason", reason.name())], count);
        }
    }
}

fn commands(page: &mut Page, snapshot: &Snapshot) {
    let commands = &snapshot.totals.commands;
    let labels: Vec<_> = commands.keys().map(|name| [("command", *name)]).collect();
    families(page, CommandStats::METRICS, || {
        labels.iter().map(<[_; 1]>::as_slice).zip(commands.values())
    });
    let name = "codis_command_duration_seconds";
    let help = "From the last byte of the request read to the last byte of the reply read.";
    page.begin(Kind::Histogram, name, help);
    for (command, stats) in commands {
        histogram(page, name, ("command", command), &stats.latency);
    }
}

fn users(page: &mut Page, snapshot: &Snapshot) {
    let users = &snapshot.totals.users;
    let labels: Vec<_> = users.keys().map(|name| [("user", name.as_str())]).collect();
    families(page, UserMetrics::METRICS, || {
        labels.iter().map(<[_; 1]>::as_slice).zip(users.values())
    });
}

/// The overloaded servers. Their clients are IP addresses, without the names that they have sent.
fn overloads(snapshot: &Snapshot) -> Vec<Overload> {
    let mut all: Vec<_> = snapshot.shards.iter().flat_map(|it| it.overloads.clone()).collect();
    for client in all.iter_mut().flat_map(|it| &mut it.clients) {
        client.name.truncate(client.name.find('/').unwrap_or(client.name.len()));
    }
    load::overloads(&all)
}

fn servers(page: &mut Page, snapshot: &Snapshot) {
    let servers: Vec<_> = snapshot.totals.servers.iter().collect();
    let groups: Vec<String> = servers.iter().map(|(key, _)| key.group.to_string()).collect();
    let labels: Vec<[(&str, &str); 3]> = servers
        .iter()
        .zip(&groups)
        .map(|((key, _), group)| {
            [("backend", key.address.as_str()), ("group", group), ("role", key.role())]
        })
        .collect();
    families(page, BackendMetrics::METRICS, || {
        let metrics = servers.iter().map(|(_, server)| &server.metrics);
        labels.iter().map(<[_; 3]>::as_slice).zip(metrics)
    });
    let overloads = overloads(snapshot);
    let overload = |address: &str| overloads.iter().find(|it| it.address == address);
    let name = "codis_backend_overloaded";
    page.begin(Kind::Gauge, name, "Whether the server's replies have been late for over a second.");
    for ((key, _), labels) in servers.iter().zip(&labels) {
        page.sample(name, labels, u8::from(overload(&key.address).is_some()));
    }
    let name = "codis_backend_overload_ratio";
    let help = "The share of an overloaded server's time, for the top commands and clients.";
    page.begin(Kind::Gauge, name, help);
    for it in &overloads {
        for (kind, shares) in [("command", &it.commands), ("client", &it.clients)] {
            for share in shares {
                let labels = [("backend", &*it.address), ("kind", kind), ("name", &share.name)];
                page.sample(name, &labels, f64::from(share.per_mille) / 1000.0);
            }
        }
    }
    let name = "codis_backend_ping_seconds";
    page.begin(Kind::Gauge, name, "The slowest of the newest PINGs.");
    for ((_, server), labels) in servers.iter().zip(&labels) {
        page.sample(name, labels, f64::from(server.ping_us) / 1e6);
    }
    let replicas = || servers.iter().zip(&labels).filter(|((key, _), _)| key.replica);
    let name = "codis_backend_replica_read";
    page.begin(Kind::Gauge, name, "Whether the replica's data is recent enough to serve reads.");
    for ((_, server), labels) in replicas() {
        page.sample(name, labels, u8::from(server.is_read));
    }
    let name = "codis_backend_replica_lag_seconds";
    page.begin(Kind::Gauge, name, "The maximum age of the replica's data, if known.");
    for ((_, server), labels) in replicas() {
        if let Some(lag_us) = server.lag_us {
            page.sample(name, labels, lag_us as f64 / 1e6);
        }
    }
    let name = "codis_backend_connections";
    page.begin(Kind::Gauge, name, "Connections to the server in each state.");
    for ((_, server), [backend, group, role]) in servers.iter().zip(&labels) {
        for (state, _name) in STATES {
            let labels = [*backend, *group, *role, ("state", _name)];
            page.sample(name, &labels, server.in_state(state));
        }
    }
}

/// Adds the samples of one histogram. Buckets on the page are cumulative, and their bounds are in
/// seconds.
fn histogram(page: &mut Page, name: &str, label: (&str, &str), histogram: &Histogram) {
    let bucket_name = format!("{name}_bucket");
    let mut below = 0;
    for (i, count) in histogram.counts.iter().enumerate() {
        below += count;
        let bound = Histogram::bound_us(i);
        let bound = bound.map_or("+Inf".to_owned(), |us| (us as f64 / 1e6).to_string());
        page.sample(&bucket_name, &[label, ("le", &bound)], below);
    }
    page.sample(&format!("{name}_sum"), &[label], histogram.sum_us as f64 / 1e6);
    page.sample(&format!("{name}_count"), &[label], below);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_histogram_is_cumulative_and_in_seconds() {
        let mut durations = Histogram::default();
        for us in [0, 1, 1, 1_000_000] {
            durations.record(us);
        }
        let mut page = Page::default();
        histogram(&mut page, "d_seconds", ("command", "get"), &durations);
        let page = page.finish();
        for line in [
            "d_seconds_bucket{command=\"get\",le=\"0.000001\"} 1\n",
            "d_seconds_bucket{command=\"get\",le=\"0.000002\"} 3\n",
            "d_seconds_bucket{command=\"get\",le=\"0.524288\"} 3\n",
            "d_seconds_bucket{command=\"get\",le=\"1.048576\"} 4\n",
            "d_seconds_bucket{command=\"get\",le=\"+Inf\"} 4\n",
            "d_seconds_sum{command=\"get\"} 1.000002\n",
            "d_seconds_count{command=\"get\"} 4\n",
        ] {
            assert!(page.contains(line), "{line} in {page}");
        }
    }
}
