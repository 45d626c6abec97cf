//! The leader's job: it observes the pool, asks the rules, and takes their steps.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::admin_server::Admin as _;
use codis_problems::{Reason, problem};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_raft::node::{ChangeError, Job, JobError, Wake, unix_ms};
use codis_reconcile::{Machines, Observation, Reset};
use codis_state::{State, goal, maintenance, pairing};
use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use pb::command::Change;
use tokio::time::Instant;
use tonic::Request;

use super::world::{Condition, Looks, Step, SyncBudget, World};
use super::{Findings, handover, heal, steps, stops};
use crate::server::admin::change::command;
use crate::server::serving::{Services, Serving};

/// The name of these steps in the history.
const OPERATOR: &str = "the leader";

/// The shortest pause between two passes, and the longest with and without a goal.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_BUSY: Duration = Duration::from_millis(250);
const PAUSE_IDLE: Duration = Duration::from_secs(1);

/// How long the group may take to accept a step.
const STEP_MAX: Duration = Duration::from_secs(5);

/// The pause before a step that has failed, or that disturbs clients, is taken again.
const BACKOFF: Duration = Duration::from_secs(5);

/// How long a spare that a group has refused is not offered again.
const SHUNNED_FOR: Duration = Duration::from_secs(60);

/// How long a leaving server may be silent until it is forgotten with its marks.
const LEAVE_MAX: Duration = Duration::from_secs(10);

/// How many servers are asked at a time.
const LOOKS_MAX: usize = 128;

/// What a leader remembers between passes. Without it, a new one only tries sooner or waits longer.
#[derive(Default)]
struct Memory {
    /// Since when each server of the pool has not answered.
    silent: BTreeMap<String, Instant>,
    shunned: BTreeMap<String, Instant>,
    /// See [`stops::answer`].
    released: BTreeSet<String>,
    /// The steps that wait for their backoff: since when, and their failure.
    tried: Vec<(Step, Instant, Option<String>)>,
}

/// Takes the steps of the goal and of the pool.
pub struct Reshape {
    services: Services,
    memory: Memory,
}

impl Reshape {
    /// The job of the member with these services.
    #[must_use]
    pub fn new(services: Services) -> Self {
        Self { services, memory: Memory::default() }
    }
}

impl Job for Reshape {
    const NAME: &'static str = "plans and spares";

    async fn run(&mut self, _: u64) -> Result<Wake, JobError> {
        let mut max = PAUSE_IDLE;
        if let Ok(serving) = self.services.begun() {
            let asks = |seen: &Observation| seen.is_stopping() || seen.answer_in_title().is_some();
            let is_asked = serving.servers.polled().values().any(|it| asks(&it.last));
            match serving.node.read_stale(move |it| with_work(it, is_asked)).await {
                Ok(Some(data)) => {
                    max = pass(&self.services, &serving, &data, &mut self.memory).await
                }
                _ => self.end_term().await,
            }
        }
        Ok(Wake { min: PAUSE_MIN, max })
    }

    async fn end_term(&mut self) {
        self.memory = Memory::default();
        if let Ok(serving) = self.services.begun() {
            *serving.shape.lock() = Findings::default();
        }
    }
}

/// The state, if the rules can have something to do.
fn with_work(state: &State, is_asked: bool) -> Option<pb::State> {
    let data = state.data();
    let mut servers = data.groups.values().flat_map(|group| &group.servers);
    let has_work = is_asked
        || !data.maintenances.is_empty()
        || pairing::is_standby(data)
        || !data.spares.is_empty()
        || goal::running(data).is_some()
        || servers.any(|server| server.replaced_by > 0);
    has_work.then(|| data.clone())
}

/// Makes a pass, and returns how long the next one can wait.
async fn pass(
    services: &Services,
    serving: &Serving,
    data: &pb::State,
    memory: &mut Memory,
) -> Duration {
    let (looks, facts) = (look(serving, data).await, serving.servers.polled());
    let now = Instant::now();
    memory
        .silent
        .retain(|address, _| data.spares.contains_key(address) && !looks.contains_key(address));
    for address in data.spares.keys().filter(|address| !looks.contains_key(*address)) {
        memory.silent.entry(address.clone()).or_insert(now);
    }
    memory.shunned.retain(|_, since| now - *since < SHUNNED_FOR);
    let overdue = memory.silent.iter().filter(|(_, since)| now - **since >= LEAVE_MAX);
    let overdue: BTreeSet<String> = overdue.map(|(address, _)| address.clone()).collect();
    let shunned = memory.shunned.keys().cloned().collect();
    let machines = &Machines::polled(&facts).with(&looks);
    let (facts, looks, shunned) = (&*facts, &looks, &shunned);
    let mirrored = serving.standby.mirrored(data);
    let world = World { data, facts, looks, machines, shunned, now, standby: mirrored.as_ref() };

    let mut syncs = SyncBudget::of(&world);
    let mut healing = heal::next(&world, &overdue, &mut syncs);
    handover::next(&world, &mut healing);
    stops::answer(&world, &mut memory.released, &mut healing);
    for ended in data.maintenances.values().filter(|it| it.until_unix_ms <= unix_ms()) {
        let (machine, until_unix_ms) = (ended.machine.clone(), ended.until_unix_ms);
        healing.change(Change::MaintenanceEnd(pb::MaintenanceEnd { machine, until_unix_ms }));
    }
    let goal = goal::running(data);
    let mut shaping = goal.map(|goal| steps::next(&world, goal, &mut syncs)).unwrap_or_default();
    if let Some(goal) = goal.filter(|_| shaping.steps.is_empty() && shaping.problems.is_empty()) {
        shaping.change(Change::GoalReached(pb::GoalReached { number: goal.number }));
    }
    let mut due = [healing.steps, shaping.steps].concat();
    memory.tried.retain(|(step, ..)| due.contains(step) || disturbs_clients(step));
    let failures = memory.tried.iter().filter(|(step, ..)| due.contains(step));
    let failures = failures.filter_map(|(.., failure)| failure.as_ref());
    let failures: Vec<_> =
        failures.map(|reason| problem!(StepRefused { reason: Reason::quote(reason) })).collect();
    let (mut problems, mut waits) = (healing.problems, shaping.problems);
    if goal.is_some() { &mut waits } else { &mut problems }.extend(failures);
    let spares = data.spares.iter().map(|(address, spare)| world.show(address, spare)).collect();
    *serving.shape.lock() = Findings { spares, problems, waits };

    memory.tried.retain(|(_, at, failure)| now - *at < BACKOFF || failure.is_some());
    let backs_off =
        |step: &Step| memory.tried.iter().any(|(it, at, _)| it == step && now - *at < BACKOFF);
    due.retain(|step| !backs_off(step));
    let goal_step = Some(goal::current_step(data));
    let call = api::Call { expect_epoch: data.epoch, goal_step, ..own_call() };
    for (step, result) in run(services, serving, call, due).await {
        memory.tried.retain(|(known, ..)| *known != step);
        if let Err(why) = &result {
            tracing::warn!("a step towards the declared shape is retried: {why}");
            if let Step::Join(join) = &step {
                memory.shunned.insert(join.address.clone(), now);
            }
        }
        if result.is_err() || disturbs_clients(&step) {
            memory.tried.push((step, Instant::now(), result.err()));
        }
    }
    leave_maintenance(serving, data).await;
    let awaits_primary = mirrored.is_some_and(|it| it.groups.is_empty());
    if goal.is_some() || awaits_primary { PAUSE_BUSY } else { PAUSE_IDLE }
}

/// Gives the leadership to another member, if this one is in maintenance.
async fn leave_maintenance(serving: &Serving, data: &pb::State) {
    let Ok(raft) = serving.node.status().await else { return };
    let stays = |id: &u64| !maintenance::has_member(data, *id);
    let fit = raft.progress.iter().filter(|(id, it)| it.active && raft.voters.contains(id));
    let successor = fit.filter(|(id, _)| stays(id)).max_by_key(|(_, it)| it.matched);
    if let Some((to, _)) = successor.filter(|_| !stays(&raft.id)) {
        // The next pass asks again.
        let _ = serving.node.transfer_leadership(*to).await;
    }
}

/// Whether a step that was accepted can still fail, at a cost.
fn disturbs_clients(step: &Step) -> bool {
    matches!(
        step,
        Step::Move(_) | Step::Change(Change::GroupPromoteBegin(_) | Change::GroupSyncBegin(_))
    )
}

/// Asks the servers that the poll of the groups says too little about.
async fn look(serving: &Serving, data: &pb::State) -> Looks {
    let servers = data.groups.values().flat_map(|group| &group.servers);
    let unsynced = servers.filter(|server| steps::is_unsynced(server)).map(|it| &it.address);
    let addresses: Vec<String> = data.spares.keys().chain(unsynced).cloned().collect();
    let asked = stream::iter(addresses).map(|address| async move {
        serving.servers.poll(&address).await.ok().map(|seen| (address, seen))
    });
    asked.buffer_unordered(LOOKS_MAX).filter_map(std::future::ready).collect().await
}

/// Takes steps: first the changes in their order, then the work on servers all at once.
async fn run(
    services: &Services,
    serving: &Serving,
    mut call: api::Call,
    steps: Vec<Step>,
) -> Vec<(Step, Result<(), String>)> {
    let (on_servers, changes): (Vec<Step>, Vec<Step>) = steps
        .into_iter()
        .partition(|step| matches!(step, Step::Join(_) | Step::Reset { .. } | Step::Answer { .. }));
    let mut results = Vec::new();
    for step in changes {
        let result = match &step {
            Step::Change(change) => match make(serving, change.clone(), &call).await.transpose() {
                Some(made) => made.map(|made| call.expect_epoch = made.epoch),
                None => break,
            },
            step => take(services, serving, step, call.goal_step).await,
        };
        results.push((step, result));
    }
    let taken =
        join_all(on_servers.iter().map(|step| take(services, serving, step, call.goal_step))).await;
    results.extend(on_servers.into_iter().zip(taken));
    results
}

fn own_call() -> api::Call {
    api::Call { operator: OPERATOR.to_owned(), ..api::Call::default() }
}

/// `None` if the topology or the goal is no longer that of `call`. The next pass decides again.
async fn make(
    serving: &Serving,
    change: Change,
    call: &api::Call,
) -> Result<Option<pb::Outcome>, String> {
    match serving.node.submit(None, command(call, change), Instant::now() + STEP_MAX).await {
        Err(ChangeError::Refused(it)) if it.code == pb::RefusalCode::EpochConflict => Ok(None),
        made => made.map(Some).map_err(|error| error.to_string()),
    }
}

/// Takes a step. Those that operators can take too go through their calls, with all checks.
async fn take(
    services: &Services,
    serving: &Serving,
    step: &Step,
    goal_step: Option<pb::GoalStep>,
) -> Result<(), String> {
    let own = api::Call { goal_step, ..own_call() };
    let call = Some(own.clone());
    let called = match step.clone() {
        Step::Change(change) => return make(serving, change, &own).await.map(drop),
        Step::Join(join) => return self::join(serving, join, &own).await,
        Step::Fence(address) => return Ok(serving.servers.prepare_master(&address).await?),
        Step::Answer { address, run_id, answer, is_expendable } => {
            return Ok(serving.servers.answer(&address, &run_id, answer, is_expendable).await?);
        }
        Step::Reset { address, run_id, how } => {
            if let Err(why) = serving.servers.reset(&address, &run_id, how).await {
                return after_failed_reset(serving, address, how, why.to_string(), &own).await;
            }
            let done = match how {
                Reset::Clean => return Ok(()),
                Reset::Empty => Change::SpareEmptied(pb::SpareEmptied { address, run_id }),
                Reset::Free => Change::SpareRemove(pb::SpareRemove { address, at_once: true }),
            };
            return make(serving, done, &own).await.map(drop);
        }
        Step::Assign(range) => {
            services.assign_slots(Request::new(api::AssignSlotsRequest { call, ..range })).await
        }
        Step::Move(moves) => {
            let request = api::MigrateSlotsRequest { call, moves, ..Default::default() };
            services.migrate_slots(Request::new(request)).await
        }
        Step::ServerSettings(values) => {
            let request = api::SetServerSettingsRequest { call, values, remove: Vec::new() };
            services.set_server_settings(Request::new(request)).await
        }
    };
    called.map(drop).map_err(|status| status.message().to_owned())
}

/// A leaving server that cannot be emptied, for example without FLUSHALL, leaves with its keys.
async fn after_failed_reset(
    serving: &Serving,
    address: String,
    how: Reset,
    why: String,
    call: &api::Call,
) -> Result<(), String> {
    let own = address.clone();
    let leaves = move |state: &State| state.data().spares.get(&own).is_some_and(|it| it.leaves);
    if how != Reset::Empty || serving.node.read_stale(leaves).await != Ok(true) {
        return Err(why);
    }
    tracing::warn!("{address} leaves the product with its keys: {why}");
    let remove = pb::SpareRemove { address, at_once: false };
    make(serving, Change::SpareRemove(remove), call).await.map(drop)
}

/// Puts a spare into a group, if it passes the checks of `group add` and is still as it was seen.
async fn join(serving: &Serving, join: pb::SpareUse, call: &api::Call) -> Result<(), String> {
    let (address, group) = (join.address.clone(), join.group);
    let checked = serving.servers.check_new_server(group, &address).await;
    checked.map_err(|why| format!("{address} cannot join group {group}: {why}"))?;
    let seen = serving.servers.poll(&address).await?;
    let is_empty = Condition::of(&seen) == Condition::Ready;
    if seen.stored_run_id() != join.run_id || (join.syncs && !is_empty) {
        return Err(format!("{address} has changed while it was checked"));
    }
    let is_master = !join.syncs && seen.is_master();
    let has_joined = make(serving, Change::SpareUse(join), call).await?.is_some();
    if has_joined && is_master {
        // The assignment of slots and the poll both try again.
        let _ = serving.servers.prepare_master(&address).await;
    }
    Ok(())
}
