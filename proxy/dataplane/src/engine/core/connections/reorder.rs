//! The reorder buffer of a session: replies that arrived before their turn, and the push messages
//! that follow them.

use super::pool::Pool;
use std::collections::VecDeque;

/// From this size on, the space of released replies is reclaimed.
const COMPACT_BYTES: usize = 64 * 1024;

/// The position of a reply in the store. An entry without a reply is [`NOTHING`].
#[derive(Debug, Clone, Copy)]
struct Held {
    start: usize,
    len: usize,
}

const NOTHING: Held = Held { start: usize::MAX, len: 0 };

/// A push message that follows a reply.
#[derive(Debug)]
struct Push {
    /// The sequence of the request whose reply goes before it.
    after: u32,
    bytes: Vec<u8>,
}

/// Replies that arrived before their turn, in the order of their requests, and the push messages
/// between them.
#[derive(Debug, Default)]
pub(crate) struct ReorderBuffer {
    /// Entries from the session's oldest request on.
    places: VecDeque<Held>,
    store: Vec<u8>,
    /// In the order in which they are sent.
    pushes: VecDeque<Push>,
    /// Bytes that are still to be sent.
    bytes: usize,
}

impl ReorderBuffer {
    /// Stores the reply to the request at this position, counted from the session's oldest one.
    #[inline(never)]
    pub(crate) fn hold(&mut self, pool: &mut Pool, place: usize, reply: &[u8]) {
        if self.store.len() >= COMPACT_BYTES && self.store.len() >= 2 * self.bytes {
            self.compact(pool);
        }
        let held = Held { start: self.store.len(), len: reply.len() };
        if place == self.places.len() {
            self.places.push_back(held);
        } else if let Some(entry) = self.places.get_mut(place) {
            debug_assert!(entry.start == NOTHING.start, "two replies to one request");
            *entry = held;
        } else {
            while self.places.len() < place {
                self.places.push_back(NOTHING);
            }
            self.places.push_back(held);
        }
        pool.append(&mut self.store, reply);
        self.bytes += reply.len();
    }

    #[cold]
    fn compact(&mut self, pool: &mut Pool) {
        let mut store = Vec::new();
        pool.reserve(&mut store, 2 * self.bytes);
        for held in self.places.iter_mut().filter(|held| held.start != NOTHING.start) {
            let start = store.len();
            store.extend_from_slice(&self.store[held.start..][..held.len]);
            held.start = start;
        }
        pool.put_buffer(std::mem::replace(&mut self.store, store));
    }

    /// Takes the memory of the replies, which have all been sent.
    pub(crate) fn take_store(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.store)
    }

    /// The reply to the oldest request, if it has arrived.
    #[inline]
    pub(crate) fn next(&self) -> Option<&[u8]> {
        let held = self.places.front()?;
        // `NOTHING` is beyond every store.
        Some(&self.store.get(held.start..)?[..held.len])
    }

    /// Moves on to the next request after the oldest one has been answered.
    #[inline]
    pub(crate) fn pass(&mut self) {
        if let Some(held) = self.places.pop_front() {
            self.bytes -= held.len;
        }
    }

    /// Stores a push message until the reply to the request with this sequence has been sent.
    pub(crate) fn hold_push(&mut self, after: u32, bytes: &[u8]) {
        self.bytes += bytes.len();
        self.pushes.push_back(Push { after, bytes: bytes.to_vec() });
    }

    #[inline]
    pub(crate) fn has_pushes(&self) -> bool {
        !self.pushes.is_empty()
    }

    /// The next push message that no longer has to wait. `head` is the session's oldest request.
    pub(crate) fn next_push(&mut self, head: u32) -> Option<Vec<u8>> {
        let first = self.pushes.front()?;
        if !is_before(first.after, head) {
            return None;
        }
        let push = self.pushes.pop_front()?;
        self.bytes -= push.bytes.len();
        Some(push.bytes)
    }

    /// How many replies, counted from the session's oldest request, go before a push message that
    /// arrives now. These are all replies that have arrived, and those that an earlier push message
    /// waits for.
    pub(crate) fn replies_before_push(&self, head: u32) -> usize {
        let awaited = |push: &Push| push.after.wrapping_sub(head) as usize + 1;
        self.places.len().max(self.pushes.back().map_or(0, awaited))
    }

    /// How many replies are stored.
    pub(crate) fn replies(&self) -> usize {
        self.places.iter().filter(|held| held.start != NOTHING.start).count()
    }

    /// How many bytes are still to be sent.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.places.is_empty() && self.pushes.is_empty()
    }

    /// Drops the contents and keeps the memory.
    pub(crate) fn clear(&mut self) {
        self.places.clear();
        self.store.clear();
        self.pushes.clear();
        self.bytes = 0;
    }

    /// How much memory it has allocated, in bytes.
    pub(crate) fn capacity(&self) -> usize {
        self.store.capacity()
            + self.places.capacity() * size_of::<Held>()
            + self.pushes.capacity() * size_of::<Push>()
    }
}

/// Whether a sequence is before another one, both wrapping.
#[inline]
fn is_before(a: u32, b: u32) -> bool {
    b.wrapping_sub(a).wrapping_sub(1) < u32::MAX / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pipeline_that_never_pauses_does_not_make_the_store_grow() {
        let (mut reorder, mut pool) = (ReorderBuffer::default(), Pool::default());
        let reply = |number: u32| number.to_le_bytes().repeat(250);
        reorder.hold(&mut pool, 1, &reply(0));
        for number in 1..10_000 {
            reorder.hold(&mut pool, 2, &reply(number));
            reorder.pass();
            assert_eq!(reorder.next(), Some(&reply(number - 1)[..]));
        }
        assert!(reorder.store.capacity() <= 2 * COMPACT_BYTES, "{}", reorder.store.capacity());
        assert_eq!(reorder.bytes(), 2000);
    }
}
