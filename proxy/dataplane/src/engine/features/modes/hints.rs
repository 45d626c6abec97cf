//! A redirect to this node itself, for clients that cannot follow one to a node that they do not
//! know. phpredis crashes on that, and Lettuce before version 7 fails the request.
//!
//! A library that reads the slots again after any redirect learns of the new node this way. The
//! others repeat the request here, and it is served.

use crate::resp::Request;
use std::collections::VecDeque;

/// How long a client may take to repeat a request, and the first pause between two hints, which
/// then doubles; in microseconds.
const PAUSE_US: u64 = 1_000_000;

/// The hints of one session.
#[derive(Debug, Default)]
pub(super) struct Hints {
    count: u32,
    /// No hint begins before this time.
    next_us: u64,
    /// The slot of the last hint.
    slot: u16,
    /// The checksums of the requests that the client has yet to repeat, in order.
    awaited: VecDeque<u32>,
    awaited_until_us: u64,
}

impl Hints {
    /// Whether a request for a slot of such a node gets the redirect. Those that would overtake a
    /// redirected one get it too.
    pub(super) fn is_due(
        &mut self,
        now_us: u64,
        (slot, request): (u16, &Request<'_>),
        is_alone: bool,
    ) -> bool {
        if now_us >= self.awaited_until_us {
            self.awaited.clear();
        }
        let checksum = || crc32fast::hash(request.bytes);
        match self.awaited.front() {
            Some(_) if slot != self.slot => return false,
            Some(first) if *first == checksum() => {
                self.awaited.pop_front();
                self.awaited_until_us = now_us + PAUSE_US;
                return false;
            }
            Some(_) => {}
            None if !is_alone || now_us < self.next_us => return false,
            None => {
                (self.slot, self.awaited_until_us) = (slot, now_us + PAUSE_US);
                self.next_us = now_us + (PAUSE_US << self.count.min(u16::BITS));
                self.count += 1;
            }
        }
        self.awaited.push_back(checksum());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::encode::request_with_args;

    #[test]
    fn repeated_requests_are_served_in_their_order_and_hints_become_rare() {
        let mut hints = Hints::default();
        let mut is_due = |now_s: u64, slot: u16, value: &str| {
            let (bytes, args) = request_with_args(&["SET", "k", value]);
            hints.is_due(now_s * PAUSE_US, (slot, &Request::new(&bytes, &args)), true)
        };
        let sent = [(7, "1"), (7, "2"), (8, "x"), (7, "1"), (7, "3"), (7, "2"), (7, "3"), (7, "4")];
        let redirected = sent.map(|(slot, value)| is_due(0, slot, value));
        assert_eq!(redirected, [true, true, false, false, true, false, false, false]);
        let hinted = (1..20).filter(|now_s| is_due(*now_s, 7, "never repeated"));
        assert_eq!(Vec::from_iter(hinted), [1, 3, 7, 15]);
    }
}
