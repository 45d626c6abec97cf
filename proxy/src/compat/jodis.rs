//! Registers the proxy in ZooKeeper or etcd, where Jodis and similar clients of Codis look for
//! proxies.
//!
//! The entry exists while the proxy serves as a master: `/healthz` succeeds, and the proxy has not
//! been told to stop. It belongs to a ZooKeeper session or an etcd lease, so it disappears within
//! `jodis_timeout` if the proxy dies.
//!
//! Paths and JSON are those of Codis 3.2: `/jodis/PRODUCT/proxy-TOKEN`. With `jodis_compatible`,
//! the path is that of Codis 2: `/zk/codis/db_PRODUCT/proxy/TOKEN`.

use crate::control::http;
use crate::control::state::State;
use codis_dataplane::config::{JodisName, ProxyConfig};
use codis_member::coordinator::{Coordinator, Entry, Kind};
use codis_service::backoff::Backoff;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tracing::{info, warn};

/// How often the proxy's health is checked.
const PERIOD: Duration = Duration::from_secs(1);

/// The pause after the first failure, and the longest one after several.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(20);

/// How long removing the entry may take when the process ends.
const LEAVE_MAX: Duration = Duration::from_secs(1);

/// The entry that clients find.
fn entry_of(state: &State) -> Entry {
    let (config, facts) = (state.config(), &state.facts);
    let model = facts.model(&config);
    let json = serde_json::json!({
        "addr": facts.proxy_addr,
        "admin": facts.admin_addr,
        "start": model.start_time(),
        "state": "online",
        "token": facts.token.get(),
    });
    let path = path(&config, &facts.token.get());
    Entry { path, json: format!("{json:#}") }
}

fn path(config: &ProxyConfig, token: &str) -> String {
    let product = &config.product_name;
    match config.jodis_compatible {
        true => format!("/zk/codis/db_{product}/proxy/{token}"),
        false => format!("/jodis/{product}/proxy-{token}"),
    }
}

fn coordinator(config: &ProxyConfig) -> Coordinator {
    let kind = match config.jodis_name {
        JodisName::Zookeeper => Kind::Zookeeper,
        JodisName::Etcd => Kind::Etcd,
    };
    let (addr, auth) = (config.jodis_addr.clone(), config.jodis_auth.clone());
    Coordinator { kind, addr, auth, auth_name: "jodis_auth" }
}

/// Whether the proxy is registered. The channel is closed when it never will be again.
pub(crate) type Registered = watch::Receiver<bool>;

/// Starts to register the proxy on the calling thread's runtime, if `jodis_addr` is set.
pub(crate) fn start(state: &Arc<State>) -> Registered {
    let (registered, watched) = watch::channel(false);
    if !state.config().jodis_addr.is_empty() {
        let (serves, wanted) = watch::channel(false);
        tokio::spawn(look(Arc::clone(state), serves));
        tokio::spawn(keep(Arc::clone(state), wanted, registered));
    }
    watched
}

/// Waits a short time until the entry of a stopping proxy is removed.
pub(crate) async fn left(mut registered: Registered) {
    // An error means that the proxy does not register, or that removing the entry takes too long.
    let _ = tokio::time::timeout(LEAVE_MAX, registered.wait_for(|registered| !registered)).await;
}

/// Watches whether clients should connect to this proxy.
async fn look(state: Arc<State>, serves: watch::Sender<bool>) {
    let mut draining = state.draining();
    loop {
        let is_wanted = !*draining.borrow_and_update()
            && !state.topology().rules.appears_as_replica()
            && http::is_healthy(&state).await;
        serves.send_if_modified(|serves| std::mem::replace(serves, is_wanted) != is_wanted);
        tokio::select! {
            () = tokio::time::sleep(PERIOD) => {}
            Ok(()) = draining.changed() => {}
        }
    }
}

/// Keeps the entry in place while it is wanted.
async fn keep(
    state: Arc<State>,
    mut wanted: watch::Receiver<bool>,
    registered: watch::Sender<bool>,
) {
    let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    while wanted.wait_for(|wanted| *wanted).await.is_ok() {
        let (config, entry) = (state.config(), entry_of(&state));
        let name = config.jodis_name;
        match coordinator(&config).hold(&entry, config.jodis_timeout.0).await {
            Ok(mut held) => {
                info!("registered in {name} as {}", entry.path);
                let since = Instant::now();
                registered.send_replace(true);
                let lost = tokio::select! {
                    reason = held.lost() => Some(reason),
                    _ = wanted.wait_for(|wanted| !wanted) => None,
                };
                let successor = state.successor();
                let passed_on = |token: &String| path(&config, token) == entry.path;
                if let Some(reason) = lost {
                    warn!("lost the entry in {name}, creating it again soon: {reason}");
                } else if successor.as_ref().is_some_and(passed_on) {
                    // The new process replaces the entry, so that clients always find one.
                    registered.send_replace(false);
                    info!("left the entry in {name} to the new process: {}", held.lost().await);
                    return;
                } else {
                    held.remove().await;
                    info!("no longer registered in {name}");
                }
                registered.send_replace(false);
                if since.elapsed() > PAUSE_MAX {
                    backoff.reset();
                }
            }
            Err(error) => {
                warn!(
                    "cannot register in {name} at {}; trying again in {:?}: {error}",
                    config.jodis_addr,
                    backoff.delay()
                );
            }
        }
        if *wanted.borrow() {
            // Another proxy with the same path may remove the entry again and again.
            tokio::time::sleep(backoff.failed()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::testing::{Manner, fixture};

    #[tokio::test]
    async fn the_entry_has_the_format_of_codis() {
        let (state, _) = fixture(&[Manner::Answers]).state();
        let entry = entry_of(&state);
        let token = state.facts.token.get();
        assert_eq!(entry.path, format!("/jodis/codis-demo/proxy-{token}"));
        let json: serde_json::Value = serde_json::from_str(&entry.json).expect("JSON");
        let keys: Vec<&String> = json.as_object().expect("an object").keys().collect();
        assert_eq!(keys, ["addr", "admin", "start", "state", "token"]);
        assert_eq!((&json["state"], &json["token"]), (&"online".into(), &token.into()));
        let mut config = ProxyConfig::clone(&state.config());
        config.jodis_compatible = true;
        assert_eq!(path(&config, "t"), "/zk/codis/db_codis-demo/proxy/t");
    }
}
