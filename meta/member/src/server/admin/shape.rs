//! The calls about the shape of the product and its spares. [`crate::server::shape`] has the rules.

use api::plan_shape_request::Mode;
use codis_problems::{Notes as _, Problem, attach, consent, phrase, problem};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_reconcile::{Observation, OperationError, only_copy};
use codis_state::placement_rules::groups_of_slots;
use codis_state::server_settings::HARMLESS;
use codis_state::{State, goal, identity, server_address};
use futures_util::{StreamExt as _, stream};
use pb::command::Change;
use tonic::{Request, Status};

use super::room::{Capacity, Forecast, Moves, last_rules};
use super::{change, cross_slot, groups, hidden_keys};
use crate::server::serving::Serving;
use crate::server::shape::plan::{self, Planned};
use crate::server::shape::wanted::{self, Wanted};
use crate::server::shape::world::{Condition, Looks};
use crate::server::shape::zones;
use crate::server::survival::Surroundings;
use crate::server::{clocks, refused};

/// How many servers are examined at a time.
const EXAMINED_MAX: usize = 64;

/// How often a plan is made if the product keeps changing.
const PLANS_MAX: usize = 5;

/// How many servers are asked for the value of a setting, until one answers.
const ORIGINALS_ASKED_MAX: usize = 3;

/// How many of a goal's waits `status` shows.
const WAITS_MAX: usize = 5;

pub(super) async fn get(
    serving: &Serving,
    _: Request<api::GetShapeRequest>,
) -> Result<api::Shape, Status> {
    let found = serving.shape.lock().clone();
    let shape = move |data: &pb::State| api::Shape {
        declaration: Some(wanted::declaration(data)),
        goal: data.goal.clone(),
        waits: goal::running(data).map(|_| found.waits).unwrap_or_default(),
        spares: spares(data, &found.spares),
    };
    Ok(serving.node.read(move |state| shape(state.data())).await?)
}

/// The spares of the state, as the last pass has seen them.
pub(super) fn spares(data: &pb::State, seen: &[api::Spare]) -> Vec<api::Spare> {
    let one = |(addr, spare): (&String, &pb::Spare)| {
        let unchecked = || api::Spare {
            addr: addr.clone(),
            datacenter: spare.datacenter.clone(),
            state: Some(phrase!(SpareUnchecked {})),
            ..api::Spare::default()
        };
        let place = seen.binary_search_by(|seen| seen.addr.cmp(addr));
        place.map_or_else(|_| unchecked(), |place| seen[place].clone())
    };
    data.spares.iter().map(one).collect()
}

/// The note on a running goal.
pub(super) fn unfinished(data: &pb::State, mut waits: Vec<Problem>) -> Option<Problem> {
    waits.truncate(WAITS_MAX);
    goal::running(data).map(|_| Problem { details: waits, ..problem!(ShapeUnfinished {}) })
}

/// Checks a server that is in no group. The error is an obstacle to using it.
async fn examine(serving: &Serving, server: &str) -> Result<Observation, Box<Problem>> {
    match serving.servers.examine(server).await {
        Ok(seen) => Ok(seen),
        Err(OperationError::Unfit(reason)) => {
            Err(problem!(NewServerUnfit { server, reason }).into())
        }
        Err(reason) => Err(problem!(NewServerSilent { server, reason }).into()),
    }
}

/// Refuses the servers with fewer databases than the product has, or than the others in a new one.
/// They could neither follow a master nor take all keys of a slot.
async fn with_few_databases(
    serving: &Serving,
    data: &pb::State,
    servers: Vec<String>,
) -> Vec<Problem> {
    let asked = stream::iter(servers).map(|server| async move {
        serving.servers.databases(&server).await.map(|count| (count, server))
    });
    let counts: Vec<_> =
        asked.buffered(EXAMINED_MAX).filter_map(std::future::ready).collect().await;
    let needed = match data.groups.values().find_map(|group| group.servers.first()) {
        Some(master) if !counts.is_empty() => serving.servers.databases(&master.address).await,
        _ => counts.iter().map(|(count, _)| *count).max(),
    };
    let needed = needed.unwrap_or(0);
    let few = counts.into_iter().filter(|(count, _)| *count < needed);
    few.map(|(count, server)| problem!(NewServerLacksDatabases { server, count, needed })).collect()
}

pub(super) async fn plan(
    serving: &Serving,
    request: Request<api::PlanShapeRequest>,
) -> Result<api::ShapePlan, Status> {
    // An obstacle may be only a step that the leader has taken while the servers were asked.
    let progress = |state: &State| {
        let data = state.data();
        (data.epoch, goal::next_number(data), data.spares.clone())
    };
    for _ in 1..PLANS_MAX {
        let before = serving.node.read(progress).await?;
        let planned = plan_once(serving, request.get_ref().clone()).await;
        let is_clear = planned.as_ref().is_ok_and(|plan| plan.obstacles.is_empty());
        if is_clear || serving.node.read(progress).await? == before {
            return planned;
        }
    }
    plan_once(serving, request.into_inner()).await
}

async fn plan_once(
    serving: &Serving,
    request: api::PlanShapeRequest,
) -> Result<api::ShapePlan, Status> {
    serving.servers.ask_all().await.map_err(|lost| Status::unavailable(lost.to_string()))?;
    let (data, facts) =
        (serving.node.read(|state| state.data().clone()).await?, serving.servers.polled());
    let wanted = Wanted::of(&data, &request).map_err(Status::invalid_argument)?;
    let is_grouped = |address: &str| {
        data.groups.values().any(|group| group.servers.iter().any(|it| it.address == address))
    };
    let outside = wanted.servers.iter().map(|server| server.addr.clone());
    let outside: Vec<String> =
        outside.filter(|it| !is_grouped(it) && request.mode() != Mode::Shrink).collect();
    let examined = stream::iter(outside).map(|address| async move {
        let seen = examine(serving, &address).await;
        (address, seen)
    });
    let is_idle_spare = |address: &String| {
        let is_awaited = wanted::joiners(&data).any(|join| join.address == *address);
        let is_named = request
            .declaration
            .iter()
            .flat_map(|it| &it.servers)
            .any(|server| server_address(&server.addr).is_ok_and(|named| named == *address));
        data.spares.get(address).is_some_and(|spare| !spare.leaves) && !(is_awaited && is_named)
    };
    let (mut looks, mut obstacles) = (Looks::new(), Vec::new());
    for (address, seen) in examined.buffered(EXAMINED_MAX).collect::<Vec<_>>().await {
        match seen {
            Ok(seen) => drop(looks.insert(address, seen)),
            // A spare that is down is only not used.
            Err(_) if is_idle_spare(&address) => {}
            Err(obstacle) => obstacles.push(*obstacle),
        }
    }
    let joining = looks.keys().filter(|address| !data.spares.contains_key(*address));
    obstacles.extend(with_few_databases(serving, &data, joining.cloned().collect()).await);
    if !obstacles.is_empty() {
        return Ok(api::ShapePlan { epoch: data.epoch, obstacles, ..Default::default() });
    }
    let is_apply = request.mode() == Mode::Apply;
    let declared = request.declaration.unwrap_or_default();
    let mut surroundings = Surroundings::of(serving).await?;
    surroundings.machines = surroundings.machines.with(&looks);
    let planned = plan::plan(&data, (&wanted, &declared), (&facts, &looks), &surroundings.machines);
    let Planned { mut plan, after } = planned.map_err(|why| groups::not_fit(serving, why))?;
    plan.change.take_if(|_| request.brief);
    if let Some(change) = &mut plan.change {
        add_originals(serving, &data, &declared, change).await;
    }
    if let Some(change) = plan.change.clone() {
        let goal = change.goal.clone().unwrap_or_default();
        let mut changes = vec![Change::GoalSet(change)];
        if codis_state::pairing::is_standby(&data) {
            // It takes some settings from its primary.
            let (own, of_servers) = (goal.settings.clone(), goal.server_settings.clone());
            let own = Some(pb::SettingsSet { values: own }).filter(|it| !it.values.is_empty());
            let of_servers = pb::ServerSettingsSet { values: of_servers, ..Default::default() };
            changes.extend(own.map(Change::SettingsSet));
            changes.extend(
                (!of_servers.values.is_empty()).then_some(Change::ServerSettingsSet(of_servers)),
            );
        }
        let try_all =
            move |state: &State| changes.iter().try_for_each(|it| state.after(it).map(drop));
        serving.node.read_stale(try_all).await?.map_err(refused::by_rule)?;
        let rules = goal.placement.as_ref().map_or(last_rules(&after), |it| &it.rules);
        let api::MovesChecked { refused, needs, problems: notes, .. } =
            cross_slot::harms(serving, (&data, &after), rules)?;
        let groups = cross_slot::groups_after_moves(&after);
        let mut risks = cross_slot::left_behind(serving, &data, &groups).await?;
        let by_rules =
            goal.placement.as_ref().and_then(|it| Moves::by_rules((&data, &after), &it.rules));
        if by_rules.is_some_and(|moves| !moves.sources().is_empty()) {
            let unchecked = serving.libraries.delay();
            risks.extend(unchecked.filter(|it| !risks.contains(it)));
        }
        let seen = |address: &str| plan::last_seen(&facts, &looks, address);
        risks.extend(clocks::of_plan(&after, seen));
        plan = api::ShapePlan { refused, needs, ..plan }.with_notes(notes).with_notes(risks);
        plan.survival = surroundings.survival_after(&after, &seen);
        plan.obstacles.extend(refused_setting(serving, &goal).await);
        plan.obstacles.extend(Moves::between(&data, &after).lacking_type(serving, seen).await);
        check_memory(serving, (&data, &after), &goal, &mut plan).await;
        plan.obstacles
            .extend(hidden_keys::obstacle(serving, &data, &groups_of_slots(&after)).await);
        plan.obstacles.extend(consent::missing(&Vec::from_iter(plan.needs()), &request.allows));
        plan.change.take_if(|_| !plan.obstacles.is_empty());
    }
    if let Some(users) = declared.users.filter(|_| is_apply) {
        super::users::declared::plan(serving, &data, users, &mut plan).await?;
        plan.users_change.take_if(|_| request.brief || !plan.obstacles.is_empty());
    }
    Ok(plan)
}

/// Adds the present values of the server settings that a declaration changes for the first time.
async fn add_originals(
    serving: &Serving,
    data: &pb::State,
    declared: &api::Declaration,
    change: &mut pb::GoalSet,
) {
    let (Some(goal), Some(originals)) = (&change.goal, &mut change.originals) else { return };
    let masters = data.groups.values().filter_map(|group| Some(&group.servers.first()?.address));
    let servers: Vec<_> = masters.chain(goal.joins.iter().map(|join| &join.address)).collect();
    for name in goal.server_settings.keys().filter(|it| declared.server_settings.contains_key(*it))
    {
        let mut value = originals.server_settings.get(name).cloned();
        for server in servers.iter().take(ORIGINALS_ASKED_MAX) {
            if value.is_none() && HARMLESS.contains(&name.as_str()) {
                value = serving.servers.setting(server, name).await;
            }
        }
        originals.server_settings.extend(value.map(|value| (name.clone(), value)));
    }
}

/// Tries the server settings of a goal on the servers that are to get them.
async fn refused_setting(serving: &Serving, goal: &pb::Goal) -> Option<Problem> {
    if goal.server_settings.is_empty() {
        return None;
    }
    let joining: Vec<String> = goal.joins.iter().map(|join| join.address.clone()).collect();
    let reason = serving.servers.try_settings(&goal.server_settings, &joining).await.err()?;
    Some(problem!(PlanSettingRefused { reason }))
}

/// Adds to a plan what it does to the memory of servers.
async fn check_memory(
    serving: &Serving,
    (data, after): (&pb::State, &pb::State),
    goal: &pb::Goal,
    plan: &mut api::ShapePlan,
) {
    let by_rules = |after| Moves::by_rules((data, after), &goal.placement.as_ref()?.rules);
    let whole = by_rules(after).unwrap_or_else(|| Moves::between(data, after));
    for note in serving.standby.notes_on((data, after), !whole.sources().is_empty()) {
        plan.note(note);
    }
    let mut forecast = whole.forecast(serving).await;
    // The rules change before slots move.
    if let Some(first) = by_rules(data).filter(|_| after.slots != data.slots) {
        let early = first.forecast(serving).await;
        forecast.must_fit.retain(|id| early.must_fit.contains(id) || !data.groups.contains_key(id));
        let risks = early.verdicts.into_iter().filter(|it| !matches!(it, Capacity::Fits(_)));
        forecast.verdicts.extend(risks);
    }
    plan.needs.extend(forecast.evicts().then_some(i32::from(api::Harm::Eviction)));
    let Forecast { verdicts, memory, must_fit } = forecast;
    if let Some(goal) = plan.change.as_mut().and_then(|change| change.goal.as_mut()) {
        goal.must_fit = must_fit;
    }
    for verdict in verdicts {
        match verdict {
            Capacity::Fits(note) | Capacity::Warning(note) => plan.note(note),
            Capacity::NoRoom(obstacle) => plan.obstacles.push(obstacle),
        }
    }
    plan.memory = Some(memory);
}

pub(super) async fn add_spare(
    serving: &Serving,
    request: Request<api::AddSpareRequest>,
) -> Result<api::Changed, Status> {
    let (metadata, _, api::AddSpareRequest { call, addr, datacenter, wipe }) = request.into_parts();
    let address = server_address(&addr).map_err(refused::by_rule)?;
    let refuse =
        |problem: &Problem| attach(groups::not_fit(serving, problem.text.clone()), problem);
    let seen = examine(serving, &address).await.map_err(|obstacle| refuse(&obstacle))?;
    let data = serving.node.read(|state| state.data().clone()).await?;
    zones::check(&data, [(&*address, &*datacenter)].into())?;
    if let Some(obstacle) = with_few_databases(serving, &data, vec![address.clone()]).await.first()
    {
        return Err(refuse(obstacle));
    }
    serving.servers.ask_all().await.map_err(|lost| Status::unavailable(lost.to_string()))?;
    let (own, run_id) = (address.clone(), seen.stored_run_id().to_owned());
    let run = run_id.clone();
    let known = serving.node.read(move |state| identity::refuse_known(state.data(), &own, &run));
    known.await?.map_err(refused::by_rule)?;
    if let Some(obstacle) = only_copy(&data, &serving.servers.polled(), (&address, &seen)) {
        return Err(refuse(&obstacle));
    }
    let obstacle = match data.spares.contains_key(&address) {
        true => Condition::of(&seen).obstacle(&address),
        false => Condition::of(&seen).obstacle_to_adding(&address),
    };
    let expendable_run = match obstacle {
        Some(_) if wipe => run_id,
        Some(obstacle) => return Err(refuse(&obstacle)),
        None => String::new(),
    };
    let add = pb::SpareAdd { address, datacenter, expendable_run };
    change::with(serving, &metadata, call, Change::SpareAdd(add)).await
}
