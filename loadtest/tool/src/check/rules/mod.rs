//! Checks whether a history can be explained.
//!
//! Each object is checked separately: a system is linearizable if all its objects are. [`cells`]
//! checks registers, hash fields and set members. [`counters`] checks sums. [`logs`] checks lists
//! and streams, which only grow.

mod cells;
mod counters;
mod logs;

use super::history::{History, Object, Operation};
use std::collections::BTreeMap;

/// A violation of a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The violated rule.
    pub rule: Rule,
    /// The object; `None` if a reply cannot be attributed to one.
    pub object: Option<Object>,
    /// A description.
    pub what: String,
    /// The smallest set of operations that shows it, in order of time.
    pub operations: Vec<Operation>,
    /// Further lines that show it.
    pub lines: Vec<String>,
}

/// A rule for histories.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// An acknowledged write is not lost.
    NothingLost,
    /// Every value that was read was written to this object.
    NothingFromNowhere,
    /// One order of all operations explains all results.
    Linearizable,
    /// A counter equals the sum of its increments.
    CountersExact,
    /// A reply has the type that its request expects.
    OwnAnswer,
}

impl Rule {
    /// The rule as shown in reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::NothingLost => "no acknowledged write is lost",
            Self::NothingFromNowhere => "no value comes from nowhere",
            Self::Linearizable => "one order explains what all clients saw",
            Self::CountersExact => "counters are exact",
            Self::OwnAnswer => "each request gets its own answer",
        }
    }
}

/// Checks the whole history.
#[must_use]
pub fn judge(history: &History) -> Vec<Violation> {
    let mut violations: Vec<Violation> = history.misfits.iter().map(misfit).collect();
    let mut by_object: BTreeMap<Object, Vec<Operation>> = BTreeMap::new();
    for operation in &history.operations {
        by_object.entry(operation.object).or_default().push(*operation);
    }
    let endings: BTreeMap<Object, _> =
        history.endings.iter().map(|ending| (ending.object, ending)).collect();
    for (object, mut operations) in by_object {
        operations.sort_by_key(|operation| operation.called);
        use super::history::Kind::{Counter, Hash, List, Register, Set, Stream};
        match object.kind {
            Register | Hash | Set => violations.extend(cells::judge(&operations)),
            Counter => violations.extend(counters::judge(&operations)),
            List | Stream => {
                violations.extend(logs::judge(&operations, endings.get(&object).copied()));
            }
        }
    }
    name_the_source(&mut violations, history);
    violations
}

fn misfit(misfit: &super::history::Misfit) -> Violation {
    let line = |(place, (request, answer)): (usize, &(String, String))| {
        let mark = if place == misfit.culprit { ">" } else { " " };
        let answer = if answer.is_empty() { "(not read)" } else { answer };
        format!("{mark} {request} -> {answer}")
    };
    Violation {
        rule: Rule::OwnAnswer,
        object: None,
        what: format!(
            "client {} got an answer that cannot be its request's, {:.3} s after the start",
            misfit.client,
            misfit.at as f64 / 1e9
        ),
        operations: Vec::new(),
        lines: misfit.exchanges.iter().enumerate().map(line).collect(),
    }
}

/// If a value was written to a different object, adds the name of that object.
fn name_the_source(violations: &mut [Violation], history: &History) {
    use super::history::What::{Append, Read, Write};
    for violation in violations.iter_mut().filter(|v| v.rule == Rule::NothingFromNowhere) {
        let Some(Read(value)) = violation.operations.first().map(|operation| operation.what) else {
            continue;
        };
        let wrote = |operation: &&Operation| match operation.what {
            Write(written) | Append(written, _) => written == value,
            _ => false,
        };
        if let Some(source) = history.operations.iter().find(wrote) {
            violation.what.push_str(&format!("; it was written to {}", source.object));
            violation.operations.insert(0, *source);
        }
    }
}
