//! Commands that the table does not have, as described by servers: those of modules and newer
//! servers, and renamed ones.
//!
//! A server's description, corrected by [`modules`], becomes a [`Command`] like those of the table,
//! with an id after theirs. So its requests pass the same checks as any other. All shards share the
//! learned commands. They are never removed, because a request in flight may refer to one. Their
//! number is limited to [`LEARNED_MAX`].

use super::modules::{self, ANY_USE, Rule};
use super::{Begin, COMMANDS, Command, CommandId, FanOut, Find, Flags, KeyFlags, KeySpec, Route};
use crate::resp::read::{self, field};
use std::sync::OnceLock;

/// How many commands can be learned by all shards together.
pub const LEARNED_MAX: usize = 1024;

/// Entries are filled in order.
static LEARNED: [OnceLock<Learned>; LEARNED_MAX] = [const { OnceLock::new() }; LEARNED_MAX];

#[derive(Debug)]
struct Learned {
    description: Description,
    command: Command,
    /// See [`in_whole_database`].
    of_database: OnceLock<Option<CommandId>>,
}

/// A server's reply to `COMMAND INFO` about one command, corrected by [`modules`].
#[derive(Debug, Clone, PartialEq, Eq)]
struct Description {
    /// In lower case.
    name: String,
    arity: i16,
    flags: Flags,
    keys: Keys,
    /// Its ACL categories, without `@`. Servers before 6.0 do not report any.
    categories: Vec<String>,
}

/// Where the keys of a learned command are.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Keys {
    /// These specs find all of them.
    At(Vec<KeySpec>),
    /// It has none and concerns all data of a server.
    OneGroup,
    /// It belongs to a module, and may use any key. So it is refused for this reason, except in a
    /// whole database.
    Hidden(&'static str),
    /// The form of the last two for a whole database.
    OfDatabase,
    /// The command cannot be served, for this reason.
    Refused(&'static str),
}

impl Description {
    /// Parses a server's reply to `COMMAND INFO name`. `name` is in lower case. Returns `None` if
    /// the server does not know the command.
    fn read(name: &[u8], reply: &[u8]) -> Option<Self> {
        let entry = read::elements(reply)?.next()?;
        let fields: Vec<&[u8]> = read::elements(entry)?.collect();
        let [_, arity, flags, first, last, step, rest @ ..] = &fields[..] else { return None };
        let flags: Flags = named(flags);
        let specs = match rest.get(2).and_then(|specs| read::elements(specs)) {
            Some(specs) => specs.map(spec).collect(),
            // Servers before 7.0 do not report specs.
            None => legacy(read::integer(first)?, read::integer(last)?, read::integer(step)?),
        };
        let keys = match modules::rule(name) {
            Rule::Keys(specs) => Keys::At(specs.to_vec()),
            Rule::OneGroup => Keys::OneGroup,
            Rule::Refused(why) => Keys::Refused(why),
            Rule::AsDeclared => Keys::declared(flags, specs),
        };
        let categories = rest.first().map_or_else(Vec::new, |categories| words(categories));
        let categories = categories.iter().filter_map(|word| word.strip_prefix(b"@"));
        Some(Self {
            name: String::from_utf8_lossy(name).into_owned(),
            arity: i16::try_from(read::integer(arity)?).ok()?,
            flags,
            keys,
            categories: categories.map(|name| String::from_utf8_lossy(name).into_owned()).collect(),
        })
    }
}

impl From<Description> for Learned {
    /// Leaks the data that a [`Command`] borrows, because it is never freed.
    fn from(description: Description) -> Self {
        let (route, specs, why) = match &description.keys {
            Keys::At(specs) => (Route::Keys, specs.clone(), ""),
            Keys::OneGroup => (Route::FanOut(FanOut::Single), Vec::new(), modules::NEEDS_ONE_GROUP),
            Keys::OfDatabase => (Route::Keys, Vec::new(), ""),
            Keys::Refused(why) | Keys::Hidden(why) => (Route::Unsupported, Vec::new(), *why),
        };
        let command = Command {
            name: description.name.clone().leak(),
            arity: description.arity,
            flags: description.flags,
            route,
            specs: specs.leak(),
            subcommands: 0,
            why,
        };
        Self { description, command, of_database: OnceLock::new() }
    }
}

/// The id of the command that a server describes in its reply to `COMMAND INFO name`. `name` is in
/// lower case. Returns `None` if the server does not know the command, or if [`LEARNED_MAX`] has
/// been reached.
#[must_use]
pub fn learn(name: &[u8], reply: &[u8]) -> Option<CommandId> {
    register(&Description::read(name, reply)?)
}

/// The form of a command for a database that is in one slot, if it needs all keys on one server.
#[must_use]
pub fn in_whole_database(id: CommandId) -> Option<CommandId> {
    let Learned { description, of_database, .. } = get(id)?;
    if !matches!(description.keys, Keys::OneGroup | Keys::Hidden(_)) {
        return None;
    }
    let other = || register(&Description { keys: Keys::OfDatabase, ..description.clone() });
    *of_database.get_or_init(other)
}

pub(super) fn is_of_database(id: CommandId) -> bool {
    get(id).is_some_and(|learned| learned.description.keys == Keys::OfDatabase)
}

fn register(description: &Description) -> Option<CommandId> {
    let same = |place: &OnceLock<Learned>| {
        place.get_or_init(|| description.clone().into()).description == *description
    };
    LEARNED.iter().position(same).map(id)
}

fn id(place: usize) -> CommandId {
    CommandId((COMMANDS.len() + place) as u16)
}

fn get(id: CommandId) -> Option<&'static Learned> {
    LEARNED.get(usize::from(id.0).checked_sub(COMMANDS.len())?)?.get()
}

/// The properties of a learned command.
#[cold]
pub(super) fn command(id: CommandId) -> &'static Command {
    &get(id).expect("every id belongs to the table or to a learned command").command
}

/// Whether a learned command is in the ACL category, given without `@`.
pub(super) fn is_in_category(id: CommandId, category: &str) -> bool {
    get(id).is_some_and(|learned| learned.description.categories.iter().any(|one| one == category))
}

/// The learned command with this name, in any letter case, as most recently described.
#[must_use]
pub fn find(name: &[u8]) -> Option<CommandId> {
    let known = LEARNED.iter().map_while(OnceLock::get);
    let is_it = |learned: &&Learned| {
        learned.command.name.as_bytes().eq_ignore_ascii_case(name)
            && learned.description.keys != Keys::OfDatabase
    };
    let (place, _) = known.enumerate().filter(|(_, learned)| is_it(learned)).last()?;
    Some(id(place))
}

impl Keys {
    /// Derives the keys from a server's description.
    fn declared(flags: Flags, specs: Vec<KeySpec>) -> Self {
        let finds_all = |spec: &KeySpec| {
            spec.begin != Begin::Unknown
                && spec.find != Find::Unknown
                && !spec.flags.intersects(KeyFlags::INCOMPLETE)
        };
        let ranges_alone = specs
            .iter()
            .all(|spec| matches!((spec.begin, spec.find), (Begin::Index(_), Find::Range { .. })));
        let is_for_clients =
            flags.intersects(Flags::MODULE) && !flags.intersects(Flags::ADMIN | Flags::NOSCRIPT);
        let hidden = if is_for_clients { Self::Hidden } else { Self::Refused };
        if flags.intersects(Flags::BLOCKING | Flags::PUBSUB) {
            Self::Refused("it may block the connection that clients share")
        } else if flags.intersects(Flags::NOSCRIPT) && !flags.intersects(Flags::MODULE) {
            // EVAL and WATCH under other names, for example.
            Self::Refused("it may run scripts, or change the connection that clients share")
        } else if !specs.iter().all(finds_all)
            || (flags.intersects(Flags::MOVABLEKEYS) && ranges_alone)
        {
            // A module may also find keys by its own function, in addition to those it declares.
            hidden("the server does not report where all its keys are")
        } else if !specs.is_empty() {
            Self::At(specs)
        } else if is_for_clients && flags.intersects(Flags::READONLY) {
            Self::OneGroup
        } else {
            hidden("it has no keys, and its effect on a server is unknown")
        }
    }
}

/// The words of an array or a set.
fn words(reply: &[u8]) -> Vec<&[u8]> {
    read::elements(reply).into_iter().flatten().filter_map(read::word).collect()
}

/// The key spec for the three numbers that all versions of Redis report.
fn legacy(first: i64, last: i64, step: i64) -> Vec<KeySpec> {
    if first <= 0 {
        return Vec::new();
    }
    let last = if last >= first { last - first } else { last };
    let spec = || {
        let find = Find::Range { last: i8::try_from(last).ok()?, step: positive(step)?, limit: 0 };
        Some(KeySpec { begin: Begin::Index(positive(first)?), find, flags: ANY_USE })
    };
    vec![spec().unwrap_or(unreadable())]
}

fn positive(number: i64) -> Option<u8> {
    u8::try_from(number).ok().filter(|number| *number > 0)
}

/// The spec used in place of one that this proxy cannot parse.
fn unreadable() -> KeySpec {
    KeySpec { begin: Begin::Unknown, find: Find::Unknown, flags: ANY_USE }
}

fn spec(reply: &[u8]) -> KeySpec {
    read_spec(reply).unwrap_or(unreadable())
}

/// The known flags in a list of names.
fn named<F: bitflags::Flags>(list: &[u8]) -> F {
    let flag = |name: &[u8]| F::from_name(&String::from_utf8_lossy(name).to_ascii_uppercase());
    words(list).into_iter().filter_map(flag).fold(F::empty(), F::union)
}

/// Parses a key specification from the reply to `COMMAND INFO`.
fn read_spec(reply: &[u8]) -> Option<KeySpec> {
    let flags: KeyFlags = named(field(reply, b"flags")?);
    let half = |name: &[u8]| {
        let half = field(reply, name)?;
        Some((read::word(field(half, b"type")?)?, field(half, b"spec")?))
    };
    let number = |spec: &[u8], name: &[u8]| read::integer(field(spec, name)?);
    let begin = match half(b"begin_search")? {
        (b"index", spec) => Begin::Index(positive(number(spec, b"index")?)?),
        (b"keyword", spec) => Begin::Keyword {
            word: known_word(read::word(field(spec, b"keyword")?)?)?,
            from: i8::try_from(number(spec, b"startfrom")?).ok()?,
        },
        _ => return None,
    };
    let small = |spec: &[u8], name: &[u8]| u8::try_from(number(spec, name)?).ok();
    let find = match half(b"find_keys")? {
        (b"range", spec) => Find::Range {
            last: i8::try_from(number(spec, b"lastkey")?).ok()?,
            step: positive(number(spec, b"keystep")?)?,
            limit: small(spec, b"limit")?,
        },
        (b"keynum", spec) => Find::Numkeys {
            at: small(spec, b"keynumidx")?,
            first: small(spec, b"firstkey")?,
            step: positive(number(spec, b"keystep")?)?,
        },
        _ => return None,
    };
    let flags = if flags.is_empty() { ANY_USE } else { flags };
    Some(KeySpec { begin, find, flags })
}

/// The same word from the table, where it is static. The table has all words that are in use.
fn known_word(word: &[u8]) -> Option<&'static [u8]> {
    COMMANDS.iter().flat_map(|command| command.specs).find_map(|spec| match spec.begin {
        Begin::Keyword { word: known, .. } if known.eq_ignore_ascii_case(word) => Some(known),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{keys, refusal};
    use crate::resp::{Request, Span};

    /// The reply of Valkey 9.1 to `COMMAND INFO msetex`.
    const MSETEX: &str = "*1\r\n*10\r\n$6\r\nmsetex\r\n:-4\r\n\
        *3\r\n+write\r\n+denyoom\r\n+movablekeys\r\n:0\r\n:0\r\n:0\r\n\
        *3\r\n+@write\r\n+@string\r\n+@slow\r\n*0\r\n*1\r\n*6\r\n$5\r\nflags\r\n*2\r\n+OW\r\n+update\r\n\
        $12\r\nbegin_search\r\n*4\r\n$4\r\ntype\r\n$5\r\nindex\r\n$4\r\nspec\r\n*2\r\n$5\r\nindex\r\n:1\r\n\
        $9\r\nfind_keys\r\n*4\r\n$4\r\ntype\r\n$6\r\nkeynum\r\n$4\r\nspec\r\n\
        *6\r\n$9\r\nkeynumidx\r\n:0\r\n$8\r\nfirstkey\r\n:1\r\n$7\r\nkeystep\r\n:2\r\n*0\r\n";

    /// The reply of a server before 7.0: name, arity, flags, first key, last key, step.
    fn old_info(flags: &[&str], keys: [i64; 3]) -> String {
        let flags: String = flags.iter().map(|flag| format!("+{flag}\r\n")).collect();
        let count = flags.lines().count();
        let [first, last, step] = keys;
        format!(
            "*1\r\n*6\r\n$1\r\nx\r\n:-2\r\n*{count}\r\n{flags}:{first}\r\n:{last}\r\n:{step}\r\n"
        )
    }

    /// The keys of a request according to a server's description of its command, or the text of the
    /// refusal.
    fn reach(info: &str, line: &str) -> Result<Vec<String>, String> {
        let mut args = Vec::new();
        let mut start = 0;
        for word in line.split(' ') {
            args.push(Span { start, len: word.len() as u32 });
            start += word.len() as u32 + 1;
        }
        let request = Request::new(line.as_bytes(), &args);
        let name = request.arg(0).to_ascii_lowercase();
        let id = learn(&name, info.as_bytes()).expect("the server knows it");
        if let Some(text) = refusal(id) {
            return Err(text);
        }
        if id.command().route != Route::Keys {
            return Err(format!("one group: {}", id.command().why));
        }
        let mut found = Vec::new();
        keys(id, &request, &mut found).map_err(|error| error.to_string())?;
        let key = |at: u32| String::from_utf8_lossy(request.arg(at as usize)).into();
        Ok(found.into_iter().map(key).collect())
    }

    #[test]
    fn keys_after_a_key_count_are_found_where_the_server_says() {
        assert_eq!(reach(MSETEX, "MSETEX 2 a 1 b 2 EX 10"), Ok(vec!["a".into(), "b".into()]));
        let syntax = Err("ERR syntax error".to_owned());
        assert_eq!(reach(MSETEX, "MSETEX 3 a 1 b 2"), syntax);
        let number = Err("ERR value is not an integer or out of range".to_owned());
        assert_eq!(reach(MSETEX, "MSETEX two a 1 b 2"), number);
        let id = learn(b"msetex", MSETEX.as_bytes()).expect("known");
        assert!(
            id.command().flags.intersects(Flags::WRITE)
                && !id.command().flags.intersects(Flags::READONLY)
        );
        assert!(is_in_category(id, "string") && !is_in_category(id, "read"));
        assert_eq!(find(b"MSetEx"), Some(id));
        assert_eq!(learn(b"msetex", MSETEX.as_bytes()), Some(id), "it is known already");
    }

    #[test]
    fn an_older_server_reports_first_key_last_key_and_step() {
        let info = old_info(&["readonly"], [1, -1, 2]);
        assert_eq!(reach(&info, "x a 1 b 2"), Ok(vec!["a".into(), "b".into()]));
        let info = old_info(&["write"], [2, 3, 1]);
        assert_eq!(reach(&info, "x no a b no"), Ok(vec!["a".into(), "b".into()]));
        assert_eq!(reach(&info, "x no a"), Ok(Vec::new()));
    }

    #[test]
    fn modules_that_declare_fewer_keys_than_they_use_are_known() {
        // All of them declare one key, at the first argument.
        let info = old_info(&["write", "module"], [1, 1, 1]);
        for (line, keys) in [
            ("JSON.MGET a b $.x", "a b"),
            ("JSON.GET a $.x", "a"),
            ("TDIGEST.MERGE to 2 a b COMPRESSION 100", "to a b"),
            ("CMS.MERGE to 1 a WEIGHTS 2", "to a"),
            ("TS.CREATERULE from to AGGREGATION avg 10", "from to"),
            ("TS.DELETERULE from to", "from to"),
            ("FT.SUGADD names ann 1", "names"),
        ] {
            let keys: Vec<String> = keys.split(' ').map(str::to_owned).collect();
            assert_eq!(reach(&info, line), Ok(keys), "{line}");
        }
    }

    #[test]
    fn a_command_that_sees_only_one_server_is_refused_if_there_are_several_groups() {
        let info = old_info(&["readonly", "module"], [1, 1, 1]);
        let keyless = old_info(&["readonly", "module"], [0, 0, 0]);
        for (info, line) in [
            (&info, "FT.SEARCH names ann"),
            (&info, "FT.CREATE names SCHEMA name TEXT"),
            (&keyless, "TS.MGET FILTER a=b"),
            (&keyless, "OTHER.LIST"),
        ] {
            let refusal = reach(info, line).expect_err(line);
            assert!(refusal.starts_with("one group: it sees"), "{line}: {refusal}");
            assert!(refusal.ends_with("on the servers of several groups"), "{line}: {refusal}");
        }
    }

    #[test]
    fn a_command_with_an_incomplete_description_is_refused_with_the_reason() {
        for (flags, keys, reason) in [
            (&["write", "blocking"][..], [1, -2, 1], "may block"),
            (&["write", "movablekeys"], [1, 1, 1], "where all its keys are"),
            (&["write"], [0, 0, 0], "it has no keys"),
            (&["readonly", "module", "admin"], [0, 0, 0], "it has no keys"),
        ] {
            let refusal = reach(&old_info(flags, keys), "x a b c").expect_err(reason);
            assert!(refusal.contains(reason), "{refusal}");
        }
        let config = old_info(&["readonly", "module"], [0, 0, 0]);
        let refusal = reach(&config, "FT.CONFIG SET a b").expect_err("refused");
        assert!(refusal.contains("administers one server"), "{refusal}");
    }

    #[test]
    fn a_server_that_does_not_know_a_command_answers_nothing_or_an_error() {
        for none in ["*1\r\n*-1\r\n", "*1\r\n$-1\r\n", "-ERR no\r\n", "*0\r\n", "*1\r\n"] {
            assert_eq!(learn(b"x", none.as_bytes()), None, "{none:?}");
        }
    }
}
