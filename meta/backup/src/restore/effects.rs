//! What the writes after a snapshot may do to its keys.

use super::spool::{SpooledWrites, number};
use crate::Result;
use codis_replication::{Command, Key, Writes};
use std::collections::BTreeMap;

/// The size of the filter for names. A key that it contains by chance is only replayed needlessly.
const NAME_BITS: usize = 1 << 27;

#[derive(Default)]
pub(super) struct Effects {
    /// One bit for each name that a command may read or write; empty if there is none.
    names: Vec<u64>,
    /// A command may use keys that it does not name; or those of modules.
    uses_any: bool,
    uses_modules: bool,
    pub(super) changes_functions: bool,
    /// A command may give the field of a hash a time to live.
    pub(super) expires_fields: bool,
    /// The highest database that a command names.
    pub(super) database_max: u64,
    /// For each database that was flushed or swapped: the one whose keys it has now, if any.
    origins: BTreeMap<u64, Option<u64>>,
    is_flushed: bool,
}

fn bit(name: &[u8]) -> (usize, u64) {
    let bit = crc32fast::hash(name) as usize % NAME_BITS;
    (bit / 64, 1 << (bit % 64))
}

impl Effects {
    pub(super) fn of(writes: &SpooledWrites) -> Result<Self> {
        let mut effects = Self::default();
        writes.visit(|command, database| {
            effects.add(&command, database);
            Ok(())
        })?;
        Ok(effects)
    }

    fn add(&mut self, command: &Command<'_>, database: u64) {
        let writes = Writes::of(command.name());
        let named = (command.is("SWAPDB") || matches!(writes, Writes::Moved | Writes::Copied))
            .then(|| (1..command.len()).filter_map(|at| number(command, at)));
        // A key's name may be a number too.
        let named = named.into_iter().flatten().filter(|it| *it <= u64::from(u16::MAX));
        self.database_max = named.fold(self.database_max.max(database), u64::max);
        // Values of the types 22 to 25 are hashes with such fields.
        let value = command.args().nth(3).filter(|_| command.is("RESTORE"));
        self.expires_fields |= matches!(value, Some([22..=25, ..]))
            || ["HPEXPIREAT", "HSETEX"].iter().any(|name| command.is(name));
        self.uses_modules |= command.name().contains(&b'.');
        let is_pattern =
            |arg: &[u8]| [&b"BY"[..], b"GET"].iter().any(|it| arg.eq_ignore_ascii_case(it));
        let (count, step) = match writes {
            Writes::Nothing => return,
            Writes::Functions => return self.changes_functions = true,
            Writes::Databases => return self.move_databases(command, database),
            Writes::Script | Writes::Anything => return self.uses_any = true,
            Writes::Stored if command.args().any(is_pattern) => return self.uses_any = true,
            Writes::First | Writes::Moved => (1, 1),
            Writes::Second | Writes::Both | Writes::Copied => (2, 1),
            Writes::Every(step) => (usize::MAX, step),
            Writes::Result(_) | Writes::Stored | Writes::Unknown => (usize::MAX, 1),
        };
        self.names.resize(NAME_BITS / 64, 0);
        for (word, mask) in command.args().skip(1).step_by(step).take(count).map(bit) {
            self.names[word] |= mask;
        }
    }

    fn move_databases(&mut self, command: &Command<'_>, database: u64) {
        if let (true, Some(a), Some(b)) =
            (command.is("SWAPDB"), number(command, 1), number(command, 2))
        {
            let [of_a, of_b] = [a, b].map(|it| self.origins.get(&it).copied().unwrap_or(Some(it)));
            self.origins.extend([(a, of_b), (b, of_a)]);
        } else if command.is("FLUSHDB") {
            self.origins.insert(database, None);
        }
        self.is_flushed |= command.is("FLUSHALL");
    }

    /// Whether any command needs a server to run it.
    pub(super) fn needs_server(&self) -> bool {
        !self.names.is_empty() || self.uses_any || self.changes_functions
    }

    pub(super) fn may_use(&self, key: &Key<'_>) -> bool {
        let (word, mask) = bit(key.name);
        self.uses_any
            || (self.uses_modules && key.module.is_some())
            || self.names.get(word).is_some_and(|bits| bits & mask != 0)
    }

    /// Where the keys of a database end up that no command uses; `None` if they are flushed.
    pub(super) fn database(&self, origin: u64) -> Option<u64> {
        let moved = self.origins.iter().find(|(_, of)| **of == Some(origin)).map(|(to, _)| *to);
        let stays = (!self.origins.contains_key(&origin)).then_some(origin);
        moved.or(stays).filter(|_| !self.is_flushed)
    }
}
