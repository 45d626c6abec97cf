//! Requests and replies that are one value, each in a buffer of its own; see [`write`].

use super::{Protocol, write};

fn written(capacity: usize, write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::with_capacity(capacity + 16);
    write(&mut out);
    out
}

/// A request with these arguments.
#[must_use]
pub fn request(args: &[&[u8]]) -> Vec<u8> {
    written(args.iter().map(|arg| arg.len() + 8).sum(), |out| write::request(out, args))
}

/// An error with this text.
#[must_use]
pub fn error(text: &str) -> Vec<u8> {
    written(text.len(), |out| write::error(out, text))
}

/// A bulk string.
#[must_use]
pub fn bulk(bytes: &[u8]) -> Vec<u8> {
    written(bytes.len(), |out| write::bulk(out, bytes))
}

/// An integer.
#[must_use]
pub fn integer(value: i64) -> Vec<u8> {
    written(0, |out| write::integer(out, value))
}

/// A missing value.
#[must_use]
pub fn null(protocol: Protocol) -> Vec<u8> {
    written(0, |out| write::null(out, protocol))
}

/// A request with these arguments, and where they are in it.
#[must_use]
pub fn request_with_args(words: &[impl AsRef<[u8]>]) -> (Vec<u8>, Vec<super::Span>) {
    let mut bytes = Vec::new();
    write::array(&mut bytes, words.len());
    let mut args = Vec::with_capacity(words.len());
    for word in words.iter().map(AsRef::as_ref) {
        write::bulk(&mut bytes, word);
        let start = (bytes.len() - 2 - word.len()) as u32;
        args.push(super::Span { start, len: word.len() as u32 });
    }
    (bytes, args)
}
