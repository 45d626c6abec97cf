//! The work of a standby's leader on the primary's data.
//!
//! Every server of the standby is a replica of the leader. It gets the stream only up to a complete
//! moment. So all servers of a group have the same data. [`codis_reconcile::standby`] makes them
//! follow, chooses those for reads, and promotes them.
//!
//! | Module | Job |
//! |---|---|
//! | `link` | writes what the primary sends into the `journal`, which has a `folder` |
//! | `release` | records each complete moment in the state, and then lets the servers have it |
//! | `port` | is the servers' master |
//! | `upkeep` | deletes what no server needs, and gets snapshots from servers for others |
//!
//! A [`Session`] runs them. It ends at any step whose outcome is unknown, and the next one starts
//! from the state and the journal, as a new leader does.

mod folder;
mod journal;
mod link;
mod port;
mod release;
mod status;
mod upkeep;

use std::sync::Arc;
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_raft::node::unix_ms;
use codis_reconcile::standby::{Mirror, Release, Upstream};
use codis_state::pairing;
use parking_lot::MutexGuard;
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep};

use crate::context::Context;
use crate::{Result, StandbyError};
use folder::Folder;
use journal::{GroupCopy, Journal, Model};
use port::Port;

/// The pause after a session that has failed.
const PAUSE: Duration = Duration::from_millis(200);

/// What the tasks of a standby's leader share.
pub(crate) struct Session {
    context: Arc<Context>,
    port: Port,
    upstream: Arc<Upstream<Journal>>,
    /// Signals that the link has brought something.
    received: watch::Sender<()>,
}

/// While it exists, the reconciler has a session's upstream.
struct Offered<'a>(&'a Context);

impl Drop for Offered<'_> {
    fn drop(&mut self) {
        self.0.servers.set_upstream(None);
    }
}

/// Runs while the member leads a standby.
pub(crate) async fn run(context: Arc<Context>) {
    loop {
        if let Err(error) = lead(&context).await {
            context.set_problem(&error);
            sleep(PAUSE).await;
        }
    }
}

async fn lead(context: &Arc<Context>) -> Result<()> {
    context.read().await?;
    // After a switchover, the reconciler first finds the last moment.
    let is_ready = |it: &pb::Pairing| !it.hands_over || it.moment.is_some() || it.is_partial;
    let state =
        context.until(|now| pairing::is_standby(now) && now.pairing.iter().all(is_ready)).await;
    let session = Session::open(context, &state).await?;
    context.seen.lock().session = Arc::downgrade(&session);
    let _offered = Offered(context);
    context.servers.set_upstream(Some(Arc::clone(&session.upstream) as _));
    let mut tasks = JoinSet::<Result<!>>::new();
    tasks.spawn(link::run(Arc::clone(&session)));
    tasks.spawn(release::run(Arc::clone(&session)));
    tasks.spawn(release::return_to_holder(Arc::clone(&session)));
    tasks.spawn(port::run(Arc::clone(&session)));
    tasks.spawn(upkeep::run(Arc::clone(&session)));
    // `standby follow` begins anew after a switchover that was forced.
    let had_moment = state.pairing.iter().any(|it| it.moment.is_some());
    let is_reset = |now: &pb::State| had_moment && now.pairing.iter().all(|it| it.moment.is_none());
    let result = tokio::select! {
        Some(ended) = tasks.join_next() => Err(match ended {
            Ok(Err(error)) => error,
            Err(_) => StandbyError::NotLeader,
        }),
        _ = context.until(is_reset) => Ok(()),
    };
    tasks.shutdown().await;
    result
}

/// Runs work on the disk on a thread that may block.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    // It fails only if the threads are being stopped.
    spawn_blocking(work).await.map_err(|_| StandbyError::NotLeader)?
}

impl Session {
    async fn open(context: &Arc<Context>, state: &pb::State) -> Result<Arc<Self>> {
        let pb::Pairing { moment, releases, .. } = state.pairing.clone().unwrap_or_default();
        let (folder, end) = (context.folder.clone(), moment.clone());
        let (folder, tracks) = blocking(move || Folder::open(&folder, end.as_ref())).await?;
        let positions = moment.iter().flat_map(|moment| moment.positions.values());
        let groups = tracks.into_iter().zip(positions).map(|((group, track), position)| {
            let released = Some((Arc::clone(&track), position.clone()));
            (group, GroupCopy { released, received: Some(track), ..GroupCopy::default() })
        });
        let mut model = Mirror::new(Journal {
            folder,
            groups: groups.collect(),
            marks: Default::default(),
            heartbeat: None,
            is_connected: false,
            primary_settings: None,
            lacks_room: false,
            problem: String::new(),
        });
        model.unreached.extend(moment.map(|moment| Release {
            number: releases,
            // No monotonic clock spans two leaders.
            age_ms: unix_ms().abs_diff(moment.unix_ms),
            moment,
            owners: pairing::owners(state),
            since: Instant::now(),
        }));
        let (port, number, secret) = Port::open(&context.port).await?;
        let (received, released, answered) = Default::default();
        let (host, cluster, mirror) = (context.port.host.clone(), state.cluster, model.into());
        let upstream =
            Arc::new(Upstream { host, port: number, cluster, secret, released, answered, mirror });
        Ok(Arc::new(Self { context: Arc::clone(context), port, upstream, received }))
    }

    fn model(&self) -> MutexGuard<'_, Model> {
        self.upstream.mirror.lock()
    }
}
