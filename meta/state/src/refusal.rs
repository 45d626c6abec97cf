//! Refusals: a code for programs, and a message that tells people what to do.
//!
//! `docs/reference/refusals.md` explains each code.

use codis_proto::meta::v1::{self as pb, RefusalCode as Code};

/// Why a command changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    /// The kind of rule that was violated.
    pub code: Code,
    /// What failed, on what, and what to do.
    pub message: String,
}

impl Refusal {
    pub(super) fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Makes a change of several parts, each with its own rules: all of them, or none.
    pub(super) fn whole(
        data: &mut pb::State,
        change: impl FnOnce(&mut pb::State) -> Result<(), Self>,
    ) -> Result<(), Self> {
        let mut changed = data.clone();
        change(&mut changed)?;
        *data = changed;
        Ok(())
    }

    /// Returns a refusal if a rule does not hold.
    pub(super) fn unless(
        holds: bool,
        code: Code,
        message: impl FnOnce() -> String,
    ) -> Result<(), Self> {
        if holds { Ok(()) } else { Err(Self::new(code, message())) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documentation_explains_every_code_once() {
        let docs = include_str!("../../../docs/reference/refusals.md");
        let explained = docs.lines().filter_map(|line| {
            let (name, rest) = line.strip_prefix("| `")?.split_once("` | ")?;
            let (when, remedy) = rest.strip_suffix(" |")?.split_once(" | ")?;
            (!when.is_empty() && !remedy.is_empty()).then_some(name)
        });
        let codes = (1..).map_while(|number| Code::try_from(number).ok());
        let names = codes.map(|code| code.as_str_name().trim_start_matches("REFUSAL_CODE_"));
        assert_eq!(explained.collect::<Vec<_>>(), names.collect::<Vec<_>>());
    }
}
