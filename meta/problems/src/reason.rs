//! A reason as a value, and the code of one that has been stored as text.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::{fmt, io};

use codis_conventions::server_errors::NoAnswer;

use crate::{Phrase, Problem, Values, catalogue, fill, reasons};

/// The arguments of problems, phrases and reasons that may be the English text of a reason.
const NESTED: [&str; 6] = ["reason", "command", "obstacle", "remedy", "step", "steps"];

/// Why something has happened or failed: a row of [`reasons`] with its arguments, or a problem.
/// It is displayed in English.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reason {
    english: &'static str,
    arguments: Values,
}

impl Reason {
    /// The words of another program, which are never translated.
    #[must_use]
    pub fn quote(text: impl fmt::Display) -> Self {
        crate::reason!(Quote { text })
    }

    /// Whether it is of this row.
    #[must_use]
    pub fn is(&self, code: reasons::Code) -> bool {
        self.english == reasons::ENTRIES[code as usize].english
    }

    /// No answer has arrived within this time.
    #[must_use]
    pub fn timeout(limit: std::time::Duration) -> Self {
        crate::reason!(Timeout { time: format_args!("{limit:?}") })
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&fill(self.english, &self.arguments))
    }
}

impl std::error::Error for Reason {}

impl From<reasons::Arguments> for Reason {
    fn from(arguments: reasons::Arguments) -> Self {
        let (entry, arguments) = arguments.take();
        Self { english: entry.english, arguments }
    }
}

impl From<Problem> for Reason {
    fn from(problem: Problem) -> Self {
        match catalogue::ENTRIES.iter().find(|entry| entry.code == problem.code) {
            Some(entry) => Self { english: entry.english, arguments: problem.arguments },
            None => Self::quote(problem.text),
        }
    }
}

/// Why a connection has failed.
impl From<&io::Error> for Reason {
    fn from(error: &io::Error) -> Self {
        use io::ErrorKind as Kind;
        if let Some(reason) = error.get_ref().and_then(|inner| inner.downcast_ref::<Self>()) {
            return reason.clone();
        }
        if let Some(NoAnswer(limit)) = error.get_ref().and_then(|inner| inner.downcast_ref()) {
            return Self::timeout(*limit);
        }
        // An error of our own says more than its kind.
        match error.raw_os_error().map(|_| error.kind()) {
            Some(Kind::ConnectionRefused) => crate::reason!(ConnectionRefused {}),
            Some(Kind::ConnectionReset | Kind::BrokenPipe) => crate::reason!(ConnectionClosed {}),
            Some(Kind::HostUnreachable | Kind::NetworkUnreachable) => crate::reason!(NoRoute {}),
            _ => Self::quote(error),
        }
    }
}

/// What the code of a reason begins with in a phrase, because a problem may have the same name.
pub(crate) const PREFIX: &str = "reason.";

/// The code and the English text of everything that a reason can be. If several of them fit a
/// text, the first one is right: it begins with another reason, or has more words of its own.
static TEMPLATES: LazyLock<Vec<(String, &str)>> = LazyLock::new(|| {
    let reasons = reasons::ENTRIES.iter().map(|it| (format!("{PREFIX}{}", it.code), it.english));
    let problems = catalogue::ENTRIES.iter().map(|entry| (entry.code.to_owned(), entry.english));
    let own_bytes = |text: &str| text.split(['{', '}']).step_by(2).map(str::len).sum::<usize>();
    let mut all: Vec<_> = reasons.chain(problems).filter(|(_, it)| own_bytes(it) > 0).collect();
    all.sort_by_cached_key(|(_, it)| Reverse((it.starts_with("{reason}"), own_bytes(it))));
    all
});

/// The code and the arguments of a reason that the state has as English text. `None` for the words
/// of another program.
#[must_use]
pub fn recognised(text: &str) -> Option<Phrase> {
    let fits =
        |(code, english): &'static (String, &str)| Some((code, arguments_of(english, text)?));
    let (code, arguments) = TEMPLATES.iter().filter(|_| !text.is_empty()).find_map(fits)?;
    Some(Phrase { code: code.clone(), reasons: reasons_among(&arguments), arguments })
}

/// The arguments that are reasons themselves.
pub(crate) fn reasons_among(arguments: &Values) -> BTreeMap<String, Phrase> {
    let nested = arguments.iter().filter(|(name, _)| NESTED.contains(&name.as_str()));
    nested.filter_map(|(name, text)| Some((name.clone(), recognised(text)?))).collect()
}

/// The arguments with which `english` gives `text`, if there are any.
fn arguments_of(english: &str, text: &str) -> Option<Values> {
    let mut pieces = english.split('{').peekable();
    let beginning = pieces.next()?;
    let (mut rest, mut arguments) = (text.strip_prefix(beginning)?, Values::new());
    while let Some(piece) = pieces.next() {
        let (name, after) = piece.split_once('}')?;
        let value;
        (value, rest) = match pieces.peek() {
            Some(_) => rest.split_once(after)?,
            None => (rest.strip_suffix(after)?, ""),
        };
        // Otherwise it could be the words of another reason, which contains this one.
        let is_word = beginning.is_empty() && arguments.is_empty() && name != "reason";
        if is_word && value.contains(' ') {
            return None;
        }
        arguments.insert(name.to_owned(), value.to_owned());
    }
    rest.is_empty().then_some(arguments)
}
