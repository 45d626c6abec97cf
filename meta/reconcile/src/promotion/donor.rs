//! A failover in a group with mixed releases, if the replica with the most data is too new.
//!
//! Older servers cannot read the snapshots of a newer master, so the group would be left without
//! replicas. Instead an older replica is the target, and the newer one its *donor*. The donor stops
//! following, and the target copies the rest from its backlog. That needs no snapshot, and has only
//! commands that the previous master wrote. From there on it is a planned promotion with the donor
//! as the previous master. No proxy ever uses the donor.
//!
//! If the promotion is aborted, the donor is a master with the newest writes, and is chosen next.
//! If the target is chosen again, the donor is compared with it like any server that was absent.

use codis_problems::reason;
use tokio::time::Instant;

use super::view::View;
use super::{Attempt, is_current};
use crate::Context;
use crate::failover::gate::{self, Admission, Ground, Objection};
use crate::failover::inquiry;
use crate::failover::{act, observe};
use crate::leader::member::{AttemptError, Member};
use crate::server::{Guard, Marks, Masters};

/// The donor becomes a master, and the target follows it. The deadline of a promotion allows for
/// neither step, so it begins again after each.
const STEPS: u8 = 2;

/// Takes the next step towards a link from the target to its donor. The error says what is still
/// missing.
pub(super) async fn connect<M: Member, S: Masters>(
    context: &Context<M, S>,
    view: &View,
    attempt: &mut Attempt,
) -> Result<(), AttemptError> {
    let (donor, group, guard) = (view.source(), &view.servers, Guard::AtMost(view.epoch));
    let (Some(record), Some(target)) = (group.replica(donor), group.replica(&view.target)) else {
        return Err(reason!(DonorLeft { server: donor }).into());
    };
    let both = async {
        tokio::try_join!(context.servers.observe(donor), context.servers.observe(&view.target))
    };
    let (seen, of_target) = attempt.in_time(both).await?;
    let admission = Admission::of_chosen(donor, &seen, (&record.run_id, view.data))?;
    if of_target.is_linked_to(&seen) && seen.is_master() {
        return Ok(());
    }
    let link = gate::replication_address(donor, &seen);
    let waits = reason!(NoLinkToDonor { server: view.target, donor });
    if seen.is_admitted && link.as_ref().is_ok_and(|link| of_target.master().as_ref() == Some(link))
    {
        return Err(waits.into());
    }
    let expendable = match seen.is_master() && seen.is_admitted {
        true => {
            let rule = |facts: &_| gate::expendable(group, target, donor, Ground::CatchUp, facts);
            match inquiry::until(context, &mut observe::begin(context), rule).await? {
                Ok(expendable) => Some(expendable),
                Err(Objection::Wait(why) | Objection::Refuse(why)) => return Err(why.into()),
            }
        }
        false => None,
    };
    if !is_current(context, view).await? {
        return Err(waits.into());
    }
    let step = async {
        if let Some(target) = expendable {
            return act::follow(context, &target, guard).await.map(drop);
        }
        context.servers.follow(admission.process(), None, guard).await?;
        act::admit(context, &admission, view.group, Marks { fence: view.state_epoch, order: 0 })
            .await
    };
    attempt.in_time(step).await?;
    if attempt.donor_steps < STEPS {
        attempt.donor_steps += 1;
        attempt.deadline = attempt.deadline.max(Instant::now() + view.barrier.length);
    }
    Err(waits.into())
}
