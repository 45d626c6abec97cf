//! What the checks of a script have found: a key or a channel of another server.
//!
//! They raise an error with a text that names it. If the call is only watched, or the script
//! catches the error, its result is wrapped: an array with that text as a status, and the result
//! unless it is nil. No stored value can look like this, because values are never statuses.

use memchr::memmem::find;

/// How the text begins. It is that of Redis Cluster.
pub(crate) const START: &[u8] = b"Script attempted to access a non local key in a cluster node: ";

/// What precedes the text in a wrapped result if the call was only watched.
pub(crate) const REPORTED: &[u8] = b"reported: ";

/// What follows the length of a wrapped result.
const WRAPPED: &[u8] = b"\r\n+__codis_stray__ ";

/// A key, a channel or a pattern of keys that a script has used on a server that does not have it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Stray {
    pub(crate) database: u16,
    /// The script's first key, which is empty if it has none.
    pub(crate) first: Vec<u8>,
    pub(crate) name: Vec<u8>,
    pub(crate) reach: Reach,
}

/// What the name of a [`Stray`] stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    /// A key or a channel.
    Name,
    /// The pattern of SORT, or of a command that lists keys. It may match some with hash tags.
    List,
    /// The keys of all databases.
    Everything,
}

impl Stray {
    /// Finds the text of the checks in an error or a status.
    pub(crate) fn in_line(line: &[u8]) -> Option<Self> {
        let rest = &line[find(line, START)? + START.len()..];
        let kinds: [(&[u8], Reach); 4] = [
            (b"key ", Reach::Name),
            (b"channel ", Reach::Name),
            (b"some key of ", Reach::List),
            (b"any key ", Reach::Everything),
        ];
        let (rest, reach) =
            kinds.iter().find_map(|(word, reach)| Some((rest.strip_prefix(*word)?, *reach)))?;
        let (name, rest) = unquoted(rest)?;
        let rest = rest.strip_prefix(b" in database ")?;
        let (digits, rest) = rest.split_at(memchr::memchr(b' ', rest)?);
        let first = unquoted(rest.strip_prefix(b" is on another server than ")?);
        let mut first = first.map(|(first, _)| first).unwrap_or_default();
        if first == name {
            // The script has declared the pattern as its key. Advice needs two names.
            first.pop();
        }
        Some(Self { database: crate::command::database(digits)?, first, name, reach })
    }
}

/// The text in quotes at the start of `text`, and the rest.
fn unquoted(text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let (mut name, mut rest) = (Vec::new(), text.strip_prefix(b"\"")?);
    loop {
        let (byte, len) = match rest {
            [b'"', rest @ ..] => return Some((name, rest)),
            [b'\\', b'x', digits @ ..] => {
                (u8::from_str_radix(std::str::from_utf8(digits.get(..2)?).ok()?, 16).ok()?, 4)
            }
            _ => (*rest.first()?, 1),
        };
        name.push(byte);
        rest = &rest[len..];
    }
}

/// Whether a reply is a wrapped result.
#[inline]
pub(crate) fn is_wrapped(reply: &[u8]) -> bool {
    reply.get(2..).is_some_and(|rest| rest.starts_with(WRAPPED)) && reply[0] == b'*'
}

/// Whether a reply that begins with these bytes may be a wrapped result.
pub(crate) fn may_be_wrapped<'a>(mut start: impl Iterator<Item = &'a u8>) -> bool {
    start.next() == Some(&b'*') && start.skip(1).zip(WRAPPED).all(|(one, other)| one == other)
}

/// The status of a wrapped result, and the result, which is empty for nil.
pub(crate) fn unwrapped(reply: &[u8]) -> Option<(&[u8], &[u8])> {
    let rest = reply.get(2 + WRAPPED.len()..).filter(|_| is_wrapped(reply))?;
    Some(rest.split_at(memchr::memchr(b'\n', rest)? + 1))
}
