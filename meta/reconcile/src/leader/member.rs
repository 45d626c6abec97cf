//! The member that the reconciler runs on, as the reconciler sees it.
//!
//! It is a trait, so that promotions can be tested with several members that believe they are the
//! leader at the same time.

use std::future::Future;
use std::time::Duration;

use codis_problems::{Reason, reason};
use codis_proto::meta::v1 as pb;
use futures_util::FutureExt as _;
use pb::RefusalCode;
use pb::command::Change;
use tokio::time::{Instant, timeout};

use codis_raft::node::{ChangeError, Node};

/// The time limit for a step to be committed by a majority.
const STEP_MAX: Duration = Duration::from_secs(2);

/// How long a task waits for a change of the state before it checks anyway.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(1);

/// This member is no longer the leader, or the group does not answer. Unfinished work is left as it
/// is for the next leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{}", reason!(NotLeader {}))]
pub struct Lost;

/// Why an attempt, such as a fence or a handover, did not succeed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AttemptError {
    /// See [`Lost`].
    #[error(transparent)]
    Lost(#[from] Lost),
    /// The reason says where and why.
    #[error(transparent)]
    Failed(#[from] Reason),
}

/// See the module documentation.
pub trait Member: Clone + Send + Sync + 'static {
    /// Reads the newest state of the group, if this member is the leader.
    fn read_linearizable<T: Send + 'static>(
        &self,
        look: impl FnOnce(&pb::State) -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, Lost>> + Send;

    /// Reads the local copy of the state, which may be out of date.
    fn read_stale<T: Send + 'static>(
        &self,
        look: impl FnOnce(&pb::State) -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, Lost>> + Send;

    /// Proposes a step, if the topology is at `expect_epoch` (0 for any). The inner `Err` is the
    /// state's refusal.
    fn step(
        &self,
        change: Change,
        expect_epoch: u64,
    ) -> impl Future<Output = Result<Result<pb::Outcome, RefusalCode>, Lost>> + Send;

    /// Transfers leadership to another member, if possible.
    fn step_down(&self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// The index of the last log entry applied here.
    fn applied(&self) -> u64;

    /// Waits until an entry after `index` has been applied, but no longer than `patience`.
    fn applied_beyond(&self, index: u64, patience: Duration) -> impl Future<Output = ()> + Send;
}

impl Member for Node {
    async fn read_linearizable<T: Send + 'static>(
        &self,
        look: impl FnOnce(&pb::State) -> T + Send + 'static,
    ) -> Result<T, Lost> {
        let seen = self.read(|state| look(state.data())).await.map_err(|_| Lost)?;
        if self.standing().borrow().leads { Ok(seen) } else { Err(Lost) }
    }

    async fn read_stale<T: Send + 'static>(
        &self,
        look: impl FnOnce(&pb::State) -> T + Send + 'static,
    ) -> Result<T, Lost> {
        self.read_stale(|state| look(state.data())).await.map_err(|_| Lost)
    }

    fn step(
        &self,
        change: Change,
        expect_epoch: u64,
    ) -> impl Future<Output = Result<Result<pb::Outcome, RefusalCode>, Lost>> + Send {
        let pending = match expect_epoch {
            0 => self.step(change),
            // Without a name, the history would take it for an operator's change.
            _ => {
                self.change_for("the leader", None, expect_epoch, change, Instant::now() + STEP_MAX)
            }
        };
        pending.map(|answer| match answer {
            Ok(outcome) => Ok(Ok(outcome)),
            Err(ChangeError::Refused(refusal)) => {
                tracing::debug!("a step of the reconciler was refused: {refusal}");
                Ok(Err(refusal.code))
            }
            Err(_) => Err(Lost),
        })
    }

    async fn step_down(&self) {
        self.hand_over_in_turn().await;
    }

    fn applied(&self) -> u64 {
        self.standing().borrow().applied
    }

    async fn applied_beyond(&self, index: u64, patience: Duration) {
        let mut standing = self.standing();
        // Both kinds of error mean that the caller must check again.
        let _ = timeout(patience, standing.wait_for(|standing| standing.applied > index)).await;
    }
}
