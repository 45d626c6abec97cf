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

mod batch;
mod begin;
mod bulk;
mod eviction;
mod field_times;
mod flushes;
mod lane;
mod notifications;
mod pace;
mod pieces;
mod snapshot;
mod step;
mod targets;
mod times_to_live;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{join, join_all};

use super::big::{Mirror, known};
use super::destinations::Destinations;
use super::exclusion::{Inside, Moment};
use super::filling::Filled;
use super::follow::{Followers, KeyFollower};
use super::foreign_counts::ForeignCounts;
use super::keys::{Keys, Named};
use super::link::{CALL_MAX, Link};
use super::memory::{Memory, Ranks};
use super::plan::{Placing, Plan, Rules};
use super::snapshot_history::SnapshotHistory;
use super::trouble::Trouble;
use super::walk::Walk;
use super::{Member, Mover, Servers, indexes};
use codis_client::{Net, request};
use lane::Lane;
use notifications::Expiries;
use snapshot::Snapshot;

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
        followers: &Followers<N::Connection>,
        snapshots: &mut SnapshotHistory,
    ) -> Result<Self, Trouble> {
        let mut source = mover.open(&plan.source).await?;
        if destinations.are_of_change() {
            // Each group is a target, too.
            let group = plan.source.group;
            mover.ensure_cleared((group, group), &source.run_id)?;
        }
        let filled = mover.filling.begin(destinations.pairs());
        let follower = mover.follow(&mut source).await?;
        followers.add(&follower);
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
        let mut snapshot =
            mover.snapshot((plan, &destinations, &walk), &mut source, followed, snapshots).await?;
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

    /// How long clients may wait for a handover.
    pub(super) fn deadline(&self) -> Duration {
        let masters = self.plan.targets.values().chain([&self.plan.source]);
        self.mover.distance(masters.map(|it| it.address.as_str())).barrier(self.rules.deadline)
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
        self.take_settings(&newest);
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
                self.take_settings(&newest);
                Ok(())
            }
            None => Err(Trouble::Stale),
        }
    }

    /// Takes the present settings, and the consent to evict that was given meanwhile.
    fn take_settings(&mut self, newest: &Plan) {
        self.rules = newest.rules.clone();
        for (_, lane) in self.lanes.iter_mut().filter(|(id, _)| !newest.must_fit.contains(id)) {
            (lane.must_fit, lane.replica) = (false, None);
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

    /// Whether it can continue: no step has failed, and no target was given up.
    pub(super) fn is_whole(&self) -> bool {
        !self.is_broken && self.destinations.are_whole()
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
