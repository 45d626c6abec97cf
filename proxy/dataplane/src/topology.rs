//! The topology: which group serves which slot, at one epoch.
//!
//! A topology is immutable and numbered. The metadata group or a `--fillslots` file provides a new
//! one, and every shard gets the same [`Topology`] by message. A shard never sees half of a change.

mod from_group;

pub use codis_proto::meta::v1::Access;
pub use from_group::{NotATopology, from_group};

use codis_proto::meta::v1::OwnReplicas;
use codis_state::placement::Placement;

use crate::slots::SLOT_COUNT;
use crate::users::CentralUsers;
use std::sync::Arc;

/// Where a server listens: `host:port`, an IPv6 `[addr]:port`, or the path of a unix socket
/// (starting with `/`).
pub type Address = Arc<str>;

/// What a write needs to be acknowledged: see `write_acks`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WriteAcks {
    /// How many replicas must have the write; 0 for none.
    pub replicas: u8,
    /// How long the replicas may take, in microseconds.
    pub timeout_us: u64,
}

/// What follows from the product's settings for all proxies. The default applies without a metadata
/// group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Rules {
    /// Nothing replaces a dead master by itself.
    pub manual_failover: bool,
    /// A proxy that stops names another one in MOVING.
    pub maint_notifications: bool,
    /// Whether clients may write.
    pub access: Access,
}

/// The host of a standby's master in ROLE and INFO. A proxy does not know where clients reach the
/// other site, but client libraries need a host name. No resolver knows this one (RFC 6761).
pub const UNKNOWN_MASTER: &str = "primary.invalid";

impl Rules {
    /// Whether the servers that the topology names as masters may be replicas.
    #[must_use]
    pub fn has_replicas_as_masters(&self) -> bool {
        matches!(self.access, Access::Standby | Access::Switching)
    }

    /// Whether clients are told to look for the master at the other site.
    #[must_use]
    pub fn appears_as_replica(&self) -> bool {
        self.access != Access::ReadWrite
    }
}

/// One run of a server. All proxies use the same value for it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Process(pub u32);

impl Process {
    /// The process with this run id; `None` if that is empty.
    #[must_use]
    pub fn of(run_id: &str) -> Option<Self> {
        (!run_id.is_empty()).then(|| Self(crc32fast::hash(run_id.as_bytes())))
    }
}

/// What a metadata group knows about the master of a group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tenure {
    /// Its process, as the leader has last seen it.
    pub process: Option<Process>,
    /// Any other process must be admitted first.
    pub checks_run: bool,
    /// It changes with each change of master that may have lost a write.
    pub failover_epoch: Option<u64>,
    /// The master is down, and no replica can take over.
    pub is_stranded: bool,
    /// A replica is taking over, without the master's help.
    pub is_failing_over: bool,
    /// A replica is taking over, with or without the master's help.
    pub is_promoting: bool,
}

/// One master and its replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// The operator's number for the group, 1..=9999; 0 if a slots file gives none.
    pub id: u32,
    /// The server that takes writes.
    pub master: Address,
    /// Replicas that may serve reads, in sets of decreasing preference (same data center first).
    pub replicas: Vec<Vec<Address>>,
    /// Whether it has servers besides its master, even if none of them may serve reads.
    pub has_replicas: bool,
    /// Whether the master's run must be checked: a connection to it may be used only if the server
    /// is still in the run that is recorded beside its fence.
    pub guarded: bool,
    /// What a write needs to be acknowledged.
    pub write_acks: WriteAcks,
    /// The names of the replicas that count for that; `None` for all. See
    /// [`codis_state::own_replicas`].
    pub own_replicas: Option<Arc<OwnReplicas>>,
    /// What is known about its master.
    pub tenure: Tenure,
}

impl Group {
    /// A number that tells it from other groups, even if a slots file gives them none.
    pub(crate) fn identity(&self) -> u32 {
        match self.id {
            0 => crc32fast::hash(self.master.as_bytes()) | 1 << 31,
            id => id,
        }
    }
}

/// An index into [`Topology::groups`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupIndex(pub u16);

/// The state of a slot. `docs/internals/slot-moves.md` describes how a slot goes through the
/// states.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SlotState {
    /// No group serves the slot: requests for its keys get an error.
    Offline,
    /// One group serves the slot.
    Stable(GroupIndex),
    /// The slot is about to move: requests wait, and nothing is sent to either group. If placement
    /// rules are about to change, `from` and `to` are the same group.
    Preparing {
        /// The group that has the slot's keys.
        from: GroupIndex,
        /// The group that will have them.
        to: GroupIndex,
    },
    /// The slot's keys are in two groups because a Codis dashboard is moving them. This proxy
    /// cannot serve it.
    Migrating {
        /// The group that still has some of the slot's keys.
        from: GroupIndex,
        /// The group that has the other keys.
        to: GroupIndex,
    },
}

impl SlotState {
    /// The group that has the slot's keys.
    pub fn group(self) -> Option<GroupIndex> {
        match self {
            Self::Offline => None,
            Self::Stable(group) | Self::Preparing { from: group, .. } => Some(group),
            // It has most of them.
            Self::Migrating { to, .. } => Some(to),
        }
    }
}

/// One slot of a topology.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Slot {
    /// The state of the slot.
    pub state: SlotState,
    /// Requests for the slot wait until a new topology unlocks it.
    pub locked: bool,
}

/// Which group serves which slot, at one epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topology {
    /// Increases by one with every change; 0 is the empty topology that a proxy starts with.
    pub epoch: u64,
    /// Every group that a slot refers to.
    pub groups: Vec<Group>,
    /// One entry per slot, `SLOT_COUNT` in total.
    pub slots: Vec<Slot>,
    /// The placement rules: they keep related keys without a hash tag together.
    pub placement: Arc<Placement>,
    /// Release 0.1 has persisted it, and the fences on the servers may still have no seal.
    pub has_plain_fences: bool,
    /// The product's rules for proxies.
    pub rules: Rules,
    /// The product's users.
    pub users: CentralUsers,
}

impl Topology {
    /// The topology in which every slot is offline.
    #[must_use]
    pub fn offline() -> Self {
        let slot = Slot { state: SlotState::Offline, locked: false };
        Self {
            epoch: 0,
            groups: Vec::new(),
            slots: vec![slot; SLOT_COUNT],
            placement: Arc::default(),
            has_plain_fences: false,
            rules: Rules::default(),
            users: CentralUsers::unknown(),
        }
    }

    /// Whether requests for some slots wait for a newer topology.
    #[must_use]
    pub fn holds_requests(&self) -> bool {
        self.slots.iter().any(|it| it.locked || matches!(it.state, SlotState::Preparing { .. }))
    }

    /// The group at `index`.
    #[must_use]
    pub fn group(&self, index: GroupIndex) -> &Group {
        &self.groups[usize::from(index.0)]
    }
}
