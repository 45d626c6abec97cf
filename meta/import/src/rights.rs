//! Checks at the start that the source and the target allow the commands of an import. Many of them
//! are needed only hours later.

use crate::server::Server;
use crate::wire::{self, Pipeline};
use codis_client::Value;
use codis_conventions::server_errors::Condition;
use std::io;

/// Requests without an effect. `KEY` stands for a key that does not exist. PSYNC and REPLCONF are
/// not here, because the import begins with them.
const OF_SOURCE: [&str; 10] = [
    "INFO replication",
    "COMMAND GETKEYS GET KEY",
    "SELECT 0",
    "SCAN 0 COUNT 1",
    "EXISTS KEY",
    "DUMP KEY",
    "PTTL KEY",
    "TIME",
    "MULTI",
    "EXEC",
];
const OF_TARGET: [&str; 11] = [
    "INFO server",
    "DBSIZE",
    "SCAN 0 COUNT 1",
    "EXISTS KEY",
    "TYPE KEY",
    "DUMP KEY",
    "PTTL KEY",
    "PEXPIREAT KEY 1",
    "DEL KEY",
    "UNLINK KEY",
    "RESTORE KEY 0 invalid",
];

/// The side of an import.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Source,
    Target,
}

/// Fails with the commands that a server refuses. With a filter, the user need not have all keys.
pub(crate) async fn check(server: &Server, side: Side, needs_all_keys: bool) -> io::Result<()> {
    let lines = if side == Side::Source { &OF_SOURCE[..] } else { &OF_TARGET[..] };
    let key = format!("codis-import:probe:{}", crate::expiry::now_ms());
    let mut probes = Pipeline::default();
    for line in lines {
        let words = line.split(' ').map(|word| if word == "KEY" { &key } else { word });
        probes.add_request(&words.collect::<Vec<_>>());
    }
    let replies = wire::connect(server).await?.round_trip(&probes.bytes, probes.count).await?;
    let is_refused = |error: &String| {
        let is_of_key = error.contains("permissions to access");
        Condition::NoPermission.is_in(error) && (needs_all_keys || !is_of_key)
            || Condition::UnknownCommand.is_in(error)
    };
    let mut refused = lines.iter().zip(replies).filter_map(|(line, reply)| match reply {
        Value::Error(error) if is_refused(&error) => Some((line.split(' ').next()?, error)),
        _ => None,
    });
    let Some((first, error)) = refused.next() else { return Ok(()) };
    let names: Vec<&str> = [first].into_iter().chain(refused.map(|(name, _)| name)).collect();
    Err(io::Error::other(format!(
        "it refuses {} ({error}). docs/migrating/import.md lists the rights that an import needs",
        names.join(", ")
    )))
}
