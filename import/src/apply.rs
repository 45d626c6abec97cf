//! Applies the commands of a replication stream to the target, in order.
//!
//! Some commands are refused by the target, or have a different effect there. They are not
//! repeated: instead, the keys that they changed are copied again from the source
//! ([`Origin::copy`]). Such a copy is newer than the command. So commands for the key are skipped
//! until the stream reaches the moment of the copy ([`Applier::ahead`]).
//!
//! The target deletes a key when it expires. On the source, a client may have renewed the key
//! before that, and the command is still on its way. So if commands arrive late, each is preceded
//! by the question whether its keys exist ([`Applier::ask_for`]). Missing keys are copied again.

use crate::commands::{Commands, Meaning, has_relative_time, replaces};
use crate::expiry::Expiries;
use crate::functions;
use crate::lane::Lane;
use crate::origin::Origin;
use crate::wire::{Reply, request};
use crate::write::{conflict, write};
use crate::{ImportError, OnConflict, Shared};
use codis_replication::{Command, CommandStream};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::Instant;

/// Commands that take longer to arrive count as late. Hardly any key is renewed so shortly before
/// it expires.
pub(crate) const LATE: Duration = Duration::from_secs(2);
/// The maximum size of a batch.
const BATCH_COMMANDS: usize = 1000;
const BATCH_BYTES: usize = 1 << 20;

/// The answer of HPEXPIREAT and HPERSIST for a field that does not exist.
const NO_FIELD: Reply = Reply::Integer(-2);

/// A database of the source, and a key there.
type Place = (u64, Vec<u8>);

/// Commands that are sent together.
#[derive(Debug, Default)]
struct Batch {
    bytes: Vec<u8>,
    count: usize,
    /// How many of the commands only ask for a key.
    questions: usize,
}

/// Reads the commands of a file before they are applied.
#[derive(Debug)]
pub(crate) struct Ahead {
    stream: CommandStream,
    database: u64,
    /// The keys that the file has written so far, as hashes.
    written: HashSet<u64>,
}

impl Ahead {
    pub(crate) fn new() -> Self {
        let stream = CommandStream::new(0).with_comments();
        Self { stream, database: 0, written: HashSet::new() }
    }

    /// A key of a snapshot, which the same file contains.
    pub(crate) fn add(&mut self, database: u64, key: &[u8]) {
        self.written.insert(hash(database, key));
    }

    /// Begins with another file.
    pub(crate) fn begin(&mut self) {
        (self.stream, self.database) = (CommandStream::new(0).with_comments(), 0);
    }

    pub(crate) fn feed(&mut self, bytes: &[u8]) {
        self.stream.feed(bytes);
    }
}

fn hash(database: u64, key: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    (database, key).hash(&mut hasher);
    hasher.finish()
}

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
    batches: BTreeMap<u64, Batch>,
    gathered: (usize, usize),
    /// Keys that must be copied again, each with the command that caused it.
    again: BTreeMap<Place, String>,
    /// Commands whose keys only the source can determine.
    unclear: Vec<(u64, Vec<Vec<u8>>)>,
    /// Commands without a key, for all servers.
    fan_outs: Vec<Vec<Vec<u8>>>,
    /// Keys whose copy is newer than the stream, with the offset that the copy includes.
    ahead: HashMap<Place, u64>,
    /// How many batches have been applied since old copies were last removed from `ahead`.
    batches_since: usize,
    /// Commands up to this offset may have run already, so their keys are copied again.
    pub(crate) uncertain_until: u64,
    /// Whether commands arrive so late that keys may have expired which a client has renewed.
    pub(crate) is_late: bool,
    /// The expiry times of a file's keys; `None` for a source.
    pub(crate) expiries: Option<Expiries>,
    /// The number of client commands that changed something to copy. Commands that remove keys do
    /// not count, because the source itself sends them for expired keys, long after its last client
    /// has gone.
    pub(crate) writes: u64,
}

impl Applier {
    pub(crate) fn new(shared: Arc<Shared>, commands: Commands, only: Option<u64>) -> Self {
        Self {
            shared,
            commands,
            lanes: HashMap::new(),
            database: 0,
            only,
            batches: BTreeMap::new(),
            gathered: (0, 0),
            again: BTreeMap::new(),
            unclear: Vec::new(),
            fan_outs: Vec::new(),
            ahead: HashMap::new(),
            batches_since: 0,
            uncertain_until: 0,
            is_late: false,
            expiries: None,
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
    pub(crate) fn take(&mut self, command: &Command<'_>) -> Result<(), ImportError> {
        let meaning = self.commands.read(command, self.database);
        match meaning {
            Meaning::Nothing => return Ok(()),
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
        let is_meant = match &meaning {
            Meaning::Keys(at) => at.iter().any(|at| self.is_meant(self.database, command.arg(*at))),
            Meaning::Changed(keys) => keys.iter().any(|(of, key)| self.is_meant(*of, key)),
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
            Meaning::Changed(keys) => self.copy_again(keys, command.offset, &name()),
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

    /// The keys of a command that are to be copied, and whether the command is sent to the target.
    fn keys_to_copy(&self, command: &Command<'_>, database: u64) -> (Vec<Place>, bool) {
        let (mut keys, is_sent) = match self.commands.read(command, database) {
            Meaning::Keys(at) => {
                (at.iter().map(|at| (database, command.arg(*at).to_vec())).collect(), true)
            }
            Meaning::Changed(keys) => (keys, false),
            _ => (Vec::new(), false),
        };
        keys.retain(|(database, key)| self.is_meant(*database, key));
        (keys, is_sent)
    }

    /// Prepares the commands that `ahead` has received for a file: keys that the target has already
    /// are a conflict, unless the file itself has written them.
    pub(crate) async fn meet(&mut self, ahead: &mut Ahead) -> Result<(), ImportError> {
        let mut new: BTreeMap<u64, Vec<Vec<u8>>> = BTreeMap::new();
        while let Ok(Some(command)) = ahead.stream.next() {
            if let Meaning::Select(database) = self.commands.read(&command, ahead.database) {
                ahead.database = database;
            }
            let (keys, is_sent) = self.keys_to_copy(&command, ahead.database);
            // A key that no command of the file can write keeps its value.
            let is_replaced = |_: &Place| is_sent || self.shared.on_conflict != OnConflict::Replace;
            for (database, key) in keys.into_iter().filter(is_replaced) {
                if ahead.written.insert(hash(database, &key)) {
                    new.entry(database).or_default().push(key);
                }
            }
        }
        for (database, keys) in new {
            let to = self.shared.scope.database(database);
            let mut bytes = Vec::new();
            keys.iter().for_each(|key| request(&mut bytes, &[b"EXISTS", key]));
            let there = self.lane(database).ask(to, &bytes, keys.len()).await?;
            let there = keys.into_iter().zip(there);
            for (key, _) in there.filter(|(_, is_there)| *is_there == Reply::Integer(1)) {
                match self.shared.on_conflict {
                    OnConflict::Replace => {
                        self.lane(database).call(to, &[b"DEL", &key]).await?;
                    }
                    _ => conflict(&self.shared, to, &key)?,
                }
            }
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
        let is_outdated = self.is_late && has_relative_time(command);
        let expiries = self.expiries.as_mut();
        if expiries.is_some_and(|held| held.lacks_field(self.database, command)) {
            // The times of these fields are past, so nothing of them stays.
            return;
        }
        let is_simple = meant == keys.len()
            && command.is_whole()
            && command.offset > self.uncertain_until
            && !is_outdated;
        // Look the keys up only if there are any newer copies, which is rare.
        let has_newer = !self.ahead.is_empty() || !self.again.is_empty();
        let is_newer = |key: &&[u8]| {
            let place = (self.database, key.to_vec());
            self.again.contains_key(&place)
                || self.ahead.get(&place).is_some_and(|offset| *offset >= command.offset)
        };
        if is_simple && !(has_newer && keys.iter().any(is_newer)) {
            if self.is_late && !replaces(command) {
                self.ask_for(&keys);
                if command.is("HINCRBY") && command.len() == 4 && self.commands.has_field_times() {
                    // The field may have expired in the target. Only the source knows its value.
                    let batch = self.batches.entry(self.database).or_default();
                    request(&mut batch.bytes, &[b"HEXISTS", command.arg(1), command.arg(2)]);
                    batch.count += 1;
                    batch.questions += 1;
                }
            }
            self.send(command);
        } else {
            let name = command.name().escape_ascii().to_string().to_ascii_uppercase();
            let keys = keys.into_iter().map(|key| (self.database, key.to_vec())).collect();
            self.copy_again(keys, command.offset, &name);
        }
    }

    /// Whether a key in a database of the source is to be copied.
    fn is_meant(&self, database: u64, key: &[u8]) -> bool {
        self.only.is_none_or(|only| only == database)
            && self.shared.scope.takes(key)
            && !self.shared.is_skipped(self.shared.scope.database(database), key)
    }

    fn copy_again(&mut self, keys: Vec<Place>, offset: u64, why: &str) {
        for place in keys {
            let is_newer = self.ahead.get(&place).is_some_and(|newer| *newer >= offset);
            if !is_newer && self.is_meant(place.0, &place.1) {
                self.again.entry(place).or_insert_with(|| why.to_owned());
            }
        }
    }

    /// Asks whether the next command finds its keys.
    fn ask_for(&mut self, keys: &[&[u8]]) {
        let batch = self.batches.entry(self.database).or_default();
        keys.iter().for_each(|key| request(&mut batch.bytes, &[b"EXISTS", key]));
        batch.count += keys.len();
        batch.questions += keys.len();
    }

    fn send(&mut self, command: &Command<'_>) {
        let expiries = self.expiries.as_mut();
        let held = expiries.and_then(|expiries| expiries.hold_command(self.database, command));
        let batch = self.batches.entry(self.database).or_default();
        batch.bytes.extend_from_slice(held.as_deref().unwrap_or(command.as_resp()));
        batch.count += 1;
        self.gathered.1 += command.as_resp().len();
    }

    /// Sends the gathered commands, and copies the keys that must be copied again. Without an
    /// origin, as for a file, those keys are reported as not copied.
    pub(crate) async fn flush(
        &mut self,
        mut origin: Option<&mut Origin>,
    ) -> Result<(), ImportError> {
        self.gathered = (0, 0);
        let sent = Instant::now();
        for (database, batch) in mem::take(&mut self.batches) {
            let to = self.shared.scope.database(database);
            let (mut replies, why) =
                match self.lane(database).run(to, &batch.bytes, batch.count).await? {
                    Ok(replies) => (replies, String::new()),
                    Err(lost) => (lost.answered, lost.why),
                };
            let commands = replies.len().saturating_sub(batch.questions);
            self.shared.progress.commands.fetch_add(commands as u64, Relaxed);
            if origin.is_some() && !self.is_late && sent.elapsed() > LATE {
                // They have become late on their way, and no question came before them.
                replies.clear();
            }
            let may_be_wrong = |reply: &Reply| match reply {
                Reply::Error(_) => true,
                Reply::Integer(0) => batch.questions > 0,
                Reply::Array(items) => items.contains(&NO_FIELD),
                _ => false,
            };
            if replies.len() < batch.count || replies.iter().any(may_be_wrong) {
                self.refused(database, &batch, &replies, &why);
            }
        }
        self.run_fan_outs().await?;
        for (database, args) in mem::take(&mut self.unclear) {
            let name = args[0].escape_ascii().to_string().to_ascii_uppercase();
            let keys = match &mut origin {
                Some(origin) => origin.keys_of(&args).await?,
                None => None,
            };
            match keys {
                Some(keys) => {
                    let keys = keys.into_iter().map(|key| (database, key)).collect();
                    self.copy_again(keys, u64::MAX, &name);
                }
                None => self
                    .shared
                    .progress
                    .trouble(format!("it is unknown which keys {name} changed on the source")),
            }
        }
        match origin {
            Some(origin) => self.copy_keys(origin).await,
            None => {
                self.name_keys();
                Ok(())
            }
        }
    }

    async fn run_fan_outs(&mut self) -> Result<(), ImportError> {
        for args in mem::take(&mut self.fan_outs) {
            let shared = self.shared.clone();
            let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
            functions::run(self.lane(0), &shared, &args).await?;
            shared.progress.commands.fetch_add(1, Relaxed);
        }
        Ok(())
    }

    /// Finds the keys of commands that were refused, whose answer was lost, or which found no key
    /// or field; and of those that ran after them on the same keys: without the earlier one, they
    /// have had another effect.
    fn refused(&mut self, database: u64, batch: &Batch, replies: &[Reply], why: &str) {
        let mut stream = CommandStream::new(0).with_argument_bytes_max(u64::MAX);
        stream.feed(&batch.bytes);
        let mut i = 0;
        let mut wrong: HashSet<Vec<u8>> = HashSet::new();
        // The commands were parsed before, so they are valid.
        while let Ok(Some(command)) = stream.next() {
            let error = match replies.get(i) {
                Some(Reply::Error(error)) => Some(error.as_str()),
                // An answer to [`Self::ask_for`]: no other command has this name.
                Some(Reply::Integer(0)) if command.is("EXISTS") || command.is("HEXISTS") => {
                    Some("no such key or field")
                }
                // BITFIELD answers with any numbers.
                Some(Reply::Array(items))
                    if items.contains(&NO_FIELD) && !command.is("BITFIELD") =>
                {
                    Some("no such field")
                }
                Some(_) => None,
                None => Some(why),
            };
            i += 1;
            if error.is_none() && wrong.is_empty() {
                continue;
            }
            let name = command.name().escape_ascii().to_string().to_ascii_uppercase();
            // Only commands that name their keys are in a batch.
            let Meaning::Keys(places) = self.commands.read(&command, 0) else { continue };
            let keys: Vec<Vec<u8>> = places.iter().map(|i| command.arg(*i).to_vec()).collect();
            let why = match error {
                Some(error) => format!("{name} ({error})"),
                None if keys.iter().any(|key| wrong.contains(key)) => name,
                None => continue,
            };
            wrong.extend(keys.iter().cloned());
            let keys = keys.into_iter().map(|key| (database, key)).collect();
            self.copy_again(keys, u64::MAX, &why);
        }
    }

    async fn copy_keys(&mut self, origin: &mut Origin) -> Result<(), ImportError> {
        let mut databases: BTreeMap<u64, Vec<Vec<u8>>> = BTreeMap::new();
        for ((database, key), _) in mem::take(&mut self.again) {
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
                write(self.lane(database), &shared, to, items, true).await?;
            }
        }
        Ok(())
    }

    fn name_keys(&mut self) {
        for ((database, key), why) in mem::take(&mut self.again) {
            let key = key.escape_ascii();
            self.shared.progress.trouble(format!(
                "key '{key}' of database {database} may be out of date, because it cannot be read \
                 from a file after {why}: start a server with this file, and import from that"
            ));
        }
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

    /// Gives the keys of a file their real expiry times.
    pub(crate) async fn release(&mut self) -> Result<(), ImportError> {
        let shared = self.shared.clone();
        match self.expiries.take() {
            Some(expiries) => expiries.release(self.lane(0), &shared).await,
            None => Ok(()),
        }
    }

    fn lane(&mut self, database: u64) -> &mut Lane {
        self.lanes.entry(database).or_insert_with(|| Lane::new(self.shared.proxies.clone(), 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Scope, Server, Settings};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    /// An applier that knows one command, whose first argument is a key.
    fn applier(target: &str, command: &str) -> Applier {
        let settings = Settings {
            proxies: vec![Server::at(target)],
            scope: Scope::new(Vec::new(), [].into()).expect("no pattern"),
            on_conflict: OnConflict::Stop,
            folder: "folder".into(),
            state: "state".into(),
            resume: false,
        };
        let shared = Shared::new(&settings, Arc::default(), Default::default());
        let mut entry = vec![Reply::Bulk(Some(command.into())), Reply::Integer(-2)];
        entry.push(Reply::Array(Vec::new()));
        entry.extend([1, 1, 1].map(Reply::Integer));
        Applier::new(shared, Commands::new(Reply::Array(vec![Reply::Array(entry)])), None)
    }

    fn take(applier: &mut Applier, line: &str) {
        let mut bytes = Vec::new();
        request(&mut bytes, &line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        let mut stream = CommandStream::new(0);
        stream.feed(&bytes);
        let command = stream.next().expect("sound").expect("whole");
        applier.take(&command).expect("it empties no database");
    }

    #[test]
    fn an_expired_counter_does_not_delay_its_hash() {
        let mut applier = applier("a:1", "HINCRBY");
        let (mut bytes, mut expiries) = (Vec::new(), Expiries::default());
        request(&mut bytes, &[b"HPEXPIREAT", b"h", b"5", b"FIELDS", b"1", b"f"]);
        let mut stream = CommandStream::new(0);
        stream.feed(&bytes);
        assert!(!expiries.lacks_field(0, &stream.next().expect("sound").expect("whole")));
        applier.expiries = Some(expiries);
        take(&mut applier, "HINCRBY h f 1");
        assert!(applier.again.is_empty() && applier.batches.is_empty());
        take(&mut applier, "HINCRBY h g 1");
        assert!(applier.again.is_empty() && !applier.batches.is_empty());
    }

    #[test]
    fn a_late_counter_does_not_copy_its_whole_hash() {
        let mut applier = applier("a:1", "HINCRBY");
        applier.is_late = true;
        take(&mut applier, "HINCRBY h f 1");
        assert!(applier.again.is_empty());
        assert_eq!(applier.batches[&0].questions, 1);
    }

    #[test]
    fn a_key_is_copied_again_if_its_relative_time_arrives_late() {
        for is_late in [false, true] {
            let mut applier = applier("a:1", "EXPIRE");
            applier.is_late = is_late;
            take(&mut applier, "EXPIRE k 100");
            assert_eq!(applier.again.contains_key(&(0, b"k".to_vec())), is_late);
            assert_eq!(applier.batches.is_empty(), is_late);
        }
    }

    #[tokio::test]
    async fn a_renewed_field_that_the_target_has_deleted_is_noticed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound").to_string();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.expect("a connection");
            let _ = stream.read(&mut [0; 1000]).await.expect("a request");
            stream.write_all(b"*1\r\n:-2\r\n").await.expect("it is open");
        });
        let mut applier = applier(&address, "HPEXPIREAT");
        take(&mut applier, "HPEXPIREAT h 4102444800123 FIELDS 1 f");
        applier.flush(None).await.expect("the target answers");
        let named = applier.shared.progress.seen().not_copied;
        assert!(named.concat().contains("key 'h' of database 0 may be out of date"), "{named:?}");
    }
}
