//! Decides which expressions of a script are checked when it runs.

use super::facts::{Call, Expression, Facts, Value, value_at};
use super::origins::{Knowledge, Origins};
use super::text::Insert;
use super::upvalues;
use crate::command::{self, Begin, CommandId, Find, Flags, KeySpec, LookupError, ids};
use crate::resp::request::{Limits, Parsed, Progress, parse};
use crate::resp::{Request, encode};
use std::ops::Range;

/// What an expression is checked as.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    Key,
    /// A key that further values may follow.
    OpenKey,
    Channel,
    /// All arguments of a call, because it is not known which of them are keys.
    Request,
    /// `redis.call` or `redis.pcall`, which is replaced by a function that checks each request.
    Function,
    /// The same for a DEL whose failure the code handles. Nothing but a key of another server makes
    /// DEL fail, so that code is written for a cluster, as that of Symfony's cache is.
    Handled,
    /// `redis` or `server`, which is replaced by a table with such functions.
    Table,
    /// `redis.register_function`, which is replaced by one that registers a twin too.
    Registrar,
}

pub(super) type Checks = Vec<(Range<usize>, Check)>;

const KEYS: Value<'_> = Value::Global(b"KEYS");

/// The commands that scripts commonly get ids from.
const COUNTERS: [CommandId; 5] = [ids::INCR, ids::INCRBY, ids::DECR, ids::DECRBY, ids::HINCRBY];

/// The commands that would see or remove reserved keys.
const OF_ALL_KEYS: [CommandId; 5] =
    [ids::KEYS, ids::SCAN, ids::DBSIZE, ids::RANDOMKEY, ids::FLUSHDB];

/// The commands with a cursor, which only the process that has made it can continue.
const WALKS: [CommandId; 4] = [ids::SCAN, ids::HSCAN, ids::SSCAN, ids::ZSCAN];

/// The checks of a script, and what else its text needs.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) checks: Checks,
    /// What makes room for them.
    pub(super) room: Vec<Insert>,
    pub(super) registrars: Vec<Range<usize>>,
    pub(super) takes_dots: bool,
    pub(super) changes_keys: bool,
    /// It names one of the [`WALKS`].
    pub(super) walks: bool,
    /// All that is doubtful are names of keys and channels.
    pub(super) names_only: bool,
    /// Where those names come from, if that is known.
    pub(super) origins: Option<Origins>,
}

pub(super) fn of<'a>(mut facts: Facts<'a>) -> Plan {
    pass_arguments(&mut facts);
    // Whether each variable is another name for a caller, and then which one.
    let mut aliases = vec![None; facts.variables.len()];
    for (alias, variable) in aliases.iter_mut().zip(&facts.variables) {
        if let ([Value::Caller(mention)], 0) = (&variable.sources[..], variable.uses) {
            *alias = Some(*mention);
        }
    }
    let caller_of = |call: &Call<'_>| match call.callee.value {
        Value::Caller(mention) => Some(mention),
        Value::Variable(index) => aliases[index],
        _ => None,
    };
    let calls = || facts.calls.iter().filter(|call| caller_of(call).is_some());
    // In another database, placement rules may put the same names elsewhere.
    let selects = calls().any(|call| command_of(&call.arguments) == Some(ids::SELECT));
    let changes_keys = changes_keys(&facts);
    let trusts_keys = !selects && !changes_keys;
    let is_other_table = reached(&facts, |source| source != KEYS);
    let is_key = |value: Value<'_>| match value {
        Value::Element(table) => !is_other_table[table],
        value => value == Value::Key,
    };
    let is_other_name = reached(&facts, |source| !is_key(source));
    let is_declared = |argument: &Expression<'_>| match argument.value {
        Value::Variable(index) => trusts_keys && !is_other_name[index],
        value => trusts_keys && is_key(value),
    };
    let is_walk =
        |call: &Call<'_>| command_of(&call.arguments).is_some_and(|id| WALKS.contains(&id));
    let walks = calls().any(is_walk);
    let (mut checks, mut names, mut names_only) = (Checks::new(), Vec::new(), !walks);
    for call in calls() {
        let of_arguments = of_arguments(&call.arguments, is_declared);
        names_only &= of_arguments.iter().all(|(_, check)| *check != Check::Request);
        let mut arguments = call.arguments.iter();
        for (span, _) in &of_arguments {
            names.extend(arguments.find(|it| it.span == *span).map(|it| it.value));
        }
        // A single literal may have no parentheses around it.
        let is_bare = matches!(&call.arguments[..], [only] if !only.is_open);
        let is_of_all = command_of(&call.arguments).is_some_and(|id| OF_ALL_KEYS.contains(&id));
        // A computed command may be one of those too.
        let is_computed =
            !matches!(call.arguments.first().map(|it| it.value), Some(Value::Literal(_)));
        let needs_function = is_bare || is_computed || facts.is_deep;
        let is_handled = call.is_handled && command_of(&call.arguments) == Some(ids::DEL);
        if is_handled && !of_arguments.is_empty() {
            checks.push((call.callee.span.clone(), Check::Handled));
        } else if is_of_all || is_walk(call) || !of_arguments.is_empty() && needs_function {
            checks.push((call.callee.span.clone(), Check::Function));
        } else {
            checks.extend(of_arguments);
        }
    }
    let is_counter = |index: usize| {
        let call = &facts.calls[index];
        let command = caller_of(call).and(command_of(&call.arguments));
        !call.is_handled && command.is_some_and(|id| COUNTERS.contains(&id))
    };
    let is_key = |value: Value<'a>| trusts_keys && is_key(value);
    let origins =
        Origins::of(&facts, names, &Knowledge { is_key: &is_key, is_counter: &is_counter });
    let (of_calls, room) = (checks.len(), upvalues::inserts(&facts));
    aliases.iter().flatten().for_each(|mention| facts.callers[*mention].escapes = false);
    for caller in facts.callers.into_iter().filter(|caller| caller.escapes) {
        checks.push((caller.span, Check::Function));
    }
    checks.extend(facts.tables.into_iter().flatten().map(|span| (span, Check::Table)));
    names_only &= checks.len() == of_calls;
    let Facts { registrars, takes_dots, .. } = facts;
    let origins = origins.filter(|_| names_only);
    Plan { checks, room, registrars, takes_dots, changes_keys, walks, names_only, origins }
}

/// Assigns arguments to parameters. Those of a function whose calls are not all known may be
/// anything.
fn pass_arguments(Facts { variables, functions, calls, .. }: &mut Facts<'_>) {
    let only_function = |variable: &super::facts::Variable<'_>| match variable.sources[..] {
        [Value::Function(function)] if variable.uses == 0 => Some(function),
        _ => None,
    };
    // A parameter has no sources yet, but may get some.
    let mut is_parameter = vec![false; variables.len()];
    functions.iter().for_each(|parameters| is_parameter[parameters.clone()].fill(true));
    let named: Vec<Option<usize>> = (variables.iter().zip(is_parameter))
        .map(|(variable, is_parameter)| only_function(variable).filter(|_| !is_parameter))
        .collect();
    let mut is_known = vec![false; functions.len()];
    named.iter().flatten().for_each(|function| is_known[*function] = true);
    for call in calls.iter() {
        let Value::Variable(callee) = call.callee.value else { continue };
        let Some(function) = named[callee] else { continue };
        for (place, parameter) in functions[function].clone().enumerate() {
            let Some(value) = value_at(&call.arguments, place) else { break };
            // A caller that is passed on is checked where it is named.
            let value = if let Value::Caller(_) = value { Value::Unknown } else { value };
            variables[parameter].sources.push(value);
        }
    }
    let unknown = functions.iter().zip(is_known).filter(|(_, is_known)| !is_known);
    for parameter in unknown.flat_map(|(parameters, _)| parameters.clone()) {
        variables[parameter].sources.push(Value::Unknown);
    }
}

/// For each variable: whether it may get a value of some kind, directly or from other variables.
fn reached(facts: &Facts<'_>, is_of_kind: impl Fn(Value<'_>) -> bool) -> Vec<bool> {
    let mut readers = vec![Vec::new(); facts.variables.len()];
    let mut found = Vec::new();
    for (index, variable) in facts.variables.iter().enumerate() {
        for source in &variable.sources {
            match *source {
                Value::Variable(source) => readers[source].push(index),
                source => found.extend(is_of_kind(source).then_some(index)),
            }
        }
    }
    let mut is_reached = vec![false; readers.len()];
    while let Some(index) = found.pop() {
        is_reached[index] = true;
        found.append(&mut readers[index]);
    }
    is_reached
}

/// Whether the script may put something into KEYS, also under another name.
fn changes_keys(facts: &Facts<'_>) -> bool {
    // To give it another name changes nothing yet.
    let (mut named, mut harmless) = (0, Vec::from_iter(facts.variables.iter().map(|it| it.reads)));
    for source in facts.variables.iter().flat_map(|variable| &variable.sources) {
        match *source {
            Value::Variable(index) => harmless[index] += 1,
            source => named += usize::from(source == KEYS),
        }
    }
    let is_alias = reached(facts, |source| source == KEYS);
    let escapes = |index: usize| is_alias[index] && facts.variables[index].uses > harmless[index];
    facts.key_changes > named || (0..is_alias.len()).any(escapes)
}

fn command_of(arguments: &[Expression<'_>]) -> Option<CommandId> {
    match arguments.first()?.value {
        Value::Literal(name) => command::lookup(name),
        _ => None,
    }
}

/// The checks for the arguments of one call of the server.
fn of_arguments(
    arguments: &[Expression<'_>],
    is_declared: impl Fn(&Expression<'_>) -> bool,
) -> Checks {
    let (Some(first), Some(last)) = (arguments.first(), arguments.last()) else {
        return Checks::new();
    };
    let whole = || vec![(first.span.start..last.span.end, Check::Request)];
    let id = command_of(arguments);
    let (places, check) = match id {
        Some(id) if id == ids::SELECT || reaches_further(id, arguments) => return whole(),
        None if may_use_other_keys(first) => return whole(),
        Some(ids::PUBLISH | ids::SPUBLISH) => (Some(vec![1]), Check::Channel),
        Some(id) if last.is_open => (fixed_keys(id, arguments.len()), Check::Key),
        Some(_) => (keys(arguments), Check::Key),
        None => (None, Check::Key),
    };
    match places {
        Some(mut places) => {
            places.sort_unstable();
            places.dedup();
            let named = places.into_iter().filter_map(|place| arguments.get(place));
            let doubtful = named.filter(|argument| !is_declared(argument));
            let of = |argument: &Expression<'_>| match check {
                Check::Key if argument.is_open => Check::OpenKey,
                check => check,
            };
            doubtful.map(|argument| (argument.span.clone(), of(argument))).collect()
        }
        None if arguments[1..].iter().all(is_declared) => Checks::new(),
        None => whole(),
    }
}

/// Whether a command that the table lacks may use keys that are not among its arguments. A computed
/// one may be KEYS or FLUSHDB, and some of modules find keys by an index or by labels.
fn may_use_other_keys(command: &Expression<'_>) -> bool {
    let Value::Literal(name) = command.value else { return true };
    name.get(..3).is_some_and(|start| matches!(&start.to_ascii_lowercase()[..], b"ft." | b"ts."))
}

/// Whether a call may use keys that are not at places which its literals decide.
fn reaches_further(id: CommandId, arguments: &[Expression<'_>]) -> bool {
    let may_name_keys = |argument: &Expression<'_>| match argument.value {
        Value::Literal(text) => text.contains(&b'*'),
        _ => true,
    };
    let has_such_options = |from: usize| arguments.iter().skip(from).any(may_name_keys);
    match id {
        _ if OF_ALL_KEYS.contains(&id) => true,
        ids::FLUSHALL | ids::SWAPDB | ids::MOVE => true,
        // DB.
        ids::COPY => arguments.len() > 4 || arguments.last().is_some_and(|last| last.is_open),
        // BY, GET and STORE.
        ids::SORT | ids::SORT_RO => has_such_options(2),
        ids::GEORADIUS => has_such_options(6),
        ids::GEORADIUSBYMEMBER => has_such_options(5),
        _ => false,
    }
}

/// The places of a command's keys, if they are among the first `count` arguments whatever follows.
fn fixed_keys(id: CommandId, count: usize) -> Option<Vec<usize>> {
    let command = id.command();
    if command.container() || command.flags.intersects(Flags::MOVABLEKEYS) {
        return None;
    }
    let place = |spec: &KeySpec| match (spec.begin, spec.find) {
        (Begin::Index(place), Find::Range { last: 0, .. }) => Some(usize::from(place)),
        _ => None,
    };
    command.specs.iter().map(|spec| place(spec).filter(|place| *place < count)).collect()
}

/// The places of the keys in a request, if its literals decide that.
fn keys(arguments: &[Expression<'_>]) -> Option<Vec<usize>> {
    let words = arguments.iter().map(|argument| match argument.value {
        Value::Literal(text) => text,
        _ => b"?",
    });
    let bytes = encode::request(&words.collect::<Vec<_>>());
    let mut progress = Progress::default();
    let Parsed::Complete(_) = parse(&bytes, &mut progress, &Limits::of(bytes.len())) else {
        return None;
    };
    let request = Request::new(&bytes, &progress.args);
    let id = match command::resolve(&request) {
        Ok(id) => id,
        // The server refuses it.
        Err(LookupError::WrongArity(_)) => return Some(Vec::new()),
        Err(_) => return None,
    };
    let mut keys = Vec::new();
    command::keys(id, &request, &mut keys).ok()?;
    Some(keys.into_iter().map(|place| place as usize).collect())
}
