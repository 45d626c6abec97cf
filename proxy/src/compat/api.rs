//! Codis's JSON pages and API calls, with its keys, meanings and status codes.

use super::{fillslots, join, sentinels};
use crate::control::facts::{CODIS_VERSION, Model};
use crate::control::http::{BODY_BYTES_MAX, BODY_TIMEOUT};
use crate::control::link;
use crate::control::state::{Snapshot, State};
use crate::control::totals::{STATES, shard_ops};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{self, Path};
use axum::response::Response;
use axum::routing::{get, put};
use codis_service::compat::{Failure, page, time_text, xauth};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::sync::Arc;
use subtle::ConstantTimeEq;
use time::OffsetDateTime;

/// The state as handlers receive it.
type Shared = extract::State<Arc<State>>;

/// The reply to a call that can fail.
type Reply = Result<Response, Failure>;

/// A bit in Codis's flags for stats: include counters by command.
const FLAG_COMMANDS: u32 = 1;

/// Every flag.
const FLAGS_ALL: u32 = u32::MAX;

/// The routes, with the same methods as in Codis.
pub(crate) fn routes() -> Router<Arc<State>> {
    Router::new()
        .route("/proxy", get(overview))
        .route("/proxy/model", get(model))
        .route("/proxy/stats", get(stats))
        .route("/proxy/slots", get(slots))
        .route("/api/proxy/model", get(model))
        .route("/api/proxy/xping/{xauth}", get(xping))
        .route("/api/proxy/stats/{xauth}", get(stats_with_xauth))
        .route("/api/proxy/stats/{xauth}/{flags}", get(stats_with_flags))
        .route("/api/proxy/slots/{xauth}", get(slots_with_xauth))
        .route("/api/proxy/start/{xauth}", put(start))
        .route("/api/proxy/stats/reset/{xauth}", put(reset_stats))
        .route("/api/proxy/shutdown/{xauth}", put(shutdown))
        .route("/api/proxy/loglevel/{xauth}/{level}", put(log_level))
        .route("/api/proxy/fillslots/{xauth}", put(fill_slots))
        .route("/api/proxy/sentinels/{xauth}", put(set_sentinels))
        .route("/api/proxy/sentinels/{xauth}/rewatch", put(rewatch_sentinels))
        // Not of Codis: members call it.
        .route("/api/proxy/follow/{xauth}", put(follow))
        // There is no garbage collector, so this only checks the xauth.
        .route("/api/proxy/forcegc/{xauth}", put(xping))
}

/// `/proxy`
#[derive(Serialize)]
struct Overview<'a> {
    version: &'static str,
    compile: String,
    config: Value,
    model: Model<'a>,
    stats: Stats,
    slots: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    meta: Option<&'a link::Status>,
}

/// Codis's stats of a proxy. `shards`, `missing` and `servers` are additions of this proxy.
#[derive(Serialize)]
pub(crate) struct Stats {
    pub(crate) online: bool,
    closed: bool,
    sentinels: sentinels::Shown,
    pub(crate) ops: Ops,
    pub(crate) sessions: Sessions,
    pub(crate) rusage: Rusage,
    backend: Backend,
    shards: Vec<Shard>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    missing: Vec<String>,
}

#[derive(Serialize)]
pub(crate) struct Ops {
    pub(crate) total: u64,
    pub(crate) fails: u64,
    pub(crate) redis: RedisErrors,
    pub(crate) qps: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    cmd: Vec<Command>,
}

#[derive(Serialize)]
pub(crate) struct RedisErrors {
    pub(crate) errors: u64,
}

#[derive(Serialize)]
struct Command {
    opstr: String,
    calls: u64,
    usecs: u64,
    usecs_percall: u64,
    fails: u64,
    redis_errtype: u64,
}

#[derive(Serialize)]
pub(crate) struct Sessions {
    pub(crate) total: u64,
    pub(crate) alive: u64,
}

#[derive(Serialize)]
pub(crate) struct Rusage {
    now: String,
    pub(crate) cpu: f64,
    pub(crate) mem: u64,
    raw: RawUsage,
}

/// Times in nanoseconds, sizes in bytes.
#[derive(Serialize)]
struct RawUsage {
    utime: u128,
    stime: u128,
    cutime: u128,
    cstime: u128,
    num_threads: u64,
    vm_size: u64,
    vm_rss: u64,
}

#[derive(Serialize)]
struct Backend {
    primary_only: bool,
    servers: Vec<Server>,
}

#[derive(Serialize)]
struct Server {
    addr: String,
    group_id: u32,
    role: &'static str,
    connections: serde_json::Map<String, Value>,
    requests: u64,
    in_flight: u64,
    errors: u64,
    failures: u64,
    timeouts: u64,
    ping_usecs: u32,
    #[serde(skip_serializing_if = "String::is_empty")]
    last_error: String,
}

#[derive(Serialize)]
struct Shard {
    id: usize,
    core: usize,
    epoch: u64,
    ops_total: u64,
    sessions_total: u64,
    sessions_alive: u64,
    cpu_user_usecs: u64,
    cpu_system_usecs: u64,
}

impl Stats {
    /// Builds the stats from `snapshot`, with counters by command if `with_commands`.
    pub(crate) fn of(state: &State, snapshot: &Snapshot, with_commands: bool) -> Self {
        let totals = &snapshot.totals;
        Self {
            online: state.is_online(),
            closed: state.is_draining(),
            sentinels: state.sentinels.shown(),
            ops: Ops {
                total: totals.ops(),
                fails: totals.sum(|stats| stats.fails),
                redis: RedisErrors { errors: totals.sum(|stats| stats.errors) },
                qps: snapshot.rates.ops.round() as u64,
                cmd: if with_commands { commands(snapshot) } else { Vec::new() },
            },
            sessions: Sessions {
                total: totals.metrics.sessions_total,
                alive: totals.metrics.sessions_alive,
            },
            rusage: rusage(snapshot),
            backend: Backend {
                primary_only: snapshot.config.backend_primary_only,
                servers: servers(snapshot),
            },
            shards: shards(snapshot),
            missing: snapshot.missing.iter().map(ToString::to_string).collect(),
        }
    }
}

fn commands(snapshot: &Snapshot) -> Vec<Command> {
    let commands = snapshot.totals.commands.iter().map(|(name, stats)| Command {
        opstr: name.to_ascii_uppercase(),
        calls: stats.calls,
        usecs: stats.latency.sum_us,
        usecs_percall: stats.latency.sum_us / stats.calls.max(1),
        fails: stats.fails,
        redis_errtype: stats.errors,
    });
    commands.collect()
}

fn rusage(snapshot: &Snapshot) -> Rusage {
    let process = &snapshot.process;
    Rusage {
        now: time_text(OffsetDateTime::now_utc()),
        cpu: snapshot.rates.cpu,
        mem: process.resident_bytes,
        raw: RawUsage {
            utime: process.cpu_user.as_nanos(),
            stime: process.cpu_system.as_nanos(),
            cutime: process.children_user.as_nanos(),
            cstime: process.children_system.as_nanos(),
            num_threads: process.threads,
            vm_size: process.virtual_bytes,
            vm_rss: process.resident_bytes,
        },
    }
}

fn servers(snapshot: &Snapshot) -> Vec<Server> {
    let servers = snapshot.totals.servers.iter().map(|(key, server)| Server {
        addr: key.address.clone(),
        group_id: key.group,
        role: key.role(),
        connections: STATES
            .iter()
            .zip(server.states)
            .map(|((_, name), count)| ((*name).to_owned(), Value::from(count)))
            .collect(),
        requests: server.metrics.requests,
        in_flight: server.metrics.in_flight,
        errors: server.metrics.errors,
        failures: server.metrics.failures,
        timeouts: server.metrics.timeouts,
        ping_usecs: server.ping_us,
        last_error: server.last_error.clone(),
    });
    servers.collect()
}

fn shards(snapshot: &Snapshot) -> Vec<Shard> {
    let shards = snapshot.shards.iter().map(|shard| Shard {
        id: shard.shard,
        core: shard.core,
        epoch: shard.epoch,
        ops_total: shard_ops(shard),
        sessions_total: shard.metrics.sessions_total,
        sessions_alive: shard.metrics.sessions_alive,
        cpu_user_usecs: shard.metrics.cpu_user_us,
        cpu_system_usecs: shard.metrics.cpu_system_us,
    });
    shards.collect()
}

/// The whole `/proxy` page, which is also sent to `metrics_report_server`.
pub(crate) fn overview_json(state: &State, snapshot: &Snapshot) -> serde_json::Result<Vec<u8>> {
    serde_json::to_vec(&overview_of(state, snapshot))
}

fn overview_of<'a>(state: &'a State, snapshot: &'a Snapshot) -> Overview<'a> {
    Overview {
        version: CODIS_VERSION,
        compile: format!("rust, {}-{}", std::env::consts::OS, std::env::consts::ARCH),
        config: snapshot.config.to_json(),
        model: state.facts.model(&snapshot.config),
        stats: Stats::of(state, snapshot, true),
        slots: fillslots::to_json(&snapshot.topology),
        meta: snapshot.link.as_ref(),
    }
}

/// `GET /proxy`
async fn overview(extract::State(state): Shared) -> Response {
    let snapshot = state.snapshot().await;
    page(&overview_of(&state, &snapshot))
}

/// `GET /proxy/model`
async fn model(extract::State(state): Shared) -> Response {
    page(&state.facts.model(&state.config()))
}

/// `GET /proxy/stats`
async fn stats(extract::State(state): Shared) -> Response {
    stats_page(&state, FLAGS_ALL).await
}

async fn stats_page(state: &Arc<State>, flags: u32) -> Response {
    let snapshot = state.snapshot().await;
    page(&Stats::of(state, &snapshot, flags & FLAG_COMMANDS != 0))
}

/// `GET /proxy/slots`
async fn slots(extract::State(state): Shared) -> Response {
    page(&fillslots::to_json(&state.topology()))
}

/// `GET /api/proxy/xping/{xauth}`
async fn xping(state: Shared, Path(xauth): Path<String>) -> Reply {
    verify(&state, &xauth)?;
    done()
}

/// `GET /api/proxy/stats/{xauth}`: without counters by command, as in Codis.
async fn stats_with_xauth(state: Shared, Path(xauth): Path<String>) -> Reply {
    verify(&state, &xauth)?;
    Ok(stats_page(&state, 0).await)
}

/// `GET /api/proxy/stats/{xauth}/{flags}`
async fn stats_with_flags(state: Shared, Path((xauth, flags)): Path<(String, String)>) -> Reply {
    verify(&state, &xauth)?;
    let flags = flags.parse().map_err(|_| {
        Failure(format!("\"{flags}\" is not a valid number for flags; 1 adds counters by command"))
    })?;
    Ok(stats_page(&state, flags).await)
}

/// `GET /api/proxy/slots/{xauth}`
async fn slots_with_xauth(state: Shared, Path(xauth): Path<String>) -> Reply {
    verify(&state, &xauth)?;
    Ok(slots(state).await)
}

/// `PUT /api/proxy/start/{xauth}`: a dashboard sends this after the slots. From then on it does not
/// send them again by itself.
async fn start(state: Shared, Path(xauth): Path<String>) -> Reply {
    verify(&state, &xauth)?;
    state.set_started();
    done()
}

/// `PUT /api/proxy/stats/reset/{xauth}`
async fn reset_stats(state: Shared, Path(xauth): Path<String>) -> Reply {
    verify(&state, &xauth)?;
    tracing::warn!("the counters were reset through the admin pages");
    state.reset_stats();
    done()
}

/// `PUT /api/proxy/shutdown/{xauth}`: stops the proxy like SIGTERM.
async fn shutdown(state: Shared, Path(xauth): Path<String>) -> Reply {
    verify(&state, &xauth)?;
    tracing::warn!("the proxy was told to shut down through the admin pages");
    state.end();
    done()
}

/// `PUT /api/proxy/loglevel/{xauth}/{level}`
async fn log_level(state: Shared, Path((xauth, level)): Path<(String, String)>) -> Reply {
    verify(&state, &xauth)?;
    let level = level.parse().map_err(|error| Failure(format!("level \"{level}\": {error}")))?;
    state.log.set_level(level);
    tracing::warn!("the log level was set to {level} through the admin pages");
    done()
}

/// `PUT /api/proxy/fillslots/{xauth}`: the body is a list of slots to change.
async fn fill_slots(state: Shared, Path(xauth): Path<String>, body: Body) -> Reply {
    verify(&state, &xauth)?;
    if state.link().is_some() {
        let why = "this proxy follows a metadata group, which assigns the slots: change them there \
                   with codis-admin";
        return Err(Failure(why.into()));
    }
    let slots = read_body(body).await.map_err(Failure)?;
    let topology = fillslots::merge(&state.topology(), &slots).map_err(Failure)?;
    tracing::warn!("slots were filled through the admin pages: epoch {}", topology.epoch);
    state.sentinels.forget_switch();
    state.install_topology(topology);
    done()
}

/// The metadata group that adds this proxy.
#[derive(Deserialize)]
struct GroupGiven {
    members: Vec<String>,
}

/// `PUT /api/proxy/follow/{xauth}`: the body lists the members to follow.
async fn follow(state: Shared, Path(xauth): Path<String>, body: Body) -> Reply {
    verify(&state, &xauth)?;
    let body = read_body(body).await.map_err(Failure)?;
    let GroupGiven { members } =
        serde_json::from_str(&body).map_err(|it| Failure(it.to_string()))?;
    join::join(&state, &members).map_err(Failure)?;
    done()
}

/// The sentinels that a Codis dashboard sends.
#[derive(Deserialize)]
struct SentinelsGiven {
    #[serde(default)]
    servers: Vec<String>,
}

/// `PUT /api/proxy/sentinels/{xauth}`: the body lists the sentinels to ask for the masters.
async fn set_sentinels(state: Shared, Path(xauth): Path<String>, body: Body) -> Reply {
    verify(&state, &xauth)?;
    let body = read_body(body).await.map_err(Failure)?;
    let SentinelsGiven { servers } =
        serde_json::from_str(&body).map_err(|error| Failure(error.to_string()))?;
    if !servers.is_empty() && state.link().is_some() {
        let why = "this proxy follows a metadata group, which decides the masters: add sentinels \
                   there with codis-admin";
        return Err(Failure(why.into()));
    }
    tracing::warn!("sentinels were set through the admin pages: {servers:?}");
    sentinels::follow(&state, servers);
    done()
}

/// `PUT /api/proxy/sentinels/{xauth}/rewatch`
async fn rewatch_sentinels(state: Shared, Path(xauth): Path<String>) -> Reply {
    verify(&state, &xauth)?;
    sentinels::follow(&state, state.sentinels.shown().servers);
    done()
}

/// Reads a UTF-8 body, within the limits.
async fn read_body(body: Body) -> Result<String, String> {
    let read = tokio::time::timeout(BODY_TIMEOUT, to_bytes(body, BODY_BYTES_MAX)).await;
    let bytes = match read {
        Ok(Ok(bytes)) => bytes,
        Ok(Err(error)) => {
            return Err(format!("cannot read the body (at most {BODY_BYTES_MAX} bytes): {error}"));
        }
        Err(_elapsed) => return Err(format!("the body did not arrive within {BODY_TIMEOUT:?}")),
    };
    String::from_utf8(bytes.into()).map_err(|error| format!("the body is not UTF-8: {error}"))
}

/// Codis's reply to a successful call.
fn done() -> Reply {
    Ok(page(&"OK"))
}

/// Checks that `given` is the xauth of this proxy.
fn verify(state: &State, given: &str) -> Result<(), Failure> {
    let config = state.config();
    let product_auth = config.product_auth.expose();
    let right = xauth(&[config.product_name.as_str(), product_auth, &state.facts.token.get()]);
    if right.as_bytes().ct_eq(given.as_bytes()).into() {
        return Ok(());
    }
    Err(Failure("invalid xauth, please check product name & auth".into()))
}
