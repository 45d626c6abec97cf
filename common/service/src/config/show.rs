//! Writes settings back: for the default file, CONFIG GET and the JSON page.

use super::table::Table;
use super::value::Written;
use serde_json::{Map, Value};
use std::fmt::Write;

/// Explains how values are written. It follows the first line of the default file.
const UNITS: &str = "\
#
# Sizes are written as \"128kb\", \"64mb\", \"1gb\" or as a number of bytes, times as \"30m\", \"75s\",
# \"500ms\" or as a number of seconds.
";

/// A complete file with the settings of `defaults` and a comment for each key. Parsing it gives the
/// same settings. `program` is the name of the program that reads the file.
#[must_use]
pub fn default_toml(program: &str, defaults: &dyn Table) -> String {
    let mut text = format!("# {program}: every setting with its default.\n{UNITS}");
    push_rows(&mut text, defaults);
    text.push_str("\n# Keys of Codis that are accepted with a warning and do nothing:\n");
    for (key, _) in defaults.rows().into_iter().filter(|(key, _)| key.is_ignored()) {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "#   {}", key.name);
    }
    for (section, inside) in defaults.sections() {
        text.push('\n');
        push_doc(&mut text, section.doc);
        let _ = writeln!(text, "[{}]", section.name);
        push_rows(&mut text, inside);
    }
    text
}

fn push_rows(text: &mut String, table: &dyn Table) {
    for (key, setting) in table.rows().into_iter().filter(|(key, _)| !key.is_ignored()) {
        text.push('\n');
        push_doc(text, key.doc);
        let _ = writeln!(text, "{} = {}", key.name, setting.written());
    }
}

fn push_doc(text: &mut String, doc: &[&str]) {
    for line in doc {
        text.push('#');
        text.push_str(line);
        text.push('\n');
    }
}

/// Every setting except secrets and ignored ones, as CONFIG GET shows it: (key, value). Keys of a
/// section are written as `section.key`.
#[must_use]
pub fn entries(config: &dyn Table) -> Vec<(String, String)> {
    let shown =
        config.rows().into_iter().filter(|(key, set)| !key.is_ignored() && !set.is_secret());
    let mut all: Vec<_> = shown
        .map(|(key, setting)| (key.name.to_owned(), public(setting.written()).plain()))
        .collect();
    for (section, inside) in config.sections() {
        let named = entries(inside).into_iter();
        all.extend(named.map(|(key, value)| (format!("{}.{key}", section.name), value)));
    }
    all
}

/// The `config` object of Codis's pages: sizes and times as text, ignored keys with their given
/// values, a section as an object. Secrets are left out.
#[must_use]
pub fn to_json(config: &dyn Table) -> Value {
    let mut object = Map::new();
    for (key, setting) in config.rows() {
        if !setting.is_secret() {
            object.insert(key.name.to_owned(), json(public(setting.written())));
        }
    }
    for (section, inside) in config.sections() {
        object.insert(section.name.to_owned(), to_json(inside));
    }
    Value::Object(object)
}

/// A value without the login or the query of a URL, which may have a password.
fn public(written: Written) -> Written {
    match written {
        Written::Text(text) if text.contains(['@', '?']) => {
            Written::Text(crate::address::hidden(&text).unwrap_or(text))
        }
        other => other,
    }
}

fn json(written: Written) -> Value {
    match written {
        Written::Text(text) => Value::from(text),
        Written::Integer(n) => Value::from(n),
        Written::Float(n) => Value::from(n),
        Written::Truth(truth) => Value::from(truth),
        Written::List(items) => items.into_iter().map(json).collect(),
        Written::Table(fields) => {
            fields.into_iter().map(|(key, value)| (key, json(value))).collect()
        }
        Written::Other(what) => Value::from(what),
    }
}
