//! What is running, and what may happen beside it.
//!
//! [`running`] derives one list of [`Operation`]s from the state. [`table`] says what a wanted
//! change does beside each of them. The rules of the state ask that table through [`admit`] and
//! [`start`], and the leader through [`awaited`]. Nothing else decides whether operations conflict.

mod list;
pub mod table;

use codis_problems::{Phrase, english, phrase};
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;

use crate::refusal::Refusal;
use crate::{imports, text};
pub use list::running;
pub use table::Wanted;
use table::{Overlap, Verdict};

/// A kind of work that lasts longer than one change of the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A planned change of a group's master.
    Promotion,
    /// A change of master without the previous one.
    Failover,
    /// A server becomes a replica.
    Sync,
    /// Slots move from one group to another.
    Move,
    /// The leftovers of moves are removed from a group.
    Sweep,
    /// Keys move for other placement rules.
    Rules,
    /// The leftovers of other placement rules are removed.
    RulesSweep,
    /// The leader works towards the goal of `create`, `scale` or `apply`.
    Plan,
    /// The owners of slots are in doubt since `meta restore`.
    Recovery,
    /// The primary stops its writes, to become the standby.
    Switchover,
    /// A single backup of the data.
    Backup,
    /// `import` writes keys.
    Import,
    /// `backup restore` writes keys.
    Restore,
    /// A machine may be stopped.
    Maintenance,
}

/// How far an operation has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// It has not touched any server yet.
    Queued,
    /// It works while clients are served.
    Running,
    /// Proxies hold requests back for it.
    AtBarrier,
    /// It has taken effect for clients.
    Finishing,
    /// Its command has failed, or is silent.
    Interrupted,
}

impl Kind {
    /// Every kind with its name for programs, and the phases that it can have.
    pub const ALL: &[(Self, &str, &[Phase])] = {
        use Phase::{AtBarrier, Finishing, Interrupted, Queued, Running};
        &[
            (Self::Promotion, "promotion", &[AtBarrier, Finishing]),
            (Self::Failover, "failover", &[AtBarrier, Finishing]),
            (Self::Sync, "sync", &[Queued, Running]),
            (Self::Move, "move", &[Queued, Running, AtBarrier]),
            (Self::Sweep, "sweep", &[Running]),
            (Self::Rules, "rules", &[Queued, Running, AtBarrier]),
            (Self::RulesSweep, "rules-sweep", &[Running]),
            (Self::Plan, "plan", &[Running]),
            (Self::Recovery, "recovery", &[Running]),
            (Self::Switchover, "switchover", &[AtBarrier]),
            (Self::Backup, "backup", &[Queued, Running]),
            (Self::Import, "import", &[Running, Interrupted]),
            (Self::Restore, "restore", &[Running, Interrupted]),
            (Self::Maintenance, "maintenance", &[Running]),
        ]
    };

    /// Its name for programs.
    #[must_use]
    pub const fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }
}

impl Phase {
    /// Its name for programs.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Queued => "queued",
            Self::Running => "running",
            Self::AtBarrier => "at-barrier",
            Self::Finishing => "finishing",
            Self::Interrupted => "interrupted",
        }
    }
}

/// What an operation or a change concerns.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Scope {
    /// For a move: its source, and then its target.
    pub groups: Vec<u32>,
    /// In ascending order.
    pub slots: Vec<u32>,
    /// The servers of a maintenance, or the target of a promotion.
    pub servers: Vec<String>,
    /// The record of an import or a restore, which says what keys it writes.
    pub import: Option<pb::Import>,
}

impl Scope {
    /// These groups.
    pub fn of_groups(groups: impl IntoIterator<Item = u32>) -> Self {
        Self { groups: Vec::from_iter(groups), ..Self::default() }
    }

    /// The same with these slots, which must ascend.
    #[must_use]
    pub fn with_slots(self, slots: impl IntoIterator<Item = usize>) -> Self {
        Self { slots: slots.into_iter().map(|slot| slot as u32).collect(), ..self }
    }

    fn overlaps(&self, other: &Self, overlap: Overlap) -> bool {
        match overlap {
            Overlap::Product => true,
            Overlap::Group => self.groups.iter().any(|group| other.groups.contains(group)),
            Overlap::Slot => self.slots.iter().any(|slot| other.slots.binary_search(slot).is_ok()),
            Overlap::Server => self.servers.iter().any(|server| other.servers.contains(server)),
            Overlap::Key => {
                let both = self.import.as_ref().zip(other.import.as_ref());
                both.is_some_and(|(one, other)| imports::may_share_keys(one, other))
            }
        }
    }
}

/// Work that has been accepted, and has not ended.
#[derive(Debug, Clone, PartialEq)]
pub struct Operation {
    /// What it does.
    pub kind: Kind,
    /// How far it has come.
    pub phase: Phase,
    /// What it concerns.
    pub scope: Scope,
    /// The server of a promotion or a sync, the store of a backup, the source of an import, or a
    /// machine.
    pub subject: String,
}

impl Operation {
    /// Names it for people: "the sync of 10.0.0.2:6379 in group 1".
    #[must_use]
    pub fn name(&self) -> Phrase {
        let (Scope { groups, slots, .. }, subject) = (&self.scope, &self.subject);
        let [group, target] = [0, 1].map(|at| groups.get(at).copied().unwrap_or(0));
        let some = |numbers: &[u32]| text::some_of(text::ranges(numbers.to_vec()).split(','));
        match self.kind {
            Kind::Promotion => phrase!(OperationPromotion { server: subject, group }),
            Kind::Failover => phrase!(OperationFailover { server: subject, group }),
            Kind::Sync => phrase!(OperationSync { server: subject, group }),
            Kind::Move => phrase!(OperationMove { slots: some(slots), group, target }),
            Kind::Sweep => phrase!(OperationSweep { group }),
            Kind::Rules => phrase!(OperationRules {}),
            Kind::RulesSweep => phrase!(OperationRulesSweep { groups: some(groups) }),
            Kind::Plan => phrase!(OperationPlan {}),
            Kind::Recovery => phrase!(OperationRecovery { count: slots.len() }),
            Kind::Switchover => phrase!(OperationSwitchover {}),
            Kind::Backup => phrase!(OperationBackup { url: subject }),
            Kind::Import => phrase!(OperationImport { source: subject }),
            Kind::Restore => phrase!(OperationRestore { source: subject }),
            Kind::Maintenance => phrase!(OperationMaintenance { machine: subject }),
        }
    }

    /// The id of an import or a restore; 0 for the others.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.scope.import.as_ref().map_or(0, |import| import.id)
    }

    /// The operations that hold it up. Once it has begun, only a change of master does.
    pub fn awaited<'a>(
        &'a self,
        (data, running): (&pb::State, &'a [Self]),
    ) -> impl Iterator<Item = &'a Self> + use<'a> {
        let wanted = match self.kind {
            Kind::Sync => Some(Wanted::Sync),
            Kind::Move => Some(Wanted::Move),
            Kind::Rules => Some(Wanted::Rules),
            Kind::Backup => Some(Wanted::Backup),
            _ => None,
        };
        let version = data.version;
        running.iter().filter(move |other| {
            let has = |verdict| {
                wanted.is_some_and(|wanted| other.decides(version, (wanted, &self.scope), verdict))
            };
            // What it has waited for may have been interrupted since.
            (has(Verdict::Waits) || other.phase == Phase::Interrupted && has(Verdict::Refused))
                && (self.phase == Phase::Queued
                    || matches!(other.kind, Kind::Promotion | Kind::Failover))
        })
    }

    /// Whether the table has this verdict for a change beside it.
    pub(crate) fn decides(
        &self,
        version: u32,
        (wanted, scope): (Wanted, &Scope),
        verdict: Verdict,
    ) -> bool {
        let rule = table::rule(wanted, self.kind, self.phase);
        rule.verdict == verdict
            && version >= rule.since
            && scope.overlaps(&self.scope, rule.overlap)
    }

    /// Refuses a change in its name. The codes are those of the released cluster versions.
    fn refusal(&self, wanted: Wanted) -> Refusal {
        let (code, advice) = match self.kind {
            Kind::Promotion | Kind::Failover => (Code::PromotionUnderWay, "wait for it to finish"),
            Kind::Sync => (Code::SyncUnderWay, "wait for it to finish"),
            Kind::Move | Kind::Sweep if self.phase == Phase::AtBarrier => {
                (Code::SlotBusy, "try again in a moment")
            }
            Kind::Move => (Code::SlotBusy, "wait for it to finish, or cancel it"),
            Kind::Sweep => (Code::SlotBusy, "wait for it to finish"),
            Kind::Rules => (
                Code::PlacementBusy,
                "wait for the end (`codis-admin placement list`), or cancel it",
            ),
            Kind::RulesSweep => (
                if wanted == Wanted::Rules { Code::SlotBusy } else { Code::PlacementBusy },
                "wait for it to finish. If a group is lost for good, take its slots offline and \
                 remove its servers",
            ),
            Kind::Plan => {
                (Code::PlanUnderWay, "wait for the end, or run `codis-admin scale --cancel`")
            }
            Kind::Recovery => (Code::SlotBusy, "see `codis-admin status`"),
            Kind::Switchover => (Code::Standby, "try again when it is over"),
            Kind::Backup if wanted == Wanted::Backup => (Code::LimitReached, "wait for its end"),
            Kind::Backup => (Code::BackupUnderWay, "wait for its end"),
            Kind::Maintenance => {
                (Code::MaintenanceUnderWay, "run `codis-admin maintenance end` first")
            }
            Kind::Import | Kind::Restore => (
                Code::ImportUnderWay,
                "wait for its end, or stop it. One that was killed is listed as running for some seconds",
            ),
        };
        let name = english(&self.name());
        let message = match self.phase {
            Phase::Interrupted => format!(
                "{name} was interrupted: repeat it, or run `codis-admin operation acknowledge --id \
                 {}`{}",
                self.id(),
                // The command of a switchover runs at the other site.
                if wanted == Wanted::Switchover { " at the site where it ran" } else { "" }
            ),
            _ => format!("{name} is under way: {advice}"),
        };
        match wanted {
            Wanted::Switchover => Refusal::new(
                Code::StandbyPhase,
                format!("this product cannot become a standby, because {message}"),
            ),
            _ => Refusal::new(code, message),
        }
    }
}

/// The operations that a change has to wait for.
pub fn awaited<'a>(
    (data, running): (&pb::State, &'a [Operation]),
    wanted: Wanted,
    scope: &'a Scope,
) -> impl Iterator<Item = &'a Operation> + use<'a> {
    let version = data.version;
    running.iter().filter(move |it| it.decides(version, (wanted, scope), Verdict::Waits))
}

/// Refuses a change that a running operation does not allow.
///
/// # Errors
/// The refusal names that operation.
pub fn admit(data: &pb::State, wanted: Wanted, scope: &Scope) -> Result<(), Refusal> {
    refuse(data, (wanted, scope), Verdict::Refused, |_| true)
}

/// The same beside one kind of operation, for a rule that asks before it knows the scope.
pub(crate) fn admit_beside(data: &pb::State, wanted: Wanted, kind: Kind) -> Result<(), Refusal> {
    refuse(data, (wanted, &Scope::default()), Verdict::Refused, |it| it.kind == kind)
}

/// Why a change cannot begin now beside one kind of operation, whether it waits or is refused.
#[must_use]
pub fn obstacle(data: &pb::State, wanted: Wanted, kind: Kind) -> Option<Refusal> {
    let refused =
        |verdict| refuse(data, (wanted, &Scope::default()), verdict, |it| it.kind == kind);
    refused(Verdict::Refused).and_then(|()| refused(Verdict::Waits)).err()
}

/// Refuses a step of an accepted change while an operation that it waits for is at work. The order
/// among queued operations is the leader's business.
pub(crate) fn start(data: &pb::State, wanted: Wanted, scope: &Scope) -> Result<(), Refusal> {
    let is_at_work = |it: &Operation| matches!(it.phase, Phase::Running | Phase::AtBarrier);
    refuse(data, (wanted, scope), Verdict::Waits, is_at_work)
}

fn refuse(
    data: &pb::State,
    change: (Wanted, &Scope),
    verdict: Verdict,
    counts: impl Fn(&Operation) -> bool,
) -> Result<(), Refusal> {
    let mut all = running(data).into_iter();
    let obstacle = all.find(|it| counts(it) && it.decides(data.version, change, verdict));
    obstacle.map_or(Ok(()), |it| Err(it.refusal(change.0)))
}
