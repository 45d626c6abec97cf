//! Chooses the server of each group that becomes its master, at the released moment.

use std::cmp::Reverse;

use codis_proto::meta::v1 as pb;
use codis_state::pairing;
use pb::pairing_change::Promoted;

use super::mirror::{Facts, Journal, Mirror, servers_of};

/// The servers of one group that answer. The first one becomes its master.
#[derive(Debug)]
pub(super) struct Chosen {
    pub(super) servers: Vec<(String, Facts)>,
    /// The first one has the released moment.
    pub(super) is_exact: bool,
    /// It has keys, but not as the primary had them at that moment.
    is_outdated: bool,
    /// The promotion fails without this master.
    pub(super) is_needed: bool,
}

/// The choice, if one can be made now, and whether every server has the moment.
pub(super) fn choice(
    mirror: &Mirror<impl Journal + ?Sized>,
    state: &pb::State,
    is_stalled: bool,
) -> Option<(Vec<Chosen>, bool)> {
    let (pairing, owners) = (state.pairing.as_ref()?, pairing::owners(state));
    let (mut all, mut are_all_ready) = (Vec::new(), true);
    for group in state.groups.keys().copied() {
        let due = pairing.moment.as_ref().and_then(|moment| moment.positions.get(&group));
        let has_it = |facts: &Facts| Some(&facts.position) == due && !facts.has_skipped;
        let serves = |facts: &Facts| pairing.runs.get(&group) == Some(&facts.run_id);
        let mut servers =
            Vec::from_iter(mirror.fed(state, group).map(|(at, it)| (at.to_owned(), it.clone())));
        servers.sort_by_key(|(_, it)| {
            let lacks = (!has_it(it), !it.is_promoted, !it.has_keys, it.has_skipped);
            (lacks, it.excess.is_some() && has_it(it), Reverse(it.position.offset), !serves(it))
        });
        let ready = servers.iter().filter(|(_, facts)| has_it(facts)).count();
        // The journal learns of a release after the state does.
        let is_hopeless = mirror.has_asked(state, group)
            && mirror.journal.released(group) == due
            && (!mirror.can_reach(state, group) || is_stalled && !mirror.is_loading(state, group));
        let is_given_up = pairing.is_partial && is_hopeless && ready == 0;
        let is_needed = owners.contains(&group) && !is_given_up;
        if is_needed && ready == 0 {
            return None;
        }
        are_all_ready &= ready == servers_of(state, group).len();
        let is_exact = ready > 0;
        let is_behind = !is_exact || pairing.moment.iter().any(|it| it.behind.contains(&group));
        let Some((_, first)) = servers.first() else { continue };
        let is_outdated = first.has_keys && is_behind;
        all.push(Chosen { servers, is_exact, is_outdated, is_needed });
    }
    Some((all, are_all_ready))
}

/// Whether a server has every write that another one has.
fn includes(own: &Facts, other: &Facts) -> bool {
    !own.has_skipped
        && own.position.replication_id == other.position.replication_id
        && own.position.offset >= other.position.offset
}

impl Chosen {
    /// Adds its master, and the servers that are to follow that. One that may have more is left
    /// for an operator to sync.
    pub(super) fn add_to(&self, step: &mut Promoted) {
        let (address, master) = &self.servers[0];
        step.masters.insert(address.clone(), master.run_id.clone());
        step.outdated.extend(self.is_outdated.then(|| address.clone()));
        let is_covered = |it: &Facts| self.is_exact || !it.has_keys || includes(master, it);
        for (address, facts) in self.servers[1..].iter().filter(|(_, it)| is_covered(it)) {
            step.replicas.insert(address.clone(), facts.run_id.clone());
            let is_equal = facts.position == master.position && !facts.has_skipped;
            step.in_step.extend(is_equal.then(|| address.clone()));
        }
    }
}
