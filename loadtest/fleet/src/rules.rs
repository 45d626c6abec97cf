//! The rules that every history must keep.

use std::fmt;
use std::time::Duration;

/// How long the product may take for anything that it must do. It is generous, because the machine
/// is busy: no rule is about speed.
pub(crate) const PATIENCE: Duration = Duration::from_secs(45);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    NoLoss,
    NamedLoss,
    LastCopy,
    Restarts,
    WholeValues,
    Traits,
    HonestExit,
    InEffect,
    HonestStatus,
    Failover,
    Promotion,
    Busy,
    Heals,
    OperationsEnd,
    NoStaleProxy,
    Passwords,
    Users,
    Backups,
    Shapes,
    Names,
    Survives,
    Standby,
}

impl Rule {
    fn text(self) -> &'static str {
        match self {
            Self::NoLoss => "nothing is lost beyond what Redis itself loses",
            Self::NamedLoss => "status names each loss",
            Self::LastCopy => "only a fault or an operator gives up the last copy of a write",
            Self::Restarts => "status warns of a restart that can lose data",
            Self::WholeValues => "no value is partial or changed",
            Self::Traits => "a move preserves what a server knows about a key",
            Self::HonestExit => "a command that exits with 0 has done its work, and names losses",
            Self::InEffect => "a command that has succeeded stays in effect",
            Self::HonestStatus => "status --check fails while clients get errors",
            Self::Failover => "the best replica replaces a dead master",
            Self::Promotion => "a planned promotion fails no request, and copies no data",
            Self::Busy => "a master that is only busy stays, and its requests succeed",
            Self::Heals => "the product heals, or tells the operator what helps",
            Self::OperationsEnd => "an operation without an obstacle succeeds",
            Self::NoStaleProxy => "a proxy that is cut off with a replaced master notices",
            Self::Backups => "a restore gives the data of its moment",
            Self::Shapes => "the product takes its declared shape, and clients get no error",
            Self::Names => "outdated or failing names need no operator, and status reports them",
            Self::Survives => "the product survives what status says that it survives",
            Self::Standby => {
                "a standby has the moment that it names, and a switchover loses nothing"
            }
            Self::Users => "a change of a user holds on every proxy when its command returns",
            Self::Passwords => "passwords stay secret and in force, and change without an error",
        }
    }

    pub(crate) fn broken(self, how: impl Into<String>) -> Broken {
        Broken { rule: self, how: how.into() }
    }
}

/// A broken rule, which ends a history.
#[derive(Debug, Clone)]
pub(crate) struct Broken {
    pub(crate) rule: Rule,
    how: String,
}

pub(crate) type Checked<T = ()> = Result<T, Broken>;

/// One line.
impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "broken rule \"{}\": {}", self.rule.text(), self.how.replace('\n', " | "))
    }
}
