//! The work of a standby's leader.
//!
//! Every server of the standby is a replica of the leader, and has the replication id and the
//! offset of its group at the primary. It gets the stream only up to a complete moment. So all
//! servers of a group have the same data, and a failover only chooses another one for reads.
//!
//! | Module | Job |
//! |---|---|
//! | `link` | writes what the primary sends into the `journal` |
//! | `release` | records each complete moment in the state, and then lets the servers have it |
//! | `port` | is the servers' master |
//! | `server` | watches one server, and makes it follow the port |
//! | `steward` | chooses the servers for reads, and cleans up; `staff` finds servers for groups |
//! | `freeze`, `promote` | turn masters into replicas, and replicas into masters |
//! | `model` | what all of them know, and the rules |
//!
//! A [`Session`] runs them. It ends at any step whose outcome is unknown, and the next one starts
//! from the state and the journal, as a new leader does.

mod freeze;
mod journal;
mod link;
mod model;
mod port;
mod promote;
mod release;
mod server;
mod staff;
mod status;
mod steward;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_raft::node::unix_ms;
use codis_state::pairing;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep};

use crate::context::Context;
use crate::{Result, StandbyError};
use journal::Journal;
use model::{Age, GroupCopy, Model, Unreached};
use port::Port;
pub(crate) use server::Inspected;

/// The pause after a session that has failed.
const PAUSE: Duration = Duration::from_millis(200);

/// What the tasks of a standby's leader share.
pub(crate) struct Session {
    context: Arc<Context>,
    port: Port,
    model: Mutex<Model>,
    /// Signals of changes in the model: of what the link has brought, of what servers may get, and
    /// of what they have said.
    received: watch::Sender<()>,
    released: watch::Sender<()>,
    answered: watch::Sender<()>,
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
    let state = context.read().await?;
    let Some(pairing) = state.pairing.as_ref().filter(|_| pairing::is_standby(&state)) else {
        return std::future::pending().await;
    };
    if pairing.hands_over && pairing.moment.is_none() && !pairing.is_partial {
        return freeze::run(context, &state).await;
    }
    let session = Session::open(context, &state).await?;
    context.seen.lock().session = Arc::downgrade(&session);
    let mut tasks = JoinSet::<Result<Infallible>>::new();
    tasks.spawn(link::run(Arc::clone(&session)));
    tasks.spawn(release::run(Arc::clone(&session)));
    tasks.spawn(port::run(Arc::clone(&session)));
    tasks.spawn(server::watch_all(Arc::clone(&session)));
    tasks.spawn(steward::run(Arc::clone(&session)));
    tasks.spawn(staff::run(Arc::clone(&session)));
    tasks.spawn(steward::return_to_holder(Arc::clone(&session)));
    // `standby follow` begins anew after a switchover that was forced.
    let had_moment = pairing.moment.is_some();
    let is_reset = |now: &pb::State| had_moment && now.pairing.iter().all(|it| it.moment.is_none());
    let chosen = tokio::select! {
        Some(ended) = tasks.join_next() => Err(match ended {
            Ok(Err(error)) => error,
            Err(_) => StandbyError::NotLeader,
        }),
        _ = context.until(is_reset) => Ok(None),
        chosen = promote::choose(&session) => Ok(Some(chosen)),
    };
    tasks.shutdown().await;
    match chosen? {
        Some(chosen) => promote::run(context, chosen).await,
        None => Ok(()),
    }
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
        let (journal, tracks) = blocking(move || Journal::open(&folder, end.as_ref())).await?;
        let positions = moment.iter().flat_map(|moment| moment.positions.values());
        let groups = tracks.into_iter().zip(positions).map(|((group, track), position)| {
            let released = Some((Arc::clone(&track), position.clone()));
            (group, GroupCopy { released, received: Some(track), ..GroupCopy::default() })
        });
        let (owners, since) = (pairing::owners(state), Instant::now());
        let model = Model {
            journal,
            groups: groups.collect(),
            servers: Default::default(),
            marks: Default::default(),
            unreached: moment
                .map(|moment| {
                    // No monotonic clock spans two leaders.
                    let age = Age::new(unix_ms().abs_diff(moment.unix_ms));
                    Unreached { number: releases, moment, owners, since, age }
                })
                .into_iter()
                .collect(),
            reached: None,
            heartbeat: None,
            primary_settings: None,
            unstaffed: Vec::new(),
            blank: Default::default(),
            linked: Default::default(),
            lacks_room: false,
            problem: String::new(),
        };
        let (received, released, answered) = Default::default();
        let (port, model) = (Port::open(&context.port, state.cluster).await?, Mutex::new(model));
        Ok(Arc::new(Self {
            context: Arc::clone(context),
            port,
            model,
            received,
            released,
            answered,
        }))
    }
}
