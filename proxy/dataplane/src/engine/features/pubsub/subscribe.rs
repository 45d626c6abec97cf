//! SUBSCRIBE, UNSUBSCRIBE and similar commands, and their confirmations.
//!
//! A request gets one confirmation per name. They are separate replies, so messages may come
//! between them. The request waits until no other request is in flight, sends the confirmations one
//! by one, and ends with an empty reply. Later subscriptions do not wait for it, as some clients
//! subscribe to many channels one by one without reading the confirmations. A PUBLISH on another
//! connection can still overtake a subscription that is not confirmed.

use super::subscriptions::{Pending, Subscriptions};
use super::topic::SubscriptionState;
use super::{Form, PubSub};
use crate::command::{CommandId, ids};
use crate::engine::core::servers::apart::APART_BYTES_MIN;
use crate::engine::core::{Call, Core, Flags, Flow};
use crate::engine::features::pubsub::feed::servers_of;
use crate::ids::{BackendId, SessionId};
use crate::resp::{Protocol, Request, encode, write};
use codis_conventions::errors::ErrorClass;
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
pub(crate) fn subscribes(id: CommandId) -> bool {
    [ids::SUBSCRIBE, ids::PSUBSCRIBE, ids::SSUBSCRIBE].contains(&id)
}

/// The state of a subscription that has not been confirmed to the client.
enum Confirmation {
    /// At least one server has not confirmed it.
    Waits,
    /// All servers that matter have confirmed it.
    On,
    /// It is impossible, for this reason.
    Refused(String),
}

/// The state of a subscription whose server is down. Each failed attempt to connect checks again.
fn unavailable(core: &Core, backend: BackendId) -> Confirmation {
    match core.failover_deadline(backend) {
        Some(_) => Confirmation::Waits,
        None => Confirmation::Refused(core.down_text(backend)),
    }
}

/// The reply to PING for a subscribed RESP2 session. It must look like a message.
pub(crate) fn pong(request: &Request<'_>) -> Vec<u8> {
    let mut reply = Vec::new();
    write::push(&mut reply, Protocol::Resp2, 2);
    write::bulk(&mut reply, b"pong");
    write::bulk(&mut reply, if request.len() > 1 { request.arg(1) } else { b"" });
    reply
}

impl PubSub {
    /// The sessions that are subscribed to a channel which their user may no longer use.
    pub(crate) fn forbidden_subscribers(&self, core: &Core) -> BTreeSet<SessionId> {
        let topics = self.topics.iter().filter(|(_, topic)| !topic.is_note());
        let sessions = topics.flat_map(|(_, topic)| {
            let is_forbidden = |session: &SessionId| {
                let is_pattern = topic.form == Form::Pattern;
                core.is_open(*session)
                    && !core.user(*session).may_use_channel(&topic.name, is_pattern)
            };
            topic.subscribers.iter().chain(topic.waiting.keys()).copied().filter(is_forbidden)
        });
        sessions.collect()
    }

    /// SUBSCRIBE, PSUBSCRIBE or SSUBSCRIBE.
    pub(crate) fn subscribe(&mut self, core: &mut Core, call: Call<'_>, form: Form) -> Flow {
        let Call { session, id, request } = call;
        // A server might close the connection that all subscribers share, and would do so again on
        // each retry.
        if (1..request.len()).any(|arg| request.arg(arg).len() >= APART_BYTES_MIN) {
            let text = format!("ERR a channel name must be shorter than {APART_BYTES_MIN} bytes");
            return core.reject(session, id, &text);
        }
        // A subscription that follows other subscriptions runs immediately.
        if !self.is_subscribing(session)
            && let Some(flow) = core.wait_until_quiet(session)
        {
            return flow;
        }
        core.count_local(id);
        for arg in 1..request.len() {
            let topic = self.topic(form, request.arg(arg));
            self.topics[topic as usize].wait(session);
            self.subscribe_on_servers(core, topic);
            let target = self.subscriptions_mut(session);
            let is_last = arg + 1 == request.len();
            target.pending.push_back(Pending { topic, is_last, held: Vec::new() });
        }
        let target = &mut core.sessions[session];
        target.sequence();
        target.wants_silence();
        self.send_confirmations(core, session);
        if self.is_subscribing(session) {
            // Other requests wait.
            core.sessions[session].flags.insert(Flags::BEHIND);
        }
        Flow::Next
    }

    /// Whether a session is waiting for a confirmation.
    pub(crate) fn is_subscribing(&self, session: SessionId) -> bool {
        self.subscriptions(session).is_some_and(Subscriptions::is_pending)
    }

    /// Sends the confirmations whose turn has come, and continues with the session after the last
    /// one.
    fn send_confirmations(&mut self, core: &mut Core, session: SessionId) {
        while self.is_subscribing(session) {
            let topic = self.subscriptions_mut(session).pending[0].topic;
            let confirmation = self.confirmation(core, topic);
            if matches!(confirmation, Confirmation::Waits) {
                return;
            }
            let taken = self.subscriptions_mut(session).take_pending();
            let Some(Pending { is_last, held, .. }) = taken else { return };
            self.topics[topic as usize].end_wait(session);
            match confirmation {
                Confirmation::Refused(text) => {
                    self.release_topic(core, topic);
                    reply_error_element(core, session, &text);
                }
                _ => {
                    self.join(core, session, topic);
                    self.counters.delivered += held.len() as u64;
                    held.iter().for_each(|message| core.push_shared_to_session(session, message));
                }
            }
            if is_last {
                self.end_subscribe(core, session);
            }
        }
    }

    /// Subscribes a session and sends the confirmation.
    fn join(&mut self, core: &mut Core, session: SessionId, topic: u32) {
        let target = &mut self.topics[topic as usize];
        target.subscribers.insert(session);
        let (form, name) = (target.form, std::rc::Rc::clone(&target.name));
        self.subscriptions_mut(session).insert(form, topic);
        core.sessions[session].set_subscribed(true);
        self.send_confirmation(core, session, form.subscribe(), Some(&name), form);
        self.update_note(core, topic);
    }

    fn send_confirmation(
        &self,
        core: &mut Core,
        session: SessionId,
        word: &[u8],
        name: Option<&[u8]>,
        form: Form,
    ) {
        reply_element(core, session, &self.confirming(core, session, (word, name), form));
    }

    /// The message that confirms the start or the end of a subscription.
    fn confirming(
        &self,
        core: &Core,
        session: SessionId,
        (word, name): (&[u8], Option<&[u8]>),
        form: Form,
    ) -> Vec<u8> {
        let protocol = core.sessions[session].protocol;
        let count = self.subscriptions(session).map_or(0, |held| held.shown_count(form));
        let mut reply = Vec::new();
        write::push(&mut reply, protocol, 3);
        write::bulk(&mut reply, word);
        match name {
            Some(name) => write::bulk(&mut reply, name),
            None => write::null(&mut reply, protocol),
        }
        write::integer(&mut reply, count as i64);
        reply
    }

    /// Completes a request after its last confirmation was sent.
    fn end_subscribe(&mut self, core: &mut Core, session: SessionId) {
        self.forget_if_empty(session);
        let sequence = core.sessions[session].head;
        core.deliver(session, sequence, b"");
    }

    /// The state of a topic at the servers that matter for it.
    fn confirmation(&self, core: &Core, topic: u32) -> Confirmation {
        let target = &self.topics[topic as usize];
        let servers = servers_of(core, target);
        let mut down = None;
        let mut confirmed = 0;
        for (place, server) in servers.iter().enumerate() {
            let Some(backend) = core.routes.subscriber_of(*server) else {
                return Confirmation::Waits;
            };
            match target.word(backend) {
                Some(SubscriptionState::Confirmed) => confirmed += 1,
                Some(SubscriptionState::Refused(text)) => {
                    return Confirmation::Refused(text.to_string());
                }
                _ if core.backends[backend].takes_requests() => return Confirmation::Waits,
                // Publishing to a server that is down fails, so no message is missed there. The
                // first server is different, because PUBLISH goes there.
                _ if target.on_all_masters || place > 0 => down = Some(backend),
                _ => return unavailable(core, backend),
            }
        }
        match down {
            _ if confirmed > 0 => Confirmation::On,
            Some(backend) => unavailable(core, backend),
            None => Confirmation::Refused(match target.on_all_masters {
                true => "ERR no group serves any slot".into(),
                false => ErrorClass::SlotOffline.text(target.slot, ""),
            }),
        }
    }

    /// Sends confirmations to the sessions that wait for a topic.
    pub(super) fn confirm_waiting(&mut self, core: &mut Core, topic: u32) {
        let Some(target) = self.topics.get(topic as usize) else { return };
        let waiting: Vec<SessionId> = target.waiting.keys().copied().collect();
        for session in waiting {
            self.send_confirmations(core, session);
        }
    }

    /// UNSUBSCRIBE, PUNSUBSCRIBE or SUNSUBSCRIBE. Without names, it ends all subscriptions.
    pub(crate) fn unsubscribe(&mut self, core: &mut Core, call: Call<'_>, form: Form) -> Flow {
        let Call { session, id, request } = call;
        if let Some(flow) = core.wait_until_quiet(session) {
            return flow;
        }
        core.count_local(id);
        let word = form.unsubscribe();
        let target = &mut core.sessions[session];
        target.sequence();
        target.wants_silence();
        if request.len() > 1 {
            for arg in 1..request.len() {
                let name = request.arg(arg);
                if let Some(topic) = self.find(form, name) {
                    self.part(core, session, form, topic);
                }
                self.send_confirmation(core, session, word, Some(name), form);
            }
        } else {
            let subscriptions = self.subscriptions(session);
            let topics = subscriptions.map_or_else(Vec::new, |held| held.of(form));
            if topics.is_empty() {
                self.send_confirmation(core, session, word, None, form);
            }
            for topic in topics {
                let name = std::rc::Rc::clone(&self.topics[topic as usize].name);
                self.part(core, session, form, topic);
                self.send_confirmation(core, session, word, Some(&name), form);
            }
        }
        self.end_subscribe(core, session);
        Flow::Next
    }

    /// Ends a subscription to a shard channel without a request, as Redis Cluster does.
    pub(super) fn revoke(&mut self, core: &mut Core, session: SessionId, topic: u32) {
        let (form, name) = (Form::Shard, std::rc::Rc::clone(&self.topics[topic as usize].name));
        self.part(core, session, form, topic);
        let message = self.confirming(core, session, (form.unsubscribe(), Some(&name)), form);
        core.push_to_session(session, &message);
        self.forget_if_empty(session);
    }

    /// Ends one subscription of a session, if it exists.
    fn part(&mut self, core: &mut Core, session: SessionId, form: Form, topic: u32) {
        if let Some(held) = self.sessions.get_mut(&session)
            && held.remove(form, topic)
        {
            core.sessions[session].set_subscribed(held.any());
            self.topics[topic as usize].subscribers.remove(&session);
            self.release_topic(core, topic);
        }
    }

    fn forget_if_empty(&mut self, session: SessionId) {
        if self.subscriptions(session).is_some_and(|held| !held.any() && !held.is_pending()) {
            self.sessions.remove(&session);
        }
    }

    /// Ends all subscriptions of a session that is closed or sent RESET.
    pub(crate) fn end_session(&mut self, core: &mut Core, session: SessionId) {
        let Some(subscriptions) = self.sessions.remove(&session) else { return };
        core.sessions[session].set_subscribed(false);
        for form in [Form::Channel, Form::Pattern, Form::Shard] {
            for topic in subscriptions.of(form) {
                self.topics[topic as usize].subscribers.remove(&session);
                self.release_topic(core, topic);
            }
        }
        for Pending { topic, .. } in subscriptions.pending {
            self.topics[topic as usize].end_wait(session);
            self.release_topic(core, topic);
        }
    }
}

/// Sends one of the separate replies to the present request. As in Redis, CLIENT REPLY OFF does
/// not suppress it.
fn reply_element(core: &mut Core, session: SessionId, element: &[u8]) {
    let target = &mut core.sessions[session];
    if !target.flags.contains(Flags::DEAD) {
        target.reply_element(&mut core.pool, element);
        core.after_output(session);
    }
}

fn reply_error_element(core: &mut Core, session: SessionId, text: &str) {
    reply_element(core, session, &encode::error(text));
}

/// Refuses a command that a subscribed RESP2 session may not run.
pub(crate) fn refuse_while_subscribed(
    core: &mut Core,
    session: SessionId,
    id: CommandId,
) -> Option<Flow> {
    if ALLOWED.contains(&id) {
        return None;
    }
    Some(core.reject(session, id, &not_while_subscribed(id.command().name)))
}

/// The error for such a command.
pub(crate) fn not_while_subscribed(name: &str) -> String {
    format!(
        "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET \
         are allowed in this context"
    )
}
