//! Progress counters of the moves, for operators.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use codis_problems::{Problem, Reason, problem, texts};
use codis_proto::admin::v1 as api;
use codis_state::reasons::text_of;
use parking_lot::Mutex;

use super::verdicts::Verdicts;

/// The period over which rates are measured.
const RECENT: Duration = Duration::from_secs(1);

/// How long a move may copy nothing before that is reported.
const STILL: Duration = Duration::from_secs(10);

/// See the module documentation. Empty while the member is not the leader.
#[derive(Debug, Default)]
pub struct Board {
    figures: Mutex<Figures>,
}

#[derive(Debug, Default)]
struct Figures {
    sources: BTreeMap<u32, Source>,
    slots_done: u64,
    keys_moved: u64,
    bytes_moved: u64,
    slowest_barrier: Duration,
    /// Why groups keep their old copies.
    kept: BTreeMap<u32, Problem>,
    /// Why groups keep keys that may be old copies.
    doubts: BTreeMap<u32, Problem>,
    verdicts: Verdicts,
    keys_evicted: u64,
    /// By the run id of a target.
    evictions: BTreeMap<String, Evictions>,
}

/// The part of a target's count of evicted keys that is included. It spans all attempts of all
/// groups that move slots there.
#[derive(Debug)]
struct Evictions {
    counts: Range<u64>,
    sources: BTreeSet<u32>,
}

#[derive(Debug, Default)]
struct Source {
    shown: api::MoveSource,
    recent: VecDeque<(Duration, StepResult)>,
    /// The addresses of its targets that have evicted keys.
    evicting: BTreeSet<String>,
    /// Why targets had no room, by group. It outlasts the next attempt, which may fail too.
    full: BTreeMap<u32, Problem>,
    /// When the running attempt began, or last copied something. `None` between attempts.
    progressed: Option<Duration>,
    /// Whether the running attempt has copied anything.
    has_copied: bool,
    /// How many attempts have lost their copies since the last handover, and why the last one has.
    restarts: Option<(u32, Reason)>,
}

/// The result of one step.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct StepResult {
    pub(super) keys: u64,
    pub(super) bytes: u64,
    pub(super) took: Duration,
}

impl Board {
    fn with(&self, group: u32, change: impl FnOnce(&mut Source)) {
        change(self.figures.lock().sources.entry(group).or_default());
    }

    /// Resets all counters.
    pub(crate) fn clear(&self) {
        *self.figures.lock() = Figures::default();
    }

    /// Slots begin to leave a group whose master is at `address`.
    pub(super) fn enter(&self, group: u32, address: &str) {
        self.with(group, |source| {
            source.shown.gid = group;
            address.clone_into(&mut source.shown.addr);
        });
    }

    /// No more slots leave the group.
    pub(super) fn leave(&self, group: u32) {
        let mut figures = self.figures.lock();
        figures.sources.remove(&group);
        figures.evictions.retain(|_, evictions| {
            evictions.sources.remove(&group);
            !evictions.sources.is_empty()
        });
    }

    pub(super) fn doing(&self, group: u32, doing: &Reason) {
        self.with(group, |source| source.shown.doing_code = Some(doing.clone().into()));
    }

    /// An attempt to move slots of the group begins.
    pub(super) fn attempt(&self, group: u32, now: Duration) {
        self.with(group, |source| (source.progressed, source.has_copied) = (Some(now), false));
    }

    /// The attempt has ended. With a `failure`, the next one copies everything again.
    pub(super) fn attempted(&self, group: u32, failure: Option<Reason>) {
        self.with(group, |source| {
            source.progressed = None;
            if let Some(reason) = failure.filter(|_| source.has_copied) {
                let before = source.restarts.take().map_or(0, |(count, _)| count);
                source.restarts = Some((before + 1, reason));
            }
        });
    }

    /// Why the group's moves wait.
    pub(super) fn trouble(&self, group: u32, trouble: &Reason) {
        self.with(group, |source| source.shown.trouble_code = Some(trouble.clone().into()));
    }

    /// Why a group keeps the old copies of moved keys; `None` if nothing is wrong.
    pub(super) fn keeps(&self, group: u32, why: Option<Problem>) {
        note(&mut self.figures.lock().kept, group, why);
    }

    /// Why a group keeps keys that may be old copies; `None` if it has none.
    pub(super) fn doubts(&self, group: u32, why: Option<Problem>) {
        note(&mut self.figures.lock().doubts, group, why);
    }

    /// Forgets the doubts of all other groups.
    pub(super) fn keep_doubts_of(&self, is_swept: impl Fn(u32) -> bool) {
        self.figures.lock().doubts.retain(|group, _| is_swept(*group));
    }

    /// Changes what is known about old copies.
    pub(super) fn judge(&self, change: impl FnOnce(&mut Verdicts)) {
        change(&mut self.figures.lock().verdicts);
    }

    /// What is known about old copies.
    #[must_use]
    pub fn verdicts(&self) -> Verdicts {
        self.figures.lock().verdicts.clone()
    }

    /// A target had no room for the keys of `group`.
    pub(super) fn full(&self, group: u32, target: u32, reason: &Reason) {
        let problem = problem!(TargetFull { group, target, reason });
        self.with(group, |source| drop(source.full.insert(target, problem)));
    }

    /// Forgets the full targets of `group` for which `is_so` is false.
    pub(super) fn still_full(&self, group: u32, is_so: impl Fn(u32) -> bool) {
        if let Some(source) = self.figures.lock().sources.get_mut(&group) {
            source.full.retain(|target, _| is_so(*target));
        }
    }

    /// A target's count of evicted keys has gone through `counts` since a copy from `group` began.
    pub(super) fn evicted(&self, group: u32, (address, run_id): (&str, &str), counts: Range<u64>) {
        let mut figures = self.figures.lock();
        let first = || Evictions { counts: counts.start..counts.start, sources: BTreeSet::new() };
        let known = figures.evictions.entry(run_id.to_owned()).or_insert_with(first);
        known.sources.insert(group);
        if counts.is_empty() && counts.start <= known.counts.end {
            return;
        }
        let before = known.counts.end - known.counts.start;
        known.counts = known.counts.start.min(counts.start)..known.counts.end.max(counts.end);
        let more = known.counts.end - known.counts.start - before;
        figures.keys_evicted += more;
        if figures.sources.entry(group).or_default().evicting.insert(address.to_owned()) {
            tracing::warn!("{address} evicts keys while slots move to it (maxmemory)");
        }
    }

    /// Sets the estimated number of keys to copy.
    pub(super) fn estimate(&self, group: u32, keys: u64) {
        self.with(group, |source| {
            let shown = &mut source.shown;
            shown.keys_total = keys.max(shown.keys_moved);
            let bytes = u128::from(shown.bytes_moved) * u128::from(shown.keys_total);
            let bytes = bytes / u128::from(shown.keys_moved.max(1));
            shown.bytes_total = u64::try_from(bytes).unwrap_or(u64::MAX);
        });
    }

    /// Records a step. The next one will have `batch` keys.
    pub(super) fn step(&self, group: u32, now: Duration, step: StepResult, batch: usize) {
        self.with(group, |source| source.shown.batch_keys = batch as u64);
        self.piece(group, now, step);
    }

    /// Records a piece of a large key. The key itself counts with its last piece.
    pub(super) fn piece(&self, group: u32, now: Duration, step: StepResult) {
        let mut figures = self.figures.lock();
        figures.keys_moved += step.keys;
        figures.bytes_moved += step.bytes;
        let source = figures.sources.entry(group).or_default();
        if step.keys > 0 {
            // Keys move again, so the problem is over.
            source.shown.trouble_code = None;
        }
        if step.keys > 0 || step.bytes > 0 {
            source.progressed = source.progressed.map(|_| now);
            source.has_copied = true;
        }
        source.shown.keys_moved += step.keys;
        source.shown.bytes_moved += step.bytes;
        source.recent.push_back((now, step));
        source.forget(now);
    }

    pub(super) fn done(&self, group: u32, slots: usize) {
        self.with(group, |source| source.restarts = None);
        self.figures.lock().slots_done += slots as u64;
    }

    /// Records how long a barrier held clients up.
    pub(super) fn barrier(&self, took: Duration) {
        let mut figures = self.figures.lock();
        figures.slowest_barrier = figures.slowest_barrier.max(took);
    }

    /// All counters at `now`.
    #[must_use]
    pub fn show(&self, now: Duration) -> api::Moves {
        let mut figures = self.figures.lock();
        let evicting = figures.sources.values().flat_map(|source| source.evicting.clone());
        let evicting: BTreeSet<String> = evicting.collect();
        let full = || figures.sources.values().flat_map(|source| source.full.values());
        let evicts = evicting.iter().map(|server| problem!(TargetEvicts { server }));
        let late = figures.sources.values().flat_map(|source| source.delays(now));
        let kept = || figures.kept.values().chain(figures.doubts.values());
        let (problems, kept) =
            (kept().chain(full()).cloned().chain(evicts).chain(late), texts(kept()));
        api::Moves {
            problems: problems.collect(),
            evicting: evicting.into_iter().collect(),
            full: texts(full()),
            keys_evicted: figures.keys_evicted,
            sources: figures.sources.values_mut().map(|source| source.show(now)).collect(),
            slots_done: figures.slots_done,
            keys_moved: figures.keys_moved,
            bytes_moved: figures.bytes_moved,
            slowest_barrier_us: micros(figures.slowest_barrier),
            kept,
            ..api::Moves::default()
        }
    }
}

/// Sets or removes the problem of a group, and logs a new one.
fn note(all: &mut BTreeMap<u32, Problem>, group: u32, why: Option<Problem>) {
    match why {
        Some(why) if all.get(&group) == Some(&why) => {}
        Some(why) => {
            tracing::warn!("{}", why.text);
            all.insert(group, why);
        }
        None => drop(all.remove(&group)),
    }
}

impl Source {
    /// Why the move takes longer than its data explains.
    fn delays(&self, now: Duration) -> impl Iterator<Item = Problem> {
        let (group, step) = (self.shown.gid, &self.shown.doing_code);
        let restarted = self.restarts.as_ref();
        let restarted =
            restarted.map(|(count, reason)| problem!(MoveRestarted { group, count, reason }));
        let still = self.progressed.map(|at| now.saturating_sub(at));
        // A known reason is reported already.
        let still = still.filter(|still| *still >= STILL && self.shown.trouble_code.is_none());
        let still =
            still.map(|it| problem!(MoveStandsStill { group, seconds: it.as_secs(), step }));
        restarted.into_iter().chain(still)
    }

    fn forget(&mut self, now: Duration) {
        let old = |(at, _): &(Duration, StepResult)| now.saturating_sub(*at) > RECENT;
        while self.recent.front().is_some_and(old) {
            self.recent.pop_front();
        }
    }

    fn show(&mut self, now: Duration) -> api::MoveSource {
        self.forget(now);
        let steps = || self.recent.iter().map(|(_, step)| step);
        let (group, reason) = (self.shown.gid, self.shown.trouble_code.as_ref());
        api::MoveSource {
            doing: text_of(self.shown.doing_code.as_ref()),
            trouble: text_of(reason),
            problem: reason.map(|reason| problem!(SourceWaits { group, reason })),
            keys_a_second: steps().map(|step| step.keys).sum(),
            bytes_a_second: steps().map(|step| step.bytes).sum(),
            longest_step_us: micros(steps().map(|step| step.took).max().unwrap_or_default()),
            ..self.shown.clone()
        }
    }
}

fn micros(length: Duration) -> u64 {
    u64::try_from(length.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evictions_count_once_across_attempts_and_sources_but_not_between_moves() {
        let board = Board::default();
        let evicted = |group, counts| {
            board.evicted(group, ("a:1", "run"), counts);
            board.show(Duration::ZERO).keys_evicted
        };
        assert_eq!((evicted(2, 50..100), evicted(1, 10..110), evicted(2, 50..105)), (50, 100, 100));
        assert_eq!(evicted(1, 130..130), 120, "another attempt has begun");
        board.leave(1);
        board.leave(2);
        assert_eq!(evicted(1, 500..507), 127);
    }

    #[test]
    fn a_move_that_stands_still_or_starts_again_is_a_problem_until_its_handover() {
        let board = Board::default();
        let second = Duration::from_secs(1);
        let shown = |seconds| texts(&board.show(second * seconds).problems);
        board.enter(7, "a:1");
        board.attempt(7, second);
        board.attempted(7, Some(Reason::quote("nothing was copied")));
        assert_eq!(shown(99), [""; 0]);
        board.attempt(7, second * 100);
        board.doing(7, &Reason::quote("copying"));
        board.step(7, second * 105, StepResult { keys: 1, ..StepResult::default() }, 1);
        board.step(7, second * 110, StepResult::default(), 1);
        assert_eq!(shown(114), [""; 0]);
        let still = "the move from group 7 has copied nothing for 10 s. Its current step: copying";
        assert_eq!(shown(115), [still]);
        board.attempted(7, Some(Reason::quote("a flush")));
        board.attempt(7, second * 200);
        board.step(7, second * 200, StepResult { keys: 1, ..StepResult::default() }, 1);
        let again = "the move from group 7 had to start again (attempts that failed: 1): a flush";
        assert_eq!(shown(201), [again]);
        board.done(7, 1);
        assert_eq!(shown(201), [""; 0]);
    }

    #[test]
    fn rates_cover_the_last_second_and_sums_cover_the_whole_term() {
        let board = Board::default();
        let ms = Duration::from_millis;
        for (at, took) in [(0, 9), (1500, 3), (2000, 2)] {
            board.step(7, ms(at), StepResult { keys: 10, bytes: 100, took: ms(took) }, 64);
        }
        let shown = board.show(ms(2100));
        assert_eq!((shown.keys_moved, shown.bytes_moved), (30, 300));
        let source = &shown.sources[0];
        assert_eq!((source.keys_moved, source.keys_a_second, source.bytes_a_second), (30, 20, 200));
        assert_eq!((source.longest_step_us, source.batch_keys), (3000, 64));
        assert_eq!(board.show(ms(9000)).sources[0].keys_a_second, 0);
        board.trouble(7, &Reason::quote("no room"));
        board.step(7, ms(9000), StepResult::default(), 64);
        assert_eq!(board.show(ms(9000)).sources[0].trouble, "no room");
        board.step(7, ms(9000), StepResult { keys: 1, ..StepResult::default() }, 64);
        assert_eq!(board.show(ms(9000)).sources[0].trouble, "", "keys move again");
        board.leave(7);
        let left = board.show(ms(9000));
        assert!(left.sources.is_empty() && left.keys_moved == 31);
    }
}
