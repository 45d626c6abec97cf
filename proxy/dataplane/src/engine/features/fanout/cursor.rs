//! SCAN's cursor: a number that encodes the position in the iteration over all groups, so that any
//! proxy can continue. It is below [`CURSOR_END`], and below 2^31 if the position is small.
//!
//! README.md in this folder shows its fields.

use crate::engine::core::routing::walk::{CURSOR_END, SHORT_CURSOR_BITS};

/// The lowest field. It has the reach of the pass, and the remainder of the position.
const LANE_BITS: u32 = 14;

/// How many values of that field belong to passes that visit every group. They begin at 1.
const LANES_OF_FULL_PASS: u64 = 8192;

/// How many belong to each reach of the other passes.
const LANES_OF_REACH: u64 = 372;

/// The farthest reach. It looks back for longer than a pass can last.
const REACH_MAX: u8 = 11;

/// The last value in use.
const LANE_MAX: u64 = LANES_OF_FULL_PASS + LANES_OF_REACH * REACH_MAX as u64;

/// The low bits of the position's quotient lie below the epoch, and the others above it.
const QUOTIENT_LOW_BITS: u32 = 4;
const EPOCH_SHIFT: u32 = LANE_BITS + QUOTIENT_LOW_BITS;

/// How many low bits of the epoch the two forms have.
const SHORT_EPOCH_BITS: u32 = 12;
const LONG_EPOCH_BITS: u32 = 14;

/// How many quotients the two forms can hold. The long form adds the first number to its quotient,
/// so that it is never below 2^31.
const SHORT_QUOTIENTS: u64 =
    1 << (SHORT_CURSOR_BITS - EPOCH_SHIFT - SHORT_EPOCH_BITS + QUOTIENT_LOW_BITS);
const LONG_QUOTIENTS: u64 =
    (CURSOR_END >> (EPOCH_SHIFT + LONG_EPOCH_BITS) << QUOTIENT_LOW_BITS) - SHORT_QUOTIENTS;

/// A cursor shows an epoch that is this much later than its pass. Proxies of two releases
/// continue each other's cursors, so the number must not change.
const EPOCHS_AHEAD: u64 = 960;

/// A pass begins again when it is this many epochs old.
const PASS_EPOCHS_MAX: u64 = 896;

const _: () = assert!(LANE_MAX + 1 < 1 << LANE_BITS && 1 << (REACH_MAX - 1) >= PASS_EPOCHS_MAX);

/// One iteration over the groups. The first pass visits all of them. Later passes visit those with
/// keys that may have been missed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Pass {
    /// The topology's epoch when it began.
    pub(super) epoch: u64,
    /// 0 if it visits every group. Otherwise it covers slots that were busy after `epoch -
    /// 2^(reach-1)`.
    reach: u8,
}

impl Pass {
    /// A pass that visits every group.
    pub(super) fn full(epoch: u64) -> Self {
        Self { epoch, reach: 0 }
    }

    /// A pass that follows one that began at `since`.
    pub(super) fn after(epoch: u64, since: u64) -> Self {
        let distance = epoch.saturating_sub(since).max(1);
        let reach = u8::try_from(1 + distance.next_power_of_two().trailing_zeros());
        Self { epoch, reach: reach.ok().filter(|reach| *reach <= REACH_MAX).unwrap_or(0) }
    }

    /// The epoch after which slots must have been busy for their groups to be visited; `None` for
    /// all groups.
    pub(super) fn since(self) -> Option<u64> {
        Some(self.epoch.saturating_sub(1 << self.reach.checked_sub(1)?))
    }

    /// Its first value of the lowest field, and how many it has.
    fn lanes(self) -> (u64, u64) {
        match u64::from(self.reach) {
            0 => (1, LANES_OF_FULL_PASS),
            reach => (1 + LANES_OF_FULL_PASS + (reach - 1) * LANES_OF_REACH, LANES_OF_REACH),
        }
    }
}

/// Where a SCAN continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Cursor {
    pub(super) pass: Pass,
    /// The number of the group, never 0.
    pub(super) group: u16,
    /// The cursor of the group's master.
    pub(super) server: u64,
}

/// A value that no proxy continues, so that its SCAN begins again.
pub(super) const RESTART: u64 = LANE_MAX + 1;

fn low(value: u64, bits: u32) -> u64 {
    value & ((1 << bits) - 1)
}

/// Whether a proxy can have issued this value.
pub(super) fn is_valid(value: u64) -> bool {
    low(value, LANE_BITS) != 0 && i64::try_from(value).is_ok()
}

impl Cursor {
    /// The value for the client. `groups` are the numbers of the groups when the pass began, in
    /// ascending order. Returns `None` if the cursor's group is not among them.
    ///
    /// High bits of the server's cursor that do not fit are cleared. Redis and Valkey count in
    /// these first, so the result is a few buckets earlier.
    pub(super) fn encode(self, groups: &[u16]) -> Option<u64> {
        let (rank, count) = (groups.binary_search(&self.group).ok()? as u64, groups.len() as u64);
        let (first_lane, lanes) = self.pass.lanes();
        let position = low(self.server, (lanes * LONG_QUOTIENTS / count).ilog2()) * count + rank;
        let (quotient, lane) = (position / lanes, first_lane + position % lanes);
        let (quotient, bits) = match quotient < SHORT_QUOTIENTS {
            true => (quotient, SHORT_EPOCH_BITS),
            false => (quotient + SHORT_QUOTIENTS, LONG_EPOCH_BITS),
        };
        let high =
            quotient >> QUOTIENT_LOW_BITS << bits | low(self.pass.epoch + EPOCHS_AHEAD, bits);
        Some(high << EPOCH_SHIFT | low(quotient, QUOTIENT_LOW_BITS) << LANE_BITS | lane)
    }

    /// Parses a value at the present epoch. `groups_at` gives the groups of an epoch.
    ///
    /// Returns `None` if the SCAN has to begin again: the value is from a proxy with a newer
    /// topology, or its pass is too old.
    pub(super) fn decode<'a>(
        value: u64,
        now: u64,
        groups_at: impl FnOnce(u64) -> Option<&'a [u16]>,
    ) -> Option<Self> {
        let (lane, high) = (low(value, LANE_BITS), value >> EPOCH_SHIFT);
        let (added, bits) = match value >> SHORT_CURSOR_BITS {
            0 => (0, SHORT_EPOCH_BITS),
            _ => (SHORT_QUOTIENTS, LONG_EPOCH_BITS),
        };
        let age = low((now + EPOCHS_AHEAD).wrapping_sub(high), bits);
        if value >= CURSOR_END || !(1..=LANE_MAX).contains(&lane) || age >= PASS_EPOCHS_MAX {
            return None;
        }
        let later_lane = lane.checked_sub(1 + LANES_OF_FULL_PASS);
        let reach = later_lane.map_or(0, |lane| 1 + lane / LANES_OF_REACH) as u8;
        let pass = Pass { epoch: now.checked_sub(age)?, reach };
        let quotient =
            high >> bits << QUOTIENT_LOW_BITS | low(value >> LANE_BITS, QUOTIENT_LOW_BITS);
        let (quotient, (first_lane, lanes)) = (quotient.checked_sub(added)?, pass.lanes());
        let (position, groups) = (quotient * lanes + lane - first_lane, groups_at(pass.epoch)?);
        let count = groups.len() as u64;
        let group = groups[position.checked_rem(count)? as usize];
        Some(Self { pass, group, server: position / count })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn groups() -> impl Strategy<Value = Vec<u16>> {
        let some = |count| proptest::collection::btree_set(1_u16..11_024, count);
        prop_oneof![some(1..5), some(1..1025)].prop_map(Vec::from_iter)
    }

    /// A cursor at an epoch of a young or an old product, with the groups of its pass.
    fn cursors() -> impl Strategy<Value = (Cursor, Vec<u16>)> {
        let epoch = prop_oneof![64_u64..20_000, 64_u64..1 << 42];
        let back = proptest::option::of(0..2 * PASS_EPOCHS_MAX);
        let server = (0_u64..1 << 32, 0..32).prop_map(|(server, less)| server >> less);
        (epoch, back, groups(), any::<usize>(), server).prop_map(
            |(epoch, back, groups, rank, server)| {
                let after = |back| Pass::after(epoch, epoch.saturating_sub(back));
                let pass = back.map_or(Pass::full(epoch), after);
                (Cursor { pass, group: groups[rank % groups.len()], server }, groups)
            },
        )
    }

    proptest! {
        #[test]
        fn a_cursor_has_14_digits_at_most_and_is_continued_at_its_bucket_or_before(
            (cursor, groups) in cursors(),
            age in 0..PASS_EPOCHS_MAX,
        ) {
            let value = cursor.encode(&groups).expect("its group is listed");
            prop_assert!(is_valid(value) && value < 100_000_000_000_000);
            let read = Cursor::decode(value, cursor.pass.epoch + age, |_| Some(&groups));
            let read = read.expect("a cursor");
            prop_assert_eq!((read.pass, read.group), (cursor.pass, cursor.group));
            prop_assert!(read.server.reverse_bits() <= cursor.server.reverse_bits());
            prop_assert_eq!(low(cursor.server, 17), low(read.server, 17));
        }

        #[test]
        fn a_pass_that_is_too_old_or_from_a_newer_topology_begins_again(
            (cursor, groups) in cursors(),
            age in prop_oneof![-64_i64..0, PASS_EPOCHS_MAX as i64..4096],
        ) {
            let value = cursor.encode(&groups).expect("its group is listed");
            let now = cursor.pass.epoch.saturating_add_signed(age);
            prop_assert_eq!(Cursor::decode(value, now, |_| Some(&groups)), None);
        }

        #[test]
        fn any_number_is_read_without_harm(value: u64, less in 0..64, now in 0_u64..1 << 50) {
            let read = Cursor::decode(value >> less, now, |_| Some(&[3, 7]));
            prop_assert!(read.is_none_or(|it| [3, 7].contains(&it.group) && it.server >> 32 == 0));
            prop_assert_eq!(Cursor::decode(value >> less, now, |_| Some(&[])), None);
            prop_assert_eq!(Cursor::decode(RESTART, now, |_| Some(&[3, 7])), None);
        }

        #[test]
        fn a_later_pass_looks_back_at_least_as_far_as_the_one_before_began(
            since in 0_u64..1 << 30,
            distance in 0..4 * PASS_EPOCHS_MAX,
        ) {
            let pass = Pass::after(since + distance, since);
            prop_assert!(pass.since().is_none_or(|looks| looks <= since));
            prop_assert!(distance >= PASS_EPOCHS_MAX || pass.since().is_some());
        }
    }

    /// The value of the last bucket of the last group, and whether it is kept whole.
    fn last_bucket(groups: &[u16], bits: u32, epoch: u64) -> (u64, bool) {
        let (group, server) = (groups[groups.len() - 1], (1 << bits) - 1);
        let cursor = Cursor { pass: Pass::full(epoch), group, server };
        let value = cursor.encode(groups).expect("its group is listed");
        (value, Cursor::decode(value, epoch, |_| Some(groups)) == Some(cursor))
    }

    #[test]
    fn the_cursors_of_small_products_fit_into_31_bits_at_any_epoch() {
        for epoch in [1, 3135, 9000, 1_799_157_807_000] {
            for (groups, bits) in [(&[1][..], 18), (&[101, 9999], 17), (&[1, 2, 3, 10_000], 16)] {
                let (value, is_whole) = last_bucket(groups, bits, epoch);
                assert!(value < 1 << 31 && is_whole, "{value}");
            }
        }
    }

    #[test]
    fn the_cursors_of_large_servers_are_kept_whole() {
        for (count, bits) in [(1, 31), (11, 28), (128, 24), (1024, 21)] {
            assert!(last_bucket(&Vec::from_iter(9000 - count..9000), bits, 5).1, "{count}");
        }
    }

    #[test]
    fn a_cursor_that_was_never_issued_is_invalid() {
        assert_eq!([0, 1 << 14, u64::MAX].map(is_valid), [false; 3]);
    }
}
