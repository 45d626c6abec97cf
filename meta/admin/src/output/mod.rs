//! Prints replies, for people or for scripts.
//!
//! `status` prints that command, `tables` the state as tables,
//! `moves` the moves of slots, and `cross_slot` the requests
//! whose keys must be together. `words` describes changes as sentences. `progress` shows the
//! progress of a sync, `waiting` that of moves, and `import` that of an import. `backups` and
//! `losses` show those. JSON is generated from the messages themselves, with the field names of the
//! .proto files.

pub(crate) mod backups;
mod cross_slot;
mod diagnosis;
mod folding;
mod import;
mod losses;
mod memory;
mod moves;
mod operations;
mod progress;
pub(crate) mod restore;
mod risks;
pub(crate) mod shape;
pub(crate) mod standby;
mod status;
mod tables;
mod users;
mod waiting;
mod words;

use crate::Failure;
use codis_member::json;
use indicatif::{ProgressBar, ProgressDrawTarget};
use prost::Message;
use std::fmt::Display;
use std::io::{IsTerminal as _, Write as _};

pub(crate) use cross_slot::{parted, suggestions};
pub(crate) use diagnosis::{key_memory, slow_log};
pub(crate) use folding::folded;
pub(crate) use import::{ImportBar, comparison};
pub(crate) use losses::losses;
pub(crate) use memory::memory;
pub(crate) use moves::{moves, plan, unsafe_move};
pub(crate) use operations::operations;
pub(crate) use progress::SyncBar;
pub(crate) use risks::risks;
pub(crate) use status::status;
pub(crate) use tables::{
    big_keys, groups, hot_keys, members, placement, proxies, sentinels, server_settings, settings,
    slots,
};
pub(crate) use users::users;
pub(crate) use waiting::{MoveBar, Progress, QUIET};
pub(crate) use words::{
    at_stake, changed, event, history, left, location, noted, problem, problems, released,
};

/// Where replies are printed, and in which format.
#[derive(Clone)]
pub(crate) struct Output {
    json: bool,
}

impl Output {
    /// Prints replies as JSON, or as text for people.
    pub(crate) fn new(json: bool) -> Self {
        Self { json }
    }

    /// Whether the output is text for people.
    pub(crate) fn is_for_people(&self) -> bool {
        !self.json
    }

    /// Prints a reply: the message of type `name` as JSON, or the result of `text`.
    ///
    /// # Errors
    /// Writing failed.
    pub(crate) fn answer<M: Message>(
        &self,
        name: &str,
        message: &M,
        text: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        self.print(name, message, true, text)
    }

    /// Prints one of several replies, as one line of JSON.
    ///
    /// # Errors
    /// Writing failed.
    pub(crate) fn line<M: Message>(
        &self,
        name: &str,
        message: &M,
        text: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        self.print(name, message, false, text)
    }

    /// Prints a sentence, unless the output is JSON.
    pub(crate) fn said(&self, sentence: &str) {
        if self.is_for_people() {
            // Lost if nobody reads it or the disk is full: the work goes on.
            let _ = writeln!(std::io::stdout(), "{sentence}");
        }
    }

    /// Prints a value that is not a message as one line of JSON, if the output is JSON.
    pub(crate) fn json_line(&self, value: &impl serde::Serialize) {
        if let (true, Ok(text)) = (self.json, serde_json::to_string(value)) {
            let _ = writeln!(std::io::stdout(), "{text}");
        }
    }

    fn print<M: Message>(
        &self,
        name: &str,
        message: &M,
        pretty: bool,
        text: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        let text = if self.json { as_json(name, message, pretty)? } else { text() };
        let mut out = std::io::stdout().lock();
        match writeln!(out, "{}", text.trim_end()).and_then(|()| out.flush()) {
            // The reader has closed the pipe, as `head` does.
            Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => {
                std::process::exit(0);
            }
            written => {
                written.map_err(|error| Failure::Said(format!("cannot write the output: {error}")))
            }
        }
    }
}

fn as_json<M: Message>(name: &str, message: &M, pretty: bool) -> Result<String, Failure> {
    let failed =
        |error: &dyn Display| Failure::Said(format!("cannot convert the reply to JSON: {error}"));
    let value = json::of(name, message).map_err(|error| failed(&error))?;
    let text = if pretty { serde_json::to_string_pretty(&value) } else { Ok(value.to_string()) };
    text.map_err(|error| failed(&error))
}

/// Prints why a command failed.
pub(crate) fn complain(failure: &Failure, json: bool) {
    if !json {
        eprintln!("codis-admin: {failure}");
        if matches!(failure, Failure::Call(error) if error.code() == "UNAUTHENTICATED") {
            eprintln!(
                "use --auth-file, or set CODIS_AUTH in the environment. White space before and after \
                 the password counts as part of it"
            );
        }
        return;
    }
    let (code, rule, problem) = match failure {
        Failure::Call(error) => (error.code(), error.rule(), error.problem()),
        Failure::Said(_) => ("FAILED".to_owned(), None, None),
    };
    let problem = problem.as_ref().map(json::of_problem);
    let error = serde_json::json!({
        "error": failure.to_string(), "code": code, "refusal": rule, "problem": problem,
    });
    eprintln!("{error}");
}

/// A figure with its error, such as `1200 ±8 %`. Without one, it is only marked as an estimate.
pub(crate) fn estimate(value: u64, error: Option<u64>, show: impl Fn(u64) -> String) -> String {
    match error {
        None => format!("~{}", show(value)),
        Some(0) => show(value),
        Some(error) => format!("{} ±{} %", show(value), (100 * error).div_ceil(value.max(1))),
    }
}

/// A bar on stderr. It is hidden unless it is `for_people` and stderr is a terminal.
fn progress_bar(for_people: bool) -> ProgressBar {
    let shown = for_people && std::io::stderr().is_terminal();
    let target = if shown { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    ProgressBar::with_draw_target(None, target)
}
