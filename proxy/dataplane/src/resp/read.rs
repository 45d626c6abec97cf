//! Parses servers' replies that are merged or inspected, in either protocol.

use super::reply::{Scan, Scanner, take_bulk};
use super::request::strict_integer;

/// The number in `:n\r\n`.
pub fn integer(reply: &[u8]) -> Option<i64> {
    strict_integer(reply.strip_prefix(b":")?.strip_suffix(b"\r\n")?)
}

/// The text of a bulk string or a verbatim string; `None` for a null and everything else.
pub fn text(reply: &[u8]) -> Option<&[u8]> {
    let (kind, rest) = reply.split_first()?;
    let start = memchr::memchr(b'\n', rest)? + 1;
    let length = usize::try_from(strict_integer(rest[..start].strip_suffix(b"\r\n")?)?).ok()?;
    let text = rest[start..].get(..length)?;
    match kind {
        b'$' => Some(text),
        // The first four bytes are the format and a colon, such as `txt:`.
        b'=' => text.get(4..),
        _ => None,
    }
}

/// The text of a simple string, or of a string that [`text`] parses.
pub fn word(reply: &[u8]) -> Option<&[u8]> {
    match reply.strip_prefix(b"+") {
        Some(line) => line.strip_suffix(b"\r\n"),
        None => text(reply),
    }
}

/// The text of an error.
pub fn error(reply: &[u8]) -> Option<&[u8]> {
    reply.strip_prefix(b"-").map(<[u8]>::trim_ascii_end)
}

/// The error for which a server did not run a transaction, as the reply to a single request. `None`
/// if the reply to EXEC is another one.
pub fn refusal(reply: &[u8]) -> Option<Vec<u8>> {
    let words = reply.strip_prefix(b"-EXECABORT Transaction discarded because of: ")?;
    Some([b"-", words].concat())
}

/// The elements of an array or a set, each as a separate reply.
pub fn elements(reply: &[u8]) -> Option<Elements<'_>> {
    let (kind, rest) = reply.split_first()?;
    let start = memchr::memchr(b'\n', rest)? + 1;
    let count = strict_integer(rest[..start].strip_suffix(b"\r\n")?)?;
    let left = usize::try_from(count).ok()?;
    matches!(kind, b'*' | b'~').then_some(Elements { left, rest: &rest[start..] })
}

/// The names and values of a map in turn. In RESP2 a map is an array.
pub fn map(reply: &[u8]) -> Option<Elements<'_>> {
    let Some(rest) = reply.strip_prefix(b"%") else { return elements(reply) };
    let start = memchr::memchr(b'\n', rest)? + 1;
    let pairs = usize::try_from(strict_integer(rest[..start].strip_suffix(b"\r\n")?)?).ok()?;
    Some(Elements { left: pairs.checked_mul(2)?, rest: &rest[start..] })
}

/// See [`elements`].
#[derive(Debug, Clone)]
pub struct Elements<'a> {
    left: usize,
    rest: &'a [u8],
}

impl<'a> Iterator for Elements<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        self.left = self.left.checked_sub(1)?;
        match Scanner::default().scan(self.rest) {
            Ok(Scan::End(end)) => {
                let (element, rest) = self.rest.split_at(end);
                self.rest = rest;
                Some(element)
            }
            _ => None,
        }
    }
}

/// The value of a map's field. In RESP2 a map is an array of alternating names and values.
pub fn field<'a>(map: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let elements: Vec<&[u8]> = elements(map)?.collect();
    let pair = elements.as_chunks::<2>().0.iter().find(|pair| word(pair[0]) == Some(name))?;
    Some(pair[1])
}

/// The keys in an invalidation message; `None` if it is for all keys, or is another kind of
/// message.
pub fn invalidated(push: &[u8]) -> Option<Vec<&[u8]>> {
    let rest = push.strip_prefix(b">2\r\n$10\r\ninvalidate\r\n*")?;
    let line_end = memchr::memchr(b'\r', rest)?;
    let count = usize::try_from(strict_integer(&rest[..line_end])?).ok()?;
    let mut rest = rest.get(line_end + 2..)?;
    (0..count).map(|_| take_bulk(&mut rest)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_bulk_strings_and_verbatim_ones() {
        assert_eq!(text(b"$3\r\na\r\n\r\n"), Some(&b"a\r\n"[..]));
        assert_eq!(text(b"=6\r\ntxt:ab\r\n"), Some(&b"ab"[..]));
        assert_eq!(word(b"+ab\r\n"), Some(&b"ab"[..]));
        assert_eq!(word(b"$2\r\nab\r\n"), Some(&b"ab"[..]));
        for none in [&b"$-1\r\n"[..], b"_\r\n", b":1\r\n", b"", b"$9\r\na\r\n", b"=2\r\nab\r\n"] {
            assert_eq!(text(none), None, "{}", none.escape_ascii());
        }
    }

    #[test]
    fn elements_are_those_of_arrays_and_sets() {
        let nested = elements(b"*2\r\n$1\r\na\r\n*1\r\n:1\r\n").expect("an array");
        assert_eq!(nested.collect::<Vec<_>>(), [&b"$1\r\na\r\n"[..], b"*1\r\n:1\r\n"]);
        assert_eq!(elements(b"~1\r\n:1\r\n").expect("a set").count(), 1);
        assert!(elements(b"*-1\r\n").is_none());
        assert!(elements(b"+OK\r\n").is_none());
    }

    #[test]
    fn numbers_and_errors_are_read_whole() {
        assert_eq!(integer(b":-7\r\n"), Some(-7));
        assert_eq!(integer(b"$1\r\n7\r\n"), None);
        assert_eq!(error(b"-ERR no\r\n"), Some(&b"ERR no"[..]));
        assert_eq!(error(b"+OK\r\n"), None);
    }
}
