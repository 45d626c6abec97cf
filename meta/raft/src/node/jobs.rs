//! The one driver of the leader's jobs.
//!
//! A job does one pass of its work, and says when it wants the next one. The driver runs passes
//! only while this member leads, and cancels one when the term ends. It wakes a job when the state
//! changes, backs off after a failure, and keeps the last error for operators.

use std::collections::BTreeMap;
use std::time::Duration;

use codis_service::backoff::Backoff;
use tokio::time::{sleep, timeout};

use super::Node;

/// Why a pass has failed. Operators see its text.
pub type JobError = Box<dyn std::error::Error + Send + Sync>;

/// Work that only the leader does. See [`Node::drive`].
pub trait Job: Send + 'static {
    /// Its name for operators.
    const NAME: &'static str;

    /// The pauses after failures in a row.
    const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(2));

    /// Makes one pass. It may be cancelled at any `await`, and another member may already lead.
    fn run(&mut self, term: u64) -> impl Future<Output = Result<Wake, JobError>> + Send;

    /// Drops what belongs to a term that has ended.
    fn end_term(&mut self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Runs after each change while another member leads, or none. It is never cancelled.
    fn while_following(&mut self) -> impl Future<Output = ()> + Send {
        async {}
    }
}

/// When a job makes its next pass: after `min`, if the state has changed, and else after `max`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wake {
    /// The shortest pause.
    pub min: Duration,
    /// The longest pause.
    pub max: Duration,
}

impl Wake {
    /// At once.
    pub const NOW: Self = Self::after(Duration::ZERO);

    /// As soon as the state has changed.
    pub const ON_CHANGE: Self = Self { min: Duration::ZERO, max: Duration::MAX };

    /// After this pause, whatever changes.
    #[must_use]
    pub const fn after(pause: Duration) -> Self {
        Self { min: pause, max: pause }
    }
}

impl Node {
    /// Runs a job whenever this member leads, until the member's thread ends.
    pub async fn drive<J: Job>(self, mut job: J) {
        let mut standing = self.standing();
        loop {
            let term = {
                let now = standing.borrow_and_update();
                now.leads.then_some(now.term)
            };
            let Some(term) = term else {
                job.while_following().await;
                match standing.changed().await {
                    Ok(()) => continue,
                    Err(_) => return,
                }
            };
            let over =
                async { standing.wait_for(|it| !it.leads || it.term != term).await.is_err() };
            let is_gone = tokio::select! {
                biased;
                is_gone = over => is_gone,
                never = self.repeat(&mut job, term) => match never {},
            };
            job.end_term().await;
            self.failed_jobs.lock().remove(J::NAME);
            if is_gone {
                return;
            }
        }
    }

    async fn repeat<J: Job>(&self, job: &mut J, term: u64) -> ! {
        let (mut standing, mut backoff) = (self.standing(), J::BACKOFF);
        loop {
            let applied = standing.borrow().applied;
            let wake = match job.run(term).await {
                Ok(wake) => {
                    backoff.reset();
                    self.failed_jobs.lock().remove(J::NAME);
                    wake
                }
                Err(error) => {
                    let text = error.to_string();
                    if self.failed_jobs.lock().insert(J::NAME, text.clone()).as_ref() != Some(&text)
                    {
                        tracing::warn!(job = J::NAME, "{text}");
                    }
                    Wake::after(backoff.failed())
                }
            };
            match wake.min.is_zero() {
                true => tokio::task::yield_now().await,
                false => sleep(wake.min).await,
            }
            if wake.max > wake.min {
                let changed = async { drop(standing.wait_for(|it| it.applied > applied).await) };
                // The next pass is due in both cases.
                let _ = timeout(wake.max - wake.min, changed).await;
            }
        }
    }

    /// The error of each job whose last pass in this term has failed, by the job's name.
    #[must_use]
    pub fn failed_jobs(&self) -> BTreeMap<&'static str, String> {
        self.failed_jobs.lock().clone()
    }
}
