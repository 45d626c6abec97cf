//! Numbers and strings in RDB files. The error [`SHORT`] means that more data is needed.

use super::Damage;
use super::parts::SHORT;

/// The maximum factor by which LZF compresses: three bytes can represent up to 264.
const LZF_FACTOR_MAX: u64 = 88;

/// The value at the position of a length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Length {
    /// A number.
    Plain(u64),
    /// A string in a special encoding (`RDB_ENC_*`).
    Encoded(u8),
}

/// Reads a length. Also returns how many bytes it takes.
#[inline]
pub(crate) fn length(bytes: &[u8]) -> Result<(Length, usize), Damage> {
    let (&first, rest) = bytes.split_first().ok_or(SHORT)?;
    let low = first & 0x3f;
    let (number, len) = match first {
        0..0x40 => (u64::from(low), 1),
        0x40..0x80 => (u64::from(low) << 8 | u64::from(*rest.first().ok_or(SHORT)?), 2),
        0x80 => (u64::from(u32::from_be_bytes(*rest.first_chunk().ok_or(SHORT)?)), 5),
        0x81 => (u64::from_be_bytes(*rest.first_chunk().ok_or(SHORT)?), 9),
        0x82..0xc0 => return Err(Damage("a length")),
        0xc0.. => return Ok((Length::Encoded(low), 1)),
    };
    Ok((Length::Plain(number), len))
}

/// Reads a number that must not be encoded specially.
#[inline]
pub(crate) fn number(bytes: &[u8]) -> Result<(u64, usize), Damage> {
    match length(bytes)? {
        (Length::Plain(number), len) => Ok((number, len)),
        (Length::Encoded(_), _) => Err(Damage("a number")),
    }
}

/// The size of a string: the number of bytes before it, and its own length.
#[inline]
pub(crate) fn text_size(bytes: &[u8]) -> Result<(usize, u64), Damage> {
    let (length, header) = length(bytes)?;
    match length {
        Length::Plain(len) => Ok((header, len)),
        Length::Encoded(size @ 0..=2) => Ok((header, 1 << size)),
        Length::Encoded(3) => {
            let (packed, packed_header) = number(&bytes[header..])?;
            let (_, whole_header) = number(&bytes[header + packed_header..])?;
            Ok((header + packed_header + whole_header, packed))
        }
        Length::Encoded(_) => Err(Damage("a string")),
    }
}

/// Reads a whole string into `into`, which is cleared first. Returns how many bytes it took.
pub(crate) fn text(bytes: &[u8], into: &mut Vec<u8>) -> Result<usize, Damage> {
    let (header, len) = text_size(bytes)?;
    let body = usize::try_from(len).ok().and_then(|len| bytes[header..].get(..len)).ok_or(SHORT)?;
    into.clear();
    match length(bytes)? {
        (Length::Encoded(3), at) => {
            let (_, packed_header) = number(&bytes[at..])?;
            let (whole, _) = number(&bytes[at + packed_header..])?;
            unpack(body, whole, into)?;
        }
        (Length::Encoded(_), _) => {
            let number = match *body {
                [a] => i64::from(a as i8),
                [a, b] => i64::from(i16::from_le_bytes([a, b])),
                [a, b, c, d] => i64::from(i32::from_le_bytes([a, b, c, d])),
                _ => return Err(Damage("a string")),
            };
            into.extend_from_slice(number.to_string().as_bytes());
        }
        (Length::Plain(_), _) => into.extend_from_slice(body),
    }
    Ok(header + body.len())
}

/// Decompresses LZF data: `packed` expands to `whole` bytes.
fn unpack(packed: &[u8], whole: u64, into: &mut Vec<u8>) -> Result<(), Damage> {
    const DAMAGE: Damage = Damage("a compressed string");
    if whole > packed.len() as u64 * LZF_FACTOR_MAX {
        return Err(DAMAGE);
    }
    let whole = whole as usize;
    into.reserve(whole);
    let mut rest = packed;
    while let Some(&control) = rest.split_off_first() {
        let control = usize::from(control);
        if control < 32 {
            into.extend_from_slice(rest.split_off(..=control).ok_or(DAMAGE)?);
        } else {
            let mut len = control >> 5;
            if len == 7 {
                len += usize::from(*rest.split_off_first().ok_or(DAMAGE)?);
            }
            let low = usize::from(*rest.split_off_first().ok_or(DAMAGE)?);
            let distance = (control & 0x1f) << 8 | low;
            let from = into.len().checked_sub(distance + 1).ok_or(DAMAGE)?;
            // The copied range may include bytes that this copy has just written: then it repeats
            // those between `from` and the end.
            let end = into.len() + len + 2;
            while into.len() < end {
                let count = (into.len() - from).min(end - into.len());
                into.extend_from_within(from..from + count);
            }
        }
        if into.len() > whole {
            return Err(DAMAGE);
        }
    }
    if into.len() == whole { Ok(()) } else { Err(DAMAGE) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tells missing data, which is `None`, from damage.
    fn unless_short<T>(read: Result<T, Damage>) -> Result<Option<T>, Damage> {
        match read {
            Err(SHORT) => Ok(None),
            read => read.map(Some),
        }
    }

    fn read(bytes: &[u8]) -> Result<Option<(Vec<u8>, usize)>, Damage> {
        let mut into = b"before".to_vec();
        Ok(unless_short(text(bytes, &mut into))?.map(|len| (into, len)))
    }

    #[test]
    fn lengths_have_five_forms() {
        for (bytes, expected) in [
            (&[0x3f_u8][..], Some((Length::Plain(63), 1))),
            (&[0x41, 0x02], Some((Length::Plain(258), 2))),
            (&[0x80, 0, 1, 0, 0], Some((Length::Plain(65536), 5))),
            (&[0x81, 0, 0, 0, 1, 0, 0, 0, 0], Some((Length::Plain(1 << 32), 9))),
            (&[0xc3], Some((Length::Encoded(3), 1))),
            (&[0x41], None),
            (&[0x80, 0, 1, 0], None),
            (&[], None),
        ] {
            assert_eq!(unless_short(length(bytes)), Ok(expected), "{bytes:x?}");
        }
        assert!(unless_short(length(&[0x82, 0])).is_err());
    }

    #[test]
    fn strings_may_be_numbers_or_compressed() {
        assert_eq!(read(b"\x03abcd"), Ok(Some((b"abc".to_vec(), 4))));
        assert_eq!(read(b"\xc0\xff"), Ok(Some((b"-1".to_vec(), 2))));
        assert_eq!(read(b"\xc1\x00\x01"), Ok(Some((b"256".to_vec(), 3))));
        assert_eq!(read(b"\xc2\x00\x00\x00\x80"), Ok(Some((b"-2147483648".to_vec(), 5))));
        // "a", then 20 bytes copied from one byte back.
        assert_eq!(
            read(b"\xc3\x05\x15\x00a\xe0\x0b\x00"),
            Ok(Some(("a".repeat(21).into_bytes(), 8)))
        );
        assert_eq!(read(b"\xc3\x05\x15\x00a\xe0\x0b"), Ok(None));
    }

    #[test]
    fn a_damaged_compressed_string_is_an_error() {
        for bytes in [
            // More data than the length says, less data, and a copy from before the start.
            &b"\xc3\x05\x14\x00a\xe0\x0b\x00"[..],
            b"\xc3\x05\x16\x00a\xe0\x0b\x00",
            b"\xc3\x05\x15\x00a\xe0\x0b\x01",
            // Memory must not be reserved for a length that no such string can have.
            b"\xc3\x01\x81\x00\x00\x00\xff\x00\x00\x00\x00\x00",
            b"\xc4\x00",
        ] {
            assert!(read(bytes).is_err(), "{}", bytes.escape_ascii());
        }
    }
}
