//! Parses Lua 5.1, and collects the [`Facts`] of a script.
//!
//! Every function here returns `None` for a syntax error. Some invalid scripts are accepted, which
//! the server then refuses.

use super::facts::{Expression, Facts, Value, value_at};
use super::tokens::{self, Kind, Token};
use super::upvalues::{Declaration, UPVALUES_MAX};
use ahash::{AHashMap, AHashSet};

/// Lua refuses deeper nesting too.
const DEPTH_MAX: usize = 200;

/// Code with more locals, pending values and levels than this is close to a limit of Lua.
const LOAD_MAX: usize = 180;

/// Unary operators bind more tightly than all binary ones but `^`.
const UNARY: u8 = 8;

/// How tightly a binary operator binds to its left and to its right.
fn priority(operator: &[u8]) -> Option<(u8, u8)> {
    Some(match operator {
        b"or" => (1, 1),
        b"and" => (2, 2),
        b"<" | b">" | b"<=" | b">=" | b"~=" | b"==" => (3, 3),
        b".." => (5, 4),
        b"+" | b"-" => (6, 6),
        b"*" | b"/" | b"%" => (7, 7),
        b"^" => (10, 9),
        _ => return None,
    })
}

struct Parser<'a> {
    code: &'a [u8],
    token: Token,
    /// Where the token before it ends.
    end: usize,
    /// The variable that each local name stands for...
    names: AHashMap<&'a [u8], usize>,
    /// ...and the declarations in scope, each with the variable that it hides.
    declared: Vec<(&'a [u8], Option<usize>)>,
    depth: usize,
    /// How many values of unfinished lists are kept in registers.
    pending: usize,
    /// The upvalues of each function around the next token.
    upvalues: Vec<AHashSet<usize>>,
    facts: Facts<'a>,
}

pub(super) fn facts_of(code: &[u8]) -> Option<Facts<'_>> {
    let mut parser = Parser {
        code,
        token: tokens::next(code, 0)?,
        end: 0,
        names: AHashMap::new(),
        declared: Vec::new(),
        depth: 0,
        pending: 0,
        upvalues: Vec::new(),
        facts: Facts::default(),
    };
    parser.statements()?;
    (parser.token.kind == Kind::End).then_some(parser.facts)
}

impl<'a> Parser<'a> {
    /// The text of the next token. That of a string has its quotes.
    fn text(&self) -> &'a [u8] {
        &self.code[self.token.span.clone()]
    }

    fn advance(&mut self) -> Option<&'a [u8]> {
        let text = self.text();
        self.end = self.token.span.end;
        self.token = tokens::next(self.code, self.end)?;
        Some(text)
    }

    fn accept(&mut self, symbol: &str) -> Option<bool> {
        match self.text() == symbol.as_bytes() {
            true => self.advance().map(|_| true),
            false => Some(false),
        }
    }

    fn expect(&mut self, symbol: &str) -> Option<()> {
        self.accept(symbol)?.then_some(())
    }

    fn name(&mut self) -> Option<&'a [u8]> {
        (self.token.kind == Kind::Name).then_some(())?;
        self.advance()
    }

    fn list<T>(&mut self, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut all = Vec::new();
        while all.is_empty() || self.accept(",")? {
            self.pending += 1;
            all.push(item(self)?);
        }
        self.pending -= all.len();
        Some(all)
    }

    fn declare(&mut self, name: &'a [u8], source: Option<Value<'a>>) -> usize {
        let variable = self.facts.variable(source.into_iter().collect());
        self.facts.variables[variable].level = self.upvalues.len();
        self.declared.push((name, self.names.insert(name, variable)));
        variable
    }

    /// Parses something whose declarations end with it.
    fn scoped<T>(&mut self, inner: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        let outer = self.declared.len();
        let result = inner(self)?;
        for (name, hidden) in self.declared.drain(outer..).rev() {
            match hidden {
                Some(variable) => self.names.insert(name, variable),
                None => self.names.remove(name),
            };
        }
        Some(result)
    }

    fn descend(&mut self) -> Option<()> {
        self.depth += 1;
        self.facts.is_deep |= self.declared.len() + self.pending + self.depth > LOAD_MAX;
        (self.depth <= DEPTH_MAX).then_some(())
    }

    fn is_at_block_end(&self) -> bool {
        matches!(self.text(), b"" | b"end" | b"else" | b"elseif" | b"until")
    }

    fn statements(&mut self) -> Option<()> {
        self.descend()?;
        let block = self.token.span.start;
        while !self.is_at_block_end() {
            let (is_last, outer) =
                (matches!(self.text(), b"return" | b"break"), self.declared.len());
            self.statement()?;
            self.accept(";")?;
            for (name, _) in &self.declared[outer..] {
                let declaration = Declaration { name, block, end: self.end };
                self.facts.variables[self.names[name]].declaration = Some(declaration);
            }
            if is_last && !self.is_at_block_end() {
                return None;
            }
        }
        self.depth -= 1;
        Some(())
    }

    /// `do ... end`
    fn body(&mut self) -> Option<()> {
        self.expect("do")?;
        self.scoped(Self::statements)?;
        self.expect("end")
    }

    fn statement(&mut self) -> Option<()> {
        if self.token.kind != Kind::Symbol || self.text() == b"(" {
            return self.call_or_assignment();
        }
        if self.text() == b"do" {
            return self.body();
        }
        match self.advance()? {
            b"if" => self.condition(),
            b"while" => self.expression().and_then(|_| self.body()),
            b"for" => self.scoped(Self::for_loop),
            b"repeat" => self.scoped(|parser| {
                parser.statements()?;
                parser.expect("until")?;
                parser.expression().map(drop)
            }),
            b"function" => self.named_function(),
            b"local" => self.local(),
            b"return" if self.is_at_block_end() || self.text() == b";" => Some(()),
            b"return" => self.list(Self::expression).map(drop),
            b"break" => Some(()),
            _ => None,
        }
    }

    fn condition(&mut self) -> Option<()> {
        loop {
            self.expression()?;
            self.expect("then")?;
            self.scoped(Self::statements)?;
            if !self.accept("elseif")? {
                break;
            }
        }
        if self.accept("else")? {
            self.scoped(Self::statements)?;
        }
        self.expect("end")
    }

    fn for_loop(&mut self) -> Option<()> {
        let names = self.list(Self::name)?;
        let is_numeric = self.accept("=")?;
        if !is_numeric {
            self.expect("in")?;
        }
        let over = self.list(Self::expression)?[0].value;
        for (place, name) in names.into_iter().enumerate() {
            let value = match (place, over) {
                _ if is_numeric => Value::Number,
                (1, Value::EachKey) => Value::Key,
                (1, Value::EachElement(table)) => Value::Element(table),
                _ => Value::Unknown,
            };
            self.declare(name, Some(value));
        }
        self.body()
    }

    fn local(&mut self) -> Option<()> {
        if self.accept("function")? {
            let name = self.name()?;
            let variable = self.declare(name, None);
            let function = self.function(false)?;
            self.facts.variables[variable].sources.push(function);
            return Some(());
        }
        let names = self.list(Self::name)?;
        let values = if self.accept("=")? { self.list(Self::expression)? } else { Vec::new() };
        for (place, name) in names.into_iter().enumerate() {
            self.declare(name, value_at(&values, place));
        }
        Some(())
    }

    /// `function a.b:c() ... end`, after the keyword.
    fn named_function(&mut self) -> Option<()> {
        let mut target = self.named()?;
        let mut is_method = false;
        while matches!(self.text(), b"." | b":") {
            is_method = self.advance()? == b":";
            let name = Value::Literal(self.name()?);
            target = self.facts.field(target, name, 0..0);
        }
        let function = self.function(is_method)?;
        self.facts.assign(target, Some(function));
        Some(())
    }

    /// The parameters and the body of a function.
    fn function(&mut self, is_method: bool) -> Option<Value<'a>> {
        self.upvalues.push(AHashSet::new());
        let parameters = self.scoped(|parser| {
            let first = parser.facts.variables.len();
            if is_method {
                parser.declare(b"self", None);
            }
            parser.expect("(")?;
            while !parser.accept(")")? {
                if !parser.accept("...")? {
                    let name = parser.name()?;
                    parser.declare(name, None);
                }
                parser.accept(",")?;
            }
            let parameters = first..parser.facts.variables.len();
            parser.statements()?;
            parser.expect("end").map(|()| parameters)
        })?;
        self.facts
            .crowded
            .extend(self.upvalues.pop().into_iter().filter(|it| it.len() > UPVALUES_MAX).flatten());
        self.facts.functions.push(parameters);
        Some(Value::Function(self.facts.functions.len() - 1))
    }

    fn call_or_assignment(&mut self) -> Option<()> {
        let targets = self.list(Self::suffixed)?;
        if !self.accept("=")? {
            if let Value::Result(call) = targets[0].value {
                self.facts.calls[call].is_handled = false;
            }
            return matches!(&targets[..], [call] if call.is_open).then_some(());
        }
        let values = self.list(Self::expression)?;
        for (place, target) in targets.into_iter().enumerate() {
            self.facts.assign(target.value, value_at(&values, place));
        }
        Some(())
    }

    /// The expression from `start` to the last token.
    fn since(&self, start: usize, value: Value<'a>, is_open: bool) -> Expression<'a> {
        Expression { value, span: start..self.end, is_open }
    }

    fn expression(&mut self) -> Option<Expression<'a>> {
        self.operation(0)
    }

    /// An expression whose operators bind more tightly than `limit`.
    fn operation(&mut self, limit: u8) -> Option<Expression<'a>> {
        self.descend()?;
        let start = self.token.span.start;
        let mut left = if matches!(self.text(), b"not" | b"-" | b"#") {
            let value = if self.advance()? == b"not" { Value::Unknown } else { Value::Number };
            let operand = self.operation(UNARY)?;
            self.facts.reads_keys(operand.value);
            self.since(start, value, false)
        } else {
            self.operand()?
        };
        while let Some((_, tight)) = priority(self.text()).filter(|(left, _)| *left > limit) {
            let operator = self.advance()?;
            let right = self.operation(tight)?.value;
            // The left side of `and` is the result only if it is false or nil, which name no key.
            let value = match operator {
                b"and" => self.passed_on(vec![right]),
                b"or" => self.passed_on(vec![left.value, right]),
                b".." => {
                    self.facts.joins.push((left.value, right));
                    Value::Joined(self.facts.joins.len() - 1)
                }
                b"+" | b"-" | b"*" | b"/" | b"%" | b"^" => Value::Number,
                _ => Value::Unknown,
            };
            left = self.since(start, value, false);
        }
        self.depth -= 1;
        Some(left)
    }

    /// One of these values, as a variable that is used once.
    fn passed_on(&mut self, sources: Vec<Value<'a>>) -> Value<'a> {
        let variable = self.facts.variable(sources);
        // The use that a call takes back, and one that stays.
        self.facts.variables[variable].uses = 2;
        Value::Variable(variable)
    }

    fn operand(&mut self) -> Option<Expression<'a>> {
        let (start, text) = (self.token.span.start, self.text());
        let value = match (self.token.kind, text) {
            (Kind::Name, _) | (_, b"(") => return self.suffixed(),
            (_, b"{") => self.table().map(|()| Value::Unknown)?,
            (_, b"function") => self.advance().and_then(|_| self.function(false))?,
            (Kind::Number, _) => Value::Literal(self.advance()?),
            (Kind::Text, [b'"' | b'\'', inner @ .., _]) if !inner.contains(&b'\\') => {
                self.advance().map(|_| Value::Literal(inner))?
            }
            (Kind::Text, _) | (_, b"nil" | b"true" | b"false" | b"...") => {
                self.advance().map(|_| Value::Unknown)?
            }
            _ => return None,
        };
        self.facts.takes_dots |= text == b"..." && self.upvalues.is_empty();
        Some(self.since(start, value, text == b"..."))
    }

    fn table(&mut self) -> Option<()> {
        self.expect("{")?;
        while !self.accept("}")? {
            let after = tokens::next(self.code, self.token.span.end)?;
            if self.accept("[")? {
                self.expression()?;
                self.expect("]")?;
                self.expect("=")?;
            } else if self.code[after.span] == *b"=" {
                self.name()?;
                self.advance()?;
            }
            self.expression()?;
            if matches!(self.text(), b"," | b";") {
                self.advance()?;
            }
        }
        Some(())
    }

    /// The value of a name.
    fn named(&mut self) -> Option<Value<'a>> {
        let span = self.token.span.clone();
        let name = self.name()?;
        let Some(&variable) = self.names.get(name) else {
            return Some(self.facts.global(name, span));
        };
        self.facts.variables[variable].uses += 1;
        self.facts.mentions.push((variable, span.start));
        for upvalues in self.upvalues[self.facts.variables[variable].level..].iter_mut().rev() {
            if !upvalues.insert(variable) {
                break;
            }
        }
        Some(Value::Variable(variable))
    }

    /// A name or an expression in parentheses, with the fields and calls that follow it.
    fn suffixed(&mut self) -> Option<Expression<'a>> {
        let start = self.token.span.start;
        let mut value = match self.accept("(")? {
            true => {
                let inner = self.expression()?.value;
                self.expect(")")?;
                self.passed_on(vec![inner])
            }
            false => self.named()?,
        };
        let mut is_open = false;
        loop {
            let so_far = self.since(start, value, is_open);
            let index = if self.accept(".")? {
                Some(Value::Literal(self.name()?))
            } else if self.accept("[")? {
                let index = self.expression()?.value;
                self.expect("]").map(|()| Some(index))?
            } else {
                None
            };
            (value, is_open) = if let Some(index) = index {
                (self.facts.field(value, index, start..self.end), false)
            } else if self.accept(":")? {
                self.name()?;
                self.arguments().map(|_| (Value::Unknown, true))?
            } else if self.token.kind == Kind::Text || matches!(self.text(), b"(" | b"{") {
                let arguments = self.arguments()?;
                (self.facts.call(so_far, arguments), true)
            } else {
                return Some(so_far);
            };
        }
    }

    fn arguments(&mut self) -> Option<Vec<Expression<'a>>> {
        if self.token.kind == Kind::Text || self.text() == b"{" {
            return Some(vec![self.operand()?]);
        }
        self.expect("(")?;
        let all = if self.text() == b")" { Vec::new() } else { self.list(Self::expression)? };
        self.expect(")").map(|()| all)
    }
}
