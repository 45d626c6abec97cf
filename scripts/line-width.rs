//! Checks that no line is too long: 100 columns in code, 120 in Markdown and in strings.
//!
//! Tables, pictures and code in Markdown may be wider. `scripts/lint.sh` compiles this program and
//! runs it in the top folder, with the names of the files.

use std::fs;
use std::process::ExitCode;

const CODE_MAX: usize = 100;
const TEXT_MAX: usize = 120;

/// The part of a Rust file that a character belongs to.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Part {
    Code,
    Comment,
    /// A string that ends with a quote and this many hashes; `None` if it has escapes.
    Text(Option<usize>),
}

/// The numbers of the lines that are too long.
fn in_rust(text: &str) -> Vec<usize> {
    let (mut part, mut line, mut column, mut limit) = (Part::Code, 1, 0, CODE_MAX);
    let mut long = Vec::new();
    let chars: Vec<char> = text.chars().collect();
    let mut at = 0;
    while at < chars.len() {
        let rest = &chars[at..];
        let mut taken = 1;
        match (part, rest[0]) {
            (Part::Comment, '\n') => part = Part::Code,
            (Part::Code, '/') if rest.get(1) == Some(&'/') => part = Part::Comment,
            (Part::Code, '"') => {
                let hashes = chars[..at].iter().rev().take_while(|char| **char == '#').count();
                let is_raw = at > hashes && chars[at - hashes - 1] == 'r';
                part = Part::Text(is_raw.then_some(hashes));
            }
            // A quote as a character, or another one with an escape.
            (Part::Code, '\'') if rest.get(1) == Some(&'\\') => taken = 3,
            (Part::Code, '\'') if rest.get(2) == Some(&'\'') => taken = 3,
            (Part::Text(None), '\\') if rest.get(1) != Some(&'\n') => taken = 2,
            (Part::Text(None), '"') => part = Part::Code,
            (Part::Text(Some(hashes)), '"') if rest[1..].iter().take(hashes).all(|c| *c == '#') => {
                part = Part::Code;
            }
            _ => {}
        }
        if rest[0] == '\n' {
            if column > limit {
                long.push(line);
            }
            (line, column, limit) = (line + 1, 0, CODE_MAX);
        } else {
            column += taken;
            if column >= CODE_MAX && matches!(part, Part::Text(_)) {
                limit = TEXT_MAX;
            }
        }
        at += taken;
    }
    long
}

/// The numbers of the lines that are too long in shell, Lua, Python, JavaScript, CSS or protobuf.
fn in_script(text: &str) -> Vec<usize> {
    (1..).zip(text.lines()).filter(|(_, line)| is_too_long(line)).map(|(at, _)| at).collect()
}

/// Whether a line of a script is too long. Only strings that begin in the line are recognised.
fn is_too_long(line: &str) -> bool {
    let code = line.trim_start();
    let is_comment = ["#", "//", "--", "/*", "* "].iter().any(|mark| code.starts_with(mark));
    let (mut quote, mut is_escaped, mut limit) = (None, false, CODE_MAX);
    let (mut outside, mut strings) = (String::new(), 0);
    for (column, char) in (1..).zip(line.chars()) {
        match quote {
            Some(_) if is_escaped => is_escaped = false,
            Some(_) if char == '\\' => is_escaped = true,
            Some(open) if char == open => quote = None,
            Some(_) => {}
            None if !is_comment && matches!(char, '"' | '\'' | '`') => {
                (quote, strings) = (Some(char), strings + 1);
            }
            None => outside.push(char),
        }
        if column >= CODE_MAX - 2 && quote.is_some() {
            limit = TEXT_MAX;
        }
    }
    // The key of a translation cannot be broken, neither in its table nor in a call of `t`.
    let key = outside.trim_matches([' ', '?', ',', ')']);
    let is_key = matches!(key, ":" | "[" | "t(") && strings == 1;
    !is_key && line.chars().count() > limit
}

/// The numbers of the lines that are too long.
fn in_markdown(text: &str) -> Vec<usize> {
    let mut in_fence = false;
    let is_long = |(_, line): &(usize, &str)| {
        in_fence ^= line.trim_start().starts_with("```");
        let is_free = in_fence || line.starts_with('|') || line.starts_with("    ");
        // A link cannot be broken.
        let has_spaces = line.trim_start().trim_start_matches(['-', '*']).trim().contains(' ');
        !is_free && has_spaces && line.chars().count() > TEXT_MAX
    };
    (1..).zip(text.lines()).filter(is_long).map(|(number, _)| number).collect()
}

fn main() -> ExitCode {
    let mut is_fine = true;
    for name in std::env::args().skip(1) {
        let Ok(text) = fs::read_to_string(&name) else { continue };
        let long = match name.rsplit('.').next() {
            Some("rs") => in_rust(&text),
            Some("md") => in_markdown(&text),
            _ => in_script(&text),
        };
        for line in long {
            eprintln!("{name}:{line}: this line is too long");
            is_fine = false;
        }
    }
    if is_fine { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
