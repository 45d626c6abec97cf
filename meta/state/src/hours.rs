//! The hours that leaders have counted. They give members a common measure of age.

use super::refusal::Refusal;
use codis_proto::meta::v1 as pb;

/// Counts an hour. Forgets the failures of promotions that are at least an hour old.
pub(super) fn passed(data: &mut pb::State, change: &pb::HourPassed) -> Result<(), Refusal> {
    if data.hours.checked_add(1) != Some(change.hours) {
        return Ok(());
    }
    data.hours = change.hours;
    let is_old = |group: &&mut pb::Group| group.promotion_failure_hour + 1 < change.hours;
    for group in data.groups.values_mut().filter(is_old) {
        group.promotion_failure_code = None;
    }
    super::losses::forget_old(data);
    super::recovery::forget_old(data);
    Ok(())
}
