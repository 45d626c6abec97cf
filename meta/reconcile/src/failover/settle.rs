//! Settles [in-sync sets](codis_state::in_sync) after they have changed.
//!
//! The order of the steps matters. Until the barrier is passed, a proxy may acknowledge writes by
//! an older set. Only an offset that is read after that includes all of these.

use std::sync::Arc;
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use codis_state::{in_sync, recovery};
use futures_util::future::join_all;
use pb::command::Change;
use pb::in_sync_change::Step;
use tokio::time::{Instant, sleep};

use super::group::Group;
use crate::fence::barriers;
use crate::leader::member::{Lost, Member};
use crate::server::{Masters, Observation, is_incomplete};
use crate::{Context, leader};

/// How long replicas get to reach one offset. By then, one that does not is about to leave the set.
const CATCH_UP_MAX: Duration = Duration::from_secs(2);

/// The pause after an attempt that has failed, unless the state changes.
const PAUSE: Duration = Duration::from_millis(500);

/// Keeps a task running for each group whose set is not settled, until it is dropped.
pub(crate) async fn run<M: Member, S: Masters>(context: &Arc<Context<M, S>>) {
    let task = |id| {
        let context = Arc::clone(context);
        async move {
            let applied = context.member.applied();
            if attempt(&context, id).await != Ok(true) {
                context.member.applied_beyond(applied, PAUSE).await;
            }
        }
    };
    leader::supervise(&context.member, unsettled, task).await;
}

fn unsettled(state: &pb::State) -> Vec<u32> {
    // A new fence would erase the evidence for the owners of slots.
    if !recovery::in_doubt(state).is_empty() {
        return Vec::new();
    }
    let is_due = |group: &&pb::Group| in_sync::is_unsettled(group) && group.promotion.is_none();
    state.groups.values().filter(is_due).map(|group| group.id).collect()
}

/// Passes the barrier, or else settles the set. Returns whether it has done so.
async fn attempt<M: Member, S: Masters>(context: &Context<M, S>, id: u32) -> Result<bool, Lost> {
    let Context { member, servers, .. } = context;
    let read = move |state: &pb::State| {
        let group = Group::of(state, id).filter(|group| group.promotion.is_none())?;
        Some((group, in_sync::barrier(state, state.groups.get(&id)?)))
    };
    let Some((group, barrier)) = member.read_stale(read).await? else { return Ok(false) };
    let master = servers.observe(&group.master.address).await.ok();
    let Some(master) = master.filter(|seen| seen.is_master() && seen.is_admitted) else {
        return Ok(false);
    };
    if let Some(epoch) = barrier {
        let groups = move |_: &pb::State| [id].into();
        return Ok(barriers::pass(member, servers, epoch, groups).await?.is_none());
    }
    let is_counted = |it: &&pb::Server| in_sync::is_counted(group.membership(&it.address));
    let counted = Vec::from_iter(group.replicas.iter().filter(is_counted));
    let caught_up = join_all(counted.iter().map(|it| catches_up(servers, it, &master))).await;
    if caught_up.contains(&false) {
        return Ok(false);
    }
    let change = Change::InSyncChange(group.in_sync_change(Step::Settle, counted));
    Ok(member.step(change, 0).await?.is_ok())
}

/// Waits until the process in a replica's record has everything that `master` had.
async fn catches_up(servers: &impl Masters, record: &pb::Server, master: &Observation) -> bool {
    let began = Instant::now();
    while began.elapsed() < CATCH_UP_MAX {
        let Ok(seen) = servers.info(&record.address).await else { return false };
        let is_sound = seen.stored_run_id() == record.run_id && !is_incomplete(&seen.info, record);
        if !is_sound || !seen.is_linked_to(master) {
            return false;
        }
        if seen.info.replication.data_offset() >= master.info.replication.offset {
            return true;
        }
        sleep(Duration::from_millis(2) + began.elapsed() / 4).await;
    }
    false
}
