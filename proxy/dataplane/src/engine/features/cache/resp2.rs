//! Converts replies from RESP3 to RESP2. Cached replies are fetched in RESP3, as client tracking
//! needs it.

use crate::resp::request::strict_integer;
use crate::resp::write;

/// The deepest nesting that is converted. Cached commands return at most pairs in an array.
const DEPTH_MAX: usize = 4;

/// The start of each member with its score.
const PAIR: &[u8] = b"*2\r\n";

/// A reply in RESP2; `None` if it has a type that RESP2 does not know, or is incomplete. With
/// `pairs`, an array of pairs becomes one array, as RESP2 returns members with their scores.
pub(super) fn to_resp2(reply: &[u8], pairs: bool) -> Option<Vec<u8>> {
    let (mut out, mut rest) = (Vec::with_capacity(reply.len()), reply);
    convert(&mut rest, &mut out, pairs, DEPTH_MAX)?;
    rest.is_empty().then_some(out)
}

fn convert(rest: &mut &[u8], out: &mut Vec<u8>, pairs: bool, depth: usize) -> Option<()> {
    let end = memchr::memchr(b'\n', rest)? + 1;
    let (line, after) = rest.split_at(end);
    let text = line.strip_suffix(b"\r\n")?.get(1..)?;
    *rest = after;
    match line[0] {
        b'+' | b'-' | b':' => out.extend_from_slice(line),
        b'_' => out.extend_from_slice(b"$-1\r\n"),
        b'#' => write::integer(out, i64::from(text == b"t")),
        b',' | b'(' => write::bulk(out, text),
        b'$' => {
            let whole = after.get(..usize::try_from(strict_integer(text)?).ok()? + 2)?;
            out.extend_from_slice(line);
            out.extend_from_slice(whole);
            *rest = &after[whole.len()..];
        }
        b'*' | b'~' | b'%' => {
            let len = usize::try_from(strict_integer(text)?).ok()?;
            let has_pairs = pairs && after.starts_with(PAIR);
            let doubled = line[0] == b'%' || has_pairs;
            let len = if doubled { len.checked_mul(2)? } else { len };
            write::array(out, len);
            for place in 0..len {
                if has_pairs && place % 2 == 0 {
                    *rest = rest.strip_prefix(PAIR)?;
                }
                convert(rest, out, false, depth.checked_sub(1)?)?;
            }
        }
        _ => return None,
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn converted(reply: &str, pairs: bool) -> Option<String> {
        let reply = to_resp2(reply.replace(' ', "\r\n").as_bytes(), pairs)?;
        Some(String::from_utf8(reply).expect("text").replace("\r\n", " "))
    }

    #[test]
    fn replies_have_the_types_that_a_server_uses_in_resp2() {
        for (resp3, resp2) in [
            ("$3 a%b ", "$3 a%b "),
            ("_ ", "$-1 "),
            (":5 ", ":5 "),
            ("+list ", "+list "),
            (",1.5 ", "$3 1.5 "),
            (",-inf ", "$4 -inf "),
            ("#t ", ":1 "),
            ("~2 $1 a $1 b ", "*2 $1 a $1 b "),
            ("%2 $1 f $1 1 $1 g $1 2 ", "*4 $1 f $1 1 $1 g $1 2 "),
            ("*3 $1 a _ ,2 ", "*3 $1 a $-1 $1 2 "),
            ("*0 ", "*0 "),
        ] {
            assert_eq!(converted(resp3, false).as_deref(), Some(resp2), "{resp3}");
        }
    }

    #[test]
    fn members_with_their_scores_are_one_array_in_resp2() {
        let resp3 = "*2 *2 $1 a ,1 *2 $1 b ,2.5 ";
        assert_eq!(converted(resp3, true).as_deref(), Some("*4 $1 a $1 1 $1 b $3 2.5 "));
        assert_eq!(converted("*2 $1 a $1 b ", true).as_deref(), Some("*2 $1 a $1 b "));
    }

    #[test]
    fn an_incomplete_reply_is_not_converted() {
        for reply in ["", "$5 abc ", "*2 $1 a ", "$3 abc $1", "|1 $1 a $1 b :1 ", "*-1 "] {
            assert_eq!(converted(reply, false), None, "{reply}");
        }
        let deep = "*1\r\n".repeat(100_000);
        assert_eq!(to_resp2(deep.as_bytes(), false), None);
    }
}
