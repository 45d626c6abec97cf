//! The host names that the leader or proxies cannot resolve, and the proxies that others cannot
//! reach.

use std::collections::{BTreeMap, BTreeSet};

use codis_problems::{Problem, Reason, problem};
use codis_proto::admin::v1 as api;
use codis_proto::link::v1::Stats;

use super::some_of;

/// Names, each with the resolver's words.
type Failures = BTreeMap<String, String>;

/// The address and the last report of each connected proxy.
fn reports(all: &api::Proxies) -> impl Iterator<Item = (&String, &Stats)> {
    let connected = all.proxies.iter().filter(|it| it.connected);
    connected.filter_map(|it| Some((&it.model.as_ref()?.proxy_addr, it.stats.as_ref()?)))
}

/// One problem for all proxies that could not ask the others for the list of nodes.
pub(in crate::server::admin) fn unreached_admin_ports(all: &api::Proxies) -> Option<Problem> {
    let (mut addresses, mut proxies) = (BTreeSet::new(), Vec::new());
    for (proxy, stats) in reports(all).filter(|(_, it)| !it.unreached_admin_addrs.is_empty()) {
        addresses.extend(stats.unreached_admin_addrs.iter().cloned());
        proxies.push(proxy.clone());
    }
    (!proxies.is_empty()).then(|| {
        let (proxies, addresses) = (some_of(&proxies), some_of(&Vec::from_iter(addresses)));
        problem!(AdminPortsUnreached { proxies, addresses })
    })
}

/// One problem for the leader, and one for all proxies.
pub(in crate::server::admin) fn unresolved(
    status: &api::Status,
    of_leader: Failures,
) -> impl Iterator<Item = Problem> + use<> {
    let (mut of_proxies, mut proxies) = (Failures::new(), Vec::new());
    let reports = status.proxies.iter().flat_map(reports);
    for (proxy, stats) in reports.filter(|(_, it)| !it.unresolved_names.is_empty()) {
        of_proxies.extend(stats.unresolved_names.clone());
        proxies.push(proxy.clone());
    }
    let shown = |failures: Failures| {
        let reason = failures.values().next()?.clone();
        Some((some_of(&Vec::from_iter(failures.into_keys())), reason))
    };
    let proxies = some_of(&proxies);
    let at_proxies = |(names, reason): (String, String)| {
        problem!(NamesUnresolvedAtProxies { names, proxies, reason: Reason::quote(reason) })
    };
    let at_leader = |(names, reason): (String, String)| {
        problem!(NamesUnresolved { names, reason: Reason::quote(reason) })
    };
    shown(of_leader).map(at_leader).into_iter().chain(shown(of_proxies).map(at_proxies))
}
