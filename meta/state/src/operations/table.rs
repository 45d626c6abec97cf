//! The table of pairs: what a wanted change does beside a running operation.
//!
//! Every match here names every variant, so a new kind of either side does not compile until all
//! its pairs are decided. `make operations` puts the table into the reference.

#![deny(clippy::wildcard_enum_match_arm)]

use codis_proto::meta::v1::command::Change;

use super::{Kind, Phase};

/// A kind of change that operations can conflict with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wanted {
    /// Adds or removes a server or a group, or changes an address.
    Servers,
    /// Promotes a replica.
    Promotion,
    /// Replaces a master without its help.
    Failover,
    /// Makes a server a replica.
    Sync,
    /// Gives offline slots to a group.
    Assign,
    /// Takes slots offline.
    Offline,
    /// Moves slots.
    Move,
    /// Removes leftovers that were not known.
    Sweep,
    /// Changes the placement rules.
    Rules,
    /// Changes settings of the product or of its servers.
    Settings,
    /// Changes users, or adds a sentinel.
    Access,
    /// Sets a goal.
    Plan,
    /// Makes the product a standby.
    Switchover,
    /// Makes a backup of the data.
    Backup,
}

impl Wanted {
    /// Every kind, with the commands that ask for it.
    pub const ALL: &[(Self, &str)] = &[
        (Self::Servers, "`group add`, `del`, `remove` or `set-addr`"),
        (Self::Promotion, "`group promote`"),
        (Self::Failover, "a failover, or `group promote --force`"),
        (Self::Sync, "`group sync`"),
        (Self::Assign, "`slots assign`"),
        (Self::Offline, "`slots offline`"),
        (Self::Move, "`slots migrate` or `rebalance`"),
        (Self::Sweep, "the removal of old copies that the leader has found"),
        (Self::Rules, "`placement add`, `remove` or `cancel`"),
        (Self::Settings, "`config set`"),
        (Self::Access, "`user set` or `del`, or `sentinel add`"),
        (Self::Plan, "`create`, `scale` or `apply`"),
        (Self::Switchover, "`standby switchover` or `follow`"),
        (Self::Backup, "`backup create`, or the base of a schedule"),
    ];

    /// What a change asks for. `None` for the steps of operations, and for facts.
    #[must_use]
    #[expect(clippy::wildcard_enum_match_arm, reason = "most changes are steps or facts")]
    pub const fn of(change: &Change) -> Option<Self> {
        Some(match change {
            Change::GroupRemove(_)
            | Change::ServerAdd(_)
            | Change::ServerRemove(_)
            | Change::ServerSetAddress(_) => Self::Servers,
            Change::GroupPromoteBegin(_) => Self::Promotion,
            Change::GroupFailover(_) => Self::Failover,
            Change::GroupSyncBegin(_) => Self::Sync,
            Change::SlotsAssign(_) => Self::Assign,
            Change::SlotsOffline(_) => Self::Offline,
            Change::SlotActionCreate(_) => Self::Move,
            Change::SweepsUndone(_) => Self::Sweep,
            Change::PlacementEdit(_) => Self::Rules,
            Change::SettingsSet(_) | Change::ServerSettingsSet(_) => Self::Settings,
            Change::UsersChange(_) | Change::SentinelAdd(_) => Self::Access,
            Change::GoalSet(_) => Self::Plan,
            Change::BackupOrder(_) => Self::Backup,
            _ => return None,
        })
    }
}

/// What a change does beside an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Neither concerns the other.
    Runs,
    /// It is accepted, and begins when the operation allows it.
    Waits,
    /// It runs, and changes the operation's goal.
    Amends,
    /// It is refused in the operation's name.
    Refused,
}

/// What a change and an operation must share for a verdict. Otherwise the change runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Overlap {
    /// Nothing but the product.
    Product,
    /// A group.
    Group,
    /// A slot.
    Slot,
}

/// A cell of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rule {
    /// What the change does.
    pub verdict: Verdict,
    /// Where that applies.
    pub overlap: Overlap,
    /// The cluster version from which it applies.
    pub since: u32,
}

const RUNS: Rule = Rule { verdict: Verdict::Runs, overlap: Overlap::Product, since: 0 };
const WAITS: Rule = Rule { verdict: Verdict::Waits, ..RUNS };
const AMENDS: Rule = Rule { verdict: Verdict::Amends, ..RUNS };
const REFUSED: Rule = Rule { verdict: Verdict::Refused, ..RUNS };

impl Rule {
    const fn per(self, overlap: Overlap) -> Self {
        Self { overlap, ..self }
    }

    const fn only_if(self, applies: bool) -> Self {
        if applies { self } else { RUNS }
    }
}

/// The table.
#[must_use]
#[rustfmt::skip]
pub const fn rule(wanted: Wanted, running: Kind, phase: Phase) -> Rule {
    use Kind::*;
    use Overlap::{Group, Slot};
    let has_begun = !matches!(phase, Phase::Queued);
    let is_at_barrier = matches!(phase, Phase::AtBarrier);
    match wanted {
        Wanted::Servers => match running {
            Promotion | Failover => REFUSED.per(Group),
            Plan => RUNS,
            Sync | Move | Sweep | Rules | RulesSweep | Recovery | Switchover | Backup => RUNS,
        },
        Wanted::Promotion => match running {
            Promotion | Failover => REFUSED.per(Group),
            Sync => REFUSED.per(Group).only_if(has_begun),
            Move => REFUSED.per(Group).only_if(is_at_barrier),
            Rules => REFUSED.only_if(is_at_barrier),
            Plan => RUNS,
            Sweep | RulesSweep | Recovery | Switchover | Backup => RUNS,
        },
        // It never waits. What needs the former master goes back a phase.
        Wanted::Failover => match running {
            Promotion | Failover => REFUSED.per(Group),
            Sync => AMENDS.per(Group).only_if(has_begun),
            Move => AMENDS.per(Group).only_if(is_at_barrier),
            Rules => AMENDS.only_if(is_at_barrier),
            Plan => RUNS,
            Sweep | RulesSweep | Recovery | Switchover | Backup => RUNS,
        },
        // Each sync costs the master a full copy.
        Wanted::Sync => match running {
            Promotion | Failover => REFUSED.per(Group),
            Sync => WAITS.per(Group).only_if(has_begun),
            Move | Sweep | Rules | RulesSweep | Plan | Recovery | Switchover | Backup => RUNS,
        },
        // Keys that were placed by other rules would be mistaken for keys of these slots.
        Wanted::Assign => match running {
            Promotion | Failover => REFUSED.per(Group),
            Move => REFUSED.per(Slot),
            Rules => REFUSED.only_if(has_begun),
            RulesSweep | Switchover => REFUSED,
            Recovery => AMENDS.per(Slot),
            Plan => RUNS,
            Sync | Sweep | Backup => RUNS,
        },
        // Leftovers do not matter, or a group that is lost could never be removed.
        Wanted::Offline => match running {
            Move => REFUSED.per(Slot),
            Rules => REFUSED.only_if(has_begun),
            Switchover => REFUSED,
            Recovery => AMENDS.per(Slot),
            Plan => RUNS,
            Promotion | Failover | Sync | Sweep | RulesSweep | Backup => RUNS,
        },
        // Slots and rules both determine where a key is, so each waits for the other.
        Wanted::Move => match running {
            Promotion | Failover => WAITS.per(Group),
            Move => REFUSED.per(Slot),
            Rules | RulesSweep => WAITS,
            Recovery | Switchover => REFUSED,
            Plan => RUNS,
            Sync | Sweep | Backup => RUNS,
        },
        Wanted::Sweep => match running {
            Rules => REFUSED.only_if(has_begun),
            RulesSweep => REFUSED,
            Promotion | Failover | Sync | Move | Sweep | Plan | Recovery | Switchover | Backup => RUNS,
        },
        Wanted::Rules => match running {
            Promotion | Failover => WAITS.per(Group),
            Move => WAITS.only_if(has_begun),
            Sweep | RulesSweep => WAITS,
            Rules => if has_begun { REFUSED } else { AMENDS },
            Recovery | Switchover => REFUSED,
            Plan => RUNS,
            Sync | Backup => RUNS,
        },
        Wanted::Settings => match running {
            Plan => RUNS,
            Promotion | Failover | Sync | Move | Sweep | Rules | RulesSweep | Recovery | Switchover
            | Backup => RUNS,
        },
        Wanted::Access => match running {
            Switchover => REFUSED,
            Promotion | Failover | Sync | Move | Sweep | Rules | RulesSweep | Plan | Recovery
            | Backup => RUNS,
        },
        // It replaces the running plan, and cancels the moves that work against it.
        Wanted::Plan => match running {
            Plan => AMENDS,
            Move => AMENDS.only_if(!is_at_barrier),
            Rules | RulesSweep => WAITS,
            Recovery | Switchover => REFUSED,
            Promotion | Failover | Sync | Sweep | Backup => RUNS,
        },
        // A standby has no masters.
        Wanted::Switchover => match running {
            Promotion | Failover | Sync | Move | Rules | Plan | Recovery => REFUSED,
            Backup => RUNS,
            Sweep | RulesSweep | Switchover => RUNS,
        },
        Wanted::Backup => match running {
            Backup => REFUSED,
            Switchover => RUNS,
            Promotion | Failover | Sync | Move | Sweep | Rules | RulesSweep | Plan | Recovery => RUNS,
        },
    }
}
