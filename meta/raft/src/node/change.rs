//! Makes changes: proposes them, and retries when their result is unknown.

use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

pub use codis_service::clock::unix_ms;

use codis_proto::meta::v1 as pb;
use pb::command::Change;
use pb::outcome::Result as Answer;
use tokio::time::{Instant, sleep, timeout_at};

use super::{Gone, Node, Request};
use crate::Refusal;

/// The pause before a failed proposal is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Identifies a request, so that a retry does not run again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestId {
    /// The client; not 0.
    pub client: u64,
    /// The client's number for the request.
    pub request: u64,
}

/// A change was not made, or its result is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// A rule of the state forbids it. Nothing was changed.
    #[error(transparent)]
    Refused(#[from] codis_state::Refusal),
    /// The group did not accept it. Nothing was changed.
    #[error(transparent)]
    NotTaken(Refusal),
    /// The deadline passed before the group reported a result.
    #[error(
        "the group did not report in time whether the change was made: repeat it with the same \
         request id, or check first"
    )]
    Unknown,
    /// The process is shutting down, and it is unknown whether the change was made.
    #[error(transparent)]
    Gone(#[from] Gone),
}

/// The result of a proposal.
pub(super) type Ended = Result<pb::Outcome, ChangeError>;

/// A change on its way. It is on the heap, because a command has kilobytes. In a debug build,
/// each caller would keep room for several on the stack, and so would each of its callers.
pub type Pending<'a> = Pin<Box<dyn Future<Output = Ended> + Send + 'a>>;

impl Node {
    /// Makes a change. Retries until `deadline` if the group could not accept it or did not report
    /// a result. The change runs at most once.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub fn change(
        &self,
        id: Option<RequestId>,
        expect_epoch: u64,
        change: Change,
        deadline: Instant,
    ) -> Pending<'_> {
        self.change_for("", id, expect_epoch, change, deadline)
    }

    /// Like [`Node::change`], with the name of the `operator` for the history.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub fn change_for(
        &self,
        operator: &str,
        id: Option<RequestId>,
        expect_epoch: u64,
        change: Change,
        deadline: Instant,
    ) -> Pending<'_> {
        let (operator, change) = (operator.to_owned(), Some(change));
        let command = pb::Command { operator, expect_epoch, change, ..pb::Command::default() };
        self.submit(id, command, deadline)
    }

    /// Like [`Node::change`], for a command that lacks only its id, its time and its versions.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub fn submit(
        &self,
        id: Option<RequestId>,
        command: pb::Command,
        deadline: Instant,
    ) -> Pending<'_> {
        let RequestId { client, request } = id.unwrap_or_else(|| self.draw_request());
        Box::pin(self.retry(Box::new(pb::Command { client, request, ..command }), deadline))
    }

    async fn retry(&self, command: Box<pb::Command>, deadline: Instant) -> Ended {
        let mut unknown = false;
        loop {
            let refusal = match timeout_at(deadline, self.propose(command.clone())).await {
                Err(_elapsed) => return Err(ChangeError::Unknown),
                Ok(Err(ChangeError::Unknown)) => {
                    unknown = true;
                    continue;
                }
                Ok(Err(ChangeError::NotTaken(refusal))) => refusal,
                Ok(ended) => return ended,
            };
            let passing = matches!(
                refusal,
                Refusal::NoLeader
                    | Refusal::NotLeader { .. }
                    | Refusal::Transferring
                    | Refusal::Busy
            );
            if !passing || Instant::now() + RETRY_PAUSE >= deadline {
                // An earlier attempt may have succeeded.
                return Err(if unknown {
                    ChangeError::Unknown
                } else {
                    ChangeError::NotTaken(refusal)
                });
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Makes a change that is safe to repeat, such as the steps that a leader drives. It is tried
    /// once and not remembered.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub fn step(&self, change: Change) -> Pending<'_> {
        Box::pin(
            self.propose(Box::new(pb::Command { change: Some(change), ..pb::Command::default() })),
        )
    }

    fn draw_request(&self) -> RequestId {
        let request = self.requests.fetch_add(1, Ordering::Relaxed);
        RequestId { client: self.client, request }
    }

    async fn propose(&self, mut command: Box<pb::Command>) -> Ended {
        self.refuse_if_unfit().map_err(ChangeError::NotTaken)?;
        // The member's thread adds the versions, because it has the state.
        command.time_unix_ms = unix_ms();
        answered(self.ask(|answer| Request::Propose(command, answer)).await??)
    }
}

fn answered(outcome: pb::Outcome) -> Result<pb::Outcome, ChangeError> {
    match &outcome.result {
        Some(Answer::Refused(refused)) => {
            let refusal =
                codis_state::Refusal { code: refused.code(), message: refused.message.clone() };
            Err(refusal.into())
        }
        _ => Ok(outcome),
    }
}
