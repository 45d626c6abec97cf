//! One step of a copy.
//!
//! A step asks the source for some keys, the sizes of the next ones, and the next page of the
//! scan. Meanwhile the targets receive the keys of the previous step. Both sides get their requests
//! in the same order, so the newest copy of a key arrives last.

use std::time::Duration;

use codis_client::{FollowError, Net, Request, Value, request};
use codis_replication::Command;
use futures_util::future::{OptionFuture, join_all, join3};

use super::super::big::Noted;
use super::super::board::StepResult;
use super::super::keys::{Measured, Named};
use super::super::memory::Ranks;
use super::super::touched::Touched;
use super::super::trouble::Trouble;
use super::super::usage::Usage;
use super::super::walk::{Page, SCAN_COUNT, Walk};
use super::super::weigh::{size_requests, sizes};
use super::super::{Member, Servers, indexes};
use super::snapshot::Part;
use super::{Copying, IDLE, STEP_MAX, begin, time_to_live};

impl<M: Member, S: Servers, N: Net> Copying<'_, '_, M, S, N> {
    /// Copies some keys, then pieces of large ones for the same length of time. Otherwise, keys
    /// that are constantly written to could keep large ones waiting.
    pub(in super::super) async fn step(&mut self) -> Result<(), Trouble> {
        // If a step fails, the keys that it has taken are lost.
        self.is_broken = true;
        let began = self.mover.net.now();
        self.step_with_keys().await?;
        let until = self.mover.net.now() * 2 - began;
        self.copy_pieces(until).await?;
        self.is_broken = false;
        self.handle_flushes().await
    }

    /// Reads what the source has written, reads some keys, and writes those of the previous step.
    async fn step_with_keys(&mut self) -> Result<(), Trouble> {
        let _inside = self.inside()?;
        if self.snapshot.is_some() && !begin::may_hold_fork(&self.rules) {
            self.scan_instead("the move is being slowed down").await?;
        }
        self.expire_due().await?;
        let idle = self.is_done();
        self.read_written(if idle { IDLE } else { Duration::ZERO }).await?;
        let began = self.mover.net.now();
        let bytes_max = self.step_bytes();
        let wanted = self.keys.take_measured(bytes_max);
        self.open_lanes(wanted.iter().map(|one| self.destinations.of_named(&one.key)).collect())
            .await?;
        let (new, again) = match self.keys.measured.is_empty() {
            true => self.keys.next(usize::try_from(self.rules.batch_keys).unwrap_or(usize::MAX)),
            false => Default::default(),
        };
        let mut requests: Vec<(u32, Request)> =
            Vec::with_capacity(wanted.len() * 3 + new.keys.len() + 1);
        let with_usage = self.copies_usage();
        for Measured { key: (database, key), .. } in &wanted {
            requests.extend(with_usage.then(|| (*database, Usage::question(self.ranks, key))));
            requests.push((*database, vec![b"PTTL".to_vec(), key.clone()]));
            requests.push((*database, vec![b"DUMP".to_vec(), key.clone()]));
        }
        let measures = size_requests(self.source.abilities, &new);
        let measured = measures.len();
        requests.extend(measures);
        let count = self.rules.scan_count(SCAN_COUNT);
        let scan = (self.keys.found.len() < count).then(|| self.walk.question(count)).flatten();
        let scans = scan.is_some();
        requests.extend(scan);
        let asks_time = self.snapshot.as_ref().is_some_and(|snapshot| snapshot.needs_clock(began));
        if asks_time {
            let database = requests.last().map_or(0, |(database, _)| *database);
            requests.push((database, request(&["TIME"])));
        }
        let ends = self.left_out || self.snapshot.is_none();
        if let Some(snapshot) = &mut self.snapshot {
            let even = self.lanes.iter().filter(|(_, lane)| lane.skew.is_zero());
            snapshot.same_clocks.extend(even.map(|(group, _)| *group));
            let safe = self.lanes.iter().filter(|(_, lane)| lane.converter.may_get_modules());
            snapshot.take_modules.extend(safe.map(|(group, _)| *group));
        }
        let writes =
            join_all(self.lanes.iter_mut().map(|(group, lane)| lane.send(began, *group, ends)));
        let part = self.snapshot.as_mut();
        let part = part.map(|snapshot| {
            snapshot.fill(self.mover.net, &self.destinations, &self.rules, bytes_max)
        });
        let (answers, written, part) =
            join3(self.source.ask(requests, STEP_MAX), writes, OptionFuture::from(part)).await;
        for written in written {
            self.take_written(written);
        }
        self.release_left_out();
        let mut answers = answers?;
        if asks_time && let (Some(snapshot), Some(time)) = (&mut self.snapshot, answers.pop()) {
            snapshot.set_clock(&time, began);
        }
        let (copied, copied_bytes) = match part {
            Some(part) => self.take_part(part).await?,
            None => (0, 0),
        };
        let mut answers = answers.into_iter();
        let bytes = copied_bytes + self.take_values(&wanted, with_usage, &mut answers)?;
        let sizes = sizes(&self.source, answers.by_ref().take(measured).collect())?;
        let sizes = sizes.into_iter().map(|size| size.unwrap_or(0));
        let keys = new.keys.into_iter().enumerate().zip(sizes);
        let measured = keys.map(|((place, key), size)| Measured {
            key: (new.database, key),
            size,
            again: place < again,
        });
        let (large, small) = self.by_size(measured.collect());
        self.keys.measured.extend(small);
        if let Some(answer) = answers.next().filter(|_| scans) {
            let Page { database, keys } = self.walk.answer(&self.source, answer)?;
            let destinations = &self.destinations;
            let keys = keys.into_iter().filter(|key| destinations.of(database, key) != 0);
            let before = self.keys.found.len();
            self.keys.found.extend(keys.map(|key| (database, key)));
            self.found += (self.keys.found.len() - before) as u64;
        }
        self.begin_large(large).await?;
        let now = self.mover.net.now();
        let keys = wanted.len() as u64 + copied;
        let step = StepResult { keys, bytes, took: now.saturating_sub(began) };
        if let Some(each) = step.took.checked_div(u32::try_from(wanted.len()).unwrap_or(u32::MAX)) {
            self.each_takes = each;
        }
        if wanted.iter().any(|key| key.size > self.rules.big_bytes) {
            self.stall = step.took;
        }
        // Each copy of a written key counts as moved, so it must count in the total too.
        let again = self.keys.taken_again + self.keys.written.len() as u64;
        let total = self.walk.estimate(self.found).saturating_add(again);
        self.mover.board.estimate(self.plan.source.group, total);
        self.mover.board.step(self.plan.source.group, now, step, wanted.len());
        Ok(())
    }

    /// Whether keys get their idle time or frequency. That costs a request per key, so a large
    /// move does without it if no policy uses it, as a snapshot does.
    fn copies_usage(&self) -> bool {
        let mut ranks = self.lanes.values().map(|lane| lane.memory.ranks).chain([self.ranks]);
        self.walk.total() < begin::KEYS_MIN || ranks.any(|ranks| ranks != Ranks::Not)
    }

    /// Gives the snapshot up.
    async fn scan_instead(&mut self, why: &str) -> Result<(), Trouble> {
        let address = &self.plan.source.address;
        tracing::warn!(
            "the snapshot of {address} has ended, so its keys are read one by one: {why}"
        );
        self.snapshot = None;
        self.walk = Walk::begin(&mut self.source).await?;
        Ok(())
    }

    /// Adds keys from the snapshot to the next writes. Returns their number, and the size of their
    /// values. If it has failed, the keys are scanned instead.
    async fn take_part(&mut self, part: Result<Part, FollowError>) -> Result<(u64, u64), Trouble> {
        let mut part = match part {
            Ok(part) => part,
            Err(why) => return self.scan_instead(&why.to_string()).await.map(|()| (0, 0)),
        };
        // A target may have been given up while these keys arrived.
        part.batches.retain(|(group, _), _| self.destinations.lead_to(*group));
        let keys = part.batches.values().map(|batch| batch.keys.unsigned_abs()).sum();
        let copied = (keys, part.bytes);
        self.open_lanes(part.batches.keys().map(|(group, _)| *group).collect()).await?;
        for ((group, _), batch) in part.batches {
            if let Some(lane) = self.lanes.get_mut(&group) {
                lane.batches.push(batch);
            }
        }
        if let Some(expiries) = &mut self.expiries {
            let now = self.mover.net.now();
            part.expiring.into_iter().for_each(|(left_ms, key)| expiries.add(now, left_ms, key));
        }
        self.keys.found.extend(part.skipped);
        self.keys.written.extend(part.written);
        self.found += part.moving;
        self.walk.pass(part.passed);
        if part.is_last {
            self.snapshot = None;
        }
        Ok(copied)
    }

    /// Handles the result of writing to a target. Returns whether the target can take more.
    pub(super) fn take_written(&mut self, written: Result<Vec<Named>, (u32, Trouble)>) -> bool {
        match written {
            // These keys were there already. Copied again, they replace the old value.
            Ok(there) => self.keys.written.extend(there),
            Err((group, trouble)) => {
                self.block(group, trouble);
                return false;
            }
        }
        true
    }

    /// Records which keys the source has written to.
    pub(super) async fn read_written(&mut self, patience: Duration) -> Result<(), Trouble> {
        let Self { keys, large, given_up, destinations, snapshot, flushed, .. } = self;
        let (lost_track, has_new_functions) = (&mut self.lost_track, &mut self.has_new_functions);
        let tell = |command: &Command<'_>, touched: Touched<'_>| match touched {
            Touched::Everything => *lost_track = true,
            _ if indexes::creates_rule(command) => *lost_track = true,
            _ if indexes::creates_one(command) && !destinations.whole_databases().is_empty() => {
                *lost_track = true;
            }
            Touched::Database(database) => {
                large.retain(|named, _| named.0 != database);
                flushed.insert(database);
            }
            Touched::Functions => *has_new_functions = true,
            Touched::Key(database, key) => {
                if destinations.of(database, key) == 0 {
                    return;
                }
                if let Some(snapshot) = snapshot {
                    snapshot.note(database, key);
                }
                let named = (database, key.to_vec());
                let mut mirror = large.get_mut(&named);
                if let Some(expired) = &mut keys.expired {
                    let is_removal = ["DEL", "UNLINK", "HDEL"].iter().any(|it| command.is(it));
                    if mirror.as_mut().map_or(is_removal, |mirror| mirror.put_aside(command)) {
                        expired.extend(mirror.is_none().then_some(named));
                        return;
                    }
                }
                if mirror.is_none_or(|mirror| mirror.note(key, command) == Noted::Lost) {
                    if large.remove(&named).is_some() {
                        given_up.insert(named.clone());
                    }
                    keys.written.insert(named);
                }
            }
        };
        self.follower.read(patience, tell).await?;
        if self.lost_track {
            return Err(Trouble::Untracked(self.plan.source.address.clone()));
        }
        Ok(())
    }

    /// Turns the source's answers for `keys` into writes. Returns their size in bytes.
    fn take_values(
        &mut self,
        keys: &[Measured],
        with_usage: bool,
        answers: &mut impl Iterator<Item = Value>,
    ) -> Result<u64, Trouble> {
        let mut bytes = 0;
        for Measured { key: named, again, .. } in keys {
            let (database, key) = named;
            let usage = if with_usage { answers.next() } else { None };
            let usage = usage.and_then(|answer| Usage::read(self.ranks, &answer));
            let (left, value) = (answers.next(), answers.next());
            let write = match (left, value) {
                (_, Some(Value::Nil)) => None,
                (Some(Value::Integer(left)), Some(Value::Bytes(value))) => {
                    bytes += value.len() as u64;
                    if let (Some(expiries), Ok(left_ms)) = (&mut self.expiries, left.try_into()) {
                        expiries.add(self.mover.net.now(), left_ms, named.clone());
                    }
                    let left = time_to_live(left).to_string().into_bytes();
                    Some(vec![b"RESTORE".to_vec(), key.clone(), left, value])
                }
                (Some(Value::Error(why)), _) | (_, Some(Value::Error(why))) => {
                    return Err(self.source.refused("DUMP", &why));
                }
                _ => return Err(self.source.refused("DUMP", "the reply is not one of Redis")),
            };
            // A large key that has shrunk is copied as a whole, over its pieces.
            let again = self.large.remove(named).is_some() || *again;
            let group = self.destinations.of(*database, key);
            if let Some(lane) = self.lanes.get_mut(&group) {
                let unreadable =
                    || self.source.refused("DUMP", "the times of its fields cannot be read");
                let write =
                    write.map(|it| lane.skew.apply(it).ok_or_else(unreadable)).transpose()?;
                let old = again.then(|| vec![b"UNLINK".to_vec(), key.clone()]);
                let usage = usage.filter(|_| lane.link.abilities.restores_usage);
                let write = write.map(|mut restore| {
                    restore.extend(usage.into_iter().flat_map(Usage::option));
                    restore
                });
                lane.writes.extend(old.into_iter().chain(write).map(|write| (*database, write)));
            }
        }
        Ok(bytes)
    }
}
