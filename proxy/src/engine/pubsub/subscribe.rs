//! SUBSCRIBE, UNSUBSCRIBE and similar commands, and their confirmations.
//!
//! A request gets one confirmation per name. They are separate replies, so messages may come
//! between them. The request waits until no other request is in flight, sends the confirmations one
//! by one, and ends with an empty reply. Later subscriptions do not wait for it, as some clients
//! subscribe to many channels one by one without reading the confirmations. A PUBLISH on another
//! connection can still overtake a subscription that is not confirmed.

use super::Form;
use super::subscriptions::{Pending, Subscriptions};
use super::topic::Word;
use crate::command::{CommandId, ids};
use crate::engine::Engine;
use crate::engine::connections::flags::Flags;
use crate::engine::connections::session::Flow;
use crate::engine::servers::apart::APART_BYTES_MIN;
use crate::ids::SessionId;
use crate::resp::{Protocol, Request, write};
use std::collections::BTreeSet;

/// The commands that a subscribed RESP2 session may run.
const ALLOWED: [CommandId; 9] = [
    ids::PING,
    ids::SUBSCRIBE,
    ids::SSUBSCRIBE,
    ids::UNSUBSCRIBE,
    ids::SUNSUBSCRIBE,
    ids::PSUBSCRIBE,
    ids::PUNSUBSCRIBE,
    ids::QUIT,
    ids::RESET,
];

/// Whether a command subscribes.
pub(in crate::engine) fn subscribes(id: CommandId) -> bool {
    [ids::SUBSCRIBE, ids::PSUBSCRIBE, ids::SSUBSCRIBE].contains(&id)
}

/// The state of a subscription that has not been confirmed to the client.
enum Standing {
    /// At least one server has not confirmed it.
    Waits,
    /// All servers that matter have confirmed it.
    On,
    /// It is impossible, for this reason.
    Refused(String),
}

/// The reply to PING for a subscribed RESP2 session. It must look like a message.
pub(in crate::engine) fn pong(request: &Request<'_>) -> Vec<u8> {
    let mut reply = Vec::new();
    write::push(&mut reply, Protocol::Resp2, 2);
    write::bulk(&mut reply, b"pong");
    write::bulk(&mut reply, if request.len() > 1 { request.arg(1) } else { b"" });
    reply
}

impl Engine {
    /// The sessions that are subscribed to a channel which their user may no longer use.
    pub(in crate::engine) fn forbidden_subscribers(&self) -> BTreeSet<SessionId> {
        let topics = self.hub.topics.iter().filter(|(_, topic)| !topic.is_note());
        let sessions = topics.flat_map(|(_, topic)| {
            let is_forbidden = |session: &SessionId| {
                let is_pattern = topic.form == Form::Pattern;
                self.is_open(*session)
                    && !self.user(*session).may_use_channel(&topic.name, is_pattern)
            };
            topic.subscribers.iter().chain(topic.waiting.keys()).copied().filter(is_forbidden)
        });
        sessions.collect()
    }

    /// SUBSCRIBE, PSUBSCRIBE or SSUBSCRIBE.
    pub(in crate::engine) fn subscribe(
        &mut self,
        session: SessionId,
        id: CommandId,
        form: Form,
        request: &Request<'_>,
    ) -> Flow {
        // A server might close the connection that all subscribers share, and would do so again on
        // each retry.
        if (1..request.len()).any(|arg| request.arg(arg).len() >= APART_BYTES_MIN) {
            let text = format!("ERR a channel name must be shorter than {APART_BYTES_MIN} bytes");
            return self.reject(session, id, &text);
        }
        // A subscription that follows other subscriptions runs immediately.
        if !self.is_subscribing(session)
            && let Some(flow) = self.wait_until_quiet(session)
        {
            return flow;
        }
        self.count_local(id);
        for arg in 1..request.len() {
            let topic = self.hub.topic(form, request.arg(arg));
            self.hub.topics[topic as usize].wait(session);
            self.subscribe_on_servers(topic);
            let target = self.sessions[session].subscriptions_mut();
            let is_last = arg + 1 == request.len();
            target.pending.push_back(Pending { topic, is_last, held: Vec::new() });
        }
        let target = &mut self.sessions[session];
        target.sequence();
        target.wants_silence();
        self.send_confirmations(session);
        if self.is_subscribing(session) {
            // Other requests wait.
            self.sessions[session].flags.set(Flags::BEHIND);
        }
        Flow::Next
    }

    /// Whether a session is waiting for a confirmation.
    pub(in crate::engine) fn is_subscribing(&self, session: SessionId) -> bool {
        let subscriptions = self.sessions.get(session).and_then(|target| target.subscriptions());
        subscriptions.is_some_and(Subscriptions::is_pending)
    }

    /// Sends the confirmations whose turn has come, and continues with the session after the last
    /// one.
    pub(super) fn send_confirmations(&mut self, session: SessionId) {
        while self.is_subscribing(session) {
            let topic = self.sessions[session].subscriptions_mut().pending[0].topic;
            let standing = self.standing(topic);
            if matches!(standing, Standing::Waits) {
                return;
            }
            let taken = self.sessions[session].subscriptions_mut().take_pending();
            let Some(Pending { is_last, held, .. }) = taken else { return };
            self.hub.topics[topic as usize].end_wait(session);
            match standing {
                Standing::Refused(text) => {
                    self.release_topic(topic);
                    self.say_error(session, &text);
                }
                _ => {
                    self.join(session, topic);
                    self.hub.counters.delivered += held.len() as u64;
                    held.iter().for_each(|message| self.push_shared_to_session(session, message));
                }
            }
            if is_last {
                self.end_subscribe(session);
            }
        }
    }

    /// Sends one of the separate replies to the present request. As in Redis, CLIENT REPLY OFF does
    /// not suppress it.
    fn reply_element(&mut self, session: SessionId, element: &[u8]) {
        let target = &mut self.sessions[session];
        if !target.flags.has(Flags::DEAD) {
            target.reply_element(&mut self.pool, element);
            self.after_output(session);
        }
    }

    fn say_error(&mut self, session: SessionId, text: &str) {
        let mut reply = Vec::new();
        write::error(&mut reply, text);
        self.reply_element(session, &reply);
    }

    /// Subscribes a session and sends the confirmation.
    fn join(&mut self, session: SessionId, topic: u32) {
        let target = &mut self.hub.topics[topic as usize];
        target.subscribers.insert(session);
        let (form, name) = (target.form, std::rc::Rc::clone(&target.name));
        let holder = &mut self.sessions[session];
        holder.subscriptions_mut().insert(form, topic);
        holder.note_hears_only();
        self.send_confirmation(session, form.subscribe(), Some(&name), form);
        self.keep_note(topic);
    }

    fn send_confirmation(
        &mut self,
        session: SessionId,
        word: &[u8],
        name: Option<&[u8]>,
        form: Form,
    ) {
        let target = &self.sessions[session];
        let (protocol, subscriptions) = (target.protocol, target.subscriptions());
        let count = subscriptions.map_or(0, |held| held.shown_count(form));
        let mut reply = Vec::new();
        write::push(&mut reply, protocol, 3);
        write::bulk(&mut reply, word);
        match name {
            Some(name) => write::bulk(&mut reply, name),
            None => write::null(&mut reply, protocol),
        }
        write::integer(&mut reply, count as i64);
        self.reply_element(session, &reply);
    }

    /// Completes a request after its last confirmation was sent.
    fn end_subscribe(&mut self, session: SessionId) {
        self.forget_if_empty(session);
        let sequence = self.sessions[session].head;
        self.deliver(session, sequence, b"");
    }

    /// The state of a topic at the servers that matter for it.
    fn standing(&self, topic: u32) -> Standing {
        let target = &self.hub.topics[topic as usize];
        let servers = self.servers_of(target);
        let mut down = None;
        let mut confirmed = 0;
        for (place, server) in servers.iter().enumerate() {
            let Some(backend) = self.routes.subscriber_of(*server) else { return Standing::Waits };
            match target.word(backend) {
                Some(Word::Confirmed) => confirmed += 1,
                Some(Word::Refused(text)) => return Standing::Refused(text.to_string()),
                _ if self.backends[backend].takes_requests() => return Standing::Waits,
                // Publishing to a server that is down fails, so no message is missed there. The
                // first server is different, because PUBLISH goes there.
                _ if target.on_all_masters || place > 0 => down = Some(backend),
                _ => return Standing::Refused(self.down_text(backend)),
            }
        }
        match down {
            _ if confirmed > 0 => Standing::On,
            Some(backend) => Standing::Refused(self.down_text(backend)),
            None => Standing::Refused(match target.on_all_masters {
                true => "ERR no group serves any slot".into(),
                false => format!("ERR slot {} is offline: no group serves it", target.slot),
            }),
        }
    }

    /// Sends confirmations to the sessions that wait for a topic.
    pub(super) fn confirm_waiting(&mut self, topic: u32) {
        let Some(target) = self.hub.topics.get(topic as usize) else { return };
        let waiting: Vec<SessionId> = target.waiting.keys().copied().collect();
        for session in waiting {
            self.send_confirmations(session);
        }
    }

    /// UNSUBSCRIBE, PUNSUBSCRIBE or SUNSUBSCRIBE. Without names, it ends all subscriptions.
    pub(in crate::engine) fn unsubscribe(
        &mut self,
        session: SessionId,
        id: CommandId,
        form: Form,
        request: &Request<'_>,
    ) -> Flow {
        if let Some(flow) = self.wait_until_quiet(session) {
            return flow;
        }
        self.count_local(id);
        let word = form.unsubscribe();
        let target = &mut self.sessions[session];
        target.sequence();
        target.wants_silence();
        if request.len() > 1 {
            for arg in 1..request.len() {
                let name = request.arg(arg);
                if let Some(topic) = self.hub.find(form, name) {
                    self.part(session, form, topic);
                }
                self.send_confirmation(session, word, Some(name), form);
            }
        } else {
            let subscriptions = self.sessions[session].subscriptions();
            let topics = subscriptions.map_or_else(Vec::new, |held| held.of(form));
            if topics.is_empty() {
                self.send_confirmation(session, word, None, form);
            }
            for topic in topics {
                let name = std::rc::Rc::clone(&self.hub.topics[topic as usize].name);
                self.part(session, form, topic);
                self.send_confirmation(session, word, Some(&name), form);
            }
        }
        self.end_subscribe(session);
        Flow::Next
    }

    /// Ends one subscription of a session, if it exists.
    fn part(&mut self, session: SessionId, form: Form, topic: u32) {
        let holder = &mut self.sessions[session];
        if holder.subscriptions().is_none() {
            return;
        }
        if holder.subscriptions_mut().remove(form, topic) {
            holder.note_hears_only();
            self.hub.topics[topic as usize].subscribers.remove(&session);
            self.release_topic(topic);
        }
    }

    fn forget_if_empty(&mut self, session: SessionId) {
        let target = &mut self.sessions[session];
        let empty = |held: &Subscriptions| !held.any() && !held.is_pending();
        if target.subscriptions().is_some_and(empty) {
            target.own_mut().subscriptions = None;
            target.tidy_own();
        }
    }

    /// Ends all subscriptions of a session that is closed or sent RESET.
    pub(in crate::engine) fn end_subscriptions(&mut self, session: SessionId) {
        let target = &mut self.sessions[session];
        let Some(own) = &mut target.own else { return };
        let Some(subscriptions) = own.subscriptions.take() else { return };
        target.tidy_own();
        target.note_hears_only();
        for form in [Form::Channel, Form::Pattern, Form::Shard] {
            for topic in subscriptions.of(form) {
                self.hub.topics[topic as usize].subscribers.remove(&session);
                self.release_topic(topic);
            }
        }
        for Pending { topic, .. } in subscriptions.pending {
            self.hub.topics[topic as usize].end_wait(session);
            self.release_topic(topic);
        }
    }

    /// Refuses a command that a subscribed RESP2 session may not run.
    pub(in crate::engine) fn refuse_while_subscribed(
        &mut self,
        session: SessionId,
        id: CommandId,
    ) -> Option<Flow> {
        if ALLOWED.contains(&id) {
            return None;
        }
        let text = format!(
            "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET \
             are allowed in this context",
            id.command().name
        );
        Some(self.reject(session, id, &text))
    }
}
