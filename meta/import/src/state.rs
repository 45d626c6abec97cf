//! Saves the progress of an import in a file, so that another one can continue it.

use crate::census::Census;
use crate::product::Product;
use crate::{ImportError, Result};
use codis_service::private_file;
use codis_service::release::{self, NewerFormat};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io::{BufWriter, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

/// The format of the file, and of the file with the skipped keys.
const FORMAT: u32 = 1;

/// The fields that the file has in every format. A file without them has format 1.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Head {
    format: u32,
    /// The name of the release that wrote the file.
    written_by: String,
}

/// The whole file: one JSON object.
#[derive(Serialize)]
struct Written<'a> {
    #[serde(flatten)]
    head: Head,
    #[serde(flatten)]
    state: &'a State,
}

/// How much of a source's stream has been written to the target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    /// The replication id.
    pub(crate) id: String,
    /// The offset after the last command that was written.
    pub(crate) offset: u64,
    /// The database that was selected in the stream at that point. The source does not send this
    /// again.
    pub(crate) database: u64,
    /// The slots of a node of a Redis Cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) slots: Option<String>,
}

/// The contents of the file. If a source has no position, its snapshot was not copied completely.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) positions: BTreeMap<String, Position>,
    /// The sources that are copied without a link, each with its first identity.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) scanned: BTreeMap<String, String>,
    /// Keys may have been copied from a snapshot. Earlier releases did not write it.
    #[serde(default = "yes")]
    pub(crate) has_begun: bool,
    /// The target may have keys that clients have deleted on a source since, because its snapshot
    /// was copied more than once.
    #[serde(default)]
    pub(crate) has_leftovers: bool,
    /// Whether all data was copied, so that a new import may replace the file.
    #[serde(default)]
    pub(crate) is_complete: bool,
    /// How many problems there were in which data was not copied, and their messages.
    #[serde(default)]
    pub(crate) troubles: u64,
    #[serde(default)]
    pub(crate) not_copied: Vec<String>,
    /// The target before the first key was written. Earlier releases did not write it.
    #[serde(default)]
    pub(crate) census: Option<Census>,
    /// The product that has got the keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) product: Option<Product>,
}

/// A source at the start of an import.
#[derive(Debug, Clone, Default)]
pub(crate) struct Named {
    pub(crate) name: String,
    /// The replication ids that it continues.
    pub(crate) histories: Vec<String>,
}

fn yes() -> bool {
    true
}

impl State {
    /// The state at the start of an import of these sources, which continues an earlier one if
    /// `resumes` is true, and leaves existing keys alone if `skips` is.
    ///
    /// # Errors
    /// The file is needed and cannot be read, has a later format, or this import would overwrite
    /// what another one needs to continue.
    pub(crate) fn at_start(
        path: &Path,
        sources: &[Named],
        (resumes, skips): (bool, bool),
    ) -> Result<Self> {
        let failed = |why: String| ImportError::state(path, why);
        let text = match std::fs::read(path) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound && !resumes => {
                return Ok(Self::default());
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let why = "it does not exist. Leave out --resume to begin a new import";
                return Err(failed(why.to_owned()));
            }
            Err(error) => return Err(failed(error.to_string())),
        };
        let Head { format, written_by } = serde_json::from_slice(&text).unwrap_or_default();
        if format > FORMAT {
            let newer = NewerFormat { found: format, supported: FORMAT, written_by };
            return Err(failed(newer.to_string()));
        }
        let mut state: Self = serde_json::from_slice(&text)
            .map_err(|error| failed(format!("it was not written by an import: {error}")))?;
        state.rename(sources);
        let known: Vec<&str> =
            state.positions.keys().chain(state.scanned.keys()).map(String::as_str).collect();
        let is_ours = known.is_empty()
            || known.iter().any(|known| sources.iter().any(|source| source.name == *known));
        match resumes {
            true if !is_ours => Err(failed(format!(
                "it is that of an import from {}. Name the right file with --state",
                known.join(", ")
            ))),
            true => Ok(Self { is_complete: false, ..state }),
            false if !known.is_empty() && !state.is_complete => Err(failed(format!(
                "an import from {} can be continued with it. Do that with --resume; or remove the \
                 file, or name another one with --state",
                known.join(", ")
            ))),
            false if skips && state.has_begun && !state.is_complete => {
                let why = "an import that was interrupted may have copied keys already, which \
                           would be skipped as if they were the target's own: remove them from the \
                           target, and then this file; or use --on-conflict replace";
                Err(failed(why.to_owned()))
            }
            false => Ok(Self::default()),
        }
    }

    /// Records the product that gets the keys.
    ///
    /// # Errors
    /// The import that is continued has written to another one.
    pub(crate) fn bind(&mut self, path: &Path, product: Option<Product>) -> Result<()> {
        if let Some(earlier) = self.product.as_ref().filter(|it| Some(*it) != product.as_ref()) {
            let why = format!("it is that of an import to {earlier}, and this target is another");
            return Err(ImportError::state(path, why));
        }
        self.product = product;
        Ok(())
    }

    /// Whether an import can continue without leaving deleted keys behind.
    pub(crate) fn is_live(&self, sources: &[String], scans: bool) -> bool {
        sources.iter().all(|it| {
            if scans { self.scanned.contains_key(it) } else { self.positions.contains_key(it) }
        })
    }

    /// Records that keys are about to be written.
    pub(crate) fn begin(&mut self, is_live: bool) {
        self.has_leftovers |= self.has_begun && !is_live;
        self.has_begun = true;
    }

    /// Gives each source the position that was saved under another name: that of the master which
    /// it has replaced, or its own without the database, as earlier releases wrote it.
    fn rename(&mut self, sources: &[Named]) {
        let database = |name: &str| name.split_once('/').map(|(_, number)| number.to_owned());
        for Named { name, histories } in sources {
            let address = name.split('/').next().unwrap_or_default();
            let is_only = sources.iter().filter(|it| it.name.starts_with(address)).count() == 1;
            let is_heir = |(old, at): &(&String, &Position)| {
                let is_replaced = histories.contains(&at.id) && database(old) == database(name);
                sources.iter().all(|it| it.name != **old)
                    && (is_replaced || is_only && *old == address)
            };
            let old = self.positions.iter().find(is_heir).map(|(old, _)| old.clone());
            if let Some(position) = old.and_then(|old| self.positions.remove(&old)) {
                self.positions.insert(name.clone(), position);
            }
        }
    }

    /// Writes a new file, and replaces the old one when it is complete.
    pub(crate) fn write(&self, path: &Path) -> Result<()> {
        let folder =
            path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let written = || -> std::io::Result<()> {
            let mut file = tempfile::NamedTempFile::new_in(folder)?;
            let head = Head { format: FORMAT, written_by: release::NAME.to_owned() };
            serde_json::to_writer(&mut file, &Written { head, state: self })?;
            file.flush()?;
            file.persist(path)?;
            Ok(())
        };
        written().map_err(|error| ImportError::state(path, error))
    }
}

/// The keys of the target that an import leaves alone. They are saved beside the progress, one per
/// line, and only once, as there may be millions.
#[derive(Debug, Default)]
pub(crate) struct Skipped {
    keys: HashSet<(u64, Vec<u8>)>,
    unsaved: Vec<(u64, Vec<u8>)>,
}

/// The file with the skipped keys.
fn beside(state: &Path) -> PathBuf {
    let mut path = state.as_os_str().to_owned();
    path.push(".skipped");
    path.into()
}

impl Skipped {
    /// Begins a new import, which `may_skip` keys.
    ///
    /// # Errors
    /// The file cannot be made, or that of an earlier import cannot be removed.
    pub(crate) fn begin(state: &Path, may_skip: bool) -> Result<Self> {
        let path = beside(state);
        let begun = match may_skip {
            true => private_file::create(&path).map(drop),
            false => std::fs::remove_file(&path),
        };
        match begun {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(ImportError::state(&path, error))
            }
            _ => Ok(Self::default()),
        }
    }

    /// The keys that an earlier import has skipped. `None` if that skipped none.
    ///
    /// # Errors
    /// The file cannot be read.
    pub(crate) fn load(state: &Path) -> Result<Option<Self>> {
        let path = beside(state);
        let text = match std::fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(ImportError::state(&path, error)),
        };
        // The import may have been killed while it wrote the last line.
        let whole = text.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        let lines = text[..whole].split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        let keys = lines.map(serde_json::from_slice).collect::<Result<_, _>>();
        let keys = keys.map_err(|error| ImportError::state(&path, error))?;
        let file = File::options().write(true).open(&path);
        file.and_then(|file| file.set_len(whole as u64))
            .map_err(|error| ImportError::state(&path, error))?;
        Ok(Some(Self { keys, unsaved: Vec::new() }))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Returns whether the key is new.
    pub(crate) fn add(&mut self, database: u64, key: &[u8]) -> bool {
        let is_new = self.keys.insert((database, key.to_vec()));
        self.unsaved.extend(is_new.then(|| (database, key.to_vec())));
        is_new
    }

    pub(crate) fn has(&self, database: u64, key: &[u8]) -> bool {
        !self.keys.is_empty() && self.keys.contains(&(database, key.to_vec()))
    }

    /// Appends the new keys to the file.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(crate) fn save(&mut self, state: &Path) -> Result<()> {
        if self.unsaved.is_empty() {
            return Ok(());
        }
        let path = beside(state);
        let write = || -> std::io::Result<()> {
            let file = private_file::options().create(true).append(true).open(&path)?;
            let mut file = BufWriter::new(file);
            for key in &self.unsaved {
                serde_json::to_writer(&mut file, key)?;
                file.write_all(b"\n")?;
            }
            file.flush()
        };
        write().map_err(|error| ImportError::state(&path, error))?;
        self.unsaved.clear();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str) -> Named {
        Named { name: name.to_owned(), histories: Vec::new() }
    }

    #[test]
    fn a_state_file_is_resumed_by_its_import_and_not_overwritten_by_others() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("state");
        let start =
            |source: &str, resumes| State::at_start(&path, &[named(source)], (resumes, false));
        let refused = |source, resumes| start(source, resumes).expect_err("refused").to_string();
        assert_eq!(start("a:1", false).expect("a new import"), State::default());
        assert!(refused("a:1", true).contains("Leave out --resume"));
        // Before the whole snapshot is copied, there is nothing to continue.
        State::default().write(&path).expect("there is room");
        assert_eq!(start("a:1", false).expect("a new import"), State::default());
        let begun = State { has_begun: true, ..State::default() };
        begun.write(&path).expect("there is room");
        let skipping = State::at_start(&path, &[named("a:1")], (false, true));
        assert!(skipping.expect_err("refused").to_string().contains("may have copied"));
        let position = Position { id: "abc".into(), offset: 7, database: 3, slots: None };
        let mut state = State { positions: [("a:1".into(), position)].into(), ..State::default() };
        state.write(&path).expect("there is room");
        assert_eq!(start("a:1", true).expect("the same import"), state);
        let heir = [Named { histories: vec!["abc".into()], ..named("b:1") }];
        let resumed = State::at_start(&path, &heir, (true, false)).expect("it has replaced a:1");
        assert_eq!(resumed.positions["b:1"], state.positions["a:1"]);
        assert!(refused("b:1", true).contains("an import from a:1"));
        assert!(refused("a:1", false).contains("--resume"));
        assert!(refused("b:1", false).contains("--state"));
        state.is_complete = true;
        state.write(&path).expect("there is room");
        assert_eq!(start("a:1", false).expect("a new import"), State::default());
        assert!(!start("a:1", true).expect("its clients went on").is_complete);
        std::fs::write(&path, r#"{"positions":{}}"#).expect("there is room");
        assert!(start("a:1", true).expect("it is from an earlier release").has_begun);
        std::fs::write(&path, "notes").expect("there is room");
        assert!(refused("a:1", false).contains("not written by an import"));
    }

    #[test]
    fn a_state_file_of_a_later_format_is_refused_with_the_release_that_wrote_it() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("state");
        State::default().write(&path).expect("there is room");
        let text = std::fs::read_to_string(&path).expect("it is there");
        let later = text.replace(r#""format":1"#, r#""format":2"#).replace("{}", "[7]");
        std::fs::write(&path, later).expect("there is room");
        for resumes in [false, true] {
            let refused = State::at_start(&path, &[], (resumes, false)).expect_err("it is newer");
            let needs = format!("use release {}", release::NAME);
            assert!(refused.to_string().contains(&needs), "{refused}");
        }
    }

    #[test]
    fn skipped_keys_are_known_to_the_import_that_continues() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("state");
        let load = || Skipped::load(&path).expect("readable");
        assert!(load().is_none());
        let mut skipped = Skipped::begin(&path, true).expect("there is room");
        skipped.add(0, b"a");
        skipped.save(&path).expect("there is room");
        skipped.add(3, b"\xff\n");
        skipped.save(&path).expect("there is room");
        let cut = File::options().append(true).open(beside(&path)).expect("it is there");
        (&cut).write_all(b"[3,[9").expect("there is room");
        for _ in 0..2 {
            let known = load().expect("it is there");
            assert!(known.has(0, b"a") && known.has(3, b"\xff\n") && !known.has(3, b"a"));
        }
        assert!(Skipped::begin(&path, true).expect("there is room").is_empty());
        assert!(load().expect("it is there").is_empty(), "a new import begins with none");
        Skipped::begin(&path, false).expect("it can be removed");
        assert!(load().is_none());
    }
}
