//! Tells servers how many subscribers a channel has on this shard, for PUBSUB NUMSUB; see
//! [`crate::engine::servers::notes`].

use super::Form;
use crate::engine::Engine;
use crate::engine::servers::notes::note;

impl Engine {
    /// Updates the note about a channel. If a reply about the previous note is pending, the update
    /// waits.
    pub(super) fn keep_note(&mut self, topic: u32) {
        let Some(target) = self.hub.topics.get(topic as usize).filter(|known| !known.is_note())
        else {
            return;
        };
        let count = target.subscribers.len();
        let count = if count > 1 && target.form != Form::Pattern { count } else { 0 };
        let (form, slot) = (target.form, target.slot);
        let channel = std::rc::Rc::clone(&target.name);
        if let Some((known, note)) = target.note {
            let places = &self.hub.topics[note as usize].places;
            if known == count || places.iter().any(|place| place.missing > 0) {
                return;
            }
            self.hub.topics[topic as usize].note = None;
            self.hub.topics[note as usize].about = None;
            self.release_topic(note);
        }
        if count > 0 {
            let shard = format!("{}:{}", self.settings.bearer, self.shard);
            let name = note(form == Form::Shard, &channel, count, &shard);
            let note = self.hub.topic(Form::Channel, &name);
            let target = &mut self.hub.topics[note as usize];
            (target.slot, target.about) = (slot, Some(topic));
            self.hub.topics[topic as usize].note = Some((count, note));
            self.subscribe_on_servers(note);
        }
        self.hub.drop_if_over(topic);
    }
}
