//! The writes that a model server has executed or received, in order. This is all of its data.

use std::cell::Cell;
use std::collections::HashSet;

use crate::server::Marks;

/// One write in a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Write {
    Client(u64),
    Marks(Marks),
    Tick(u64),
    /// The number that proxies increment to have earlier writes confirmed.
    Acks(u64),
    /// The run id that was admitted.
    Run(u64),
}

/// What the reserved keys hold.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Reserved {
    pub(super) marks: Marks,
    pub(super) tick: u64,
    pub(super) acks: u64,
    pub(super) run: u64,
    /// How many keys clients have written.
    pub(super) keys: u64,
}

/// A write, with the reserved keys after it. Its id is unique, and copies have the same one. So two
/// histories that have the same id in one place are equal up to there.
#[derive(Debug, Clone, Copy)]
struct Entry {
    id: u64,
    write: Write,
    reserved: Reserved,
}

#[derive(Debug, Default)]
pub(super) struct History {
    entries: Vec<Entry>,
}

thread_local! {
    static LAST_ID: Cell<u64> = const { Cell::new(0) };
}

impl History {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Adds a write. Returns its place and its id.
    pub(super) fn push(&mut self, write: Write) -> (usize, u64) {
        let mut reserved = self.reserved();
        match write {
            Write::Client(_) => reserved.keys += 1,
            Write::Marks(marks) => reserved.marks = marks,
            Write::Tick(tick) => reserved.tick = tick,
            Write::Acks(acks) => reserved.acks = acks,
            Write::Run(run) => reserved.run = run,
        }
        let id = LAST_ID.get() + 1;
        LAST_ID.set(id);
        self.entries.push(Entry { id, write, reserved });
        (self.len() - 1, id)
    }

    pub(super) fn reserved(&self) -> Reserved {
        self.entries.last().map_or_else(Reserved::default, |entry| entry.reserved)
    }

    /// Whether it has the write with this id in this place.
    pub(super) fn has(&self, (place, id): (usize, u64)) -> bool {
        self.entries.get(place).is_some_and(|entry| entry.id == id)
    }

    /// Whether it has everything that another one has.
    pub(super) fn continues(&self, other: &History) -> bool {
        other.entries.last().is_none_or(|last| self.has((other.len() - 1, last.id)))
    }

    pub(super) fn truncate(&mut self, len: usize) {
        self.entries.truncate(len);
    }

    /// Becomes the first `len` writes of another history.
    pub(super) fn copy(&mut self, other: &History, len: usize) {
        let kept = if other.continues(self) { self.len() } else { 0 };
        self.entries.truncate(kept);
        self.entries.extend_from_slice(&other.entries[kept..len]);
    }

    /// Its length some seconds ago. A tick is written once a second.
    pub(super) fn len_before(&self, seconds: usize) -> usize {
        let ticks = self.entries.iter().enumerate().rev();
        let mut ticks = ticks.filter(|(_, entry)| matches!(entry.write, Write::Tick(1..)));
        ticks.nth(seconds).map_or(0, |(place, _)| place)
    }

    /// The writes of clients.
    pub(super) fn clients(&self) -> HashSet<u64> {
        let client = |entry: &Entry| match entry.write {
            Write::Client(number) => Some(number),
            _ => None,
        };
        self.entries.iter().filter_map(client).collect()
    }
}
