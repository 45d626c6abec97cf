//! The reconciler: keeps each group's servers as the replicated state wants them.
//!
//! ```text
//!  state ──> group ─┐
//!           memory ─┼─> decide ──actions──> act ──> servers, Raft log
//! servers ─> observe┘     │ └─ gate: evidence for actions that destroy data
//!               ▲─────────┘ questions
//! ```
//!
//! One task per group makes a pass two or three times a second, ten times while its master is not
//! healthy, and at once when a proxy loses that master. [`observe`] gathers facts, the pure rules
//! of [`decide`] turn them into actions, and [`act`] carries these out. A change that takes several
//! steps becomes a promotion or a sync in the state, so that any leader can continue it.
//! [`inquiry`] answers the rules' questions, and has servers repaired on the way.
//!
//! **The in-sync set** says which replicas may take over. Each pass decides by their [`pace`] which
//! of them join or leave it, and another task then [`settle`]s it.
//!
//! **Ticks.** Once a second the leader raises a number under a reserved key of each master. It is
//! replicated and saved like any other write, so it shows how recent a server's data is, also after
//! a restart. With `write_acks`, proxies raise another number that decides between equal ticks.
//! Both can be evicted. A missing tick means that the age is unknown, never that it is old.
//!
//! **A master that comes back with less data** than its replicas is the worst failure of Redis. It
//! starts within a second, empty or from an old snapshot, its replicas copy that, and everything is
//! lost. This is prevented as follows:
//!
//! 1. Replicas follow as a user that exists on the master only at run time. After a restart they
//!    are refused, and keep their data.
//! 2. Proxies use a master of a guarded group only in the run whose id is stored beside its fence.
//! 3. The leader notices the new run, and the [`gate`] compares the data. If no replica has more,
//!    the run is *admitted* (`redis/admission.rs`). Otherwise that replica becomes the master.
//!
//! Nothing may change a master's tick before that comparison. A barrier may still write a fence
//! there, which does no harm because it does not include the run id.
//!
//! **Clocks are never compared.** Each leader measures the time since it last saw a master answer,
//! on its own monotonic clock. Proxies report durations, not timestamps.

pub(crate) mod act;
pub(crate) mod decide;
#[cfg(test)]
mod enumeration;
pub(crate) mod gate;
pub(crate) mod group;
pub(crate) mod inquiry;
mod memory;
pub(crate) mod observe;
mod pace;
pub(crate) mod settle;

use std::sync::Arc;
use std::time::Duration;

use codis_problems::Reason;
use codis_proto::meta::v1 as pb;
use tokio::time::{Instant, sleep};

use super::server::Masters;
use crate::Context;
use crate::leader;
use crate::leader::member::{Lost, Member};
use crate::leader::problems::About;
use act::{Action, Outcome};
use decide::Inputs;
use decide::choice::Successor;
use group::Group;
use memory::Memory;
use observe::Health;

/// The pause between two passes while the master is healthy, and while it is not.
const PASS_EVERY: Duration = Duration::from_millis(500);
const PASS_EVERY_ILL: Duration = Duration::from_millis(100);

/// The same while writes wait for replicas. A dead one holds them until the next pass.
const PASS_EVERY_CONFIRMING: Duration = Duration::from_millis(335);

/// Pauses of healthy groups end on a common grid, so that one wake-up of a thread serves many.
const GRID_MS: u64 = 10;

/// Keeps a task running for each group, until it is dropped.
pub(super) async fn run<M: Member, S: Masters>(context: &Arc<Context<M, S>>) {
    let origin = Instant::now();
    let task = |id| watch(Arc::clone(context), id, origin);
    leader::supervise(&context.member, groups_with_a_master, task).await;
}

/// The task of a group without servers would end at once, and be started again without a pause.
fn groups_with_a_master(state: &pb::State) -> Vec<u32> {
    let groups = state.groups.values().filter(|group| !group.servers.is_empty());
    groups.map(|group| group.id).collect()
}

/// When a healthy group is due again: at the first point of the grid after its pause.
fn next_pass(group: &Group, origin: Instant, now: Instant) -> Instant {
    let confirms = group.acks > 0 && !group.in_sync.replicas.is_empty();
    let pause = if confirms { PASS_EVERY_CONFIRMING } else { PASS_EVERY };
    let due_ms = (now + pause - origin).as_nanos().div_ceil(1_000_000) as u64;
    origin + Duration::from_millis(due_ms.next_multiple_of(GRID_MS))
}

/// Makes passes over a group for as long as it has a master. `origin` is where the grid begins.
async fn watch<M: Member, S: Masters>(context: Arc<Context<M, S>>, id: u32, origin: Instant) {
    let mut memory = Memory::new(Instant::now());
    let mut known: Option<(u64, Group)> = None;
    loop {
        // Most passes find the group healthy, and the state unchanged.
        let applied = context.member.applied();
        let group = match known.take() {
            Some((at, group)) if at == applied => group,
            _ => match context.member.read_stale(move |state| Group::of(state, id)).await {
                Ok(Some(group)) => group,
                _ => break,
            },
        };
        memory.adapt(&group, Instant::now());
        // A member that is no longer the leader is stopped elsewhere.
        let is_healthy =
            group.promotion.is_none() && pass(&context, &group, &mut memory).await.unwrap_or(false);
        match is_healthy {
            true => {
                let due = next_pass(&group, origin, Instant::now());
                context.reports.await_silence(&group.master.address, due).await;
            }
            false => sleep(PASS_EVERY_ILL).await,
        }
        known = is_healthy.then_some((applied, group));
    }
    context.problems.set(About::Master(id), None);
}

/// Observes, decides and acts once. Returns whether the master is healthy.
async fn pass<M: Member, S: Masters>(
    context: &Context<M, S>,
    group: &Group,
    memory: &mut Memory,
) -> Result<bool, Lost> {
    let health = observe::check_health(context, group, &mut memory.master).await;
    let mut facts = observe::begin(context);
    memory.read_disk(&facts);
    if health == Health::Ticked {
        memory.read_poll(group, &facts);
    }
    // First, because writes may wait for it, and the other rules may wait for silent servers.
    if matches!(health, Health::Healthy | Health::Ticked)
        && let Some(change) = decide::in_sync::decide(Inputs { group, memory, facts: &facts })
    {
        let notes = act::change_in_sync(context, change).await?;
        notes.into_iter().for_each(|note| memory.note(note, Instant::now()));
    }
    loop {
        let known = &*memory;
        let actions = inquiry::until(context, &mut facts, |facts| {
            let inputs = Inputs { group, memory: known, facts };
            let mut actions = decide::master::decide(inputs, health)?;
            actions.extend(decide::master::strand(inputs, health));
            Ok(actions)
        });
        let mut outcome = Outcome::default();
        let acted = act::run(context, group, actions.await?, &mut outcome).await;
        outcome.notes.into_iter().for_each(|note| memory.note(note, Instant::now()));
        acted?;
        let Some(uncut) = outcome.uncut else { break };
        facts.add_cut(group, uncut);
    }
    let is_lost = matches!(health, Health::ShutsDown | Health::Refused | Health::Silent);
    Ok(!is_lost && memory.master.changed.is_none())
}

/// Makes the group follow a replica that sentinels have made the master.
pub(super) async fn follow<M: Member, S: Masters>(
    context: &Context<M, S>,
    id: u32,
    master: &str,
    reason: Reason,
) -> Result<(), Lost> {
    let Some(group) = context.member.read_linearizable(move |state| Group::of(state, id)).await?
    else {
        return Ok(());
    };
    // Its data is not compared, because the old master may have written more since.
    let successor = Successor { address: master.to_owned(), ..Successor::default() };
    let action = Action::FailOver { successor, cut_off: None, reason };
    act::run(context, &group, vec![action], &mut Outcome::default()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_groups_with_a_master_are_watched() {
        let group = |id, servers| (id, pb::Group { id, servers, ..Default::default() });
        let groups = [group(1, Vec::new()), group(2, vec![pb::Server::default()])].into();
        let state = pb::State { groups, ..Default::default() };
        assert_eq!(groups_with_a_master(&state), [2]);
    }

    #[test]
    fn passes_are_due_together_and_never_early() {
        let origin = Instant::now();
        let due_ms = |us| {
            (next_pass(&Group::default(), origin, origin + Duration::from_micros(us)) - origin)
                .as_millis()
        };
        assert_eq!([0, 1, 9_999, 10_000, 10_001].map(due_ms), [500, 510, 510, 510, 520]);
    }
}
