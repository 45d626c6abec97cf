//! The bytes that have left the output of a server connection. They are kept until their requests
//! are answered: to be sent again, and for whatever looks at a request after it was routed.

use super::backend::{Backend, State, before_or_at};
use super::output::Segment;
use super::pool::Pool;
use crate::engine::core::InFlight;
use std::collections::VecDeque;
use std::rc::Rc;

/// A segment that the driver has sent.
#[derive(Debug)]
struct Sent {
    /// The offset after the last byte.
    end: u32,
    segment: Segment,
}

/// The segments of one connection, oldest first.
#[derive(Debug, Default)]
pub(super) struct Kept {
    sent: VecDeque<Sent>,
    /// The segment that the driver is sending; empty if there is none.
    sending: Rc<Vec<u8>>,
    /// All bytes ever taken from the output, wrapping.
    taken: u32,
}

impl Kept {
    /// Forgets all bytes. The next ones have this offset.
    pub(super) fn clear(&mut self, pool: &mut Pool, offset: u32) {
        let lost = std::mem::replace(self, Self { taken: offset, ..Self::default() });
        lost.sent.into_iter().for_each(|sent| pool.put(sent.segment));
    }
}

impl Backend {
    /// Appends the start of a relayed request, of which the driver has sent `count` bytes. The
    /// offsets leave out the bytes of its value that were spliced.
    pub(crate) fn append_sent(
        &mut self,
        pool: &mut Pool,
        mut head: Vec<u8>,
        count: usize,
        now_us: u64,
    ) {
        debug_assert!(self.output.unsent() == 0 && self.kept.sending.is_empty());
        self.written = self.written.wrapping_add(count as u32);
        self.kept.taken = self.written;
        self.append(pool, &head[count..]);
        head.truncate(count);
        self.kept.sent.push_back(Sent { end: self.kept.taken, segment: Segment::Owned(head) });
        self.count_sent(0, now_us);
    }

    /// Returns the next bytes to send.
    #[inline]
    pub(crate) fn take(&mut self) -> Option<Segment> {
        match self.state {
            State::Ready => {
                let segment = self.output.take()?;
                self.kept.taken = self.kept.taken.wrapping_add(segment.len() as u32);
                match segment {
                    Segment::Owned(bytes) => *Rc::make_mut(&mut self.kept.sending) = bytes,
                    Segment::Shared(bytes) => self.kept.sending = bytes,
                }
                Some(Segment::Shared(Rc::clone(&self.kept.sending)))
            }
            State::Handshake(_) if !self.handshake.greeting.is_empty() => {
                self.handshake.greeting_out = true;
                Some(Segment::Owned(std::mem::take(&mut self.handshake.greeting)))
            }
            _ => None,
        }
    }

    /// Keeps a segment that was sent until all its replies have come.
    pub(crate) fn keep_sent(&mut self, pool: &mut Pool, segment: Segment) {
        drop(segment);
        let segment = match Rc::get_mut(&mut self.kept.sending) {
            Some(bytes) => Segment::Owned(std::mem::take(bytes)),
            None => Segment::Shared(std::mem::take(&mut self.kept.sending)),
        };
        // Only one segment is being sent at a time, so this one ends at `taken`.
        if self.in_flight.is_empty() {
            pool.put(segment);
        } else {
            self.kept.sent.push_back(Sent { end: self.kept.taken, segment });
        }
    }

    /// Releases the segments whose requests have all been answered.
    #[inline]
    pub(crate) fn release_sent(&mut self, pool: &mut Pool) {
        let oldest = self.owed().next().map(|entry| entry.offset);
        while let Some(first) = self.kept.sent.front() {
            if oldest.is_some_and(|oldest| !before_or_at(first.end, oldest)) {
                break;
            }
            if let Some(first) = self.kept.sent.pop_front() {
                pool.put(first.segment);
            }
        }
    }

    /// The bytes from the start of a request in flight to the end of their segment, if they are
    /// still kept.
    pub(crate) fn piece_from(&self, offset: u32) -> Option<&[u8]> {
        for sent in &self.kept.sent {
            let inside = offset.wrapping_sub(sent.end.wrapping_sub(sent.segment.len() as u32));
            if (inside as usize) < sent.segment.len() {
                return Some(&sent.segment[inside as usize..]);
            }
        }
        let mut behind = self.written.wrapping_sub(offset) as usize;
        for piece in self.output.queued().rev().chain([&self.kept.sending[..]]) {
            match piece.len().checked_sub(behind) {
                Some(start) => return Some(&piece[start..]),
                None => behind -= piece.len(),
            }
        }
        None
    }

    /// All bytes that are still kept. They end at `written`.
    fn kept_bytes(&self) -> Vec<u8> {
        let pieces =
            self.kept.sent.iter().map(|sent| &*sent.segment).chain([&self.kept.sending[..]]);
        pieces.chain(self.output.queued()).collect::<Vec<_>>().concat()
    }

    /// Like [`Backend::piece_from`], also for a request that is in several segments.
    pub(crate) fn bytes_from(&self, offset: u32) -> Vec<u8> {
        let mut bytes = self.kept_bytes();
        let start = bytes.len().checked_sub(self.written.wrapping_sub(offset) as usize);
        start.map(|start| bytes.split_off(start)).unwrap_or_default()
    }

    /// Whether the request at this offset has not been passed to the driver yet.
    pub(crate) fn is_in_batch(&self, offset: u32) -> bool {
        self.written.wrapping_sub(offset) <= self.written.wrapping_sub(self.kept.taken)
    }

    /// The bytes of each request in flight.
    pub(crate) fn request_bytes(&self) -> impl Iterator<Item = Vec<u8>> {
        let bytes = self.kept_bytes();
        let first = self.written.wrapping_sub(bytes.len() as u32);
        let starts = self.in_flight.iter().map(|entry| entry.offset);
        let ends = starts.clone().skip(1).chain([self.written]);
        let place = move |offset: u32| offset.wrapping_sub(first) as usize;
        let of = move |(start, end)| bytes.get(place(start)..place(end)).map(<[u8]>::to_vec);
        starts.zip(ends).map(of).map(Option::unwrap_or_default)
    }

    /// Whether the driver has got a part of a request in flight, so that it may reach the server.
    pub(crate) fn has_left(&self, entry: &InFlight) -> bool {
        !before_or_at(self.kept.taken, entry.offset)
    }
}
