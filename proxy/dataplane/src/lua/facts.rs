//! What is known about a script: where its values come from, and what it calls.
//!
//! The order of statements does not matter here. A variable may have any value that is assigned to
//! it anywhere.

use super::upvalues::Declaration;
use std::collections::BTreeSet;
use std::ops::Range;

/// What an expression is, as far as that matters for keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Value<'a> {
    Unknown,
    /// A number or a string without escapes.
    Literal(&'a [u8]),
    /// Another number.
    Number,
    /// An element of ARGV, with its index from 0 if that is known.
    Argument(Option<usize>),
    /// The result of `..`, by its index in [`Facts::joins`].
    Joined(usize),
    /// The result of the call with this index.
    Result(usize),
    /// An element of KEYS. If the expression has several values, all of them are.
    Key,
    /// `ipairs(KEYS)` or `pairs(KEYS)`.
    EachKey,
    /// Like `Key` and `EachKey`, for the table in the local variable with this index.
    Element(usize),
    EachElement(usize),
    /// The local variable with this index.
    Variable(usize),
    /// The function with this index.
    Function(usize),
    Global(&'a [u8]),
    /// A function of the library `table`.
    OfTable(&'a [u8]),
    /// `redis` or `server`, by its index in [`Facts::tables`].
    Api(usize),
    /// `redis.call` or `redis.pcall`, by its index in [`Facts::callers`].
    Caller(usize),
}

#[derive(Debug, Clone)]
pub(super) struct Expression<'a> {
    pub(super) value: Value<'a>,
    pub(super) span: Range<usize>,
    /// At the end of a list, it may stand for any number of values.
    pub(super) is_open: bool,
}

#[derive(Debug, Default)]
pub(super) struct Variable<'a> {
    /// Everything that is assigned to it.
    pub(super) sources: Vec<Value<'a>>,
    /// How often it is used for something else than to call it.
    pub(super) uses: usize,
    /// How many of these uses only read its table.
    pub(super) reads: usize,
    /// How many functions are around its declaration.
    pub(super) level: usize,
    /// `None` unless the keyword `local` declares it.
    pub(super) declaration: Option<Declaration<'a>>,
}

/// One mention of `redis.call` or `redis.pcall`.
#[derive(Debug)]
pub(super) struct Caller {
    pub(super) span: Range<usize>,
    /// It is used as a value, so its calls may be anywhere.
    pub(super) escapes: bool,
}

/// A call of a local variable or of a [`Caller`].
#[derive(Debug)]
pub(super) struct Call<'a> {
    pub(super) callee: Expression<'a>,
    pub(super) arguments: Vec<Expression<'a>>,
    /// It is made by Lua's `pcall`, whose result is used.
    pub(super) is_handled: bool,
}

#[derive(Debug, Default)]
pub(super) struct Facts<'a> {
    pub(super) variables: Vec<Variable<'a>>,
    /// The parameters of each function, as variables.
    pub(super) functions: Vec<Range<usize>>,
    /// The mentions of `redis` and `server`; `None` where only a field with a known name is read.
    pub(super) tables: Vec<Option<Range<usize>>>,
    pub(super) callers: Vec<Caller>,
    pub(super) calls: Vec<Call<'a>>,
    /// How many uses of KEYS may put something into it.
    pub(super) key_changes: usize,
    /// The same for ARGV.
    pub(super) argument_changes: usize,
    /// The two sides of each `..`.
    pub(super) joins: Vec<(Value<'a>, Value<'a>)>,
    /// The mentions of `redis.register_function`.
    pub(super) registrars: Vec<Range<usize>>,
    /// How many uses of globals can run other code, or reach `redis` under another name.
    detours: usize,
    /// The script uses `...` outside of functions.
    pub(super) takes_dots: bool,
    /// Each use of a local variable, with the place of its name.
    pub(super) mentions: Vec<(usize, usize)>,
    /// The upvalues of functions that have no room for more.
    pub(super) crowded: BTreeSet<usize>,
    /// Calls around its arguments might need more registers or levels than Lua has.
    pub(super) is_deep: bool,
}

/// The value that a list of expressions gives to the name at this place; `None` for nil.
pub(super) fn value_at<'a>(list: &[Expression<'a>], place: usize) -> Option<Value<'a>> {
    let open = || list.last().filter(|last| last.is_open);
    list.get(place).or_else(open).map(|expression| expression.value)
}

/// The index from 0 that a literal index of a Lua array stands for.
fn place(index: Value<'_>) -> Option<usize> {
    let Value::Literal(digits) = index else { return None };
    std::str::from_utf8(digits).ok()?.parse::<usize>().ok()?.checked_sub(1)
}

impl<'a> Facts<'a> {
    pub(super) fn variable(&mut self, sources: Vec<Value<'a>>) -> usize {
        self.variables.push(Variable { sources, ..Variable::default() });
        self.variables.len() - 1
    }

    /// Whether the script may call the server in ways that its text does not show.
    pub(super) fn hides_code(&self) -> bool {
        self.detours > 0
    }

    /// The value of a global name.
    pub(super) fn global(&mut self, name: &'a [u8], span: Range<usize>) -> Value<'a> {
        match name {
            b"redis" | b"server" => {
                self.tables.push(Some(span));
                return Value::Api(self.tables.len() - 1);
            }
            b"KEYS" => self.key_changes += 1,
            b"ARGV" => self.argument_changes += 1,
            b"_G" | b"load" | b"loadstring" | b"getfenv" | b"setfenv" => self.detours += 1,
            _ => {}
        }
        Value::Global(name)
    }

    /// Notes that a use of a value only reads it. Returns whether it is KEYS.
    pub(super) fn reads_keys(&mut self, value: Value<'a>) -> bool {
        if let Value::Variable(index) = value {
            self.variables[index].reads += 1;
        }
        self.argument_changes -= usize::from(value == Value::Global(b"ARGV"));
        let is_keys = value == Value::Global(b"KEYS");
        self.key_changes -= usize::from(is_keys);
        is_keys
    }

    /// The value of `table[index]`, which is written at `span`.
    pub(super) fn field(
        &mut self,
        table: Value<'a>,
        index: Value<'a>,
        span: Range<usize>,
    ) -> Value<'a> {
        match (table, index) {
            _ if self.reads_keys(table) => Value::Key,
            (Value::Variable(index), _) => Value::Element(index),
            (Value::Global(b"ARGV"), index) => Value::Argument(place(index)),
            (Value::Global(b"_G"), Value::Literal(name)) => {
                self.detours -= 1;
                self.global(name, span)
            }
            (Value::Global(b"table"), Value::Literal(name)) => Value::OfTable(name),
            (Value::Api(mention), Value::Literal(name)) => {
                self.tables[mention] = None;
                if !matches!(name, b"call" | b"pcall") {
                    self.registrars.extend((name == b"register_function").then_some(span));
                    return Value::Unknown;
                }
                self.callers.push(Caller { span, escapes: true });
                Value::Caller(self.callers.len() - 1)
            }
            _ => Value::Unknown,
        }
    }

    /// Notes an assignment; `None` assigns nil.
    pub(super) fn assign(&mut self, target: Value<'a>, value: Option<Value<'a>>) {
        match target {
            Value::Variable(index) => {
                self.variables[index].sources.extend(value);
                self.variables[index].uses -= 1;
            }
            Value::Key => self.key_changes += 1,
            Value::Argument(_) => self.argument_changes += 1,
            Value::Element(index) => self.variables[index].reads -= 1,
            // Nothing can be written around a target.
            Value::Api(mention) => self.tables[mention] = None,
            Value::Caller(mention) => self.callers[mention].escapes = false,
            _ => {}
        }
    }

    /// Notes a call, and returns its value.
    pub(super) fn call(
        &mut self,
        callee: Expression<'a>,
        mut arguments: Vec<Expression<'a>>,
    ) -> Value<'a> {
        let first = arguments.first().map_or(Value::Unknown, |first| first.value);
        let (result, call) = match (callee.value, first) {
            (Value::Global(b"pcall"), Value::Caller(_)) => {
                let callee = arguments.remove(0);
                (
                    Value::Result(self.calls.len()),
                    Some(Call { callee, arguments, is_handled: true }),
                )
            }
            (Value::Caller(_) | Value::Variable(_), _) => {
                let result = Value::Result(self.calls.len());
                (result, Some(Call { callee, arguments, is_handled: false }))
            }
            (Value::Global(b"tonumber"), _) => (Value::Number, None),
            // It shifts the other arguments.
            (Value::OfTable(b"remove"), Value::Global(b"ARGV")) => (Value::Unknown, None),
            (Value::Global(b"unpack") | Value::OfTable(b"remove"), _) if self.reads_keys(first) => {
                (Value::Key, None)
            }
            (Value::Global(b"ipairs" | b"pairs"), _) if self.reads_keys(first) => {
                (Value::EachKey, None)
            }
            (Value::Global(b"unpack") | Value::OfTable(b"remove"), Value::Variable(index)) => {
                (Value::Element(index), None)
            }
            (Value::Global(b"ipairs" | b"pairs"), Value::Variable(index)) => {
                (Value::EachElement(index), None)
            }
            (Value::Global(b"tostring"), Value::Key | Value::Element(_) | Value::Variable(_)) => {
                (first, None)
            }
            (Value::Global(b"next" | b"type") | Value::OfTable(b"concat" | b"getn"), _) => {
                self.reads_keys(first);
                (Value::Unknown, None)
            }
            _ => (Value::Unknown, None),
        };
        match call.as_ref().map(|call| call.callee.value) {
            Some(Value::Caller(mention)) => self.callers[mention].escapes = false,
            Some(Value::Variable(index)) => self.variables[index].uses -= 1,
            _ => {}
        }
        self.calls.extend(call);
        result
    }
}
