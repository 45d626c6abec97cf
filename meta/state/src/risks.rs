//! The risks that operators accept, so that `status` is quiet about a deliberate setup.

use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;

use super::refusal::Refusal;
use super::{groups, text};

/// How many acknowledgements the state holds.
const RISKS_MAX: usize = 10_000;

/// Whether the risk with this code is accepted for a group.
#[must_use]
pub fn is_acknowledged(data: &pb::State, code: &str, group: u32) -> bool {
    data.acknowledged_risks.iter().any(|it| it.code == code && [0, group].contains(&it.group))
}

pub(super) fn acknowledge(
    data: &mut pb::State,
    change: &pb::RiskAcknowledge,
) -> Result<(), Refusal> {
    let risk = change.risk.clone().unwrap_or_default();
    let pb::Risk { code, group } = &risk;
    text::check_name("risk's code", code)?;
    if *group != 0 {
        groups::get(data, *group)?;
    }
    let is_for_all = *group != 0 && is_acknowledged(data, code, 0);
    Refusal::unless(!(change.undo && is_for_all), Code::InvalidValue, || {
        format!("{code} is acknowledged for all groups: undo that first")
    })?;
    let has_room = change.undo || data.acknowledged_risks.len() < RISKS_MAX;
    Refusal::unless(has_room, Code::LimitReached, || {
        format!("{RISKS_MAX} risks are acknowledged: acknowledge them for all groups instead")
    })?;
    data.acknowledged_risks.retain(|it| it.code != *code || ![0, it.group].contains(group));
    if !change.undo && !is_for_all {
        data.acknowledged_risks.push(risk);
    }
    Ok(())
}
