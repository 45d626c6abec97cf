//! Text files as people, editors and Windows save them: with a byte order mark, in UTF-16, with
//! CRLF, or with comments in GBK or Latin-1.

use std::io;
use std::path::Path;

/// A byte that is not UTF-8 is kept as this code point plus its value, in a private use area.
const FOREIGN: u32 = 0x10_FF00;

/// The advice for a text in an unknown encoding.
pub const NOT_UTF8: &str = "is not UTF-8: save the file as UTF-8";

/// The encodings that a byte order mark announces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mark {
    None,
    Utf8,
    Utf16 { is_big_endian: bool },
}

/// The text of a file, and how it was saved.
#[derive(Debug, Clone)]
pub struct TextFile {
    /// The text without a byte order mark. See [`is_foreign`] for bytes that are not UTF-8.
    pub text: String,
    mark: Mark,
}

impl TextFile {
    /// Reads a file.
    ///
    /// # Errors
    /// It cannot be read, or is damaged UTF-16.
    pub fn read(path: &Path) -> io::Result<Self> {
        Self::decode(&std::fs::read(path)?)
    }

    fn decode(bytes: &[u8]) -> io::Result<Self> {
        let (mark, rest) = match bytes {
            [0xEF, 0xBB, 0xBF, rest @ ..] => (Mark::Utf8, rest),
            [0xFF, 0xFE, rest @ ..] => (Mark::Utf16 { is_big_endian: false }, rest),
            [0xFE, 0xFF, rest @ ..] => (Mark::Utf16 { is_big_endian: true }, rest),
            _ => (Mark::None, bytes),
        };
        let text = match mark {
            Mark::Utf16 { is_big_endian } => from_utf16(rest, is_big_endian)
                .ok_or_else(|| invalid("it is damaged UTF-16: save the file as UTF-8".into()))?,
            Mark::None | Mark::Utf8 => from_utf8(rest),
        };
        Ok(Self { text, mark })
    }

    /// The bytes of a changed `text`, in the encoding of this file.
    #[must_use]
    pub fn encode(&self, text: &str) -> Vec<u8> {
        let mark = (self.mark != Mark::None).then_some('\u{feff}');
        let mut bytes = Vec::with_capacity(text.len());
        for c in mark.into_iter().chain(text.chars()) {
            match self.mark {
                Mark::Utf16 { is_big_endian } => {
                    let order = if is_big_endian { u16::to_be_bytes } else { u16::to_le_bytes };
                    bytes.extend(c.encode_utf16(&mut [0; 2]).iter().copied().flat_map(order));
                }
                _ if is_foreign(c) => bytes.push((u32::from(c) - FOREIGN) as u8),
                _ => bytes.extend(c.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        bytes
    }
}

/// Whether a character of [`TextFile::text`] stands for a byte that is not UTF-8. Its meaning is
/// unknown, so only comments may have it.
#[must_use]
pub fn is_foreign(c: char) -> bool {
    u32::from(c) >= FOREIGN + 0x80
}

/// Reads a file that has no comments.
///
/// # Errors
/// It cannot be read, or is neither UTF-8 nor UTF-16.
pub fn read(path: &Path) -> io::Result<String> {
    let TextFile { text, .. } = TextFile::read(path)?;
    if text.contains(is_foreign) { Err(invalid(format!("it {NOT_UTF8}"))) } else { Ok(text) }
}

/// Reads a password, see [`without_blank_lines`].
///
/// # Errors
/// As [`read`].
pub fn read_secret(path: &Path) -> io::Result<String> {
    Ok(without_blank_lines(&read(path)?).to_owned())
}

/// A password without the line ends and blank lines around it. Spaces in its line belong to it.
#[must_use]
pub fn without_blank_lines(text: &str) -> &str {
    const LINE_ENDS: [char; 2] = ['\n', '\r'];
    let last = text.trim_end().len();
    let text = text[last..].find(LINE_ENDS).map_or(text, |end| &text[..last + end]);
    let first = text.len() - text.trim_start().len();
    text[..first].rfind(LINE_ENDS).map_or(text, |end| &text[end + 1..])
}

fn invalid(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

fn from_utf8(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        let foreign = |byte: &u8| char::from_u32(FOREIGN + u32::from(*byte));
        text.extend(chunk.invalid().iter().filter_map(foreign));
    }
    text
}

fn from_utf16(bytes: &[u8], is_big_endian: bool) -> Option<String> {
    let (pairs, []) = bytes.as_chunks::<2>() else { return None };
    let order = if is_big_endian { u16::from_be_bytes } else { u16::from_le_bytes };
    char::decode_utf16(pairs.iter().copied().map(order)).collect::<Result<_, _>>().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn secret(bytes: &[u8]) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, bytes).expect("written");
        read_secret(file.path()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_password_is_the_same_however_it_was_saved() {
        for bytes in [
            &b"p\xc3\xa4 "[..],
            b"p\xc3\xa4 \n",
            b" \np\xc3\xa4 \n \t \n",
            b"\xef\xbb\xbfp\xc3\xa4 \r\n\r\n",
            b"\xff\xfep\0\xe4\0 \0\r\0\n\0",
            b"\xfe\xff\0p\0\xe4\0 \0\n",
        ] {
            assert_eq!(secret(bytes).as_deref(), Ok("p\u{e4} "), "{bytes:?}");
        }
    }

    #[test]
    fn a_password_in_an_unknown_encoding_is_not_guessed() {
        assert_eq!(secret(b"p\xe4\n"), Err("it is not UTF-8: save the file as UTF-8".into()));
        assert_eq!(
            secret(b"\xff\xfep"),
            Err("it is damaged UTF-16: save the file as UTF-8".into())
        );
    }

    proptest! {
        #[test]
        fn a_file_is_written_back_as_it_was_read(
            mark in prop::sample::select(vec![&b""[..], b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"]),
            rest in prop::collection::vec(0..0xf4_u8, 0..24),
        ) {
            let bytes = [mark, &rest].concat();
            if let Ok(file) = TextFile::decode(&bytes) {
                prop_assert_eq!(file.encode(&file.text), bytes);
            }
        }
    }
}
