//! Keys that are on a server although their slots are on another group. Scripts write such keys if
//! they do not declare them. They do not move with slots.

use std::collections::BTreeMap;
use std::time::Duration;

use codis_problems::{Problem, problem};
use codis_proto::link::v1::CrossSlot;
use codis_proto::meta::v1 as pb;
use codis_state::placement::{self, Placement};
use futures_util::future::join_all;
use tokio::time::timeout;
use tonic::Status;

use crate::server::serving::Serving;

/// How long a server may take to return a sample of its keys.
const SAMPLE_TIME: Duration = Duration::from_millis(200);

/// How many keys a note names, and how many bytes of each.
const NAMED_MAX: usize = 3;
const NAME_BYTES_MAX: usize = 60;

/// Where keys may be.
struct Locations {
    slots: Vec<pb::Slot>,
    /// The placement rules in force, and others by which keys may have been copied.
    placements: Vec<Placement>,
}

impl Locations {
    fn of(data: &pb::State) -> Self {
        let all = data.placement.clone().unwrap_or_default();
        let next = all.change.map(|change| change.rules);
        let past = (!all.leftovers_at.is_empty()).then_some(all.past);
        let rules = [Some(all.rules), next, past].into_iter().flatten();
        // The state has validated the rules.
        let placements = rules.map(|rules| Placement::of(&rules).unwrap_or_default()).collect();
        Self { slots: data.slots.clone(), placements }
    }

    /// Whether a key on the master of `group` belongs to another group, and neither a move nor a
    /// change of rules explains why it is there.
    fn is_misplaced(&self, group: u32, database: u32, key: &[u8]) -> bool {
        self.placements.iter().all(|placement| {
            let slot = &self.slots[usize::from(placement.place(database, key))];
            // Where leftovers have been removed, keys are new.
            ![0, group].contains(&slot.group) && !slot.leftovers_at.contains(&group)
        })
    }
}

/// One note for each of these masters, by group, on which a sample of the keys has misplaced ones.
/// Masters that do not answer at once are left out.
pub(super) async fn notes(
    serving: &Serving,
    rules: &[pb::PlacementRule],
    masters: &BTreeMap<u32, String>,
) -> Result<Vec<Problem>, Status> {
    let before = serving.node.read_stale(|state| Locations::of(state.data())).await?;
    let asked = masters
        .values()
        .map(async |master| timeout(SAMPLE_TIME, serving.servers.sample(master)).await);
    let answers = join_all(asked).await;
    // Moves may have brought copies since then.
    let after = serving.node.read_stale(|state| Locations::of(state.data())).await?;
    let mut notes = Vec::new();
    for ((group, master), answer) in masters.iter().zip(answers) {
        let mut found = Vec::new();
        for sample in answer.ok().and_then(Result::ok).unwrap_or_default() {
            let database = sample.database;
            let is_misplaced = |key: &Vec<u8>| {
                before.is_misplaced(*group, database, key)
                    && after.is_misplaced(*group, database, key)
            };
            let keys = sample.keys.into_iter().filter(is_misplaced);
            found.extend(keys.map(|key| CrossSlot {
                database,
                keys: vec![key],
                ..CrossSlot::default()
            }));
        }
        // Keys whose names begin alike are of one program: one of them is enough.
        let mut found = placement::merged(&found);
        found.truncate(NAMED_MAX);
        if !found.is_empty() {
            notes.push(note(master, rules, &found).map_err(Status::internal)?);
        }
    }
    Ok(notes)
}

/// Names misplaced keys, and the additional rules that would keep others like them together.
fn note(server: &str, rules: &[pb::PlacementRule], found: &[CrossSlot]) -> Result<Problem, String> {
    let named = found.iter().flat_map(|one| one.keys.iter().map(|key| shown(one.database, key)));
    let keys = named.collect::<Vec<_>>().join(", ");
    let suggestions = placement::suggest(rules, found)?;
    let complete = suggestions.iter().filter(|one| !one.advice.rules().is_empty());
    let commands: Vec<String> = complete
        .filter_map(|one| Some(format!("codis-admin placement add {}", one.advice.arguments()?)))
        .collect();
    Ok(match commands.is_empty() {
        true => problem!(KeysMisplaced { server, keys }),
        false => problem!(KeysNeedRule { server, keys, commands: commands.join("; ") }),
    })
}

fn shown(database: u32, key: &[u8]) -> String {
    let key: String = key.escape_ascii().take(NAME_BYTES_MAX).map(char::from).collect();
    format!("\"{key}\" (database {database})")
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_conventions::slots::slot;

    fn rule(keys: &str, tag: &str) -> pb::PlacementRule {
        pb::PlacementRule { database: None, keys: keys.into(), tag: tag.into(), whole: false }
    }

    #[test]
    fn a_key_is_misplaced_unless_a_move_or_a_change_of_rules_explains_it() {
        let mut state = codis_state::State::new().data().clone();
        state.slots.iter_mut().for_each(|slot| slot.group = 2);
        state.slots[usize::from(slot(b"own"))].group = 1;
        state.slots[usize::from(slot(b"offline"))].group = 0;
        state.slots[usize::from(slot(b"left"))].leftovers_at = vec![1];
        state.slots[usize::from(slot(b"swept"))].swept_at = vec![1];
        let is_misplaced =
            |state: &pb::State, key: &str| Locations::of(state).is_misplaced(1, 0, key.as_bytes());
        for (key, expected) in
            [("own", false), ("offline", false), ("left", false), ("swept", true), ("other", true)]
        {
            assert_eq!(is_misplaced(&state, key), expected, "{key}");
        }
        let rules = vec![rule("other*", "own")];
        let change = Some(pb::PlacementChange { rules: rules.clone(), ..Default::default() });
        state.placement = Some(pb::Placement { change, ..Default::default() });
        assert!(!is_misplaced(&state, "other"), "it may be a copy for the next rules");
        let past = pb::Placement { past: rules, leftovers_at: vec![1], ..Default::default() };
        state.placement = Some(past);
        assert!(!is_misplaced(&state, "other"), "earlier rules have left it");
    }

    #[test]
    fn a_note_names_a_key_and_the_rule_for_others_like_it() {
        let found = |key: &str| CrossSlot { keys: vec![key.into()], ..CrossSlot::default() };
        let of = |rules: &[pb::PlacementRule], key: &str| {
            note("10.0.0.1:6379", rules, &[found(key)]).expect("the rules are good").text
        };
        let shown = of(&[], "dramatiq:default.msgs");
        assert!(shown.contains("for example \"dramatiq:default.msgs\" (database 0): "), "{shown}");
        assert!(shown.ends_with("codis-admin placement add --program dramatiq"), "{shown}");
        let shown = of(&[], "jobs:default.msgs");
        let command = "codis-admin placement add --keys 'jobs:*' --tag 'jobs'";
        assert!(
            shown.ends_with(&format!(
                "If scripts use them, add a placement rule before the moves: {command}"
            )),
            "{shown}"
        );
        let known = of(&[rule("dramatiq:*", "dramatiq")], "dramatiq:default.msgs");
        assert!(known.ends_with("They stay where they are"), "{known}");
        assert!(of(&[], &"x".repeat(1000)).len() < 400);
    }
}
