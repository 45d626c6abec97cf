//! Writes scripts with checks.
//!
//! A server keeps each script that it has run, and the checks make one ten times as large. Some
//! programs send another text with each call. So a new text runs as an argument of a *loader*,
//! which has the checks and is the same for all texts.

use super::origins::Origins;
use super::plan::{Check, Checks, Plan};
use super::tokens;
use crate::command::{Begin, COMMANDS, Command, Find, Flags, KeySpec};
use codis_conventions::reserved::{KEPT_KEYS, RESERVED_KEYS};
use codis_state::placement::{Neighbours, Placement};
use memchr::memmem;
use std::borrow::Cow;
use std::cmp::Reverse;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::LazyLock;

/// The parts of `checks.lua` by name, each as one line.
static PARTS: LazyLock<Vec<(&str, Vec<u8>)>> = LazyLock::new(|| {
    let parts = include_str!("checks.lua").split("\n--- ").skip(1);
    let parts = parts.filter_map(|part| part.split_once('\n'));
    let list = |keys: &[&str]| format!("'{}'", keys.join("','"));
    let line = |code: &str| {
        let code = code.replace("__codis_reserved", &list(&RESERVED_KEYS));
        let code = code.replace("__codis_key_steps", &format!("'{}'", key_steps()));
        tokens::one_line(code.replace("__codis_kept", &list(&KEPT_KEYS)).as_bytes())
    };
    parts.map(|(name, code)| (name, line(code))).collect()
});

/// The commands whose first argument is a key, each with the distance to its further keys, or 0 if
/// it has none: ` get=0 del=1 mset=2`. MOVE also has one in another database.
fn key_steps() -> String {
    let entry = |command: &Command| {
        let [KeySpec { begin: Begin::Index(1), find: Find::Range { last, step, .. }, .. }] =
            command.specs
        else {
            return None;
        };
        let step = match last {
            0 => 0,
            -1 => *step,
            _ => return None,
        };
        let is_plain = !command.flags.intersects(Flags::MOVABLEKEYS) && command.name != "move";
        is_plain.then(|| format!(" {}={step}", command.name))
    };
    COMMANDS.iter().filter_map(entry).collect()
}

/// A part of each loader. A user who may only call loaded scripts must not know its digest.
static SECRET: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(0));

/// What a loader passes to its code.
const NAMES: &str = "__codis_key,__codis_open,__codis_channel,__codis_request,__codis_function,\
                     __codis_handled,__codis_table";

/// The parts that define these.
const PARTS_OF_NAMES: [&str; 9] =
    ["find", "key", "open", "channel", "command", "request", "function", "handled", "table"];

/// A client's script in which the doubtful expressions call checks.
#[derive(Debug)]
pub(crate) struct Marked {
    shebang: Vec<u8>,
    code: Vec<u8>,
    parts: Vec<&'static str>,
    takes_dots: bool,
    changes_keys: bool,
    /// It uses cursors, so it needs its checks with one group too.
    pub(crate) walks: bool,
    /// It names only keys and channels of its database.
    names_only: bool,
    origins: Option<Origins>,
}

impl Marked {
    pub(super) fn new(shebang: &[u8], code: &[u8], plan: Plan) -> Self {
        let Plan { checks, room, takes_dots, changes_keys, walks, names_only, origins, .. } = plan;
        let (shebang, code, parts) =
            (shebang.to_vec(), marked(code, &checks, room), parts_for(&checks));
        Self { shebang, code, parts, takes_dots, changes_keys, walks, names_only, origins }
    }

    pub(crate) fn len(&self) -> usize {
        self.shebang.len() + self.code.len()
    }

    /// Whether a call with these keys and arguments uses only these neighbours and its keys.
    pub(crate) fn stays_among(
        &self,
        neighbours: Neighbours<'_>,
        words: (&[&[u8]], &[&[u8]]),
    ) -> bool {
        let is_whole_database = neighbours.prefix.is_empty() && neighbours.allows_braces;
        self.names_only && is_whole_database
            || self.origins.as_ref().is_some_and(|origins| origins.are_among(neighbours, words))
    }

    /// The script with its checks.
    pub(crate) fn script(&self, placement: &Placement) -> Vec<u8> {
        let dots: &[u8] = if self.takes_dots { b"..." } else { b"" };
        let checks = prelude(&self.parts, self.changes_keys, placement);
        let run = [b"local result=(function(", dots, b") ", &self.code, b"\nend)(", dots, b") "];
        [&self.shebang, &checks, &run.concat(), part("end")].concat()
    }

    /// Whether a loader can run it. That passes the checks in `...`.
    pub(crate) fn fits_loader(&self) -> bool {
        !self.takes_dots
    }

    /// The first line, which its loader must have too.
    pub(crate) fn shebang(&self) -> &[u8] {
        &self.shebang
    }

    /// A script that runs the [`Self::chunk`] in its last argument but one.
    pub(crate) fn loader(&self, placement: &Placement) -> Vec<u8> {
        let run = format!(
            "local run,why=loadstring(table.remove(ARGV),'@user_script') if not run then return \
             {{err='ERR Error compiling script (new function): '..why}} end --[[{:x}]] \
             local result=run({NAMES}) ",
            *SECRET
        );
        let checks = prelude(&PARTS_OF_NAMES, true, placement);
        [&self.shebang, &checks, run.as_bytes(), part("end")].concat()
    }

    /// The code for a loader. `original` is the digest of the client's script, in digits.
    pub(crate) fn chunk(&self, original: &str) -> Vec<u8> {
        let line = if self.shebang.is_empty() { "" } else { "\n" };
        // In a function of its own, the code can have as many locals as a script.
        let start = format!("--[[{original}]]{line}local {NAMES}=... return (function() ");
        [start.as_bytes(), &self.code, b"\nend)()"].concat()
    }
}

/// The digest that [`Marked::chunk`] has got.
pub(crate) fn original_of_chunk(chunk: &[u8]) -> Option<&[u8]> {
    chunk.strip_prefix(b"--[[")?.get(..40)
}

/// What precedes the code of a script. Its last argument is the context.
fn prelude(parts: &[&str], copies_keys: bool, placement: &Placement) -> Vec<u8> {
    let start = b"local __codis_context,__codis_state=ARGV[#ARGV] ARGV[#ARGV]=nil ";
    let rules = [b"{", &placement.in_lua()[..], b"}"].concat();
    let (copy, checks): (&[u8], _) = match copies_keys {
        true => {
            (b"local __codis_keys={} for i=1,#KEYS do __codis_keys[i]=KEYS[i] end ", checks(parts))
        }
        false => (b"", replaced(&checks(parts), b"__codis_keys", b"KEYS")),
    };
    [start, copy, &replaced(&checks, b"__codis_rules", &rules)].concat()
}

pub(super) fn part(name: &str) -> &'static [u8] {
    let found = PARTS.iter().find(|(known, _)| *known == name);
    &found.expect("`checks.lua` has the part").1
}

/// These parts in their order, after the one that all need.
pub(super) fn checks(parts: &[&str]) -> Vec<u8> {
    let needed = PARTS.iter().filter(|(name, _)| *name == "refusal" || parts.contains(name));
    needed.flat_map(|(_, code)| code.iter().chain(b" ")).copied().collect()
}

pub(super) fn parts_for(checks: &Checks) -> Vec<&'static str> {
    let is_needed = |name: &&str| checks.iter().any(|(_, check)| check.parts().contains(name));
    PARTS_OF_NAMES.into_iter().filter(is_needed).collect()
}

pub(super) fn replaced(text: &[u8], old: &[u8], new: &[u8]) -> Vec<u8> {
    let (mut out, mut copied) = (Vec::with_capacity(text.len() + new.len()), 0);
    for start in memmem::find_iter(text, old) {
        out.extend_from_slice(&text[copied..start]);
        out.extend_from_slice(new);
        copied = start + old.len();
    }
    out.extend_from_slice(&text[copied..]);
    out
}

/// A text to write into the code. At one place, inner parts end before outer ones, and all of them
/// before another begins.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Insert {
    place: usize,
    begins: bool,
    /// Where the part that it begins or ends has its other end.
    other_end: Reverse<usize>,
    text: Cow<'static, str>,
}

impl Insert {
    fn new(
        place: usize,
        begins: bool,
        other_end: usize,
        text: impl Into<Cow<'static, str>>,
    ) -> Self {
        Self { place, begins, other_end: Reverse(other_end), text: text.into() }
    }

    pub(super) fn before_statement(place: usize, text: String) -> Self {
        Self::new(place, true, usize::MAX, text)
    }

    pub(super) fn after_statement(place: usize, text: String) -> Self {
        Self::new(place, false, 0, text)
    }

    pub(super) fn before_name(place: usize, text: String) -> Self {
        Self::new(place, true, place, text)
    }
}

/// The code with these inserts, and with a call around each checked expression.
pub(super) fn marked(code: &[u8], checks: &Checks, mut inserts: Vec<Insert>) -> Vec<u8> {
    for (span, check) in checks {
        let (before, after) = check.texts();
        inserts.push(Insert::new(span.start, true, span.end, before));
        inserts.push(Insert::new(span.end, false, span.start, after));
    }
    inserts.sort_unstable();
    let (mut out, mut copied) = (Vec::new(), 0);
    for Insert { place, text, .. } in inserts {
        out.extend_from_slice(&code[copied..place]);
        out.extend_from_slice(text.as_bytes());
        copied = place;
    }
    out.extend_from_slice(&code[copied..]);
    out
}

impl Check {
    /// What is written before and after the expression.
    fn texts(self) -> (&'static str, &'static str) {
        match self {
            Self::Key => ("__codis_key(", ")"),
            Self::OpenKey => ("__codis_open(", ")"),
            Self::Channel => ("__codis_channel(", ")"),
            Self::Request => ("__codis_request(", ")"),
            Self::Function => ("__codis_function(", ")"),
            Self::Handled => ("__codis_handled(", ")"),
            Self::Table => ("__codis_table(", ")"),
            Self::Registrar => ("__codis_register(", ")"),
        }
    }

    /// The parts of `checks.lua` that it needs.
    fn parts(self) -> &'static [&'static str] {
        match self {
            Self::Key => &["find", "key"],
            Self::OpenKey => &["find", "open"],
            Self::Channel => &["find", "channel"],
            Self::Request => &["find", "command", "request"],
            Self::Function => &["find", "command", "function"],
            Self::Handled => &["find", "command", "handled"],
            Self::Table => &["find", "command", "function", "table"],
            Self::Registrar => &[],
        }
    }
}
