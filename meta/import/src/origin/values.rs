//! Reads the current values of keys from a source.

use super::{NO_OFFSET, Origin};
use crate::cluster::is_redirect;
use crate::compare::Wanted;
use crate::expiry::now_ms;
use crate::lane::Replies;
use crate::wire::{Pipeline, good};
use crate::write::Item;
use crate::{ImportError, Result};
use codis_client::{Value, time_series};
use codis_conventions::info::Replication;
use std::io;

/// The memory for values that are read together. A single value may be larger.
const READ_BYTES: usize = 16 << 20;
/// The number of such keys in a transaction, and without one.
const READ_KEYS: usize = 64;
const PLAIN_KEYS: usize = 256;

/// A copy of a key at one moment.
#[derive(Debug)]
pub(crate) struct Copy {
    pub(crate) item: Item,
    /// How far the clock of the source is ahead of this machine's.
    pub(crate) skew_ms: i64,
    /// The replication offset of that moment. Changes of the key up to there are already in `item`.
    pub(crate) offset: u64,
}

impl Origin {
    /// From now on, [`Self::copy`] needs no offsets. The next one assumes that keys are large.
    pub(crate) fn begin_comparison(&mut self) {
        (self.keys, self.is_comparing, self.socket) = (1, true, None);
    }

    /// Reads some of these keys, and removes them from the end of the list.
    pub(crate) async fn copy(
        &mut self,
        database: u64,
        keys: &mut Vec<Vec<u8>>,
    ) -> Result<Vec<Copy>> {
        let some = keys.split_off(keys.len().saturating_sub(self.keys));
        let (copies, most) = match self.is_comparing || self.source.history().is_empty() {
            _ if some.is_empty() => return Ok(Vec::new()),
            true => (self.copy_plainly(database, some).await?, PLAIN_KEYS),
            false => (self.copy_with_offsets(database, some).await?, READ_KEYS),
        };
        let payloads = copies.iter().filter_map(|copy| copy.item.payload.as_ref());
        let size: usize = payloads.map(Vec::len).sum();
        self.keys =
            if size > READ_BYTES { (self.keys / 4).max(1) } else { (self.keys * 2).min(most) };
        Ok(copies)
    }

    /// Without a link, offsets mean nothing.
    async fn copy_plainly(&mut self, database: u64, keys: Vec<Vec<u8>>) -> Result<Vec<Copy>> {
        let mut reads = Pipeline::of(&[b"TIME"]);
        for key in &keys {
            reads.add(&[b"DUMP", key]);
            reads.add(&[b"PTTL", key]);
        }
        let replies = self.read(database, &reads).await?;
        copied(keys.into_iter(), replies, 0).map_err(|why| self.failed(why))
    }

    async fn copy_with_offsets(&mut self, database: u64, some: Vec<Vec<u8>>) -> Result<Vec<Copy>> {
        // In a cluster, a transaction may only have keys of one slot.
        let at_once = if self.is_cluster().await? { 1 } else { some.len().max(1) };
        let mut reads = Pipeline::default();
        for keys in some.chunks(at_once) {
            // A transaction, so that the offset matches the values.
            reads.add(&[b"MULTI"]);
            reads.add(&[b"TIME"]);
            for key in keys {
                reads.add(&[b"DUMP", key]);
                reads.add(&[b"PTTL", key]);
            }
            reads.add(&[b"INFO", b"replication"]);
            reads.add(&[b"EXEC"]);
        }
        let answers = loop {
            let (address, answers) =
                (self.source.server().address, self.read(database, &reads).await?);
            let answers = Vec::from_iter(answers.into_iter().filter_map(Value::into_items));
            // A server that was restarted has other data, or none.
            let info =
                |answer: &Vec<Value>| answer.last().and_then(Value::text).map(Replication::parse);
            if answers.iter().filter_map(info).all(|info| self.source.is_continued_by(&info)) {
                break answers;
            }
            if !self.source.fail_over(&address).await {
                let since = "it was restarted, or got the data of another server".to_owned();
                return Err(ImportError::Backlog { address, since });
            }
        };
        let mut copies = Vec::with_capacity(some.len());
        let mut names = some.into_iter();
        for mut answer in answers {
            let offset = answer.pop().and_then(|info| Replication::parse(info.text()?).offset);
            let offset = offset.ok_or_else(|| self.failed(NO_OFFSET))?;
            let read = copied(names.by_ref().take(at_once), answer, offset);
            copies.extend(read.map_err(|why| self.failed(why))?);
        }
        Ok(copies)
    }

    /// Adds the compaction rules to those of these keys that are time series. DUMP leaves them out.
    pub(crate) async fn add_rules(&mut self, database: u64, keys: &mut [Wanted]) -> Result<()> {
        let (mut questions, mut series) = (Pipeline::default(), Vec::new());
        for Wanted { name, digest, .. } in keys {
            if let Some(rules) = digest.as_mut().and_then(|it| it.compactions.as_mut()) {
                questions.add(&[b"TS.INFO", name]);
                series.push(rules);
            }
        }
        if series.is_empty() {
            return Ok(());
        }
        for (rules, info) in series.into_iter().zip(self.ask(database, &questions).await?) {
            *rules = match info {
                Value::Error(why) if why.starts_with("NOPERM") => return Err(self.failed(why)),
                info => time_series::compactions(info),
            };
        }
        Ok(())
    }

    /// Sends requests that read values.
    async fn read(&mut self, database: u64, reads: &Pipeline) -> Replies {
        self.expects_values = true;
        let replies = self.ask(database, reads).await;
        self.expects_values = false;
        // The first error says more than the EXECABORT that follows it.
        match replies?.into_iter().map(good).collect::<io::Result<Vec<Value>>>() {
            Ok(replies) => Ok(replies),
            Err(error) if is_redirect(&error.to_string()) => {
                Err(ImportError::Resharded { address: self.source.server().address })
            }
            Err(error) => Err(self.failed(error)),
        }
    }
}

/// Parses the time, and each key's value and time to live.
fn copied(
    names: impl Iterator<Item = Vec<u8>>,
    answers: Vec<Value>,
    offset: u64,
) -> io::Result<Vec<Copy>> {
    let mut answers = answers.into_iter();
    let source_ms = answers
        .next()
        .and_then(time_ms)
        .ok_or_else(|| io::Error::other("it does not report its time"))?;
    let skew_ms = source_ms.wrapping_sub(now_ms()).cast_signed();
    let mut copies = Vec::new();
    for name in names {
        let dumped = good(answers.next().unwrap_or(Value::Nil))?;
        let ttl_ms = answers.next().and_then(|ttl| ttl.integer());
        // It may have expired between the two commands.
        let dumped = dumped.into_bytes().filter(|_| ttl_ms != Some(-2));
        let item = Item::dumped(
            name,
            dumped,
            ttl_ms.and_then(|ttl| Some(source_ms + u64::try_from(ttl).ok()?)),
        );
        copies.push(Copy { item, skew_ms, offset });
    }
    Ok(copies)
}

fn time_ms(time: Value) -> Option<u64> {
    let mut parts =
        time.into_list().into_iter().filter_map(|part| part.integer()).map(i64::unsigned_abs);
    Some(parts.next()? * 1000 + parts.next()? / 1000)
}
