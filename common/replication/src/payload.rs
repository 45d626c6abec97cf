//! The format of `DUMP` and `RESTORE`: the type's byte, the value as in an RDB file, a version, and
//! a checksum.

use crate::rdb::{Flavour, Kind, VALKEY_VERSION_MIN, parts, text};
use crc_fast::{CrcAlgorithm, Digest};

/// Two bytes for the version, and eight for the checksum.
pub const FOOTER_BYTES: usize = 10;

/// Creates a payload piece by piece, for values that are too large to keep in memory. Send the
/// result of [`Seal::begin`], then the value's bytes as they arrive, then [`Seal::footer`].
#[derive(Debug)]
pub struct Seal {
    digest: Digest,
    version: u16,
}

impl Seal {
    /// Starts a payload of this type. Returns its first byte.
    #[must_use]
    pub fn begin(kind: Kind) -> (Self, [u8; 1]) {
        let mut digest = Digest::new(CrcAlgorithm::Crc64Redis);
        digest.update(&[kind.code]);
        (Self { digest, version: kind.payload_version() }, [kind.code])
    }

    /// Adds the next bytes of the value.
    pub fn update(&mut self, bytes: &[u8]) {
        self.digest.update(bytes);
    }

    /// The bytes after the value.
    #[must_use]
    pub fn footer(mut self) -> [u8; FOOTER_BYTES] {
        let version = self.version.to_le_bytes();
        self.digest.update(&version);
        let mut footer = [0; FOOTER_BYTES];
        footer[..2].copy_from_slice(&version);
        footer[2..].copy_from_slice(&self.digest.finalize().to_le_bytes());
        footer
    }
}

/// Creates the payload of a whole value.
#[must_use]
pub fn seal(kind: Kind, value: &[u8]) -> Vec<u8> {
    let mut payload = Vec::with_capacity(1 + value.len() + FOOTER_BYTES);
    payload.push(kind.code);
    payload.extend_from_slice(value);
    finish(kind, &mut payload);
    payload
}

/// Creates the payload of a string.
#[must_use]
pub fn of_text(text: &[u8]) -> Vec<u8> {
    let mut value = Vec::new();
    parts::write_text(&mut value, text);
    seal(Kind { code: 0, flavour: Flavour::Redis }, &value)
}

/// Completes a payload that consists of a type's byte and the value: appends the footer.
pub fn finish(kind: Kind, payload: &mut Vec<u8>) {
    payload.extend_from_slice(&kind.payload_version().to_le_bytes());
    let checksum = crc_fast::checksum(CrcAlgorithm::Crc64Redis, payload);
    payload.extend_from_slice(&checksum.to_le_bytes());
}

/// Reads the text of a value of type string into `into`, which is cleared first. Returns `false` if
/// the value has another type or is damaged.
pub fn text(kind: Kind, value: &[u8], into: &mut Vec<u8>) -> bool {
    const STRING: u8 = 0;
    kind.code == STRING && text::text(value, into) == Ok(value.len())
}

/// The RDB version in a payload from `DUMP` or `FUNCTION DUMP`.
#[must_use]
pub fn version(payload: &[u8]) -> Option<u16> {
    Some(u16::from_le_bytes(*payload.last_chunk::<FOOTER_BYTES>()?.first_chunk()?))
}

/// Whether this error of `RESTORE` says that the server cannot read the payload.
#[must_use]
pub fn is_unreadable(error: &str) -> bool {
    error.contains("DUMP payload version") || error.contains("Bad data format")
}

/// Splits a payload from `DUMP` into type and value. `None` if it is too short to be a payload.
#[must_use]
pub fn open(payload: &[u8]) -> Option<(Kind, &[u8])> {
    let (body, _) = payload.split_last_chunk::<FOOTER_BYTES>()?;
    let (&code, value) = body.split_first()?;
    let flavour =
        if version(payload)? >= VALKEY_VERSION_MIN { Flavour::Valkey } else { Flavour::Redis };
    Some((Kind { code, flavour }, value))
}

/// A payload of `FUNCTION DUMP` in which `change` has replaced the code of each library. `None` if
/// it is damaged or has something else.
pub fn with_libraries(
    payload: &[u8],
    mut change: impl FnMut(Vec<u8>) -> Vec<u8>,
) -> Option<Vec<u8>> {
    const FUNCTION: u8 = 245;
    let (sealed, checksum) = payload.split_last_chunk::<8>()?;
    let (mut rest, version) = sealed.split_last_chunk::<2>()?;
    if crc_fast::checksum(CrcAlgorithm::Crc64Redis, sealed) != u64::from_le_bytes(*checksum) {
        return None;
    }
    let mut out = Vec::with_capacity(payload.len());
    while !rest.is_empty() {
        let (mut code, value) = (Vec::new(), rest.strip_prefix(&[FUNCTION])?);
        rest = &value[text::text(value, &mut code).ok()?..];
        out.push(FUNCTION);
        parts::write_text(&mut out, &change(code));
    }
    out.extend_from_slice(version);
    let checksum = crc_fast::checksum(CrcAlgorithm::Crc64Redis, &out);
    out.extend_from_slice(&checksum.to_le_bytes());
    Some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_is_what_a_server_answers_to_dump() {
        // From `SET a hello` and `DUMP a` on Redis 2.8, whose version is 6.
        let kind = Kind { code: 0, flavour: Flavour::Redis };
        let payload = seal(kind, b"\x05hello");
        assert_eq!(payload, b"\x00\x05hello\x06\x00\xf5\x9f\xb7\xf6\x90a\x1c\x99");
        assert_eq!(open(&payload), Some((kind, &b"\x05hello"[..])));
        let (mut seal, first) = Seal::begin(kind);
        seal.update(b"\x05he");
        seal.update(b"llo");
        assert_eq!([&first[..], b"\x05hello", &seal.footer()].concat(), payload);
        assert_eq!(open(&payload[..10]), None);
    }

    #[test]
    fn the_text_of_a_string_is_read_whatever_its_encoding() {
        let kind = |code| Kind { code, flavour: Flavour::Redis };
        let mut read = b"before".to_vec();
        assert!(text(kind(0), b"\x05hello", &mut read));
        assert_eq!(read, b"hello");
        assert!(text(kind(0), b"\xc1\x39\x30", &mut read), "a number");
        assert_eq!(read, b"12345");
        assert!(!text(kind(1), b"\x05hello", &mut read), "a list");
        assert!(!text(kind(0), b"\x05hello!", &mut read), "more than a string");
        assert!(!text(kind(0), b"\x05hell", &mut read));
    }
}
