//! Makes a client's Lua code notice keys and channels of other servers.
//!
//! A script that provably uses only its KEYS is left alone, and costs nothing more. So is a call
//! whose arguments show that all computed keys are in its slot. In any other, each doubtful
//! argument is passed through a check: `redis.call('get', name)` becomes
//! `redis.call('get', __codis_key(name))`. So the script still calls the server itself, and errors
//! have its line numbers. The checks (`checks.lua`) are put in front of its first line. They get a
//! [`context`] as a last argument, which they remove.
//!
//! The checks also put the server's tag into the cursors that the code sees.
//!
//! This finds mistakes. It is no barrier against a script that hides its calls.
//!
//! - [`tokens`] and [`parse`] read a script, and collect its [`facts`].
//! - [`plan`] decides from them which expressions are checked, and [`origins`] which calls need it.
//! - [`upvalues`] makes room for them in functions that Lua would find too large.
//! - [`text`] writes scripts with checks, and [`library`] does that for functions.
//! - [`stray`] reads what the checks have found.

pub(crate) mod context;
mod facts;
pub(crate) mod library;
mod origins;
mod parse;
mod plan;
pub(crate) mod stray;
#[cfg(test)]
mod tests;
mod text;
mod tokens;
mod upvalues;

use codis_proto::link::v1::ScriptDoubt;
pub(crate) use text::{Marked, original_of_chunk};

/// What is known about a client's script.
#[derive(Debug, Default)]
pub(crate) struct Analysis {
    /// `None` if it needs no checks, or is not valid Lua: the server then says why.
    pub(crate) marked: Option<Marked>,
    /// Why it may use keys that no check sees.
    pub(crate) doubt: ScriptDoubt,
}

impl Analysis {
    pub(crate) fn of(script: &[u8]) -> Self {
        let Some((shebang, code)) = split_shebang(script) else { return Self::default() };
        if !is_lua(shebang) {
            return Self::unchecked(ScriptDoubt::NotLua);
        }
        let Some(facts) = parse::facts_of(code) else { return Self::default() };
        let doubt = if facts.hides_code() { ScriptDoubt::HiddenCode } else { ScriptDoubt::None };
        let plan = plan::of(facts);
        Self { marked: (!plan.checks.is_empty()).then(|| Marked::new(shebang, code, plan)), doubt }
    }

    pub(crate) fn unchecked(doubt: ScriptDoubt) -> Self {
        Self { marked: None, doubt }
    }
}

/// The first line if it begins with `#!`, and the code. `None` if that line does not end.
pub(crate) fn split_shebang(script: &[u8]) -> Option<(&[u8], &[u8])> {
    let start = if script.starts_with(b"#!") { memchr::memchr(b'\n', script)? + 1 } else { 0 };
    Some(script.split_at(start))
}

/// Whether a first line names no other engine. Servers may accept any letter case.
fn is_lua(shebang: &[u8]) -> bool {
    let engine = shebang.split(u8::is_ascii_whitespace).next().unwrap_or_default();
    engine.is_empty() || engine.eq_ignore_ascii_case(b"#!lua")
}
