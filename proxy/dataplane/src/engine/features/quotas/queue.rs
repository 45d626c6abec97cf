//! The order in which a user's sessions get their turn.
//!
//! They take turns in the order of their arrival. All sessions whose clients have left share every
//! second turn, because there may be thousands of them.

use crate::ids::SessionId;
use std::collections::VecDeque;

/// How many sessions at each end of a line are candidates for an extra turn.
const CANDIDATES_MAX: usize = 32;

/// A session, and the time up to which its wait has been counted.
type Entry = (SessionId, u64);

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// The sessions with a client, and those without.
    lines: [VecDeque<Entry>; 2],
    /// The line that is next.
    next: usize,
}

impl Queue {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.lines[0].len() + self.lines[1].len()
    }

    pub(super) fn contains(&self, session: SessionId) -> bool {
        self.lines.iter().flatten().any(|(waiting, _)| *waiting == session)
    }

    pub(super) fn push(&mut self, entry: Entry, has_left: bool) {
        self.lines[usize::from(has_left)].push_back(entry);
    }

    pub(super) fn pop(&mut self) -> Option<Entry> {
        let line = self.next;
        self.next = 1 - line;
        self.lines[line].pop_front().or_else(|| self.lines[1 - line].pop_front())
    }

    pub(super) fn retain(&mut self, mut keeps: impl FnMut(&mut Entry) -> bool) {
        self.lines.iter_mut().for_each(|line| line.retain_mut(&mut keeps));
    }

    /// The client of a session has left.
    pub(super) fn on_departure(&mut self, session: SessionId) {
        let [present, departed] = &mut self.lines;
        let place = present.iter().rposition(|(waiting, _)| *waiting == session);
        departed.extend(place.and_then(|place| present.remove(place)));
    }

    /// Moves a session that needs little to the front of each line.
    pub(super) fn prefer(&mut self, needs: impl Fn(SessionId) -> u64) {
        for line in &mut self.lines {
            let ends = (0..line.len()).take(CANDIDATES_MAX);
            let ends = ends.chain((0..line.len()).rev().take(CANDIDATES_MAX));
            let place = ends.min_by_key(|place| needs(line[*place].0));
            if let Some(entry) = place.and_then(|place| line.remove(place)) {
                line.push_front(entry);
            }
        }
    }
}
