//! The commands and categories that rules can name.
//!
//! A typo in a rule such as `-flushal` must not pass. `make commands` writes the names in the
//! proxy's table to `commands.txt`. Servers may have more.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use codis_state::users::rules::{RuleFault, command_rule};

static NAMES: LazyLock<BTreeSet<&str>> =
    LazyLock::new(|| include_str!("commands.txt").lines().chain(["@all"]).collect());

fn has_subcommands(command: &str) -> bool {
    let start = format!("{command}|");
    NAMES.range(start.as_str()..).next().is_some_and(|name| name.starts_with(&start))
}

/// The name that must exist for a rule. In `+select|0`, only the first part is one.
fn required(name: &str, allows: bool) -> &str {
    match name.rsplit_once('|') {
        Some((command, _)) if allows && !has_subcommands(command) => command,
        _ => name,
    }
}

/// The names in these rules that only a server can know.
pub(crate) fn unlisted<'a>(rules: impl IntoIterator<Item = &'a String>) -> BTreeSet<String> {
    let words = rules.into_iter().flat_map(|rule| rule.split([' ', '(', ')']));
    let name = |word: &str| {
        let word = word.to_ascii_lowercase();
        command_rule(&word).ok().map(|(allows, name)| required(name, allows).to_owned())
    };
    words.filter_map(name).filter(|it| !NAMES.contains(it.as_str())).collect()
}

/// Checks the name in a rule as Redis does. `of_servers` are those that servers know in addition.
pub(crate) fn check(
    name: &str,
    allows: bool,
    of_servers: &BTreeSet<String>,
) -> Result<(), RuleFault> {
    let command = required(name, allows);
    match &name[command.len()..] {
        _ if !NAMES.contains(command) && !of_servers.contains(command) => {
            Err(RuleFault::UnknownName)
        }
        "" => Ok(()),
        _ if command.starts_with('@') => Err(RuleFault::UnknownName),
        _ if command.contains('|') => Err(RuleFault::ArgumentOfSubcommand),
        "|" => Err(RuleFault::Syntax),
        _ => Ok(()),
    }
}
