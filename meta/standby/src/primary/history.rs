//! Keeps a group that has lost writes from taking them from the standby, which may have the only
//! copy.
//!
//! After a restart or a failover, a master has a new history. The standby follows it if it contains
//! the standby's position, or lacks no more than a failover may lose. Otherwise the standby keeps
//! its moment. The state records that, and an operator can then acknowledge the loss.

use codis_conventions::info::Replication;
use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::demand::Held;
use codis_state::{losses, version};
use pb::data_loss::Extent;
use pb::pairing_change::Step;

use crate::context::Context;
use crate::{Result, StandbyError};

/// What a standby has of a group if it has said only its moment.
pub(super) fn held_at(state: &pb::State, group: u32, moment: pb::Moment) -> Held {
    Held {
        moment: Some(moment),
        slots: slots_of(state, group).collect(),
        rules: rules(state).into(),
    }
}

fn slots_of(state: &pb::State, group: u32) -> impl Iterator<Item = u32> {
    (0..).zip(&state.slots).filter(move |(_, slot)| slot.group == group).map(|(number, _)| number)
}

fn rules(state: &pb::State) -> &[pb::PlacementRule] {
    state.placement.as_ref().map_or(&[], |placement| &placement.rules)
}

/// Refuses to go on if there is a loss, after the state has recorded that it holds the standby.
pub(super) async fn hold_for(context: &Context, loss: Option<&pb::DataLoss>) -> Result<()> {
    let Some(loss) = loss else { return Ok(()) };
    if !loss.holds_standby && context.state().version >= version::V6 {
        context.step(Step::Hold(loss.id)).await?;
    }
    Err(StandbyError::WritesLost(loss.group))
}

/// The newest loss by which the history of a group's master would cost a standby writes.
pub(super) fn loss_in_history<'a>(
    state: &'a pb::State,
    group: u32,
    master: &Replication,
    held: &Held,
) -> Option<&'a pb::DataLoss> {
    let moment = held.moment.as_ref()?;
    // The standby has keys that have moved here since in other groups, at other positions.
    let has_same_keys = held.rules == rules(state)
        && slots_of(state, group).all(|slot| held.slots.binary_search(&slot).is_ok());
    let shared = moment.positions.get(&group).and_then(|own| {
        let mut histories = [master.position(), master.former_position()].into_iter().flatten();
        histories.find(|history| history.id == own.replication_id).map(|it| it.offset >= own.offset)
    });
    let costs_writes = |loss: &&pb::DataLoss| {
        // A master remembers only two ids, and none that it had before it loaded an append-only
        // file. But its data has a tick.
        let has_tick = moment.ticks.get(&group).is_some_and(|tick| loss.tick >= *tick);
        let has_moment = has_same_keys && (shared == Some(true) || has_tick);
        // An offset also counts the commands that a replica has skipped. But without an id, that
        // may have been long before the moment.
        let has_holes = loss.extent() == Extent::SkippedCommands && moment.loss_id_last.is_some();
        has_holes || !has_moment
    };
    let own = later_losses(state, moment).filter(|loss| loss.group == group);
    own.filter(costs_writes).max_by_key(|loss| loss.id)
}

/// The newest loss of a group that has been drained since. Later moments would move the standby's
/// slots away from its writes. A group that `is_sent` has no [`loss_in_history`].
pub(super) fn loss_of_drained<'a>(
    state: &'a pb::State,
    moment: &pb::Moment,
    is_sent: impl Fn(u32) -> bool,
) -> Option<&'a pb::DataLoss> {
    let is_drained = |group: u32| !is_sent(group) && slots_of(state, group).next().is_none();
    later_losses(state, moment)
        .filter(|loss| moment.positions.contains_key(&loss.group) && is_drained(loss.group))
        .max_by_key(|loss| loss.id)
}

fn later_losses<'a>(
    state: &'a pb::State,
    moment: &pb::Moment,
) -> impl Iterator<Item = &'a pb::DataLoss> + use<'a> {
    let known = moment.loss_id_last;
    losses::of_standby(state).filter(move |loss| Some(loss.id) > known)
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_conventions::info::Info;

    /// A standby has group 1 up to offset 100 of the history `a`, with tick 7, after loss 1.
    fn is_held(loss: &pb::DataLoss, master: &str, slots: &[u32]) -> bool {
        let slot = pb::Slot { group: 1, ..Default::default() };
        let state =
            pb::State { slots: vec![slot; 2], losses: vec![loss.clone()], ..Default::default() };
        let position = pb::StreamPosition { replication_id: "a".into(), offset: 100 };
        let (positions, ticks) = ([(1, position)].into(), [(1, 7)].into());
        let moment =
            Some(pb::Moment { positions, ticks, loss_id_last: Some(1), ..Default::default() });
        let held = Held { moment, slots: slots.to_vec(), rules: Vec::new() };
        let info =
            format!("# Replication role:master master_replid:b master_repl_offset:500 {master}");
        let master = Info::parse(&info.replace(' ', "\r\n")).replication;
        loss_in_history(&state, 1, &master, &held).is_some()
    }

    fn loss(extent: Extent, lag_ms: u64, tick: u64) -> pb::DataLoss {
        pb::DataLoss { id: 2, group: 1, extent: extent.into(), lag_ms, tick, ..Default::default() }
    }

    const CONTAINS: &str = "master_replid2:a second_repl_offset:101";
    const LACKS: &str = "master_replid2:a second_repl_offset:100";

    #[test]
    fn a_standby_keeps_only_writes_that_a_failover_may_not_lose() {
        for (loss, master, expected) in [
            (loss(Extent::Seconds, 9000, 0), LACKS, true),
            (loss(Extent::Seconds, 9000, 0), CONTAINS, false),
            (loss(Extent::Seconds, 1000, 0), LACKS, false),
            (loss(Extent::LastSecond, 0, 0), "", false),
            (loss(Extent::All, 0, 0), "", true),
            (loss(Extent::Unknown, 0, 6), "", true),
            (loss(Extent::Unknown, 0, 7), "", false),
            (loss(Extent::Unknown, 0, 0), CONTAINS, false),
            (loss(Extent::SkippedCommands, 0, 0), CONTAINS, true),
            (pb::DataLoss { id: 1, ..loss(Extent::All, 0, 0) }, "", false),
            (pb::DataLoss { group: 2, ..loss(Extent::All, 0, 0) }, "", false),
        ] {
            assert_eq!(is_held(&loss, master, &[0, 1]), expected, "{loss:?} with {master:?}");
        }
    }

    #[test]
    fn a_position_says_nothing_about_keys_that_have_moved_to_the_group_since() {
        assert!(is_held(&loss(Extent::Seconds, 9000, 7), CONTAINS, &[0]));
        assert!(!is_held(&loss(Extent::Seconds, 9000, 7), CONTAINS, &[0, 1, 2]));
    }
}
