//! Client requests that need keys of several slots on one server: which placement rules would make
//! them work, and which moves of slots would break them.

use std::collections::{BTreeMap, BTreeSet};

use codis_conventions::text::time;
use codis_problems::{Notes as _, Problem, Reason, english, phrase, problem};
use codis_proto::admin::v1 as api;
use codis_proto::link::v1::{CrossSlot, ScriptDoubt};
use codis_proto::meta::v1 as pb;
use codis_state::Refusal;
use codis_state::placement::{self, Advice, Placement, Suggestion};
use codis_state::script_keys::refuses_unchecked_code;
use codis_state::settings::{self, Setting};
use futures_util::future::{join, join_all};
use tonic::{Request, Status};

use super::owners::KeyOwners;
use super::plain::OneChange;
use super::room::Moves;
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
    refused.sort_by_key(|kind| std::cmp::Reverse(kind.refused + kind.strayed));
    let suggestions = placement::suggest(&owners.rules, &refused).map_err(Status::internal)?;
    let mut notes = if looks_ahead { watch_notes(serving, &data) } else { Vec::new() };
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
fn watch_notes(serving: &Serving, data: &pb::State) -> Vec<Problem> {
    let value = settings::text(data, Setting::ScriptKeys);
    let unchecked = (value != "refuse").then(|| problem!(ScriptChecksOff { value }));
    let watched = problem!(RequestsWatched { time: time(serving.requests_seen.watched(data)) });
    [watched].into_iter().chain(unchecked).collect()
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
        let modules = indexes::module_notes(&indexes::moved(data, &after), &poll);
        let clocks = crate::server::clocks::of_plan(&after, facts);
        let mut risks: Vec<_> = lessened.into_iter().chain(modules).chain(clocks).collect();
        risks.extend(standby.notes_on((data, &after), true));
        Ok::<_, Refusal>((
            data.clone(),
            groups_after_moves(&after),
            Moves::between(data, &after),
            risks,
        ))
    });
    let (data, after, moves, risks) = read.await?.map_err(refused::by_rule)?;
    let (refused, basis) = broken(serving, &data, &after)?;
    let (notes, forecast) =
        join(left_behind(serving, &data, &after), moves.forecast(serving)).await;
    let checked = api::MovesChecked { refused, ..Default::default() }.with_notes(notes?);
    Ok(forecast.added_to(checked.with_notes(risks).with_notes(basis)))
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
    notes.extend(unchecked_code(serving, data).filter(|_| !givers.is_empty()));
    Ok(notes)
}

/// Names code that nothing keeps away from the copies of a move, or that is refused for now.
pub(super) fn unchecked_code(serving: &Serving, data: &pb::State) -> Option<Problem> {
    let is_unchecked =
        |kind: &CrossSlot| !matches!(kind.doubt(), ScriptDoubt::None | ScriptDoubt::ListsUntagged);
    let cause = match settings::text(data, Setting::ScriptKeys) {
        "off" => "script_keys = off".to_owned(),
        _ if refuses_unchecked_code(data) => return serving.libraries.delay(data),
        _ => {
            let kind = seen(serving, data).into_iter().find(is_unchecked)?;
            format!("{} {}", kind.command.to_uppercase(), kind.script)
        }
    };
    Some(problem!(MoveMissesUncheckedWrites { cause }))
}

/// The requests that work in the state `before`, but not once the moves of `after` have ended,
/// and notes on how complete that list is.
pub(super) fn broken_by(
    serving: &Serving,
    before: &pb::State,
    after: &pb::State,
) -> Result<(Vec<api::PlacementSuggestion>, Vec<Problem>), Status> {
    broken(serving, before, &groups_after_moves(after))
}

fn broken(
    serving: &Serving,
    data: &pb::State,
    after: &[u32],
) -> Result<(Vec<api::PlacementSuggestion>, Vec<Problem>), Status> {
    let (owners, mut kinds) = (KeyOwners::of(data), seen(serving, data));
    let is_first = is_first_split(&owners.groups, after);
    kinds.retain(|kind| is_first || !placement::fails(kind));
    let notes = if is_first { watch_notes(serving, data) } else { Vec::new() };
    let parted = parted(&owners, after, kinds).map_err(Status::internal)?;
    let suggestions = placement::suggest(&owners.rules, &parted).map_err(Status::internal)?;
    Ok((suggestions.iter().map(|one| show(one, &parted)).collect(), notes))
}

/// The requests of `kinds` that work now, but would not if each slot was on its group in `after`.
fn parted(
    owners: &KeyOwners,
    after: &[u32],
    kinds: Vec<CrossSlot>,
) -> Result<Vec<CrossSlot>, String> {
    let placement = Placement::of(&owners.rules)?;
    // With a second group, other keys of the same kind are separated too, even if these two are
    // not.
    let begins_to_have_several = is_first_split(&owners.groups, after);
    let are_together = |groups: &[u32], kind: &CrossSlot| {
        let slots = placement::slots_of(&placement, kind).into_iter();
        slots.map(|slot| groups[usize::from(slot)]).collect::<BTreeSet<u32>>().len() <= 1
    };
    let is_parted = |kind: &CrossSlot| {
        are_together(&owners.groups, kind) && (begins_to_have_several || !are_together(after, kind))
    };
    Ok(kinds.into_iter().filter(is_parted).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_conventions::slots;

    fn owners(groups: Vec<u32>) -> KeyOwners {
        KeyOwners { groups, ..KeyOwners::of(&pb::State::default()) }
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
        let first = parted(&owners(vec![1; 1024]), &after, kinds()).expect("no rules");
        assert_eq!(first, kinds(), "with the second group, others of the kind are parted");
        let mut before = vec![1; 1024];
        before[7] = 2;
        let second = parted(&owners(before), &after, kinds()).expect("no rules");
        assert_eq!(second, kinds()[..1]);
        let known = parted(&owners(after.clone()), &after, kinds()).expect("no rules");
        assert_eq!(known, [], "what is refused already is no news");
    }

    #[test]
    fn a_second_group_breaks_requests_that_need_all_data() {
        let search = vec![CrossSlot { command: "ft.search".into(), ..CrossSlot::default() }];
        let mut after = vec![1; 1024];
        after[7] = 2;
        assert_eq!(parted(&owners(vec![1; 1024]), &after, search.clone()), Ok(search.clone()));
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
