//! Tells servers how many subscribers a channel has on this shard, for PUBSUB NUMSUB; see
//! [`crate::engine::core::servers::notes`].

use super::{Form, PubSub};
use crate::engine::core::Core;
use crate::engine::core::servers::notes::note;

impl PubSub {
    /// Updates the note about a channel. If a reply about the previous note is pending, the update
    /// waits.
    pub(super) fn update_note(&mut self, core: &mut Core, topic: u32) {
        let Some(target) = self.topics.get(topic as usize).filter(|known| !known.is_note()) else {
            return;
        };
        let count = target.subscribers.len();
        let count = if count > 1 && target.form != Form::Pattern { count } else { 0 };
        let (form, slot) = (target.form, target.slot);
        let channel = std::rc::Rc::clone(&target.name);
        if let Some((known, note)) = target.note {
            let places = &self.topics[note as usize].places;
            if known == count || places.iter().any(|place| place.missing > 0) {
                return;
            }
            self.topics[topic as usize].note = None;
            self.topics[note as usize].about = None;
            self.release_topic(core, note);
        }
        if count > 0 {
            let shard = format!("{}:{}", core.settings.bearer, core.shard);
            let name = note(form == Form::Shard, &channel, count, &shard);
            let note = self.topic(Form::Channel, &name);
            let target = &mut self.topics[note as usize];
            (target.slot, target.about) = (slot, Some(topic));
            self.topics[topic as usize].note = Some((count, note));
            self.subscribe_on_servers(core, note);
        }
        self.drop_if_over(topic);
    }
}
