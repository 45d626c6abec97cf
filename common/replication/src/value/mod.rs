//! The contents of values, whatever their encoding.
//!
//! - [`Decoder`] reads the elements of a list, set, sorted set or hash while its bytes arrive.
//! - [`Collection`] has the commands that write them, so that large keys are copied in pieces.
//! - [`Digest`] compares contents.

mod collection;
mod digest;
pub(crate) mod listpack;
mod module;
mod ziplist;

#[cfg(test)]
mod tests;

pub use collection::{Collection, PIECE_BYTES, PIECE_ELEMENTS, expire_field};
pub use digest::{Digest, Digester};
pub use module::Compactions;

use crate::rdb::parts::{Parts, SHORT};
use crate::rdb::templates::Templates;
use crate::rdb::{Damage, Flavour, Kind};

/// A value does not have the structure of its type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("its value is damaged: expected {0}")]
pub struct ValueError(&'static str);

/// An element of a list, a member of a set, or a field of a hash.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Element {
    /// The element itself, or the name of the field.
    pub name: Vec<u8>,
    /// The value of the field, or the score as text. Empty in lists and sets.
    pub value: Vec<u8>,
    /// When the field expires, in milliseconds since 1970.
    pub expires_at_ms: Option<u64>,
}

/// Reads the elements of a value.
#[derive(Debug, Clone)]
pub struct Decoder {
    kind: Kind,
    collection: Collection,
    buffer: Vec<u8>,
    /// How much of the buffer has been read.
    at: usize,
    /// How many records are left; `None` before their number. A record is an element, or a packed
    /// node of elements.
    left: Option<u64>,
    /// The earliest expiry time, to which the others are relative.
    earliest: u64,
}

impl Decoder {
    /// `None` for other types, and for those that have more than [`Element`] can express.
    #[must_use]
    pub fn new(kind: Kind) -> Option<Self> {
        let collection = match (kind.code, kind.flavour) {
            (1 | 10 | 14 | 18, _) => Collection::List,
            (2 | 11 | 20, _) => Collection::Set,
            (3 | 5 | 12 | 17, _) => Collection::Zset,
            (4 | 9 | 13 | 16 | 22, _) | (23..=25 | 29 | 31, Flavour::Redis) => Collection::Hash,
            _ => return None,
        };
        Some(Self { kind, collection, buffer: Vec::new(), at: 0, left: None, earliest: 0 })
    }

    /// The type of the value.
    #[must_use]
    pub fn collection(&self) -> Collection {
        self.collection
    }

    /// Adds the next bytes of the value.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.buffer.drain(..self.at);
        self.at = 0;
        self.buffer.extend_from_slice(bytes);
    }

    /// Whether all elements have been read.
    #[must_use]
    pub fn is_at_end(&self) -> bool {
        self.left == Some(0)
    }

    /// Appends the elements of the next record. Returns `false` at the end, or if more data is
    /// needed.
    ///
    /// # Errors
    /// The value is damaged.
    pub fn read(&mut self, into: &mut Vec<Element>) -> Result<bool, ValueError> {
        let mut parts = Parts::new(&self.buffer[self.at..]);
        let read = match self.left {
            Some(0) => return Ok(false),
            Some(left) => self.record(&mut parts, into).map(|()| (self.earliest, left - 1)),
            None => self.head(&mut parts),
        };
        match read {
            Ok((earliest, left)) => {
                self.at += parts.at;
                (self.earliest, self.left) = (earliest, Some(left));
                Ok(true)
            }
            Err(SHORT) => Ok(false),
            Err(Damage(expected)) => Err(ValueError(expected)),
        }
    }

    /// Reads the earliest expiry time, and the number of records.
    fn head(&self, parts: &mut Parts<'_>) -> Result<(u64, u64), Damage> {
        let has_time = matches!(self.kind.code, 24 | 25);
        let earliest = if has_time { u64::from_le_bytes(parts.word()?) } else { 0 };
        let is_counted = matches!(self.kind.code, 1..=5 | 14 | 18 | 22 | 24);
        Ok((earliest, if is_counted { parts.number()? } else { 1 }))
    }

    /// Appends nothing if it fails.
    fn record(&self, parts: &mut Parts<'_>, into: &mut Vec<Element>) -> Result<(), Damage> {
        /// A node of a list that is one element, and not a listpack.
        const PLAIN: u64 = 1;
        let element = |name, value, expires_at_ms| Element { name, value, expires_at_ms };
        let one = match (self.kind.code, self.kind.flavour) {
            (1 | 2, _) => element(parts.text()?, Vec::new(), None),
            (3, _) => element(parts.text()?, score_as_text(parts)?, None),
            (4, _) => element(parts.text()?, parts.text()?, None),
            (5, _) => {
                let (member, score) = (parts.text()?, f64::from_le_bytes(parts.word()?));
                element(member, format!("{score:?}").into_bytes(), None)
            }
            (18, _) => match (parts.number()?, parts.text()?) {
                (PLAIN, node) => element(node, Vec::new(), None),
                (_, node) => return self.packed(listpack::elements(&node)?, into),
            },
            (22, Flavour::Valkey) => {
                let (name, value) = (parts.text()?, parts.text()?);
                element(name, value, u64::try_from(i64::from_le_bytes(parts.word()?)).ok())
            }
            (code @ (22 | 24), _) => {
                // 0 means no time to live, so relative times begin at 1.
                let time = Some(parts.number()?).filter(|time| *time > 0);
                let time =
                    time.map(|time| self.earliest.wrapping_add(time - u64::from(code == 24)));
                element(parts.text()?, parts.text()?, time)
            }
            (code @ (29 | 31), _) => {
                let hash = Templates::default().expand(code, parts)?;
                let mut hash = Parts::new(&hash);
                let count = hash.number()?;
                return self.packed(hash.texts(2 * count)?, into);
            }
            (9, _) => return self.packed(ziplist::zipmap(&parts.text()?)?, into),
            (11, _) => return self.packed(ziplist::integers(&parts.text()?)?, into),
            (10..=14, _) => return self.packed(ziplist::elements(&parts.text()?)?, into),
            _ => return self.packed(listpack::elements(&parts.text()?)?, into),
        };
        into.push(one);
        Ok(())
    }

    /// Appends the elements of a packed node, which has their parts one after the other.
    fn packed(&self, texts: Vec<Vec<u8>>, into: &mut Vec<Element>) -> Result<(), Damage> {
        let has_times = matches!(self.kind.code, 23 | 25);
        let width = self.collection.width() + usize::from(has_times);
        if !texts.len().is_multiple_of(width) {
            return Err(Damage("whole elements"));
        }
        let mut texts = texts.into_iter();
        while let Some(name) = texts.next() {
            let mut rest = texts.by_ref().take(width - 1);
            let value = rest.next().unwrap_or_default();
            let time = rest.next().and_then(|time| String::from_utf8(time).ok()?.parse().ok());
            into.push(Element { name, value, expires_at_ms: time.filter(|time| *time > 0) });
        }
        Ok(())
    }
}

/// All elements of a value. `None` if [`Decoder`] does not read its type, or if it is damaged.
#[must_use]
pub fn elements(kind: Kind, value: &[u8]) -> Option<Vec<Element>> {
    let (mut decoder, mut elements) = (Decoder::new(kind)?, Vec::new());
    decoder.feed(value);
    while decoder.read(&mut elements).ok()? {}
    decoder.is_at_end().then_some(elements)
}

/// A score before Redis 4.0. Its first byte is its length, or stands for a special value.
fn score_as_text(parts: &mut Parts<'_>) -> Result<Vec<u8>, Damage> {
    Ok(match parts.take(1)?[0] {
        253 => b"nan".to_vec(),
        254 => b"inf".to_vec(),
        255 => b"-inf".to_vec(),
        length => parts.take(length.into())?.to_vec(),
    })
}

/// A signed number of at most eight bytes, the lowest first.
fn signed(bytes: &[u8]) -> i64 {
    let is_negative = bytes.last().is_some_and(|byte| byte & 0x80 != 0);
    let mut whole = [if is_negative { 0xff } else { 0 }; 8];
    whole[..bytes.len()].copy_from_slice(bytes);
    i64::from_le_bytes(whole)
}
