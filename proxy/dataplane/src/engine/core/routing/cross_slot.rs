//! The latest requests that needed keys of several slots on one server.
//!
//! Such a request works while one server has all its keys, and is refused when several servers have
//! them. Operators need to know about both: which placement rule would help (`codis-admin placement
//! suggest`), and which requests would be refused if slots moved. So a shard remembers these
//! requests by kind. It also remembers those whose keys only a rule keeps together, for the plan
//! that removes the rule. Each of the three classes has its own room, so that none displaces
//! another.

use crate::command::{self, CommandId, ids};
use crate::engine::core::servers::scripts::ScriptCall;
use crate::engine::core::{Core, InFlight};
use crate::ids::SessionId;
use crate::lua::stray::{Reach, Stray};
use crate::resp::Request;
use ahash::AHashSet;
use codis_conventions::slots::{hash_tag, slot};
use codis_proto::link::v1::{CrossSlot, ScriptDoubt};
use codis_state::placement::{self, Placement, fails, is_same_kind, pattern_of_kind, stem};

/// How many kinds of each class are remembered...
const KINDS_MAX: usize = 32;

/// ...and how many of one command that work with the same prefix, or fail for the same client. A
/// program with thousands of queues must leave room for others.
const ALIKE_MAX: usize = 8;

/// How many clients with the same failure are told apart, and the name for the others.
const CLIENTS_MAX: usize = 4;
const OTHER_CLIENTS: &str = "other clients";

/// How much of a key is remembered, in bytes.
const KEY_BYTES_MAX: usize = 256;

/// After this many successful requests of known kinds in a second, each further one starts a
/// backoff in which others are not checked. This makes the check almost free for a busy shard.
const KNOWN_PER_SECOND_MAX: u32 = 1000;
const BACKOFF_US: u64 = 1000;

/// The same limit for requests that a rule has cured. They are part of many ordinary loads.
const JOINED_PER_SECOND_MAX: u32 = 100;
const JOINED_BACKOFF_US: u64 = 10_000;

/// How often successful requests are checked.
#[derive(Debug, Default)]
struct Pace {
    backoff_until_us: u64,
    second: u32,
    count: u32,
}

impl Pace {
    fn count(&mut self, now_us: u64, per_second_max: u32, backoff_us: u64) {
        let second = (now_us / 1_000_000) as u32;
        self.count =
            if std::mem::replace(&mut self.second, second) == second { self.count + 1 } else { 1 };
        if self.count >= per_second_max {
            self.backoff_until_us = now_us + backoff_us;
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct CrossSlots {
    kinds: Vec<CrossSlot>,
    known: Pace,
    joined: Pace,
    /// A second, and the databases and scripts without checks that were recorded in it.
    unchecked: (u32, AHashSet<(u16, Vec<u8>)>),
}

impl CrossSlots {
    pub(crate) fn all(&self) -> &[CrossSlot] {
        &self.kinds
    }

    /// Adds a request and returns whether its kind was known.
    fn add(&mut self, mut new: CrossSlot, placement: &Placement) -> bool {
        let is_like = |kind: &CrossSlot, new: &CrossSlot| {
            (&kind.command, kind.database, fails(kind)) == (&new.command, new.database, fails(new))
        };
        let mut known = self.kinds.iter().position(|kind| is_same_kind(kind, &new));
        if known.is_none() && fails(&new) {
            let pattern = pattern_of_kind(&new);
            let same = |kind: &&CrossSlot| is_like(kind, &new) && pattern_of_kind(kind) == pattern;
            if self.kinds.iter().filter(same).count() >= CLIENTS_MAX {
                new.client = OTHER_CLIENTS.to_owned();
                known = self.kinds.iter().position(|kind| is_same_kind(kind, &new));
            }
        }
        if let Some(place) = known {
            placement::merge(&mut self.kinds[place], &new);
            return true;
        }
        let start = |kind: &CrossSlot| stem(&kind.keys[..kind.keys.len().min(1)]).to_vec();
        let is_alike = |kind: &CrossSlot| match fails(&new) {
            true => kind.client == new.client,
            false => start(kind) == start(&new),
        };
        // A failure that has happened once may be one of many whose keys have nothing in common.
        let worth = |(_, kind): &(usize, &CrossSlot)| {
            let is_open = fails(kind) && !placement::is_cured(placement, kind);
            (is_open, kind.refused > 1, kind.unix_ms)
        };
        let class = |kind: &CrossSlot| (!fails(kind)).then(|| placement::is_cured(placement, kind));
        let own = class(&new);
        let all = Vec::from_iter(self.kinds.iter().enumerate().filter(|(_, it)| class(it) == own));
        let all = || all.iter().copied();
        let alike = || all().filter(|(_, kind)| is_like(kind, &new) && is_alike(kind));
        let oldest = match (alike().count() >= ALIKE_MAX, all().count() >= KINDS_MAX) {
            (true, _) => alike().min_by_key(worth),
            (false, true) => all().min_by_key(worth),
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
        self.now_us >= self.cross_slots.known.backoff_until_us
    }

    /// The same for those that have all their keys in one slot.
    #[inline]
    pub(crate) fn notes_joined_keys(&self) -> bool {
        self.routes.has_rules() && self.now_us >= self.cross_slots.joined.backoff_until_us
    }

    /// Records a successful request in one slot, if only placement rules make it that.
    pub(crate) fn find_joined_keys(
        &mut self,
        session: SessionId,
        (id, request, database): (CommandId, &Request<'_>, u16),
        keys: &[u32],
    ) {
        let mut names = keys.iter().map(|key| request.arg(*key as usize));
        let placement = &self.routes.topology.placement;
        if names.clone().any(|name| placement.slot(database.into(), name).is_some())
            && let Some(first) = names.next()
            && let Some(other) = names.find(|name| slot(name) != slot(first))
        {
            self.note_cross_slot(session, (id, database), [Some(first), Some(other)], false);
        }
    }

    /// Records a script that may use other keys than it declares, if a rule places its first one.
    pub(crate) fn note_joined_script(
        &mut self,
        call: ScriptCall<'_>,
        key: &[u8],
        doubt: ScriptDoubt,
    ) {
        let kind = self.kind_of(Some(call.session), (call.id, call.database), [Some(key), None]);
        self.note_success(CrossSlot { doubt: doubt.into(), ..kind });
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
        // A rule for the least similar pair has the other keys too.
        let similarity = |key: &&u32| {
            let [one, other] = [first, key].map(|key| request.arg(*key as usize));
            (hash_tag(other).is_none(), one.iter().zip(other).take_while(|(a, b)| a == b).count())
        };
        let own = slot(first);
        let others = keys.iter().filter(|key| slot(key) != own);
        let Some(other) = others.min_by_key(similarity) else {
            if self.notes_joined_keys() {
                self.find_joined_keys(session, (id, request, database), keys);
            }
            return;
        };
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
        match is_refused {
            true => _ = self.add_kind(CrossSlot { refused: 1, ..kind }),
            false => self.note_success(kind),
        }
    }

    fn note_success(&mut self, kind: CrossSlot) {
        let is_joined = placement::is_cured(&self.routes.topology.placement, &kind);
        let (is_known, all) = (self.add_kind(kind), &mut self.cross_slots);
        if is_joined {
            all.joined.count(self.now_us, JOINED_PER_SECOND_MAX, JOINED_BACKOFF_US);
        } else if is_known {
            all.known.count(self.now_us, KNOWN_PER_SECOND_MAX, BACKOFF_US);
        }
    }

    /// Records that a script was refused for a key of another server, or would be with a second
    /// group. Returns what helps.
    pub(crate) fn note_stray(
        &mut self,
        entry: &InFlight,
        stray: &Stray,
        is_refused: bool,
    ) -> String {
        let placement = &self.routes.topology.placement;
        let refused = is_refused.into();
        // A script in a whole database finds its keys, so this one has come from another database.
        let is_curable = stray.reach != Reach::Everything && !self.is_whole(stray.database);
        if is_curable && stray.name.starts_with(b"ft.") {
            // The name is that of a search, whose index may have to stay in this database.
            let kind = self.kind_of(entry.session(), (ids::EVAL, stray.database), [None, None]);
            let command = stray.name.escape_ascii().to_string();
            self.add_kind(CrossSlot { command, refused, ..kind });
            return command::advice_for_modules(stray.database);
        }
        // A rule with a pattern would hide the fault, but leave out keys with hash tags. No such
        // rule is advised for an empty name.
        let first = if stray.reach == Reach::List { &[][..] } else { &stray.first };
        let keys = [first, &stray.name[..]];
        let advice = match is_curable {
            true => command::advice(placement, stray.database, &keys),
            false => "a script can use only one database: send this request outside of it".into(),
        };
        let keys = keys.map(|key| is_curable.then_some(key));
        let mut kind = self.kind_of(entry.session(), (entry.counted(), stray.database), keys);
        if !is_curable {
            kind.command = ids::EVAL.command().name.to_owned();
        } else if stray.reach == Reach::List {
            kind.set_doubt(ScriptDoubt::ListsUntagged);
        }
        self.add_kind(CrossSlot { refused, ..kind });
        advice
    }

    /// Records a call of a script or a function that is not checked. One that runs is recorded at
    /// most once a second.
    #[cold]
    pub(crate) fn note_unchecked(
        &mut self,
        call: ScriptCall<'_>,
        doubt: ScriptDoubt,
        is_refused: bool,
    ) {
        let ScriptCall { session, id, database, .. } = call;
        // Another server would lack a script that no proxy can load.
        let is_cured = self.is_whole(database) && doubt != ScriptDoubt::UnknownText;
        if is_cured {
            return;
        }
        let name = call.name();
        let (now, script) = (self.now_s(), &name[..name.len().min(KEY_BYTES_MAX)]);
        let (second, noted) = &mut self.cross_slots.unchecked;
        if std::mem::replace(second, now) != now {
            noted.clear();
        }
        if is_refused || noted.len() < KINDS_MAX && noted.insert((database, script.to_vec())) {
            let kind = self.kind_of(Some(session), (id, database), [None, None]);
            let (script, doubt) = (script.escape_ascii().to_string(), doubt.into());
            self.add_kind(CrossSlot { refused: is_refused.into(), doubt, script, ..kind });
        }
    }

    fn add_kind(&mut self, mut kind: CrossSlot) -> bool {
        let placement = &self.routes.topology.placement;
        // A rule for the prefix of a pattern would leave out the keys with hash tags.
        if kind.command.starts_with("sort") && kind.keys.last().is_some_and(|it| it.contains(&b'*'))
        {
            kind.set_doubt(ScriptDoubt::ListsUntagged);
        }
        // The key that has made it fail is not known. An empty one keeps it from looking cured.
        if kind.refused > 0 && kind.keys.len() == 1 && placement::is_cured(placement, &kind) {
            kind.keys.insert(0, Vec::new());
        }
        self.cross_slots.add(kind, placement)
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

    fn add(all: &mut CrossSlots, client: &str, prefix: &str, refused: u64, unix_ms: u64) -> bool {
        let keys = ["a", "b"].map(|end| format!("{prefix}:{end}").into_bytes()).to_vec();
        let kind =
            CrossSlot { client: client.into(), keys, refused, unix_ms, ..Default::default() };
        all.add(kind, &Placement::default())
    }

    /// A name without digits, which would make it an id.
    fn name(number: u64) -> String {
        number.to_string().bytes().map(|digit| char::from(digit - b'0' + b'm')).collect()
    }

    #[test]
    fn a_program_with_many_queues_leaves_room_for_others() {
        let mut all = CrossSlots::default();
        assert!(!add(&mut all, "", "my", 0, 0) && add(&mut all, "", "my", 0, 0));
        for queue in 0..1000 {
            add(&mut all, "", &format!("q:{}", name(queue)), 0, queue + 1);
        }
        assert_eq!(all.all().len(), 1 + ALIKE_MAX);
        for program in 0..1000 {
            add(&mut all, "", &name(program), 0, 2000 + program);
        }
        assert_eq!(all.all().len(), KINDS_MAX);
        assert!(all.all().iter().all(|kind| kind.unix_ms >= 2000), "the oldest went first");
    }

    #[test]
    fn a_refusal_outlasts_requests_that_work_and_many_refusals_of_other_programs() {
        let mut all = CrossSlots::default();
        add(&mut all, "shop", "my", 1, 0);
        for number in 1..1000 {
            add(&mut all, "shop", &name(number), 0, number);
            add(&mut all, "forum", &name(number), 1, number);
            add(&mut all, &name(number), "jobs", 1, number);
        }
        let refused = |pattern: &str| {
            let kinds = all.all().iter().filter(|kind| pattern_of_kind(kind) == pattern);
            kinds.map(|kind| kind.refused).sum::<u64>()
        };
        assert_eq!((refused("my:*"), refused("jobs:*")), (1, 999));
    }
}
