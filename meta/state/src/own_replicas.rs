//! Tells a group's own replicas from others that follow its master, such as one for reports.
//!
//! WAIT counts both. But a failover asks only the former, so only they count for `write_acks`.
//! Only until the upgrade of a product that behaves as release 0.4 has finished, both count.

use codis_proto::meta::v1 as pb;

use crate::in_sync;
use crate::migration::settings::behaves_as;
use crate::version::{V4, V6};

/// Whether a replica counts under a cluster version that stores no in-sync set.
pub(crate) fn is_in_step(data: &pb::State, server: &pb::Server) -> bool {
    let syncs = server.sync.is_some_and(|sync| sync.running);
    // If its sync fails, a failover waits only for a server that is in step.
    server.in_step && (server.deposed.is_none() || syncs) || syncs && data.version < V6
}

/// The replicas that count; `None` until one has joined the in-sync set, or the leader has named a
/// server of the group.
#[must_use]
pub fn of(data: &pb::State, group: &pb::Group) -> Option<pb::OwnReplicas> {
    let set = in_sync::of(data, group);
    let counts = |it: &&pb::Server| in_sync::is_counted(in_sync::membership(&set, &it.address));
    let (own, others): (Vec<_>, Vec<_>) = group.servers.iter().skip(1).partition(counts);
    let names = |servers: Vec<&pb::Server>| -> Vec<String> {
        servers.into_iter().map(|server| server.listed_as.clone()).collect()
    };
    let counts_outside = behaves_as(data) == V4;
    let ignored = if counts_outside { names(others) } else { Vec::new() };
    let is_known = group.servers.iter().any(|server| !server.listed_as.is_empty())
        || group.in_sync.is_some() && !own.is_empty();
    is_known.then(|| pb::OwnReplicas { names: names(own), counts_outside, ignored })
}

/// The same with all replicas of a group, whether or not they are in step.
#[must_use]
pub fn all_of(group: &pb::Group) -> Option<pb::OwnReplicas> {
    let names = group.servers.iter().skip(1).map(|server| server.listed_as.clone()).collect();
    let is_known = group.servers.iter().any(|server| !server.listed_as.is_empty());
    is_known.then(|| pb::OwnReplicas { names, ..pb::OwnReplicas::default() })
}

/// Which of a master's replicas count. `listed` has their names, the slowest first.
#[must_use]
pub fn counted(own: &pb::OwnReplicas, listed: &[String]) -> Vec<bool> {
    let is_outside = |name| !own.names.contains(name) && !own.ignored.contains(name);
    let all = among(&own.names, listed).into_iter().zip(listed);
    all.map(|(is_own, name)| is_own || own.counts_outside && is_outside(name)).collect()
}

/// Which of a master's replicas are `own`. `listed` has their names, the slowest first.
///
/// A replica that has reconnected is listed twice for a minute, so a name stands for its fastest
/// entry. A replica without a name may be any, so it counts as the slowest.
#[must_use]
pub fn among(own: &[String], listed: &[String]) -> Vec<bool> {
    let mut is_own = vec![false; listed.len()];
    let mut unnamed = 0;
    for name in own {
        match (0..listed.len()).rfind(|place| !is_own[*place] && listed[*place] == *name) {
            Some(place) => is_own[place] = true,
            None => unnamed += usize::from(name.is_empty()),
        }
    }
    is_own.iter_mut().filter(|it| !**it).take(unnamed).for_each(|it| *it = true);
    is_own
}

/// How many of the `count` replicas that WAIT has counted do not count. `listed` has the names and
/// acknowledged offsets of the master's replicas, right after WAIT.
#[must_use]
pub fn outside(own: &pb::OwnReplicas, mut listed: Vec<(String, u64)>, count: usize) -> usize {
    // WAIT has counted the highest offsets.
    listed.sort_by_key(|(_, offset)| *offset);
    let Some(behind) = listed.len().checked_sub(count) else { return count };
    let names: Vec<String> = listed.into_iter().map(|(name, _)| name).collect();
    counted(own, &names)[behind..].iter().filter(|counts| !**counts).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_replicas_among_those_with_the_highest_offsets_count() {
        for (own, listed, count, expected) in [
            (&["a"][..], &[("a", 9), ("x", 5)][..], 1, 0),
            (&["a"], &[("a", 5), ("x", 9)], 1, 1),
            (&["a"], &[("a", 9), ("x", 9)], 2, 1),
            (&["a"], &[("x", 9)], 1, 1),
            (&[], &[("x", 9)], 1, 1),
            (&[""], &[("x", 9)], 1, 0),
            (&[""], &[("x", 9), ("y", 5)], 1, 1),
            (&["a"], &[("a", 9), ("a", 5)], 1, 0),
            (&["a"], &[("a", 9), ("a", 9)], 2, 1),
            (&["", "a"], &[("a", 7), ("x", 8), ("y", 9)], 3, 1),
            (&["a", "b"], &[("a", 9)], 2, 2),
        ] {
            let names: Vec<String> = own.iter().map(ToString::to_string).collect();
            let all = listed.iter().map(|(name, offset)| (name.to_string(), *offset)).collect();
            let replicas = pb::OwnReplicas { names, ..pb::OwnReplicas::default() };
            assert_eq!(outside(&replicas, all, count), expected, "{own:?} {listed:?}");
        }
    }

    #[test]
    fn a_replica_that_a_failover_would_ignore_does_not_count() {
        let named = |name: &str, in_step| pb::Server {
            address: name.into(),
            listed_as: name.into(),
            in_step,
            ..pb::Server::default()
        };
        let of = |version, servers| {
            let data = pb::State { version, ..pb::State::default() };
            of(&data, &pb::Group { servers, ..pb::Group::default() })
        };
        assert_eq!(of(5, vec![named("", false), named("", true)]), None);
        let deposed = pb::Server { deposed: Some(pb::Deposed::default()), ..named("d", true) };
        let all = vec![named("m", false), named("a", true), named("b", false), deposed];
        let listed = ["a", "a", "b", "d", "outside"].map(str::to_owned);
        for (version, counts_outside) in [(4, true), (5, false)] {
            let own = of(version, all.clone()).expect("they have names");
            assert_eq!(counted(&own, &listed), [false, true, false, false, counts_outside]);
        }
        let sync = Some(pb::Sync { running: true, ..pb::Sync::default() });
        let syncing = Vec::from_iter(all.into_iter().map(|it| pb::Server { sync, ..it }));
        for (version, names) in [(5, &["a", "b", "d"][..]), (6, &["a", "d"])] {
            assert_eq!(of(version, syncing.clone()).expect("they have names").names, names);
        }
    }
}
