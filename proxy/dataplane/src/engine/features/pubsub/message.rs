//! Delivers a message from a server's connection to every subscribed session.

use super::notification::Subject;
use super::topic::SubscriptionState;
use super::{Form, PubSub};
use crate::clients::CutReason;
use crate::engine::core::{Core, is_reserved};
use crate::engine::features::pubsub::feed::group_has_left;
use crate::ids::{BackendId, SessionId};
use crate::resp::Protocol;
use crate::resp::reply::take_bulk;
use codis_conventions::reserved::HANDOVER_CHANNEL;
use std::rc::Rc;
use std::sync::Arc;

/// From this size on, the sessions that get a message share one buffer. A smaller message is copied
/// into each session's output.
const SHARED_BYTES_MIN: usize = 16 * 1024;

/// A message as a server sends it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Message<'a> {
    pub(super) form: Form,
    /// The channel or the pattern that was subscribed to.
    pub(super) name: &'a [u8],
    pub(super) channel: &'a [u8],
    pub(super) payload: &'a [u8],
}

/// Parses a message. Returns `None` if it is a reply.
pub(super) fn read(bytes: &[u8]) -> Option<Message<'_>> {
    const KINDS: [(&[u8], Form); 3] = [
        (b"*3\r\n$7\r\nmessage\r\n", Form::Channel),
        (b"*4\r\n$8\r\npmessage\r\n", Form::Pattern),
        (b"*3\r\n$8\r\nsmessage\r\n", Form::Shard),
    ];
    let kind = KINDS.iter().find_map(|(start, form)| Some((bytes.strip_prefix(*start)?, *form)));
    let (mut rest, form) = kind?;
    let name = take_bulk(&mut rest)?;
    let channel = if form == Form::Pattern { take_bulk(&mut rest)? } else { name };
    let payload = take_bulk(&mut rest)?;
    Some(Message { form, name, channel, payload })
}

impl<'a> Message<'a> {
    /// The key that it is about, if it is a keyspace notification.
    pub(super) fn subject(&self) -> Option<Subject<'a>> {
        Subject::of(self.channel, self.payload).filter(|_| self.form != Form::Shard)
    }

    /// Whether it is a notification about a reserved key, which clients do not see.
    fn is_of_reserved_key(&self) -> bool {
        self.subject().is_some_and(|subject| is_reserved(subject.key))
    }
}

/// A message in the format of each protocol, created on first use.
struct Forms {
    resp2: Option<Rc<Vec<u8>>>,
    resp3: Option<Rc<Vec<u8>>>,
}

impl Forms {
    /// `bytes` is the message in RESP2. In RESP3 only the first byte differs.
    fn get(&mut self, protocol: Protocol, bytes: &[u8]) -> Rc<Vec<u8>> {
        let (form, first) = match protocol {
            Protocol::Resp2 => (&mut self.resp2, b'*'),
            Protocol::Resp3 => (&mut self.resp3, b'>'),
        };
        let made = form.get_or_insert_with(|| {
            let mut bytes = bytes.to_vec();
            bytes[0] = first;
            Rc::new(bytes)
        });
        Rc::clone(made)
    }
}

impl PubSub {
    /// Handles a message from a server.
    pub(super) fn on_message(
        &mut self,
        core: &mut Core,
        backend: BackendId,
        message: &Message<'_>,
        bytes: &[u8],
    ) {
        // A master that was replaced may now be a replica of its successor and repeat the
        // successor's messages. The master of a group that has left was not replaced.
        let is_repeated = core.backends[backend].retired && !group_has_left(core, backend);
        if is_repeated || message.is_of_reserved_key() {
            return;
        }
        if message.channel == HANDOVER_CHANNEL.as_bytes() {
            // A client's pattern may match it too.
            if message.form == Form::Channel {
                self.on_mark(core, backend, message.payload);
            }
            return;
        }
        self.counters.received += 1;
        if message.subject().is_some() {
            let master = Arc::clone(&core.backends[backend].address);
            self.on_notification(core, (Some(backend), &master), message, bytes);
        } else if !self.hold_back(core, backend, message, bytes) {
            self.spread(core, message.form, message.name, bytes);
        }
    }

    /// Sends a message to every session that is subscribed to this name. The cluster port gets
    /// keyspace notifications only for its own keys.
    pub(super) fn spread(&mut self, core: &mut Core, form: Form, name: &[u8], bytes: &[u8]) {
        let Some(topic) = self.find(form, name) else { return };
        // The set is moved out during the loop. Sending output never changes it: subscriptions end
        // only when a connection is closed.
        let subscribers = std::mem::take(&mut self.topics[topic as usize].subscribers);
        let of_other_node = !core.node_share.is_all()
            && read(bytes)
                .and_then(|message| message.subject())
                .is_some_and(|subject| !core.node_share.has_key(subject.key));
        let is_meant = |core: &Core, session| !of_other_node || core.share_of(session).is_all();
        let mut forms = Forms { resp2: None, resp3: None };
        for session in &subscribers {
            if !is_meant(core, *session) {
                self.on_withheld(core, *session);
                continue;
            }
            self.counters.delivered += 1;
            let protocol = core.sessions[*session].protocol;
            if bytes.len() < SHARED_BYTES_MIN {
                match protocol {
                    Protocol::Resp2 => core.push_to_session(*session, bytes),
                    Protocol::Resp3 => {
                        let pushed = forms.get(Protocol::Resp3, bytes);
                        core.push_to_session(*session, &pushed);
                    }
                }
            } else {
                let shared = forms.get(protocol, bytes);
                core.push_shared_to_session(*session, &shared);
            }
        }
        let target = &mut self.topics[topic as usize];
        // Before a server has confirmed, its messages belong to an earlier subscription.
        let counts = target.places.iter().any(|place| place.word == SubscriptionState::Confirmed);
        let waiting = target.waiting.keys().filter(|session| !subscribers.contains(session));
        let waiting: Vec<SessionId> =
            waiting.copied().filter(|it| counts && is_meant(core, *it)).collect();
        target.subscribers = subscribers;
        for session in waiting {
            let message = forms.get(core.sessions[session].protocol, bytes);
            if self.subscriptions_mut(session).hold_until_confirmed(topic, message)
                > core.settings.output_bytes_hard
            {
                core.cut(session, CutReason::Output);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_distinguished_from_replies() {
        let message = |form, name, channel, payload| Some(Message { form, name, channel, payload });
        for (bytes, expected) in [
            (
                &b"*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$2\r\n\r\n\r\n"[..],
                message(Form::Channel, b"c", b"c", b"\r\n"),
            ),
            (
                b"*4\r\n$8\r\npmessage\r\n$2\r\nc*\r\n$2\r\nch\r\n$0\r\n\r\n",
                message(Form::Pattern, b"c*", b"ch", b""),
            ),
            (
                b"*3\r\n$8\r\nsmessage\r\n$1\r\nc\r\n$1\r\nm\r\n",
                message(Form::Shard, b"c", b"c", b"m"),
            ),
            (b"*3\r\n$9\r\nsubscribe\r\n$7\r\nmessage\r\n:1\r\n", None),
            (b"*2\r\n$4\r\npong\r\n$0\r\n\r\n", None),
            (b"+PONG\r\n", None),
            (b"-ERR no\r\n", None),
        ] {
            assert_eq!(read(bytes), expected, "{}", bytes.escape_ascii());
        }
    }

    #[test]
    fn notifications_about_reserved_keys_are_recognized_by_the_key() {
        for (channel, payload, reserved) in [
            ("__keyspace@0__:__codis_fence__", "set", true),
            ("__keyspace@0__:fence", "set", false),
            ("__keyevent@3__:set", "__codis_order__", true),
            ("__keyevent@3__:set", "order", false),
            ("news", "__codis_fence__", false),
        ] {
            let (channel, payload) = (channel.as_bytes(), payload.as_bytes());
            let message = Message { form: Form::Channel, name: channel, channel, payload };
            assert_eq!(message.is_of_reserved_key(), reserved, "{}", channel.escape_ascii());
        }
    }
}
