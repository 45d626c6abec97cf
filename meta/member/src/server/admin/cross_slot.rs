//! Client requests that need keys of several slots on one server: which placement rules would make
//! them work, and which moves of slots would break them.

use std::collections::{BTreeMap, BTreeSet};

use codis_conventions::text::time;
use codis_problems::{Notes as _, Problem, Reason, english, phrase, problem};
use codis_proto::admin::v1::{self as api, Harm};
use codis_proto::link::v1::CrossSlot;
use codis_proto::meta::v1 as pb;
use codis_state::Refusal;
use codis_state::placement::{self, Advice, Placement, Suggestion};
use futures_util::future::{join, join_all};
use tonic::{Request, Status};

use super::owners::KeyOwners;
use super::plain::OneChange;
use super::room::{Moves, last_rules};
use super::{indexes, misplaced};
use crate::server::serving::Serving;
use crate::server::{refused, survival};
use codis_reconcile::KeySample;
use codis_reconcile::Machines;

/// Suggests rules for recently refused requests, and estimates which keys they would move.
pub(super) async fn suggest(
    serving: &Serving,
    _: Request<api::SuggestPlacementRequest>,
) -> Result<api::PlacementSuggestions, Status> {
    let data = serving.node.read(|state| state.data().clone()).await?;
    let (owners, mut refused) = (KeyOwners::of(&data), seen(serving, &data));
    let looks_ahead = owner_count(&owners.groups) == 1;
    refused.retain(|kind| looks_ahead || placement::fails(kind));
    refused.sort_by_key(|kind| std::cmp::Reverse(kind.refused));
    let suggestions = placement::suggest(&owners.rules, &refused).map_err(Status::internal)?;
    let mut notes = Vec::from_iter(looks_ahead.then(|| watch_note(serving, &data)));
    if suggestions.is_empty() {
        return Ok(api::PlacementSuggestions::default().with_notes(notes));
    }
    let mut samples = Vec::new();
    let asked = owners.masters.values().map(async |master| serving.servers.sample(master).await);
    for (server, answer) in owners.masters.values().zip(join_all(asked).await) {
        match answer {
            Ok(of_server) => samples.extend(of_server),
            Err(reason) => notes.push(problem!(KeysNotSampled { server, reason })),
        }
    }
    let shown = suggestions.into_iter().map(|one| {
        let relocations = relocations(&owners, one.advice.rules(), &samples);
        let relocations = relocations.map_err(Status::internal)?;
        Ok(api::PlacementSuggestion { relocations, ..show(&one, &refused) })
    });
    let suggestions = shown.collect::<Result<_, Status>>()?;
    Ok(api::PlacementSuggestions { suggestions, ..Default::default() }.with_notes(notes))
}

/// The kinds of requests that need keys of several slots, as far as that still holds.
fn seen(serving: &Serving, data: &pb::State) -> Vec<CrossSlot> {
    let mut kinds = serving.requests_seen.all(data);
    kinds.retain(|kind| !serving.libraries.cures(data, kind));
    kinds
}

/// What the knowledge about a product with one group is based on.
fn watch_note(serving: &Serving, data: &pb::State) -> Problem {
    problem!(RequestsWatched { time: time(serving.requests_seen.watched(data)) })
}

/// How many groups have slots, given the group of each.
fn owner_count(groups: &[u32]) -> usize {
    groups.iter().filter(|group| **group != 0).collect::<BTreeSet<_>>().len()
}

fn is_first_split(before: &[u32], after: &[u32]) -> bool {
    owner_count(before) == 1 && owner_count(after) > 1
}

pub(super) fn show(
    Suggestion { advice, requests }: &Suggestion,
    all: &[CrossSlot],
) -> api::PlacementSuggestion {
    let add = |arguments: &str| format!("codis-admin placement add {arguments}");
    let command = match advice {
        Advice::Removal(commands) => Some(commands.clone()),
        Advice::Program(_) | Advice::Rule(_) | Advice::Replacement(_) | Advice::Database(_) => {
            advice.arguments().as_deref().map(add)
        }
        Advice::Load | Advice::OneGroup => None,
    };
    let phrase = match (advice, command) {
        (Advice::Load, _) => phrase!(LoadAgain {}),
        // Most programs share this database. A module's command needs all of it anyway.
        (Advice::Database(database @ 0), Some(command))
            if !all[requests[0]].command.contains('.') =>
        {
            phrase!(KeepDatabase { database, command: Reason::quote(&command) })
        }
        (_, Some(command)) => phrase!(RunCommand { command: Reason::quote(command) }),
        (_, None) => phrase!(UseOneGroup {}),
    };
    api::PlacementSuggestion {
        rules: advice.rules().to_vec(),
        remedy: english(&phrase),
        phrase: Some(phrase),
        requests: requests.iter().map(|place| all[*place].clone()).collect(),
        relocations: Vec::new(),
    }
}

/// The number of keys that additional rules would move to other groups, estimated from samples.
fn relocations(
    owners: &KeyOwners,
    rules: &[pb::PlacementRule],
    samples: &[KeySample],
) -> Result<Vec<api::Relocation>, String> {
    let now = Placement::of(&owners.rules)?;
    let then = Placement::of(&placement::extended(&owners.rules, rules))?;
    let home = |placement: &Placement, database: u32, key: &[u8]| {
        owners.groups.get(usize::from(placement.place(database, key))).copied().unwrap_or_default()
    };
    let mut found: BTreeMap<(u32, u32), u64> = BTreeMap::new();
    for KeySample { database, total, keys } in samples {
        let mut moved: BTreeMap<(u32, u32), u64> = BTreeMap::new();
        for key in keys {
            let way = (home(&now, *database, key), home(&then, *database, key));
            if way.0 != way.1 {
                *moved.entry(way).or_default() += 1;
            }
        }
        for (way, count) in moved {
            *found.entry(way).or_default() += count * total / keys.len().max(1) as u64;
        }
    }
    let relocation = |((from_gid, to_gid), keys)| api::Relocation { from_gid, to_gid, keys };
    Ok(found.into_iter().map(relocation).collect())
}

/// The group of each slot after all queued moves.
pub(super) fn groups_after_moves(data: &pb::State) -> Vec<u32> {
    let home = |slot: &pb::Slot| slot.action.as_ref().map_or(slot.group, |one| one.target);
    data.slots.iter().map(home).collect()
}

/// The masters that slots leave because their last group changes from `before` to `after`.
fn givers(owners: &KeyOwners, before: &[u32], after: &[u32]) -> BTreeMap<u32, String> {
    let changes = before.iter().zip(after).map(|(before, after)| before != after);
    let leaving = owners.groups.iter().zip(changes).filter(|(_, changes)| *changes);
    let master = |group: &u32| Some((*group, owners.masters.get(group)?.clone()));
    leaving.filter_map(|(group, _)| master(group)).collect()
}

/// Lists requests that clients send successfully now and that would be refused after the moves.
/// Also names keys that do not move because they are not in the slots of their group, and
/// compares the size of the others with the room on their targets.
pub(super) async fn check_moves(
    serving: &Serving,
    request: Request<api::MigrateSlotsRequest>,
) -> Result<api::MovesChecked, Status> {
    let (_, change) = request.into_inner().take_apart();
    let (poll, standby) = (serving.servers.polled(), serving.standby.clone());
    let read = serving.node.read(move |state| {
        let (data, after) = (state.data(), state.after(&change)?);
        let facts = |address: &str| poll.get(address).map(|polled| &polled.last);
        let lessened = survival::lessened((data, &after), &facts, &Machines::polled(&poll));
        let clocks = crate::server::clocks::of_plan(&after, facts);
        let mut risks: Vec<_> = lessened.into_iter().chain(clocks).collect();
        risks.extend(standby.notes_on((data, &after), true));
        Ok::<_, Refusal>((data.clone(), after, risks))
    });
    let (data, after, risks) = read.await?.map_err(refused::by_rule)?;
    let checked = harms(serving, (&data, &after), last_rules(&after))?;
    let (moves, after) = (Moves::between(&data, &after), groups_after_moves(&after));
    let (notes, forecast) =
        join(left_behind(serving, &data, &after), moves.forecast(serving)).await;
    Ok(forecast.added_to(checked.with_notes(notes?).with_notes(risks)))
}

/// What may not move along if each slot gets its group in `after`.
pub(super) async fn left_behind(
    serving: &Serving,
    data: &pb::State,
    after: &[u32],
) -> Result<Vec<Problem>, Status> {
    let owners = KeyOwners::of(data);
    let givers = givers(&owners, &groups_after_moves(data), after);
    let mut notes = misplaced::notes(serving, &owners.rules, &givers).await?;
    let polled = serving.servers.polled();
    for (master, polled) in givers.values().filter_map(|master| polled.get_key_value(master)) {
        notes.extend(codis_reconcile::risks::of_move(master, &polled.last));
    }
    notes.extend(serving.libraries.delay().filter(|_| !givers.is_empty()));
    Ok(notes)
}

/// What a change does to clients' requests and to the data of modules. It ends with the moves of
/// `after`, and with these rules.
pub(super) fn harms(
    serving: &Serving,
    (before, after): (&pb::State, &pb::State),
    rules: &[pb::PlacementRule],
) -> Result<api::MovesChecked, Status> {
    let now = Layout::new(last_rules(before), groups_after_moves(before))?;
    let then = Layout::new(rules, groups_after_moves(after))?;
    let parted = parted(&now, &then, seen(serving, before));
    let suggestions = placement::suggest(rules, &parted).map_err(Status::internal)?;
    let refused = Vec::from_iter(suggestions.iter().map(|one| show(one, &parted)));
    let modules =
        indexes::module_notes(&indexes::moved(before, after, rules), &serving.servers.polled());
    let needs = [(!refused.is_empty(), Harm::Separation), (!modules.is_empty(), Harm::ModuleLoss)];
    let needs = needs.into_iter().filter_map(|(is_needed, harm)| is_needed.then_some(harm.into()));
    let basis = is_first_split(&now.groups, &then.groups).then(|| watch_note(serving, before));
    let checked = api::MovesChecked { refused, needs: needs.collect(), ..Default::default() };
    Ok(checked.with_notes(modules).with_notes(basis))
}

/// Where keys are: the rules, and the group of each slot.
struct Layout {
    placement: Placement,
    groups: Vec<u32>,
}

impl Layout {
    fn new(rules: &[pb::PlacementRule], groups: Vec<u32>) -> Result<Self, Status> {
        Ok(Self { placement: Placement::of(rules).map_err(Status::internal)?, groups })
    }

    fn has_together(&self, kind: &CrossSlot) -> bool {
        let slots = placement::slots_of(&self.placement, kind).into_iter();
        slots.map(|slot| self.groups[usize::from(slot)]).collect::<BTreeSet<u32>>().len() <= 1
    }
}

/// The requests of `kinds` that work `now`, but not `then`.
fn parted(now: &Layout, then: &Layout, mut kinds: Vec<CrossSlot>) -> Vec<CrossSlot> {
    // If a rule or the only group holds keys together, others of the same kind are separated even
    // if these two are not.
    let is_first = is_first_split(&now.groups, &then.groups);
    kinds.retain(|kind| {
        owner_count(&then.groups) > 1
            && !placement::is_cured(&then.placement, kind)
            && (is_first
                || placement::is_cured(&now.placement, kind)
                || !placement::fails(kind) && now.has_together(kind) && !then.has_together(kind))
    });
    kinds
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_conventions::slots;

    fn owners(groups: Vec<u32>) -> KeyOwners {
        KeyOwners { groups, ..KeyOwners::of(&pb::State::default()) }
    }

    fn parted(before: &[u32], after: &[u32], kinds: Vec<CrossSlot>) -> Vec<CrossSlot> {
        let layout = |groups: &[u32]| Layout::new(&[], groups.into()).expect("no rules");
        super::parted(&layout(before), &layout(after), kinds)
    }

    #[test]
    fn a_rule_that_goes_parts_the_keys_of_its_requests_unless_there_is_one_group() {
        let (kinds, whole) = (vec![kind(["a", "b"])], [placement::whole_database(0)]);
        for (last, expected) in [(1, &[][..]), (2, &kinds[..])] {
            let groups = [vec![1; 1023], vec![last]].concat();
            let [now, then] =
                [&whole[..], &[]].map(|it| Layout::new(it, groups.clone()).expect("rules"));
            assert_eq!(super::parted(&now, &then, kinds.clone()), expected);
            assert_eq!(super::parted(&now, &now, kinds.clone()), []);
        }
    }

    fn kind(keys: [&str; 2]) -> CrossSlot {
        let keys = keys.map(|key| key.as_bytes().to_vec()).to_vec();
        CrossSlot { keys, ..CrossSlot::default() }
    }

    #[test]
    fn moves_that_split_keys_between_two_groups_are_detected() {
        let kinds = || vec![kind(["my:a", "my:b"]), kind(["my:a", "my:c"])];
        let mut after = vec![1; 1024];
        after[usize::from(slots::slot(b"my:b"))] = 2;
        let first = parted(&[1; 1024], &after, kinds());
        assert_eq!(first, kinds(), "with the second group, others of the kind are parted");
        let mut before = vec![1; 1024];
        before[7] = 2;
        let second = parted(&before, &after, kinds());
        assert_eq!(second, kinds()[..1]);
        let known = parted(&after, &after, kinds());
        assert_eq!(known, [], "what is refused already is no news");
    }

    #[test]
    fn a_second_group_breaks_requests_that_need_all_data() {
        let search = vec![CrossSlot { command: "ft.search".into(), ..CrossSlot::default() }];
        let mut after = vec![1; 1024];
        after[7] = 2;
        assert_eq!(parted(&[1; 1024], &after, search.clone()), search);
        let suggestions = placement::suggest(&[], &search).expect("no rules");
        let remedy = show(&suggestions[0], &search).remedy;
        assert_eq!(remedy, "codis-admin placement add --db 0 --whole");
    }

    #[test]
    fn the_number_of_keys_that_rules_move_is_estimated_from_samples() {
        let mut groups = vec![1; 1024];
        let tag = usize::from(slots::slot(b"my"));
        groups[tag] = 2;
        let keys = ["my:a", "my:b", "x", "y"].map(|key| key.as_bytes().to_vec()).to_vec();
        assert!(keys.iter().all(|key| usize::from(slots::slot(key)) != tag), "they are on group 1");
        let samples = [KeySample { database: 0, total: 400, keys }];
        let rule = pb::PlacementRule {
            database: None,
            keys: "my:*".into(),
            tag: "my".into(),
            whole: false,
        };
        let moved = relocations(&owners(groups), &[rule], &samples).expect("a good rule");
        assert_eq!(moved, [api::Relocation { from_gid: 1, to_gid: 2, keys: 200 }]);
    }
}
