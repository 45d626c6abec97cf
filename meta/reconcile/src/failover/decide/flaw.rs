//! Why a replica cannot replace its master, or keeps another server from it.

use codis_conventions::shell::word;
use codis_problems::{Problem, Reason, problem, reason};

/// See the module documentation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Flaw {
    /// Nothing is known about its data. With the error of the last attempt to find out.
    Unknown(Reason),
    Loading,
    Empty,
    AofFails,
    PriorityZero,
    /// As a master, it would evict keys.
    TooSmall,
    Skipped,
    Deposed,
    /// Its tick is behind that of the master.
    Behind,
    /// It may lack writes, or have more than the others: its age cannot be compared.
    Undated,
    NeverCaughtUp,
    Restarted,
    Detached,
    HasMore,
}

impl Flaw {
    /// What operators are told about the replica at `server`.
    pub(crate) fn of(&self, server: &str, group: u32) -> Problem {
        match self {
            Self::Unknown(reason) => problem!(CandidateUnknown { server, group, reason }),
            Self::Loading => problem!(CandidateLoads { server, group }),
            Self::Empty => problem!(CandidateEmpty { server, group }),
            Self::AofFails => problem!(CandidateAofFails { server, group }),
            Self::PriorityZero => problem!(CandidatePriorityZero { server, group }),
            Self::TooSmall => problem!(CandidateTooSmall { server, group, quoted: word(server) }),
            Self::Skipped => problem!(CandidateSkipped { server, group }),
            Self::Deposed => problem!(CandidateDeposed { server, group }),
            Self::Behind => problem!(CandidateBehind { server, group }),
            Self::Undated => problem!(CandidateUndated { server, group }),
            Self::NeverCaughtUp => problem!(CandidateNeverCaughtUp { server, group }),
            Self::Restarted => problem!(CandidateRestarted { server, group }),
            Self::Detached => problem!(CandidateDetached { server, group }),
            Self::HasMore => problem!(CandidateHasMore { server, group }),
        }
    }
}

/// Replicas by their address, with what stands in the way. One can have several flaws.
pub(crate) type Flaws = Vec<(String, Flaw)>;

/// One problem for each flaw.
pub(crate) fn details(flaws: &[(String, Flaw)], group: u32) -> Vec<Problem> {
    flaws.iter().map(|(server, flaw)| flaw.of(server, group)).collect()
}

/// Why a master that is down has no successor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// `failover_after` is 0.
    Manual,
    NoReplica,
    NoneEligible(Flaws),
    /// These replicas may have a write that `write_acks` has confirmed, and the best one lacks.
    Confirmed(Flaws),
}

impl Obstacle {
    pub(crate) fn flaws(&self) -> &[(String, Flaw)] {
        match self {
            Self::Manual | Self::NoReplica => &[],
            Self::NoneEligible(flaws) | Self::Confirmed(flaws) => flaws,
        }
    }

    /// The argument `obstacle` of the problem `MasterDown`.
    pub(crate) fn reason(&self) -> Reason {
        match self {
            Self::Manual => reason!(FailoversOff {}),
            Self::NoReplica => reason!(NoReplica {}),
            Self::NoneEligible(_) => reason!(NoneEligible {}),
            Self::Confirmed(_) => reason!(ConfirmedElsewhere {}),
        }
    }
}
