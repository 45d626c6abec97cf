//! Finds the arguments of a request that are keys.
//!
//! For most commands, Redis's key specifications are enough. A few need the command's own grammar,
//! because the specifications miss keys (SORT ... STORE, MIGRATE) or can be misled. For example, a
//! consumer group may be called `streams`, and only one of two STORE options counts.

use super::split::msetex_pairs;
use super::{Begin, CommandId, Find, KeySpec, ids, is_option};
use crate::resp::Request;
use crate::resp::request::strict_integer;
use thiserror::Error;

/// Why the keys of a request cannot be found. The texts are those of Redis.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum KeysError {
    /// The number of keys is not a number.
    #[error("ERR value is not an integer or out of range")]
    NotInteger,
    /// EVALSHA with something that cannot be a script's digest, whatever its number of keys.
    #[error("NOSCRIPT No matching script. Please use EVAL.")]
    NoScript,
    /// EVAL and similar commands.
    #[error("ERR Number of keys can't be negative")]
    Negative,
    /// EVAL and similar commands, and SINTERCARD.
    #[error("ERR Number of keys can't be greater than number of args")]
    TooMany,
    /// FCALL with an invalid number of keys.
    #[error("ERR Bad number of keys provided")]
    BadNumber,
    /// LMPOP, ZMPOP, SINTERCARD.
    #[error("ERR numkeys should be greater than 0")]
    NotPositive,
    /// ZUNION and similar commands. Contains the command's name.
    #[error("ERR at least 1 input key is needed for '{0}' command")]
    NoInput(&'static str),
    /// The arguments do not follow the command's syntax.
    #[error("ERR syntax error")]
    Syntax,
    /// XREAD and XREADGROUP: the numbers of IDs and streams differ.
    #[error(
        "ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified."
    )]
    Unbalanced,
    /// XREAD with an option of XREADGROUP.
    #[error("ERR The {0} option is only supported by XREADGROUP. You called XREAD instead.")]
    OnlyForGroups(&'static str),
    /// XREADGROUP without a group.
    #[error("ERR Missing GROUP option for XREADGROUP")]
    NoGroup,
    /// XREAD's BLOCK is not a number.
    #[error("ERR timeout is not an integer or out of range")]
    TimeoutNotInteger,
    /// XREAD's BLOCK is negative.
    #[error("ERR timeout is negative")]
    TimeoutNegative,
}

/// Replaces `out` by the indexes of all the request's keys. The arity must already have been
/// checked.
///
/// # Errors
/// The error of Redis if the keys cannot be found because the request is invalid. Other errors in
/// the request are not detected here. The server that owns the keys reports them.
pub fn keys(id: CommandId, request: &Request<'_>, out: &mut Vec<u32>) -> Result<(), KeysError> {
    out.clear();
    match id {
        ids::XREAD | ids::XREADGROUP => {
            let streams = Streams::parse(id, request)?;
            out.extend(streams.first..streams.first + streams.count);
        }
        ids::SORT => {
            out.push(1);
            out.extend(sort_store(request, 1));
        }
        ids::GEORADIUS => {
            out.push(1);
            out.extend(georadius_store(request, 6));
        }
        ids::GEORADIUSBYMEMBER => {
            out.push(1);
            out.extend(georadius_store(request, 5));
        }
        ids::MIGRATE => migrate(request, out),
        // Redis and Valkey have different errors for a wrong number of keys, so a server gets it.
        ids::MSETEX => {
            out.extend(msetex_pairs(request).unwrap_or(2..3).step_by(2).map(|at| at as u32));
        }
        ids::LMPOP | ids::ZMPOP | ids::BLMPOP | ids::BZMPOP => {
            by_specs(id, request, out)?;
            // The word for the end to pop from comes after the keys.
            if out.last().is_some_and(|&last| last as usize + 1 >= request.len()) {
                return Err(KeysError::Syntax);
            }
        }
        _ => by_specs(id, request, out)?,
    }
    Ok(())
}

/// Whether [`keys`] finds nothing but what the specifications find.
pub(super) fn follows_specs(id: CommandId) -> bool {
    use ids::{GEORADIUS, GEORADIUSBYMEMBER, MIGRATE, MSETEX, SORT, XREAD, XREADGROUP};
    !matches!(id, XREAD | XREADGROUP | SORT | GEORADIUS | GEORADIUSBYMEMBER | MIGRATE | MSETEX)
}

/// Finds the keys by Redis's key specifications.
fn by_specs(id: CommandId, request: &Request<'_>, out: &mut Vec<u32>) -> Result<(), KeysError> {
    for spec in id.command().specs {
        match positions(spec, request) {
            Ok(Some(found)) => out.extend(found),
            // Keys that may be absent (the sources of PFMERGE). The server decides.
            Ok(None) | Err(Fault::OutOfRange) => {}
            Err(Fault::Numkeys(fault)) => return numkeys_error(id, request, fault),
        }
    }
    Ok(())
}

/// The arguments that one key spec finds: every `step`-th one from `first` to `last`.
#[derive(Debug, Clone)]
pub(super) struct Positions {
    first: usize,
    last: usize,
    step: usize,
}

impl Iterator for Positions {
    type Item = u32;

    #[inline]
    fn next(&mut self) -> Option<u32> {
        let at = self.first;
        self.first += self.step;
        (at <= self.last).then_some(at as u32)
    }
}

/// Why a key spec failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// The keys would be beyond the last argument, or only the command's grammar can find them.
    OutOfRange,
    /// The number of keys is wrong.
    Numkeys(NumkeysFault),
}

/// What is wrong with the number of keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NumkeysFault {
    NotInteger,
    Negative,
    Zero,
    TooMany,
}

/// The positions that one key spec finds; `None` if its keyword is not in the request.
pub(super) fn positions(spec: &KeySpec, request: &Request<'_>) -> Result<Option<Positions>, Fault> {
    let len = request.len();
    let begin = match spec.begin {
        Begin::Index(at) => usize::from(at),
        Begin::Keyword { word, from } => match keyword(word, from, request) {
            Some(at) => at + 1,
            None => return Ok(None),
        },
        Begin::Unknown => return Err(Fault::OutOfRange),
    };
    let (first, last, step) = match spec.find {
        Find::Range { last, step, limit } => {
            let room = len.saturating_sub(begin);
            let last = match (last, limit) {
                (0.., _) => Some(begin + last.unsigned_abs() as usize),
                (_, 0) => len.checked_sub(usize::from(last.unsigned_abs())),
                (_, limit) => (begin + room / usize::from(limit)).checked_sub(1),
            };
            (begin, last.ok_or(Fault::OutOfRange)?, usize::from(step))
        }
        Find::Numkeys { at, first, step } => {
            let number = numkeys(request, begin + usize::from(at)).map_err(Fault::Numkeys)?;
            let (first, step) = (begin + usize::from(first), usize::from(step));
            if number > len.saturating_sub(first).div_ceil(step) {
                return Err(Fault::Numkeys(NumkeysFault::TooMany));
            }
            (first, first + (number - 1) * step, step)
        }
        Find::Unknown => return Err(Fault::OutOfRange),
    };
    if first >= len || last >= len || last < first {
        return Err(Fault::OutOfRange);
    }
    Ok(Some(Positions { first, last, step }))
}

/// The position of `word` in the request, searched as described at [`Begin::Keyword`].
fn keyword(word: &[u8], from: i8, request: &Request<'_>) -> Option<usize> {
    let is_word = |at: &usize| is_option(request.arg(*at), word);
    if from > 0 {
        // A keyword at the very end has no key after it.
        (usize::from(from.unsigned_abs())..request.len() - 1).find(is_word)
    } else {
        let start = request.len().checked_sub(usize::from(from.unsigned_abs()))?;
        (2..=start).rev().find(is_word)
    }
}

/// The number of keys given by argument `at`. It must be at least 1.
fn numkeys(request: &Request<'_>, at: usize) -> Result<usize, NumkeysFault> {
    if at >= request.len() {
        return Err(NumkeysFault::NotInteger);
    }
    match strict_integer(request.arg(at)) {
        None => Err(NumkeysFault::NotInteger),
        Some(..0) => Err(NumkeysFault::Negative),
        Some(0) => Err(NumkeysFault::Zero),
        Some(number) => Ok(usize::try_from(number).unwrap_or(usize::MAX)),
    }
}

/// The command's error for a wrong number of keys. EVAL and similar commands may have none.
fn numkeys_error(
    id: CommandId,
    request: &Request<'_>,
    fault: NumkeysFault,
) -> Result<(), KeysError> {
    use NumkeysFault::{Negative, NotInteger, TooMany, Zero};
    Err(match id {
        ids::EVAL | ids::EVAL_RO | ids::EVALSHA | ids::EVALSHA_RO | ids::FCALL | ids::FCALL_RO => {
            match fault {
                Zero => return Ok(()),
                _ if matches!(id, ids::EVALSHA | ids::EVALSHA_RO) && request.arg(1).len() != 40 => {
                    KeysError::NoScript
                }
                NotInteger if matches!(id, ids::FCALL | ids::FCALL_RO) => KeysError::BadNumber,
                NotInteger => KeysError::NotInteger,
                Negative => KeysError::Negative,
                TooMany => KeysError::TooMany,
            }
        }
        ids::SINTERCARD | ids::LMPOP | ids::ZMPOP | ids::BLMPOP | ids::BZMPOP => match fault {
            NotInteger | Negative | Zero => KeysError::NotPositive,
            TooMany if id == ids::SINTERCARD => KeysError::TooMany,
            TooMany => KeysError::Syntax,
        },
        _ => match fault {
            NotInteger => KeysError::NotInteger,
            Negative | Zero => KeysError::NoInput(id.command().name),
            TooMany => KeysError::Syntax,
        },
    })
}

/// The arguments of XREAD or XREADGROUP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Streams {
    /// The index of the first key.
    pub first: u32,
    /// The number of keys.
    pub count: u32,
    /// The index of the argument of BLOCK, which is in milliseconds.
    pub block: Option<u32>,
}

impl Streams {
    /// Parses the request in the order of Redis 7, with the same errors.
    ///
    /// Words that Redis 7 does not know are skipped. A newer server may know them, and an older one
    /// reports the error itself.
    pub fn parse(id: CommandId, request: &Request<'_>) -> Result<Self, KeysError> {
        let (len, group_command) = (request.len(), id == ids::XREADGROUP);
        let (mut block, mut group, mut unknown) = (None, false, false);
        // If there is an unknown word, Redis reports that error first.
        let wrong = |unknown: bool, error| Err(if unknown { KeysError::Syntax } else { error });
        let mut i = 1;
        while i < len {
            let more = len - i - 1;
            let option = request.arg(i);
            let is = |word: &[u8]| is_option(option, word);
            i += 1;
            if is(b"streams") && more > 0 {
                if !more.is_multiple_of(2) {
                    return wrong(unknown, KeysError::Unbalanced);
                }
                if group_command && !group {
                    return wrong(unknown, KeysError::NoGroup);
                }
                return Ok(Self { first: i as u32, count: more as u32 / 2, block });
            } else if is(b"block") && more > 0 {
                match strict_integer(request.arg(i)) {
                    None => return wrong(unknown, KeysError::TimeoutNotInteger),
                    Some(..0) => return wrong(unknown, KeysError::TimeoutNegative),
                    Some(_) => block = Some(i as u32),
                }
                i += 1;
            } else if is(b"count") && more > 0 {
                if strict_integer(request.arg(i)).is_none() {
                    return wrong(unknown, KeysError::NotInteger);
                }
                i += 1;
            } else if is(b"group") && more >= 2 {
                if !group_command {
                    return wrong(unknown, KeysError::OnlyForGroups("GROUP"));
                }
                group = true;
                i += 2;
            } else if is(b"noack") {
                if !group_command {
                    return wrong(unknown, KeysError::OnlyForGroups("NOACK"));
                }
            } else {
                unknown = true;
            }
        }
        Err(KeysError::Syntax)
    }
}

/// The key of SORT's last STORE. After each STORE, the search skips `skip` arguments.
pub(super) fn sort_store(request: &Request<'_>, skip: usize) -> Option<u32> {
    let mut store = None;
    let mut i = 2;
    while i < request.len() {
        let word = request.arg(i);
        if is_option(word, b"limit") {
            i += 2;
        } else if is_option(word, b"by") || is_option(word, b"get") {
            i += 1;
        } else if is_option(word, b"store") && i + 1 < request.len() {
            store = Some(i as u32 + 1);
            i += skip;
        }
        i += 1;
    }
    store
}

/// The key of GEORADIUS's last STORE or STOREDIST. Options begin at argument `from`.
pub(super) fn georadius_store(request: &Request<'_>, from: usize) -> Option<u32> {
    let mut store = None;
    let mut i = from;
    while i + 1 < request.len() {
        let word = request.arg(i);
        if is_option(word, b"count") {
            i += 1;
        } else if is_option(word, b"store") || is_option(word, b"storedist") {
            store = Some(i as u32 + 1);
            i += 1;
        }
        i += 1;
    }
    store
}

/// MIGRATE's keys: argument 3, or all arguments after KEYS if it is empty.
pub(super) fn migrate(request: &Request<'_>, out: &mut Vec<u32>) {
    let mut i = 6;
    while i < request.len() {
        let word = request.arg(i);
        if is_option(word, b"keys") {
            // Using both is a syntax error.
            if request.arg(3).is_empty() {
                out.extend(i as u32 + 1..request.len() as u32);
            }
            return;
        } else if is_option(word, b"auth") {
            i += 1;
        } else if is_option(word, b"auth2") {
            i += 2;
        }
        i += 1;
    }
    out.push(3);
}
