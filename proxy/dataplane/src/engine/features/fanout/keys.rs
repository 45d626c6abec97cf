//! KEYS, DBSIZE and RANDOMKEY: the keys of all groups, without those of the metadata group.

use super::scan::{is_in, is_shown, scanned};
use super::{FanOuts, Part, Work};
use crate::cluster_slots::Share;
use crate::command::CommandId;
use crate::engine::core::routing::forward::numbered;
use crate::engine::core::{Core, Flow};
use crate::engine::features::fanout::{all_lanes, group_of};
use crate::figures::foreign_key_count;
use crate::ids::SessionId;
use crate::resp::{encode, read, write};
use crate::topology::Topology;
use codis_conventions::reserved::{COPY_KEY, KEPT_KEYS};

/// How many keys a master draws at once, after the first one it drew was not a client's.
const DRAWS: usize = 16;

/// How many keys are scanned as a last resort, if none of the drawn ones was a client's.
const SCANNED: &[u8] = b"1000";

/// Up to how many keys on all masters a node counts its own. No server knows the nodes' slots, so
/// it has to read them all.
const COUNTED_MAX: i64 = 10_000;

/// How many keys of clients each group has in a database.
#[derive(Debug, Default)]
pub(super) struct Sizes {
    /// By group number.
    groups: Vec<(u16, i64)>,
    /// All keys of their masters, with old copies.
    stored: i64,
    /// The node that asks.
    share: Share,
}

impl Sizes {
    pub(super) fn of(share: Share) -> Self {
        Self { share, ..Self::default() }
    }

    /// Handles the masters' replies: first to DBSIZE, then to the requests for the number of keys
    /// to subtract.
    fn take(&mut self, parts: &[Part]) -> Result<(), Vec<u8>> {
        for part in parts {
            let count = read::integer(&part.reply).or_else(|| foreign_key_count(&part.reply));
            let Some(count) = count else { return Err(part.reply.clone()) };
            match self.groups.iter_mut().find(|(group, _)| *group == part.group) {
                Some((_, size)) => *size = (*size - count).max(0),
                None => {
                    self.groups.push((part.group, count));
                    self.stored += count;
                }
            }
        }
        Ok(())
    }

    fn total(&self) -> i64 {
        self.groups.iter().map(|(_, size)| size).sum()
    }
}

/// The state of a search for a random key.
#[derive(Debug, Default)]
pub(super) struct Draw {
    sizes: Sizes,
    step: DrawStep,
}

impl Draw {
    pub(super) fn of(share: Share) -> Self {
        Self { sizes: Sizes::of(share), ..Self::default() }
    }
}

/// The present question.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum DrawStep {
    /// All masters, how many keys they have.
    #[default]
    Sizes,
    /// One group, chosen by its size, for a random key.
    One,
    /// The same group for more random keys.
    Some,
    /// The same group for the first keys of its table.
    First,
}

/// The reply to KEYS. `topology` was in force when the servers were asked: if a slot has moved
/// since, its new master may not have had all of its keys yet.
pub(super) fn listed(
    topology: &Topology,
    (database, share): (u16, Share),
    parts: &[Part],
) -> Vec<u8> {
    let mut keys = Vec::new();
    for part in parts {
        let Some(elements) = read::elements(&part.reply) else { return part.reply.clone() };
        let group = numbered(topology, part.group);
        let of_node = elements.filter(|element| is_in(share, element));
        keys.extend(of_node.filter(|element| is_shown(topology, group, database, element)));
    }
    let bytes: usize = keys.iter().map(|key| key.len()).sum();
    let mut out = Vec::with_capacity(bytes + 16);
    write::array(&mut out, keys.len());
    keys.iter().for_each(|key| out.extend_from_slice(key));
    out
}

/// How many keys of a node are in the replies to SCAN, if each has all keys of its master.
pub(super) fn counted(core: &Core, (database, share): (u16, Share), parts: &[Part]) -> Option<i64> {
    let count = |part: &Part| {
        let (_, keys) = scanned(&part.reply).filter(|(next, _)| *next == 0)?;
        let (topology, group) = (&core.routes.topology, group_of(core, part.group));
        let is_own = |key: &&[u8]| is_in(share, key) && is_shown(topology, group, database, key);
        Some(keys.filter(is_own).count() as i64)
    };
    parts.iter().map(count).sum()
}

impl FanOuts {
    /// Asks all masters how many keys they have.
    pub(super) fn size(
        &mut self,
        core: &mut Core,
        session: SessionId,
        id: CommandId,
        work: Work,
    ) -> Flow {
        let lanes = match all_lanes(core, session, id) {
            Ok(lanes) => lanes,
            Err(flow) => return flow,
        };
        let reserved = core.sessions[session].database == 0;
        let fan = self.begin(core, session, id, work);
        for (group, backend) in lanes {
            self.put(core, fan, group, backend, b"*1\r\n$6\r\nDBSIZE\r\n");
            let mut ask = |words: &[&[u8]]| {
                self.put(core, fan, group, backend, &encode::request(words));
            };
            ask(&[b"HVALS", COPY_KEY.as_bytes()]);
            if reserved {
                let mut exists: Vec<&[u8]> = vec![b"EXISTS"];
                exists.extend(KEPT_KEYS.iter().map(|key| key.as_bytes()));
                ask(&exists);
            }
        }
        Flow::Next
    }

    /// Continues DBSIZE. Returns its reply when it is complete.
    pub(super) fn on_sizes(
        &mut self,
        core: &mut Core,
        fan: u32,
        mut sizes: Sizes,
        parts: &[Part],
    ) -> Option<Vec<u8>> {
        if let Err(error) = sizes.take(parts) {
            return Some(error);
        }
        let estimate = sizes.share.part_of(sizes.total());
        let has_keys = |group| sizes.groups.iter().any(|it| it.0 == group && it.1 > 0);
        let count = (2 * COUNTED_MAX).to_string();
        let scan = encode::request(&[b"SCAN", b"0", b"COUNT", count.as_bytes()]);
        if sizes.share.is_all()
            || sizes.stored > COUNTED_MAX
            || !self.put_to_masters(core, fan, has_keys, &scan)
        {
            return Some(encode::integer(estimate));
        }
        self.fans[fan as usize].work = Work::Count(sizes.share, estimate);
        None
    }

    /// Continues RANDOMKEY. Returns its reply when it is complete.
    pub(super) fn on_drawn(
        &mut self,
        core: &mut Core,
        fan: u32,
        mut draw: Draw,
        parts: &[Part],
    ) -> Option<Vec<u8>> {
        if draw.step == DrawStep::Sizes {
            if let Err(error) = draw.sizes.take(parts) {
                return Some(error);
            }
            return self.draw_from(core, fan, draw, DrawStep::One);
        }
        let database = self.fans[fan as usize].lane.database;
        let number = parts[0].group;
        let group = group_of(core, number);
        let is_own = |key: &&[u8]| {
            is_in(draw.sizes.share, key) && is_shown(&core.routes.topology, group, database, key)
        };
        let mut error = None;
        for part in parts {
            if read::error(&part.reply).is_some() {
                error = Some(part.reply.clone());
            } else if draw.step == DrawStep::First {
                let keys = scanned(&part.reply).map(|(_, keys)| keys);
                let keys = keys.into_iter().flatten();
                let keys: Vec<&[u8]> = keys.filter(is_own).collect();
                if !keys.is_empty() {
                    return Some(keys[core.random.usize(..keys.len())].to_vec());
                }
            } else if is_own(&&part.reply[..]) {
                return Some(part.reply.clone());
            }
        }
        if error.is_some() {
            return error;
        }
        match draw.step {
            DrawStep::Sizes | DrawStep::One => {
                self.ask_to_draw(core, fan, draw, number, DrawStep::Some)
            }
            DrawStep::Some => self.ask_to_draw(core, fan, draw, number, DrawStep::First),
            DrawStep::First => {
                // This group has no key that a client may see, so one of the other groups must have
                // it.
                draw.sizes.groups.retain(|(group, _)| *group != number);
                self.draw_from(core, fan, draw, DrawStep::One)
            }
        }
    }

    /// Chooses a group with a probability proportional to its number of keys, and asks it.
    fn draw_from(
        &mut self,
        core: &mut Core,
        fan: u32,
        draw: Draw,
        step: DrawStep,
    ) -> Option<Vec<u8>> {
        let total = draw.sizes.total();
        if total <= 0 {
            return Some(encode::null(self.fans[fan as usize].lane.protocol));
        }
        let mut place = core.random.i64(0..total);
        let drawn = draw.sizes.groups.iter().find(|(_, size)| {
            place -= size;
            place < 0
        });
        let number = drawn.map_or(0, |(group, _)| *group);
        self.ask_to_draw(core, fan, draw, number, step)
    }

    /// Asks a group's master for keys.
    fn ask_to_draw(
        &mut self,
        core: &mut Core,
        fan: u32,
        draw: Draw,
        number: u16,
        step: DrawStep,
    ) -> Option<Vec<u8>> {
        let master = core.masters().into_iter().find(|master| master.number == number);
        let Some(master) = master else {
            return Some(encode::error("ERR the groups changed in the meantime: try again"));
        };
        let lane = self.fans[fan as usize].lane;
        let backend = core.lane_to(master.server, lane);
        if !core.backends[backend].takes_requests() {
            return Some(encode::error(&core.down_text(backend)));
        }
        self.fans[fan as usize].work = Work::Draw(Draw { step, ..draw });
        let mut bytes = Vec::new();
        let count = match step {
            DrawStep::First => {
                write::request(&mut bytes, &[b"SCAN", b"0", b"COUNT", SCANNED]);
                1
            }
            DrawStep::Some => DRAWS,
            DrawStep::Sizes | DrawStep::One => 1,
        };
        if bytes.is_empty() {
            write::request(&mut bytes, &[b"RANDOMKEY"]);
        }
        for _ in 0..count {
            self.put(core, fan, number, backend, &bytes);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::foreign_key_count;

    #[test]
    fn keys_of_other_groups_are_counted_whatever_a_client_has_written_there() {
        assert_eq!(foreign_key_count(b"*2\r\n$1\r\n5\r\n$2\r\n-3\r\n"), Some(6));
        assert_eq!(foreign_key_count(b"*0\r\n"), Some(0));
        assert_eq!(foreign_key_count(b"*1\r\n$1\r\nx\r\n"), Some(1));
        assert_eq!(foreign_key_count(b"-WRONGTYPE Operation against a key\r\n"), Some(1));
        assert_eq!(foreign_key_count(b"-LOADING Redis is loading\r\n"), None);
    }
}
