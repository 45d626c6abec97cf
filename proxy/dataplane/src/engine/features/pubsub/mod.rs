//! Publish and subscribe. One connection to each master is subscribed for all sessions of the
//! shard.
//!
//! A channel belongs to the master of its slot, so PUBLISH goes there like a command with a key.
//! Patterns and the channels of keyspace notifications have no slot: notifications are sent by the
//! server that has the key. They are subscribed on every master. A [`topic::Topic`] is a channel or
//! a pattern with its subscribers. Each server gets one subscription, however many subscribers
//! there are.
//!
//! - [`subscribe`] and [`publish`] run the clients' commands.
//! - [`subscriptions`] has the subscriptions of one session.
//! - [`servers`] chooses the servers for a topic, and has the connections to them.
//! - [`feed`] sends subscriptions to the servers and handles their replies.
//! - [`refused`] retries subscriptions that a server has refused.
//! - [`message`] delivers messages, and [`hold`] keeps them in order while a slot moves.
//! - [`notification`] reads keyspace notifications, and [`owner`] drops those about copies of keys.
//! - [`counts`] counts subscribers for the servers, and [`census`] for the cluster port.
//! - [`follow`] applies a new topology.
//!
//! A client gets its confirmation after every server that matters has confirmed. So it misses
//! nothing that is published afterwards.

mod census;
mod counts;
mod feed;
mod follow;
mod hold;
mod message;
mod notification;
mod owner;
mod publish;
mod refused;
mod servers;
mod subscribe;
mod subscriptions;
mod topic;
use crate::ids::{BackendId, SessionId};
use crate::stats::PubsubStats;
use ahash::AHashMap;
pub(crate) use census::Ending;
use hold::Holds;
use owner::Handovers;
pub(crate) use publish::publish;
use refused::Retries;
use slab::Slab;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
pub(crate) use subscribe::refuse_while_subscribed;
pub(crate) use subscribe::{not_while_subscribed, pong, subscribes};
use subscriptions::Subscriptions;
use topic::Topic;

/// The three kinds of subscriptions, each with its own namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// SUBSCRIBE
    Channel,
    /// PSUBSCRIBE
    Pattern,
    /// SSUBSCRIBE
    Shard,
}

impl Form {
    /// The command that subscribes. Its confirmation begins with the same word.
    fn subscribe(self) -> &'static [u8] {
        match self {
            Self::Channel => b"subscribe",
            Self::Pattern => b"psubscribe",
            Self::Shard => b"ssubscribe",
        }
    }

    /// The command that unsubscribes. Its confirmation begins with the same word.
    fn unsubscribe(self) -> &'static [u8] {
        match self {
            Self::Channel => b"unsubscribe",
            Self::Pattern => b"punsubscribe",
            Self::Shard => b"sunsubscribe",
        }
    }
}

/// All subscriptions of a shard's sessions.
#[derive(Debug, Default)]
pub(crate) struct PubSub {
    topics: Slab<Topic>,
    /// The topic by form and name.
    names: [AHashMap<Rc<[u8]>, u32>; 3],
    sessions: BTreeMap<SessionId, Subscriptions>,
    holds: Holds,
    handovers: Handovers,
    retries: Retries,
    /// The subscriber connections that have been ready at least once.
    known: BTreeSet<BackendId>,
    counters: PubsubStats,
}

impl PubSub {
    /// Whether there are no subscriptions, and no server has to be told so.
    pub(crate) fn is_idle(&self) -> bool {
        self.topics.is_empty()
    }

    /// Drops messages that are held although nobody is subscribed.
    fn forget_held(&mut self) {
        self.holds.forget();
    }

    fn find(&self, form: Form, name: &[u8]) -> Option<u32> {
        self.names[form as usize].get(name).copied()
    }

    /// The topic with this name. It is created on first use.
    fn topic(&mut self, form: Form, name: &[u8]) -> u32 {
        if let Some(topic) = self.find(form, name) {
            return topic;
        }
        let name: Rc<[u8]> = Rc::from(name);
        let topic = self.topics.insert(Topic::new(form, Rc::clone(&name))) as u32;
        self.names[form as usize].insert(name, topic);
        topic
    }

    /// Removes a topic that is not needed if no reply about it is pending.
    fn drop_if_over(&mut self, topic: u32) {
        let target = &self.topics[topic as usize];
        if !target.is_wanted() && target.places.is_empty() && target.note.is_none() {
            let target = self.topics.remove(topic as usize);
            self.names[target.form as usize].remove(&target.name);
        }
    }

    /// The index of every topic, in an order that does not depend on hashes.
    fn all(&self) -> Vec<u32> {
        self.topics.iter().map(|(topic, _)| topic as u32).collect()
    }

    /// The counters, and the present number of subscriptions.
    pub(crate) fn stats(&self) -> PubsubStats {
        let subscribed = |form: Form| {
            let topics = self.topics.iter().map(|(_, topic)| topic);
            topics.filter(|topic| topic.form == form && !topic.subscribers.is_empty()).count()
                as u64
        };
        PubsubStats {
            channels: subscribed(Form::Channel),
            patterns: subscribed(Form::Pattern),
            shard_channels: subscribed(Form::Shard),
            refused: self.topics.iter().filter(|(_, topic)| topic.is_refused()).count() as u64,
            ..self.counters
        }
    }

    /// No subscriptions, but the same counters.
    pub(crate) fn emptied(&self) -> Self {
        Self { counters: self.counters, ..Self::default() }
    }

    pub(crate) fn reset_stats(&mut self) {
        self.counters = PubsubStats::default();
    }

    pub(crate) fn subscriptions(&self, session: SessionId) -> Option<&Subscriptions> {
        self.sessions.get(&session)
    }

    fn subscriptions_mut(&mut self, session: SessionId) -> &mut Subscriptions {
        self.sessions.entry(session).or_default()
    }

    /// For the audit: the sessions for which it holds anything.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = &SessionId> {
        self.sessions.keys()
    }
}
