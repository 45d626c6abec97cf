//! The list of losses, as a table.

use super::tables::table;
use codis_member::clock::time_text;
use codis_proto::meta::v1 as meta;
use meta::data_loss::{Cause, Extent};

pub(crate) fn losses(losses: &[meta::DataLoss]) -> String {
    if losses.is_empty() {
        return "no loss is listed".to_owned();
    }
    let mut table = table(["id", "time", "group", "cause", "lost", "keys", "listed"]);
    for loss in losses {
        let cause = match loss.cause() {
            Cause::Restart => format!("restart of {}", loss.server),
            Cause::Unrecorded => "not on record".to_owned(),
            Cause::Failover | Cause::Unspecified => format!("failover from {}", loss.server),
        };
        let id = if loss.id == 0 { "-".to_owned() } else { loss.id.to_string() };
        let keys = loss.keys.map_or("-".to_owned(), |it| format!("{} -> {}", it.before, it.after));
        let until = match loss.expires {
            _ if loss.holds_standby => "until acknowledged; holds the standby back",
            true => "for a day",
            false => "until acknowledged",
        }
        .to_owned();
        let group = if loss.group == 0 { "any".to_owned() } else { loss.group.to_string() };
        table.add_row([id, time_text(loss.unix_ms), group, cause, extent(loss), keys, until]);
    }
    table.to_string()
}

fn extent(loss: &meta::DataLoss) -> String {
    let extent = match loss.extent() {
        Extent::Unknown => "unknown".to_owned(),
        Extent::LastSecond => "perhaps the last second".to_owned(),
        Extent::Seconds => format!("about {} s of writes", loss.lag_ms.div_ceil(1000)),
        Extent::All => "all data".to_owned(),
        Extent::SkippedCommands => "skipped commands".to_owned(),
        Extent::WritesOfProxy => "perhaps the writes of a proxy".to_owned(),
    };
    match loss.omitted {
        0 => extent,
        count => format!("{extent}, and {count} more not listed"),
    }
}
