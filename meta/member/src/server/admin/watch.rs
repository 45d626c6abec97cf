//! The stream of changes.

use std::sync::Arc;

use api::watch_event::{self, Current};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_proto::meta::v1::command::Change;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status};

use super::{BoxStream, history};
use crate::server::refused::stopping;
use crate::server::serving::Serving;
use codis_raft::node::{Accepted, Event, Gone, Node};

/// How many events are buffered per watcher. Further ones wait in the member's event channel, which
/// is bounded too.
const EVENTS_WAITING_MAX: usize = 64;

type Item = Result<api::WatchEvent, Status>;

/// Starts a watcher's stream. Events are sent as fast as the connection accepts them. A watcher
/// that is too slow to get every change receives the current state instead.
pub(super) async fn watch(
    serving: &Arc<Serving>,
    request: Request<api::WatchRequest>,
) -> Result<BoxStream<api::WatchEvent>, Status> {
    let all = request.into_inner().all;
    let events = serving.node.events();
    let stopped = serving.links.stopped();
    let (out, stream) = mpsc::channel::<Item>(EVENTS_WAITING_MAX);
    let node = serving.node.clone();
    tokio::spawn(async move {
        let watcher = out.clone();
        tokio::select! {
            _ = send_events(node, events, all, out) => {}
            () = stopped => {}
            () = watcher.closed() => return,
        }
        // Do not wait for a watcher that reads nothing.
        let _ = watcher.try_send(Err(stopping()));
    });
    Ok(Box::pin(ReceiverStream::new(stream)))
}

/// Sends events for as long as the member runs and the watcher listens.
async fn send_events(
    node: Node,
    mut events: broadcast::Receiver<Event>,
    all: bool,
    out: mpsc::Sender<Item>,
) -> Option<()> {
    let mut index = send_current(&node, &out).await?;
    loop {
        let event = match events.recv().await {
            // The change happened between subscribing and reading the state, which already includes
            // it.
            Ok(Event::Accepted(change)) if change.index <= index => continue,
            Ok(Event::Accepted(change)) => {
                if !all && is_frequent(&change) {
                    continue;
                }
                let event = Some(watch_event::Event::Change(history::shown(&change)));
                api::WatchEvent { event }
            }
            Ok(Event::Replaced) | Err(RecvError::Lagged(_)) => {
                index = send_current(&node, &out).await?;
                continue;
            }
            Err(RecvError::Closed) => return None,
        };
        out.send(Ok(event)).await.ok()?;
    }
}

/// Sends the current state, and returns its log index.
async fn send_current(node: &Node, out: &mpsc::Sender<Item>) -> Option<u64> {
    let current: Result<Current, Gone> = node
        .read_stale_at(|state, index| Current {
            index,
            // Users have the hashes of their passwords.
            topology: Some(pb::Topology { users: Default::default(), ..state.topology().clone() }),
        })
        .await;
    let current = current.ok()?;
    let index = current.index;
    let event = Some(watch_event::Event::Current(current));
    out.send(Ok(api::WatchEvent { event })).await.ok()?;
    Some(index)
}

/// Whether the leader makes such changes many times per second.
fn is_frequent(accepted: &Accepted) -> bool {
    matches!(accepted.command.change, Some(Change::ProxyAck(_)))
}
