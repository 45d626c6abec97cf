//! A reason as a value.

use std::{fmt, io};

use codis_conventions::server_errors::NoAnswer;

use crate::{Phrase, Problem, english, reasons};

/// What the code of a reason begins with in a phrase, because a problem may have the same name.
pub(crate) const PREFIX: &str = "reason.";

/// Why something has happened or failed: a row of [`reasons`] with its arguments, or a problem.
/// It is displayed in English, and stored and sent as a [`Phrase`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reason(Box<Phrase>);

impl Reason {
    /// Words without a code, such as those of another program. They are never translated.
    #[must_use]
    pub fn quote(text: impl fmt::Display) -> Self {
        crate::reason!(Quote { text })
    }

    /// Whether it is of this row.
    #[must_use]
    pub fn is(&self, code: reasons::Code) -> bool {
        self.0.code.strip_prefix(PREFIX) == Some(reasons::ENTRIES[code as usize].code)
    }

    /// No answer has arrived within this time.
    #[must_use]
    pub fn timeout(limit: std::time::Duration) -> Self {
        crate::reason!(Timeout { time: format_args!("{limit:?}") })
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&english(&self.0))
    }
}

impl std::error::Error for Reason {}

impl From<reasons::Arguments> for Reason {
    fn from(arguments: reasons::Arguments) -> Self {
        let (_, phrase) = arguments.take();
        Phrase { code: format!("{PREFIX}{}", phrase.code), ..phrase }.into()
    }
}

impl From<Problem> for Reason {
    fn from(Problem { code, arguments, reasons, .. }: Problem) -> Self {
        Phrase { code, arguments, reasons }.into()
    }
}

impl From<Phrase> for Reason {
    fn from(phrase: Phrase) -> Self {
        Self(Box::new(phrase))
    }
}

impl From<Reason> for Phrase {
    fn from(reason: Reason) -> Self {
        *reason.0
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

/// What may be given for an argument that is a reason. A text is not: it needs [`Reason::quote`],
/// so that no code gets lost unnoticed.
pub trait ToReason {
    /// The reason, with its code.
    fn to_reason(&self) -> Reason;
}

impl ToReason for Reason {
    fn to_reason(&self) -> Reason {
        self.clone()
    }
}

impl ToReason for Phrase {
    fn to_reason(&self) -> Reason {
        self.clone().into()
    }
}

impl ToReason for Problem {
    fn to_reason(&self) -> Reason {
        self.clone().into()
    }
}

impl ToReason for io::Error {
    fn to_reason(&self) -> Reason {
        self.into()
    }
}

impl<T: ToReason> ToReason for &T {
    fn to_reason(&self) -> Reason {
        (*self).to_reason()
    }
}

impl<T: ToReason> ToReason for Option<T> {
    fn to_reason(&self) -> Reason {
        self.as_ref().map_or_else(|| Reason::quote(""), T::to_reason)
    }
}

/// The value of an argument.
#[derive(Debug)]
pub enum Argument {
    /// It is shown as it is.
    Text(String),
    /// It is translated.
    Reason(Reason),
}

/// A code with these arguments. The English text of each reason is among the values too.
pub(crate) fn phrase(code: &str, names: &[&str], values: Vec<Argument>) -> Phrase {
    let mut phrase = Phrase { code: code.to_owned(), ..Phrase::default() };
    for (name, value) in names.iter().zip(values) {
        let text = match value {
            Argument::Text(text) => text,
            Argument::Reason(reason) if reason.is(reasons::Code::Quote) => reason.to_string(),
            Argument::Reason(reason) => {
                let text = reason.to_string();
                phrase.reasons.insert((*name).to_owned(), reason.into());
                text
            }
        };
        phrase.arguments.insert((*name).to_owned(), text);
    }
    phrase
}
