//! The host names of servers that the leader or proxies cannot resolve.

use std::collections::BTreeMap;

use codis_problems::{Problem, problem};
use codis_proto::admin::v1 as api;

use super::some_of;

/// Names, each with the resolver's words.
type Failures = BTreeMap<String, String>;

/// One problem for the leader, and one for all proxies.
pub(in crate::server::admin) fn unresolved(
    status: &api::Status,
    of_leader: Failures,
) -> impl Iterator<Item = Problem> + use<> {
    let (mut of_proxies, mut proxies) = (Failures::new(), Vec::new());
    for proxy in status.proxies.iter().flat_map(|all| &all.proxies).filter(|it| it.connected) {
        let (Some(model), Some(stats)) = (&proxy.model, &proxy.stats) else { continue };
        if !stats.unresolved_names.is_empty() {
            of_proxies.extend(stats.unresolved_names.clone());
            proxies.push(model.proxy_addr.clone());
        }
    }
    let shown = |failures: Failures| {
        let reason = failures.values().next()?.clone();
        Some((some_of(&Vec::from_iter(failures.into_keys())), reason))
    };
    let proxies = some_of(&proxies);
    let at_proxies = |(names, reason): (String, String)| {
        problem!(NamesUnresolvedAtProxies { names, proxies, reason })
    };
    let at_leader = |(names, reason): (String, String)| problem!(NamesUnresolved { names, reason });
    shown(of_leader).map(at_leader).into_iter().chain(shown(of_proxies).map(at_proxies))
}
