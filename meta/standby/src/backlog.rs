//! Sizes the servers' replication backlogs, which bridge a cut link or a new leader.
//!
//! A backlog counts for `maxmemory`, so its size follows that. A raised size is whole mebibytes
//! plus a remainder that holds the operator's own size. So any leader can lower or restore it, also
//! after CONFIG REWRITE.

use std::sync::Arc;
use std::time::Duration;

use codis_backup::capture::ServerConnection;
use codis_client::{Value, request};
use codis_conventions::info::Info;
use futures_util::{StreamExt as _, stream};
use tokio::time::sleep;

use crate::Result;
use crate::context::Context;

const SETTING: &str = "repl-backlog-size";

/// The size that is wanted, and its largest part of `maxmemory`.
const BYTES: u64 = 64 * MIB;
const DIVISOR: u64 = 20;

const MIB: u64 = 1 << 20;

/// The remainder of a raised size is the own size in kibibytes times `RADIX`, plus `SIGN`.
const RADIX: u64 = 16;
const SIGN: u64 = 11;

/// How often the sizes are checked, and on how many servers at a time.
const CHECK_EVERY: Duration = Duration::from_secs(5);
const AT_ONCE: usize = 16;

/// The size for a server that has the size `present`, and room for `wanted`.
fn size(present: u64, wanted: u64) -> u64 {
    let is_raised = present % RADIX == SIGN;
    let own = if is_raised { present % MIB / RADIX * 1024 } else { present };
    match wanted / MIB * MIB + own / 1024 * RADIX + SIGN {
        _ if wanted / MIB * MIB <= own => own,
        // Older releases empty the backlog at each change.
        raised if is_raised && (present..2 * present).contains(&raised) => present,
        raised => raised,
    }
}

async fn resize(server: &mut ServerConnection, most: u64) -> Result<()> {
    let questions = [request(&["CONFIG", "GET", SETTING]), request(&["INFO", "memory"])];
    let Ok([present, memory]) = <[Value; 2]>::try_from(server.ask(&questions).await?) else {
        return Ok(());
    };
    let present = present.into_texts().pop().and_then(|bytes| bytes.parse::<u64>().ok());
    let memory = Info::parse(&memory.into_text()).memory;
    let room = memory.limit_bytes().map_or(most, |limit| match memory.policy.as_deref() {
        // It must not make the server refuse writes.
        Some("noeviction") => {
            (limit.saturating_sub(memory.counted_bytes().unwrap_or(limit)) / 2).min(limit / DIVISOR)
        }
        _ => limit / DIVISOR,
    });
    let new = present.map(|it| size(it, room.min(most))).filter(|new| Some(*new) != present);
    if let Some(new) = new {
        server.ask(&[request(&["CONFIG", "SET", SETTING, &new.to_string()])]).await?;
    }
    Ok(())
}

async fn resize_all(context: &Context, most: u64) {
    let state = context.state();
    let servers = state.groups.values().flat_map(|group| &group.servers);
    let one = |address: String| async move {
        let connected = ServerConnection::connect(&*context.product, &address).await;
        // `status` names a server that does not answer.
        if let Ok(mut server) = connected {
            let _ = resize(&mut server, most).await;
        }
    };
    let addresses = Vec::from_iter(servers.map(|server| server.address.clone()));
    stream::iter(addresses).for_each_concurrent(AT_ONCE, one).await;
}

/// Keeps the sizes of all servers up to date.
pub(crate) async fn keep(context: Arc<Context>) {
    loop {
        resize_all(&context, BYTES).await;
        sleep(CHECK_EVERY).await;
    }
}

/// Gives all servers their own sizes again.
pub(crate) async fn restore(context: Arc<Context>) {
    resize_all(&context, 0).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_raised_size_follows_the_memory_and_returns_to_the_operators() {
        let raised = size(10 * MIB, BYTES);
        assert_eq!((raised / MIB, size(raised, BYTES)), (64, raised));
        let lowered = size(raised, 20 * MIB + 5);
        assert_eq!((lowered / MIB, size(lowered, 30 * MIB)), (20, lowered));
        assert_eq!([size(lowered, 3 * MIB), size(raised, 0)], [10 * MIB; 2]);
        assert_eq!(size(500_000_000, BYTES), 500_000_000);
    }
}
