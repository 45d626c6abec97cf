//! Asks for confirmation before changes that cannot be undone.

use crate::Failure;
use crate::cli::MoveConsent;
use codis_problems::consent;
use codis_proto::admin::v1::Harm;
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

/// Continues if each of these harms has its flag, or the operator accepts it on the terminal.
/// Returns whether the operator was asked.
///
/// # Errors
/// A harm is not accepted. With `--confirm`, nobody is asked.
pub(crate) fn accept(
    needs: impl Iterator<Item = Harm>,
    MoveConsent { confirm, allow }: MoveConsent,
) -> Result<bool, Failure> {
    let what = |harm| match harm {
        Harm::Eviction if allow.eviction => None,
        Harm::Separation if allow.separation => None,
        Harm::ModuleLoss if allow.module_loss => None,
        Harm::Eviction => Some((harm, "this makes servers evict keys")),
        Harm::Separation => Some((harm, "this separates keys that are used together")),
        _ => Some((harm, "this leaves data of modules behind")),
    };
    let open = Vec::from_iter(needs.filter_map(what));
    if !open.is_empty() && (confirm || !has_terminal()) {
        let refusals = Vec::from_iter(open.iter().map(|(harm, _)| consent::refusal(*harm).text));
        return Err(Failure::Said(format!("nothing was done:\n  {}", refusals.join("\n  "))));
    }
    open.iter().try_for_each(|(_, what)| ask(what, false)).map(|()| !open.is_empty())
}

/// What a call allows: the accepted `needs` of its check, and all harms with a flag. The leader may
/// hear of another request between the check and the call.
pub(crate) fn allows(mut needs: Vec<i32>, MoveConsent { allow, .. }: MoveConsent) -> Vec<i32> {
    needs.extend(allow.eviction.then_some(i32::from(Harm::Eviction)));
    needs.extend(allow.separation.then_some(i32::from(Harm::Separation)));
    needs.extend(allow.module_loss.then_some(i32::from(Harm::ModuleLoss)));
    needs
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
