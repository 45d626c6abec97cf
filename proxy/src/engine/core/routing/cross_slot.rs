//! The latest requests that needed keys of several slots on one server.
//!
//! Such a request works while one server has all its keys, and is refused when several servers have
//! them. Operators need to know about both: which placement rule would help (`codis-admin placement
//! suggest`), and which requests would be refused if slots moved. So a shard remembers these
//! requests by kind: the command, the database and the prefixes of the keys.

use crate::command::{CommandId, ids};
use crate::engine::core::{Core, InFlight};
use crate::ids::SessionId;
use crate::lua::stray::Stray;
use crate::resp::Request;
use codis_proto::link::v1::CrossSlot;
use codis_state::placement::{self, stem};

/// How many kinds are remembered...
const KINDS_MAX: usize = 32;

/// ...and how many of one command whose keys have the same prefix. A program with thousands of
/// queues must leave room for others.
const ALIKE_MAX: usize = 4;

/// How much of a key is remembered, in bytes.
const KEY_BYTES_MAX: usize = 256;

/// After a successful request of a known kind, other successful requests are not checked for this
/// long. This makes the check almost free.
const BACKOFF_US: u64 = 1000;

#[derive(Debug, Default)]
pub(crate) struct CrossSlots {
    kinds: Vec<CrossSlot>,
    backoff_until_us: u64,
}

impl CrossSlots {
    pub(crate) fn all(&self) -> &[CrossSlot] {
        &self.kinds
    }

    /// Adds a request and returns whether its kind was known.
    fn add(&mut self, new: CrossSlot) -> bool {
        let group = |kind: &CrossSlot| (kind.command.clone(), kind.database);
        let is_same = |kind: &&mut CrossSlot| {
            group(kind) == group(&new) && stem(&kind.keys) == stem(&new.keys)
        };
        if let Some(known) = self.kinds.iter_mut().find(is_same) {
            placement::merge(known, &new);
            return true;
        }
        let start = |kind: &CrossSlot| stem(&kind.keys[..kind.keys.len().min(1)]).to_vec();
        let is_alike = |kind: &CrossSlot| group(kind) == group(&new) && start(kind) == start(&new);
        let all = || self.kinds.iter().enumerate();
        let alike = || all().filter(|(_, kind)| is_alike(kind));
        let oldest = match (alike().count() >= ALIKE_MAX, self.kinds.len() >= KINDS_MAX) {
            (true, _) => alike().min_by_key(|(_, kind)| kind.unix_ms),
            (false, true) => all().min_by_key(|(_, kind)| kind.unix_ms),
            (false, false) => None,
        };
        match oldest.map(|(place, _)| place) {
            Some(place) => self.kinds[place] = new,
            None => self.kinds.push(new),
        }
        false
    }
}

impl Core {
    /// Whether successful requests are checked now.
    #[inline]
    pub(crate) fn notes_cross_slots(&self) -> bool {
        self.now_us >= self.cross_slots.backoff_until_us
    }

    /// Records a successful request if it has keys of several slots.
    #[cold]
    pub(crate) fn find_cross_slot(
        &mut self,
        session: SessionId,
        (id, request, database): (CommandId, &Request<'_>, u16),
        keys: &[u32],
    ) {
        if id == ids::MOVE && self.routes.slots_in(database, id, request, keys).only().is_none() {
            let named = [Some(request.arg(1)), Some(request.arg(2))];
            return self.note_cross_slot(session, (id, database), named, false);
        }
        let slot = |key: &u32| self.routes.slot_in(database, id, request, *key);
        let Some(first) = keys.first() else { return };
        let Some(other) = keys.iter().find(|key| slot(key) != slot(first)) else { return };
        let keys = [first, other].map(|key| Some(request.arg(*key as usize)));
        self.note_cross_slot(session, (id, database), keys, false);
    }

    /// Records a successful request that needs all data on one server.
    pub(crate) fn note_one_group(&mut self, session: SessionId, id: CommandId) {
        if self.notes_cross_slots() {
            let database = self.sessions[session].database;
            self.note_cross_slot(session, (id, database), [None, None], false);
        }
    }

    /// Records a request that needs keys of different slots on one server. `None` stands for an
    /// unknown key.
    pub(crate) fn note_cross_slot(
        &mut self,
        session: SessionId,
        (id, database): (CommandId, u16),
        keys: [Option<&[u8]>; 2],
        is_refused: bool,
    ) {
        let kind = self.kind_of(Some(session), (id, database), keys);
        let is_known = self.cross_slots.add(CrossSlot { refused: is_refused.into(), ..kind });
        if is_known && !is_refused {
            self.cross_slots.backoff_until_us = self.now_us + BACKOFF_US;
        }
    }

    /// Records that a script has used a key of another server, or was refused for it.
    pub(crate) fn note_stray(&mut self, entry: &InFlight, stray: &Stray, is_refused: bool) {
        let keys = [Some(&stray.first[..]), Some(&stray.name[..])];
        let kind = self.kind_of(entry.session(), (entry.counted(), stray.database), keys);
        let (refused, strayed) = (is_refused.into(), (!is_refused).into());
        self.cross_slots.add(CrossSlot { refused, strayed, ..kind });
    }

    fn kind_of(
        &self,
        session: Option<SessionId>,
        (id, database): (CommandId, u16),
        keys: [Option<&[u8]>; 2],
    ) -> CrossSlot {
        let cut = |key: &[u8]| key[..key.len().min(KEY_BYTES_MAX)].to_vec();
        let client = session.and_then(|session| self.sessions.get(session)).and_then(|target| {
            let mut names =
                target.identity.iter().flat_map(|identity| [&identity.name, &identity.lib_name]);
            let name = names.find(|name| !name.is_empty()).cloned();
            name.or_else(|| target.peer.map(|peer| peer.ip().to_string()))
        });
        CrossSlot {
            command: id.command().name.to_owned(),
            database: database.into(),
            keys: keys.into_iter().flatten().map(cut).collect(),
            client: client.unwrap_or_default(),
            unix_ms: self.unix_us() / 1000,
            ..CrossSlot::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(command: &str, keys: [&str; 2], refused: u64, unix_ms: u64) -> CrossSlot {
        let keys = keys.map(|key| key.as_bytes().to_vec()).to_vec();
        CrossSlot { command: command.into(), keys, refused, unix_ms, ..CrossSlot::default() }
    }

    #[test]
    fn requests_of_one_kind_share_an_entry_with_the_latest_keys() {
        let mut all = CrossSlots::default();
        assert!(!all.add(kind("evalsha", ["q:mail:a", "q:mail:b"], 1, 1)));
        assert!(all.add(kind("evalsha", ["q:mail:c", "q:mail:d"], 1, 2)));
        assert!(!all.add(kind("rename", ["q:mail:c", "q:mail:d"], 0, 3)));
        assert_eq!(all.all()[0], kind("evalsha", ["q:mail:c", "q:mail:d"], 2, 2));
    }

    #[test]
    fn a_program_with_many_queues_leaves_room_for_others() {
        let mut all = CrossSlots::default();
        all.add(kind("rename", ["my:a", "my:b"], 0, 0));
        for queue in 0..1000 {
            let key = |end: &str| format!("q:{queue}:{end}");
            all.add(kind("evalsha", [&key("a"), &key("b")], 1, queue + 1));
        }
        assert_eq!(all.all().len(), 1 + ALIKE_MAX);
        for program in 0..1000 {
            let key = |end: &str| format!("p{program}:{end}");
            all.add(kind("evalsha", [&key("a"), &key("b")], 1, 2000 + program));
        }
        assert_eq!(all.all().len(), KINDS_MAX);
        assert!(all.all().iter().all(|kind| kind.unix_ms >= 2000), "the oldest went first");
    }
}
