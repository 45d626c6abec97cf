//! SCAN over all groups, one after the other.
//!
//! The cursor has the present group and the position in its master's table ([`super::cursor`]).
//! Keys that move during the SCAN may be missed both at their old and at their new server. After
//! each pass over the groups, [`super::history`] tells whether there were any. Another pass then
//! visits the groups that have them now.

use super::cursor::{Cursor, Pass};
use super::{FanOuts, Work};
use crate::engine::core::routing::forward::Master;
use crate::engine::core::{Call, Core, Flow, is_reserved};
use crate::engine::features::fanout::{answer_now, check, group_of};
use crate::resp::{encode, read, write};
use crate::slots::SLOT_COUNT;
use crate::topology::{GroupIndex, SlotState, Topology};

/// Parses an argument that consists only of digits.
fn decimal(text: &[u8]) -> Option<u64> {
    if text.iter().all(u8::is_ascii_digit) {
        std::str::from_utf8(text).ok()?.parse().ok()
    } else {
        None
    }
}

/// Parses a server's reply to SCAN: its next cursor, and the keys as bulk strings.
pub(super) fn scanned(reply: &[u8]) -> Option<(u64, read::Elements<'_>)> {
    let mut parts = read::elements(reply)?;
    let next = decimal(read::text(parts.next()?)?)?;
    Some((next, read::elements(parts.next()?)?))
}

/// The reply to SCAN.
fn page(next: u64, keys: &[&[u8]]) -> Vec<u8> {
    let bytes: usize = keys.iter().map(|key| key.len()).sum();
    let mut out = Vec::with_capacity(bytes + 48);
    write::array(&mut out, 2);
    write::bulk(&mut out, next.to_string().as_bytes());
    write::array(&mut out, keys.len());
    keys.iter().for_each(|key| out.extend_from_slice(key));
    out
}

impl FanOuts {
    /// Runs `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`.
    pub(super) fn scan(&mut self, core: &mut Core, call: Call<'_>) -> Flow {
        let Call { session, id, request } = call;
        let epoch = core.routes.topology.epoch;
        let cursor = match decimal(request.arg(1)) {
            None => return core.reject(session, id, "ERR invalid cursor"),
            Some(0) => self.next_group(core, Pass::first(epoch), 0),
            Some(value) => match Cursor::decode(value, epoch) {
                None => return core.reject(session, id, "ERR invalid cursor"),
                // The cursor is from a proxy with a newer topology. The set of visited groups means
                // nothing to this proxy.
                Some(cursor) if cursor.pass.epoch > epoch => {
                    self.next_group(core, Pass::after(epoch, None), 0)
                }
                Some(cursor) => self.group_at(core, cursor),
            },
        };
        let Some((cursor, master)) = cursor else {
            if core.routes.topology.groups.is_empty() {
                return core.refuse_nowhere(session, id);
            }
            return answer_now(core, session, id, &page(0, &[]));
        };
        let lane = core.sessions[session].own_lane();
        let backend = core.lane_to(master.server, lane);
        if let Err(flow) = check(core, session, id, &[backend]) {
            return flow;
        }
        let fan = self.begin(core, session, id, Work::Scan(cursor));
        let mut bytes = Vec::with_capacity(request.bytes.len() + 20);
        write::array(&mut bytes, request.len());
        write::bulk(&mut bytes, b"SCAN");
        write::bulk(&mut bytes, cursor.server.to_string().as_bytes());
        bytes.extend_from_slice(request.raw(2, request.len() - 2));
        self.put(core, fan, master.number, backend, &bytes);
        Flow::Next
    }

    /// Where a SCAN continues: at the group of its cursor, or at the next one if that group no
    /// longer exists.
    fn group_at(&self, core: &Core, cursor: Cursor) -> Option<(Cursor, Master)> {
        let masters = core.masters();
        match masters.into_iter().find(|master| master.number == cursor.group) {
            Some(master) => Some((cursor, master)),
            None => self.next_group(core, cursor.pass, cursor.group),
        }
    }

    /// The start of the next group that a pass visits after this one, or of the next pass.
    fn next_group(&self, core: &Core, pass: Pass, after: u16) -> Option<(Cursor, Master)> {
        let next = self.group_in(core, pass, after);
        next.or_else(|| self.group_in(core, self.pass_after(core, pass)?, 0))
    }

    fn group_in(&self, core: &Core, pass: Pass, after: u16) -> Option<(Cursor, Master)> {
        let masters = core.masters().into_iter();
        let mut later = masters.filter(|master| master.number > after);
        let master = later.find(|master| self.visits(core, pass, master.group))?;
        Some((Cursor { pass, group: master.number, server: 0 }, master))
    }

    /// Whether a pass visits a group. The first pass visits all groups. A later one visits the
    /// groups that may have keys of slots that were busy since the previous pass began.
    fn visits(&self, core: &Core, pass: Pass, group: GroupIndex) -> bool {
        let history = &self.history;
        // Without records since then, any group may have keys that were missed.
        let since = pass.since().filter(|since| history.reaches(*since));
        let Some(since) = since else { return true };
        let mut slots = core.routes.topology.slots.iter().enumerate();
        slots.any(|(slot, entry)| {
            history.was_busy(slot, since)
                && match entry.state {
                    SlotState::Offline => false,
                    SlotState::Stable(at) => at == group,
                    // If a key had not left the source when this pass began, the previous pass
                    // found it there. The exception is a key that had only just arrived at the
                    // source.
                    SlotState::Preparing { from, to } | SlotState::Migrating { from, to, .. } => {
                        let anew =
                            history.began(slot, pass.epoch) || history.changed_twice(slot, since);
                        to == group || (from == group && anew)
                    }
                }
        })
    }

    /// The pass that has to follow this one, if keys may have been missed.
    fn pass_after(&self, core: &Core, pass: Pass) -> Option<Pass> {
        let history = &self.history;
        let now = core.routes.topology.epoch;
        if !history.reaches(pass.epoch) {
            return Some(Pass::after(now, None));
        }
        let missed = |slot| {
            let twice = |since| {
                let is_unknown = !history.reaches(since);
                history.changed_twice(slot, since) || is_unknown && history.began(slot, pass.epoch)
            };
            history.was_busy(slot, pass.epoch) && pass.since().is_none_or(twice)
        };
        (0..SLOT_COUNT).any(missed).then(|| Pass::after(now, Some(pass.epoch)))
    }

    /// Handles the reply of a group's master.
    pub(super) fn on_scanned(
        &self,
        core: &Core,
        cursor: Cursor,
        database: u16,
        reply: &[u8],
    ) -> Vec<u8> {
        if read::error(reply).is_some() {
            return reply.to_vec();
        }
        let Some((next, keys)) = scanned(reply) else {
            return encode::error("ERR a server sent an invalid reply to SCAN");
        };
        let (topology, history) = (&core.routes.topology, &self.history);
        let group = group_of(core, cursor.group);
        // An earlier pass has returned the keys of slots that stayed where they were.
        let since = cursor.pass.since().filter(|since| history.reaches(*since));
        let is_new = |element: &&[u8]| {
            since.is_none_or(|since| {
                let slot = read::text(element).map(|key| core.routes.slot(database, key));
                slot.is_some_and(|slot| history.was_busy(usize::from(slot), since))
            })
        };
        let keys: Vec<&[u8]> = keys
            .filter(|element| is_shown(topology, group, database, element))
            .filter(is_new)
            .collect();
        let next = match next {
            0 => self.next_group(core, cursor.pass, cursor.group).map(|(next, _)| next),
            server => Some(Cursor { server, ..cursor }),
        };
        match next.map_or(Some(0), Cursor::encode) {
            Some(next) => page(next, &keys),
            None => encode::error(
                "ERR the cursor of the server does not fit into the proxy's: it has more than 2^31 \
                 keys",
            ),
        }
    }
}

/// Whether a key returned by a group's master belongs to a client. `element` is a bulk string.
/// Reserved keys are excluded, and so are keys left behind in a slot of another group.
pub(super) fn is_shown(
    topology: &Topology,
    group: Option<GroupIndex>,
    database: u16,
    element: &[u8],
) -> bool {
    let (Some(key), Some(group)) = (read::text(element), group) else { return false };
    if is_reserved(key) {
        return false;
    }
    let slot = usize::from(topology.placement.place(database.into(), key));
    topology.slots[slot].state.group() == Some(group)
}
