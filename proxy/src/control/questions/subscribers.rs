//! PUBSUB on the cluster port. As in Redis Cluster, a node counts its own clients.

use super::{Refusal, is, reply};
use crate::control::state::State;
use codis_dataplane::messages::{Census, ShardMessage};
use codis_dataplane::resp::write;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Answers `CHANNELS [pattern]`, `NUMSUB [channel ...]` or `NUMPAT`.
pub(super) async fn count(state: &State, args: &[Vec<u8>]) -> Result<Vec<u8>, Refusal> {
    let (subcommand, names) = args.split_first().ok_or_else(Refusal::syntax)?;
    let census = Arc::new(match subcommand {
        name if is(name, "numpat") => Census::Patterns,
        name if is(name, "numsub") => Census::Named(names.iter().cloned().collect()),
        _ => Census::Matching(names.first().cloned().unwrap_or_else(|| b"*".to_vec())),
    });
    let ask = |answer| ShardMessage::Subscribers(Arc::clone(&census), answer);
    let mut counts: BTreeMap<Vec<u8>, u64> = BTreeMap::new();
    for (name, count) in state.shards.ask_all(ask).await.complete()?.into_iter().flatten() {
        *counts.entry(name).or_default() += count;
    }
    let mut out = Vec::new();
    match *census {
        Census::Patterns => out = reply::integer(counts.len() as u64),
        Census::Matching(_) => {
            write::array(&mut out, counts.len());
            counts.keys().for_each(|name| write::bulk(&mut out, name));
        }
        Census::Named(_) => {
            write::array(&mut out, 2 * names.len());
            for name in names {
                write::bulk(&mut out, name);
                out.extend(reply::integer(counts.get(name).copied().unwrap_or(0)));
            }
        }
    }
    Ok(out)
}
