//! Removes a prefix from key patterns.
//!
//! ACL rules of servers can only allow keys. To forbid some, the patterns must exclude them. For
//! example, `*` without keys that start with `_a` becomes `[^_]*`, `_`, `_[^a]*` and the empty
//! pattern.

use crate::command::{glob_element_len, glob_matches_exactly};
use std::collections::BTreeSet;

/// One element of a pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Element {
    /// `*`
    Any,
    /// One of these bytes.
    One(Vec<u8>),
}

impl Element {
    fn of_all_but(byte: u8) -> Self {
        Self::One((0..=u8::MAX).filter(|other| *other != byte).collect())
    }

    fn write(&self, out: &mut Vec<u8>) {
        let Self::One(bytes) = self else { return out.push(b'*') };
        let class = |out: &mut Vec<u8>, start: &[u8], bytes: &[u8]| {
            out.extend_from_slice(start);
            bytes.iter().for_each(|byte| write_byte(out, *byte, b"]^-\\"));
            out.push(b']');
        };
        match bytes.len() {
            1 => write_byte(out, bytes[0], SPECIAL),
            256 => out.push(b'?'),
            0..128 => class(out, b"[", bytes),
            _ => {
                let missing: Vec<u8> = (0..=u8::MAX).filter(|byte| !bytes.contains(byte)).collect();
                class(out, b"[^", &missing);
            }
        }
    }
}

/// Bytes with a special meaning in a pattern.
const SPECIAL: &[u8] = b"*?[\\";

fn write_byte(out: &mut Vec<u8>, byte: u8, special: &[u8]) {
    if special.contains(&byte) {
        out.push(b'\\');
    }
    out.push(byte);
}

fn elements(mut pattern: &[u8]) -> Vec<Element> {
    let mut elements = Vec::new();
    while let Some(first) = pattern.first() {
        let (element, rest) = pattern.split_at(glob_element_len(pattern));
        elements.push(match first {
            b'*' => Element::Any,
            _ => {
                let has = |byte: &u8| glob_matches_exactly(element, &[*byte]);
                Element::One((0..=u8::MAX).filter(has).collect())
            }
        });
        pattern = rest;
    }
    elements
}

/// Patterns that together match what `pattern` matches, except for texts that start with `prefix`.
/// If the pattern matches no such text, the result is the pattern itself.
pub(super) fn without_prefix(pattern: &[u8], prefix: &[u8]) -> Vec<Vec<u8>> {
    let elements = elements(pattern);
    let mut found = Vec::new();
    let mut add = |begun: &[u8], next: Option<Element>, rest: &[Element]| {
        let mut text = Vec::new();
        begun.iter().for_each(|byte| write_byte(&mut text, *byte, SPECIAL));
        next.iter().chain(rest).for_each(|element| element.write(&mut text));
        found.push(text);
    };
    // The places in the pattern where a text can be after the part of the prefix seen so far.
    let mut places = BTreeSet::from([0]);
    for (len, &byte) in prefix.iter().enumerate() {
        let begun = &prefix[..len];
        let mut next = BTreeSet::new();
        // A star may match nothing, so its place also leads to the next one.
        while let Some(place) = places.pop_first() {
            let rest = elements.get(place + 1..).unwrap_or_default();
            match elements.get(place) {
                None => add(begun, None, &[]),
                Some(Element::Any) => {
                    let other = Element::of_all_but(byte);
                    add(begun, Some(other), &elements[place..]);
                    next.insert(place);
                    places.insert(place + 1);
                }
                Some(Element::One(bytes)) => {
                    let others: Vec<u8> = bytes.iter().copied().filter(|b| *b != byte).collect();
                    if others.len() < bytes.len() {
                        next.insert(place + 1);
                    }
                    if !others.is_empty() {
                        add(begun, Some(Element::One(others)), rest);
                    }
                }
            }
        }
        places = next;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(pattern: &str, prefix: &str) -> Vec<String> {
        let patterns = without_prefix(pattern.as_bytes(), prefix.as_bytes());
        patterns.into_iter().map(|text| String::from_utf8(text).expect("text")).collect()
    }

    #[test]
    fn a_pattern_that_matches_no_key_with_the_prefix_is_unchanged() {
        for pattern in ["my-app:*", "[ab]x", "a\\*b?", "_b*"] {
            assert_eq!(texts(pattern, "_a"), [pattern]);
        }
        assert_eq!(texts("*", "_a"), ["[^_]*", "", "_[^a]*", "_"]);
        assert!(texts("_a*", "_a").is_empty());
    }

    #[test]
    fn the_resulting_patterns_match_the_same_keys_except_those_with_the_prefix() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut word = |of: &[&str], len: usize| {
            let words = (0..random.usize(0..=len)).map(|_| of[random.usize(0..of.len())]);
            words.collect::<String>()
        };
        for _ in 0..codis_testbed::sized(3_000, 20_000) {
            let pattern = word(&["a", "b", "_", "*", "?", "[ab]", "[^a]", "\\_", "[a-c]"], 5);
            let (prefix, text) = (format!("_{}", word(&["a", "b"], 3)), word(&["a", "b", "_"], 6));
            let left = without_prefix(pattern.as_bytes(), prefix.as_bytes());
            let matches = left.iter().any(|left| glob_matches_exactly(left, text.as_bytes()));
            let wanted = glob_matches_exactly(pattern.as_bytes(), text.as_bytes());
            assert_eq!(
                matches,
                wanted && !text.starts_with(&prefix),
                "{pattern:?} without {prefix:?}: {text:?}"
            );
        }
    }
}
