//! Checks that the folders of the proxy's engine depend on each other in one direction only.
//!
//! A folder, or a file beside the folders, may call and import those before it in [`ORDER`]. It
//! reaches the others through `events.rs`. All methods of the engine belong to one type, so neither
//! the compiler nor the imports would show a circle. `scripts/lint.sh` compiles this program and
//! runs it in the top folder.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

const ENGINE: &str = "proxy/src/engine";

/// From the core to the way of a request.
const ORDER: [&str; 14] = [
    "connections",
    "servers",
    "routing",
    "split",
    "tracking",
    "lending",
    "transaction",
    "blocking",
    "pubsub",
    "cache",
    "fanout",
    "commands",
    "inspect",
    "flow",
];

/// They may know everything, and everything may know them.
const SHARED: [&str; 7] =
    ["mod", "events", "own", "effect", "settings", "fault_injection", "tests"];

/// The part of the engine that a file belongs to.
fn part(file: &Path) -> String {
    let first = file.strip_prefix(ENGINE).ok().and_then(|rest| rest.iter().next());
    let first = first.map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    first.trim_end_matches(".rs").to_owned()
}

fn files_in(folder: &Path, found: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            files_in(&path, found)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
    Ok(())
}

/// The lines of a file that are part of the program: without comments and tests, and without what
/// only a build for fault tests has.
fn code(text: &str) -> Vec<(usize, &str)> {
    let program = text.split("\n#[cfg(test)]\nmod tests").next().unwrap_or_default();
    let mut lines = (1..).zip(program.lines());
    let mut code = Vec::new();
    while let Some((number, line)) = lines.next() {
        let line = line.split("//").next().unwrap_or_default();
        if line.contains("fault-injection") {
            lines.next();
        } else {
            code.push((number, line));
        }
    }
    code
}

/// The identifier at the start of `text`.
fn word(text: &str) -> &str {
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len());
    &text[..end]
}

/// The identifiers that directly follow `before`.
fn words_after<'a>(line: &'a str, before: &'a str) -> impl Iterator<Item = &'a str> {
    line.match_indices(before).map(move |(at, _)| word(&line[at + before.len()..]))
}

fn main() -> ExitCode {
    let mut files = Vec::new();
    if let Err(error) = files_in(Path::new(ENGINE), &mut files) {
        eprintln!("error: cannot read {ENGINE}: {error}; run this in the top folder");
        return ExitCode::FAILURE;
    }
    files.sort();
    let read = |file: PathBuf| Some((file.clone(), fs::read_to_string(file).ok()?));
    let texts: Vec<(PathBuf, String)> = files.into_iter().filter_map(read).collect();

    // Where each method of the engine is.
    let mut methods: BTreeMap<&str, String> = BTreeMap::new();
    for (file, text) in &texts {
        let mut in_engine = false;
        for (_, line) in code(text) {
            if line.starts_with("impl") {
                in_engine = line.starts_with("impl Engine");
            } else if in_engine && line.starts_with("    ") && !line.starts_with("     ") {
                let name = words_after(line, "fn ").next();
                name.map(|name| methods.insert(name, part(file)));
            }
        }
    }

    let place = |part: &str| ORDER.iter().position(|known| *known == part);
    let mut wrong = 0;
    for (file, text) in &texts {
        let from = part(file);
        if SHARED.contains(&&*from) {
            continue;
        }
        let Some(own) = place(&from) else {
            let file = file.display();
            eprintln!("{file}: `{from}` has no place in ORDER of scripts/engine-order.rs");
            wrong += 1;
            continue;
        };
        let mut complain = |line: usize, to: &str, what: &str| {
            if place(to).is_some_and(|other| other > own) {
                eprintln!(
                    "{}:{line}: `{from}` must not know `{to}`, which is built on it: {what} \
                     through events.rs",
                    file.display()
                );
                wrong += 1;
            }
        };
        let (mut in_engine, mut goes_on) = (false, false);
        for (number, line) in code(text) {
            if line.starts_with("impl") {
                in_engine = line.starts_with("impl Engine");
            }
            // A chain of calls may begin on the line before.
            let first = line.trim_start().strip_prefix('.').filter(|_| goes_on).map(word);
            goes_on = line.trim_end().ends_with("self");
            let calls = words_after(line, "self.").chain(first).filter(|_| in_engine);
            for name in calls.chain(words_after(line, "engine.")) {
                let is_call = line.contains(&format!(".{name}("));
                if let Some(to) = methods.get(name).filter(|_| is_call) {
                    complain(number, to, &format!("call `{name}`"));
                }
            }
            words_after(line, "crate::engine::").for_each(|to| complain(number, to, "use it"));
        }
    }
    if wrong > 0 { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}
