//! Splits Lua 5.1 into tokens.

use std::ops::Range;

/// What a token is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Name,
    Number,
    /// A string, with its quotes or brackets.
    Text,
    /// A keyword or an operator.
    Symbol,
    /// The end of the code.
    End,
}

#[derive(Debug, Clone)]
pub(super) struct Token {
    pub(super) kind: Kind,
    pub(super) span: Range<usize>,
}

const KEYWORDS: [&str; 21] = [
    "and", "break", "do", "else", "elseif", "end", "false", "for", "function", "if", "in", "local",
    "nil", "not", "or", "repeat", "return", "then", "true", "until", "while",
];

fn is_of_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

fn count(bytes: &[u8], fits: impl Fn(u8) -> bool) -> usize {
    bytes.iter().take_while(|byte| fits(**byte)).count()
}

/// The number of `=` in the long bracket at the start of `rest`, if there is one.
fn bracket_level(rest: &[u8]) -> Option<usize> {
    let level = count(rest.strip_prefix(b"[")?, |byte| byte == b'=');
    (rest.get(level + 1) == Some(&b'[')).then_some(level)
}

/// The length of a text in long brackets; `None` if it does not end.
fn bracketed(rest: &[u8], level: usize) -> Option<usize> {
    let close = [b"]", &rest[1..=level], b"]"].concat();
    Some(memchr::memmem::find(&rest[close.len()..], &close)? + 2 * close.len())
}

/// The length of a text in quotes; `None` if it does not end.
fn quoted(rest: &[u8]) -> Option<usize> {
    let mut at = 1;
    while *rest.get(at)? != rest[0] {
        at += if rest[at] == b'\\' { 2 } else { 1 };
    }
    Some(at + 1)
}

fn number(rest: &[u8]) -> usize {
    let digits = count(rest, |byte| byte.is_ascii_digit() || byte == b'.');
    let exponent = if let [b'e' | b'E', b'+' | b'-', ..] = rest[digits..] { 2 } else { 0 };
    digits + exponent + count(&rest[digits + exponent..], is_of_word)
}

/// The first token from `at` on. `None` if a string or a comment does not end.
pub(super) fn next(code: &[u8], mut at: usize) -> Option<Token> {
    loop {
        let rest = &code[at..];
        let (kind, len) = match rest {
            [] => (Kind::End, 0),
            [b' ' | b'\t'..=b'\r', ..] => {
                at += 1;
                continue;
            }
            [b'-', b'-', comment @ ..] => {
                at += 2 + match bracket_level(comment) {
                    Some(level) => bracketed(comment, level)?,
                    None => count(comment, |byte| !matches!(byte, b'\n' | b'\r')),
                };
                continue;
            }
            [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => (Kind::Number, number(rest)),
            [first, ..] if is_of_word(*first) => {
                let word = &rest[..count(rest, is_of_word)];
                let is_keyword = KEYWORDS.iter().any(|keyword| keyword.as_bytes() == word);
                (if is_keyword { Kind::Symbol } else { Kind::Name }, word.len())
            }
            [b'"' | b'\'', ..] => (Kind::Text, quoted(rest)?),
            [b'.', b'.', b'.', ..] => (Kind::Symbol, 3),
            [b'.', b'.', ..] | [b'=' | b'~' | b'<' | b'>', b'=', ..] => (Kind::Symbol, 2),
            _ => match bracket_level(rest) {
                Some(level) => (Kind::Text, bracketed(rest, level)?),
                None => (Kind::Symbol, 1),
            },
        };
        return Some(Token { kind, span: at..at + len });
    }
}

/// The code without comments and needless spaces. None of its strings may span lines.
pub(super) fn one_line(code: &[u8]) -> Vec<u8> {
    let (mut out, mut at) = (Vec::new(), 0);
    while let Some(token) = next(code, at).filter(|token| token.kind != Kind::End) {
        at = token.span.end;
        let text = &code[token.span];
        let would_join = |last: &u8| {
            is_of_word(*last) && is_of_word(text[0]) || last.is_ascii_digit() && text[0] == b'.'
        };
        if out.last().is_some_and(would_join) {
            out.push(b' ');
        }
        out.extend_from_slice(text);
    }
    out
}
