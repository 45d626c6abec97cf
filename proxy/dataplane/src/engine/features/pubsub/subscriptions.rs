//! The subscriptions of one session.

use super::Form;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

/// The subscriptions of one session, by topic.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    channels: BTreeSet<u32>,
    patterns: InOrder,
    shard_channels: BTreeSet<u32>,
    /// The confirmations that have not been sent, in order.
    pub(super) pending: VecDeque<Pending>,
    /// The size in bytes of all messages that wait for confirmations.
    held_bytes: usize,
    /// It would miss keyspace notifications if its patterns matched any; see [`super::census`].
    pub(super) is_deprived: bool,
}

/// A confirmation that a session is waiting for.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) topic: u32,
    /// It is the last one of its request.
    pub(super) is_last: bool,
    /// Messages that have already arrived. They are sent after the confirmation.
    pub(super) held: Vec<Rc<Vec<u8>>>,
}

/// Topics in the order of their subscription, as Redis keeps patterns.
#[derive(Debug, Default)]
struct InOrder {
    places: BTreeMap<u32, u64>,
    topics: BTreeMap<u64, u32>,
}

impl InOrder {
    fn insert(&mut self, topic: u32) {
        let next = self.topics.last_key_value().map_or(0, |(last, _)| last + 1);
        if let Entry::Vacant(place) = self.places.entry(topic) {
            place.insert(next);
            self.topics.insert(next, topic);
        }
    }

    /// Removes a topic and returns whether it was there.
    fn remove(&mut self, topic: u32) -> bool {
        let place = self.places.remove(&topic);
        place.and_then(|place| self.topics.remove(&place)).is_some()
    }
}

impl Subscriptions {
    /// How many channels, patterns and shard channels it is subscribed to.
    pub(crate) fn counts(&self) -> [usize; 3] {
        [self.channels.len(), self.patterns.places.len(), self.shard_channels.len()]
    }

    /// Whether it is subscribed to anything.
    pub(crate) fn any(&self) -> bool {
        self.counts() != [0; 3]
    }

    /// Whether it waits for a confirmation.
    pub(crate) fn is_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Buffers a message of a topic until its confirmation has been sent. Returns how many bytes
    /// are buffered.
    pub(super) fn hold_until_confirmed(&mut self, topic: u32, message: Rc<Vec<u8>>) -> usize {
        if let Some(pending) = self.pending.iter_mut().find(|pending| pending.topic == topic) {
            self.held_bytes += message.len();
            pending.held.push(message);
        }
        self.held_bytes
    }

    /// Removes and returns the first pending confirmation.
    pub(super) fn take_pending(&mut self) -> Option<Pending> {
        let taken = self.pending.pop_front()?;
        self.held_bytes -= taken.held.iter().map(|message| message.len()).sum::<usize>();
        Some(taken)
    }

    /// How many requests wait for confirmations.
    pub(crate) fn requests(&self) -> usize {
        self.pending.iter().filter(|pending| pending.is_last).count()
    }

    /// The number that Redis puts into a confirmation: channels and patterns are counted together.
    pub(super) fn shown_count(&self, form: Form) -> usize {
        match form {
            Form::Channel | Form::Pattern => self.channels.len() + self.patterns.places.len(),
            Form::Shard => self.shard_channels.len(),
        }
    }

    pub(super) fn insert(&mut self, form: Form, topic: u32) {
        match form {
            Form::Channel => _ = self.channels.insert(topic),
            Form::Shard => _ = self.shard_channels.insert(topic),
            Form::Pattern => self.patterns.insert(topic),
        }
    }

    /// Whether it was there.
    pub(super) fn remove(&mut self, form: Form, topic: u32) -> bool {
        match form {
            Form::Channel => self.channels.remove(&topic),
            Form::Shard => self.shard_channels.remove(&topic),
            Form::Pattern => self.patterns.remove(topic),
        }
    }

    pub(super) fn of(&self, form: Form) -> Vec<u32> {
        match form {
            Form::Channel => self.channels.iter().copied().collect(),
            Form::Pattern => self.patterns.topics.values().copied().collect(),
            Form::Shard => self.shard_channels.iter().copied().collect(),
        }
    }
}
