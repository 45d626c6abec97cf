//! What all tasks of a member share: the replicated state, the threads, and what they have seen.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use codis_backup::BackupError;
use codis_backup::capture::{Product, background_runtime};
use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::{Capacity, Site};
use codis_raft::node::Node;
use codis_reconcile::{Observation, Operations, standby};
use parking_lot::Mutex;
use pb::command::Change;
use pb::pairing_change::Step;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use crate::follower::Session;
use crate::primary::{Fed, Recording, Spool};
use crate::{Host, Parts, PortSettings, Result, StandbyError};

pub(crate) struct Context {
    pub(crate) node: Node,
    pub(crate) product: Arc<dyn Product>,
    pub(crate) servers: Arc<dyn Operations>,
    pub(crate) host: Arc<dyn Host>,
    pub(crate) folder: PathBuf,
    pub(crate) port: PortSettings,
    /// It is kept up to date only on a leader with a pairing.
    state: watch::Sender<Arc<pb::State>>,
    /// Locked during a read of the state, so that an older one never replaces a newer one.
    reading: tokio::sync::Mutex<()>,
    threads: Mutex<Option<Runtime>>,
    /// Counts the streams to the standby. Each ends when the next one begins.
    pub(crate) feeds: watch::Sender<u64>,
    pub(crate) spool: Arc<Spool>,
    /// Those that run, by group.
    pub(crate) recordings: Mutex<BTreeMap<u32, Arc<Recording>>>,
    pub(crate) seen: Mutex<Seen>,
}

/// What the leader knows beyond the state.
#[derive(Default)]
pub(crate) struct Seen {
    /// What the other product has last said about itself.
    pub(crate) peer: Option<Site>,
    /// Why the link is down, or why the leader's work has failed; empty if nothing has.
    pub(crate) problem: String,
    /// At a primary.
    pub(crate) fed: Fed,
    /// At a standby.
    pub(crate) session: Weak<Session>,
}

/// A step that no message of the other product has asked for.
pub(crate) fn own(step: Step) -> pb::PairingChange {
    pb::PairingChange { step: Some(step), pairing_id: 0 }
}

impl Context {
    pub(crate) fn new(Parts { node, product, servers, host, folder, spool, port }: Parts) -> Self {
        let (state, reading, threads, feeds, recordings, seen) = Default::default();
        let spool = Arc::new(Spool::new(spool));
        Self {
            node,
            product,
            servers,
            host,
            folder,
            port,
            state,
            reading,
            threads,
            feeds,
            spool,
            recordings,
            seen,
        }
    }

    /// The threads for snapshots and streams. They start when they are first needed.
    pub(crate) fn threads(&self) -> Result<Handle> {
        let mut threads = self.threads.lock();
        let runtime = match &mut *threads {
            Some(runtime) => runtime,
            none => none.insert(background_runtime("standby").map_err(StandbyError::Threads)?),
        };
        Ok(runtime.handle().clone())
    }

    pub(crate) fn stop_threads(&self) {
        self.threads.lock().take().into_iter().for_each(Runtime::shutdown_background);
        self.recordings.lock().clear();
    }

    /// Forgets what was seen in another term or role.
    pub(crate) fn forget(&self) {
        *self.seen.lock() = Seen::default();
    }

    pub(crate) fn set_problem(&self, error: &StandbyError) {
        let (text, mut seen) = (error.to_string(), self.seen.lock());
        if seen.problem != text {
            tracing::warn!("the standby is held up: {text}");
            seen.problem = text;
        }
    }

    /// Observes a server, and fails if it could not be in a standby.
    pub(crate) async fn inspect(&self, address: &str) -> Result<(Observation, Capacity)> {
        let seen = self.servers.poll(address).await?;
        if seen.marks.is_none() {
            return Err(
                BackupError::from(format!("{address} is loading its data: try again")).into()
            );
        }
        let capacity = standby::capacity(address, &seen);
        Ok((
            seen,
            capacity.map_err(|why| StandbyError::Unfit { address: address.to_owned(), why })?,
        ))
    }

    /// The state as it was last read.
    pub(crate) fn state(&self) -> Arc<pb::State> {
        Arc::clone(&self.state.borrow())
    }

    pub(crate) fn pairing(&self) -> pb::Pairing {
        self.state.borrow().pairing.clone().unwrap_or_default()
    }

    /// Waits until the state is as wanted.
    pub(crate) async fn until(&self, mut is_so: impl FnMut(&pb::State) -> bool) -> Arc<pb::State> {
        let mut states = self.state.subscribe();
        // This holds the sender, so it does not fail.
        let state = states.wait_for(|state| is_so(state)).await.map(|state| Arc::clone(&state));
        state.unwrap_or_else(|_| self.state())
    }

    /// Reads this member's copy of the state.
    pub(crate) async fn read_stale(&self) -> Result<Arc<pb::State>> {
        let _turn = self.reading.lock().await;
        let state = Arc::new(self.node.read_stale(|state| state.data().clone()).await?);
        self.state.send_replace(Arc::clone(&state));
        Ok(state)
    }

    /// Reads the newest state, if this member is the leader.
    pub(crate) async fn read(&self) -> Result<Arc<pb::State>> {
        self.node.read(|_| ()).await?;
        let leads = self.node.standing().borrow().leads;
        if leads { self.read_stale().await } else { Err(StandbyError::NotLeader) }
    }

    /// The pairing after a change. Nothing is changed.
    pub(crate) async fn try_change(
        &self,
        change: pb::PairingChange,
    ) -> Result<Option<pb::Pairing>> {
        let after =
            self.node.read_stale(|state| state.after(&Change::PairingChange(change))).await?;
        Ok(after?.pairing)
    }

    /// Makes a change, and returns the state after it.
    pub(crate) async fn change(&self, change: pb::PairingChange) -> Result<Arc<pb::State>> {
        self.node.step(Change::PairingChange(change)).await?;
        self.read_stale().await
    }

    /// The same for an [`own`] step.
    pub(crate) async fn step(&self, step: Step) -> Result<Arc<pb::State>> {
        self.change(own(step)).await
    }

    /// Deletes the journal. Returns whether it is gone.
    pub(crate) async fn remove_journal(&self) -> bool {
        let folder = self.folder.clone();
        if !folder.exists() {
            return true;
        }
        // A member that has just started may not have applied its whole log.
        let id = self.node.id();
        let holds = self.node.read(move |it| it.data().pairing.iter().any(|it| it.holder == id));
        if holds.await != Ok(false) {
            return false;
        }
        match spawn_blocking(|| std::fs::remove_dir_all(folder)).await {
            Ok(Err(error)) if error.kind() != ErrorKind::NotFound => {
                tracing::warn!("cannot delete the journal in {}: {error}", self.folder.display());
            }
            _ => {}
        }
        true
    }
}
