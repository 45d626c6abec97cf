//! The operator, who migrates slots back and forth and cancels migrations.

use crate::plan::{Key, Trouble};
use crate::world::{Event, World};
use codis_dataplane::slots;
use codis_proto::meta::v1 as pb;
use codis_simulation::data::Value;
use pb::command::Change;

impl World {
    /// Sets the product up before the first proxy starts.
    pub(crate) fn set_up(&mut self) {
        let create = pb::ProductCreate { name: "sim".into(), cluster: 7, ..Default::default() };
        self.must_apply(Change::ProductCreate(create));
        for server in 0..self.servers.len() {
            let group = server as u32 + 1;
            self.must_apply(Change::GroupCreate(pb::GroupCreate { group }));
            let mut addresses = vec![self.servers[server].address.clone()];
            if self.plan.replicas {
                addresses.push(self.servers[server].spare.clone());
            }
            for address in addresses {
                let add = pb::ServerAdd { group, address, ..Default::default() };
                self.must_apply(Change::ServerAdd(add));
            }
        }
        if self.plan.replicas {
            let in_step = self.servers.iter().map(|server| (server.spare.clone(), true)).collect();
            self.must_apply(Change::ServersSeen(pb::ServersSeen { in_step, ..Default::default() }));
        }
        let slots = Some(pb::SlotRange { first: 0, last: 1023 });
        self.must_apply(Change::SlotsAssign(pb::SlotsAssign { slots, group: 1 }));
        self.set("barrier_deadline", &format!("{}ms", self.plan.deadline_ms));
        self.set("migration_durability", self.plan.durability);
        if self.plan.seed % 7 < 3 {
            // Some outages of servers are longer than this. The servers come back with the keys
            // that were copied to them.
            self.set("migration_timeout", "300ms");
        }
        if self.plan.big {
            self.set("migration_big_bytes", "1kb");
        }
        if self.plan.snapshots {
            self.set("migration_snapshot", "always");
        }
        if self.plan.interval_ms > 0 {
            self.set("migration_async_numkeys", "1");
            self.set("migration_interval", &format!("{}ms", self.plan.interval_ms));
        }
        if self.plan.walkers > 0 && self.plan.trouble != Trouble::Losses {
            self.lay_untouched();
        }
        if self.plan.strays {
            self.lay_strays();
        }
    }

    /// Writes unrelated keys to a server that does not own their slots.
    fn lay_strays(&mut self) {
        let server = 1 + self.rng.usize(..self.servers.len() - 1);
        let keys: Vec<Key> = self.plan.keys.clone();
        for key in keys.into_iter().filter(|_| self.rng.u8(..3) == 0).collect::<Vec<_>>() {
            self.servers[server].data.put(key.place, Value::Text(b"stray".to_vec()), None);
        }
    }

    pub(crate) fn set(&mut self, name: &str, value: &str) {
        let values = [(name.to_owned(), value.to_owned())].into();
        self.must_apply(Change::SettingsSet(pb::SettingsSet { values }));
    }

    pub(crate) fn resume_moves(&mut self) {
        self.set("migration_disabled", "false");
    }

    /// Changes the placement rules.
    fn change_rules(&mut self) {
        let tag = self.plan.tags[self.rng.usize(..self.plan.tags.len())].clone();
        let other = self.rng.usize(..self.plan.tags.len());
        let rule = match self.rng.u8(..6) {
            0 => None,
            1 | 2 => Some((Some(self.rng.u32(..self.plan.databases) * 5), String::new())),
            3 => Some((None, "<tag>:*".to_owned())),
            _ => Some((None, format!("{tag}:*"))),
        };
        let rule = rule.map(|(database, keys)| pb::PlacementRule {
            database,
            keys,
            tag: self.plan.tags[other].clone(),
            whole: false,
        });
        let rules = |all: &pb::Placement| match &all.change {
            Some(change) => change.rules.clone(),
            None => all.rules.clone(),
        };
        let known = self.group.lock().state.data().placement.as_ref().map(rules);
        let mut remove = known.unwrap_or_default();
        remove.retain(|known| {
            let same = |rule: &pb::PlacementRule| {
                (rule.database, &rule.keys) == (known.database, &known.keys)
            };
            rule.as_ref().is_some_and(same) || self.rng.u8(..4) == 0
        });
        let change =
            pb::PlacementEdit { remove, add: rule.into_iter().collect(), must_fit: Vec::new() };
        // This may be refused because another change is in progress.
        self.apply(Change::PlacementEdit(change), 0);
    }

    /// Performs one random action.
    pub(crate) fn operate(&mut self) {
        if self.healed {
            return;
        }
        if self.plan.placed && self.rng.u8(..3) == 0 {
            return self.change_rules();
        }
        let tag = self.rng.usize(..self.plan.tags.len());
        let mut slot = u32::from(slots::slot(self.plan.tags[tag].as_bytes()));
        if self.plan.placed && self.rng.bool() {
            let key = self.rng.usize(..self.plan.keys.len());
            slot = self.slot_of(&self.plan.keys[key].place);
        }
        let slots = Some(pb::SlotRange { first: slot, last: slot });
        match self.rng.u8(..16) {
            0 | 1 => {
                let cancel = Change::SlotActionCancel(pb::SlotActionCancel { slots });
                self.tell(|| format!("the operator cancels slot {slot}"));
                self.apply(cancel, 0);
            }
            2 => {
                self.tell(|| "the operator pauses".into());
                self.set("migration_disabled", "true");
                let later = self.now + self.rng.u64(..200_000);
                self.at(later, Event::Operate);
            }
            3 => self.resume_moves(),
            _ => {
                let target = self.rng.u32(1..=self.servers.len() as u32);
                let create = pb::SlotActionCreate { slots, target, ..Default::default() };
                self.tell(|| format!("the operator has slot {slot} moved to group {target}"));
                // This may be refused: the slot may already be there, or be moving.
                self.apply(Change::SlotActionCreate(create), 0);
            }
        }
    }
}
