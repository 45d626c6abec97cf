//! Sends subscriptions to the servers, on one connection to each master, and handles the replies.

use super::topic::{SubscriptionState, Topic, TopicAtServer};
use super::{PubSub, message};
use crate::command::ids;
use crate::engine::core::{Core, Kind, State};
use crate::engine::features::pubsub::servers::subscriber;
use crate::ids::BackendId;
use crate::resp::encode;
use std::rc::Rc;

/// A request whose reply comes behind all messages that the server has sent before.
pub(super) const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";

impl PubSub {
    /// Subscribes a topic on every server that matters for it and is available.
    pub(super) fn subscribe_on_servers(&mut self, core: &mut Core, topic: u32) {
        for server in servers_of(core, &self.topics[topic as usize]) {
            let backend = subscriber(core, server);
            let target = &mut self.topics[topic as usize];
            match target.word(backend) {
                Some(SubscriptionState::Asked | SubscriptionState::Confirmed) => continue,
                _ if !core.backends[backend].takes_requests() => continue,
                None => {
                    let place =
                        TopicAtServer { backend, word: SubscriptionState::Asked, missing: 0 };
                    target.places.push(place);
                }
                Some(SubscriptionState::Refused(_) | SubscriptionState::Leaving) => {}
            }
            self.listen_for_marks(core, backend, topic);
            self.tell(core, topic, backend, SubscriptionState::Asked);
        }
    }

    /// Sends the next request about a topic to a server that already has an entry for it.
    fn tell(&mut self, core: &mut Core, topic: u32, backend: BackendId, word: SubscriptionState) {
        let target = &mut self.topics[topic as usize];
        let (form, name) = (target.form, Rc::clone(&target.name));
        let Some(place) = target.place(backend) else { return };
        place.missing += 1;
        let command =
            if word == SubscriptionState::Leaving { form.unsubscribe() } else { form.subscribe() };
        place.word = word;
        core.ask(
            backend,
            ids::SUBSCRIBE,
            Kind::Topic { topic },
            &encode::request(&[command, &name]),
        );
    }

    /// Whether the server at this address has confirmed all of its subscriptions.
    #[cfg(test)]
    pub(crate) fn has_all_subscriptions(&self, core: &Core, address: &str) -> bool {
        let backend = core.routes.subscriber_at(&crate::topology::Address::from(address));
        self.topics.iter().filter(|(_, topic)| topic.is_wanted()).all(|(_, topic)| {
            let servers = servers_of(core, topic);
            let is_meant = servers.iter().any(|server| *core.routes.address(*server) == *address);
            let word = backend.and_then(|backend| topic.word(backend));
            !is_meant || word == Some(&SubscriptionState::Confirmed)
        })
    }

    /// Unsubscribes a topic from the servers if it is no longer needed.
    pub(super) fn release_topic(&mut self, core: &mut Core, topic: u32) {
        self.update_note(core, topic);
        if !self.topics.contains(topic as usize) {
            return;
        }
        if !self.topics[topic as usize].is_wanted() {
            self.leave_servers(core, topic, |_| true);
            self.leave_marks(core, topic);
            self.drop_if_over(topic);
        }
    }

    /// Unsubscribes a topic on the connections selected by `which`.
    pub(super) fn leave_servers(
        &mut self,
        core: &mut Core,
        topic: u32,
        which: impl Fn(BackendId) -> bool,
    ) {
        let target = &mut self.topics[topic as usize];
        // A server that has refused the topic has nothing to unsubscribe.
        target.places.retain(|place| {
            !(which(place.backend)
                && matches!(place.word, SubscriptionState::Refused(_))
                && place.missing == 0)
        });
        let told = target.places.iter().filter(|place| place.word != SubscriptionState::Leaving);
        let told: Vec<BackendId> =
            told.map(|place| place.backend).filter(|told| which(*told)).collect();
        for backend in told {
            self.tell(core, topic, backend, SubscriptionState::Leaving);
        }
    }

    /// Handles a complete message or reply on a subscriber connection.
    #[cold]
    pub(crate) fn on_feed_reply(&mut self, core: &mut Core, backend: BackendId, bytes: &[u8]) {
        let mut whole = std::mem::take(&mut core.backends[backend].reply.partial);
        let bytes = match whole.is_empty() {
            true => bytes,
            false => {
                whole.extend_from_slice(bytes);
                &whole
            }
        };
        if let Some(message) = message::read(bytes) {
            return self.on_message(core, backend, &message, bytes);
        }
        let Some(entry) = core.backends[backend].in_flight.pop_front() else {
            return core.fail_backend(backend, "received a reply without a request");
        };
        match entry.kind {
            Kind::Topic { topic } => self.on_subscription_reply(core, backend, topic, bytes),
            Kind::Flush { hold } => {
                self.end_hold(core, hold);
                self.end_handovers(core, |_, number| number == hold);
            }
            _ => core.on_pong(backend, &entry),
        }
    }

    /// Handles the reply to SUBSCRIBE or UNSUBSCRIBE.
    fn on_subscription_reply(
        &mut self,
        core: &mut Core,
        backend: BackendId,
        topic: u32,
        reply: &[u8],
    ) {
        let Some(target) = self.topics.get_mut(topic as usize) else { return };
        let about = target.about;
        let Some(place) = target.place(backend) else { return };
        place.missing -= 1;
        if place.missing > 0 {
            return;
        }
        match (&place.word, reply.strip_prefix(b"-")) {
            (SubscriptionState::Leaving, _) => {
                target.places.retain(|place| place.backend != backend)
            }
            (_, None) => place.word = SubscriptionState::Confirmed,
            (_, Some(text)) => {
                let text = String::from_utf8_lossy(text).trim_end().to_string();
                place.word = SubscriptionState::Refused(text.clone().into());
                if target.is_refused() {
                    self.on_refused(core, backend, topic, &text);
                }
            }
        }
        self.confirm_waiting(core, topic);
        if self.topics.contains(topic as usize) {
            self.release_topic(core, topic);
        }
        if let Some(about) = about {
            // The number of subscribers may have changed in the meantime.
            self.update_note(core, about);
        }
    }

    /// Subscribes all topics on a subscriber connection that has become ready, unless they are
    /// already on their way.
    pub(crate) fn on_feed_ready(&mut self, core: &mut Core, backend: BackendId) {
        if core.backends[backend].retired {
            return;
        }
        let again = !self.known.insert(backend);
        self.counters.reconnects += u64::from(again);
        for topic in self.all() {
            if self.topics[topic as usize].is_wanted() {
                self.subscribe_on_servers(core, topic);
            }
        }
    }

    /// Handles a subscriber connection that is lost or no longer needed. Its server has dropped all
    /// subscriptions, or drops them when the connection is closed.
    pub(crate) fn on_feed_lost(&mut self, core: &mut Core, backend: BackendId) {
        // Update all topics first, because the loop below may unsubscribe others.
        for (_, topic) in &mut self.topics {
            topic.places.retain(|place| place.backend != backend);
        }
        for topic in self.all() {
            self.confirm_waiting(core, topic);
            if self.topics.contains(topic as usize) {
                self.release_topic(core, topic);
            }
        }
        let target = &core.backends[backend];
        let is_open = target.state == State::Ready;
        if target.retired {
            self.known.remove(&backend);
        }
        if is_open && group_has_left(core, backend) && !self.is_idle() {
            // The connection stays open until the reply has come, behind everything that was
            // published there.
            return core.ask(backend, ids::SUBSCRIBE, Kind::Ping, PING);
        }
        self.end_holds_of(core, backend);
        self.stop_listening(core, backend);
    }
}

/// The indexes of the servers on which a topic is subscribed. The one that has the channel now
/// is first.
pub(super) fn servers_of(core: &Core, topic: &Topic) -> Vec<u16> {
    if topic.on_all_masters {
        return core.routes.masters().collect();
    }
    let mut servers: Vec<u16> = core.routes.masters_of(topic.slot).collect();
    if !topic.is_note() {
        // Messages published by a script are sent by the server of the script's keys.
        let slots = core.routes.topology.placement.slots_of_name(&topic.name);
        for server in slots.flat_map(|slot| core.routes.masters_of(slot)) {
            if !servers.contains(&server) {
                servers.push(server);
            }
        }
    }
    servers
}

/// Whether the topology no longer has the group of this connection's server, because the group
/// has given away its last slot. What was published there before is still delivered.
pub(super) fn group_has_left(core: &Core, backend: BackendId) -> bool {
    let group = core.backends[backend].group;
    core.routes.topology.groups.iter().all(|known| known.id != group)
}
