//! `docs/reference/commands.md`.

use crate::generate::{Class, Row};
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// The head of the page.
const HEAD: &str = "\
# Commands

- **yes**: replies like a single Redis server. If a command names several keys, they must be on one server. Otherwise
  the reply is `CROSSSLOT`. Keys with the same hash tag are always on one server: `user:{42}:name`, `user:{42}:mail`.
- **differs**: works, with the difference in the notes.
- **no**: refused with an error that says why; the connection stays open.

Commands that are not listed belong to a module or to a newer server. The proxy asks all masters about them
(`COMMAND INFO`), and forwards requests to the server that has their keys. Commands that see only the data of one
server, such as `FT.SEARCH` and other index commands, `TS.MRANGE` and `GRAPH.LIST`, need one group, or a
[whole database](../using/placement.md#a-database-of-its-own). `JSON.MGET` and `TS.MADD` are split like `MGET`.

";

/// The end of the page.
const END: &str = "
This page is generated (`make commands`). The commands are those of
SERVERS.
";

/// The page.
pub(crate) fn page(servers: &str, rows: &[Row]) -> String {
    let mut out = HEAD.to_owned();
    let mut groups: BTreeMap<&str, Vec<&Row>> = BTreeMap::new();
    // A container that cannot be called itself is not listed.
    for row in rows.iter().filter(|(fact, class)| fact.subcommands == 0 || class.supported()) {
        let group = match row.0.doc("group") {
            "" => "module",
            group => group,
        };
        groups.entry(group).or_default().push(row);
    }
    let total: usize = groups.values().map(Vec::len).sum();
    let supported = groups.values().flatten().filter(|row| row.1.supported()).count();
    let _ = writeln!(out, "{supported} of {total} commands and subcommands are supported.");
    for (group, rows) in groups {
        let _ = writeln!(out, "\n## {group}\n\n| command | supported | notes |\n|---|---|---|");
        for (fact, class) in rows {
            let name = fact.name.to_uppercase().replace('|', " ");
            let note = note(class);
            let _ = writeln!(out, "| {name} | {} | {note} |", answer(class));
        }
    }
    out + &END.replace("SERVERS", servers)
}

/// Whether clients can use the command.
fn answer(class: &Class) -> &'static str {
    match (class.supported(), class.note.is_empty()) {
        (false, _) => "no",
        (true, true) => "yes",
        (true, false) => "differs",
    }
}

/// The notes on the command.
fn note(class: &Class) -> String {
    match (class.route.as_str(), class.note.as_str()) {
        ("Route::Keys" | "Route::Blocking", "") => "all keys on one server".to_owned(),
        ("Route::Local(Local::Help)", _) => "Redis's own text".to_owned(),
        (_, note) => note.to_owned(),
    }
}
