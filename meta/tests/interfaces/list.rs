//! A list of interfaces, with one `name => type` per line.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};

use serde_json::Value as Json;

/// The type of an item that only has to exist, or whose value did not show its type.
pub(crate) const ANY: &str = "any";

const HEAD: &str = "# Written by `make interfaces`.";

/// Items by name. An item can have several types, such as a field that is an integer or a float.
#[derive(Debug, Default)]
pub(crate) struct List(BTreeMap<String, BTreeSet<String>>);

impl List {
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
        if is_opaque(name) {
            return self.add(name, ANY);
        }
        self.add(name, kind);
        for item in value.as_array().into_iter().flatten() {
            self.add_json(&format!("{name}[]"), item, is_opaque);
        }
        for (key, field) in value.as_object().into_iter().flatten() {
            let key = if is_data(key) { "*" } else { key };
            self.add_json(&format!("{name}.{key}"), field, is_opaque);
        }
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

/// The lines that only one of two lists has, with `-` or `+` before them. A running product may
/// show more than the snapshot has, such as a passing problem, so that is no change.
pub(crate) fn changes(before: &str, now: &str) -> Vec<String> {
    let [before, now] = [before, now].map(|text| text.lines().collect::<BTreeSet<_>>());
    let removed = before.difference(&now).map(|line| format!("- {line}"));
    let may_pass =
        |line: &str| ["http ", "json ", "metric ", "resp"].iter().any(|it| line.starts_with(it));
    let added = now.difference(&before).filter(|line| !may_pass(line));
    removed.chain(added.map(|line| format!("+ {line}"))).collect()
}

#[test]
fn removed_changed_and_added_items_are_reported() {
    let changes = changes("gone\nkept\nsize => integer", "json x\nkept\nnew\nsize => string");
    assert_eq!(changes, ["- gone", "- size => integer", "+ new", "+ size => string"]);
}
