//! Reads a settings file: parses TOML into settings, and reports all problems of the file together.

use super::SettingError;
use super::table::{Change, Configuration, Table};
use super::value::Written;
use crate::address;
use crate::text_file::{NOT_UTF8, TextFile, is_foreign};
use std::collections::HashMap;
use std::fmt;
use std::path::Path;
use toml::de::{DeTable, DeValue};

/// A file with more broken lines than this is probably not TOML at all. The rest is not checked.
const BROKEN_LINES_MAX: usize = 20;

/// How similar a known key must be to an unknown one to be suggested, between 0 and 1.
const LIKENESS_MIN: f64 = 0.5;

/// A configuration that was loaded.
#[derive(Debug, Clone)]
pub struct Loaded<C> {
    /// The settings.
    pub config: C,
    /// One sentence per key that is accepted but ignored.
    pub warnings: Vec<String>,
}

/// Why a configuration was refused.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file could not be read.
    #[error("cannot read the configuration {path}: {source}")]
    Read {
        /// The file.
        path: String,
        /// Why.
        source: std::io::Error,
    },
    /// The file has errors. All of them are listed, in the order of the lines.
    #[error("{}", lines(.0))]
    Problems(Vec<Problem>),
}

/// One error in a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The file.
    pub file: String,
    /// The line, from 1.
    pub line: usize,
    /// The key; empty if the line is not TOML.
    pub key: String,
    /// What is wrong.
    pub what: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, line, key, what } = self;
        if key.is_empty() {
            write!(f, "{file}:{line}: {what}")
        } else {
            write!(f, "{file}:{line}: {key}: {what}")
        }
    }
}

fn lines(problems: &[Problem]) -> String {
    problems.iter().map(Problem::to_string).collect::<Vec<_>>().join("\n")
}

/// Reads the file at `path`.
///
/// # Errors
/// The file cannot be read, or has an unknown key, a wrong type, an invalid value or a line that is
/// not TOML. The error lists all problems.
pub fn load<C: Configuration + Default>(path: &Path) -> Result<Loaded<C>, ConfigError> {
    let name = path.display().to_string();
    match TextFile::read(path) {
        Ok(file) => parse(&file.text, &name),
        Err(source) => Err(ConfigError::Read { path: name, source }),
    }
}

/// Parses `text`. Messages refer to it as `file`.
///
/// # Errors
/// As [`load`].
pub fn parse<C: Configuration + Default>(text: &str, file: &str) -> Result<Loaded<C>, ConfigError> {
    let mut reader = Reader { text, file, problems: Vec::new(), warnings: Vec::new() };
    let sound = reader.without_broken_lines();
    let (table, _) = DeTable::parse_recoverable(&sound);
    let mut config = C::default();
    reader.fill(&mut config, "", 1, table.get_ref());
    let Reader { mut problems, warnings, .. } = reader;
    if problems.is_empty() {
        return Ok(Loaded { config, warnings });
    }
    problems.sort_by_key(|problem| problem.line);
    Err(ConfigError::Problems(problems))
}

/// The cause of a syntax error at `offset`, if that is a character which looks like a space or like
/// nothing. Text that is copied from a web page often has them.
#[must_use]
pub fn odd_space(text: &str, offset: usize) -> Option<String> {
    let is_odd = |c: char| !c.is_ascii() && c.is_whitespace() || "\u{200b}\u{feff}".contains(c);
    let line_of = |text: &str, offset| text.bytes().take(offset).filter(|it| *it == b'\n').count();
    let line = line_of(text, offset);
    let is_broken = |text: &str| {
        let (_, errors) = DeTable::parse_recoverable(text);
        errors.iter().filter_map(|it| it.span()).any(|span| line_of(text, span.start) == line)
    };
    let mut found = text.split('\n').nth(line)?.chars().enumerate().filter(|(_, c)| is_odd(*c));
    let (column, odd) = found.next().filter(|_| is_broken(text))?;
    let name = match odd {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => "a non-breaking space",
        _ if odd.is_whitespace() => "an unusual space",
        _ => "an invisible character",
    };
    let (column, code) = (column + 1, u32::from(odd));
    let cause =
        format!("column {column} has {name} (U+{code:04X}): replace it by an ordinary space");
    (!is_broken(&text.replace(is_odd, " "))).then_some(cause)
}

/// The text being parsed, and the problems found so far.
struct Reader<'a> {
    text: &'a str,
    file: &'a str,
    problems: Vec<Problem>,
    warnings: Vec<String>,
}

impl Reader<'_> {
    /// The line that contains the byte at `offset`, from 1.
    fn line(&self, offset: usize) -> usize {
        let before = &self.text.as_bytes()[..offset.min(self.text.len())];
        1 + before.iter().filter(|&&byte| byte == b'\n').count()
    }

    fn problem(&mut self, line: usize, key: &str, what: String) {
        self.problems.push(Problem { file: self.file.into(), line, key: key.into(), what });
    }

    /// Returns the text with each line that is not TOML blanked out, and records a problem for
    /// each. The lines after it can then be checked too. The TOML parser alone stops at some
    /// errors.
    fn without_broken_lines(&mut self) -> String {
        let mut lines: Vec<String> = self.text.split('\n').map(str::to_owned).collect();
        loop {
            let text = lines.join("\n");
            let (_, errors) = DeTable::parse_recoverable(&text);
            let Some(error) = errors.first() else { return text };
            let start = error.span().map_or(text.len(), |span| span.start).min(text.len());
            let at = text.as_bytes()[..start].iter().filter(|&&byte| byte == b'\n').count();
            let cause = odd_space(&text, start).unwrap_or_else(|| error.message().to_owned());
            self.problem(at + 1, "", cause);
            if lines[at].trim().is_empty() || self.problems.len() >= BROKEN_LINES_MAX {
                return String::new();
            }
            // Same length as before, so that later offsets stay valid.
            lines[at] = " ".repeat(lines[at].len());
        }
    }

    /// Applies `table` to `config`. `prefix` is put before its keys in messages. `start` is the
    /// line to report for problems of keys that are not in the file.
    fn fill(
        &mut self,
        config: &mut dyn Configuration,
        prefix: &str,
        start: usize,
        table: &DeTable<'_>,
    ) {
        let full = |key: &str| format!("{prefix}{key}");
        let mut given: Vec<_> = table.iter().collect();
        given.sort_by_key(|(key, _)| key.span().start);
        let mut lines = HashMap::new();
        for (name, value) in given {
            let (line, name, value) =
                (self.line(name.span().start), name.get_ref(), value.get_ref());
            if let (Some(inside), Some(table)) = (config.section_mut(name), value.as_table()) {
                self.fill(inside, &format!("{name}."), line, table);
                continue;
            }
            if let Some(note) = config.skip_note(name, &written(value).plain()) {
                self.warnings.push(format!("{}:{line}: {note}", self.file));
                continue;
            }
            let row = config.rows().into_iter().find(|(key, _)| key.name == *name);
            let Some(key) = row.map(|(key, _)| key) else {
                self.problem(line, &full(name), unknown(config, name, value));
                continue;
            };
            lines.insert(key.name, line);
            let is_address = config.address_keys().contains(&key.name);
            let setting = config.setting_mut(name).expect("every row of a table can be set");
            let given = match written(value) {
                given if given.plain().contains(is_foreign) => Err(SettingError::invalid(NOT_UTF8)),
                given if is_address => addresses(given, &setting.written()),
                given => Ok(given),
            };
            let ambiguity = given.as_ref().ok().and_then(|given| setting.ambiguity(given));
            if let Err(what) = given.and_then(|given| setting.take(&given)) {
                self.problem(line, &full(name), what.to_string());
            } else if let Change::Ignored(why) = key.change {
                let warning = format!("{}:{line}: {} is ignored: {why}", self.file, full(name));
                self.warnings.push(warning);
            } else if let Some(readings) = ambiguity {
                // A refusal would keep a program from starting after an upgrade.
                let (file, key, value) = (self.file, full(name), setting.written());
                self.warnings.push(format!("{file}:{line}: {key} is {value}, but {readings}"));
            }
        }
        // A key with a wrong value has kept its default, so this reports no problem twice.
        for fault in config.check() {
            let key = fault.keys.iter().find(|key| lines.contains_key(*key));
            let key = key.unwrap_or(&fault.keys[0]);
            self.problem(lines.get(key).copied().unwrap_or(start), &full(key), fault.what);
        }
    }
}

/// Addresses in their plain spelling, as a list or as one text with commas, `like` their setting.
fn addresses(given: Written, like: &Written) -> Result<Written, SettingError> {
    let is_text = |item: &Written| matches!(item, Written::Text(text) if !text.is_empty());
    match &given {
        Written::Text(_) => {}
        Written::List(items) if items.iter().all(is_text) => {}
        // The setting says what is wrong with it.
        _ => return Ok(given),
    }
    let all = address::list(&given.plain()).map_err(SettingError::invalid)?;
    Ok(match like {
        Written::List(_) => Written::List(all.into_iter().map(Written::Text).collect()),
        _ => Written::Text(all.join(",")),
    })
}

/// The error text for a key that is in no table.
fn unknown(config: &dyn Table, name: &str, value: &DeValue<'_>) -> String {
    let sections: Vec<&str> = config.sections().iter().map(|(section, _)| section.name).collect();
    if sections.contains(&name) {
        return format!("is a section: write [{name}], and its keys below");
    }
    if !value.is_table() {
        return format!("unknown key; {}", hint(config, name));
    }
    if sections.is_empty() {
        return "unknown section; this file has no sections".into();
    }
    format!("unknown section; known sections: [{}]", sections.join("], ["))
}

/// What to use instead of the unknown key `name`: the known key that is most similar, if there is a
/// similar one.
#[must_use]
pub fn hint(config: &dyn Table, name: &str) -> String {
    let keys = config.rows().into_iter().map(|(key, _)| key.name);
    let rated = keys.map(|key| (strsim::normalized_damerau_levenshtein(name, key), key));
    match rated.max_by(|(one, _), (other, _)| one.total_cmp(other)) {
        Some((likeness, key)) if likeness >= LIKENESS_MIN => {
            format!("the nearest known one is {key}")
        }
        _ => "--default-config prints all of them".to_owned(),
    }
}

/// Converts a TOML value to the form that settings accept.
fn written(value: &DeValue<'_>) -> Written {
    match value {
        DeValue::String(text) => Written::Text(text.to_string()),
        DeValue::Integer(n) => match i64::from_str_radix(n.as_str(), n.radix()) {
            Ok(n) => Written::Integer(n),
            Err(_) => Written::Other("a number that large"),
        },
        DeValue::Float(n) => match n.as_str().parse::<f64>() {
            Ok(n) if n.is_finite() => Written::Float(n),
            _ => Written::Other("such a number"),
        },
        DeValue::Boolean(truth) => Written::Truth(*truth),
        DeValue::Datetime(_) => Written::Other("a date"),
        DeValue::Array(items) => {
            Written::List(items.iter().map(|item| written(item.get_ref())).collect())
        }
        DeValue::Table(fields) => {
            let fields = fields.iter();
            let fields =
                fields.map(|(key, value)| (key.get_ref().to_string(), written(value.get_ref())));
            Written::Table(fields.collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_space_that_toml_does_not_accept_is_named() {
        let cause = |text: &str| odd_space(text, text.len() - 1).unwrap_or_default();
        assert!(
            cause("a = 1\nb\u{a0}= 1").starts_with("column 2 has a non-breaking space (U+00A0)")
        );
        assert!(cause("b = \u{3000}1").contains("an unusual space"));
        assert!(cause("\u{200b}b = 1").contains("an invisible character"));
        assert_eq!(cause("b = \"\u{a0}\""), "", "a value may have one");
        assert_eq!(cause("b = = 1 # \u{a0}"), "", "it is not the cause");
    }
}
