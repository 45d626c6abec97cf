//! Which group has which slot, and the placement rules.

use codis_problems::{Notes as _, Problem, problem};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::State;
use codis_state::placement::Placement;
use codis_state::placement_rules::groups_of_slots;
use futures_util::future::{join_all, try_join_all};
use pb::command::Change;
use tonic::{Code, Request, Status};

use super::owners::KeyOwners;
use super::plain::OneChange as _;
use super::{change, hidden_keys, view};
use crate::server::deadline;
use crate::server::serving::Serving;

pub(super) async fn list(
    serving: &Serving,
    _: Request<api::ListSlotsRequest>,
) -> Result<api::Slots, Status> {
    Ok(serving.node.read(|state| view::slots(state.data())).await?)
}

pub(super) async fn locate(
    serving: &Serving,
    request: Request<api::LocateKeyRequest>,
) -> Result<api::KeyLocation, Status> {
    let api::LocateKeyRequest { database, key } = request.into_inner();
    let locate = move |state: &State| {
        let owners = KeyOwners::of(state.data());
        let placement = Placement::of(&owners.rules)?;
        let number = placement.place(database, &key);
        let slot = &state.data().slots[usize::from(number)];
        Ok::<_, String>(api::KeyLocation {
            slot: number.into(),
            gid: slot.group,
            master: owners.masters.get(&slot.group).cloned().unwrap_or_default(),
            target_gid: slot.action.as_ref().map_or(0, |action| action.target),
            by_rule: placement.slot(database, &key).is_some(),
        })
    };
    serving.node.read(locate).await?.map_err(Status::internal)
}

/// Counts the keys of the slots in doubt on all masters.
pub(super) async fn survey(
    serving: &Serving,
    _: Request<api::SurveySlotsRequest>,
) -> Result<api::SlotSurvey, Status> {
    let look = |state: &State| {
        let data = state.data();
        (KeyOwners::of(data).masters, data.restored.clone().unwrap_or_default())
    };
    let (mut masters, restored) = serving.node.read(look).await?;
    masters.retain(|_, _| !restored.in_doubt.is_empty());
    let polled = serving.servers.polled();
    let weigh = async |(gid, master): (&u32, &String)| {
        if let Some(other) = polled.get(master).and_then(|it| it.answer()?.master()) {
            return Err(format!(
                "{master} of group {gid} follows {other}, which may have replaced it: add that with \
                 `codis-admin group add`, and use `group promote --force`"
            ));
        }
        serving.servers.weigh(master, u64::MAX).await.map_err(|why| {
            format!(
                "{why}. Start it, promote a replica, or remove the servers of group {gid} with \
                 `codis-admin group del` if it is gone"
            )
        })
    };
    let weights = try_join_all(masters.iter().map(weigh)).await;
    let weights = weights.map_err(Status::failed_precondition)?;
    let one = |slot: &u32| {
        let keys = masters.keys().zip(&weights).map(|(gid, it)| (*gid, it[*slot as usize].keys));
        let last_gid = Some(restored.owners[*slot as usize]).filter(|it| masters.contains_key(it));
        let keys = keys.filter(|(_, count)| *count > 0).collect();
        api::slot_survey::Slot { slot: *slot, last_gid: last_gid.unwrap_or(0), keys }
    };
    Ok(api::SlotSurvey { slots: restored.in_doubt.iter().map(one).collect() })
}

/// Assigns slots once the group's master holds the fence. Without the fence, a proxy that was shut
/// out of the other masters could still write there.
pub(super) async fn assign(
    serving: &Serving,
    request: Request<api::AssignSlotsRequest>,
) -> Result<api::Changed, Status> {
    let gid = request.get_ref().gid;
    // Needed for a check in the state: it refuses a group whose server is also in another group
    // under a different address, and recognizes such servers by their facts.
    serving.servers.ask_all().await.map_err(|lost| Status::unavailable(lost.to_string()))?;
    let fenced_master = serving
        .node
        .read(move |state| {
            let data = state.data();
            let master = data.groups.get(&gid).and_then(|group| group.servers.first());
            master.filter(|_| data.fence_epoch > 0).map(|server| server.address.clone())
        })
        .await?;
    if let Some(address) = fenced_master {
        serving.servers.prepare_master(&address).await.map_err(|why| {
            // `UNAVAILABLE`, because the fence is retried every second. It must not be a refusal:
            // this may be the retry of a call that has already run.
            Status::unavailable(format!(
                "slots cannot go to group {gid} yet: its master {address} does not hold the fence: \
                 {why}"
            ))
        })?;
    }
    refuse_hidden_keys(serving, request.get_ref()).await?;
    let deadline = deadline::of_change(request.metadata());
    // What it changes besides belongs to the same step of a goal.
    let goal_step = request.get_ref().call.as_ref().and_then(|call| call.goal_step);
    let side = api::Call { goal_step, ..api::Call::default() };
    let (note, removed) = keep_in_place(serving, &request, &side).await?;
    match change::one(serving, request).await {
        Ok(changed) => Ok(changed.with_notes(note)),
        Err(refused) if !removed.is_empty() && !may_have_run(&refused) => {
            // A refused call changes nothing.
            let again = pb::PlacementEdit { add: removed, ..Default::default() };
            let again = Change::PlacementEdit(again);
            change::make(serving, &side, again, deadline).await?;
            Err(refused)
        }
        failed => failed,
    }
}

fn may_have_run(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled)
}

/// Refuses an assignment that would keep clients from keys, unless the operator accepts that.
async fn refuse_hidden_keys(
    serving: &Serving,
    request: &api::AssignSlotsRequest,
) -> Result<(), Status> {
    let (call, change) = request.clone().take_apart();
    if call.is_some_and(|call| call.allows().any(|harm| harm == api::Harm::HiddenKeys)) {
        return Ok(());
    }
    let read = move |state: &State| Some((state.data().clone(), state.after(&change).ok()?));
    // The state's own refusal follows.
    let Some((data, after)) = serving.node.read(read).await? else { return Ok(()) };
    hidden_keys::refuse(serving, &data, &groups_of_slots(&after)).await
}

/// Takes account of the keys that masters have before they get slots. Returns a note on what was
/// done, if anything, and the placement rules that were removed.
async fn keep_in_place(
    serving: &Serving,
    request: &Request<api::AssignSlotsRequest>,
    call: &api::Call,
) -> Result<(Option<Problem>, Vec<pb::PlacementRule>), Status> {
    let (deadline, gid) = (deadline::of_change(request.metadata()), request.get_ref().gid);
    let read = |state: &State| (KeyOwners::of(state.data()), state.data().requests_seen.clone());
    let (owners, seen) = serving.node.read(read).await?;
    if owners.groups.contains(&gid) || !owners.masters.contains_key(&gid) {
        return Ok((None, Vec::new()));
    }
    let asked = owners.masters.iter().map(async |(group, master)| {
        let samples = serving.servers.sample(master).await.unwrap_or_default();
        samples.iter().any(|sample| !sample.keys.is_empty()).then_some(*group)
    });
    let filled = Vec::from_iter(join_all(asked).await.into_iter().flatten());
    let seen = seen.unwrap_or_default();
    if filled.len() > 1 && filled.contains(&gid) && !seen.ran_unchecked {
        let seen = Change::RequestsSeen(pb::RequestsSeen { ran_unchecked: true, ..seen });
        serving.node.change(None, 0, seen, deadline).await?;
    }
    // The keys are in the slots of their names, where rules would not find them.
    if !owners.is_new() || owners.rules.is_empty() || filled.is_empty() {
        return Ok((None, Vec::new()));
    }
    let remove = pb::PlacementEdit { remove: owners.rules.clone(), ..Default::default() };
    change::make(serving, call, Change::PlacementEdit(remove), deadline).await?;
    Ok((Some(problem!(DefaultRulesRemoved {})), owners.rules))
}
