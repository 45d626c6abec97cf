//! Applies the commands of a replication stream to the target, in order.
//!
//! Some commands are refused by the target, or have a different effect there. They are not
//! repeated: instead, the keys that they changed are copied again from the source
//! ([`Origin::copy`]). Such a copy is newer than the command. So commands for the key are skipped
//! until the stream reaches the moment of the copy ([`Applier::ahead`]).
//!
//! The target deletes a key when it expires. On the source, a client may have renewed the key
//! before that, and the command is still on its way. So a command for a key that may expire soon is
//! preceded by a question for its time to live ([`Applier::ask_for`]). If the key is gone, it is
//! copied again.

use crate::batch::{Batch, Cause};
use crate::commands::{Commands, Meaning, expected, replaces};
use crate::expiry::{SOON, Subject, Time, now_ms};
use crate::functions;
use crate::key_log::KeyLog;
use crate::lane::Lane;
use crate::origin::Origin;
use crate::overlap::Rivals;
use crate::wire::{Pipeline, is, is_any};
use crate::write::write_copies;
use crate::{ImportError, Result, Share, Shared};
use codis_replication::replay::{Replayed, has_own_form};
use codis_replication::{Command, CommandStream};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::Instant;

/// A time to live that counts from the arrival of its command is wrong if that takes longer.
pub(crate) const LATE: Duration = Duration::from_secs(2);
/// The maximum size of a batch.
const BATCH_COMMANDS: usize = 1000;
const BATCH_BYTES: usize = 1 << 20;

/// A database of the source, and a key there.
type SourceKey = (u64, Vec<u8>);

/// Applies a stream to the target.
#[derive(Debug)]
pub(crate) struct Applier {
    shared: Arc<Shared>,
    commands: Commands,
    /// One connection for each database of the source, so that a refused SELECT does no harm.
    lanes: HashMap<u64, Lane>,
    /// The database that the stream has selected.
    pub(crate) database: u64,
    only: Option<u64>,
    /// The only keys that are copied.
    pub(crate) share: Option<Share>,
    pub(crate) is_of_product: bool,
    /// The number of its source.
    pub(crate) source: usize,
    rivals: Rivals,
    batches: BTreeMap<u64, Batch>,
    gathered: (usize, usize),
    /// Keys that must be copied again.
    again: BTreeSet<SourceKey>,
    /// Keys whose writes had an unexpected reply. They are compared at the end.
    pub(crate) suspects: KeyLog,
    /// A key has come from another node of a Redis Cluster.
    pub(crate) has_migrated: bool,
    /// Commands whose keys only the source can determine.
    unclear: Vec<(u64, Vec<Vec<u8>>)>,
    /// Commands without a key, for all servers.
    fan_outs: Vec<Vec<Vec<u8>>>,
    /// Keys whose copy is newer than the stream, with the offset that the copy includes.
    ahead: HashMap<SourceKey, u64>,
    /// How many batches have been applied since old copies were last removed from `ahead`.
    batches_since: usize,
    /// Commands up to this offset may have run already, so their keys are copied again.
    pub(crate) uncertain_until: u64,
    /// Whether commands arrive [`LATE`].
    pub(crate) is_late: bool,
    /// The number of client commands that changed something to copy. Commands that remove keys do
    /// not count, because the source itself sends them for expired keys, long after its last client
    /// has gone.
    pub(crate) writes: u64,
}

impl Applier {
    pub(crate) fn new(shared: Arc<Shared>, commands: Commands, only: Option<u64>) -> Self {
        Self {
            suspects: KeyLog::new(&shared.folder),
            has_migrated: false,
            shared,
            commands,
            lanes: HashMap::new(),
            database: 0,
            only,
            share: None,
            is_of_product: false,
            source: 0,
            rivals: Rivals::default(),
            batches: BTreeMap::new(),
            gathered: (0, 0),
            again: BTreeSet::new(),
            unclear: Vec::new(),
            fan_outs: Vec::new(),
            ahead: HashMap::new(),
            batches_since: 0,
            uncertain_until: 0,
            is_late: false,
            writes: 0,
        }
    }

    /// Whether [`Self::flush`] must be called before the next command.
    pub(crate) fn is_full(&self) -> bool {
        self.gathered.0 >= BATCH_COMMANDS || self.gathered.1 >= BATCH_BYTES
    }

    /// Processes a command.
    ///
    /// # Errors
    /// The command empties a whole database. That cannot be repeated, because the target may have
    /// other keys there.
    pub(crate) fn take(&mut self, command: &Command<'_>) -> Result<()> {
        if !has_own_form(command.name()) || !command.is_whole() {
            return self.take_plain(command);
        }
        let (replayed, mut requests) =
            (Replayed::of(command.args().collect()), Pipeline::default());
        // Redis 8.6 has IDMP without XIDMPRECORD. The command then fails, and its key is copied.
        if !replayed.commands().all(|words| self.commands.knows(words[0])) {
            return self.take_plain(command);
        }
        replayed.commands().for_each(|words| requests.add(&words));
        let mut stream = CommandStream::new(0).with_argument_bytes_max(u64::MAX);
        stream.feed(&requests.bytes);
        while let Ok(Some(mut plain)) = stream.next() {
            plain.offset = command.offset;
            self.take_plain(&plain)?;
        }
        Ok(())
    }

    /// Processes a command in the form that clients send.
    fn take_plain(&mut self, command: &Command<'_>) -> Result<()> {
        let meaning = self.commands.read(command, self.database);
        match meaning {
            Meaning::Nothing => return Ok(()),
            // A product loads scripts with its checks.
            Meaning::FanOut if self.is_of_product && command.is("SCRIPT") => return Ok(()),
            Meaning::Select(database) => {
                self.database = database;
                return Ok(());
            }
            _ => {}
        }
        self.gathered.0 += 1;
        if !self.concerns(command, &meaning) {
            return Ok(());
        }
        let removes = ["DEL", "UNLINK", "HDEL"].iter().any(|name| command.is(name));
        let is_written = |database: u64, key: &[u8]| {
            let is_meant = self.is_meant(database, key);
            if !is_meant && !removes && self.is_in_scope(database, key) {
                self.shared.stray_write(key);
            }
            is_meant
        };
        let is_meant = match &meaning {
            Meaning::Keys(at) => {
                at.iter().filter(|at| is_written(self.database, command.arg(**at))).count() > 0
            }
            Meaning::Changed(keys) => {
                keys.iter().filter(|(of, key)| is_written(*of, key)).count() > 0
            }
            _ => true,
        };
        self.writes += u64::from(!removes && is_meant);
        let name = || command.name().escape_ascii().to_string().to_ascii_uppercase();
        match meaning {
            Meaning::Nothing | Meaning::Select(_) => {}
            Meaning::Keys(places) => self.keys(command, &places),
            Meaning::FanOut => {
                self.fan_outs.push(command.args().map(<[u8]>::to_vec).collect());
            }
            Meaning::Changed(keys) => self.copy_again(keys, command.offset),
            Meaning::Migration => self.has_migrated = true,
            Meaning::Ask => {
                self.unclear.push((self.database, command.args().map(<[u8]>::to_vec).collect()));
            }
            Meaning::Database => return Err(ImportError::Emptied { command: name() }),
            Meaning::Unknown => self.shared.progress.trouble(format!(
                "{} ran on the source and names no key: it is unknown what it changed",
                name()
            )),
        }
        Ok(())
    }

    /// Whether a command can change a database that is copied.
    fn concerns(&self, command: &Command<'_>, meaning: &Meaning) -> bool {
        let Some(only) = self.only else { return true };
        let names = |arg: &[u8]| std::str::from_utf8(arg).is_ok_and(|arg| arg.parse() == Ok(only));
        match meaning {
            Meaning::Changed(_) | Meaning::FanOut => true,
            Meaning::Database if command.is("FLUSHALL") => true,
            Meaning::Database if command.is("SWAPDB") => command.args().skip(1).any(names),
            _ => only == self.database,
        }
    }

    /// Processes a command that names its keys.
    fn keys(&mut self, command: &Command<'_>, places: &[usize]) {
        let keys: Vec<&[u8]> = places.iter().map(|i| command.arg(*i)).collect();
        let is_meant = |key: &&&[u8]| self.is_meant(self.database, key);
        let meant = keys.iter().filter(is_meant).count();
        if meant == 0 {
            return;
        }
        // Only the source knows how much is left of a time that began when the command ran there.
        let time = Time::of(command.args());
        let is_relative = time.is_some_and(|time| time.is_relative);
        let is_outdated = self.is_late && is_relative;
        let to = self.shared.scope.database(self.database);
        let is_simple = meant == keys.len()
            && !keys.iter().any(|key| self.shared.own.has(to, key))
            && command.is_whole()
            && command.offset > self.uncertain_until
            && !is_outdated;
        // Look the keys up only if there are any newer copies, which is rare.
        let has_newer = !self.ahead.is_empty() || !self.again.is_empty();
        let is_newer = |key: &&[u8]| {
            let place = (self.database, key.to_vec());
            self.again.contains(&place)
                || self.ahead.get(&place).is_some_and(|offset| *offset >= command.offset)
        };
        if !is_simple || has_newer && keys.iter().any(is_newer) {
            let keys = keys.into_iter().map(|key| (self.database, key.to_vec())).collect();
            return self.copy_again(keys, command.offset);
        }
        keys.iter().for_each(|key| self.claim(self.database, key));
        if !replaces(command) {
            self.ask_for(command, &keys);
        }
        self.note_expiry(command, &keys, time);
        let batch = self.batches.entry(self.database).or_default();
        batch.add(command.as_resp(), expected(command));
        batch.has_relative_time |= is_relative;
        self.gathered.1 += command.as_resp().len();
    }

    /// Records when the keys of a command may expire from now on.
    fn note_expiry(&self, command: &Command<'_>, keys: &[&[u8]], time: Option<Time>) {
        let (expiring, name) = (&self.shared.expiring, command.name());
        // Commands of newer servers and of modules, such as SADDEX. ZREMRANGEBYLEX is none of them.
        let may_expire = || {
            name.windows(2).any(|it| is(it, "EX"))
                && !is(&name[name.len().saturating_sub(3)..], "LEX")
        };
        if let Some(time) = time {
            expiring.note(time.subject, keys[0], time.absolute_ms(now_ms()));
        } else if let ([from, to], true) = (keys, is_any(name, &["RENAME", "RENAMENX"])) {
            expiring.inherit(to, from);
        } else if may_expire() {
            keys.iter().for_each(|key| expiring.note(Subject::Key, key, 0));
        }
        if is(name, "RESTORE") && self.commands.knows(b"HPTTL") {
            expiring.note(Subject::Fields, keys[0], 0);
        }
    }

    /// Whether a key in a database of the source is to be copied.
    fn is_meant(&self, database: u64, key: &[u8]) -> bool {
        self.is_in_scope(database, key) && self.share.as_ref().is_none_or(|share| share.has(key))
    }

    /// The same, whichever server of a pool owns it.
    fn is_in_scope(&self, database: u64, key: &[u8]) -> bool {
        self.only.is_none_or(|only| only == database)
            && self.shared.scope.takes(key)
            && !self.shared.is_skipped(self.shared.scope.database(database), key)
    }

    fn copy_again(&mut self, keys: Vec<SourceKey>, offset: u64) {
        for place in keys {
            let is_newer = self.ahead.get(&place).is_some_and(|newer| *newer >= offset);
            if !is_newer && self.is_meant(place.0, &place.1) {
                self.claim(place.0, &place.1);
                self.again.insert(place);
            }
        }
    }

    /// Notes that this source writes a key, which no other source may have.
    fn claim(&mut self, database: u64, key: &[u8]) {
        if let Some(owners) = self.shared.owners.get() {
            self.rivals.claim(owners, self.source, self.shared.scope.database(database), key);
        }
    }

    /// Fails if another source has a key that is about to be written.
    async fn ask_rivals(&mut self, origin: &Origin) -> Result<()> {
        let Shared { owners, scope, .. } = &*self.shared;
        let Some(owners) = owners.get() else { return Ok(()) };
        for (to, key) in self.rivals.ask((owners, scope), self.source).await? {
            let mut own = scope.sources_of(to).into_iter().filter(|database| origin.has(*database));
            own.try_for_each(|database| self.suspects.add(database, &key))?;
        }
        Ok(())
    }

    /// Asks whether a command finds what it needs, if that may have expired in the target.
    fn ask_for(&mut self, command: &Command<'_>, keys: &[&[u8]]) {
        let (expiring, batch) =
            (&self.shared.expiring, self.batches.entry(self.database).or_default());
        for key in keys {
            // A hash ends with its last field.
            let has_fields = expiring.is_soon(Subject::Fields, key);
            if has_fields || expiring.is_soon(Subject::Key, key) {
                batch.ask(&[b"PTTL", key]);
            }
            if has_fields && self.commands.knows(b"HPTTL") {
                for field in kept_fields(command) {
                    batch.ask(&[b"HPTTL", key, b"FIELDS", b"1", field]);
                }
            }
        }
    }

    /// Sends the gathered commands, and copies the keys that must be copied again.
    pub(crate) async fn flush(&mut self, origin: &mut Origin) -> Result<()> {
        self.gathered = (0, 0);
        let began = Instant::now();
        self.ask_rivals(origin).await?;
        for (database, batch) in mem::take(&mut self.batches) {
            let to = self.shared.scope.database(database);
            let replies = self.lane(database).run(to, &batch.requests).await?;
            let mut replies = replies.unwrap_or_else(|lost| lost.answered);
            let commands = batch.commands_among(replies.len());
            self.shared.progress.commands.fetch_add(commands as u64, Relaxed);
            let elapsed = began.elapsed();
            // Keys may have expired that no question was asked about.
            if elapsed > if batch.has_relative_time { LATE } else { SOON / 2 } {
                replies.clear();
            }
            for (key, cause) in batch.wrong_keys(&self.commands, &replies, elapsed) {
                if cause == Cause::Unexpected {
                    self.suspects.add(database, &key)?;
                }
                self.again.insert((database, key));
            }
        }
        self.run_fan_outs().await?;
        for (database, args) in mem::take(&mut self.unclear) {
            let name = args[0].escape_ascii().to_string().to_ascii_uppercase();
            match origin.keys_of(&args).await? {
                Some(keys) => {
                    self.copy_again(keys.into_iter().map(|key| (database, key)).collect(), u64::MAX)
                }
                None => self
                    .shared
                    .progress
                    .trouble(format!("it is unknown which keys {name} changed on the source")),
            }
        }
        self.copy_keys(origin).await
    }

    async fn run_fan_outs(&mut self) -> Result<()> {
        for args in mem::take(&mut self.fan_outs) {
            let shared = self.shared.clone();
            let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
            functions::run(self.lane(0), &shared, &args).await?;
            shared.progress.commands.fetch_add(1, Relaxed);
        }
        Ok(())
    }

    async fn copy_keys(&mut self, origin: &mut Origin) -> Result<()> {
        let mut databases: BTreeMap<u64, Vec<Vec<u8>>> = BTreeMap::new();
        for (database, key) in mem::take(&mut self.again) {
            databases.entry(database).or_default().push(key);
        }
        for (database, mut keys) in databases {
            let to = self.shared.scope.database(database);
            while !keys.is_empty() {
                let copied = origin.copy(database, &mut keys).await?;
                for copy in &copied {
                    self.ahead.insert((database, copy.item.name.clone()), copy.offset);
                }
                let shared = self.shared.clone();
                let items = copied.into_iter().map(|copy| copy.item).collect();
                write_copies(self.lane(database), &shared, to, items).await?;
            }
        }
        Ok(())
    }

    /// Forgets copies that the stream has caught up with.
    pub(crate) fn passed(&mut self, offset: u64) {
        // Old copies do no harm, and looking for them takes time if there are many.
        self.batches_since += 1;
        if self.batches_since * BATCH_COMMANDS >= self.ahead.len() {
            self.batches_since = 0;
            self.ahead.retain(|_, newer| *newer > offset);
        }
    }

    fn lane(&mut self, database: u64) -> &mut Lane {
        self.lanes.entry(database).or_insert_with(|| Lane::new(self.shared.proxies.clone(), 0))
    }
}

/// The fields whose value or time to live a command builds on.
fn kept_fields<'a>(command: &Command<'a>) -> Vec<&'a [u8]> {
    let options = || command.args().skip(2).take_while(|word| !is(word, "FIELDS"));
    if is_any(command.name(), &["HINCRBY", "HINCRBYFLOAT"]) {
        command.args().skip(2).take(1).collect()
    } else if command.is("HSETEX") && options().any(|word| is_any(word, &["KEEPTTL", "FXX"])) {
        command.args().skip(4 + options().count()).step_by(2).collect()
    } else {
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Server, Settings};
    use codis_client::Value;

    /// The requests for these commands, and whether a key is to be copied again.
    fn sent(lines: &[&str], is_late: bool) -> (String, bool) {
        let settings = Settings::new(vec![Server::at("a:1")], "folder".as_ref());
        let shared = Shared::new(&settings, Arc::default(), Default::default());
        let entry = |name: &str| {
            let head = [Value::Bytes(name.into()), Value::Integer(-2), Value::Nil];
            Value::Array(head.into_iter().chain([1, 1, 1].map(Value::Integer)).collect())
        };
        let names = ["expire", "hset", "hincrby", "hsetex", "hpttl"];
        let commands = Commands::new(Value::Array(names.map(entry).into()));
        let mut applier = Applier::new(shared, commands, None);
        applier.is_late = is_late;
        let (mut requests, mut stream) = (Pipeline::default(), CommandStream::new(0));
        lines.iter().for_each(|line| requests.add_request(&line.split(' ').collect::<Vec<_>>()));
        stream.feed(&requests.bytes);
        while let Some(command) = stream.next().expect("sound") {
            applier.take(&command).expect("it empties no database");
        }
        stream.feed(&applier.batches.remove(&0).unwrap_or_default().requests.bytes);
        let mut names = Vec::new();
        while let Some(command) = stream.next().expect("sound") {
            names.push(command.name().escape_ascii().to_string());
        }
        (names.join(" "), !applier.again.is_empty())
    }

    #[test]
    fn only_what_may_expire_soon_is_asked_for() {
        for (lines, requests) in [
            (["EXPIRE h 3600", "HSET h f 1"], "EXPIRE HSET"),
            (["EXPIRE h 5", "HSET other f 1"], "EXPIRE HSET"),
            (["EXPIRE h 5", "HINCRBY h f 1"], "EXPIRE PTTL HINCRBY"),
            (["HSETEX h PXAT 5 FIELDS 1 f 1", "HINCRBY h f 1"], "HSETEX PTTL HPTTL HINCRBY"),
            (
                ["HSETEX h PXAT 5 FIELDS 1 f 1", "HSETEX h KEEPTTL FIELDS 2 f 1 g 1"],
                "HSETEX PTTL HPTTL HPTTL HSETEX",
            ),
        ] {
            assert_eq!(sent(&lines, false), (requests.to_owned(), false), "{lines:?}");
        }
    }

    #[test]
    fn a_key_is_copied_again_if_its_relative_time_arrives_late() {
        assert_eq!(sent(&["EXPIRE k 100"], true), (String::new(), true));
    }
}
