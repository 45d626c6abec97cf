//! What a plan does to the memory of servers.

use super::tables::{bytes, table};
use codis_proto::admin::v1 as api;

/// A table of the servers, and a line for the keys between each two groups.
pub(crate) fn memory(plan: Option<&api::MemoryPlan>) -> Option<String> {
    let plan = plan.filter(|plan| !plan.servers.is_empty())?;
    let size = |known: Option<u64>| known.map_or_else(|| "unknown".to_owned(), bytes);
    let mut table = table(["group", "server", "zone", "memory", "used now", "used then"]);
    for server in &plan.servers {
        let fill = |used: Option<u64>| match used.zip(server.limit_bytes) {
            Some((used, limit)) => {
                format!("{} ({:.0} %)", bytes(used), 100.0 * used as f64 / limit as f64)
            }
            None => size(used),
        };
        table.add_row([
            server.gid.to_string(),
            server.addr.clone(),
            server.zone.clone(),
            size(server.limit_bytes),
            fill(server.before_bytes),
            fill(server.after_bytes),
        ]);
    }
    let transfers = plan.transfers.iter().map(|it| {
        let amount = it
            .bytes
            .map_or_else(|| "an unknown amount".to_owned(), |it| format!("about {}", bytes(it)));
        format!("group {} gives {amount} to group {}", it.from_gid, it.to_gid)
    });
    Some([table.to_string()].into_iter().chain(transfers).collect::<Vec<_>>().join("\n"))
}
