//! Keeps a group that has lost writes from taking them from the standby, which may have the only
//! copy.
//!
//! After a restart or a failover, a master has a new history. The standby follows it if it contains
//! the standby's position, or lacks no more than a failover may lose. Otherwise the standby keeps
//! its moment. The state records that, and an operator can then acknowledge the loss.

use std::collections::BTreeSet;

use codis_conventions::info::Replication;
use codis_proto::meta::v1 as pb;
use codis_state::pairing::holds;
use codis_state::placement_rules::groups_with_slots;
use pb::data_loss::{Cause, Extent};
use pb::pairing_change::Step;

use crate::context::Context;
use crate::{Result, StandbyError};

/// A group, and the history of its master if that is known.
type History<'a> = (u32, Option<&'a Replication>);

/// Refuses to give a standby a group's history, if that would cost it writes.
pub(super) async fn check(
    context: &Context,
    state: &pb::State,
    moment: &pb::Moment,
    history @ (group, _): History<'_>,
) -> Result<()> {
    let Some(loss) = costly_loss(state, moment, history) else { return Ok(()) };
    if !loss.holds_standby {
        context.step(Step::Hold(loss.id)).await?;
    }
    Err(match loss.cause() {
        Cause::Unrecorded => StandbyError::HistoryUnknown(group, loss.id),
        _ => StandbyError::WritesLost(group),
    })
}

/// Refuses moments that would move a standby's slots away from a group which has lost writes, and
/// has been drained since. A group that `is_sent` has passed [`check`].
pub(super) async fn check_drained(
    context: &Context,
    state: &pb::State,
    moment: &pb::Moment,
    is_sent: impl Fn(u32) -> bool,
) -> Result<()> {
    let owners = groups_with_slots(state);
    for group in suspects(state, moment) {
        if !is_sent(group) && !owners.contains(&group) {
            check(context, state, moment, (group, None)).await?;
        }
    }
    Ok(())
}

/// The groups that may have lost writes which a standby has.
fn suspects(state: &pb::State, moment: &pb::Moment) -> BTreeSet<u32> {
    let groups = holds::after(state, moment).flat_map(|loss| match loss.cause() {
        Cause::Unrecorded => moment.ticks.keys().copied().collect(),
        _ => vec![loss.group],
    });
    // Without an id, the loss of a group that the standby lacks may be long before the moment.
    let may_matter =
        |group: &u32| moment.loss_id_last.is_some() || moment.positions.contains_key(group);
    groups.filter(may_matter).collect()
}

/// The newest loss by which a history would cost a standby writes.
fn costly_loss<'a>(
    state: &'a pb::State,
    moment: &pb::Moment,
    (group, master): History<'_>,
) -> Option<&'a pb::DataLoss> {
    let has_position = moment.positions.get(&group).zip(master).is_some_and(|(own, master)| {
        let mut histories = [master.position(), master.former_position()].into_iter().flatten();
        histories.any(|history| history.id == own.replication_id && history.offset >= own.offset)
    });
    let tick = moment.ticks.get(&group);
    let costs_writes = |loss: &&pb::DataLoss| {
        // The standby has the keys that have moved here since in other groups, at other positions.
        let had_new_keys = moment.epoch.is_some_and(|epoch| loss.arrival_epoch > epoch);
        // A master remembers only two ids, and none that it had before it loaded an append-only
        // file. But its data has a tick.
        let has_moment = has_position || tick.is_some_and(|tick| loss.tick >= *tick);
        // An offset also counts the commands that a replica has skipped. But without an id, that
        // may have been long before the moment.
        let has_holes = loss.extent() == Extent::SkippedCommands && moment.loss_id_last.is_some();
        has_holes || had_new_keys || !has_moment
    };
    let is_own = |loss: &&pb::DataLoss| match loss.cause() {
        // Only groups with slots have a tick.
        Cause::Unrecorded => tick.is_some(),
        _ => loss.group == group,
    };
    holds::after(state, moment).filter(is_own).filter(costs_writes).max_by_key(|loss| loss.id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_conventions::info::Info;

    /// A standby has group 1 up to offset 100 of the history `a`, with tick 7, after loss 1 and
    /// epoch 20.
    fn moment() -> pb::Moment {
        let position = pb::StreamPosition { replication_id: "a".into(), offset: 100 };
        let (positions, ticks) = ([(1, position)].into(), [(1, 7)].into());
        let (loss_id_last, epoch) = (Some(1), Some(20));
        pb::Moment { positions, ticks, loss_id_last, epoch, ..Default::default() }
    }

    fn with(loss: &pb::DataLoss) -> pb::State {
        pb::State { losses: vec![loss.clone()], ..Default::default() }
    }

    fn is_held(loss: &pb::DataLoss, master: &str) -> bool {
        let info =
            format!("# Replication role:master master_replid:b master_repl_offset:500 {master}");
        let master = Info::parse(&info.replace(' ', "\r\n")).replication;
        costly_loss(&with(loss), &moment(), (1, Some(&master))).is_some()
    }

    fn loss(extent: Extent, lag_ms: u64, tick: u64) -> pb::DataLoss {
        pb::DataLoss { id: 2, group: 1, extent: extent.into(), lag_ms, tick, ..Default::default() }
    }

    const CONTAINS: &str = "master_replid2:a second_repl_offset:101";
    const LACKS: &str = "master_replid2:a second_repl_offset:100";

    #[test]
    fn a_standby_keeps_only_writes_that_a_failover_may_not_lose() {
        let gap = pb::DataLoss { id: 2, cause: Cause::Unrecorded.into(), ..Default::default() };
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
            (gap.clone(), LACKS, true),
            (gap, CONTAINS, false),
        ] {
            assert_eq!(is_held(&loss, master), expected, "{loss:?} with {master:?}");
        }
    }

    #[test]
    fn a_position_says_nothing_about_keys_that_have_moved_to_the_group_before_its_loss() {
        for (arrival_epoch, expected) in [(20, false), (21, true)] {
            let loss = pb::DataLoss { arrival_epoch, ..loss(Extent::Seconds, 9000, 7) };
            assert_eq!(is_held(&loss, CONTAINS), expected);
        }
    }

    #[test]
    fn a_group_that_is_newer_than_the_moment_may_have_lost_the_keys_of_another() {
        let state = with(&pb::DataLoss { group: 2, ..loss(Extent::All, 0, 0) });
        assert_eq!(suspects(&state, &moment()), [2].into());
        assert!(costly_loss(&state, &moment(), (2, None)).is_some());
    }
}
