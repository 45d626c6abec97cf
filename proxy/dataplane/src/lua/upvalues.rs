//! Makes room for the checks in functions with many upvalues.
//!
//! Lua lets a function use 60 locals of the functions around it, and the checks are such locals.
//! So those of a crowded function move into tables, one for each block that declares them. A table
//! is made whenever its block runs, so closures share the same values as before.

use super::facts::Facts;
use super::text::Insert;
use std::collections::BTreeSet;

/// How many upvalues leave room for all checks.
pub(super) const UPVALUES_MAX: usize = 52;

/// The statement that declares a local.
#[derive(Debug, Clone, Copy)]
pub(super) struct Declaration<'a> {
    pub(super) name: &'a [u8],
    /// Where its block begins, and where it ends itself.
    pub(super) block: usize,
    pub(super) end: usize,
}

/// What has to be written into the code for that.
pub(super) fn inserts(facts: &Facts<'_>) -> Vec<Insert> {
    let moved = |variable: &usize| {
        let declaration = facts.variables[*variable].declaration;
        declaration.filter(|_| facts.crowded.contains(variable))
    };
    let field = |variable: usize, it: Declaration<'_>| format!("__codis_{}.v{variable}_", it.block);
    let (mut all, mut blocks) = (Vec::new(), BTreeSet::new());
    for (variable, it) in facts.crowded.iter().filter_map(|it| Some((*it, moved(it)?))) {
        if blocks.insert(it.block) {
            all.push(Insert::before_statement(
                it.block,
                format!("local __codis_{}={{}};", it.block),
            ));
        }
        let (field, name) = (field(variable, it), it.name.escape_ascii());
        all.push(Insert::after_statement(it.end, format!(" {field}{name}={name};")));
    }
    for (variable, start) in &facts.mentions {
        all.extend(moved(variable).map(|it| Insert::before_name(*start, field(*variable, it))));
    }
    all
}
