//! Runs the reconciler's jobs while the member is the leader, with one task for each group that has
//! work. [`operations`] are the calls that a member makes, and [`member`] those that it answers.

pub(crate) mod error;
pub(crate) mod handle;
pub(crate) mod hour_counter;
pub(crate) mod member;
pub(crate) mod operations;
pub(crate) mod problems;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::leader::member::{IDLE_MAX, Member};
use crate::membership::misplaced;
use crate::moves::Mover;
use crate::redis::servers::RedisServers;
use crate::server::Masters;
use crate::server::findings::Finding;
use crate::server_settings::ServerSettings;
use crate::{Context, failover, fence, poll, promotion, sentinels, standby, sync};
use codis_raft::node::{Job, JobError, Node, Wake};

/// The pause after the group did not answer.
const PAUSE: Duration = Duration::from_millis(100);

/// How long a new leader waits for proxies at most, and how often it checks. They try a member
/// about once a second.
const ARRIVAL_MAX: Duration = Duration::from_secs(2);
const ARRIVAL_PAUSE: Duration = Duration::from_millis(20);

/// The leader's work on servers. A pass lasts as long as its [`Era`].
pub(crate) struct Reconcile {
    pub(crate) context: Arc<Context<Node, RedisServers>>,
    pub(crate) settings: Arc<ServerSettings>,
    pub(crate) password: String,
    /// The term of the last pass.
    pub(crate) term: u64,
}

impl Job for Reconcile {
    const NAME: &'static str = "servers";

    /// Commands that were sent before it is cancelled may still run, and are guarded.
    async fn run(&mut self, term: u64) -> Result<Wake, JobError> {
        if std::mem::replace(&mut self.term, term) != term {
            await_proxies(&self.context).await;
        }
        let Self { context, settings, password, .. } = self;
        let (context, settings, password) = (&*context, &*settings, &*password);
        let Context { member, servers, dialer, exclusion, board, .. } = &**context;
        // A linearizable read: the leader must not act in an outdated role.
        let Ok(era) = member.read_linearizable(Era::of).await else {
            return Ok(Wake::after(PAUSE));
        };
        // Terms on the servers include the terms before a backup was restored.
        let term = era.terms_before + term;
        let mover = Mover::new((member, servers, dialer), exclusion, board, password, term)
            .with_timeouts(servers.timeouts());
        let has_old_keys = || context.polled().values().any(|it| it.last.has(Finding::OldMoveKeys));
        let mut jobs = vec![job(|| mover.finish_split_slots(has_old_keys))];
        jobs.extend(match era.is_standby {
            true => vec![
                job(|| poll::run(context)),
                job(|| standby::run(context)),
                job(|| settings.run(context)),
                job(|| misplaced::run(context)),
                job(|| hour_counter::run(member)),
            ],
            false => vec![
                job(|| lead(context, term)),
                job(|| mover.run()),
                job(|| sentinels::run(context, password)),
                job(|| settings.run(context)),
                job(|| misplaced::run(context)),
                job(|| hour_counter::run(member)),
            ],
        });
        tokio::select! {
            _ = join_all(jobs) => {}
            () = era.ended(member) => {}
        }
        drop(mover);
        self.end_term().await;
        Ok(Wake::NOW)
    }

    async fn end_term(&mut self) {
        self.context.board.clear();
        self.context.publish(std::collections::BTreeMap::new());
        self.context.problems.clear();
    }

    async fn while_following(&mut self) {
        self.context.servers.close_others(|_| false);
        self.settings.close_connections();
    }
}

/// Gives the proxies time to connect to a new leader, if they hold requests. They must know of each
/// other's [held writes](codis_conventions::held_writes) before these are released.
async fn await_proxies(context: &Context<Node, RedisServers>) {
    let is_held = |slot: &pb::TopologySlot| {
        slot.locked || !matches!(slot.kind(), pb::SlotKind::Stable | pb::SlotKind::Offline)
    };
    if !context.member.topology().borrow().slots.iter().any(is_held) {
        return;
    }
    let online = |state: &pb::State| {
        let online = state.proxies.values().filter(|it| it.presence() == pb::Presence::Online);
        Vec::from_iter(online.map(|proxy| proxy.token.clone()))
    };
    let began = Instant::now();
    let online = Member::read_stale(&context.member, online).await.unwrap_or_default();
    let have_all_come = || online.iter().all(|token| context.reports.has_come_since(token, began));
    while online.len() > 1 && !have_all_come() && began.elapsed() < ARRIVAL_MAX {
        sleep(ARRIVAL_PAUSE).await;
    }
}

/// Puts a job on the heap. In an unoptimised build, each function that holds a job's future keeps
/// room for it on the stack, and these add up to megabytes.
fn job<'a, F: Future<Output = ()> + Send + 'a>(begin: impl FnOnce() -> F) -> BoxFuture<'a, ()> {
    Box::pin(begin())
}

/// The leader starts its work again when these facts change.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Era {
    /// The number of terms that leaders had before a backup was restored.
    terms_before: u64,
    is_standby: bool,
}

impl Era {
    fn of(state: &pb::State) -> Era {
        let is_standby = codis_state::pairing::is_standby(state);
        Era { terms_before: state.terms_before, is_standby }
    }

    /// Waits until a backup is restored, or the product's role changes.
    async fn ended(self, member: &impl Member) {
        loop {
            let applied = member.applied();
            if member.read_stale(Era::of).await != Ok(self) {
                return;
            }
            member.applied_beyond(applied, IDLE_MAX).await;
        }
    }
}

/// Everything that the leader of a term does, except for moving slots. It never returns.
pub(crate) async fn lead<M: Member, S: Masters>(context: &Arc<Context<M, S>>, term: u64) {
    tokio::join!(
        poll::run(context),
        fence::run(context),
        failover::run(context),
        failover::settle::run(context),
        drive_groups(context, term)
    );
}

/// Keeps a task running for each group that has work.
async fn drive_groups<M: Member, S: Masters>(context: &Arc<Context<M, S>>, term: u64) {
    let task = |id| drive_group(Arc::clone(context), id, term);
    supervise(&context.member, groups_under_way, task).await;
}

/// Keeps a `task` running for each of the `groups`.
pub(crate) async fn supervise<Task: Future<Output = ()> + Send + 'static>(
    member: &impl Member,
    groups: fn(&pb::State) -> Vec<u32>,
    task: impl Fn(u32) -> Task,
) {
    let mut tasks = JoinSet::new();
    let mut running = BTreeSet::new();
    loop {
        let applied = member.applied();
        for id in member.read_stale(groups).await.unwrap_or_default() {
            if running.insert(id) {
                tasks.spawn(task(id).map(move |()| id));
            }
        }
        tokio::select! {
            biased;
            // A panic ends the process, so every task returns its group.
            Some(Ok(id)) = tasks.join_next() => drop(running.remove(&id)),
            () = member.applied_beyond(applied, IDLE_MAX) => {}
        }
    }
}

fn groups_under_way(state: &pb::State) -> Vec<u32> {
    let syncing = |group: &pb::Group| group.servers.iter().any(|server| server.sync.is_some());
    let under_way = |group: &&pb::Group| group.promotion.is_some() || syncing(group);
    state.groups.values().filter(under_way).map(|group| group.id).collect()
}

/// Drives the work of a group to its end.
async fn drive_group<M: Member, S: Masters>(context: Arc<Context<M, S>>, id: u32, term: u64) {
    let result = match promotion::drive(&context, id, term).await {
        Ok(()) => sync::drive(&context, id).await,
        lost => lost,
    };
    if result.is_err() {
        // The loop starts the group again if this member is still the leader.
        sleep(PAUSE).await;
    }
}
