//! SCAN's cursor: a number that encodes the position in the iteration over all groups, so that any
//! proxy can continue. It is below 2^53, because some clients keep it in a floating point number.
//!
//! README.md in this folder shows its two forms.

use std::ops::RangeInclusive;

/// How many low bits of an epoch a cursor contains.
const EPOCH_BITS: u32 = 14;

/// How many bits encode how far back a pass checks for changes.
const REACH_BITS: u32 = 4;

/// How many bits encode the group's number.
const GROUP_BITS: u32 = 14;

/// How many bits the plain form has for the server's own cursor.
const PLAIN_BITS: u32 = 53 - EPOCH_BITS - REACH_BITS - GROUP_BITS;

/// How many bits of it release 91a07b94 uses. Its cursors are still accepted.
const RELEASED_BITS: u32 = 31;

/// The wide form has a number from this one on in place of the group's. No group has such a number.
const WIDE: u64 = 3 << WIDE_LOW_BITS;

/// How many bits of the group's field are free in the wide form.
const WIDE_LOW_BITS: u32 = GROUP_BITS - 2;

/// The groups of the wide form, and how many bits each has for its server's cursor. Their positions
/// are numbered in this order. Groups without a number of their own begin at 10,000.
const WIDE_GROUPS: [(RangeInclusive<u16>, u32); 3] =
    [(1..=128, 28), (10_000..=10_063, 28), (129..=9_999, 23)];

/// The wide form shows an epoch that is this much later. Release 91a07b94 then takes it for the
/// cursor of a proxy with a newer topology, and begins again, instead of missing keys.
const WIDE_AHEAD: u64 = 768;

/// The wide form is used while a pass is fewer epochs old than this, so that its epoch still seems
/// to be ahead when the client comes back.
const WIDE_AGE_MAX: u64 = 256;

/// The reach of a pass that visits all groups although it is not the first.
const EVERYTHING: u8 = 15;

/// How far another proxy's topology may be ahead of this one's.
const AHEAD_MAX: u64 = 1 << 10;

/// One iteration over the groups. The first pass visits all of them. Later passes visit those with
/// keys that may have been missed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Pass {
    /// The topology's epoch when it began.
    pub(super) epoch: u64,
    /// 0 for the first pass. From 1 to 14, it covers slots that were busy after `epoch -
    /// 2^(reach-1)`.
    reach: u8,
}

impl Pass {
    /// The first pass.
    pub(super) fn first(epoch: u64) -> Self {
        Self { epoch, reach: 0 }
    }

    /// A pass that follows another one. `since` is when the earlier one began, if all later changes
    /// are known.
    pub(super) fn after(epoch: u64, since: Option<u64>) -> Self {
        let reach = since.map_or(EVERYTHING, |since| {
            let distance = epoch.saturating_sub(since).max(1);
            let reach = 1 + distance.next_power_of_two().trailing_zeros();
            u8::try_from(reach).unwrap_or(EVERYTHING).min(EVERYTHING)
        });
        Self { epoch, reach }
    }

    /// The epoch after which slots must have been busy for their groups to be visited; `None` for
    /// all groups.
    pub(super) fn since(self) -> Option<u64> {
        match self.reach {
            0 | EVERYTHING => None,
            reach => Some(self.epoch.saturating_sub(1 << (reach - 1))),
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

fn low(value: u64, bits: u32) -> u64 {
    value & ((1 << bits) - 1)
}

/// The first position of each range of [`WIDE_GROUPS`], its groups, and their bits.
fn wide_ranges() -> impl Iterator<Item = (u64, RangeInclusive<u16>, u32)> {
    WIDE_GROUPS.into_iter().scan(0, |next, (groups, bits)| {
        let first = *next;
        *next += (groups.len() as u64) << bits;
        Some((first, groups, bits))
    })
}

fn fields(high: u64, epoch: u64, reach: u64, group: u64) -> u64 {
    ((high << EPOCH_BITS | low(epoch, EPOCH_BITS)) << REACH_BITS | reach) << GROUP_BITS | group
}

impl Cursor {
    /// The group's first position in the wide form and its bits, if that form can be used now.
    fn wide(self, now: u64) -> Option<(u64, u32)> {
        if self.pass.since().is_some() || now.saturating_sub(self.pass.epoch) >= WIDE_AGE_MAX {
            return None;
        }
        let (first, groups, bits) = wide_ranges().find(|range| range.1.contains(&self.group))?;
        Some((first + (u64::from(self.group - groups.start()) << bits), bits))
    }

    /// What is left of it in the value for the client. Redis and Valkey count in the high bits of
    /// their cursors first, so one without these bits is a few buckets earlier.
    pub(super) fn kept(self, now: u64) -> Self {
        let bits = self.wide(now).map_or(PLAIN_BITS, |(_, bits)| bits);
        Self { server: low(self.server, bits), ..self }
    }

    /// The value for the client, at the present epoch.
    pub(super) fn encode(self, now: u64) -> u64 {
        let Self { pass, group, server } = self.kept(now);
        let Some((first, _)) = self.wide(now).filter(|_| server >> PLAIN_BITS != 0) else {
            return fields(server, pass.epoch, pass.reach.into(), group.into());
        };
        let position = first + server;
        let high = position >> WIDE_LOW_BITS;
        let group = WIDE | low(position, WIDE_LOW_BITS);
        fields(high >> REACH_BITS, pass.epoch + WIDE_AHEAD, low(high, REACH_BITS), group)
    }

    /// Parses a cursor at the present epoch. Returns `None` if no proxy can have issued it.
    pub(super) fn decode(value: u64, now: u64) -> Option<Self> {
        let group = low(value, GROUP_BITS);
        let reach = low(value >> GROUP_BITS, REACH_BITS);
        let epoch = low(value >> GROUP_BITS >> REACH_BITS, EPOCH_BITS);
        let high = value >> GROUP_BITS >> REACH_BITS >> EPOCH_BITS;
        if group < WIDE {
            let pass = Pass { epoch: unwrapped(epoch, now), reach: reach as u8 };
            let valid = group != 0 && high >> RELEASED_BITS == 0;
            return valid.then_some(Self { pass, group: group as u16, server: high });
        }
        let position = (high << REACH_BITS | reach) << WIDE_LOW_BITS | (group - WIDE);
        let (first, mut groups, bits) = wide_ranges().filter(|range| range.0 <= position).last()?;
        let group = groups.nth(usize::try_from((position - first) >> bits).ok()?)?;
        let pass = Pass::first(unwrapped(low(epoch.wrapping_sub(WIDE_AHEAD), EPOCH_BITS), now));
        Some(Self { pass, group, server: low(position - first, bits) })
    }
}

/// The epoch with these low bits that is nearest to the present one. It may be slightly ahead.
fn unwrapped(bits: u64, now: u64) -> u64 {
    let period = 1 << EPOCH_BITS;
    let epoch = now - low(now, EPOCH_BITS) + bits;
    if epoch > now + AHEAD_MAX && epoch >= period {
        epoch - period
    } else if epoch + period <= now + AHEAD_MAX {
        epoch + period
    } else {
        epoch
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_cursor_survives_encoding_and_decoding(
            epoch in 0_u64..1 << 40,
            later in 0_u64..(1 << 14) - AHEAD_MAX - 1,
            ahead in 0_u64..AHEAD_MAX,
            back in proptest::option::of(0_u64..1 << 15),
            group in prop_oneof![1_u16..200, 9_900_u16..10_100, 1..WIDE as u16],
            server in (0_u64..1 << 32, 0..16).prop_map(|(server, less)| server >> less),
            age in 0..2 * WIDE_AGE_MAX,
        ) {
            let pass = match back {
                None => Pass::first(epoch),
                Some(back) => Pass::after(epoch, epoch.checked_sub(back)),
            };
            let cursor = Cursor { pass, group, server };
            let (value, kept) = (cursor.encode(epoch + age), cursor.kept(epoch + age));
            prop_assert!(value > 0 && value < 1 << 53);
            prop_assert!(kept.server.reverse_bits() <= server.reverse_bits(), "it skips buckets");
            for now in [epoch + later, epoch.saturating_sub(ahead)] {
                let read = Cursor::decode(value, now).expect("a cursor");
                prop_assert_eq!((read.group, read.server), (group, kept.server));
                prop_assert_eq!((read.pass.epoch, read.pass.since()), (epoch, pass.since()));
            }
        }

        #[test]
        fn any_number_is_read_without_harm(value: u64, less in 0..64, now in 0_u64..1 << 50) {
            if let Some(cursor) = Cursor::decode(value >> less, now) {
                prop_assert!(cursor.group > 0 && cursor.server >> RELEASED_BITS == 0);
            }
        }

        #[test]
        fn the_last_release_continues_at_the_same_place_or_begins_again(
            epoch in 300_u64..1 << 40,
            age in 0..2 * WIDE_AGE_MAX,
            later in -256_i64..512,
            group in 1_u16..10_100,
            server in 0_u64..1 << 28,
        ) {
            let cursor = Cursor { pass: Pass::first(epoch), group, server };
            let now = (epoch + age).saturating_add_signed(later);
            let read = released(cursor.encode(epoch + age), now);
            prop_assert!(read.pass.epoch > now || read == cursor.kept(epoch + age));
        }

        #[test]
        fn a_later_pass_looks_back_at_least_as_far_as_the_one_before_began(
            since in 0_u64..1 << 30,
            distance in 0_u64..1 << 16,
        ) {
            let pass = Pass::after(since + distance, Some(since));
            prop_assert!(pass.reach > 0);
            prop_assert!(pass.since().is_none_or(|looks| looks <= since));
            prop_assert!(distance > 1 << 13 || pass.since().is_some());
        }
    }

    /// How release 91a07b94 reads a cursor.
    fn released(value: u64, now: u64) -> Cursor {
        let epoch = unwrapped(low(value >> 18, 14), now);
        let pass = Pass { epoch, reach: low(value >> 14, 4) as u8 };
        Cursor { pass, group: low(value, 14) as u16, server: value >> 32 }
    }

    #[test]
    fn a_large_cursor_of_the_last_release_is_continued() {
        let value = ((1 << 31) - 1) << 32 | 7 << 18 | 9_999;
        let cursor = Cursor { pass: Pass::first(7), group: 9_999, server: (1 << 31) - 1 };
        assert_eq!((released(value, 8), Cursor::decode(value, 8)), (cursor, Some(cursor)));
    }

    #[test]
    fn the_cursors_of_large_servers_are_kept_whole() {
        for (group, bits) in [(1, 28), (128, 28), (10_000, 28), (10_063, 28), (9_999, 23)] {
            let cursor = Cursor { pass: Pass::first(5), group, server: (1 << bits) - 1 };
            assert!(cursor.encode(5) < 1 << 53);
            assert_eq!(Cursor::decode(cursor.encode(5), 5), Some(cursor));
        }
    }

    #[test]
    fn a_cursor_that_was_never_issued_is_invalid() {
        assert_eq!(Cursor::decode(0, 5), None);
        assert_eq!(Cursor::decode(1 << 14, 5), None);
        assert_eq!(Cursor::decode(u64::MAX, 5), None);
    }
}
