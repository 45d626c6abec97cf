//! Runs the commands of a file on the target.
//!
//! Most are sent in batches. A command that the target may refuse is first sent alone, so that its
//! effect can be had in another way before the next one runs ([`super::emulate`]).

use super::emulate::emulate;
use super::hold::Hold;
use super::keys::{Use, written};
use super::scratch::{self, Scratch};
use crate::census::Census;
use crate::expiry::hash;
use crate::lane::Lane;
use crate::wire::{Pipeline, is, is_any};
use crate::write::passing;
use crate::{ImportError, Result, Shared};
use codis_client::Value;
use codis_conventions::slots;
use codis_replication::replay::Words;
use codis_replication::{CommandStream, payload};
use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::Ordering::Relaxed;

/// The maximum size of a batch.
const BATCH_COMMANDS: usize = 1000;
const BATCH_BYTES: usize = 1 << 20;
/// How many kinds of accepted commands are remembered.
const ACCEPTED_MAX: usize = 100_000;

const NOT_COPIED: &str = "it needs a key that is not copied";

/// See the module documentation.
#[derive(Debug)]
pub(super) struct Replay<'a> {
    shared: &'a Shared,
    lane: Lane,
    pub(super) hold: Hold,
    pub(super) scratch: Scratch,
    /// The commands for each database of the target.
    batches: BTreeMap<u64, Pipeline>,
    /// The kinds of doubtful commands that the target has accepted.
    accepted: HashSet<u64>,
}

fn shown(name: &[u8]) -> String {
    name.escape_ascii().to_string().to_ascii_uppercase()
}

impl<'a> Replay<'a> {
    pub(super) fn new(shared: &'a Shared) -> Self {
        let (lane, hold) = (Lane::new(shared.proxies.clone(), 0), Hold::new(&shared.folder));
        Self {
            shared,
            lane,
            hold,
            scratch: Scratch::new(&shared.folder),
            batches: BTreeMap::new(),
            accepted: HashSet::new(),
        }
    }

    /// Runs a command with these keys, now or later.
    pub(super) async fn run(&mut self, words: Words<'_>, keys: &[Use<'_>]) -> Result<()> {
        let has_all = self.shared.scope.takes_all() && keys.iter().all(|it| it.scratch.is_none());
        let names = self.scratch.names(keys)?;
        let (mut words, mut keys): (Words<'_>, _) = (words, keys.to_vec());
        scratch::rename(&mut words, &mut keys, &names);
        let keys = &keys[..];
        let Some((database, key)) = written(keys).next() else { return Ok(()) };
        if is_any(words[0], &["EVAL", "EVALSHA", "FCALL"]) {
            self.not_copied(database, key, words[0], "a script may use keys that it does not name");
            return Ok(());
        }
        if !has_all && is(words[0], "SORT") && words.iter().any(|word| word.contains(&b'*')) {
            self.not_copied(database, key, words[0], NOT_COPIED);
            return Ok(());
        }
        if keys.len() > 1 {
            written(keys).try_for_each(|(database, key)| self.hold.inherit(database, key))?;
        }
        let time = self.hold.command(database, &words)?.map(|(at, time)| (at, time.to_string()));
        let dump = self.hold.restore(database, &words)?;
        if let Some(dump) = &dump {
            words[3] = dump;
        }
        if let Some((at, time)) = &time {
            words[*at] = time.as_bytes();
        }
        if is(words[0], "PEXPIREAT") {
            // A condition, such as GT, was met on the server. Here it would compare other times.
            words.truncate(3);
        }
        let is_plain = keys.iter().all(|it| it.database == Some(database))
            && !is_any(words[0], &["MOVE", "COPY"]);
        let doubt = self.doubt(&words, keys).filter(|kind| !self.accepted.contains(kind));
        if is_plain && doubt.is_none() {
            let batch = self.batches.entry(database).or_default();
            batch.add(&words);
            let is_full = batch.count >= BATCH_COMMANDS || batch.bytes.len() >= BATCH_BYTES;
            return if is_full { self.flush().await } else { Ok(()) };
        }
        self.flush().await?;
        self.shared.progress.commands.fetch_add(1, Relaxed);
        let mut why = NOT_COPIED.to_owned();
        if is_plain {
            let Value::Error(error) = once(&mut self.lane, database, &words).await? else {
                if self.accepted.len() == ACCEPTED_MAX {
                    self.accepted.clear();
                }
                self.accepted.extend(doubt);
                return Ok(());
            };
            why = error;
        }
        if !emulate(&mut self.lane, self.shared, &words, keys).await? {
            self.not_copied(database, key, words[0], &why);
        }
        Ok(())
    }

    /// The kind of a command that the target may refuse, if there is another way to its effect.
    fn doubt(&self, words: &[&[u8]], keys: &[Use<'_>]) -> Option<u64> {
        let name = words[0];
        let slot = |it: &Use<'_>| slots::slot(it.key);
        if let [one, other] = keys {
            let is_single = self.shared.census.as_ref().is_some_and(Census::has_one_master);
            (!is_single && slot(one) != slot(other)).then(|| hash((name, one.key, other.key)))
        } else if is(name, "RESTORE") {
            // Its type and version.
            let dump = words.get(3)?;
            Some(hash((
                dump.first(),
                dump.last_chunk::<{ payload::FOOTER_BYTES }>().map(|it| &it[..2]),
            )))
        } else {
            is_any(name, &["HSETEX", "XGROUP", "XSETID"]).then(|| hash((name, words.len().min(8))))
        }
    }

    /// Sends the batches.
    pub(super) async fn flush(&mut self) -> Result<()> {
        for (database, batch) in std::mem::take(&mut self.batches) {
            let replies = all_once(&mut self.lane, database, &batch).await?;
            self.shared.progress.commands.fetch_add(replies.len() as u64, Relaxed);
            if !replies.iter().any(|reply| matches!(reply, Value::Error(_) | Value::Array(_))) {
                continue;
            }
            let mut sent = CommandStream::new(0).with_argument_bytes_max(u64::MAX);
            sent.feed(&batch.bytes);
            for reply in replies {
                let Ok(Some(command)) = sent.next() else { break };
                let name = command.name();
                let why = match reply {
                    // Older servers keep no ids of producers, which are forgotten soon anyway.
                    Value::Error(error) if is(name, "XIDMPRECORD") && error.contains("unknown") => {
                        continue;
                    }
                    Value::Error(error) => error,
                    // The members of sets are not held until the end.
                    Value::Array(members)
                        if is_any(name, &["SPEXPIREAT", "SPERSIST"])
                            && members.contains(&Value::Integer(-2)) =>
                    {
                        "a member has expired too early".to_owned()
                    }
                    _ => continue,
                };
                let key =
                    command.args().nth(if is_any(name, &["XGROUP", "BITOP"]) { 2 } else { 1 });
                self.not_copied(database, key.unwrap_or_default(), name, &why);
            }
        }
        Ok(())
    }

    fn not_copied(&self, database: u64, key: &[u8], command: &[u8], why: &str) {
        let (key, command) = (key.escape_ascii(), shown(command));
        self.shared.progress.trouble(format!(
            "key '{key}' of database {database} may be out of date, because {command} cannot run on \
             the target ({why}): start a server with this file, and import from that"
        ));
    }

    /// Reports a command whose keys are unknown.
    pub(super) fn unknown(&self, name: &[u8]) {
        let name = shown(name);
        self.shared.progress.trouble(format!(
            "the file has {name}, which names no key: it is unknown what it changed"
        ));
    }

    /// Deletes the keys that were needed for a while, and gives the others their real times.
    pub(super) async fn release(mut self) -> Result<()> {
        self.scratch.delete(&mut self.lane).await?;
        self.hold.release(&mut self.lane).await
    }
}

/// Sends requests that must not run twice.
async fn all_once(lane: &mut Lane, database: u64, requests: &Pipeline) -> Result<Vec<Value>> {
    let failed =
        |why: &str| ImportError::Unproven(format!("the target has failed meanwhile ({why})"));
    let replies = lane.run(database, requests).await?.map_err(|lost| failed(&lost.why))?;
    passing(&replies).map(failed).map_or(Ok(replies), Err)
}

/// The same for one request.
pub(super) async fn once(lane: &mut Lane, database: u64, request: &[&[u8]]) -> Result<Value> {
    Ok(all_once(lane, database, &Pipeline::of(request)).await?.pop().unwrap_or(Value::Nil))
}
