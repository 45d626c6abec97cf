//! Copies the keys of slots to their targets while clients write to them.
//!
//! The source's replication stream is followed from before the first key is read
//! ([`super::follow`]). Every key that is written to is copied again. The copy is complete when the
//! scan over the keys is over, and no key is waiting to be read or written. Then the targets have
//! what the source had at the offset up to which it was followed. A key is copied as a whole (DUMP,
//! RESTORE), and a deleted key is removed at the target. So it does not matter which commands
//! changed it.
//!
//! A key's time to live is copied as the remaining time, so that no clocks are compared. Its idle
//! time or frequency moves too ([`super::usage`]).
//!
//! Each step asks the source for some keys, the sizes of the next ones, and the next page of the
//! scan. Meanwhile the targets receive the keys of the previous step. Both sides get their requests
//! in the same order, so the newest copy of a key arrives last.

mod batch;
mod begin;
mod bulk;
mod eviction;
mod flushes;
mod lane;
mod notifications;
mod pace;
mod pieces;
mod snapshot;
mod times_to_live;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use codis_replication::Command;
use codis_state::version::V4;
use futures_util::future::{OptionFuture, join, join_all, join3};

use super::big::{Mirror, Noted, known};
use super::board::StepResult;
use super::destinations::Destinations;
use super::exclusion::{Inside, Moment};
use super::files::File;
use super::filling::Filled;
use super::follow::KeyFollower;
use super::foreign_counts::ForeignCounts;
use super::keys::{Keys, Measured, Named};
use super::link::{CALL_MAX, Link};
use super::memory::{Memory, Ranks};
use super::plan::{GroupMaster, Placing, Plan, Rules};
use super::touched::Touched;
use super::trouble::Trouble;
use super::usage::Usage;
use super::walk::{Page, SCAN_COUNT, Walk};
use super::weigh::{size_requests, sizes};
use super::{Member, Mover, Servers, indexes};
use codis_client::{FollowError, Net, Request, Value, request};
use eviction::Counters;
use lane::Lane;
use notifications::Expiries;
use snapshot::{Part, Snapshot};

pub(super) use pace::Throttle;

/// How often the state is read through the whole group, so that a former leader stops soon.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// How long a step waits for something to do.
const IDLE: Duration = Duration::from_millis(1);

/// How long a server may take for a step.
const STEP_MAX: Duration = Duration::from_secs(10);

/// See the module documentation.
pub(super) struct Copying<'p, 'm, M, S, N: Net> {
    pub(super) mover: &'p Mover<'m, M, S, N>,
    pub(super) plan: &'p Plan,
    /// The current settings.
    pub(super) rules: Rules,
    moment: &'p Moment,
    pub(super) source: Link<N::Connection>,
    follower: KeyFollower<N::Connection>,
    /// The groups that have received keys.
    lanes: BTreeMap<u32, Lane<'p, N::Connection>>,
    /// The longest time that a server may take to answer.
    most: Duration,
    /// When it is too late to begin or continue a long string, because clients are waiting.
    late: Duration,
    destinations: Destinations,
    filled: Filled<'p>,
    /// Slots were left out for which a target may still have writes waiting.
    left_out: bool,
    walk: Walk,
    /// Replaces the scan.
    snapshot: Option<Snapshot<N::Connection>>,
    /// How many keys of the slots the scan or the snapshot has returned.
    found: u64,
    keys: Keys,
    /// The keys that will expire, if the source announces that.
    expiries: Option<Expiries>,
    /// All proxies know the mark of a handover. Older ones would pass it on to their clients.
    marks_handover: bool,
    /// Large keys, which are copied in pieces.
    large: BTreeMap<Named, Mirror>,
    /// Large keys whose copies start over, and which have not been measured yet.
    given_up: BTreeSet<Named>,
    /// Large keys whose copies have a provisional time to live.
    expiring: BTreeSet<Named>,
    busy: pieces::Busy,
    /// Large keys that have been copied once, and are counted as moved.
    arrived: BTreeSet<Named>,
    /// The large key of which a piece was copied last.
    last_large: Named,
    /// The recent average time to copy a key.
    each_takes: Duration,
    /// How long the last step took, if it copied a large key as a whole.
    stall: Duration,
    ranks: Ranks,
    /// Everything that the source's release stores about a key is known.
    is_known: bool,
    /// The source is out of memory, and refuses MULTI.
    is_full: bool,
    /// A step has failed.
    is_broken: bool,
    /// Function libraries may have changed since they were copied.
    has_new_functions: bool,
    /// The source has run a write whose keys are unknown.
    lost_track: bool,
    /// The databases that were flushed, and whose copies have not been removed yet.
    flushed: BTreeSet<u32>,
    /// Set when another copy failed that must end together with this one.
    pub(super) stop: Arc<AtomicBool>,
    /// Targets that cannot take the copies, with the reasons.
    blocked: BTreeMap<u32, Trouble>,
    applied: u64,
    looked: Duration,
    /// When the evicted keys were last counted.
    counted: Duration,
}

impl<'p, 'm, M: Member, S: Servers, N: Net> Copying<'p, 'm, M, S, N> {
    /// Begins to copy keys to their `destinations`, which must not have any of them yet.
    pub(super) async fn begin(
        mover: &'p Mover<'m, M, S, N>,
        (plan, moment): (&'p Plan, &'p Moment),
        destinations: Destinations,
    ) -> Result<Self, Trouble> {
        let mut source = mover.open(&plan.source).await?;
        if destinations.are_of_change() {
            // Each group is a target, too.
            let group = plan.source.group;
            mover.ensure_cleared((group, group), &source.run_id)?;
        }
        let filled = mover.filling.begin(destinations.pairs());
        let follower = mover.follow(&mut source).await?;
        // The stream shows an index that is created from now on.
        if let Some((_, reason)) = indexes::obstacles(&mut source, &destinations).await?.pop() {
            return Err(Trouble::Unfit(reason));
        }
        let mut walk = Walk::begin(&mut source).await?;
        // Reads then leave the usage of keys alone. Servers before Redis 7.2 answer with an error.
        source.ask(vec![(0, request(&["CLIENT", "NO-TOUCH", "ON"]))], CALL_MAX).await?;
        let info = source.info(&["server", "memory"]).await?;
        let ranks = Memory::read(&info).ranks;
        let followed = (follower.offset(), ranks);
        let expiries = Expiries::of(&mut source).await?;
        let marks_handover = mover.member.read_stale(|state| state.version >= V4).await?;
        let mut snapshot =
            mover.snapshot((plan, &destinations, &walk), &mut source, followed).await?;
        if let Some(snapshot) = &mut snapshot {
            snapshot.lists_expiries = expiries.is_some();
            walk.end();
        }
        Ok(Copying {
            mover,
            plan,
            rules: plan.rules.clone(),
            moment,
            source,
            follower,
            lanes: BTreeMap::new(),
            destinations,
            filled,
            left_out: false,
            walk,
            snapshot,
            found: 0,
            keys: Keys::default(),
            expiries,
            marks_handover,
            large: BTreeMap::new(),
            given_up: BTreeSet::new(),
            expiring: BTreeSet::new(),
            busy: pieces::Busy::default(),
            arrived: BTreeSet::new(),
            last_large: Named::default(),
            each_takes: Duration::ZERO,
            stall: Duration::ZERO,
            ranks,
            is_known: known::is_release(&info),
            most: Duration::MAX,
            late: Duration::MAX,
            is_full: false,
            is_broken: false,
            has_new_functions: true,
            lost_track: false,
            flushed: BTreeSet::new(),
            stop: Arc::default(),
            blocked: BTreeMap::new(),
            applied: 0,
            looked: mover.net.now(),
            counted: mover.net.now(),
        })
    }

    /// The slots that are copied, with their targets.
    pub(super) fn slots(&self) -> BTreeMap<u32, u32> {
        self.destinations.slots().map(|(slot, (target, _))| (slot, target)).collect()
    }

    /// Takes the targets that cannot take the copies, with the reasons.
    pub(super) fn take_blocked(&mut self) -> BTreeMap<u32, Trouble> {
        std::mem::take(&mut self.blocked)
    }

    /// The offset up to which the source's writes are known.
    pub(super) fn offset(&self) -> u64 {
        self.follower.offset()
    }

    /// Whether all keys of the source have been found.
    fn knows_all(&self) -> bool {
        self.walk.is_over() && self.snapshot.is_none()
    }

    /// Whether every target has confirmed every known key.
    pub(super) fn is_done(&self) -> bool {
        let written = self.lanes.values().all(Lane::is_empty);
        let equal = self.large.values().all(Mirror::is_equal);
        self.knows_all() && self.keys.are_copied() && written && equal
    }

    /// Continues to copy written keys for this long.
    pub(super) async fn keep_up(&mut self, length: Duration) -> Result<(), Trouble> {
        let until = self.mover.net.now() + length;
        while self.mover.net.now() < until {
            self.look().await?;
            self.watch_memory().await?;
            self.pace().await?;
            self.step().await?;
        }
        Ok(())
    }

    /// Limits the time that servers may take to answer from now on, because clients are waiting.
    pub(super) fn hurry(&mut self, most: Duration) {
        self.most = most;
        self.late = self.mover.net.now().saturating_add(most);
        let links = self.lanes.values_mut().map(|lane| &mut lane.link);
        links.chain([&mut self.source]).for_each(|link| link.hurry(most));
    }

    /// Sends everything that is pending, and reads the answers.
    async fn flush(&mut self) -> Result<(), Trouble> {
        let _inside = self.inside()?;
        let now = self.mover.net.now();
        let sends = self.lanes.iter_mut().map(|(group, lane)| lane.send(now, *group, true));
        for written in join_all(sends).await {
            self.take_written(written);
        }
        Ok(())
    }

    /// Sends everything that is pending, and waits until it is as safe at the targets as the
    /// settings require.
    pub(super) async fn settle(&mut self) -> Result<(), Trouble> {
        self.flush().await?;
        let (mover, rules) = (self.mover, &self.rules);
        let filled =
            self.lanes.values_mut().filter(|lane| lane.foreign_counts.counts().next().is_some());
        let each = filled.map(|lane| mover.settle(&mut lane.link, rules, lane.place));
        join_all(each).await.into_iter().collect()
    }

    /// Moves the count of keys that do not belong to clients from the targets to the source, when
    /// the slots have been handed over. The source still has these keys.
    pub(super) async fn hand_counts_over(&mut self) {
        let mut given = ForeignCounts::left();
        for (database, keys) in self.lanes.values().flat_map(|lane| lane.foreign_counts.counts()) {
            given.add(database, keys);
        }
        let left = self.source.ask(given.tell(self.mover.net.now()), CALL_MAX);
        let gone =
            self.lanes.values_mut().map(|lane| lane.link.ask(lane.foreign_counts.end(), CALL_MAX));
        // An error is harmless, because a missing count would have expired anyway.
        let _ = join(left, join_all(gone)).await;
    }

    /// Checks whether the slots must still move as planned here. Slots that do not are left out
    /// from now on.
    async fn look(&mut self) -> Result<(), Trouble> {
        if self.stop.load(Ordering::Relaxed) {
            return Err(Trouble::Stale);
        }
        let (applied, now) = (self.mover.member.applied(), self.mover.net.now());
        let due = now.saturating_sub(self.looked) >= LOOK_EVERY;
        if applied == self.applied && !due {
            return Ok(());
        }
        if self.destinations.are_of_change() {
            return self.look_at_change(due).await;
        }
        let source = self.plan.source.group;
        let newest = if due {
            self.looked = now;
            self.mover.newest_plan(source).await?
        } else {
            self.mover.known_plan(source).await?
        };
        self.applied = applied;
        let Some(newest) = newest.filter(|newest| self.plan.holds_in(newest)) else {
            return Err(Trouble::Stale);
        };
        self.rules = newest.rules.clone();
        if self.destinations.keep(&newest.moves) {
            self.drop_left_out();
        }
        Ok(())
    }

    /// The same check for a change of placement rules, which is all or nothing.
    async fn look_at_change(&mut self, due: bool) -> Result<(), Trouble> {
        let applied = self.mover.member.applied();
        let newest = if due {
            self.looked = self.mover.net.now();
            self.mover.member.read_linearizable(Placing::of).await?
        } else {
            self.mover.member.read_stale(Placing::of).await?
        };
        self.applied = applied;
        let source = self.plan.source.group;
        let newest = newest.filter(|newest| self.destinations.hold_in(newest));
        let newest = newest
            .and_then(|newest| newest.sources.into_iter().find(|plan| plan.source.group == source));
        match newest.filter(|newest| self.plan.holds_in(newest)) {
            Some(newest) => {
                self.rules = newest.rules;
                Ok(())
            }
            None => Err(Trouble::Stale),
        }
    }

    /// Drops the pending copies of slots that are left out.
    fn drop_left_out(&mut self) {
        let destinations = &self.destinations;
        self.large.retain(|named, _| destinations.of_named(named) != 0);
        self.given_up.retain(|named| destinations.of_named(named) != 0);
        self.left_out = true;
    }

    /// Lets sweeps remove the copies of slots that were left out, when no more of them arrive.
    fn release_left_out(&mut self) {
        if !std::mem::take(&mut self.left_out) {
            return;
        }
        let kept = self.destinations.pairs();
        self.filled.keep(|slot, group| kept.contains(&(slot, group)));
        // A sweep also removes the mark of this copy from a target that receives nothing more.
        self.lanes.retain(|group, _| kept.iter().any(|(_, to)| to == group));
    }

    /// Keeps promotions out of the groups until the result is dropped. Fails if one has begun.
    fn inside(&self) -> Result<Vec<Inside<'m>>, Trouble> {
        let source = self.plan.source.group;
        let each = self
            .lanes
            .keys()
            .map(|target| self.mover.exclusion.enter(self.moment, [source, *target]));
        each.collect::<Option<Vec<_>>>().ok_or(Trouble::Stale)
    }

    /// Copies some keys, then pieces of large ones for the same length of time. Otherwise, keys
    /// that are constantly written to could keep large ones waiting.
    pub(super) async fn step(&mut self) -> Result<(), Trouble> {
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
            self.mover.board.estimate(self.plan.source.group, self.walk.estimate(self.found));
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
        self.mover.board.estimate(self.plan.source.group, self.walk.estimate(self.found));
        if part.is_last {
            self.snapshot = None;
        }
        Ok(copied)
    }

    /// Handles the result of writing to a target. Returns whether the target can take more.
    fn take_written(&mut self, written: Result<Vec<Named>, (u32, Trouble)>) -> bool {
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
    async fn read_written(&mut self, patience: Duration) -> Result<(), Trouble> {
        let Self { keys, large, given_up, destinations, snapshot, flushed, .. } = self;
        let (lost_track, has_new_functions) = (&mut self.lost_track, &mut self.has_new_functions);
        let tell = |command: &Command<'_>, touched: Touched<'_>| match touched {
            Touched::Everything => *lost_track = true,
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
                let mirror = large.get_mut(&named);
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

    /// Copies function libraries to the targets, if they may have changed.
    pub(super) async fn bring_functions(&mut self) -> Result<(), Trouble> {
        if !std::mem::take(&mut self.has_new_functions) {
            return Ok(());
        }
        for group in self.slots().into_values().collect::<BTreeSet<u32>>() {
            let Some(place) = self.plan.targets.get(&group) else { continue };
            let mut target = self.mover.open(place).await?;
            self.mover.bring_functions(&mut self.source, &mut target, group).await?;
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

    /// Opens connections to groups that receive their first keys.
    async fn open_lanes(&mut self, groups: BTreeSet<u32>) -> Result<(), Trouble> {
        for group in groups {
            let place = self.plan.targets.get(&group);
            let Some(place) = place.filter(|_| !self.lanes.contains_key(&group)) else { continue };
            let file = self.mover.files.take()?;
            match self.open_lane(place, file).await {
                Ok(lane) => drop(self.lanes.insert(group, lane)),
                Err(trouble @ (Trouble::Lost(_) | Trouble::Stale)) => return Err(trouble),
                Err(trouble) => self.block(group, trouble),
            }
        }
        Ok(())
    }

    async fn open_lane(
        &self,
        place: &'p GroupMaster,
        file: File,
    ) -> Result<Lane<'p, N::Connection>, Trouble> {
        if self.destinations.are_of_change() {
            self.mover.compare(self.plan, place).await?;
        }
        let mut link = self.mover.open(place).await?;
        link.hurry(self.most);
        if !self.destinations.are_of_change() {
            self.mover.ensure_cleared((self.plan.source.group, place.group), &link.run_id)?;
        }
        let counters = Counters::of(&mut link).await?;
        let (target, count) = ((place.address.as_str(), link.run_id.as_str()), counters.evicted);
        self.mover.board.evicted(self.plan.source.group, target, count..count);
        let slots = self.slots().into_iter().filter(|(_, target)| *target == place.group);
        let counts = ForeignCounts::of_group(self.plan.source.group, slots.map(|(slot, _)| slot));
        let mut lane = Lane::new(place, (link, file), counts, counters);
        lane.must_fit = self.plan.must_fit.contains(&place.group);
        if lane.must_fit {
            lane.replica = Box::pin(self.smallest_replica(place.group)).await?;
        }
        Ok(lane)
    }

    /// Whether it can continue: no step has failed, and no target was given up.
    pub(super) fn is_whole(&self) -> bool {
        !self.is_broken && self.destinations.are_whole()
    }

    /// Gives up a target.
    fn block(&mut self, group: u32, why: Trouble) {
        self.lanes.remove(&group);
        self.destinations.give_up(group);
        self.drop_left_out();
        self.blocked.insert(group, why);
    }
}

/// Converts a time to live in ms from PTTL's format to RESTORE's, where 0 means none.
pub(super) fn time_to_live(left: i64) -> i64 {
    match left {
        // The key has no time to live, or has expired by now.
        i64::MIN..0 => 0,
        left => left.max(1),
    }
}
