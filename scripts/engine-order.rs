//! Checks that the folders of the proxy's engine depend on each other in one direction only.
//!
//! A folder, or a file beside the folders, may use those in earlier [`LAYERS`]. It reaches all
//! others through `events.rs`, also those of its own layer. To use a folder is to import from it,
//! to call one of its methods of `Engine`, or to touch one of its fields. A field of `Engine`, or
//! of a session's `Own`, belongs to the folder that its type is imported from.
//!
//! All methods and fields of the engine belong to one type, so neither the compiler nor the imports
//! would show a circle. `scripts/lint.sh` runs the tests of this program, and then the program, in
//! the top folder.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

const ENGINE: &str = "proxy/src/engine";

/// From the bottom to the top.
const LAYERS: [&[&str]; 10] = [
    &["clock", "effect", "settings"],
    &["connections"],
    &["servers"],
    &["routing"],
    // The features.
    &["tracking", "transaction", "blocking", "pubsub", "cache", "fanout"],
    &["commands"],
    &["inspect"],
    &["flow"],
    &["mod"],
    &["repair"],
];

/// `mod.rs` declares the state of every folder and calls `flow`. It reaches the folders between
/// these two only through `events.rs`, so that it does not become a second list of events.
const HIDDEN_FROM_MOD: (&str, &str) = ("routing", "flow");

/// They may use everything, and everything may use them. The last two are not in the program.
const EXEMPT: [&str; 3] = ["events", "fault_injection", "tests"];

/// An identifier, or one other character.
#[derive(Clone, Copy)]
struct Token<'a> {
    text: &'a str,
    line: usize,
}

/// The code of a file.
struct Source<'a> {
    /// Relative to [`ENGINE`].
    path: &'a str,
    tokens: Vec<Token<'a>>,
}

/// The folder that each name belongs to.
type Owners<'a> = BTreeMap<&'a str, &'a str>;

/// The lines of a file that are part of the program: without comments and tests, and without what
/// only a build for fault tests has.
fn code(text: &str) -> Vec<(usize, &str)> {
    let program = text.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or_default();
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

impl<'a> Source<'a> {
    fn new(path: &'a str, text: &'a str) -> Self {
        let mut tokens = Vec::new();
        for (line, mut rest) in code(text) {
            while let Some(first) = rest.trim_start().chars().next() {
                rest = rest.trim_start();
                let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_');
                let (text, after) = rest.split_at(end.unwrap_or(rest.len()).max(first.len_utf8()));
                tokens.push(Token { text, line });
                rest = after;
            }
        }
        Self { path, tokens }
    }

    /// The folder that it is in, or its own name if it is beside the folders.
    fn folder(&self) -> &'a str {
        self.path.split(['/', '.']).next().unwrap_or_default()
    }

    fn text(&self, at: usize) -> &'a str {
        self.tokens.get(at).map_or("", |token| token.text)
    }

    /// Whether these tokens, which are separated by spaces, begin at `at`.
    fn has(&self, at: usize, pattern: &str) -> bool {
        (at..).zip(pattern.split(' ')).all(|(at, text)| self.text(at) == text)
    }

    /// The position after each occurrence of a pattern.
    fn after(&self, pattern: &str) -> Vec<usize> {
        let found = (0..self.tokens.len()).filter(|at| self.has(*at, pattern));
        found.map(|at| at + pattern.split(' ').count()).collect()
    }

    /// The positions from `start` to the end of the braces around it, each with its depth in them.
    fn block(&self, start: usize) -> Vec<(usize, i32)> {
        let depths = (start..self.tokens.len()).scan(0, |depth, at| {
            *depth += i32::from(self.has(at, "{")) - i32::from(self.has(at, "}"));
            (*depth >= 0).then_some((at, *depth))
        });
        depths.collect()
    }

    /// All positions in its blocks `impl Engine`, each with its depth.
    fn in_engine(&self) -> Vec<(usize, i32)> {
        self.after("impl Engine {").into_iter().flat_map(|start| self.block(start)).collect()
    }

    /// The positions at which a path goes on with a name from the top of the engine.
    fn paths(&self) -> Vec<usize> {
        let depth = self.path.matches('/').count() + usize::from(!self.path.ends_with("mod.rs"));
        let mut starts = self.after("crate : : engine : :");
        starts.extend(match depth {
            0 => self.after("use"),
            _ => self.after(&vec!["super : :"; depth].join(" ")),
        });
        let names = |start: usize| match self.has(start, "{") {
            true => self.list(start + 1),
            false => vec![start],
        };
        starts.into_iter().flat_map(names).collect()
    }

    /// The first position of each item in the braces that begin before `start`.
    fn list(&self, start: usize) -> Vec<usize> {
        let is_first = |at: usize| at == start || self.has(at - 1, ",");
        let items =
            self.block(start).into_iter().filter(|(at, depth)| *depth == 0 && is_first(*at));
        items.map(|(at, _)| at).collect()
    }

    /// The fields of a struct whose types are imported from a folder.
    fn fields(&self, name: &str) -> Owners<'a> {
        let mut types = Owners::new();
        for start in self.paths().into_iter().filter(|at| layer(self.text(*at)).is_some()) {
            let path = self.tokens[start..].iter().take_while(|token| token.text != ";");
            let names = path.filter(|token| token.text.starts_with(char::is_uppercase));
            types.extend(names.map(|token| (token.text, self.text(start))));
        }
        let (mut fields, mut field) = (Owners::new(), "");
        let starts = self.after(&format!("struct {name} {{"));
        for (at, _) in starts.into_iter().flat_map(|start| self.block(start)) {
            if self.has(at + 1, ":") && !self.has(at + 2, ":") && !self.has(at, ":") {
                field = self.text(at);
            } else if let Some(folder) = types.get(self.text(at)) {
                fields.insert(field, folder);
            }
        }
        fields
    }

    /// The positions of the names that it takes from the engine: methods and fields.
    fn members(&self) -> Vec<usize> {
        let mut members = [self.after("engine ."), self.after("Engine : :")].concat();
        for (at, _) in self.in_engine() {
            if self.has(at, "self .") {
                members.push(at + 2);
            } else if self.has(at, "Self : :") {
                members.push(at + 3);
            } else if self.has(at, "let Self {") {
                members.extend(self.list(at + 3));
            }
        }
        members
    }

    /// The positions of the names that it takes from a session's `Own`.
    fn members_of_own(&self) -> Vec<usize> {
        let ways = ["own .", "own ? .", "own_mut ( ) ."].map(String::from).into_iter();
        let borrows = ["as_ref", "as_mut", "as_deref", "as_deref_mut"];
        let ways = ways.chain(borrows.map(|borrow| format!("own . {borrow} ( ) ? .")));
        ways.flat_map(|way| self.after(&way)).collect()
    }
}

fn layer(folder: &str) -> Option<usize> {
    LAYERS.iter().position(|layer| layer.contains(&folder))
}

/// What is wrong with the files of an engine, given as paths and texts.
fn check(files: &[(String, String)]) -> Vec<String> {
    let sources = files.iter().map(|(path, text)| Source::new(path, text));
    let sources: Vec<Source<'_>> = sources.collect();
    let (mut methods, mut fields, mut own) = (Owners::new(), Owners::new(), Owners::new());
    for source in &sources {
        let declared = source.in_engine().into_iter();
        let declared = declared.filter(|(at, depth)| *depth == 0 && source.has(*at, "fn"));
        methods.extend(declared.map(|(at, _)| (source.text(at + 1), source.folder())));
        fields.extend(source.fields("Engine"));
        own.extend(source.fields("Own"));
    }

    let mut wrong = Vec::new();
    for source in sources.iter().filter(|source| !EXEMPT.contains(&source.folder())) {
        let (path, from) = (source.path, source.folder());
        if layer(from).is_none() {
            wrong.push(format!("{path}: `{from}` is not in LAYERS of scripts/engine-order.rs"));
            continue;
        }
        let imports = source.paths().into_iter().filter(|_| from != "mod");
        let mut uses: Vec<_> = imports.map(|at| (at, Some(source.text(at)), "import")).collect();
        for at in source.members() {
            let is_call = source.has(at + 1, "(") || source.has(at - 1, ":");
            let (owners, verb) = if is_call { (&methods, "call") } else { (&fields, "touch") };
            uses.push((at, owners.get(source.text(at)).copied(), verb));
        }
        for at in source.members_of_own() {
            uses.push((at, own.get(source.text(at)).copied(), "touch"));
        }
        uses.sort_unstable();
        for (at, to, verb) in uses {
            let Some(to) = to.filter(|to| !may_use(from, to)) else { continue };
            let Token { text, line } = source.tokens[at];
            wrong.push(format!(
                "{path}:{line}: `{from}` must not {verb} `{text}` of `{to}`; go through \
                 events.rs, or move what both need into the core"
            ));
        }
    }
    wrong
}

fn may_use(from: &str, to: &str) -> bool {
    let (lowest, highest) = HIDDEN_FROM_MOD;
    let is_hidden = from == "mod" && layer(lowest) < layer(to) && layer(to) < layer(highest);
    from == to || (layer(to) < layer(from) && !is_hidden)
}

/// Reads the Rust files in a folder of the engine, and below it.
fn read(folder: &Path, files: &mut Vec<(String, String)>) -> std::io::Result<()> {
    for entry in fs::read_dir(Path::new(ENGINE).join(folder))? {
        let entry = entry?;
        let path: PathBuf = folder.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            read(&path, files)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push((path.display().to_string(), fs::read_to_string(entry.path())?));
        }
    }
    Ok(())
}

fn main() -> ExitCode {
    let mut files = Vec::new();
    if let Err(error) = read(Path::new(""), &mut files) {
        eprintln!("error: cannot read {ENGINE}: {error}; run this in the top folder");
        return ExitCode::FAILURE;
    }
    files.sort();
    let wrong = check(&files);
    wrong.iter().for_each(|line| eprintln!("{ENGINE}/{line}"));
    if wrong.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

#[cfg(test)]
mod tests {
    use super::check;

    /// A small engine that keeps the rules.
    const FILES: [(&str, &str); 6] = [
        (
            "mod.rs",
            "#[cfg(test)]\nmod tests;\nuse cache::Cache;\nuse servers::table::{Routes, Other};
             pub struct Engine { cache: Option<Cache>, routes: Routes, now_us: u64 }
             impl Engine { pub fn on_tick(&mut self) { self.on_due(); self.resume(); } }",
        ),
        (
            "events.rs",
            "use super::blocking::Blocked; struct Own { blocked: Option<Blocked> }
             impl Engine { fn on_due(&mut self) { self.fetch(); self.block(); } }",
        ),
        ("servers/table.rs", "impl Engine { fn connect(&mut self) { self.on_due(); } }"),
        ("cache/mod.rs", "impl Engine { fn fetch(&mut self) { self.cache.f(self.routes); } }"),
        ("blocking/mod.rs", "impl Engine { fn block(&mut self) { self.connect(); own.blocked } }"),
        ("flow/input.rs", "impl Engine { fn resume(&mut self) { self.fetch(); self.block(); } }"),
    ];

    /// What is wrong after adding code to a file, which may be new.
    fn wrong_with(path: &str, code: &str) -> Vec<String> {
        let files = FILES.into_iter().chain([(path, code)]);
        check(&files.map(|(path, text)| (path.into(), text.into())).collect::<Vec<_>>())
    }

    fn assert_refused(path: &str, code: &str, complaint: &str) {
        let wrong = wrong_with(path, code);
        assert!(wrong.len() == 1 && wrong[0].contains(complaint), "{path}: {code}: {wrong:?}");
    }

    fn method(body: &str) -> String {
        format!("impl Engine {{ fn added(&mut self) {{ {body} }} }}")
    }

    #[test]
    fn uses_of_lower_layers_and_of_events_are_accepted() {
        let code =
            method("self.connect(); self.on_due(); self.routes; self.now_us; // self.block()");
        assert_eq!(wrong_with("cache/new.rs", &code), [""; 0]);
    }

    #[test]
    fn the_core_may_not_call_a_feature() {
        for call in ["self.fetch()", "self\n.fetch()", "Self::fetch", "|engine| engine.fetch()"] {
            assert_refused("servers/new.rs", &method(call), "call `fetch` of `cache`");
        }
    }

    #[test]
    fn features_may_not_call_each_other_in_either_direction() {
        assert_refused("cache/new.rs", &method("self.block()"), "call `block` of `blocking`");
        assert_refused("blocking/new.rs", &method("self.fetch()"), "call `fetch` of `cache`");
    }

    #[test]
    fn features_may_not_import_from_each_other() {
        for (path, import) in [
            ("blocking/new.rs", "use crate::engine::cache::Cache;"),
            ("blocking/new.rs", "use crate::engine::{Engine, cache};"),
            ("blocking/new.rs", "use super::super::cache::Cache;"),
            ("blocking/mod.rs", "use super::cache::Cache;"),
        ] {
            assert_refused(path, import, "import `cache`");
        }
    }

    #[test]
    fn a_field_belongs_to_the_folder_of_its_type() {
        for touch in ["self.cache.clear()", "let Self { routes, cache, .. } = self;"] {
            assert_refused("servers/new.rs", &method(touch), "touch `cache` of `cache`");
        }
        for touch in ["|own| own.blocked", "session.own.as_ref()?.blocked"] {
            assert_refused("cache/new.rs", &method(touch), "touch `blocked` of `blocking`");
        }
    }

    #[test]
    fn the_top_file_reaches_features_only_through_events_and_nothing_below_calls_it() {
        assert_refused("mod.rs", &method("self.fetch()"), "call `fetch` of `cache`");
        assert_refused("flow/new.rs", &method("self.on_tick()"), "call `on_tick` of `mod`");
    }

    #[test]
    fn a_new_folder_needs_a_layer() {
        assert_refused("new/mod.rs", "", "not in LAYERS");
    }
}
