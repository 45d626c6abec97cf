//! Keeps a group that has lost its keys from emptying the standby, which may have the only copy.
//!
//! Such a group has a new history, so the standby needs a snapshot of it. None is sent until an
//! operator has acknowledged the loss. A small loss is not worth a standby that falls behind.

use std::time::Duration;

use codis_proto::meta::v1 as pb;
use pb::data_loss::Extent;
use tokio::time::timeout;

use crate::context::Context;
use crate::{Result, StandbyError};

/// How long the reconciler may take for the loss of a restarted master. It records none for a group
/// that had no slots then.
const RECORD_MAX: Duration = Duration::from_secs(15);

fn may_be_large(loss: &pb::DataLoss) -> bool {
    match (loss.extent(), loss.keys) {
        (Extent::All, _) | (Extent::Unknown, None) => true,
        // Keys also expire while a server is down.
        (Extent::LastSecond | Extent::WritesOfProxy, _) | (_, None) => false,
        (_, Some(keys)) => keys.after < keys.before.div_ceil(2),
    }
}

/// Refuses to replace a standby's data of a moment after a large loss.
pub(super) fn refuse(state: &pb::State, moment: &pb::Moment) -> Result<()> {
    let is_later = |loss: &pb::DataLoss| match moment.loss_id_last {
        Some(id) => loss.id > id,
        None => loss.unix_ms > moment.unix_ms,
    };
    let loss = state.losses.iter().find(|it| is_later(it) && may_be_large(it));
    loss.map_or(Ok(()), |loss| Err(StandbyError::KeysLost(loss.group)))
}

/// Waits until the state has the loss of a group's restarted master. A master without replicas
/// serves before that.
pub(super) async fn await_record(context: &Context, group: u32) {
    let lacks_it = |group: &pb::Group| {
        let master = group.servers.first().filter(|_| !group.guarded);
        master.is_some_and(|it| it.restarted && it.run_id != group.restarted_run_id)
    };
    let recorded = context.until(|state| !state.groups.get(&group).is_some_and(lacks_it));
    let _ = timeout(RECORD_MAX, recorded).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_loss_that_may_be_most_of_the_keys_holds_a_standby() {
        for (extent, keys, holds) in [
            (Extent::All, Some((10, 9)), true),
            (Extent::Unknown, None, true),
            (Extent::Unknown, Some((10, 5)), false),
            (Extent::Seconds, Some((10, 4)), true),
            (Extent::Seconds, None, false),
            (Extent::LastSecond, Some((10, 0)), false),
        ] {
            let keys = keys.map(|(before, after)| pb::KeyCounts { before, after });
            let extent_code = extent.into();
            let loss =
                pb::DataLoss { id: 2, unix_ms: 5, extent: extent_code, keys, ..Default::default() };
            let state = pb::State { losses: vec![loss], ..Default::default() };
            let is_held = |unix_ms, loss_id_last| {
                refuse(&state, &pb::Moment { unix_ms, loss_id_last, ..Default::default() }).is_err()
            };
            assert_eq!(is_held(4, None), holds, "{extent:?} with {keys:?}");
            assert_eq!(is_held(9, Some(1)), holds, "the clock was set back in between");
            assert!(!is_held(5, None) && !is_held(1, Some(2)));
        }
    }
}
