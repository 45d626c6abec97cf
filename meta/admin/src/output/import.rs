//! The progress of an import.

use super::tables::bytes;
use super::{Output, progress_bar};
use codis_conventions::text::count;
use codis_import::{Phase, Progress, Seen, SourceProgress};
use indicatif::ProgressBar;
use std::time::{Duration, Instant};

/// How often a line is printed if there is no terminal.
const LINE_EVERY: Duration = Duration::from_secs(5);

/// An updating line on a terminal, else lines of text.
pub(crate) struct ImportBar {
    bar: ProgressBar,
    printed: Instant,
    /// When the rate was last computed, and how much had been copied by then.
    last: (Instant, u64),
    rate: u64,
    troubles: usize,
    notes: usize,
}

impl ImportBar {
    pub(crate) fn new(output: &Output) -> Self {
        let now = Instant::now();
        let bar = progress_bar(output.is_for_people());
        Self { bar, printed: now, last: (now, 0), rate: 0, troubles: 0, notes: 0 }
    }

    /// Shows the progress, and reports new problems at once.
    pub(crate) fn show(&mut self, output: &Output, progress: &Progress) {
        let seen = progress.seen();
        let done = seen.keys + seen.commands;
        let passed = self.last.0.elapsed();
        if passed >= Duration::from_secs(1) {
            let rate = (done - self.last.1) as f64 / passed.as_secs_f64();
            self.rate = rate as u64;
            self.last = (Instant::now(), done);
        }
        for trouble in seen.not_copied.iter().skip(self.troubles) {
            self.troubles += 1;
            self.say(output, &format!("not copied: {trouble}"));
        }
        for note in seen.notes.iter().skip(self.notes) {
            self.notes += 1;
            self.say(output, note);
        }
        self.bar.set_message(words(&seen, self.rate));
        if self.bar.is_hidden() && self.printed.elapsed() >= LINE_EVERY {
            self.printed = Instant::now();
            match output.is_for_people() {
                true => output.said(&words(&seen, self.rate)),
                false => output.json_line(&seen),
            }
        }
    }

    /// Prints a sentence above the updating line.
    pub(crate) fn say(&self, output: &Output, sentence: &str) {
        if self.bar.is_hidden() { output.said(sentence) } else { self.bar.println(sentence) }
    }

    /// Removes the updating line, and prints what was copied.
    pub(crate) fn finish(self, output: &Output, progress: &Progress) {
        self.bar.finish_and_clear();
        let seen = progress.seen();
        match output.is_for_people() {
            true => output.said(&copied(&seen)),
            false => output.json_line(&seen),
        }
    }
}

/// What the verdict of an import rests on.
pub(crate) fn comparison(seen: &Seen) -> Option<String> {
    let values = count(seen.compared_values, "value");
    seen.comparison
        .map(|_| format!("compared: all that the source shows, {values} with their expiry"))
}

fn copied(seen: &Seen) -> String {
    let (keys, commands) = (count(seen.keys, "key"), count(seen.commands, "command"));
    let mut text = format!("{keys}, {}, {commands}", bytes(seen.bytes));
    if seen.skipped > 0 {
        text += &format!(", {} skipped", count(seen.skipped, "key"));
    }
    if seen.deleted > 0 {
        text += &format!(", {} deleted", count(seen.deleted, "key"));
    }
    if seen.compared > 0 {
        text += &format!("; {} compared", count(seen.compared, "key"));
    }
    text
}

fn words(seen: &Seen, rate: u64) -> String {
    format!("{}; {}, {rate}/s", sources(&seen.sources), copied(seen))
}

fn sources(sources: &[SourceProgress]) -> String {
    let count = |phase| sources.iter().filter(|source| source.phase == phase).count();
    let waiting = count(Phase::Waiting);
    let sum = |of: fn(&SourceProgress) -> u64| sources.iter().map(of).sum::<u64>();
    if sources.is_empty() {
        return "starting".to_owned();
    }
    if waiting > 0 {
        return format!("{waiting} of {} sources are creating their snapshots", sources.len());
    }
    if count(Phase::Snapshot) > 0 {
        let (read, size) =
            (sum(|source| source.snapshot_bytes), sum(|source| source.snapshot_size));
        let of = if size > 0 { format!(" of {}", bytes(size)) } else { String::new() };
        return format!("snapshot, {}{of}", bytes(read));
    }
    if count(Phase::Ended) == sources.len() {
        return "comparing".to_owned();
    }
    let phase = if count(Phase::Comparing) > 0 { "comparing" } else { "live" };
    format!("{phase}, {} behind", bytes(sum(|source| source.behind_bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slowest_source_determines_the_progress_of_an_import() {
        let source = |phase, snapshot_bytes, snapshot_size, behind_bytes| SourceProgress {
            source: "a:1".into(),
            phase,
            snapshot_bytes,
            snapshot_size,
            behind_bytes,
            waiting_bytes: 0,
        };
        let live = source(Phase::Live, 2048, 2048, 5);
        let reading = source(Phase::Snapshot, 1024, 2048, 0);
        let waiting = source(Phase::Waiting, 0, 0, 0);
        assert_eq!(sources(&[live.clone(), live.clone()]), "live, 10 B behind");
        assert_eq!(sources(&[live.clone(), reading.clone()]), "snapshot, 3.0 KB of 4.0 KB");
        assert_eq!(
            sources(&[live, reading, waiting]),
            "1 of 3 sources are creating their snapshots"
        );
    }
}
