//! Waits until every online proxy has applied an epoch.

use std::collections::BTreeSet;

use codis_proto::meta::v1 as pb;
use pb::Presence;
use pb::command::Change;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, timeout_at};

use codis_raft::node::{Event, Gone, Node};

/// Waits until every online proxy has applied `epoch`, at most until `until`. Returns the tokens of
/// the proxies that have not.
///
/// Acknowledgements are ordinary changes of the state, so this works on any member. The events
/// alone show most of the progress, and the state is read only when more may have changed. That
/// keeps many concurrent waits cheap while a thousand proxies acknowledge.
pub(crate) async fn for_proxies(
    node: &Node,
    epoch: u64,
    until: Instant,
) -> Result<Vec<String>, Gone> {
    wait(node, epoch, until, &[Presence::Online]).await
}

/// The same for all proxies that may serve clients, also those that are not connected.
pub(crate) async fn for_running(
    node: &Node,
    epoch: u64,
    until: Instant,
) -> Result<Vec<String>, Gone> {
    wait(node, epoch, until, &[Presence::Online, Presence::Lost]).await
}

async fn wait(
    node: &Node,
    epoch: u64,
    until: Instant,
    which: &'static [Presence],
) -> Result<Vec<String>, Gone> {
    let mut events = node.events();
    let mut behind = behind(node, epoch, which).await?;
    while !behind.is_empty() {
        let Ok(event) = timeout_at(until, events.recv()).await else { break };
        let look_again = match event {
            Ok(Event::Accepted(accepted)) => match &accepted.command.change {
                Some(Change::ProxyAck(acks)) => {
                    let acked = |token: &String| {
                        acks.proxies.get(token).is_some_and(|acked| acked.epoch >= epoch)
                    };
                    behind.retain(|token| !acked(token));
                    // An acknowledgement from an earlier process of the proxy does not count, so
                    // the state decides.
                    behind.is_empty()
                }
                Some(
                    Change::ProxyRegister(_)
                    | Change::ProxyOnline(_)
                    | Change::ProxyOffline(_)
                    | Change::ProxyRemove(_),
                ) => true,
                _ => false,
            },
            Ok(Event::Replaced) | Err(RecvError::Lagged(_)) => true,
            Err(RecvError::Closed) => return Err(Gone),
        };
        if look_again {
            behind = self::behind(node, epoch, which).await?;
        }
    }
    Ok(behind.into_iter().collect())
}

async fn behind(
    node: &Node,
    epoch: u64,
    which: &'static [Presence],
) -> Result<BTreeSet<String>, Gone> {
    let waits =
        move |proxy: &&pb::Proxy| which.contains(&proxy.presence()) && proxy.acked_epoch < epoch;
    node.read_stale(move |state| {
        let proxies = state.data().proxies.values();
        proxies.filter(waits).map(|proxy| proxy.token.clone()).collect()
    })
    .await
}
