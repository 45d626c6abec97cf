//! How a proxy finds its metadata group if it is started as in Codis 3.2.
//!
//! | Started with | It follows |
//! |---|---|
//! | `--dashboard` | the group of that member |
//! | `--zookeeper`, `--etcd`, `--filesystem` | the group whose leader is published there |
//! | neither | the group that adds it by its admin address |
//!
//! A group that is found after the start is written to a file, and the process starts again with
//! the same id. It has no slots, so no client loses anything. Later starts read the file, and need
//! neither the coordinator nor another addition. If a dashboard of Codis itself is found, that
//! manages the proxy.

use crate::cli::Cli;
use crate::control::state::State;
use axum::http::{Request, StatusCode};
use codis_dataplane::config::ProxyConfig;
use codis_dataplane::topology::SlotState;
use codis_member::coordinator::Coordinator;
use codis_service::address::{check_server, host_port};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tracing::{info, warn};

/// The file in the data directory with the addresses of the members, one per line.
const MEMBERS: &str = "members";

/// How long the start waits for a dashboard or a coordinator.
const FIND_MAX: Duration = Duration::from_secs(2);

/// How often the coordinator is asked while no group is known.
const LOOK_EVERY: Duration = Duration::from_secs(1);

static HAS_JOINED: AtomicBool = AtomicBool::new(false);

/// The metadata group of a proxy whose settings name none.
#[derive(Debug, Clone)]
pub(crate) struct Found {
    pub(crate) members: Vec<String>,
    pub(crate) data_dir: String,
}

/// Scripts of Codis start several proxies in one folder, so the default has the admin port in it.
fn data_dir(config: &ProxyConfig) -> String {
    match host_port(&config.admin_addr) {
        Ok((_, port)) if config.data_dir == ProxyConfig::default().data_dir => {
            format!("{}-{port}", config.data_dir)
        }
        _ => config.data_dir.clone(),
    }
}

/// Completes a command line with the group to follow, and adds to `warnings`. Errors in the
/// settings are reported when they are read again.
#[must_use]
pub fn find_group(cli: &Cli, warnings: &mut Vec<String>) -> Cli {
    let (mut cli, coordinator) = (cli.clone(), cli.coordinator.given().map(|(_, given)| given));
    let Ok(config) = cli.settings().map(|loaded| loaded.config) else { return cli };
    if config.follows_group() || cli.fillslots.is_some() {
        if cli.dashboard.is_some() || coordinator.is_some() {
            let ignored = "--dashboard and the coordinator are ignored: the slots come from \
                           --fillslots, --meta or meta_addr";
            warnings.push(ignored.to_owned());
        }
        return cli;
    }
    let data_dir = data_dir(&config);
    let members = match (&cli.dashboard, coordinator) {
        (Some(dashboard), _) if wait_for(is_of_codis(dashboard)) == Some(true) => {
            warnings.push(format!("{dashboard} is a dashboard of Codis 3.2: add this proxy there"));
            Vec::new()
        }
        (Some(dashboard), _) => dashboard.split(',').map(str::to_owned).collect(),
        (None, coordinator) => {
            let published = coordinator.and_then(|it| wait_for(published(&it, &config))?.ok());
            match published.filter(|members| !members.is_empty()) {
                Some(members) => {
                    warnings.extend(remember(&data_dir, &members).err());
                    members
                }
                None => remembered(&data_dir),
            }
        }
    };
    cli.found = (!members.is_empty()).then_some(Found { members, data_dir });
    cli
}

/// Runs a future before the process has a runtime, for a limited time.
fn wait_for<T>(future: impl Future<Output = T>) -> Option<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let result = runtime.block_on(async { tokio::time::timeout(FIND_MAX, future).await.ok() });
    runtime.shutdown_background();
    result
}

/// Whether a dashboard of Codis 3.2 answers at this address. It has no health check.
async fn is_of_codis(address: &str) -> bool {
    let answer = codis_service::http::send(address, Request::get("/healthz"), Vec::new()).await;
    answer.is_ok_and(|answer| answer.status() == StatusCode::NOT_FOUND)
}

/// The members that are published for this product; none for a dashboard of Codis.
async fn published(coordinator: &Coordinator, config: &ProxyConfig) -> Result<Vec<String>, String> {
    let found = coordinator.dashboards(Some(&config.product_name)).await?;
    Ok(found.into_iter().flat_map(|dashboard| dashboard.members).collect())
}

fn remembered(data_dir: &str) -> Vec<String> {
    let text = std::fs::read_to_string(Path::new(data_dir).join(MEMBERS)).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

fn remember(data_dir: &str, members: &[String]) -> Result<(), String> {
    members.iter().try_for_each(|member| check_server(member))?;
    let (dir, text) = (Path::new(data_dir), members.join("\n") + "\n");
    std::fs::create_dir_all(dir).map_err(|error| format!("cannot make {data_dir}: {error}"))?;
    crate::persisted::replace(dir, MEMBERS, |_| Ok(text.into_bytes())).map_err(|it| it.to_string())
}

/// Ends the process, so that it starts again and follows these members.
pub(crate) fn join(state: &State, members: &[String]) -> Result<(), String> {
    if state.link().is_some() {
        return Err("this proxy follows a metadata group already".into());
    }
    if state.topology().slots.iter().any(|slot| slot.state != SlotState::Offline) {
        return Err("this proxy serves slots of a file or of a dashboard of Codis".into());
    }
    if members.is_empty() {
        return Err("no member is named".into());
    }
    remember(&data_dir(&state.config()), members)?;
    info!("starting again, to follow the metadata group of {}", members.join(", "));
    HAS_JOINED.store(true, Ordering::Relaxed);
    state.end();
    Ok(())
}

/// Whether the process has ended in order to start again.
#[must_use]
pub fn has_joined() -> bool {
    HAS_JOINED.load(Ordering::Relaxed)
}

/// Keeps asking the coordinator, if the proxy has one and follows no group yet.
pub(crate) fn start(state: &Arc<State>) {
    let Some(coordinator) = state.facts.coordinator.clone().filter(|_| state.link().is_none())
    else {
        return;
    };
    let state = Arc::clone(state);
    tokio::spawn(async move {
        let mut last = String::new();
        while !state.is_online() && !state.is_draining() {
            let why = match published(&coordinator, &state.config()).await {
                Ok(members) if members.is_empty() => {
                    format!("no leader is published in {coordinator}")
                }
                Ok(members) => match join(&state, &members) {
                    Ok(()) => return,
                    Err(why) => why,
                },
                Err(why) => why,
            };
            if why != last {
                warn!("every slot is offline: {why}. Retrying");
            }
            last = why;
            tokio::time::sleep(LOOK_EVERY).await;
        }
    });
}
