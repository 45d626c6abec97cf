//! The progress of moves, for commands that wait for them.

use super::moves::{left, micros, time, unsafe_move};
use super::tables::bytes;
use super::{Output, progress_bar};
use crate::Failure;
use codis_proto::admin::v1 as api;
use codis_proto::meta::v1 as meta;
use indicatif::{ProgressBar, ProgressStyle};
use meta::slot_action::Phase;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// How often a line is printed if there is no terminal.
const LINE_EVERY: Duration = Duration::from_secs(5);

/// Keys are usually safe within this time after the handover, so the wait is not mentioned.
pub(crate) const QUIET: Duration = Duration::from_millis(500);

/// The progress of moves.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Progress {
    slots: usize,
    slots_left: usize,
    /// How many slots have no move any more, and are not at their targets.
    pub(crate) slots_stayed: usize,
    keys: u64,
    bytes: u64,
    keys_a_second: u64,
    left: Option<Duration>,
    slowest_barrier_us: u64,
    /// How many keys the targets have evicted meanwhile.
    pub(crate) evicted: u64,
    /// What holds them up: each cause, with its sentence.
    troubles: BTreeMap<String, String>,
    /// The handovers of the slots whose keys are not safe yet.
    pub(crate) unsafe_moves: Vec<api::UnsafeMove>,
}

impl Progress {
    /// The progress of the slots in `awaited`, given with their target groups. `first` was seen at
    /// the start, `now` is the latest.
    pub(crate) fn of(awaited: &BTreeMap<u32, u32>, first: &api::Moves, now: &api::Moves) -> Self {
        let actions = now.moves.iter().filter_map(|one| Some((one, one.action.as_ref()?)));
        let open: Vec<_> = actions
            .filter(|(one, action)| awaited.get(&one.slot) == Some(&action.target))
            .collect();
        let is_moving =
            |action: &meta::SlotAction| !matches!(action.phase, None | Some(Phase::Pending(_)));
        let moving = open.iter().filter(|(_, action)| is_moving(action)).count() as u64;
        let sum = |of: fn(&api::MoveSource) -> u64| now.sources.iter().map(of).sum::<u64>();
        let keys_a_second = sum(|source| source.keys_a_second);
        // Slots that have not started are assumed to have as many keys as the moving ones.
        let all_moving = now.moves.iter().filter_map(|one| one.action.as_ref());
        let all_moving = all_moving.filter(|action| is_moving(action)).count() as u64;
        let keys_each = sum(|source| source.keys_total) / all_moving.max(1);
        let keys_left = sum(|source| source.keys_total.saturating_sub(source.keys_moved))
            + keys_each * (open.len() as u64 - moving);
        let failures = open.iter().map(|(one, action)| (one.slot, action.failure.as_str()));
        let failures = failures.filter(|(_, failure)| !failure.is_empty());
        let failures = failures.map(|(slot, why)| (why.to_owned(), format!("slot {slot}: {why}")));
        let mut troubles: BTreeMap<String, String> = failures.take(1).collect();
        let froms: BTreeSet<u32> = open.iter().map(|(one, _)| one.from).collect();
        let in_the_way = now.sources.iter().filter(|source| froms.contains(&source.gid));
        for api::MoveSource { gid, trouble, .. } in in_the_way.filter(|it| !it.trouble.is_empty()) {
            // This replaces the failure of a slot that has the same cause.
            troubles.insert(trouble.clone(), format!("group {gid}: {trouble}"));
        }
        if now.paused && !open.is_empty() {
            let paused = "moves are paused: `codis-admin slots resume` resumes them";
            troubles.insert(paused.to_owned(), paused.to_owned());
        }
        let mut unsafe_moves = now.unsafe_moves.clone();
        unsafe_moves.retain_mut(|one| {
            one.slots.retain(|slot| awaited.get(slot) == Some(&one.to));
            !one.slots.is_empty()
        });
        Self {
            slots: awaited.len(),
            slots_left: open.len(),
            slots_stayed: 0,
            // The counters start at 0 with each new leader.
            keys: now.keys_moved.checked_sub(first.keys_moved).unwrap_or(now.keys_moved),
            bytes: now.bytes_moved.checked_sub(first.bytes_moved).unwrap_or(now.bytes_moved),
            evicted: now.keys_evicted.checked_sub(first.keys_evicted).unwrap_or(now.keys_evicted),
            keys_a_second,
            left: if moving > 0 { left(keys_left, keys_a_second) } else { None },
            slowest_barrier_us: now.slowest_barrier_us,
            troubles,
            unsafe_moves,
        }
    }

    /// Whether all of the slots have finished moving and their keys are safe, or some are lost.
    pub(crate) fn is_over(&self) -> bool {
        (self.slots_left == 0 && self.unsafe_moves.is_empty())
            || self.unsafe_moves.iter().any(|one| one.lost)
    }

    pub(crate) fn slots_left(&self) -> usize {
        self.slots_left
    }

    fn slots_done(&self) -> usize {
        self.slots.saturating_sub(self.slots_left + self.slots_stayed)
    }

    fn words(&self) -> String {
        let left = self.left.map_or("?".to_owned(), time);
        format!(
            "{} keys, {}, {} keys/s, {left} left, slowest barrier {}",
            self.keys,
            bytes(self.bytes),
            self.keys_a_second,
            micros(self.slowest_barrier_us)
        )
    }
}

/// A progress bar on a terminal, else lines of text.
pub(crate) struct MoveBar {
    bar: ProgressBar,
    /// When the last line was printed.
    printed: Option<Instant>,
    /// The causes that have been reported. A move that is retried meets them again.
    causes: BTreeSet<String>,
    /// Since when handed-over keys have been waited for.
    unsafe_since: Option<Instant>,
    /// The targets whose evictions have been reported.
    evicting: BTreeSet<String>,
}

impl MoveBar {
    pub(crate) fn new(for_people: bool) -> Self {
        let bar = progress_bar(for_people);
        let style = ProgressStyle::with_template("[{bar:20}] {pos}/{len} slots, {msg}");
        bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
        let (causes, evicting) = Default::default();
        Self { bar, printed: None, causes, unsafe_since: None, evicting }
    }

    /// What holds the moves up, and has not been reported yet.
    fn news(&mut self, progress: &Progress) -> Vec<String> {
        let pending = progress.unsafe_moves.iter().filter(|one| !one.lost);
        let since = self.unsafe_since.unwrap_or_else(Instant::now);
        self.unsafe_since = pending.clone().next().map(|_| since);
        let pending = pending.filter(|_| since.elapsed() >= QUIET);
        let pending = pending.map(|one| (format!("{} {}", one.from, one.reason), unsafe_move(one)));
        let all = progress.troubles.clone().into_iter().chain(pending);
        all.filter_map(|(cause, sentence)| self.causes.insert(cause).then_some(sentence)).collect()
    }

    /// Shows the progress, and reports new problems at once.
    pub(crate) fn show(
        &mut self,
        output: &Output,
        moves: &api::Moves,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let troubles = self.news(progress);
        let is_new = !troubles.is_empty();
        let evicting =
            moves.evicting.iter().filter(|address| self.evicting.insert((*address).clone()));
        let evicting =
            evicting.map(|address| format!("warning: {address} is full and evicts keys"));
        for said in troubles.iter().map(|trouble| format!("waiting: {trouble}")).chain(evicting) {
            if self.bar.is_hidden() {
                output.said(&said);
            } else {
                self.bar.println(said);
            }
        }
        if !self.bar.is_hidden() {
            self.bar.set_length(progress.slots as u64);
            self.bar.set_position(progress.slots_done() as u64);
            self.bar.set_message(progress.words());
            return Ok(());
        }
        let is_due = self.printed.is_none_or(|printed| printed.elapsed() >= LINE_EVERY);
        if !is_due && !is_new && !progress.is_over() {
            return Ok(());
        }
        self.printed = Some(Instant::now());
        let done = progress.slots_done();
        output.line("codis.admin.v1.Moves", moves, || {
            format!("{done} of {} slots, {}", progress.slots, progress.words())
        })
    }

    pub(crate) fn finish(self) {
        self.bar.finish_and_clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(slot: u32, from: u32, target: u32, copying: bool, failure: &str) -> api::Move {
        let copying = copying.then_some(Phase::Copying(meta::slot_action::Copying {}));
        let phase = copying.or(Some(Phase::Pending(meta::slot_action::Pending {})));
        let failure = failure.to_owned();
        let action = Some(meta::SlotAction { target, failure, phase, ..Default::default() });
        api::Move { slot, from, action }
    }

    fn seen() -> api::Moves {
        let source = api::MoveSource {
            gid: 1,
            keys_total: 300,
            keys_moved: 100,
            keys_a_second: 50,
            trouble: "the target is full".into(),
            ..Default::default()
        };
        api::Moves {
            moves: vec![
                one(0, 1, 2, true, ""),
                one(1, 1, 2, true, ""),
                one(2, 1, 2, false, "a proxy did not answer"),
                one(3, 1, 7, true, ""),
            ],
            sources: vec![source],
            keys_moved: 1000,
            slowest_barrier_us: 2500,
            ..Default::default()
        }
    }

    #[test]
    fn progress_covers_only_the_awaited_slots() {
        let awaited = (0..5).map(|slot| (slot, 2)).collect();
        let first = api::Moves { keys_moved: 400, ..Default::default() };
        let progress = Progress::of(&awaited, &first, &seen());
        assert_eq!((progress.slots, progress.slots_done(), progress.keys), (5, 2, 600));
        // 200 keys are left in the three moving slots, and one more slot has not started.
        assert_eq!(progress.left, Some(Duration::from_secs(6)));
        assert!(progress.words().contains("slowest barrier 2.5 ms"), "{}", progress.words());
        let troubles: Vec<&str> = progress.troubles.values().map(String::as_str).collect();
        assert_eq!(troubles, ["slot 2: a proxy did not answer", "group 1: the target is full"]);
    }

    #[test]
    fn a_cause_is_reported_once_although_the_slots_and_every_attempt_repeat_it() {
        let (awaited, first) = ([(0, 2)].into(), api::Moves::default());
        let failed = api::Moves { moves: vec![one(0, 1, 2, true, "the target is full")], ..seen() };
        let retried = api::Moves { sources: Vec::new(), ..seen() };
        let mut bar = MoveBar::new(false);
        let mut news = |now| bar.news(&Progress::of(&awaited, &first, now));
        assert_eq!(news(&failed), ["group 1: the target is full"]);
        assert!(news(&retried).is_empty() && news(&failed).is_empty());
    }

    #[test]
    fn the_wait_ends_when_the_keys_of_the_awaited_slots_are_safe_or_lost() {
        let is_over = |slot, lost| {
            let one =
                api::UnsafeMove { from: 1, to: 2, slots: vec![slot], lost, ..Default::default() };
            let now = api::Moves { unsafe_moves: vec![one], ..Default::default() };
            Progress::of(&[(0, 2)].into(), &now, &now).is_over()
        };
        assert_eq!((is_over(0, false), is_over(0, true), is_over(1, false)), (false, true, true));
    }

    #[test]
    fn progress_ends_when_no_slot_moves_there_any_more_and_continues_under_another_leader() {
        let awaited = [(3, 2)].into();
        let first = api::Moves { keys_moved: 5000, ..Default::default() };
        let progress = Progress::of(&awaited, &first, &seen());
        assert!(progress.is_over(), "slot 3 goes elsewhere");
        assert_eq!(progress.keys, 1000);
    }
}
