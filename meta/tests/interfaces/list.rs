//! A list of interfaces, with one `name => type` per line.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};

use serde_json::Value as Json;

/// The type of an item that only has to exist, or whose value did not show its type.
pub(crate) const ANY: &str = "any";

const HEAD: &str = "# Written by `make interfaces`. Never remove or change a line.";

/// Items by name. An item can have several types, such as a field that is an integer or a float.
#[derive(Debug, Default)]
pub(crate) struct List(BTreeMap<String, BTreeSet<String>>);

impl List {
    pub(crate) fn parse(text: &str) -> Self {
        let mut list = Self::default();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let (name, kind) = line.split_once(" => ").unwrap_or((line, ANY));
            list.add(name, kind);
        }
        list
    }

    pub(crate) fn add(&mut self, name: impl Display, kind: impl Display) {
        self.0.entry(name.to_string()).or_default().insert(kind.to_string());
    }

    /// Adds `value` and everything in it. `is_opaque` selects the paths whose content is not ours.
    pub(crate) fn add_json(&mut self, name: &str, value: &Json, is_opaque: fn(&str) -> bool) {
        let kind = match value {
            Json::Null => ANY,
            Json::Bool(_) => "boolean",
            Json::Number(number) if number.is_f64() => "float",
            Json::Number(_) => "integer",
            Json::String(_) => "string",
            Json::Array(_) => "array",
            Json::Object(_) => "object",
        };
        self.add(name, kind);
        if is_opaque(name) {
            return;
        }
        for item in value.as_array().into_iter().flatten() {
            self.add_json(&format!("{name}[]"), item, is_opaque);
        }
        for (key, field) in value.as_object().into_iter().flatten() {
            let key = if is_data(key) { "*" } else { key };
            self.add_json(&format!("{name}.{key}"), field, is_opaque);
        }
    }

    pub(crate) fn extend(&mut self, other: Self) {
        for (name, kinds) in other.0 {
            self.0.entry(name).or_default().extend(kinds);
        }
    }

    /// The rest of each name that begins with `prefix`.
    pub(crate) fn after<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.keys().filter_map(move |name| name.strip_prefix(prefix))
    }

    /// A sentence for each item that `found` lacks, or has with another type.
    pub(crate) fn broken_by(&self, found: &Self) -> Vec<String> {
        let broken = |(name, kinds): (&String, &BTreeSet<String>)| {
            let Some(now) = found.0.get(name) else { return Some(format!("removed: {name}")) };
            // A required argument may become optional.
            let is_relaxed = name.ends_with("required arguments") && now.last() <= kinds.first();
            let lost = kinds.difference(now).find(|kind| *kind != ANY && !is_relaxed)?;
            Some(format!("changed: {name} was {lost:?}, and is {now:?}"))
        };
        self.0.iter().filter_map(broken).collect()
    }
}

impl Display for List {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "{HEAD}")?;
        for (name, kinds) in &self.0 {
            let mut known = kinds.iter().filter(|kind| *kind != ANY).peekable();
            if known.peek().is_none() {
                writeln!(out, "{name}")?;
            }
            known.try_for_each(|kind| writeln!(out, "{name} => {kind}"))?;
        }
        Ok(())
    }
}

/// Whether the key of an object is a number, an address or a token, and not the name of a field.
fn is_data(key: &str) -> bool {
    let is_token = key.len() >= 16 && key.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_token || key.contains(':') || key.parse::<u64>().is_ok()
}

#[test]
fn a_removed_item_and_a_changed_type_are_reported() {
    let promised = List::parse("gone => string\nchanged => integer\nkept => float\nuntyped");
    let found = List::parse("changed => string\nkept => float\nuntyped => array\nnew => string");
    let expected = [r#"changed: changed was "integer", and is {"string"}"#, "removed: gone"];
    assert_eq!(promised.broken_by(&found), expected);
}

#[test]
fn writing_the_list_again_drops_neither_an_item_nor_a_type() {
    let mut promised = List::parse("gone\nchanged => integer");
    promised.extend(List::parse("changed => string\nnew"));
    let expected = format!("{HEAD}\nchanged => integer\nchanged => string\ngone\nnew\n");
    assert_eq!(promised.to_string(), expected);
}
