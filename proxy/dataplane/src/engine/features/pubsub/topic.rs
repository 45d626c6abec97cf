//! A channel or a pattern: its subscribers, and its state at the servers.

use super::Form;
use super::notification::is_of_keyspace;
use crate::ids::{BackendId, SessionId};
use crate::slots;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The last request to a server about a topic, and the server's reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SubscriptionState {
    /// Subscribing; the reply is pending.
    Asked,
    /// Subscribed: the server has confirmed.
    Confirmed,
    /// The server refused the subscription with this error.
    Refused(Rc<str>),
    /// Unsubscribing; the reply is pending.
    Leaving,
}

/// The state of a topic at one server.
#[derive(Debug)]
pub(super) struct TopicAtServer {
    /// The subscriber connection.
    pub(super) backend: BackendId,
    pub(super) word: SubscriptionState,
    /// How many replies are pending. The last of them belongs to `word`.
    pub(super) missing: u32,
}

/// A channel or a pattern.
#[derive(Debug)]
pub(super) struct Topic {
    pub(super) form: Form,
    pub(super) name: Rc<[u8]>,
    /// Whether it is subscribed on every master.
    pub(super) on_all_masters: bool,
    pub(super) slot: u16,
    /// Sessions with a confirmed subscription.
    pub(super) subscribers: BTreeSet<SessionId>,
    /// Sessions with an unconfirmed subscription, and how many such requests each has.
    pub(super) waiting: BTreeMap<SessionId, u32>,
    pub(super) places: Vec<TopicAtServer>,
    /// The number of subscribers in the note, and the topic that is the note; see
    /// [`super::counts`].
    pub(super) note: Option<(usize, u32)>,
    /// If this topic is a note: the topic that it is about.
    pub(super) about: Option<u32>,
}

impl Topic {
    pub(super) fn new(form: Form, name: Rc<[u8]>) -> Self {
        Self {
            form,
            on_all_masters: form == Form::Pattern
                || (form == Form::Channel && is_of_keyspace(&name)),
            slot: slots::slot(&name),
            name,
            subscribers: BTreeSet::new(),
            waiting: BTreeMap::new(),
            places: Vec::new(),
            note: None,
            about: None,
        }
    }

    /// Whether it is a note with the number of another topic's subscribers.
    pub(super) fn is_note(&self) -> bool {
        self.about.is_some()
    }

    /// Whether a session is subscribed or subscribing, or another topic needs it.
    pub(super) fn is_wanted(&self) -> bool {
        !self.subscribers.is_empty() || !self.waiting.is_empty() || self.is_note()
    }

    /// Adds a pending request of a session.
    pub(super) fn wait(&mut self, session: SessionId) {
        *self.waiting.entry(session).or_default() += 1;
    }

    /// Removes a pending request of a session.
    pub(super) fn end_wait(&mut self, session: SessionId) {
        if let Some(count) = self.waiting.get_mut(&session) {
            *count -= 1;
            if *count == 0 {
                self.waiting.remove(&session);
            }
        }
    }

    pub(super) fn place(&mut self, backend: BackendId) -> Option<&mut TopicAtServer> {
        self.places.iter_mut().find(|place| place.backend == backend)
    }

    /// The state of the topic at the server of this connection.
    pub(super) fn word(&self, backend: BackendId) -> Option<&SubscriptionState> {
        let place = self.places.iter().find(|place| place.backend == backend)?;
        Some(&place.word)
    }
}
