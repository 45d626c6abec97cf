//! Makes a server a replica of its group's master, and reports the progress.

use std::sync::Arc;
use std::time::Duration;

use api::sync_progress::Phase;
use codis_problems::reason;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::reasons::text_of;
use pb::RefusalCode;
use pb::command::Change;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, mpsc};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::{Request, Status};

use super::BoxStream;
use super::plain::OneChange;
use super::{change, groups};
use crate::server::deadline;
use crate::server::refused::{self, stopping};
use crate::server::serving::Serving;
use codis_raft::Refusal;
use codis_raft::node::{ChangeError, Event};

/// How often the progress is reported, if it has changed.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

type Item = Result<api::SyncProgress, Status>;

/// A sync whose progress a caller follows.
struct Followed {
    serving: Arc<Serving>,
    address: String,
    order: u64,
    events: broadcast::Receiver<Event>,
}

/// Starts a sync, or joins the running one, and reports its progress until it is over. The sync
/// continues even if the caller leaves.
pub(super) async fn sync(
    serving: &Arc<Serving>,
    request: Request<api::SyncServerRequest>,
) -> Result<BoxStream<api::SyncProgress>, Status> {
    let deadline = deadline::of_change(request.metadata());
    let address = codis_state::server_address(&request.get_ref().addr).map_err(refused::by_rule)?;
    let (call, mut begin) = request.into_inner().take_apart();
    let call = call.unwrap_or_default();
    if order_of(serving, &address).await?.is_none() {
        refuse_used(serving, &address).await?;
        // The operator means the process that answers now, which the state may not know yet.
        if let (Change::GroupSyncBegin(begin), Ok(seen)) =
            (&mut begin, serving.servers.poll(&address).await)
        {
            seen.stored_run_id().clone_into(&mut begin.run_id);
        }
    }
    let events = serving.node.events();
    let id = change::request_id(&call)?;
    let operator = change::operator(&call);
    match serving.node.change_for(&operator, id, call.expect_epoch, begin, deadline).await {
        Ok(_) => {}
        Err(ChangeError::Refused(refusal)) if refusal.code == RefusalCode::SyncUnderWay => {}
        Err(error) => return Err(error.into()),
    }
    let (out, stream) = mpsc::channel(1);
    match order_of(serving, &address).await? {
        Some(order) => {
            let stopped = serving.links.stopped();
            let serving = Arc::clone(serving);
            let mut followed = Followed { serving, address, order, events };
            tokio::spawn(async move {
                let end = tokio::select! {
                    end = followed.follow(&out) => end,
                    () = stopped => Err(stopping()),
                    () = out.closed() => return,
                };
                // Sending fails if the caller has gone, which is fine.
                drop(out.send(end).await);
            });
        }
        // Either this is a retry of a call whose sync is over, or the sync ended before the check
        // above.
        None => {
            let end = last_end(serving, &address).await;
            let _ = out.try_send(end);
        }
    }
    Ok(Box::pin(ReceiverStream::new(stream)))
}

/// Cancels a sync that is still waiting for its turn.
pub(crate) async fn cancel(serving: &Serving, address: &str) -> Result<(), Status> {
    let address = codis_state::server_address(address).map_err(refused::by_rule)?;
    let key = address.clone();
    let look = move |state: &codis_state::State| Some(find(state.data(), &key)?.sync);
    let sync = serving.node.read(look).await?.ok_or_else(|| {
        Status::not_found(format!("no group has a server {address}: see the list of groups"))
    })?;
    let order = match sync {
        Some(pb::Sync { order, running: false, .. }) => order,
        Some(_) => {
            return Err(Status::failed_precondition(format!(
                "{address} is already receiving its master's data: wait until that is done"
            )));
        }
        None => {
            return Err(Status::failed_precondition(format!(
                "no sync of {address} is waiting: there is nothing to cancel"
            )));
        }
    };
    let failure_code = Some(reason!(SyncCancelled {}).into());
    let finish = pb::GroupSyncFinish { address, order, failure_code, ..Default::default() };
    let deadline = deadline::of_change(&MetadataMap::new());
    let call = api::Call::default();
    change::make(serving, &call, Change::GroupSyncFinish(finish), deadline).await?;
    Ok(())
}

/// Refuses a server whose data other proxies are using: it may belong to another product, whose
/// data the sync would delete.
async fn refuse_used(serving: &Serving, address: &str) -> Result<(), Status> {
    // If the server cannot be reached, the sync itself will report why.
    let Ok(found) = serving.servers.take_over(address, false).await else { return Ok(()) };
    if found.strangers.is_empty() || found.keys == 0 || !found.master_addr.is_empty() {
        return Ok(());
    }
    let proxies = found.strangers.join(", ");
    Err(groups::not_fit(
        serving,
        format!(
            "{address} has {} keys and is in use by proxies that this metadata group does not \
             know: {proxies}. A sync would replace its data: stop these proxies first, or take the \
             server out of their product",
            found.keys
        ),
    ))
}

/// The order number of the server's sync, if one is waiting or running.
async fn order_of(serving: &Serving, address: &str) -> Result<Option<u64>, Status> {
    let address = address.to_owned();
    let look = move |state: &codis_state::State| Some(find(state.data(), &address)?.sync?.order);
    Ok(serving.node.read_stale(look).await?)
}

fn find<'a>(data: &'a pb::State, address: &str) -> Option<&'a pb::Server> {
    let servers = data.groups.values().flat_map(|group| &group.servers);
    servers.into_iter().find(|server| server.address == address)
}

/// Whether another server of the same group is being synced.
fn runs_beside(data: &pb::State, address: &str) -> bool {
    let is_in = |group: &&pb::Group| group.servers.iter().any(|server| server.address == address);
    let servers = data.groups.values().find(is_in).map_or(&[][..], |group| &group.servers);
    let runs = |server: &pb::Server| server.sync.is_some_and(|sync| sync.running);
    servers.iter().any(|server| server.address != address && runs(server))
}

/// The result of a server's last sync, according to its group.
async fn last_end(serving: &Serving, address: &str) -> Item {
    let key = address.to_owned();
    let look = move |state: &codis_state::State| {
        Some(text_of(find(state.data(), &key)?.sync_failure_code.as_ref()))
    };
    match serving.node.read_stale(look).await? {
        Some(failure) => end(address, &failure),
        None => Err(Status::failed_precondition(format!(
            "{address} was removed from its group before it was synced"
        ))),
    }
}

/// The last message of a sync.
fn end(address: &str, failure: &str) -> Item {
    if failure.is_empty() {
        let phase = Phase::Done.into();
        return Ok(api::SyncProgress { phase, ..api::SyncProgress::default() });
    }
    Err(Status::failed_precondition(format!("{address} was not synced: {failure}")))
}

impl Followed {
    /// Reports the progress until the sync is over. The last message is the result.
    async fn follow(&mut self, out: &mpsc::Sender<Item>) -> Item {
        let mut told = None;
        loop {
            let Some(progress) = self.look().await? else {
                return last_end(&self.serving, &self.address).await;
            };
            if told != Some(progress) {
                told = Some(progress);
                // An error means that the caller has gone. `sync` handles that.
                let _ = out.send(Ok(progress)).await;
            }
            if let Ok(failure) = timeout(PROGRESS_INTERVAL, self.failure()).await {
                return end(&self.address, &failure);
            }
        }
    }

    /// The current progress; none when the sync is over.
    async fn look(&self) -> Result<Option<api::SyncProgress>, Status> {
        if !self.serving.node.standing().borrow().leads {
            // Only the leader gets facts from the servers. The caller can join the sync again at
            // the new leader.
            return Err(Refusal::NotLeader { leader: 0 }.into());
        }
        let (address, order) = (self.address.clone(), self.order);
        let look = move |state: &codis_state::State| {
            let sync = find(state.data(), &address)?.sync.filter(|sync| sync.order == order)?;
            Some((sync, runs_beside(state.data(), &address)))
        };
        let Some((sync, behind_another)) = self.serving.node.read_stale(look).await? else {
            return Ok(None);
        };
        let behind_another = behind_another && !sync.running;
        let phase = if sync.running { Phase::Copying } else { Phase::Waiting };
        let facts = self.serving.servers.facts();
        let copying = |facts: &&api::ServerFacts| {
            sync.running && facts.error.is_empty() && facts.sync_in_progress
        };
        let (total_bytes, left_bytes) = facts
            .get(&self.address)
            .filter(copying)
            .map_or((0, 0), |facts| (facts.sync_total_bytes, facts.sync_left_bytes));
        let phase = phase.into();
        Ok(Some(api::SyncProgress { phase, total_bytes, left_bytes, behind_another }))
    }

    /// Waits for the end of the sync. Returns the reason if it failed, else an empty text.
    async fn failure(&mut self) -> String {
        loop {
            match self.events.recv().await {
                Ok(Event::Accepted(accepted)) => {
                    if let Some(Change::GroupSyncFinish(finish)) = &accepted.command.change
                        && finish.order == self.order
                    {
                        return text_of(finish.failure_code.as_ref());
                    }
                }
                Ok(Event::Replaced) | Err(RecvError::Lagged(_)) => {}
                // The member is shutting down; the next `look` reports that.
                Err(RecvError::Closed) => std::future::pending().await,
            }
        }
    }
}
