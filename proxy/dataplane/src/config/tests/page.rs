//! Generates what `docs/reference/proxy-settings.md` says about each setting. `make settings`
//! writes the page.
//!
//! The page decides which table has a setting. A new setting comes after the one before it in
//! `settings.rs`. The table of ignored keys is written by hand, as Codis gets no new keys.

use super::CODIS_3_2;
use crate::config::{Change, KEYS, Key, ProxyConfig};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/proxy-settings.md");

/// The start of the list of settings that Codis did not have.
const NEW: &str = "- New:";

/// The longest line of a page, outside of tables.
const COLUMNS_MAX: usize = 120;

/// A link for a reference such as `operating/proxies.md#stopping`.
fn link(target: &str) -> String {
    let text = target.split_once('#').map_or(target.to_owned(), |(_, part)| part.replace('-', " "));
    format!("[{text}](../{target})")
}

/// Converts a comment to Markdown. Values, names of settings and paths become code, and references
/// to `docs/` become links.
fn markdown(mut text: &str) -> String {
    let mut out = String::new();
    while let Some(first) = text.chars().next() {
        let up_to = |end: char| text[1..].find(end).map_or(text.len(), |at| at + 2);
        let end = match first {
            '"' => up_to('"'),
            '[' => up_to(']') + usize::from(text.starts_with("[[")),
            _ => {
                let word = text.split([' ', '(', ')']).next().unwrap_or_default();
                word.trim_end_matches(['.', ',', ';', ':']).len().max(first.len_utf8())
            }
        };
        let (word, rest) = text.split_at(end);
        out += &match word.strip_prefix("docs/") {
            Some(target) => link(target),
            None if word.starts_with(['"', '[', '/']) || word.contains('_') => format!("`{word}`"),
            None => word.to_owned(),
        };
        text = rest;
    }
    out.replace('|', "\\|")
}

fn row(key: &Key) -> String {
    let defaults = ProxyConfig::default();
    let (_, default) = defaults.find(key.name).expect("a row of the table");
    let range = (key.limits)().map(|limits| format!(" Allowed: {limits}.")).unwrap_or_default();
    let meaning = markdown((key.doc.concat() + &range).trim());
    let change = match (key.change, key.class) {
        (Change::Live, codis_service::config::Class::Tuning) => "yes",
        (Change::Live, _) => "operator",
        _ => "restart",
    };
    format!("| `{}` | {meaning} | `{}` | {change} |", key.name, default.written())
}

/// The setting of a row in one of the generated tables.
fn key_of(line: &str) -> Option<&str> {
    let is_generated =
        ["| yes |", "| operator |", "| restart |"].iter().any(|end| line.ends_with(end));
    let (name, _) = line.strip_prefix("| `").filter(|_| is_generated)?.split_once('`')?;
    // Keys of sections are not in the table of settings.
    (!name.contains('.')).then_some(name)
}

fn new_since_codis() -> Vec<String> {
    let is_new = |key: &&Key| !CODIS_3_2.contains(&format!("\n{} = ", key.name));
    let names = KEYS.iter().filter(is_new).map(|key| format!(" `{}`,", key.name));
    let mut lines = vec![NEW.to_owned()];
    for name in names.chain([" and the section `[meta]`.".to_owned()]) {
        match lines.last_mut().filter(|line| line.len() + name.len() <= COLUMNS_MAX) {
            Some(line) => *line += &name,
            None => lines.push(format!(" {name}")),
        }
    }
    lines
}

/// The page with its generated parts up to date.
fn renewed(page: &str) -> String {
    let keys: Vec<&Key> = KEYS.iter().filter(|key| !key.is_ignored()).collect();
    let is_gone = |name: &str| keys.iter().all(|key| key.name != name);
    let kept = page.lines().filter(|line| !key_of(line).is_some_and(is_gone));
    let mut lines: Vec<String> = kept.map(str::to_owned).collect();
    let mut before = None;
    for key in keys {
        let at =
            lines.iter().position(|line| key_of(line) == Some(key.name)).unwrap_or_else(|| {
                let at = before.expect("the page has a row for the first setting") + 1;
                lines.insert(at, String::new());
                at
            });
        lines[at] = row(key);
        before = Some(at);
    }
    let start = lines.iter().position(|line| line.starts_with(NEW)).expect("the list of new keys");
    let more = lines[start + 1..].iter().take_while(|line| line.starts_with("  ")).count();
    lines.splice(start..=start + more, new_since_codis());
    lines.join("\n") + "\n"
}

fn read() -> String {
    std::fs::read_to_string(PAGE).expect("the page can be read")
}

#[test]
fn the_page_says_what_the_table_of_settings_says() {
    if std::env::var_os("CODIS_WRITE_SETTINGS").is_some() {
        std::fs::write(PAGE, renewed(&read())).expect("the page can be written");
    }
    assert!(
        renewed(&read()) == read(),
        "docs/reference/proxy-settings.md is stale: run `make settings`"
    );
}

#[test]
fn the_page_has_the_ignored_keys_and_the_key_of_the_section() {
    let page = read();
    for key in KEYS.iter().filter(|key| key.is_ignored()) {
        assert!(page.contains(&format!("\n| `{}` |", key.name)), "no row for {}", key.name);
    }
    let row = "| `meta.embedded` | Whether the proxy runs a member of the metadata group | `false` \
               | restart |";
    assert!(page.lines().any(|line| line == row));
}

#[test]
fn a_new_setting_gets_a_row_and_a_removed_one_loses_it() {
    let page = renewed(include_str!("../../../../../docs/reference/proxy-settings.md"));
    let older = page.replace("| `slowlog_max_len` |", "| `slowlog_gone` |");
    assert_ne!(older, page);
    assert_eq!(renewed(&older), page);
}

#[test]
fn values_and_names_become_code_and_references_become_links() {
    assert_eq!(
        markdown(r#"As "a|b c" (or [0, 3]) in [[users]], like io_max. See docs/a#b-c."#),
        r#"As `"a\|b c"` (or `[0, 3]`) in `[[users]]`, like `io_max`. See [b c](../a#b-c)."#
    );
}
