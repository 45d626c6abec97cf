//! Converts values to encodings that other servers support.
//!
//! Servers can read the encodings of older releases, but not those of newer ones. Since Redis 7.4
//! and Valkey 9.0, they cannot read those of each other either. Most encodings differ only in form:
//! a set of Redis 7.2 has the same contents as one of 7.0. [`older`] converts a value to the next
//! older encoding, and returns nothing if none can represent all of it.

mod listpack;
mod split;

use crate::rdb::text::{number, text, text_size};
use crate::rdb::{Damage, Flavour, Kind};
use std::ops::Range;

pub use split::SplitStream;

/// Represents "no time to live" in Valkey's hashes.
const NEVER: i64 = -1;

/// Converts a value to the next older encoding, or to that of the other kind of server. `from` is
/// the kind of server that the value originally came from, so that it is not converted back and
/// forth.
///
/// `None` means that there is no such encoding, or that the value is damaged.
#[must_use]
pub fn older(from: Flavour, kind: Kind, value: &[u8]) -> Option<(Kind, Vec<u8>)> {
    let redis = |code| Kind { code, flavour: Flavour::Redis };
    let (code, written) = match (kind.code, kind.flavour) {
        (16, _) => (4, elements(value).map(|elements| list(&elements, 2))),
        (17, _) => (5, scores(value)),
        (18, _) => (1, nodes(value)),
        (20, _) => (2, elements(value).map(|elements| list(&elements, 1))),
        (19, _) => (15, stream(value, Shape::of(19), Shape::of(15))),
        (21, _) => (19, stream(value, Shape::of(21), Shape::of(19))),
        (26, Flavour::Redis) => (21, stream(value, Shape::of(26), Shape::of(21))),
        (27, Flavour::Redis) => (26, stream(value, Shape::of(27), Shape::of(26))),
        (24 | 25, Flavour::Redis) if from == Flavour::Redis => {
            let fields =
                if kind.code == 24 { fields_of_redis(value) } else { fields_in_listpack(value) };
            let value = fields.ok()?;
            return Some((Kind { code: 22, flavour: Flavour::Valkey }, write_for_valkey(&value)));
        }
        (22, Flavour::Valkey) if from == Flavour::Valkey => {
            (24, fields_of_valkey(value).map(|fields| write_for_redis(&fields)))
        }
        _ => return None,
    };
    Some((redis(code), written.ok()?))
}

/// Reads a value part by part.
struct Parts<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Parts<'a> {
    fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }

    fn number(&mut self) -> Result<u64, Damage> {
        let (number, len) = number(&self.bytes[self.at..])?.ok_or(Damage("a number"))?;
        self.at += len;
        Ok(number)
    }

    fn text(&mut self) -> Result<Vec<u8>, Damage> {
        let mut into = Vec::new();
        self.at += text(&self.bytes[self.at..], &mut into)?.ok_or(Damage("a string"))?;
        Ok(into)
    }

    fn pass_text(&mut self) -> Result<(), Damage> {
        let (header, len) = text_size(&self.bytes[self.at..])?.ok_or(Damage("a string"))?;
        self.pass(header as u64 + len)
    }

    fn pass(&mut self, len: u64) -> Result<(), Damage> {
        let end = usize::try_from(len).ok().and_then(|len| self.at.checked_add(len));
        self.at = end.filter(|end| *end <= self.bytes.len()).ok_or(Damage("more of the value"))?;
        Ok(())
    }

    fn time(&mut self) -> Result<i64, Damage> {
        let from = self.at;
        self.pass(8)?;
        let bytes = self.bytes[from..self.at].first_chunk().ok_or(Damage("a time"))?;
        Ok(i64::from_le_bytes(*bytes))
    }
}

fn write_number(into: &mut Vec<u8>, number: u64) {
    match number {
        0..0x40 => into.push(number as u8),
        0x40..0x4000 => into.extend_from_slice(&(number as u16 | 0x4000).to_be_bytes()),
        0x4000..=0xffff_ffff => {
            into.push(0x80);
            into.extend_from_slice(&(number as u32).to_be_bytes());
        }
        _ => {
            into.push(0x81);
            into.extend_from_slice(&number.to_be_bytes());
        }
    }
}

fn write_text(into: &mut Vec<u8>, text: &[u8]) {
    write_number(into, text.len() as u64);
    into.extend_from_slice(text);
}

/// The elements of a value that consists of one listpack.
fn elements(value: &[u8]) -> Result<Vec<Vec<u8>>, Damage> {
    listpack::elements(&Parts::new(value).text()?)
}

/// Writes a count, followed by the elements, with `each` strings per count.
fn list(elements: &[Vec<u8>], each: usize) -> Vec<u8> {
    let mut into = Vec::new();
    write_number(&mut into, (elements.len() / each) as u64);
    elements.iter().for_each(|element| write_text(&mut into, element));
    into
}

/// A sorted set with scores of eight bytes.
fn scores(value: &[u8]) -> Result<Vec<u8>, Damage> {
    let elements = elements(value)?;
    let mut into = Vec::new();
    write_number(&mut into, (elements.len() / 2) as u64);
    for pair in elements.chunks_exact(2) {
        let score = std::str::from_utf8(&pair[1]).ok().and_then(|text| text.parse::<f64>().ok());
        write_text(&mut into, &pair[0]);
        into.extend_from_slice(&score.ok_or(Damage("a score"))?.to_le_bytes());
    }
    Ok(into)
}

/// A list of nodes, each of which is an element or a listpack of elements.
fn nodes(value: &[u8]) -> Result<Vec<u8>, Damage> {
    const PLAIN: u64 = 1;
    let mut parts = Parts::new(value);
    let mut all = Vec::new();
    for _ in 0..parts.number()? {
        let container = parts.number()?;
        let node = parts.text()?;
        if container == PLAIN { all.push(node) } else { all.extend(listpack::elements(&node)?) }
    }
    Ok(list(&all, 1))
}

/// A hash field, its value, and its expiry time in milliseconds since 1970.
type Field = (Vec<u8>, Vec<u8>, Option<i64>);

fn fields_of_redis(value: &[u8]) -> Result<Vec<Field>, Damage> {
    let mut parts = Parts::new(value);
    let first = parts.time()?;
    let mut fields = Vec::new();
    for _ in 0..parts.number()? {
        // Relative to the earliest expiry time, plus one, because 0 means none.
        let expires =
            parts.number()?.checked_sub(1).map(|behind| first.wrapping_add(behind as i64));
        fields.push((parts.text()?, parts.text()?, expires));
    }
    Ok(fields)
}

fn fields_in_listpack(value: &[u8]) -> Result<Vec<Field>, Damage> {
    let mut parts = Parts::new(value);
    parts.time()?;
    let elements = listpack::elements(&parts.text()?)?;
    let field = |triple: &[Vec<u8>]| {
        let expires: Option<i64> =
            std::str::from_utf8(&triple[2]).ok().and_then(|text| text.parse().ok());
        let expires = expires.ok_or(Damage("a time to live"))?;
        Ok((triple[0].clone(), triple[1].clone(), Some(expires).filter(|at| *at != 0)))
    };
    elements.chunks_exact(3).map(field).collect()
}

fn fields_of_valkey(value: &[u8]) -> Result<Vec<Field>, Damage> {
    let mut parts = Parts::new(value);
    let mut fields = Vec::new();
    for _ in 0..parts.number()? {
        let (name, value) = (parts.text()?, parts.text()?);
        fields.push((name, value, Some(parts.time()?).filter(|at| *at != NEVER)));
    }
    Ok(fields)
}

fn write_for_valkey(fields: &[Field]) -> Vec<u8> {
    let mut into = Vec::new();
    write_number(&mut into, fields.len() as u64);
    for (name, value, expires) in fields {
        write_text(&mut into, name);
        write_text(&mut into, value);
        into.extend_from_slice(&expires.unwrap_or(NEVER).to_le_bytes());
    }
    into
}

fn write_for_redis(fields: &[Field]) -> Vec<u8> {
    let first = fields.iter().filter_map(|field| field.2).min().unwrap_or(0);
    let mut into = first.to_le_bytes().to_vec();
    write_number(&mut into, fields.len() as u64);
    for (name, value, expires) in fields {
        write_number(&mut into, expires.map_or(0, |at| at.wrapping_sub(first) as u64 + 1));
        write_text(&mut into, name);
        write_text(&mut into, value);
    }
    into
}

/// The parts of a stream's encoding that some versions lack.
#[derive(Clone, Copy)]
struct Shape {
    has_history: bool,
    has_active_time: bool,
    has_producers: bool,
    has_returned: bool,
}

impl Shape {
    fn of(code: u8) -> Self {
        Self {
            has_history: code >= 19,
            has_active_time: code >= 21,
            has_producers: code >= 26,
            has_returned: code >= 27,
        }
    }
}

/// Copies a stream without the parts that `to` lacks.
fn stream(value: &[u8], from: Shape, to: Shape) -> Result<Vec<u8>, Damage> {
    const LOST: Damage = Damage("nothing that older servers lack");
    let mut parts = Parts::new(value);
    // The ranges to omit.
    let mut gaps: Vec<Range<usize>> = Vec::new();
    let mut optional = |parts: &mut Parts<'_>,
                        from: bool,
                        to: bool,
                        pass: fn(&mut Parts<'_>) -> Result<(), Damage>| {
        let start = parts.at;
        if from {
            pass(parts)?;
        }
        if from && !to {
            gaps.push(start..parts.at);
        }
        Ok(())
    };
    for _ in 0..parts.number()? {
        parts.pass_text()?;
        parts.pass_text()?;
    }
    (0..3).try_for_each(|_| parts.number().map(|_| ()))?;
    optional(&mut parts, from.has_history, to.has_history, |parts| {
        (0..5).try_for_each(|_| parts.number().map(|_| ()))
    })?;
    for _ in 0..parts.number()? {
        parts.pass_text()?;
        parts.number()?;
        parts.number()?;
        optional(&mut parts, from.has_history, to.has_history, |parts| parts.number().map(|_| ()))?;
        for _ in 0..parts.number()? {
            parts.pass(24)?;
            parts.number()?;
        }
        for _ in 0..parts.number()? {
            parts.pass_text()?;
            parts.pass(8)?;
            optional(&mut parts, from.has_active_time, to.has_active_time, |parts| parts.pass(8))?;
            for _ in 0..parts.number()? {
                parts.pass(16)?;
            }
        }
        // Older streams cannot represent entries that belong to no consumer.
        optional(&mut parts, from.has_returned, to.has_returned, |parts| {
            match parts.number()? {
                0 => Ok(()),
                _ => Err(LOST),
            }
        })?;
    }
    if from.has_producers && !to.has_producers {
        let start = parts.at;
        parts.number()?;
        parts.number()?;
        // Without these ids, requests that were sent twice would be added twice.
        if parts.number()? > 0 {
            return Err(LOST);
        }
        gaps.push(start..value.len());
    }
    let mut into = Vec::with_capacity(value.len());
    let mut at = 0;
    for gap in gaps {
        into.extend_from_slice(&value[at..gap.start]);
        at = gap.end;
    }
    into.extend_from_slice(&value[at..]);
    Ok(into)
}

#[cfg(test)]
mod tests;
