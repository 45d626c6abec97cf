//! Targets that lose copies: by eviction, or by a flush.
//!
//! A target may evict whole keys: that is what a cache does. But it must not keep a part of a large
//! key. And the copy's mark may be evicted or deleted like any key, so its loss counts
//! only if the server's counters do not rule out a flush.

use codis_conventions::info::Info;
use codis_problems::reason;
use std::collections::BTreeMap;
use std::time::Duration;

use codis_proto::meta::v1 as pb;
use futures_util::future::join_all;

use super::super::board::Board;
use super::super::evidence::receipt;
use super::super::keys::Named;
use super::super::link::{CALL_MAX, Link};
use super::super::memory::{Evicts, Memory};
use super::super::trouble::Trouble;
use super::super::{Member, Servers};
use super::Copying;
use super::lane::Lane;
use codis_client::{Connection, Net, Request, Value, request};

/// How long keys are copied before a target that may evict is asked again whether it has.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// A server evicts in short slices. After the last copy, it is asked again until it has stopped.
const LAST_EVERY: Duration = Duration::from_millis(10);
const LAST_ASKS_MAX: usize = 50;

/// Commands that take keys out of a database all at once.
const FLUSHES: [&str; 3] = ["flushdb", "flushall", "swapdb"];

/// What a server reports about its keys. Unlike keys, these counters cannot be evicted.
#[derive(Debug, Default, Clone)]
pub(super) struct Counters {
    pub(super) evicted: u64,
    expired: u64,
    /// `None` if the server has no statistics of commands.
    flushes: Option<u64>,
    commands: u64,
    /// By database.
    keys: BTreeMap<u32, u64>,
    pub(super) memory: Memory,
}

impl Counters {
    pub(super) async fn of<C: Connection>(link: &mut Link<C>) -> Result<Self, Trouble> {
        // Keys that vanish between the sections are counted twice rather than never.
        Ok(Self::read(&link.info(&["memory", "keyspace", "stats", "commandstats"]).await?))
    }

    fn read(info: &Info) -> Self {
        let Info { stats, keyspace, .. } = info;
        let flushes = FLUSHES.into_iter().filter_map(|command| stats.calls.get(command));
        Self {
            evicted: stats.evicted_keys.unwrap_or(0),
            expired: stats.expired_keys.unwrap_or(0),
            flushes: (!stats.calls.is_empty()).then(|| flushes.sum()),
            commands: stats.commands.unwrap_or(0),
            keys: keyspace.iter().map(|(number, database)| (*number, database.keys)).collect(),
            memory: Memory::read(info),
        }
    }

    /// Whether it may evict keys without a time to live, as the copies of large keys are.
    pub(super) fn evicts_any(&self) -> bool {
        self.memory.evicts == Evicts::Any
    }

    /// Counts only the flushes after `now` from here on.
    pub(super) fn accept_flushes(&mut self, now: &Self) {
        self.flushes = now.flushes;
    }

    /// Whether a database that has received `copies` keys since `before` was not emptied: no flush
    /// has run, and no script can have deleted them all.
    fn rule_out_flush(&self, before: &Self, (database, copies): (u32, i64)) -> bool {
        // CONFIG RESETSTAT lowers the counters.
        let is_continued = self.commands > before.commands && self.flushes.is_some();
        let gone = (self.evicted + self.expired).checked_sub(before.evicted + before.expired);
        let keys = self.keys.get(&database).copied().unwrap_or(0);
        let are_there = gone.is_some_and(|gone| keys + gone >= copies.max(0).unsigned_abs());
        is_continued && self.flushes == before.flushes && are_there
    }
}

/// The state of a large key's copy after the last piece.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Absent,
    There,
    /// It was evicted. Later pieces create a part of the key.
    Evicted,
}

/// Notices when the copy of a large key is evicted between two pieces. Each piece is written in a
/// transaction that also asks whether the key exists, before and after it.
#[derive(Debug, Default)]
pub(super) struct Pieces(BTreeMap<Named, State>);

impl Pieces {
    /// The number of requests that [`Self::wrap`] returns.
    pub(super) const REQUESTS: usize = 5;

    pub(super) fn wrap(key: &[u8], write: Request) -> [Request; Self::REQUESTS] {
        let exists = || vec![b"EXISTS".to_vec(), key.to_vec()];
        [request(&["MULTI"]), exists(), write, exists(), request(&["EXEC"])]
    }

    /// Takes the answers to a wrapped write, and returns the answer to the write itself.
    /// `starts_over` means that the write removes the key.
    pub(super) fn unwrap(
        &mut self,
        named: &Named,
        starts_over: bool,
        mut answers: Vec<Value>,
    ) -> Value {
        if let Some(refused) = answers.iter().position(|answer| matches!(answer, Value::Error(_))) {
            return answers.swap_remove(refused);
        }
        let ran = answers.pop().and_then(Value::into_items).unwrap_or_default();
        let Ok([before, answer, after]) = <[Value; 3]>::try_from(ran) else {
            return Value::Error("the reply to EXEC is not one of Redis".to_owned());
        };
        let state = self.0.entry(named.clone()).or_insert(State::Absent);
        *state = match (*state, before.integer(), after.integer()) {
            _ if starts_over => State::Absent,
            (State::Evicted, ..) | (State::There, Some(0), _) => State::Evicted,
            (.., Some(0)) => State::Absent,
            _ => State::There,
        };
        // A write that expects the key may fail.
        if *state == State::Evicted { Value::Nil } else { answer }
    }

    /// The key was written by one command.
    pub(super) fn note_whole(&mut self, named: &Named) {
        self.0.insert(named.clone(), State::There);
    }

    pub(super) fn forget(&mut self, database: u32) {
        self.0.retain(|named, _| named.0 != database);
    }

    pub(super) fn is_evicted(&self, named: &Named) -> bool {
        self.0.get(named) == Some(&State::Evicted)
    }
}

impl<C: Connection> Lane<'_, C> {
    /// The databases in which a flush may have removed copies, and the counters that show it.
    pub(super) async fn lost_databases(
        &mut self,
        board: &Board,
        source: u32,
    ) -> Result<(Vec<u32>, Counters), Trouble> {
        let marks = self.link.ask(self.foreign_counts.ask_marks(), CALL_MAX).await?;
        let counters = self.count(board, source).await?;
        let is_lost = |(mark, copies): &(&Value, (u32, i64))| {
            mark.bytes().is_none() && !counters.rule_out_flush(&self.counters, *copies)
        };
        let lost = marks.iter().zip(self.foreign_counts.counts()).filter(is_lost);
        Ok((lost.map(|(_, (database, _))| database).collect(), counters))
    }
}

impl<M: Member, S: Servers, N: Net> Copying<'_, '_, M, S, N> {
    /// Reports the keys that targets have evicted, from time to time. Gives up targets that have no
    /// room left, before their own clients get errors.
    pub(super) async fn watch_memory(&mut self) -> Result<(), Trouble> {
        let now = self.mover.net.now();
        let is_time = now.saturating_sub(self.counted) >= ASK_EVERY;
        let due = self.lanes.iter().filter(|(_, lane)| {
            let may_evict = lane.memory.evicts != Evicts::Nothing;
            (is_time && may_evict) || lane.window.unmeasured >= lane.measure_every()
        });
        let due: Vec<u32> = due.map(|(group, _)| *group).collect();
        if !due.is_empty() {
            self.flush().await?;
        }
        let (board, source) = (self.mover.board, self.plan.source.group);
        let lanes = self.lanes.iter_mut().filter(|(group, _)| due.contains(group));
        let asked = lanes.map(|(group, lane)| async move {
            // Each measurement starts the count again, so a slow copy never has more than a little.
            let is_filling = lane.window.unmeasured > 0;
            // Reading the marks keeps them from being evicted as idle.
            let marks = if is_time { lane.foreign_counts.ask_marks() } else { Vec::new() };
            let counted = match lane.link.ask(marks, CALL_MAX).await {
                Ok(_) => lane.count(board, source).await,
                Err(trouble) => Err(trouble),
            };
            let room = counted.and_then(|_| lane.ensure_room(u64::from(is_filling)));
            room.err().map(|trouble| (*group, trouble))
        });
        for (group, trouble) in join_all(asked).await.into_iter().flatten() {
            self.block(group, trouble);
        }
        // From the end: asking distant targets can take longer than the pause.
        if is_time {
            self.counted = self.mover.net.now();
        }
        Ok(())
    }

    /// Reports the keys that targets still evict to make room for the last copies.
    pub(in super::super) async fn count_last_evictions(&mut self) {
        for lane in self.lanes.values_mut().filter(|lane| lane.memory.evicts != Evicts::Nothing) {
            let mut before = None;
            for _ in 0..LAST_ASKS_MAX {
                // The slots have moved, so an error only ends the count.
                let Ok(now) = lane.count(self.mover.board, self.plan.source.group).await else {
                    break;
                };
                if now.evicted == lane.counters.evicted || before == Some(now.evicted) {
                    break;
                }
                before = Some(now.evicted);
                self.mover.net.sleep(LAST_EVERY).await;
            }
        }
    }

    /// Fails if a target has lost copies. Clients flush all servers, but not at the same moment.
    /// Returns the receipts of the targets.
    pub(in super::super) async fn check_counts(&mut self) -> Result<Vec<pb::Receipt>, Trouble> {
        let now = self.mover.net.now();
        let mut receipts = Vec::new();
        for (group, lane) in &mut self.lanes {
            receipts.push(receipt(&mut lane.link, *group).await?);
            lane.link.ask(lane.foreign_counts.tell(now), CALL_MAX).await?;
            let (lost, counters) =
                lane.lost_databases(self.mover.board, self.plan.source.group).await?;
            let server = &lane.place.address;
            if counters.evicts_any() && !lane.counters.evicts_any() {
                return Err(Trouble::Restart(reason!(BeganToEvict { server })));
            }
            if !lost.is_empty() {
                lane.is_saved = false;
                self.flushed.extend(lost);
                return Err(Trouble::Unfit(reason!(Flushed { server })));
            }
        }
        Ok(receipts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_mark_is_harmless_only_if_nothing_was_flushed_and_the_keys_add_up() {
        let read = |commands, evicted, keys, more: &str| {
            Counters::read(&Info::parse(&format!(
                "total_commands_processed:{commands}\r\nevicted_keys:{evicted}\r\n\
                 cmdstat_flushdb:calls=2,usec=9\r\ndb3:keys={keys},expires=0\r\n{more}"
            )))
        };
        let is_harmless = |now: Counters| now.rule_out_flush(&read(100, 5, 0, ""), (3, 50));
        assert!(is_harmless(read(200, 5, 50, "")));
        assert!(is_harmless(read(200, 25, 30, "")));
        assert!(!is_harmless(read(200, 5, 30, "")), "a script has deleted copies");
        assert!(!is_harmless(read(200, 6, 90, "cmdstat_flushall:calls=1,usec=9\r\n")));
        assert!(!is_harmless(read(50, 6, 90, "")), "the statistics were reset");
    }
}
