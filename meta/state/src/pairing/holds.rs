//! A primary's record of the losses whose writes its standby may still have.
//!
//! The primary cannot know that while the link is cut. So a large loss that leaves the list is kept
//! with the pairing, and returns if it holds the standby back. Only an acknowledgement after that
//! lets the standby discard the writes.

use codis_proto::meta::v1 as pb;
use pb::data_loss::{Cause, Extent};

use crate::losses::{LISTED_MAX, is_ordinary};
use crate::refusal::Refusal;
use crate::version::V6;

/// The large losses after a standby's moment, in any order.
pub fn after<'a>(
    data: &'a pb::State,
    moment: &pb::Moment,
) -> impl Iterator<Item = &'a pb::DataLoss> + use<'a> {
    let before = data.pairing.as_ref().map_or(0, |pairing| pairing.loss_id_before);
    let known = moment.loss_id_last;
    // A moment of release 0.5 does not say which losses it has passed, and would never pass a gap.
    let is_later = move |loss: &&pb::DataLoss| match known {
        Some(known) => loss.id > known.max(before),
        None => loss.id > before && loss.cause() != Cause::Unrecorded,
    };
    let unlisted = data.pairing.iter().flat_map(|pairing| &pairing.unlisted_losses);
    data.losses.iter().chain(unlisted).filter(is_later).filter(|loss| !is_ordinary(loss))
}

/// Notes that keys have moved to a group. A standby may still have them in another one.
pub(crate) fn note_arrival(data: &mut pb::State, group: u32) {
    if let Some(group) = data.groups.get_mut(&group).filter(|_| data.version >= V6) {
        group.arrival_epoch = data.epoch + 1;
    }
}

/// Notes that earlier losses may be missing from the record.
pub(crate) fn note_gap(data: &mut pb::State, unix_ms: u64) {
    let Some(pairing) = data.pairing.as_mut().filter(|_| data.version >= V6) else { return };
    data.loss_id_last = data.loss_id_last.saturating_add(1);
    let (id, cause, hour) = (data.loss_id_last, Cause::Unrecorded.into(), data.hours);
    keep(pairing, pb::DataLoss { id, cause, unix_ms, hour, ..Default::default() });
}

/// Removes losses from the list without releasing the standby.
pub(crate) fn unlist(data: &mut pb::State, leaves: impl Fn(&pb::DataLoss) -> bool) {
    let left = Vec::from_iter(data.losses.extract_if(.., |loss| leaves(loss)));
    let Some(pairing) = data.pairing.as_mut().filter(|_| data.version >= V6) else { return };
    for loss in left.into_iter().filter(|loss| !is_ordinary(loss)) {
        keep(pairing, pb::DataLoss { holds_standby: false, omitted: 0, ..loss });
    }
}

/// Removes losses from the list. Those that hold the standby back release it.
pub(crate) fn acknowledge(data: &mut pb::State, ids: &[u64]) {
    let holding = data.losses.iter().filter(|loss| loss.holds_standby && ids.contains(&loss.id));
    let released = Vec::from_iter(holding.map(|loss| (loss.group, loss.id)));
    // The standby's copy of the group also has the writes of its earlier losses.
    let is_released = |loss: &pb::DataLoss| {
        released.iter().any(|(group, id)| loss.group == *group && loss.id <= *id)
    };
    unlist(data, |loss| ids.contains(&loss.id));
    if let Some(pairing) = &mut data.pairing {
        pairing.unlisted_losses.retain(|loss| !is_released(loss));
    }
}

fn insert(losses: &mut Vec<pb::DataLoss>, loss: pb::DataLoss) {
    losses.insert(losses.partition_point(|other| other.id < loss.id), loss);
}

/// If the group then has too many unlisted losses, one is merged with the next. That holds back
/// every standby that either would have.
fn keep(pairing: &mut pb::Pairing, loss: pb::DataLoss) {
    let (losses, group) = (&mut pairing.unlisted_losses, loss.group);
    insert(losses, loss);
    let own = Vec::from_iter((0..losses.len()).filter(|place| losses[*place].group == group));
    if own.len() <= LISTED_MAX {
        return;
    }
    // Skipped commands hold back a standby at any position, which no other loss does.
    let has_holes = |nth: usize| losses[own[nth]].extent() == Extent::SkippedCommands;
    let nth = usize::from(has_holes(0) && !has_holes(1));
    let (place, next) = (own[nth], own[nth + 1]);
    losses[next].tick = losses[next].tick.min(losses[place].tick);
    losses[next].arrival_epoch = losses[next].arrival_epoch.max(losses[place].arrival_epoch);
    losses.remove(place);
}

/// Records that a loss holds the standby back, and lists it again. One that is gone is no error.
/// With 0, none does any more.
pub(super) fn hold(data: &mut pb::State, id: u64) -> Result<(), Refusal> {
    if id == 0 {
        end_holds(data);
    }
    let unlisted = data.pairing.iter_mut().map(|pairing| &mut pairing.unlisted_losses);
    for loss in unlisted.flat_map(|losses| losses.extract_if(.., |loss| loss.id == id)) {
        insert(&mut data.losses, loss);
    }
    if let Some(loss) = data.losses.iter_mut().find(|loss| loss.id == id) {
        loss.holds_standby = true;
    }
    Ok(())
}

fn end_holds(data: &mut pb::State) {
    unlist(data, |loss| loss.cause() == Cause::Unrecorded);
    data.losses.iter_mut().for_each(|loss| loss.holds_standby = false);
}

/// Called when the product stops being the primary of its standby.
pub(super) fn forget(data: &mut pb::State) {
    end_holds(data);
    data.pairing.iter_mut().for_each(|pairing| pairing.unlisted_losses.clear());
}

/// Called when a standby becomes the primary. Its data is that of the other product's last moment.
pub(super) fn begin(data: &mut pb::State) {
    if let Some(pairing) = data.pairing.as_mut().filter(|_| data.version >= V6) {
        pairing.loss_id_before = data.loss_id_last;
        data.groups.values_mut().for_each(|group| group.arrival_epoch = 0);
    }
}
