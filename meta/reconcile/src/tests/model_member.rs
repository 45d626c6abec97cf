//! A model of a member of the metadata group.

use std::sync::Arc;
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use pb::RefusalCode;
use pb::command::Change;
use pb::outcome::Result as Answer;
use tokio::time::{Instant, sleep, timeout_at};

use super::model::{Shared, majority, pause};
use crate::leader::member::{Lost, Member};

/// How long a step waits for a majority.
const STEP_MAX: Duration = Duration::from_secs(2);

/// A member that believes it is the leader until it checks.
#[derive(Clone)]
pub(super) struct ModelMember {
    pub(super) world: Shared,
    pub(super) id: u64,
}

impl Member for ModelMember {
    async fn read_linearizable<T: Send + 'static>(
        &self,
        look: impl FnOnce(&pb::State) -> T + Send + 'static,
    ) -> Result<T, Lost> {
        pause(&self.world).await;
        let seen = {
            let world = self.world.lock();
            let leads = world.leader == self.id && !world.has_no_majority;
            if leads { Ok(look(&world.seen_state())) } else { Err(Lost) }
        };
        // A leader may freeze here, with the state that it has read.
        pause(&self.world).await;
        seen
    }

    async fn read_stale<T: Send + 'static>(
        &self,
        look: impl FnOnce(&pb::State) -> T + Send + 'static,
    ) -> Result<T, Lost> {
        Ok(look(&self.world.lock().seen_state()))
    }

    async fn step(
        &self,
        change: Change,
        expect_epoch: u64,
    ) -> Result<Result<pb::Outcome, RefusalCode>, Lost> {
        pause(&self.world).await;
        if self.world.lock().has_no_majority {
            // The step is in the log, and may be committed when there is a majority again.
            let (world, commits) = (Arc::clone(&self.world), self.world.lock().random.bool());
            tokio::spawn(async move {
                majority(&world).await;
                if commits {
                    world.lock().apply(change, expect_epoch);
                }
            });
            sleep(STEP_MAX).await;
            return Err(Lost);
        }
        let outcome = self.world.lock().apply(change, expect_epoch);
        pause(&self.world).await;
        match &outcome.result {
            Some(Answer::Refused(refused)) => Ok(Err(refused.code())),
            _ => Ok(Ok(outcome)),
        }
    }

    async fn step_down(&self) {
        let mut world = self.world.lock();
        world.resigned += usize::from(world.leader == self.id);
    }

    fn applied(&self) -> u64 {
        self.world.lock().applied
    }

    async fn applied_beyond(&self, index: u64, patience: Duration) {
        let until = Instant::now() + patience;
        let changed = Arc::clone(&self.world.lock().changed);
        loop {
            // Made before the check, so that no change is missed.
            let next = changed.notified();
            if self.world.lock().applied > index || timeout_at(until, next).await.is_err() {
                return;
            }
        }
    }
}
