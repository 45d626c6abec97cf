//! What the failovers of a group have lost.

use codis_problems::{Problem, Severity, problem};
use codis_proto::meta::v1 as pb;

use crate::clock::time_text;

/// A loss that is certain is a risk for as long as the old master may have the writes.
pub(super) fn of(group: &pb::Group) -> impl Iterator<Item = Problem> {
    group.losses.iter().map(|past| {
        let mut deposed = group.servers.iter().filter_map(|server| server.deposed.as_ref());
        let is_open = deposed.any(|deposed| deposed.unix_ms == past.unix_ms);
        let (server, group, time) = (&past.previous, group.id, time_text(past.unix_ms));
        let mut certain = match past.loss.unwrap_or_default() {
            pb::Loss { skipped: true, .. } => {
                problem!(FailoverLostCommands { server, group, time })
            }
            pb::Loss { lag_ms: None, .. } => {
                return problem!(FailoverLossUnknown { server, group, time });
            }
            pb::Loss { lag_ms: Some(..=1000), in_use: true, .. } => {
                return problem!(FailoverLeftProxy { server, group, time });
            }
            pb::Loss { lag_ms: Some(ms), .. } => {
                problem!(FailoverLostSeconds { server, group, time, seconds: ms.div_ceil(1000) })
            }
        };
        if is_open {
            certain.set_severity(Severity::Risk);
        }
        certain
    })
}
