//! Generates random commands from a seed.

use crate::arguments::Arguments;
use crate::compare::Comparison;
use crate::families::TEMPLATES;
use crate::grammar::{Part, parse};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::LazyLock;

use codis_dataplane::command::{self, COMMANDS, CommandId, Pattern, Route, Sort, Splittable};
use codis_dataplane::resp::{Request, Span};
use codis_proxy::slots::slot;
use fastrand::Rng;

/// One in this many commands gets invalid arguments.
const SPOILT: usize = 10;

/// One in this many commands is any command with any arguments.
const WILD: usize = 12;

/// A command, with the way to compare its replies.
#[derive(Debug, Clone)]
pub struct Call {
    pub args: Vec<Vec<u8>>,
    pub comparison: Comparison,
}

impl Call {
    /// Whether it requests help or documentation texts, which differ between server versions.
    pub fn asks_for_help_text(&self) -> bool {
        let is = |at: usize, word: &str| {
            self.args.get(at).is_some_and(|arg| arg.eq_ignore_ascii_case(word.as_bytes()))
        };
        is(0, "COMMAND") && is(1, "DOCS") || is(1, "HELP")
    }

    /// A command with these arguments, compared byte for byte.
    pub fn exact<A: AsRef<[u8]>>(args: &[A]) -> Self {
        let args = args.iter().map(|arg| arg.as_ref().to_vec()).collect();
        Self { args, comparison: Comparison::Exact }
    }

    /// The command in readable form.
    pub fn text(&self) -> String {
        let shown = |arg: &Vec<u8>| arg[..arg.len().min(80)].escape_ascii().to_string();
        self.args.iter().map(shown).collect::<Vec<_>>().join(" ")
    }
}

struct Template {
    commands: Vec<Vec<Part>>,
    comparison: Comparison,
    may_spoil: bool,
}

impl Template {
    fn read(line: &str) -> Self {
        let may_spoil = !line.starts_with('^');
        let line = line.trim_start_matches('^');
        let comparison = line.chars().next().and_then(Comparison::of);
        let rest = if comparison.is_some() { &line[1..] } else { line };
        Self {
            commands: parse(rest),
            comparison: comparison.unwrap_or(Comparison::Exact),
            may_spoil,
        }
    }

    /// The names of its commands, if they are fixed. Subcommands include their container.
    fn names(&self) -> Vec<String> {
        let name = |parts: &Vec<Part>| {
            let word = |at: usize| match parts.get(at) {
                Some(Part::Word(word)) => Some(word.to_lowercase()),
                _ => None,
            };
            let (name, second) = (word(0)?, word(1));
            let full = second.map(|second| format!("{name}|{second}"));
            let known = |name: &String| COMMANDS.iter().any(|command| command.name == name);
            Some(full.filter(known).unwrap_or(name))
        };
        self.commands.iter().filter_map(name).collect()
    }

    /// The first of its commands that the proxy does not support.
    fn unsupported(&self) -> Option<String> {
        let refused = |name: &String| {
            COMMANDS
                .iter()
                .any(|command| command.name == name && !command.supported() && !command.container())
        };
        self.names().into_iter().find(refused)
    }
}

/// Generates commands.
pub struct Generator {
    templates: Vec<Template>,
    /// Commands that may get any arguments.
    wild: Vec<CommandId>,
}

impl Generator {
    /// Creates a generator with all templates whose commands are supported by the proxy and known
    /// to the server. Prints the names of the commands that the proxy does not support.
    pub fn new(known: &BTreeSet<String>) -> Self {
        let all = TEMPLATES.iter().map(|line| Template::read(line));
        let all = all.filter(|template| template.names().iter().all(|name| is_known(known, name)));
        let (templates, out): (Vec<_>, Vec<_>) =
            all.partition(|template| template.unsupported().is_none());
        let out: Vec<String> = out.iter().filter_map(Template::unsupported).collect();
        if !out.is_empty() {
            println!("not supported, and so not compared: {}", out.join(", "));
        }
        let wild = (0..COMMANDS.len() as u16).map(CommandId);
        let wild = wild.filter(|id| is_harmless(*id) && is_known(known, id.command().name));
        let wild = wild.collect();
        Self { templates, wild }
    }

    /// Generates the next commands.
    pub fn next(&self, rng: &mut Rng, start: &str, dump: &[u8]) -> Vec<Call> {
        loop {
            let mut arguments = Arguments { rng, start, dump, last_key: Vec::new() };
            let mut calls = self.draw(&mut arguments);
            // If only the proxy refused them, the data of the servers would differ from then on.
            if calls.iter().all(is_served) {
                if calls.iter().flat_map(|call| &call.args).any(|arg| is_out_of_range(arg)) {
                    calls.extend(clear_errno());
                }
                return calls;
            }
        }
    }

    fn draw(&self, arguments: &mut Arguments<'_>) -> Vec<Call> {
        if arguments.rng.usize(..WILD) == 0 {
            return vec![self.any_call(arguments)];
        }
        let template = &self.templates[arguments.rng.usize(..self.templates.len())];
        let mut calls = Vec::with_capacity(template.commands.len());
        for (place, parts) in template.commands.iter().enumerate() {
            let mut args = Vec::new();
            write(parts, arguments, &mut args);
            if template.may_spoil
                && template.commands.len() == 1
                && arguments.rng.usize(..SPOILT) == 0
            {
                spoil(&mut args, arguments);
            }
            let comparison = if place == 0 { template.comparison } else { Comparison::Exact };
            calls.push(Call { args, comparison });
        }
        calls
    }

    /// Any command with random arguments, usually too many or too few.
    fn any_call(&self, arguments: &mut Arguments<'_>) -> Call {
        let id = self.wild[arguments.rng.usize(..self.wild.len())];
        let mut args: Vec<Vec<u8>> =
            id.command().name.split('|').map(|word| word.as_bytes().to_vec()).collect();
        for _ in 0..arguments.rng.usize(..6) {
            args.push(match arguments.rng.usize(..3) {
                0 => arguments.junk(),
                1 => arguments.make("any"),
                _ => arguments.make("field"),
            });
        }
        Call { args, comparison: Comparison::Shape }
    }
}

/// Whether an argument is a number that is too large for any type.
fn is_out_of_range(arg: &[u8]) -> bool {
    let number = std::str::from_utf8(arg).ok().and_then(|text| text.parse::<f64>().ok());
    number.is_some_and(|number| number > u64::MAX as f64) && arg[0].is_ascii_digit()
}

/// Commands that change nothing, but make each server parse a valid number. SORT of Redis 7.0 does
/// not clear `errno`, and would take the error of an earlier number for its own.
fn clear_errno() -> impl Iterator<Item = Call> {
    let halves = [0..512, 512..1024].into_iter();
    let key = |half: Range<u16>| {
        (0..).map(|n| format!("none{n}")).find(|key| half.contains(&slot(key.as_bytes())))
    };
    halves.filter_map(key).map(|key| Call::exact(&["ZADD", &key, "XX", "1.5", "member"]))
}

/// Whether the server knows this command, or no server does.
fn is_known(known: &BTreeSet<String>, name: &str) -> bool {
    known.contains(name) || COMMANDS.iter().all(|command| command.name != name)
}

/// Whether a command is safe with any arguments: it works on keys, does not block, and runs no
/// script.
fn is_harmless(id: CommandId) -> bool {
    let command = id.command();
    let by_key = matches!(command.route, Route::Key | Route::Keys | Route::Split(_));
    let scripts = ["eval", "eval_ro", "evalsha", "evalsha_ro", "fcall", "fcall_ro"];
    // Random results would make the data of the servers differ from then on.
    let draws = ["spop"].contains(&command.name);
    by_key
        && !scripts.contains(&command.name)
        && !draws
        && !command.flags.intersects(command::Flags::BLOCKING)
}

/// The page that tells users which commands need their keys on one server. Only those are left out,
/// so any other refusal is a difference.
const PAGE: &str = include_str!("../../../docs/reference/commands.md");

/// Whether the page says that a command needs its keys on one server.
fn needs_one_server(id: CommandId) -> bool {
    static NAMES: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
        let rows = PAGE.lines().filter(|row| row.contains("keys on one server"));
        let names = rows.filter_map(|row| row.split('|').nth(1));
        names.map(|name| name.trim().to_lowercase().replace(' ', "|")).collect()
    });
    NAMES.contains(id.command().name)
}

/// Whether the proxy accepts a command, wherever its keys are. Templates of transactions do not
/// change a key before another server needs its value.
fn is_served(call: &Call) -> bool {
    let mut bytes = Vec::new();
    let mut args = Vec::new();
    for arg in &call.args {
        args.push(Span { start: bytes.len() as u32, len: arg.len() as u32 });
        bytes.extend_from_slice(arg);
    }
    let request = Request::new(&bytes, &args);
    let Ok(id) = command::resolve(&request) else { return true };
    if let Some(sort) = Sort::parse(id, &request) {
        let is_away = |pattern: Pattern<'_>| !pattern.keys.starts_with(b"{");
        return sort.store != Some(sort.key) || !sort.patterns().any(is_away);
    }
    let mut keys = Vec::new();
    let is_split = Splittable::of(id, &request).is_some();
    if is_split || !needs_one_server(id) || command::keys(id, &request, &mut keys).is_err() {
        return true;
    }
    let mut slots = keys.iter().map(|key| slot(request.arg(*key as usize)));
    let first = slots.next();
    slots.all(|slot| Some(slot) == first)
}

fn write(parts: &[Part], arguments: &mut Arguments<'_>, args: &mut Vec<Vec<u8>>) {
    for part in parts {
        match part {
            Part::Word(word) if arguments.rng.usize(..8) == 0 => {
                args.push(word.to_lowercase().into_bytes())
            }
            Part::Word(word) => args.push(word.clone().into_bytes()),
            Part::Argument(sort) => args.push(arguments.make(sort)),
            Part::Optional(parts) => {
                if arguments.rng.bool() {
                    write(parts, arguments, args);
                }
            }
            Part::Choice(choices) => {
                let chosen = arguments.rng.usize(..choices.len());
                write(&choices[chosen], arguments, args);
            }
            Part::Repeated(parts) => {
                for _ in 0..arguments.rng.usize(1..4) {
                    write(parts, arguments, args);
                }
            }
        }
    }
}

/// Removes an argument, adds one, or replaces one with an invalid one.
fn spoil(args: &mut Vec<Vec<u8>>, arguments: &mut Arguments<'_>) {
    let place = arguments.rng.usize(..args.len());
    let junk = arguments.junk();
    match arguments.rng.usize(..3) {
        0 if args.len() > 1 => {
            args.remove(place.max(1));
        }
        1 => args.push(junk),
        _ => args[place] = junk,
    }
}
