//! Bytes on their way out of the engine: one queue per connection.

use super::pool::Pool;
use std::collections::VecDeque;
use std::ops::Deref;
use std::rc::Rc;

/// The largest buffer of a queue. Further output begins a new buffer, so a growing queue never
/// copies what it holds.
pub(super) const SEGMENT_BYTES_MAX: usize = 256 * 1024;

/// Bytes to send. The driver owns a segment while it is being sent.
#[derive(Debug)]
pub enum Segment {
    /// Gathered from many requests or replies.
    Owned(Vec<u8>),
    /// Bytes that are not copied: a large request, a message for many clients, or requests that the
    /// engine may need again while the driver sends them.
    Shared(Rc<Vec<u8>>),
}

impl Deref for Segment {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Owned(bytes) => bytes,
            Self::Shared(bytes) => bytes,
        }
    }
}

/// A queue of bytes to send on one connection.
#[derive(Debug, Default)]
pub(crate) struct Output {
    tail: Vec<u8>,
    full: VecDeque<Segment>,
    /// Bytes in the queue, and bytes taken but not yet reported as sent.
    unsent: usize,
}

impl Output {
    /// Appends bytes.
    #[inline(always)]
    pub(crate) fn write(&mut self, pool: &mut Pool, bytes: &[u8]) {
        self.unsent += bytes.len();
        if self.tail.capacity() - self.tail.len() < bytes.len() {
            return self.write_after_making_room(pool, bytes);
        }
        self.tail.extend_from_slice(bytes);
    }

    #[cold]
    #[inline(never)]
    fn write_after_making_room(&mut self, pool: &mut Pool, bytes: &[u8]) {
        self.make_room(pool, bytes.len());
        self.tail.extend_from_slice(bytes);
    }

    /// Appends what `fill` writes, for requests that are built in place.
    pub(crate) fn write_with(&mut self, pool: &mut Pool, fill: impl FnOnce(&mut Vec<u8>)) {
        if self.tail.len() >= SEGMENT_BYTES_MAX / 2 {
            self.full.push_back(Segment::Owned(std::mem::take(&mut self.tail)));
        }
        if self.tail.capacity() == 0 {
            self.tail = pool.take();
        }
        let before = self.tail.len();
        fill(&mut self.tail);
        self.unsent += self.tail.len() - before;
    }

    /// Appends one large request without copying it.
    pub(crate) fn push_shared(&mut self, bytes: Rc<Vec<u8>>) {
        self.unsent += bytes.len();
        if !self.tail.is_empty() {
            self.full.push_back(Segment::Owned(std::mem::take(&mut self.tail)));
        }
        self.full.push_back(Segment::Shared(bytes));
    }

    #[cold]
    fn make_room(&mut self, pool: &mut Pool, more: usize) {
        if !self.tail.is_empty() && self.tail.len() + more > SEGMENT_BYTES_MAX {
            self.full.push_back(Segment::Owned(std::mem::take(&mut self.tail)));
        }
        if self.tail.capacity() == 0 {
            self.tail = pool.take();
        }
        if self.tail.capacity() - self.tail.len() < more {
            pool.reserve(&mut self.tail, more);
        }
    }

    /// All unsent bytes, if they are in one buffer that the driver has not taken.
    pub(crate) fn as_one_slice(&self) -> Option<&[u8]> {
        (self.unsent == self.tail.len()).then_some(&self.tail)
    }

    /// Takes `count` bytes that the driver has sent without a segment: those of
    /// [`Output::as_one_slice`], and others after them. Returns the number of the others.
    pub(crate) fn take_sent(&mut self, pool: &mut Pool, count: usize) -> usize {
        let others = count.saturating_sub(self.tail.len());
        self.tail.drain(..count - others);
        if self.tail.is_empty() {
            pool.put_buffer(std::mem::take(&mut self.tail));
        }
        self.unsent += others;
        others
    }

    /// Takes the next segment to send, if there is one.
    #[inline]
    pub(crate) fn take(&mut self) -> Option<Segment> {
        if let Some(segment) = self.full.pop_front() {
            if self.full.is_empty() {
                self.full = VecDeque::new();
            }
            return Some(segment);
        }
        if self.tail.is_empty() {
            return None;
        }
        Some(Segment::Owned(std::mem::take(&mut self.tail)))
    }

    /// The size of the segment that is taken next.
    #[inline]
    pub(crate) fn next_len(&self) -> usize {
        self.full.front().map_or(self.tail.len(), |segment| segment.len())
    }

    /// Divides that segment into pieces of at most this size.
    pub(crate) fn split_next(&mut self, pool: &mut Pool, bytes: usize) {
        if self.next_len() > bytes
            && let Some(segment) = self.take()
        {
            for piece in segment.chunks(bytes).rev() {
                self.full.push_front(Segment::Owned(piece.to_vec()));
            }
            pool.put(segment);
        }
    }

    /// The bytes that have not been taken.
    pub(crate) fn queued(&self) -> impl DoubleEndedIterator<Item = &[u8]> {
        self.full.iter().map(|segment| &**segment).chain([&self.tail[..]])
    }

    /// Counts bytes as sent.
    #[inline]
    pub(crate) fn sent(&mut self, bytes: usize) {
        debug_assert!(bytes <= self.unsent, "more bytes were sent than written");
        self.unsent -= bytes;
    }

    /// Bytes written and not yet sent.
    #[inline]
    pub(crate) fn unsent(&self) -> usize {
        self.unsent
    }

    /// Drops everything that has not been taken.
    pub(crate) fn clear(&mut self, pool: &mut Pool) {
        pool.put_buffer(std::mem::take(&mut self.tail));
        for segment in std::mem::take(&mut self.full) {
            pool.put(segment);
        }
        self.unsent = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_gives_back_every_byte_in_order_whatever_the_sizes() {
        let mut pool = Pool::default();
        let mut output = Output::default();
        let mut expected = Vec::new();
        for round in 0..200_usize {
            let bytes = vec![round as u8; (round * 977) % 40_000];
            expected.extend_from_slice(&bytes);
            match round % 3 {
                0 => output.write(&mut pool, &bytes),
                1 => output.write_with(&mut pool, |out| out.extend_from_slice(&bytes)),
                _ => output.push_shared(Rc::new(bytes)),
            }
        }
        assert_eq!(output.unsent(), expected.len());
        let mut got = Vec::new();
        while let Some(segment) = output.take() {
            got.extend_from_slice(&segment);
            output.sent(segment.len());
            pool.put(segment);
        }
        assert!(got == expected);
        assert_eq!(output.unsent(), 0);
    }
}
