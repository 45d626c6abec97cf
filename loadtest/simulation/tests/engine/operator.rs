//! Creates topologies, and changes them.

use crate::plan::Plan;
use codis_dataplane::slots::{SLOT_COUNT, slot};
use codis_dataplane::topology::{Group, GroupIndex, Slot, SlotState, Topology, WriteAcks};
use codis_dataplane::users::{CentralUsers, DEFAULT};
use codis_proto::meta::v1 as pb;
use std::sync::Arc;

/// The rule for the password `sesame`.
const PASSWORD: &str = "#d0c04f4b1951e4aeaaec8223ed2039e542f3aae805a6fa7f6d794e5afff5d272";

/// The operator's view of the cluster. Each topology is made from it.
pub(crate) struct Operator {
    epoch: u64,
    /// By dataset: the addresses, starting with the master's.
    datasets: Vec<Vec<String>>,
    /// By slot: its dataset and its state.
    slots: Vec<(usize, Doing)>,
    /// The slots that clients use.
    used: Vec<usize>,
    write_acks: WriteAcks,
    users: CentralUsers,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Doing {
    Stable,
    Locked,
    Preparing,
    Migrating,
    Offline,
}

/// The default user with the plan's limit, or no users.
fn users(plan: &Plan) -> CentralUsers {
    let rules = ["on", if plan.password { PASSWORD } else { "nopass" }, "~*", "&*", "+@all"];
    let edit = pb::UserEdit {
        rules: rules.map(String::from).into(),
        requests_per_second: Some(plan.request_limit),
        bytes_per_second: Some(plan.request_limit * 2_000 * (plan.seed % 2)),
        ..Default::default()
    };
    let user = codis_state::users::edited(pb::User::default(), &edit, &|_, _| Ok(())).ok();
    let users = user.filter(|it| it.limits.is_some()).map(|it| (DEFAULT.to_owned(), it));
    CentralUsers::of(&pb::Topology { users: users.into_iter().collect(), ..Default::default() })
}

impl Operator {
    pub(crate) fn new(datasets: Vec<Vec<String>>, names: &[String], plan: &Plan) -> Self {
        let count = datasets.len();
        Self {
            epoch: 0,
            datasets,
            slots: (0..SLOT_COUNT).map(|slot| (slot % count, Doing::Stable)).collect(),
            used: names.iter().map(|name| usize::from(slot(name.as_bytes()))).collect(),
            write_acks: plan.write_acks,
            users: users(plan),
        }
    }

    /// The current topology, with a new epoch.
    pub(crate) fn publish(&mut self) -> Arc<Topology> {
        self.epoch += 1;
        let mut index = vec![None; self.datasets.len()];
        let mut groups = Vec::new();
        for &(dataset, _) in &self.slots {
            if index[dataset].is_none() {
                index[dataset] = Some(GroupIndex(groups.len() as u16));
                let addresses: Vec<Arc<str>> = self.datasets[dataset]
                    .iter()
                    .map(|address| Arc::from(address.as_str()))
                    .collect();
                let replicas =
                    if addresses.len() > 1 { vec![addresses[1..].to_vec()] } else { Vec::new() };
                groups.push(Group {
                    id: dataset as u32 + 1,
                    master: Arc::clone(&addresses[0]),
                    has_replicas: !replicas.is_empty(),
                    guarded: false,
                    write_acks: self.write_acks,
                    own_replicas: None,
                    tenure: Default::default(),
                    replicas,
                });
            }
        }
        let slots = self.slots.iter().map(|&(dataset, doing)| {
            let group = index[dataset].expect("every dataset in use has a group");
            let state = match doing {
                Doing::Stable | Doing::Locked => SlotState::Stable(group),
                Doing::Preparing => SlotState::Preparing { from: group, to: group },
                Doing::Migrating => SlotState::Migrating { from: group, to: group },
                Doing::Offline => SlotState::Offline,
            };
            Slot { state, locked: doing == Doing::Locked }
        });
        Arc::new(Topology {
            epoch: self.epoch,
            slots: slots.collect(),
            groups,
            placement: Arc::default(),
            has_plain_fences: false,
            users: self.users.clone(),
            rules: Default::default(),
        })
    }

    /// A topology with all slots offline.
    pub(crate) fn nothing(&mut self) -> Arc<Topology> {
        self.epoch += 1;
        Arc::new(Topology { epoch: self.epoch, users: self.users.clone(), ..Topology::offline() })
    }

    /// Makes all slots available again.
    pub(crate) fn heal(&mut self) {
        self.slots.iter_mut().for_each(|(_, doing)| *doing = Doing::Stable);
    }

    /// Locks or unlocks all slots of a dataset.
    pub(crate) fn lock(&mut self, dataset: usize, is_locked: bool) {
        for (_, doing) in self.slots.iter_mut().filter(|slot| slot.0 == dataset) {
            *doing = if is_locked { Doing::Locked } else { Doing::Stable };
        }
    }

    /// Replaces the master of a dataset by its first replica.
    pub(crate) fn promote(&mut self, dataset: usize) {
        self.datasets[dataset].swap(0, 1);
        self.lock(dataset, false);
    }

    /// Makes a random change.
    pub(crate) fn change(&mut self, rng: &mut fastrand::Rng) {
        let used = self.used[rng.usize(..self.used.len())];
        let dataset = rng.usize(..self.datasets.len());
        match rng.u8(..9) {
            0 | 1 => self.slots[used].1 = Doing::Locked,
            2 => self.slots[used].1 = Doing::Preparing,
            3 => self.slots[used].1 = Doing::Offline,
            4 => self.slots[used].1 = Doing::Migrating,
            5 => self.slots[used] = (dataset, Doing::Stable),
            6 => {
                // A replica becomes the master.
                let addresses = &mut self.datasets[dataset];
                let other = rng.usize(..addresses.len());
                addresses.swap(0, other);
            }
            7 => {
                // A dataset loses all its slots, so its servers leave the topology.
                let to = rng.usize(..self.datasets.len());
                self.slots.iter_mut().filter(|slot| slot.0 == dataset).for_each(|slot| slot.0 = to);
            }
            _ => self.heal(),
        }
    }
}
