//! Redis's glob patterns. Matching ignores letter case for CONFIG GET and COMMAND LIST, and
//! respects it for keys.

/// Whether `text` matches `pattern`: `*`, `?`, `[abc]`, `[^a-z]` and `\` before any of these.
///
/// As in Redis, a malformed class ends with the pattern. The worst case takes time proportional to
/// the product of both lengths.
#[must_use]
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    matches_as(pattern, text, Case::Any)
}

/// [`matches()`], but with regard to letter case.
#[must_use]
pub fn matches_exactly(pattern: &[u8], text: &[u8]) -> bool {
    matches_as(pattern, text, Case::Same)
}

/// The length of the first element of a pattern that is not empty.
#[must_use]
pub fn element_len(pattern: &[u8]) -> usize {
    match pattern {
        [b'[', class @ ..] => 1 + in_class(class, 0, Case::Same).1,
        [b'\\', _, ..] => 2,
        _ => 1,
    }
}

/// Whether letter case matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Case {
    Any,
    Same,
}

impl Case {
    fn fold(self, byte: u8) -> u8 {
        match self {
            Self::Any => byte.to_ascii_lowercase(),
            Self::Same => byte,
        }
    }
}

fn matches_as(pattern: &[u8], text: &[u8], case: Case) -> bool {
    let (mut p, mut t) = (0, 0);
    // Where to continue after a mismatch: after the last star, one byte further in the text than
    // before.
    let mut retry: Option<(usize, usize)> = None;
    loop {
        if pattern.get(p) == Some(&b'*') {
            p += 1;
            retry = Some((p, t));
            continue;
        }
        let step = match text.get(t) {
            Some(&byte) => one(&pattern[p..], byte, case),
            None if p == pattern.len() => return true,
            None => None,
        };
        match (step, retry) {
            (Some(len), _) => (p, t) = (p + len, t + 1),
            (None, Some((after_star, from))) if from < text.len() => {
                (p, t) = (after_star, from + 1);
                retry = Some((p, t));
            }
            (None, _) => return false,
        }
    }
}

/// The length of the pattern's first element if it matches `byte`. The element must not be a star.
fn one(pattern: &[u8], byte: u8, case: Case) -> Option<usize> {
    let same = |other: u8| case.fold(other) == case.fold(byte);
    match pattern {
        [] => None,
        [b'?', ..] => Some(1),
        [b'[', class @ ..] => {
            let (matched, len) = in_class(class, byte, case);
            matched.then_some(1 + len)
        }
        [b'\\', escaped, ..] => same(*escaped).then_some(2),
        [plain, ..] => same(*plain).then_some(1),
    }
}

/// Whether the class (the text after `[`) contains `byte`, and its length including `]`.
fn in_class(class: &[u8], byte: u8, case: Case) -> (bool, usize) {
    let not = class.first() == Some(&b'^');
    let mut i = usize::from(not);
    let mut found = false;
    loop {
        match &class[i.min(class.len())..] {
            [] => break,
            [b'\\', escaped, ..] => {
                // Redis respects letter case only here.
                found |= *escaped == byte;
                i += 2;
            }
            [b']', ..] => {
                i += 1;
                break;
            }
            [from, b'-', to, ..] => {
                let (from, to) = (case.fold(*from), case.fold(*to));
                found |= (from.min(to)..=from.max(to)).contains(&case.fold(byte));
                i += 3;
            }
            [plain, ..] => {
                found |= case.fold(*plain) == case.fold(byte);
                i += 1;
            }
        }
    }
    (found != not, i)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_matches_any_bytes_and_a_question_mark_matches_one() {
        for (pattern, text) in [
            ("*", ""),
            ("a*c", "abbbc"),
            ("*a*b*", "xxaybz"),
            ("h?llo", "hello"),
            ("GET*", "getex"),
        ] {
            assert!(matches(pattern.as_bytes(), text.as_bytes()), "{pattern} {text}");
        }
        for (pattern, text) in [("", "a"), ("a", ""), ("a*c", "abcd"), ("?", ""), ("a?c", "ac")] {
            assert!(!matches(pattern.as_bytes(), text.as_bytes()), "{pattern} {text}");
        }
    }

    #[test]
    fn a_class_matches_one_of_its_bytes() {
        for (pattern, text) in
            [("[ab]", "a"), ("[^ab]", "c"), ("[c-a]x", "bx"), ("[]", ""), ("\\*", "*"), ("[a", "a")]
        {
            let expected = pattern != "[]";
            assert_eq!(matches(pattern.as_bytes(), text.as_bytes()), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn many_stars_do_not_take_exponential_time() {
        let text = vec![b'a'; 5_000];
        assert!(!matches(&[b"*a".repeat(20), b"*b".to_vec()].concat(), &text));
    }
}
