//! One stream to the standby: the groups that it asks for, the marks, the scripts and heartbeats.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use codis_backup::capture::{CUT_LEAD_MS, Cut, cut_after, snapshots_max, until_next_cut};
use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::demand::{Progress, Received};
use codis_proto::standby::v1::supply::{Heartbeat, Mark, What};
use codis_proto::standby::v1::{Demand, Supply, demand};
use codis_raft::node::unix_ms;
use codis_state::pairing::messages::{check_release, cluster_of};
use codis_state::placement_rules::groups_with_slots;
use codis_state::{pairing, scripts};
use futures_util::stream::poll_fn;
use parking_lot::Mutex;
use pb::pairing::Phase;
use pb::pairing_change::Step;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::Stream;
use tonic::{Status, Streaming};

use super::{Recording, Source, group, history};
use crate::context::Context;
use crate::{Result, Standby, StandbyError};

/// How many messages of each kind wait for the link. That bounds the leader's memory.
const QUEUED_MAX: usize = 8;

const HEARTBEAT_EVERY: Duration = Duration::from_secs(1);

/// How long the standby may take for its first message.
const HELLO_MAX: Duration = Duration::from_secs(5);

/// How often the marks check whether every group is being sent.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The standby asks for a group again within seconds of a failure.
const UNWANTED_AFTER: Duration = Duration::from_secs(60);

/// What a primary sends to its standby.
pub type Supplies = Pin<Box<dyn Stream<Item = std::result::Result<Supply, Status>> + Send>>;

/// The standby's request for a group.
struct Request {
    task: AbortHandle,
    received: watch::Sender<Received>,
    last_served: Instant,
}

/// What the tasks of one stream share.
pub(super) struct Feed {
    pub(super) context: Arc<Context>,
    pub(super) source: Source,
    /// The newest moment that it may have.
    pub(super) moment: Mutex<Option<pb::Moment>>,
    began: Instant,
    /// In the order of their priority. So a snapshot never delays the writes of other groups.
    control: mpsc::Sender<What>,
    pub(super) writes: mpsc::Sender<What>,
    pub(super) snapshots: mpsc::Sender<What>,
    pub(super) snapshot_turns: Semaphore,
    /// Where each group that is being sent has begun, if it needs no more of a snapshot.
    pub(super) sent: Mutex<BTreeMap<u32, pb::StreamPosition>>,
    /// Why the last cut has failed; empty if it has not.
    problem: Mutex<String>,
}

pub(super) fn moment_of(cut: &Cut) -> pb::Moment {
    let position = |(group, (id, offset)): (&u32, &(String, u64))| {
        (*group, pb::StreamPosition { replication_id: id.clone(), offset: *offset })
    };
    let positions = cut.positions.iter().map(position).collect();
    pb::Moment { unix_ms: cut.unix_ms, positions, ticks: cut.ticks.clone(), ..Default::default() }
}

impl Standby {
    /// Answers `Follow`.
    ///
    /// # Errors
    /// The caller is not this product's standby.
    pub async fn followed(&self, mut demands: Streaming<Demand>) -> Result<Supplies> {
        let first = timeout(HELLO_MAX, demands.message()).await;
        let Ok(Ok(Some(Demand { what: Some(demand::What::Hello(caller)) }))) = first else {
            return Err(StandbyError::Protocol("no greeting"));
        };
        let (context, standby) = (Arc::clone(&self.context), cluster_of(&caller));
        context.read().await?;
        context.hear(&caller).await?;
        check_release(&caller).map_err(StandbyError::OldRelease)?;
        let term = context.node.standing().borrow().term;
        let source = Source { standby, pairing_id: caller.pairing_id, term };
        if !source.holds(&context.state()) {
            return Err(StandbyError::NotPrimary);
        }
        let threads = context.threads()?;
        let [(control, first), (writes, second), (snapshots, third)] =
            [QUEUED_MAX; 3].map(mpsc::channel);
        let (sent, problem) = Default::default();
        let snapshot_turns = Semaphore::new(snapshots_max());
        let feed = Feed {
            context,
            source,
            moment: caller.moment.into(),
            began: Instant::now(),
            control,
            writes,
            snapshots,
            snapshot_turns,
            sent,
            problem,
        };
        threads.spawn(Arc::new(feed).run(demands));
        let mut queues = [first, second, third];
        Ok(Box::pin(poll_fn(move |cx| {
            let ready = queues.iter_mut().map(|queue| queue.poll_recv(cx)).find(Poll::is_ready);
            ready.unwrap_or(Poll::Pending).map(|what| Some(Ok(Supply { what: Some(what?) })))
        })))
    }
}

impl Feed {
    async fn run(self: Arc<Self>, demands: Streaming<Demand>) {
        let context = &self.context;
        let mut number = 0;
        context.feeds.send_modify(|last| (*last, number) = (*last + 1, *last + 1));
        context.seen.lock().fed.feed = Some(number);
        let mut feeds = context.feeds.subscribe();
        tracing::info!("the standby is connected");
        tokio::select! {
            () = self.take(demands) => {}
            _ = self.send_heartbeats() => {}
            _ = self.send_marks() => {}
            () = self.control.closed() => {}
            () = self.source.ended(context) => {}
            () = async { drop(feeds.wait_for(|last| *last != number).await) } => {}
        }
        tracing::info!("the stream to the standby has ended");
        context.seen.lock().fed.feed.take_if(|open| *open == number);
    }

    async fn take(self: &Arc<Self>, mut demands: Streaming<Demand>) {
        let (mut tasks, mut requests) = (JoinSet::new(), BTreeMap::<u32, Request>::new());
        while let Ok(Some(demand)) = demands.message().await {
            for request in requests.values_mut().filter(|it| !it.task.is_finished()) {
                request.last_served = Instant::now();
            }
            match demand.what {
                Some(demand::What::Want(want)) => {
                    let (group, received) = (want.group, watch::Sender::default());
                    requests.remove(&group).inspect(|request| request.task.abort());
                    self.sent.lock().remove(&group);
                    let task = tasks.spawn(group::send(Arc::clone(self), want, received.clone()));
                    requests.insert(group, Request { task, received, last_served: Instant::now() });
                }
                Some(demand::What::Progress(progress)) => self.take_progress(progress, &requests),
                Some(demand::What::Hello(_)) | None => {}
            }
            while tasks.try_join_next().is_some() {}
        }
    }

    fn take_progress(&self, mut progress: Progress, requests: &BTreeMap<u32, Request>) {
        let context = &self.context;
        if !progress.received.is_empty() && context.spool.is_tight() {
            // The groups that the standby does not take must leave the room to the others.
            let recordings = context.recordings.lock();
            let since = |group| requests.get(group).map_or(self.began, |it| it.last_served);
            let unwanted = recordings.iter().filter(|it| since(it.0).elapsed() > UNWANTED_AFTER);
            unwanted.for_each(|(_, recording)| recording.stop());
        }
        for (group, received) in std::mem::take(&mut progress.received) {
            requests.get(&group).map(|request| request.received.send_replace(received));
        }
        // After a switchover, the caller is no standby any more.
        if !pairing::is_standby(&context.state()) {
            context.seen.lock().fed.progress = Some((progress, Instant::now()));
        }
    }

    /// Waits for room on the link. After its end, the task is about to be dropped.
    async fn send(&self, what: What) {
        let _ = self.control.send(what).await;
    }

    fn stream_ms(&self, at: Instant) -> u64 {
        at.saturating_duration_since(self.began).as_millis() as u64
    }

    async fn send_heartbeats(&self) -> ! {
        let mut library = scripts::Peer::new(u64::MAX - 1);
        loop {
            let state = self.context.state();
            let sizes = state.groups.values().map(|it| (it.id, it.servers.len() as u32));
            let heartbeat = Heartbeat {
                unix_ms: unix_ms(),
                groups: sizes.filter(|(_, size)| *size > 0).collect(),
                problem: self.problem.lock().clone(),
                owners: groups_with_slots(&state).into_iter().collect(),
                stream_ms: Some(self.stream_ms(Instant::now())),
            };
            self.send(What::Heartbeat(heartbeat)).await;
            while let Some(scripts) = self.context.host.scripts_for(&mut library) {
                self.send(What::Scripts(scripts)).await;
            }
            let has_changed = |now: &pb::State| now.groups.len() != state.groups.len();
            let _ = timeout(HEARTBEAT_EVERY, self.context.until(has_changed)).await;
        }
    }

    async fn send_marks(&self) -> ! {
        let mut last: Option<(pb::Layout, Arc<pb::State>)> = None;
        let mut before = self.context.state();
        let has_yielded = |state: &pb::State| {
            state.pairing.as_ref().is_some_and(|it| it.hands_over && it.moment.is_some())
        };
        loop {
            let state = self.context.state();
            let (moment, after) = if has_yielded(&state) {
                (self.context.pairing().moment.map(|it| (it, Instant::now())), Arc::clone(&state))
            } else if pairing::phase(&state) != Phase::Primary || !self.sends_all(&state) {
                // A cut that the standby cannot use must not hold any client.
                before = state;
                sleep(LOOK_EVERY).await;
                continue;
            } else {
                let cut = self.cut().await;
                *self.problem.lock() =
                    cut.as_ref().err().map(ToString::to_string).unwrap_or_default();
                cut.map_or((None, state), |(moment, at, after)| (Some((moment, at)), after))
            };
            if let Some((moment, at)) = moment {
                *self.moment.lock() = Some(moment.clone());
                let (layout, is_last) = (pairing::layout_of(&before, &after), has_yielded(&after));
                let users = last.as_ref().is_none_or(|(_, state)| state.users != after.users);
                let mark = Mark {
                    moment: Some(moment),
                    layout: last.as_ref().is_none_or(|it| it.0 != layout).then(|| layout.clone()),
                    users: users.then(|| pb::UserList { users: after.users.clone() }),
                    is_last,
                    stream_ms: Some(self.stream_ms(at)),
                    settings: Some(pairing::settings::of(&after)),
                };
                self.send(What::Mark(mark)).await;
                last = Some((layout, Arc::clone(&after)));
                if is_last {
                    std::future::pending::<()>().await;
                }
            }
            before = after;
            let _ = timeout(until_next_cut(), self.context.until(has_yielded)).await;
        }
    }

    fn sends_all(&self, state: &pb::State) -> bool {
        let sent = self.sent.lock();
        groups_with_slots(state).iter().all(|group| sent.contains_key(group))
    }

    /// A moment, when it was made, and the primary's state just after it.
    async fn cut(&self) -> Result<(pb::Moment, Instant, Arc<pb::State>)> {
        let state = self.context.state();
        let (loss_id_last, epoch) = (Some(state.loss_id_last), Some(state.epoch));
        // Groups without slots have no writes of clients, but may have deleted leftovers.
        let mut others = self.sent.lock().clone();
        for (group, sent) in &mut others {
            let recording = Recording::of(&self.context, self.source, *group);
            let end = recording.map(|it| it.contents.lock().writes.track.end());
            let end = end.filter(|end| end.replication_id == sent.replication_id);
            sent.offset = sent.offset.max(end.map_or(0, |end| end.offset));
        }
        let last = self.moment.lock().clone();
        if let Some(moment) = last {
            let is_sent = |group| others.contains_key(&group);
            history::check_drained(&self.context, &state, &moment, is_sent).await?;
        }
        if state.losses.iter().any(|loss| loss.holds_standby) {
            self.context.step(Step::Hold(0)).await?;
        }
        let cut = cut_after(&self.context.product, unix_ms().saturating_sub(CUT_LEAD_MS)).await?;
        let after = self.context.read().await?;
        if !cut.fits(&after) || pairing::is_standby(&after) {
            return Err(codis_backup::BackupError::from(
                "the topology has just changed".to_owned(),
            )
            .into());
        }
        let mut moment = pb::Moment { loss_id_last, epoch, ..moment_of(&cut) };
        moment.positions = others.into_iter().chain(moment.positions).collect();
        Ok((moment, cut.at.unwrap_or_else(Instant::now), after))
    }
}
