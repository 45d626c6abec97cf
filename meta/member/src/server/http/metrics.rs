//! `/metrics`: the metrics of this member, for Prometheus.
//!
//! Each member reports about itself and about the state as it has applied it. Metrics about the
//! other members, the proxies' streams and the servers exist only on the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use codis_proto::admin::v1::{BackupStatus, ServerFacts, StandbyStatus, Survival};
use codis_proto::meta::v1 as pb;
use codis_service::exposition::Kind::{Counter, Gauge};
use codis_service::exposition::Page;
use codis_service::process::Process;
use pb::slot_action::Phase;
use pb::{Presence, Slot};

use super::move_metrics;
use crate::server::admin::refusals::Refused;
use crate::server::backups::overdue_since;
use crate::server::serving::{Services, Serving};
use crate::server::survival;
use codis_raft as raft;
use codis_raft::node::{Gone, unix_ms};

const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Numbers computed from the state.
struct Counts {
    epoch: u64,
    fence_epoch: u64,
    groups: usize,
    leaving: usize,
    slots: BTreeMap<&'static str, u64>,
    proxies: BTreeMap<&'static str, u64>,
    /// How many epochs the slowest online proxy is behind.
    acked_lag: u64,
    /// Group, address and whether it is the master.
    servers: Vec<(u32, String, bool)>,
}

/// `GET /metrics`
pub(super) async fn page(State(services): State<Services>) -> Response {
    let mut page = Page::default();
    write_process(&mut page);
    // Before the member has begun, there are only the metrics of the process.
    if let Ok(serving) = services.begun()
        && let Err(gone) = write_member(&mut page, &serving).await
    {
        return (StatusCode::SERVICE_UNAVAILABLE, gone.to_string()).into_response();
    }
    ([(header::CONTENT_TYPE, CONTENT_TYPE)], page.finish()).into_response()
}

fn write_process(page: &mut Page) {
    let process = Process::read();
    let version = vec![("version", env!("CARGO_PKG_VERSION").to_owned())];
    page.family(Gauge, "codis_meta_info", "This program.", [(version, 1)]);
    let cpu = "CPU time used by this process.";
    page.single(Counter, "codis_process_cpu_seconds_total", cpu, process.cpu().as_secs_f64());
    let memory = "Resident memory of this process.";
    page.single(Gauge, "codis_process_resident_memory_bytes", memory, process.resident_bytes);
    page.single(Gauge, "codis_process_threads", "Threads of this process.", process.threads);
}

async fn write_member(page: &mut Page, serving: &Serving) -> Result<(), Gone> {
    let status = serving.node.status().await?;
    let counts = serving.node.read_stale(|state| count(state.data())).await?;
    codis_service::tls::Validity::write(&(serving.certificates.own)(), page);
    write_raft(page, &status);
    write_state(page, &counts);
    let streams = serving.links.count();
    page.single(Gauge, "codis_meta_link_streams", "Open streams of proxies.", streams);
    let changes = serving.counters.changes.load(Ordering::Relaxed);
    let help = "Changes of the state since this process started.";
    page.single(Counter, "codis_meta_changes_total", help, changes);
    let acks = serving.counters.acks.load(Ordering::Relaxed);
    let help =
        "Changes that record acknowledgements of proxies, included in codis_meta_changes_total.";
    page.single(Counter, "codis_meta_ack_changes_total", help, acks);
    let failovers = serving.counters.failovers.load(Ordering::Relaxed);
    let help = "Failovers since this process started: masters that were replaced after a failure.";
    page.single(Counter, "codis_meta_failovers_total", help, failovers);
    let steps = serving.counters.steps();
    let steps = steps.iter().flat_map(|(group, steps)| {
        let labels = |step: &str| vec![("group", group.to_string()), ("step", step.to_owned())];
        steps.iter().map(move |(step, unix_ms)| (labels(step), *unix_ms as f64 / 1e3))
    });
    let help = "When each step of a group's latest failover happened, as a unix timestamp.";
    page.family(Gauge, "codis_meta_failover_step_timestamp_seconds", help, steps);
    write_servers(page, &counts, &serving.servers.facts());
    if status.role == raft::Role::Leader {
        write_survival(page, survival::now(serving).await?.as_ref());
        let maintenances = serving.node.read_stale(|it| it.data().maintenances.clone()).await?;
        write_maintenance(page, &Vec::from_iter(maintenances.into_values()), &status);
        serving.clocks.write(page);
        move_metrics::write(page, &serving.servers.moves());
        let kinds = serving.links.cross_slots();
        serving.node.read_stale(|state| Refused::of(state.data(), kinds)).await?.write(page);
        let standby = serving.standby.clone();
        let standby = serving.node.read_stale(move |state| standby.status(state.data())).await?;
        write_standby(page, standby.as_ref());
        let backups = std::sync::Arc::clone(&serving.backups);
        let mut status = serving.node.read_stale(move |state| backups.status(state.data())).await?;
        if standby.is_some_and(|it| it.phase() == codis_proto::meta::v1::pairing::Phase::Standby) {
            // None is due until it takes over.
            status.stored.iter_mut().for_each(|stored| stored.schedule = None);
        }
        write_backups(page, &status);
    }
    Ok(())
}

fn write_maintenance(page: &mut Page, all: &[pb::Maintenance], raft: &raft::Status) {
    let members = BTreeSet::from_iter(all.iter().flat_map(|it| &it.members));
    let addresses = members.iter().filter_map(|id| raft.addresses.get(id)).map(|it| (it, "member"));
    let servers = all.iter().flat_map(|it| &it.servers).map(|it| (it, "server"));
    let proxies = all.iter().flat_map(|it| &it.proxies).map(|it| (it, "proxy"));
    let samples = BTreeSet::from_iter(addresses.chain(servers).chain(proxies)).into_iter();
    let samples =
        samples.map(|(at, kind)| (vec![("address", at.clone()), ("kind", kind.to_owned())], 1));
    let help = "The servers, members and proxies that may be down; only on the leader.";
    page.family(Gauge, "codis_meta_in_maintenance", help, samples);
    let samples = members.iter().map(|id| (vec![("member", id.to_string())], 1));
    let help = "The ids of those members; only on the leader.";
    page.family(Gauge, "codis_meta_member_in_maintenance", help, samples);
}

fn write_survival(page: &mut Page, survival: Option<&Survival>) {
    let known = survival.map(|it| [("machine", Some(it.any_machine)), ("zone", it.any_zone)]);
    let samples = known.into_iter().flatten().filter_map(|(loss, survives)| {
        Some((vec![("loss", loss.to_owned())], u8::from(survives?)))
    });
    let help = "Whether the product survives the loss of any one machine or zone, if that is known; \
                only on the leader.";
    page.family(Gauge, "codis_meta_survives", help, samples);
}

fn write_standby(page: &mut Page, status: Option<&StandbyStatus>) {
    let of = |value: fn(&StandbyStatus) -> Option<f64>| status.and_then(value);
    for (name, help, value) in [
        (
            "connected",
            "Whether writes flow to the standby",
            of(|it| Some(u8::from(it.connected).into())),
        ),
        (
            "lag_seconds",
            "The age of the moment that the standby has, if that is known",
            of(|it| Some(it.lag_ms? as f64 / 1e3)),
        ),
        (
            "lag_bytes",
            "The writes that the standby lacks, if that is known",
            of(|it| Some(it.lag_bytes? as f64)),
        ),
        (
            "problems",
            "How many problems `codis-admin standby status` reports",
            of(|it| Some(it.problems.len() as f64)),
        ),
    ] {
        let help = format!("{help}; only on the leaders of a primary and its standby.");
        page.family(
            Gauge,
            &format!("codis_meta_standby_{name}"),
            &help,
            value.map(|it| (Vec::new(), it)),
        );
    }
}

fn write_backups(page: &mut Page, status: &BackupStatus) {
    let overdue_ms = overdue_since(status).map(|since| unix_ms().saturating_sub(since));
    for (name, help, ms) in [
        ("age", "The age of the last good backup, if there is one", status.age_ms),
        ("lag", "The age of the newest moment that a continuous backup can restore", status.lag_ms),
        (
            "overdue",
            "For how long a scheduled backup has been missing",
            Some(overdue_ms.unwrap_or(0)),
        ),
    ] {
        let name = format!("codis_meta_backup_{name}_seconds");
        let sample = ms.map(|ms| (Vec::new(), ms as f64 / 1e3));
        page.family(Gauge, &name, &format!("{help}; only on the leader."), sample);
    }
}

fn write_raft(page: &mut Page, status: &raft::Status) {
    let flag = u8::from;
    for (name, help, value) in [
        ("id", "This member's id.", status.id),
        ("raft_term", "The current Raft term.", status.term),
        ("raft_leader", "The id of the leader, 0 if none is known.", status.leader),
        ("raft_committed_index", "The last index known to be committed.", status.committed),
        ("raft_applied_index", "The last index applied to the state.", status.applied),
        ("raft_log_first_index", "The first index in the log.", status.first_index),
        ("raft_log_last_index", "The last index in the log.", status.last_index),
        ("raft_snapshot_index", "The index of the newest snapshot.", status.image_index),
        ("raft_voters", "Voting members.", status.voters.len() as u64),
        ("raft_learners", "Members without a vote (learners).", status.learners.len() as u64),
    ] {
        page.single(Gauge, &format!("codis_meta_{name}"), help, value);
    }
    let leads = status.role == raft::Role::Leader;
    for (name, help, value) in [
        ("raft_has_leader", "Whether a leader is known.", status.leader != 0),
        ("raft_is_leader", "Whether this member is the leader.", leads),
        ("raft_fault", "Whether this member has a fault, see /healthz.", status.fault.is_some()),
    ] {
        page.single(Gauge, &format!("codis_meta_{name}"), help, flag(value));
    }
    let peer = |id: &u64| vec![("member", id.to_string())];
    let matched = status.progress.iter().map(|(id, progress)| (peer(id), progress.matched));
    let help = "The last log index that a member is known to have; only on the leader.";
    page.family(Gauge, "codis_meta_raft_matched_index", help, matched);
    let active = status.progress.iter().map(|(id, progress)| (peer(id), flag(progress.active)));
    let help = "Whether a member has responded recently; only on the leader.";
    page.family(Gauge, "codis_meta_raft_member_active", help, active);
}

fn count(data: &pb::State) -> Counts {
    let mut slots = BTreeMap::from(SLOT_STATES.map(|state| (state, 0)));
    for slot in &data.slots {
        *slots.entry(slot_state(slot)).or_default() += 1;
    }
    let mut proxies = BTreeMap::from(PRESENCES.map(|(_, name)| (name, 0)));
    let mut acked_lag = 0;
    for proxy in data.proxies.values() {
        let name = PRESENCES.iter().find(|(presence, _)| *presence == proxy.presence());
        *proxies.entry(name.map_or("lost", |(_, name)| name)).or_default() += 1;
        if proxy.presence() == Presence::Online {
            acked_lag = acked_lag.max(data.epoch.saturating_sub(proxy.acked_epoch));
        }
    }
    let servers = data.groups.values().flat_map(|group| {
        let numbered = group.servers.iter().enumerate();
        numbered.map(|(place, server)| (group.id, server.address.clone(), place == 0))
    });
    Counts {
        epoch: data.epoch,
        fence_epoch: data.fence_epoch,
        groups: data.groups.len(),
        leaving: data.leaving.len(),
        slots,
        proxies,
        acked_lag,
        servers: servers.collect(),
    }
}

const SLOT_STATES: [&str; 6] =
    ["offline", "stable", "pending", "copying", "preparing", "migrating"];

const PRESENCES: [(Presence, &str); 3] =
    [(Presence::Online, "online"), (Presence::Lost, "lost"), (Presence::Stopped, "stopped")];

/// The state of a slot. A slot with an action is in the state of that action.
fn slot_state(slot: &Slot) -> &'static str {
    match slot.action.as_ref().and_then(|action| action.phase.as_ref()) {
        Some(Phase::Pending(_)) => "pending",
        Some(Phase::Preparing(_)) => "preparing",
        Some(Phase::Copying(_)) => "copying",
        Some(Phase::Migrating(_)) => "migrating",
        None if slot.group == 0 => "offline",
        None => "stable",
    }
}

fn write_state(page: &mut Page, counts: &Counts) {
    for (name, help, value) in [
        ("topology_epoch", "The topology's epoch.", counts.epoch),
        ("fence_epoch", "The epoch of the newest fence on the masters.", counts.fence_epoch),
        ("groups", "Number of groups.", counts.groups as u64),
        (
            "proxies_leaving",
            "Proxies removed by force that are not yet shut out of every server.",
            counts.leaving as u64,
        ),
        (
            "proxies_acked_lag_epochs",
            "How many epochs the slowest online proxy is behind.",
            counts.acked_lag,
        ),
    ] {
        page.single(Gauge, &format!("codis_meta_{name}"), help, value);
    }
    let by = |label: &'static str, counts: &BTreeMap<&'static str, u64>| {
        let sample = |(name, count): (&&str, &u64)| (vec![(label, (*name).to_owned())], *count);
        counts.iter().map(sample).collect::<Vec<_>>()
    };
    page.family(Gauge, "codis_meta_slots", "Slots by state.", by("state", &counts.slots));
    let proxies = by("presence", &counts.proxies);
    page.family(Gauge, "codis_meta_proxies", "Proxies by presence.", proxies);
}

fn write_servers(page: &mut Page, counts: &Counts, facts: &BTreeMap<String, ServerFacts>) {
    let asked = || {
        counts.servers.iter().filter_map(|(gid, address, is_master)| {
            let role = if *is_master { "master" } else { "replica" };
            let labels = vec![
                ("group", gid.to_string()),
                ("server", address.clone()),
                ("wanted", role.to_owned()),
            ];
            Some((labels, facts.get(address)?))
        })
    };
    let up = asked().map(|(labels, facts)| (labels, u8::from(facts.error.is_empty())));
    let help = "Whether a server responds, labelled with its expected role; only on the leader.";
    page.family(Gauge, "codis_meta_server_up", help, up);
    let master = asked().map(|(labels, facts)| (labels, u8::from(facts.role == "master")));
    let help = "Whether a server reports that it is a master; only on the leader.";
    page.family(Gauge, "codis_meta_server_is_master", help, master);
    let memory = asked().map(|(labels, facts)| (labels, facts.used_memory_bytes));
    let help = "Memory used by a server; only on the leader.";
    page.family(Gauge, "codis_meta_server_used_memory_bytes", help, memory);
    let most = asked().map(|(labels, facts)| (labels, facts.max_memory_bytes));
    let help = "The server's maxmemory, 0 for no limit; only on the leader.";
    page.family(Gauge, "codis_meta_server_max_memory_bytes", help, most);
    let trouble = asked().map(|(labels, facts)| (labels, u8::from(!facts.trouble.is_empty())));
    let help =
        "Whether a server responds but is loading, refuses writes or lags; only on the leader.";
    page.family(Gauge, "codis_meta_server_troubled", help, trouble);
    let replicas = || asked().filter(|(_, facts)| facts.role == "slave");
    let links = replicas().map(|(labels, facts)| (labels, u8::from(facts.master_link_up)));
    let help = "Whether a replica is connected to its master; only on the leader.";
    page.family(Gauge, "codis_meta_server_link_up", help, links);
    let lags = replicas().map(|(labels, facts)| (labels, facts.lag_ms.div_ceil(1000)));
    let help = "How far a replica is behind its master, in seconds; only on the leader.";
    page.family(Gauge, "codis_meta_server_lag_seconds", help, lags);
    let lags = replicas().map(|(labels, facts)| (labels, facts.lag_bytes));
    let help = "How far a replica is behind its master, in bytes; only on the leader.";
    page.family(Gauge, "codis_meta_server_lag_bytes", help, lags);
}
