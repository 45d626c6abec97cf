//! The subscribers of this shard, as a node of the cluster port needs to know them.

use super::notification::{is_of_keyspace, key_in, may_match_keyspace};
use super::{Form, PubSub};
use crate::clients::CutReason;
use crate::cluster_slots::{key_slot, pattern_slot};
use crate::command::glob_matches_exactly;
use crate::engine::core::{Core, Session};
use crate::ids::SessionId;
use crate::messages::Census;

/// How a client learns that its subscription to a shard channel has ended.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Ending {
    /// By `sunsubscribe`, as from Redis Cluster.
    Message,
    /// Its connection is closed.
    Close,
}

impl PubSub {
    /// The channels or patterns that a census asks for, each with its number of subscribers.
    pub(crate) fn subscribers(&self, census: &Census) -> Vec<(Vec<u8>, u64)> {
        let all = |form: Form| self.names[form as usize].values().copied();
        let topics: Vec<u32> = match census {
            Census::Patterns => all(Form::Pattern).collect(),
            Census::Named(names) => {
                names.iter().filter_map(|it| self.find(Form::Channel, it)).collect()
            }
            Census::Matching(pattern) => all(Form::Channel)
                .filter(|it| glob_matches_exactly(pattern, &self.topics[*it as usize].name))
                .collect(),
        };
        let topics = topics.into_iter().map(|topic| &self.topics[topic as usize]);
        let used = topics.filter(|topic| !topic.subscribers.is_empty());
        used.map(|topic| (topic.name.to_vec(), topic.subscribers.len() as u64)).collect()
    }

    /// Disconnects the subscribers that would miss keyspace notifications after a change of the
    /// nodes. Nothing else makes a library reconsider its subscriptions. `is_deprived` gets the
    /// slot that a subscription is limited to.
    pub(crate) fn disconnect_deprived(
        &mut self,
        core: &mut Core,
        is_deprived: impl Fn(&Session, Option<u16>) -> bool,
    ) {
        for (_, topic) in &self.topics {
            let name = &topic.name[..];
            let slot = match topic.form {
                Form::Channel if is_of_keyspace(name) => key_in(name).map(key_slot),
                Form::Pattern if may_match_keyspace(name) => key_in(name).and_then(pattern_slot),
                _ => continue,
            };
            for &session in &topic.subscribers {
                if !core.is_open(session) || !is_deprived(&core.sessions[session], slot) {
                    continue;
                }
                match (name.starts_with(b"__"), self.sessions.get_mut(&session)) {
                    // A pattern such as `*` may never get a notification.
                    (false, Some(subscriptions)) => subscriptions.is_deprived = true,
                    _ => core.cut(session, CutReason::NodesChanged),
                }
            }
        }
    }

    /// Ends the subscriptions to shard channels that their clients make again at another node.
    /// Each message would come twice otherwise. `ending` gets the channel's slot.
    pub(crate) fn end_moved(
        &mut self,
        core: &mut Core,
        ending: impl Fn(&Session, u16) -> Option<Ending>,
    ) {
        let topics = self.topics.iter().filter(|(_, topic)| topic.form == Form::Shard);
        let all = topics.flat_map(|(index, topic)| {
            let slot = key_slot(&topic.name);
            topic.subscribers.iter().map(move |session| (*session, index as u32, slot))
        });
        for (session, topic, slot) in Vec::from_iter(all) {
            match ending(&core.sessions[session], slot) {
                Some(Ending::Message) => self.revoke(core, session, topic),
                Some(Ending::Close) => core.cut(session, CutReason::NodesChanged),
                None => {}
            }
        }
    }

    /// A notification is not for this subscriber, because another node owns its key.
    pub(super) fn on_withheld(&self, core: &mut Core, session: SessionId) {
        if core.is_open(session) && self.subscriptions(session).is_some_and(|it| it.is_deprived) {
            core.cut(session, CutReason::NodesChanged);
        }
    }
}
