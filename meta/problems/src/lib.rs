//! What operators are told, as codes with arguments, and the texts for these codes.
//!
//! To add a problem, add a row to [`catalogue`], and make it with [`problem!`] in the rule that
//! finds it. Then run `make problems` for the reference page. The compiler checks the arguments of
//! the rule against the row, and a test checks both texts against them.
//!
//! [`reasons`] has what problems give as their `reason`, and [`phrases`] has the texts that are no
//! problems. This crate finds no problems itself.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use codis_proto::admin::v1 as api;
pub use codis_proto::problem::v1::{Effect, Phrase, Problem, Remedy, Severity, Subject};

/// A row of a table.
#[derive(Debug)]
pub struct Entry<Class> {
    /// The code.
    pub code: &'static str,
    /// The names of its arguments.
    pub arguments: &'static [&'static str],
    /// For a problem: its severity, effect and remedy.
    pub class: Class,
    /// The text, in which `{name}` stands for an argument.
    pub english: &'static str,
    /// The same in Simplified Chinese. The web page fills it in.
    pub chinese: &'static str,
}

/// Declares `ENTRIES`, and the enums `Code` and `Arguments` with a variant for each row.
macro_rules! table {
    ($class:ty; $(
        $code:ident { $($name:ident),* } $($severity:ident $effect:ident $remedy:ident)?
            $english:literal $chinese:literal;
    )*) => {
        /// The rows, in the order of [`Code`].
        pub static ENTRIES: &[$crate::Entry<$class>] = &[$($crate::Entry {
            code: stringify!($code),
            arguments: &[$(stringify!($name)),*],
            class: ($(Severity::$severity, Effect::$effect, Remedy::$remedy)?),
            english: $english,
            chinese: $chinese,
        }),*];

        /// A code without its arguments.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[allow(missing_docs, reason = "its row explains it")]
        pub enum Code { $($code),* }

        /// A code with its arguments.
        #[derive(Debug)]
        #[allow(missing_docs, reason = "its row explains it")]
        pub enum Arguments { $($code { $($name: $crate::Argument),* }),* }

        impl Arguments {
            pub(crate) fn take(self) -> (&'static $crate::Entry<$class>, $crate::Phrase) {
                let (code, values) = match self {
                    $(Self::$code { $($name),* } => (Code::$code, vec![$($name),*])),*
                };
                let entry = &ENTRIES[code as usize];
                (entry, $crate::reason::phrase(entry.code, entry.arguments, values))
            }
        }
    };
}

pub mod catalogue;
pub mod consent;
pub mod phrases;
mod reason;
pub mod reasons;
#[cfg(feature = "grpc")]
mod status;

pub use catalogue::Code;
pub use reason::{Argument, Reason, ToReason};
#[cfg(feature = "grpc")]
pub use status::{attach, attached, unavailable};

type Values = BTreeMap<String, String>;

/// Makes a [`Problem`]: `problem!(MemberSilent { member: id, address })`. An argument is anything
/// that has `to_string`. Those named `reason`, `command`, `obstacle`, `remedy`, `step` and `steps`
/// need [`ToReason`], and keep their codes.
#[macro_export]
macro_rules! problem {
    ($($row:tt)*) => { $crate::Problem::from($crate::arguments!(catalogue $($row)*)) };
}

/// Makes a [`Phrase`], in the same way as [`problem!`].
#[macro_export]
macro_rules! phrase {
    ($($row:tt)*) => { $crate::Phrase::from($crate::arguments!(phrases $($row)*)) };
}

/// Makes a [`Reason`], in the same way as [`problem!`].
#[macro_export]
macro_rules! reason {
    ($($row:tt)*) => { $crate::Reason::from($crate::arguments!(reasons $($row)*)) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! arguments {
    (= $kind:ident $name:ident) => { $crate::arguments!(= $kind $name $name) };
    (= reason $name:ident $value:expr) => {
        $crate::Argument::Reason($crate::ToReason::to_reason(&$value))
    };
    (= command $($rest:tt)*) => { $crate::arguments!(= reason $($rest)*) };
    (= obstacle $($rest:tt)*) => { $crate::arguments!(= reason $($rest)*) };
    (= remedy $($rest:tt)*) => { $crate::arguments!(= reason $($rest)*) };
    (= step $($rest:tt)*) => { $crate::arguments!(= reason $($rest)*) };
    (= steps $($rest:tt)*) => { $crate::arguments!(= reason $($rest)*) };
    (= $kind:ident $name:ident $value:expr) => { $crate::Argument::Text($value.to_string()) };
    ($table:ident $code:ident { $($name:ident $(: $value:expr)?),* $(,)? }) => {
        $crate::$table::Arguments::$code {
            $($name: $crate::arguments!(= $name $name $($value)?)),*
        }
    };
}

impl From<catalogue::Arguments> for Problem {
    fn from(arguments: catalogue::Arguments) -> Self {
        let (entry, Phrase { code, arguments, reasons }) = arguments.take();
        let value = |name: &str| arguments.get(name).cloned().unwrap_or_default();
        let subject = Subject {
            gid: value("group").parse().unwrap_or(0),
            server: value("server"),
            sentinel: value("sentinel"),
            member: value("member").parse().unwrap_or(0),
            proxy: value("proxy"),
        };
        let (severity, effect, remedy) = entry.class;
        Self {
            code,
            severity: severity.into(),
            subject: Some(subject),
            effect: effect.into(),
            remedy: remedy.into(),
            text: fill(entry.english, &arguments),
            reasons,
            arguments,
            ..Self::default()
        }
    }
}

impl From<phrases::Arguments> for Phrase {
    fn from(arguments: phrases::Arguments) -> Self {
        arguments.take().1
    }
}

impl Code {
    /// Whether a problem has this code.
    #[must_use]
    pub fn is_of(self, problem: &Problem) -> bool {
        catalogue::ENTRIES[self as usize].code == problem.code
    }
}

/// Replaces each `{name}`. Braces in the values stay, because keys and errors may have them.
fn fill(text: &str, arguments: &Values) -> String {
    let mut pieces = text.split('{');
    let mut filled = pieces.next().unwrap_or_default().to_owned();
    for (name, rest) in pieces.filter_map(|piece| piece.split_once('}')) {
        filled.extend([arguments.get(name).map_or("", String::as_str), rest]);
    }
    filled
}

/// The English and the Chinese text of each problem, phrase and reason, by its code in a phrase.
pub static TEXTS: LazyLock<BTreeMap<String, [&str; 2]>> = LazyLock::new(|| {
    fn rows<Class>(
        prefix: &'static str,
        entries: &'static [Entry<Class>],
    ) -> impl Iterator<Item = (String, [&'static str; 2])> {
        entries.iter().map(move |it| (format!("{prefix}{}", it.code), [it.english, it.chinese]))
    }
    let own = rows("", catalogue::ENTRIES).chain(rows("", phrases::ENTRIES));
    own.chain(rows(reason::PREFIX, reasons::ENTRIES)).collect()
});

/// A phrase in English; its code if this release does not know it.
#[must_use]
pub fn english(phrase: &Phrase) -> String {
    let Some([text, _]) = TEXTS.get(&phrase.code) else { return phrase.code.clone() };
    let mut values = phrase.arguments.clone();
    // The state has no texts of the reasons inside a reason.
    for (name, reason) in &phrase.reasons {
        values.entry(name.clone()).or_insert_with(|| english(reason));
    }
    fill(text, &values)
}

/// The Chinese text of a code, with its reasons translated too. `words.js` does the same.
fn in_chinese(code: &str, values: &Values, reasons: &BTreeMap<String, Phrase>) -> Option<String> {
    let mut values = values.clone();
    if let Some(name) = values.get_mut("role") {
        *name = if name == role(true) { "主节点" } else { "从节点" }.to_owned();
    }
    for (name, reason) in reasons {
        let text = in_chinese(&reason.code, &reason.arguments, &reason.reasons);
        values.extend(text.map(|text| (name.clone(), text)));
    }
    Some(fill(TEXTS.get(code)?[1], &values))
}

/// Puts what a problem means for clients before its text.
pub fn lead_with(problem: &mut Problem, impact: Phrase) {
    problem.text.insert_str(0, &english(&impact));
    problem.impact = Some(impact);
}

/// A problem in Chinese; in English if this release does not know its code.
#[must_use]
pub fn chinese(problem: &Problem) -> String {
    let Some(text) = in_chinese(&problem.code, &problem.arguments, &problem.reasons) else {
        return problem.text.clone();
    };
    let impact = problem.impact.as_ref();
    let impact = impact.and_then(|it| in_chinese(&it.code, &it.arguments, &it.reasons));
    impact.unwrap_or_default() + &text
}

/// The text of a server's problem without the server's name, for a row that has the name already.
#[must_use]
pub fn predicate(problem: &Problem) -> String {
    let entry = catalogue::ENTRIES.iter().find(|entry| entry.code == problem.code);
    let rest = entry.and_then(|it| it.english.strip_prefix("{role} {server} of group {group} "));
    rest.map_or_else(|| problem.text.clone(), |rest| fill(rest, &problem.arguments))
}

/// The English texts, for the fields that people read.
pub fn texts<'a>(problems: impl IntoIterator<Item = &'a Problem>) -> Vec<String> {
    problems.into_iter().map(|problem| problem.text.clone()).collect()
}

/// The argument `role` of a server.
#[must_use]
pub fn role(is_master: bool) -> &'static str {
    if is_master { "master" } else { "replica" }
}

/// A reply that has each of its `problems` also as English text in `notes`.
pub trait Notes: Sized {
    /// Adds a problem to both fields.
    fn note(&mut self, problem: Problem);

    /// Adds these problems.
    #[must_use]
    fn with_notes(mut self, problems: impl IntoIterator<Item = Problem>) -> Self {
        problems.into_iter().for_each(|problem| self.note(problem));
        self
    }
}

macro_rules! notes {
    ($($reply:ty),*) => {$(
        impl Notes for $reply {
            fn note(&mut self, problem: Problem) {
                self.notes.push(problem.text.clone());
                self.problems.push(problem);
            }
        }
    )*};
}

notes! {
    api::Changed, api::MemoryEstimate, api::SlowLog, api::MovesChecked,
    api::PlacementSuggestions, api::ProxyDone, api::RebalancePlan,
    api::ReleasedServer, api::ShapePlan, codis_proto::link::v1::Done
}
