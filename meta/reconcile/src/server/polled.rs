//! What the rounds of polls have found out about a server of a group.

use codis_problems::{Problem, Reason};
use codis_proto::admin::v1::ServerFacts;
use tokio::time::Instant;

use super::findings::Finding;
use super::{Observation, ServerError};

/// How far a replica's data is behind that of its group's master.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lag {
    /// The time since the master was where the replica is now.
    pub ms: u64,
    /// The length of the replication stream that it lacks.
    pub bytes: u64,
}

/// See the module documentation.
#[derive(Debug, Clone, Default)]
pub struct Polled {
    /// Its last answer to this leader. Without one, every fact is unknown.
    pub last: Observation,
    /// Why it has not answered the latest poll.
    pub error: Option<ServerError>,
    /// Since when the polls of a server in a group have failed.
    pub down_since: Option<Instant>,
    /// `None` for a master, and for a replica that cannot be compared with its master.
    pub lag: Option<Lag>,
    /// The error, or else what keeps it from serving well.
    pub problem: Option<Problem>,
    /// See `ServerFacts.trouble`.
    pub trouble: String,
    /// It is in the pool. Its name is polled because it may lead to the server of a group.
    pub(crate) is_spare: bool,
}

impl From<Observation> for Polled {
    fn from(last: Observation) -> Self {
        Self { last, ..Self::default() }
    }
}

impl Polled {
    /// Its answer to the latest poll.
    #[must_use]
    pub fn answer(&self) -> Option<&Observation> {
        self.error.is_none().then_some(&self.last)
    }

    /// Whether no process has answered the latest poll.
    pub(crate) fn is_silent(&self) -> bool {
        self.error.is_some() && self.wrong_process().is_none()
    }

    /// The run id of the process that has answered in place of this server, if any.
    pub(crate) fn wrong_process(&self) -> Option<&str> {
        match &self.error {
            Some(ServerError::Wrong { run_id, .. }) => Some(run_id),
            _ => None,
        }
    }

    /// Like [`super::problems::is_serving`].
    #[must_use]
    pub fn is_serving(&self) -> bool {
        self.answer().is_some_and(|seen| !seen.has(Finding::NotAdmitted))
    }

    /// The form for operators and their programs.
    pub(crate) fn facts(&self) -> ServerFacts {
        let Lag { ms: lag_ms, bytes: lag_bytes } = self.lag.unwrap_or_default();
        let (problem, trouble) = (self.problem.clone(), self.trouble.clone());
        let mut facts = ServerFacts { lag_ms, lag_bytes, problem, trouble, ..self.last.facts() };
        if let Some(error) = &self.error {
            (facts.error, facts.error_code) = (error.to_string(), Some(Reason::from(error).into()));
            // What it has stored is still of interest, but it has no rates and no clients.
            let is_current =
                |it: &str| it.starts_with("instantaneous_") || it == "connected_clients";
            facts.info.retain(|name, _| !is_current(name));
        }
        facts
    }
}
