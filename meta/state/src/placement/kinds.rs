//! Sorts requests that need keys of several slots into kinds, so that a few entries describe all
//! that a program sends.

use codis_conventions::slots::hash_tag;
use codis_proto::link::v1::{CrossSlot, ScriptDoubt};

/// How long a pattern of a key may be, in bytes.
const PATTERN_BYTES_MAX: usize = 48;

pub(super) fn is_separator(byte: u8) -> bool {
    SEPARATORS.contains(&byte)
}

/// What separates the parts of a name.
pub(super) const SEPARATORS: &[u8] = b":./|-_#";

/// Whether a word is a number, a digest or a random token.
fn is_id(word: &[u8]) -> bool {
    let has = |fits: fn(&u8) -> bool| word.iter().any(fits);
    let is_hexadecimal = word.iter().all(u8::is_ascii_hexdigit);
    let is_mixed = has(u8::is_ascii_uppercase) && has(u8::is_ascii_lowercase);
    match has(u8::is_ascii_digit) {
        true => is_hexadecimal || word.len() >= 12 || is_mixed && word.len() >= 8,
        false => is_hexadecimal && word.len() >= 8 || is_mixed && word.len() >= 20,
    }
}

/// Where the first id in a key begins: the part that differs between keys of one use, such as a
/// UUID or an e-mail address.
pub(super) fn id_start(key: &[u8]) -> Option<usize> {
    let mut start = 0;
    for field in key.split(|byte| b":/|#{}=, ".contains(byte)) {
        let has = |fits: fn(&u8) -> bool| field.iter().any(fits);
        // A token in Base64 may contain `-` and `_`.
        let is_token = field.len() >= 20 && has(u8::is_ascii_uppercase) && has(u8::is_ascii_digit);
        let mut at = start;
        for word in field.split(|byte| is_separator(*byte)) {
            let digits = word.iter().rev().take_while(|byte| byte.is_ascii_digit()).count();
            let is_name = at == start && word.iter().all(u8::is_ascii_lowercase) && word.len() > 2;
            if is_id(word) || field.contains(&b'@') || is_token && !is_name {
                return Some(at);
            }
            if digits > 1 {
                return Some(at + word.len() - digits);
            }
            at += word.len() + 1;
        }
        start += field.len() + 1;
    }
    None
}

/// The part of a key before its first id.
fn before_id(key: &[u8]) -> &[u8] {
    &key[..id_start(key).unwrap_or(key.len())]
}

/// The common prefix of all names, up to and including a separator, and without ids. For a single
/// name, the part up to its first separator. Empty if there is none.
#[must_use]
pub fn stem<K: AsRef<[u8]>>(keys: &[K]) -> &[u8] {
    let Some((first, others)) = keys.split_first() else { return &[] };
    let first = before_id(first.as_ref());
    let alike = |other: &K| {
        let pairs = first.iter().zip(other.as_ref());
        pairs.take_while(|(one, other)| one == other).count()
    };
    let end = match others.iter().map(alike).min() {
        Some(alike) => first[..alike].iter().rposition(|byte| is_separator(*byte)),
        None => first.iter().position(|byte| is_separator(*byte)),
    };
    end.filter(|end| *end > 0).map_or(&[], |end| &first[..=end])
}

/// The length of the prefix that a key seems to share with the other keys of its program.
fn head_len(key: &[u8]) -> usize {
    let name = before_id(key);
    let end = |fits: fn(u8) -> bool| (1..name.len()).find(|end| fits(name[*end]));
    let end = end(|byte| byte == b':').or_else(|| end(is_separator));
    end.map_or(if name.len() < key.len() { name.len() } else { 0 }, |end| end + 1)
}

/// The prefix that a key seems to share with the other keys of its use, such as `app:user:` of
/// `app:user:42`, and whether an id follows it.
#[must_use]
pub fn prefix_of(key: &[u8]) -> (&[u8], bool) {
    // Django begins its keys with a version, as in `:1:`.
    let version = match key {
        [b':', b'0'..=b'9', b':', ..] => 3,
        _ => 0,
    };
    let id = id_start(&key[version..]).map(|start| version + start);
    let prefix = id.map_or_else(|| parent_prefix(key), |end| &key[..end]);
    (&prefix[..prefix.len().min(PATTERN_BYTES_MAX)], id.is_some())
}

/// A key or a prefix without its last field: `app:` for `app:user:`.
#[must_use]
pub fn parent_prefix(key: &[u8]) -> &[u8] {
    let last = |fits: fn(u8) -> bool| (1..key.len().saturating_sub(1)).rfind(|end| fits(key[*end]));
    &key[..last(|byte| byte == b':').or_else(|| last(is_separator)).map_or(0, |end| end + 1)]
}

/// The keys of a kind for people, such as `lock:* job:*`.
#[must_use]
pub fn pattern_of_kind(kind: &CrossSlot) -> String {
    // The last key of MOVE is a database.
    let keys = kind.keys.iter().take(if kind.command == "move" { 1 } else { 2 });
    let pattern = |key: &Vec<u8>| {
        let end = head_len(key).min(PATTERN_BYTES_MAX);
        format!("{}*", key[..end].escape_ascii())
    };
    let mut patterns: Vec<String> = keys.filter(|key| !key.is_empty()).map(pattern).collect();
    patterns.sort_unstable();
    patterns.dedup();
    if patterns.is_empty() { "*".into() } else { patterns.join(" ") }
}

/// Whether requests of this kind were refused.
#[must_use]
pub fn fails(kind: &CrossSlot) -> bool {
    kind.refused > 0
}

/// Whether one entry stands for both. Requests that work are kept apart by the prefixes of their
/// keys, because a move may break only some. The others are counted by program and client.
#[must_use]
pub fn is_same_kind(one: &CrossSlot, other: &CrossSlot) -> bool {
    let facts = |kind: &CrossSlot| (kind.database, kind.doubt, kind.keys.is_empty(), fails(kind));
    if one.command != other.command || facts(one) != facts(other) {
        return false;
    }
    // No rule with a pattern helps such keys.
    let has_tag = |kind: &CrossSlot| kind.keys.iter().any(|key| hash_tag(key).is_some());
    match fails(one) {
        true => one.client == other.client && pattern_of_kind(one) == pattern_of_kind(other),
        false if one.doubt() != ScriptDoubt::None => one.script == other.script,
        false => stem(&one.keys) == stem(&other.keys) && has_tag(one) == has_tag(other),
    }
}

/// Adds requests to the known ones of their kind.
pub fn merge(known: &mut CrossSlot, more: &CrossSlot) {
    let refused = known.refused + more.refused;
    if more.unix_ms >= known.unix_ms {
        known.clone_from(more);
    }
    known.refused = refused;
}

/// Merges several lists of request kinds. Each kind is listed once, with its latest keys and the
/// sum of its refusals.
#[must_use]
pub fn merged<'a>(kinds: impl IntoIterator<Item = &'a CrossSlot>) -> Vec<CrossSlot> {
    let mut all: Vec<CrossSlot> = Vec::new();
    for kind in kinds {
        match all.iter_mut().find(|known| is_same_kind(known, kind)) {
            Some(known) => merge(known, kind),
            None => all.push(kind.clone()),
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    const UUID: &str = "deadbeef-5e0c-4a6b-9d7f-0123456789ab";

    fn kind(keys: &[&str], refused: u64, unix_ms: u64) -> CrossSlot {
        let keys = keys.iter().map(|key| key.as_bytes().to_vec()).collect();
        CrossSlot { keys, refused, unix_ms, ..CrossSlot::default() }
    }

    #[test]
    fn a_stem_ends_with_the_last_separator_that_all_names_have_before_an_id() {
        assert_eq!(stem(&["rq:job:a", "rq:job:b"]), b"rq:job:");
        assert_eq!(stem(&["rq:job:1", "rq:jobs"]), b"rq:");
        assert_eq!(stem(&["rq:job:1"]), b"rq:");
        assert_eq!(stem(&[format!("run:{UUID}:a"), format!("run:{UUID}:b")]), b"run:");
        assert_eq!(stem(&["a", "b"]), b"");
        assert_eq!(stem(&[":a", ":b"]), b"", "nothing is in front of it");
        assert_eq!(stem::<&str>(&[]), b"");
    }

    #[test]
    fn a_key_has_the_prefix_of_its_use_and_that_has_a_shorter_one() {
        for (key, expected) in [
            ("app:user:42:cart", ["app:user:", "app:"]),
            ("user:john_doe", ["user:", ""]),
            ("job-log-today", ["job-log-", "job-"]),
            (":1:page:17", [":1:page:", ":1:"]),
            ("user1234", ["user", ""]),
            ("config", ["", ""]),
            (UUID, ["", ""]),
        ] {
            let (prefix, _) = prefix_of(key.as_bytes());
            assert_eq!([prefix, parent_prefix(prefix)], expected.map(str::as_bytes), "{key}");
        }
    }

    #[test]
    fn ids_are_told_from_names() {
        for id in [
            UUID,
            "42",
            "01ARZ3NDEKTSV4RRFFQ69G5FAV",
            "V1StGXR8_Z5jdHi6B-myT",
            "x-Yq_R8_Z5jdHi6B-myT9",
            "kim.lee@example.org",
            "10.0.0.1",
            "9e107d9d372bb6826bd81d3542a419d6",
        ] {
            assert_eq!(id_start(format!("my-app:{id}:n").as_bytes()), Some(7), "{id}");
        }
        assert_eq!(id_start(b"user1234:cart"), Some(4));
        assert_eq!(id_start(b"conv_Xy7Qm2Lp9Rt4Vb8Nc1Kd:items"), Some(5));
        for name in ["oauth2:v1:s3", "laravel_database_queues:default", "cafe:feed", "用户:a"] {
            assert_eq!(id_start(name.as_bytes()), None, "{name}");
        }
    }

    #[test]
    fn refusals_of_one_program_are_one_kind_whatever_the_ids() {
        for (keys, expected) in [
            (["work:lease:ID", "work:total"], "work:*"),
            (["{user:ID}:n", "{team:ID}:n"], "{team:* {user:*"),
            (["ID:a", "ID:b"], "*"),
            (["job-ID:a", ""], "job-*"),
        ] {
            let with = |id, unix_ms| {
                let keys = keys.map(|key| key.replace("ID", id));
                kind(&[&keys[0], &keys[1]], 2, unix_ms)
            };
            let all = merged(&[with("17", 5), with(UUID, 7), with("a1b2", 6)]);
            assert_eq!(all, [CrossSlot { refused: 6, ..with(UUID, 7) }]);
            assert_eq!(pattern_of_kind(&all[0]), expected);
        }
    }

    #[test]
    fn requests_that_work_and_those_of_another_client_are_other_kinds() {
        let refused = kind(&["my:a", "my:b"], 1, 1);
        let other = CrossSlot { client: "shop".into(), ..refused.clone() };
        assert_eq!(merged(&[refused, other, kind(&["my:a", "my:c"], 0, 2)]).len(), 3);
    }
}
