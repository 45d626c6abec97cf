//! The replicated state of a product, and all rules for changing it.
//!
//! This code is pure: no network, no disk, no clock, no randomness. If a change needs any of those,
//! the leader writes the values into the command. So all members that apply the same log have the
//! same state, to the byte, and tests can run millions of commands.
//!
//! Start with `apply.rs`, which turns the bytes of a command into its outcome. [`changes`] lists
//! all changes; each has its rule in the file of its subject, such as `groups.rs`. [`invariants`]
//! lists what holds between changes. [`topology`] is the part of the state that proxies see.
//! [`operations`] lists what is running, and decides what may happen beside it. `retries.rs`
//! remembers requests for retries. Nothing here depends on Raft, connections or threads.
//!
//! **A committed log entry means the same for ever.** The rules of a released [cluster
//! version](version) never change. A new or different rule applies from a new version on, and
//! [`migration`] opens the data of earlier ones.

pub mod actions;
mod address;
mod amendments;
mod apply;
pub mod backups;
pub mod barrier;
pub mod changes;
pub mod delta;
pub mod eviction;
pub mod goal;
mod groups;
mod hours;
pub mod identity;
pub mod imports;
pub mod in_sync;
pub mod invariants;
pub mod limits;
pub mod losses;
pub mod maintenance;
mod members;
pub mod migration;
pub mod operations;
pub mod own_replicas;
pub mod pairing;
pub mod placement;
pub mod placement_rules;
mod product;
pub mod promotion;
mod proxies;
pub mod reasons;
pub mod recovery;
mod refusal;
pub mod requests_seen;
pub mod restore;
mod retries;
pub mod risks;
pub mod scripts;
mod sentinels;
pub mod server_settings;
pub mod settings;
pub mod slots;
mod snapshot;
pub mod spares;
pub mod sweeps;
mod sync;
mod text;
pub mod topology;
pub mod users;
pub mod version;

pub use address::{canonical_address, server_address};
pub use refusal::Refusal;
pub use snapshot::SnapshotError;
pub use text::{check_name, ranges};
pub use version::{VERSION, is_upgraded};

use codis_proto::meta::v1 as pb;
use retries::Retries;

/// The state of one product. See the module documentation.
#[derive(Debug, Clone)]
pub struct State {
    /// Everything that a snapshot contains, except for the remembered requests.
    data: pb::State,
    /// The part of `data` that proxies see. It is kept to detect changes by comparison.
    topology: pb::Topology,
    /// Requests whose retries return the first outcome instead of running again.
    retries: Retries,
    /// Under cluster version 1: the same log as a member of version 2 reads it. See
    /// [`migration`].
    as_v2: Option<Box<State>>,
    undone: std::collections::BTreeMap<u32, u32>,
    /// After this epoch, only users have changed. It is not stored, so members may differ.
    epoch_before_users: u64,
}

impl Default for State {
    fn default() -> Self {
        Self::new()
    }
}

impl State {
    /// The state before any command: no product yet, every slot offline. It is the same in all
    /// releases. The command that creates the product decides the cluster version.
    #[must_use]
    pub fn new() -> Self {
        let slots = vec![pb::Slot::default(); limits::SLOT_COUNT];
        Self::of(pb::State { version: version::V1, slots, ..pb::State::default() })
    }

    /// The state with this data, whose invariants hold.
    fn of(mut data: pb::State) -> Self {
        let retries = Retries::from_list(std::mem::take(&mut data.remembered));
        let topology = topology::of(&data);
        let (epoch_before_users, undone) = (data.epoch, Default::default());
        let mut state = Self { data, topology, retries, as_v2: None, undone, epoch_before_users };
        state.as_v2 = state.read_as_v2();
        state
    }

    /// The epoch: the number of changes so far that proxies must see.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.data.epoch
    }

    /// The present epoch if nothing but users has changed since `epoch`, and else `epoch`.
    #[must_use]
    pub fn epoch_past_users(&self, epoch: u64) -> u64 {
        let is_current = (self.epoch_before_users..=self.data.epoch).contains(&epoch);
        if is_current { self.data.epoch } else { epoch }
    }

    /// The state without the remembered requests.
    #[must_use]
    pub fn data(&self) -> &pb::State {
        &self.data
    }

    /// The topology that proxies must use now.
    #[must_use]
    pub fn topology(&self) -> &pb::Topology {
        &self.topology
    }
}
