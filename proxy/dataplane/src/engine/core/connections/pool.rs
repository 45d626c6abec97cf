//! The idle buffers of a shard.
//!
//! Fresh memory costs a page fault for every 4 KB, which is more than copying a value into it. So
//! buffers are reused. A few megabytes of small ones are kept while the shard has clients. Large
//! ones are mapped separately, and return to the system when they have been idle for a second.

use super::output::{SEGMENT_BYTES_MAX, Segment};
use super::reorder::ReorderBuffer;
use std::rc::Rc;

/// The smallest capacity of a new buffer.
const BUFFER_BYTES_MIN: usize = 4 * 1024;

/// The largest small buffer. Large ones have at least [`SEGMENT_BYTES_MAX`], but only the pages
/// that have been written use memory.
const SMALL_BYTES_MAX: usize = 16 * 1024;

/// How many bytes of small buffers are kept, and how many of large ones.
const SMALL_TOTAL_MAX: usize = 4 << 20;
const LARGE_TOTAL_MAX: usize = 64 << 20;

const TRIM_EVERY_US: u64 = 500_000;

/// How many idle reorder buffers a shard keeps...
const REORDER_BUFFERS_MAX: usize = 64;

/// ...and how large each may be.
const REORDER_BYTES_MAX: usize = 2 * SMALL_BYTES_MAX;

/// See the module's documentation. The newest buffers are used first, because they are most likely
/// in the processor's cache.
#[derive(Debug, Default)]
pub(crate) struct Pool {
    small: Vec<Vec<u8>>,
    small_bytes: usize,
    large: Vec<Vec<u8>>,
    large_bytes: usize,
    /// How many of the large buffers have been idle since the last trim. These are the first ones.
    unused: usize,
    trimmed_us: u64,
    #[expect(clippy::vec_box, reason = "the box is what sessions hold")]
    reorder: Vec<Box<ReorderBuffer>>,
}

impl Pool {
    /// An empty small buffer.
    #[inline]
    pub(crate) fn take(&mut self) -> Vec<u8> {
        let buffer = self.small.pop().inspect(|buffer| self.small_bytes -= buffer.capacity());
        buffer.unwrap_or_else(|| Vec::with_capacity(BUFFER_BYTES_MIN))
    }

    /// Makes room for `more` bytes in a buffer, which may be replaced with another one. A buffer
    /// that grows at least doubles.
    #[cold]
    pub(crate) fn reserve(&mut self, buffer: &mut Vec<u8>, more: usize) {
        let needed = buffer.len() + more;
        if needed <= buffer.capacity() {
            return;
        }
        if needed <= SMALL_BYTES_MAX {
            if buffer.capacity() == 0 {
                *buffer = self.take();
            }
            return buffer.reserve_exact(needed.next_power_of_two() - buffer.len());
        }
        let wanted = match needed <= SEGMENT_BYTES_MAX {
            true => SEGMENT_BYTES_MAX,
            // Values of nearly the same size fit into each other's buffers.
            false => needed.max(2 * buffer.len()).next_multiple_of(SMALL_BYTES_MAX),
        };
        let fits = |idle: &Vec<u8>| (wanted..2 * wanted).contains(&idle.capacity());
        let mut larger = match self.large.iter().rposition(fits) {
            Some(place) => self.take_large(place),
            // The allocator moves a mapping without copying it.
            None if buffer.len() > SEGMENT_BYTES_MAX => {
                return buffer.reserve_exact(wanted - buffer.len());
            }
            None => Vec::with_capacity(wanted),
        };
        larger.extend_from_slice(buffer);
        self.put_buffer(std::mem::replace(buffer, larger));
    }

    fn take_large(&mut self, place: usize) -> Vec<u8> {
        self.unused -= usize::from(place < self.unused);
        self.large_bytes -= self.large[place].capacity();
        self.large.remove(place)
    }

    /// Appends bytes to a buffer.
    #[inline]
    pub(crate) fn append(&mut self, buffer: &mut Vec<u8>, bytes: &[u8]) {
        if buffer.capacity() - buffer.len() < bytes.len() {
            self.reserve(buffer, bytes.len());
        }
        buffer.extend_from_slice(bytes);
    }

    /// Takes back a segment's buffer, unless it is still shared.
    #[inline]
    pub(crate) fn put(&mut self, segment: Segment) {
        match segment {
            Segment::Owned(buffer) => self.put_buffer(buffer),
            Segment::Shared(shared) => self.put_shared(shared),
        }
    }

    #[inline]
    pub(crate) fn put_buffer(&mut self, mut buffer: Vec<u8>) {
        let bytes = buffer.capacity();
        buffer.clear();
        if !(BUFFER_BYTES_MIN..=SMALL_BYTES_MAX).contains(&bytes) {
            self.put_large(buffer);
        } else if self.small_bytes + bytes <= SMALL_TOTAL_MAX {
            self.small_bytes += bytes;
            self.small.push(buffer);
        }
    }

    #[inline(never)]
    fn put_large(&mut self, buffer: Vec<u8>) {
        let bytes = buffer.capacity();
        if bytes >= SEGMENT_BYTES_MAX && self.large_bytes + bytes <= LARGE_TOTAL_MAX {
            self.large_bytes += bytes;
            self.large.push(buffer);
        }
    }

    #[inline(never)]
    pub(crate) fn put_shared(&mut self, shared: Rc<Vec<u8>>) {
        if let Some(buffer) = Rc::into_inner(shared) {
            self.put_buffer(buffer);
        }
    }

    /// A reorder buffer, from the pool if there is one.
    pub(crate) fn take_reorder_buffer(&mut self) -> Box<ReorderBuffer> {
        self.reorder.pop().unwrap_or_default()
    }

    /// Returns a reorder buffer to the pool.
    pub(crate) fn put_reorder_buffer(&mut self, mut reorder: Box<ReorderBuffer>) {
        if reorder.capacity() > REORDER_BYTES_MAX {
            self.put_buffer(reorder.take_store());
            if reorder.capacity() > REORDER_BYTES_MAX {
                return;
            }
        }
        if self.reorder.len() < REORDER_BUFFERS_MAX {
            reorder.clear();
            self.reorder.push(reorder);
        }
    }

    /// When [`Pool::trim`] is due; `u64::MAX` for never.
    #[inline]
    pub(crate) fn due_us(&self, now_us: u64) -> u64 {
        if self.large.is_empty() { u64::MAX } else { now_us.max(self.trimmed_us + TRIM_EVERY_US) }
    }

    /// Frees the large buffers that have been idle since the last call.
    pub(crate) fn trim(&mut self, now_us: u64) {
        let freed: usize = self.large.drain(..self.unused).map(|buffer| buffer.capacity()).sum();
        self.large_bytes -= freed;
        (self.unused, self.trimmed_us) = (self.large.len(), now_us);
    }

    /// Frees the small buffers.
    pub(crate) fn shrink(&mut self) {
        (self.reorder, self.small, self.small_bytes) = Default::default();
    }

    /// The capacity of the large buffers, in bytes.
    #[cfg(test)]
    pub(crate) fn large_bytes(&self) -> usize {
        self.large_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn buffer(pool: &mut Pool, bytes: usize) -> Vec<u8> {
        let mut buffer = b"kept".to_vec();
        pool.reserve(&mut buffer, bytes);
        assert!(buffer == b"kept" && buffer.capacity() >= bytes + 4);
        buffer
    }

    #[test]
    fn a_large_buffer_is_reused_for_a_value_of_about_its_size() {
        let mut pool = Pool::default();
        let first = buffer(&mut pool, 1_000_000);
        let address = first.as_ptr();
        pool.put(Segment::Shared(Rc::new(first)));
        let next = [300_000, 2_000_000, 1_000_100].map(|bytes| buffer(&mut pool, bytes));
        assert_eq!(next.map(|buffer| buffer.as_ptr() == address), [false, false, true]);
    }

    #[test]
    fn buffers_are_freed_unless_they_are_used_between_two_trims() {
        let mut pool = Pool::default();
        let sizes = [1 << 20; 100].into_iter().chain([10_000; 1000]);
        let burst: Vec<_> = sizes.map(|bytes| buffer(&mut pool, bytes)).collect();
        burst.into_iter().for_each(|buffer| pool.put_buffer(buffer));
        assert!((LARGE_TOTAL_MAX / 2..=LARGE_TOTAL_MAX).contains(&pool.large_bytes));
        assert_eq!(pool.small_bytes, SMALL_TOTAL_MAX);
        pool.trim(pool.due_us(0));
        let used = buffer(&mut pool, 1 << 20);
        let capacity = used.capacity();
        pool.put_buffer(used);
        pool.trim(pool.due_us(0));
        assert_eq!(pool.large_bytes, capacity);
        pool.trim(pool.due_us(0));
        assert_eq!((pool.large_bytes, pool.due_us(0)), (0, u64::MAX));
    }
}
