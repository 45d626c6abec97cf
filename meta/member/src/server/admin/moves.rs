//! Moves of slots to other groups.

use codis_problems::{Notes as _, Problem, attach, consent, problem};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::State;
use codis_state::settings::{self, Setting};
use pb::command::Change;
use pb::slot_action::Phase;
use tonic::{Request, Status};

use super::plain::OneChange;
use super::room::{Moves, last_rules};
use super::{change, cross_slot, groups, indexes, view};
use crate::server::serving::Serving;

/// Queues moves, and reports what they have to wait for. Refuses them if the keys cannot fit.
pub(super) async fn migrate(
    serving: &Serving,
    request: Request<api::MigrateSlotsRequest>,
) -> Result<api::Changed, Status> {
    let (metadata, _, request) = request.into_parts();
    let (call, change) = request.take_apart();
    let change = checked(serving, call.as_ref(), change).await?;
    let changed = change::with(serving, &metadata, call, change).await?;
    Ok(changed.with_notes(serving.node.read_stale(|state| notes(state.data())).await?))
}

/// Refuses a change whose keys cannot fit into their targets, cannot be read there, or would leave
/// an index behind, and one that does harm without consent. Adds the targets that must not evict.
pub(super) async fn checked(
    serving: &Serving,
    call: Option<&api::Call>,
    mut change: Change,
) -> Result<Change, Status> {
    let (tried, is_step) = (change.clone(), call.is_some_and(|call| call.goal_step.is_some()));
    // If the state refuses the change, this may be the retry of a call that has already run.
    let read = move |state: &State| Some((state.data().clone(), state.after(&tried).ok()?));
    let Some((before, after)) = serving.node.read_stale(read).await? else { return Ok(change) };
    let databases = indexes::moved(&before, &after, last_rules(&after));
    if let Some((_, why)) = indexes::obstacles(serving, &databases).await.pop() {
        return Err(groups::not_fit(serving, why));
    }
    let forecast = Moves::of_change(&before, &after).check(serving).await;
    let forecast = forecast.map_err(|why| groups::not_fit(serving, why.text))?;
    // The steps of a goal have the consent of its plan.
    let planned = before.goal.as_ref().filter(|_| is_step).map(|goal| goal.must_fit.clone());
    if planned.is_none() {
        let mut needs = Vec::from_iter(
            cross_slot::harms(serving, (&before, &after), last_rules(&after))?.needs(),
        );
        needs.extend(forecast.evicts().then_some(api::Harm::Eviction));
        if let Some(refusal) = consent::missing(&needs, call.map_or(&[], |it| &it.allows)).first() {
            return Err(attach(groups::not_fit(serving, &refusal.text), refusal));
        }
    }
    if let Change::SlotActionCreate(pb::SlotActionCreate { must_fit, .. })
    | Change::PlacementEdit(pb::PlacementEdit { must_fit, .. }) = &mut change
    {
        // An operator has seen only what was foreseen when the plan was made.
        *must_fit = planned.unwrap_or(forecast.must_fit);
    }
    Ok(change)
}

/// The queue of moves, with the leader's progress figures.
pub(super) async fn list(
    serving: &Serving,
    _: Request<api::GetMovesRequest>,
) -> Result<api::Moves, Status> {
    // Verdicts first: the figures then include everything that came before them.
    let (verdicts, figures) = (serving.servers.verdicts(), serving.servers.moves());
    Ok(serving.node.read(move |state| view::moves(state.data(), figures, &verdicts)).await?)
}

/// The length of the queue, and what holds it up.
fn notes(data: &pb::State) -> Vec<Problem> {
    let phases = data.slots.iter().filter_map(|slot| slot.action.as_ref()?.phase.as_ref());
    let (waiting, moving): (Vec<&Phase>, Vec<&Phase>) =
        phases.partition(|phase| matches!(phase, Phase::Pending(_)));
    let (waiting, moving) = (waiting.len(), moving.len());
    let mut notes = vec![problem!(MovesQueued { waiting, moving })];
    if settings::flag(data, Setting::MigrationDisabled) {
        notes.push(problem!(QueuePaused {}));
    }
    notes.extend(promotions(data));
    notes
}

/// One note for each group whose master is being changed.
pub(super) fn promotions(data: &pb::State) -> impl Iterator<Item = Problem> + '_ {
    let promoting = data.groups.values().filter(|group| group.promotion.is_some());
    promoting.map(|group| problem!(QueueAwaitsPromotion { group: group.id }))
}
