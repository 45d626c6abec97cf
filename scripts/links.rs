//! Checks that every link to a file of the repository leads to that file, and to a heading if it
//! names one. That covers links and pictures in Markdown, and paths of pages in any other text,
//! such as comments, messages, alerts and systemd units.
//!
//! `scripts/lint.sh` compiles this program and runs it in the top folder, with the names of the
//! files.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// How a text names the folder of the pages: in the repository, and where the package installs it.
const FOLDERS: [&str; 2] = ["docs/", "/usr/share/doc/codis/"];

/// The lines outside fenced code, with their numbers.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut in_fence = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        in_fence ^= line.trim_start().starts_with("```");
        !in_fence
    })
}

/// The relative targets of the links and pictures in a line of Markdown.
fn links(line: &str) -> impl Iterator<Item = &str> {
    [("](", ')'), ("src=\"", '"'), ("srcset=\"", '"')]
        .into_iter()
        .flat_map(move |(start, end)| {
            line.split(start).skip(1).filter_map(move |rest| Some(rest.split_once(end)?.0))
        })
        .filter(|target| !target.contains(':'))
}

/// The pages that a line names by their path, relative to the folder of the pages.
fn named_pages(line: &str) -> impl Iterator<Item = &str> {
    line.split(|char: char| !char.is_ascii_alphanumeric() && !"/._-#".contains(char))
        .map(|word| word.trim_start_matches(['.', '/']).trim_end_matches('.'))
        .filter_map(|word| {
            FOLDERS.iter().find_map(|folder| word.strip_prefix(folder.trim_start_matches('/')))
        })
        .filter(|path| path.ends_with(".md") || path.contains(".md#"))
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    words.chars().filter(|char| char.is_alphanumeric() || matches!(char, '-' | '_')).collect()
}

/// Checks one target. `locate` turns its file name into a path.
fn check(target: &str, locate: impl Fn(&str) -> PathBuf) -> Result<(), &'static str> {
    let (file, wanted) = target.split_once('#').unwrap_or((target, ""));
    let path = locate(file);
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

/// The broken links of a file: line number, target and reason.
fn broken<'a>(file: &Path, text: &'a str) -> Vec<(usize, &'a str, &'static str)> {
    let next_to =
        |name: &str| if name.is_empty() { file.to_owned() } else { file.with_file_name(name) };
    let in_docs = |name: &str| Path::new(FOLDERS[0]).join(name);
    let mut found = Vec::new();
    if file.extension().is_some_and(|extension| extension == "md") {
        for (number, line) in prose(text) {
            found
                .extend(links(line).filter_map(|to| Some((number, to, check(to, next_to).err()?))));
        }
    }
    for (number, line) in (1..).zip(text.lines()) {
        found.extend(
            named_pages(line).filter_map(|to| Some((number, to, check(to, in_docs).err()?))),
        );
    }
    found
}

fn main() -> ExitCode {
    let mut is_fine = true;
    for name in std::env::args().skip(1) {
        // Binary files have no links.
        let Ok(text) = fs::read_to_string(&name) else { continue };
        for (number, target, reason) in broken(Path::new(&name), &text) {
            eprintln!("{name}:{number}: the link to {target} is broken: {reason}");
            is_fine = false;
        }
    }
    if is_fine { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
