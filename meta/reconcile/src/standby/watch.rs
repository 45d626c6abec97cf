//! Observes the servers of a standby, and makes each one follow the leader.
//!
//! Between the rounds of polls, a server is asked for its INFO whenever it can have got more.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use codis_conventions::info::Position;
use codis_problems::Reason;
use codis_proto::meta::v1 as pb;
use codis_proto::standby::v1::Capacity;
use codis_state::{identity, pairing};
use pb::StreamPosition;
use pb::pairing::Phase;
use pb::pairing_change::{Incomplete, Step};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use super::mirror::{Condition, Facts, NO_ID, servers_of};
use super::{Keeper, Misfit, PAUSE, act, capacity};
use crate::failover::{gate, inquiry, observe};
use crate::leader::member::{IDLE_MAX, Lost, Member};
use crate::server::{Masters, Observation, ServerError};

/// How often a server is asked while it has all that is released, and at most while it has not.
const ASK_EVERY: Duration = Duration::from_millis(500);
const ASK_EVERY_MIN: Duration = Duration::from_millis(5);

/// A replica without a link tries to connect every second.
const CUT_OFF_AFTER: Duration = Duration::from_secs(5);

/// Why a server is looked at anew.
#[derive(Debug, thiserror::Error)]
enum Stop {
    #[error(transparent)]
    Lost(#[from] Lost),
    #[error("{}", Reason::from(.0))]
    Server(#[from] ServerError),
    #[error("it {0}")]
    Unfit(#[from] Misfit),
    #[error("it loads its data")]
    Loading,
    #[error("it does not show its keys")]
    Hidden,
    #[error("it has another process or another master")]
    Changed,
}

fn owned(Position { id, offset }: Position<'_>) -> StreamPosition {
    StreamPosition { replication_id: id.to_owned(), offset }
}

pub(super) fn position_of(seen: &Observation) -> Option<StreamPosition> {
    seen.info.replication.position().map(owned)
}

/// Keeps a task running for each server.
pub(super) async fn all(keeper: &Arc<Keeper>) -> Result<!, Lost> {
    let servers = |state: &pb::State| {
        let of = |group: &pb::Group| {
            Vec::from_iter(group.servers.iter().map(|it| (it.address.clone(), group.id)))
        };
        BTreeMap::from_iter(state.groups.values().flat_map(of))
    };
    let (mut tasks, mut running) = (JoinSet::new(), BTreeMap::<(String, u32), AbortHandle>::new());
    loop {
        let applied = keeper.context.member.applied();
        let wanted = Member::read_stale(&keeper.context.member, servers).await?;
        for ((address, _), task) in
            running.extract_if(.., |(address, group), _| wanted.get(address) != Some(group))
        {
            task.abort();
            let mut mirror = keeper.upstream.mirror.lock();
            mirror.servers.remove(&address);
            mirror.linked.remove(&address);
        }
        for (address, group) in wanted {
            let watcher = Watcher { keeper: Arc::clone(keeper), group, address: address.clone() };
            running.entry((address, group)).or_insert_with(|| tasks.spawn(watcher.run()));
        }
        while tasks.try_join_next().is_some() {}
        keeper.context.member.applied_beyond(applied, IDLE_MAX).await;
    }
}

struct Watcher {
    keeper: Arc<Keeper>,
    group: u32,
    address: String,
}

impl Watcher {
    async fn run(self) {
        let mut logged = String::new();
        loop {
            let Err(stop) = self.watch().await;
            let text = stop.to_string();
            self.publish(match stop {
                Stop::Unfit(why) => Condition::Unfit(why),
                Stop::Loading => Condition::Loading,
                _ => Condition::Silent,
            });
            if text != logged {
                tracing::warn!("{} of the standby is not fed: {text}", self.address);
                logged = text;
            }
            sleep(PAUSE).await;
        }
    }

    fn publish(&self, condition: Condition) {
        let mut mirror = self.keeper.upstream.mirror.lock();
        if !matches!(condition, Condition::Fed(_)) {
            mirror.linked.remove(&self.address);
        }
        mirror.servers.insert(self.address.clone(), (Instant::now(), condition));
        drop(mirror);
        self.keeper.upstream.answered.send_replace(());
    }

    fn record<'a>(&self, state: &'a pb::State) -> Option<&'a pb::Server> {
        servers_of(state, self.group).iter().find(|server| server.address == self.address)
    }

    async fn watch(&self) -> Result<!, Stop> {
        let Keeper { context, upstream, .. } = &*self.keeper;
        let first = inquiry::poll(&context.servers, &self.address).await?;
        first.marks.ok_or(if first.is_loading() { Stop::Loading } else { Stop::Hidden })?;
        let capacity = capacity(&self.address, &first)?;
        // It has its login from a leader, and has been made a master since.
        let has_login = first.labels[1]
            .is_some_and(|it| (it.cluster, it.group) == (upstream.cluster, self.group));
        let is_promoted = has_login
            && first.is_master()
            && pairing::phase(&*self.keeper.state().await?) == Phase::Promoting;
        if !is_promoted {
            self.follow(&first).await?;
        }
        let (mut releases, mut pause) = (upstream.released.subscribe(), ASK_EVERY_MIN);
        loop {
            releases.mark_unchanged();
            let seen = context.servers.info(&self.address).await?;
            let master = (!is_promoted).then_some((upstream.host.as_str(), upstream.port));
            if !seen.is_run(first.stored_run_id()) || seen.info.replication.master() != master {
                return Err(Stop::Changed);
            }
            let position = match is_promoted {
                true => seen.info.replication.former_position().map(owned),
                false => self.position(&seen),
            };
            let is_current =
                position.as_ref() == upstream.mirror.lock().journal.released(self.group);
            match position {
                Some(position) => self.note(&seen, (position, capacity.clone())).await?,
                None => self.publish(Condition::Loading),
            }
            pause = if is_current { ASK_EVERY } else { ASK_EVERY.min(pause * 3 / 2) };
            if timeout(pause, releases.changed()).await.is_ok() {
                pause = ASK_EVERY_MIN;
                sleep(pause).await;
            }
        }
    }

    async fn follow(&self, seen: &Observation) -> Result<(), Stop> {
        let Keeper { context, upstream, .. } = &*self.keeper;
        if upstream.mirror.lock().runs_of_primary.iter().any(|run| seen.is_run(run)) {
            return Err(Misfit::OfPrimary.into());
        }
        let state = self.keeper.state().await?;
        let server = (self.group, self.record(&state).ok_or(Stop::Changed)?);
        let mut facts = observe::begin(context);
        let rule = |facts: &_| gate::replaceable(&state, server, seen, facts);
        let replaceable =
            inquiry::until(context, &mut facts, rule).await?.ok_or(Stop::Changed)??;
        Ok(act::follow(&self.keeper, self.group, (&replaceable, seen)).await??)
    }

    /// The position of a replica's data; `None` while it loads.
    fn position(&self, seen: &Observation) -> Option<StreamPosition> {
        let blank = &mut self.keeper.upstream.mirror.lock().blank;
        if seen.is_loading() {
            return None;
        } else if seen.is_linked() {
            blank.remove(&self.address);
        }
        match blank.contains(&self.address) {
            true => Some(StreamPosition { replication_id: NO_ID.to_owned(), offset: 0 }),
            false => position_of(seen),
        }
    }

    /// Publishes an answer. The state stores that the server has skipped commands, because a
    /// restart or CONFIG RESETSTAT resets the count. That holds until it needs a snapshot, empty.
    async fn note(
        &self,
        seen: &Observation,
        (position, capacity): (StreamPosition, Capacity),
    ) -> Result<(), Lost> {
        let state = self.keeper.state().await?;
        let (record, skipped) =
            (self.record(&state), seen.info.stats.skipped_commands.unwrap_or(0));
        let counts_skips = match record.filter(|it| seen.is_run(&it.run_id)) {
            Some(record) => identity::is_new_error(record, skipped),
            None => skipped > 0,
        };
        let was_incomplete = record.is_some_and(|record| record.incomplete);
        let (continues, unlinked) = {
            let mirror = &mut *self.keeper.upstream.mirror.lock();
            let linked = mirror.linked.entry(self.address.clone()).or_insert_with(Instant::now);
            (mirror.journal.continues(self.group, &position), linked.elapsed())
        };
        let (memory, has_keys) = (&seen.info.memory, seen.info.keys() > 0);
        // A cache is always full.
        let slack = |max: u64| if seen.eviction().is_some() { max / 10 } else { 0 };
        let excess = memory.counted_bytes().zip(memory.limit_bytes());
        self.publish(Condition::Fed(Facts {
            run_id: seen.stored_run_id().to_owned(),
            position,
            has_keys,
            capacity,
            is_promoted: seen.is_master(),
            has_skipped: counts_skips || was_incomplete,
            is_stopping: self
                .keeper
                .context
                .polled()
                .get(&self.address)
                .is_some_and(|it| it.last.is_stopping()),
            is_cut_off: !seen.is_master() && unlinked > CUT_OFF_AFTER,
            excess: excess.filter(|(used, max)| *used > max + slack(*max)),
        }));
        let is_incomplete = counts_skips || was_incomplete && (has_keys || continues);
        if is_incomplete != was_incomplete {
            let step = Incomplete { address: self.address.clone(), is_incomplete };
            act::record(&self.keeper.context.member, Step::Incomplete(step)).await?;
        }
        Ok(())
    }
}
