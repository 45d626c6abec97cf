//! Reads the snapshots and commands of files as a server would load them.
//!
//! The first reading finds the [`Outline`]. Later ones leave out what a server would not have in
//! the end: an unfinished transaction, and the data of databases that are flushed afterwards. So
//! FLUSHALL, FLUSHDB and SWAPDB never run on the target, which may have other keys.

use super::input::Part;
use crate::progress::{Phase, Progress};
use crate::wire::{is, number};
use crate::{ImportError, Result};
use codis_replication::rdb::{Event, Key, RdbReader};
use codis_replication::stream::ARGUMENT_BYTES_MAX;
use codis_replication::{Command, CommandStream};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::sync::mpsc;

/// The length of the random mark that `redis-cli --rdb -` leaves after a snapshot.
const MARK_BYTES: usize = 40;

/// Why a file cannot be read.
#[derive(Debug, thiserror::Error)]
enum Malformed {
    #[error("it is neither an RDB file nor an append-only file: it starts with '{0}'")]
    UnknownStart(String),
    #[error("its snapshot is followed by data that are not commands")]
    UnknownRest,
    #[error("the file is incomplete")]
    Incomplete,
    #[error(
        "it is damaged after byte {0} of its commands: the length of an argument reaches past the \
         end of the file, although other commands follow it. Correct that length by hand, because \
         redis-check-aof would cut them off"
    )]
    Length(u64),
    #[error("it has only zeros")]
    Zeros,
    #[error("it ends {0}, although it is not the last part")]
    Cut(&'static str),
}

/// The data of a database from one flush to the next: the number that the database had then, and
/// the position of that flush.
pub(super) type Content = (u64, u64);

/// Which data each database has.
#[derive(Debug, Clone, Default)]
struct Databases {
    /// The position of the last FLUSHALL.
    flushed: u64,
    /// Those that were flushed or swapped since.
    changed: HashMap<u64, Content>,
    /// The position of the last FUNCTION FLUSH.
    functions_flushed: u64,
    /// The data from which MOVE or COPY has taken keys to another database.
    donors: HashSet<Content>,
}

impl Databases {
    fn content(&self, database: u64) -> Content {
        self.changed.get(&database).copied().unwrap_or((database, self.flushed))
    }

    fn holder(&self, content: Content) -> Option<u64> {
        let holds = |database: &u64| self.content(*database) == content;
        [content.0].into_iter().chain(self.changed.keys().copied()).find(holds)
    }
}

/// What the first reading has found.
#[derive(Debug, Clone, Default)]
pub(super) struct Outline {
    /// How many commands a server would run.
    commands: u64,
    databases: Databases,
    /// Whether any of them may write a key.
    pub(super) has_commands: bool,
    /// What is left out at the end of the file.
    pub(super) cut: Option<&'static str>,
}

/// The position in the files, and what has happened to the databases until there.
#[derive(Debug, Clone, Default)]
pub(super) struct Cursor {
    /// The number of commands so far.
    pub(super) position: u64,
    pub(super) selected: u64,
    databases: Databases,
    /// `None` in the first reading.
    outline: Option<Outline>,
}

impl Cursor {
    /// The number that the present data of a database has in the end; `None` if it is flushed.
    pub(super) fn in_the_end(&self, database: u64) -> Option<u64> {
        match &self.outline {
            Some(outline) => outline.databases.holder(self.databases.content(database)),
            None => Some(database),
        }
    }

    /// The present data of a database, if it is flushed, but is needed until then.
    pub(super) fn scratch(&self, database: u64) -> Option<Content> {
        let content = self.databases.content(database);
        let is_needed = self.outline.as_ref()?.databases.donors.contains(&content);
        (is_needed && self.in_the_end(database).is_none()).then_some(content)
    }

    /// [`Self::in_the_end`] for the selected database.
    pub(super) fn database(&self) -> Option<u64> {
        self.in_the_end(self.selected)
    }

    /// Whether a function library that is loaded now is still there in the end.
    pub(super) fn keeps_functions(&self) -> bool {
        self.outline.as_ref().is_none_or(|it| it.databases.functions_flushed <= self.position)
    }

    /// Runs a command that concerns whole databases. Returns whether it is one.
    fn run(&mut self, command: &Command<'_>) -> bool {
        let (databases, at) = (&mut self.databases, self.position);
        let mut numbers = command.args().skip(1).map(number);
        if command.is("SELECT")
            && let Some(Some(database)) = numbers.next()
        {
            self.selected = database;
        } else if command.is("FLUSHDB") {
            databases.changed.insert(self.selected, (self.selected, at));
        } else if command.is("FLUSHALL") {
            (databases.flushed, databases.changed) = (at, HashMap::new());
        } else if command.is("SWAPDB")
            && let (Some(Some(one)), Some(Some(other))) = (numbers.next(), numbers.next())
        {
            let swapped = [(one, databases.content(other)), (other, databases.content(one))];
            databases.changed.extend(swapped);
        } else if command.is("FUNCTION") && command.args().nth(1).is_some_and(|it| is(it, "FLUSH"))
        {
            databases.functions_flushed = at;
        } else {
            if command.is("MOVE")
                || command.is("COPY") && command.args().skip(3).any(|it| is(it, "DB"))
            {
                databases.donors.insert(databases.content(self.selected));
            }
            return command.is("MULTI") || command.is("EXEC");
        }
        true
    }
}

/// What a file has next.
#[derive(Debug)]
pub(super) enum Record<'a> {
    /// A part of a snapshot. A key has the database that it is in in the end.
    Snapshot(Event<'a>),
    /// A key of a snapshot that is needed only for a while. Its value follows as usual.
    Scratch(Key<'a>, Content),
    Command(Command<'a>, &'a Cursor),
    /// Something that is left out.
    Nothing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Start,
    Snapshot,
    /// Directly after the snapshot.
    Behind,
    Commands,
}

/// One reading of the files.
#[derive(Debug)]
pub(super) struct Records<'a> {
    /// The present file, and the later ones.
    parts: &'a [Part],
    progress: &'a Progress,
    /// How many bytes of the files have been read.
    read: Arc<AtomicU64>,
    pieces: Option<mpsc::Receiver<Result<Vec<u8>>>>,
    state: State,
    snapshot: RdbReader,
    is_key_left_out: bool,
    commands: CommandStream,
    /// The data after the snapshot, until it is clear what it is.
    behind: Vec<u8>,
    /// The zeros at the end of the commands so far. A power cut leaves such an end.
    zeros: u64,
    place: Cursor,
    /// The outline before the open transaction.
    before_multi: Option<Outline>,
    found: Outline,
}

impl<'a> Records<'a> {
    /// Reads the files once. This also finds damage before anything is written.
    pub(super) async fn outline(parts: &'a [Part], progress: &'a Progress) -> Result<Outline> {
        let mut records = Self::new(parts, progress, None);
        records.for_each(async |_| Ok(())).await?;
        Ok(records.found)
    }

    pub(super) fn new(
        parts: &'a [Part],
        progress: &'a Progress,
        outline: Option<&Outline>,
    ) -> Self {
        let size = parts.iter().map(|part| part.size).sum();
        progress.source(0, |source| source.snapshot_size = size);
        Self {
            parts,
            progress,
            read: Arc::default(),
            pieces: None,
            state: State::Start,
            snapshot: RdbReader::new(),
            is_key_left_out: false,
            commands: CommandStream::new(0),
            behind: Vec::new(),
            zeros: 0,
            place: Cursor { outline: outline.cloned(), ..Cursor::default() },
            before_multi: None,
            found: Outline::default(),
        }
    }

    /// Reads the files to their end.
    pub(super) async fn for_each(
        &mut self,
        mut visit: impl AsyncFnMut(Record<'_>) -> Result<()>,
    ) -> Result<()> {
        loop {
            if let Some(record) = self.next()? {
                visit(record).await?;
            } else if !self.more().await? {
                return Ok(());
            }
        }
    }

    /// The next record. After `None`, call [`Self::more`].
    fn next(&mut self) -> Result<Option<Record<'_>>> {
        let Some(part) = self.parts.first() else { return Ok(None) };
        match self.state {
            State::Snapshot if !self.snapshot.is_at_end() => {
                let event =
                    self.snapshot.next().map_err(|error| ImportError::file(&part.path, error))?;
                let Some(mut event) = event else { return Ok(None) };
                let is_left_out = match &mut event {
                    Event::Key(key) => {
                        if let Some(content) = self.place.scratch(key.database) {
                            self.is_key_left_out = false;
                            return Ok(Some(Record::Scratch(*key, content)));
                        }
                        let database = self.place.in_the_end(key.database);
                        (key.database, self.is_key_left_out) =
                            (database.unwrap_or(0), database.is_none());
                        self.is_key_left_out
                    }
                    Event::Value { .. } => self.is_key_left_out,
                    Event::Function(_) => !self.place.keeps_functions(),
                    _ => false,
                };
                Ok(Some(if is_left_out { Record::Nothing } else { Record::Snapshot(event) }))
            }
            State::Commands => {
                let damaged = |error: codis_replication::StreamError| {
                    let (at, got) = (error.offset, error.got);
                    ImportError::file(
                        &part.path,
                        format!(
                            "it is damaged after byte {at} of its commands: expected {}, got '{got}'. \
                         redis-check-aof can repair it",
                            error.expected
                        ),
                    )
                };
                let Some(command) = self.commands.next().map_err(damaged)? else { return Ok(None) };
                let place = &mut self.place;
                if place.outline.as_ref().is_some_and(|outline| place.position >= outline.commands)
                {
                    return Ok(Some(Record::Nothing));
                }
                if command.is("MULTI") {
                    let (commands, databases) = (place.position, place.databases.clone());
                    self.before_multi = Some(Outline { commands, databases, ..self.found.clone() });
                } else if command.is("EXEC") {
                    self.before_multi = None;
                }
                place.position += 1;
                if place.run(&command) {
                    return Ok(Some(Record::Nothing));
                }
                self.found.has_commands = true;
                Ok(Some(Record::Command(command, place)))
            }
            _ => Ok(None),
        }
    }

    /// Reads on. Returns `false` at the end of the last file.
    async fn more(&mut self) -> Result<bool> {
        let Some(part) = self.parts.first() else { return Ok(false) };
        if self.state == State::Snapshot && self.snapshot.is_at_end() {
            self.state = State::Behind;
            let rest = self.snapshot.take_rest();
            return self
                .feed(&rest)
                .map(|()| true)
                .map_err(|why| ImportError::file(&part.path, why));
        }
        let pieces = self.pieces.get_or_insert_with(|| part.pieces(self.read.clone()));
        let done = match pieces.recv().await.transpose()? {
            Some(piece) => self.feed(&piece),
            None => self.end_part(),
        };
        done.map_err(|why| ImportError::file(&part.path, why))?;
        self.progress.source(0, |source| {
            (source.phase, source.snapshot_bytes) = (Phase::Snapshot, self.read.load(Relaxed));
        });
        Ok(true)
    }

    fn feed(&mut self, bytes: &[u8]) -> Result<(), Malformed> {
        let begins_commands =
            matches!(bytes.first(), Some(b'*' | b'#' | 0)) && self.behind.is_empty();
        match self.state {
            State::Start if bytes.starts_with(b"REDIS") || bytes.starts_with(b"VALKEY") => {
                (self.state, self.snapshot) = (State::Snapshot, RdbReader::new());
            }
            State::Start | State::Behind if begins_commands => {
                (self.state, self.place.selected) = (State::Commands, 0);
                self.commands = CommandStream::new(0).with_comments();
            }
            State::Start => {
                let head = bytes[..bytes.len().min(9)].escape_ascii();
                return Err(Malformed::UnknownStart(head.to_string()));
            }
            _ => {}
        }
        match self.state {
            State::Snapshot => self.snapshot.feed(bytes),
            State::Commands => {
                let end = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
                if end > 0 {
                    // They were not the end. No value has more of them.
                    let zeros = std::mem::take(&mut self.zeros).min(ARGUMENT_BYTES_MAX + 1);
                    self.commands.feed(&vec![0; zeros as usize]);
                    self.commands.feed(&bytes[..end]);
                }
                self.zeros += (bytes.len() - end) as u64;
            }
            _ if self.behind.len() + bytes.len() > MARK_BYTES => {
                return Err(Malformed::UnknownRest);
            }
            _ => self.behind.extend_from_slice(bytes),
        }
        Ok(())
    }

    fn end_part(&mut self) -> Result<(), Malformed> {
        let is_mark =
            self.behind.len() == MARK_BYTES && self.behind.iter().all(u8::is_ascii_hexdigit);
        let cut = match self.state {
            State::Snapshot => return Err(Malformed::Incomplete),
            State::Behind if !is_mark && !self.behind.trim_ascii().is_empty() => {
                return Err(Malformed::UnknownRest);
            }
            State::Commands if self.commands.hides_commands() => {
                return Err(Malformed::Length(self.commands.offset()));
            }
            _ if self.before_multi.is_some() => Some("in the middle of a transaction"),
            State::Commands if self.commands.buffered() > 0 => Some("in the middle of a command"),
            _ if self.zeros > 0 && self.place.position == 0 && !self.snapshot.is_at_end() => {
                return Err(Malformed::Zeros);
            }
            _ => (self.zeros > 0).then_some("with zeros"),
        };
        self.parts = &self.parts[1..];
        if let (Some(cut), false) = (cut, self.parts.is_empty()) {
            return Err(Malformed::Cut(cut));
        }
        let (commands, databases) = (self.place.position, self.place.databases.clone());
        let whole = Outline { commands, databases, ..self.found.clone() };
        self.found = Outline { cut, ..self.before_multi.take().unwrap_or(whole) };
        (self.state, self.pieces, self.zeros) = (State::Start, None, 0);
        self.behind.clear();
        Ok(())
    }
}
