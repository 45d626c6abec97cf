//! Subcommands, flags, environment variables and keys of configuration files.

use std::collections::BTreeSet;

use crate::list::{ANY, List};
use crate::product::run;

/// Spellings that the help does not show.
const ALIASES: [&str; 5] = [
    "codis-proxy --product-name",
    "codis-proxy --product-auth",
    "codis-proxy --session-auth",
    "codis-meta --product-name",
    "codis-meta --product-auth",
];

/// Has the flags of Codis's own codis-admin, which the help does not show either.
const LEGACY: &str = include_str!("../../admin/src/compat/mod.rs");

pub(crate) fn observe(found: &mut List) {
    let all = ["codis-proxy", "codis-meta", "codis-admin", "codis-loadtest", "codis-fe"];
    for program in all {
        command(program, &BTreeSet::new(), found);
        for (case, flag) in [("success", "--version"), ("invalid command line", "--no-such-flag")] {
            let code = run(&format!("{program} {flag}")).code;
            found.add(format!("exit {program}: {case}"), code.unwrap_or(-1));
        }
    }
    for program in ["codis-proxy", "codis-meta"] {
        let code = run(&format!("{program} --config /dev/null/none.toml")).code;
        found.add(format!("exit {program}: failure"), code.unwrap_or(-1));
        let file = run(&format!("{program} --default-config")).out;
        let file = toml::from_str(&file).expect("the default configuration is TOML");
        found.add_json(&format!("config {program} "), &file, |_| false);
    }
    for alias in ALIASES {
        if run(&format!("{alias} value --help")).code == Some(0) {
            found.add(format!("flag {alias}"), "value");
        }
    }
    let is_flag = |text: &&str| text.starts_with("--") && !text.contains([' ', '=']);
    for flag in LEGACY.split('"').filter(is_flag) {
        let ran = run(&format!("codis-admin {flag}"));
        if ran.code == Some(2) && !ran.err.starts_with("error:") && !ran.err.contains("Usage:") {
            found.add(format!("legacy codis-admin {flag}"), "advice");
        }
    }
}

/// Notes a command and its subcommands. Flags that a parent has too are only noted there.
fn command(path: &str, inherited: &BTreeSet<String>, found: &mut List) {
    let help = run(&format!("{path} --help")).out;
    found.add(format!("command {path}"), ANY);
    let usage = help.lines().find(|line| line.starts_with("Usage:")).unwrap_or_default();
    // A new required argument would break every script.
    let (single, alternatives) = usage.split_once("<--").map_or((usage, 0), |(rest, _)| (rest, 1));
    let required = single.split(' ').filter(|word| word.starts_with('<')).count() + alternatives;
    found.add(format!("command {path}: required arguments"), required);

    let (mut flags, mut subcommands) = (inherited.clone(), Vec::new());
    for (section, entry) in entries(&help) {
        let head = entry.split("  ").next().unwrap_or_default();
        let names = head.split([' ', ',', '[']).filter(|word| word.starts_with('-'));
        let names: Vec<String> = names.map(|name| name.trim_end_matches('.').to_owned()).collect();
        if section == "Commands:" {
            subcommands.push(head.to_owned());
        } else if section == "Arguments:" {
            details(&format!("argument {path}"), &entry, found);
        }
        for name in names.into_iter().filter(|name| flags.insert(name.clone())) {
            let kind = match (head.contains("[=") || head.contains("[<"), head.contains('<')) {
                (true, _) => "optional value",
                (false, true) => "value",
                (false, false) => "switch",
            };
            found.add(format!("flag {path} {name}"), kind);
            details(&format!("flag {path} {name}"), &entry, found);
        }
    }
    for name in subcommands.iter().filter(|name| *name != "help") {
        command(&format!("{path} {name}"), &flags, found);
    }
}

/// The entries of a help text with their sections. The lines of an entry are joined by two spaces.
fn entries(help: &str) -> Vec<(&str, String)> {
    let (mut section, mut entries) = ("", Vec::<(&str, String)>::new());
    for line in help.lines().filter(|line| !line.trim().is_empty()) {
        let text = line.trim_start();
        let indent = line.len() - text.len();
        if indent == 0 {
            section = line;
        } else if indent == 2 || (indent == 6 && text.starts_with("--")) {
            entries.push((section, text.to_owned()));
        } else if let Some((_, entry)) = entries.last_mut() {
            *entry = format!("{entry}  {text}");
        }
    }
    let is_listed = |section: &str, entry: &str| {
        ["Commands:", "Arguments:"].contains(&section) || entry.starts_with('-')
    };
    entries.retain(|(section, entry)| is_listed(section, entry));
    entries
}

/// Notes the environment variable and the possible values of an entry.
fn details(name: &str, entry: &str, found: &mut List) {
    let text = entry.split_whitespace().collect::<Vec<_>>().join(" ");
    let between = |start, end| Some(text.split_once(start)?.1.split_once(end)?.0);
    if let Some(variable) = between("[env: ", ['=', ']']) {
        found.add(format!("{name} from ${variable}"), ANY);
    }
    let short = between("[possible values: ", [']', ']']).into_iter().flat_map(|v| v.split(", "));
    let long = entry.split("  - ").skip(1).filter_map(|value| value.split([':', ' ']).next());
    short.chain(long).for_each(|value| found.add(format!("{name} accepts {value}"), ANY));
}
