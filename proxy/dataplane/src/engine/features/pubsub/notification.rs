//! Reads keyspace notifications: which key a message is about.

use crate::resp::request::strict_integer;

/// Finds the key in the rest of a channel's name and in the payload.
type FindKey = for<'a> fn(&'a [u8], &'a [u8]) -> Option<&'a [u8]>;

/// How each kind of channel begins. Those about fields came with Redis 8.8.
const KINDS: [(&[u8], FindKey); 6] = [
    (b"__keyspace@", |key, _| Some(key)),
    (b"__keyevent@", |_, key| Some(key)),
    (b"__subkeyspace@", |key, _| Some(key)),
    // The payload is `length:key|fields`.
    (b"__subkeyevent@", |_, payload| {
        let (length, rest) = split(payload, b':')?;
        rest.get(..usize::try_from(strict_integer(length)?).ok()?)
    }),
    (b"__subkeyspaceitem@", |rest, _| Some(split(rest, b'\n')?.0)),
    (b"__subkeyspaceevent@", |rest, _| Some(split(rest, b'|')?.1)),
];

fn split(bytes: &[u8], at: u8) -> Option<(&[u8], &[u8])> {
    memchr::memchr(at, bytes).map(|place| (&bytes[..place], &bytes[place + 1..]))
}

/// Whether a channel carries keyspace notifications.
pub(super) fn is_of_keyspace(channel: &[u8]) -> bool {
    channel.starts_with(b"__") && KINDS.iter().any(|(start, _)| channel.starts_with(start))
}

/// Whether a pattern may match such a channel.
pub(super) fn may_match_keyspace(pattern: &[u8]) -> bool {
    let plain = pattern.iter().take_while(|byte| !b"*?[\\".contains(byte)).count();
    is_of_keyspace(pattern) || KINDS.iter().any(|(start, _)| start.starts_with(&pattern[..plain]))
}

/// The name of the key in a channel or a pattern, or the pattern for it, if there is one.
pub(super) fn key_in(name: &[u8]) -> Option<&[u8]> {
    let rest = name.strip_prefix(b"__keyspace@").or_else(|| name.strip_prefix(b"__subkeyspace@"));
    Some(split(rest?, b':')?.1)
}

/// The key that a notification is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Subject<'a> {
    pub(super) database: u16,
    pub(super) key: &'a [u8],
}

impl<'a> Subject<'a> {
    /// `None` if the message is not a notification.
    pub(super) fn of(channel: &'a [u8], payload: &'a [u8]) -> Option<Self> {
        if !channel.starts_with(b"__") {
            return None;
        }
        let mut kinds = KINDS.iter();
        let (rest, find) =
            kinds.find_map(|(start, find)| Some((channel.strip_prefix(*start)?, find)))?;
        let (database, rest) = split(rest, b':')?;
        let database = strict_integer(database.strip_suffix(b"__")?)?.try_into().ok()?;
        Some(Self { database, key: find(rest, payload)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_notification_names_its_database_and_key() {
        for (channel, payload) in [
            ("__keyspace@12__:k|e:y", "hset"),
            ("__keyevent@12__:hset", "k|e:y"),
            ("__subkeyspace@12__:k|e:y", "hset|3:f|1,2:f2"),
            ("__subkeyevent@12__:hset", "5:k|e:y|3:f|1,2:f2"),
            ("__subkeyspaceitem@12__:k|e:y\nf|1", "hset"),
            ("__subkeyspaceevent@12__:hset|k|e:y", "3:f|1,2:f2"),
        ] {
            let subject = Subject::of(channel.as_bytes(), payload.as_bytes());
            assert_eq!(subject, Some(Subject { database: 12, key: b"k|e:y" }), "{channel}");
        }
        for channel in ["news", "__keyspace@__:k", "__keyevent@0:set", "__subkeyevent@0__:hset"] {
            assert_eq!(Subject::of(channel.as_bytes(), b"9:k"), None, "{channel}");
        }
    }

    #[test]
    fn a_pattern_is_judged_by_what_comes_before_its_first_wildcard() {
        for pattern in ["*", "__key*__:*", "__keyspace@0__:a*", "__subkey?*", "[_]*"] {
            assert!(may_match_keyspace(pattern.as_bytes()), "{pattern}");
        }
        assert!(!may_match_keyspace(b"news.*") && !may_match_keyspace(b"__keys.*"));
    }
}
