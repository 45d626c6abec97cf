//! Finds a group's replicas in their master's list, for [`codis_state::own_replicas`].
//!
//! A master lists a replica under the address from which it connects, unless it announces one.
//! Behind address translation, only the port shows which entry is whose.

use std::collections::BTreeMap;

use codis_conventions::info::ListedReplica;
use codis_proto::meta::v1 as pb;

use crate::failover::group::Group;
use crate::server::findings::Finding;
use crate::server::{Observation, Polled};

type Poll = BTreeMap<String, Polled>;

/// The changes of `Server.listed_as`, by address. Adds findings about outside replicas to `poll`.
pub(super) fn news(groups: &[Group], before: &Poll, poll: &mut Poll) -> BTreeMap<String, String> {
    let mut news = BTreeMap::new();
    for group in groups {
        let has_outside = has_outside(group, before) && has_outside(group, poll);
        let mut found = identify(group, before, poll);
        for server in group.replicas.iter().chain([&group.master]) {
            let Some(polled) = poll.get_mut(&server.address) else { continue };
            let was_found = found.contains_key(&server.address);
            let (name, is_indistinct) = found.remove(&server.address).unwrap_or_else(|| {
                // Without a name, an outside replica could pass for it.
                let needs_name = has_outside && server.listed_as.is_empty();
                let guess = needs_name.then(|| expected(server, &polled.last));
                (guess.unwrap_or_else(|| server.listed_as.clone()), false)
            });
            if polled.error.is_none() {
                let is_listed = polled.last.is_linked() && !server.listed_as.is_empty();
                let is_translated =
                    is_listed && was_found && name != expected(server, &polled.last);
                let findings = &mut polled.last.findings;
                findings.extend(is_translated.then_some(Finding::Translated));
                findings.extend(is_indistinct.then_some(Finding::Indistinct));
                findings.extend(has_outside.then_some(Finding::OutsideReplicas));
            }
            if name != server.listed_as {
                news.insert(server.address.clone(), name);
            }
        }
    }
    news
}

fn answer<'a>(poll: &'a Poll, server: &pb::Server) -> Option<&'a Observation> {
    poll.get(&server.address)?.answer()
}

/// The names in a server's list, without the dead links of replicas that have reconnected.
fn names(seen: &Observation) -> Vec<String> {
    let online = || seen.info.replication.online_replicas();
    let is_replaced = |old: &ListedReplica| {
        old.lag_s > Some(1) && online().any(|new| new.lag_s < old.lag_s && new.name() == old.name())
    };
    online().filter(|it| !is_replaced(it)).map(ListedReplica::name).collect()
}

/// Whether the group's servers list more replicas than the group has following them.
fn has_outside(group: &Group, poll: &Poll) -> bool {
    let answers = group.replicas.iter().chain([&group.master]).filter_map(|it| answer(poll, it));
    let follows = |seen: &&Observation| seen.is_linked() || seen.is_loading();
    // A server that only the leader does not reach may still be listed.
    let silent = group.replicas.iter().filter(|it| answer(poll, it).is_none());
    let listed: Vec<String> = answers.clone().flat_map(names).collect();
    let silent = silent.filter(|server| listed.contains(&server.listed_as));
    listed.len() > answers.filter(follows).count() + silent.count()
}

fn port(seen: &Observation) -> Option<u16> {
    seen.settings.announced_port.filter(|port| *port != 0).or(seen.info.process.port)
}

/// Its name in a master's list if no address is translated.
fn expected(server: &pb::Server, seen: &Observation) -> String {
    let host = seen.settings.announced_host().map(str::to_owned);
    let host = host.or_else(|| Some(seen.peer?.ip().to_string()));
    host.zip(port(seen)).map_or_else(|| server.address.clone(), |(ip, port)| format!("{ip}:{port}"))
}

/// The name of each replica that the master lists, by address, and whether an outside replica could
/// be taken for it. The name is empty if it is one of several.
fn identify(group: &Group, before: &Poll, poll: &Poll) -> BTreeMap<String, (String, bool)> {
    let Some(master) = answer(poll, &group.master) else { return BTreeMap::new() };
    let (mut left, mut found) = (names(master), BTreeMap::new());
    let as_expected = |it: &pb::Server| Some(expected(it, &poll.get(&it.address)?.last));
    let as_before = |it: &pb::Server| Some(it.listed_as.clone());
    for guess in [&as_expected as &dyn Fn(&pb::Server) -> Option<String>, &as_before] {
        for server in &group.replicas {
            let place = guess(server).and_then(|name| left.iter().position(|it| *it == name));
            if let Some(place) = place.filter(|_| !found.contains_key(&server.address)) {
                found.insert(server.address.clone(), (left.remove(place), false));
            }
        }
    }

    let mut by_port: BTreeMap<u16, Vec<(&pb::Server, &Observation)>> = BTreeMap::new();
    for server in group.replicas.iter().filter(|it| !found.contains_key(&it.address)) {
        let seen = answer(poll, server).filter(|seen| seen.is_linked_to(master));
        if let Some((seen, port)) = seen.and_then(|seen| Some((seen, port(seen)?))) {
            by_port.entry(port).or_default().push((server, seen));
        }
    }
    // A replica may not have noticed that its link is broken. But one that has come further than
    // its master had in the previous poll was in the list.
    let earlier = answer(before, &group.master).filter(|it| it.shares_stream_with(master));
    let is_alive = |seen: &Observation| {
        earlier.is_some_and(|it| seen.info.replication.data_offset() > it.info.replication.offset)
    };
    let listed_earlier = earlier.map(names).unwrap_or_default();
    for (port, servers) in by_port {
        let end = format!(":{port}");
        let fitting: Vec<String> = left.extract_if(.., |name| name.ends_with(&end)).collect();
        let is_sure = fitting.len() == servers.len()
            && fitting.iter().all(|name| listed_earlier.contains(name))
            && servers.iter().all(|(_, seen)| is_alive(seen));
        let is_indistinct = fitting.len() > servers.len();
        for ((server, _), name) in servers.into_iter().zip(fitting) {
            let name = match (is_sure, is_indistinct) {
                (true, _) => name,
                (false, true) => String::new(),
                (false, false) => server.listed_as.clone(),
            };
            found.insert(server.address.clone(), (name, is_indistinct));
        }
    }
    for server in &group.replicas {
        let Some((name, is_indistinct)) = found.get_mut(&server.address) else { continue };
        // While it hangs, the only live entry with its name is that of the other one.
        let had_twin =
            before.get(&server.address).is_some_and(|it| it.last.has(Finding::Indistinct));
        if left.contains(name) || had_twin && !answer(poll, server).is_some_and(is_alive) {
            (*name, *is_indistinct) = (String::new(), true);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In place of a known name: it was indistinct in the previous poll.
    const TWIN: &str = "twin";

    /// The new name of a replica at 10.0.0.2:6379 that is `known` so far, and whether it is
    /// indistinct. The master was at offset 10 in the previous poll, with the same list.
    fn named(known: &str, replica: &str, listed: &[&str]) -> (Option<String>, bool) {
        let line = |(place, name): (usize, &&str)| {
            format!(" slave{place}:ip={},state=online", name.replace(':', ",port="))
        };
        let list: String = listed.iter().enumerate().map(line).collect();
        let master = format!("role:master master_replid:a master_repl_offset:10{list}");
        let replica = format!("role:slave master_replid:a tcp_port:6379 {replica}");
        let peer = "10.0.0.2:6379".parse().ok();
        let replica = Observation { peer, ..Observation::with_fields(&replica) };
        let all = [("m:1", Observation::with_fields(&master)), ("r:1", replica)];
        let mut poll = Poll::from(all.map(|(address, seen)| (address.to_owned(), seen.into())));
        let mut before = poll.clone();
        let twins = before.values_mut().filter(|_| known == TWIN);
        twins.for_each(|it| _ = it.last.findings.insert(Finding::Indistinct));
        let known = known.trim_start_matches(TWIN);
        let server = |address: &str, name: &str| pb::Server {
            address: address.into(),
            listed_as: name.into(),
            ..pb::Server::default()
        };
        let (master, replicas) = (server("m:1", ""), vec![server("r:1", known)]);
        let group = Group { master, replicas, ..Group::default() };
        let name = news(&[group], &before, &mut poll).remove("r:1");
        (name, poll["r:1"].last.has(Finding::Indistinct))
    }

    #[test]
    fn a_replica_is_found_by_its_address_or_else_by_its_port() {
        let alive = "master_link_status:up slave_repl_offset:11";
        let (stale, down) =
            ("master_link_status:up slave_repl_offset:9", "master_link_status:down");
        let announced = format!("{alive} slave-announce-ip:r slave-announce-port:7");
        let (own, nat, other) = ("10.0.0.2:6379", "10.9.9.9:6379", "10.0.0.7:6379");
        for (known, replica, listed, name, is_indistinct) in [
            ("", alive, &[other, own][..], Some(own), false),
            ("", &announced, &[other, "r:7"], Some("r:7"), false),
            ("", alive, &[nat], Some(nat), false),
            ("", alive, &["10.0.0.7:1", nat], Some(nat), false),
            (nat, alive, &[other, nat], None, false),
            (own, stale, &[other], None, false),
            ("", down, &[other], Some(own), false),
            ("", down, &[], None, false),
            (own, alive, &[other, nat], Some(""), true),
            (nat, alive, &[nat, nat], Some(""), true),
            (TWIN, stale, &[own], None, true),
            (TWIN, alive, &[own], Some(own), false),
            (nat, alive, &["10.9.9.9:6379,lag=9", "10.9.9.9:6379,lag=0"], None, false),
        ] {
            let expected = (name.map(str::to_owned), is_indistinct);
            assert_eq!(named(known, replica, listed), expected, "{known} {replica} {listed:?}");
        }
    }
}
