//! The progress of a sync.

use super::{Output, progress_bar};
use crate::Failure;
use codis_proto::admin::v1 as api;
use indicatif::{ProgressBar, ProgressState, ProgressStyle};
use std::time::Duration;

/// A progress bar on a terminal, else lines of text.
pub(crate) struct SyncBar<'a> {
    output: &'a Output,
    addr: String,
    bar: ProgressBar,
    last: Option<api::SyncProgress>,
}

impl<'a> SyncBar<'a> {
    /// The progress of a sync of `addr` that has not started.
    pub(crate) fn new(output: &'a Output, addr: &str) -> Self {
        let bar = progress_bar(output.is_for_people());
        bar.enable_steady_tick(Duration::from_millis(200));
        Self { output, addr: addr.to_owned(), bar, last: None }
    }

    /// Shows a progress update.
    pub(crate) fn show(&mut self, step: &api::SyncProgress) -> Result<(), Failure> {
        if self.last.as_ref() == Some(step) {
            return Ok(());
        }
        let text = words(&self.addr, step);
        if step.total_bytes > 0 {
            let sizes = |state: &ProgressState, out: &mut dyn std::fmt::Write| {
                let sizes = [state.pos(), state.len().unwrap_or(0), state.per_sec() as u64];
                let [done, all, rate] = sizes.map(super::tables::bytes);
                let _ = write!(out, "{done}/{all} {rate}/s");
            };
            let style = ProgressStyle::with_template("{msg} [{bar:30}] {sizes}, {eta} left");
            let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
            self.bar.set_style(style.with_key("sizes", sizes));
            self.bar.set_length(step.total_bytes);
            self.bar.set_position(step.total_bytes.saturating_sub(step.left_bytes));
        }
        self.bar.set_message(text.clone());
        let same_phase = self.last.as_ref().is_some_and(|last| last.phase == step.phase);
        self.last = Some(*step);
        let done = step.phase() == api::sync_progress::Phase::Done;
        // One line for each update would be too many.
        if self.output.is_for_people() && (done || same_phase || !self.bar.is_hidden()) {
            return Ok(());
        }
        if self.output.is_for_people() {
            self.output.said(&text);
            return Ok(());
        }
        self.output.line("codis.admin.v1.SyncProgress", step, || text)
    }

    /// Prints the result.
    pub(crate) fn finish(self, done: bool) -> Result<(), Failure> {
        self.bar.finish_and_clear();
        let addr = &self.addr;
        self.output.said(&match done {
            true => format!("{addr} follows its master"),
            false => {
                format!("{addr} is being synced; `codis-admin group list` shows the progress")
            }
        });
        Ok(())
    }
}

fn words(addr: &str, step: &api::SyncProgress) -> String {
    use api::sync_progress::Phase;
    match step.phase() {
        Phase::Waiting if step.behind_another => {
            format!("{addr} is waiting: another server of its group is being synced")
        }
        Phase::Waiting => format!("{addr} is about to be synced"),
        Phase::Copying | Phase::Unspecified => format!("{addr} is copying its master's data"),
        Phase::Done => format!("{addr} follows its master"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_waits_for_another_one_only_where_there_is_one() {
        let phase = api::sync_progress::Phase::Waiting.into();
        let step = api::SyncProgress { phase, ..Default::default() };
        assert_eq!(words("a:1", &step), "a:1 is about to be synced");
        let queued = api::SyncProgress { behind_another: true, ..step };
        assert!(words("a:1", &queued).contains("another server"));
    }
}
