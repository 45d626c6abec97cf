//! Targets that evict keys while they receive copies.
//!
//! Such a target may lose whole keys: that is what a cache does. But it must not keep a part of a
//! large key, and the loss of the copy's mark must not be taken for a flush.

use std::collections::BTreeMap;
use std::time::Duration;

use super::super::keys::Named;
use super::super::link::{Link, field};
use super::super::trouble::Trouble;
use super::super::{Member, Servers};
use super::Copying;
use crate::drive::redis::{Connection, Net, Request, Value, request};

/// How often a target that may evict is asked whether it has.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// Commands that take keys out of a database all at once.
const FLUSHES: [&str; 3] = ["cmdstat_flushdb", "cmdstat_flushall", "cmdstat_swapdb"];

/// What a server reports about lost keys. Unlike keys, these counters cannot be evicted.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Counters {
    pub(super) evicted: u64,
    /// `None` if the server has no statistics of commands.
    flushes: Option<u64>,
    commands: u64,
    may_evict: bool,
    /// It may evict keys without a time to live, as the copies of large keys are.
    pub(super) evicts_any: bool,
}

impl Counters {
    pub(super) async fn of<C: Connection>(link: &mut Link<C>) -> Result<Self, Trouble> {
        Ok(Self::read(&link.info(&["memory", "stats", "commandstats"]).await?))
    }

    fn read(info: &str) -> Self {
        let calls =
            |name| field(info, name).strip_prefix("calls=")?.split(',').next()?.parse::<u64>().ok();
        let policy = field(info, "maxmemory_policy");
        Self {
            evicted: field(info, "evicted_keys").parse().unwrap_or(0),
            flushes: info.contains("cmdstat_").then(|| FLUSHES.into_iter().filter_map(calls).sum()),
            commands: field(info, "total_commands_processed").parse().unwrap_or(0),
            may_evict: !matches!(policy, "" | "noeviction"),
            evicts_any: policy.starts_with("allkeys"),
        }
    }

    /// Whether only eviction can have removed a key without a time to live since `before`.
    pub(super) fn show_only_eviction(&self, before: &Self) -> bool {
        // CONFIG RESETSTAT lowers the counters.
        let is_continued = self.commands > before.commands && self.evicted > before.evicted;
        is_continued && self.evicts_any && self.flushes.is_some() && self.flushes == before.flushes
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

    pub(super) fn is_evicted(&self, named: &Named) -> bool {
        self.0.get(named) == Some(&State::Evicted)
    }
}

impl<M: Member, S: Servers, N: Net> Copying<'_, '_, M, S, N> {
    /// Reports the keys that targets have evicted, from time to time.
    pub(super) async fn count_evictions(&mut self) -> Result<(), Trouble> {
        let now = self.mover.net.now();
        let may_evict = self.lanes.values().any(|lane| lane.counters.may_evict);
        if !may_evict || now.saturating_sub(self.counted) < ASK_EVERY {
            return Ok(());
        }
        self.counted = now;
        self.flush().await?;
        let mut failed = Vec::new();
        for (group, lane) in self.lanes.iter_mut().filter(|(_, lane)| lane.counters.may_evict) {
            if let Err(trouble) = lane.count(self.mover.board, self.plan.source.group).await {
                failed.push((*group, trouble.to_string()));
            }
        }
        failed.into_iter().for_each(|(group, why)| self.block(group, why));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eviction_explains_a_missing_mark_only_if_nothing_was_flushed() {
        let read = |commands, evicted, more: &str| {
            Counters::read(&format!(
                "maxmemory_policy:allkeys-lfu\r\ntotal_commands_processed:{commands}\r\n\
                 evicted_keys:{evicted}\r\ncmdstat_flushdb:calls=2,usec=9\r\n{more}"
            ))
        };
        let before = read(100, 5, "");
        assert!(read(200, 6, "").show_only_eviction(&before));
        assert!(!read(200, 5, "").show_only_eviction(&before));
        assert!(!read(200, 6, "cmdstat_flushall:calls=1,usec=9\r\n").show_only_eviction(&before));
        assert!(!read(50, 6, "").show_only_eviction(&before), "the statistics were reset");
    }
}
