//! The table of pairs: what a wanted change does beside a running operation.
//!
//! Every match here names every variant, so a new kind of either side does not compile until all
//! its pairs are decided. `make operations` puts the table into the reference.

#![deny(clippy::wildcard_enum_match_arm)]

use codis_proto::meta::v1::command::Change;

use super::{Kind, Phase};
use crate::version::V6;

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
    /// Moves all slots of a group away.
    Drain,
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
    /// Writes the keys of other servers, or of a file.
    Import,
    /// Writes the keys of a backup.
    Restore,
    /// Lets a machine stop.
    Maintenance,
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
        (Self::Drain, "`group drain`"),
        (Self::Sweep, "the removal of old copies that the leader has found"),
        (Self::Rules, "`placement add`, `remove` or `cancel`"),
        (Self::Settings, "`config set`"),
        (Self::Access, "`user set` or `remove`, or `sentinel add`"),
        (Self::Plan, "`create`, `scale` or `apply`"),
        (Self::Switchover, "`standby switchover` or `follow`"),
        (Self::Backup, "`backup create`, or the base of a schedule"),
        (Self::Import, "`import`"),
        (Self::Restore, "`backup restore`"),
        (Self::Maintenance, "`maintenance begin`"),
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
            Change::SlotActionCreate(create) if create.drained != 0 => Self::Drain,
            Change::SlotActionCreate(_) => Self::Move,
            Change::SweepsUndone(_) | Change::CopiesFound(_) => Self::Sweep,
            Change::PlacementEdit(_) => Self::Rules,
            Change::SettingsSet(_) | Change::ServerSettingsSet(_) => Self::Settings,
            Change::UsersChange(_) | Change::SentinelAdd(_) => Self::Access,
            Change::GoalSet(_) => Self::Plan,
            Change::BackupOrder(_) => Self::Backup,
            Change::MaintenanceBegin(_) => Self::Maintenance,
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
    /// A server.
    Server,
    /// A key, as far as their databases and filters show.
    Key,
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

    const fn since(self, since: u32) -> Self {
        Self { since, ..self }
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
    use Overlap::{Group, Key, Server, Slot};
    let has_begun = !matches!(phase, Phase::Queued);
    let is_at_barrier = matches!(phase, Phase::AtBarrier);
    let is_interrupted = matches!(phase, Phase::Interrupted);
    match wanted {
        Wanted::Servers => match running {
            Promotion | Failover => REFUSED.per(Group),
            Plan => AMENDS.since(V6),
            Sync | Move | Sweep | Rules | RulesSweep | Recovery | Switchover => RUNS,
            Backup | Import | Restore | Maintenance => RUNS,
        },
        Wanted::Promotion => match running {
            Maintenance => REFUSED.per(Server),
            Promotion | Failover => REFUSED.per(Group),
            Sync => REFUSED.per(Group).only_if(has_begun),
            Move => REFUSED.per(Group).only_if(is_at_barrier),
            Rules => REFUSED.only_if(is_at_barrier),
            Plan => AMENDS.since(V6),
            Sweep | RulesSweep | Recovery | Switchover | Backup | Import | Restore => RUNS,
        },
        // It never waits. What needs the former master goes back a phase.
        Wanted::Failover => match running {
            Promotion | Failover => REFUSED.per(Group),
            Sync => AMENDS.per(Group).only_if(has_begun),
            Move => AMENDS.per(Group).only_if(is_at_barrier),
            Rules => AMENDS.only_if(is_at_barrier),
            Plan => AMENDS.since(V6),
            Sweep | RulesSweep | Recovery | Switchover | Backup | Import | Restore => RUNS,
            Maintenance => RUNS,
        },
        // Each sync costs the master a full copy.
        Wanted::Sync => match running {
            Promotion | Failover => REFUSED.per(Group),
            Sync => WAITS.per(Group).only_if(has_begun),
            Move | Sweep | Rules | RulesSweep | Plan | Recovery | Switchover => RUNS,
            Backup | Import | Restore | Maintenance => RUNS,
        },
        // Keys that were placed by other rules would be mistaken for keys of these slots.
        Wanted::Assign => match running {
            Promotion | Failover => REFUSED.per(Group),
            Move => REFUSED.per(Slot),
            Rules => REFUSED.only_if(has_begun),
            RulesSweep | Switchover => REFUSED,
            Recovery => AMENDS.per(Slot),
            Plan => AMENDS.since(V6),
            Sync | Sweep | Backup | Import | Restore | Maintenance => RUNS,
        },
        // Leftovers do not matter, or a group that is lost could never be removed.
        Wanted::Offline => match running {
            Move => REFUSED.per(Slot),
            Rules => REFUSED.only_if(has_begun),
            Switchover => REFUSED,
            Recovery => AMENDS.per(Slot),
            Plan => AMENDS.since(V6),
            Promotion | Failover | Sync | Sweep | RulesSweep | Backup | Import | Restore => RUNS,
            Maintenance => RUNS,
        },
        // Slots and rules both determine where a key is, so each waits for the other.
        Wanted::Move => match running {
            Promotion | Failover => WAITS.per(Group),
            Move => REFUSED.per(Slot),
            Rules | RulesSweep => WAITS,
            Recovery | Switchover => REFUSED,
            Plan => AMENDS.since(V6),
            Sync | Sweep | Backup | Import | Restore | Maintenance => RUNS,
        },
        // Slots that were moving to the group go elsewhere.
        Wanted::Drain => match running {
            Promotion | Failover => WAITS.per(Group),
            Move => AMENDS.per(Group).since(V6),
            Rules | RulesSweep => WAITS,
            Recovery | Switchover => REFUSED,
            Plan => AMENDS.since(V6),
            Sync | Sweep | Backup | Import | Restore | Maintenance => RUNS,
        },
        Wanted::Sweep => match running {
            Rules => REFUSED.only_if(has_begun),
            RulesSweep => REFUSED,
            Promotion | Failover | Sync | Move | Sweep | Plan | Recovery | Switchover => RUNS,
            Backup | Import | Restore | Maintenance => RUNS,
        },
        Wanted::Rules => match running {
            Promotion | Failover => WAITS.per(Group),
            Move => WAITS.only_if(has_begun),
            Sweep | RulesSweep => WAITS,
            Rules => if has_begun { REFUSED } else { AMENDS },
            Recovery | Switchover => REFUSED,
            Plan => AMENDS.since(V6),
            Sync | Backup | Import | Restore | Maintenance => RUNS,
        },
        Wanted::Settings => match running {
            Plan => AMENDS.since(V6),
            Promotion | Failover | Sync | Move | Sweep | Rules | RulesSweep | Recovery => RUNS,
            Switchover | Backup | Import | Restore | Maintenance => RUNS,
        },
        Wanted::Access => match running {
            Switchover => REFUSED,
            Promotion | Failover | Sync | Move | Sweep | Rules | RulesSweep | Plan => RUNS,
            Recovery | Backup | Import | Restore | Maintenance => RUNS,
        },
        // It replaces the running plan, and cancels the moves that work against it.
        Wanted::Plan => match running {
            Maintenance => REFUSED,
            Plan => AMENDS,
            Move => AMENDS.only_if(!is_at_barrier),
            Rules | RulesSweep => WAITS,
            Recovery | Switchover => REFUSED,
            Promotion | Failover | Sync | Sweep | Backup | Import | Restore => RUNS,
        },
        // A standby has no masters.
        Wanted::Switchover => match running {
            Maintenance => REFUSED,
            Promotion | Failover | Sync | Move | Rules | Plan | Recovery | Restore => REFUSED,
            Backup => REFUSED.since(V6),
            Import => REFUSED.only_if(!is_interrupted),
            Sweep | RulesSweep | Switchover => RUNS,
        },
        // Half a restore must not become the newest backup. A live import may last for days.
        Wanted::Backup => match running {
            Backup => REFUSED,
            Switchover => REFUSED.since(V6),
            Restore => if is_interrupted { REFUSED } else { WAITS },
            Promotion | Failover | Sync | Move | Sweep | Rules | RulesSweep | Plan => RUNS,
            Recovery | Import | Maintenance => RUNS,
        },
        // Imports notice each other's keys, and have `--on-conflict` for them.
        Wanted::Import => match running {
            Import => AMENDS.per(Key).only_if(is_interrupted),
            Restore => REFUSED.per(Key),
            Switchover => REFUSED,
            Promotion | Failover | Sync | Move | Sweep | Rules | RulesSweep | Plan => RUNS,
            Recovery | Backup | Maintenance => RUNS,
        },
        // A backup that was ordered first is meant to have the data from before it.
        Wanted::Restore => match running {
            Import | Restore => if is_interrupted { AMENDS } else { REFUSED }.per(Key),
            Backup => WAITS.only_if(has_begun),
            Switchover => REFUSED,
            Promotion | Failover | Sync | Move | Sweep | Rules | RulesSweep | Plan => RUNS,
            Recovery | Maintenance => RUNS,
        },
        // A plan and a switchover choose masters by their own rules.
        Wanted::Maintenance => match running {
            Plan | Switchover => REFUSED,
            Promotion | Failover | Sync | Move | Sweep | Rules | RulesSweep | Recovery => RUNS,
            Backup | Import | Restore | Maintenance => RUNS,
        },
    }
}
