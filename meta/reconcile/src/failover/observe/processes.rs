//! Finds what the state must store about the processes of servers.

use std::collections::{BTreeMap, BTreeSet};

use codis_proto::meta::v1 as pb;

use crate::failover::group::Group;
use crate::server::Polled;

fn servers(group: &Group) -> impl Iterator<Item = &pb::Server> {
    [&group.master].into_iter().chain(&group.replicas)
}

/// The run ids that the state lacks, by address.
pub(super) fn run_ids(
    groups: &[Group],
    poll: &BTreeMap<String, Polled>,
) -> BTreeMap<String, String> {
    let elsewhere: BTreeSet<&str> = poll.values().filter_map(Polled::wrong_process).collect();
    let (mut news, mut replaced) = (BTreeMap::new(), BTreeMap::new());
    for (group, server) in groups.iter().flat_map(|it| servers(it).map(move |one| (it, one))) {
        let Some(seen) = poll.get(&server.address).and_then(Polled::answer) else { continue };
        let (run_id, known) = (seen.stored_run_id(), server.run_id.as_str());
        // A process that loads its data has yet to show whose they are. And a record that is about
        // to follow its process to another address must not forget it.
        if ["", known].contains(&run_id) || seen.marks.is_none() || elsewhere.contains(known) {
            continue;
        }
        // If two names lead to a new process, it takes the place of one former process. It then
        // fails the proof under the other name, until one of them has moved.
        let may_have_moved = group.has_names && !known.is_empty();
        if !may_have_moved || *replaced.entry(run_id).or_insert(known) == known {
            news.insert(server.address.clone(), run_id.to_owned());
        }
    }
    news
}

/// The changes of `Server.announces`, by address.
pub(super) fn announces(
    groups: &[Group],
    poll: &BTreeMap<String, Polled>,
) -> BTreeMap<String, bool> {
    let one = |server: &pb::Server| {
        let seen = poll.get(&server.address)?.answer().filter(|it| it.is_run(&server.run_id))?;
        let announces = seen.announces(&server.address).filter(|it| *it != server.announces)?;
        Some((server.address.clone(), announces))
    };
    groups.iter().filter(|group| group.has_names).flat_map(servers).filter_map(one).collect()
}
