//! Which transactions may span servers, and the record of those that may not.
//!
//! Stock servers cannot commit together. So by default a transaction is divided only if that is no
//! worse than a divided MGET, MSET or DEL.

use super::division::{Changes, may_lend};
use super::listing::is_listing;
use super::{Item, Queued, Transaction, Transactions, concerns_all, slots_of_some};
use crate::command::{self, CommandId, FanOut, Flags, Route, Splittable, ids, is_option};
use crate::config;
use crate::engine::core::routing::lending;
use crate::engine::core::{Core, Location};
use crate::ids::SessionId;
use crate::resp::Request;
use crate::slots;
use ahash::AHashSet;

/// Why a transaction is refused under the default setting, and the cure for batches.
pub(super) const NOT_ATOMIC: &str = "the transaction could not be atomic (if it is only a batch, \
    send it as a pipeline without MULTI, or set transactions = \"split\" in proxy.toml)";

/// What prevents the division of a transaction.
pub(super) enum Obstacle {
    /// This command concerns every server.
    Everywhere(CommandId),
    /// These slots are on different servers.
    Apart(u16, u16),
}

fn is_flush(id: CommandId) -> bool {
    matches!(id, ids::FLUSHDB | ids::FLUSHALL)
}

/// Whether a request may change keys.
fn writes(id: CommandId, request: &Request<'_>) -> bool {
    let has = |from: usize, words: &[&[u8]]| {
        (from..request.len()).any(|at| words.iter().any(|it| is_option(request.arg(at), it)))
    };
    match id {
        ids::EVAL | ids::EVALSHA | ids::FCALL => true,
        ids::SORT | ids::GEORADIUS | ids::GEORADIUSBYMEMBER => has(2, &[b"store", b"storedist"]),
        _ => id.command().flags.contains(Flags::WRITE),
    }
}

/// Whether a request sets, expires or deletes whole keys, whatever they hold.
fn replaces(id: CommandId, request: &Request<'_>) -> bool {
    let is_expiry = |word: &[u8]| {
        let options: [&[u8]; 5] = [b"ex", b"px", b"exat", b"pxat", b"keepttl"];
        word.iter().all(u8::is_ascii_digit) || options.iter().any(|it| is_option(word, it))
    };
    match id {
        ids::SET => (3..request.len()).all(|at| is_expiry(request.arg(at))),
        ids::MSETEX => Splittable::of(id, request).is_some(),
        ids::SETEX | ids::PSETEX | ids::MSET | ids::DEL | ids::UNLINK | ids::PERSIST => true,
        ids::EXPIRE | ids::PEXPIRE | ids::EXPIREAT | ids::PEXPIREAT => true,
        _ => is_flush(id),
    }
}

/// Whether a command has a part in what must be atomic. A listing or SCRIPT LOAD does not.
fn counts(id: CommandId) -> bool {
    is_flush(id) || !concerns_all(id) && !is_listing(id)
}

impl Transaction {
    /// Whether the settings let any servers run parts of it.
    fn may_span(&self, core: &Core, watches: bool) -> bool {
        match core.settings.config.transactions {
            config::Transactions::Split => true,
            config::Transactions::Strict => false,
            config::Transactions::Auto => {
                let (mut only_reads, mut only_replaces, mut has_read) = (true, !watches, false);
                self.each(|item| match item {
                    Item::Request(id, request, _) if counts(id) => {
                        let is_write = writes(id, request);
                        only_reads &= !is_write;
                        only_replaces &= !is_write || replaces(id, request);
                        has_read |= !is_write;
                    }
                    Item::Request(..) | Item::Select(_) => {}
                });
                only_reads || only_replaces && (!has_read || self.deletes_what_it_reads())
            }
        }
    }

    /// Whether it reads only keys that it deletes, as if DEL told what each key has held.
    #[cold]
    fn deletes_what_it_reads(&self) -> bool {
        let (mut read, mut places) = (AHashSet::new(), Vec::new());
        self.each(|item| {
            let Item::Request(id, request, database) = item else { return };
            places.clear();
            let _ = command::keys(id, request, &mut places);
            for key in places.iter().map(|at| (database, request.arg(*at as usize).to_vec())) {
                match id {
                    ids::DEL | ids::UNLINK => _ = read.remove(&key),
                    _ if !writes(id, request) => _ = read.insert(key),
                    _ => {}
                }
            }
        });
        read.is_empty()
    }

    /// The first request that needs every server, if the transaction may not span them.
    fn first_for_all(&self, core: &Core) -> Option<CommandId> {
        let is_strict = core.settings.config.transactions == config::Transactions::Strict;
        self.commands().find(|id| concerns_all(*id) && (is_strict || counts(*id)))
    }
}

impl Transactions {
    /// Why a transaction with these two slots on different servers cannot be divided.
    pub(super) fn obstacle(
        &self,
        core: &Core,
        session: SessionId,
        transaction: &Transaction,
        (one, other): (u16, u16),
    ) -> Option<Obstacle> {
        let watched = self.watched_slots(session);
        if transaction.may_span(core, watched.is_some()) {
            return None;
        }
        if let Some(command) = transaction.first_for_all(core) {
            return Some(Obstacle::Everywhere(command));
        }
        if core.settings.config.transactions == config::Transactions::Strict {
            return Some(Obstacle::Apart(one, other));
        }
        let mut slots = slots_of_some(core, transaction, counts);
        slots.extend(&watched.unwrap_or_default());
        match core.routes.locate(&slots) {
            Location::Apart(one, other) => Some(Obstacle::Apart(one, other)),
            Location::At(_) | Location::Nowhere(..) => None,
        }
    }

    /// Whether a transaction in one slot would be in several without the placement rules.
    pub(super) fn is_joined(&self, session: SessionId, transaction: &Transaction) -> bool {
        let own = transaction.slots.only();
        own.is_none() || self.watches.get(&session).is_some_and(|watch| watch.own_slot != own)
    }

    /// Records what EXEC would refuse if the keys of the transaction were on several servers.
    #[cold]
    pub(super) fn note_queue(
        &self,
        core: &mut Core,
        session: SessionId,
        transaction: &Transaction,
    ) {
        let is_single = |id: &CommandId| id.command().route == Route::FanOut(FanOut::Single);
        let may_span = transaction.may_span(core, self.watched_slots(session).is_some());
        let for_all = transaction.first_for_all(core).filter(|_| !may_span);
        if let Some(command) = transaction.commands().find(is_single).or(for_all) {
            core.note_one_group(session, command);
        }
        match may_span {
            true => note_requests(core, session, transaction),
            false => self.note_whole_queue(core, session, transaction),
        }
    }

    /// Records two keys of a transaction that are in different slots, or would be without the
    /// placement rules. One server must have all keys of the transaction.
    fn note_whole_queue(&self, core: &mut Core, session: SessionId, transaction: &Transaction) {
        let (mut first, mut apart, mut joined) = (None, None, None);
        transaction.each(|item| {
            let Item::Request(id, request, database) = item else { return };
            let mut keys = Vec::new();
            let _ = command::keys(id, request, &mut keys);
            for key in keys {
                let (slot, name) =
                    (core.routes.slot_in(database, id, request, key), request.arg(key as usize));
                let (known, one, _) =
                    first.get_or_insert_with(|| (slot, name.to_vec(), (id, database)));
                let found = if *known == slot { &mut joined } else { &mut apart };
                // A rule for the least similar pair has the other keys too.
                let similarity =
                    |other: &[u8]| one.iter().zip(other).take_while(|(a, b)| a == b).count();
                let is_better = |(_, other): &(_, Vec<u8>)| similarity(name) < similarity(other);
                if found.as_ref().is_none_or(is_better)
                    && (*known != slot || slots::slot(one) != slots::slot(name))
                {
                    *found = Some(((id, database), name.to_vec()));
                }
            }
        });
        let Some((slot, key, known_as)) = first else { return };
        let watch = self.watches.get(&session);
        let is_watch_apart = watch.is_some_and(|watch| watch.slots.only() != Some(slot));
        let is_watch_joined = watch.is_some_and(|it| it.own_slot != Some(slots::slot(&key)));
        match apart.or(joined.filter(|_| !is_watch_apart)) {
            Some((known_as, other)) => {
                core.note_cross_slot(session, known_as, [Some(&key), Some(&other)], false);
            }
            None if is_watch_apart || is_watch_joined => {
                core.note_cross_slot(session, known_as, [Some(&key), None], false);
            }
            None => {}
        }
    }
}

/// Records the requests of a divisible transaction that need their own keys on one server.
fn note_requests(core: &mut Core, session: SessionId, transaction: &Transaction) {
    let takes_values = |queued: &Queued| match queued {
        Queued::Server { command, .. } => lending::is_served(*command),
        Queued::Select { .. } | Queued::After(_) | Queued::Refused(_) => false,
    };
    let lends = transaction.queue.iter().any(takes_values);
    let (mut keys, mut changes) = (Vec::new(), Changes::default());
    transaction.each(|item| {
        let Item::Request(id, request, database) = item else { return };
        if Splittable::of(id, request).is_none() {
            keys.clear();
            let _ = command::keys(id, request, &mut keys);
            let is_served = may_lend(core, session, database)
                && lending::can_serve(id, &keys, request, |key| changes.has(key));
            if !is_served {
                core.find_cross_slot(session, (id, request, database), &keys);
            }
        }
        if lends {
            changes.add(id, request);
        }
    });
}
