//! Deliberate defects of the [model](super::model), which prove that the simulation detects them.

use std::borrow::Cow;

use codis_proto::meta::v1 as pb;

use super::model::World;

/// The defect of a simulation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Broken {
    Nothing,
    /// Fences and kills affect only proxies that the group knows.
    Copies,
    /// A restarted master accepts its replicas at once.
    ReplicaUser,
    /// A leader sees no difference between the data of a master and that of its replicas.
    Comparison,
    /// A leader compares data only to the second.
    Ticks,
    /// A leader believes that replicas which do not answer have no data.
    Silence,
    /// A leader forgets that a server was replaced as master.
    Successors,
    /// Servers obey leaders that have been replaced.
    Orders,
    /// Replicas continue to confirm writes to the old master while one of them is chosen.
    CutOff,
    /// Only what the leader sees counts, not what proxies see.
    Reports,
    /// Proxies stop waiting for a replica by themselves.
    Leave,
    /// A replica is a member as soon as it joins.
    Join,
    /// A replica outside the in-sync set takes over.
    Election,
}

impl World {
    /// The state as leaders see it.
    pub(super) fn seen_state(&self) -> Cow<'_, pb::State> {
        if !matches!(self.broken, Broken::Successors | Broken::Join | Broken::Election) {
            return Cow::Borrowed(self.state.data());
        }
        let mut state = self.state.data().clone();
        let pb::Group { servers, in_sync, .. } = state.groups.get_mut(&1).expect("it is there");
        let replicas = &mut in_sync.get_or_insert_default().replicas;
        let is_master_down = self.servers[&servers[0].address].down_since.is_some();
        for server in &mut servers[1..] {
            let counts = match self.broken {
                Broken::Join => replicas.contains_key(&server.address),
                Broken::Election => server.in_step,
                _ => {
                    server.deposed.iter_mut().for_each(|it| (it.epoch, it.tick) = (0, 0));
                    false
                }
            };
            if counts && is_master_down {
                let replica = replicas.entry(server.address.clone()).or_default();
                replica.set_membership(codis_state::in_sync::Membership::Member);
            }
        }
        Cow::Owned(state)
    }
}
