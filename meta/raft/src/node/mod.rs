//! A running member: the Raft member on its own thread, and the handle that the rest of the
//! process uses.
//!
//! The thread takes all waiting requests from a queue, and then drives the member once. So requests
//! that arrive together share one sync of the disk. The thread never waits for a peer or a caller.
//! Callers are async and hold a [`Node`], which is cheap to clone. The transport owns the sockets:
//! the thread passes envelopes to the [`Outbox`] that it was started with, and receives those of
//! peers from [`Node::deliver`].
//!
//! [`machine`](self) makes the product's state a state machine, `thread` contains the loop,
//! `standing` notices if it hangs, `change` makes changes and retries them, and `history` remembers
//! who changed what. `jobs` runs the leader's [`Job`]s. [`refused`] maps its errors to gRPC
//! statuses.

mod change;
mod history;
mod jobs;
mod machine;
pub mod refused;
mod standing;
mod thread;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_state::State;
use tokio::sync::{broadcast, oneshot, watch};
use tokio::time::timeout;

use crate::{Change, Config, Envelope, Progress, Refusal, Role, Status};

pub use change::{ChangeError, Pending, RequestId, unix_ms};
use history::History;
pub use jobs::{Job, JobError, Wake};
pub use machine::Accepted;

/// How many changes a slow listener may lag before it must read the whole state again.
const CHANGES_BEHIND_MAX: usize = 4096;

/// How many messages from peers may wait for the thread. It lags when its disk does. Dropped
/// messages are sent again.
const DELIVERED_MAX: usize = 4096;

/// Takes a member's messages to its peers. It must not block: a message that cannot be sent now is
/// dropped.
pub type Outbox = Box<dyn FnMut(Envelope) + Send>;

/// How to run a member.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// The member's own configuration, with times in ticks.
    pub raft: Config,
    /// The length of a tick.
    pub tick: Duration,
}

/// The current standing of a member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Standing {
    /// The last applied index.
    pub applied: u64,
    /// The epoch of the state at that index.
    pub epoch: u64,
    /// The cluster version of that state.
    pub version: u32,
    /// The hours that the group has counted, to compare ages without clocks.
    pub hours: u64,
    /// The term.
    pub term: u64,
    /// The leader, as seen by this member; 0 if it is unknown.
    pub leader: u64,
    /// Whether this member believes it is the leader. Another one may have taken over already. If
    /// that matters, use [`Node::read`].
    pub leads: bool,
    /// Why it does not participate, if so.
    pub fault: Option<String>,
    /// It was removed from the group.
    pub removed: bool,
}

/// The group's members, as this member has applied them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Membership {
    /// The voters, in ascending order of their ids.
    pub voters: Vec<u64>,
    /// The members without a vote, in ascending order of their ids.
    pub learners: Vec<u64>,
    /// The address of each member.
    pub addresses: BTreeMap<u64, String>,
}

impl Membership {
    /// Whether `id` is a member, with a vote or without.
    #[must_use]
    pub fn contains(&self, id: u64) -> bool {
        self.voters.contains(&id) || self.learners.contains(&id)
    }
}

/// An event in the state.
#[derive(Debug, Clone)]
pub enum Event {
    /// A change was accepted.
    Accepted(Arc<Accepted>),
    /// The leader's state replaced the whole state. Changes in between are not reported.
    Replaced,
}

/// The member's thread has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this member is shutting down: ask another one")]
pub struct Gone;

/// Why a read was not answered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The group does not answer.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The process is shutting down.
    #[error(transparent)]
    Gone(#[from] Gone),
}

type Answered<T> = oneshot::Sender<Result<T, Refusal>>;
/// What a linearizable read does with the state, or with the refusal.
type Reader = Box<dyn FnOnce(Result<&State, Refusal>) + Send>;
/// Reads this member's own state and status.
type Looker = Box<dyn FnOnce(&State, &dyn Fn() -> Status) + Send>;

/// A request to the thread.
enum Request {
    Propose(Box<pb::Command>, oneshot::Sender<change::Ended>),
    ChangeMembers(Vec<Change>, Answered<u64>),
    Transfer(u64, Answered<()>),
    Read(Reader),
    Look(Looker),
    Deliver(Box<Envelope>),
    Stop,
}

/// The handle of a running member.
#[derive(Clone)]
pub struct Node {
    queue: mpsc::Sender<Request>,
    id: u64,
    client: u64,
    standing: watch::Receiver<Standing>,
    topology: watch::Receiver<Arc<pb::Topology>>,
    events: broadcast::Sender<Event>,
    members: watch::Receiver<Arc<Membership>>,
    history: Arc<History>,
    requests: Arc<AtomicU64>,
    /// How many messages from peers are waiting for the thread.
    delivered: Arc<AtomicUsize>,
    failed_jobs: Arc<parking_lot::Mutex<BTreeMap<&'static str, String>>>,
}

/// Stops the member's thread. [`Stopper::stop`] waits until its data directory is free again. If
/// this is dropped instead, the thread ends a little later.
#[derive(Debug)]
pub struct Stopper {
    queue: mpsc::Sender<Request>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl Stopper {
    /// Stops the thread and waits for it.
    pub fn stop(mut self) {
        self.ask();
        if let Some(thread) = self.thread.take() {
            // An error means that the thread panicked, which has been logged.
            let _ = thread.join();
        }
    }

    fn ask(&self) {
        // An error means that the thread has already ended.
        let _ = self.queue.send(Request::Stop);
    }
}

impl Drop for Stopper {
    fn drop(&mut self) {
        self.ask();
    }
}

impl Node {
    /// This member's id.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.id
    }

    /// This member's standing, and every change of it.
    #[must_use]
    pub fn standing(&self) -> watch::Receiver<Standing> {
        self.standing.clone()
    }

    /// The topology as applied here, and every newer one.
    #[must_use]
    pub fn topology(&self) -> watch::Receiver<Arc<pb::Topology>> {
        self.topology.clone()
    }

    /// The members as applied here, and every change of them.
    #[must_use]
    pub fn members(&self) -> watch::Receiver<Arc<Membership>> {
        self.members.clone()
    }

    /// The events in the local state from now on.
    #[must_use]
    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.events.subscribe()
    }

    /// The latest changes that operators made or should know about, oldest first. Only those after
    /// `index` in the log.
    #[must_use]
    pub fn history(&self, after: u64) -> Vec<Arc<Accepted>> {
        self.history.after(after)
    }

    /// Waits until this member has known no leader for `patience`. It does not return before that.
    pub async fn leaderless(&self, patience: Duration) {
        let mut standing = self.standing();
        loop {
            // An error means that the member's thread has ended, so there is no leader here any
            // more.
            let gone = standing.wait_for(|standing| standing.leader == 0).await.is_err();
            let led = timeout(patience, standing.wait_for(|standing| standing.leader != 0));
            if gone || !matches!(led.await, Ok(Ok(_))) {
                return;
            }
        }
    }

    /// Reads a state that contains everything that any member acknowledged before the call.
    ///
    /// # Errors
    /// The group has no leader, or this member does not participate.
    pub async fn read<T: Send + 'static>(
        &self,
        look: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Result<T, ReadError> {
        self.refuse_if_unfit()?;
        let (sender, receiver) = oneshot::channel();
        let reader = move |state: Result<&State, Refusal>| {
            // The caller may have gone.
            let _ = sender.send(state.map(look));
        };
        self.send(Request::Read(Box::new(reader)))?;
        Ok(receiver.await.map_err(|_| Gone)??)
    }

    /// Reads the local state, which may be out of date.
    ///
    /// # Errors
    /// The process is shutting down.
    pub async fn read_stale<T: Send + 'static>(
        &self,
        look: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Result<T, Gone> {
        self.look(move |state, _| look(state)).await
    }

    /// Reads the local state, together with the index of the last change in it. A listener that
    /// subscribed to [`Node::events`] before will get every change after that index.
    ///
    /// # Errors
    /// The process is shutting down.
    pub async fn read_stale_at<T: Send + 'static>(
        &self,
        look: impl FnOnce(&State, u64) -> T + Send + 'static,
    ) -> Result<T, Gone> {
        self.look(move |state, status| look(state, status().applied)).await
    }

    /// The member's view of itself and its peers.
    ///
    /// # Errors
    /// The process is shutting down.
    pub async fn status(&self) -> Result<Status, Gone> {
        self.look(|_, status| status()).await
    }

    async fn look<T: Send + 'static>(
        &self,
        look: impl FnOnce(&State, &dyn Fn() -> Status) -> T + Send + 'static,
    ) -> Result<T, Gone> {
        let (sender, receiver) = oneshot::channel();
        let looker = move |state: &State, status: &dyn Fn() -> Status| {
            let _ = sender.send(look(state, status));
        };
        self.send(Request::Look(Box::new(looker)))?;
        receiver.await.map_err(|_| Gone)
    }

    /// Changes the group's members. Returns the index of the change.
    ///
    /// # Errors
    /// The change was refused. [`Refusal::NoLeader`] is also returned if it is unknown whether the
    /// change took effect: check the list of members.
    pub async fn change_members(&self, changes: Vec<Change>) -> Result<u64, ReadError> {
        Ok(self.ask(|answer| Request::ChangeMembers(changes, answer)).await??)
    }

    /// Requests a transfer of leadership. [`Node::standing`] shows whether it happened.
    ///
    /// # Errors
    /// The request was refused.
    pub async fn transfer_leadership(&self, to: u64) -> Result<(), ReadError> {
        Ok(self.ask(|answer| Request::Transfer(to, answer)).await??)
    }

    /// If this member is the leader, transfers leadership to the most up-to-date voter. Returns
    /// whether that was requested.
    pub async fn hand_over(&self) -> bool {
        self.hand_over_to(|voters, _| {
            let newest = voters.iter().max_by_key(|(_, progress)| progress.matched);
            newest.map(|(id, _)| *id)
        })
        .await
    }

    /// If this member is the leader, transfers leadership to the voter with the next higher id, or
    /// else the lowest one. So if every leader does this, each member has its turn.
    pub async fn hand_over_in_turn(&self) -> bool {
        self.hand_over_to(|voters, own| next_in_turn(voters.iter().map(|(id, _)| *id), own)).await
    }

    /// If this member is the leader, and `to` is another voter that responds, transfers leadership
    /// to it. Returns whether that was requested.
    pub async fn hand_over_to_member(&self, to: u64) -> bool {
        self.hand_over_to(|voters, _| voters.iter().any(|(id, _)| *id == to).then_some(to)).await
    }

    /// Transfers leadership to one of the other voters that respond. `choose` also gets this
    /// member's id.
    async fn hand_over_to(
        &self,
        choose: impl FnOnce(&[(u64, Progress)], u64) -> Option<u64> + Send,
    ) -> bool {
        let Ok(status) = self.status().await else { return false };
        if status.role != Role::Leader {
            return false;
        }
        let follows = |(id, progress): &(u64, Progress)| {
            progress.active && *id != status.id && status.voters.contains(id)
        };
        let voters: Vec<(u64, Progress)> =
            status.progress.iter().map(|(id, progress)| (*id, *progress)).filter(follows).collect();
        match choose(&voters, status.id) {
            Some(to) => self.transfer_leadership(to).await.is_ok(),
            None => false,
        }
    }

    /// Passes on a peer's message, or drops it if too many are waiting. Errors in the message are
    /// logged.
    ///
    /// # Errors
    /// The process is shutting down.
    pub fn deliver(&self, envelope: Envelope) -> Result<(), Gone> {
        if self.delivered.fetch_add(1, Ordering::Relaxed) >= DELIVERED_MAX {
            self.delivered.fetch_sub(1, Ordering::Relaxed);
            return Ok(());
        }
        self.send(Request::Deliver(Box::new(envelope)))
    }

    /// Refuses what the member cannot do at the moment. Its thread would do the same, but not while
    /// it hangs.
    fn refuse_if_unfit(&self) -> Result<(), Refusal> {
        match &self.standing.borrow().fault {
            Some(fault) => Err(Refusal::Storage(fault.clone())),
            None => Ok(()),
        }
    }

    /// Gives the thread a request, and waits for its answer.
    async fn ask<T>(&self, request: impl FnOnce(oneshot::Sender<T>) -> Request) -> Result<T, Gone> {
        let (sender, receiver) = oneshot::channel();
        self.send(request(sender))?;
        receiver.await.map_err(|_| Gone)
    }

    fn send(&self, request: Request) -> Result<(), Gone> {
        self.queue.send(request).map_err(|_| Gone)
    }
}

/// The lowest id above `own`, or else the lowest one.
fn next_in_turn(ids: impl Iterator<Item = u64> + Clone, own: u64) -> Option<u64> {
    ids.clone().filter(|id| *id > own).min().or(ids.min())
}
