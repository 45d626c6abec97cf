//! Why a call failed.

use std::collections::BTreeMap;
use std::fmt;

use tonic::{Code, Status};

/// The metadata key for the name of the rule that refused the call.
const RULE_KEY: &str = "codis-refusal";

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No member's address was given.
    #[error("no address of a metadata group member is given: use --meta=HOST:PORT")]
    NoMembers,
    /// The CA certificate cannot be used.
    #[error(transparent)]
    Certificate(#[from] codis_service::tls::TlsError),
    /// A member refused the call, and would refuse it again.
    #[error("{}", reason(.0))]
    Refused(Box<Status>),
    /// Like `Refused`, for a call that was repeated after a reply was lost. It may have been
    /// refused because the first attempt was successful.
    #[error("{}", reason(.0))]
    RefusedAgain(Box<Status>),
    /// No member replied in time. [`Unreachable::may_have_run`] says whether a change may have been
    /// made anyway.
    #[error("{0}")]
    Unreachable(Unreachable),
}

fn reason(status: &Status) -> &str {
    match (status.code(), status.message()) {
        (Code::Unimplemented, "") => {
            "the member runs an older release, which does not have this call: upgrade all members \
             first (`codis-admin status` lists them)"
        }
        (_, message) => message,
    }
}

impl ClientError {
    /// The gRPC status code, as spelled in the gRPC documentation.
    #[must_use]
    pub fn code(&self) -> String {
        let code = match self {
            Self::NoMembers | Self::Certificate(_) => Code::InvalidArgument,
            Self::Refused(status) | Self::RefusedAgain(status) => status.code(),
            Self::Unreachable(unreachable) if unreachable.may_have_run => Code::DeadlineExceeded,
            Self::Unreachable(_) => Code::Unavailable,
        };
        // InvalidArgument -> INVALID_ARGUMENT
        let mut name = String::new();
        for letter in format!("{code:?}").chars() {
            if letter.is_ascii_uppercase() && !name.is_empty() {
                name.push('_');
            }
            name.push(letter.to_ascii_uppercase());
        }
        name
    }

    /// The rule of docs/reference/refusals.md that refused the call, if there is one.
    #[must_use]
    pub fn rule(&self) -> Option<&str> {
        let (Self::Refused(status) | Self::RefusedAgain(status)) = self else { return None };
        status.metadata().get(RULE_KEY)?.to_str().ok()
    }

    /// The problem for which the call was refused, if the member has named one.
    #[must_use]
    pub fn problem(&self) -> Option<codis_problems::Problem> {
        let (Self::Refused(status) | Self::RefusedAgain(status)) = self else { return None };
        codis_problems::attached(status)
    }
}

/// The last error of each member that was tried.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Unreachable {
    members: BTreeMap<String, String>,
    may_have_run: bool,
}

impl Unreachable {
    /// Whether a reply was lost, so that a change may have been made.
    #[must_use]
    pub fn may_have_run(&self) -> bool {
        self.may_have_run
    }

    /// Records the result of an attempt on `member`, and whether its reply was `lost`. An earlier
    /// answer says more than a later reply that was lost, often because the time was up.
    pub(super) fn note(&mut self, member: &str, why: String, lost: bool) {
        if lost {
            self.members.entry(member.to_owned()).or_insert(why);
        } else {
            self.members.insert(member.to_owned(), why);
        }
        self.may_have_run |= lost;
    }

    /// The error for a refusal after these attempts.
    pub(super) fn refusal(&self, status: Status) -> ClientError {
        let status = Box::new(status);
        if self.may_have_run {
            ClientError::RefusedAgain(status)
        } else {
            ClientError::Refused(status)
        }
    }
}

impl fmt::Display for Unreachable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("no member of the metadata group answered in time")?;
        if self.may_have_run {
            f.write_str(
                "; if this was a change, it may have been made: check before you repeat it",
            )?;
        }
        for (member, why) in &self.members {
            write!(f, "\n  {member}: {why}")?;
        }
        f.write_str("\ncheck the addresses (--meta) and that a majority of the members is running")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_from_a_member_is_not_hidden_by_a_lost_reply() {
        let mut tried = Unreachable::default();
        tried.note("a:1", "the group has no leader".into(), false);
        tried.note("a:1", "it did not answer in time".into(), true);
        tried.note("b:1", "it did not answer in time".into(), true);
        let text = tried.to_string();
        assert!(text.contains("a:1: the group has no leader\n"), "{text}");
        assert!(text.contains("b:1: it did not answer in time\n"), "{text}");
        assert!(tried.may_have_run());
    }
}
