//! The subscribers of this shard, as a node of the cluster port needs to know them.

use super::notification::{is_of_keyspace, key_in, may_match_keyspace};
use super::{Form, PubSub};
use crate::cluster_slots::{key_slot, pattern_slot};
use crate::command::glob_matches_exactly;
use crate::ids::SessionId;
use crate::messages::Census;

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

    /// The sessions that have asked for keyspace notifications, each with the slot of Redis Cluster
    /// that a subscription is limited to.
    pub(crate) fn keyspace_subscribers(&self) -> Vec<(SessionId, Option<u16>)> {
        let mut found = Vec::new();
        for (_, topic) in &self.topics {
            let name = &topic.name[..];
            let slot = match topic.form {
                Form::Channel if is_of_keyspace(name) => key_in(name).map(key_slot),
                // `*` means them only if the servers send any.
                Form::Pattern
                    if may_match_keyspace(name)
                        && (name.starts_with(b"__") || self.has_seen_notification) =>
                {
                    key_in(name).and_then(pattern_slot)
                }
                _ => continue,
            };
            found.extend(topic.subscribers.iter().map(|session| (*session, slot)));
        }
        found
    }
}
