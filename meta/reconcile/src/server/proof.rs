//! Decides whether the process that a connection has reached is the server that was meant.
//!
//! A server is one process, known by its run id. Stock Redis has no identity that outlives a
//! process. So a new process takes a server's place on its address alone, unless something shows
//! that it is another one. That is the name which it announces, or the group in its data. If
//! eviction has removed that mark, the slots of its keys show the group.

use codis_problems::{Reason, reason};
use codis_proto::meta::v1 as pb;
use codis_service::address::host_port;
use codis_service::names::is_name;
use codis_state::placement::Placement;

/// What a process that is not in the state says about itself.
#[derive(Debug, Clone, Default)]
pub(crate) struct Credentials {
    pub(crate) run_id: String,
    pub(crate) port: Option<u16>,
    /// Its `replica-announce-ip`, which may be empty. `None` if it does not tell.
    pub(crate) announced: Option<String>,
    /// The group that its data belongs to, or 0 for none. `None` while it does not show its data.
    pub(crate) group: Option<u32>,
    pub(crate) has_keys: bool,
    /// Some keys of clients with their database, if it has a host name and no mark of a group.
    pub(crate) keys: Vec<(u32, Vec<u8>)>,
    /// The address that it is told to follow.
    pub(crate) master: Option<String>,
}

/// Why a process is not the server that was meant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mismatch {
    /// It is the process of the server with this address and group, or announces its name.
    Other(String, u32),
    /// It has the data of this group.
    Group(u32),
    /// The server has announced its name. This process does not, and has none of its data.
    Foreign,
}

impl From<&Mismatch> for Reason {
    fn from(mismatch: &Mismatch) -> Reason {
        match mismatch {
            Mismatch::Other(other, _) => reason!(LeadsToOther { other }),
            Mismatch::Group(group) => reason!(LeadsElsewhere { group }),
            Mismatch::Foreign => reason!(LeadsOutside {}),
        }
    }
}

/// Whether `announced` is the host name in `address`. Either may lack the domain of the other.
pub(crate) fn is_announced(address: &str, announced: &str) -> bool {
    let host = host_port(address).map_or("", |(host, _)| host);
    let mut labels = host.split('.').zip(announced.split('.'));
    is_name(address) && labels.all(|(one, other)| one.eq_ignore_ascii_case(other))
}

/// Each server of the groups, with its group and whether it is the master.
fn servers(state: &pb::State) -> impl Iterator<Item = (&pb::Server, u32, bool)> + Clone {
    state.groups.values().flat_map(|group| {
        group.servers.iter().enumerate().map(|(place, server)| (server, group.id, place == 0))
    })
}

/// The one group to which all of these keys belong, unless a move explains any of them in `own`.
fn other_owner(state: &pb::State, own: u32, keys: &[(u32, Vec<u8>)]) -> Option<u32> {
    let rules = state.placement.clone().unwrap_or_default();
    if rules.change.is_some() || rules.leftovers_at.contains(&own) {
        return None;
    }
    let placement = Placement::of(&rules.rules).ok()?;
    let is_foreign = |slot: &&pb::Slot| {
        let is_coming = slot.action.as_ref().is_some_and(|it| it.target == own);
        slot.group != own && !is_coming && !slot.leftovers_at.contains(&own)
    };
    let slots = keys.iter().map(|(database, key)| usize::from(placement.place(*database, key)));
    let mut groups = slots.map(|slot| state.slots.get(slot).filter(is_foreign).map(|it| it.group));
    let first = groups.next()?;
    first.filter(|_| groups.all(|it| it == first))
}

/// Whether the process `run_id` may be used at `address` without [`check`]. An address outside the
/// product stands for no process, so its users make checks of their own.
pub(crate) fn is_known(state: &pb::State, address: &str, run_id: &str) -> bool {
    match servers(state).find(|(server, ..)| server.address == address) {
        Some((server, ..)) => server.run_id == run_id,
        None => !state.spares.contains_key(address),
    }
}

/// Checks a process that has taken the place of the known one at `address`, or that of a spare.
pub(crate) fn check(state: &pb::State, address: &str, it: &Credentials) -> Result<(), Mismatch> {
    let announces =
        |address: &str| it.announced.as_ref().is_some_and(|name| is_announced(address, name));
    let is_other = |(other, ..): &(&pb::Server, u32, bool)| {
        let port = host_port(&other.address).ok().map(|(_, port)| port);
        let is_its_process = other.run_id == it.run_id;
        let has_its_name = announces(&other.address) && port == it.port && !announces(address);
        other.address != address && (is_its_process || has_its_name)
    };
    if let Some((other, group, _)) = servers(state).find(is_other) {
        return Err(Mismatch::Other(other.address.clone(), group));
    }
    let own = servers(state).find(|(server, ..)| server.address == address);
    let Some((own, group, is_master)) = own else { return Ok(()) };
    let Some(marked) = it.group.filter(|marked| *marked != group) else { return Ok(()) };
    let may_have_moved = is_name(address) && !announces(address);
    let of_data = other_owner(state, group, &it.keys).filter(|_| may_have_moved).unwrap_or(marked);
    // With `replicaof`, it has copied the server that an outdated name of its master has led to.
    let is_its_master = |(other, of, _): (&pb::Server, u32, bool)| {
        of == group && it.master.as_ref().is_some_and(|it| it.eq_ignore_ascii_case(&other.address))
    };
    let is_misled = !is_master && servers(state).any(is_its_master);
    // A server that an operator has moved here keeps its former data until it is synced.
    let had_process = own.restarted || !own.run_id.is_empty();
    let may_be_theirs = may_have_moved && state.groups.contains_key(&of_data);
    let was_own = own.has_followed || own.deposed.is_some();
    if of_data != 0 && !is_misled && (was_own || had_process && (is_master || may_be_theirs)) {
        return Err(Mismatch::Group(of_data));
    }
    // An empty server without a name may only have lost that setting.
    let is_somebodys = it.announced.as_ref().is_some_and(|name| it.has_keys || !name.is_empty());
    match own.announces && !announces(address) && is_somebodys {
        true => Err(Mismatch::Foreign),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Groups 1 and 2 of the servers a, b and c, d. Their run ids are their names.
    fn state(announces: bool) -> pb::State {
        let server = |name: &str| pb::Server {
            address: format!("{name}.redis:1"),
            run_id: name.to_owned(),
            has_followed: name == "b",
            announces,
            ..pb::Server::default()
        };
        let group = |(id, names): (u32, [&str; 2])| {
            (id, pb::Group { id, servers: names.map(server).into(), ..pb::Group::default() })
        };
        let groups = [(1, ["a", "b"]), (2, ["c", "d"])].map(group).into();
        pb::State { groups, ..pb::State::default() }
    }

    #[test]
    fn a_new_process_is_the_server_unless_its_run_its_name_or_its_data_say_otherwise() {
        let other = |name: &str, group| Err(Mismatch::Other(format!("{name}.redis:1"), group));
        for (name, has_announced, (run, announced, group, has_keys), wanted) in [
            ("a", false, ("new", "", Some(1), true), Ok(())),
            ("a", false, ("new", "", Some(0), false), Ok(())),
            ("a", false, ("new", "", None, true), Ok(())),
            ("a", false, ("new", "10.0.0.1", Some(0), true), Ok(())),
            ("a", false, ("b", "", Some(1), true), other("b", 1)),
            ("a", false, ("new", "C.redis.svc", Some(0), false), other("c", 2)),
            ("a", false, ("new", "", Some(2), true), Err(Mismatch::Group(2))),
            ("b", false, ("new", "b.redis", Some(2), true), Err(Mismatch::Group(2))),
            ("d", false, ("new", "", Some(1), true), Err(Mismatch::Group(1))),
            ("d", false, ("new", "d.redis", Some(1), true), Ok(())),
            ("d", false, ("new", "", Some(7), true), Ok(())),
            ("a", true, ("new", "a.redis", Some(0), true), Ok(())),
            ("a", true, ("new", "", Some(1), true), Ok(())),
            ("a", true, ("new", "", Some(0), false), Ok(())),
            ("a", true, ("new", "", Some(0), true), Err(Mismatch::Foreign)),
            ("a", true, ("new", "a.other", Some(0), false), Err(Mismatch::Foreign)),
        ] {
            let (run_id, announced) = (run.to_owned(), Some(announced.to_owned()));
            let it = Credentials { run_id, announced, group, has_keys, ..Default::default() };
            let it = Credentials { port: Some(1), ..it };
            let found = check(&state(has_announced), &format!("{name}.redis:1"), &it);
            assert_eq!(found, wanted, "{name}: {it:?}");
        }
    }

    #[test]
    fn a_process_without_marks_belongs_to_the_group_of_its_keys() {
        let mut state = state(false);
        let slot = |slot: u32| pb::Slot { group: 1 + slot / 512, ..pb::Slot::default() };
        state.slots = (0..1024).map(slot).collect();
        // "ee" is in slot 202, "a" in 579 and "b" in 1017.
        for (keys, announced, wanted) in [
            (["a", "b"], "", Err(Mismatch::Group(2))),
            (["a", "b"], "b.redis", Ok(())),
            (["a", "ee"], "", Ok(())),
            (["ee", "ee"], "", Ok(())),
        ] {
            let (keys, announced) =
                (keys.map(|key| (0, key.into())).into(), Some(announced.into()));
            let it = Credentials { group: Some(0), keys, announced, ..Default::default() };
            assert_eq!(check(&state, "b.redis:1", &it), wanted, "{it:?}");
        }
        state.slots[579].leftovers_at = vec![1];
        state.slots[1017].action = Some(pb::SlotAction { target: 1, ..Default::default() });
        for key in ["a", "b"] {
            let keys = vec![(0, key.into())];
            let it = Credentials { group: Some(0), keys, ..Default::default() };
            assert_eq!(check(&state, "b.redis:1", &it), Ok(()), "{key}");
        }
    }

    #[test]
    fn the_name_of_a_spare_may_lead_to_a_server_of_a_group() {
        let mut state = state(true);
        state.spares.insert("e.redis:1".into(), pb::Spare::default());
        let announced = Some("a.redis".to_owned());
        let it =
            Credentials { run_id: "new".into(), port: Some(1), announced, ..Default::default() };
        assert!(!is_known(&state, "e.redis:1", "new"));
        assert_eq!(check(&state, "e.redis:1", &it), Err(Mismatch::Other("a.redis:1".into(), 1)));
    }

    #[test]
    fn a_replica_with_the_data_of_another_group_is_the_server_if_it_follows_its_own_master() {
        for (master, wanted) in [("a.redis:1", Ok(())), ("c.redis:1", Err(Mismatch::Group(2)))] {
            let it =
                Credentials { group: Some(2), master: Some(master.into()), ..Default::default() };
            assert_eq!(check(&state(false), "b.redis:1", &it), wanted);
        }
    }
}
