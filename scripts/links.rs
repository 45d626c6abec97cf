//! Checks that each relative link in Markdown leads to a file, and to a heading if it names one.
//!
//! `scripts/lint.sh` compiles this program and runs it in the top folder, with the names of the
//! pages.

use std::fs;
use std::path::Path;
use std::process::ExitCode;

/// The lines outside fenced code, with their numbers.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut in_fence = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        in_fence ^= line.trim_start().starts_with("```");
        !in_fence
    })
}

/// The targets of the links in a line.
fn targets(line: &str) -> impl Iterator<Item = &str> {
    line.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0))
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    words.chars().filter(|char| char.is_alphanumeric() || matches!(char, '-' | '_')).collect()
}

/// Checks one link of `page`.
fn check(page: &Path, target: &str) -> Result<(), &'static str> {
    let (file, wanted) = target.split_once('#').unwrap_or((target, ""));
    let path = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    if !path.exists() {
        return Err("there is no such file");
    }
    if wanted.is_empty() {
        return Ok(());
    }
    let text = fs::read_to_string(path).map_err(|_| "it cannot be read")?;
    let found = prose(&text).any(|(_, line)| line.starts_with('#') && anchor(line) == wanted);
    if found { Ok(()) } else { Err("there is no such heading") }
}

fn main() -> ExitCode {
    let mut is_fine = true;
    for name in std::env::args().skip(1) {
        let Ok(text) = fs::read_to_string(&name) else { continue };
        for (number, line) in prose(&text) {
            for target in targets(line).filter(|target| !target.contains(':')) {
                if let Err(reason) = check(Path::new(&name), target) {
                    eprintln!("{name}:{number}: the link to {target} is broken: {reason}");
                    is_fine = false;
                }
            }
        }
    }
    if is_fine { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
