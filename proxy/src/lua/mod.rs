//! Makes a client's Lua script notice keys and channels of other servers (`script_keys`).
//!
//! A script that provably uses only its KEYS is left alone, and costs nothing more. In any other,
//! each doubtful argument is passed through a check: `redis.call('get', name)` becomes
//! `redis.call('get', __codis_key(name))`. So the script still calls the server itself, and errors
//! have its line numbers. The checks (`checks.lua`) are put in front of its first line. They get
//! the slots of their server as a last argument, which they remove from ARGV.
//!
//! This finds mistakes. It is no barrier against a script that hides its calls, as with
//! `loadstring`.
//!
//! - [`tokens`] and [`parse`] read a script, and collect its [`facts`].
//! - [`plan`] decides from them which expressions are checked.
//! - [`stray`] reads what the checks have found.

mod facts;
mod parse;
mod plan;
pub(crate) mod stray;
#[cfg(test)]
mod tests;
mod tokens;

use crate::slots::{SLOT_COUNT, SlotSet};
use codis_state::placement::Placement;
use plan::Check;
use std::cmp::Reverse;
use std::sync::LazyLock;

/// The parts of `checks.lua` by name, each as one line.
static PARTS: LazyLock<Vec<(&str, Vec<u8>)>> = LazyLock::new(|| {
    let parts = include_str!("checks.lua").split("\n--- ").skip(1);
    let parts = parts.filter_map(|part| part.split_once('\n'));
    parts.map(|(name, code)| (name, tokens::one_line(code.as_bytes()))).collect()
});

/// A script with checks. `None` if it needs none, or is not valid Lua: the server then says why.
pub(crate) fn with_checks(script: &[u8], placement: &Placement) -> Option<Vec<u8>> {
    let start = match script {
        [b'#', b'!', b'l', b'u', b'a', ..] => memchr::memchr(b'\n', script)? + 1,
        _ => 0,
    };
    let (shebang, code) = script.split_at(start);
    let facts = parse::facts_of(code)?;
    let takes_dots = facts.takes_dots;
    let checks = plan::checks(facts);
    if checks.is_empty() {
        return None;
    }
    let mut out = shebang.to_vec();
    out.extend_from_slice(b"local function __codis_rules() return ");
    out.extend_from_slice(placement.in_lua().as_bytes());
    out.extend_from_slice(b" end ");
    let is_needed = |name: &str| checks.iter().any(|(_, check)| check.parts().contains(&name));
    for (_, part) in PARTS.iter().filter(|(name, _)| *name == "refusal" || is_needed(name)) {
        out.extend_from_slice(part);
        out.push(b' ');
    }
    let dots = if takes_dots { "..." } else { "" };
    out.extend_from_slice(format!("return __codis_end((function({dots}) ").as_bytes());
    // At one place, inner checks end before outer ones, and all of them before another begins.
    let mut inserts = Vec::with_capacity(2 * checks.len());
    for (span, check) in &checks {
        let (before, after) = check.texts();
        inserts.push((span.start, true, Reverse(span.end), before));
        inserts.push((span.end, false, Reverse(span.start), after));
    }
    inserts.sort_unstable();
    let mut copied = 0;
    for (place, _, _, text) in inserts {
        out.extend_from_slice(&code[copied..place]);
        out.extend_from_slice(text.as_bytes());
        copied = place;
    }
    out.extend_from_slice(&code[copied..]);
    out.extend_from_slice(b"\nend)(");
    out.extend_from_slice(dots.as_bytes());
    out.extend_from_slice(b"))");
    Some(out)
}

/// The last argument of a script with checks: a bit for each slot that its server has, whether
/// other keys are refused, the [`Placement::shared_prefix`] of its first key, and the database.
pub(crate) fn last_argument(
    slots: &SlotBits,
    refuses: bool,
    shared_prefix: Option<usize>,
    database: u16,
) -> Vec<u8> {
    let mode = if refuses { b'!' } else { b'?' };
    let shared = shared_prefix.and_then(|length| u8::try_from(length).ok()).unwrap_or(u8::MAX);
    [&slots.0[..], &[mode, shared], database.to_string().as_bytes()].concat()
}

/// Slots, as the checks read them.
#[derive(Debug)]
pub(crate) struct SlotBits([u8; SLOT_COUNT / 8]);

impl SlotBits {
    pub(crate) fn of(slots: &SlotSet) -> Self {
        let mut bits = [0; SLOT_COUNT / 8];
        slots.iter().for_each(|slot| bits[usize::from(slot / 8)] |= 1 << (slot % 8));
        Self(bits)
    }
}

impl Check {
    /// What is written before and after the expression.
    fn texts(self) -> (&'static str, &'static str) {
        match self {
            Self::Key => ("__codis_key(", ")"),
            Self::Channel => ("__codis_channel(", ")"),
            Self::Request => ("__codis_request(", ")"),
            Self::Function { is_protected: false } => ("__codis_function(", ")"),
            Self::Function { is_protected: true } => ("__codis_function(", ",true)"),
            Self::Table => ("__codis_table(", ")"),
        }
    }

    /// The parts of `checks.lua` that it needs.
    fn parts(self) -> &'static [&'static str] {
        match self {
            Self::Key => &["key"],
            Self::Channel => &["channel"],
            Self::Request => &["command", "request"],
            Self::Function { .. } => &["command", "function"],
            Self::Table => &["command", "function", "table"],
        }
    }
}
