//! What the programs' command lines have in common.

use crate::config::{ConfigError, Period, Secret, UnitError};
use crate::{address, command_line};
use clap::builder::styling::{AnsiColor, Styles};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use std::time::Duration;

/// Colours of the help text, if the terminal supports them.
pub const STYLES: Styles = Styles::styled()
    .header(AnsiColor::Green.on_default().bold())
    .usage(AnsiColor::Green.on_default().bold())
    .literal(AnsiColor::Cyan.on_default())
    .placeholder(AnsiColor::Cyan.on_default());

/// Parses the command line, or ends the process with an error that repeats no URL. Other users
/// no longer see its passwords afterwards.
#[must_use]
pub fn parse<Cli: clap::Parser>() -> Cli {
    parse_from(command_line::arguments().to_vec())
}

/// The same for these arguments, of which the first is the program.
#[must_use]
pub fn parse_from<Cli: clap::Parser>(args: Vec<std::ffi::OsString>) -> Cli {
    if let Err(error) = command_line::hide_passwords() {
        let text = format!(
            "cannot hide the passwords of the command line from other users: {error}. Give them in \
             a file or in the environment\n"
        );
        clap::Error::raw(ErrorKind::Io, text).exit();
    }
    Cli::try_parse_from(args).unwrap_or_else(|error| without_passwords(error).exit())
}

fn without_passwords(mut error: clap::Error) -> clap::Error {
    for kind in [ContextKind::InvalidValue, ContextKind::InvalidArg, ContextKind::InvalidSubcommand]
    {
        if let Some(ContextValue::String(text)) = error.get(kind)
            && let Some(shown) = address::hidden(text)
        {
            error.insert(kind, ContextValue::String(shown));
            // Tips repeat the argument.
            error.remove(ContextKind::Suggested);
        }
    }
    error
}

/// Replaces a password of the file with that of a flag, or else of an environment variable that is
/// not empty.
///
/// # Errors
/// The variable is not UTF-8.
pub fn override_secret(
    password: &mut Secret,
    flag: &Option<Secret>,
    variable: &str,
) -> Result<(), CliError> {
    match (flag, std::env::var(variable)) {
        (Some(given), _) => password.clone_from(given),
        (None, Ok(given)) if !given.is_empty() => *password = Secret::new(&given),
        (None, Err(std::env::VarError::NotUnicode(_))) => {
            return Err(CliError::Flag(format!("the environment's {variable} is not UTF-8")));
        }
        (None, _) => {}
    }
    Ok(())
}

/// Replaces a setting with a flag's value. A script that has found none may pass an empty one.
pub fn override_unless_empty(setting: &mut String, flag: Option<&str>) {
    if let Some(given) = flag.filter(|given| !given.is_empty()) {
        given.clone_into(setting);
    }
}

/// Parses the [`Period`] of a flag. A number of seconds may have an exponent.
///
/// # Errors
/// As [`Period::up_to`].
pub fn duration(text: &str, max: Duration) -> Result<Duration, UnitError> {
    Period::up_to(text, max).map(|period| period.0).or_else(|error| {
        let seconds = text.parse().ok().and_then(|n| Duration::try_from_secs_f64(n).ok());
        seconds.filter(|time| *time <= max).ok_or(error)
    })
}

/// Parses a password, for `value_parser`.
///
/// # Errors
/// None: every text is a valid password.
pub fn secret(text: &str) -> Result<Secret, !> {
    Ok(Secret::new(text))
}

/// Why the flags and the file do not result in valid settings.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// The file has errors.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A flag has an invalid value.
    #[error("on the command line: {0}")]
    Flag(String),
}

/// One sentence for each Codis flag that was given but has no effect any more. Each entry has the
/// flag, whether it was given, and why it does nothing.
#[must_use]
pub fn warnings(flags: &[(&str, bool, &str)]) -> Vec<String> {
    let given = flags.iter().filter(|(_, given, _)| *given);
    given.map(|(flag, _, why)| format!("{flag} is ignored: {why}")).collect()
}
