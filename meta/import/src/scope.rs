//! Selects the keys to copy, and their target databases.

use codis_conventions::reserved::is_reserved;
use regex::bytes::{RegexSet, RegexSetBuilder};
use std::collections::BTreeMap;

/// Which keys to copy, and to which databases.
#[derive(Debug, Clone, Default)]
pub struct Scope {
    patterns: Vec<String>,
    matcher: RegexSet,
    databases: BTreeMap<u64, u64>,
}

/// The patterns of a scope, of which one is invalid.
#[derive(Debug, thiserror::Error)]
#[error("one of these is not a valid pattern of KEYS: {0}")]
pub struct InvalidPatterns(String);

impl Scope {
    /// Selects the keys that match one of the patterns, or all keys if there are no patterns.
    /// `databases` maps databases to other numbers. All others keep their number.
    pub fn new(
        patterns: Vec<String>,
        databases: BTreeMap<u64, u64>,
    ) -> Result<Self, InvalidPatterns> {
        let matcher = RegexSetBuilder::new(patterns.iter().map(|pattern| expression(pattern)))
            .unicode(false)
            .dot_matches_new_line(true)
            .build()
            .map_err(|_| InvalidPatterns(patterns.join(" ")))?;
        Ok(Self { patterns, matcher, databases })
    }

    /// Whether to copy the key. Keys that a metadata group stores on its servers are never copied.
    #[must_use]
    pub fn takes(&self, key: &[u8]) -> bool {
        (self.patterns.is_empty() || self.matcher.is_match(key)) && !is_reserved(key)
    }

    /// Whether there is no pattern.
    #[must_use]
    pub fn takes_all(&self) -> bool {
        self.patterns.is_empty()
    }

    /// The target database for a database of the source.
    #[must_use]
    pub fn database(&self, source: u64) -> u64 {
        self.databases.get(&source).copied().unwrap_or(source)
    }

    /// The databases of the source that are copied to a database of the target.
    #[must_use]
    pub fn sources_of(&self, target: u64) -> Vec<u64> {
        let mapped = self.databases.iter().filter(|(_, to)| **to == target).map(|(from, _)| *from);
        let itself = (!self.databases.contains_key(&target)).then_some(target);
        mapped.chain(itself).collect()
    }
}

/// Converts a pattern of `KEYS` to a regular expression.
fn expression(pattern: &str) -> String {
    let mut expression = "^(?:".to_owned();
    let mut rest = pattern.chars();
    while let Some(letter) = rest.next() {
        match letter {
            '*' => expression.push_str(".*"),
            '?' => expression.push('.'),
            '[' => {
                let class: String = rest.by_ref().take_while(|letter| *letter != ']').collect();
                let (not, class) =
                    class.strip_prefix('^').map_or(("", class.as_str()), |class| ("^", class));
                let class = class.replace('[', r"\[").replace('&', r"\&").replace('~', r"\~");
                expression.push_str(&format!("[{not}{class}]"));
            }
            letter => {
                let plain = if letter == '\\' { rest.next().unwrap_or('\\') } else { letter };
                expression.push_str(&regex::escape(&plain.to_string()));
            }
        }
    }
    expression + ")$"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn takes(pattern: &str, key: &[u8]) -> bool {
        Scope::new(vec![pattern.into()], BTreeMap::new()).expect("a pattern").takes(key)
    }

    #[test]
    fn patterns_match_like_those_of_the_keys_command() {
        for (pattern, key) in [
            ("user:*", &b"user:1"[..]),
            ("*", b"\xff\n"),
            ("h?llo", b"h\xffllo"),
            ("h[ae]llo", b"hallo"),
            ("h[^e]llo", b"hallo"),
            ("h[a-c]llo", b"hbllo"),
            (r"h\*llo", b"h*llo"),
            ("a.c", b"a.c"),
        ] {
            assert!(takes(pattern, key), "{pattern}");
        }
        for (pattern, key) in [
            ("user:*", &b"a user:1"[..]),
            ("h[^e]llo", b"hello"),
            (r"h\*llo", b"hello"),
            ("a.c", b"abc"),
        ] {
            assert!(!takes(pattern, key), "{pattern}");
        }
        assert!(Scope::new(vec!["[z-a]".into()], BTreeMap::new()).is_err());
    }

    #[test]
    fn keys_of_a_metadata_group_are_not_copied() {
        let all = Scope::new(Vec::new(), BTreeMap::new()).expect("no pattern");
        assert!(!all.takes(b"__codis_fence__"));
        assert!(all.takes(b"__codis") && all.takes(b""));
    }

    #[test]
    fn a_database_goes_to_its_own_number_unless_another_was_given() {
        let scope = Scope::new(Vec::new(), [(0, 3), (3, 4)].into()).expect("no pattern");
        assert_eq!([0, 1, 3].map(|database| scope.database(database)), [3, 1, 4]);
        assert_eq!(scope.sources_of(3), [0]);
        assert_eq!(scope.sources_of(4), [3, 4]);
        assert!(scope.sources_of(0).is_empty());
    }
}
