//! Redis Sentinel support, for a proxy whose slots are filled by a Codis dashboard.
//!
//! Such a dashboard relies on the proxies to notice a failover: each asks the sentinels itself, and
//! uses the master that the majority names. With a metadata group, the group watches the sentinels,
//! and nothing here runs.

use crate::control::state::State;
use codis_dataplane::topology::Topology;
use codis_reconcile::masters_named_by;
use parking_lot::Mutex;
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::task::{AbortHandle, JoinSet};
use tracing::warn;

/// How often the sentinels are queried.
const EVERY: Duration = Duration::from_millis(500);

/// The sentinels, and their last answers.
#[derive(Debug, Default)]
pub(crate) struct Sentinels {
    shown: Mutex<Shown>,
    following: Mutex<Option<AbortHandle>>,
}

/// What the admin pages show about the sentinels, with Codis's keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Shown {
    /// The sentinels' addresses.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) servers: Vec<String>,
    /// The masters that the majority of sentinels name, by group.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    masters: BTreeMap<u32, String>,
    /// A group has a master other than the one that the dashboard set.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    switched: bool,
}

impl Sentinels {
    /// What the pages show.
    pub(crate) fn shown(&self) -> Shown {
        self.shown.lock().clone()
    }

    /// The dashboard has set the masters again.
    pub(crate) fn forget_switch(&self) {
        self.shown.lock().switched = false;
    }
}

/// Queries `servers` from now on, instead of the previous ones.
pub(crate) fn follow(state: &Arc<State>, servers: Vec<String>) {
    let sentinels = &state.sentinels;
    *sentinels.shown.lock() = Shown { servers: servers.clone(), ..Shown::default() };
    let following = (!servers.is_empty()).then(|| {
        let state = Arc::clone(state);
        tokio::spawn(async move {
            let mut last = Resolved::new();
            loop {
                round(&state, &servers, &mut last).await;
                tokio::time::sleep(EVERY).await;
            }
        })
        .abort_handle()
    });
    if let Some(before) = std::mem::replace(&mut *sentinels.following.lock(), following) {
        before.abort();
    }
}

async fn round(state: &Arc<State>, servers: &[String], last: &mut Resolved) {
    let mut asked = JoinSet::new();
    for server in servers {
        let (server, product) = (server.clone(), state.config().product_name.clone());
        asked.spawn(async move { masters_named_by(&server, &product).await });
    }
    let answers: Vec<_> = asked.join_all().await.into_iter().filter_map(Result::ok).collect();
    let masters = elected(&answers, servers.len());
    let known = addresses(&state.topology(), last).await;
    // No `await` from here on: slots that an operator fills in the meantime must not be overwritten
    // with old data.
    let mut topology = Topology::clone(&state.topology());
    let mut switched = false;
    for (group, master) in
        masters.iter().filter(|(group, master)| is_another(&known, **group, master))
    {
        for one in topology.groups.iter_mut().filter(|one| one.id == *group) {
            warn!(
                "group {group}: the sentinels name {master} as its master, instead of {}",
                one.master
            );
            one.master = master.to_string().into();
            switched = true;
        }
    }
    if switched {
        topology.epoch += 1;
        state.install_topology(topology);
    }
    let mut shown = state.sentinels.shown.lock();
    shown.switched |= switched;
    shown.masters = masters.iter().map(|(group, master)| (*group, master.to_string())).collect();
}

/// Whether `master` is not the known master of its group. If that one's name cannot be resolved,
/// the sentinels' address is used: the server may be gone, together with its name.
fn is_another(known: &BTreeMap<u32, Vec<SocketAddr>>, group: u32, master: &SocketAddr) -> bool {
    known.get(&group).is_some_and(|known| !known.contains(master))
}

/// The masters that more than half of all sentinels name.
fn elected(answers: &[BTreeMap<u32, SocketAddr>], count: usize) -> BTreeMap<u32, SocketAddr> {
    let mut votes = BTreeMap::<(u32, SocketAddr), usize>::new();
    for named in answers.iter().flatten() {
        *votes.entry((*named.0, *named.1)).or_default() += 1;
    }
    votes.into_iter().filter(|(_, votes)| *votes > count / 2).map(|(named, _)| named).collect()
}

/// The addresses that each master's name has last resolved to.
type Resolved = BTreeMap<String, Vec<SocketAddr>>;

/// The addresses of the masters, by group. If a name cannot be resolved now, its last addresses
/// count.
async fn addresses(topology: &Topology, last: &mut Resolved) -> BTreeMap<u32, Vec<SocketAddr>> {
    let mut found = BTreeMap::new();
    for group in &topology.groups {
        if let Ok(addresses) = lookup_host(&*group.master).await {
            last.insert(group.master.to_string(), addresses.collect());
        }
        let known = last.get(&*group.master).cloned().unwrap_or_default();
        found.entry(group.id).or_insert_with(Vec::new).extend(known);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_name_that_cannot_be_resolved_for_a_moment_keeps_its_addresses() {
        let mut topology = Topology::offline();
        topology.groups.push(codis_dataplane::topology::Group {
            id: 1,
            master: "gone.invalid:1".into(),
            replicas: Vec::new(),
            has_replicas: false,
            guarded: false,
            write_acks: codis_dataplane::topology::WriteAcks::default(),
            own_replicas: None,
            tenure: Default::default(),
        });
        let address = SocketAddr::from(([10, 0, 0, 1], 1));
        let mut last = Resolved::from([("gone.invalid:1".to_owned(), vec![address])]);
        assert_eq!(addresses(&topology, &mut last).await, BTreeMap::from([(1, vec![address])]));
    }

    #[test]
    fn a_master_whose_name_is_gone_is_replaced() {
        let [old, new] = [1, 2].map(|port: u16| SocketAddr::from(([10, 0, 0, 1], port)));
        let known = BTreeMap::from([(1, vec![old]), (2, Vec::new())]);
        assert!(!is_another(&known, 1, &old));
        assert!(is_another(&known, 1, &new));
        assert!(is_another(&known, 2, &new), "its name cannot be resolved");
        assert!(!is_another(&known, 3, &new), "the proxy has no such group");
    }

    #[test]
    fn a_master_needs_more_than_half_of_all_sentinels() {
        let named = |port: u16| BTreeMap::from([(7, SocketAddr::from(([10, 0, 0, 1], port)))]);
        assert_eq!(elected(&[named(1), named(2), named(2)], 3), named(2));
        assert_eq!(elected(&[named(1), named(2)], 3), BTreeMap::new());
        assert_eq!(elected(&[named(1)], 2), BTreeMap::new());
        assert_eq!(elected(&[], 0), BTreeMap::new());
    }
}
