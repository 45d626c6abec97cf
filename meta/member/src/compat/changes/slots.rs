//! Slots: their groups and their moves.

use std::collections::BTreeMap;

use api::admin_server::Admin as _;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as pb;
use codis_state::settings::{SPECS, Setting};
use pb::command::Change;
use serde::Deserialize;
use serde_json::{Map, Value};
use tonic::{Request, Status};

use super::{Calls, Reply, done, note, number, ok, switch, unknown};
use crate::server::admin::rebalance;

/// The longest pause between steps that Codis allowed, in microseconds.
const INTERVAL_US_MAX: i64 = 1_000_000;

/// A slot, in the form that Codis's tools send.
#[derive(Deserialize)]
struct Mapping {
    id: u32,
    #[serde(default)]
    group_id: u32,
    #[serde(default)]
    action: Map<String, Value>,
}

impl Calls {
    /// `slots/...`
    pub(super) async fn slots(&self, path: &[&str], body: &[u8]) -> Reply {
        let slot = |text| number::<u32>("a slot", text);
        let gid = |text| number::<u32>("a group", text);
        match *path {
            ["action", "create", sid, to] => {
                self.move_range(slot(sid)?, slot(sid)?, gid(to)?).await
            }
            ["action", "create-range", beg, end, to] => {
                self.move_range(slot(beg)?, slot(end)?, gid(to)?).await
            }
            ["action", "create-some", from, to, count] => {
                self.move_some(gid(from)?, gid(to)?, number("a number of slots", count)?).await
            }
            ["action", "remove", sid] => {
                let slots = Some(pb::SlotRange { first: slot(sid)?, last: slot(sid)? });
                self.change(Change::SlotActionCancel(pb::SlotActionCancel { slots })).await
            }
            ["action", "interval", pause] => {
                let pause = number::<i64>("the interval", pause)?.clamp(0, INTERVAL_US_MAX);
                self.set(Setting::MigrationInterval, format!("{pause}us")).await
            }
            ["action", "disabled", disabled] => {
                let disabled = switch("disabled", disabled)?.to_string();
                self.set(Setting::MigrationDisabled, disabled).await
            }
            ["assign"] => self.assign_from_body(body, false).await,
            ["assign", "offline"] => self.assign_from_body(body, true).await,
            ["rebalance", confirm] => self.rebalance(switch("confirm", confirm)?).await,
            _ => unknown(),
        }
    }

    async fn set(&self, setting: Setting, value: String) -> Reply {
        let values = BTreeMap::from([(SPECS[setting as usize].name.to_owned(), value)]);
        let request = api::SetSettingsRequest { call: self.call(), values };
        done(self.services.set_settings(Request::new(request)).await)
    }

    /// The group of each slot, and whether the slot is moving.
    async fn all_slots(&self) -> Result<Vec<(u32, bool)>, Status> {
        let slots = self.services.list_slots(Request::new(api::ListSlotsRequest {})).await?;
        let slots = slots.into_inner().slots;
        Ok(slots.iter().map(|slot| (slot.group, slot.action.is_some())).collect())
    }

    /// Moves all slots of a range, or none of them.
    async fn move_range(&self, beg: u32, end: u32, to: u32) -> Reply {
        let slots = self.all_slots().await?;
        let given = slots.get(beg as usize..=end as usize).filter(|given| !given.is_empty());
        let given = given.ok_or_else(|| {
            Status::invalid_argument(format!(
                "{beg} to {end} are not slots: give the first and the last, between 0 and {}",
                slots.len() - 1
            ))
        })?;
        let one = |(slot, &(from, _)): (u32, &(u32, bool))| api::PlannedMove { slot, from, to };
        self.move_slots((beg..).zip(given).map(one).collect()).await
    }

    /// Moves the given number of slots from a group, or fewer if it does not have enough.
    async fn move_some(&self, from: u32, to: u32, count: usize) -> Reply {
        let slots = self.all_slots().await?;
        let movable = (0..).zip(&slots).filter(|(_, slot)| **slot == (from, false) && from != to);
        let one = |(slot, _)| api::PlannedMove { slot, from, to };
        let moves: Vec<_> = movable.take(count).map(one).collect();
        if moves.len() < count {
            note(&format!(
                "group {from} has only {} slots that can move to group {to}, not {count}",
                moves.len()
            ));
        }
        self.move_slots(moves).await
    }

    /// Returns a plan that balances the groups, and carries it out if `confirm` is set.
    async fn rebalance(&self, confirm: bool) -> Reply {
        let moves = rebalance::plan_all(&self.serving).await?;
        let plan = moves.iter().map(|one| (one.slot.to_string(), Value::from(one.to))).collect();
        if confirm {
            self.move_slots(moves).await?;
        }
        Ok(Value::Object(plan))
    }

    /// Queues moves. Offline slots have no keys to move, so they are assigned directly.
    async fn move_slots(&self, moves: Vec<api::PlannedMove>) -> Reply {
        let (offline, moves): (Vec<_>, Vec<_>) = moves.into_iter().partition(|one| one.from == 0);
        if !moves.is_empty() {
            let call = self.call_among_several();
            let request = api::MigrateSlotsRequest { call, moves, ..Default::default() };
            done(self.services.migrate_slots(Request::new(request)).await)?;
        }
        let offline: Vec<(u32, u32)> = offline.iter().map(|one| (one.slot, one.to)).collect();
        self.assign(&offline).await
    }

    /// Assigns each slot to its group. Group 0 takes the slot offline.
    async fn assign(&self, slots: &[(u32, u32)]) -> Reply {
        let follows = |one: &(u32, u32), next: &(u32, u32)| *next == (one.0 + 1, one.1);
        for run in slots.chunk_by(follows) {
            let ((beg, gid), (end, _)) = (run[0], run[run.len() - 1]);
            let call = self.call_among_several();
            let answer = match gid {
                0 => {
                    let slots = Some(pb::SlotRange { first: beg, last: end });
                    self.change_with(call, Change::SlotsOffline(pb::SlotsOffline { slots })).await
                }
                gid => {
                    let request = api::AssignSlotsRequest { call, beg, end, gid };
                    done(self.services.assign_slots(Request::new(request)).await)
                }
            };
            answer.map_err(|status| {
                let why = format!("slots {beg} to {end}: {}", status.message());
                Status::new(status.code(), why)
            })?;
        }
        self.wait_for_proxies(|_| true).await?;
        ok()
    }

    /// Assigns the slots listed in a body to their groups, or takes them `offline`.
    async fn assign_from_body(&self, body: &[u8], offline: bool) -> Reply {
        let slots: Vec<Mapping> = serde_json::from_slice(body).map_err(|error| {
            Status::invalid_argument(format!(
                "the body is not a list of slots with their groups: {error}"
            ))
        })?;
        let wrong =
            slots.iter().find(|slot| (slot.group_id == 0) != offline || !slot.action.is_empty());
        if let Some(Mapping { id, group_id, .. }) = wrong {
            let wanted = if offline { "group 0" } else { "a group" };
            return Err(Status::invalid_argument(format!(
                "slot {id} has group {group_id} and possibly an action: it needs {wanted} and no \
                 action"
            )));
        }
        let mut slots: Vec<_> = slots.iter().map(|slot| (slot.id, slot.group_id)).collect();
        slots.sort_unstable();
        self.assign(&slots).await
    }
}
