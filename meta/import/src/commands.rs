//! Determines which keys a command of a replication stream changes, and how.
//!
//! The source itself reports the positions of keys (`COMMAND`), so the commands of its modules are
//! supported too. [`Writes`] identifies the commands that must not be passed on unchanged.

use crate::batch::Expected;
use crate::wire::is_any;
use codis_client::Value;
use codis_replication::{Command, Writes};
use std::collections::HashMap;

/// The positions of a command's keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct KeyRange {
    first: i64,
    last: i64,
    step: i64,
    /// Only the server can determine the keys.
    is_movable: bool,
    writes: bool,
}

/// The commands of a server, by name.
#[derive(Debug, Default)]
pub(crate) struct Commands(HashMap<Vec<u8>, KeyRange>);

/// How to handle a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Meaning {
    /// Ignore it: it changes no key.
    Nothing,
    /// It selects the database of the following commands.
    Select(u64),
    /// Pass it on. Its keys are the arguments at these positions.
    Keys(Vec<usize>),
    /// Pass it on. It has no key, because it loads a function library.
    FanOut,
    /// Copy these keys again, which it has changed. Each has its database.
    Changed(Vec<(u64, Vec<u8>)>),
    /// Ask the source for its keys, and copy those again.
    Ask,
    /// It empties or swaps whole databases.
    Database,
    /// A key has come from another node of a Redis Cluster.
    Migration,
    /// It may have changed any key.
    Unknown,
}

impl Commands {
    /// Parses the answer to `COMMAND`.
    pub(crate) fn new(answer: Value) -> Self {
        let mut commands = Self::default();
        answer.into_list().into_iter().for_each(|item| commands.add(item));
        commands
    }

    fn add(&mut self, item: Value) {
        let mut fields = item.into_list().into_iter();
        let name = fields.next().and_then(Value::into_bytes);
        let flags = fields.nth(1).map(Value::into_list).unwrap_or_default();
        let mut number = || fields.next().and_then(|field| field.integer()).unwrap_or(0);
        let (first, last, step) = (number(), number(), number());
        // ACL categories, tips and key specifications come before the subcommands.
        fields
            .nth(3)
            .map(Value::into_list)
            .unwrap_or_default()
            .into_iter()
            .for_each(|sub| self.add(sub));
        let has = |name: &str| flags.iter().any(|flag| flag.text() == Some(name));
        let (is_movable, writes) = (has("movablekeys"), has("write"));
        if let Some(name) = name {
            self.0.insert(
                name.to_ascii_lowercase(),
                KeyRange { first, last, step, is_movable, writes },
            );
        }
    }

    /// How to handle `command` in `database`.
    pub(crate) fn read(&self, command: &Command<'_>, database: u64) -> Meaning {
        let name = command.name().to_ascii_lowercase();
        let arg = |i: usize| if i < command.len() { command.arg(i) } else { b"" };
        let number = |i: usize| std::str::from_utf8(arg(i)).ok().and_then(|text| text.parse().ok());
        match (&name[..], Writes::of(&name)) {
            (b"select", _) => number(1).map_or(Meaning::Unknown, Meaning::Select),
            (b"restore-asking" | b"trimslots", _) => Meaning::Migration,
            // The target may have libraries from elsewhere.
            (_, Writes::Functions) if arg(1).eq_ignore_ascii_case(b"flush") => Meaning::Nothing,
            (b"script", _) | (_, Writes::Functions) => Meaning::FanOut,
            // This includes MULTI and EXEC, because no client uses the target during the import.
            (_, Writes::Nothing) => Meaning::Nothing,
            (_, Writes::Databases) => Meaning::Database,
            // Their other keys may be in any slot or database.
            (_, writes @ (Writes::Moved | Writes::Copied | Writes::Stored | Writes::Result(1))) => {
                let mut keys = Vec::new();
                writes.visit(command.len(), arg, |key, to| {
                    keys.push(to.map_or(Some(database), number).map(|to| (to, arg(key).to_vec())));
                });
                match keys.into_iter().collect::<Option<Vec<_>>>() {
                    Some(keys) if keys.is_empty() => Meaning::Nothing,
                    keys => keys.map_or(Meaning::Unknown, Meaning::Changed),
                }
            }
            // Servers before 5.0 replicate scripts, which may have another effect on the target.
            (_, Writes::Script) => {
                let count = number(2).and_then(|count| usize::try_from(count).ok()).unwrap_or(0);
                let keys = (3..command.len()).take(count).map(|i| (database, arg(i).to_vec()));
                if count == 0 { Meaning::Unknown } else { Meaning::Changed(keys.collect()) }
            }
            _ => self.keys(command.args()),
        }
    }

    /// The keys of a command: [`Meaning::Keys`], [`Meaning::Ask`] or [`Meaning::Unknown`].
    pub(crate) fn keys<'a>(&self, mut args: impl ExactSizeIterator<Item = &'a [u8]>) -> Meaning {
        let len = args.len();
        let name = args.next().unwrap_or_default().to_ascii_lowercase();
        let own = self.0.get(&name);
        let sub = || self.0.get(&[&name[..], b"|", &args.next()?.to_ascii_lowercase()].concat());
        match own.filter(|places| places.first > 0).or_else(sub).or(own) {
            Some(places) if places.is_movable => Meaning::Ask,
            Some(places) if places.first > 0 => places.of(len),
            _ => Meaning::Unknown,
        }
    }

    /// Whether a command or a subcommand writes. `name` is as in `INFO commandstats`.
    pub(crate) fn writes(&self, name: &str) -> bool {
        self.0.get(name.to_ascii_lowercase().as_bytes()).is_some_and(|it| it.writes)
    }

    /// Whether the server has a command of this name.
    pub(crate) fn knows(&self, name: &[u8]) -> bool {
        self.0.contains_key(&name.to_ascii_lowercase())
    }
}

impl KeyRange {
    fn of(self, len: usize) -> Meaning {
        let len = len as i64;
        let last = if self.last < 0 { len + self.last } else { self.last }.min(len - 1);
        let keys: Vec<usize> =
            (self.first..=last).step_by(self.step.max(1) as usize).map(|i| i as usize).collect();
        if keys.is_empty() { Meaning::Unknown } else { Meaning::Keys(keys) }
    }
}

/// Whether the effect of a command is the same if its keys are missing, because it replaces or
/// deletes them.
pub(crate) fn replaces(command: &Command<'_>) -> bool {
    const NAMES: [&str; 7] = ["DEL", "UNLINK", "SET", "MSET", "SETEX", "PSETEX", "RESTORE"];
    const DEPENDS: [&str; 4] = ["KEEPTTL", "XX", "IFEQ", "IFDEQ"];
    let depends = |arg: &[u8]| DEPENDS.iter().any(|o| arg.eq_ignore_ascii_case(o.as_bytes()));
    let depends_on_it = command.is("SET") && command.args().skip(3).any(depends);
    !depends_on_it && NAMES.iter().any(|name| command.is(name))
}

/// The reply that a command of the stream has if the target is equal to the source.
pub(crate) fn expected(command: &Command<'_>) -> Expected {
    // A source replicates these commands only if they have changed something.
    const NAMES: [&str; 19] = [
        "SET",
        "SETNX",
        "MSETNX",
        "RENAMENX",
        "PEXPIREAT",
        "PEXPIRE",
        "EXPIRE",
        "PERSIST",
        "HSETNX",
        "SADD",
        "SREM",
        "SMOVE",
        "ZREM",
        "LREM",
        "LPOP",
        "RPOP",
        "LMOVE",
        "RPOPLPUSH",
        "XDEL",
    ];
    if is_any(command.name(), &NAMES) {
        Expected::Change
    } else if is_any(command.name(), &["HPEXPIREAT", "HPERSIST", "SPEXPIREAT", "SPERSIST"]) {
        Expected::Fields
    } else {
        Expected::Anything
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use codis_replication::CommandStream;

    fn commands() -> Commands {
        let entry = |name: &str, places: [i64; 3], movable: bool, subs: Vec<Value>| {
            let text = |text: &str| Value::Bytes(text.into());
            let flags = if movable { vec![Value::Bytes("movablekeys".into())] } else { Vec::new() };
            let mut fields = vec![text(name), Value::Integer(-2), Value::Array(flags)];
            fields.extend(places.map(Value::Integer));
            fields.extend([
                Value::Array(Vec::new()),
                Value::Array(Vec::new()),
                Value::Array(Vec::new()),
            ]);
            fields.push(Value::Array(subs));
            Value::Array(fields)
        };
        Commands::new(Value::Array(vec![
            entry("set", [1, 1, 1], false, vec![]),
            entry("mset", [1, -1, 2], false, vec![]),
            entry("bitop", [2, -1, 1], false, vec![]),
            entry("module.merge", [0, 0, 0], true, vec![]),
            entry("time", [0, 0, 0], false, vec![]),
            entry(
                "xgroup",
                [0, 0, 0],
                false,
                vec![entry("xgroup|create", [2, 2, 1], false, vec![])],
            ),
        ]))
    }

    fn with<T>(line: &str, ask: impl FnOnce(&Command<'_>) -> T) -> T {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let mut bytes = Vec::new();
        codis_client::resp::encode(&words, &mut bytes);
        let mut stream = CommandStream::new(0);
        stream.feed(&bytes);
        ask(&stream.next().expect("sound").expect("whole"))
    }

    fn read(line: &str) -> Meaning {
        with(line, |command| commands().read(command, 5))
    }

    #[test]
    fn keys_are_found_at_the_positions_that_the_server_reports() {
        assert_eq!(read("SET k v"), Meaning::Keys(vec![1]));
        assert_eq!(read("mset a 1 b 2"), Meaning::Keys(vec![1, 3]));
        assert_eq!(read("BITOP AND d a b"), Meaning::Keys(vec![2, 3, 4]));
        assert_eq!(read("XGROUP CREATE s g 0"), Meaning::Keys(vec![2]));
        assert_eq!(read("MODULE.MERGE 2 a b"), Meaning::Ask);
    }

    #[test]
    fn a_command_that_cannot_be_repeated_is_identified_by_the_keys_it_changed() {
        let changed = |keys: &[(u64, &str)]| {
            Meaning::Changed(
                keys.iter().map(|(database, key)| (*database, key.as_bytes().to_vec())).collect(),
            )
        };
        assert_eq!(read("MOVE k 7"), changed(&[(5, "k"), (7, "k")]));
        assert_eq!(read("COPY a b DB 2 REPLACE"), changed(&[(2, "b")]));
        assert_eq!(read("COPY a b"), changed(&[(5, "b")]));
        assert_eq!(read("SORT k BY w_* STORE d"), changed(&[(5, "d")]));
        assert_eq!(read("SORT k STORE store"), changed(&[(5, "store")]));
        assert_eq!(read("GEORADIUS k 1 2 3 km STOREDIST d"), changed(&[(5, "d")]));
        assert_eq!(read("EVALSHA abc 2 a b c"), changed(&[(5, "a"), (5, "b")]));
        assert_eq!(read("ZUNIONSTORE d 2 a b"), changed(&[(5, "d")]));
    }

    #[test]
    fn a_command_that_replaces_its_keys_does_not_need_them() {
        for (line, expected) in [
            ("SET k v PXAT 5", true),
            ("del a b", true),
            ("SET k v KEEPTTL", false),
            ("SET k v XX PX 30000", false),
            ("SET k v IFEQ old", false),
            ("HSET k f v", false),
            ("PEXPIREAT k 5", false),
        ] {
            assert_eq!(with(line, replaces), expected, "{line}");
        }
    }

    #[test]
    fn commands_without_keys_are_recognized() {
        for (line, meaning) in [
            ("PING", Meaning::Nothing),
            ("SELECT 3", Meaning::Select(3)),
            ("FLUSHALL ASYNC", Meaning::Database),
            ("EVAL return 0", Meaning::Unknown),
            ("EVALSHA abc 0 k", Meaning::Unknown),
            ("FUNCTION LOAD x", Meaning::FanOut),
            ("NO.SUCH a", Meaning::Unknown),
            ("TIME", Meaning::Unknown),
        ] {
            assert_eq!(read(line), meaning, "{line}");
        }
    }
}
