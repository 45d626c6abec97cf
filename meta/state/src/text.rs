//! Texts in the state: names, what proxies report about themselves, and failures.

use super::limits::{NAME_BYTES_MAX, REASON_VALUE_BYTES_MAX, TEXT_BYTES_MAX};
use super::refusal::Refusal;
use codis_proto::meta::v1::RefusalCode as Code;

/// Checks a name: letters, digits, `_`, `-` and `.`. Connection names contain these names unquoted,
/// so that a proxy's token can be found there.
pub fn check_name(what: &str, name: &str) -> Result<(), Refusal> {
    let known = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.');
    let good = !name.is_empty() && name.len() <= NAME_BYTES_MAX && name.bytes().all(known);
    Refusal::unless(good, Code::InvalidValue, || {
        format!(
            "{name:?} is not a {what}: give 1 to {NAME_BYTES_MAX} letters, digits, \"_\", \"-\" or \
             \".\""
        )
    })
}

/// Checks a text that is only displayed.
pub(super) fn check_text(what: &str, text: &str, bytes_max: usize) -> Result<(), Refusal> {
    debug_assert!(bytes_max <= TEXT_BYTES_MAX, "no text is longer than the bound of all texts");
    let good = text.len() <= bytes_max && !text.chars().any(char::is_control);
    Refusal::unless(good, Code::InvalidValue, || {
        format!("the {what} is longer than {bytes_max} bytes or has control characters: shorten it")
    })
}

/// A failure without a code as it is stored: never empty, and truncated to the limit.
pub(super) fn failure(text: &str) -> String {
    if text.is_empty() {
        return "no reason was given".into();
    }
    text[..text.floor_char_boundary(REASON_VALUE_BYTES_MAX)].to_owned()
}

/// Lists some of `names`, and how many more there are.
pub(super) fn some_of<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    const SHOWN_MAX: usize = 5;
    let names: Vec<&str> = names.into_iter().collect();
    let shown = names[..names.len().min(SHOWN_MAX)].join(", ");
    match names.len().saturating_sub(SHOWN_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// Numbers as text, in ascending order, with ranges as `0-511`.
#[must_use]
pub fn ranges(numbers: impl IntoIterator<Item = u32>) -> String {
    let mut sorted: Vec<u32> = numbers.into_iter().collect();
    sorted.sort_unstable();
    let runs = sorted.chunk_by(|one, next| one.checked_add(1) == Some(*next));
    let words = runs.filter_map(|run| match run {
        [] => None,
        [one] => Some(one.to_string()),
        [first, .., last] => Some(format!("{first}-{last}")),
    });
    words.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_as_ranges() {
        assert_eq!(ranges([9, 3, 4, 5]), "3-5,9");
        assert_eq!(ranges([]), "");
    }

    #[test]
    fn a_name_has_letters_digits_and_three_punctuation_marks() {
        assert_eq!(check_name("token", "a-B_9.x"), Ok(()));
        let long = "a".repeat(NAME_BYTES_MAX + 1);
        for name in ["", "a b", "a:b", "\u{e9}", long.as_str()] {
            assert!(check_name("token", name).is_err(), "{name}");
        }
    }

    #[test]
    fn a_failure_is_cut_between_characters() {
        assert_eq!(failure(""), "no reason was given");
        assert_eq!(failure("why"), "why");
        let cut = failure(&"\u{20ac}".repeat(REASON_VALUE_BYTES_MAX));
        assert!(cut.len() <= REASON_VALUE_BYTES_MAX && cut.len() > REASON_VALUE_BYTES_MAX - 3);
    }

    #[test]
    fn long_lists_of_names_are_shortened() {
        assert_eq!(some_of(["a", "b"]), "a, b");
        assert_eq!(some_of(["1", "2", "3", "4", "5", "6", "7"]), "1, 2, 3, 4, 5 and 2 more");
    }
}
