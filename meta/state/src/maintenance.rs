//! The machines that operators may stop. The leader keeps masters and its own role away from them.

use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;

use crate::limits::ADDRESS_BYTES_MAX;
use crate::operations::{self, Scope, Wanted};
use crate::refusal::Refusal;
use crate::text;

/// The longest time limit: a week.
pub const SECONDS_MAX: u64 = 7 * 24 * 3600;

/// How many machines can be in maintenance, and how many processes each can have.
const MACHINES_MAX: usize = 256;
const PROCESSES_MAX: usize = 4096;

/// Whether a server or a spare is on such a machine.
#[must_use]
pub fn has_server(data: &pb::State, address: &str) -> bool {
    data.maintenances.values().any(|it| it.servers.iter().any(|server| server == address))
}

/// Whether a member is on such a machine.
#[must_use]
pub fn has_member(data: &pb::State, id: u64) -> bool {
    data.maintenances.values().any(|it| it.members.contains(&id))
}

pub(super) fn begin(
    data: &mut pb::State,
    change: &pb::MaintenanceBegin,
    now: u64,
) -> Result<(), Refusal> {
    let new = change.maintenance.clone().unwrap_or_default();
    for name in [&new.machine].into_iter().chain(&new.servers).chain(&new.proxies) {
        text::check_text("address", name, ADDRESS_BYTES_MAX)?;
    }
    let is_valid = !new.machine.is_empty() && (1..=SECONDS_MAX).contains(&change.seconds);
    Refusal::unless(is_valid, Code::InvalidValue, || {
        "a maintenance needs a machine, and a time limit between a second and a week".into()
    })?;
    let others = data.maintenances.keys().filter(|it| **it != new.machine).count();
    let processes = new.servers.len() + new.members.len() + new.proxies.len();
    Refusal::unless(
        others < MACHINES_MAX && processes <= PROCESSES_MAX,
        Code::LimitReached,
        || {
            format!(
                "at most {MACHINES_MAX} machines of {PROCESSES_MAX} processes can be in maintenance"
            )
        },
    )?;
    operations::admit(data, Wanted::Maintenance, &Scope::default())?;
    let until_unix_ms = now.saturating_add(change.seconds * 1000);
    data.maintenances.insert(new.machine.clone(), pb::Maintenance { until_unix_ms, ..new });
    Ok(())
}

pub(super) fn end(data: &mut pb::State, change: &pb::MaintenanceEnd) -> Result<(), Refusal> {
    text::check_text("machine", &change.machine, ADDRESS_BYTES_MAX)?;
    data.maintenances.retain(|machine, it| {
        *machine != change.machine || ![0, it.until_unix_ms].contains(&change.until_unix_ms)
    });
    Ok(())
}
