//! Moves of slots, running and planned.

use super::tables::{bytes, table};
use api::rebalance_request::By;
use codis_conventions::text::count;
pub(super) use codis_conventions::text::time;
use codis_member::states;
use codis_problems::{Code, Problem, texts};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as meta;
use codis_state::ranges;
use std::collections::BTreeMap;
use std::time::Duration;

/// Slots with the same source, target, phase and failure.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Alike {
    pub(super) slots: Vec<u32>,
    pub(super) from: u32,
    pub(super) to: u32,
    pub(super) phase: String,
    pub(super) failure: String,
}

/// Groups slots (number, group, action) that have the same source, target, phase and failure, in
/// order of their first slot.
pub(super) fn alike<'a>(
    slots: impl IntoIterator<Item = (u32, u32, &'a meta::SlotAction)>,
) -> Vec<Alike> {
    let mut found: Vec<Alike> = Vec::new();
    for (slot, from, action) in slots {
        let (to, phase, failure) = (action.target, phase(action), action.failure.clone());
        let same = |it: &&mut Alike| {
            (it.from, it.to, &it.phase, &it.failure) == (from, to, &phase, &failure)
        };
        match found.iter_mut().find(same) {
            Some(alike) => alike.slots.push(slot),
            None => found.push(Alike { slots: vec![slot], from, to, phase, failure }),
        }
    }
    found.iter_mut().for_each(|alike| alike.slots.sort_unstable());
    found
}

fn phase(action: &meta::SlotAction) -> String {
    codis_problems::english(&states::phases_of_moves()[states::phase_of_move(action)])
}

/// The queue, and the progress of the groups that slots are leaving.
pub(crate) fn moves(moves: &api::Moves) -> String {
    let mut parts = Vec::new();
    if moves.paused {
        parts.push("moves are paused: `codis-admin slots resume` resumes them".to_owned());
    }
    if moves.moves.is_empty() {
        parts.push("no slots are moving".to_owned());
    } else {
        parts.push(queue(&moves.moves));
    }
    if !moves.sources.is_empty() {
        parts.push(sources(&moves.sources));
    }
    for source in moves.sources.iter().filter(|source| !source.trouble.is_empty()) {
        parts.push(format!("group {} is waiting: {}", source.gid, source.trouble));
    }
    let waits = moves.sources.iter().map(|source| &source.trouble);
    let told: Vec<&String> = waits.chain(moves.unsafe_moves.iter().map(|it| &it.reason)).collect();
    let is_new = |it: &&Problem| it.arguments.get("reason").is_none_or(|why| !told.contains(&why));
    let new = |code: Code| texts(moves.problems.iter().filter(|it| code.is_of(it)).filter(is_new));
    parts.extend(
        [Code::MoveRestarted, Code::MoveStandsStill, Code::TargetFull].into_iter().flat_map(new),
    );
    parts.extend(moves.unsafe_moves.iter().map(unsafe_move));
    parts.extend(new(Code::OldCopiesKept));
    parts.push(format!(
        "moved under this leader: {}, {} and {}, slowest barrier {}",
        count(moves.slots_done, "slot"),
        count(moves.keys_moved, "key"),
        bytes(moves.bytes_moved),
        micros(moves.slowest_barrier_us)
    ));
    if moves.keys_evicted > 0 {
        parts.push(format!("targets have evicted {} meanwhile", count(moves.keys_evicted, "key")));
    }
    parts.join("\n")
}

/// Why a group's old copies are still needed.
pub(crate) fn unsafe_move(one: &api::UnsafeMove) -> String {
    let api::UnsafeMove { from, reason, .. } = one;
    let keys = match one.slots.len() {
        0 => "the keys that placement rules have moved".to_owned(),
        slots => format!("the keys of {}", count(slots, "moved slot")),
    };
    let state = if one.lost { "may exist only there" } else { "are not safe at their target yet" };
    format!("keep group {from} running, because {keys} {state}: {reason}")
}

fn queue(moves: &[api::Move]) -> String {
    let mut table = table(["slots", "from", "to", "phase", "last failure"]);
    let slots = moves.iter().filter_map(|one| Some((one.slot, one.from, one.action.as_ref()?)));
    for Alike { slots, from, to, phase, failure } in alike(slots) {
        table.add_row([
            ranges(slots),
            format!("group {from}"),
            format!("group {to}"),
            phase,
            failure,
        ]);
    }
    table.to_string()
}

fn sources(sources: &[api::MoveSource]) -> String {
    let mut table = table([
        "from",
        "server",
        "doing",
        "keys",
        "bytes",
        "keys/s",
        "bytes/s",
        "left",
        "batch",
        "longest step",
    ]);
    for source in sources {
        table.add_row([
            format!("group {}", source.gid),
            source.addr.clone(),
            source.doing.clone(),
            format!("{}/{}", source.keys_moved, source.keys_total),
            format!("{}/~{}", bytes(source.bytes_moved), bytes(source.bytes_total)),
            source.keys_a_second.to_string(),
            bytes(source.bytes_a_second),
            left(source.keys_total.saturating_sub(source.keys_moved), source.keys_a_second)
                .map_or("?".to_owned(), time),
            format!("{} keys", source.batch_keys),
            micros(source.longest_step_us),
        ]);
    }
    table.to_string()
}

/// How long this many keys take at this rate, or `None` if nothing is moving.
pub(super) fn left(keys: u64, keys_a_second: u64) -> Option<Duration> {
    if keys == 0 {
        return Some(Duration::ZERO);
    }
    Some(Duration::from_secs(keys.div_ceil(std::num::NonZero::new(keys_a_second)?.get())))
}

/// A short duration in milliseconds.
pub(super) fn micros(us: u64) -> String {
    format!("{:.1} ms", us as f64 / 1000.0)
}

/// The groups before and after a plan, and the moves between them.
pub(crate) fn plan(plan: &api::RebalancePlan, by: By) -> String {
    let weight = |weight: u64| match by {
        By::Bytes => bytes(weight),
        By::Load => weight.div_ceil(1000).to_string(),
        By::Slots | By::Keys => weight.to_string(),
    };
    let mut parts = vec![match by {
        By::Slots => shares(plan, ["group", "slots now", "slots then"], |_| Vec::new()),
        By::Bytes | By::Keys | By::Load => {
            let header = match by {
                By::Bytes => ["group", "slots now", "slots then", "bytes now", "bytes then"],
                By::Load => {
                    ["group", "slots now", "slots then", "requests/s now", "requests/s then"]
                }
                _ => ["group", "slots now", "slots then", "keys now", "keys then"],
            };
            shares(plan, header, |share| {
                vec![weight(share.weight_before), weight(share.weight_after)]
            })
        }
    }];
    let mut ways: BTreeMap<(u32, u32), Vec<u32>> = BTreeMap::new();
    for one in &plan.moves {
        ways.entry((one.from, one.to)).or_default().push(one.slot);
    }
    for ((from, to), slots) in ways {
        let number = count(slots.len(), "slot");
        parts.push(format!("group {from} to group {to}: {number}: {}", ranges(slots)));
    }
    let assigned = plan.assignments.iter();
    parts.extend(
        assigned.map(|it| format!("offline slots {} to {} go to group {}", it.beg, it.end, it.gid)),
    );
    parts.extend(super::memory(plan.memory.as_ref()));
    parts.extend(plan.notes.iter().map(|note| format!("note: {note}")));
    parts.push(match plan.moves.len() {
        0 if !plan.assignments.is_empty() => "no keys have to move".to_owned(),
        0 => "there is nothing to move".to_owned(),
        number => format!("{} to move", count(number, "slot")),
    });
    parts.join("\n")
}

fn shares<const N: usize>(
    plan: &api::RebalancePlan,
    header: [&str; N],
    weights: impl Fn(&api::GroupShare) -> Vec<String>,
) -> String {
    let mut table = table(header);
    for share in &plan.shares {
        let mut row = vec![
            share.gid.to_string(),
            share.slots_before.to_string(),
            share.slots_after.to_string(),
        ];
        row.extend(weights(share));
        table.add_row(row);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use meta::slot_action::Phase;

    fn action(target: u32, failure: &str) -> meta::SlotAction {
        let phase = Some(Phase::Pending(meta::slot_action::Pending {}));
        meta::SlotAction { target, failure: failure.into(), phase, ..Default::default() }
    }

    #[test]
    fn slots_with_the_same_status_share_a_line() {
        let (plain, failed) = (action(2, ""), action(2, "no room"));
        let found = alike([(5, 1, &plain), (9, 1, &failed), (4, 1, &plain), (6, 3, &plain)]);
        let slots: Vec<&[u32]> = found.iter().map(|alike| alike.slots.as_slice()).collect();
        assert_eq!(slots, [&[4, 5][..], &[9], &[6]]);
        assert_eq!((found[1].from, found[1].to, found[1].failure.as_str()), (1, 2, "no room"));
    }

    #[test]
    fn a_source_that_moves_nothing_shows_no_remaining_time() {
        assert_eq!(left(0, 0), Some(Duration::ZERO));
        assert_eq!(left(10, 0), None);
        assert_eq!(left(10, 4).map(time).as_deref(), Some("3 s"));
        assert_eq!(time(Duration::from_secs(7199)), "119 min");
    }

    #[test]
    fn a_plan_shows_how_many_slots_move_between_which_groups() {
        let one = |slot| api::PlannedMove { slot, from: 1, to: 2 };
        let share =
            api::GroupShare { gid: 1, slots_before: 3, weight_before: 2048, ..Default::default() };
        let planned = api::RebalancePlan {
            moves: vec![one(7), one(3), one(4)],
            shares: vec![share],
            notes: vec!["5 slots are offline".into()],
            ..Default::default()
        };
        let text = plan(&planned, By::Bytes);
        for words in
            ["2.0 KB", "group 1 to group 2: 3 slots: 3-4,7", "note: 5 slots", "3 slots to move"]
        {
            assert!(text.contains(words), "{words}: {text}");
        }
    }
}
