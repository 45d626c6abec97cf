//! Which group has which slot, and the placement rules.

use codis_problems::{Notes as _, Problem, problem};
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::State;
use codis_state::placement::Placement;
use futures_util::future::{join_all, try_join_all};
use pb::command::Change;
use tonic::{Code, Request, Status};

use super::owners::KeyOwners;
use super::{change, view};
use crate::server::deadline;
use crate::server::serving::Serving;
use codis_reconcile::KeySample;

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

/// Makes sure that clients will find the keys which are already on the group's master: placement
/// rules may map them to another group. Returns a note on what was done, if anything, and the rules
/// that were removed.
async fn keep_in_place(
    serving: &Serving,
    request: &Request<api::AssignSlotsRequest>,
    call: &api::Call,
) -> Result<(Option<Problem>, Vec<pb::PlacementRule>), Status> {
    let deadline = deadline::of_change(request.metadata());
    let request = request.get_ref();
    let owners = serving.node.read(|state| KeyOwners::of(state.data())).await?;
    // Keys that a product has moved by its rules cannot be found without them.
    let is_new = owners.groups.iter().all(|group| *group == 0)
        && !owners.has_served
        && !owners.rules.is_empty()
        && owners.masters.contains_key(&request.gid);
    let masters = owners.masters.iter().filter(|(gid, _)| is_new || **gid == request.gid);
    let asked = masters.map(async |(_, master)| serving.servers.sample(master).await);
    // Keys on an unreachable server are unknown here, but proxies cannot reach that server either.
    let samples: Vec<KeySample> =
        join_all(asked).await.into_iter().filter_map(Result::ok).flatten().collect();
    if is_new && samples.iter().any(|sample| !sample.keys.is_empty()) {
        let remove = pb::PlacementEdit { remove: owners.rules.clone(), ..Default::default() };
        change::make(serving, call, Change::PlacementEdit(remove), deadline).await?;
        return Ok((Some(problem!(DefaultRulesRemoved {})), owners.rules));
    }
    match owners.misplaced(request, &samples).map_err(Status::internal)? {
        None => Ok((None, Vec::new())),
        Some((key, false)) => {
            let note = problem!(KeysUnreachable { group: request.gid, key: key.escape_ascii() });
            Ok((Some(note), Vec::new()))
        }
        Some((key, true)) => Err(Status::failed_precondition(format!(
            "group {} has keys that clients would not find, because placement rules map them to \
             another group; one is \"{}\". Assign the slots to an empty server, and copy the keys \
             from this one with `codis-admin import`",
            request.gid,
            key.escape_ascii()
        ))),
    }
}
