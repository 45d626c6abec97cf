//! Data of whole databases that is in no key. A search index keeps a database on its server.
//!
//! A master that does not answer is taken to have none: the mover asks again before it copies.

use std::collections::{BTreeMap, BTreeSet};

use codis_problems::{Problem, Reason, problem};
use codis_proto::meta::v1 as pb;
use codis_reconcile::Polled;
use codis_state::placement::Placement;
use codis_state::placement_rules::groups_with_slots;
use futures_util::future::join_all;

use super::owners::KeyOwners;
use crate::server::serving::Serving;

/// The modules of Redis and Valkey that have all their data in keys.
const KEYS_ONLY: [&str; 7] = ["ReJSON", "json", "bf", "bloom", "timeseries", "vectorset", "lua"];

/// A whole database with its slot, and a master that may have an index of it.
pub(super) struct Holder {
    database: u32,
    slot: u16,
    master: String,
    /// Its clients can use the commands of modules already.
    is_whole: bool,
}

/// The whole databases, each with the master of its slot.
pub(super) fn holders(data: &pb::State) -> Vec<Holder> {
    let owners = KeyOwners::of(data);
    // The state has validated the rules.
    let placement = Placement::of(&owners.rules).unwrap_or_default();
    let holder = |(database, slot): (u32, u16)| {
        let master = owners.masters.get(&owners.groups[usize::from(slot)])?.clone();
        Some(Holder { database, slot, master, is_whole: true })
    };
    placement.whole_databases().filter_map(holder).collect()
}

/// The whole databases whose keys a change takes from masters. It ends with these rules.
pub(super) fn moved(
    before: &pb::State,
    after: &pb::State,
    rules: &[pb::PlacementRule],
) -> Vec<Holder> {
    let moves = |data: &pb::State, slot: u16| data.slots[usize::from(slot)].action.is_some();
    let mut found = holders(before);
    found.retain(|it| moves(after, it.slot) && !moves(before, it.slot));
    let owners = KeyOwners::of(before);
    let [old, new] = [&owners.rules, rules].map(|rules| Placement::of(rules).unwrap_or_default());
    // A database that loses its rule is spread over all groups.
    if groups_with_slots(before).len() > 1 {
        found.extend(holders(before).into_iter().filter(|it| new.of_whole(it.database).is_none()));
    }
    let is_new = |(database, slot): &(u32, u16)| old.of_whole(*database) != Some(*slot);
    for (database, slot) in new.whole_databases().filter(is_new) {
        let home = owners.groups[usize::from(slot)];
        let is_other = |group: &u32| *group != home && owners.groups.contains(group);
        let others = owners.masters.iter().filter(|(group, _)| is_other(group));
        found.extend(others.map(|(_, master)| Holder {
            database,
            slot,
            master: master.clone(),
            is_whole: false,
        }));
    }
    found
}

/// The slots of those that have an index, with the reasons.
pub(super) async fn obstacles(serving: &Serving, holders: &[Holder]) -> Vec<(u16, Reason)> {
    let asked = holders.iter().map(async |Holder { database, slot, master, .. }| {
        Some((*slot, serving.servers.index_of(master, *database).await.ok()??))
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// The slots that a plan should leave where they are.
pub(super) async fn fixed_slots(serving: &Serving, holders: &[Holder]) -> BTreeSet<u32> {
    let poll = serving.servers.polled();
    let with_modules = holders.iter().filter(|it| module_note(it, &poll).is_some());
    let indexed = obstacles(serving, holders).await.into_iter().map(|(slot, _)| slot);
    indexed.chain(with_modules.map(|it| it.slot)).map(u32::from).collect()
}

/// A note for each of these databases whose master has a module that may have other data than keys.
pub(super) fn module_notes(holders: &[Holder], poll: &BTreeMap<String, Polled>) -> Vec<Problem> {
    holders.iter().filter_map(|holder| module_note(holder, poll)).collect()
}

fn module_note(holder: &Holder, poll: &BTreeMap<String, Polled>) -> Option<Problem> {
    let Holder { database, master: server, is_whole: true, .. } = holder else { return None };
    let names = poll.get(server)?.last.modules();
    let modules = names.filter(|name| !KEYS_ONLY.contains(name)).collect::<Vec<_>>().join(", ");
    (!modules.is_empty()).then(|| problem!(MoveLeavesModuleData { server, database, modules }))
}
