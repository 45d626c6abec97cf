//! Where the keys that a script computes come from.
//!
//! Most are joined from a declared key or an argument, and a suffix. The proxy sees these
//! arguments, so it can often tell that a call needs no checks.

use super::facts::{Facts, Value};
use ahash::AHashSet;
use codis_state::placement::Neighbours;

/// A string that the proxy knows before a call runs.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Origin {
    AnyKey,
    AnyArgument,
    /// The argument with this index, counted from 0.
    Argument(usize),
    Literal(Vec<u8>),
}

/// The parts of all computed keys of a script.
#[derive(Debug)]
pub(super) struct Origins {
    /// What they begin with.
    leads: AHashSet<Origin>,
    /// What follows, besides numbers; `None` if that may be anything.
    tails: Option<AHashSet<Origin>>,
}

/// What the plan has found out about values.
pub(super) struct Knowledge<'a, 'f> {
    /// Whether a value is a declared key.
    pub(super) is_key: &'f dyn Fn(Value<'a>) -> bool,
    /// Whether the call with an index returns a number.
    pub(super) is_counter: &'f dyn Fn(usize) -> bool,
}

impl Origins {
    /// `None` if it is not known how one of these names begins.
    pub(super) fn of<'a>(
        facts: &Facts<'a>,
        names: Vec<Value<'a>>,
        known: &Knowledge<'a, '_>,
    ) -> Option<Self> {
        let mut all = Self { leads: AHashSet::new(), tails: Some(AHashSet::new()) };
        let mut open: Vec<(Value<'a>, bool)> = names.into_iter().map(|name| (name, true)).collect();
        let mut seen = AHashSet::new();
        while let Some((value, is_lead)) = open.pop() {
            let origin = match value {
                _ if !seen.insert((value, is_lead)) => continue,
                Value::Variable(index) => {
                    open.extend(facts.variables[index].sources.iter().map(|it| (*it, is_lead)));
                    continue;
                }
                Value::Joined(index) => {
                    let (left, right) = facts.joins[index];
                    open.extend([(left, is_lead), (right, false)]);
                    continue;
                }
                Value::Number if !is_lead => continue,
                Value::Result(call) if !is_lead && (known.is_counter)(call) => continue,
                Value::Literal(text) => Some(Origin::Literal(text.to_vec())),
                Value::Argument(index) if facts.argument_changes == 0 => {
                    Some(index.map_or(Origin::AnyArgument, Origin::Argument))
                }
                value => (known.is_key)(value).then_some(Origin::AnyKey),
            };
            match (origin, &mut all.tails) {
                (origin, _) if is_lead => _ = all.leads.insert(origin?),
                (Some(origin), Some(tails)) => _ = tails.insert(origin),
                (_, tails) => *tails = None,
            }
        }
        Some(all)
    }

    /// Whether all computed keys of a call are among these neighbours.
    pub(super) fn are_among(
        &self,
        Neighbours { prefix, allows_braces }: Neighbours<'_>,
        (keys, arguments): (&[&[u8]], &[&[u8]]),
    ) -> bool {
        let all = |origins: &AHashSet<Origin>, fits: &dyn Fn(&[u8]) -> bool| {
            origins.iter().all(|origin| match origin {
                Origin::AnyKey => keys.iter().all(|key| fits(key)),
                Origin::AnyArgument => arguments.iter().all(|argument| fits(argument)),
                Origin::Argument(index) => arguments.get(*index).is_some_and(|it| fits(it)),
                Origin::Literal(text) => fits(text),
            })
        };
        let is_plain = |text: &[u8]| allows_braces || !text.contains(&b'{');
        all(&self.leads, &|text| text.starts_with(prefix) && is_plain(text))
            && (allows_braces || self.tails.as_ref().is_some_and(|tails| all(tails, &is_plain)))
    }
}
