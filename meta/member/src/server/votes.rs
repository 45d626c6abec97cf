//! Gives new members their vote.
//!
//! A member is added as a learner, without a vote, and gets its vote once it has caught up. The
//! leader does this in the background, so that it happens even if the operator's program or the
//! leader of that time has gone.

use std::time::Duration;

use codis_raft::node::{Job, JobError, Node, ReadError, Wake};
use codis_raft::{Change, Refusal};

/// How often the leader checks for members without a vote. The state does not show their progress.
const INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct GiveVotes(pub(super) Node);

impl Job for GiveVotes {
    const NAME: &'static str = "votes";

    async fn run(&mut self, _: u64) -> Result<Wake, JobError> {
        let Ok(status) = self.0.status().await else { return Ok(Wake::after(INTERVAL)) };
        // One at a time: each promotion is a membership change of its own.
        let caught_up = status.learners.iter().find(|learner| {
            status.progress.get(learner).is_some_and(|it| it.active && it.matched > 0)
        });
        if let Some(&id) = caught_up {
            match self.0.change_members(vec![Change::Promote { id }]).await {
                Ok(_) => tracing::info!(member = id, "the member has caught up and now has a vote"),
                // It has not caught up after all, or another membership change is running.
                Err(ReadError::Refused(Refusal::Membership(why))) => {
                    tracing::debug!(member = id, "no vote yet: {why}");
                }
                Err(_) => {}
            }
        }
        Ok(Wake::after(INTERVAL))
    }
}
