//! The placement rules.

use codis_problems::Notes as _;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::placement::shadow_note;
use pb::command::Change;
use tonic::{Request, Status};

use super::plain::OneChange as _;
use super::room::{Moves, last_rules};
use super::{change, cross_slot, moves};
use crate::server::refused;
use crate::server::serving::Serving;

pub(super) async fn get(
    serving: &Serving,
    _: Request<api::GetPlacementRequest>,
) -> Result<pb::Placement, Status> {
    let placement = serving.node.read(|state| state.data().placement.clone()).await?;
    Ok(codis_state::reasons::with_texts(placement.unwrap_or_default()))
}

pub(super) async fn edit(
    serving: &Serving,
    mut request: Request<api::EditPlacementRequest>,
) -> Result<api::Changed, Status> {
    let change = in_order(serving, request.get_mut()).await?;
    let (metadata, _, api::EditPlacementRequest { call, remove, add }) = request.into_parts();
    // To cancel a change leaves all keys where they are.
    let change = match remove.is_empty() && add.is_empty() {
        true => change,
        false => moves::checked(serving, call.as_ref(), change).await?,
    };
    change::with(serving, &metadata, call, change).await
}

/// Lists the requests that a change of the rules would break, and compares the keys that it would
/// move with the room on their targets.
pub(super) async fn check(
    serving: &Serving,
    request: Request<api::EditPlacementRequest>,
) -> Result<api::MovesChecked, Status> {
    let mut edit = request.into_inner();
    let added = edit.add.clone();
    let change = in_order(serving, &mut edit).await?;
    let read =
        serving.node.read(move |state| state.after(&change).map(|it| (state.data().clone(), it)));
    let (data, after) = read.await?.map_err(refused::by_rule)?;
    let (moves, rules) = (Moves::of_change(&data, &after), last_rules(&after));
    let checked = cross_slot::harms(serving, (&data, &after), rules)?;
    let unchecked = serving.libraries.delay().filter(|_| !moves.sources().is_empty());
    let notes = added.iter().filter_map(|rule| shadow_note(rules, rule)).chain(unchecked);
    let notes = notes.chain(serving.standby.notes_on((&data, &data), !moves.sources().is_empty()));
    Ok(moves.forecast(serving).await.added_to(checked.with_notes(notes)))
}

/// Puts the rules of a request into their order, and returns its change.
async fn in_order(
    serving: &Serving,
    edit: &mut api::EditPlacementRequest,
) -> Result<Change, Status> {
    if edit.add.iter().any(is_of_whole_database) {
        let rules = serving.node.read(|state| last_rules(state.data()).to_vec());
        put_first(&rules.await?, edit);
    }
    Ok(edit.clone().take_apart().1)
}

fn is_of_whole_database(rule: &pb::PlacementRule) -> bool {
    rule.database.is_some() && rule.keys.is_empty()
}

/// Adds rules for a whole database before the `rules` for all databases, which are removed and
/// added again. The first rule that fits a key applies. Otherwise the keys of known programs would
/// not follow the rule of their database.
fn put_first(rules: &[pb::PlacementRule], edit: &mut api::EditPlacementRequest) {
    edit.add.sort_by_key(|rule| !is_of_whole_database(rule));
    let (add, remove) = (&edit.add, &edit.remove);
    let is_later = |rule: &&pb::PlacementRule| {
        rule.database.is_none() && !add.contains(rule) && !remove.contains(rule)
    };
    let later: Vec<_> = rules.iter().filter(is_later).cloned().collect();
    edit.remove.extend_from_slice(&later);
    edit.add.extend(later);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_for_a_whole_database_comes_before_those_for_all_databases() {
        let rule = |database, keys: &str| {
            let (keys, tag) = (keys.to_owned(), "t".to_owned());
            pb::PlacementRule { database, keys, tag, whole: false }
        };
        let (bull, rq, old) = (rule(None, "bull:*"), rule(None, "rq:*"), rule(Some(2), ""));
        let (new, other) = (rule(Some(1), ""), rule(None, "x:*"));
        let mut edit = api::EditPlacementRequest {
            add: vec![other.clone(), new.clone()],
            remove: vec![rq.clone()],
            ..Default::default()
        };
        put_first(&[bull.clone(), old, rq.clone()], &mut edit);
        assert_eq!(edit.add, [new, other, bull.clone()]);
        assert_eq!(edit.remove, [rq, bull]);
    }
}
