//! The types that a setting can have, and how each is parsed and written back.

use super::period::{Period, SlowThreshold};
use super::secret::Secret;
use super::units::{ByteSize, MemoryLimit, UnitError};
use std::fmt;
use std::str::FromStr;

/// A value as it appears in a file, a command or a JSON page.
#[derive(Debug, Clone, PartialEq)]
pub enum Written {
    /// `"text"`
    Text(String),
    /// `12`
    Integer(i64),
    /// `1.5`
    Float(f64),
    /// `true`
    Truth(bool),
    /// `["a", "b"]`
    List(Vec<Written>),
    /// `{ key = "value" }`, or one of the sections `[[key]]`
    Table(Vec<(String, Written)>),
    /// A value that no setting accepts, such as "a date".
    Other(&'static str),
}

/// What is wrong with a value, as the end of "`key`: ...".
#[derive(Debug, thiserror::Error)]
pub enum SettingError {
    /// It has another type: what is needed, and what was given.
    #[error("needs {0}, not {1}")]
    Needs(String, String),
    /// The error of the type's parser.
    #[error(transparent)]
    Invalid(#[from] Box<dyn std::error::Error + Send + Sync>),
}

impl SettingError {
    /// The value has the right type, but is wrong for this reason.
    pub fn invalid(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self::Invalid(why.into())
    }
}

/// A type that a setting can have.
pub trait Setting {
    /// Sets the value from a file.
    fn take(&mut self, given: &Written) -> Result<(), SettingError>;

    /// The value as a file writes it. For a secret, this is an empty text.
    fn written(&self) -> Written;

    /// The value to write into a configuration file that will be read again. Unlike
    /// [`Self::written`], this includes secrets.
    fn to_keep(&self) -> Written {
        self.written()
    }

    /// The readings of a value that [`Self::take`] accepts, if it may have been meant otherwise.
    fn ambiguity(&self, _given: &Written) -> Option<UnitError> {
        None
    }

    /// Whether the value must not be shown.
    fn is_secret(&self) -> bool {
        false
    }
}

impl Written {
    /// The error for this value where `wanted` is needed: "needs a time, not ...".
    #[must_use]
    pub fn instead_of(&self, wanted: impl Into<String>) -> SettingError {
        SettingError::Needs(wanted.into(), self.kind())
    }

    /// Describes the value for an error.
    #[must_use]
    pub fn kind(&self) -> String {
        match self {
            Self::Text(_) => "text in quotes".into(),
            Self::Integer(n) => format!("the number {n}"),
            Self::Float(n) => format!("the number {n}"),
            Self::Truth(truth) => format!("{truth}"),
            Self::List(_) => "an array".into(),
            Self::Table(_) => "a section".into(),
            Self::Other(what) => (*what).into(),
        }
    }

    /// The value without quotes, as CONFIG GET shows it. The elements of a list are separated by
    /// commas.
    #[must_use]
    pub fn plain(&self) -> String {
        match self {
            Self::Text(text) => text.clone(),
            Self::Integer(n) => n.to_string(),
            Self::Float(n) => n.to_string(),
            Self::Truth(truth) => truth.to_string(),
            Self::List(items) => items.iter().map(Self::plain).collect::<Vec<_>>().join(","),
            Self::Table(fields) => {
                let field = |(key, value): &(String, Self)| format!("{key}={}", value.plain());
                fields.iter().map(field).collect::<Vec<_>>().join(" ")
            }
            Self::Other(what) => (*what).into(),
        }
    }
}

/// The value as TOML.
impl fmt::Display for Written {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => write!(f, "{}", toml::Value::from(text.as_str())),
            Self::List(items) => {
                let items: Vec<String> = items.iter().map(Self::to_string).collect();
                write!(f, "[{}]", items.join(", "))
            }
            Self::Table(fields) => {
                let fields: Vec<String> =
                    fields.iter().map(|(key, value)| format!("{key} = {value}")).collect();
                write!(f, "{{ {} }}", fields.join(", "))
            }
            other => f.write_str(&other.plain()),
        }
    }
}

impl Setting for String {
    fn take(&mut self, given: &Written) -> Result<(), SettingError> {
        let Written::Text(text) = given else {
            return Err(given.instead_of("text in quotes"));
        };
        self.clone_from(text);
        Ok(())
    }

    fn written(&self) -> Written {
        Written::Text(self.clone())
    }
}

impl Setting for Vec<String> {
    fn take(&mut self, given: &Written) -> Result<(), SettingError> {
        let Written::List(items) = given else {
            return Err(given.instead_of("a list such as [\"a\", \"b\"]"));
        };
        let texts = items.iter().map(|item| match item {
            Written::Text(text) => Ok(text.clone()),
            other => Err(other.instead_of("a list of texts in quotes")),
        });
        *self = texts.collect::<Result<_, _>>()?;
        Ok(())
    }

    fn written(&self) -> Written {
        Written::List(self.iter().cloned().map(Written::Text).collect())
    }
}

impl Setting for Vec<u16> {
    fn take(&mut self, given: &Written) -> Result<(), SettingError> {
        let Written::List(items) = given else {
            return Err(given.instead_of("a list such as [0, 3]"));
        };
        let numbers = items.iter().map(|item| {
            // CONFIG SET gives texts.
            let number = matches!(item, Written::Integer(_) | Written::Text(_));
            let number = number.then(|| item.plain().parse());
            let wrong = || item.instead_of(format!("a list of numbers from 0 to {}", u16::MAX));
            number.and_then(Result::ok).ok_or_else(wrong)
        });
        *self = numbers.collect::<Result<_, _>>()?;
        Ok(())
    }

    fn written(&self) -> Written {
        Written::List(self.iter().map(|number| Written::Integer((*number).into())).collect())
    }
}

impl Setting for Secret {
    fn take(&mut self, given: &Written) -> Result<(), SettingError> {
        // The error does not repeat the value: it may be a password whose quotes were forgotten.
        let Written::Text(text) = given else {
            return Err(SettingError::invalid("needs text in quotes"));
        };
        *self = Self::new(text.as_str());
        Ok(())
    }

    fn written(&self) -> Written {
        Written::Text(String::new())
    }

    fn to_keep(&self) -> Written {
        Written::Text(self.expose().to_owned())
    }

    fn is_secret(&self) -> bool {
        true
    }
}

impl Setting for bool {
    fn take(&mut self, given: &Written) -> Result<(), SettingError> {
        let Written::Truth(truth) = given else {
            return Err(given.instead_of("true or false"));
        };
        *self = *truth;
        Ok(())
    }

    fn written(&self) -> Written {
        Written::Truth(*self)
    }
}

/// Integer types: any whole number that fits.
macro_rules! integers {
    ($($type:ty),+) => { $(
        impl Setting for $type {
            fn take(&mut self, given: &Written) -> Result<(), SettingError> {
                let Written::Integer(n) = given else {
                    return Err(given.instead_of("a whole number"));
                };
                if *n < 0 {
                    return Err(SettingError::invalid(format!("{n} is negative; it cannot be")));
                }
                *self = Self::try_from(*n).map_err(|_| SettingError::invalid(format!("{n} is out of range")))?;
                Ok(())
            }

            fn written(&self) -> Written {
                Written::Integer(i64::try_from(*self).unwrap_or(i64::MAX))
            }
        }
    )+ };
}
integers!(u32, usize);

/// Sets a value that is written as text and parsed by `FromStr`. `what` describes the expected
/// value in an error. If `numbers` is set, a plain number is accepted as the same text without
/// quotes.
///
/// # Errors
/// As [`Setting::take`].
pub fn take_text<T>(
    setting: &mut T,
    given: &Written,
    what: &str,
    numbers: bool,
) -> Result<(), SettingError>
where
    T: FromStr<Err: Into<Box<dyn std::error::Error + Send + Sync>>>,
{
    let text = match given {
        Written::Text(text) => text.clone(),
        Written::Integer(_) | Written::Float(_) if numbers => given.plain(),
        _ => return Err(given.instead_of(what)),
    };
    *setting = text.parse().map_err(SettingError::invalid)?;
    Ok(())
}

/// Sizes and times: text, or a plain number.
macro_rules! units {
    ($($type:ty: $what:literal $(, $ambiguity:path)?;)+) => { $(
        impl Setting for $type {
            fn take(&mut self, given: &Written) -> Result<(), SettingError> {
                take_text(self, given, $what, true)
            }

            fn written(&self) -> Written {
                Written::Text(self.to_string())
            }

            $(fn ambiguity(&self, given: &Written) -> Option<UnitError> {
                $ambiguity(&given.plain())
            })?
        }
    )+ };
}
units! {
    ByteSize: "a size such as \"128kb\"";
    MemoryLimit: "a size such as \"1gb\", or a part such as \"50%\"";
    Period: "a time such as \"30s\"", Period::ambiguity;
    SlowThreshold: "a time such as \"10ms\" or \"off\"";
}
