//! Raises the cluster version when every member and every proxy supports the newest one.
//!
//! The leader asks the running processes. What they once recorded in the state may be out of date,
//! because an operator may have gone back to the older release.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::migration::settings::groups_that_need_outside_replicas;
use codis_state::{VERSION, is_upgraded};
use futures_util::future::join_all;
use pb::Presence;
use pb::command::Change;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::link::Links;
use crate::transport::Peers;
use codis_raft::node::{Job, JobError, Node, Wake};

/// The pause between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long a member may take to name its version.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);

/// What the leader knows about the releases that run.
pub(super) struct Upgrade {
    links: Arc<Links>,
    /// The members that did not confirm the newest version when they were last asked.
    members: watch::Sender<Vec<u64>>,
}

impl Upgrade {
    /// Starts the task that raises the version. It runs until `tasks` is dropped.
    pub(super) fn start(
        node: &Node,
        peers: &Peers,
        links: &Arc<Links>,
        tasks: &mut JoinSet<()>,
    ) -> Arc<Self> {
        let upgrade = Arc::new(Self { links: Arc::clone(links), members: Default::default() });
        let raise =
            Raise { upgrade: Arc::clone(&upgrade), node: node.clone(), peers: peers.clone() };
        tasks.spawn(node.clone().drive(raise));
        upgrade
    }

    /// How far the upgrade has come. Only the leader knows.
    pub(super) fn progress(&self, data: &pb::State) -> api::Upgrade {
        api::Upgrade {
            cluster_version: data.version,
            version_max: VERSION,
            members: if is_upgraded(data) { Vec::new() } else { self.members.borrow().clone() },
            proxies: older_proxies(data, &self.links.protocols()),
            groups: groups_that_need_outside_replicas(data),
        }
    }
}

struct Raise {
    upgrade: Arc<Upgrade>,
    node: Node,
    peers: Peers,
}

impl Job for Raise {
    const NAME: &'static str = "cluster version";

    async fn run(&mut self, _: u64) -> Result<Wake, JobError> {
        let (node, upgrade) = (&self.node, Arc::clone(&self.upgrade));
        if node.read_stale(|state| is_upgraded(state.data())).await? {
            return Ok(Wake::ON_CHANGE);
        }
        upgrade.members.send_replace(older_members(node, &self.peers).await);
        let is_ready = node.read(move |state| {
            let (data, left) = (state.data(), upgrade.progress(state.data()));
            let is_due = !data.product.is_empty() && !is_upgraded(data);
            is_due && left.members.is_empty() && left.proxies.is_empty() && left.groups.is_empty()
        });
        if is_ready.await == Ok(true) {
            node.step(Change::VersionRaise(pb::VersionRaise::default())).await?;
            tracing::info!("the upgrade is complete: the cluster version is {VERSION}");
        }
        Ok(Wake::after(CHECK_INTERVAL))
    }
}

/// The other members that do not confirm that they support the newest version.
async fn older_members(node: &Node, peers: &Peers) -> Vec<u64> {
    let members = Arc::clone(&node.members().borrow());
    let is_older = async |id: &u64| {
        let reply = timeout(ASK_TIMEOUT, peers.hello(*id)).await.ok().flatten();
        reply.is_none_or(|reply| reply.version_max < VERSION).then_some(*id)
    };
    let others = members.voters.iter().chain(&members.learners).filter(|id| **id != node.id());
    join_all(others.map(is_older)).await.into_iter().flatten().collect()
}

/// The proxies that may not support the newest version. `connected` has the versions of the
/// proxies with a stream.
///
/// A stopped proxy counts until another one serves with the new release. Otherwise an operator
/// could not go back if the first new proxy does not work.
fn older_proxies(data: &pb::State, connected: &BTreeMap<String, u32>) -> Vec<String> {
    let is_proven = connected.values().any(|version| *version >= VERSION);
    let is_older = |proxy: &&pb::Proxy| match (proxy.presence(), connected.get(&proxy.token)) {
        (Presence::Stopped, _) => !is_upgraded(data) && !is_proven,
        (_, Some(version)) => *version < VERSION,
        (_, None) => !is_upgraded(data),
    };
    data.proxies.values().filter(is_older).map(|proxy| proxy.token.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_state::version::PREVIOUS;

    fn older(version: u32, proxies: &[(&str, Presence, Option<u32>)]) -> Vec<String> {
        let (mut data, mut connected) =
            (pb::State { version, ..Default::default() }, BTreeMap::new());
        for &(token, presence, protocol) in proxies {
            let proxy =
                pb::Proxy { token: token.into(), presence: presence.into(), ..Default::default() };
            data.proxies.insert(token.into(), proxy);
            connected.extend(protocol.map(|protocol| (token.to_owned(), protocol)));
        }
        older_proxies(&data, &connected)
    }

    #[test]
    fn a_proxy_that_is_old_or_may_run_unseen_holds_the_version_back() {
        let proxies = [
            ("lost", Presence::Lost, None),
            ("new", Presence::Online, Some(VERSION)),
            ("not yet here", Presence::Online, None),
            ("old", Presence::Online, Some(PREVIOUS)),
        ];
        assert_eq!(older(PREVIOUS, &proxies), ["lost", "not yet here", "old"]);
        assert_eq!(older(VERSION, &proxies), ["old"]);
    }

    #[test]
    fn a_stopped_proxy_holds_the_version_back_until_a_new_one_serves() {
        let stopped = ("stopped", Presence::Stopped, None);
        assert_eq!(older(PREVIOUS, &[stopped]), ["stopped"]);
        assert!(older(PREVIOUS, &[stopped, ("new", Presence::Online, Some(VERSION))]).is_empty());
    }
}
