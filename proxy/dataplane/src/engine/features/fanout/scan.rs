//! SCAN over all groups, one after the other.
//!
//! The cursor has the present group and the position in its master's table ([`super::cursor`]).
//! Keys that move during the SCAN may be missed both at their old and at their new server. After
//! each pass over the groups, [`super::history`] tells whether there were any. Another pass then
//! visits the groups that have them now.
//!
//! A call takes several steps if a group ends before COUNT is used up, or if the client's cursor
//! would not advance.
//!
//! One of several nodes returns only its own keys. Its cursors have the [`Share::tag`] above their
//! 14 digits, so that a scan fails if the node gets other slots meanwhile.

use super::cursor::{self, Cursor, Pass};
use super::{FanOuts, Work, held_back};
use crate::cluster_slots::Share;
use crate::command::{FanOut, ids, is_option};
use crate::engine::core::routing::forward::Master;
use crate::engine::core::routing::walk::{CURSOR_END, CURSOR_TOO_LARGE};
use crate::engine::core::{Call, Core, Flow, is_reserved};
use crate::engine::features::fanout::{answer_now, check, group_of};
use crate::resp::{Request, encode, read, write};
use crate::slots::SLOT_COUNT;
use crate::topology::{GroupIndex, SlotState, Topology};
use codis_conventions::reserved::RESERVED_KEYS;
use std::mem;

/// COUNT if a request has none.
const COUNT_DEFAULT: u64 = 10;

/// How many requests one call may send. It is more than there are groups, and more than the buckets
/// between two cursors that a client can get.
const STEPS_MAX: u32 = 4096;

/// The error for a cursor from before a change of the nodes. To begin again at this node would not
/// be enough, because the client may have finished others.
pub(crate) const SCAN_OF_OTHER_SHARE: &str = "CLUSTERDOWN the nodes have changed during this SCAN: \
                                              read CLUSTER SLOTS, and scan all nodes again";

/// A call of SCAN.
#[derive(Debug)]
pub(super) struct Scanning {
    share: Share,
    /// Where the present step begins.
    cursor: Cursor,
    /// Where the first step began.
    start: Cursor,
    steps: u32,
    /// The client's options, except COUNT.
    options: Vec<Vec<u8>>,
    count: u64,
    /// The keys for the client so far, as bulk strings, and their number.
    keys: Vec<u8>,
    found: usize,
}

impl Scanning {
    /// The options are used only after a server has accepted them.
    fn new(cursor: Cursor, share: Share, request: &Request<'_>) -> Self {
        let (mut options, mut count) = (Vec::new(), COUNT_DEFAULT);
        for at in (2..request.len().saturating_sub(1)).step_by(2) {
            let pair = [request.arg(at), request.arg(at + 1)];
            match decimal(pair[1]).filter(|_| is_option(pair[0], b"count")) {
                Some(number) => count = number,
                None => options.extend(pair.map(<[u8]>::to_vec)),
            }
        }
        Self { share, cursor, start: cursor, steps: 0, options, count, keys: Vec::new(), found: 0 }
    }

    /// Moves it out of its fan-out.
    pub(super) fn take(&mut self) -> Self {
        Self { options: mem::take(&mut self.options), keys: mem::take(&mut self.keys), ..*self }
    }

    /// The request of a later step.
    fn request(&self) -> Vec<u8> {
        let count = match self.cursor.server {
            // The server counts its reserved keys too.
            0 => self.count.saturating_sub(self.found as u64) + RESERVED_KEYS.len() as u64,
            _ => self.count,
        };
        let (cursor, count) = (self.cursor.server.to_string(), count.min(self.count).to_string());
        let mut words = vec![b"SCAN", cursor.as_bytes(), b"COUNT", count.as_bytes()];
        words.extend(self.options.iter().map(Vec::as_slice));
        encode::request(&words)
    }

    /// The reply to the client.
    fn page(&self, next: u64) -> Vec<u8> {
        let tag = if next == 0 { 0 } else { self.share.tag() };
        page(tag * CURSOR_END + next, self.found, &self.keys)
    }
}

/// Whether a server may take an argument for the cursor 0. They parse it with C's `strtoul`, and
/// Redis 7.0 also accepts an empty one.
fn may_be_zero(text: &[u8]) -> bool {
    let text = text.split(|byte| *byte == 0).next().unwrap_or_default();
    text.iter().all(|byte| b"0+-".contains(byte) || byte.is_ascii_whitespace())
}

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
fn page(next: u64, count: usize, keys: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(keys.len() + 48);
    write::array(&mut out, 2);
    write::bulk(&mut out, next.to_string().as_bytes());
    write::array(&mut out, count);
    out.extend_from_slice(keys);
    out
}

impl FanOuts {
    /// Runs `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`.
    pub(super) fn scan(&mut self, core: &mut Core, call: Call<'_>, share: Share) -> Flow {
        let Call { session, id, request } = call;
        // The history has a restart only once the topology names the new process.
        if let Some(until_us) = core.restart_unnamed_until() {
            return core.park_until(session, until_us);
        }
        let epoch = core.routes.topology.epoch;
        let database = core.sessions[session].database;
        let is_first = may_be_zero(request.arg(1));
        let given = match decimal(request.arg(1)).filter(|value| cursor::is_valid(*value)) {
            _ if is_first => None,
            None => return core.reject(session, id, "ERR invalid cursor"),
            Some(value) if !share.is_all() && value / CURSOR_END != share.tag() => {
                return core.reject(session, id, SCAN_OF_OTHER_SHARE);
            }
            Some(value) => {
                let value = value - share.tag() * CURSOR_END;
                Cursor::decode(value, epoch, |epoch| self.history.groups_at(epoch))
            }
        };
        let cursor = match given {
            Some(cursor) => self.group_at(core, database, cursor),
            None => self.next_group(core, database, Pass::full(epoch), 0),
        };
        let Some((cursor, master)) = cursor else {
            if core.routes.topology.groups.is_empty() {
                return core.refuse_nowhere(session, id);
            }
            return answer_now(core, session, id, &page(0, 0, &[]));
        };
        let lane = core.sessions[session].lane();
        let backend = core.lane_to(master.server, lane);
        if let Err(flow) = check(core, session, id, &[backend]) {
            return flow;
        }
        let fan = self.begin(core, session, id, Work::Scan(Scanning::new(cursor, share, request)));
        let mut bytes = Vec::with_capacity(request.bytes.len() + 20);
        write::array(&mut bytes, request.len());
        write::bulk(&mut bytes, b"SCAN");
        let position = cursor.server.to_string();
        write::bulk(&mut bytes, if is_first { request.arg(1) } else { position.as_bytes() });
        bytes.extend_from_slice(request.raw(2, request.len() - 2));
        self.put(core, fan, master.number, backend, &bytes);
        Flow::Next
    }

    /// The value of a cursor for the client.
    fn value(&self, cursor: Cursor) -> u64 {
        let groups = self.history.groups_at(cursor.pass.epoch);
        groups.and_then(|groups| cursor.encode(groups)).unwrap_or(cursor::RESTART)
    }

    /// Where a SCAN continues: at the group of its cursor, or at the next one if that group no
    /// longer exists.
    pub(super) fn group_at(
        &self,
        core: &Core,
        database: u16,
        cursor: Cursor,
    ) -> Option<(Cursor, Master)> {
        let masters = core.masters();
        match masters.into_iter().find(|master| master.number == cursor.group) {
            Some(master) => Some((cursor, master)),
            None => self.next_group(core, database, cursor.pass, cursor.group),
        }
    }

    /// The start of the next group that a pass visits after this one, or of the next pass.
    pub(super) fn next_group(
        &self,
        core: &Core,
        database: u16,
        pass: Pass,
        after: u16,
    ) -> Option<(Cursor, Master)> {
        let next = self.group_in(core, database, pass, after);
        next.or_else(|| self.group_in(core, database, self.pass_after(core, pass)?, 0))
    }

    /// The start of the next group of a pass. A group that has joined meanwhile is left to the next
    /// pass, because all its slots have changed.
    fn group_in(
        &self,
        core: &Core,
        database: u16,
        pass: Pass,
        after: u16,
    ) -> Option<(Cursor, Master)> {
        let groups = self.history.groups_at(pass.epoch);
        let has_joined = |number| groups.is_some_and(|all| all.binary_search(&number).is_err());
        let masters = core.masters().into_iter().filter(|master| !has_joined(master.number));
        let mut later = masters.filter(|master| master.number > after);
        let master = later.find(|master| {
            core.may_have_keys(master.group, database) && self.visits(core, pass, master.group)
        })?;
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
            return Some(Pass::full(now));
        }
        let missed = |slot| {
            let twice = |since| {
                let is_unknown = !history.reaches(since);
                history.changed_twice(slot, since) || is_unknown && history.began(slot, pass.epoch)
            };
            history.was_busy(slot, pass.epoch) && pass.since().is_none_or(twice)
        };
        (0..SLOT_COUNT).any(missed).then(|| Pass::after(now, pass.epoch))
    }

    /// Handles the reply of a group's master. Returns the reply to the client, unless another step
    /// follows.
    pub(super) fn on_scanned(
        &mut self,
        core: &mut Core,
        fan: u32,
        mut scan: Scanning,
        reply: &[u8],
    ) -> Option<Vec<u8>> {
        let cursor = scan.cursor;
        let (server, keys) = match scanned(reply) {
            Some((server, keys)) if server >> 32 == 0 => (server, keys),
            // The client gets what was found, and the error with its next call.
            _ if scan.steps > 0 => return Some(scan.page(self.value(cursor))),
            _ if read::error(reply).is_some() => return Some(reply.to_vec()),
            None => return Some(encode::error("ERR a server sent an invalid reply to SCAN")),
            Some(_) => return Some(encode::error(CURSOR_TOO_LARGE)),
        };
        if core.restart_unnamed_until().is_some() {
            // The next call waits for the topology, and repeats this step.
            return Some(scan.page(self.value(cursor)));
        }
        let (session, lane) = (self.fans[fan as usize].session, self.fans[fan as usize].lane);
        self.add_keys(core, &mut scan, lane.database, keys);
        let (next, goes_on) = match server {
            0 => match self.group_in(core, lane.database, cursor.pass, cursor.group) {
                Some((next, _)) => (Some(next), (scan.found as u64) < scan.count),
                None => (
                    self.next_group(core, lane.database, cursor.pass, cursor.group).map(|it| it.0),
                    false,
                ),
            },
            server => {
                let next = Cursor { server, ..cursor };
                (Some(next), self.value(next) == self.value(scan.start))
            }
        };
        let may_go_on = goes_on
            && scan.steps < STEPS_MAX
            && core.is_open(session)
            && held_back(core, ids::SCAN, FanOut::Scan).is_none();
        if let Some((next, master)) =
            next.filter(|_| may_go_on).and_then(|next| self.group_at(core, lane.database, next))
            && let backend = core.lane_to(master.server, lane)
            && core.backends[backend].takes_requests()
            && !core.is_full(backend)
        {
            (scan.cursor, scan.steps) = (next, scan.steps + 1);
            let request = scan.request();
            self.fans[fan as usize].work = Work::Scan(scan);
            self.put(core, fan, master.number, backend, &request);
            return None;
        }
        Some(scan.page(next.map_or(0, |next| self.value(next))))
    }

    /// Takes the keys of a step that the client has to see.
    fn add_keys(&self, core: &Core, scan: &mut Scanning, database: u16, keys: read::Elements<'_>) {
        let cursor = scan.cursor;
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
        let share = scan.share;
        let is_own = |key: &&[u8]| is_in(share, key) && is_shown(topology, group, database, key);
        for key in keys.filter(is_own).filter(is_new) {
            scan.keys.extend_from_slice(key);
            scan.found += 1;
        }
    }
}

/// Whether a key or a shard channel belongs to a node. `element` is a bulk string.
pub(super) fn is_in(share: Share, element: &[u8]) -> bool {
    share.is_all() || read::text(element).is_some_and(|name| share.has_key(name))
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
