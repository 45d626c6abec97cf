//! The last argument of a call with checks.
//!
//! It begins with a Lua pattern for the keys that are in the slot of the call. Lua ends a pattern
//! at a zero byte, so the checks use the whole argument as that pattern. After the zero follow the
//! tag for cursors, another zero, the mode (`~` if the call is only watched, or else `!`), the
//! database, a colon and the slots of the server. A function also gets the placement rules in JSON,
//! because its library outlasts them.

use crate::slots::{SLOT_COUNT, SlotSet};
use codis_state::placement::{Neighbours, Placement};

/// The longest prefix or key that a pattern has.
const PATTERN_BYTES_MAX: usize = 128;

/// A pattern that matches nothing.
const NOTHING: &[u8] = b"^[^%s%S]";

/// A bit for each slot.
#[derive(Debug)]
pub(crate) struct SlotBits([u8; SLOT_COUNT / 8]);

impl SlotBits {
    pub(crate) fn of(slots: &SlotSet) -> Self {
        let mut bits = [0; SLOT_COUNT / 8];
        slots.iter().for_each(|slot| bits[usize::from(slot / 8)] |= 1 << (slot % 8));
        Self(bits)
    }
}

/// What the checks need to know about a call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Context<'a> {
    /// Those of its server.
    pub(crate) slots: &'a SlotBits,
    /// Names the server's process in cursors.
    pub(crate) cursor_tag: u32,
    /// The checks only report what a second group would break.
    pub(crate) is_watched: bool,
    pub(crate) database: u16,
    /// The key that has decided its slot.
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) neighbours: Option<Neighbours<'a>>,
}

impl Context<'_> {
    pub(crate) fn for_script(&self) -> Vec<u8> {
        let mut out = self.pattern();
        out.push(0);
        out.extend_from_slice(itoa::Buffer::new().format(self.cursor_tag).as_bytes());
        out.extend_from_slice(&[0, if self.is_watched { b'~' } else { b'!' }]);
        out.extend_from_slice(itoa::Buffer::new().format(self.database).as_bytes());
        out.push(b':');
        out.extend_from_slice(&self.slots.0);
        out
    }

    pub(crate) fn for_function(&self, placement: &Placement) -> Vec<u8> {
        [&self.for_script()[..], b"[", &placement.in_lua(), b"]"].concat()
    }

    fn pattern(&self) -> Vec<u8> {
        let (start, end): (&[u8], &[u8]) = match (self.neighbours, self.key) {
            (Some(Neighbours { prefix, allows_braces: true }), _) => (prefix, b""),
            (Some(Neighbours { prefix, allows_braces: false }), _) => (prefix, b"[^{]*$"),
            (None, Some(key)) => (key, b"$"),
            (None, None) => return NOTHING.to_vec(),
        };
        if start.len() > PATTERN_BYTES_MAX {
            return NOTHING.to_vec();
        }
        let mut out = Vec::with_capacity(2 * start.len() + 160);
        out.push(b'^');
        for byte in start {
            match byte {
                0 => out.extend_from_slice(b"%z"),
                sign if sign.is_ascii_punctuation() => out.extend_from_slice(&[b'%', *sign]),
                _ => out.push(*byte),
            }
        }
        out.extend_from_slice(end);
        out
    }
}
