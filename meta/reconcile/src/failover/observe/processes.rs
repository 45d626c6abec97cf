//! Finds what the state must store about the processes of servers.

use std::collections::{BTreeMap, BTreeSet};

use codis_proto::meta::v1 as pb;

use crate::failover::group::Group;
use crate::server::Polled;

fn servers(group: &Group) -> impl Iterator<Item = &pb::Server> {
    [&group.master].into_iter().chain(&group.replicas)
}

/// The run ids that the state lacks, by address. `before` is the previous poll.
pub(super) fn run_ids(
    groups: &[Group],
    [before, poll]: [&BTreeMap<String, Polled>; 2],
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
        // Names may have moved during this poll. The next one then finds the known process under
        // the name of the spare, which need not have answered this time.
        if before.get(&server.address).and_then(Polled::answer).is_some_and(|it| it.is_run(known))
            && poll.values().any(|it| it.is_spare && it.last.is_run(run_id))
        {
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

/// The announced zones that the state lacks, by address.
pub(super) fn zones(groups: &[Group], poll: &BTreeMap<String, Polled>) -> BTreeMap<String, String> {
    let one = |server: &pb::Server| {
        let seen = poll.get(&server.address)?.answer().filter(|it| it.is_run(&server.run_id))?;
        let zone = seen.announced_zone().filter(|it| *it != server.datacenter)?;
        Some((server.address.clone(), zone.to_owned()))
    };
    groups.iter().flat_map(servers).filter_map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::{Marks, Observation};

    #[test]
    fn the_process_of_a_spare_takes_the_place_of_a_server_only_in_a_second_poll() {
        let polled = |run_id: &str, is_spare| {
            let seen = Observation::with_fields(&format!("run_id:{run_id}"));
            Polled { is_spare, ..Observation { marks: Some(Marks::default()), ..seen }.into() }
        };
        let poll = |run_id| {
            let all = [("a:1", polled(run_id, false)), ("b:1", polled("spare", true))];
            BTreeMap::from(all.map(|(address, it)| (address.to_owned(), it)))
        };
        let master =
            pb::Server { address: "a:1".into(), run_id: "own".into(), ..Default::default() };
        let groups = [Group { master, has_names: true, ..Group::default() }];
        let count = |before| run_ids(&groups, [&poll(before), &poll("spare")]).len();
        assert_eq!(["own", "spare"].map(count), [0, 1]);
        let mut now = poll("spare");
        let why = codis_problems::reason!(ConnectTimeout {});
        let error = Some(crate::server::ServerError::Silent { address: "b:1".into(), why });
        now.insert("b:1".into(), Polled { error, ..polled("spare", true) });
        assert!(run_ids(&groups, [&poll("own"), &now]).is_empty());
    }
}
