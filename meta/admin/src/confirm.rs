//! Asks for confirmation before changes that cannot be undone.

use crate::Failure;
use std::io::{BufRead as _, IsTerminal as _, Write as _};

/// The operator's answer to a question.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Answer {
    Yes,
    No,
    /// There is no terminal.
    NobodyToAsk,
}

/// Continues if `given` (--confirm) is set, or if the operator answers yes on the terminal.
///
/// # Errors
/// The operator answered no, or there is no terminal.
pub(crate) fn ask(what: &str, given: bool) -> Result<(), Failure> {
    match answer(what, given)? {
        Answer::Yes => Ok(()),
        Answer::No => Err(Failure::Said("nothing was done".to_owned())),
        Answer::NobodyToAsk => {
            Err(Failure::Said(format!("{what}: use --confirm to do it without confirmation")))
        }
    }
}

/// Like [`ask`], but continues without a terminal unless `scripts_must_confirm`.
///
/// # Errors
/// As [`ask`].
pub(crate) fn ask_if(scripts_must_confirm: bool, what: &str, given: bool) -> Result<(), Failure> {
    ask(what, given || !scripts_must_confirm && !has_terminal())
}

fn has_terminal() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// The operator's answer. If `given` is set, it is yes without a question.
///
/// # Errors
/// Reading from or writing to the terminal failed.
pub(crate) fn answer(what: &str, given: bool) -> Result<Answer, Failure> {
    if given {
        return Ok(Answer::Yes);
    }
    if !has_terminal() {
        return Ok(Answer::NobodyToAsk);
    }
    eprint!("{what}. Continue? [y/N] ");
    let failed =
        |error: std::io::Error| Failure::Said(format!("cannot ask for confirmation: {error}"));
    std::io::stderr().flush().map_err(failed)?;
    let mut answer = String::new();
    std::io::stdin().lock().read_line(&mut answer).map_err(failed)?;
    Ok(if is_yes(&answer) { Answer::Yes } else { Answer::No })
}

fn is_yes(answer: &str) -> bool {
    ["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_yes_confirms() {
        assert!(is_yes("y\n") && is_yes("Yes\n") && is_yes(" YES "));
        assert!(!is_yes("\n") && !is_yes("n\n") && !is_yes("yep\n") && !is_yes(""));
    }
}
